"""Closed-loop loads: each client sends its next request when the last is answered. Both raise LoadError on any failure."""

import argparse
import asyncio
import time
from itertools import pairwise

import numpy as np
import orjson
import uvloop

from benchmarks.measure import cpu_s
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON

WARM_UP_S, TIMEOUT_S = 0.5, 30.0
MESSAGE = {"role": "user", "content": "Tell me in a few words what a market is, and why it needs prices. " * 2}
CHAT = {"model": "mock", "messages": [MESSAGE], "max_tokens": 64, "temperature": 0.5}
WHOLE, STREAMED = (orjson.dumps(CHAT | {"stream": stream}) for stream in (False, True))
LARGE = orjson.dumps(CHAT | {"messages": [MESSAGE | {"content": MESSAGE["content"] * 7500}]})
"""About 1 MB."""
API_KEY = b"sk-benchmark"
_HEADERS = [*JSON, (b"authorization", b"Bearer " + API_KEY)]


class LoadError(RuntimeError):
    """A request has failed, which makes the figures of its load invalid."""


async def _ask(client: HttpClient, url: str, body: bytes) -> list[float]:
    """Return the seconds from sending to each event of a stream, or to each piece of another answer."""
    start_s, times_s = time.perf_counter(), []
    try:
        with await client.request("POST", f"{url}/v1/chat/completions", _HEADERS, body, first_byte_timeout_s=TIMEOUT_S) as reply:
            if reply.status != 200:
                raise LoadError(f"{url}: answers {reply.status}: {await reply.body(1 << 16)!r}")
            async for chunk in reply:
                times_s += [time.perf_counter() - start_s] * (chunk.count(b"data: ") if body is STREAMED else 1)
    except OSError as error:
        raise LoadError(str(error)) from error
    return times_s


async def requests(url: str, pid: int, *, connections: int, seconds: float, body: bytes = WHOLE) -> dict[str, float]:
    """Send requests without a pause; return their rate, their latency, and the CPU time of process `pid` for each."""

    async def keep_asking(until_s: float) -> list[float]:
        latencies_s: list[float] = []
        while not latencies_s or time.perf_counter() < until_s:
            latencies_s.append((await _ask(client, url, body))[-1])
        return latencies_s

    async with HttpClient() as client:
        for span_s in (WARM_UP_S, seconds):
            start_s, start_cpu_s = time.perf_counter(), cpu_s(pid)
            latencies_s = np.concatenate(await asyncio.gather(*(keep_asking(start_s + span_s) for _ in range(connections))))
        rate, used_s = len(latencies_s) / (time.perf_counter() - start_s), cpu_s(pid) - start_cpu_s
    p50_ms, p99_ms = (1e3 * np.percentile(latencies_s, (50, 99))).tolist()
    return {"rps": rate, "p50_ms": p50_ms, "p99_ms": p99_ms, "cpu_us": 1e6 * used_s / len(latencies_s)}


async def streams(url: str, pid: int, *, connections: int, waves: int) -> dict[str, float]:
    """Ask for streams in waves, after one to warm up; return TTFT, the gaps between events, and the CPU time for each event."""
    async with HttpClient() as client:
        for count in (1, waves):
            start_cpu_s, answers = cpu_s(pid), []
            for _ in range(count):
                answers += await asyncio.gather(*(_ask(client, url, STREAMED) for _ in range(connections)))
        used_s, events = cpu_s(pid) - start_cpu_s, sum(map(len, answers))
    return {
        "ttft_p50_ms": 1e3 * float(np.median([times_s[0] for times_s in answers])),
        "gap_p99_ms": 1e3 * float(np.percentile([b - a for times_s in answers for a, b in pairwise(times_s)], 99)),
        "cpu_us": 1e6 * used_s / events,
        "pieces": events,
    }


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.gateway.load_generator", description="Run one load, and print JSON.")
    parser.add_argument("url")
    parser.add_argument("--connections", type=int, required=True)
    parser.add_argument("--seconds", type=float, default=3.0, help="of requests")
    parser.add_argument("--waves", type=int, default=0, help="of streams, instead of requests")
    parser.add_argument("--pid", type=int, default=0, help="whose CPU time is counted")
    args = parser.parse_args()
    if args.waves:
        load = streams(args.url, args.pid, connections=args.connections, waves=args.waves)
    else:
        load = requests(args.url, args.pid, connections=args.connections, seconds=args.seconds)
    try:
        print(orjson.dumps(uvloop.run(load)).decode())
    except LoadError as error:
        parser.exit(1, f"{parser.prog}: {error}\n")


if __name__ == "__main__":
    main()
