"""`live_bridge keys`: adds, lists and removes the API keys in a node's file."""

import argparse
import secrets
import sys
from hashlib import sha256
from pathlib import Path

from live_bridge.api.auth import NEVER, REVOKED, ApiKey, ApiKeysError, parse_key, read
from live_bridge.config import NodeSettings
from live_bridge.node.stored_settings import command_settings
from live_bridge.tables import print_table
from wwwserve.atomic_io import replace_file
from wwwserve.market.action import TIER_NAMES

HEAD = ("name", "id", "valid until", "tier", "requests per minute", "tokens per minute")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    jobs = parser.add_subparsers(dest="keys_job", required=True, metavar="add | list | remove")
    add = jobs.add_parser("add", help="make a key and print it; the file keeps only its SHA-256")
    add.add_argument("name", metavar="NAME", help="name of the user, for limits and usage")
    add.add_argument("--requests", default=NEVER, metavar="N", help="limit per minute")
    add.add_argument("--tokens", default=NEVER, metavar="N", help="limit per minute")
    add.add_argument("--until", default=NEVER, metavar="YYYY-MM-DD", help="last day (UTC)")
    add.add_argument("--tier", default=NEVER, metavar="TIER", help="service tier of requests that name none")
    listing = jobs.add_parser("list", help="list the names and limits of the keys")
    remove = jobs.add_parser("remove", help="remove keys from the file; a running node refuses them within seconds")
    remove.add_argument("name", metavar="NAME", help="a name, for all of its keys, or an id that `keys list` shows")
    for job in (add, listing, remove):
        job.add_argument("--config", type=Path, metavar="FILE", help="settings of the node, of which api.keys_file is used")
        job.add_argument("--data-dir", metavar="FOLDER", help="its folder, which names the api.keys_file of its last run")
        job.add_argument(
            "--file", type=Path, metavar="FILE", help="file of keys (default: api.keys_file, or users.keys in data_dir)"
        )


def run(args: argparse.Namespace) -> int:
    """Raise ApiKeysError or ConfigError."""
    settings = command_settings(args.config, args.data_dir)
    file = args.file or Path(settings.api.keys_file or Path(settings.data_dir) / "users.keys")
    try:
        match args.keys_job:
            case "add":
                _add(file, args, settings)
            case "list":
                print_table([HEAD, *map(_row, read(file.read_text("utf-8-sig"), str(file)))], text_columns=4)
            case _:
                _remove(file, args.name)
    except (OSError, UnicodeDecodeError) as error:
        verb = "read" if args.keys_job == "list" else "written"
        raise ApiKeysError(f"{file}: cannot be {verb}: {error}; --file names another") from None
    return 0


def _add(file: Path, args: argparse.Namespace, settings: NodeSettings) -> None:
    key = f"sk-{secrets.token_urlsafe(32)}"
    words = [sha256(key.encode()).hexdigest(), args.name, args.requests, args.until, args.tokens, args.tier]
    parse_key(words, "command line", settings.offered_tiers)
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("a+b") as out:
        out.seek(max(out.tell() - 1, 0))
        is_cut = out.read() not in {b"", b"\n"}  # an editor has left out the end of the last line
        out.write(b"\n" * is_cut + " ".join(words).encode() + b"\n")
    sys.stdout.write(f"{key}\n")
    sys.stderr.write(f"{args.name} is in {file}. A node asks for these keys if it has api.keys_file={file}\n")


def _row(key: ApiKey) -> tuple[str, ...]:
    until = REVOKED if key.revoked else key.ends
    tier = None if key.tier is None else TIER_NAMES[key.tier]
    cells = key.name, key.pseudonym, until, tier, key.per_minute, key.tokens and key.tokens.per_minute
    return tuple(str(cell or NEVER) for cell in cells)


def _remove(file: Path, name: str) -> None:
    """Other lines stay byte for byte, also invalid ones: no mistake in the file may keep a key working."""
    lines = file.read_bytes().decode("utf-8").splitlines(keepends=True)
    kept = [line for line in lines if not _is_key_of(name, line)]
    if kept == lines:
        raise ApiKeysError(f"{file}: has no key with the name or id {name!r}; `live_bridge keys list` shows them")
    replace_file(file.resolve(), "".join(kept).encode(), mode=0o600, like=file.stat())  # the node may run as the file's owner
    count = len(lines) - len(kept)
    sys.stderr.write(f"removed {count} {'key' if count == 1 else 'keys'} of {name} from {file}\n")


def _is_key_of(name: str, line: str) -> bool:
    words = line.removeprefix("\N{BYTE ORDER MARK}").partition("#")[0].split()
    return len(words) > 1 and name in (words[1], words[0][:8])
