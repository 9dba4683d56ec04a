"""What a node remembers of a local user's request, to say why it went where it did. It keeps no prompt, answer or engine error."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from live_bridge.execution.attempt import Executor
from live_bridge.execution.job import InFlightRequest
from live_bridge.http.server import MAX_ID_BYTES
from wwwserve.market.engine_model import estimate_completion_s

MAX_STEPS = 8
"""A record keeps so many of its latest decisions, and of its latest failures."""
OF_PEERS, NO_QUOTE = "of_peers", "none"
"""Beside the kinds of quote: only peers have quoted, each by its own function; no quotes were compared."""


@dataclass(slots=True)
class Candidate:
    """A peer that was asked. Quotes count in missed deadlines."""

    quote: float | None = None
    price: float | None = None  # credits
    total: float | None = None  # as it was compared: with the price, and the peer's record
    forecast_latency_s: float | None = None  # from the request's arrival
    reply: str = ""
    was_offered: bool = False
    lacks_learned_quote: bool = False  # and this node has one
    congestion: float | None = None  # credits of `price`, as the peer states it
    overcharge: float | None = None  # likewise, what it asks beyond congestion and a fair price; only where that counts more
    weighted_price: float | None = None  # what the price without the congestion adds to `total`


@dataclass(slots=True)
class Decision:
    """One search for an executor."""

    at_s: float
    reason: str = ""  # a key of observability/reasons.py, or the text of a rejection; empty while peers are asked
    needs_peer: str = ""  # why the own engines are no option; a key, too
    quote: str = NO_QUOTE
    offers: int = 0
    own_total: float | None = None
    own_weighted_price: float = 0.0
    peers: dict[str, Candidate] = field(default_factory=dict)


class EngineChoice(NamedTuple):
    """Among several own engines."""

    engine: int
    reason: str
    quote: str
    bids: dict[int, float]


class FailedAttempt(NamedTuple):
    executor: Executor
    failure: str
    status: int


@dataclass(slots=True)
class RequestRecord:
    id: str
    client_id: bytes  # the x-request-id that its client has sent, or else got from the engine
    path: str
    arrived_s: float
    model: str = ""
    tier: int | None = None
    forecast_prompt_tokens: int = 0  # 0 = unknown, here and in the next three
    forecast_output_tokens: int = 0
    prompt_tokens: int = 0
    output_tokens: int = 0
    decisions: Sequence[Decision] = ()  # a node without peers saves itself the first
    placed_s: float = 0.0  # when an own engine was last chosen
    own_forecast: float | tuple[Any, ...] | None = None  # s from then, or the arguments of `estimate_completion_s`
    choice: EngineChoice | None = None
    quote: str = NO_QUOTE  # of the latest comparison with peers
    executor: Executor | None = None
    failures: Sequence[FailedAttempt] = ()
    is_answered_by_duplicate: bool = False
    outcome: str = "in_flight"
    latency_s: float | None = None
    is_slow: bool = False  # it has missed its TTFT or TPOT objective
    is_handed_over: bool = False  # the default provider had set the levels of its own engine
    names_model: bool = False  # otherwise `model` is only the name under which it is counted

    @property
    def last(self) -> Decision:
        return self.decisions[-1] if self.decisions else Decision(self.arrived_s, "no_peer")

    @property
    def own_latency_s(self) -> float | None:
        """The forecast for the chosen own engine, from the arrival."""
        left_s = estimate_completion_s(*self.own_forecast) if isinstance(self.own_forecast, tuple) else self.own_forecast
        return None if left_s is None else self.placed_s - self.arrived_s + left_s

    def add(self, decision: Decision) -> Decision:
        self.decisions = [*self.decisions[1 - MAX_STEPS :], decision]
        return decision

    def undecided(self, now: float) -> Decision:
        """Return the decision that is under way, or begin one."""
        last = self.last
        return self.add(Decision(now)) if last.reason else last

    def update(self, job: InFlightRequest) -> None:
        """Copy what its attempts have come to."""
        last = job.attempt
        self.prompt_tokens = last.prompt_tokens
        self.output_tokens = last.tokens
        if job.attempts:
            self.executor = last.executor
        if job.answerer and job.answerer != job.id:
            self.is_answered_by_duplicate = True
            self.executor = job.executor
        if job.engines_id and not self.client_id:
            self.client_id = job.engines_id[:MAX_ID_BYTES]
        if last.failure or len(job.attempts) > 1:
            latest = job.attempts[-MAX_STEPS:]
            self.failures = [FailedAttempt(one.executor, one.failure.name.lower(), one.status) for one in latest if one.failure]
