"""The format of a saved state, and the rules for restoring it under other settings.

A state is plain arrays by name, which np.savez stores without pickle. What is no array is JSON in an array of bytes.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass, replace
from fnmatch import fnmatchcase
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.envs.scenario import Scenario
from wwwserve.envs.sim import tables
from wwwserve.envs.sim.state import World
from wwwserve.limits import OwnerLimits
from wwwserve.market.autoscaler.reserve import HEADROOM
from wwwserve.market.autoscaler.reserve_state import ON, WATCHES
from wwwserve.market.queues import EPISODE, NONE
from wwwserve.market.quote_function import QuoteFunction, UserQuote
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES, WEIGHT_NAMES
from wwwserve.market.rng import uniform

State = dict[str, NDArray[Any]]

INTERVAL = "env.decision_interval_s"
_SPLIT = "env.recorded.split"
_FOLLOWED = (
    *(f"env.{key}" for key in ("name", "superseded_by", "tick_s", "mix_s", "max_*", "*_slots", "length_*", "reward.*")),
    *(f"env.{key}" for key in ("delay_s.*.*", "low_effort*", "buyers*")),
    *(f"env.workloads.*.{key}" for key in ("weight", "sends_max_tokens", "sessions.*")),
    *(f"env.providers.*.{key}" for key in ("endowment.coalition", "endowment.understatement")),
    *(f"env.providers.*.{key}" for key in ("demand.interarrival_cv", "demand.burst.*", "availability.mttr_s")),
    *(f"env.{owner}.{key}" for owner in ("limits", "front_door") for key in ("min_*", "all_on_s", "max_starts_per_hour")),
    *("env.limits.learn_profile", "env.front_door.target_attainment", "env.front_door.floor_headroom"),
    *(f"serving.*.{key}" for key in ("provenance", "error", "source")),
)
"""Settings that a running episode follows. A reset writes all others into the tables, so an episode keeps them."""
_KEPT_TERMS = ("engine_model", "elastic", "escrow", "observation_version", "initial_credit", "initial_stake")
"""The terms of a market that an episode keeps; it follows the others."""
_ADDED = (
    "reputation",
    "session",
    "fleet",
    "answers",
    "reward_terms",
    "latencies",
    "latency_penalties",
    "dollars",
    "unshaped",
    "is_held",
)
"""Arrays that older states lack."""
_REMOVED = {"node": {"keeps_headroom", "as_trained", "formula_inside", "released_seen", "settled_s"}, "duel": {"excluded"}}
"""Fields that older states have, by table. Any other unknown field shows a state of a later version."""
_GPU_COST_DRAW = 6
"""In an episode's stream, as in sim/reset.py."""
_FUNCTIONS: dict[str, UserQuote] = {}
"""Users' quote functions that this process has installed, by their names in saved states. A state never imports one."""


def as_json(value: Any) -> NDArray[np.bytes_]:
    return np.array(json.dumps(value, default=lambda one: one.tolist() if hasattr(one, "tolist") else str(one)).encode())


def from_json(array: NDArray[np.bytes_]) -> Any:
    return json.loads(array.item())


# -- settings


def settings_of(arguments: Mapping[str, Any]) -> NDArray[np.bytes_]:
    """Write the settings that a batch's episodes keep, by their keys; `arguments` are those of the batch."""
    scenario, dispatch = arguments["scenario"], arguments["dispatch"]
    front_door = tables.front_door_of(scenario, dispatch)
    limits = scenario.limits if dispatch in ("market", "front_door") else OwnerLimits()
    in_force = {"front_door": front_door, "limits": limits, "recorded": scenario.for_training().recorded}
    values = {f"env.{field.name}": in_force.get(field.name, getattr(scenario, field.name)) for field in fields(scenario)}
    values |= {f"market.{key}": getattr(arguments["terms"], key) for key in _KEPT_TERMS}
    values |= {f"serving.{name}": arguments["profiles"][name] for name in sorted(scenario.profile_names)}
    values |= {key: arguments[key] for key in ("networks", "copies")}
    values["stagger"] = bool(arguments["stagger"]) and arguments["networks"] > arguments["copies"]
    leaves = dict(leaf for key, value in values.items() for leaf in _flatten(key, value))
    if front_door:  # which has a target of its own
        del leaves["env.limits.target_attainment"]
    return as_json({key: value for key, value in leaves.items() if not any(fnmatchcase(key, pattern) for pattern in _FOLLOWED)})


def _flatten(key: str, value: Any) -> Iterator[tuple[str, Any]]:
    """Yield the settings below a key. A section also has a value of its own, which differs if it has other parts."""
    parts: Mapping[Any, Any] = {}
    if is_dataclass(value):
        parts = {field.name: getattr(value, field.name) for field in fields(value) if field.name != "function"}
        yield key, "set"
    elif isinstance(value, Mapping):
        parts = value
        yield key, list(value)
    elif isinstance(value, list) and any(map(is_dataclass, value)):
        parts = dict(enumerate(value))
        yield key, f"a list of {len(value)}"
    else:
        yield key, value
    for name, part in parts.items():
        yield from _flatten(f"{key}.{name}", part)


def contradictions(state: State, own_settings: NDArray[np.bytes_]) -> dict[str, str]:
    """Describe, by its key, each setting that the saved episodes keep and that differs from a batch's own."""
    if "settings" in state and state["settings"] == own_settings:
        return {}
    own = from_json(own_settings)
    saved = _saved_settings(state)
    return {
        key: f"{key} is {json.dumps(value):.60} in the state and {json.dumps(own[key]):.60} here"
        for key, value in saved.items()
        if own.get(key, value) != value
    }


def on_saved_days(scenario: Scenario, state: State) -> Scenario:
    """Give a scenario that names no days of its recorded demand those of a state, whose episodes know a day by its index."""
    split = _saved_settings(state).get(_SPLIT, "train" if "settings" in state else "test")
    if scenario.recorded is None or scenario.recorded.split or split == "train":
        return scenario
    return replace(scenario, recorded=replace(scenario.recorded, split=split))


def _saved_settings(state: State) -> dict[str, Any]:
    saved: dict[str, Any] = from_json(state["settings"]) if "settings" in state else _settings_in_tables(state)
    if saved.get(_SPLIT, "") is None:  # up to 0.17.0, that meant the test days
        saved[_SPLIT] = "test"
    return saved


def _settings_in_tables(state: State) -> dict[str, Any]:
    """Read what the tables of a state that lists no settings tell about them."""
    if "node" not in state or "target" not in (state["node"].dtype.names or ()):
        return {}
    return {"env.limits.target_attainment": float(state["node"]["target"][0]) or None}


def listed(differences: Mapping[str, str]) -> str:
    more = f", and {len(differences) - 4} more differ" if len(differences) > 4 else ""
    return ", ".join([*differences.values()][:4]) + more


def check_fit(state: State, current: State, world: World, scenario: Scenario, differences: Mapping[str, str]) -> None:
    """Raise ValueError unless the saved episodes can continue in a world, whose arrays are `current`."""
    way_out = f"; {listed(differences)}; make the environment with the state's settings" if differences else ""
    for name, array in current.items():
        if name not in state or state[name].shape != array.shape or state[name].dtype != array.dtype:
            if name == "log" and not differences and len(state.get(name, ())) == 1:
                raise ValueError(
                    "saved state: record must be False, since the state has no record of its requests, got True; save it from a "
                    "batch with record=True, or from an environment with the same render_mode"
                )
            kind = "this version's records" if array.dtype.names else array.dtype
            raise ValueError(
                f"saved state: {name} must be {kind} of shape {array.shape}; it is of another scenario, size or version{way_out}"
            )
    if differences and (differences.keys() & {INTERVAL, _SPLIT} or _points_outside(state, world, scenario)):
        raise ValueError(f"saved state: its episodes cannot continue under these settings{way_out}")


def _points_outside(state: State, world: World, scenario: Scenario) -> bool:
    """Whether the state refers to a curve, a group, a workload or a region that the scenario lacks."""
    net = state["net"]
    lacks_curve = net["wave_first"].max() >= len(world.wave) or not net["wave_period_s"].all()
    return bool(
        ((scenario.wave or scenario.recorded) and lacks_curve)
        or net["group"].max() >= len(scenario.providers)
        or max(state["driver"]["kind"].max(), state["request"]["workload"].max()) >= len(scenario.workloads)
        or state["node"]["region"].max() >= len(scenario.delay_s)
    )


def is_between_episodes(state: State) -> bool:
    """Whether each episode has not begun or is over. The clock of a running one counts steps, so it needs its interval."""
    return bool(((state["net"]["step"] == 0) | state["truncated"]).all())


def with_own_interval(state: State, scenario: Scenario) -> State:
    """Count the same times in steps of a scenario's decision interval."""
    net, ratio = state["net"], from_json(state["settings"])[INTERVAL] / scenario.decision_interval_s
    for name in "step", "end_step":
        net = _with_field(net, name, np.minimum(np.ceil(np.round(net[name] * ratio, 6)), scenario.steps))
    return state | {"net": net}


def cost_weights(scenario: Scenario) -> NDArray[np.float64]:
    """The weights of the reward that a reset writes into the tables."""
    reward = scenario.reward
    return np.array([reward.gpu_cost, reward.gpu_cost_spread, reward.slo_met + reward.slo_missed], float)


def with_own_costs(state: State, scenario: Scenario, *, has_front_door: bool) -> State:
    """Weigh GPU time by a scenario's reward, as a reset does."""
    weights = cost_weights(scenario)
    if np.array_equal(state.get("cost_weights", ()), weights):
        return state
    gpu_cost, spread, miss_cost = weights.tolist()
    net, node = state["net"], state["node"]
    draws = [float(uniform(key, EPISODE, _GPU_COST_DRAW)) for key in net["key"].tolist()]
    gpu_costs = np.array([gpu_cost * spread ** (2.0 * draw - 1.0) for draw in draws])
    if not has_front_door:  # whose engines cost what its target makes of them
        costs_per_s = state["driver"]["dollars_per_s"] * gpu_costs[node["network"]] / max(miss_cost, 1e-9)
        node = _with_field(node, "cost_per_s", costs_per_s)
    return state | {"net": _with_field(net, "gpu_cost", gpu_costs), "node": node}


def understatements(state: State, scenario: Scenario) -> list[float]:
    """Return that of each provider's group, which a reset writes into its quoter."""
    by_group = np.array([group.endowment.understatement for group in scenario.providers], float)
    if scenario.draw:
        return list(by_group[state["net"]["group"]].repeat(scenario.population).tolist())
    return list(by_group.repeat([group.count for group in scenario.providers]).tolist() * len(state["net"]))


# -- tables


def upgrade_state(saved: dict[str, Any], current: dict[str, Any]) -> dict[str, Any]:
    """Add the tables and fields, as zeros, that the saved state of a batch lacks, and drop the fields that are gone."""
    state = {name: np.zeros_like(current[name]) for name in _ADDED if name in current} | saved
    for name in state.keys() & current.keys():
        old, dtype = state[name], current[name].dtype
        kept = set(old.dtype.names or ()) - _REMOVED.get(name, set())
        if kept and old.dtype != dtype and kept <= set(dtype.names or ()):
            table = np.zeros(old.shape, dtype)
            for field in kept:
                if field == "weights":  # a quote has gained some
                    table[field][:, : old[field].shape[1]] = old[field]
                else:
                    table[field] = old[field]
            if name == "node" and "uses_learned" not in kept:
                _limits_from_flags(table, old)
            state[name] = table
    if state.get("has_hold_check"):  # in 0.16.0 and 0.17.0, `is_held` told where always_on was installed
        state["is_always_on"] = state["is_held"][0]
        state["is_held"] = np.isinf(state["node"]["keep_until_s"]).reshape(state["is_held"].shape)
    return state


def _limits_from_flags(node: NDArray[Any], old: NDArray[Any]) -> None:
    """Up to 0.18.0, a provider had the limits of its own policy, and flags that told what a handover changes."""

    def flag(name: str) -> NDArray[np.bool_]:
        return np.asarray(old[name] == 1) if name in (old.dtype.names or ()) else np.zeros(old.shape, np.bool_)

    is_handed_over, keeps_headroom = flag("handed_over"), flag("keeps_headroom")
    node["min_headroom"] = np.where(keeps_headroom, node["headroom"], 0.0)
    node["headroom"][is_handed_over & ~keeps_headroom] = HEADROOM
    node["uses_learned"] = is_handed_over | ~flag("formula_inside")
    node["discounts_prices"] = is_handed_over | ~flag("as_trained")
    node["make_or_buy"][is_handed_over & (node["make_or_buy"] == WATCHES)] = ON


def has_record(state: State) -> bool:
    return len(state.get("log", ())) > 1


def without_record(state: State) -> State:
    return state | {
        "log": np.zeros(1, state["log"].dtype),
        "net": _with_field(state["net"], "logged", 0),
        "request": _with_field(state["request"], "log_row", NONE),
    }


def _with_field(table: NDArray[Any], name: str, values: Any) -> NDArray[Any]:
    table = table.copy()
    table[name] = values
    return table


# -- quotes


def name_of(function: UserQuote | None) -> str:
    """Give a user's quote function the name by which saved states refer to it; namesakes, such as closures, are numbered."""
    if function is None:
        return ""
    name = plain = f"{function.__module__}:{getattr(function, '__qualname__', type(function).__name__)}"
    number = 1
    while _FUNCTIONS.setdefault(name, function) is not function:
        number += 1
        name = f"{plain}#{number}"
    return name


def write_quotes(quotes: Mapping[int, QuoteFunction], providers: int) -> State:
    """Store quotes by the absolute index of their providers."""
    weights, is_learned = np.zeros((providers, len(ALL_WEIGHT_NAMES))), np.zeros(providers, np.bool_)
    names = [b""] * providers
    for index, quote in quotes.items():
        weights[index, : len(quote.weights)] = quote.weights
        is_learned[index] = quote.is_learned
        names[index] = name_of(quote.function).encode()  # HDF5 cannot store NumPy's strings
    has_quote = np.isin(np.arange(providers), list(quotes))
    return {"has_quote": has_quote, "quote_weights": weights, "quote_is_learned": is_learned, "quote_function": np.array(names)}


def changed_quotes(state: State, own: Mapping[int, QuoteFunction]) -> dict[int, QuoteFunction]:
    """Return the quotes of a state that differ from a batch's own."""
    weights, is_learned, names = state["quote_weights"], state["quote_is_learned"], state["quote_function"]
    current = write_quotes(own, len(weights))
    differs = (weights != current["quote_weights"]).any(axis=1)
    differs |= (is_learned != current["quote_is_learned"]) | (names != current["quote_function"])
    quotes = {}
    for index in np.flatnonzero(differs).tolist():
        name = names[index].decode()
        if name and name not in _FUNCTIONS:
            raise ValueError(
                f"saved state: has the quote function {name}, which this process has not installed; "
                "call install(env) of its policy before restore"
            )
        count = len(ALL_WEIGHT_NAMES if is_learned[index] else WEIGHT_NAMES)
        quotes[index] = QuoteFunction(tuple(weights[index, :count].tolist()), _FUNCTIONS.get(name))
    return quotes
