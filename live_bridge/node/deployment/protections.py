"""Refuses to run a node that is open to everybody, or lacks a protection that its data folder has had, until its owner says so."""

import json
from collections.abc import Container
from contextlib import suppress
from operator import attrgetter
from pathlib import Path

from live_bridge.config import NETWORK_FILE, PROTECTIONS_FILE, NodeSettings, defaults
from live_bridge.errors import SettingsError
from live_bridge.node.deployment.market import last_settings
from live_bridge.private_files import write_private
from wwwserve.conf import flatten

_KEYS, _INVITE = "api.keys_file", "join"
PROTECTIONS = {
    _KEYS: "serve everybody without an API key",
    "tls.cert_file": "send prompts and API keys without TLS",
    _INVITE: "no longer be invite-only",
    "peers.require_max_tokens": "let peers ask for answers of any length",
    "audits.share": "audit no answer of a peer",
    "trade.budget_per_day": "spend without a daily limit",
    "trade.max_price": "pay any price that the market allows",
    "trade.min_price": "sell at any price that its policy asks",
    "trade.max_owed": "sell however much it is owed",
    "trade.max_uncleared": "let a buyer owe it a fifth of that buyer's line",
}
"""Settings whose default is off, and what a node would do without each."""
_OPEN_PORT, _OPEN_ENGINE = "open:listen", "open:VLLM_API_KEY"
"""In the file of protections: what the owner has agreed to serve without API keys."""


def check_protections(settings: NodeSettings, given: Container[str]) -> None:
    """Raise SettingsError with a line for each protection that is missing, unless the owner has `given` its key."""
    folder = Path(settings.data_dir)
    usual, recorded = dict(flatten(defaults())), _recorded(folder)
    last = dict(flatten(last_settings(folder) or {}))
    lost = [key for key in PROTECTIONS if key in recorded - in_force(settings) and key not in given]
    lines = []
    for key in lost:
        what = "an invite or --public" if key == _INVITE else "this setting"
        again = f"set {key}={_as_setting(last[key])} again" if key in last and key != _INVITE else "set it again"
        lift = f"lift it with {key}={json.dumps(usual[key])}"
        lines.append(f"{key}: {folder} has run with {what}, and the node would now {PROTECTIONS[key]}; {again}, or {lift}")
    if _KEYS not in given and _KEYS not in lost:
        way_out = f"make a key with `live_bridge keys add NAME` and set {_KEYS}, or serve everybody with {_KEYS}=null"
        lines += [f"{text}; {way_out}" for name, text in _openings(settings).items() if name not in recorded]
    if lines:
        raise SettingsError("\n".join(lines))


def _as_setting(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))


def _openings(settings: NodeSettings) -> dict[str, str]:
    """Say how strangers would reach the engines of a node without API keys."""
    openings: dict[str, str] = {}
    if settings.api.keys_file:
        return openings
    if not settings.listens_on_loopback:
        openings[_OPEN_PORT] = (
            f"listen: anybody who reaches {settings.listen} could use the engines, since the node has no API keys"
        )
    if any(one.engine.inherited_key and one.engine.api_key_file is None for one in settings.per_entry()):
        openings[_OPEN_ENGINE] = f"{_KEYS}: VLLM_API_KEY protects the engine, but the node would add it to anybody's requests"
    return openings


def record_protections(settings: NodeSettings, given: Container[str]) -> None:
    """Store the protections in force, and what the owner has agreed to leave open. Raises WriteError."""
    folder = Path(settings.data_dir)
    recorded = _recorded(folder)
    kept = {key for key in recorded & PROTECTIONS.keys() if key not in given}
    agreed = {name for name in _openings(settings) if _KEYS in given or name in recorded}
    has_joined = (folder / NETWORK_FILE).exists()  # an invite that has not been redeemed protects nothing
    keys = in_force(settings) - (set() if has_joined else {_INVITE}) | kept | agreed
    if keys != recorded or (keys and not (folder / PROTECTIONS_FILE).exists()):
        write_private(folder / PROTECTIONS_FILE, "".join(f"{key}\n" for key in sorted(keys)))


def in_force(settings: NodeSettings) -> set[str]:
    usual = dict(flatten(defaults()))
    keys = {key for key in PROTECTIONS.keys() - {_INVITE} if attrgetter(key)(settings) not in (usual[key], "", None)}
    return keys | {_INVITE} if settings.is_invite_only else keys


def _recorded(folder: Path) -> set[str]:
    """A folder of release 0.15.0 or older has only the settings of its last run."""
    with suppress(OSError, ValueError):
        return {*(folder / PROTECTIONS_FILE).read_text(encoding="utf-8").split()}
    return (PROTECTIONS.keys() & dict(flatten(last_settings(folder) or {})).keys()) - {_INVITE}
