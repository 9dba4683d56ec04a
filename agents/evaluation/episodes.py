"""Plays one policy in a batch of episodes, and measures them."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated, Literal

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.output_files import ANIMATION_FORMATS, check_output_file, check_output_folder
from wwwserve.agents.evaluation.results import NO_LIMITS, Evaluation, PolicyResult
from wwwserve.agents.evaluation.trained_game import describe_limits, trained_overrides
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.registry import HINDSIGHT, total_steps
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import as_overrides, configure, resolve_setting, values_of
from wwwserve.conf.unused import Unused
from wwwserve.envs import memory
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.count_bins import DAY_S
from wwwserve.envs.sim import tables
from wwwserve.errors import warn_once
from wwwserve.market.action import head_sizes
from wwwserve.market.market_config import Range

if TYPE_CHECKING:  # policies and environments are slow to import, and wait until the settings are checked
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

OnActions = Callable[[np.ndarray], None]
OnBatch = Callable[["BatchedMarket", str, int], OnActions | None]
"""Gets a new batch, the name of its policy and the index of its first episode."""
WEALTH_SAMPLES = 150
_SETTINGS_OF_POLICY = {"paper": "market.paper_*", "paper_central": "market.central_usage_target", "tier_pools": "env.pool_shares"}
_THREADED_REQUESTS = 500
"""Requests in one step of a batch. With fewer, handing it to threads costs about as much as they save."""
_CHUNK_PROVIDERS, _CHUNK_REQUESTS = 8192, 8_000_000
"""Most that share a stream of a policy's random draws. Published results depend on them."""
_BATCH_BYTES = 800e6
"""Most memory for the episodes that are simulated at once."""
_LIBRARY_BYTES, _LIBRARY_ADDRESSES = 120e6, 400e6
"""For the compiled rules and the libraries that are loaded later. LLVM aborts the process if it finds no room."""
_PICTURED_VALUES = 2_000_000
"""Most latencies, and most samples of wealth, that an evaluation keeps of a policy. Only pictures show them."""
_SEED_VALUES, _PROVIDER_VALUES = 120, 32
"""Numbers that an evaluation keeps of each episode, and of each provider in it."""
_HINDSIGHT_COPIES = 5
"""Of all tables, while it saves and restores them."""


@dataclass(frozen=True, kw_only=True)
class Settings(Simulation):
    """conf/evaluate.yaml and the files of its groups."""

    policies: list[str] | None
    seeds: Annotated[int, Range(2, 100_000, "seeds")]
    first_seed: Annotated[int, Range(0, 2**31, "")]
    output: str | None
    gif: str | None
    table_episodes: Annotated[int, Range(0, 100_000, "episodes")] = 0
    deterministic: bool = False
    limits: Literal["scenario", "card"] = "scenario"
    alone: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        check_output_folder("output", self.output)
        check_output_file("gif", self.gif, list(ANIMATION_FORMATS))
        check_tables(self.table_episodes, "seeds", self.seeds)

    def unused_settings(self) -> Iterator[Unused]:
        yield from super().unused_settings()
        for policy, pattern in _SETTINGS_OF_POLICY.items():
            if self.policies and policy not in self.policies:
                yield (pattern,), f"on these policies; add {policy} to policies"

    @property
    def policy_names(self) -> list[str]:
        if self.policies is not None:
            return self.policies
        if self.env.buyers:  # a load balancer would sell nothing
            return ["tuned_autoscaler", "pricing_rule", "always_on"]
        return (
            ["tuned_autoscaler", "hpa", "always_on"] if self.market.elastic else ["local_only", "paper", "paper_central", "central"]
        )


def configure_for_policies[Chosen: Simulation](kind: type[Chosen], overrides: Sequence[str], config: str) -> Chosen:
    """Read the settings of a command that plays `policies`, in the game of their training unless `overrides` set another."""
    policies = resolve_setting("policies", overrides, config)
    names = [name for name in (policies if isinstance(policies, list) else [policies]) if isinstance(name, str)]
    trained = trained_overrides(names, {key: str(value) for key, value in values_of(overrides).items()})
    return configure(kind, [*as_overrides(trained), *overrides], config)


def run_episodes(
    market: "BatchedMarket", policy: "LoadedPolicy", first_seed: int, *, on_step: Callable[[], None] | None = None
) -> Evaluation:
    """Run one policy for an episode in every network of a new market of seed `first_seed`, and measure it.

    errors   ConfigError for an episode without a due request, and for actions that the market refuses
    """
    return evaluation_of(market, policy, play_episodes(market, policy, on_step), first_seed, None)


def seed_chunks(simulation: Simulation, seeds: int) -> list[range]:
    """Split the seeds of an evaluation into chunks. A policy draws for the episodes of a chunk as if they were one batch."""
    requests = max(tables.mean_requests(simulation.env.for_evaluation(), simulation.profiles), 1.0)
    size = max(1, min(_CHUNK_PROVIDERS // simulation.env.population, int(_CHUNK_REQUESTS / requests)))
    if simulation.env.horizon_s > DAY_S:
        size = 1
    return [range(first, min(first + size, seeds)) for first in range(0, seeds, size)]


def batch_size(simulation: Simulation, policy: "LoadedPolicy", *, record: bool) -> int:
    """Count the episodes that may be simulated at once. They leave half of the free memory to results and libraries."""
    market = simulation.env.for_evaluation(), simulation.market, simulation.profiles
    resident = tables.network_bytes(*market, record=record) * (2 if simulation.env.buyers else 1)  # their rows are copied again
    if policy.name == HINDSIGHT:
        resident += _HINDSIGHT_COPIES * tables.reserved_bytes(*market, record=False)
    free, addresses = memory.free_bytes()
    size = min(_BATCH_BYTES, free / 2) / resident
    if math.isfinite(addresses):
        size = min(size, (addresses - _LIBRARY_ADDRESSES) / 2 / (resident + tables.reserved_bytes(*market, record=record)))
    return max(1, int(size))


def split_evenly(chunk: range, size: int) -> list[range]:
    count = math.ceil(len(chunk) / size)
    return [chunk[first:last] for first, last in pairwise(len(chunk) * index // count for index in range(count + 1))]


def picture_strides(simulation: Simulation, seeds: int) -> tuple[int, int]:
    """Return n, where an evaluation keeps every nth latency, and likewise for the samples of wealth."""
    env = simulation.env.for_evaluation()
    latencies, samples = tables.mean_requests(env, simulation.profiles), env.population * min(env.steps, 2 * WEALTH_SAMPLES)
    return max(1, math.ceil(seeds * latencies / _PICTURED_VALUES)), math.ceil(seeds * samples / _PICTURED_VALUES)


def check_size(simulation: Simulation, key: str, seeds: int, policies: int) -> None:
    """Raise ConfigError for an evaluation without demand, or one that does not fit in memory; `key` names the seeds.

    policies   whose requests are recorded and measured; 0 = only rewards are kept
    """
    env = simulation.env.for_evaluation()
    requests = tables.mean_requests(env, simulation.profiles)
    if not requests:
        raise ConfigError(
            f"env={env.name}: providers.*.demand generates no requests; give a schedule a rate above 0, or name a trace"
        )
    market = env, simulation.market, simulation.profiles, bool(policies or env.buyers)
    network = tables.network_bytes(*market)
    reserved = tables.reserved_bytes(*market) + _LIBRARY_ADDRESSES
    memory.require(f"one episode of env={env.name}", None, network + _LIBRARY_BYTES, reserved_bytes=reserved)
    pictured = sum(min(seeds * values, _PICTURED_VALUES) for values in (requests, WEALTH_SAMPLES * env.population))
    kept = _SEED_VALUES + _PROVIDER_VALUES * env.population
    # joining the batches copies the results of one policy, and the bootstrap holds up to seven arrays of its resamples
    each = 8 * ((policies + 1) * kept + (7 if policies else 2) * metrics.RESAMPLES)
    memory.require(key, seeds, each, network + 8 * policies * pictured)


def check_tables(episodes: int, key: str, seeds: int) -> None:
    """Refuse tables of more episodes than the `seeds` of the setting `key`."""
    if episodes > seeds:
        raise ValueError(f"table_episodes must be <= {key} = {seeds}, got {episodes}; raise {key}")


def make_batch(simulation: Simulation, policy: "LoadedPolicy", seed: int, chunk: range, *, record: bool) -> "BatchedMarket":
    if target := simulation.env.limits.target_attainment:
        seated = {override.name for override in policy.overrides.values()}
        if policy.name == "local_only" and (others := sorted(seated - {"local_only"})):
            raise ConfigError(
                f"env.limits.target_attainment: must be null among local_only, which plays without a target, got {target}; "
                f"{others[0]} would lose its target too. Set it to null, or choose other peers"
            )
        if policy.name != "local_only" and "local_only" in seated:
            warn_once("env.limits.target_attainment: makes local_only trade among other policies; set it to null to stay alone")
    if (env := simulation.env.for_evaluation().for_policy(policy.name)) is not simulation.env:
        simulation = Simulation(env=env, market=simulation.market)
    step_requests = len(chunk) * tables.mean_requests(env, simulation.profiles) / env.steps
    return simulation.batch(
        networks=len(chunk),
        first_network=chunk.start,
        seed=seed,
        dispatch=policy.dispatch,
        record=record,
        autoreset=False,
        threads=available_cpus() if step_requests >= _THREADED_REQUESTS else 1,
    )


def join_results(parts: Sequence[PolicyResult]) -> PolicyResult:
    return replace(
        parts[0],
        metrics={name: np.concatenate([part.metrics[name] for part in parts]) for name in parts[0].metrics},
        providers={name: np.concatenate([part.providers[name] for part in parts]) for name in parts[0].providers},
        curve=np.concatenate([part.curve for part in parts]),
        latencies_s=tuple(row for part in parts for row in part.latencies_s),
        over_time=np.concatenate([part.over_time for part in parts]),
        wealth=np.concatenate([part.wealth for part in parts], axis=1),
    )


def evaluation_of(
    market: "BatchedMarket",
    policy: "LoadedPolicy",
    trajectory: "Trajectory",
    first_seed: int,
    first: Evaluation | None,
    strides: tuple[int, int] = (1, 1),
) -> Evaluation:
    """Measure a batch; later ones take the thresholds of the `first`. `strides` are those of `picture_strides`."""
    horizon_s = market.scenario.horizon_s
    outcomes = market.outcomes(copy=False) if horizon_s > DAY_S else market.outcomes()  # a user's market may lack the argument
    if not len(outcomes):
        raise ConfigError(f"env={market.scenario.name}: no request arrived; raise providers.*.demand or arrivals_until_s")
    # thresholds are shares of the SLO, in seconds where all requests share one; all of them fall due
    shares, longest_s = np.linspace(*metrics.THRESHOLDS), float(outcomes["slo_s"].max())
    relative = first.relative if first else bool(outcomes["slo_s"].min() < longest_s)
    slo = 1.0 if relative else longest_s
    thresholds = first.thresholds if first else shares[shares * longest_s < 0.9 * horizon_s] * slo
    try:
        result = measure_episodes(market, policy, trajectory, outcomes, thresholds, relative=relative)
    except ValueError as error:  # no request is due within the horizon
        raise ConfigError(f"env={market.scenario.name}: {error}") from error
    latencies_s = tuple(row[:: strides[0]].copy() for row in result.latencies_s)
    last = len(trajectory.times_s) - 1
    times = [*range(0, last, strides[1]), last]
    return Evaluation(
        scenario=market.scenario.name,
        first_seed=first_seed,
        seeds=market.networks,
        horizon_s=horizon_s,
        thresholds=thresholds,
        relative=relative,
        slo=slo,
        times_s=np.array(trajectory.times_s)[times],
        played={policy.name: replace(result, latencies_s=latencies_s, wealth=result.wealth[times])},
    )


@dataclass(frozen=True)
class Trajectory:
    """Data recorded during an episode."""

    rewards: NDArray[np.float64]  # (networks, providers) summed, without the latency term
    times_s: list[float]
    wealth: list[NDArray[np.float64]]  # (networks, providers) at each time
    outcomes: NDArray[np.float64]  # (networks, providers, 2) attained and missed
    unshaped_rewards: NDArray[np.float64]  # as `rewards`, without a reward function

    @classmethod
    def at_start(cls, market: "BatchedMarket") -> "Trajectory":
        shape = market.networks, market.providers
        return cls(np.zeros(shape), [0.0], [np.array(market.accounts()["wealth"])], np.zeros((*shape, 2)), np.zeros(shape))

    def add_step(self, market: "BatchedMarket") -> None:
        rewards = market.rewards + getattr(market, "latency_penalties", 0.0)
        self.rewards[:] += rewards
        self.unshaped_rewards[:] += getattr(market, "unshaped_rewards", rewards)
        if hasattr(market, "reward_parts"):
            self.outcomes[:] += market.reward_parts[..., :2]


def play_steps(
    market: "BatchedMarket", policy: "LoadedPolicy", first_levels: Sequence[int] | None = None
) -> Iterator[NDArray[np.int64]]:
    """Step a batch through its episodes under its installed policy, and yield the levels of each step after it.

    first_levels   what all providers take in the first step, in place of the policy's choice
    """
    shape = (market.networks, market.providers, len(head_sizes(market.masks.shape[-1])))
    rows = market.networks * market.providers
    player = policy.player_in(market)
    player.reset(market.scenario.decision_interval_s)
    for step in range(market.steps_per_episode):
        masks = market.masks.reshape(rows, -1)
        actions = player.act(market.observations.reshape(rows, -1), masks)
        if step == 0 and first_levels is not None:
            actions = within_mask(np.array(first_levels[: shape[-1]]), masks != 0)
        try:
            market.step(np.reshape(actions, shape))
        except ValueError as error:
            raise ConfigError(f"{policy.name}: {error}") from error
        supervisor = getattr(market, "supervisor", None)
        yield np.reshape(supervisor.levels if supervisor else actions, shape)


def play_episodes(
    market: "BatchedMarket",
    policy: "LoadedPolicy",
    on_step: Callable[[], None] | None = None,
    on_actions: OnActions | None = None,
    *,
    on_install: "Callable[[BatchedMarket], Callable[[], None] | None] | None" = None,
    first_levels: Sequence[int] | None = None,
) -> Trajectory:
    """Install a policy and play an episode in each network. `on_step`, or what `on_install` returns, follows each step."""
    uninstalled = policy.uninstalled
    policy.install(market)
    if on_install is not None:
        on_step = on_install(market) or on_step
    trajectory = Trajectory.at_start(market)
    every = max(1, market.steps_per_episode // WEALTH_SAMPLES)
    for step, levels in enumerate(play_steps(market, policy, first_levels), 1):
        trajectory.add_step(market)
        if step % every == 0 or step == market.steps_per_episode:
            trajectory.times_s.append(step * market.scenario.decision_interval_s)
            trajectory.wealth.append(np.array(market.accounts()["wealth"]))
        if on_actions is not None:
            on_actions(levels)
        if on_step is not None:
            on_step()
    for party in uninstalled:  # a user's next loop is in another market
        vars(party)["lacks_market"] = True
    return trajectory


def measure_episodes(
    market: "BatchedMarket",
    policy: "LoadedPolicy",
    trajectory: Trajectory,
    outcomes: np.ndarray,
    thresholds: NDArray[np.float64],
    *,
    relative: bool,
) -> PolicyResult:
    """Measure every network at the end of an episode."""
    horizon, accounts, counters = market.scenario.horizon_s, market.accounts(), market.counters()
    engines = market.engines() if getattr(getattr(market, "terms", None), "elastic", 0) else {}
    trade = market.trade() if getattr(getattr(market, "terms", None), "payment", None) else {}
    if getattr(market.scenario, "buyers", None):
        trade["profit"] = market.profits()
    present = market.present() if hasattr(market, "present") else np.full(market.networks, market.providers)
    found: list[dict[str, float]] = []
    curves, latencies, each, times = [], [], [], []
    for n, requests in enumerate(np.split(outcomes, np.searchsorted(outcomes["network"], range(1, market.networks)))):
        mine = metrics.placed(requests, horizon)
        each.append(metrics.measure_providers(mine, market.providers, horizon_s=horizon))
        times.append(metrics.latency_over_time(mine, horizon))
        counts = {name: values[n] for name, values in counters.items()}
        economy = metrics.measure_market(
            wealth=accounts["wealth"][n, : present[n]],
            rewards=trajectory.rewards[n],
            counters=counts,
            unshaped_rewards=trajectory.unshaped_rewards[n],
        )
        found.append(
            metrics.measure(mine, horizon_s=horizon)
            | economy
            | metrics.measure_engines({name: values[n] for name, values in engines.items()})
        )
        attained, missed = trajectory.outcomes[n].sum(axis=0)  # rewards count only the providers' own users
        is_counted = attained + missed > 0 and "profit" not in trade
        found[-1]["attainment"] = 1.0 - missed / (attained + missed) if is_counted else found[-1]["slo_attainment"]
        if trade:
            rewards = trajectory.rewards[n, : present[n]]
            found[-1] |= metrics.measure_trade({name: values[n] for name, values in trade.items()}, rewards)
        if "profit" in trade:
            found[-1] |= metrics.measure_buyers(
                requests, market.scenario, profits=trade["profit"][n], welfare=economy["unshaped_welfare"]
            )
        curves.append(metrics.attainment_curve(mine, thresholds, horizon, relative=relative))
        latencies.append(metrics.latencies(mine, horizon))
    card = card_of(policy.policy)
    shares = market.supervisor.shares(market.networks) if getattr(market, "supervisor", None) else {}
    return PolicyResult(
        name=policy.name,
        controller=policy.controller,
        dispatch=policy.dispatch,
        agent_steps=total_steps(card) if card else None,
        learned_quote=policy.has_learned_quote and bool(getattr(getattr(market, "terms", None), "quote_peers", 0)),
        limits=limits_in(market),
        metrics={name: np.array([row[name] for row in found]) for name in found[0]} | shares,
        curve=np.array(curves),
        latencies_s=tuple(latencies),
        over_time=np.array(times),
        wealth=np.array(trajectory.wealth),
        providers={
            **{name: np.asarray(values, np.float64) for name, values in {**accounts, **counters, **trade}.items()},
            **{name: np.array([row[name] for row in each]) for name in each[0]},
            "reward": trajectory.rewards,
            "earned": np.array(accounts["wealth"]) - trajectory.wealth[0],
            "present": (np.arange(market.providers) < present[:, None]).astype(np.float64),
            "attained": trajectory.outcomes[..., 0],
            "missed": trajectory.outcomes[..., 1],
            "rent": engines.get("dollars", np.zeros_like(trajectory.rewards)),
            **(market.books() if hasattr(market, "books") else {}),
        },
    )


def limits_in(market: "BatchedMarket") -> str:
    """Say under which limits a batch plays."""
    if not hasattr(market.scenario, "limits"):  # a user's own market
        return NO_LIMITS
    if door := tables.front_door_of(market.scenario, market.dispatch):
        goal = f"target_attainment={door.target:g}" if door.target else f"miss_worth_s={door.miss_worth_s:g}"
        return f"behind a front door with {goal}"
    return describe_limits(tables.provider_limits_of(market.scenario, market.dispatch))
