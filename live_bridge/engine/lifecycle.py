"""Keeps one engine in the state that the scheduler wants: starts it, stops it, retries what fails, and counts its hours."""

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import suppress

from live_bridge.config import NodeSettings
from live_bridge.context import NodeContext
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.switch import EngineSwitch
from live_bridge.errors import UserError
from live_bridge.scheduler.events import EngineDown, EngineStarted, EngineStarting
from wwwserve.market.provider import DRAINING, RELEASED, STARTING

LOG = logging.getLogger(__name__)
ON, OFF, UNKNOWN = "on", "off", "unknown"
"""What the node knows of an engine. It is unknown while it starts or stops, and after either has failed."""
LOOK_S = 1.0
FIRST_RETRY_S, MAX_RETRY_S = 1.0, 300.0
"""Wall-clock seconds after a failure, doubled with each further one. An engine that has run for the latter begins again."""
SILENT_S = 60.0
"""Market seconds after which an engine that neither answers nor holds a request is restarted."""


class EngineLifecycle:
    def __init__(
        self, node: NodeContext, settings: NodeSettings, monitor: EngineMonitor, switch: EngineSwitch, on_start: Callable[[], None]
    ) -> None:
        """Take the node's settings with this engine as `engine`, and what to call when it has started."""
        self.settings, self.monitor, self.switch = settings.engine, monitor, switch
        self._node, self._clock, self._on_start = node, node.runner.clock, on_start
        self._provider = node.runner.scheduler.engines[monitor.index]
        self.error: str | None = None  # of the latest start or stop
        self.start_s = 0.0  # measured; 0 = not yet
        self.starts = self.failures = 0
        self.listed_s = self.running_s = 0.0  # market s in the node, and of these not released
        self._is_wanted, self._actual = True, ON
        self._changed, self._settled = asyncio.Event(), asyncio.Event()
        self._starting: asyncio.Task[None] | None = None
        self._retry_s, self._up_since_s = FIRST_RETRY_S, -math.inf

    @property
    def is_paused(self) -> bool:
        return self._provider.is_paused

    @property
    def state(self) -> str:
        """One of metrics.ENGINE_STATES."""
        node = self._provider.node
        if node.power == RELEASED:
            return "stopping" if self._actual != OFF else "paused" if self.is_paused else "released"
        if node.power == DRAINING:
            return "draining"
        return "down" if self._provider.load.is_down else "starting" if node.power == STARTING else "serving"

    def count(self, span_s: float) -> None:
        """Add to the hours. In a dry run they are those that the policy would have left."""
        is_dry_run = self._node.runner.scheduler.guard.limits.is_dry_run
        is_off = (self._actual == OFF and self.settings.can_stop) or (is_dry_run and self._provider.node.withdrawn)
        self.listed_s += span_s
        self.running_s += 0.0 if is_off else span_s

    def want(self, *, is_on: bool) -> None:
        self._is_wanted = is_on
        self.monitor.is_in_service = False
        self._settled.clear()
        self._changed.set()
        if not is_on and self._starting is not None:
            self._starting.cancel()

    def expect_start(self) -> None:
        """Take note of an engine that does not answer yet, and that the node can start."""
        self._actual = UNKNOWN
        self._node.runner.dispatch(EngineStarting(self.monitor.index))
        self.want(is_on=True)

    async def until_released(self) -> None:
        """Wait until a paused engine is drained and stopped, until that fails, or until it is resumed."""
        while self.is_paused and not (self._provider.node.power == RELEASED and self._settled.is_set()):
            await asyncio.sleep(0.05)

    async def run(self) -> None:
        """Follow the scheduler's commands until cancelled."""
        while True:
            self._changed.clear()
            wait_s = LOOK_S
            try:
                await (self._keep_on() if self._is_wanted else self._keep_off())
            except UserError as error:
                wait_s = await self._fail(error)
            if not self._changed.is_set():
                self._settled.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._changed.wait()

    async def _keep_on(self) -> None:
        provider = self._provider
        is_silent = not provider.answers and self._clock.now() - provider.down_since_s > SILENT_S
        if self._actual != ON and self.settings.can_start:
            self._actual, self._starting = UNKNOWN, asyncio.create_task(self.start())
            try:
                await self._starting
            except asyncio.CancelledError:
                if (task := asyncio.current_task()) and task.cancelling():
                    raise
                return
            finally:
                self._starting = None
        elif self._actual != ON or provider.node.power == STARTING:
            self._serve()
        elif self.switch.has_exited:
            raise UserError(f"its process has ended; {self.switch.process and self.switch.process.log} says why")
        elif is_silent and self.settings.can_start and not self.monitor.in_flight:
            raise UserError(f"has not answered for {SILENT_S:g} s; its own log says why")

    async def start(self) -> None:
        """Start the engine, and measure how long that takes."""
        begun_s = self._clock.now()
        self._tell("starts")
        await self.switch.start()
        took_s = self._clock.now() - begun_s
        self.start_s = 0.5 * (self.start_s + took_s) if self.start_s else took_s
        self.starts += 1
        self._tell(f"has started in {took_s:.0f} s")
        self._serve()

    def _serve(self) -> None:
        self._actual, self.error, self._up_since_s = ON, None, self._clock.now()
        if self._is_wanted:
            self.monitor.is_in_service = True
            self._node.runner.dispatch(EngineStarted(self.monitor.index))
            self._on_start()

    async def _keep_off(self) -> None:
        if self._actual != OFF:
            while self.monitor.in_flight and not self._is_wanted:  # what does not pass the scheduler, such as an audit
                await asyncio.sleep(0.05)
            if not self._is_wanted:
                if self.settings.can_stop:
                    self._actual = UNKNOWN
                    await self.switch.stop()
                    self._tell("is released")
                self._actual, self.error = OFF, None
        elif not self.is_paused and self.monitor.alive and await self.switch.is_on() and not self._is_wanted:
            self._tell("was started by somebody else, and serves again")
            self._is_wanted = True
            self._serve()

    async def _fail(self, error: UserError) -> float:
        """Report a failure, and leave nothing half started; return the wall-clock seconds until the next try."""
        if self._actual == ON and self._clock.now() - self._up_since_s > MAX_RETRY_S:
            self._retry_s = FIRST_RETRY_S
        wait_s, self._retry_s = self._retry_s, min(2.0 * self._retry_s, MAX_RETRY_S)
        self._actual, self.error = UNKNOWN, str(error)
        self.failures += 1
        self._tell(f"fails, next try in {wait_s:g} s: {self.error}", logging.WARNING)
        if error.__cause__:
            LOG.warning("engine %s: %s", self.settings.label, error.__cause__)
        if self._is_wanted and self._provider.node.power != RELEASED:
            self.monitor.is_in_service = False
            self._node.runner.dispatch(EngineDown(self.monitor.index))
            with suppress(UserError):
                await self.switch.stop(is_broken=True)
        return wait_s

    def _tell(self, text: str, level: int = logging.INFO) -> None:
        LOG.log(level, "engine %s %s", self.settings.label, text)
        self._node.history.event(f"engine {self.settings.label} {text}")
