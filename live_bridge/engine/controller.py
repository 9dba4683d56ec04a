"""The loop that moves the observed state of one engine towards the wanted one (states.py), and reports it to the scheduler."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from live_bridge.config import EngineSettings, engine_profile
from live_bridge.engine.billing import Bill, Meter
from live_bridge.engine.changes import Change, ChangeLog
from live_bridge.engine.driver import EngineDriver
from live_bridge.engine.monitor import EngineMonitor, engine_key
from live_bridge.engine.states import SERVING, SILENT, STARTING, STOPPED, STOPPING, UNKNOWN, Finding, Observed, Wanted, next_state
from live_bridge.errors import UserError
from live_bridge.redaction import without_variables
from live_bridge.scheduler import events as on
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market import provider as power

LOG = logging.getLogger(__name__)
FIRST_RETRY_S, MAX_RETRY_S = 1.0, 300.0
"""Seconds after a failure, doubled with each further one. An engine that has served for the latter begins again."""
FAILED_STOP_S = 5.0
"""Seconds for which an engine may go on answering after its stop command has failed."""
FOREGROUND_S = 30.0
"""Seconds after which a start command that still runs has started the machine, as `docker run` has."""
MIN_PROBE_S, PROBES_PER_CHANGE = 0.05, 50
"""During a start or a stop, probes are this many seconds apart, or the time that it has taken over this number."""
Tell = Callable[[str, int], None]
"""Takes a message for the operator, and its log level."""


class EngineController:
    """The only writer of an engine's observed state. Times are market seconds."""

    def __init__(self, runner: SchedulerRunner, monitor: EngineMonitor, driver: EngineDriver, bill: Bill, tell: Tell) -> None:
        self.monitor, self.driver, self.provider = monitor, driver, runner.view.engine(monitor.index)
        self._runner, self._clock, self._tell = runner, runner.clock, tell
        self.settings = driver.settings.engine  # the latest
        self.observed = UNKNOWN
        self.rivals: Sequence[EngineController] = ()  # the other engines of its GPU
        self.on_serving: Callable[[], None] = lambda: None  # called before the scheduler hears of a start
        self.assumed_start_s = engine_profile(self.settings).start_s
        self.start_s = 0.0  # measured; 0 = not yet
        self.error: UserError | None = None  # the latest failure since it last served
        self.changes = ChangeLog(self._clock, lambda text: tell(f"engine {self.settings.label} {text}", logging.INFO))
        self.starts = self.failures = 0
        self.is_stopped_by_node = False  # and has not served since
        self.meter = Meter(bill, counted_s=self._clock.now())
        self._has_restart_failed = False  # since the latest reload
        self._pursued = Wanted.RUNNING  # at the latest step
        self._action: asyncio.Task[UserError | None] | None = None  # the start or stop under way
        self._action_error: UserError | None = None
        self._unconfirmed_start: tuple[asyncio.Task[UserError | None], float] | None = None  # with the time when it began
        self._cause = ""  # of the next stop and start, unless the scheduler has asked for them
        self._is_failing = False  # requests should not wait for it
        self._failed_starts = self.failed_stops = 0  # in a row
        self._is_suspect = False  # it has crashed, or failed to start, since it last served
        self._entered_s = self._changed_s = self._clock.now()
        self._acted_s = self._stepped_s = self._retry_s = -math.inf
        self._backoff_s = FIRST_RETRY_S
        monitor.in_service = lambda: self.wanted is Wanted.RUNNING and self.observed in (UNKNOWN, SERVING, SILENT)

    # -- states

    @property
    def wanted(self) -> Wanted:
        if self.provider.node.power == power.RELEASED:
            return Wanted.PAUSED if self.provider.is_paused else Wanted.RELEASED
        return Wanted.RESTARTED if self._needs_restart else Wanted.RUNNING

    @property
    def can_stop(self) -> bool:
        return self._run_by.can_stop and not self._is_dry_run

    @property
    def is_releasable(self) -> bool:
        """Whether the scheduler may release it, if only in a dry run."""
        return self.settings.can_stop or self._is_dry_run

    @property
    def state(self) -> str:
        """Both states in one word for the operator: one of metrics.ENGINE_STATES."""
        wanted, node = self.wanted, self.provider.node
        if wanted in (Wanted.RELEASED, Wanted.PAUSED):
            if self._is_at_rest:
                return wanted.name.lower()
            return "draining" if self._is_busy else "stopping"
        if node.power == power.DRAINING:
            return "draining"
        return "down" if self.provider.load.is_down else "starting" if node.power == power.STARTING else "serving"

    @property
    def is_running(self) -> bool:
        """Whether it is known to hold its GPU. A paused engine that the node cannot stop still does."""
        return self.observed in (STARTING, STOPPING) or (self.observed is not STOPPED and self.monitor.alive)

    @property
    def is_on_standby(self) -> bool:
        """Whether it is off only because the scheduler has released it: it is not paused, and is not known to fail."""
        return self.observed is STOPPED and self.wanted is Wanted.RELEASED and not self._is_suspect

    @property
    def _is_dry_run(self) -> bool:
        return self._runner.view.is_dry_run()

    @property
    def _run_by(self) -> EngineSettings:
        """The settings with which it was started, and by which it is stopped."""
        return self.driver.settings.engine

    @property
    def _is_outdated(self) -> bool:
        old, new = self._run_by, self.settings
        return old is not new and old.invocation != new.invocation and (new.can_restart or old.is_launched)

    @property
    def _can_restart(self) -> bool:
        return self._can_start and (self._run_by.is_launched or bool(self._run_by.stop_command))

    @property
    def _needs_restart(self) -> bool:
        return self._is_outdated and self._can_restart and not self._has_restart_failed

    @property
    def _can_start(self) -> bool:
        """A dry run has to launch its child processes, and to bring back what the node has stopped before it."""
        return self._run_by.is_launched or (self._run_by.can_start and (self.is_stopped_by_node or not self._is_dry_run))

    @property
    def _needs_old_settings_to_start(self) -> bool:
        """Whether the latest settings could not undo the way in which the node has stopped it."""
        old, new = self._run_by, self.settings
        if not self.is_stopped_by_node or self._is_outdated or old.identity != new.identity:
            return False
        return new.release != "sleep" if old.release == "sleep" else old.can_start and not new.can_restart

    @property
    def _is_busy(self) -> bool:
        """Also with what does not pass the scheduler, such as an audit."""
        return bool(self.monitor.traffic.in_flight or self.provider.load.running)

    @property
    def _is_at_rest(self) -> bool:
        return self.observed is STOPPED or not (self.can_stop or self.observed is STOPPING)

    @property
    def _elapsed_s(self) -> float:
        return self._clock.now() - self._entered_s

    @property
    def _overdue_s(self) -> float:
        """The time after which a start gets a stand-in."""
        return 1.5 * self.start_s + 5.0 if self.start_s else self.assumed_start_s

    # -- the loop

    async def run(self) -> None:
        """Probe the engine and take a step, until cancelled."""
        while True:
            await self.probe()
            self.step()
            is_serving = self.observed is SERVING and self.wanted is Wanted.RUNNING
            is_changing = self.observed in (STARTING, STOPPING) or (self.observed is SERVING and self.can_stop and not is_serving)
            taken_s = self._clock.now() - self._changed_s
            await self.monitor.rest(max(taken_s / PROBES_PER_CHANGE, MIN_PROBE_S) if is_changing else math.inf)

    async def probe(self) -> None:
        """Ask the engine whether it serves, and one that has just come up for its models."""
        await self.monitor.poll()
        if self.monitor.serves and self.driver.may_run and self.observed in (UNKNOWN, STOPPED, STARTING):
            await self.monitor.read_models()

    def look(self) -> None:
        """Take a step between two probes: a request has shown that a running engine is up, or gone."""
        if self.observed in (SERVING, SILENT):
            self.step()

    async def close(self) -> None:
        if self._action is not None:
            self._action.cancel()
            await asyncio.wait([self._action])
        await self.driver.close(has_served=self.observed is not STARTING)

    def step(self) -> None:
        """Make the transition that the latest probe calls for, if there is one."""
        self.count()
        self._update_driver()
        if self.wanted is not self._pursued:
            self._pursue(self.wanted)
        self._collect_action()
        failure = self._failure()
        finding = Finding.FAILED if failure else self._probe_result()
        following = self.observed if finding is None else next_state(self.observed, self.wanted, finding)
        if self._is_dry_run:
            self._log_dry_run(following, str(failure or ""))
        if following is not self.observed and self._may_enter(following, finding):
            if failure and self._retries_without_deep_gemm():
                failure, self._cause = None, "it is tried without DeepGEMM"
            elif failure:
                self._fail(failure)
            self._enter(following, has_failed=failure is not None)
        elif self.observed is STARTING and self._action_error and self._may_enter(STARTING, finding):
            self._start()
        self._stepped_s = self.monitor.probed_s
        if self.wanted is not Wanted.RELEASED and not self.provider.is_paused:
            self._report()

    def _retries_without_deep_gemm(self) -> bool:
        """A child process has failed only once that try has, too: a node whose engines have all failed to launch exits."""
        return self.observed is STARTING and self._run_by.is_launched and self.driver.fallback.record_failed_start()

    def _pursue(self, wanted: Wanted) -> None:
        """Reset the backoff when the wanted state changes."""
        self._pursued, self._changed_s = wanted, self._clock.now()
        self._retry_s, self._is_failing = -math.inf, False
        if wanted is not Wanted.RUNNING:
            self._cause = "its settings have changed" if wanted is Wanted.RESTARTED else ""

    # -- findings

    def _probe_result(self) -> Finding | None:
        """Return None while the latest probe is older than the latest action, or a stop is under way."""
        if self.monitor.probed_s < self._acted_s or (self.observed is STOPPING and self._action is not None):
            return None
        if self.observed is STOPPING and self._action_error and self.monitor.is_silent:  # it may hang, and hold its GPU
            return None
        is_up = self.monitor.alive if self.observed in (SERVING, SILENT) else self.monitor.serves
        return Finding.UP if is_up and self.driver.may_run else Finding.DOWN

    def _collect_action(self) -> None:
        """A failed command is only a hint: the machine may be in the wanted state already, or on its way there."""
        if self._action is None or not self._action.done():
            return
        action, self._action = self._action, None
        self._action_error = action.result()
        if self._action_error and self.observed is STARTING and not self._run_by.is_launched:
            self._record_failure(self._action_error)
            self._is_failing |= not self.monitor.models  # it has never served, so its settings are probably wrong

    def _failure(self) -> UserError | None:
        settings, elapsed_s = self.settings, self._clock.to_wall_seconds(self._elapsed_s)
        if self.observed is STOPPING:
            if self._action_error and self.monitor.serves and elapsed_s > FAILED_STOP_S:
                return self._action_error
            if elapsed_s > settings.stop_timeout_s:
                advice = f"check {'stop_command' if settings.stop_command else 'the engine'}, or raise stop_timeout_s"
                return UserError(f"has not stopped within {settings.stop_timeout_s:g} s; {advice}")
            return None
        if error := self.driver.exit_error():
            return None if self.observed is STOPPED else error
        silent_s = self._clock.to_wall_seconds(self.monitor.probed_s - self.monitor.answered_s)
        if self.observed in (SERVING, SILENT) and self._run_by.can_start and silent_s > settings.silence_timeout_s:
            return UserError(f"has not answered for {settings.silence_timeout_s:g} s; its own log says why")
        return self._start_failure(elapsed_s) if self.observed is STARTING and not self.is_up else None

    @property
    def is_up(self) -> bool:
        return self._probe_result() is Finding.UP

    def _start_failure(self, elapsed_s: float) -> UserError | None:
        """Where the node gives up before `start_timeout_s`, it is twice as patient the next time."""
        settings = self.settings
        is_hopeless = self._elapsed_s > self._overdue_s * 2.0 ** min(1 + self._failed_starts, 10)
        if self._action_error and (self._run_by.is_launched or is_hopeless):
            return self._action_error
        if is_hopeless and any(rival.provider.has_work for rival in self.rivals):
            return UserError(f"does not answer after {elapsed_s:.0f} s, and another engine needs its GPU; its own log says why")
        if self._has_died_loading:
            usual = f"a start usually takes {self._clock.to_wall_seconds(self.start_s):.0f} s"
            return UserError(f"does not listen {elapsed_s:.0f} s after start_command, and {usual}; its own log says why")
        if elapsed_s > settings.start_timeout_s:
            advice = f"check {'start_command and ' if settings.start_command else ''}url, or raise start_timeout_s"
            timeout = UserError(f"does not answer {settings.start_timeout_s:g} s after its start began; {advice}")
            return self._action_error or timeout
        return None

    @property
    def _has_died_loading(self) -> bool:
        """A command such as `docker start` succeeds before the model loads, so only the time of earlier starts shows a crash."""
        has_command_ended = self._action is None and not self._action_error
        is_time_known = self.start_s > 0.0 and self._run_by.release != "sleep"  # waking is faster than starting
        if not (has_command_ended and is_time_known and self._run_by.stop_command and self.monitor.is_absent):
            return False
        return self._clock.now() - self._acted_s > max(3.0 * self.start_s, 5.0) * 2.0 ** min(self._failed_starts, 10)

    # -- transitions

    def _may_enter(self, state: Observed, finding: Finding | None) -> bool:
        is_due = self._clock.now() >= self._retry_s
        if state is STARTING:
            return self._can_start and is_due and all(rival.observed is STOPPED for rival in self.rivals)
        if state is STOPPING and finding is Finding.FAILED:
            return self._can_start
        if state is STOPPING:
            may_stop = self.can_stop or self.wanted is Wanted.RESTARTED or not self.driver.may_run
            return may_stop and is_due and not self._is_busy
        return True

    def _enter(self, state: Observed, *, has_failed: bool) -> None:
        former, took_s = self.observed, self._elapsed_s
        self.observed = state
        self._entered_s = self._changed_s = self._clock.now()
        if state is STARTING:
            self.starts += 1
            self.changes.starts_by["restart" if self._cause else self.provider.decider()] += 1
            self._is_failing &= self._failed_starts > 0  # requests wait for the first restart after a crash
            self.changes.last_start = self.changes.announce(
                "starts", self._cause or self.provider.explain() or "it was not running"
            )
            self._start()
        elif state is STOPPING:
            self.is_stopped_by_node = True
            if former is STARTING and (has_failed or took_s > self._overdue_s):
                self._failed_starts += 1
                self.driver.fallback.record_failed_start()
            if former is SERVING and not has_failed:
                self._backoff_s = FIRST_RETRY_S
            if self.wanted is Wanted.RELEASED and former is not UNKNOWN:
                self.changes.releases_by[self.provider.decider()] += 1
            reason = self._cause or self.provider.explain()
            self.changes.last_stop = (
                Change(self._entered_s, reason) if former is UNKNOWN else self.changes.announce("stops", reason)
            )
            may_sleep = not has_failed and not self._needs_restart
            self._act(partial(self.driver.stop, has_served=former in (SERVING, SILENT, UNKNOWN), may_sleep=may_sleep))
        elif state is SILENT:
            self._tell(f"engine {self.settings.label} is down: {self.monitor.error or 'it does not answer'}", logging.INFO)
        elif state is SERVING and former is SILENT:
            self._tell(f"engine {self.settings.label} answers again", logging.INFO)
        elif state is SERVING:
            self._serve(former, took_s)
        elif former is STOPPING:
            self._end_stop()

    def _assume(self, state: Observed) -> None:
        """Take a state without the start or stop that entering it means: something else has changed the engine."""
        self.observed = state
        if state is STARTING:
            self._entered_s = self._changed_s = self._clock.now()

    def _has_seen_whole_start(self, took_s: float) -> bool:
        """After a failed command, the start may have begun earlier."""
        return not self._action_error

    def _serve(self, former: Observed, took_s: float) -> None:
        if former is STARTING:
            if self._has_seen_whole_start(took_s):
                self.start_s = 0.5 * (self.start_s + took_s) if self.start_s else took_s
            self._tell(f"engine {self.settings.label} has started in {took_s:.0f} s", logging.INFO)
        elif former is STOPPED:
            self.changes.last_start = self.changes.announce("runs", "somebody else started it")
        self.changes.last_start = self.changes.last_start or Change(self._entered_s, "it was already running")
        self._cancel_action()
        self.driver.fallback.record_serving()
        self.error, self._cause, self._is_failing = None, "", False
        self.is_stopped_by_node = self._is_suspect = False
        self._failed_starts = self.failed_stops = 0
        self._retry_s = -math.inf
        self.on_serving()
        if former is not UNKNOWN and self.wanted is not Wanted.PAUSED:
            self._runner.dispatch(on.EngineStarted(self.monitor.index))

    def _end_stop(self) -> None:
        if self.observed is STOPPED and self._action_error:
            self._tell(f"engine {self.settings.label} no longer answers, but {self._action_error}", logging.WARNING)
        if self.observed is STOPPED and (self.failed_stops or not self._is_failing):
            self.error, self.failed_stops = None, 0
        self._cancel_action()
        self._update_driver()
        for engine in (self, *self.rivals):
            engine.monitor.interrupt()

    def _fail(self, error: UserError) -> None:
        self._is_failing = True
        if self.observed is STOPPING:
            self.failed_stops += 1
            if self.wanted is Wanted.RESTARTED:
                self._has_restart_failed = True
                self._tell(f"engine {self.settings.label} keeps its old command; reload again to retry", logging.WARNING)
        else:
            self._cause = without_variables(f"it failed: {error}")
        if self.observed in (SERVING, SILENT):
            error.__cause__ = None  # the last lines of an engine that has served may hold prompts
            if self._elapsed_s > MAX_RETRY_S or self.observed is SILENT:
                self._backoff_s = FIRST_RETRY_S
        if error is not self.error:
            self._record_failure(error)

    def _record_failure(self, error: UserError) -> None:
        wait_s, self._backoff_s = self._backoff_s, min(2.0 * self._backoff_s, MAX_RETRY_S)
        self.error, self._retry_s = error, self._clock.now() + wait_s
        self.failures += 1
        self._is_suspect |= self.observed is not STOPPING
        self._tell(f"engine {self.settings.label} fails, next try in {wait_s:g} s: {error}", logging.WARNING)
        if error.__cause__:
            LOG.warning("engine %s: %s", self.settings.label, error.__cause__)

    def _start(self) -> None:
        self._act(self.driver.start)
        if self._action is not None and not self._run_by.is_launched:
            self._unconfirmed_start = self._action, self._clock.now()

    def _act(self, work: Callable[[], Awaitable[None]]) -> None:
        async def act() -> UserError | None:
            try:
                await work()
            except UserError as error:
                return error
            finally:
                self._acted_s = self._clock.now()
                self.monitor.interrupt()
            return None

        self._cancel_action()
        self._action, self._acted_s = asyncio.create_task(act()), self._clock.now()

    def _cancel_action(self) -> None:
        if self._action is not None:
            self._action.cancel()
        self._action = self._action_error = None

    # -- reports

    def _report(self) -> None:
        """Tell the scheduler what it does not know yet of an engine that it wants to run."""
        provider, index, dispatch = self.provider, self.monitor.index, self._runner.dispatch
        is_serving = self.observed is SERVING and self.wanted is Wanted.RUNNING
        is_blocked = any(rival.failed_stops for rival in self.rivals)
        is_expected = self._can_start and self.observed is not SILENT and not self._is_failing and not is_blocked
        if is_serving and provider.node.power == power.STARTING:
            dispatch(on.EngineStarted(index))
        elif not is_serving and is_expected and provider.node.power != power.STARTING:
            dispatch(on.EngineStarting(index))
        takes_requests = not (self.monitor.api.fault or self._is_left_out) if is_serving else is_expected
        if provider.answers != takes_requests:
            dispatch(on.EngineDown(index) if provider.answers else on.EngineUp(index))
        is_late = self.observed is STARTING and (self._elapsed_s > self._overdue_s or self._failed_starts or self._action_error)
        if is_late and provider.node.power == power.STARTING and not provider.node.overdue:
            dispatch(on.EngineOverdue(index))

    @property
    def _is_left_out(self) -> bool:
        """Whether it counts as down because it fails its canaries. Without an alternative, requests still try it."""
        return self.monitor.canaries.is_broken and (self.monitor.has_seller or self._runner.view.has_replica(self.provider))

    def _log_dry_run(self, following: Observed, failure: str) -> None:
        if following not in (STARTING, STOPPING) or (self._can_start and (failure or following is STARTING)):
            following = STOPPING if self.provider.node.withdrawn else SERVING
        self.changes.log_dry_run(following, failure or self.provider.explain() or "it was not running", has_failed=bool(failure))

    def count(self) -> None:
        """Add the time since the last call to the bill. In a dry run it is what the policy would have spent."""
        would_release = self._is_dry_run and bool(self.provider.node.withdrawn) and not self.provider.is_paused
        is_released = self.is_on_standby or would_release
        now, cost_per_hour = self._clock.now(), self.settings.cost_per_hour
        is_confirmed = self._unconfirmed_start is None
        self.meter.count(
            now, cost_per_hour, is_stopped=self.observed is STOPPED, is_released=is_released, is_confirmed=is_confirmed
        )
        if (ran_s := self._confirmed_s(now)) is not None:
            self._unconfirmed_start = None
            self.meter.confirm(ran_s, cost_per_hour)

    def _confirmed_s(self, now: float) -> float | None:
        """Return for how long the machine has run, once that shows. A cloud that refuses a start charges no rent."""
        if self._unconfirmed_start is None:
            return None
        start, began_s = self._unconfirmed_start
        if self.monitor.serves:  # even a command that has failed may have started it
            return max(now - began_s, self.start_s or self.assumed_start_s)
        if start.done():
            return now - began_s if start.cancelled() or start.result() is None else None
        return now - began_s if now - began_s > FOREGROUND_S else None

    # -- for the operator

    def why_running(self) -> str | None:
        return self._runner.view.why_running(self.provider, self._clock.now())

    def cost_and_start_s(self) -> tuple[float, float]:
        return self.settings.cost_per_hour, self.start_s

    def start_for_models(self) -> None:
        """Ask for the start of a released engine whose models are unknown, unless it has just failed."""
        has_just_failed = self._failed_starts and self._elapsed_s < MAX_RETRY_S
        if self.wanted is Wanted.RELEASED and self.provider.node.withdrawn and not self.monitor.models and not has_just_failed:
            self._runner.dispatch(on.EngineStarting(self.monitor.index))

    def configure(self, settings: EngineSettings) -> None:
        """Take new settings. If they start the engine differently, it is first drained, and stopped by the old ones."""
        self.count()
        self.settings, self._has_restart_failed = settings, False
        if self._needs_restart and self.observed is STOPPED and self._run_by.release == "sleep":
            self._assume(UNKNOWN)  # it may only be asleep
        self._update_driver()
        if self._is_outdated and not self._can_restart:
            self._tell(f"engine {settings.label} still runs; its new command applies once it has stopped", logging.WARNING)
        self.monitor.interrupt()

    def _update_driver(self) -> None:
        """Hand the settings to the driver, unless the engine runs by a command that they no longer have."""
        old, new = self._run_by, self.settings
        is_foreign = new.is_launched and self.monitor.alive  # it would not be the node's child
        must_stop_first = self._is_outdated and (old.is_launched or bool(old.stop_command) or is_foreign)
        if old is new or (must_stop_first and self.observed is not STOPPED) or self._needs_old_settings_to_start:
            return
        if self._is_outdated and self.observed is STOPPED:
            self.monitor.models.entries, self.start_s = {}, 0.0
        self.driver.settings = replace(self.driver.settings, engine=new)
        self.monitor.configure(self.driver.settings)
        with suppress(UserError):  # the reload has checked the file, which may have gone while the engine drained
            self.monitor.headers = engine_key(self.driver.settings)

    async def until_released(self) -> bool:
        """Wait until a paused engine is drained and stopped, or resumed; return False if a stop fails."""
        asked_s, failed_stops = self._clock.now(), self.failed_stops
        self._retry_s = -math.inf
        self.monitor.interrupt()
        while self.provider.is_paused and not (self.wanted is Wanted.PAUSED and self._is_at_rest and self._stepped_s >= asked_s):
            if self.failed_stops > failed_stops:
                return False
            await asyncio.sleep(MIN_PROBE_S)
        return True
