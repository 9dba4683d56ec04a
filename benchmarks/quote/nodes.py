"""Plays the shipped router with and without its quote on real nodes in virtual time. Rows are cached in runs/quote/nodes."""

import argparse
import json
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from benchmarks import virtual_nodes
from benchmarks.measure import ROOT, command_line
from benchmarks.published import Found
from benchmarks.quote.report import ROUTER
from benchmarks.virtual_schedulers import VirtualMarket
from live_bridge.tools import cluster_config
from live_bridge.tools.metric_diff import numbers
from live_bridge.tools.scenario import Episode, RunResult
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.statistics import Array, cell, margin_of_error
from wwwserve.agents.git_info import source
from wwwserve.conf import read_yaml

FOLDER = Path("runs/quote/nodes")
REPLAYS = 8
"""Of each episode in the simulator."""
QUOTES = "learned", "formula"
METRICS = {
    "welfare": ("welfare", 1, ",.0f"),
    "slo_attainment": ("attainment, %", 100, ".1f"),
    "gpu_cost": ("GPU cost, %", 100, ".1f"),
}
"""Label, scale and format."""


def write_router_without_quote() -> Path:
    folder = FOLDER / f"{ROUTER}_formula"
    shutil.copytree(ROOT / "policies_trained" / ROUTER, folder, dirs_exist_ok=True)
    card = read_yaml(folder / "card.yaml") | {"name": folder.name}
    del card["quote_weights"]
    (folder / "card.yaml").write_text(yaml.safe_dump(card, sort_keys=False), encoding="utf-8")
    return folder.resolve()


def score(episode: Episode, results: list[RunResult]) -> dict[str, float]:
    """Average METRICS over runs of one episode."""
    scores = [numbers(result, episode) for result in results]
    return {key: round(float(np.mean([one[key] for one in scores])), 4) for key in METRICS}


def on_schedulers(episode: Episode, policy: str) -> dict[str, Any]:
    began_s = time.process_time()
    market = VirtualMarket(episode, policy)
    attainment, gpu_cost = market.play()
    scores = {"welfare": market.welfare, "slo_attainment": attainment, "gpu_cost": gpu_cost}
    return {"nodes": {key: round(value, 4) for key, value in scores.items()}, "cpu_s": round(time.process_time() - began_s, 2)}


def on_nodes(config: cluster_config.ClusterConfig, episode: Episode, policy: str) -> dict[str, Any]:
    run = virtual_nodes.play(config, episode, policy)
    return {"nodes": score(episode, [run.result]), "cpu_s": round(run.cpu_s, 2)}


def play(nodes: int, horizon_s: int, seed: int, policies: list[str], *, schedulers: bool) -> dict[str, Any]:
    """Take the market and the limits of `live_bridge compare`."""
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    args = parser.parse_args(
        ["--scenario=waves", f"--nodes={nodes}", "--time-scale=1", f"--seed={seed}", f"env.horizon_s={horizon_s}"]
    )
    config = cluster_config.read(args, policies)
    episode = config.simulate(policies, REPLAYS)
    with ThreadPoolExecutor(1 if schedulers else len(policies)) as pool:
        runs = list(pool.map(partial(on_schedulers, episode) if schedulers else partial(on_nodes, config, episode), policies))
    row: dict[str, Any] = {"seed": seed, "nodes": nodes, "horizon_s": horizon_s, "requests": len(episode.demand)}
    for quote, run, replays in zip(QUOTES, runs, episode.played.values(), strict=True):
        row[quote] = run | {"simulator": score(episode, replays)}
    return row


def _interval(values: Array, form: str) -> str:
    if len(values) == 1:
        return format(values[0], form)
    return cell(values.mean() + margin_of_error(values) * np.array([0, -1, 1]), form)


def table(results: Found) -> str:
    episodes, rows = results["episodes"], []
    for key, (label, scale, form) in METRICS.items():
        cells = [label]
        for world in "nodes", "simulator":
            learned, formula = (scale * np.array([row[quote][world][key] for row in episodes]) for quote in QUOTES)
            cells += [format(formula.mean(), form), _interval(learned - formula, f"+{form}")]
        rows.append(cells)
    title = f"{len(episodes)} episodes of {episodes[0]['horizon_s']:,} s, {episodes[0]['nodes']} providers"
    columns = [title, "nodes, formula", "added by the quote", "simulator, formula", "added by the quote"]
    ratios = np.array([row["learned"]["cpu_s"] / row["formula"]["cpu_s"] for row in episodes])
    cpu_time = f"With the quote, CPU time per request is {_interval(ratios, '.3f')} times that with the formula."
    return f"{markdown(columns, rows)}\n\n{cpu_time}"


def main() -> None:
    parser = command_line("quote.nodes", __doc__, "one episode of a minute")
    parser.add_argument("--episodes", type=int, default=4, metavar="N", help="default: %(default)s")
    parser.add_argument("--nodes", type=int, default=4, choices=range(4, 13), metavar="N", help="4 to 12 (default: %(default)s)")
    parser.add_argument("--horizon-s", type=int, default=2400, metavar="S", help="of an episode (default: %(default)s)")
    parser.add_argument("--schedulers", action="store_true", help="run only the nodes' schedulers, which is much faster")
    args = parser.parse_args()
    if args.episodes < 1:
        parser.error(f"--episodes must be >= 1, got {args.episodes}")
    count, horizon_s = (1, 60) if args.quick else (args.episodes, args.horizon_s)
    policies = [ROUTER, str(write_router_without_quote())]
    origin = source()._asdict()
    episodes = []
    for seed in range(FIRST_SEED, FIRST_SEED + count):
        file = FOLDER / f"{'schedulers-' if args.schedulers else ''}{args.nodes}-{horizon_s}-{seed}.json"
        if not file.exists():
            write_results(file, origin | play(args.nodes, horizon_s, seed, policies, schedulers=args.schedulers))
            print(f"done: {file}", file=sys.stderr)
        episodes.append(json.loads(file.read_bytes()))
    if args.json:
        write_results(args.json, {"episodes": episodes})
    print(table({"episodes": episodes}))


if __name__ == "__main__":
    main()
