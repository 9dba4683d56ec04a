"""Engines of one model differ in what they accept. This tracks who has refused a request, and what each seller cannot do.

An error does not say whether the request or the engine is at fault. So it counts against a seller only once another executor has
served the same request.
"""

import secrets
import time
from collections import deque
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from weakref import WeakKeyDictionary

from live_bridge.execution.answer_events import ERROR_BYTES, error_in
from live_bridge.execution.attempt import UNAVAILABLE
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import files_in, read_object
from live_bridge.execution.writers import ResponseWriter, is_streamed
from live_bridge.http.types import Headers

MAX_REFUSALS = 4
"""After so many, no further peer or replica gets a request."""
NO_ROUTE = frozenset({404, 405, 501})
SECOND_OPINION_S = 3.0
"""Wall-clock seconds that a request which seems invalid waits, in total, for further peers to accept it."""
UNABLE_S, UNAVAILABLE_S = 300.0, 15.0
"""Wall-clock seconds for which a seller is asked last; the latter after one of those statuses."""
_MAX_MODELS, _MAX_LIMITATIONS, MAX_FEATURES = 200, 64, 64
_OPTIONAL = b'"tools"', b'"response_format"', b'logprobs"', b'"image', b'"video', b'audio"', b'"audio'


class Refusal(NamedTuple):
    executor: str  # empty for the own engine
    status: int  # of the error; a stream that begins with one is sent with 200
    response: tuple[int, Headers, bytes]


class RefusalCatcher:
    """A ResponseWriter that withholds an engine's refusal, so that another executor can still answer."""

    def __init__(self, sink: ResponseWriter, job: InFlightRequest) -> None:
        self._sink = sink
        self._job = job
        self.refusal: Refusal | None = None

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        if status >= 400:
            self.refusal = Refusal(self._job.executor, status, (status, headers, body))
        elif is_streamed(headers):  # only an error before any output arrives in one piece
            error = error_in(body[-ERROR_BYTES:].rpartition(b"data:")[2])
            self.refusal = Refusal(self._job.executor, error.status if error else 400, (status, headers, body))
        else:
            await self._sink.whole(status, headers, body)

    def head(self, status: int, headers: Headers) -> Awaitable[None]:
        return self._sink.head(status, headers)

    def write(self, chunk: bytes) -> Awaitable[None]:
        return self._sink.write(chunk)

    def end(self) -> Awaitable[None]:
        return self._sink.end()

    def cut(self, code: str, tokens: int) -> Awaitable[None]:
        return self._sink.cut(code, tokens)


def uses_optional_feature(body: bytes) -> bool:
    """Guess, without parsing, whether a request depends on how its engine was started."""
    return any(marker in body for marker in _OPTIONAL)


def features_of(job: InFlightRequest) -> frozenset[str]:
    """Return the route, fields and kinds of media of a request."""
    request = read_object(job.body)
    names = {name[:64] for name, value in request.items() if value}
    names.update(name for name, _ in files_in([request.get("messages"), request.get("input")]))
    return frozenset({job.path, *names})


class _Limitation(NamedTuple):
    """A seller refuses requests that have all of these features, and at least this size."""

    seller: str
    features: frozenset[str]
    tokens: int
    until_s: float


@dataclass
class Search:
    """One request's search for an executor that accepts it."""

    avoided: frozenset[str]  # sellers that have refused similar requests
    refused: dict[str, int] = field(default_factory=dict)  # status by executor
    best: Refusal | None = None  # for the client, if nobody serves it
    is_last_resort: bool = False  # avoided sellers are asked, too
    patience_s: float = SECOND_OPINION_S  # what is left of it
    has_own_outage: bool = False  # the refusal of the own engine says nothing about the request

    def add(self, refusal: Refusal) -> None:
        self.refused[refusal.executor] = refusal.status
        self.best = max(refusal, self.best or refusal, key=self._relevance)

    def _relevance(self, refusal: Refusal) -> tuple[bool, bool, bool]:
        if self.has_own_outage and not refusal.executor:
            return False, False, False
        is_about_request = refusal.status not in {*UNAVAILABLE, *NO_ROUTE}
        return refusal.status == 429, is_about_request, refusal.executor not in self.avoided

    @property
    def seems_invalid(self) -> bool:
        """Whether a refusal is neither an outage nor a known limitation."""
        excused = self.avoided | {""} if self.has_own_outage else self.avoided
        return any(status not in UNAVAILABLE and executor not in excused for executor, status in self.refused.items())

    def allows(self, peer: str) -> bool:
        return peer not in self.refused and len(self.refused) < MAX_REFUSALS

    def candidates(self, peers: Sequence[str]) -> list[str]:
        """Return whom to ask next. The last attempt is random, so that many cheap sellers cannot hide a capable one for good."""
        allowed = [peer for peer in peers if self.allows(peer)]
        preferred = [peer for peer in allowed if self.is_last_resort or peer not in self.avoided] or allowed
        return [secrets.choice(preferred)] if preferred and len(self.refused) == MAX_REFUSALS - 1 else preferred


class Refusals:
    def __init__(self) -> None:
        self._limitations: dict[str, deque[_Limitation]] = {}  # by model
        self._searches: WeakKeyDictionary[InFlightRequest, Search] = WeakKeyDictionary()

    def search(self, job: InFlightRequest) -> Search:
        if job not in self._searches:
            now_s = time.monotonic()
            known = [one for one in self._limitations.get(job.facts.model, ()) if now_s < one.until_s]
            features = features_of(job) if known else frozenset()
            avoided = (one.seller for one in known if one.features <= features and one.tokens <= job.facts.context_tokens)
            self._searches[job] = Search(frozenset(avoided))
        return self._searches[job]

    def learn(self, job: InFlightRequest) -> None:
        """Remember who has refused a request that is now served."""
        if not self.search(job).refused:
            return
        features, model = features_of(job), job.facts.model
        if len(features) > MAX_FEATURES:
            return
        if model not in self._limitations and len(self._limitations) >= _MAX_MODELS:
            del self._limitations[next(iter(self._limitations))]
        known = self._limitations.setdefault(model, deque(maxlen=_MAX_LIMITATIONS))
        similar_tokens = job.facts.context_tokens * 3 // 4
        for seller, status in self.search(job).refused.items():
            if seller:
                span_s = UNAVAILABLE_S if status in UNAVAILABLE else UNABLE_S
                known.append(_Limitation(seller, features, similar_tokens, time.monotonic() + span_s))
