"""Where a member keeps its copy of the ledger, and how old that copy is."""

import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from live_bridge.identity import Identity
from live_bridge.ledger.chain import ChainEntry, Genesis
from live_bridge.ledger.own_ledger import FILE, KEY

SECOND_FILE = "ledger-copy.sqlite"
"""The copy in a folder that had a ledger of its own before its node joined."""


def copy_path(data_dir: Path, genesis: Genesis) -> Path:
    try:
        public = Identity(bytes.fromhex((data_dir / KEY).read_text(encoding="ascii"))).public.hex()
    except FileNotFoundError:
        public = genesis.public
    except OSError, ValueError:
        public = ""
    return data_dir / (FILE if public == genesis.public else SECOND_FILE)


def sync_file(path: Path) -> Path:
    """Return the file with the Unix time at which a copy last matched the ledger. A keeper's ledger has none."""
    return path.with_name(f"{path.name}-synced")


def synced_at(path: Path, genesis: Genesis, head: ChainEntry) -> float:
    """Return that time, or else the time of the copy's last entry."""
    with suppress(OSError, ValueError):
        return int(sync_file(path).read_text(encoding="ascii"))
    return genesis.unix_s(head.at_us)


def describe_age(path: Path, genesis: Genesis, head: ChainEntry) -> str:
    unix_s = synced_at(path, genesis, head)
    age_s = max(round(time.time() - unix_s), 0)
    age = f"{age_s} s" if age_s < 3600 else timedelta(seconds=age_s)
    moment = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(unix_s))
    return f"this copy of the ledger is {age} old: it ends at entry {head.place}, and was current at {moment}"
