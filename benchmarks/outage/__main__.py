"""Measures trade without the keeper, and the cost of a purchase compared with release 0.10.0.

Takes about 18 minutes, and needs Linux and git's history.
To publish a run, add `--json benchmarks/results/live/outage.json`, and copy that file to purchase.json beside it.
"""

import asyncio
import json
import os
import sys
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from benchmarks.measure import ROOT, child, command_line, processor, report
from benchmarks.outage.availability import CASES, after_changes, under_faults
from benchmarks.outage.costs import audit_memory_mb, purchase_costs
from benchmarks.outage.network import MARKETS
from benchmarks.outage.report import BASELINE, CURRENT, cost_table, tables
from live_bridge.tools.cluster.local_cluster import scratch_folder

BASELINE_COMMIT = "d4c3fc5"
MAX_NETWORKS = 5
"""At once. Nodes that lack CPU time send their quotes too late."""


def export_baseline(folder: Path) -> Path:
    archive = str(folder / "baseline.tar")
    child(["git", "archive", "--prefix=baseline/", "--output", archive, BASELINE_COMMIT])
    child(["tar", "-xf", archive, "-C", str(folder)])
    return folder / "baseline"


async def run_networks(folder: Path, sources: dict[str, Path], outage_s: float, load_s: float) -> dict[str, Any]:
    slots = asyncio.Semaphore(MAX_NETWORKS)
    together = asyncio.Barrier(len(sources))
    result: dict[str, Any] = {"costs": {}, "faults": {}, "changes": {}}

    async def record(part: str, case: str, measurement: Awaitable[object]) -> None:
        async with slots:
            result[part][case] = await measurement
        print(f"{part}, {case}: {json.dumps(result[part][case])}", file=sys.stderr)

    runs = [record("costs", name, purchase_costs(folder / name, source, load_s, together)) for name, source in sources.items()]
    runs += [record("faults", ", ".join(case), under_faults(folder.joinpath(*case), *case, outage_s)) for case in CASES]
    runs += [record("changes", market, after_changes(folder / market / "changes", market, outage_s)) for market in MARKETS]
    for error in await asyncio.gather(*runs, return_exceptions=True):  # one failure does not cost the other measurements
        if error:
            raise error
    return result


def main() -> None:
    args = command_line("outage", __doc__, "outages of 10 s, and one minute of purchases").parse_args()
    durations = {"outage_s": 10.0, "load_s": 60.0} if args.quick else {"outage_s": 30.0, "load_s": 600.0}
    with scratch_folder() as folder:
        sources = {BASELINE: export_baseline(folder), CURRENT: ROOT}
        result = asyncio.run(run_networks(folder, sources, **durations)) | durations
        result["audit_mb"] = {purchases: audit_memory_mb(folder, sources, purchases) for purchases in (1000, 10_000)}
    shown = result | {"host": processor(), "load": os.getloadavg()}
    print(tables(shown), cost_table(shown), sep="\n\n")
    report("outage", result, args.json)


if __name__ == "__main__":
    main()
