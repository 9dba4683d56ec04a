"""Finds where an invite-only network depends on a single machine, for `doctor`."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from live_bridge.config import TERMS_FILE, load_terms
from live_bridge.identity import load
from live_bridge.network.joining import allows_vouchers
from live_bridge.network.roster import Roster
from wwwserve.conf import read_yaml


def network_risks(data_dir: Path) -> Iterator[str]:
    """Describe each risk and its remedy, from the files of a member."""
    roster = Roster.load(data_dir)
    key_file = data_dir / "node.key"
    is_keeper = key_file.exists() and load(key_file).id == roster.keeper
    where = "on this node" if is_keeper else f"on the keeper {roster.label(roster.keeper)}"
    if not roster.successor:
        yield (
            "there is no successor, so nobody can take over if the keeper is lost; "
            f"run `live_bridge members successor MEMBER` {where}, for a member with --public"
        )
    relays = [key for key, member in roster.members.items() if member.address]
    if len(relays) == 1 and len(roster.members) > 2:
        yield (
            f"{roster.label(relays[0])} is the only relay, so the other members cannot reach each other while it is down; "
            "restart one of them with --public HOST:PORT"
        )
    terms_file = data_dir.absolute() / TERMS_FILE
    if read_yaml(terms_file) != roster.terms:  # an amendment with this file would undo the last one
        yield "the keeper has amended the terms; restart this node to accept them"
    elif not roster.vouchers and allows_vouchers(load_terms(str(terms_file))):
        args = [str(terms_file), "--data-dir", str(terms_file.parent)] if is_keeper else [f"DATA_DIR/{TERMS_FILE}"]
        yield (
            "trade stops while the keeper is down; to pay by voucher instead, upgrade all members, "
            f"and run `live_bridge members amend {shlex.join(args)}` {where}"
        )
