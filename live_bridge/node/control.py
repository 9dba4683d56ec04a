"""Commands of the operator to a running node. They reach it on a loopback port, with a key that only its user can read."""

import argparse
import asyncio
import hmac
import secrets
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import orjson

from live_bridge.encoding import parse_json_or_none
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response, send_error
from live_bridge.http.types import Request
from live_bridge.node.stored_settings import data_folder
from live_bridge.private_files import write_private

CONTROL = "control"
"""File in the data folder with the port and the key."""
_FOLDER = b"x-data-dir"


def _folder_id(data_dir: Path) -> bytes:
    """A copy of a folder has the port and key of the original's node, and must not command it."""
    stat = data_dir.stat()
    return f"{stat.st_dev}:{stat.st_ino}".encode()


async def serve(data_dir: Path, execute: Callable[[object], Awaitable[str]]) -> HttpServer:
    """Answer commands with `execute`, which returns their output or raises UserError."""
    key = secrets.token_hex(32)
    folder_id = _folder_id(data_dir)

    async def handle(request: Request, response: Response) -> None:
        if not hmac.compare_digest(request.header(b"authorization") or b"", key.encode()):
            send_error(response, 401, "commands need the key in DATA_DIR/control", "key_wrong")
            return
        if request.header(_FOLDER) not in (None, folder_id):
            send_error(response, 401, "this node runs in another data_dir", "key_wrong")
            return
        try:
            response.send(200, [], (await execute(parse_json_or_none(request.body))).encode())
        except (UserError, OSError) as error:
            response.send(409, [], str(error).encode())

    server = HttpServer(handle)
    port = await server.listen("127.0.0.1", 0)
    try:
        write_private(data_dir / CONTROL, f"{port} {key}")
    except OSError:
        server.close()
        raise
    return server


def add_node_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--config", type=Path, metavar="FILE", help="settings of the running node")
    parser.add_argument("--data-dir", metavar="FOLDER", help="its folder (default: the setting data_dir)")


def print_answer(args: argparse.Namespace, *words: object) -> int:
    data_dir = data_folder(args.config, args.data_dir)
    return print_lines(asyncio.run(command(data_dir, *words)))


def print_lines(answer: str) -> int:
    """What the balances in an answer lack goes to standard error, since programs read the rest."""
    for line in answer.split("\n"):
        stream = sys.stderr if line.startswith("not included: ") else sys.stdout
        stream.write(f"{line}\n")
    return 0


async def command(data_dir: Path, *words: object) -> str:
    """Return the node's answer to a command, or raise UserError. To drain an engine takes as long as its longest answer."""
    is_of_engines = words[0] in ("pause", "resume")
    with suppress(OSError, ValueError):
        port, key = (data_dir / CONTROL).read_bytes().split()
        async with HttpClient() as client:
            url, headers = f"http://127.0.0.1:{int(port)}/", [(b"authorization", key), (_FOLDER, _folder_id(data_dir))]
            patience_s = 86_400.0 if is_of_engines else 60.0
            with await client.request("POST", url, headers, orjson.dumps(words), first_byte_timeout_s=patience_s) as reply:
                text = (await reply.body(1 << 20)).decode()
        if reply.status == 200:
            return text
        if reply.status == 409:
            raise UserError(text)
    raise UserError(no_node(data_dir, is_invite_only=not is_of_engines and words[0] != "ledger_url"))


def no_node(data_dir: Path, *, is_invite_only: bool) -> str:
    kind, option = (" of an invite-only network", " --public HOST:PORT") if is_invite_only else ("", "")
    return (
        f"data_dir: {data_dir}: no node{kind} answers there; start one with "
        f"`live_bridge serve{option}`, or run this as its user with its --data-dir"
    )
