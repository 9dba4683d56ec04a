"""`live_bridge members`: sends commands to the node that runs on a data folder."""

import argparse
import asyncio
import sys
from contextlib import suppress
from pathlib import Path

import orjson

from live_bridge.config import node_settings
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient

CONTROL = "control"
"""File in the data folder with the loopback port and the key for commands; only its owner can read it."""


def add_node_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--config", type=Path, metavar="FILE", help="settings of the running node")
    parser.add_argument("--data-dir", metavar="FOLDER", help="its folder (default: the setting data_dir)")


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


def print_answer(args: argparse.Namespace, *words: object) -> int:
    data_dir = Path(args.data_dir or node_settings(args.config, {}).data_dir)
    sys.stdout.write(asyncio.run(command(data_dir, *words)) + "\n")
    return 0


async def command(data_dir: Path, *words: object) -> str:
    """Return the node's answer to a command of Admin.execute, or raise UserError."""
    with suppress(OSError, ValueError):
        port, key = (data_dir / CONTROL).read_bytes().split()
        async with HttpClient() as client:
            url, headers = f"http://127.0.0.1:{int(port)}/", [(b"authorization", key)]
            with await client.request("POST", url, headers, orjson.dumps(words), first_byte_timeout_s=60.0) as reply:
                text = (await reply.body(1 << 20)).decode()
        if reply.status == 200:
            return text
        if reply.status == 409:
            raise UserError(text)
    raise UserError(
        f"data_dir: {data_dir}: no node of an invite-only network answers there; start one with "
        "`live_bridge serve --public HOST:PORT`, or run this as its user with its --data-dir"
    )
