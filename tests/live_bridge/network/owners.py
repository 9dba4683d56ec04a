"""Three owners, whose node processes a test starts one by one."""

import signal
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from live_bridge.http.client import HttpClient
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.real_nodes import NEVER, PATIENCE_S, REQUEST, Engine, RunningNodes, answers, market_file, steady

ANN, BOB, CAS = range(3)


class Owners(RunningNodes):
    """Ann and Cas sell the model of REQUEST, and Bob has another."""

    def __init__(self, folder: Path, engines, cluster, client):
        self.market = str(market_file(folder, defaults=["open"], **steady()["terms"]))
        self._engines = engines
        self._places = [(name, folder / name, port) for name, port in zip(("ann", "bob", "cas"), reserve_ports(3), strict=True)]
        super().__init__(
            [node(*place, {}) for place in self._places], [place[1] / "data" for place in self._places], cluster, client
        )

    def configure(self, at, engine=None, **settings):
        engine = {"url": self._engines[at].url, "metrics_max_age_s": 30} | (engine or {})
        node(*self._places[at], {"engine": engine, "policy": NEVER, "trade": {"price": [{"prompt": 10, "output": 100}]}} | settings)

    async def start(self, at, **settings):
        self.configure(at, **settings)
        await self.revive(at)

    async def invite(self, keeper):
        return [await command(self.data_dirs[keeper], "invite", 600.0)]

    async def move_bob(self, keeper):
        await self.tell(BOB, signal.SIGTERM)
        await self.start(BOB, join=await self.invite(keeper))

    async def problems(self, at):
        assert (await self.ask(at, model=self._engines[at].model))[0] == 200
        return {problem["subject"] for problem in (await self.get("/status", at))["problems"]}

    async def bob_buys(self):
        return "ready" in await self.get("/ready", BOB) and (await self.ask(BOB, **REQUEST))[0] == 200


@asynccontextmanager
async def owners(folder):
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        engines = [await stack.enter_async_context(Engine(answers(), model)) for model in ("m", "own", "m")]
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        yield Owners(folder, engines, cluster, client)
    assert not any("Traceback" in log.read_text() for log in folder.glob("*/output.log"))
