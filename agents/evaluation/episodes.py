"""Plays one policy in a batch of episodes, and measures them."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import TYPE_CHECKING, Annotated, TypeAlias, TypeVar

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.output_files import ANIMATION_FORMATS, check_output_file, check_output_folder
from wwwserve.agents.evaluation.results import Evaluation, PolicyResult
from wwwserve.agents.evaluation.trained_game import trained_overrides
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.registry import total_steps
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import as_overrides, configure, resolve_setting, values_of
from wwwserve.conf.unused import Unused
from wwwserve.conf.validation import warn_once
from wwwserve.envs import memory
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.count_bins import DAY_S
from wwwserve.envs.sim import tables
from wwwserve.market.action import head_sizes
from wwwserve.market.market_config import Range

if TYPE_CHECKING:  # policies and environments are slow to import, and wait until the settings are checked
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

Chosen = TypeVar("Chosen", bound=Simulation)
OnActions = Callable[[np.ndarray], None]
Others: TypeAlias = "LoadedPolicy | Sequence[LoadedPolicy]"
OnBatch = Callable[["BatchedMarket", str, int], OnActions | None]
"""Gets a new batch, the name of its policy and the index of its first episode."""
OnInstall = Callable[["BatchedMarket", "LoadedPolicy"], Callable[[], None] | None]
"""Gets a batch and the policy that has been installed there. What it returns is called after each step."""
WEALTH_SAMPLES = 150
_SETTINGS_OF_POLICY = {"paper": "market.paper_*", "paper_central": "market.central_usage_target", "tier_pools": "env.pool_shares"}
_TABLE_ROW_BYTES = 1000
_LATENCY_BYTES = 80  # of a request under eight policies, with the copies of a report
_CHUNK_PROVIDERS, _CHUNK_REQUESTS = 8192, 8_000_000
"""Most that are simulated at once. They do not depend on the machine, because a policy's random draws depend on the chunks."""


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

    def __post_init__(self) -> None:
        super().__post_init__()
        check_output_folder("output", self.output)
        check_output_file("gif", self.gif, list(ANIMATION_FORMATS), strict=True)
        check_tables(self, self.table_episodes, "seeds", self.seeds, len(self.policy_names))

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


def configure_for_policies(kind: type[Chosen], overrides: Sequence[str], config: str) -> Chosen:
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
    return _evaluation_of(market, policy, play_episodes(market, policy, on_step), first_seed, None)


def seed_chunks(simulation: Simulation, seeds: int) -> list[range]:
    """Split the seeds of an evaluation into batches of bounded memory."""
    requests = max(tables.mean_requests(simulation.env, simulation.profiles), 1.0)
    size = max(1, min(_CHUNK_PROVIDERS // simulation.env.population, int(_CHUNK_REQUESTS / requests)))
    if simulation.env.horizon_s > DAY_S:
        size = 1
    return [range(first, min(first + size, seeds)) for first in range(0, seeds, size)]


def _latency_stride(simulation: Simulation, seeds: int) -> int:
    """Keep every latency, or every nth in episodes of n days if those of a comparison would not fit in memory."""
    env, profiles = simulation.env, simulation.profiles
    if env.horizon_s <= DAY_S:
        return 1
    free_bytes = memory.limit_bytes() - tables.network_bytes(env, simulation.market, profiles, record=True)
    if _LATENCY_BYTES * seeds * tables.mean_requests(env, profiles) <= free_bytes:
        return 1
    days = math.ceil(env.horizon_s / DAY_S)
    warn_once(f"latencies_s: keeps 1 request in {days} to fit in memory, while metrics count all; use fewer seeds to keep all")
    return days


def check_size(simulation: Simulation, key: str, seeds: int, policies: int) -> None:
    """Raise ConfigError for an evaluation without demand, or with more results than fit in memory; `key` names the seeds."""
    env = simulation.env
    requests = tables.mean_requests(env, simulation.profiles)
    if not requests:
        raise ConfigError(
            f"env={env.name}: providers.*.demand generates no requests; give a schedule a rate above 0, or name a trace"
        )
    network = tables.network_bytes(env, simulation.market, simulation.profiles, record=True)
    # latencies and wealth; the report copies those of one policy
    kept = 8 * (requests / _latency_stride(simulation, seeds) + 2 * WEALTH_SAMPLES * env.population)
    each, chunk = (policies + 2) * kept + 48 * metrics.RESAMPLES, len(seed_chunks(simulation, seeds)[0])
    if chunk * (each + network) > memory.limit_bytes():
        memory.require(key, seeds, each + network)
    memory.require(key, seeds, each, chunk * network)


def check_tables(simulation: Simulation, episodes: int, key: str, seeds: int, policies: int) -> None:
    """Refuse tables of more episodes than the `seeds` of the setting `key`, or than fit in memory."""
    if episodes > seeds:
        raise ValueError(f"table_episodes must be <= {key} = {seeds}, got {episodes}; raise {key}")
    if episodes:
        env = simulation.env
        rows = tables.mean_requests(env, simulation.profiles) + env.steps * env.population
        memory.require("table_episodes", episodes, policies * rows * _TABLE_ROW_BYTES)


def make_batch(simulation: Simulation, policy: "LoadedPolicy", seed: int, chunk: range, *, record: bool) -> "BatchedMarket":
    if simulation.env.limits.target_attainment and policy.overrides:
        if policy.name == "local_only":
            warn_once("env.limits.target_attainment: would make local_only trade, so nobody among it has a target")
        elif any(override.name == "local_only" for override in policy.overrides.values()):
            warn_once("env.limits.target_attainment: makes local_only trade among other policies; set it to null to stay alone")
    if (env := simulation.env.for_policy(policy.name)) is not simulation.env:
        simulation = Simulation(env=env, market=simulation.market)
    return simulation.batch(
        networks=len(chunk),
        first_network=chunk.start,
        seed=seed,
        dispatch=policy.dispatch,
        record=record,
        autoreset=False,
        threads=available_cpus(),
    )


def run_seeds(
    simulation: Simulation,
    policy: "LoadedPolicy",
    seeds: int,
    first_seed: int,
    on_step: Callable[[], None] | None = None,
    on_batch: OnBatch | None = None,
) -> Evaluation:
    """Do what `run_episodes` does, chunk by chunk."""
    parts: list[Evaluation] = []
    stride = _latency_stride(simulation, seeds)
    for chunk in seed_chunks(simulation, seeds):
        first = parts[0] if parts else None
        market = make_batch(simulation, policy, first_seed, chunk, record=True)
        on_actions = on_batch(market, policy.name, chunk.start) if on_batch else None
        parts.append(_evaluation_of(market, policy, play_episodes(market, policy, on_step, on_actions), first_seed, first, stride))
        del market, on_actions  # before the next one takes its memory
    return replace(parts[0], seeds=seeds, played={policy.name: join_results([part.played[policy.name] for part in parts])})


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


def _evaluation_of(
    market: "BatchedMarket",
    policy: "LoadedPolicy",
    trajectory: "Trajectory",
    first_seed: int,
    first: Evaluation | None,
    stride: int = 1,
) -> Evaluation:
    """See run_episodes; later chunks take the thresholds of the `first`, and one latency in `stride` is kept."""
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
    return Evaluation(
        scenario=market.scenario.name,
        first_seed=first_seed,
        seeds=market.networks,
        horizon_s=horizon_s,
        thresholds=thresholds,
        relative=relative,
        slo=slo,
        times_s=np.array(trajectory.times_s),
        played={policy.name: replace(result, latencies_s=tuple(row[::stride].copy() for row in result.latencies_s))},
    )


@dataclass(frozen=True)
class Trajectory:
    """Data recorded during an episode."""

    rewards: NDArray[np.float64]  # (networks, providers) summed, without the latency term
    times_s: list[float]
    wealth: list[NDArray[np.float64]]  # (networks, providers) at each time
    outcomes: NDArray[np.float64] = field(default_factory=lambda: np.zeros(0))  # (networks, providers, 2) attained and missed
    unshaped_rewards: NDArray[np.float64] = field(default_factory=lambda: np.zeros(0))  # as `rewards`, without a reward function


def play_episodes(
    market: "BatchedMarket",
    policy: "LoadedPolicy",
    on_step: Callable[[], None] | None = None,
    on_actions: OnActions | None = None,
    *,
    on_install: OnInstall | None = None,
) -> Trajectory:
    """Run a policy for all providers of all networks for one episode; `on_step` and `on_actions` follow each step."""
    uninstalled = policy.uninstalled
    policy.install(market)
    if on_install is not None:
        on_step = on_install(market, policy) or on_step
    shape = (market.networks, market.providers, len(head_sizes(market.masks.shape[-1])))
    trajectory = Trajectory(
        np.zeros(shape[:2]), [0.0], [np.array(market.accounts()["wealth"])], np.zeros((*shape[:2], 2)), np.zeros(shape[:2])
    )
    every = max(1, market.steps_per_episode // WEALTH_SAMPLES)
    rows = market.networks * market.providers
    player = policy.player_in(market)
    player.reset(market.scenario.decision_interval_s)
    for step in range(1, market.steps_per_episode + 1):
        actions = player.act(market.observations.reshape(rows, -1), market.masks.reshape(rows, -1))
        try:
            market.step(np.reshape(actions, shape))
        except ValueError as error:
            raise ConfigError(f"{policy.name}: {error}") from error
        rewards = market.rewards + getattr(market, "latency_penalties", 0.0)
        trajectory.rewards[:] += rewards
        trajectory.unshaped_rewards[:] += getattr(market, "unshaped_rewards", rewards)
        if hasattr(market, "reward_parts"):
            trajectory.outcomes[:] += market.reward_parts[..., :2]
        if step % every == 0 or step == market.steps_per_episode:
            trajectory.times_s.append(step * market.scenario.decision_interval_s)
            trajectory.wealth.append(np.array(market.accounts()["wealth"]))
        if on_actions is not None:
            supervisor = getattr(market, "supervisor", None)
            on_actions(np.reshape(supervisor.levels if supervisor else actions, shape))
        if on_step is not None:
            on_step()
    for party in uninstalled:  # a user's next loop is in another market
        vars(party)["lacks_market"] = True
    return trajectory


def welfare_by_episode(simulation: Simulation, policy: "LoadedPolicy", seed: int, episodes: int | range) -> NDArray[np.float64]:
    """Play the episodes of `run_seeds`, without measuring their requests."""
    return np.asarray(play_lineup(simulation, policy, {}, seed, episodes).rewards.sum(axis=1))


@dataclass(frozen=True)
class Score:
    """Attainment counts the requests that the rewards count, unlike `slo_attainment` (docs/metrics.md)."""

    attainment: NDArray[np.float64]
    missed_share: NDArray[np.float64]  # without requests, both shares are 0
    gpu_cost: NDArray[np.float64]  # over that of always on


def score_episodes(market: "BatchedMarket", trajectory: Trajectory, *, providers: int | None = None, pooled: bool = False) -> Score:
    """Score the first `providers` in each played episode, or in all episodes `pooled`. A market with buyers must record."""
    return LineupResult(*_columns_of(market, trajectory)).score(providers, pooled=pooled)


@dataclass(frozen=True)
class LineupResult:
    """Arrays are (episodes, providers). The rewards are those of `Trajectory`."""

    rewards: NDArray[np.float64]
    unshaped_rewards: NDArray[np.float64]
    rent: NDArray[np.float64]  # the cost of a GPU that always runs, in units of the reward
    is_present: NDArray[np.bool_]
    handed_over: NDArray[np.float64]  # (episodes,) share of the decisions
    counters: np.ndarray  # records with the fields of `BatchedMarket.counters`
    usage: NDArray[np.float64]  # a further axis has requests attained and missed, dollars spent, and those of always on

    def score(self, providers: int | None = None, *, pooled: bool = False) -> Score:
        columns = np.moveaxis(self.usage[:, :providers], 2, 0)
        attained, missed, dollars, always_on = (column.sum(axis=None if pooled else 1) for column in columns)
        requests = np.maximum(attained + missed, 1.0)
        return Score(attained / requests, missed / requests, dollars / np.maximum(always_on, 1e-12))


def _columns_of(market: "BatchedMarket", trajectory: Trajectory) -> tuple[np.ndarray, ...]:
    outcomes, engines, counts = trajectory.outcomes, market.engines(), market.counters()
    if market.scenario.buyers:  # rewards count only the providers' own users
        outcomes = _count_outcomes(market.outcomes(), outcomes.shape, market.scenario.horizon_s)
    usage = np.dstack([outcomes, engines["dollars"], engines["always_on_dollars"]])
    rent = market.scenario.reward.gpu_cost * engines["always_on_dollars"]
    is_present = np.arange(market.providers) < market.present()[:, None]
    handed_over = market.supervisor.shares(market.networks)["handed_over_share"] if market.supervisor else np.zeros(market.networks)
    counters = np.rec.fromarrays(list(counts.values()), dtype=[(name, np.int64) for name in counts])
    return trajectory.rewards, trajectory.unshaped_rewards, rent, is_present, handed_over, counters, usage


def lineup_of(others: Others, seats: Mapping[int, "LoadedPolicy"], providers: int) -> "LoadedPolicy":
    """Give some providers the policies of `seats`. The rest play `others`, or several of them in turn."""
    from wwwserve.agents.policies.policy import mix_policies

    population = others if isinstance(others, Sequence) else [others]
    rest = (provider for provider in range(providers) if provider not in seats)
    taken = {provider: other for provider, other in zip(rest, cycle(population)) if other is not population[0]}
    return mix_policies(population[0], {**taken, **seats}, providers)


def play_lineup(
    simulation: Simulation,
    others: Others,
    seats: Mapping[int, "LoadedPolicy"],
    seed: int,
    episodes: int | range,
    *,
    on_install: OnInstall | None = None,
) -> LineupResult:
    """Play the policies that `lineup_of` seats, in the first `episodes` of a seed, or in a range of them as one batch."""
    policy, parts = lineup_of(others, seats, simulation.env.population), []
    for chunk in [episodes] if isinstance(episodes, range) else seed_chunks(simulation, episodes):
        market = make_batch(simulation, policy, seed, chunk, record=simulation.env.buyers is not None)
        parts.append(_columns_of(market, play_episodes(market, policy, on_install=on_install)))
    return LineupResult(*map(np.concatenate, zip(*parts, strict=True)))


def _count_outcomes(log: np.ndarray, shape: tuple[int, ...], horizon_s: float) -> np.ndarray:
    """Count the requests that `slo_attainment` judges, (networks, providers, attained and missed)."""
    rows = metrics.placed(log, horizon_s)
    rows = rows[metrics.due(rows["arrival_s"], rows["slo_s"], horizon_s)]
    counts = np.zeros(shape)
    np.add.at(counts, (rows["network"], rows["origin"], np.where(metrics.met_objectives(rows), 0, 1)), 1.0)
    return counts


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
        },
    )
