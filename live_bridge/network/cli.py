"""`live_bridge members`: sends commands to the node that runs on a data folder."""

import argparse

from live_bridge.control import add_node_arguments, print_answer
from live_bridge.errors import UserError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    meaning = "on the keeper: remove MEMBER, successor MEMBER; on the successor: takeover (default: list)"
    parser.add_argument("action", nargs="?", default="list", choices=("list", "remove", "successor", "takeover"), help=meaning)
    parser.add_argument("member", nargs="?", metavar="MEMBER", help="its name, or at least 8 characters of its id")
    parser.add_argument("--force", action="store_true", help="take over although the keeper still answers")
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    needs_member = args.action in {"remove", "successor"}
    if needs_member != (args.member is not None):
        raise UserError(f"command line: {args.action} takes {'a' if needs_member else 'no'} MEMBER; see --help")
    return print_answer(args, args.action, *{"list": [], "takeover": [args.force]}.get(args.action, [args.member]))
