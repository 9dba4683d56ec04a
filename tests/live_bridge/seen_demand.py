"""Prints the demand that a whole node sees, over the true one: `python -m tests.live_bridge.seen_demand SEED FOLDER`.

The seed chooses what should not matter. The node runs in virtual time, which replaces the clocks of this process.
"""

import asyncio
import json
import os
import random
import signal
import sys

from benchmarks import virtual_nodes

PROFILE, RATE, PROMPT, ANSWER = "a100_qwen3_8b", 0.5, 3000, 2000
ROUTES = "chat/completions", "responses", "messages", "completions"
TOKENS = {"prose": " abc", "digits": "7", "chinese": "字", "russian": "сло"}
"""The text of one token."""


def draw_clients(seed):
    draw = random.Random(seed)
    route = ROUTES[seed % 4]
    return {
        "route": route,
        "script": [*TOKENS][(seed + 1 + seed // 4) % 4],
        "limit": 100_000 if route == "messages" else draw.choice([None, None, 100_000]),  # Anthropic's API requires one
        "stream": route.endswith("completions") and (seed + seed // 4) % 2 == 1,  # a fake engine streams no other
        "restarts": draw.random() < 0.5,
    }


def body_of(clients, number):
    text, route = f"{number:04}" + TOKENS[clients["script"]] * PROMPT, clients["route"]
    prompts = {"responses": {"input": text, "store": False}, "completions": {"prompt": text}}
    limit = {"max_output_tokens" if route == "responses" else "max_tokens": clients["limit"]} if clients["limit"] else {}
    prompt = prompts.get(route, {"messages": [{"role": "user", "content": text}]})
    return json.dumps({"model": "m", "stream": clients["stream"]} | prompt | limit).encode()


async def play(seed, folder):
    from live_bridge.clock import Clock
    from live_bridge.config import load_profile
    from live_bridge.engine.fake import requests, server
    from live_bridge.http.client import HttpClient
    from live_bridge.http.server import HttpServer
    from live_bridge.http.types import JSON
    from live_bridge.node.deployment.setup import node_settings
    from live_bridge.node.node import Node
    from wwwserve.market.capacity import BUDGET, goodput_tps

    clients, draw, profile = draw_clients(seed), random.Random(seed), load_profile(PROFILE)
    requests.tokens_of = lambda text: len(text) // len(TOKENS[clients["script"]])
    engine = server.FakeEngineServer(profile, Clock(), "m", stream_interval=128)
    engine._size = lambda _, prompt: server.Size(prompt, round(ANSWER * draw.uniform(0.5, 1.5)), 100_000)
    port = await HttpServer(engine.handle).listen("127.0.0.1", 0)
    values = {"data_dir": folder, "listen": "127.0.0.1:0", "log.level": "error", "engine.url": f"http://127.0.0.1:{port}"}
    settings = node_settings(None, values | {"engine.release": "sleep", "engine.profile": PROFILE})
    true = RATE * ANSWER / goodput_tps(profile, PROMPT, 0, ANSWER, BUDGET * settings.slo_s.flex)

    async def ask(client, node, number):
        with await client.request("POST", f"{node.address}/v1/{clients['route']}", JSON, body_of(clients, number)) as reply:
            assert reply.status == 200, await reply.body(1 << 20)
            await reply.body(1 << 24)

    async def serve(settled_s):
        node, seen = Node(settings, lambda: settings), []
        running = asyncio.create_task(node.run())
        while not (node.ready or running.done()):
            await asyncio.sleep(0.1)
        async with HttpClient() as client, asyncio.TaskGroup() as users:
            for number in range(round(RATE * (settled_s + 30))):
                users.create_task(ask(client, node, number))
                await asyncio.sleep(1 / RATE)
                if number >= RATE * settled_s:
                    seen.append(round(node.fleet.report()["capacity"][0]["demand"] / true, 2))
        signal.raise_signal(signal.SIGTERM)
        await running
        return seen

    return clients | {"seen_over_true": await serve(240) + (await serve(20) if clients["restarts"] else [])}


if __name__ == "__main__":
    loop = virtual_nodes._Loop()
    virtual_nodes._patch(loop)
    print(json.dumps(loop.run_until_complete(play(int(sys.argv[1]), sys.argv[2]))), flush=True)
    os._exit(0)
