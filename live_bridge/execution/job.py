"""A request from its arrival at a node until its end."""

import asyncio
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.conversations import Turn
from live_bridge.execution.request import RequestInfo, engine_headers, samples_per_prompt
from live_bridge.former_names import restore_former_names
from live_bridge.http.types import Headers, Request

LOCAL, PEER, FAIL, REJECT = "local", "peer", "fail", "reject"
"""What the scheduler can assign a request to."""
RESTRICTED, TOO_LARGE, TOO_SLOW = "restricted_field", "too_large", "too_slow"
"""Permanent refusals of a peer: it does not allow a field, cannot hold the request, or would miss the deadline even when idle."""
NO_ENGINE = "no_engine"
"""A refusal for the time being: the peer has no running engine with the model."""
OTHER_TERMS = "other_terms"
"""A refusal because only one of the two nodes trades in the open market."""
OWNERS_LIMITS = OVER_BUDGET, ABOVE_MAX_PRICE, ABOVE_MISS_PRICE = "over_budget", "above_max_price", "above_miss_price"
"""Why this node refuses a peer's price."""
NO_CREDIT = "no_credit"
_HIDES_TOKENS = re.compile(rb'"(?:(?:tools|functions)"\s*:\s*\[\s*\{|include_reasoning"\s*:(?!\s*true))')


class Costs(Protocol):
    """What peers charge for a request; see trade/purchase.py."""

    @property
    def billed_micro(self) -> int: ...
    @property
    def cost(self) -> Callable[[], float] | None: ...


class EngineError(NamedTuple):
    """How one of the node's engines has failed a request before any output."""

    status: int  # 0 = no answer; a stream that begins with an error is sent with 200
    response: tuple[int, Headers, bytes]
    is_outage: bool = True  # it describes the engine or its gateway, and not the request

    @property
    def is_refusal(self) -> bool:
        """Whether the engine has declined the request, rather than failed. 401 is about the node's own key."""
        return self.status == 501 or (400 <= self.status < 500 and self.status != 401)


class ReplicaFailover(Protocol):
    """See failover.py."""

    def steer_away(self, job: "InFlightRequest", engine: EngineMonitor, pool: EnginePool) -> bool: ...
    def retry(self, job: "InFlightRequest", engine: EngineMonitor, pool: EnginePool) -> bool: ...
    def record_success(self, job: "InFlightRequest", server: EngineMonitor | None, pool: EnginePool) -> None: ...


@dataclass(slots=True, weakref_slot=True, eq=False, repr=False)  # its text would hold a prompt
class InFlightRequest:
    id: str
    path: str
    headers: Headers
    body: bytes
    facts: RequestInfo
    arrived_s: float
    first_s: float = 0.0  # market s of the first byte of the answer; 0 = not yet
    answerer: str = ""  # id of the execution that answers the client: this one or its duplicate; empty = none yet
    answered_s: float = 0.0  # market s at which the client had received the whole answer; 0 = not yet
    duplicate: asyncio.Task[str] | None = None  # the duplicate execution, if the request is in a duel
    sink: Any = None  # the client's body, kept as long as a duplicate may need it
    tokens: int = 0  # tokens of the answer so far
    is_answered: bool = False  # the present execution at the own engine has begun to answer
    executions: int = 0
    executor: str = ""
    failure: str = ""
    error: tuple[int, Headers, bytes] | None = None  # the engine's response with a 5xx status
    keep: bytearray | None = None  # the answer, if a judge will read it
    _pending: tuple[Any, ...] | None = None
    _waiter: asyncio.Future[tuple[Any, ...]] | None = None
    error_event: bytes = b""  # by which the engine has ended the stream of the present execution
    prompt_tokens: int = 0  # by the engine's count; 0 = unknown
    cached_tokens: int = 0  # of its prompt that the own engine has seen in the turn before
    refusals: int = 0  # of connections to the own engine
    is_patient: bool = False  # nobody has asked for a deadline
    turn: Turn | None = None  # its place in a conversation
    is_pinned: bool = False  # to the own engines: they store its response, or its route is not shared
    restricted: frozenset[str] | None = None  # its fields that a peer must allow; None until one is asked
    own_context: int = 0  # tokens that the own engine holds of its model; 0 = unknown
    only_at: Sequence[str] = ()  # peers that can execute it, if the own engine cannot
    replies: dict[str, str] = field(default_factory=dict)  # by peer: why it did not get the request; a refusal, or see KEPT
    refused_fields: frozenset[str] = frozenset()  # by any peer
    keep_alive: Callable[[], None] | None = None  # sends its receiver a comment
    engines: Sequence[int] = ()  # own ones that can execute it, by index; none = all
    engine: int = 0  # the one that the scheduler has chosen
    is_complete: bool = False  # the stream of the present execution has had its last token
    reported_cached: int | None = None  # prompt tokens that were cached, by the engine's count
    order: Costs | None = None  # once a peer is asked
    counted_after: int | None = None  # events before the engine's first count of tokens; until then, `tokens` counts events
    event_tokens: int = 0  # in one event of its stream, judged by the length of the text; 0 = unknown
    role_s: float = 0.0  # market s at which the present stream sent the role of its message; 0 = it has not
    ended_choices: int = 0  # of that stream
    samples: int = 1  # choices for each prompt
    may_hide_tokens: bool = False  # its stream can be silent while the engine writes a tool call, or reasons
    failover: ReplicaFailover | None = None  # with one, an engine's refusal is withheld in `engine_error`
    engine_error: EngineError | None = None  # of the latest execution on this node
    engine_errors: dict[EngineMonitor, EngineError] = field(default_factory=dict)
    was_delegated: bool = False
    is_counted: bool = False  # as demand for the own engines

    def __post_init__(self) -> None:
        self.may_hide_tokens = _HIDES_TOKENS.search(self.body) is not None
        self.samples = samples_per_prompt(self.path, self.body) if self.facts.choices > 1 else 1

    @classmethod
    def of(cls, job_id: str, request: Request, facts: RequestInfo, arrived_s: float) -> "InFlightRequest":
        """Create the in-flight request of a client's HTTP request."""
        return cls(job_id, request.path, engine_headers(request), request.body, facts, arrived_s)

    @property
    def has_deadline(self) -> bool:
        """Whether a peer must answer in time to be paid: not if nobody has asked for that, and the own engine is no option."""
        return not (self.is_patient and self.only_at)

    @property
    def billed_micro(self) -> int:
        return self.order.billed_micro if self.order else 0

    @property
    def cost(self) -> Callable[[], float] | None:
        """While a seller of the open market answers: the function that returns the credits for the client's answer."""
        return self.order.cost if self.order else None

    def assign(self, *outcome: Any) -> None:
        """Assign the request: LOCAL, PEER with its details, FAIL with a reason, or REJECT with a reason and seconds."""
        waiter = self._waiter
        if waiter is not None and not waiter.done():
            waiter.set_result(outcome)
        else:
            self._pending = outcome

    def take_assignment(self) -> bool:
        """Return whether it has just been assigned again, in place of a wait."""
        outcome, self._pending = self._pending, None
        return outcome is not None

    async def wait_for_assignment(self) -> tuple[Any, ...]:
        if self._pending is not None:
            outcome, self._pending = self._pending, None
            return outcome
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            return await self._waiter
        finally:
            self._waiter = None


restore_former_names(__name__)
