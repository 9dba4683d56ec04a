"""Markets of 4, 16 and 64 nodes on hosts in three regions: costs, failures, and SLO attainment beside the simulator's."""

import argparse
import shutil
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.live.engines import host
from benchmarks.measure import child
from benchmarks.scale import report
from benchmarks.scale.experiments import Experiments
from benchmarks.scale.hosts import World, isolate
from benchmarks.scale.market import POLICY, Market
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.tools.traffic.scenario import Episode, load
from wwwserve.agents.evaluation.plots import draw_figure
from wwwserve.agents.git_info import source
from wwwserve.atomic_io import write_results
from wwwserve.conf.run_folder import new_folder

COMMAND = "python -m benchmarks.scale"
HOSTS = {4: 1, 8: 3, 16: 4, 64: 8}
"""By number of nodes."""
EPISODE = ("env=wwwserve", "market=quotes", "env.size_estimator=true", "stay=true", "replays=20", "seed=6000000")
"""An episode of the nodes' default market, `quotes`, that no training has seen."""
BEGINNING = ("env.arrivals_until_s=150", "env.horizon_s=450")


def main() -> int:
    parser = argparse.ArgumentParser(COMMAND, description=__doc__, epilog="It needs root on Linux, and about half an hour.")
    parser.add_argument("--quick", action="store_true", help="8 nodes at 5 times real time: to see that all works")
    parser.add_argument("--nodes", type=int, nargs="+", choices=HOSTS, help="default: 4 16 64")
    parser.add_argument(
        "--time-scale",
        type=int,
        choices=range(1, 9),
        metavar="1..8",
        help="times real time (default: 1); attainment falls if the host cannot keep up",
    )
    parser.add_argument("--whole", action="store_true", help="play all 900 s of the episode, and not only the first 150")
    parser.add_argument("--out", type=Path, metavar="FOLDER", help="for results, figure and logs (default: in runs/scale)")
    args = parser.parse_args()
    time_scale = args.time_scale or (5 if args.quick else 1)
    found: dict[str, Any] = {"command": " ".join([COMMAND, *sys.argv[1:]]), "host": host()}
    found |= {"time_scale": time_scale, "markets": []}
    try:
        isolate()
        out = args.out or new_folder("runs/scale")
        for nodes in sorted(set(args.nodes or ([8] if args.quick else [4, 16, 64]))):
            found["markets"].append(uvloop.run(measure(nodes, time_scale, out / f"{nodes}-nodes", () if args.whole else BEGINNING)))
            write_results(out / "scale.json", found)
    except UserError as error:
        parser.exit(1, f"{COMMAND}: {error}\n")
    except KeyboardInterrupt:
        return 130
    draw_figure(out / "scale.png", partial(report.draw, found=found), report.SIZE)
    print(f"\n{report.table(found)}\n\nwrote scale.json and scale.png into {out}")
    return 0


async def measure(nodes: int, time_scale: float, logs: Path, part: Sequence[str]) -> dict[str, Any]:
    """Run all experiments on one market; what its processes have said is kept in `logs`."""
    with tempfile.TemporaryDirectory(prefix="scale_", dir="/tmp") as name:  # PostgreSQL's user must get there
        folder = Path(name)
        folder.chmod(0o711)
        episode = simulate(nodes, folder / "episode.json", part)
        found = {"nodes": nodes, "hosts": HOSTS[nodes], "suspect_rounds": episode.terms["suspect_rounds"]}
        found["source"] = source()._asdict()
        try:
            with World(folder, time_scale) as world:
                async with HttpClient() as client:
                    for experiment in Experiments(Market(world, HOSTS[nodes], episode, time_scale, folder, client)).in_order():
                        figures = found[experiment.__name__] = await experiment()
                        shown = ", ".join(f"{key} {value:.4g}" for key, value in figures.items())
                        print(f"{nodes} nodes, {experiment.__name__}: {shown}", flush=True)
        finally:
            logs.mkdir(parents=True, exist_ok=True)
            for log in folder.rglob("*.log"):
                shutil.copyfile(log, logs / "-".join(log.relative_to(folder).parts))
    return found


def simulate(nodes: int, file: Path, part: Sequence[str] = BEGINNING) -> Episode:
    settings = *EPISODE, *part, f"providers={nodes}", f"policies=[{POLICY}]", f"out={file}"
    child([sys.executable, "-m", "wwwserve", "record", *settings])
    return load(file)


if __name__ == "__main__":
    sys.exit(main())
