"""`live_bridge members`: sends commands to the node that runs on a data folder."""

import argparse
import asyncio
from dataclasses import asdict

from live_bridge.config import load_terms
from live_bridge.errors import UserError
from live_bridge.node.control import add_node_arguments, print_answer
from live_bridge.node.stored_settings import data_folder


def add_arguments(parser: argparse.ArgumentParser) -> None:
    meaning = (
        "on the keeper: remove MEMBER, successor MEMBER, amend MARKET; on the successor: takeover; on any: list (default), leave"
    )
    parser.add_argument(
        "action", nargs="?", default="list", choices=("list", "remove", "successor", "amend", "takeover", "leave"), help=meaning
    )
    parser.add_argument(
        "member", nargs="?", metavar="MEMBER|MARKET", help="a name, at least 8 characters of an id, or the YAML file of a market"
    )
    parser.add_argument("--rate", type=float, metavar="CREDITS", help="with amend: the network's credits per unit of currency")
    forced = (
        "take over although the keeper still answers, amend although a member cannot follow or debts are open, "
        "or approve the listed vouchers of a removed member"
    )
    parser.add_argument("--force", action="store_true", help=forced)
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    if args.rate is not None:
        if args.action != "amend" or args.member is not None:
            raise UserError("command line: --rate goes with amend alone; run `live_bridge members amend --rate CREDITS`")
        if not 1e-6 <= args.rate <= 1e9:
            raise UserError(f"command line: --rate must be between 0.000001 and 1e9, got {args.rate:g}; the default is 400")
        return print_answer(args, "rate", args.rate, args.force)
    if args.action == "amend":
        if args.member is None:
            raise UserError("command line: amend takes a MARKET, such as open, or --rate CREDITS")
        return print_answer(args, "amend", asdict(load_terms(args.member)), args.force)
    needs_member = args.action in {"remove", "successor"}
    if needs_member != (args.member is not None):
        raise UserError(f"command line: {args.action} takes {'a' if needs_member else 'no'} MEMBER; see --help")
    if args.action == "leave":
        from live_bridge.network.leave_command import leave

        asyncio.run(leave(data_folder(args.config, args.data_dir)))
        return 0
    if args.action == "remove" and args.force:
        return print_answer(args, "remove", args.member, args.force)
    return print_answer(args, args.action, *{"list": [], "takeover": [args.force]}.get(args.action, [args.member]))
