"""Measures for admission control what an engine's running requests show: how fast answers grow, and which prompts it has read."""

from itertools import accumulate
from statistics import fmean
from typing import NamedTuple

from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.job import InFlightRequest
from live_bridge.scheduler.events import EngineProgress

_SCRAPE_S = 0.2
"""Market seconds between scrapes while requests are held, and no first token shows that prompts are being read."""
_SILENT_S = 1.0
"""Market seconds after which a stream without a token counts as read, if the engine has no metrics."""
_PAUSE_S, _PAUSE_PER_TOKEN_S = 0.5, 0.15
"""A stream withholds its tokens if it has no event for this long, plus this for each token of an event."""


class _Seen(NamedTuple):
    tokens: int
    changed_s: float
    is_flowing: bool


class ProgressSampler:
    def __init__(self, monitor: EngineMonitor) -> None:
        self.monitor = monitor
        self._sampled_s = 0.0
        self._seen: dict[str, _Seen] = {}  # each stream then
        self._load: EngineLoad | None = None
        self._tokens_per_s: float | None = None  # of one sequence, by the engine's counter
        self._uses_counter = False

    def sample(self, now: float) -> EngineProgress:
        """Plain streams show the pace soonest. The engine's counter comes next: other streams show only a part of their tokens."""
        jobs = list(self.monitor.traffic.executions)
        streams = [job for job in jobs if job.facts.stream]
        self._read_counter()
        gains = self._gains(streams, now)
        local = {job: gain for job, gain in gains.items() if job.sink is not None}  # a peer could read slowly
        plain = [gain for job, gain in local.items() if job.facts.choices == 1 and not job.may_hide_tokens]
        self._uses_counter = False
        tokens = None
        if plain:
            tokens = fmean(plain)
        elif self._tokens_per_s is not None:
            self._uses_counter = True
            tokens = self._tokens_per_s * (now - self._sampled_s)
        elif gains:
            tokens = fmean((local or gains).values())
        self._sampled_s = now
        read = self._read_prompts(jobs, now)
        last = max((position for position, job in enumerate(jobs) if job in read), default=0)
        overtaken = [job.id for job in jobs[:last] if job not in read]
        tiers = sorted({job.facts.tier for job in streams})
        return EngineProgress(self.monitor.index, tokens, jobs[last].id if read else "", tiers, overtaken)

    def scrape_if_silent(self, now: float) -> None:
        if all(job.first_s < now - _SCRAPE_S for job in self.monitor.traffic.executions):
            self._scrape()

    def refresh_counter(self) -> None:
        """Scrape early if only the engine's counter shows the pace."""
        if self._uses_counter:
            self._scrape()

    def _scrape(self) -> None:
        if self.monitor.load() and self.monitor.age_s > _SCRAPE_S:
            self.monitor.interrupt()

    def _gains(self, streams: list[InFlightRequest], now: float) -> dict[InFlightRequest, float]:
        """Return the tokens per sequence since the last sample, for the streams that have not paused."""
        seen, gains = {}, {}
        for job in streams:
            if not job.is_answered or job.attempt.is_complete:
                continue
            before = self._seen.get(job.id) or _Seen(job.tokens, now, is_flowing=False)
            scale = self.monitor.traffic.progress.tokens_per_count(job)
            changed_s = before.changed_s if job.tokens == before.tokens else now
            is_flowing = now - changed_s < _PAUSE_S + _PAUSE_PER_TOKEN_S * self.monitor.traffic.progress.tokens_per_event(job)
            seen[job.id] = _Seen(job.tokens, changed_s, is_flowing)
            if is_flowing and before.is_flowing:
                gains[job] = max(job.tokens - before.tokens, 0) * scale / _open_sequences(job)
        self._seen = seen
        return gains

    def _read_counter(self) -> None:
        before, load = self._load, self.monitor.load()
        self._load = load
        if before is None or load is None or before.tokens is None or load.tokens is None or not (before.running and load.running):
            self._tokens_per_s = None
        elif load.read_s > before.read_s:
            request_s = 0.5 * (before.running + load.running) * (load.read_s - before.read_s)
            generated = (load.tokens - before.tokens) - (load.prompt_tokens - before.prompt_tokens)
            self._tokens_per_s = max(generated, 0.0) / request_s or None  # some count only finished answers

    def _read_prompts(self, jobs: list[InFlightRequest], now: float) -> set[InFlightRequest]:
        """Return the requests that have a token, those that were ahead of them, and those that are not known to wait."""
        executions, load = self.monitor.traffic.executions, self.monitor.load()
        read: set[InFlightRequest] = set()
        least_urgent = -1  # among the later requests that have been read
        for job in reversed(jobs):
            is_assumed = load is None and (not job.facts.stream or executions[job].start_s < now - _SILENT_S)
            if self._priority(job) <= least_urgent or is_assumed or job.is_answered or self.monitor.traffic.first_token_s(job):
                read.add(job)
                least_urgent = max(least_urgent, self._priority(job))
        if load is not None:
            sent = [job for job in jobs if executions[job].start_s < load.read_s]
            bypassed = load.waiting - load.blocking  # their prompts are in nobody's way
            started = min(load.running + bypassed, sum(map(_open_sequences, sent)) - load.blocking)
            sent.sort(key=lambda job: (job not in read, self._priority(job)))
            ahead = accumulate(map(_open_sequences, sent), initial=0)
            read.update(job for job, count in zip(sent, ahead, strict=False) if count < started)
        return read

    def _priority(self, job: InFlightRequest) -> int:
        """Engines read prompts by this number, and then in order of arrival."""
        settings = self.monitor.settings
        return job.priority if settings and settings.engine.priority_scheduling else 0


def _open_sequences(job: InFlightRequest) -> int:
    return int(max(job.facts.choices - job.attempt.ended_choices, 1))
