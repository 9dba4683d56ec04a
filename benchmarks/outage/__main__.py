"""Measures trade without the keeper. To publish a run, add `--json benchmarks/results/live/outage.json`."""

import asyncio
import json
import os
import sys
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from benchmarks.measure import command_line, processor, report
from benchmarks.outage.availability import CASES, after_changes, under_faults
from benchmarks.outage.network import MARKETS
from benchmarks.outage.report import tables
from live_bridge.tools.local_cluster import scratch_folder

MAX_NETWORKS = 5
"""At once. Nodes that lack CPU time send their quotes too late."""


async def run_networks(folder: Path, outage_s: float) -> dict[str, Any]:
    slots = asyncio.Semaphore(MAX_NETWORKS)
    result: dict[str, Any] = {"outage_s": outage_s, "faults": {}, "changes": {}}

    async def record(part: str, case: str, measurement: Awaitable[object]) -> None:
        async with slots:
            result[part][case] = await measurement
        print(f"{part}, {case}: {json.dumps(result[part][case])}", file=sys.stderr)

    runs = [record("faults", ", ".join(case), under_faults(folder.joinpath(*case), *case, outage_s)) for case in CASES]
    runs += [record("changes", market, after_changes(folder / market / "changes", market, outage_s)) for market in MARKETS]
    for error in await asyncio.gather(*runs, return_exceptions=True):  # one failure does not cost the other measurements
        if error:
            raise error
    return result


def main() -> None:
    args = command_line("outage", __doc__, "outages of 10 s instead of 30").parse_args()
    with scratch_folder() as folder:
        result = asyncio.run(run_networks(folder, 10.0 if args.quick else 30.0))
    print(tables(result | {"host": processor(), "load": os.getloadavg()}))
    report("outage", result, args.json)


if __name__ == "__main__":
    main()
