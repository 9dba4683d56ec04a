"""Learns the speed of a node's engine from the requests that it serves, tells the scheduler, and keeps it in the data folder."""

import asyncio
import logging
import math
import os
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import asdict, replace
from statistics import median_low
from typing import Any

import numpy as np
import yaml
from numpy.typing import NDArray

from live_bridge.config import NodeSettings, defaults, engine_profile, load_profile
from live_bridge.engine.cache_hits import CacheHits
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.replicas.discovery import ReplicaMonitor
from live_bridge.engine.speed import (
    CACHED,
    COSTS,
    END,
    FIRST,
    OUTPUT,
    PROMPT,
    ROUGH,
    START,
    WHOLE,
    Floats,
    Measured,
    Surprise,
    Timeline,
    as_rows,
    fit,
    since_change,
)
from live_bridge.observability.forecasts import SPEED, Comparison
from live_bridge.scheduler.events import EngineMeasured
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.atomic_io import replace_file
from wwwserve.conf import ConfigError
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.pacing import prompt_scale
from wwwserve.market.profile import MAX_BATCH, EngineProfile

LOG = logging.getLogger(__name__)
FILE = "engine_profile.yaml"
"""In the data folder. It is a serving profile like those of conf/serving, so a scenario can train on it."""
_NO_START = "; start_s is assumed, since the node has not started this engine"
SETTLED, SETTLED_S = 200, 10.0
"""From this many requests on, fits are this many seconds apart. These are wall-clock seconds, since a fit costs CPU time."""
TRIAL_S, _TRIAL_BACKOFF = 60.0, 0.4
"""A slow engine gets a trial once it has idled for this long, and for this share of the time for which it has been slow."""
RELEASED_TRIAL_S = 600.0
"""The least pause for a released engine, whose trial may cost a start."""
RIVAL_TRIAL_S = 30.0
"""Time for which an engine bids at a speed that only a replica has shown."""
_SLOW = 1.25
_PROMISING = -0.25
"""After an answer with an error below this, the next trial follows at once: a small change takes several answers to show."""
_SURPRISES = _DEFERRALS = 2048
_BRIEF_S = 1.0
"""A request that has its first token within this time has not been deferred for long."""
_FIXED_ADVICE = "set engine.learn_profile=true, or measure its engine.profile with `live_bridge calibrate`"
_LEARNED_ADVICE = "check whether its GPU is throttled or shared, or whether clients bypass the node"


def learns(settings: NodeSettings) -> bool:
    return settings.engine.learn_profile and settings.engine.kind != "fake"  # which has exactly its profile


def source_of(settings: NodeSettings) -> str:
    return f"learned by a node from the requests of {settings.engine.url}, starting from {settings.engine.profile}"


def saved(settings: NodeSettings) -> EngineProfile | None:
    """Return what a node has learned, unless the settings now name another engine or profile."""
    path = settings.engine_file(FILE)
    try:
        profile = load_profile(str(path)) if os.access(path, os.F_OK) else None
    except ConfigError as error:
        LOG.warning("the engine's speed is learned again", extra={"reason": str(error)})
        return None
    return profile if profile and profile.source.removesuffix(_NO_START) == source_of(settings) else None


def _usual_s(profile: EngineProfile) -> float:
    """The time of a request with 500 tokens in prompt and answer, on an idle engine."""
    return float(prefill_s(profile, 0, 500) + 500 * decode_s(profile, 1, 750))


def median_speed(learners: Iterable[ProfileLearner]) -> EngineProfile | None:
    learned = sorted(filter(None, (one.learned_profile for one in learners)), key=_usual_s)
    return learned[(len(learned) - 1) // 2] if learned else None


class ProfileLearner:
    """Follows one engine. If the settings fix its profile, it only compares."""

    def __init__(
        self,
        settings: NodeSettings,
        runner: SchedulerRunner,
        engines: list[EngineMonitor],
        terms: Callable[[], tuple[float, float]],
        replicas: Callable[[], Iterable[ProfileLearner]] = tuple,
    ) -> None:
        """`terms` returns the engine's present cost per hour, and its measured start time or 0.

        replicas   returns the learners of the node's other engines that share a model with this one
        """
        self._terms = terms
        self._replicas = replicas
        self._runner, self._engines, self._path = runner, engines, settings.engine_file(FILE)
        self._guess = replace(engine_profile(settings.engine), source=source_of(settings))
        self._learns = learns(settings)
        self.comparison = Comparison(SPEED, _LEARNED_ADVICE if self._learns else _FIXED_ADVICE)
        self._hits = CacheHits()
        self._deferrals: deque[float] = deque(maxlen=_DEFERRALS)  # when requests waited for something else than capacity
        self._surprises: deque[Surprise] = deque(maxlen=_SURPRISES)
        self._fitted_s = self._compared_s = self._changed_s = -math.inf
        self._has_fitted = self._is_on_trial = self._was_saved = False
        self._tried_s = -math.inf  # when the latest trial at a replica's speed began
        self._trial_until_s = math.inf
        self._is_unstated = settings.engine.profile == defaults()["engine"]["profile"]
        self._healthy = None if self._is_unstated else self._guess  # the speed that a slow engine may return to
        self._slowed_s = runner.clock.now()
        if self._learns and (former := saved(settings)):
            self._guess = replace(self._guess, **{name: getattr(former, name) for name in COSTS})
            self._was_saved = True
            self._tell(self._guess)
        self._profile = self._guess
        for engine in engines:
            engine.on_request = self._end_trial

    def follow(self, engine: EngineMonitor, speed: EngineProfile | None) -> None:
        """Follow another replica in the same place, beginning at the speed that its siblings have shown, if any."""
        self._end_trial()
        self._engines, self._hits = [engine], CacheHits()
        self._surprises.clear()
        engine.on_request = self._end_trial
        if speed:
            self._guess = self._profile = replace(self._guess, **{name: getattr(speed, name) for name in COSTS})
            self._tell(self._profile)

    @property
    def learned_profile(self) -> EngineProfile | None:
        return self._profile if self._has_fitted or self._was_saved else None

    async def learn(self) -> None:
        """Compare the requests that have ended since the last time with their forecast, and fit the profile again."""
        engine = max(self._engines, key=lambda one: one.traffic.served[-1].end_s if one.traffic.served else -math.inf)
        ended, now = engine.traffic.served, self._runner.clock.now()
        load = engine.load()
        self._hits.read(load)
        if load and load.waiting > load.blocking:
            self._deferrals.append(load.read_s)
        if not ended or ended[-1].end_s <= self._compared_s:
            self._offer_trial(engine, now)
            return
        is_recent = self._runner.clock.to_wall_seconds(now - self._fitted_s) < SETTLED_S
        if self._hits.read_s <= self._compared_s or (is_recent and (len(ended) >= SETTLED or not self._learns)):
            return
        rows = self._rows(engine, now)
        since_s = max(ended[0].end_s if len(ended) == ended.maxlen else -math.inf, self._hits.since_s)
        surprises = self._compare(rows, since_s)
        self._compared_s = min(now, self._hits.read_s)
        self._fitted_s = now
        if not (surprises and self._learns):
            return
        has_changed = self._has_fitted and self._detect_change(surprises, now)
        if profile := await asyncio.to_thread(fit, self._guess, rows, max(since_s, self._changed_s)):
            self._profile, self._has_fitted = profile, True
            self._tell(profile, has_changed=has_changed)
            await self._keep(profile, engine)

    def _rows(self, engine: EngineMonitor, now: float) -> Floats:
        """Return the ended and the running requests, with the cache hits that only the engine's metrics show."""
        scale = prompt_scale(self._runner.view.engine(engine.index).node) if engine.traffic.executions else 1.0
        running: list[Measured] = []
        for job, one in engine.traffic.executions.items():
            size = round(scale * job.expected_prompt), engine.traffic.progress.tokens(job)
            cached, is_assumed = engine.traffic.cached_tokens(job, size[0])
            if (
                is_assumed and not cached and not one.start_s <= self._hits.read_s < math.inf
            ):  # neither usage nor metrics have told yet
                cached = round(engine.traffic.hit_share * size[0])
            served = Measured(one.start_s, now, *size, False, engine.traffic.first_token_s(job), cached, is_assumed)
            running += served.split(job.facts.choices, job.samples)
        rows = as_rows([*engine.traffic.served, *running])
        self._hits.attribute(rows)
        end, prompt, whole, hits, rough = (rows[:, column] for column in (END, PROMPT, WHOLE, CACHED, ROUGH))
        whole[end > self._hits.read_s] = 0.0  # until the next reading
        latest = np.flatnonzero(whole)[-SETTLED:]
        engine.traffic.hit_share = round(float(hits[latest].sum() / max(prompt[latest].sum(), 1.0)), 3)
        rough[self._may_have_been_deferred(rows)] = 1.0
        if isinstance(engine, ReplicaMonitor):  # one is often full while the others start, and must not then seem slow
            ahead = np.arange(len(rows)) - np.searchsorted(np.sort(end), rows[:, START], side="right")
            rough[ahead >= self._runner.view.engine(engine.index).load.profile.max_num_seqs] = 1.0
        if not rough[latest].all():
            whole[rough > 0.0] = 0.0
        return rows

    def _may_have_been_deferred(self, rows: Floats) -> NDArray[np.bool_]:
        """Mark the requests that had no token yet while the engine deferred some: a wait for a LoRA slot is no slow step."""
        start, end, first = rows[:, START], rows[:, END], rows[:, FIRST]
        times = np.array(self._deferrals)
        return np.asarray(np.searchsorted(times, np.where(first > start, first, end)) > np.searchsorted(times, start + _BRIEF_S))

    def _compare(self, rows: Floats, since_s: float) -> list[Surprise]:
        """Record the new answers, which the profile has not been fitted to."""
        timeline = Timeline(rows, since_s)
        start, end, output, first = (rows[:, column] for column in (START, END, OUTPUT, FIRST))
        table = np.column_stack([end, start, first, timeline.span, output, *timeline.forecast(self._profile)])
        table = table[timeline.known & (end > self._compared_s)]
        surprises = []
        for end_s, start_s, first_s, measured_s, tokens, to_first_s, to_end_s in sorted(table.tolist()):
            self.comparison.add(end_s, to_end_s, measured_s, tokens)
            ratio = measured_s / to_end_s
            if first_s > start_s and to_end_s > 2.0 * to_first_s:  # a stream that only waited for a place shows no slowdown
                ratio = min(ratio, max((end_s - first_s) / (to_end_s - to_first_s), 1.0))
            surprises.append(Surprise(start_s, end_s, math.log(ratio), self._profile))
        return surprises

    def _detect_change(self, surprises: list[Surprise], now: float) -> bool:
        """After a change of speed, earlier answers count only through the proportions of the costs that they have shown."""
        self._surprises.extend(one for one in surprises if one.start_s >= self._changed_s)
        latest = since_change(self._surprises)
        if latest:
            self._guess, self._changed_s = latest[0].profile, median_low(one.start_s for one in latest)
            self._surprises.clear()
            if not self._is_slow(self._guess):
                self._healthy = self._guess
            self._slowed_s = now
        return bool(latest)

    def _is_slow(self, profile: EngineProfile) -> bool:
        return self._healthy is not None and _usual_s(profile) > _SLOW * _usual_s(self._healthy)

    def _offer_trial(self, engine: EngineMonitor, now: float) -> None:
        """Let a slow engine that gets no work bid at a faster speed for one request: only an answer can show a recovery."""
        if now >= self._trial_until_s:
            self._end_trial()
        if self._is_on_trial or engine.traffic.executions or not self._learns:
            return
        used_s = engine.traffic.served[-1].end_s if engine.traffic.served else self._slowed_s
        is_promising = bool(self._surprises) and self._surprises[-1].error < _PROMISING and used_s > self._tried_s
        if not (is_promising and engine.is_in_service):
            used_s = max(used_s, self._tried_s)
            least_s = TRIAL_S if engine.is_in_service else RELEASED_TRIAL_S
            if now - used_s < max(least_s, _TRIAL_BACKOFF * (used_s - self._slowed_s)):
                return
        if self._healthy and self._is_slow(self._profile):
            self._begin_trial(self._healthy, math.inf)
        elif self._is_unstated and engine.is_in_service and (rival := self._faster_replica(now)):  # it may never have been healthy
            self._tried_s = now
            winning: dict[str, Any] = {name: getattr(rival, name) / _SLOW for name in COSTS}
            self._begin_trial(replace(rival, **winning), now + RIVAL_TRIAL_S)

    def _faster_replica(self, now: float) -> EngineProfile | None:
        """Return the profile of the fastest replica that gets work, if that seems faster than this engine."""
        profiles = filter(None, (replica.working_profile(now - RIVAL_TRIAL_S) for replica in self._replicas()))
        fastest = min(profiles, key=_usual_s, default=None)
        return fastest if fastest and _usual_s(fastest) < _usual_s(self._profile) else None

    def working_profile(self, since_s: float) -> EngineProfile | None:
        """Return the engine's profile if it has answered since then."""
        return (
            self._profile if any(one.traffic.served and one.traffic.served[-1].end_s >= since_s for one in self._engines) else None
        )

    def _begin_trial(self, profile: EngineProfile, until_s: float) -> None:
        self._is_on_trial = True
        self._trial_until_s = until_s
        self._tell(profile, has_changed=True)

    def _end_trial(self) -> None:
        if self._is_on_trial:
            self._is_on_trial = False
            self._tell(self._profile, has_changed=True)

    async def _keep(self, profile: EngineProfile, engine: EngineMonitor) -> None:
        if (load := engine.load()) and load.kv_blocks:
            profile = replace(profile, kv_blocks=min(max(load.kv_blocks, 8), 10_000_000))
            profile = replace(profile, max_num_seqs=load.max_num_seqs or profile.max_num_seqs)
        cost_per_hour, start_s = self._terms()
        profile = replace(profile, cost_per_hour=min(cost_per_hour, 1e6), start_s=start_s or profile.start_s)
        await asyncio.to_thread(self._save, profile if start_s else replace(profile, source=profile.source + _NO_START))

    def _tell(self, profile: EngineProfile, *, has_changed: bool = False) -> None:
        for engine in self._engines:
            self._runner.dispatch(EngineMeasured({name: getattr(profile, name) for name in COSTS}, engine.index, has_changed))

    def _save(self, profile: EngineProfile) -> None:
        seqs, tokens = min(profile.max_num_seqs, MAX_BATCH), max(profile.max_num_batched_tokens, MAX_BATCH)  # as the simulator can
        values = asdict(replace(profile, max_num_seqs=seqs, max_num_batched_tokens=tokens))
        replace_file(self._path, yaml.safe_dump(values, sort_keys=False).encode())
