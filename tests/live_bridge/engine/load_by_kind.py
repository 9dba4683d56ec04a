"""The load of an engine by the name of its kind, for programs that fetch /metrics themselves."""

from live_bridge.engine.adapters import ADAPTERS, CACHE, SGLANG_TOKENS, EngineLoad
from live_bridge.engine.prometheus import BadMetricError, MetricsError, MissingMetricError, samples

__all__ = [
    "CACHE",
    "SGLANG_TOKENS",
    "BadMetricError",
    "EngineLoad",
    "Kind",
    "MetricsError",
    "MissingMetricError",
    "read",
    "samples",
]
Kind = str


def read(text: str, kind: Kind, url: str, now_s: float) -> EngineLoad:
    return ADAPTERS[kind].load(text, url, now_s)
