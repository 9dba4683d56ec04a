"""Connects the estimator of request sizes to a node's requests, its scheduler and its data folder."""

import logging
import math
import time
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path

import orjson

from live_bridge.api.auth import api_key_in
from live_bridge.engine.client import EngineClient
from live_bridge.execution.attempt import CANCELLED
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ROUTES, TOKENIZING, RequestInfo
from live_bridge.execution.sizes import Size, SizeClass, SizeEstimator, Source
from live_bridge.http.types import Request
from live_bridge.identity import Identity
from live_bridge.private_files import write_private
from live_bridge.scheduler.events import DemandUnknown
from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.trade.billing import Pace
from live_bridge.trade.bounds import UNSEEN_TOKENS
from wwwserve.market.answer_lengths import SURVEY_S

LOG = logging.getLogger(__name__)
FILE = "request_sizes.json"
_MAX_SPEED = 300.0
"""Tokens per s and choice that are believed unseen."""
_UNSAMPLED, _SAMPLED_EVERY = 200, 11
"""Beyond so many answers of a class between two surveys, a sample gives its mean for less CPU time."""


class RequestSizer:
    def __init__(self, runner: SchedulerRunner, engine_client: EngineClient) -> None:
        self.estimator = SizeEstimator()
        self._runner = runner
        self._engine_client = engine_client
        self._secret = b""
        self._path: Path | None = None
        self._has_news = False
        self._ended: dict[SizeClass, int] = {}  # requests since the last survey

    def load(self, data_dir: Path, identity: Identity) -> None:
        """Applications are named by a keyed hash, so that the file does not help to guess an API key."""
        self._secret = identity.sign("wwwserve/1/applications", b"")
        self._path = data_dir / FILE
        try:
            if self._path.exists():
                self.estimator = SizeEstimator.from_json(orjson.loads(self._path.read_bytes())["classes"])
        except (OSError, ValueError, TypeError, KeyError, AttributeError) as error:
            LOG.warning("%s: cannot be read (%s), so the sizes of requests are learned again", self._path, error)

    async def save(self) -> None:
        if self._path and self._has_news:
            with suppress(OSError):  # the next call tries again
                write_private(self._path, orjson.dumps({"classes": self.estimator.to_json()}).decode())
                self._has_news = False

    def expect(self, request: Request, facts: RequestInfo, model: str) -> Size:
        """`facts.most` is 0 for a request without a limit."""
        key = api_key_in(request.headers)
        client = blake2b(key, key=self._secret, digest_size=6).hexdigest() if key else ""
        source = Source(model, facts.tier, f"{request.path} {client}")
        return self.estimator.expect(source, facts.prompt, math.ceil(facts.most / facts.choices) or None)

    def record(self, job: InFlightRequest) -> tuple[int, int] | None:
        """Learn from a request that has ended, unless it is skipped. Return the tokens of prompt and answer; 0 = unknown."""
        if job.size is None or not job.attempts or job.path in TOKENIZING:
            return None
        attempt, finest = job.attempt, job.size.classes[-1]
        if attempt.outcome == CANCELLED and not attempt.is_complete and job.is_executing:
            self.estimator.record_closed(job.size, self._progress(job, job.size))
        ended = self._ended[finest] = self._ended.get(finest, 0) + 1
        if ended > _UNSAMPLED and ended % _SAMPLED_EVERY:
            return None
        if sum(one.is_answered for one in job.attempts) > 1:  # a resumed stream has counted a part of its answer as prompt
            return None
        tokens = self._tokens_of_peer(job) if job.executor else self._tokens(job)
        each = math.ceil(tokens / job.facts.choices)
        if attempt.is_served and not tokens:
            each = self._uncounted_tokens(job, job.size)
        self.estimator.record(job.size, attempt.prompt_tokens, each, self._executed_s(job), is_complete=attempt.is_served)
        self._has_news = True
        return attempt.prompt_tokens, tokens if attempt.is_served else 0

    async def survey(self) -> None:
        """Count the running answers, and hold the engines for which they leave the demand unknown."""
        self._ended.clear()
        running = [
            (job, job.size)
            for job in self._runner.jobs.values()
            if job.size and job.size.answer != job.size.limit and not job.facts.states_length and job.is_executing
        ]
        self.estimator.survey((size, self._progress(job, size)) for job, size in running)
        if not self._runner.view.has_one_fixed_engine():
            for engines in sorted({tuple(job.engines) for job, size in running if size.is_unknown and not job.only_at}):
                self._runner.dispatch(DemandUnknown(engines, 1.5 * SURVEY_S))

    def tokens_so_far(self, job: InFlightRequest) -> int:
        """Estimate the tokens of an answer that has been stopped, over all its choices; -1 = unknown."""
        return math.ceil(self._progress(job, job.size) * job.facts.choices) if job.size else -1

    def made_tokens(self, job: InFlightRequest) -> int:
        """Return the output tokens of a request that has ended: by the engine's count, or else by its events or its time."""
        attempt, facts = job.attempt, job.facts
        if not facts.stream and attempt.outcome == CANCELLED and not (job.tokens or job.executor):
            pace = Pace(*self._runner.view.present_pace(job.engine, job.expected_prompt))
            return pace.tokens_after(self._executed_s(job), facts.choices, self._max_tokens(job))
        if not facts.stream or attempt.counted_after is not None or job.tokens <= 1:
            return job.tokens or attempt.text_tokens or min(attempt.unseen_tokens, self._max_tokens(job))
        if job.executor:
            return max(min(1 + round((job.tokens - 1) * attempt.tokens_per_count), self._max_tokens(job)), job.tokens)
        return self._tokens(job)

    def _max_tokens(self, job: InFlightRequest) -> int:
        if not ROUTES[job.path][1]:  # it generates nothing
            return 0
        return job.facts.most if job.has_limit else (job.own_context or UNSEEN_TOKENS) * job.facts.choices

    def streamed_tokens(self, job: InFlightRequest) -> int:
        """Return the tokens of a stream. Without the engine's count, it gets the benefit of the event that was due next."""
        attempt = job.attempt
        if attempt.counted_after is not None or job.tokens <= 1:
            return job.tokens
        if job.executor:
            per_event = attempt.tokens_per_count
        else:
            per_event = self._engine_client.engines.engine_of(job).traffic.progress.tokens_per_event(job)
        return round(per_event * (job.tokens + (0 if attempt.is_served else job.facts.choices)))

    def _executed_s(self, job: InFlightRequest) -> float:
        return (time.monotonic() - job.attempt.started_s) * self._runner.clock.time_scale

    def _tokens(self, job: InFlightRequest) -> int:
        """A stream that has not had its `usage` has only counted its events."""
        return self._engine_client.engines.engine_of(job).traffic.progress.tokens(job) if job.facts.stream else job.tokens

    def _uncounted_tokens(self, job: InFlightRequest, size: Size) -> int:
        """Estimate one choice of an answer without `usage` by its text. Without text, the forecast stands.

        It must count as ended in any case, or else the running answers would leave the demand unknown forever.
        """
        each = math.ceil(job.attempt.text_tokens / job.facts.choices)
        return min(each, job.own_context or UNSEEN_TOKENS) or size.answer

    def _tokens_of_peer(self, job: InFlightRequest) -> int:
        """A peer can claim any count. Hidden reasoning has no text, but it takes time."""
        possible = max(round(_MAX_SPEED * self._executed_s(job) * job.facts.choices), job.attempt.evident_tokens)
        return int(min(job.attempt.claimed_tokens, possible, (job.own_context or UNSEEN_TOKENS) * job.facts.choices))

    def _progress(self, job: InFlightRequest, size: Size) -> float:
        """Estimate the tokens of one choice so far: by its time, unless a stream of an own engine shows them."""
        if job.facts.stream and not (job.executor or job.may_hide_tokens):
            return self._tokens(job) / job.facts.choices
        view = self._runner.view
        step_s = max(view.fastest_step_s(job.engine, job.executor), 1.0 / size.tokens_per_s, 1.0 / _MAX_SPEED)
        tokens = self._executed_s(job) / step_s
        return min(tokens, size.limit or job.own_context or view.max_context_tokens())
