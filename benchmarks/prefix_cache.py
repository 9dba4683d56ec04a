"""Compares the simulator's prefix cache with the counters of a real vLLM, on the same conversations.

`python -m benchmarks.prefix_cache` needs `make vllm`. The KV cache is small, so that contexts are evicted.
"""

import argparse
import asyncio
import re
import tempfile
from dataclasses import replace
from pathlib import Path

import aiohttp
import numpy as np

from benchmarks.gateway import servers
from benchmarks.live import engines
from benchmarks.measure import report
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import profiles, scenario, terms
from wwwserve.envs.scenario import Demand
from wwwserve.market.engine_model import BLOCK_TOKENS

KV_TOKENS, REAL_BLOCK_TOKENS = 4096, 32
ROUNDS, AT_ONCE, OUTPUT_TOKENS, MAX_PROMPT = 40, 2, 4, 1200
Rounds = list[list[tuple[int, list[int]]]]
"""The session and the prompt of each turn; the turns of a round are sent together."""


def conversations(open_sessions: int) -> Rounds:
    """Let random ones of so many sessions take their turns; a session that grows too long is replaced."""
    random, rounds = np.random.default_rng(open_sessions), []
    sessions: list[tuple[int, list[int]]] = [(number, []) for number in range(open_sessions)]
    for _ in range(ROUNDS):
        chosen = random.choice(open_sessions, AT_ONCE, replace=False)
        for slot in chosen:
            number, prompt = sessions[slot]
            if len(prompt) > MAX_PROMPT:
                number, prompt = number + open_sessions, []
            sessions[slot] = number, prompt + random.integers(10, 250, random.integers(40, 200) if prompt else 400).tolist()
        rounds.append([sessions[slot] for slot in chosen])
    return rounds


def simulated(rounds: Rounds, trace: Path) -> float:
    rows = [
        f"{10 * index},{len(prompt)},{OUTPUT_TOKENS},{number}" for index, turns in enumerate(rounds) for number, prompt in turns
    ]
    trace.write_text("\n".join(["arrival_s,prompt_tokens,output_tokens,session", *rows]), encoding="ascii")
    world = scenario("trace-azure")
    group = replace(
        world.providers[0], count=1, profiles=["small"], demand=Demand("requests_per_s", trace=str(trace), sessions=True)
    )
    small = replace(profiles()["h100_qwen3_8b"], kv_blocks=KV_TOKENS // BLOCK_TOKENS)
    world = replace(world, providers=[group], max_idle_s=world.horizon_s)
    batch = BatchedMarket(world, terms("quotes"), {"small": small}, autoreset=False, compiled=False)
    for _ in range(world.steps):
        batch.step(np.zeros((1, 1, 3), np.int64))
    return float(batch.counters()["hit_tokens"].sum() / batch.counters()["queried_tokens"].sum())


async def real(rounds: Rounds, url: str) -> float:
    async def counters() -> np.ndarray:
        text = await (await http.get("/metrics")).text()
        return np.array(
            [float(re.findall(rf"vllm:prefix_cache_{name}_total{{.*}} (\S+)", text)[0]) for name in ("hits", "queries")]
        )

    async def ask(prompt: list[int]) -> None:
        await (await http.post("/v1/completions", json={"prompt": prompt, "max_tokens": OUTPUT_TOKENS, "ignore_eos": True})).read()

    async with aiohttp.ClientSession(url, raise_for_status=True) as http:
        before = await counters()
        for turns in rounds:
            await asyncio.gather(*(ask(prompt) for _, prompt in turns))
        hits, queries = await counters() - before
    return float(hits / queries)


def compare(folder: Path) -> dict[int, dict[str, float]]:
    """Return the hit rates by the number of sessions."""
    [args, _] = engines.commands(None, engines.INTERPRETER, folder).values()
    blocks = 1 + KV_TOKENS // REAL_BLOCK_TOKENS  # one is reserved
    cache = f"--block-size={REAL_BLOCK_TOKENS}", f"--num-gpu-blocks-override={blocks}"
    rates = {}
    with servers.running([*args, *cache, "--port={port}"]) as engine:
        for count in (3, 6, 12):
            rounds = conversations(count)
            ours = simulated(rounds, folder / f"{count}.csv")
            theirs = asyncio.run(real(rounds, engine.url))
            print(f"{count} sessions: hit rate {theirs:.3f} in vLLM, {ours:.3f} simulated")
            rates[count] = {"vllm": theirs, "simulated": ours}
    return rates


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.prefix_cache", description=__doc__)
    parser.add_argument("--json", type=Path, metavar="PATH", help="keep the last line here too")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        report("prefix_cache", {"hit_rates": compare(Path(folder))}, args.json)


if __name__ == "__main__":
    main()
