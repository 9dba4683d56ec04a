"""Finds the command that serves a policy as it was trained, for a node whose setup does not suit that policy."""

import os
from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import Any

from live_bridge.config import NodeSettings, given_keys, load_terms
from live_bridge.deployment.policy_warnings import policy_warnings
from live_bridge.deployment.setup import node_settings
from live_bridge.ledger.chain import LEDGER_TERMS
from live_bridge.scheduler.policy_runner import load_policy
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MISS_COST, MISS_WORTH, PolicyCard, node_setup
from wwwserve.conf import ConfigError

_OF_CARD = ("market", "decision_interval_s", "capacity.reserve", "capacity.headroom", MISS_COST, MISS_WORTH)
"""The operator's settings that may contradict a card."""


def suiting_overrides(settings: NodeSettings, file: Path | None, overrides: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return the command line's settings with `as_trained`, less those that contradict the card; None if that mends nothing.

    Other terms get a new data folder and no peers, since this node's ledger and network keep theirs.
    """
    card = PolicyCard.read(settings.policy)
    if settings.capacity.as_trained or "policy" not in given_keys(file, overrides) or not (card.training or card.fleet_training):
        return None
    policy, terms = load_policy(settings.policy, settings.decision_interval_s, 0), load_terms(settings.market)
    current = [*policy_warnings(policy, settings, terms)]
    if not current:
        return None

    def warnings(values: Mapping[str, Any]) -> list[str]:
        try:
            other = node_settings(file, values)
            other_terms = load_terms(other.market)
            other.trade.check(other_terms)
        except ConfigError:
            return current
        return [*policy_warnings(policy, other, other_terms)]

    trained = node_setup(card, {AS_TRAINED: True})
    in_file = given_keys(file, {})
    values = {key: value for key, value in overrides.items() if key not in _OF_CARD} | {AS_TRAINED: True}
    of_card = {"market": trained.market.name, "decision_interval_s": trained.settings.get("decision_interval_s")}
    values |= {key: of_card.get(key) for key in _OF_CARD if key in in_file}
    if card.training and card.training.market_difference(terms, LEDGER_TERMS if settings.is_invite_only else ()):
        values = _on_its_own(values, settings, in_file)
    best = warnings(values)
    if best == current:
        return None
    for key in _OF_CARD[1:] if values.get("data_dir") != overrides.get("data_dir") else _OF_CARD:
        restored = {name: value for name, value in values.items() if name != key} | (
            {key: overrides[key]} if key in overrides else {}
        )
        if restored != values and warnings(restored) == best:
            values = restored
    return values


def _on_its_own(values: Mapping[str, Any], settings: NodeSettings, in_file: set[str]) -> dict[str, Any]:
    folder = Path(settings.data_dir)
    stem = f"{folder if folder.name else folder.absolute()}-as-trained"
    names = (f"{stem}-{number}" if number > 1 else stem for number in count(1))
    of_network: dict[str, Any] = {"join": [], "ledger.url": None}
    if settings.ledger.storage == "postgres":  # that database has a ledger too
        values = {**values, "ledger.storage": "sqlite"}
    own = {key: value for key, value in values.items() if key not in of_network}
    own |= {key: value for key, value in of_network.items() if key in in_file}
    return own | {"data_dir": next(name for name in names if not os.path.lexists(name))}
