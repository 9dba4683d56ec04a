"""Finds where an invite-only network depends on a single machine, and what newer terms would change, for `doctor`."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from live_bridge.config import TERMS_FILE, load_terms
from live_bridge.data_folder import DataFolder
from live_bridge.errors import UserError
from live_bridge.identity import load
from live_bridge.ledger.chain import LEDGER_TERMS
from live_bridge.network.admin import changes
from live_bridge.network.joining import allows_vouchers, roster_terms
from live_bridge.network.roster import Roster
from live_bridge.node_plan import NodePlan
from wwwserve.conf import names, read_yaml
from wwwserve.games import OPEN


def _find_keeper(data_dir: Path, roster: Roster) -> tuple[bool, str]:
    """Return whether it is this node, and where to run its commands."""
    key_file = data_dir / "node.key"
    is_keeper = key_file.exists() and load(key_file).id == roster.keeper
    return is_keeper, "on this node" if is_keeper else f"on the keeper {roster.label(roster.keeper)}"


def standby_advice(settings: NodePlan) -> str:
    """Say what the standby charge would change in an open market that lacks it, and how to turn it on; empty in any other."""
    terms, data_dir = settings.terms, Path(settings.data_dir)
    if terms.standby or not (terms.payment and DataFolder.read(settings).is_in_network):
        return ""
    today = {key: value for key, value in roster_terms(load_terms(OPEN.market)).items() if key not in (*LEDGER_TERMS, "standby")}
    example = f", such as {{defaults: [{settings.market}], standby: 1}}" if settings.market in names("market") else ""
    step = f"restart each with a `market` file that adds `standby: 1` to its terms{example}"
    if settings.is_invite_only:
        try:
            roster = Roster.load(data_dir)
        except UserError:  # the check of the network reports it
            return ""
        if roster.terms.get("standby"):  # that check asks for a restart
            return ""
        step = f"run `live_bridge members amend {OPEN.market}` {_find_keeper(data_dir, roster)[1]}"
        if others := changes(roster.terms, today):
            step += f", which also changes {others}"
    return (
        "the network has no standby charge, so the owner whose GPU stays on pays its idle time alone. With it, owners whose "
        "engines are released share that rent by their use, and a policy asks at most twice a request's cost. "
        f"To turn it on, upgrade all nodes, and {step}"
    )


def network_risks(data_dir: Path) -> Iterator[str]:
    """Describe each risk and its remedy, from the files of a member."""
    roster = Roster.load(data_dir)
    is_keeper, where = _find_keeper(data_dir, roster)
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
