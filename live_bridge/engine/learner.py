"""Learns the speed of a node's engine from the requests that it serves, tells the scheduler, and keeps it in the data folder."""

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import asdict, replace

import yaml

from live_bridge.config import NodeSettings, engine_profile, load_profile
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.speed import COSTS, Served, fit
from live_bridge.scheduler.events import EngineMeasured
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.conf import ConfigError
from wwwserve.market.pacing import prompt_scale
from wwwserve.market.profile import MAX_BATCH, EngineProfile

LOG = logging.getLogger(__name__)
FILE = "engine_profile.yaml"
"""In the data folder. It is a serving profile like those of conf/serving, so a scenario can train on it."""
_NO_START = "; start_s is assumed, since the node has not started this engine"
SETTLED, SETTLED_S = 200, 10.0
"""From this many requests on, fits are this many seconds apart. These are wall-clock seconds, since a fit costs CPU time."""


def learns(settings: NodeSettings) -> bool:
    return settings.engine.learn_profile and settings.engine.kind != "fake"  # which has exactly its profile


def source_of(settings: NodeSettings) -> str:
    return f"learned by a node from the requests of {settings.engine.url}, starting from {settings.engine.profile}"


def saved(settings: NodeSettings) -> EngineProfile | None:
    """Return what a node has learned, unless the settings now name another engine or profile."""
    path = settings.engine_file(FILE)
    try:
        profile = load_profile(str(path)) if path.exists() else None
    except ConfigError as error:
        LOG.warning("the engine's speed is learned again", extra={"reason": str(error)})
        return None
    return profile if profile and profile.source.removesuffix(_NO_START) == source_of(settings) else None


class ProfileLearner:
    def __init__(
        self,
        settings: NodeSettings,
        runner: SchedulerRunner,
        engines: list[EngineMonitor],
        terms: Callable[[], tuple[float, float]],
    ) -> None:
        """`terms` returns the engine's present cost per hour, and its measured start time or 0."""
        self._terms = terms
        self._runner, self._engines, self._path = runner, engines, settings.engine_file(FILE)
        self._guess = replace(engine_profile(settings.engine), source=source_of(settings))
        self._fitted_s = -math.inf
        if former := saved(settings):
            self._guess = replace(self._guess, **{name: getattr(former, name) for name in COSTS})
            self._tell(self._guess)

    async def learn(self) -> None:
        """Fit the profile again if requests have ended since the last time."""
        engine = max(self._engines, key=lambda one: one.served[-1].end_s if one.served else -math.inf)
        ended, now = engine.served, self._runner.clock.now()
        is_recent = self._runner.clock.to_wall_seconds(now - self._fitted_s) < SETTLED_S
        if not ended or ended[-1].end_s <= self._fitted_s or (len(ended) >= SETTLED and is_recent):
            return
        self._fitted_s = now
        scale = prompt_scale(self._runner.view.engine(engine.index).node) if engine.executions else 1.0
        running: list[Served] = []
        for job, one in engine.executions.items():
            size = round(scale * job.facts.prompt), engine.progress.tokens(job)
            running += Served(one.start_s, now, *size, False, 0.0, job.cached_tokens).split(job.facts.choices, job.samples)
        since_s = ended[0].end_s if len(ended) == ended.maxlen else -math.inf
        profile = await asyncio.to_thread(fit, self._guess, [*ended, *running], since_s)
        if profile is None:
            return
        self._tell(profile)
        if (load := engine.load()) and load.kv_blocks:
            profile = replace(profile, kv_blocks=min(max(load.kv_blocks, 8), 10_000_000))
            profile = replace(profile, max_num_seqs=load.max_num_seqs or profile.max_num_seqs)
        cost_per_hour, start_s = self._terms()
        profile = replace(profile, cost_per_hour=min(cost_per_hour, 1e6), start_s=start_s or profile.start_s)
        await asyncio.to_thread(self._save, profile if start_s else replace(profile, source=profile.source + _NO_START))

    def _tell(self, profile: EngineProfile) -> None:
        for engine in self._engines:
            self._runner.dispatch(EngineMeasured({name: getattr(profile, name) for name in COSTS}, engine.index))

    def _save(self, profile: EngineProfile) -> None:
        seqs, tokens = min(profile.max_num_seqs, MAX_BATCH), max(profile.max_num_batched_tokens, MAX_BATCH)  # as the simulator can
        values = asdict(replace(profile, max_num_seqs=seqs, max_num_batched_tokens=tokens))
        part = self._path.with_suffix(".next")
        part.write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
        part.replace(self._path)
