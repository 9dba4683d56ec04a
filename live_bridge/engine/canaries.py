"""Tells, by trivial requests like those that an engine has served, whether it is broken or shutting down. Its probes pass then."""

import asyncio
import json
import math
import time

from live_bridge.engine.api_check import Ask
from live_bridge.engine.models import Models
from live_bridge.execution.aborts import has_aborted_choice, is_drain_error, is_fault_error, is_pause_error
from live_bridge.execution.answer_events import error_in
from live_bridge.execution.canary import short_canary
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import PATHS, ROUTES, with_fields
from live_bridge.http.types import ConnectionBroken

DOUBT_S = 60.0
"""Wall-clock seconds for which a failed request can keep an engine unready. Only users can show that its canaries are wrong."""
BROKEN_S = 1800.0
"""Further seconds for which failing canaries keep an engine out of use while others can take its requests."""
FAULTED = "has faulted, and takes no requests until its operator repairs or restarts it"
SHUTTING_DOWN = "is shutting down, and takes no new requests"
_MAX_CANARIES = 32
_UNAVAILABLE = 502, 503, 504


def refusal_in(status: int, body: bytes) -> str:
    """Return why an engine refuses all new requests and will not recover by itself, if its error says so."""
    return FAULTED if is_fault_error(status, body) else SHUTTING_DOWN if is_drain_error(status, body) else ""


class Canaries:
    def __init__(self, models: Models) -> None:
        self.refusal = ""
        """As from `refusal_in`. The engine is out of use until it serves a canary."""
        self.have_failed = False
        """Whether it fails a trivial request of each kind that it has served."""
        self._models = models
        self._bodies: dict[tuple[str, str, bool], bytes] = {}  # by path, model and `stream` of served requests; latest last
        self._while_refusing = ("", b"")  # path and body; each probe sends it
        self._doubted_until_s = -math.inf  # on the monotonic clock
        self._has_stalled = False  # a request has timed out, and nothing was served since

    @property
    def is_draining(self) -> bool:
        """Whether the engine is shutting down. It still finishes its running requests."""
        return self.refusal == SHUTTING_DOWN

    @property
    def is_in_doubt(self) -> bool:
        return time.monotonic() < self._doubted_until_s

    @property
    def is_broken(self) -> bool:
        """Whether the engine has failed a request, and all canaries since."""
        return self.have_failed and time.monotonic() < self._doubted_until_s + BROKEN_S

    @property
    def are_due(self) -> bool:
        return bool(self.refusal) or self.is_in_doubt or self.is_broken

    def note_served(self, job: InFlightRequest) -> None:
        self._end_doubt()
        self._remember(job)

    def note_served_elsewhere(self, job: InFlightRequest) -> None:
        """Take a request that it has failed as the model of its canaries, if it has never served any."""
        if not self._bodies and job.path in PATHS:
            self._remember(job)

    def _remember(self, job: InFlightRequest) -> None:
        kind = job.path, self._models.aliases.get(job.facts.model, job.facts.model), job.facts.stream
        self._bodies[kind] = self._bodies.pop(kind, b"") or self._like(job)
        if len(self._bodies) > _MAX_CANARIES:
            del self._bodies[next(iter(self._bodies))]

    def _like(self, job: InFlightRequest) -> bytes:
        fields = [b'"stream":true'] if job.facts.stream else []
        if name := self._models.aliases.get(job.facts.model):
            fields.append(b'"model":' + json.dumps(name).encode())
        return with_fields(short_canary(job), *fields)

    @property
    def _is_one_engine(self) -> bool:
        """A server with several models is a gateway, which passes on the refusal of a single backend."""
        return len(self._models.weights_of(self._models)) <= 1

    def note_refusal(self, job: InFlightRequest, refusal: str) -> bool:
        """Take the engine out of use, since it has refused a request for this reason. Return False for a gateway."""
        if not self._is_one_engine:
            return False
        canaries = [(path, body) for (path, _, _), body in reversed(self._bodies.items()) if path in PATHS]
        if job.path in PATHS or (job.path in ROUTES and not canaries):
            canaries = [(job.path, self._like(job))]
        if canaries:
            self.refusal = refusal
            self._while_refusing = canaries[0]
        return True

    def doubt(self, *, has_stalled: bool) -> None:
        """Let the next probes find out whether the engine serves anybody: it has failed a request.

        A model that has had no request counts as working, since a canary could load it, or use the wrong route.
        """
        has_served_all = self._models.weights_of(model for _, model, _ in self._bodies) == self._models.weights_of(self._models)
        if has_served_all and any(path in PATHS for path, _, _ in self._bodies):  # a canary may not suit other routes
            self.have_failed = self.is_broken
            self._has_stalled |= has_stalled
            self._doubted_until_s = time.monotonic() + DOUBT_S

    def _end_doubt(self) -> None:
        self.have_failed = self._has_stalled = False
        self._doubted_until_s = -math.inf

    def reset(self) -> None:
        self.refusal = ""
        self._end_doubt()

    async def send(self, ask: Ask, timeout_s: float, *, has_key: bool, is_idle: bool) -> str:
        """Stop at the first that does not fail. A slow engine counts as serving, unless it is idle and has let a request time out.

        is_idle   it generates nothing, so that an overload does not explain an error
        returns   the last failure, as text that follows the engine's URL; empty if there was none
        """
        served = [(path, body) for (path, _, _), body in reversed(self._bodies.items())]
        last_failure = ""
        try:
            async with asyncio.timeout(timeout_s):
                for path, body in [self._while_refusing] if self.refusal else served:
                    try:
                        failure = self._failure(path, body, *await ask(path, body), has_key=has_key, is_idle=is_idle)
                    except ConnectionBroken:
                        if self.refusal or not is_idle:
                            raise
                        failure = f"{path}: breaks off a request for one token; the engine's own log says why"
                    if not failure:
                        self._end_doubt()
                        return last_failure
                    if self.refusal:
                        return failure
                    last_failure = failure
            self.have_failed = True
        except TimeoutError:
            if self._has_stalled and is_idle:
                self.have_failed = True
                return ": does not answer a request for one token; the engine's own log says why"
            self.reset()
        return last_failure

    def _failure(self, path: str, body: bytes, status: int, answer: bytes, *, has_key: bool, is_idle: bool) -> str:
        """Also update `refusal`."""
        events = (line.removeprefix(b"data:").strip() for line in answer.splitlines() if line.startswith(b"data:"))
        if status == 200 and (error := next(filter(None, map(error_in, events)), None)):
            status = error.status
        is_aborted = has_aborted_choice(path, answer)
        refusal = refusal_in(status, answer)
        self.refusal = (refusal or (self.refusal if is_aborted else "")) if self._is_one_engine else ""
        if self.refusal:
            self._while_refusing = path, body
            return f": the engine {self.refusal}"
        is_unavailable = status in _UNAVAILABLE and is_idle and not is_pause_error(status, answer)
        if is_aborted or refusal or is_unavailable or status == 500 or (status == 401 and has_key):
            what = "aborts" if is_aborted else f"answers {status} to"
            return f"{path}: {what} a request for one token; the engine's own log says why"
        return ""
