"""An invite-only network of three node processes with direct links, and the requests of its buyer."""

import asyncio
import os
import secrets
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from benchmarks.measure import ROOT
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON, HttpError
from live_bridge.ledger.client import read_json
from live_bridge.node import control
from live_bridge.tools.cluster.local_cluster import ClusterError, LocalCluster, NodeProcess, node, reserve_ports
from wwwserve.market.market_config import MICRO

MARKETS = ("open", "wwwserve")
PATIENCE_S = 400.0
TOKENS = 12
"""Under a second of work: in market=wwwserve, a seller's default policy at times accepts only one request at once."""
LINE = 50_000
"""Credits, as in market=open. The default line of market=wwwserve would run out."""


@dataclass
class Answer:
    first_byte_s: float = 0.0
    latency_s: float = 0.0
    is_bought: bool = False
    error: str = ""


@dataclass
class Network:
    client: HttpClient
    cluster: LocalCluster
    folder: Path
    model: str  # that the buyer's users ask for
    nodes: dict[str, NodeProcess] = field(default_factory=dict)
    seller_id: str = ""

    async def get(self, name: str, path: str = "/status") -> Any:
        return await read_json(self.client, "GET", self.nodes[name].url + path, b"")

    async def command(self, name: str, *args: object) -> str:
        return await control.command(self.folder / name / "data", *args)

    def send_signal(self, name: str, number: int) -> None:
        os.kill(self.cluster.pids()[name], number)

    async def stop(self, name: str, number: int = signal.SIGKILL) -> None:
        self.send_signal(name, number)
        await self.cluster.gone(name)

    async def start(self, *names: str) -> None:
        await self.cluster.start([self.nodes[name] for name in names])

    async def until(self, name: str, what: str, condition: Callable[[Any], object], path: str = "/status") -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while not condition(await self.get(name, path)):
                    await asyncio.sleep(0.5)
                return
        raise ClusterError(f"{self.folder / name}: has not {what} within {PATIENCE_S:g} s")

    async def until_ready(self) -> None:
        """Wait until the seller's engine serves, and the buyer lists its model."""
        await self.until("seller", "started its engine", lambda status: status["engines"][0]["state"] == "serving")
        await self.until("buyer", "met the seller", lambda status: self.seller_id in status["alive"])
        await self.until("buyer", "listed the model", lambda page: self.model in [one["id"] for one in page["data"]], "/v1/models")

    async def until_buyer_released(self) -> None:
        await self.until("buyer", "released its engine", lambda status: status["engines"][0]["state"] == "released")

    async def ask(self, **fields: object) -> Answer:
        """Send the buyer a chat; `fields` override those of its body."""
        messages = [{"role": "user", "content": secrets.token_hex(8)}]
        body = {"model": self.model, "messages": messages, "max_tokens": TOKENS, "ignore_eos": True, "stream": True} | fields
        url = f"{self.nodes['buyer'].url}/v1/chat/completions"
        answer = Answer()
        content = b""
        sent_s = time.monotonic()
        try:
            async with asyncio.timeout(60.0):
                with await self.client.request("POST", url, JSON, orjson.dumps(body)) as reply:
                    async for piece in reply:
                        answer.first_byte_s = answer.first_byte_s or time.monotonic() - sent_s
                        content += piece
        except (HttpError, TimeoutError) as error:
            answer.error = repr(error)
        else:
            if reply.status != 200 or b'"error"' in content or (body["stream"] and b"[DONE]" not in content):
                answer.error = f"{reply.status}: {content[-300:].decode(errors='replace')}"
            answer.is_bought = not answer.error and reply.header(b"x-served-by") == self.seller_id.encode()
        answer.latency_s = time.monotonic() - sent_s
        return answer

    async def load(self, rate: float, during: Awaitable[object], **fields: object) -> list[Answer]:
        """Send `rate` requests a second until `during` ends, and wait for their answers."""
        period = asyncio.ensure_future(during)
        start_s = time.monotonic()
        requests: list[asyncio.Task[Answer]] = []
        while not period.done():
            while len(requests) <= rate * (time.monotonic() - start_s):
                requests.append(asyncio.create_task(self.ask(**fields)))
            await asyncio.wait([period], timeout=start_s + len(requests) / rate - time.monotonic())
        period.result()
        return await asyncio.gather(*requests)


@asynccontextmanager
async def running_network(
    folder: Path, model: str, members: dict[str, dict[str, Any]], source: Path = ROOT
) -> AsyncIterator[Network]:
    """Run the code in `source`. `members` are the settings of `keeper`, `seller` and `buyer`, in this order."""
    async with HttpClient() as client, LocalCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster:
        network = Network(client, cluster, folder, model)
        for name, settings in members.items():
            port, public = reserve_ports(2)
            defaults: dict[str, Any] = {"members": dict.fromkeys(("address", "listen"), f"127.0.0.1:{public}")}
            if name != "keeper":
                defaults["join"] = [await network.command("keeper", "invite", PATIENCE_S)]
            process = node(name, folder / name, port, defaults | settings)
            network.nodes[name] = process._replace(words=("env", "-C", str(source), *process.words))
            await network.start(name)
        network.seller_id = (await network.get("seller"))["id"]
        await network.command("keeper", "line", "buyer", LINE * MICRO)
        await cluster.until_acquainted([one.url for one in network.nodes.values()])
        await network.until_ready()
        yield network
