"""How a local user's request has ended. Metrics, status, /requests, span and log all derive from this one record."""

from dataclasses import dataclass

from live_bridge.execution.job import InFlightRequest
from live_bridge.http.types import Request


@dataclass(slots=True, eq=False, repr=False)  # it holds a prompt
class RequestOutcome:
    request: Request
    result: str  # one of metrics.OUTCOMES
    key: str  # name of its API key
    model: str  # never a name that only its client knows
    tier: int
    job: InFlightRequest | None = None  # None if the node has not admitted it
    latency_s: float = 0.0  # market s
    ttft_s: float | None = None
    prompt_tokens: int = 0  # that count as used
    is_slow: bool = False  # it has missed its TTFT or TPOT objective
    unscheduled: str = ""  # why it has not reached the scheduler; a key of observability/reasons.py, or a text
    is_counted: bool = True  # in the metrics and the status
