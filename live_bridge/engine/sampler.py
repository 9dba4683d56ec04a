"""Measures for admission control what an engine's running requests show: how fast answers grow, and which prompts it has read."""

from statistics import fmean

from live_bridge.engine.adapters import EngineLoad
from live_bridge.engine.monitor import EngineMonitor, Job
from live_bridge.scheduler.events import EngineProgress

_SCRAPE_S = 0.2
"""Market seconds between scrapes while requests are held, and no first token shows that prompts are being read."""
_SILENT_S = 1.0
"""Market seconds after which a stream without a token counts as read, if the engine has no metrics."""


class ProgressSampler:
    def __init__(self, monitor: EngineMonitor) -> None:
        self.monitor = monitor
        self._sampled_s = 0.0
        self._counts: dict[str, int] = {}  # `tokens` of each stream then
        self._load: EngineLoad | None = None
        self._tokens_per_s: float | None = None  # of one request, by the engine's counter

    def sample(self, now: float) -> EngineProgress:
        jobs = list(self.monitor.executions)
        streams = [job for job in jobs if job.facts.stream]
        self._read_counter()
        tokens = self._gained(streams)
        if tokens is None and self._tokens_per_s is not None:
            tokens = self._tokens_per_s * (now - self._sampled_s)
        self._sampled_s = now
        read = self._count_read(jobs, now)
        return EngineProgress(
            self.monitor.index, tokens, jobs[read - 1].id if read else "", sorted({job.facts.tier for job in streams})
        )

    def scrape_if_silent(self, now: float) -> None:
        jobs = list(self.monitor.executions)
        if self.monitor.load() and self.monitor.age_s > _SCRAPE_S and all(job.first_s < now - _SCRAPE_S for job in jobs):
            self.monitor.interrupt()

    def _gained(self, streams: list[Job]) -> float | None:
        """Return the mean tokens per stream since the last sample. Local users count first: a peer could read slowly."""
        before = self._counts
        self._counts = {job.id: job.tokens for job in streams if job.is_answered and not job.is_complete}
        known = [job for job in streams if job.id in before and job.id in self._counts]
        witnesses = [job for job in known if job.sink is not None] or known
        scale = self.monitor.progress.tokens_per_count
        gains = [max(job.tokens - before[job.id], 0) * scale(job) / job.facts.choices for job in witnesses]
        return fmean(gains) if gains else None

    def _read_counter(self) -> None:
        before, load = self._load, self.monitor.load()
        self._load = load
        if before is None or load is None or before.tokens is None or load.tokens is None or not (before.running and load.running):
            self._tokens_per_s = None
        elif load.read_s > before.read_s:
            request_s = 0.5 * (before.running + load.running) * (load.read_s - before.read_s)
            self._tokens_per_s = max(load.tokens - before.tokens, 0.0) / request_s or None  # some count only finished answers

    def _count_read(self, jobs: list[Job], now: float) -> int:
        """Engines read prompts in order, so count up to the latest request that has a token or is not known to wait."""
        executions, load = self.monitor.executions, self.monitor.load()
        if load is None:
            is_read = [job.is_answered or not job.facts.stream or executions[job].start_s < now - _SILENT_S for job in jobs]
        else:
            started = min(load.running, sum(one.start_s < load.read_s for one in executions.values()) - load.waiting)
            is_read = [job.is_answered or position < started for position, job in enumerate(jobs)]
        return max((count for count, flag in enumerate(is_read, 1) if flag), default=0)
