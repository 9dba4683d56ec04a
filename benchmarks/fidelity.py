"""Replays published measurements of vLLM on GPUs through the engine model, and reports simulated against measured.

A measurement sets its workload and its server's limits, never a cost coefficient. fidelity_data/README.md describes the columns.
"""

import argparse
import csv
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
from matplotlib.figure import Figure

from wwwserve.agents.evaluation.plots import INK, draw_figure
from wwwserve.envs.config_files import profiles
from wwwserve.market import engine_model
from wwwserve.market.jit import allocate_records
from wwwserve.market.profile import EngineProfile, to_record

_DATA = Path(__file__).with_name("fidelity_data")
_PAGE = _DATA / "README.md"
_FIGURE = Path(__file__).parents[1] / "docs" / "figures" / "fidelity.png"
_MARKS = ("<!-- fidelity: written by `python -m benchmarks.fidelity` -->\n", "<!-- end of fidelity -->\n")
_METRICS = ("throughput, output tokens/s", "TPOT, ms", "TTFT, ms")
_SEEDS = 5
_ASYNC_SINCE = (0, 14)
"""The first version of vLLM that schedules asynchronously by default."""


class Point(NamedTuple):
    row: dict[str, str]
    measured: np.ndarray  # (metrics,), NaN where the source has no figure
    simulated: np.ndarray


def _server(row: dict[str, str]) -> EngineProfile:
    """Return the profile of a measurement, with the settings that its server is known to have had."""
    profile = profiles({row["profile"]})[row["profile"]].for_engine_model(2)
    release = tuple(map(int, row["vllm_version"].split(".")))
    return replace(
        profile,
        max_num_seqs=min(int(row["max_num_seqs"] or profile.max_num_seqs), engine_model.MAX_BATCH),
        max_num_batched_tokens=int(row["max_num_batched_tokens"] or profile.max_num_batched_tokens),
        kv_blocks=int(row["kv_tokens"]) // engine_model.BLOCK_TOKENS if row["kv_tokens"] else profile.kv_blocks,
        async_scheduling=profile.async_scheduling if release >= _ASYNC_SINCE else 0,
    )


def _workloads(row: dict[str, str]) -> Iterator[np.ndarray]:
    """Yield (requests, 3) arrays of arrival (s), prompt and output tokens: one for each seed if the workload is random."""
    if row["workload"].endswith(".csv"):
        yield np.genfromtxt(_DATA / row["workload"], delimiter=",", skip_header=1)[:, :3]
        return
    count, means = int(row["requests"]), [float(row["prompt_tokens"]), float(row["output_tokens"])]
    fixed, span_s = row["workload"] == "fixed", count / float(row["rate_per_s"] or "inf")
    for seed in range(1 if fixed and not span_s else _SEEDS):
        rng = np.random.default_rng(seed)
        lengths = np.ones((count, 2)) if fixed else rng.exponential(size=(count, 2))
        yield np.column_stack([span_s * np.sort(rng.random(count)), (lengths * means / lengths.mean(0)).round().clip(2)])


def _serve(server: EngineProfile, workload: np.ndarray, clients: int) -> np.ndarray:
    """Drive an engine from event to event, as the simulator does; each client waits for its answer before it sends again.

    returns  (3, requests) s: when a request is sent, and when its first and its last token are received
    """
    profile, engine = to_record(server)[0], allocate_records(engine_model.ENGINE, 1)[0]
    requests = allocate_records(engine_model.REQUEST, len(workload))
    engine_model.reset_engine(engine, 0.0)
    unsent, ready_s = deque(enumerate(workload.tolist())), deque([0.0] * clients)
    sent_s, wake_s = [], engine_model.NEVER
    while unsent or wake_s < engine_model.NEVER:
        send_s = max(unsent[0][1][0], ready_s[0]) if unsent and ready_s else engine_model.NEVER
        now = min(send_s, wake_s)
        engine_model.advance(engine, profile, requests, now)
        while engine_model.pop_finished(engine, requests, now) != engine_model.NONE:
            ready_s.append(now + server.http_overhead_s)
        if now == send_s:
            ready_s.popleft()
            index, (_, prompt, output) = unsent.popleft()
            requests[index].prompt_tokens, requests[index].output_tokens = int(prompt), int(output)
            engine_model.enqueue(engine, requests, index, now)
            sent_s.append(now)
        wake_s = engine_model.schedule_next(engine, profile, requests, now)
    return np.vstack([sent_s, np.transpose([(one.first_token_s, one.finish_s) for one in requests]) + server.http_overhead_s])


def _simulate(row: dict[str, str]) -> np.ndarray:
    """Simulate the metrics of a measurement: means over requests, or medians where the source gives those."""
    server, runs = _server(row), []
    for workload in _workloads(row):
        sent_s, first_s, last_s = _serve(server, workload, int(row["concurrency"] or row["requests"]))
        outputs = workload[:, 2]
        times_s = {"tpot": (last_s - first_s) / (outputs - 1), "ttft": first_s - sent_s}
        times_ms = [1e3 * (each.mean() if row[f"{name}_mean_ms"] else np.median(each)) for name, each in times_s.items()]
        runs.append([outputs.sum() / (last_s.max() - sent_s[0]), *times_ms])
    return np.array(np.mean(runs, axis=0))


def measurements(file: str = "measurements.csv") -> list[dict[str, str]]:
    return list(csv.DictReader((_DATA / file).read_text(encoding="utf-8").splitlines()))


def replay(row: dict[str, str]) -> Point:
    cells = [row["output_tokens_per_s"], *(row[f"{name}_mean_ms"] or row[f"{name}_p50_ms"] for name in ("tpot", "ttft"))]
    return Point(row, np.array([float(cell or "nan") for cell in cells]), _simulate(row))


def _median_errors(points: list[Point]) -> list[float]:
    """Median of |simulated / measured - 1| for each metric; NaN where no point measures it."""
    errors = np.abs([point.simulated / point.measured - 1 for point in points])
    return [np.nan if np.isnan(column).all() else float(np.nanmedian(column)) for column in errors.T]


def _table(points: list[Point]) -> str:
    groups: dict[str, list[Point]] = {}
    for point in sorted(points, key=lambda point: point.row["split"]):
        groups.setdefault("[{source}](https://github.com/{source}) | `{profile}` | {split}".format(**point.row), []).append(point)
    groups["**all held out** | |"] = [point for point in points if point.row["split"] == "held out"]
    groups["**all but fitted** | |"] = [point for point in points if point.row["split"] != "fitted"]
    table = "| source | profile | split | points | throughput | TPOT | TTFT |\n|---|---|---|---:|---:|---:|---:|\n"
    for label, group in groups.items():
        cells = ["-" if np.isnan(error) else f"{100 * error:.1f}" for error in _median_errors(group)]
        table += f"| {label} | {len(group)} | {' | '.join(cells)} |\n"
    return table


def _plot(points: list[Point], figure: Figure) -> None:
    """Simulated against measured, and below it their ratio, which logarithmic axes hide."""
    measured = np.array([point.measured for point in points])
    simulated = np.array([point.simulated for point in points])
    labels = np.array(["{source} ({split})".format(**point.row) for point in points])
    for metric, (above, below) in enumerate(figure.subplots(2, 3, sharex="col", height_ratios=(3, 2)).T):
        x = measured[:, metric]
        ends = [np.nanmin(x), np.nanmax(x)]
        above.loglog(ends, ends, color=INK, linewidth=0.7)
        above.set(title=_METRICS[metric], ylabel="simulated")
        below.axhline(1.0, color=INK, linewidth=0.7)
        below.set(xlabel="measured", ylabel="simulated / measured", yscale="log", ylim=(0.2, 3.2))
        below.set_yticks([0.25, 0.5, 0.8, 1, 1.25, 2], ["0.25", "0.5", "0.8", "1", "1.25", "2"])
        below.minorticks_off()
        for axes, unit in ((above, 1.0), (below, x)):
            for label in dict.fromkeys(labels):
                own, marker = labels == label, "^" if "held out" in label else "o"
                axes.scatter(x[own], (simulated[:, metric] / unit)[own], 16, marker=marker, alpha=0.85, label=label)
    figure.legend(*above.get_legend_handles_labels(), loc="outside lower center", ncols=3, frameon=False, fontsize=8)


def main() -> None:
    """Print the table, and write it and the plot into the docs."""
    parser = argparse.ArgumentParser("python -m benchmarks.fidelity", description=__doc__)
    parser.add_argument("--points", action="store_true", help="also print the signed errors of each point")
    arguments = parser.parse_args()
    points = [replay(row) for row in measurements()]
    for row, measured, simulated in points if arguments.points else ():
        label = "{source:42}{profile:20}{prompt_tokens:>7} in{output_tokens:>7} out{concurrency:>4}".format(**row)
        print(label, *(f"{error:+8.1%}" for error in simulated / measured - 1))
    table, page = _table(points), _PAGE.read_text(encoding="utf-8")
    _PAGE.write_text(page.split(_MARKS[0])[0] + table.join(_MARKS) + page.split(_MARKS[1])[1], encoding="utf-8")
    plot = draw_figure(_FIGURE, partial(_plot, points), (11.0, 6.4))
    print(f"Median absolute error, %\n{table}wrote {_PAGE} and {plot}")


if __name__ == "__main__":
    main()
