"""`live_bridge invite`: prints a token with which one node can join."""

import argparse

from live_bridge.errors import UserError
from live_bridge.node.control import add_node_arguments, print_answer


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--hours", type=float, default=24.0, help="until the token expires (default: 24)")
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    if not 0.0 < args.hours <= 720.0:
        raise UserError(f"command line: --hours must be above 0 and at most 720, got {args.hours:g}")
    return print_answer(args, "invite", args.hours * 3600.0)
