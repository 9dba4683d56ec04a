"""What only some replicas of a set hold, and the end of the wrong one would take away."""

from collections.abc import Sequence

from live_bridge.config import NodeSettings
from live_bridge.engine.replicas.discovery import ReplicaMonitor
from wwwserve.market.autoscaler.state import HOUR_S


def why_needed(replicas: Sequence[ReplicaMonitor], settings: NodeSettings, now: float) -> str | None:
    """Return why these replicas cannot stand in for each other; None if they can.

    A model is needed if capacity.min_running keeps engines for it, or if it has had a request of late.
    """
    if any(now - replica.stored_s < HOUR_S for replica in replicas):
        return "a replica has stored a response within the last hour, and a lower number might end it"
    idle_s, min_running = settings.engine.release_after_idle_s, settings.capacity.min_running
    keeps_all = not idle_s if min_running is None else min_running > 0
    for model in dict.fromkeys(model for replica in replicas for model in replica.models):
        is_needed = keeps_all or any(now - one.asked_s[model] < (idle_s or HOUR_S) for one in replicas if model in one.asked_s)
        contexts = {replica.models.context(model) if model in replica.models else None for replica in replicas}
        if is_needed and len(contexts) > 1:
            what = repr(model) if None in contexts else f"the longest context of {model!r}"
            return f"only some replicas have {what}, and a lower number might end those"
    return None
