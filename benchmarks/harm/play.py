"""Plays a situation against a whole node, over HTTP. With a fake engine the clock is virtual, so a busy machine changes nothing."""

import asyncio
import random
import signal
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import orjson
import yaml

from benchmarks.harm.parsers import ParsingEngineServer
from benchmarks.harm.situations import OBJECTIVES, Flow, Situation
from benchmarks.virtual_loop import ThreadlessLoop
from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.fake.server import SPREAD
from live_bridge.event_loop import run_loop
from live_bridge.execution.answer_events import EVENT, has_output
from live_bridge.execution.request import FORECAST_HEADER, PATHS
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.http.types import JSON, Limits
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.node import Node
from live_bridge.node_plan import NodePlan
from wwwserve.market.deadlines import meets_token_objectives
from wwwserve.plan.fleet import slowed

MODEL = "paced"


@dataclass(frozen=True)
class Score:
    requests: int
    attainment: float
    throughput: float  # answers per s, until the last one


class _InlineLoop(ThreadlessLoop):
    def time(self) -> float:
        self.now_s += 1e-9  # a node expects time to pass between two readings
        return self.now_s


class Users:
    def __init__(self, client: HttpClient, node_url: str, settings: NodePlan, *, is_paced: bool) -> None:
        self._client, self._node_url, self._settings = client, node_url, settings
        self._token = " ab" if is_paced else " abc"
        self._fields: dict[str, Any] = {"model": MODEL}
        if is_paced:  # the fake engine reaches `max_tokens` without this, which tells the node the length
            self._fields["ignore_eos"] = True
        self._clock = Clock(source=asyncio.get_running_loop().time)
        self._ends_s: list[float] = []
        self._attained = 0

    async def play(self, flows: tuple[Flow, ...], seed: int) -> Score:
        users = [flow for flow in flows for _ in range(flow.users)]
        await asyncio.gather(*(self._converse(flow, random.Random(f"{seed} {index}")) for index, flow in enumerate(users)))
        requests = sum(flow.turns for flow in users if flow.is_scored)
        return Score(requests, self._attained / requests, len(self._ends_s) / max(self._ends_s, default=1.0))

    async def _converse(self, flow: Flow, chance: random.Random) -> None:
        await asyncio.sleep(flow.start_s + chance.uniform(0.0, flow.span_s))
        text = chance.randbytes(6).hex() + self._token * round(chance.uniform(0.5, 1.5) * flow.prompt)
        messages = [{"role": "user", "content": text}]
        prompt_field, limit_fields = PATHS[flow.route]
        for _ in range(flow.turns):
            tokens = round(chance.uniform(0.5, 1.5) * flow.output)
            body = self._fields | {prompt_field: messages if prompt_field == "messages" else text, "stream": flow.stream}
            body |= dict.fromkeys(limit_fields[:1], tokens) | ({"service_tier": flow.tier} if flow.tier else {})
            body |= flow.fields
            if flow.prompts > 1:
                body[prompt_field] = [f"{index}{text}" for index in range(flow.prompts)]
            if flow.max_tokens:
                tokens = min(round(flow.output * chance.lognormvariate(-0.5 * SPREAD**2, SPREAD)), flow.max_tokens)
                body |= {"min_tokens": tokens, "max_tokens": flow.max_tokens, "ignore_eos": False}
            with suppress(TimeoutError):
                async with asyncio.timeout(flow.cancel_s):
                    await self._ask(flow, orjson.dumps(body) + b" " * flow.padding, tokens)
            messages += [{"role": role, "content": self._token * 100} for role in ("assistant", "user")]

    async def _ask(self, flow: Flow, body: bytes, tokens: int) -> None:
        settings, tier = self._settings, flow.tier or self._settings.service_tier
        url = settings.engine.url if flow.bypasses_node else self._node_url
        headers = [*JSON, (FORECAST_HEADER, b"%d" % flow.length_hint)] if flow.length_hint else JSON
        sent_s, ttft_s = self._clock.now(), 0.0
        with await self._client.request("POST", url + flow.route, headers, body) as reply:
            async for chunk in reply:
                if reply.status != 200 or b"event: error" in chunk:
                    return
                if flow.stream and not ttft_s and any(map(has_output, EVENT.findall(chunk))):
                    ttft_s = self._clock.now() - sent_s
        if flow.is_scored:
            self._ends_s.append(self._clock.now())
            latency_s = self._clock.now() - sent_s
            objectives = getattr(settings.ttft_s, tier) or 0.0, getattr(settings.tpot_s, tier) or 0.0
            keeps_pace = not flow.stream or meets_token_objectives(ttft_s, latency_s, tokens, *objectives)
            if keeps_pace and latency_s <= getattr(settings.slo_s, tier):
                self._attained += 1


@asynccontextmanager
async def _running_node(situation: Situation, engine_url: str, *, admission: bool) -> AsyncIterator[Node]:
    """Start a new node, which has measured nothing yet. Its policy decides once, before the traffic."""
    with tempfile.TemporaryDirectory() as folder:
        values: dict[str, Any] = {"data_dir": folder, "listen": "127.0.0.1:0", "engine.url": engine_url, "log.level": "error"}
        values |= {"market": "quotes", "policy": "local_only", "decision_interval_s": 3600, **OBJECTIVES, **situation.settings}
        values |= {"limits.admission": True} if admission else {"limits.admission": False, "limits.reject_set_back": False}
        if situation.believed is not None:
            file = Path(folder, "believed.yaml")
            file.write_text(yaml.safe_dump(asdict(slowed(load_profile(situation.gpu), situation.believed))), encoding="utf-8")
            values["engine.profile"] = str(file)
        settings = node_settings(None, values)
        node = Node(settings, lambda: settings)
        node.clock = Clock(source=asyncio.get_running_loop().time)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(node.run())
            while not node.ready or node.runner.scheduler.node.paper_rules:
                await asyncio.sleep(0)
            await asyncio.sleep(1.5 * settings.tick_s)  # it reads the engine's sizes
            yield node
            signal.raise_signal(signal.SIGTERM)


async def play(situation: Situation, engine_url: str, seed: int, *, admission: bool, is_paced: bool = False) -> Score:
    async with _running_node(situation, engine_url, admission=admission) as node, HttpClient() as client:
        return await Users(client, node.address, node.settings, is_paced=is_paced).play(situation.flows, seed)


def play_on_fake_engine(situation: Situation, seed: int, *, admission: bool) -> Score:
    async def run() -> Score:
        clock = Clock(source=asyncio.get_running_loop().time)
        length = 1.0 if any(flow.max_tokens for flow in situation.flows) else 1e9  # answers end at `min_tokens`, or at their limit
        fake = ParsingEngineServer(situation.profile, clock, MODEL, answer_tokens=length, stream_interval=situation.stream_interval)
        server = HttpServer(fake.handle, Limits(max_connections=32768))
        port = await server.listen("127.0.0.1", 0)
        try:
            return await play(situation, f"http://127.0.0.1:{port}", seed, admission=admission)
        finally:
            server.close()
            fake.engine.close()

    with asyncio.Runner(loop_factory=_InlineLoop) as runner:
        return runner.run(run())


def play_on_paced_vllm(situation: Situation, seed: int, url: str, *, admission: bool) -> Score:
    async def run() -> Score:
        async with HttpClient() as client:
            with await client.request("POST", f"{url}/reset_prefix_cache") as reply:
                if reply.status != 200:
                    raise SystemExit(f"--paced: {url}/reset_prefix_cache must answer 200, got {reply.status}; name a paced vLLM")
        return await play(situation, url, seed, admission=admission, is_paced=True)

    return run_loop(run())
