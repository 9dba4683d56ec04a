"""`live_bridge pause` and `live_bridge resume`: take an engine of a running node out of service, and give it back."""

import argparse

from live_bridge.node.control import add_node_arguments, print_answer


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("engine", nargs="?", metavar="ENGINE", help="its name, HOST:PORT or URL (default: all engines)")
    parser.set_defaults(action=parser.prog.split()[-1])
    add_node_arguments(parser)


def run(args: argparse.Namespace) -> int:
    return print_answer(args, args.action, args.engine)
