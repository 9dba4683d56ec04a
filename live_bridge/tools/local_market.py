"""`live_bridge up`: run a whole market with simulated clients on this machine, for a given time or until Ctrl-C."""

import argparse
import asyncio
import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from rich import box
from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from live_bridge.clock import Clock
from live_bridge.engine.paced.pace import lag_warning
from live_bridge.event_loop import run_loop
from live_bridge.http.client import HttpClient
from live_bridge.http.types import HttpError
from live_bridge.tables import attainment_text
from live_bridge.tools.cluster import cluster_config as staging
from live_bridge.tools.cluster import real_engines
from live_bridge.tools.cluster.cluster_config import ClusterConfig
from live_bridge.tools.cluster.local_cluster import (
    LocalCluster,
    NodeProcess,
    NodeState,
    on_signals,
    scratch_folder,
    state_of,
    states_of,
)
from live_bridge.tools.compare import report
from live_bridge.tools.compare.compare_simulator import WIDTH
from live_bridge.tools.compare.metric_diff import rewards
from live_bridge.tools.traffic.load_generator import LoadGenerator, RequestResult, repeated
from live_bridge.tools.traffic.replay import run_result, targets_of
from live_bridge.tools.traffic.scenario import FAILED, FINISHED, Episode, RequestSpec
from wwwserve.agents.policies.registry import default_provider
from wwwserve.agents.policies.training_terms import read_terms
from wwwserve.conf import ConfigError
from wwwserve.games import OPEN, game_of
from wwwserve.market.action import TIER_NAMES

LOOK_S = 2.0
"""Wall-clock time between two tables."""
GPU_STYLES = {"serving": "green", "released": "dim", "paused": "dim", "down": "bold red"}
MOST_LATE_S = 0.5
"""Market s that nodes may take to show their status, before this host is too slow for them."""


class MarketRun(NamedTuple):
    episode: Episode
    members: list[NodeProcess]
    load: LoadGenerator
    asks: list[RequestSpec]  # sent requests, one for each result
    ids: dict[str, int]  # node id -> provider
    late_s: list[float]  # market s that the slowest node took to show its status, each time
    first: Sequence[NodeState] = ()  # of each node, when the load began


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--duration", type=float, default=0.0, metavar="S", help="wall-clock seconds; 0 = until Ctrl-C (default: 0)"
    )
    parser.add_argument(
        "--policy",
        metavar="NAME",
        help="a name or a folder, whose card sets the market and the scenario "
        f"(default: {OPEN.policy}, or the default policy of another market=NAME)",
    )
    parser.add_argument(
        "--data-dir", type=Path, metavar="FOLDER", help="keeps configs, logs and ledger (default: a temporary folder)"
    )
    staging.add_arguments(parser)


def run(args: argparse.Namespace) -> int:
    """Run a market; return 1 when a node has ended unexpectedly."""
    policy, *more = staging.policies(_default_policy(args) if args.policy is None else args.policy)
    if more:
        raise ConfigError(f"command line: --policy must be one, got {1 + len(more)}")
    if not args.duration >= 0.0:
        raise ConfigError(f"command line: --duration must be >= 0 s, got {args.duration:g}")
    config = staging.read(args, [policy])
    console = Console(width=None if Console().is_terminal else WIDTH)
    with console.status("drawing the demand ..."):
        episode = config.simulate([])
    config = real_engines.prepare(config, episode)
    if args.time_scale is None and config.is_elastic:  # unlike `compare`, it cannot start again if the host falls behind
        config = config._replace(time_scale=max(config.time_scale / 2.0, 1.0))
    with nullcontext(args.data_dir) if args.data_dir else scratch_folder() as folder:
        return run_loop(_up(config, episode, policy, folder, args.duration, console))


def _default_policy(args: argparse.Namespace) -> str:
    terms = read_terms(staging.given_settings(args).get("market", OPEN.market))
    return default_provider(terms) if terms.payment else game_of(asdict(terms)).policy


async def _up(config: ClusterConfig, episode: Episode, policy: str, folder: Path, duration_s: float, console: Console) -> int:
    """Start nodes, generate load, show tables, stop."""
    task = asyncio.current_task()
    assert task is not None
    members = staging.write_node_configs(config, episode, policy, folder)
    client = HttpClient()
    over = asyncio.Event()
    on_signals(over.set, task.cancel)
    try:
        async with (
            real_engines.restored(real_engines.servers_of(config, client, folder)),
            LocalCluster(client, ready_s=config.ready_s, stop_s=staging.STOP_S) as cluster,
        ):
            starting = asyncio.create_task(_start(cluster, members))
            await _first_of(starting, over)
            if not starting.done():
                starting.cancel()
                return 130
            await starting
            show = await _open(config, episode, members, client, console)
            engines = " on paced vLLM" if config.engine == "paced" else ""
            console.print(f"{len(members)} nodes{engines}, policy {policy}, {config.time_scale:g}x real time; Ctrl-C ends it")
            console.print(f"dashboard: [bold]{members[0].url}/[/]   OpenAI API: {members[0].url}/v1", soft_wrap=True)
            if episode.reward_function:
                console.print(episode.reward_function.note, markup=False)
            await _watch(config, show, cluster, client, duration_s, over, console)
            states = await _states(client, members)
            console.print(_nodes(show, states, cluster))
            console.print(_line(show, states))
            console.print(summary(show, streams=config.streams))
            if too_slow := lag_warning(folder.rglob("engine*.log")) or slowness(show.late_s):
                console.print(f"[bold red]{too_slow}[/]")
            for line in report.failures(policy, show.load.outcomes):
                console.print(line, markup=False)
            ended = [f"{member.name} has ended with status {status}" for member, status in cluster.ended()]
    except asyncio.CancelledError:
        return 130
    finally:
        await client.close()
    console.print("all nodes have stopped")
    for line in ended:
        console.print(f"[bold red]{line}[/]")
    return 1 if ended else 0


async def _start(cluster: LocalCluster, members: Sequence[NodeProcess]) -> None:
    await cluster.start_network(members)
    await cluster.until_serving([member.url for member in members])


async def _first_of(task: asyncio.Task[Any], over: asyncio.Event, timeout_s: float | None = None) -> None:
    waiting = asyncio.create_task(over.wait())
    await asyncio.wait({task, waiting}, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()


async def _open(
    config: ClusterConfig, episode: Episode, members: list[NodeProcess], client: HttpClient, console: Console
) -> MarketRun:
    """Map node ids to providers, and start the load."""
    await real_engines.check_contexts(client, [member.url for member in members], episode)
    targets = await targets_of(client, [member.url for member in members], episode.places)
    clients, note = await real_engines.choose_clients(client, members, episode)
    if note:
        console.print(note, markup=False, soft_wrap=True)
    first = await states_of(client, [member.url for member in members])
    load = LoadGenerator(targets, client, Clock(config.time_scale), stream=config.streams, clients=clients)
    return MarketRun(episode, members, load, [], {state.id: i for i, state in enumerate(first)}, [], first)


async def _watch(
    config: ClusterConfig,
    show: MarketRun,
    cluster: LocalCluster,
    client: HttpClient,
    duration_s: float,
    over: asyncio.Event,
    console: Console,
) -> None:
    """Generate load until the time is over or a signal arrives, and show tables periodically."""

    def asks() -> Iterator[RequestSpec]:
        for ask in repeated(show.episode.demand, show.episode.arrivals_until_s):
            show.asks.append(ask)
            yield ask

    until_s = duration_s * config.time_scale if duration_s > 0.0 else math.inf
    playing = asyncio.create_task(show.load.play(asks(), until_s))
    terminal = console.is_terminal
    with Live(console=console, auto_refresh=False, transient=True) as live:
        while not (playing.done() or over.is_set()):
            await _first_of(playing, over, LOOK_S)
            asked_s = time.monotonic()
            states = await _states(client, show.members)
            show.late_s.append((time.monotonic() - asked_s) * config.time_scale)
            table = Group(_nodes(show, states, cluster), Text(_line(show, states)), Text(slowness(show.late_s), "bold red"))
            if terminal:
                live.update(table, refresh=True)
            else:
                console.print(_line(show, states))
    playing.cancel()
    with suppress(asyncio.CancelledError):
        await playing


async def _states(client: HttpClient, members: Sequence[NodeProcess]) -> list[NodeState | None]:
    """Return the status of each node; None for one that does not answer."""

    async def one(member: NodeProcess) -> NodeState | None:
        try:
            return await state_of(client, member.url)
        except HttpError:  # it has crashed, as the table shows
            return None

    return list(await asyncio.gather(*(one(member) for member in members)))


def _line(show: MarketRun, states: Sequence[NodeState | None]) -> str:
    """Return a summary of all clients, and of the GPUs of an elastic market, in one line."""
    outcomes = show.load.outcomes
    done = [one for one in outcomes if one.status == FINISHED]
    failed = sum(one.status == FAILED for one in outcomes)
    mean = f", mean latency {np.mean([one.latency_s for one in done]):.1f} s" if done else ""
    attained = f", {attainment_text(_attained(show))} within SLO" if done or failed else ""
    return f"{len(outcomes)} asked, {len(done)} answered, {failed} failed{attained}{mean}{_gpus(show, states)}"


def _gpus(show: MarketRun, states: Sequence[NodeState | None]) -> str:
    pairs = [(first, state) for first, state in zip(show.first, states, strict=False) if state]
    always_on = sum(state.always_on_dollars - first.always_on_dollars for first, state in pairs)
    if not show.episode.is_elastic or not always_on:
        return ""
    engines = Counter(engine for state in states for engine in (state.engine_states if state else ["unknown"]))
    released = f"{engines['released'] + engines['paused']} of {engines.total()} GPUs released"
    others = "".join(f", {engines[state]} {state}" for state in ("down", "unknown") if engines[state])
    share = sum(state.dollars - first.dollars for first, state in pairs) / always_on
    return f"; {released}{others}, cost {share:.0%} of always on"


def _earnings(episode: Episode, first: NodeState, state: NodeState) -> list[str]:
    """Return the cells of a provider of an elastic market: its GPU, and cost and reward since the load began."""
    dollars, totals = state.dollars - first.dollars, state.totals
    earned = sum(state.balances.values()) - episode.initial_wealth
    missed = totals["missed"] + totals["failed"]
    reward = episode.reward.reward(attained=totals["attained"], missed=missed, earned=earned, dollars=dollars)
    gpus = " ".join(f"[{GPU_STYLES.get(engine, 'yellow')}]{engine}[/]" for engine in dict.fromkeys(state.engine_states))
    return [gpus, f"{dollars:.2f}", f"{reward:.0f}"]


def _shaped_rewards(show: MarketRun, states: Sequence[NodeState | None]) -> list[str]:
    """Return each provider's reward by the reward function, which needs the state of all of them."""
    known = [state for state in states if state]
    sent = show.asks[: len(show.load.outcomes)]
    if len(known) < len(states) or not sent:
        return ["-"] * len(states)
    so_far = show.episode._replace(demand=sent, horizon_s=sent[-1].arrival_s)
    wealth = {state.id: sum(state.balances.values()) for state in known}
    return [f"{reward:.0f}" for reward in rewards(run_result(so_far, show.load.outcomes, show.first, known, wealth), so_far)]


def slowness(late_s: Sequence[float]) -> str:
    """Say that this host is too slow for these nodes, if it is; takes MarketRun.late_s."""
    mean_s = sum(late_s) / max(len(late_s), 1)
    if mean_s <= MOST_LATE_S:
        return ""
    return f"this host is too slow for these figures: nodes are late by {mean_s:.1f} s of their time; use a smaller --time-scale"


def _attained(show: MarketRun) -> float:
    """Return the share of finished and failed requests that met their latency target."""
    ended = [(ask, one) for ask, one in zip(show.asks, show.load.outcomes, strict=False) if one.status in {FINISHED, FAILED}]
    return sum(one.is_in_time(ask) for ask, one in ended) / len(ended) if ended else math.nan


def _nodes(show: MarketRun, states: Sequence[NodeState | None], cluster: LocalCluster) -> Table:
    table = Table(title="the market (from peers: requests of peers)", title_justify="left", box=box.SIMPLE_HEAD, pad_edge=False)
    is_elastic = show.episode.is_elastic
    table.caption = "reward: without the latency term" if is_elastic else None
    shaped = _shaped_rewards(show, states) if show.episode.reward_function else []
    for name in ("node", "engine"):
        table.add_column(name)
    for name in (
        "asked",
        "busy",
        "queue",
        "in SLO",
        "from peers",
        *(("GPU", "cost ($)", "unshaped" if shaped else "reward") if is_elastic else ("credit", "stake")),
        *(["reward"] if shaped else []),
    ):
        table.add_column(name, justify="right")
    ended = {member.name: status for member, status in cluster.ended()}
    for i, (member, state) in enumerate(zip(show.members, states, strict=True)):
        asked = str(sum(ask.provider == i for ask in show.asks[: len(show.load.outcomes)]))
        engine = show.episode.places[i].profile_name
        if state is None:
            gone = f"ended ({ended[member.name]})" if member.name in ended else "no answer"
            table.add_row(member.name, engine, asked, f"[bold red]{gone}[/]")
            continue
        due = sum(state.totals[name] for name in ("attained", "missed", "failed"))
        row = [str(state.totals["in_flight"]), str(state.totals["queued"])]
        row += [attainment_text(state.totals["attained"] / due) if due else "-", str(state.totals["executed_for_others"])]
        if is_elastic:
            row += _earnings(show.episode, show.first[i], state)
        else:
            row += [f"{state.balances[name]:.1f}" for name in ("credit", "stake")]
        table.add_row(member.name, engine, asked, *row, *shaped[i : i + 1])
    return table


def summary(show: MarketRun, *, streams: bool = True) -> Table:
    """Return the table of results, in total and per node; without `streams`, the time to the first token is unknown."""
    table = Table(title="results of requests", title_justify="left", box=box.SIMPLE_HEAD, pad_edge=False)
    table.add_column("users of")
    for name in ("asked", "done", "failed", "in SLO", "mean (s)", "p95 (s)", "TTFT (s)", "by peers"):
        table.add_column(name, justify="right")
    pairs = list(zip(show.asks, show.load.outcomes, strict=False))
    groups = [("all", pairs)] + [
        (member.name, [pair for pair in pairs if pair[0].provider == i]) for i, member in enumerate(show.members)
    ]
    tiers = sorted({ask.tier for ask, _ in pairs})
    if len(tiers) > 1:
        groups[1:1] = [(TIER_NAMES[tier], [pair for pair in pairs if pair[0].tier == tier]) for tier in tiers]
    for name, mine in groups:
        table.add_row(name, str(len(mine)), *_service(show, mine, streams=streams))
    return table


def _service(show: MarketRun, mine: Sequence[tuple[RequestSpec, RequestResult]], *, streams: bool) -> list[str]:
    """Return one row of results: counts, and with any answers their latencies and executors."""
    done = [(ask, one) for ask, one in mine if one.status == FINISHED]
    failed = sum(one.status == FAILED for _, one in mine)
    counts = [str(len(done)), str(failed)]
    if not done:
        return counts + ["-"] * 5
    latencies = [one.latency_s for _, one in done]
    within = sum(one.is_in_time(ask) for ask, one in done) / (len(done) + failed)
    times = [f"{np.mean(latencies):.1f}", f"{np.percentile(latencies, 95):.1f}"]
    times.append(f"{np.mean([one.ttft_s for _, one in done]):.2f}" if streams else "-")
    delegated = sum(bool(one.executor) and show.ids.get(one.executor) != ask.provider for ask, one in mine) / len(mine)
    return [*counts, attainment_text(within), *times, f"{delegated:.1%}"]
