"""Labels and explanations of decisions and observations for the live dashboard, generated from the tables of the rules."""

from collections.abc import Sequence
from typing import Any

from wwwserve.market.action import ACCEPT, COMMIT, FORWARD, FORWARD_LEVELS, HEAD_TABLE, NO_LIMIT, PRICE, PRICE_LEVELS
from wwwserve.market.observation import OBSERVATION_NAMES, OBSERVATION_TABLE
from wwwserve.market.power import RELEASE, START

_LABELS = {
    "kv_usage": "kv usage",
    "queue": "queue",
    "wait": "wait / SLO",
    "completion": "completion / SLO",
    "load_fast": "demand / capacity",
    "credit": "requests its credit pays for",
    "stake_of_wealth": "stake / wealth",
    "offer_success": "offers accepted",
    "peers_wait_min": "least wait of a peer / SLO",
    "peers_accept": "peers that accept",
}
SHOWN = tuple(_LABELS)
"""Observation features that the dashboard shows with a decision."""
FULLEST = 0.9999
"""Limit for inverting a normalised feature: a value of 1 would stand for infinity."""


def label_tables(*, has_quotes: bool = False, may_release: bool = False, markups: Sequence[float] = PRICE_LEVELS) -> dict[str, Any]:
    """Build the labels that the dashboard receives once: of each level of an action, and of each observation feature by name."""
    commit = [_commit_by_quotes(share) if has_quotes else _commit(share) for share in HEAD_TABLE[COMMIT].labels]
    if may_release:
        commit[RELEASE] = {"short": "release", "long": "Releases the engine once it is drained."}
        commit[START]["long"] += " Starts a released engine."
    labels = {
        ACCEPT: [_accept(tiers) for tiers in HEAD_TABLE[ACCEPT].labels],
        FORWARD: [_forward_by_quotes(level) if has_quotes else _forward(level) for level in FORWARD_LEVELS],
        COMMIT: commit,
        PRICE: [
            {"short": f"{level:g}x", "long": f"Moves its price towards {level:g}x the cost at full load."} for level in markups
        ],
    }
    return {
        **{head.name: labels[index] for index, head in enumerate(HEAD_TABLE)},
        "entries": {
            entry.name: {"label": _LABELS.get(entry.name), "meaning": entry.meaning, "unit": entry.unit, "half": entry.half}
            for entry in OBSERVATION_TABLE
        },
    }


def explain_observation(observation: Sequence[float]) -> dict[str, float]:
    """Return the features SHOWN of an observation in natural units: requests, s, shares.

    observation   (OBSERVATION_SIZE,)
    """
    return {name: _natural(_INDEX[name], float(observation[_INDEX[name]])) for name in SHOWN}


def _natural(index: int, value: float) -> float:
    half = OBSERVATION_TABLE[index].half
    if half is None:
        return round(value, 4)
    value = min(max(value, 0.0), FULLEST)
    return float(f"{half * value / (1.0 - value):.4g}")


def _accept(tiers: str) -> dict[str, str]:
    """Label a level: a short name and a sentence."""
    if tiers in {"none", "all"}:
        return {"short": tiers, "long": f"Accepts {'no' if tiers == 'none' else 'any'} work from peers."}
    return {"short": tiers, "long": f"Accepts peers' {tiers} work, and offers them its other tiers unless forward is never."}


def _forward(level: float) -> dict[str, str]:
    if level >= NO_LIMIT:
        return {"short": "never", "long": "Keeps all its requests."}
    if level <= 0.0:
        return {"short": "always", "long": "Offers all its requests to peers."}
    return {
        "short": f"> {level:.0%}",
        "long": f"Offers a request to peers when it would need more than {level:.0%} of its time left here.",
    }


def _commit(share: str) -> dict[str, str]:
    return {"short": share, "long": f"Accepts peers' work while less than {share} of its engine's places are taken."}


def _forward_by_quotes(level: float) -> dict[str, str]:
    if level >= NO_LIMIT:
        return _forward(level)
    leans = ("strongly favours its own engine", "slightly favours its own engine", "favours peers", "strongly favours peers")
    lean = leans[FORWARD_LEVELS.index(level) - 1]
    return {"short": lean, "long": f"Sends a request to the lowest quote, and {lean}."}


def _commit_by_quotes(share: str) -> dict[str, str]:
    return {"short": share, "long": f"Quotes for peers' work while at most {share} of a batch waits in its queue."}


_INDEX = {name: index for index, name in enumerate(OBSERVATION_NAMES)}
