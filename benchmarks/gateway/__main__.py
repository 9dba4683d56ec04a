"""Measures the overhead of a node per request: `python -m benchmarks.gateway [--quick] [--cells direct,node,...] [--json PATH]`.

The same load (load_generator.py) goes to a stub engine directly, through a node, and through the PyPI package vllm-router.
The server has one core; engine and load share the other. Compare CPU time per request: rates depend on what else the machine does.
"""

import contextlib
import os
import statistics
import sys
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any

import uvloop

from benchmarks.gateway.load_generator import LoadError, requests, streams
from benchmarks.gateway.servers import CORES, NAMES, ON_REQUEST, Missing, Running, engine, server
from benchmarks.measure import command_line, report, show

CONNECTIONS = (1, 32, 256)
STREAMS = 128
Figures = dict[str, dict[str, float]]
"""Load -> measure -> median of the repeats."""
Load = Callable[[str, int], Coroutine[Any, Any, dict[str, float]]]
"""Takes a server's URL and process id."""


def loads(*, quick: bool) -> dict[str, Load]:
    rates = {f"c={count}": partial(requests, connections=count, seconds=1 if quick else 3) for count in CONNECTIONS}
    return {**rates, "streams": partial(streams, connections=STREAMS, waves=2 if quick else 5)}


def measured(servers: Mapping[str, Running], cases: Mapping[str, Load], repeats: int) -> dict[str, Figures]:
    """Run every load on every server in turn, repeatedly, so that noise affects all alike; returns medians."""
    found: dict[str, dict[str, list[dict[str, float]]]] = {name: {case: [] for case in cases} for name in servers}
    for _ in range(repeats):
        for case, load in cases.items():
            for name, running in servers.items():
                found[name][case].append(uvloop.run(load(running.url, running.pid)))
    return {
        name: {case: {key: statistics.median(one[key] for one in runs) for key in runs[0]} for case, runs in by_case.items()}
        for name, by_case in found.items()
    }


def cpu_over_router(found: Mapping[str, Figures]) -> dict[str, float]:
    """Return the node's CPU time over that of the router, by load; nothing unless both were measured."""
    node, router = found.get("node", {}), found.get("vllm-router", {})
    return {case: node[case]["cpu_us"] / router[case]["cpu_us"] for case in node if case in router}


def tables(found: Mapping[str, Figures], servers: Mapping[str, Running]) -> None:
    """Print what was found."""
    rows = []
    for name, by_case in found.items():
        cells = [by_case[f"c={count}"] for count in CONNECTIONS]
        rows.append((name, *(f"{c['rps']:,.0f} / {c['p50_ms']:.2f} / {c['p99_ms']:.1f} / {c['cpu_us']:.0f}" for c in cells)))
    title = "Not streaming, by connections: requests/s / p50, ms / p99, ms / CPU of the server, us a request"
    show(title, ("server", *map(str, CONNECTIONS)), rows)
    rows = []
    for name, by_case in found.items():
        c, one = by_case["streams"], servers[name]
        idle = (f"{one.ready_s:.1f}", f"{one.rss_mb:.0f}") if one.pid else ("-", "-")
        rows.append((name, f"{c['ttft_p50_ms']:.1f}", f"{c['gap_p99_ms']:.1f}", f"{c['cpu_us']:.1f}", *idle))
    columns = ("server", "TTFT p50, ms", "gap p99, ms", "CPU, us a chunk", "ready after, s", "idle, MB")
    show(f"{STREAMS} streams of 64 chunks, 10 ms apart", columns, rows)


def main() -> None:
    """Print the tables and one line of JSON."""
    parser = command_line("gateway", __doc__, "one repeat of a second each")
    parser.add_argument("--cells", default=",".join(NAMES), help=f"rows, of {', '.join(NAMES + ON_REQUEST)}")
    words = parser.parse_args()
    names = words.cells.split(",")
    if unknown := sorted(set(names) - {*NAMES, *ON_REQUEST}):
        parser.error(f"--cells: {unknown[0]} is not a row; one of {', '.join(NAMES + ON_REQUEST)}")
    if not hasattr(os, "sched_setaffinity"):
        parser.error("needs Linux, to pin each server to a core")
    skipped: dict[str, str] = {}
    servers: dict[str, Running] = {}
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(engine())
        for name in names:
            try:
                servers[name] = stack.enter_context(server(name, url))
            except Missing as reason:
                skipped[name] = str(reason)
                print(f"{name} is left out: {reason}", file=sys.stderr)
        os.sched_setaffinity(0, CORES[1:])
        try:
            found = measured(servers, loads(quick=words.quick), 1 if words.quick else 3)
        except LoadError as error:
            parser.exit(1, f"{parser.prog}: {error}\n")
        tables(found, servers)
    if beside := cpu_over_router(found):
        show(
            "CPU of the node over that of vllm-router",
            ("load", "ratio"),
            [(name, f"{value:.2f}") for name, value in beside.items()],
        )
    idle: dict[str, Any] = {name: {"ready_s": one.ready_s, "rss_mb": one.rss_mb} for name, one in servers.items() if one.pid}
    report("gateway", {"found": found, "idle": idle, "beside": beside, "skipped": skipped}, words.json)


if __name__ == "__main__":
    main()
