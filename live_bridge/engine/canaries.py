"""Tells, by trivial requests like those that an engine has served, whether it is broken or shutting down. Its probes pass then."""

import asyncio
import json
import math
import time

from live_bridge.engine.api_check import Ask
from live_bridge.engine.models import Models
from live_bridge.execution.aborts import has_aborted_choice, is_drain_error
from live_bridge.execution.canary import short_canary
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import PATHS, ROUTES, with_fields

DOUBT_S = 60.0
"""Wall-clock seconds for which a failed request can keep an engine unready. Only users can show that its canaries are wrong."""
_MAX_CANARIES = 32


class Canaries:
    def __init__(self, models: Models) -> None:
        self.is_draining = False
        """Whether the engine refuses new requests because it is shutting down. It still finishes running ones."""
        self.have_failed = False
        """Whether it fails a trivial request of each kind that it has served."""
        self._models = models
        self._bodies: dict[tuple[str, str, bool], bytes] = {}  # by path, model and `stream` of served requests; latest last
        self._while_draining = ("", b"")  # path and body; each probe sends it
        self._doubted_until_s = -math.inf  # on the monotonic clock

    @property
    def is_in_doubt(self) -> bool:
        return time.monotonic() < self._doubted_until_s

    def note_served(self, job: InFlightRequest) -> None:
        self._end_doubt()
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
    def _may_drain(self) -> bool:
        """A server with several models is a gateway, which passes on the shutdown of a single backend."""
        return len(self._models.weights_of(self._models)) <= 1

    def note_draining(self, job: InFlightRequest) -> bool:
        """Take the engine out of use, since it has refused a request with the error of a shutdown. Return False for a gateway."""
        if not self._may_drain:
            return False
        canaries = [(path, body) for (path, _, _), body in reversed(self._bodies.items()) if path in PATHS]
        if job.path in PATHS or (job.path in ROUTES and not canaries):
            canaries = [(job.path, self._like(job))]
        if canaries:
            self.is_draining = True
            self._while_draining = canaries[0]
        return True

    def doubt(self) -> None:
        """Let the next probes find out whether the engine serves anybody: it has failed a request that nobody has served.

        A model that has had no request counts as working, since a canary could load it, or use the wrong route.
        """
        has_served_all = self._models.weights_of(model for _, model, _ in self._bodies) == self._models.weights_of(self._models)
        if has_served_all and any(path in PATHS for path, _, _ in self._bodies):  # a canary may not suit other routes
            self.have_failed = self.have_failed and self.is_in_doubt
            self._doubted_until_s = time.monotonic() + DOUBT_S

    def _end_doubt(self) -> None:
        self.have_failed = False
        self._doubted_until_s = -math.inf

    def reset(self) -> None:
        self.is_draining = False
        self._end_doubt()

    async def send(self, ask: Ask, timeout_s: float, *, has_key: bool) -> str:
        """Stop at the first that does not fail. An engine that drains or is broken fails at once, so a slow one is serving.

        returns   the last failure, as text that follows the engine's URL; empty if there was none
        """
        served = [(path, body) for (path, _, _), body in reversed(self._bodies.items())]
        last_failure = ""
        try:
            async with asyncio.timeout(timeout_s):
                for path, body in [self._while_draining] if self.is_draining else served:
                    failure = self._failure(path, body, *await ask(path, body), has_key=has_key)
                    if not failure:
                        self._end_doubt()
                        return last_failure
                    if self.is_draining:
                        return failure
                    last_failure = failure
            self.have_failed = True
        except TimeoutError:
            self.reset()
        return last_failure

    def _failure(self, path: str, body: bytes, status: int, answer: bytes, *, has_key: bool) -> str:
        """Also update `is_draining`."""
        is_aborted = has_aborted_choice(path, answer)
        is_refused = is_drain_error(status, answer)
        self.is_draining = self._may_drain and (is_refused or (self.is_draining and is_aborted))
        if self.is_draining:
            self._while_draining = path, body
            return ": the engine is shutting down, and takes no new requests"
        if is_aborted or is_refused or status == 500 or (status == 401 and has_key):
            what = "aborts" if is_aborted else f"answers {status} to"
            return f"{path}: {what} a request for one token; the engine's own log says why"
        return ""
