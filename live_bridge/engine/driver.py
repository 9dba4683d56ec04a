"""Starts and stops one engine in the way that its operator has configured: as a child process, by commands, or by sleep mode."""

import asyncio
import logging
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from itertools import count

import orjson

from live_bridge.config import REPLICAS_FIELD
from live_bridge.engine import log_files
from live_bridge.engine.api_check import DENIED
from live_bridge.engine.monitor import ANSWER_BYTES, EngineMonitor
from live_bridge.engine.process import REPORT_S, DeepGemmFallback, EngineProcess, LaunchError, environment_of, launch_args
from live_bridge.errors import UserError
from live_bridge.execution.attempt import NO_ROUTE, stated_reason
from live_bridge.http.client import HttpClient
from live_bridge.node_plan import NodePlan

LOG = logging.getLogger(__name__)
LAUNCH_LOG = "engine.log"
COMMAND_LOGS = {key: f"engine_{key}.log" for key in ("start_command", "stop_command", "scale_command")}
"""A file for each, since a stop follows each failed start."""
SLEEP_ADVICE = "start vLLM with VLLM_SERVER_DEV_MODE=1 and --enable-sleep-mode"
_POLL_S = 0.05


class EngineDriver:
    """Acts, and leaves it to the probe to say what has come of that.

    The text of a UserError is shown without an API key, so it holds neither arguments nor output; its `__cause__` may.
    """

    def __init__(self, settings: NodePlan, client: HttpClient, monitor: EngineMonitor) -> None:
        """Take the node's settings with this engine as `engine`."""
        self.settings, self._client, self._monitor = settings, client, monitor
        self.process: EngineProcess | None = None
        self._start_command: subprocess.Popen[bytes] | None = None  # it may stay in the foreground, as `docker run` does
        self.fallback = DeepGemmFallback()  # the caller tells it whether a start has served or failed

    @property
    def may_run(self) -> bool:
        """False if the engine is a child process and there is none: whatever answers at its URL is something else."""
        return not self.settings.engine.is_launched or (self.process is not None and self.process.exit_status is None)

    def exit_error(self) -> UserError | None:
        """Describe the end of a child process that has ended by itself."""
        if self.process is None or self.process.exit_status is None:
            return None
        error = UserError(f"its process has ended with status {self.process.exit_status}; {self.process.log} says why")
        error.__cause__ = self.process.exit_error()
        return error

    async def start(self) -> None:
        """Launch, wake or start the engine. This need not return: cancel it when the engine serves."""
        engine = self.settings.engine
        if engine.is_launched and not self.may_run:
            await self._launch()
        elif engine.release == "sleep" and await self._monitor.is_sleeping():
            await self._post("/wake_up")
            self._monitor.was_asleep = False
        elif engine.start_command:
            self._end_start_command()
            self._start_command = _spawn(self.settings, "start_command", self.fallback.variables)
            self.fallback.record_start([*map(str, engine.start_command)], self.settings.engine_file(COMMAND_LOGS["start_command"]))
            try:
                await _wait(self.settings, "start_command", self._start_command)
            except UserError:
                self.fallback.record_failed_start()
                raise
        else:
            raise UserError(f"does not answer ({self._monitor.error}); start it, or set start_command")

    async def stop(self, *, has_served: bool, may_sleep: bool) -> None:
        """Release the engine.

        has_served   since its start; otherwise the start command may still be about to start it
        may_sleep    False if the engine is broken, or has to start with other settings
        """
        engine = self.settings.engine
        if engine.release == "sleep" and may_sleep and (has_served or not engine.can_restart):
            if not self._monitor.alive:  # the node itself may have been stalled
                await self._monitor.poll()
            is_only_way = self._monitor.is_silent and not (engine.is_launched or engine.stop_command)
            if (self._monitor.alive or is_only_way) and self.may_run:
                await self._post("/sleep?level=1&mode=wait")  # the default mode aborts the requests of other clients
                self._monitor.was_asleep = True
                return
            if self.may_run and await self._monitor.is_sleeping():
                return
        await self._end_process()
        if not has_served or not engine.stop_command:
            self._end_start_command()
        if engine.stop_command:
            command = _spawn(self.settings, "stop_command", self.fallback.variables)
            try:
                await _wait(self.settings, "stop_command", command)
            finally:
                _kill(command)

    async def close(self, *, has_served: bool) -> None:
        """End a child process. An engine that a command has started stays as it is, also if that command still runs."""
        if not has_served:
            self._end_start_command()
        await self._end_process()

    async def tidy(self) -> None:
        """Bound the logs, and reap a start command that has ended."""
        if self._start_command is not None:
            self._start_command.poll()
        for log in map(self.settings.engine_file, (LAUNCH_LOG, *COMMAND_LOGS.values())):
            if log_files.is_too_large(log):
                await asyncio.to_thread(log_files.trim, log)

    async def _launch(self) -> None:
        engine, monitor, log = self.settings.engine, self._monitor, self.settings.engine_file(LAUNCH_LOG)
        await self._end_process()
        try:
            process = EngineProcess(launch_args(engine), monitor.root, log, self.fallback.variables)
        except LaunchError as error:
            raise UserError("cannot be launched; the node's log says why") from error
        await monitor.poll()
        if monitor.serves:
            key = "launch_command" if engine.launch_command else "launch_model" if engine.launch_model else "kind"
            raise UserError(f"engine.url: an engine answers at {engine.url} already; stop it, or use it without engine.{key}")
        try:
            await process.start()
        except OSError as error:
            raise UserError(f"{log}: cannot be written: {error.strerror}; make room on its disk") from None
        self.process = process
        self.fallback.record_start(process.words, log)
        for waited_s in count(REPORT_S, REPORT_S):
            await asyncio.sleep(REPORT_S)
            LOG.info("%s: starting for %.0f s; %s", process.url, waited_s, process.tail(1))

    async def _end_process(self) -> None:
        """End the child process, or wait for the end of one that a killed node has left."""
        if self.process is not None:
            if self.process.exit_status is not None:
                self.fallback.record_end()
            await self.process.stop()
            self.process = None
        elif self.settings.engine.is_launched:
            await EngineProcess([], "", self.settings.engine_file(LAUNCH_LOG), {}).outlive_former()

    def _end_start_command(self) -> None:
        if self._start_command is not None:
            self.fallback.record_end()
            _kill(self._start_command)
            self._start_command = None

    async def _post(self, path: str) -> None:
        engine, url = self.settings.engine, self._monitor.root + path
        patience_s = max(engine.start_timeout_s, engine.stop_timeout_s)
        try:
            with await self._client.request(
                "POST", url, self._monitor.headers, guard=self._monitor.guard, first_byte_timeout_s=patience_s
            ) as reply:
                status, body = reply.status, await reply.body(ANSWER_BYTES)
        except OSError as error:
            raise UserError(f"{error}; check that the engine runs") from None
        if status != 200:
            raise sleep_error(url, status, body)


def sleep_error(url: str, status: int, body: bytes) -> UserError:
    """Explain the failure of a route of sleep mode. Only a missing route is due to vLLM's options."""
    if status in NO_ROUTE:
        return UserError(f"{url} answers {status}; {SLEEP_ADVICE}")
    advice = "check engine.api_key_file" if status in DENIED else "the engine's own log says more"
    return UserError(f"{url} answers {status}{stated_reason(body)}; {advice}")


async def scale(settings: NodePlan, replicas: int) -> None:
    """Run the scale_command of `settings.engine`, for at most its stop_timeout_s.

    errors   UserError, as in EngineDriver
    """
    engine, log = settings.engine, settings.engine_file(COMMAND_LOGS["scale_command"])
    if log_files.is_too_large(log):
        await asyncio.to_thread(log_files.trim, log)
    command = _spawn(settings, "scale_command", {}, replicas)
    try:
        async with asyncio.timeout(engine.stop_timeout_s):
            await _wait(settings, "scale_command", command)
    except TimeoutError:
        raise UserError(f"scale_command has not ended within stop_timeout_s = {engine.stop_timeout_s:g}; see {log}") from None
    except UserError as error:
        raise error from UserError(log_files.last_lines(log, 1))
    finally:
        _kill(command)


async def sleep_frees_nothing(client: HttpClient, root: str) -> bool:
    """Return whether vLLM on GPUs reports that it lacks --enable-sleep-mode. It then answers /sleep, but keeps its memory."""
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        async with asyncio.timeout(30.0):  # vLLM first lists its packages
            with await client.request("GET", f"{root}/server_info?config_format=json") as reply:
                config = orjson.loads(await reply.body(ANSWER_BYTES))["vllm_config"]
        model = config["model_config"]
        is_cpu = config.get("device_config", {}).get("device_type") == "cpu"  # that build refuses the flag
        return not (is_cpu or model["enable_sleep_mode"] or model.get("enable_cumem_allocator"))
    return False


def _spawn(settings: NodePlan, key: str, variables: Mapping[str, str], replicas: int | None = None) -> subprocess.Popen[bytes]:
    """Run a command, without a shell. Unlike a subprocess of asyncio, it can outlive the node."""
    args = [*map(str, getattr(settings.engine, key))]
    if replicas is not None:
        args = [arg.replace(REPLICAS_FIELD, str(replicas)) for arg in args]
    environment = {**environment_of(args), **variables}
    try:
        with log_files.open_log(settings.engine_file(COMMAND_LOGS[key])) as out:
            return subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=out, stderr=out, env=environment, start_new_session=True)
    except OSError as error:
        raise UserError(f"{key}: {error.filename}: {error.strerror}; name a program on the node's PATH") from None


async def _wait(settings: NodePlan, key: str, command: subprocess.Popen[bytes]) -> None:
    while command.poll() is None:
        await asyncio.sleep(_POLL_S)
    if command.returncode:
        log = settings.engine_file(COMMAND_LOGS[key])
        raise UserError(f"{key} ended with status {command.returncode}; its output is in {log}; try it as the node's user")


def _kill(command: subprocess.Popen[bytes]) -> None:
    """End a command that still runs, with its children. One that belongs to another user, as after sudo, is left."""
    if command.poll() is None:
        with suppress(ProcessLookupError, PermissionError, subprocess.TimeoutExpired):
            os.killpg(command.pid, signal.SIGKILL)
            command.wait(_POLL_S)
