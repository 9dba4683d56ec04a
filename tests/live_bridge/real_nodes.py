"""Real nodes for tests: each a process of its own, before an engine that a test scripts, all on real sockets."""

import asyncio
import json
import os
import sqlite3
import ssl
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Self

import yaml

from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import Headers, HttpError, Request
from live_bridge.ledger.chain import from_json
from live_bridge.node.command_client import CommandClient
from live_bridge.tools.cluster.local_cluster import NodeProcess, node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster

PATIENCE_S = 90.0
"""A limit for faults: however busy the machine is, nothing here takes that long."""
EVENTS: Headers = [(b"content-type", b"text/event-stream; charset=utf-8")]
JSON: Headers = [(b"content-type", b"application/json")]
ALWAYS, NEVER = "constant:4-4-4", "constant:4-0-4"
"""Policies: forward everything; keep everything. Both take all that is offered."""
Script = Callable[[Request, Response], Awaitable[None]]
PRICE = 1_000_000
"""At once: at most 5 ms on a quiet machine, and more beside other tests."""
REQUEST = {"model": "m", "prompt": [1] * 40, "max_tokens": 1000}
USAGE = {"prompt_tokens": 40, "completion_tokens": 5}


def whole(tokens: int = 3, text: str = " a") -> Script:
    """Answer in one piece."""

    async def script(request: Request, response: Response) -> None:
        choice = {"index": 0, "text": text * tokens, "finish_reason": "length"}
        body = {"id": "cmpl-1", "object": "text_completion", "choices": [choice], "usage": {"completion_tokens": tokens}}
        response.send(200, JSON, json.dumps(body).encode())

    return script


def stream(tokens: int = 3, *, hold: asyncio.Event | None = None, after: int = 0) -> Script:
    """Answer token by token; with `hold`, wait for it after so many tokens."""

    async def script(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        for k in range(tokens):
            if hold is not None and k == after:
                await hold.wait()
            await response.write(b'data: {"choices":[{"index":0,"text":" t%d"}]}\n\n' % k)
        await response.write(b"data: [DONE]\n\n")
        response.end()

    return script


def status(code: int, body: bytes = b'{"error":{"message":"as told"}}') -> Script:
    """Answer with a status."""

    async def script(request: Request, response: Response) -> None:
        response.send(code, JSON, body)

    return script


async def hang_up(request: Request, response: Response) -> None:
    """Close the connection without a byte."""
    response.abort()


async def silent(request: Request, response: Response) -> None:
    """Never answer."""
    await asyncio.Event().wait()


def broken_off(tokens: int, within: bytes = b"") -> Script:
    """Stream so many tokens, and perhaps a piece of one more, then fail when all of it is on its way."""

    async def script(request: Request, response: Response) -> None:
        response.start(200, EVENTS)
        for k in range(tokens):
            await response.write(b'data: {"choices":[{"index":0,"text":" t%d"}]}\n\n' % k)
        if within:
            await response.write(within)
        await asyncio.sleep(0.05)
        response.abort()

    return script


class Engine:
    """An OpenAI-compatible server with vLLM's metrics, which does as `script` says.

    asked   requests for answers, in order of arrival
    left    how many of them were abandoned by their client
    """

    def __init__(self, script: Script | None = None, model: str = "stub", context_tokens: int = 4096) -> None:
        self.script = script or whole()
        self.model, self.context_tokens = model, context_tokens
        self.asked: list[Request] = []
        self.left = 0
        self.running = 0
        self.url = ""
        [self.port] = reserve_ports(1)
        self.metrics = lambda: (
            f"vllm:num_requests_running {self.running}\nvllm:num_requests_waiting 0\nvllm:kv_cache_usage_perc 0.0\n"
        )
        self.metrics_status = 200  # 0: no answer
        self._news = asyncio.Condition()

    async def __aenter__(self) -> Self:
        await self.begin()
        return self

    async def __aexit__(self, *error: object) -> None:
        self.end()

    async def begin(self, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        """Listen (again)."""
        self._server = HttpServer(self._handle)
        self.port = await self._server.listen(host, self.port, tls)
        self.url = f"http://{host}:{self.port}"

    def end(self) -> None:
        """Be gone at once, with all that was under way."""
        self._server.close()

    async def _handle(self, request: Request, response: Response) -> None:
        if request.path == "/metrics":
            if not self.metrics_status:
                await silent(request, response)
            response.send(self.metrics_status, [], self.metrics().encode())
        elif request.path == "/v1/models":
            model = {"id": self.model, "object": "model", "created": 1, "owned_by": "vllm", "max_model_len": self.context_tokens}
            response.send(200, JSON, json.dumps({"object": "list", "data": [model]}).encode())
        elif request.path == "/health":
            response.send(200, [], b"")
        else:
            await self._answer(request, response)

    async def _answer(self, request: Request, response: Response) -> None:
        self.asked.append(request)
        self.running += 1
        await self._tell()
        try:
            await self.script(request, response)
        except asyncio.CancelledError:
            self.left += 1
            raise
        finally:
            self.running -= 1
            asyncio.get_running_loop().create_task(self._tell())

    @property
    def executions(self) -> int:
        """The number of requests in `asked` that are no canaries of the node."""
        return sum(b'"Hi"' not in request.body and b"Say OK." not in request.body for request in self.asked)

    async def _tell(self) -> None:
        async with self._news:
            self._news.notify_all()

    async def until(self, true: Callable[[], bool]) -> None:
        """Wait until something is true of this engine."""
        async with asyncio.timeout(PATIENCE_S), self._news:
            await self._news.wait_for(true)


class RunningNodes:
    """Running nodes: their URLs, their folders, and the cluster that holds their processes."""

    def __init__(self, members: list[NodeProcess], data_dirs: list[Path], cluster: ForkedCluster, client: HttpClient) -> None:
        self.members, self.data_dirs, self.cluster, self.client = members, data_dirs, cluster, client
        self.urls = [member.url for member in members]

    async def ask(
        self, at: int = 0, *, headers: Headers | None = None, path: str = "/v1/completions", **body: Any
    ) -> tuple[int, Any, Headers]:
        """Ask node `at` and read all of its answer: status, parsed JSON or raw bytes, headers."""
        content = {"prompt": "hello there", "max_tokens": 8} | body
        reply = await self.client.request(
            "POST", self.urls[at] + path, headers, json.dumps(content).encode(), first_byte_timeout_s=PATIENCE_S
        )
        with reply:
            raw = await reply.body(1 << 24)
        kind = reply.header(b"content-type") or b""
        return reply.status, json.loads(raw) if kind.startswith(b"application/json") else raw, reply.headers

    async def get(self, path: str, at: int = 0) -> Any:
        """Read a page of node `at`: parsed JSON, or text."""
        with await self.client.request("GET", self.urls[at] + path, first_byte_timeout_s=PATIENCE_S) as reply:
            raw = await reply.body(1 << 24)
            kind = reply.header(b"content-type") or b""
        return json.loads(raw) if kind.startswith(b"application/json") else raw.decode()

    async def metric(self, name: str, at: int = 0) -> float:
        """Read one metric by its name and labels, as it is written: name{a="b"}."""
        for line in (await self.get("/metrics", at)).splitlines():
            if line.rpartition(" ")[0] == name:
                return float(line.rpartition(" ")[2])
        raise AssertionError(f"no metric {name}")

    async def until(self, true: Callable[[], Awaitable[bool]], patience_s: float = PATIENCE_S) -> None:
        """Ask again and again until something is true of the nodes: they have no way to tell a test."""
        pause_s = 0.02
        async with asyncio.timeout(patience_s):
            while not await self._is(true):
                await asyncio.sleep(pause_s)
                pause_s = min(1.3 * pause_s, 0.1)

    async def _is(self, true: Callable[[], Awaitable[bool]]) -> bool:
        try:
            return await true()
        except HttpError:
            return False

    async def tell(self, at: int, word: int) -> int:
        """Send node `at` a signal that ends it, and wait; returns its exit status."""
        name = self.members[at].name
        os.kill(self.cluster.pids()[name], word)
        return await self.cluster.gone(name)

    async def revive(self, at: int) -> None:
        """Start node `at` again, at the same address and with the same data folder, and wait until it is ready."""
        await self.cluster.start([self.members[at]])

    async def know_each_other(self) -> None:
        """Wait until every node believes all others alive and rich enough to be drawn."""

        async def all_known() -> bool:
            states = [await self.get("/status", k) for k in range(len(self.urls))]
            drawn = [[peer for peer in state["alive"] if state["stakes"][peer] > 0] for state in states]
            return all(len(peers) == len(self.urls) - 1 and state["actions"] for peers, state in zip(drawn, states, strict=True))

        await self.until(all_known)


def calm(**terms: Any) -> dict[str, Any]:
    """Settings that keep a busy machine from being taken for a dead peer or engine: work goes where the policies say.

    terms   changes of the market's terms, besides
    """
    return {"terms": {"offer_timeout_s": 15, "quote_timeout_s": 15} | terms, "engine": {"metrics_max_age_s": 30.0}}


def steady(**terms: Any) -> dict[str, Any]:
    """As `calm`, and silence suspects nobody: only a peer that has failed is passed over, until it is heard of again."""
    return calm(suspect_rounds=100, **{"gossip_s": 0.15} | terms)


def market_file(folder: Path, **changes: Any) -> Path:
    """Write terms that differ from market=paper in some values."""
    path = folder / "market.yaml"
    path.write_text(yaml.safe_dump({"defaults": ["paper"], **changes}), encoding="utf-8")
    return path


@asynccontextmanager
async def running_nodes(
    folder: Path,
    engines: Sequence[Engine],
    terms: dict[str, Any] | None = None,
    profile: str | None = None,
    environment: dict[str, str] | None = None,
    **settings: Any,
) -> AsyncIterator[RunningNodes]:
    """Start one node before each engine; the first founds the network and the others join it.

    terms         changes of the market's terms; duels are off unless they say otherwise
    profile       of all engines
    environment   additional environment variables of all nodes
    settings      of all nodes, as in conf/live/node.yaml; `policy` may be a list, one for each; `last` changes those of the last
                  node, and `program` is the module that it is started with, such as tests.live_bridge.cheating_node, or a command
    """
    last, program = settings.pop("last", {}), settings.pop("program", "live_bridge")
    command = program if isinstance(program, tuple) else (sys.executable, "-m", program)
    policies = settings.pop("policy", "constant:4-0-4")
    policies = policies if isinstance(policies, list) else [policies] * len(engines)
    market = market_file(folder, **({"duel_rate": 0, "gossip_s": 0.3} | (terms or {})))
    ports = reserve_ports(len(engines))
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    data_dirs = [folder / f"n{k}" / "data" for k in range(len(engines))]
    client = CommandClient(dict(zip(urls, data_dirs, strict=True)))
    if len(engines) > 1 and "keys_file" in settings.get("api", {}):  # such a node takes peers only if asked to
        settings["peers"] = {"allowed_networks": ["127.0.0.0/8"]} | settings.get("peers", {})
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        stack.push_async_callback(client.close)
        members = []
        for k, engine in enumerate(engines):
            real = {"kind": "vllm", "url": engine.url, "metrics_interval_s": 0.2, "metrics_max_age_s": 2.0}
            values = settings | {
                "market": str(market),
                "policy": policies[k],
                "engine": real | ({"profile": profile} if profile else {}) | settings.get("engine", {}),
                "tick_s": 0.2,
                "decision_interval_s": 0.5,
            }
            values |= {"join": urls[:1]} if k else {}
            values |= last if k == len(engines) - 1 else {}
            member = node(f"n{k}", folder / f"n{k}", ports[k], values, environment)
            if k == len(engines) - 1:
                member = member._replace(words=(*command, *member.words[3:]))
            members.append(member)
        await cluster.start(members[:1])
        await cluster.start(members[1:])
        found = RunningNodes(members, data_dirs, cluster, client)
        if len(engines) > 1:
            await found.know_each_other()
        yield found


@asynccontextmanager
async def origin_and_executor(folder: Path, **settings: Any) -> AsyncIterator[tuple[Engine, Engine, RunningNodes]]:
    """Start a node that offers all its requests, and one that takes them; yields their engines and the nodes."""
    settings["policy"] = [ALWAYS, NEVER]
    async with Engine() as mine, Engine() as theirs, running_nodes(folder, [mine, theirs], **settings) as nodes:
        yield mine, theirs, nodes


def asking(nodes: RunningNodes, at: int, client: HttpClient | None = None) -> asyncio.Task[Any]:
    """Begin to ask node `at` for a stream."""
    body = json.dumps({"prompt": "hello", "stream": True, "max_tokens": 8}).encode()
    url = nodes.urls[at] + "/v1/completions"
    return asyncio.create_task((client or nodes.client).request("POST", url, [], body))


async def queued(nodes: RunningNodes, at: int, count: int) -> bool:
    """Whether so many requests wait at node `at`."""
    return bool((await nodes.get("/status", at))["totals"]["queued"] == count)


async def entries(nodes: RunningNodes) -> list[tuple[Any, dict[str, Any]]]:
    """The ledger's journal: entries, and the transaction of each."""
    found: list[Any] = []
    while page := (await nodes.get(f"/ledger/v1/entries?from={len(found)}"))["entries"]:
        found += [from_json(each) for each in page]
    return [(entry, json.loads(entry.body)) for entry in found]


async def owned(nodes: RunningNodes) -> dict[str, int]:
    """What each account owns, by the ledger (micro-credits), wherever in it."""
    accounts = (await nodes.get("/ledger/v1/accounts"))["accounts"]
    return {owner: sum(held) for owner, held in accounts.items()}


async def ids(nodes: RunningNodes) -> list[str]:
    return [(await nodes.get("/status", at))["id"] for at in range(len(nodes.urls))]


async def at_rest(nodes: RunningNodes) -> bool:
    states = [await nodes.get("/status", at) for at in range(len(nodes.urls))]
    return all(state["totals"]["in_flight"] == state["balances"]["escrow"] == 0 for state in states)


def holds(data_dir: Path) -> list[tuple[int, int, int, int]]:
    """What a founder's ledger has set aside: (micro-credits held, paid, tokens, state), once its node has stopped."""
    with sqlite3.connect(data_dir / "ledger.sqlite") as file:
        rows = file.execute("SELECT held_micro, paid_micro, tokens, state FROM holds").fetchall()
    file.close()
    return rows


def answers(**usage):
    return status(200, json.dumps({"choices": [{"text": " abc" * 5}], "usage": USAGE | usage}).encode())


async def settled(nodes):
    async def holds_nothing():
        return not any(row[3] for row in (await nodes.get("/ledger/v1/accounts"))["accounts"].values())

    await nodes.until(holds_nothing)
    return await owned(nodes)
