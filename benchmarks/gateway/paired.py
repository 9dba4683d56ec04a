"""Compares a node's CPU time per request with that of another checkout, such as the last release.

Both nodes share one core and take turns under the same load of a user with an API key.
Each pair of processes gives one ratio, since processes differ.
"""

import os
import statistics
import tempfile
from contextlib import ExitStack
from functools import partial
from hashlib import sha256
from pathlib import Path

import uvloop

from benchmarks.gateway.load_generator import API_KEY, LARGE, requests, streams
from benchmarks.gateway.servers import CORES, engine, node, running
from benchmarks.measure import ROOT, command_line, report, show, spread

LOADS = {
    "whole": partial(requests, connections=32, seconds=0.3),
    "streamed": partial(streams, connections=64, waves=1),
    "1 MB": partial(requests, connections=4, seconds=1.0, body=LARGE),
}


def ratios_of_one_pair(url: str, other: Path, turns: int) -> dict[str, float]:
    """Return the median of this checkout's CPU time over the other's, by load."""
    with ExitStack() as stack:
        nodes = []
        for checkout in ROOT, other:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            (folder / "keys").write_text(f"{sha256(API_KEY).hexdigest()} user - -\n", encoding="ascii")
            command = node([url], folder, "engine.kind=vllm", "log.level=warning", f"api.keys_file={folder}/keys")
            nodes.append(stack.enter_context(running(command, "/ready", CORES[0], checkout=checkout)))
        ratios: dict[str, list[float]] = {name: [] for name in LOADS}
        for name, load in LOADS.items():
            for turn in range(turns):
                cpu_us = {one: uvloop.run(load(one.url, one.pid))["cpu_us"] for one in nodes[:: -1 if turn % 2 else 1]}
                ratios[name].append(cpu_us[nodes[0]] / cpu_us[nodes[1]])
    return {name: statistics.median(values) for name, values in ratios.items()}


def main() -> None:
    parser = command_line("gateway.paired", __doc__, "one turn of one pair")
    parser.add_argument("checkout", type=Path, metavar="CHECKOUT")
    args = parser.parse_args()
    if not (args.checkout / "live_bridge").is_dir():
        parser.error(f"CHECKOUT: {args.checkout} has no folder live_bridge; make one with `git worktree add FOLDER COMMIT`")
    with engine() as url:
        os.sched_setaffinity(0, CORES[1:])
        pairs = [ratios_of_one_pair(url, args.checkout, 1 if args.quick else 6) for _ in range(1 if args.quick else 5)]
    ratios = {name: spread([pair[name] for pair in pairs]) for name in LOADS}
    show(
        "CPU per request, over that of the other checkout",
        ("load", "ratio"),
        [(key, one.text(".3f")) for key, one in ratios.items()],
    )
    report("gateway.paired", {"ratios": {name: one._asdict() for name, one in ratios.items()}}, args.json)


if __name__ == "__main__":
    main()
