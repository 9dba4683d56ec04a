"""`live_bridge invite`: prints a token with which one node can join."""

import argparse
import asyncio
import sys
from contextlib import suppress

from live_bridge.errors import UserError
from live_bridge.node.control import add_node_arguments, command, print_answer
from live_bridge.node.stored_settings import data_folder


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--hours", type=float, default=24.0, help="until the token expires (default: 24)")
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    if not 0.0 < args.hours <= 720.0:
        raise UserError(f"command line: --hours must be above 0 and at most 720, got {args.hours:g}")
    status = print_answer(args, "invite", args.hours * 3600.0)
    with suppress(UserError):  # the token is valid all the same; scripts read only that
        sys.stderr.write(asyncio.run(command(data_folder(args.config, args.data_dir), "line_of_invites")) + "\n")
    return status
