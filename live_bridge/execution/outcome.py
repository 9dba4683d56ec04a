"""How a local user's request has ended. Metrics, usage, status, /requests, span and log all derive from this one record.

docs/monitoring.md has the table of what each way to end counts as.
"""

from dataclasses import dataclass

from live_bridge.execution.attempt import CANCELLED, INTERRUPTED, REJECTED, SUCCESS
from live_bridge.execution.job import InFlightRequest
from live_bridge.http.server import Response
from live_bridge.http.types import Request

PROMPT_REFUSAL_S = 1.0
"""Market seconds within which an error shows that the engine has not worked on a request."""


@dataclass(slots=True, eq=False, repr=False)  # it holds a prompt
class RequestOutcome:
    request: Request
    response: Response
    result: str  # one of metrics.OUTCOMES
    key: str  # name of its API key
    model: str  # never a name that only its client knows
    tier: int
    job: InFlightRequest | None = None  # None if the node has not admitted it
    latency_s: float = 0.0  # market s
    ttft_s: float | None = None
    is_served: bool = False  # in whole or in part
    prompt_tokens: int = 0  # that count as used
    output_tokens: int = 0  # likewise
    is_slow: bool = False  # it has missed its TTFT or TPOT objective
    unscheduled: str = ""  # why it has not reached the scheduler; a key of observability/reasons.py, or a text


def is_served(job: InFlightRequest, result: str) -> bool:
    """Return whether a request has had its answer or a part of it, or was running when its client left."""
    if result == CANCELLED:
        return job.is_executing or any(one.is_answered for one in job.attempts)
    return result in (SUCCESS, INTERRUPTED)


def is_own_fault(job: InFlightRequest | None, result: str) -> bool:
    """Return whether a request is itself to blame for its error. A seller cannot say so of an answer that it has begun."""
    if result == INTERRUPTED and job:
        broken = next((one for one in job.attempts if one.is_answered), None)  # later attempts only try to resume it
        return broken is not None and broken.is_about_request and not broken.peer
    return result == REJECTED


def has_cost_no_work(job: InFlightRequest, time_scale: float) -> bool:
    """Return whether all attempts have failed at once. An error may also come after a whole answer was computed."""
    return all(
        one.failure and not one.is_answered and (one.failed_s - one.started_s) * time_scale < PROMPT_REFUSAL_S
        for one in job.attempts
    )
