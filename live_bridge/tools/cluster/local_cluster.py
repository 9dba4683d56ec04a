"""Runs nodes as processes, and reads their status.

Each node is started from a config file in a process group of its own, awaited until it is ready, and always ended.
"""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple, Self

import numpy as np
import orjson
import yaml
from numpy.typing import NDArray

from live_bridge.engine.states import describe_state
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.private_files import write_private
from live_bridge.tools.cluster.process_guard import signal_group
from wwwserve.market.action import ACTION_NVEC, OPEN_ACTION_NAMES
from wwwserve.market.market_config import MICRO

LOOK_S = 0.05
"""Time on the wall between two checks for readiness."""
TAIL_LINES = 15
ONE_THREAD = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1", "MKL_NUM_THREADS": "1"}
"""Limits numerical libraries to one thread: a node's arrays are small, and more threads would slow down the other nodes."""

STATE_BYTES = 1 << 20
BALANCES = ("credit", "stake", "escrow", "unbonding")
RULES = "paper"
"""Key of decisions by the paper's rules, which choose no levels."""


class ClusterError(UserError):
    """A node did not start or has ended; the text contains its last lines of output."""


class NodeProcess(NamedTuple):
    """One process of a cluster."""

    name: str
    words: tuple[str, ...]  # its command
    url: str  # URL whose /ready returns 200 once the process is ready
    log: Path  # file for its output
    environment: dict[str, str]  # additional environment variables


class LocalCluster:
    """A context manager for processes: all have ended when it exits, also after an error, Ctrl-C, or the death of this process.

    client    HTTP client for the readiness checks
    ready_s   startup timeout in wall-clock s
    stop_s    wall-clock s between SIGTERM and SIGKILL
    """

    def __init__(self, client: HttpClient, *, ready_s: float, stop_s: float) -> None:
        self._client, self._ready_s, self._stop_s = client, ready_s, stop_s
        self._running: dict[str, tuple[NodeProcess, asyncio.subprocess.Process]] = {}
        self._keeper: subprocess.Popen[str] | None = None

    async def __aenter__(self) -> Self:
        words = [sys.executable, "-m", "live_bridge.tools.cluster.process_guard", str(self._stop_s)]
        self._keeper = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True, text=True)
        return self

    async def __aexit__(self, *error: object) -> None:
        try:
            await self.stop()
        finally:
            self._kill()
            if self._keeper is not None and self._keeper.stdin is not None:
                self._keeper.stdin.close()
                self._keeper.wait()

    async def start(self, members: Sequence[NodeProcess]) -> None:
        """Start processes concurrently and wait until all of them are ready.

        errors   ClusterError when one ends or is not ready in time
        """
        for member in members:
            await self._spawn(member)
        await self._until_all_ready(members)

    async def start_network(self, members: Sequence[NodeProcess]) -> None:
        """Start nodes, of which the first creates the network. The others begin once it listens, so all engines start together."""
        await self._spawn(members[0])
        await self._until_ready(members[0], listens=True)
        for member in members[1:]:
            await self._spawn(member)
        await self._until_all_ready(members)

    async def _until_all_ready(self, members: Sequence[NodeProcess]) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for member in members:
                    group.create_task(self._until_ready(member))
        except BaseExceptionGroup as several:
            raise several.exceptions[0] from None

    async def _spawn(self, member: NodeProcess) -> None:
        if member.name in self._running:
            raise ValueError(f"{member.name}: is running already; give each process a unique name")
        member.log.parent.mkdir(parents=True, exist_ok=True)
        process = await self._execute(member)
        self._running[member.name] = (member, process)
        self._tell_keeper(process.pid)

    async def _execute(self, member: NodeProcess) -> asyncio.subprocess.Process:
        with member.log.open("ab") as log:
            return await asyncio.create_subprocess_exec(
                *member.words,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, **ONE_THREAD, **member.environment},
            )

    def _tell_keeper(self, group: int) -> None:
        if self._keeper is not None and self._keeper.stdin is not None:
            with suppress(BrokenPipeError):  # the guard process was killed
                self._keeper.stdin.write(f"{group}\n")
                self._keeper.stdin.flush()

    async def _until_ready(self, member: NodeProcess, *, listens: bool = False) -> None:
        """Wait until a process is ready, or with `listens` until it answers at all."""
        process = self._running[member.name][1]
        ended = asyncio.create_task(process.wait())
        try:
            async with asyncio.timeout(self._ready_s):
                while not await self._is_ready(member, listens=listens):
                    await asyncio.wait({ended}, timeout=LOOK_S)
                    if ended.done():
                        raise ClusterError(
                            f"{member.name}: has ended with status {process.returncode} before it was ready\n{tail(member)}"
                        )
        except TimeoutError:
            raise ClusterError(f"{member.name}: is not ready at {member.url} after {self._ready_s:g} s\n{tail(member)}") from None
        finally:
            ended.cancel()

    async def _is_ready(self, member: NodeProcess, *, listens: bool) -> bool:
        try:
            with await self._client.request(
                "GET", f"{member.url}/ready", connect_timeout_s=1.0, first_byte_timeout_s=self._ready_s
            ) as reply:
                return listens or reply.status == 200
        except HttpError:  # the process does not listen yet
            return False

    async def until_acquainted(self, urls: Sequence[str]) -> None:
        """Wait until all nodes have read each other's accounts: until then they refuse quotes to a newcomer.

        errors   ClusterError when they have not in time
        """
        funded = {state.id for state in await states_of(self._client, urls) if any(state.balances.values())}
        try:
            async with asyncio.timeout(self._ready_s):
                for url in urls:
                    while not await _ask(self._client, f"{url}/status", lambda status: funded <= set(status["funded"])):
                        await asyncio.sleep(LOOK_S)
        except TimeoutError:
            raise ClusterError(f"{url}: has not read the accounts of all nodes after {self._ready_s:g} s") from None

    async def until_serving(self, urls: Sequence[str]) -> None:
        """Wait until the engines of all nodes serve: a node is ready before an engine that it starts by a command.

        errors   ClusterError when they do not in time
        """
        try:
            async with asyncio.timeout(self._ready_s):
                for url in urls:
                    while (await state_of(self._client, url)).engine_state != "serving":
                        await asyncio.sleep(LOOK_S)
        except TimeoutError:
            raise ClusterError(f"{url}: its engine does not serve after {self._ready_s:g} s; its /status says why") from None

    def ended(self) -> list[tuple[NodeProcess, int]]:
        """Return processes that have ended unexpectedly, with their exit status (negative = signal)."""
        return [(member, process.returncode) for member, process in self._running.values() if process.returncode is not None]

    async def gone(self, name: str) -> int:
        """Wait until a process has ended; return its exit status (negative = signal). Its name can then be started again."""
        _, process = self._running[name]
        status = await process.wait()
        del self._running[name]
        self._tell_keeper(-process.pid)
        return status

    def pids(self) -> dict[str, int]:
        """Return process ids by name; each is also the id of its process group."""
        return {name: process.pid for name, (_, process) in self._running.items()}

    async def stop(self) -> None:
        """Stop all processes; the first one last, since the others settle in its ledger."""
        names = list(self._running)
        await asyncio.gather(*(self._stop_one(name) for name in names[1:]))
        await asyncio.gather(*(self._stop_one(name) for name in names[:1]))

    async def _stop_one(self, name: str) -> None:
        process = self._running[name][1]
        if process.returncode is None:
            signal_group(process.pid, signal.SIGTERM)
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), self._stop_s)
        signal_group(process.pid, signal.SIGKILL)  # also ends its child processes
        await self.gone(name)

    def _kill(self) -> None:
        """Kill the remaining processes without waiting, after a second Ctrl-C."""
        for _, process in self._running.values():
            signal_group(process.pid, signal.SIGKILL)
            self._tell_keeper(-process.pid)


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Make a temporary folder for nodes. It stays after a ClusterError, whose text names logs in it."""
    folder = Path(tempfile.mkdtemp(prefix="live_bridge_"))
    is_kept = False
    try:
        yield folder
    except ClusterError as error:
        is_kept = True
        raise ClusterError(f"{error}\nthe logs are kept in {folder}") from None
    finally:
        if not is_kept:
            shutil.rmtree(folder, ignore_errors=True)


def tail(member: NodeProcess) -> str:
    """Return the last lines of a process's output."""
    lines = member.log.read_text(encoding="utf-8", errors="replace").splitlines()[-TAIL_LINES:]
    return "\n".join(f"  {line}" for line in lines) or f"  (nothing in {member.log})"


def reserve_ports(count: int) -> list[int]:
    """Reserve ports of 127.0.0.1 for servers that this process starts, until it ends.

    A socket without a listener stays bound to each. Linux then gives the port to nobody who asks for any free one, nor to an
    outgoing connection, but a server that sets SO_REUSEADDR, as servers do, can listen on it, also again after a crash. Other
    systems would refuse the server, so there the ports are only free at the time of the call.
    """
    sockets = [socket.socket() for _ in range(count)]
    for one in sockets:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        one.bind(("127.0.0.1", 0))
    ports = [int(one.getsockname()[1]) for one in sockets]
    for one in sockets:
        if sys.platform == "linux":
            one.detach()  # stays open
        else:
            one.close()
    return ports


def node(name: str, folder: Path, port: int, settings: dict[str, Any], environment: dict[str, str] | None = None) -> NodeProcess:
    """Write the config file of a node and return how to start it.

    folder       receives config.yaml, output.log, and the node's data folder
    settings     keys that differ from conf/live/node.yaml, besides name, data_dir and listen
    environment  additional environment variables
    """
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / "config.yaml"
    listen = {"name": name, "data_dir": str(folder / "data"), "listen": f"127.0.0.1:{port}"}
    write_private(file, yaml.safe_dump(listen | settings, sort_keys=False))  # a launch command may hold a token
    words = (sys.executable, "-m", "live_bridge", "serve", "--config", str(file))
    return NodeProcess(name, words, f"http://127.0.0.1:{port}", folder / "output.log", environment or {})


def on_signals(first: Callable[[], object], second: Callable[[], object]) -> None:
    """Call `first` on Ctrl-C, SIGTERM or a hang-up, and `second` when they are repeated; for the running event loop."""
    loop, calls = asyncio.get_running_loop(), iter((first,))

    def call() -> None:
        next(calls, second)()

    for word in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(word, call)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as under nohup
        loop.add_signal_handler(signal.SIGHUP, call)


class NodeState(NamedTuple):
    """The status of one node at one time."""

    id: str
    name: str
    balances: dict[str, float]  # credits: BALANCES
    counters: dict[str, int]
    totals: dict[str, int]  # requests since the start of the node
    actions: dict[str, int]  # decisions by their levels, such as 3-2-2, or RULES
    engine_state: str = "serving"  # of its first engine, unless another one is starting
    starts: int = 0  # of all engines
    dollars: float = 0.0  # spent on engines since the start of the node
    always_on_dollars: float = 0.0
    engine_states: tuple[str, ...] = ("serving",)  # of all engines, as the operator reads them

    def levels(self, before: Mapping[str, int], prices: int = 0) -> NDArray[np.int64]:
        """Return decisions by head and level since `before`, without those by the paper's rules."""
        heads = len(OPEN_ACTION_NAMES if "sales" in self.counters else ACTION_NVEC)
        found = np.zeros((heads, max(*ACTION_NVEC, prices)), np.int64)
        for action, count in self.actions.items():
            if action != RULES:
                for head, level in enumerate(action.split("-")):
                    found[head, int(level)] += count - before.get(action, 0)
        return found

    def ruled(self, before: Mapping[str, int]) -> int:
        """Return the number of decisions by the paper's rules since `before`."""
        return self.actions.get(RULES, 0) - before.get(RULES, 0)

    def plus(self, earlier: NodeState) -> NodeState:
        """Add the counts of the node's earlier process."""
        sums = {name: getattr(self, name) + getattr(earlier, name) for name in ("starts", "dollars", "always_on_dollars")}
        for name in ("counters", "totals", "actions"):
            now, then = getattr(self, name), getattr(earlier, name)
            sums[name] = {key: now.get(key, 0) + then.get(key, 0) for key in now | then}
        return self._replace(**sums)


async def state_of(client: HttpClient, url: str) -> NodeState:
    """Read the status of one node.

    errors   HttpError when it does not answer; UserError for an invalid response
    """
    return await _ask(client, f"{url}/status", _state)


def _state(content: dict[str, Any]) -> NodeState:
    balances = {name: float(content["balances"][name]) for name in BALANCES}
    rest = {name: dict(content[name]) for name in ("counters", "totals", "actions")}
    if (trade := content.get("trade")) and trade["payment"]:
        rest["counters"] |= {"sales": trade["sales"], "revenue_micro": round(trade["earned"] * MICRO)}
    rest["counters"] |= {f"quote.{kind}": count for kind, count in content.get("quote", {}).get("requests", {}).items() if count}
    state = NodeState(content["id"], content["name"], balances, rest["counters"], rest["totals"], rest["actions"])
    if not content.get("engines"):
        return state
    engine, cost = content["engines"][0], content["cost"]
    for kind in ("starts_by", "releases_by"):
        state.counters.update({f"{kind}.{decider}": count for decider, count in engine.get(kind, {}).items()})
    if learned_s := content.get("learned_reserve_s"):
        state.counters["learned_reserve_s"] = round(learned_s)
    return state._replace(
        engine_state="starting" if any(one["state"] == "starting" for one in content["engines"]) else engine["state"],
        starts=sum(one["starts"] for one in content["engines"]),
        dollars=cost["spent"],
        always_on_dollars=cost["always_on"],
        engine_states=tuple(map(describe_state, content["engines"])),
    )


async def _ask[T](client: HttpClient, where: str, read: Callable[[dict[str, Any]], T]) -> T:
    with await client.request("GET", where, first_byte_timeout_s=10.0) as reply:
        body = await reply.body(STATE_BYTES)
        if reply.status != 200:
            raise UserError(f"{where}: status must be 200, got {reply.status}; is this a node of live_bridge?")
    try:
        return read(orjson.loads(body))
    except (orjson.JSONDecodeError, KeyError, TypeError) as error:
        raise UserError(f"{where}: has no {error}; is this a node of this version?") from None


async def wealth_of(client: HttpClient, url: str) -> dict[str, float]:
    """Read the balances of all accounts from the network's ledger, in credits. Unlike the nodes' statuses they are consistent.

    url      URL of the node that keeps the ledger
    errors   HttpError when it does not answer; UserError for an invalid response
    """
    found = await _ask(
        client, f"{url}/ledger/v1/accounts", lambda content: {name: sum(map(int, row)) for name, row in content["accounts"].items()}
    )
    return {name: micro / MICRO for name, micro in found.items()}


async def states_of(client: HttpClient, urls: Sequence[str]) -> list[NodeState]:
    """Read the status of several nodes concurrently; errors as in `state_of`."""
    return list(await asyncio.gather(*(state_of(client, url) for url in urls)))
