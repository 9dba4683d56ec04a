"""Engines of one model differ in what they accept. This tracks who has refused a request, and what each seller cannot do.

An error does not say whether the request or the engine is at fault. So it counts against a seller only once another executor has
served the same request.
"""

import secrets
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple
from weakref import WeakKeyDictionary

from live_bridge.execution.attempt import Attempt
from live_bridge.execution.health import Health
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import MAX_FEATURES, features_of
from live_bridge.execution.retry import MAX_REFUSALS
from live_bridge.peers.failing_sellers import FailingSellers

SECOND_OPINION_S = 3.0
"""Wall-clock seconds that a request which seems invalid waits, in total, for further peers to accept it."""
UNABLE_S, UNAVAILABLE_S = 300.0, 15.0
"""Wall-clock seconds for which a seller is asked last; the latter after one of those statuses."""
BELIEVED_S = 600.0
"""Wall-clock seconds after its latest answer in which a seller's refusal takes a request out of the demand."""
_MAX_MODELS, _MAX_LIMITATIONS = 200, 64


class _Limitation(NamedTuple):
    """A seller refuses requests that have all of these features, and at least this size."""

    seller: str
    features: frozenset[str]
    tokens: int
    until_s: float


@dataclass
class Search:
    """One request's search for an executor that accepts it."""

    attempts: Sequence[Attempt]
    avoided: frozenset[str]  # sellers that have refused similar requests
    is_last_resort: bool = False  # avoided sellers are asked, too
    patience_s: float = SECOND_OPINION_S  # what is left of it

    @property
    def refused(self) -> set[str]:
        """The sellers that must not get the request again, and an empty id if the own engines have refused it."""
        return {one.peer for one in self.attempts if one.is_refusal or one.is_request_fault or one.forbids_retry}

    @property
    def seems_invalid(self) -> bool:
        """Whether a refusal is neither an outage nor a known limitation."""
        return any(one.is_about_request and one.peer not in self.avoided for one in self.attempts)

    def allows(self, peer: str) -> bool:
        return peer not in self.refused and len(self.refused) < MAX_REFUSALS

    def candidates(self, peers: Sequence[str]) -> list[str]:
        """Return whom to ask next. The last attempt is random, so that many cheap sellers cannot hide a capable one for good."""
        allowed = [peer for peer in peers if self.allows(peer)]
        preferred = [peer for peer in allowed if self.is_last_resort or peer not in self.avoided] or allowed
        return [secrets.choice(preferred)] if preferred and len(self.refused) == MAX_REFUSALS - 1 else preferred


class Refusals:
    def __init__(self, time_scale: float = 1.0) -> None:
        self.health = Health()
        self.failing = FailingSellers(time_scale)
        self._limitations: dict[str, deque[_Limitation]] = {}  # by model
        self._searches: WeakKeyDictionary[InFlightRequest, Search] = WeakKeyDictionary()
        self._served_s: dict[str, float] = {}  # by seller

    def search(self, job: InFlightRequest) -> Search:
        if job not in self._searches:
            now_s = time.monotonic()
            known = [one for one in self._limitations.get(job.facts.model, ()) if now_s < one.until_s]
            features = features_of(job.path, job.body) if known else frozenset()
            avoided = (one.seller for one in known if one.features <= features and one.tokens <= job.facts.context_tokens)
            self._searches[job] = Search(job.attempts, frozenset(avoided))
        return self._searches[job]

    def is_confirmed(self, job: InFlightRequest) -> bool:
        """Return whether an own engine, or a seller that serves other requests, has said that a request is invalid."""
        since_s = time.monotonic() - BELIEVED_S
        return any(
            one.is_about_request and (not one.peer or self._served_s.get(one.peer, since_s) > since_s) for one in job.attempts
        )

    def learn(self, job: InFlightRequest) -> None:
        """Remember which sellers have failed or refused a request that is now served."""
        now_s = time.monotonic()
        if job.executor not in self._served_s:
            self._served_s = {peer: served_s for peer, served_s in self._served_s.items() if now_s - served_s < BELIEVED_S}
        self._served_s[job.executor] = now_s
        self.failing.blame(job.attempts, job.facts.model, now_s)
        errors = [one for one in job.attempts if one.peer and one.status and not one.is_request_fault]
        if not errors:
            return
        features, model = features_of(job.path, job.body), job.facts.model
        if len(features) > MAX_FEATURES:
            return
        if model not in self._limitations and len(self._limitations) >= _MAX_MODELS:
            del self._limitations[next(iter(self._limitations))]
        known = self._limitations.setdefault(model, deque(maxlen=_MAX_LIMITATIONS))
        similar_tokens = job.facts.context_tokens * 3 // 4
        for error in errors:
            if error.is_refusal:
                span_s = UNABLE_S if error.is_about_request else UNAVAILABLE_S
                known.append(_Limitation(error.peer, features, similar_tokens, time.monotonic() + span_s))
            else:
                self.health.count_outage(error, time.monotonic())
