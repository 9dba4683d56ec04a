"""Nodes in this process, before engines that act out a row of the table of outcomes in docs/monitoring.md."""

import asyncio
import json
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from hashlib import sha256
from typing import NamedTuple

from prometheus_client.parser import text_string_to_metric_families

from live_bridge.api.owner_key import owner_key
from live_bridge.http.client import HttpClient
from live_bridge.node.command_client import CommandClient
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.node import Node
from live_bridge.observability.usage_store import COUNTS
from live_bridge.scheduler.events import RequestFinished
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.real_nodes import EVENTS, JSON, NEVER, PATIENCE_S, Engine, RunningNodes, market_file

PROMPT, ANSWER, SLO_S = 12, 3, 1000.0
CHAT, TEXT, MESSAGES, RESPONSES, RERANK = "/v1/chat/completions", "/v1/completions", "/v1/messages", "/v1/responses", "/v1/rerank"
FORECAST, WORK_DONE, NO_DEMAND = "forecast", "work done", "no"


class Row(NamedTuple):
    outcome: str
    status: int
    demand: str
    result: str  # of wwwserve_key_requests_total
    teaches: bool = False  # sizes and speed, whatever the route


ROWS = {
    "served": Row("success", 200, FORECAST, "attained", teaches=True),
    "closed": Row("cancelled", 200, WORK_DONE, "abandoned"),
    "refused by the node": Row("rejected", 429, NO_DEMAND, "rejected"),
    "refused by the engine": Row("rejected", 400, NO_DEMAND, "rejected"),
    "own fault": Row("rejected", 500, NO_DEMAND, "rejected"),
    "failed by the engine": Row("failed", 500, FORECAST, "missed"),
    "lack of capacity": Row("overloaded", 429, FORECAST, "missed"),
    "late": Row("success", 200, FORECAST, "missed", teaches=True),
}


def events_of(path):
    """Return the events of a stream up to its first token, and the rest."""
    usage = {"input_tokens": PROMPT, "output_tokens": ANSWER}
    if path == MESSAGES:
        start = {"type": "message_start", "message": {"usage": {"input_tokens": PROMPT}}}
        first = [start, {"type": "content_block_delta", "delta": {"text": " a"}}]
        rest = [{"type": "message_delta", "usage": usage}, {"type": "message_stop"}]
    elif path == RESPONSES:
        first = [{"type": "response.created"}, {"type": "response.output_text.delta", "delta": " a"}]
        rest = [{"type": "response.completed", "response": {"usage": usage}}]
    else:
        first = [{"choices": [{"index": 0, "text": " a", "finish_reason": None}]}]
        rest = [{"choices": [{"index": 0, "text": " b c", "finish_reason": "stop"}]}, {"choices": [], "usage": usage}]
    parts = [
        "".join((f"event: {one['type']}\n" if "type" in one else "") + f"data: {json.dumps(one)}\n\n" for one in part)
        for part in (first, rest)
    ]
    return parts[0].encode(), (parts[1] + ("data: [DONE]\n\n" if path in (CHAT, TEXT) else "")).encode()


class Site:
    """A node, its engines, and what it has told its scheduler."""

    def __init__(self, engines):
        self.engines, self.row, self.is_working = engines, "served", asyncio.Event()
        self.finished = []
        self.buyer = self

    async def answer(self, request, response):
        body = json.loads(request.body)
        is_canary = "user" not in body
        if ROWS[self.row].status >= 400 and not (is_canary and self.row == "own fault"):
            status = ROWS[self.row].status
            response.send(status, JSON, json.dumps({"error": {"message": "no", "code": status}}).encode())
            return
        if self.row == "late" and not is_canary:
            self.buyer.job.arrived_s -= 2.0 * SLO_S
        first, rest = events_of(request.path)
        if body.get("stream"):
            response.start(200, EVENTS)
            await response.write(first)
        if self.row == "closed":
            self.is_working.set()
            await asyncio.Event().wait()
        if body.get("stream"):
            await response.write(rest)
            response.end()
        else:
            usage = {"prompt_tokens": PROMPT, "completion_tokens": ANSWER}
            response.send(200, JSON, json.dumps({"choices": [{"text": " a b c"}], "usage": usage}).encode())

    def watch(self, node):
        self.node = node
        dispatch, begin = node.runner.dispatch, node.completions.begin

        def record(event):
            if isinstance(event, RequestFinished) and not event.arrives_again:
                self.finished.append(event)
            return dispatch(event)

        def remember(job):
            self.job = job
            begin(job)

        node.runner.dispatch, node.completions.begin = record, remember

    def counters(self):
        text = self.node.metrics.render(self.node.node_status.levels()).decode()
        lines = [line for line in text.splitlines() if line.startswith(("wwwserve_requests_t", "wwwserve_key_", "wwwserve_slo_r"))]
        sums = Counter()
        for family in text_string_to_metric_families("\n".join(lines)):
            for name, labels, value, *_ in family.samples:
                sums[name.removeprefix("wwwserve_"), labels.get("outcome") or labels.get("result") or labels.get("type")] += value
        return sums

    async def usage(self):
        """Return the sums of GET /usage."""
        with await self.client.request("GET", self.url + "/usage", [(b"x-api-key", owner_key(self.node.identity))]) as reply:
            rows = json.loads(await reply.body(1 << 20))["rows"]
        return Counter({name: sum(row[name] for row in rows) for name in COUNTS})

    def prompts_learned(self):
        return [one[2] for one in self.node.completions.sizer.estimator.to_json()[1].values()]

    def measurements(self):
        return sum(len(engine.traffic.served) for engine in self.node.engines.monitors)


async def until(is_true):
    async with asyncio.timeout(PATIENCE_S):
        while not (found := is_true()):
            await asyncio.sleep(0.002)
    return found


@asynccontextmanager
async def site(folder, engine_count=1, model="m", **settings):
    async with AsyncExitStack() as stack:
        made = Site([await stack.enter_async_context(Engine(model=model)) for _ in range(engine_count)])
        for engine in made.engines:
            engine.script = made.answer
        [port] = reserve_ports(1)
        values = {"data_dir": str(folder), "listen": f"127.0.0.1:{port}", "market": "quotes", "policy": NEVER}
        values |= {"engine.kind": "vllm", "engines": [engine.url for engine in made.engines], "engine.learn_profile": False}
        values |= {
            "engine.metrics_max_age_s": 1e6,
            "api.max_silence_s": None,
            "slo_s.flex": SLO_S,
            "service_tier": "flex",
            "peers.allowed_fields": ["*"],
            "peers.allowed_networks": ["127.0.0.0/8"],  # with keys, it takes peers only if asked to
        }
        folder.mkdir(exist_ok=True)
        keys = [f"{sha256(key.encode()).hexdigest()} {key} - - {limit} -\n" for key, limit in (("ample", "-"), ("spent", 1))]
        (folder / "keys").write_text("".join(keys))
        values["api.keys_file"] = str(folder / "keys")
        given = node_settings(None, values | settings)
        node = Node(given, lambda: given)
        task = asyncio.create_task(node.run())
        await until(lambda: node.ready or (task.done() and task.result()))
        await until(lambda: all(engine.alive and engine.models for engine in node.engines.monitors))
        made.watch(node)
        made.url, made.client = f"http://127.0.0.1:{port}", await stack.enter_async_context(HttpClient())
        try:
            with await made.client.request("POST", made.url + TEXT, [(b"x-api-key", b"spent")], b'{"prompt": "hi"}'):
                await until(lambda: not node.runner.jobs)
            yield made
        finally:
            node._on_stop()
            await task


@asynccontextmanager
async def buyer_and_seller(folder, engine_count):
    terms = {"duel_rate": 0, "gossip_s": 0.15, "suspect_rounds": 100, "offer_timeout_s": 15, "quote_timeout_s": 15}
    market = str(market_file(folder, **terms))
    async with (
        site(folder / "seller", engine_count, market=market) as seller,
        site(folder / "buyer", model="other", market=market, join=[seller.url]) as buyer,
    ):
        async with CommandClient({buyer.url: folder / "buyer", seller.url: folder / "seller"}) as client:
            await RunningNodes([buyer, seller], [], None, client).know_each_other()
        await until(lambda: buyer.node.models.is_of_peers("m"))
        seller.buyer = buyer
        yield buyer, seller
