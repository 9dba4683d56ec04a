"""One execution of a request, by one engine or peer."""

import re
import time
from dataclasses import dataclass, field
from enum import Enum, auto

from live_bridge.encoding import parse_json_or_none
from live_bridge.http.types import Headers

SUCCESS = "success"
"""The answer was delivered completely."""
REJECTED = "rejected"
"""The engine refused the request (4xx)."""
FAILED_BEFORE_OUTPUT = "failed_before_output"
"""The execution failed before any output."""
INTERRUPTED = "interrupted"
"""The execution failed midway, and the client received an error."""
CANCELLED = "cancelled"
"""The client hung up."""
UNAVAILABLE = frozenset({402, 403, 407, 408, 429})
"""Statuses that describe an engine or its gateway, and not the request."""
NO_ROUTE = frozenset({404, 405, 501})
PROXY_STATUSES = frozenset({502, 503})
NO_RETRY = b"x-should-retry", b"false"
"""OpenAI's and Anthropic's clients obey this header, and so does a buyer."""
REQUEST_FAULT = b"x-request-fault", b"true"
"""By this header, a seller says that its engine fails this request, and serves a canary."""
ENGINE_STOPPED = "engine_stopped"
"""By this code of an error frame, a seller says that its engines have aborted a request or never got it, so it has crashed none."""
_API_ERROR = re.compile(rb'\s*\{.*"(?:error|detail)"', re.DOTALL)
Executor = int | str
"""The index of an own engine, or the id of a peer."""
WholeResponse = tuple[int, Headers, bytes]


class Failure(Enum):
    BUSY = auto()  # the engine's queue is full, or it is paused
    UNREACHABLE = auto()  # the engine refuses the connection, drains or has faulted, or the peer refuses work that it has accepted
    INVALID = auto()  # the engine refuses this request, or lacks its route
    UNAVAILABLE = auto()  # the engine or its gateway refuses all requests
    DROPPED = auto()  # a stream of /v1/responses ends before any output; vLLM does that if it is busy, too
    ERROR = auto()  # 5xx, a wrong key for the engine, or no complete answer


@dataclass(slots=True, eq=False, repr=False)  # an error may quote a prompt
class Attempt:
    executor: Executor = 0
    started_s: float = 0.0  # on the monotonic clock
    outcome: str = CANCELLED  # until it has another
    endpoint: str = field(default="", kw_only=True)  # as in EngineMonitor

    # the answer so far
    first_s: float = 0.0  # market s of its first output; 0 = not yet
    role_s: float = 0.0  # market s at which a stream sent the role of its message
    is_answered: bool = False  # a stream has begun
    is_complete: bool = False  # a stream has had its last token
    tokens: int = 0
    prompt_tokens: int = 0  # by the engine's count; 0 = unknown
    reported_cached: int | None = None  # prompt tokens that were cached, by the engine's count
    counted_after: int | None = None  # events before the engine's first count of tokens; until then, `tokens` counts events
    event_tokens: float = 0.0  # in one event, on average, judged by the text of some; 0 = unknown
    ended_choices: int = 0
    claimed_tokens: int = field(default=0, kw_only=True)  # by a peer's `usage`
    evident_tokens: int = field(default=0, kw_only=True)  # of those, as many as the size of its answer allows
    text_tokens: int = field(default=0, kw_only=True)  # by the text of a whole answer that has no `usage`
    unseen_tokens: int = field(default=0, kw_only=True)  # that a peer had made of a whole answer when its client left

    # its failure
    failure: Failure | None = None
    reason: str = ""  # for the log
    status: int = 0  # of the error, even if a stream has carried it; 0 = none came
    response: WholeResponse | None = None  # for the client, if no other attempt succeeds
    error_event: bytes = b""  # by which the engine has ended a stream that had begun
    forbids_retry: bool = False  # at this seller
    is_alive: bool | None = None  # the executor, afterwards; None = unknown
    is_request_fault: bool | None = None  # of an ERROR; None = unknown
    failed_s: float = field(default=0.0, kw_only=True)  # on the monotonic clock
    is_aborted: bool = field(default=False, kw_only=True)  # an ERROR because its engine was told to stop
    is_paused: bool = field(default=False, kw_only=True)  # BUSY for all requests, whatever their size

    def fail(self, failure: Failure, reason: str = "", status: int = 0, response: WholeResponse | None = None) -> None:
        self.failure = failure
        self.failed_s = time.monotonic()
        self.reason = reason
        self.status = status
        if status != 401:  # that is about a node's key, and users would take their own for wrong
            self.response = response
        if self.is_answered:
            self.outcome = INTERRUPTED
        else:
            self.outcome = REJECTED if self.is_refusal else FAILED_BEFORE_OUTPUT

    @property
    def tokens_per_count(self) -> float:
        """The tokens that each of `tokens` stands for."""
        return max(self.event_tokens, 1.0) if self.counted_after is None else 1.0

    @property
    def peer(self) -> str:
        """Empty for an own engine."""
        return self.executor if isinstance(self.executor, str) else ""

    @property
    def target(self) -> Executor:
        """The server that got it. Several replicas can have one engine's index in turn."""
        return self.endpoint or self.executor

    @property
    def is_served(self) -> bool:
        """Many clients hang up at the last event."""
        return self.outcome == SUCCESS or (self.outcome == CANCELLED and self.is_complete)

    @property
    def was_received(self) -> bool:
        return self.failure not in (Failure.BUSY, Failure.UNREACHABLE)

    @property
    def is_refusal(self) -> bool:
        return self.failure in (Failure.INVALID, Failure.UNAVAILABLE)

    @property
    def is_about_request(self) -> bool:
        """Whether the failure is due to the request, and no outage."""
        return self.failure is Failure.INVALID or bool(self.is_request_fault)

    @property
    def may_have_crashed(self) -> bool:
        """Only an executor that has reported its error, and is healthy afterwards, has certainly survived the request."""
        if self.is_aborted:
            return False
        return self.failure in (Failure.ERROR, Failure.DROPPED) and self.status != 401 and not (self.status and self.is_alive)


def failure_of(status: int) -> Failure:
    if status in UNAVAILABLE:
        return Failure.UNAVAILABLE
    return Failure.ERROR if status == 401 or (status >= 500 and status != 501) else Failure.INVALID


def stated_reason(body: bytes) -> str:
    """Return `: ` and the message of an engine's error, in one short line; empty if it states none."""
    match parse_json_or_none(body):
        case {"error": {"message": str(text)}} | {"error": str(text)} | {"message": str(text)} | {"detail": str(text)} if text:
            return f": {text[:300]!r}"
    return ""


def is_proxy_error(status: int, body: bytes) -> bool:
    """Return whether a response looks like that of a proxy which cannot reach its server. An engine's own 503 is JSON."""
    return status == 502 or (status == 503 and not _API_ERROR.match(body))
