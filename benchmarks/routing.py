"""Sends the same requests through a node and through vllm-router to the same engines.

python -m benchmarks.routing                  four unequal fake engines
python -m benchmarks.routing --engines vllm   two vLLM servers with SmolLM2-135M-Instruct

All requests go to one address. The node has default settings, apart from the objectives.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import numpy as np
import orjson

from benchmarks.gateway import servers
from benchmarks.live import engines
from live_bridge.http.client import HttpClient
from live_bridge.tools.traffic.clients import length_fields
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
PROFILES = ("l40s_qwen3_8b", "a100_qwen3_8b", "rtx6000ada_qwen3_8b", "h100_qwen3_8b")
ROUTERS = {"fake": ("round_robin", "power_of_two", "cache_aware"), "vllm": ("round_robin",)}
WORDS = ("the", "and", "for", "not", "you", "all", "can", "one", "our", "out", "day", "way", "new", "old", "two", "use")
"""Each is one token, and with its space the four bytes that a fake engine counts as one."""
METRICS = {"attainment": "SLO attainment", "latency_s": "mean latency, s", "p95_s": "p95 latency, s", "ttft_s": "mean TTFT, s"}


class Users(NamedTuple):
    """Poisson arrivals of conversations; lengths vary by +-50 %. Their limit is twice the mean answer."""

    per_s: float
    prompt_tokens: int
    output_tokens: int
    tier: str | None = None
    turns: int = 1
    stream: bool = True


SLO_S = {"fake": {"priority": 3.0, "flex": 60.0}, "vllm": {"priority": 4.0, "flex": 60.0}}
WORKLOADS = {
    "fake": {
        "plain": [Users(12.0, 1000, 150)],
        "conversations": [Users(2.0, 6000, 80, turns=4)],
        "two tiers": [Users(6.0, 500, 128, "priority"), Users(6.0, 2000, 300, "flex")],
    },
    "vllm": {"light": [Users(0.8, 50, 24)], "heavy": [Users(2.4, 50, 24)]},
}
MIN_REQUESTS = 67
"""Of a run with the default --seconds, which is longer where arrivals are rare: three runs then have 200."""


async def _ask(http: aiohttp.ClientSession, url: str, body: Mapping[str, Any]) -> tuple[float, float]:
    """Ask for an answer; returns the seconds to its first token and to its end, or NaN for a request that fails."""
    sent_s, first_s, line = time.perf_counter(), np.nan, b""
    async with http.post(f"{url}/v1/chat/completions", json=body) as response:
        if not body["stream"]:
            await response.read()
            return (time.perf_counter() - sent_s,) * 2 if response.ok else (np.nan, np.nan)
        async for read in response.content:
            line = read.strip() or line
            if (
                np.isnan(first_s)
                and line.startswith(b"data: {")
                and any(
                    one["delta"].get("content") or one.get("finish_reason") for one in orjson.loads(line[6:]).get("choices", ())
                )
            ):
                first_s = time.perf_counter() - sent_s
    return (first_s, time.perf_counter() - sent_s) if line == b"data: [DONE]" else (np.nan, np.nan)


async def play(
    url: str,
    workload: Sequence[Users],
    slo_s: Mapping[str, float],
    seconds: float,
    seed: int,
    level: Callable[[float], float] = lambda _: 1.0,
) -> dict[str, float]:
    """Send a workload. Times and lengths follow from the seed; the words are new, so that no run warms a cache for the next.

    level   share of the arrivals that take place at a time
    """
    random, fresh = np.random.default_rng(seed), np.random.default_rng()
    answers: list[tuple[float, float, float]] = []

    def say(role: str, tokens: int) -> dict[str, str]:
        return {"role": role, "content": " ".join(fresh.choice(WORDS, tokens).tolist())}

    async def converse(users: Users, start_s: float, prompt: float, output: float) -> None:
        await asyncio.sleep(start_s)
        messages, tokens = [say("user", int(prompt * users.prompt_tokens))], int(output * users.output_tokens)
        body = {"model": "m", "messages": messages, "stream": users.stream} | length_fields(tokens, 2 * users.output_tokens)
        for turn in range(users.turns):
            await asyncio.sleep(1.0 if turn else 0.0)
            times_s = await _ask(http, url, body | ({"service_tier": users.tier} if users.tier else {}))
            answers.append((*times_s, slo_s[users.tier or "flex"]))
            messages += [say("assistant", tokens), say("user", users.prompt_tokens // 20)]

    session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=aiohttp.ClientTimeout(1800.0))
    async with session as http, asyncio.TaskGroup() as group:
        for users in workload:
            for start_s in random.uniform(0.0, seconds, max(1, round(users.per_s * seconds))):
                if random.random() < level(start_s):
                    group.create_task(converse(users, start_s, *random.uniform(0.5, 1.5, 2)))
    ttft_s, latency_s, limit_s = np.array(answers).T
    return {
        "requests": len(answers),
        "failed": int(np.isnan(latency_s).sum()),
        "attainment": float(np.mean(latency_s <= limit_s)),
        "latency_s": float(np.nanmean(latency_s)),
        "p95_s": float(np.nanpercentile(latency_s, 95)),
        "ttft_s": float(np.nanmean(ttft_s)),
    }


def fake_engine(profile: str, port: str = "{port}") -> list[str]:
    options = ["--engine-model=2", "--model=m", "--stream-interval=8", "--port", port, "--profile", profile]
    return [*servers.BRIDGE, "fake-engine", *options]


async def _fronts(stack: AsyncExitStack, kind: str, policy: str | None) -> dict[str, str]:
    """Start the engines, one node in front of all, and the routers; returns the addresses that take requests."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    if kind == "fake":
        urls = [stack.enter_context(servers.running(fake_engine(profile))).url for profile in PROFILES]
    else:
        client, model = await stack.enter_async_context(HttpClient()), engines.download(MODEL)
        urls = await stack.enter_async_context(engines.serving([model] * 2, engines.INTERPRETER, folder, client, print))
    settings = [*(f"slo_s.{tier}={limit}" for tier, limit in SLO_S[kind].items()), *([f"policy={policy}"] if policy else [])]
    fronts = {"node": servers.running(servers.node(urls, folder / "node", *settings), "/ready")}
    fronts |= {name: servers.running(servers.router(urls, name)) for name in ROUTERS[kind]}
    return {name: stack.enter_context(front).url for name, front in fronts.items()}


async def measure(kind: str, seconds: float | None, repetitions: int, policy: str | None) -> list[dict[str, Any]]:
    runs = []
    async with AsyncExitStack() as stack:
        fronts = await _fronts(stack, kind, policy)
        for name, workload in WORKLOADS[kind].items():
            span_s = seconds or max(20.0, MIN_REQUESTS / sum(users.per_s * users.turns for users in workload))
            await play(fronts["node"], workload, SLO_S[kind], min(span_s, 20.0), repetitions)  # it learns engines and demand
            for seed, (front, url) in product(range(repetitions), fronts.items()):  # in turn, so that drift affects all alike
                runs.append(
                    {"workload": name, "front": front, "seed": seed, **await play(url, workload, SLO_S[kind], span_s, seed)}
                )
                print(runs[-1], file=sys.stderr)
    return runs


def table(results: Mapping[str, Any], metrics: Mapping[str, str] = METRICS) -> str:
    """Write the median and the range of the repetitions."""
    rows, runs = [], results["runs"]
    for workload, front in dict.fromkeys((run["workload"], run["front"]) for run in runs):
        values = np.array([[run[key] for key in metrics] for run in runs if (run["workload"], run["front"]) == (workload, front)])
        cells = [f"{np.median(one):.2f}" + (f" ({one.min():.2f} to {one.max():.2f})" if len(one) > 1 else "") for one in values.T]
        rows.append([f"{workload}: {'**node**' if front.startswith('node') else f'`{front}`'}", *cells])
    requests, failed = (sum(run[key] for run in runs) for key in ("requests", "failed"))
    foot = f"{results['host']}; {servers.ROUTER}; {requests} requests, {failed} failed. `{results['command']}`"
    return f"{markdown(['workload and router', *metrics.values()], rows)}\n\n{foot}"


def publish(parser: argparse.ArgumentParser, file: Path, runs: Coroutine[Any, Any, object], **about: object) -> dict[str, Any]:
    """Make the runs, and write them with their commit and host; exit in one line if something cannot be started."""
    results = {**about, "commit": source().commit, "host": engines.host()}
    try:
        results["runs"] = asyncio.run(runs)
    except (servers.Missing, ConfigError) as error:
        parser.exit(2, f"{error}\n")
    write_results(file, results)
    return results


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.routing", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--engines", choices=WORKLOADS, default="fake")
    parser.add_argument("--seconds", type=float, help=f"of arrivals in a run (default: 20, or {MIN_REQUESTS} requests)")
    parser.add_argument("--repetitions", type=int, default=3, help="runs of each workload and router (default: %(default)s)")
    parser.add_argument("--policy", help="of the node (default: its own)")
    parser.add_argument("--output", type=Path, default=Path("runs"), help="folder of routing-ENGINES.json (default: %(default)s)")
    given = parser.parse_args()
    command = f"{parser.prog} --engines {given.engines} --repetitions {given.repetitions}"
    command += f" --seconds {given.seconds:g}" if given.seconds else ""
    runs = measure(given.engines, given.seconds, given.repetitions, given.policy)
    print(table(publish(parser, given.output / f"routing-{given.engines}.json", runs, command=command, policy=given.policy)))


if __name__ == "__main__":
    main()
