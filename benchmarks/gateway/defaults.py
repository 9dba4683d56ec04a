"""A node without settings beside its engine alone: `python -m benchmarks.gateway.defaults [--quick] [--seed N] [--json PATH]`.

Two equal fake engines of each profile get the same requests in real time, one directly and one through a new node. A burst, as from
a batch job, shows refusals and throughput. Poisson arrivals at another new node show the error of its forecasts.
"""

import asyncio
import resource
import statistics
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import orjson
import uvloop

from benchmarks.gateway.servers import BRIDGE, CORES, node, running
from benchmarks.measure import command_line, report, show
from live_bridge.config import load_profile
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON
from live_bridge.scheduler import event_log, replay
from live_bridge.scheduler.events import EVENTS, RequestArrived, RequestFinished
from wwwserve.market import provider
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s

PROFILES = tuple(f"{card}_qwen3_8b" for card in ("l4", "rtx4090", "a100", "h100", "h200"))
PROMPT, OUTPUT, SPREAD = 400, 160, 0.6
"""Mean tokens, and the standard deviation of their logarithms."""
BURST_S, MOST = 60.0, 3000
"""The engine needs about this long for the burst, which has at most this many requests."""
LOAD, LEARNED, JUDGED = 0.4, 200, 100
"""Arrivals as a share of the engine's capacity; requests answered before forecasts count; forecasts that count, about."""
Demand = list[tuple[float, int, int]]


def capacity(name: str) -> float:
    """Estimate the requests per second of an engine with a full batch."""
    profile, size = load_profile(name), PROMPT + OUTPUT / 2
    batch = min(profile.max_num_seqs, BLOCK_TOKENS * profile.kv_blocks / size)
    return float(1.0 / (PROMPT * profile.token_s + OUTPUT * decode_s(profile, batch, batch * size) / batch))


def demand(count: int, rate: float, seed: int) -> Demand:
    draw = np.random.default_rng(seed)
    sizes = [(draw.lognormal(np.log(mean) - SPREAD**2 / 2, SPREAD, count) + 1).astype(int).tolist() for mean in (PROMPT, OUTPUT)]
    return list(zip(np.cumsum(draw.exponential(1.0 / rate, count)).tolist(), *sizes, strict=True))


def serve(stack: ExitStack, name: str, data_dir: Path | None) -> str:
    """Run a fake engine; with `data_dir`, behind a node that is told only its URL."""
    engine = [*BRIDGE, "fake-engine", "--engine-model=2", "--profile", name, "--port", "{port}"]
    url = stack.enter_context(running(engine, core=CORES[0])).url
    return stack.enter_context(running(node([url], data_dir, "market=null"), "/ready", CORES[1])).url if data_dir else url


async def send(url: str, requests: Demand) -> tuple[int, float]:
    """Return the number of requests that were refused, and the seconds until the last answer."""

    async def ask(at_s: float, prompt: int, output: int) -> bool:
        await asyncio.sleep(at_s)
        body = orjson.dumps({"prompt": "abc " * prompt, "max_tokens": output, "ignore_eos": True})
        with await client.request("POST", f"{url}/v1/completions", JSON, body, connect_timeout_s=60.0) as reply:
            await reply.body(1 << 20)
            return reply.status != 200

    async with HttpClient() as client:
        start_s = time.monotonic()
        return sum(await asyncio.gather(*(ask(*one) for one in requests))), time.monotonic() - start_s


def forecast_error(log: Path) -> float:
    """Replay an event log; return the median relative error of the latency that was forecast at each arrival."""
    lines = event_log.read(log)
    scheduler, _ = replay.load(next(lines)["state"], replay.STATE)
    forecasts, errors, answered = {}, [], 0
    for now, (name, *fields), _ in lines:
        event, engine = EVENTS[name](*fields), scheduler.engine
        if isinstance(event, RequestArrived) and answered >= LEARNED:
            size = event.prompt_tokens, event.forecast_tokens
            forecasts[event.request] = provider.local_completion(scheduler.node, engine.record, engine.profile, *size, event.tier)
        elif isinstance(event, RequestFinished):
            answered += 1
            if event.request in forecasts:
                errors.append(abs(forecasts[event.request] / event.latency_s - 1.0))
        scheduler.handle(event, now)
    return float(statistics.median(errors))


async def measure(names: tuple[str, ...], folder: Path, seed: int) -> dict[str, dict[str, float]]:
    """Run all engines side by side: they sleep most of the time."""

    async def one(name: str, direct: str, loaded: str, other: str) -> dict[str, float]:
        burst = demand(min(round(BURST_S * capacity(name)), MOST), 500.0, seed)
        steady = demand(LEARNED + JUDGED + 50, LOAD * capacity(name), seed)
        bare, ours = await asyncio.gather(send(direct, burst), send(loaded, burst))
        await asyncio.sleep(BURST_S / 2)  # for the other bursts, which keep this machine busy
        calm = await send(other, steady)
        return {"burst": len(burst), "refused": ours[0] + calm[0], "throughput / direct": bare[1] / ours[1]}

    with ExitStack() as stack:
        urls = {name: [serve(stack, name, folder / f"{name}.{k}" if k else None) for k in range(3)] for name in names}
        rows = await asyncio.gather(*(one(name, *urls[name]) for name in names))
    errors = [forecast_error(folder / f"{name}.2" / "event_log.jsonl") for name in names]
    return {name: row | {"forecast error": error} for name, row, error in zip(names, rows, errors, strict=True)}


def main() -> None:
    parser = command_line("gateway.defaults", __doc__, "the fastest engine alone")
    parser.add_argument("--seed", type=int, default=0)
    words = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as folder:
        figures = uvloop.run(measure(PROFILES[-1:] if words.quick else PROFILES, Path(folder), words.seed))
    rows = [(name, *(f"{round(value, 3):g}" for value in row.values())) for name, row in figures.items()]
    show("A node without settings", ("engine", *figures[PROFILES[-1]]), rows)
    report("gateway.defaults", figures, words.json)


if __name__ == "__main__":
    main()
