"""The limits under which the simulator predicts `live_bridge serve`."""

from collections.abc import Mapping
from typing import Any

from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.reserve_model import LEARNED

ADVISED = "advised"
"""A make-or-buy limit that applies unless the card of a policy that is served as trained advises against it."""


def served_limits(own: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of a node that a scenario's `limits` leave open. One with its own target keeps its reserve."""
    limits = {"reserve": LEARNED, "make_or_buy": ADVISED if own.get("as_trained") else True, "target_attainment": TARGET_ATTAINMENT}
    if own.get("target_attainment"):
        del limits["reserve"], limits["target_attainment"]
    if own.get("make_or_buy") is not None:
        del limits["make_or_buy"]
    if own.get("check_prices") is None:
        limits["check_prices"] = True
    return limits
