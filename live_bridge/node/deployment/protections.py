"""Refuses a node that is open to everybody, works for free, or has lost a protection or a price, until its owner says so."""

import json
import os
import shlex
from collections.abc import Container, Iterator
from contextlib import suppress
from operator import attrgetter
from pathlib import Path
from typing import Any

from live_bridge.config import (
    DESCRIPTION_FILE,
    LEFT_FILE,
    MET_FILE,
    NETWORK_FILE,
    PRICE_LISTS,
    PROTECTIONS_FILE,
    NodeSettings,
    defaults,
    has_free_work,
    is_pool,
    profile_price,
)
from live_bridge.data_folder import is_member, last_settings
from live_bridge.errors import SettingsError, UserError
from live_bridge.identity import load
from live_bridge.node_plan import NodePlan
from live_bridge.private_files import write_private
from wwwserve.agents.policies.training_terms import DEFAULT_RATE, shipped_name
from wwwserve.conf import flatten

_KEYS, _INVITE, _PRICE = "api.keys_file", "join", "trade.price"
PROTECTIONS = {
    _KEYS: "serve everybody without an API key",
    "tls.cert_file": "send prompts and API keys without TLS",
    _INVITE: "no longer be invite-only",
    "peers.require_max_tokens": "let peers ask for answers of any length",
    "audits.share": "audit no answer of a peer",
    "trade.budget_per_day": "spend without a daily limit",
    "trade.max_price": "pay any price that the market allows",
    _PRICE: "sell at the prices of its policy",
    "trade.min_price": "sell at any price that its policy asks",
    "trade.max_owed": "sell however much it is owed",
    "trade.max_uncleared": "let a buyer owe it a fifth of that buyer's line",
}
"""Settings whose default is off, and what a node would do without each."""
_OPEN_PORT, _OPEN_ENGINE = "open:listen", "open:VLLM_API_KEY"
"""In the file of protections: what the owner has agreed to serve without API keys."""
_NEAR_DOLLAR = 3.0
"""A rate within this factor of the default may be one of dollars. The price of a profile is no more exact than that."""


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
    lines += _lost_prices(settings, last, given)
    if _KEYS not in given and _KEYS not in lost:
        way_out = f"make a key with `live_bridge keys add NAME` and set {_KEYS}, or serve everybody with {_KEYS}=null"
        lines += [f"{text}; {way_out}" for name, text in _openings(settings).items() if name not in recorded]
    if lines:
        raise SettingsError("\n".join(lines))


def _lost_prices(settings: NodeSettings, last: dict[str, Any], given: Container[str]) -> Iterator[str]:
    """Describe the entries that the lists of prices have lost. A new entry for all models replaces them."""
    trade, engines = settings.trade, _last_engines(Path(settings.data_dir))
    served = {name for engine in engines for name in (*engine.get("models", ()), *engine["entry"].get("aliases", ()))}
    for name in PRICE_LISTS:
        key, sells = f"trade.{name}", name != "max_price"
        before = {entry.get("model"): entry for entry in last.get(key, ())}
        now = {entry.model for entry in (trade.price + trade.min_price if sells else trade.max_price)}
        if not getattr(trade, name) or None in now - before.keys():
            continue
        for model, entry in before.items():
            is_unused = sells and served and (model not in served if model else served <= now)
            if not (model in now or is_unused or f"{key}[{model}]" in given):
                lifted = _as_setting(entry | {"prompt": None, "output": None})
                yield (
                    f"{key}: {settings.data_dir} has run with an entry for {model or 'all other models'}, which is now missing; "
                    f"add {_as_setting(entry)} again, or lift it with the entry {lifted}"
                )


def _last_engines(folder: Path) -> list[dict[str, Any]]:
    try:
        return [
            engine | {"entry": {**engine["entry"]}} for engine in json.loads((folder / DESCRIPTION_FILE).read_bytes())["engines"]
        ]
    except OSError, ValueError, LookupError, TypeError:
        return []


def check_costs(settings: NodePlan) -> None:
    """Raise SettingsError if a node with peers has lost its stated cost, or has one and would work for free unasked."""
    folder = Path(settings.data_dir)
    if not _has_peers(settings):
        return
    costs = [one.engine.cost_per_hour for one in settings.per_entry()]
    if not settings.is_cost_stated and not is_pool(settings.terms):
        for entry in (engine["entry"] for engine in _last_engines(folder)):
            unstated = 1.0, profile_price(entry.get("profile", defaults()["engine"]["profile"]))
            if (cost := entry.get("cost_per_hour", 1.0)) not in (*unstated, *costs):
                raise SettingsError(
                    f"engine.cost_per_hour: {folder} has run with a cost of {cost:g}, and the node would now price its work and "
                    f"write its statement by {costs[0]:g}; set engine.cost_per_hour={cost:g} again, or state the new cost"
                )
    trade = settings.trade
    limits = [f"trade.{key}" for key in ("budget_per_day", "max_owed", "max_uncleared", *PRICE_LISTS) if getattr(trade, key)]
    stated = ["cost_per_hour"] if settings.is_cost_stated and any(costs) else limits
    if stated and has_free_work(settings.terms) and not _consent_to_free_work(settings):
        name = shipped_name(settings.terms) or settings.market
        way_out = "run `live_bridge members leave`" if settings.is_invite_only else "join another network"
        raise SettingsError(
            f"market: must be named where work is free, as in {name}, since this node states {stated[0]} and would not be paid; "
            f"agree to that with market={shlex.quote(name)}, or {way_out}"
        )


def check_currency(settings: NodePlan, credits_per_unit: float) -> None:
    """Raise UserError if a node would take the dollars of a profile for the currency of its network."""
    is_near_dollar = 1.0 / _NEAR_DOLLAR <= credits_per_unit / DEFAULT_RATE <= _NEAR_DOLLAR
    if not (settings.is_cost_stated or is_near_dollar) and _has_peers(settings):
        raise UserError(
            f"engine.cost_per_hour: must be set in a network with {credits_per_unit:g} credits per unit of currency, got none; "
            "the default is in dollars, so set it in the network's currency"
        )


def _has_peers(settings: NodePlan) -> bool:
    folder = Path(settings.data_dir)
    return (settings.expects_peers or os.access(folder / MET_FILE, os.F_OK)) and not os.access(folder / LEFT_FILE, os.F_OK)


def _consent_to_free_work(settings: NodePlan) -> set[str]:
    """Return the line for the file of protections if the owner has named these terms, now or earlier, or set them as the keeper."""
    from live_bridge.network.roster import Roster

    folder = Path(settings.data_dir)
    line, is_keeper = "free", False
    with suppress(UserError):  # it is no member
        roster = Roster.load(folder)
        line = f"free:{roster.founder}"
        is_keeper = os.access(folder / "node.key", os.R_OK) and roster.keeper == load(folder / "node.key").id
    is_named = settings.market_choice.source in ("given", "folder")
    return {line} if is_named or is_keeper or line in _recorded(folder) else set()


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


def record_protections(settings: NodePlan, given: Container[str]) -> None:
    """Store the protections in force, and what the owner has agreed to leave open. Raises WriteError."""
    folder = Path(settings.data_dir)
    recorded = _recorded(folder)
    kept = {key for key in recorded & PROTECTIONS.keys() if key not in given}
    agreed = {name for name in _openings(settings) if _KEYS in given or name in recorded}
    if settings.is_invite_only and has_free_work(settings.terms):  # other folders keep the named market
        agreed |= _consent_to_free_work(settings)
    has_joined = (folder / NETWORK_FILE).exists()  # an invite that has not been redeemed protects nothing
    keys = in_force(settings) - (set() if has_joined else {_INVITE}) | kept | agreed
    if keys != recorded or (keys and not (folder / PROTECTIONS_FILE).exists()):
        write_private(folder / PROTECTIONS_FILE, "".join(f"{key}\n" for key in sorted(keys)))


def in_force(settings: NodeSettings) -> set[str]:
    usual = dict(flatten(defaults()))
    keys = {key for key in PROTECTIONS.keys() - {_INVITE} if attrgetter(key)(settings) not in (usual[key], "", None)}
    return keys | {_INVITE} if settings.asks_for_invites or is_member(settings) else keys


def _recorded(folder: Path) -> set[str]:
    """A folder of release 0.15.0 or older has only the settings of its last run. Up to 0.18.0, only those have its price."""
    last = dict(flatten(last_settings(folder) or {})).keys()
    with suppress(OSError, ValueError):
        return {*(folder / PROTECTIONS_FILE).read_text(encoding="utf-8").split()} | (last & {_PRICE})
    return (PROTECTIONS.keys() & last) - {_INVITE}
