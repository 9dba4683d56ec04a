"""`live_bridge compare`: run the same demand in the simulator and on real nodes, and compare the metrics."""

import argparse
import asyncio
import json
import math
import platform
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from importlib import metadata
from itertools import chain, product
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from live_bridge.engine.paced.pace import lag_warning
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.redaction import without_secrets
from live_bridge.tools.cluster import cluster_config as staging
from live_bridge.tools.cluster import real_engines
from live_bridge.tools.cluster.cluster_config import ClusterConfig
from live_bridge.tools.cluster.local_cluster import on_signals, scratch_folder
from live_bridge.tools.compare import behaviour, report
from live_bridge.tools.compare.behaviour import Observations
from live_bridge.tools.compare.metric_diff import Comparison, bounds_of, compare, floor_s, numbers, rewards
from live_bridge.tools.traffic.load_generator import RequestResult
from live_bridge.tools.traffic.node_lag import HostTooSlowError, NodeLag
from live_bridge.tools.traffic.replay import LiveRun, members_of, processes, replay
from live_bridge.tools.traffic.scenario import DEMAND_COLUMNS, Episode, RunResult
from wwwserve.conf import ConfigError
from wwwserve.conf.run_folder import new_folder
from wwwserve.games import OPEN
from wwwserve.packages import version
from wwwserve.plotting import optional_figure

FORMAT = 1
LATE_MS = 50.0
"""Timer lag of this process (p99, wall clock) above which the host was too busy for a valid measurement."""
WIDTH = 130
"""Width of a table without a terminal."""


def clients_note_of(*runs: LiveRun) -> str:
    return next((run.clients_note for run in runs if run.clients_note), "")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--policies", default=f"{OPEN.policy},always_on", metavar="A,B", help="default: %(default)s")
    parser.add_argument(
        "--repetitions", type=int, default=1, metavar="N", help="live runs of each policy; more reduce the noise (default: 1)"
    )
    parser.add_argument("--replays", type=int, default=20, metavar="N", help="runs of each policy in the simulator (default: 20)")
    parser.add_argument(
        "--out", type=Path, metavar="FOLDER", help="for compare.json and compare.png (default: runs/compare/SCENARIO/TIME)"
    )
    parser.add_argument(
        "--wandb", action="store_true", help="log to Weights & Biases too: online with an API key, offline without one"
    )
    staging.add_arguments(parser)


def HELP() -> str:  # noqa: N802 - a constant that is computed on first use
    """Return the table of bounds with their reasons."""
    return "bounds (by the load of the busiest engine), and why:\n" + report.bounds_text()


def run(args: argparse.Namespace) -> int:
    """Run, compare, show and write; return 1 when a bound is missed."""
    policies = staging.policies(args.policies)
    config = staging.read(args, policies)
    for key, value, low in (("--repetitions", args.repetitions, 1), ("--replays", args.replays, 2)):
        if value < low:
            raise ConfigError(f"command line: {key} must be >= {low}, got {value}")
    if args.wandb:
        report.check_wandb()
    console = Console(width=None if Console().is_terminal else WIDTH)
    with console.status("simulating the episode ..."):
        episode, observed = simulate_observed(config, policies, args.replays)
    config = real_engines.prepare(config, episode)
    console.print(report.headline(episode, config))
    names = dict(zip(episode.played, policies, strict=True))
    config, plays = _play_at_host_speed(config, episode, names, args, console, observed)
    floor = floor_s(config.time_scale, fake=config.engine == "fake")
    found = [compare(name, episode, [play.result for play in plays[name]], floor, streams=config.streams) for name in names]
    folder = args.out or new_folder(f"runs/compare/{episode.scenario}")
    return conclude(config, episode, found, plays, folder, console, log=args.wandb, observed=observed)


def simulate_observed(config: ClusterConfig, policies: Sequence[str], replays: int) -> tuple[Episode, dict[str, Observations]]:
    """Like `simulate_until_due`, with the observations of each policy."""
    with scratch_folder() as folder:
        file = folder / "observations.npz"
        episode = simulate_until_due(config._replace(scenario=(*config.scenario, f"observations={file}")), policies, replays)
        return episode, dict(zip(episode.played, Observations.recorded(file), strict=True))


def simulate_until_due(config: ClusterConfig, policies: Sequence[str], replays: int) -> Episode:
    """Simulate the episode. One that ends before the first deadline has no attainment, so it is watched for longer.

    errors   ConfigError, EpisodeError
    """
    episode = config.simulate(policies, replays)
    if len(episode.played) < len(policies):
        raise ConfigError(
            f"command line: --policies must differ in their names, got {','.join(policies)}; change `name` on one card"
        )
    if not episode.demand:
        raise ConfigError(f"command line: no request arrives in {episode.horizon_s:g} s; raise env.horizon_s or --load")
    if any(ask.arrival_s + ask.slo_s <= episode.horizon_s for ask in episode.demand):
        return episode
    due_s = episode.arrivals_until_s + min(ask.slo_s for ask in episode.demand)
    horizon_s = episode.decision_interval_s * math.ceil(due_s / episode.decision_interval_s)
    sys.stderr.write(f"no deadline lies within env.horizon_s={episode.horizon_s:g}, so the run is watched for {horizon_s:g} s\n")
    longer = (*config.scenario, f"env.arrivals_until_s={episode.arrivals_until_s}", f"env.horizon_s={horizon_s}")
    longer += (f"env.max_idle_s={horizon_s}",)
    return simulate_until_due(config._replace(scenario=longer), policies, replays)


def conclude(
    stage: ClusterConfig,
    episode: Episode,
    found: Sequence[Comparison],
    plays: dict[str, list[LiveRun]],
    folder: Path,
    console: Console,
    *,
    log: bool,
    observed: Mapping[str, Observations] | None = None,
) -> int:
    """Show and write the results; return the exit status."""
    for comparison in found:
        console.print(report.comparison(comparison))
    live = {name: [play.result for play in mine] for name, mine in plays.items()}
    if episode.is_elastic:
        console.print(report.providers(episode, live))
        console.print(report.ranking(episode, live))
    folder.mkdir(parents=True, exist_ok=True)
    flagged = _report_behaviour(observed or {}, folder, console)
    reward_note = episode.reward_function.note if episode.reward_function else ""
    for note in filter(None, (reward_note, clients_note_of(*chain(*plays.values())))):
        console.print(note, markup=False)
    for name, mine in plays.items():
        for line in report.failures(name, [result for play in mine for result in play.outcomes]):
            console.print(line, markup=False)
        for play in mine:
            for line in report.relieved(name, play.result.actions, play.ruled):
                console.print(line)
            if audit := play.audit:
                result = f"passed, {audit.entries} entries" if audit.passed else f"FAILED: {audit.error}"
                console.print(f"{name}: the ledger's audit {result}", markup=False)
    for line in report.remarks(found, {name: [play.punctuality for play in mine] for name, mine in plays.items()}, LATE_MS):
        console.print(line)
    content = report_content(stage, episode, found, plays) | {"behaviour": flagged}
    (folder / "compare.json").write_text(json.dumps(content, allow_nan=False) + "\n", encoding="utf-8")
    report.draw(episode, live, found, folder / "compare.png")
    files = [folder / name for name in ("compare.json", "compare.png", *(["behaviour.png"] if flagged else []))]
    for file in filter(Path.is_file, files):
        console.print(f"wrote {file}", soft_wrap=True)
    if log:
        console.print(report.log_to_wandb(content, folder), markup=False, soft_wrap=True)
    return 1 if content["verdict"] == "missed" else 0


def _report_behaviour(observed: Mapping[str, Observations], folder: Path, console: Console) -> dict[str, list[dict[str, Any]]]:
    """Write behaviour.png. Show and return the entries that differ, by policy."""
    episodes = {name: [one] for name, one in observed.items() if one.is_observed}
    flagged = {name: behaviour.differences(one) for name, one in episodes.items()}
    for name, entries in flagged.items():
        console.print(behaviour.verdict(name, entries), markup=False)
        if entries:
            console.print(report.observed_entries(entries))
    if episodes:
        _draw_behaviour(episodes, folder / "behaviour.png")
    return {name: [*map(asdict, entries)] for name, entries in flagged.items()}


@optional_figure("behaviour.png")
def _draw_behaviour(episodes: Mapping[str, Sequence[Observations]], path: Path) -> None:
    from live_bridge.tools.compare import behaviour_plot  # loads matplotlib

    behaviour_plot.draw(episodes).savefig(path, metadata={"Software": None})


def _play_at_host_speed(
    config: ClusterConfig,
    episode: Episode,
    names: dict[str, str],
    args: argparse.Namespace,
    console: Console,
    observed: Mapping[str, Observations],
) -> tuple[ClusterConfig, dict[str, list[LiveRun]]]:
    """Halve the default time scale until the host keeps up. Only the lag of the nodes decides that, never a result."""
    while True:
        lag = NodeLag(aborts=args.time_scale is None and config.time_scale > 2.0)
        try:
            plays = run_loop(_play_all(config, episode, names, args.repetitions, console, lag, observed))
        except* HostTooSlowError:
            for observations in observed.values():
                observations.live.clear()
            config = config._replace(time_scale=config.time_scale / 2.0)
            console.print(f"{lag.warning}; starting again with --time-scale {config.time_scale:g}", soft_wrap=True)
        else:
            if lag.warning:
                console.print(f"{lag.warning}; use a smaller --time-scale or an idle host", style="bold red", soft_wrap=True)
            return config, plays


async def _play_all(
    config: ClusterConfig,
    episode: Episode,
    names: dict[str, str],
    repetitions: int,
    console: Console,
    lag: NodeLag,
    observed: Mapping[str, Observations],
) -> dict[str, list[LiveRun]]:
    """Run every policy on real nodes, in turns, so that a drift of the host affects all alike; Ctrl-C ends all of them."""
    task = asyncio.current_task()
    assert task is not None
    on_signals(task.cancel, task.cancel)
    plays: dict[str, list[LiveRun]] = {}
    columns = (TextColumn("{task.description:<32}"), BarColumn(), TextColumn("{task.fields[status]}"), TimeElapsedColumn())
    try:
        with Progress(*columns, console=console, transient=True) as progress, scratch_folder() as folder:
            async with HttpClient() as client, real_engines.restored(real_engines.servers_of(config, client, folder)):
                for turn, (name, policy) in product(range(repetitions), names.items()):
                    label = name if repetitions == 1 else f"{name} {turn + 1} of {repetitions}"
                    bar = progress.add_task(label, total=len(episode.demand), status="nodes start")
                    tell = _teller(progress, bar, len(episode.demand))
                    live = await play(config, episode, policy, folder / f"{name}-{turn}", tell, lag, observations=observed[name])
                    plays.setdefault(name, []).append(live)
                    if warning := lag_warning((folder / f"{name}-{turn}").rglob("engine*.log")):
                        console.print(f"{label}: {warning}", style="bold red", markup=False, soft_wrap=True)
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    return plays


def _teller(progress: Progress, bar: Any, total: int) -> Callable[[RequestResult], None]:
    """Return the callback that advances a progress bar, or prints a line per tenth without a terminal."""

    def tell(_: RequestResult) -> None:
        done = int(progress.tasks[bar].completed) + 1
        status = f"{done} of {total} requests answered"
        progress.update(bar, completed=done, status=status)
        if not progress.console.is_terminal and done % max(total // 10, 100) == 0:
            print(f"{progress.tasks[bar].description}: {status}", file=sys.stderr, flush=True)

    return tell


async def play(
    stage: ClusterConfig,
    episode: Episode,
    policy: str,
    folder: Path,
    on_done: Callable[[RequestResult], None] = lambda _: None,
    lag: NodeLag | None = None,
    *,
    observations: Observations | None = None,
) -> LiveRun:
    """Run an episode on real nodes, from the first request to the horizon, and add it to `observations`.

    folder   for config files, data folders and logs of the nodes
    errors   ClusterError when a node does not start, or ends before the run does
    """
    async with processes(members_of(stage, episode, policy, folder), stage.ready_s) as nodes:
        interval_s = episode.decision_interval_s
        observe = partial(observations.watch, nodes.client, nodes.urls, interval_s=interval_s) if observations else None
        return await replay(nodes, episode, streams=stage.streams, meanwhile=observe, on_done=on_done, lag=lag)


def report_content(
    stage: ClusterConfig, episode: Episode, found: Sequence[Comparison], plays: dict[str, list[LiveRun]]
) -> dict[str, Any]:
    versions = {"wwwserve": version()} | {name: metadata.version(name) for name in ("numpy", "uvloop")}
    has_failed_audit = any(play.audit and not play.audit.passed for mine in plays.values() for play in mine)
    return {
        "format": FORMAT,
        "when": datetime.now(UTC).isoformat(timespec="seconds"),
        "host": {"machine": platform.machine(), "system": platform.platform(), "python": platform.python_version(), **versions},
        "source": episode.source,
        "stage": without_secrets(stage._asdict()),
        "scenario": episode.scenario,
        "seed": episode.seed,
        "horizon_s": episode.horizon_s,
        "requests": len(episode.demand),
        "demand": {name: [getattr(ask, name) for ask in episode.demand] for name in DEMAND_COLUMNS},
        "clients_note": clients_note_of(*chain(*plays.values())),
        "reward": episode.reward_settings,
        "verdict": "missed" if has_failed_audit or any(comparison.missed for comparison in found) else "within",
        "bounds": [bound._asdict() for bound in bounds_of(episode)],
        "policies": {comparison.policy: _policy(episode, comparison, plays[comparison.policy]) for comparison in found},
    }


def _policy(episode: Episode, comparison: Comparison, plays: Sequence[LiveRun]) -> dict[str, Any]:
    lines = [{key: _plain(value) for key, value in line._asdict().items()} for line in comparison.lines]
    return {
        "load": comparison.load,
        "replays": comparison.replays,
        "missed": comparison.missed,
        "lines": lines,
        "plays": [_one_play(play) | _totals(episode, play.result) for play in plays],
        "simulated": [_totals(episode, result) for result in episode.played[comparison.policy]],
    }


def _totals(episode: Episode, result: RunResult) -> dict[str, Any]:
    """Return the attainment of one run, and the reward and any costs of each provider."""
    totals = {"slo_attainment": numbers(result, episode)["slo_attainment"], "rewards": rewards(result, episode).tolist()}
    return totals | (result.costs._asdict() if result.costs else {})


def _one_play(play: LiveRun) -> dict[str, Any]:
    results = [{key: _plain(value) for key, value in result._asdict().items()} for result in play.outcomes]
    return {
        "punctuality": play.punctuality._asdict(),
        "begun_s": play.begun_s,
        "ruled": play.ruled,
        "audit": play.audit and play.audit._asdict(),
        "wealth": play.result.wealth.tolist(),
        "actions": None if play.result.actions is None else play.result.actions.tolist(),
        "counters": dict(play.result.counters),
        "executor": play.result.rows["executor"].tolist(),
        "outcomes": {key: [result[key] for result in results] for key in RequestResult._fields},
    }


def _plain(value: Any) -> Any:
    """Convert a value to JSON: null for a number that is not finite."""
    return None if isinstance(value, float) and not math.isfinite(value) else value
