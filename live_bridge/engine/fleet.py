"""All engines of a node: builds them from the settings, adds and removes them, pauses them, and reports their state and cost."""

import asyncio
import logging
import statistics
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import orjson

from live_bridge import factory
from live_bridge.api.request import InFlightRequest
from live_bridge.config import EngineSettings, NodeSettings, engine_profile
from live_bridge.context import NodeContext
from live_bridge.engine.learner import ProfileLearner, learns
from live_bridge.engine.lifecycle import EngineLifecycle
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.engine.switch import EngineSwitch
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.private_files import write_private
from live_bridge.scheduler import events as on
from live_bridge.scheduler.periodic import every
from wwwserve.conf import suggest
from wwwserve.market.queues import NONE

LOG = logging.getLogger(__name__)
STATE_FILE = "engines.json"
"""In the data folder: by URL, whether an engine is paused, its models, and how long it takes to start."""


class Fleet:
    def __init__(self, node: NodeContext, client: HttpClient, failed: Callable[[BaseException], None]) -> None:
        """`failed` gets the errors of background tasks."""
        self._node, self._runner, self._client, self._failed = node, node.runner, client, failed
        self.pool = EnginePool([])
        self.pool.reassign = self._reassign
        self.on_change: Callable[[], None] = lambda: None
        """Called when an engine has started, or is removed."""
        self.engines: list[EngineLifecycle] = []
        self._exits: dict[EngineLifecycle, AsyncExitStack] = {}  # also of those that are being removed
        self._capacity = node.settings.capacity
        self._path = Path(node.settings.data_dir) / STATE_FILE
        self._saved = _read_state(self._path)
        self._told: dict[int, on.EngineConfigured] = {}
        self._counted_s = node.runner.clock.now()
        self._cost = self._always_on_cost = 0.0
        runner = node.runner
        runner.register(on.StartEngine, lambda start: self._by_index(start.engine).want(is_on=True))
        runner.register(on.ReleaseEngine, lambda release: self._by_index(release.engine).want(is_on=False))
        runner.register(on.AllStarted, lambda started: self._tell(f"all engines start: {started.reason}"))

    def _by_index(self, index: int) -> EngineLifecycle:
        return next(engine for engine in self._exits if engine.monitor.index == index)

    async def open(self) -> None:
        """Find the engines in their true state, and wait for those that the node launches.

        errors   UserError if it launches all, and none starts
        """
        for settings in self._node.settings.per_engine():
            await self._add(settings)
        for url in self._saved.keys() - {engine.settings.identity for engine in self.engines}:
            self._tell(f"engine {url} is no longer in the settings; if it still runs, stop it yourself", logging.WARNING)
        self._configure(self._node.settings)
        launched = [engine for engine in self.engines if engine.settings.is_launched and not engine.is_paused]
        errors = dict(zip(launched, await asyncio.gather(*map(_launch, launched)), strict=True))
        if all(errors.get(engine) for engine in self.engines):
            raise UserError("\n".join(errors.values()))
        await self.pool.poll()
        for engine in self.engines:
            await self._run(engine, has_failed=bool(errors.get(engine)))

    async def close(self) -> None:
        await asyncio.gather(*(exits.aclose() for exits in self._exits.values()))

    async def _add(self, settings: NodeSettings) -> EngineLifecycle:
        node, exits, url = self._node, AsyncExitStack(), settings.engine.url
        taken = {0, *(engine.monitor.index for engine in self._exits)} if self.pool.monitors else set()
        index = min(set(range(len(self.pool.monitors) + 1)) - taken)
        if settings.engine.kind == "fake":
            url, server = await factory.start_fake_engine(settings, node.runner.clock)
            exits.push_async_callback(factory.close_server, server)
        monitor = factory.monitor_of(settings, self._client, url, node.runner.clock, node.metrics.reading)
        monitor.index, monitor.settings = index, settings
        switch = EngineSwitch(settings, self._client, monitor)
        exits.push_async_callback(switch.close)
        self.pool.add(monitor)
        if index:
            self._runner.dispatch(on.EngineAdded(index, asdict(engine_profile(settings.engine))))
            self._told.pop(index, None)
        engine = EngineLifecycle(node, settings, monitor, switch, lambda: self.on_change())  # noqa: PLW0108 - it is assigned later
        self.engines.append(engine)
        self._exits[engine] = exits
        saved = self._saved.get(settings.engine.identity, {})
        engine.start_s = saved.get("start_s", 0.0)
        if settings.engine.can_start or saved.get("is_paused"):  # others may come up with another model
            monitor.models = saved.get("models", {})
        if saved.get("is_paused"):
            self._runner.dispatch(on.EnginePaused(index, is_paused=True))
            self._tell(f"engine {settings.engine.label} is paused; `live_bridge resume` ends that")
        return engine

    async def _run(self, engine: EngineLifecycle, *, has_failed: bool = False) -> None:
        """Start the tasks of an engine, and the engine itself if it is stopped."""
        settings, monitor = engine.monitor.settings, engine.monitor
        assert settings is not None
        if has_failed or (engine.settings.can_start and not engine.is_paused and not await engine.switch.is_on()):
            engine.expect_start()
        works = [monitor.run, engine.run, *([ProfileLearner(settings, self._runner, [monitor]).learn] if learns(settings) else [])]
        for work in works:  # the first two run forever, and are restarted after an error
            task = asyncio.create_task(every(self._runner, settings.tick_s, work, self._failed))
            self._exits[engine].push_async_callback(_cancel, task)

    async def reload(self, fresh: NodeSettings, read_models: Callable[[], Awaitable[None]]) -> list[str]:
        """Apply new settings; return the changed ones that need a restart. A removed engine finishes its requests first."""
        wanted, waiting = {one.engine.identity: one for one in fresh.per_engine()}, []
        leaving = [engine for engine in self.engines if engine.settings.identity not in wanted]
        for engine in self.engines:
            if settings := wanted.pop(engine.settings.identity, None):
                engine.settings = replace(engine.settings, cost_per_hour=settings.engine.cost_per_hour)
                waiting += _differences(engine.settings, settings.engine)
        for identity, settings in wanted.items():
            while any(engine.settings.identity == identity for engine in self._exits):  # it is being removed
                await asyncio.sleep(0.1)
            engine = await self._add(settings)
            await engine.monitor.poll()
            await self._run(engine)
            self._tell(f"engine {engine.settings.label} is added")
        await read_models()
        for engine in leaving:
            self.engines.remove(engine)
            self._node.spawn(self._remove(engine))
        self._configure(fresh)
        return waiting

    async def _remove(self, engine: EngineLifecycle) -> None:
        """Drain an engine, and release it if its settings say how. A new one that may replace it starts first."""
        while any(one.state == "starting" and not one.monitor.models for one in self.engines):
            await asyncio.sleep(0.1)
        engine.monitor.is_removed, engine.monitor.models = True, {}
        self.on_change()
        provider = self._runner.scheduler.engines[engine.monitor.index]
        while provider.node.queue_head != NONE:  # no other engine may have their model; peers' unpaid offers are not among them
            await asyncio.sleep(0.1)
        self._runner.dispatch(on.EnginePaused(engine.monitor.index, is_paused=True))
        await engine.until_released()
        while provider.node.queued:  # the offers that it had accepted
            await asyncio.sleep(0.1)
        await self._exits[engine].aclose()
        del self._exits[engine]
        still = f", and may still run: {engine.error}" if engine.error else ""
        self._tell(f"engine {engine.settings.label} is removed{still}")

    def _configure(self, settings: NodeSettings) -> None:
        capacity = self._capacity = settings.capacity
        limits = capacity.min_running, capacity.min_attainment, capacity.all_on_s, capacity.max_starts_per_hour
        self._runner.dispatch(on.LimitsConfigured(*limits, capacity.dry_run))
        self.describe()

    def describe(self) -> None:
        """Tell the scheduler what has changed of the engines' costs, start times and models."""
        mean = statistics.fmean(engine.settings.cost_per_hour for engine in self.engines) or 1.0
        for engine in self.engines:
            index, settings = engine.monitor.index, engine.settings
            cost_per_s = settings.cost_per_hour / mean / self._capacity.miss_worth_s
            is_releasable = settings.can_stop or self._capacity.dry_run
            start_s = engine.start_s or self._runner.scheduler.config.profile.start_s
            event = on.EngineConfigured(index, cost_per_s, is_releasable, start_s, [*engine.monitor.models])
            if self._told.get(index) != event:
                self._told[index] = event
                self._runner.dispatch(event)

    async def tick(self) -> None:
        now = self._runner.clock.now()
        span_s, self._counted_s = now - self._counted_s, now
        for engine in self.engines:
            before_s = engine.running_s
            engine.count(span_s)
            self._cost += engine.settings.cost_per_hour * (engine.running_s - before_s) / 3600.0
            self._always_on_cost += engine.settings.cost_per_hour * span_s / 3600.0
        self.describe()
        self._save()

    def _save(self) -> None:
        state = {one.settings.identity: _kept(one) for one in self._exits if one.is_paused or one.settings.can_start}
        if state != self._saved:
            write_private(self._path, orjson.dumps(state).decode())
            self._saved = state

    def _reassign(self, job: InFlightRequest, failed: EngineMonitor) -> bool:
        if len(self.pool.monitors) > 1:
            self._runner.dispatch(on.EngineFailed(job.id, failed.stale_s))
        return job.take_assignment()

    # -- for the operator

    async def pause(self, name: str | None, *, is_paused: bool) -> str:
        """Pause or resume one engine, or all; return a line for each, once those that pause are released.

        errors   UserError
        """
        engines = [one for one in self.engines if name is None or name.rstrip("/") in (one.settings.label, one.settings.url)]
        if not engines:
            raise UserError(f"ENGINE: the node has no {name!r}; {suggest(str(name), (one.settings.label for one in self.engines))}")
        for engine in engines:
            if engine.is_paused != is_paused:
                self._runner.dispatch(on.EnginePaused(engine.monitor.index, is_paused))
                self._tell(f"engine {engine.settings.label} is {'paused' if is_paused else 'resumed'}")
        self._save()
        for engine in engines:
            await engine.until_released()
        if is_paused and (failed := [f"engine {one.settings.label} may still run: {one.error}" for one in engines if one.error]):
            raise UserError("\n".join(failed))
        runs = ", but still runs: its settings do not say how to stop it"
        return "\n".join(
            f"{one.settings.label}: {one.state}{runs if one.is_paused and not one.settings.can_stop else ''}" for one in engines
        )

    def report(self) -> dict[str, Any]:
        """Return the engines' part of GET /status; costs are in the currency of `cost_per_hour`."""
        providers = self._runner.scheduler.engines
        engines = [_report(engine, providers[engine.monitor.index]) for engine in self.engines]
        cost = {"spent": self._cost, "always_on": self._always_on_cost, "dry_run": self._capacity.dry_run}
        return {"engines": engines, "cost": cost}

    def _tell(self, text: str, level: int = logging.INFO) -> None:
        LOG.log(level, text)
        self._node.history.event(text)


def _kept(engine: EngineLifecycle) -> dict[str, Any]:
    """Of a model, only what does not change: vLLM lists each with the time of its answer."""
    keys = "id", "object", "owned_by", "max_model_len"
    models = {name: {key: model.get(key) for key in keys} for name, model in engine.monitor.models.items()}
    return {"is_paused": engine.is_paused and not engine.monitor.is_removed, "start_s": engine.start_s, "models": models}


def _report(engine: EngineLifecycle, provider: Any) -> dict[str, Any]:
    state, load = engine.state, provider.load.record
    return {
        "name": engine.settings.label,
        "state": state,
        "would_release": bool(provider.node.withdrawn) and state == "serving",
        "error": engine.error or (engine.monitor.error if state == "down" else None),
        "models": [*engine.monitor.models],
        "running": load.running,
        "waiting": load.waiting + provider.node.queued,
        "kv_usage": 0.0 if provider.load.is_down else min(load.blocks_used / provider.load.profile.kv_blocks, 1.0),
        "requests": engine.monitor.requests,
        "starts": engine.starts,
        "failures": engine.failures,
        "start_s": engine.start_s or None,
        "running_s": engine.running_s,
        "listed_s": engine.listed_s,
    }


def _read_state(path: Path) -> dict[str, Any]:
    """A damaged file is an error: the node would start an engine that its owner has paused."""
    try:
        state = orjson.loads(path.read_bytes()) if path.exists() else {}
    except (OSError, orjson.JSONDecodeError):
        state = None
    if not isinstance(state, dict) or not all(isinstance(entry, dict) for entry in state.values()):
        raise UserError(f"{path}: must be the JSON that a node has written; delete it, which resumes all paused engines")
    return state


def _differences(old: EngineSettings, new: EngineSettings) -> list[str]:
    prefix = f"engines[{old.label}]" if new.name else "engine"
    return [f"{prefix}.{key}" for key, value in asdict(new).items() if value != getattr(old, key) and key != "name"]


async def _launch(engine: EngineLifecycle) -> str:
    """Return the error, if there is one."""
    try:
        await engine.start()
    except UserError as error:
        reason = str(error.__cause__ or error)
        return f"engine {engine.settings.name}: {reason}" if engine.settings.name else reason
    return ""


async def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
