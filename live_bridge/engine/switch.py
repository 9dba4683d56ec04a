"""Starts and stops one engine in the way that its operator has configured: as a child process, by commands, or by sleep mode."""

import asyncio
import signal
from pathlib import Path

from live_bridge import factory
from live_bridge.config import NodeSettings
from live_bridge.encoding import parse_json_or_none
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.process import LOOK_S, EngineProcess
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.tools.process_guard import signal_group

COMMAND_LOGS = {key: f"engine_{key}.log" for key in ("start_command", "stop_command")}
"""Two files, since a stop follows each failed start."""
_LOG_BYTES = 1 << 20
"""Up to this size a log is continued, so that it still says why a command failed while the next try runs."""
SLEEP_ADVICE = "start vLLM with VLLM_SERVER_DEV_MODE=1 and --enable-sleep-mode"


class EngineSwitch:
    """`start` and `stop` return once the engine is in that state, whichever it was in, or raise UserError with cause and fix.

    Its text is shown without an API key, so it holds neither arguments nor output, which may hold secrets; its `__cause__` may.
    """

    def __init__(self, settings: NodeSettings, client: HttpClient, monitor: EngineMonitor) -> None:
        """Take the node's settings with this engine as `engine`."""
        self._node_settings, self._settings, self._client, self._monitor = settings, settings.engine, client, monitor
        self._sleeps = settings.engine.release == "sleep"
        self.process: EngineProcess | None = None

    @property
    def has_exited(self) -> bool:
        """Whether a process that the node has launched has ended by itself."""
        return self.process is not None and self.process.exit_status is not None

    async def is_on(self) -> bool:
        await self._monitor.poll()
        return self._monitor.alive and not (self._sleeps and await self._is_sleeping())

    async def start(self) -> None:
        settings = self._settings
        if self.has_exited:
            await self.close()
        if settings.is_launched and self.process is None:
            try:
                self.process = await factory.launched(self._node_settings, self._client, Path(self._node_settings.data_dir))
            except UserError as error:
                log = self._node_settings.engine_file("engine.log")
                raise UserError(f"has not come up; {log} or the node's log says why") from error
        try:
            async with asyncio.timeout(settings.start_timeout_s):
                if self._sleeps and await self._is_sleeping():
                    await self._post("/wake_up")
                elif not settings.is_launched and not await self.is_on():
                    if not settings.start_command:
                        raise UserError(f"does not answer ({self._monitor.error}); start it, or set start_command")
                    await self._run("start_command")
                while not await self.is_on():
                    await asyncio.sleep(LOOK_S)
        except TimeoutError:
            advice = f"check {'start_command and ' if settings.start_command else ''}url, or raise start_timeout_s"
            raise UserError(f"does not answer {settings.start_timeout_s:g} s after its start began; {advice}") from None

    async def stop(self, *, is_broken: bool = False) -> None:
        """Release the engine. One that `is_broken` cannot sleep, and need not prove that it has stopped answering."""
        settings = self._settings
        if self.process is not None and (is_broken or not self._sleeps):
            await self.close()
        try:
            async with asyncio.timeout(settings.stop_timeout_s):
                if self._sleeps and not is_broken:
                    if await self.is_on():
                        await self._post("/sleep?level=1&mode=wait")  # the default mode aborts the requests of other clients
                elif settings.stop_command:
                    await self._run("stop_command")
                while not is_broken and await self.is_on():
                    await asyncio.sleep(LOOK_S)
        except TimeoutError:
            advice = f"check {'stop_command' if settings.stop_command else 'the engine'}, or raise stop_timeout_s"
            raise UserError(f"has not stopped within {settings.stop_timeout_s:g} s; {advice}") from None

    async def close(self) -> None:
        """End a process that the node has launched."""
        if self.process is not None:
            await self.process.stop()
            self.process = None

    async def _run(self, key: str) -> None:
        """Run a command, without a shell. Its output goes to a file: a daemon that it starts would keep a pipe open."""
        args, log = [*map(str, getattr(self._settings, key))], self._node_settings.engine_file(COMMAND_LOGS[key])
        try:
            with log.open("ab" if log.exists() and log.stat().st_size < _LOG_BYTES else "wb") as out:
                process = await asyncio.create_subprocess_exec(
                    *args, stdin=asyncio.subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True
                )
        except OSError as error:
            raise UserError(f"{key}: {args[0]} cannot be run: {error.strerror}; name a program on the node's PATH") from None
        try:
            status = await process.wait()
        except asyncio.CancelledError:
            signal_group(process.pid, signal.SIGKILL)
            await process.wait()
            raise
        if status:
            raise UserError(f"{key} ended with status {status}; its output is in {log}; try it as the node's user")

    async def _is_sleeping(self) -> bool:
        try:
            _, body = await self._monitor.ask(f"{self._monitor.root}/is_sleeping")
        except OSError:
            return False
        return bool(parse_json_or_none(body) == {"is_sleeping": True})

    async def _post(self, path: str) -> None:
        url, patience_s = self._monitor.root + path, max(self._settings.start_timeout_s, self._settings.stop_timeout_s)
        try:
            with await self._client.request("POST", url, self._monitor.headers, first_byte_timeout_s=patience_s) as reply:
                status = reply.status
        except OSError as error:
            raise UserError(f"{error}; check that the engine runs") from None
        if status != 200:
            raise UserError(f"{url} answers {status}; {SLEEP_ADVICE}")
