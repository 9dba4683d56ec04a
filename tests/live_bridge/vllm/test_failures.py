"""A node before two real engines of which one freezes, dies and comes back, while users chat without a pause."""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from live_bridge.engine.process import EngineProcess
from live_bridge.http.client import HttpClient
from live_bridge.tools.local_cluster import reserve_ports
from tests.live_bridge.real_nodes import PATIENCE_S, RunningNodes, running_nodes, steady
from tests.live_bridge.vllm import servers

USERS, TOKENS = 8, 200
FROZEN_S = 6.0
WORDS = ["--load-format", "dummy", "--max-num-seqs", "8"]

pytestmark = pytest.mark.live


def send(engine: EngineProcess, word: signal.Signals) -> None:
    """Send a signal to the server itself, not to the process that guards it."""
    assert engine._process is not None
    guard = engine._process.pid
    for child in Path(f"/proc/{guard}/task/{guard}/children").read_text(encoding="ascii").split():
        os.killpg(int(child), word)


async def executed(client: HttpClient, engine: EngineProcess) -> int:
    """How many answers an engine has completed since its start."""
    with await client.request("GET", f"{engine.url}/metrics") as reply:
        text = (await reply.body(1 << 22)).decode()
    return int(sum(float(line.split()[-1]) for line in text.splitlines() if line.startswith("vllm:request_success_total{")))


class Crowd:
    """Users who ask again as soon as they are answered; every other one reads a stream."""

    def __init__(self, nodes: RunningNodes) -> None:
        self.place, self.answers, self.leaving = nodes, 0, False

    async def user(self, number: int) -> None:
        messages = [{"role": "user", "content": f"this is user {number}"}]
        asked: dict[str, Any] = {
            "model": "m",
            "messages": messages,
            "max_tokens": TOKENS,
            "ignore_eos": True,
            "stream": number % 2 == 0,
        }
        while not self.leaving:
            status, answer, _ = await self.place.ask(path="/v1/chat/completions", **asked)
            assert status == 200, answer
            if asked["stream"]:
                assert answer.endswith(b"data: [DONE]\n\n") and b'"error"' not in answer, answer[-500:]
            else:
                assert answer["usage"]["completion_tokens"] == TOKENS, json.dumps(answer)[:500]
            self.answers += 1

    async def more(self, count: int) -> None:
        """Wait for so many further answers."""
        wanted = self.answers + count
        async with asyncio.timeout(PATIENCE_S):
            while self.answers < wanted:
                await asyncio.sleep(0.1)


@pytest.mark.slow
async def test_users_get_whole_answers_while_an_engine_freezes_dies_and_returns(tmp_path: Path) -> None:
    reason = servers.reason_to_skip()
    if reason is not None:
        pytest.skip(reason)
    model = servers.make_model(tmp_path / "model", "--hidden", "128", "--layers", "2", "--context", "4096")
    one, other = (
        servers.vllm(model, f"http://127.0.0.1:{port}", tmp_path / f"vllm-{port}.log", WORDS) for port in reserve_ports(2)
    )
    settings = steady()
    settings["engine"] |= {"replicas": [other.url], "metrics_max_age_s": 2.0}
    settings["api"] = {"resume_streams": True}

    async with HttpClient() as client:

        async def begin(engine: EngineProcess) -> None:
            await engine.start()
            await engine.ready(client, servers.PATIENCE_S, lambda text: sys.stderr.write(text + "\n"))

        try:
            await asyncio.gather(begin(one), begin(other))
            async with running_nodes(
                tmp_path, [SimpleNamespace(url=one.url)], policy="local_only", profile="cpu_tiny", **settings
            ) as nodes:
                crowd = Crowd(nodes)
                async with asyncio.TaskGroup() as users:
                    for number in range(USERS):
                        users.create_task(crowd.user(number))
                    await crowd.more(2 * USERS)
                    assert min(await executed(client, one), await executed(client, other)) > 0
                    print(f"both serve: {crowd.answers} answers")
                    send(one, signal.SIGSTOP)
                    await asyncio.sleep(FROZEN_S)
                    print(f"one frozen for {FROZEN_S:g} s: {crowd.answers} answers")
                    send(one, signal.SIGCONT)
                    await crowd.more(2 * USERS)
                    print(f"it goes on: {crowd.answers} answers")
                    send(one, signal.SIGKILL)
                    await crowd.more(2 * USERS)
                    print(f"it was killed: {crowd.answers} answers")
                    await one.stop()
                    await begin(one)
                    async with asyncio.timeout(PATIENCE_S):
                        while await executed(client, one) == 0:
                            await asyncio.sleep(0.2)
                    print(f"it was started again, and serves: {crowd.answers} answers")
                    crowd.leaving = True
        finally:
            await asyncio.gather(one.stop(), other.stop())
