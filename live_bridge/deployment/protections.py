"""Notices when a node runs without a protection that its data folder has had. That is a warning, since the owner may mean it."""

import json
from collections.abc import Container
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from live_bridge.config import DESCRIPTION_FILE, PROTECTIONS_FILE, NodeSettings, defaults
from live_bridge.observability.faults import Problem
from live_bridge.private_files import write_private
from wwwserve.conf import flatten

_INVITE = "join"
PROTECTIONS = {
    "api.keys_file": ("users", "it serves everybody without an API key"),
    "tls.cert_file": ("users", "prompts and API keys travel without TLS"),
    _INVITE: ("peers", "it is no longer invite-only"),
    "peers.require_max_tokens": ("peers", "peers may ask for answers of any length"),
    "audits.share": ("peers", "it audits no answer of a peer"),
    "trade.budget_per_day": ("credit", "its spending has no daily limit"),
    "trade.max_price": ("credit", "only the market limits the prices that it pays"),
    "trade.max_owed": ("credit", "it sells however much it is owed"),
    "trade.max_uncleared": ("credit", "a buyer may owe it a fifth of that buyer's line"),
}
"""Settings whose default is off: the check of `doctor` that reports the loss, and its effect."""


def protection_warnings(settings: NodeSettings, port: int, given: Container[str] = ()) -> dict[str, Problem]:
    """Return a warning for each lost protection that the owner has not `given`, by its key, and one for an open port."""
    usual = dict(flatten(defaults()))
    lost = _recorded(Path(settings.data_dir)) - _in_force(settings)
    warnings = {}
    for key, (check, effect) in PROTECTIONS.items():
        if key in lost and key not in given:
            what = "an invite or --public" if key == _INVITE else "this setting"
            way_out = f"set it again, or confirm the change with {key}={json.dumps(usual[key])}"
            warnings[key] = Problem(check, f"{key}: this node has run with {what}, and now {effect}; {way_out}", is_warning=True)
    if settings.listens_everywhere and settings.advertise is None and settings.api.keys_file is None:
        text = f"listen: anybody who reaches port {port} can use the engines; `live_bridge keys add` makes API keys"
        warnings["listen"] = Problem("users", text, is_warning=True)
    return warnings


def record_protections(settings: NodeSettings, given: Container[str]) -> None:
    """Store the protections in force, and lost ones until the owner turns them off by name. Raises WriteError."""
    folder = Path(settings.data_dir)
    recorded = _recorded(folder)
    keys = _in_force(settings) | {key for key in recorded if key not in given}
    if keys != recorded or (keys and not (folder / PROTECTIONS_FILE).exists()):
        write_private(folder / PROTECTIONS_FILE, "".join(f"{key}\n" for key in sorted(keys)))


def _in_force(settings: NodeSettings) -> set[str]:
    usual = dict(flatten(defaults()))
    keys = {key for key in PROTECTIONS.keys() - {_INVITE} if attrgetter(key)(settings) not in (usual[key], "", None)}
    return keys | {_INVITE} if settings.is_invite_only else keys


def _recorded(folder: Path) -> set[str]:
    """A folder of release 0.15.0 or older has only the settings of its last run."""
    with suppress(OSError, ValueError):
        return PROTECTIONS.keys() & (folder / PROTECTIONS_FILE).read_text(encoding="utf-8").split()
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        last = dict(flatten(json.loads((folder / DESCRIPTION_FILE).read_bytes())["settings"]))
        return (PROTECTIONS.keys() & last.keys()) - {_INVITE}
    return set()
