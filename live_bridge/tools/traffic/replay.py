"""Replays a simulated episode on whole nodes, and returns the run in the simulator's format."""

import asyncio
import json
import os
import signal
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from live_bridge.clock import Clock
from live_bridge.http.client import HttpClient
from live_bridge.ledger.audit import AuditFailure, audit_url
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster import real_engines
from live_bridge.tools.cluster.cluster_config import READY_S, STOP_S, ClusterConfig, write_node_configs
from live_bridge.tools.cluster.local_cluster import ClusterError, LocalCluster, NodeProcess, NodeState, states_of, tail, wealth_of
from live_bridge.tools.traffic.load_generator import SENT, LoadGenerator, RequestResult, Target, TimerLag
from live_bridge.tools.traffic.node_lag import NodeLag
from live_bridge.tools.traffic.scenario import EngineCosts, Episode, ProviderSpec, RunResult, rows


class Audit(NamedTuple):
    """The audit of a run's ledger: chain, signatures, rules and balances."""

    passed: bool
    entries: int = 0
    error: str = ""


class LiveRun(NamedTuple):
    """One live run of a policy."""

    result: RunResult
    outcomes: list[RequestResult]
    ruled: int  # decisions by the paper's rules, including those for which a policy was too slow or failed
    punctuality: TimerLag
    begun_s: float  # s since 1970
    audit: Audit | None = None  # of an elastic market
    clients_note: str = ""  # why the clients were not ordinary ones


class Nodes:
    """Running nodes, one for each provider. The first keeps the ledger."""

    def __init__(self, members: Sequence[NodeProcess], client: HttpClient, cluster: LocalCluster) -> None:
        self.members, self.client, self.cluster = members, client, cluster
        self.urls = [member.url for member in members]
        self._at_crash: dict[str, NodeState] = {}

    async def states(self) -> list[NodeState]:
        """Counts include those from before a crash."""
        states = await states_of(self.client, self.urls)
        return [state.plus(self._at_crash[state.id]) if state.id in self._at_crash else state for state in states]

    async def kill_and_restart(self, index: int) -> None:
        member, state = self.members[index], (await self.states())[index]
        self._at_crash[state.id] = state
        os.kill(self.cluster.pids()[member.name], signal.SIGKILL)
        await self.cluster.gone(member.name)
        await self.cluster.start([member])


def members_of(config: ClusterConfig, episode: Episode, policy: str, folder: Path) -> list[NodeProcess]:
    """Write the config files of nodes whose queues have no limit, as in the simulator."""
    return write_node_configs(config._replace(overrides={"limits.max_waiting": None} | config.overrides), episode, policy, folder)


@asynccontextmanager
async def processes(members: Sequence[NodeProcess], ready_s: float = READY_S) -> AsyncIterator[Nodes]:
    async with HttpClient() as client, LocalCluster(client, ready_s=ready_s, stop_s=STOP_S) as cluster:
        await cluster.start_network(members)
        yield Nodes(members, client, cluster)


async def replay(
    nodes: Nodes,
    episode: Episode,
    *,
    streams: bool = False,
    meanwhile: Callable[[Clock], Coroutine[Any, Any, None]] | None = None,
    on_done: Callable[[RequestResult], None] = lambda _: None,
    lag: NodeLag | None = None,
) -> LiveRun:
    """Send the episode's requests, and read the nodes at its horizon. `metric_diff.numbers` scores the result.

    meanwhile  runs beside the requests, with the episode's clock, and should end by the horizon
    errors     ClusterError when a node does not serve, or ends before the run does
    """
    client, urls = nodes.client, nodes.urls
    await nodes.cluster.until_serving(urls)
    await nodes.cluster.until_acquainted(urls)
    await real_engines.check_contexts(client, urls, episode)
    targets = await targets_of(client, urls, episode.places)
    clients, clients_note = await real_engines.choose_clients(client, nodes.members, episode)
    clock = Clock(node_settings(Path(nodes.members[0].words[-1]), {}).time_scale)
    if episode.is_elastic:  # begin at a decision, as the simulator does
        await clock.sleep(episode.decision_interval_s - clock.phase_s(episode.decision_interval_s))

    before = await nodes.states()
    clock, begun_s = Clock(clock.time_scale), time.time()
    load = LoadGenerator(targets, client, clock, on_done, stream=streams, clients=clients)
    async with asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(lag.watch(client, urls, clock)) if lag else None
        if meanwhile:
            tasks.create_task(meanwhile(clock))
        await load.play(episode.demand, episode.horizon_s)
        if watching:
            watching.cancel()
    await clock.sleep(episode.horizon_s - clock.now())
    for member, status in nodes.cluster.ended():
        raise ClusterError(f"{member.name}: has ended with status {status} during the run\n{tail(member)}")

    after = await nodes.states()
    result = run_result(episode, load.outcomes, before, after, await wealth_of(client, urls[0]))
    if episode.has_sessions:
        result = result._replace(counters={**result.counters, **load.cache_counters})
    ruled = sum(state.ruled(then.actions) for then, state in zip(before, after, strict=True))
    audit = await _audit(client, urls[0]) if episode.is_elastic else None
    return LiveRun(result, load.outcomes, ruled, load.punctuality, begun_s, audit, clients_note)


async def _audit(client: HttpClient, url: str) -> Audit:
    try:
        return Audit(passed=True, entries=(await audit_url(client, url)).entries)
    except AuditFailure as failure:
        return Audit(passed=False, error=str(failure))


async def targets_of(client: HttpClient, urls: Sequence[str], places: Sequence[ProviderSpec] = ()) -> list[Target]:
    """Return URL and model for each provider's clients; no model if the nodes differ, since any may execute a request."""
    named = [spec.named_model for spec in places]
    if any(named):  # by the scenario
        return [*map(Target, urls, named)]
    models = [await model_of(client, url) for url in urls]
    model = models[0] if len(set(models)) == 1 else None
    return [Target(url, model) for url in urls]


async def model_of(client: HttpClient, url: str) -> str:
    """Return the name of the model that a node serves."""
    with await client.request("GET", f"{url}/v1/models", first_byte_timeout_s=10.0) as reply:
        body = await reply.body(1 << 20)
        if reply.status != 200:
            raise ClusterError(f"{url}/v1/models: status must be 200, got {reply.status}: {body[:200].decode('utf-8', 'replace')}")
    return str(json.loads(body)["data"][0]["id"])


def run_result(
    episode: Episode,
    outcomes: Sequence[RequestResult],
    before: Sequence[NodeState],
    after: Sequence[NodeState],
    wealth: Mapping[str, float],
) -> RunResult:
    """Convert a live run to the simulator's format; requests that were not sent in time count as unfinished.

    before   states of the nodes at the start
    after    states at the end
    wealth   final credits by node id, from the ledger
    """
    results = [*outcomes, *[SENT] * (len(episode.demand) - len(outcomes))]
    index = {state.id: i for i, state in enumerate(after)}
    executors = [  # an unanswered request counts for its origin, as in the simulator
        index.get(result.executor, -1) if result.executor else ask.provider
        for ask, result in zip(episode.demand, results, strict=True)
    ]
    ends = ([result.latency_s for result in results], [result.ttft_s for result in results], [result.status for result in results])
    prices = len(episode.terms.get("price_levels") or ()) if episode.terms.get("payment") else 0
    levels = np.sum([state.levels(then.actions, prices) for then, state in zip(before, after, strict=True)], axis=0)
    actions = levels if levels.any() else None
    counters = {
        name: [state.counters.get(name, 0) - then.counters.get(name, 0) for then, state in zip(before, after, strict=True)]
        for name in dict.fromkeys(name for state in after for name in state.counters)
    }
    pairs = list(zip(before, after, strict=True))
    costs = EngineCosts(*([getattr(state, name) - getattr(then, name) for then, state in pairs] for name in EngineCosts._fields))
    balances = np.array([wealth[state.id] for state in after])
    return RunResult(rows(episode.demand, executors, *ends), balances, actions, counters, costs if episode.is_elastic else None)
