"""`live_bridge keys`: adds, lists and removes the API keys in a node's file."""

import argparse
import fcntl
import json
import os
import secrets
import sys
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import date
from hashlib import sha256
from pathlib import Path

from live_bridge.api.auth import NEVER, OPERATOR, REVOKED, ApiKey, ApiKeysError, parse_key, read, today, with_shared_limits
from live_bridge.node.stored_settings import command_settings
from live_bridge.tables import print_table
from wwwserve.atomic_io import replace_file
from wwwserve.market.action import TIER_NAMES
from wwwserve.text_encoding import decode

HEAD = ("name", "id", "role", "valid until", "tier", "requests per minute", "tokens per minute", "per day", "per month")
_OPTIONS = "--requests", "--until", "--tokens", "--tier", "--daily-tokens", "--monthly-tokens"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    jobs = parser.add_subparsers(dest="keys_job", required=True, metavar="add | list | remove")
    add = jobs.add_parser("add", help="make a key and print it; the file keeps only its SHA-256")
    add.add_argument("name", metavar="NAME", help="name of the user, whose keys share their limits and usage")
    add.add_argument("--requests", metavar="N", help="limit per minute (default: as the user's other keys, or none)")
    add.add_argument("--tokens", metavar="N", help="limit per minute (likewise)")
    add.add_argument("--daily-tokens", metavar="N", help="budget of prompt and output tokens per day (UTC; likewise)")
    add.add_argument("--monthly-tokens", metavar="N", help="budget of such tokens per calendar month (likewise)")
    add.add_argument("--until", metavar="YYYY-MM-DD", help="last day (UTC), or - for none (likewise)")
    add.add_argument("--tier", metavar="TIER", help="service tier of requests that name none (likewise)")
    add.add_argument("--operator", action="store_true", help="it also reads the dashboard, /status, /metrics and the ledger")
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
    file = args.file or _file_of_node(args)
    try:
        match args.keys_job:
            case "add":
                _add(file, args, command_settings(args.config, args.data_dir).offered_tiers)
            case "list":
                keys = with_shared_limits(read(decode(file.read_bytes()), str(file)))
                print_table([HEAD, *map(_row, keys)], text_columns=5)
            case _:
                _remove(file, args.name)
    except OSError as error:
        verb = "read" if args.keys_job == "list" else "written"
        raise ApiKeysError(f"{file}: cannot be {verb}: {error}; --file names another") from None
    return 0


def _file_of_node(args: argparse.Namespace) -> Path:
    settings = command_settings(args.config, args.data_dir)
    return Path(settings.api.keys_file or Path(settings.data_dir) / "users.keys")


@contextmanager
def _editing(file: Path) -> Iterator[bytes]:
    """Yield the content, with ASCII as single bytes, while other commands wait. A lock on the folder needs no room on the disk."""
    with ExitStack() as stack:
        with suppress(OSError):  # some file systems have no locks
            folder = os.open(file.resolve().parent, os.O_RDONLY)
            stack.callback(os.close, folder)
            fcntl.flock(folder, fcntl.LOCK_EX)
        content = file.read_bytes()
        if not json.detect_encoding(content).startswith("utf-8"):
            content = decode(content).encode()
            _replace(file, content)
        yield content


def _replace(file: Path, content: bytes) -> None:
    replace_file(file.resolve(), content, mode=0o600, like=file.stat())  # the node may run as the file's owner


def _add(file: Path, args: argparse.Namespace, tiers: Collection[str]) -> None:
    key = f"sk-{secrets.token_urlsafe(32)}"
    given = [args.requests, args.until, args.tokens, args.tier, args.daily_tokens, args.monthly_tokens]
    asked = parse_key(_words(key, args, [NEVER if word is None else word for word in given]), "command line", tiers)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.open("ab").close()
    with _editing(file) as content:
        keys = read(decode(content), str(file))  # a node takes no new key from an invalid file
        others = with_shared_limits([other for other in keys if other.name == args.name])
        _check_limits(file, args, asked, others)
        terms = [former if word is None else word for word, former in zip(given, _terms_of(others), strict=True)]
        line = " ".join(_words(key, args, terms))
        is_cut = content[-1:] not in {b"", b"\n"}  # an editor has left out the end of the last line
        _append(file, (b"\n" if is_cut else b"") + line.encode() + b"\n")
    sys.stdout.write(f"{key}\n")
    options = zip(_OPTIONS, terms, strict=True)
    stated = "".join(f" {option} {word}" for option, word in options if word != NEVER)
    sys.stderr.write(f"{args.name}{stated} is in {file}. A node asks for these keys if it has api.keys_file={file}\n")


def _words(key: str, args: argparse.Namespace, terms: list[str]) -> list[str]:
    """Return a key's line. `terms` has the values of _OPTIONS."""
    optional = [OPERATOR if args.operator else NEVER, *terms[4:]]
    while optional[-1:] == [NEVER]:
        optional.pop()
    return [sha256(key.encode()).hexdigest(), args.name, *terms[:4], *optional]


def _check_limits(file: Path, args: argparse.Namespace, asked: ApiKey, others: list[ApiKey]) -> None:
    valid = next((other for other in others if other.is_valid_on(today())), None)
    if valid is None:
        return
    for option, word, wanted, present in (
        ("--requests", args.requests, asked.per_minute, valid.per_minute),
        ("--tokens", args.tokens, asked.tokens_per_minute, valid.tokens_per_minute),
        ("--daily-tokens", args.daily_tokens, asked.daily_tokens, valid.daily_tokens),
        ("--monthly-tokens", args.monthly_tokens, asked.monthly_tokens, valid.monthly_tokens),
    ):
        if word is not None and wanted != present:
            raise ApiKeysError(
                f"{file}: the keys of {args.name} share their limits, so {option} must be {present or '- (no limit)'}, got {word}; "
                "leave it out, change it in each of that user's lines, or choose another name"
            )


def _terms_of(keys: list[ApiKey]) -> list[str]:
    """Return the values of _OPTIONS that a user's next key takes over. Without a valid key, it has no last day."""
    if not keys:
        return [NEVER] * len(_OPTIONS)
    valid = [key for key in keys if key.is_valid_on(today())]
    latest = (valid or keys)[-1]
    ends = max((key.ends for key in valid), key=lambda day: day or date.max, default=None)
    terms = latest.per_minute, ends, latest.tokens_per_minute, _tier(latest), latest.daily_tokens, latest.monthly_tokens
    return [str(term or NEVER) for term in terms]


def _append(file: Path, line: bytes) -> None:
    """Write all of a line or nothing. The file stays the same one, with its owner, links and mounts."""
    size = file.stat().st_size
    try:
        with file.open("ab") as out:
            out.write(line)
            out.flush()
            os.fsync(out.fileno())
    except OSError as error:
        os.truncate(file, size)
        raise ApiKeysError(f"{file}: cannot be written ({error.strerror}), so no key was added; make room on its disk") from None


def _tier(key: ApiKey) -> str | None:
    return None if key.tier is None else TIER_NAMES[key.tier]


def _row(key: ApiKey) -> tuple[str, ...]:
    role = OPERATOR if key.is_operator else "user"
    until = REVOKED if key.revoked else key.ends
    cells = (
        key.name,
        key.pseudonym,
        role,
        until,
        _tier(key),
        key.per_minute,
        key.tokens_per_minute,
        key.daily_tokens,
        key.monthly_tokens,
    )
    return tuple(str(cell or NEVER) for cell in cells)


def _remove(file: Path, name: str) -> None:
    """Other lines stay byte for byte, also invalid ones: no mistake in the file may keep a key working."""
    with _editing(file) as content:
        lines = content.splitlines(keepends=True)
        kept = [line for line in lines if not _is_key_of(name, line)]
        if kept == lines:
            raise ApiKeysError(f"{file}: has no key with the name or id {name!r}; `live_bridge keys list` shows them")
        try:
            _replace(file, b"".join(kept))
        except OSError:  # the disk is full, the folder is read-only, or the file is a mount
            _comment_out(file, name, lines)
    count = len(lines) - len(kept)
    sys.stderr.write(f"removed {count} {'key' if count == 1 else 'keys'} of {name} from {file}\n")


def _comment_out(file: Path, name: str, lines: list[bytes]) -> None:
    """Overwrite the first byte of each of these keys' lines, which needs no room."""
    with file.open("r+b", buffering=0) as out:
        start = 0
        for line in lines:
            if _is_key_of(name, line):
                os.pwrite(out.fileno(), b"#", start)
            start += len(line)
        os.fsync(out.fileno())


def _is_key_of(name: str, line: bytes) -> bool:
    words = line.decode("utf-8-sig", errors="replace").partition("#")[0].split()
    return len(words) > 1 and name in (words[1], words[0][:8].lower())
