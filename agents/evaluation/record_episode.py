"""Records one episode of a scenario under each policy: `wwwserve record --help`.

The file holds each request, the engines' coefficients and the simulated results, for comparisons with live nodes. The demand of an
episode is fixed, the market's random numbers are not, so each policy has several replays.
"""

import io
import json
import math
import sys
from collections.abc import Iterator, Mapping, Sequence
from copy import copy
from dataclasses import asdict, dataclass, field, replace
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import within_mask
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.evaluation.output_files import check_output_file
from wwwserve.agents.evaluation.trained_game import trained_overrides
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy_warnings import each_warning_once
from wwwserve.atomic_io import write_whole
from wwwserve.conf import ConfigError, parse_value
from wwwserve.conf.command_line import parser, read_settings
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.unused import Unused
from wwwserve.envs.config_files import profiles as load_profiles
from wwwserve.envs.config_files import scenario as load_scenario
from wwwserve.envs.config_files import terms as load_terms
from wwwserve.envs.scenario import Group, Scenario, check
from wwwserve.envs.unused_settings import unused_settings
from wwwserve.errors import warn_once
from wwwserve.games import default_game, game_of
from wwwserve.market.autoscaler.learned import MIN_HISTORY_S
from wwwserve.market.autoscaler.reserve_state import History
from wwwserve.market.jit import dtype_of, to_array
from wwwserve.market.market_config import MICRO, MarketConfig, Range, put
from wwwserve.market.power import WARM_UP_ACTION
from wwwserve.market.profile import EngineProfile, HourlyCost
from wwwserve.reserve_model import FALLBACK, FORMULA

if TYPE_CHECKING:
    from wwwserve.agents.policies.policy import LoadedPolicy
    from wwwserve.envs.batch import BatchedMarket

FORMAT = 2
"""Version of the file format."""
ABOUT = "Record an episode: the same demand under each policy, recorded for a comparison with live nodes."
EXAMPLES = {
    "policies=[ppo_waves,always_on] out=waves.json": "two policies, 20 replays of each",
    "env=tiny policies=[] seed=7": "the demand alone",
    "env=paper-2 providers=2 profiles=[measured.yaml] load=0.5": "two nodes with a calibrated engine, half the load",
}
STRIDE = 1 << 24
"""Offset in the market's random streams between two replays, larger than the draws of an episode."""
DEMAND = ("arrival_s", "origin", "prompt_tokens", "output_tokens", "forecast_tokens", "slo_s", "tier")
DETAILS = ("session", "shared_tokens", "ttft_slo_s", "tpot_slo_s", "max_tokens", "application")
COSTS = ("weight_read_s", "compute_fixed_s", "token_s", "sequence_s", "kv_read_s", "prefill_fixed_s", "prefill_attention_s")
"""Of a profile: what grows with the duration of an iteration."""
RESULT_FIELDS = ("executor", "latency_s", "ttft_s", "status")
MAX_OBSERVED_STEPS = 120
HISTORY_SEED, MAX_HISTORY_EPISODES = 4_000_000, 6
"""Of the episodes that give a learned reserve its history, which is thus the same for all seeds and policies."""


@dataclass(frozen=True)
class Settings:
    """conf/record_episode.yaml and the files of its groups."""

    env: Scenario
    market: MarketConfig
    policies: list[str]
    seed: Annotated[int, Range(0, 2**31, "")]
    replays: Annotated[int, Range(1, 200, "replays")]
    providers: Annotated[int, Range(1, 4096, "providers")] | None
    profiles: list[str]
    load: Annotated[float, Range(0.001, 1000.0, "times the scenario's rates")]
    stay: bool
    pace: str | None
    out: str | None
    costs_per_hour: list[HourlyCost] = field(default_factory=list)
    warm_up: bool = False
    history: bool = False
    observations: str | None = None

    def __post_init__(self) -> None:
        check_output_file("out", self.out, [".json"])
        check_output_file("observations", self.observations, [".npz"])
        if len(set(self.policies)) < len(self.policies):
            raise ValueError(f"policies must name each policy once, got {self.policies}")
        if self.load != 1.0 and any(group.demand.trace for group in self.env.providers):
            raise ValueError(f"load must be 1 with a recorded trace, got {self.load:g}")

    def unused_settings(self) -> Iterator[Unused]:
        return unused_settings(self.env, self.market)


def read_record_settings(overrides: Sequence[str]) -> Settings:
    """Read the settings, in the game of the policies' training unless `overrides` set another. Raises ConfigError."""
    given = dict(override.partition("=")[::2] for override in overrides)
    policies = parse_value("policies", given.get("policies", "[]"))
    defaults = trained_overrides(map(str, policies if isinstance(policies, list) else [policies]), given)
    if "market" not in given | defaults and "env" in given:
        defaults["market"] = default_game(has_front_door=load_scenario(given["env"]).front_door is not None).market
    if "market" in given:
        defaults.setdefault("env", game_of(vars(load_terms(given["market"]))).scenario)
    return read_settings(Settings, overrides, "record_episode", defaults)


@dataclass(frozen=True)
class EpisodeSetup:
    """Scenario, terms and profiles of an episode."""

    scenario: Scenario
    terms: MarketConfig
    profiles: dict[str, EngineProfile]
    seed: int
    replays: int
    pace: NDArray[np.float64] | None = None  # (decisions, providers) duration of an iteration, over that of the profile
    warm_up: bool = False  # until the second decision, each engine runs for its own users alone
    histories: Sequence[Mapping[str, Any]] = ()  # with which each provider's learned reserve begins
    observations: str | None = None  # file for times_s, and for observations (policies, replays, times, providers, entries)

    @property
    def observed_steps(self) -> range:
        """The first decision is left out, since it precedes all demand."""
        steps = self.scenario.steps
        return range(1, steps, math.ceil(steps / MAX_OBSERVED_STEPS)) if self.observations else range(0)


def record_episode(setup: EpisodeSetup, policies: "Sequence[LoadedPolicy]", drift: DriftCheck | None = None) -> dict[str, Any]:
    """Run the episode under every policy; without policies, only compute the demand.

    drift    watches the policies; None leaves the warnings to the nodes that play them
    returns  what the file holds, as plain values: demand (columns), providers, and for each policy its replays
    errors   ValueError when the demand differs between policies, which is a bug
    """
    from wwwserve.agents.policies.policy import load, with_distinct_names

    if setup.scenario.buyers:
        warn_once("env.buyers: nodes have no paying users, so these requests come from each provider's own users")
        setup = replace(setup, scenario=replace(setup.scenario, buyers=None))
    first = play(setup, load("local_only"), replays=1) if not policies else None
    played = {policy.name: play(setup, policy, replays=setup.replays, drift=drift) for policy in with_distinct_names(policies)}
    lead = first or next(iter(played.values()))
    for name, found in played.items():
        _same_demand(lead["demand"], found["demand"], name)
    scenario = setup.scenario
    if setup.observations:
        arrays = io.BytesIO()
        times_s = scenario.decision_interval_s * np.array(setup.observed_steps)
        np.savez(arrays, times_s=times_s, observations=[one["observations"] for one in played.values()])
        write_whole(Path(setup.observations), arrays.getvalue())
    return {
        "format": FORMAT,
        "scenario": scenario.name,
        "seed": setup.seed,
        "horizon_s": scenario.horizon_s,
        "arrivals_until_s": scenario.arrivals_until_s,
        "decision_interval_s": scenario.decision_interval_s,
        "tick_s": scenario.tick_s,
        "terms": asdict(setup.terms),
        "reward": lead["reward"],
        "providers": lead["providers"],
        "delay_s": lead["delay_s"],
        "demand": lead["demand"],
        "policies": {name: {key: found[key] for key in ("controller", "dispatch", "replays")} for name, found in played.items()},
    }


def play(setup: EpisodeSetup, policy: "LoadedPolicy", *, replays: int, drift: DriftCheck | None = None) -> dict[str, Any]:
    """Run one policy in `replays` copies of the episode; replay 0 equals the episode in a batch of one network.

    returns  demand, providers, delay_s, reward, observations, controller, dispatch and replays
    """
    from wwwserve.market.action import head_sizes, middle_price

    batch = _make_networks(replace(setup, scenario=setup.scenario.for_policy(policy.name)), policy.dispatch, replays)
    batch.set_controller(policy.controller)
    batch.set_quote(policy.quote)
    policy.adapt(batch.terms)
    if batch.scenario.limits.as_trained:
        policy.install(batch)
    if drift:
        policy.warn_of_other_market(batch)
    record_drift = drift.watch(batch, policy) if drift else None
    places, apart = _places(batch, setup), setup.scenario.delay_s
    heads = len(batch.action_names)
    rows, shape = replays * batch.providers, (replays, batch.providers, heads)
    chosen = np.zeros((replays, heads, max(head_sizes(batch.masks.shape[-1]))), np.int64)
    player = policy.player_in(batch)
    player.reset(setup.scenario.decision_interval_s)
    costs = [{name: _value(profile, name) for name in COSTS} for profile in batch.world.profile]
    observed_steps = setup.observed_steps
    observations = np.zeros((replays, len(observed_steps), *batch.observations.shape[1:]), np.float32)
    for step in range(batch.steps_per_episode):
        if step in observed_steps:
            observations[:, observed_steps.index(step)] = batch.observations
        if setup.pace is not None:
            _set_pace(batch, costs, setup.pace[step], step * setup.scenario.decision_interval_s)
        actions = player.act(batch.observations.reshape(rows, -1), batch.masks.reshape(rows, -1)).reshape(shape)
        if step == 0 and setup.warm_up and setup.terms.elastic:
            warm_up = np.array((*WARM_UP_ACTION, middle_price(len(batch.terms.markups)))[:heads])
            actions = within_mask(warm_up, batch.masks.reshape(rows, -1) != 0).reshape(shape)
        batch.step(actions)
        if record_drift:
            record_drift()
        if batch.supervisor:
            actions = batch.supervisor.levels.reshape(shape)
        for level in range(chosen.shape[2]):
            chosen[:, :, level] += (actions == level).sum(axis=1)
    outcomes, accounts, counters = batch.outcomes(), batch.accounts(), batch.counters()
    if setup.terms.payment:
        trade = batch.trade()
        counters |= {"sales": trade["sales"], "revenue_micro": np.rint(trade["revenue"] * MICRO).astype(np.int64)}
    engines = batch.engines() if setup.terms.elastic else {}
    runs, demand = [], None
    for n in range(replays):
        mine = outcomes[outcomes["network"] == n]
        found = {("provider" if name == "origin" else name): mine[name].tolist() for name in DEMAND + DETAILS}
        demand = demand or found
        _same_demand(demand, found, f"{policy.name}, replay {n}")
        runs.append(
            {name: _finite(mine[name]) for name in RESULT_FIELDS}
            | {"accounts": {name: values[n].tolist() for name, values in accounts.items()}}
            | {"counters": {name: values[n].tolist() for name, values in counters.items()}}
            | {"engines": {name: values[n].tolist() for name, values in engines.items()}}
            | {"actions": chosen[n].tolist() if policy.controller == "policy" else None}
        )
    delay_s = [[apart[one["region"]][other["region"]] for other in places] for one in places]
    reward = asdict(setup.scenario.reward) | {"gpu_cost": float(_value(batch.world.net[0], "gpu_cost"))}
    made = {"demand": demand, "providers": places, "delay_s": delay_s, "reward": reward, "observations": observations}
    return made | {"controller": policy.controller, "dispatch": policy.dispatch, "replays": runs}


def _set_pace(batch: "BatchedMarket", costs: "Sequence[Mapping[str, float]]", pace: NDArray[np.float64], now: float) -> None:
    """Let iterations take `pace` (providers,) times as long as their costs say, from `now` on."""
    for g, profile in enumerate(batch.world.profile):
        for name, cost in costs[g].items():
            put(profile, name, cost * float(pace[g % batch.providers]))
        put(batch.world.node[g], "engine_next_s", now)  # its next event was forecast at the old pace
        batch.world.wake[g] = min(batch.world.wake[g], now)


def _value(record: Any, name: str) -> Any:
    return record[name] if hasattr(record, "dtype") else getattr(record, name)


def _make_networks(setup: EpisodeSetup, dispatch: str, replays: int) -> "BatchedMarket":
    """Make networks with the same episode but different random numbers in the market; the first one keeps the original."""
    from wwwserve.envs.batch import BatchedMarket
    from wwwserve.market.queues import GOSSIP, MARKET
    from wwwserve.market.rng import derive_key

    batch = BatchedMarket(
        setup.scenario.for_evaluation(),
        setup.terms,
        setup.profiles,
        networks=replays,
        seed=setup.seed,
        record=True,
        dispatch=dispatch,
        autoreset=False,
    )
    for n in range(replays):
        put(batch.world.net[n], "base_key", derive_key(setup.seed, 0))
        put(batch.world.net[n], "episode", 0)
    batch.reset()
    restore_histories(batch, setup.histories)
    for g in range(batch.providers, replays * batch.providers):
        draws = _value(batch.world.node[g], "draws")
        for purpose in (MARKET, GOSSIP):
            draws[purpose] = g // batch.providers * STRIDE
    return batch


def earlier_histories(setup: EpisodeSetup) -> list[dict[str, Any]]:
    """Play episodes with all engines on until the learned reserve has enough history; none if they record too little."""
    from wwwserve.agents.policies.policy import load
    from wwwserve.envs.sim.state import PROVIDER

    policy = load("always_on")
    batch = _make_networks(replace(setup, seed=HISTORY_SEED), policy.dispatch, 1)
    policy.install(batch)
    player = policy.player_in(batch)
    for _ in range(MAX_HISTORY_EPISODES):
        player.reset(setup.scenario.decision_interval_s)
        for _ in range(batch.steps_per_episode):
            batch.step(player.act(batch.observations[0], batch.masks[0]))
        nodes = to_array(batch.world.node, PROVIDER)
        histories = [{name: node[name].tolist() for name in dtype_of(History).names or ()} for node in nodes]
        if nodes["history_s"].min() >= MIN_HISTORY_S:
            return histories
        batch.reset()
        restore_histories(batch, histories)
    return []


def restore_histories(batch: "BatchedMarket", histories: Sequence[Mapping[str, Any]]) -> None:
    for node, history in zip(batch.world.node, cycle(histories)):
        for name, value in history.items():
            put(node, name, copy(value))


def _places(batch: "BatchedMarket", setup: EpisodeSetup) -> list[dict[str, Any]]:
    """Describe each provider of this episode, with its drawn coefficients."""
    from wwwserve.envs.sim.state import PROFILE, PROVIDER

    nodes = to_array(batch.world.node, PROVIDER)
    drawn = to_array(batch.world.profile, PROFILE)
    models = [None, *setup.scenario.model_names]
    regions = list(setup.scenario.delay_s)
    groups = [group for group in setup.scenario.providers for _ in range(group.count)]
    out = []
    for p, group in enumerate(groups):
        values = {name: drawn[p][name].item() for name in PROFILE.names or ()}
        name = next(name for name in group.profiles if _is_of(values, setup.profiles[name]))
        profile = setup.profiles[name]
        notes = {"provenance": profile.provenance, "error": profile.error, "source": profile.source}
        if setup.terms.elastic:
            notes["cost_per_hour"] = 3600.0 * float(_value(batch.world.driver[p], "dollars_per_s"))
            notes["start_s"] = float(nodes[p]["start_s"])
        out.append(
            {
                "profile_name": name,
                "profile": values | notes,
                "region": regions[nodes[p]["region"]],
                "demand": list(group.workloads),
                "slo_s": nodes[p]["tier_slo_s"].tolist(),
                "releasable": bool(nodes[p]["releasable"]),
                "markup": float(nodes[p]["lot"]) - 1.0 if setup.terms.elastic else None,
                "model": models[nodes[p]["model"]],
                "named_model": models[nodes[p]["named_model"]],
                "slowdown": 1.0 + float(_value(batch.world.engine[p], "slowdown")),
                "limits": _limits(setup.scenario, group),
            }
            | ({"history": setup.histories[p]} if setup.histories else {})
        )
    return out


def _limits(scenario: Scenario, group: Group) -> dict[str, Any]:
    """List the limits in force, with the objectives that admission control keeps."""
    limits = scenario.limits
    if not (limits.target_attainment or limits.admission):
        return {}
    values = asdict(limits) if limits.target_attainment else {"admission": True, "reject_set_back": limits.reject_set_back}
    if not limits.as_trained:  # as in the episodes of releases without these settings
        values.pop("as_trained", None)
        if values.get("reserve") == FORMULA:
            del values["reserve"]
    if not limits.make_or_buy:
        values.pop("make_or_buy", None)
    if not limits.check_prices:
        values.pop("check_prices", None)
    for kind in (scenario.workloads[name] for name in group.workloads):
        values |= {f"{key}.{kind.service_tier}": getattr(kind, key) for key in ("ttft_s", "tpot_s") if getattr(kind, key)}
    return values


def _is_of(values: Mapping[str, Any], profile: EngineProfile) -> bool:
    """Whether drawn values come from this profile: what an episode does not vary must be equal."""
    fixed = ("http_overhead_s", "kv_blocks", "max_num_seqs", "max_num_batched_tokens", "quality")
    return all(values[name] == getattr(profile, name) for name in fixed)


def _finite(column: np.ndarray) -> list[Any]:
    """Convert a column for JSON, with null for values that are not finite."""
    return [None if isinstance(value, float) and not math.isfinite(value) else value for value in column.tolist()]


def _same_demand(one: Mapping[str, Any], other: Mapping[str, Any], name: str) -> None:
    """Raise an error when the demand differs between two policies. Forecasts may differ, since they can follow recent answers."""
    for column, values in one.items():
        if column != "forecast_tokens" and values != other[column]:
            raise ValueError(
                f"{name}: {column} of the demand differs from that of the first policy; a decision must not change demand"
            )


def arrange(scenario: Scenario, settings: Settings) -> Scenario:
    """Apply the settings for load, availability, number of providers, profiles and costs to a scenario."""
    profiles = settings.profiles
    end_s = scenario.horizon_s
    places = [replace(group, count=1) for group in scenario.providers for _ in range(group.count)]
    count = settings.providers or len(places)
    if any(group.demand.trace and group.count > 1 for group in scenario.providers):  # a group deals its trace among its providers
        if count != len(places) or profiles or settings.costs_per_hour or settings.load != 1.0:
            raise ConfigError(
                f"env={scenario.name}: its {len(places)} providers share a trace, so their number, load and engines cannot be set "
                "on the command line; change them in the scenario's file"
            )
        places, count = list(scenario.providers), len(scenario.providers)
    groups = []
    for i in range(count):
        group = places[i % len(places)]
        schedule = [(min(until, end_s), low, high) for until, low, high in group.demand.schedule]
        kept = schedule[: 1 + next((k for k, row in enumerate(schedule) if row[0] >= end_s), len(schedule))]
        rates = [(until, low * settings.load, high * settings.load) for until, low, high in kept]
        shift_s = min(group.demand.shift_s, rates[-1][0]) if rates else 0.0
        group = replace(group, demand=replace(group.demand, schedule=rates, shift_s=shift_s))
        if settings.stay:
            group = replace(group, availability=replace(group.availability, join_s=0.0, leave_s=None, mtbf_s=None))
        if costs := settings.costs_per_hour:
            group = replace(group, cost_per_hour=costs[i % len(costs)])
        groups.append(replace(group, profiles=[profiles[i % len(profiles)]], start_s=None) if profiles else group)
    error = 0.0 if profiles else scenario.engine_jitter
    until_s = min(scenario.arrivals_until_s, end_s)
    return replace(scenario, providers=groups, min_providers=None, arrivals_until_s=until_s, engine_jitter=error)


def prepare(settings: Settings) -> EpisodeSetup:
    """Build the setup of the episode.

    errors   ConfigError for a profile that cannot be used, and for a scenario that does not fit
    """
    scenario = arrange(settings.env, settings)
    profiles = load_profiles() | load_profiles(scenario.profile_names)
    profiles = {name: profile.for_engine_model(settings.market.engine_model) for name, profile in profiles.items()}
    try:
        check(scenario, profiles)
    except ValueError as error:
        raise ConfigError(f"conf/env/{scenario.name}.yaml: {error}") from None
    pace = None if settings.pace is None else read_pace(settings.pace, (scenario.steps, scenario.population))
    setup = EpisodeSetup(scenario, settings.market, profiles, settings.seed, settings.replays, pace, settings.warm_up)
    setup = replace(setup, observations=settings.observations)
    if settings.history and settings.policies and scenario.limits.reserve not in (FORMULA, FALLBACK):
        return replace(setup, histories=earlier_histories(setup))
    return setup


def read_pace(file: str, shape: tuple[int, int]) -> NDArray[np.float64]:
    """Read how long iterations take, over the profile's duration: (decisions, providers).

    errors   ConfigError
    """
    try:
        pace = np.array(json.loads(Path(file).read_text(encoding="utf-8")), np.float64)
    except (OSError, ValueError) as error:
        raise ConfigError(f"pace: {file} is not a JSON table of numbers: {error}") from None
    if pace.shape != shape or not (pace > 0.0).all():
        raise ConfigError(
            f"pace: {file} must have {shape[0]} rows (decisions) of {shape[1]} numbers > 0 (providers), got {pace.shape}"
        )
    return pace


@each_warning_once()
def main(arguments: Sequence[str]) -> int:
    """Run the command line; returns the exit status."""
    from wwwserve.agents.policies import policy

    given = parser("wwwserve record", ABOUT, EXAMPLES, "record_episode").parse_args(arguments)
    try:
        settings = read_record_settings(given.overrides)
        setup, policies = prepare(settings), [policy.load(name, seed=settings.seed) for name in settings.policies]
    except ConfigError as error:
        print(error, file=sys.stderr)
        return 2
    drift = DriftCheck()
    content = record_episode(setup, policies, drift) | {"source": source()._asdict()}
    drift.warn()
    path = Path(settings.out) if settings.out else new_folder(f"runs/{settings.env.name}/record_episode") / "episode.json"
    write_whole(path, (json.dumps(content, allow_nan=False) + "\n").encode())
    print(f"wrote {path}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
