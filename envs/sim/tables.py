"""Turns a scenario, terms and profiles into the static tables that the simulated world reads."""

import math
from dataclasses import asdict
from functools import partial
from typing import Any

import numpy as np

from wwwserve.envs.demand import lengths, recorded, traces
from wwwserve.envs.demand.curves import drawn_curves
from wwwserve.envs.scenario import UNITS, Burst, Buyers, Draw, Group, LowEffort, Scenario, Wave, WorkloadClass
from wwwserve.envs.sim.fleets import goodput_rps
from wwwserve.envs.sim.state import PROVIDER_SPEC, QUANTILE, RENT, SIM_CONFIG, STATE, TRACE, WORKLOAD_CLASS
from wwwserve.limits import FrontDoor, OwnerLimits
from wwwserve.market import provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.admission import admission_mode
from wwwserve.market.answer_lengths import PROMPT_CLASSES
from wwwserve.market.autoscaler.state import NO_LIMITS
from wwwserve.market.jit import COMPILED, allocate_records, copy_into, to_array
from wwwserve.market.market_config import DISPATCHES, MICRO, TERMS, MarketConfig, to_record
from wwwserve.market.profile import PROFILE, EngineProfile
from wwwserve.market.profile import to_record as to_profile
from wwwserve.market.provider import PROVIDER
from wwwserve.market.queues import NEVER

_BACKLOG = 8192
"""Most slots per provider that demand adds to a table: a longer episode does not need larger ones."""


def static_tables(
    scenario: Scenario,
    terms: MarketConfig,
    profiles: dict[str, EngineProfile],
    networks: int,
    dispatch: str,
    log: int,
    compiled: bool = COMPILED,
) -> dict[str, Any]:
    """Make the static tables of a world, for plain rules or compiled ones; the sizes of the others stand in `setting`."""
    names = sorted({name for group in scenario.providers for name in group.profiles})
    kinds = list(scenario.workloads)
    regions = list(scenario.delay_s)
    models = [None, *scenario.model_names]
    choice: list[int] = []
    trace_rows: list[np.ndarray] = []
    spec = np.zeros(max(scenario.population, len(scenario.providers)), PROVIDER_SPEC)
    coalitions = [None, *sorted({group.endowment.coalition for group in scenario.providers if group.endowment.coalition})]
    for group in scenario.providers:
        values = _spec_values(group, terms) | {"coalition": coalitions.index(group.endowment.coalition)}
        options = (("profile", names, group.profiles), ("region", regions, group.regions), ("class", kinds, group.workloads))
        schedule = scenario.schedule_of(group)
        values["segments"] = len(schedule)
        values["named_model"] = models.index(group.demand.model)
        for key, table, wanted in (*options, ("model", models, group.models or [])):
            values |= {f"{key}_first": len(choice), f"{key}_count": len(wanted)}
            choice += [table.index(name) for name in wanted]
        numbered = _highest_session(trace_rows)
        for mine in _trace_rows(scenario, group)[: 1 if scenario.draw else None]:
            values |= {"trace_first": sum(map(len, trace_rows)), "trace_count": len(mine)}
            is_unscheduled = group.demand.trace and not (len(mine) and group.demand.schedule)  # without rows it has no demand
            changes = {"segments": 0, "shift_s": 0.0} if is_unscheduled else {}
            _fill_spec(spec[len(trace_rows)], values | changes, schedule)
            trace_rows.append(np.add(mine, (0, 0, 0, numbered, 0)) if group.demand.sessions else np.pad(mine, ((0, 0), (0, 2))))
    tables = _length_tables([scenario.workloads[name] for name in kinds])
    made = {
        "setting": _setting(scenario, terms, networks, dispatch, log, tables.shape[1], table_sizes(scenario, terms, profiles)),
        "terms": to_array(to_record(terms, scenario.population), TERMS),
        "spec": spec,
        "choice": np.array(choice, np.int64),
        "profiles": _table(PROFILE, [asdict(profiles[n]) for n in names]),
        "rent": _table(RENT, [asdict(profiles[n]) for n in names]),
        "wave": _wave_shapes(scenario).ravel() if scenario.wave or scenario.recorded else np.ones(1),
        "kind": _table(WORKLOAD_CLASS, [_kind_row(scenario.workloads[name], i) for i, name in enumerate(kinds)]),
        "trace": _trace_table(trace_rows),
        "length": _table(QUANTILE, [dict(zip(QUANTILE.names or (), row, strict=True)) for row in tables.reshape(-1, 3).tolist()]),
        "delay": np.array([scenario.delay_s[a][b] for a in regions for b in regions], np.float64),
    }
    made["setting"]["trace_sessions"] = _highest_session(trace_rows)
    return {name: _for_rules(table, compiled) for name, table in made.items()}


def _for_rules(values: np.ndarray, compiled: bool) -> Any:
    """Give a table the form that the rules take."""
    if not values.dtype.names:
        return values if compiled else values.tolist()
    table = allocate_records(values.dtype, len(values), compiled)
    copy_into(table, values)
    return table


def _kind_row(kind: WorkloadClass, table: int) -> dict[str, Any]:
    row = {"table": table, "slo_s": kind.slo_s, "max_tokens": kind.max_tokens, "tier": TIER_NAMES.index(kind.service_tier)}
    row |= {"weight": kind.weight, "ttft_s": kind.ttft_s or 0.0, "tpot_s": kind.tpot_s or 0.0}
    row["sends_max_tokens"] = int(kind.sends_max_tokens)
    return dict.fromkeys(WORKLOAD_CLASS.names or (), 0) | row | (asdict(kind.sessions) if kind.sessions else {})


def _table(dtype: np.dtype, rows: list[dict[str, Any]]) -> np.ndarray:
    """Make records of rows of values by name; names that the layout does not have are left out."""
    return np.array([tuple(row[name] for name in dtype.names or ()) for row in rows], dtype)


def _highest_session(rows: list[np.ndarray]) -> int:
    return int(max((mine[:, 3].max(initial=0) for mine in rows), default=0))


def _trace_table(rows: list[np.ndarray]) -> np.ndarray:
    joined = np.concatenate(rows)
    table = np.zeros(max(len(joined), 1), TRACE)
    for column, name in enumerate(TRACE.names or ()):
        table[name][: len(joined)] = joined[:, column]
    return table


def _length_tables(kinds: list[WorkloadClass]) -> np.ndarray:
    """Stack length tables of unequal length; short ones repeat their last row at p just above 1, which is never drawn."""
    tables = [lengths.played_table(kind.lengths, kind.max_tokens) for kind in kinds]
    rows = max(len(table) for table in tables)
    out = np.empty((len(tables), rows, 3))
    for i, table in enumerate(tables):
        out[i, : len(table)] = table
        for extra in range(len(table), rows):
            out[i, extra] = table[-1]
            out[i, extra, 0] = 1.0 + 1e-9 * (extra - len(table) + 1)
    return out


def _spec_values(group: Group, terms: MarketConfig) -> dict[str, Any]:
    """Give what a group's providers have in common."""
    demand, online, endowment = group.demand, group.availability, group.endowment
    burst = demand.burst or Burst(1.0, 1.0, 1.0)
    return {
        "of_capacity": UNITS.index(demand.unit),
        "group_count": group.count,
        "shift_s": demand.shift_s,
        "gap_shape": 1.0 / demand.interarrival_cv**2,
        "burst_factor": burst.factor,
        "burst_s": burst.burst_s,
        "calm_s": burst.calm_s,
        "join_s": online.join_s,
        "leave_s": online.leave_s if online.leave_s is not None else NEVER,
        "mtbf_s": online.mtbf_s if online.mtbf_s is not None else NEVER,
        "mttr_s": online.mttr_s,
        "credit_micro": round(terms.initial_credit * endowment.wealth * MICRO),
        "stake_micro": round(terms.initial_stake * endowment.wealth * MICRO),
        "engine": endowment.engine,
        "understatement": endowment.understatement,
        "cost_per_hour": -1.0 if group.cost_per_hour is None else group.cost_per_hour,
        "start_s": group.start_s or (-1.0, -1.0),
        "releasable": group.releasable,
    }


def _fill_spec(spec: Any, values: dict[str, Any], schedule: list[tuple[float, float, float]]) -> None:
    for name, value in values.items():
        spec[name] = value
    for i, row in enumerate(schedule):
        for name, value in zip(("until_s", "low", "high"), row, strict=True):
            spec[name][i] = value


def latency_weight(scenario: Scenario, terms: MarketConfig) -> float:
    """Weight in the reward of an own request's latency over its objective."""
    pay = scenario.reward
    return terms.latency_cost * (pay.slo_met + pay.slo_missed) if pay.latency is None else pay.latency


def _wave_shapes(scenario: Scenario) -> np.ndarray:
    """Return the curves of which each episode draws one, (curves, providers or 1, points)."""
    if scenario.recorded:
        return recorded.factors(scenario.recorded, scenario.population, scenario.arrivals_until_s)
    if scenario.wave is None:
        return np.zeros((0, 1, 0))
    return (drawn_curves() if scenario.draw else scenario.wave.shapes)[:, None]


def _recorded_means(scenario: Scenario) -> np.ndarray:
    """Return the mean factor of recorded demand, (groups, curves); 1 without it."""
    if not scenario.recorded:
        return np.ones((len(scenario.providers), 1))
    means = _wave_shapes(scenario).mean(axis=2) * np.ones(scenario.population)
    bounds = np.cumsum([group.count for group in scenario.providers])[:-1]
    return np.array([part.mean(axis=1) for part in np.split(means, bounds, axis=1)])


def front_door_of(scenario: Scenario, dispatch: str) -> FrontDoor | None:
    """A load balancer or a central scheduler takes the place of a scenario's front door; some policies bring their own."""
    if dispatch == "front_door":
        return scenario.front_door or FrontDoor()
    return scenario.front_door if dispatch == "market" else None


def _front_door_values(front_door: FrontDoor | None) -> dict[str, Any]:
    values = asdict(front_door or FrontDoor(**NO_LIMITS)) | {"front_door": int(front_door is not None)}
    return values | {"target_attainment": front_door.target if front_door else 0.0, "miss_worth_s": values["miss_worth_s"] or 5.0}


def provider_limits_of(scenario: Scenario, dispatch: str) -> OwnerLimits:
    """The providers of a load balancer, a central scheduler or a front door have none of their own."""
    return scenario.limits if dispatch == "market" else OwnerLimits()


def _limits_values(scenario: Scenario, dispatch: str) -> dict[str, Any]:
    limits = scenario.limits if dispatch in ("market", "front_door") else OwnerLimits()
    has_target = limits.target_attainment is not None
    mode = partial(admission_mode, limits.admission, rejects=limits.reject_set_back)
    values = asdict(limits) if provider_limits_of(scenario, dispatch).target_attainment else {"learn_profile": False}
    return values | {
        "admission": mode(has_token_objectives=False),
        "admission_with_objectives": mode(has_token_objectives=has_target),
    }


def _wave_values(scenario: Scenario) -> dict[str, Any]:
    wave = scenario.wave
    curves, rows, points = _wave_shapes(scenario).shape
    has_fixed_phase = scenario.recorded or (wave and wave.curves)
    if scenario.recorded:
        wave = Wave(level=(1.0, 1.0), depth=(1.0, 1.0), period_s=(points * recorded.STEP_S,) * 2)
    ranges = {f"wave_{key}": getattr(wave, key, (0.0, 0.0)) for key in ("level", "depth", "period_s")}
    return ranges | {"wave_curves": curves, "wave_rows": rows, "wave_points": points, "wave_any_phase": int(not has_fixed_phase)}


def _setting(
    scenario: Scenario, terms: MarketConfig, networks: int, dispatch: str, log: int, length_rows: int, sizes: dict[str, int]
) -> Any:
    if dispatch not in DISPATCHES:
        raise ValueError(f"dispatch must be one of {', '.join(DISPATCHES)}, got {dispatch!r}")
    reward = {name: float(weight) for name, weight in asdict(scenario.reward).items() if name not in {"function", "latency"}}
    tiers = {kind.service_tier for kind in scenario.workloads.values()}
    shares = scenario.pool_shares or dict.fromkeys(tiers, 1.0 / len(tiers))
    low = scenario.low_effort or LowEffort(1.0, 1.0, 0.0)
    row = {
        "low_effort": int(scenario.low_effort is not None),
        **{f"low_{name}": float(value) for name, value in asdict(low).items()},
        **{f"buyer_{name}": value for name, value in asdict(scenario.buyers or Buyers((0.0, 0.0), share=0.0)).items()},
        "networks": networks,
        "providers": scenario.population,
        **sizes,
        "log": log,
        "regions": len(scenario.delay_s),
        "kinds": len(scenario.workloads),
        "length_rows": length_rows,
        "steps": scenario.steps,
        "ticks": round(scenario.decision_interval_s / scenario.tick_s),
        "tick_s": float(scenario.tick_s),
        "horizon_s": float(scenario.horizon_s),
        "arrivals_until_s": float(scenario.arrivals_until_s),
        "length_forecast_sigma": -1.0 if scenario.length_forecast_sigma is None else float(scenario.length_forecast_sigma),
        "length_predictor": int(not terms.elastic if scenario.length_predictor is None else scenario.length_predictor),
        "length_classes": length_classes(scenario),
        "latency": latency_weight(scenario, terms),
        **_wave_values(scenario),
        **_front_door_values(front_door_of(scenario, dispatch)),
        **_limits_values(scenario, dispatch),
        "engine_slowdown": scenario.engine_slowdown,
        "engine_slowdown_spread": scenario.engine_slowdown_spread,
        "max_in_flight": scenario.max_in_flight or 0,
        "drawn_groups": len(scenario.providers) if scenario.draw else 0,
        "slack": (scenario.draw or Draw()).slack,
        "engine_jitter": float(scenario.engine_jitter),
        "min_providers": scenario.min_providers or scenario.population,
        "mix_s": float(scenario.mix_s),
        "dispatch": DISPATCHES.index("market" if dispatch == "front_door" else dispatch),
        "autoreset": 1,
        "trace_sessions": 0,
        "pool_shares": [shares.get(tier, 0.0) for tier in TIER_NAMES],
    }
    return _table(SIM_CONFIG, [row | reward])


def _trace_rows(scenario: Scenario, group: Group) -> list[np.ndarray]:
    trace = group.demand.trace
    if trace is None:
        return [np.zeros((0, 3))] * group.count
    limit = math.inf if group.demand.sessions else None
    return traces.played_rows(trace, group.count, scenario.arrivals_until_s, limit, group.demand.trace_format)


def _turns(scenario: Scenario, group: Group) -> float:
    """Most requests that an arrival brings on average."""
    return max((sessions.turns for name in group.workloads if (sessions := scenario.workloads[name].sessions)), default=1.0)


def mean_requests(scenario: Scenario, profiles: dict[str, EngineProfile]) -> float:
    """Estimate the user requests of an episode in which all providers take part; of drawn fleets, those of the busiest."""
    if scenario.draw:
        return max(mean_requests(one, profiles) for one in scenario.each_group())
    total = 0.0
    for group, factors in zip(scenario.providers, _recorded_means(scenario), strict=True):
        if group.demand.trace:
            total += sum(map(len, _trace_rows(scenario, group)))
            continue
        unit = 1.0
        if group.demand.unit != "requests_per_s":
            kind = scenario.workloads[group.workloads[0]]
            unit = float(np.mean([_requests_per_s(profiles[name], kind, group.demand.unit, 0.0) for name in group.profiles]))
        unit *= sum(scenario.wave.level) / 2 if scenario.wave else float(factors.mean())
        until_s, low, high = np.array(scenario.schedule_of(group)).T
        total += group.count * _turns(scenario, group) * unit * float(np.diff(until_s, prepend=0.0) @ (low + high)) / 2
    return total


def table_sizes(scenario: Scenario, terms: MarketConfig, profiles: dict[str, EngineProfile]) -> dict[str, int]:
    """Size the tables of a network so that all requests of a mean episode, and their duels, fit at once.

    Under a wave, requests that are given up at their deadline need slots only for that long.
    """
    if scenario.draw:
        sizes = [table_sizes(one, terms, profiles) for one in scenario.each_group()]
        return {name: max(one[name] for one in sizes) for name in sizes[0]}
    requests, duels = scenario.max_requests, scenario.max_duels
    assert requests and duels, "a scenario fills in its slots"
    demand = min(mean_requests(scenario, profiles), _BACKLOG * scenario.population)
    if scenario.wave and terms.give_up:
        held_s = max(kind.slo_s for kind in scenario.workloads.values())
        if terms.wait_for_start:
            held_s += max(
                group.start_s[1] if group.start_s else profiles[name].start_s
                for group in scenario.providers
                for name in group.profiles
            )
        at_peak = mean_requests(scenario, profiles) * scenario.wave.peak / max(sum(scenario.wave.level) / 2, 1e-9)
        demand = min(demand, at_peak * held_s / scenario.arrivals_until_s)
    elif terms.wait_for_start:  # a start can hold all requests of a short episode
        demand = min(most_requests(scenario, profiles), _BACKLOG * scenario.population)
    duelled = terms.duel_rate * demand
    if duels == scenario.duel_slots:
        duels = max(duels, math.ceil(duelled + 6.0 * math.sqrt(duelled)))
    if requests == scenario.request_slots:
        requests = max(requests, math.ceil(demand + 6.0 * math.sqrt(demand) + duelled * (1 + terms.judges)))
    sessions = most_requests(scenario, profiles) if scenario.has_sessions else 0
    return {"requests": requests, "events": 2 * requests + duels + sessions, "duels": duels, "sessions": sessions + 1}


def length_classes(scenario: Scenario) -> int:
    """Count the rows that sim/estimator.py needs for a provider."""
    return len(TIER_NAMES) + len(scenario.workloads) * (1 + PROMPT_CLASSES) if scenario.size_estimator else 0


def _bytes(scenario: Scenario, sizes: dict[str, int], log: float) -> float:
    providers = scenario.population
    rows: dict[str, float] = {"net": 1, "fleet": 1, "row": providers**2, "reputation": providers**2, "log": log}
    rows |= {name: sizes[f"{name}s"] for name in ("request", "event", "duel", "session")}
    rows["answers"] = providers * length_classes(scenario)
    return sum(rows.get(name, providers) * dtype.itemsize for name, dtype in STATE.items())


def network_bytes(scenario: Scenario, terms: MarketConfig, profiles: dict[str, EngineProfile], record: bool) -> float:
    """Estimate the resident memory of one network, with one copy of its record."""
    sizes, requests = table_sizes(scenario, terms, profiles), math.ceil(mean_requests(scenario, profiles))
    if not terms.duel_rate:  # a slot takes memory only once a request has used it
        sizes |= {name: min(sizes[name], requests) for name in ("requests", "events", "sessions")}
    return _bytes(scenario, sizes, 2 * requests if record else 0)


def reserved_bytes(scenario: Scenario, terms: MarketConfig, profiles: dict[str, EngineProfile], record: bool) -> float:
    """Return the address space of one network, whose tables have room for the busiest episode."""
    return _bytes(scenario, table_sizes(scenario, terms, profiles), most_requests(scenario, profiles) if record else 0)


def most_requests(scenario: Scenario, profiles: dict[str, EngineProfile]) -> int:
    """Bound the user requests of an episode from above with a margin that Poisson noise does not cross (8 sigma)."""
    if scenario.draw:
        return max(most_requests(one, profiles) for one in scenario.each_group())
    total = 0.0
    for group, factors in zip(scenario.providers, _recorded_means(scenario), strict=True):
        if group.demand.trace:
            total += sum(map(len, _trace_rows(scenario, group)))
            continue
        unit = 1.0
        if group.demand.unit != "requests_per_s":
            kind = scenario.workloads[group.workloads[0]]
            unit = max(_requests_per_s(profiles[name], kind, group.demand.unit, scenario.engine_jitter) for name in group.profiles)
        burst = group.demand.burst
        # An episode that is all burst is the worst case of a modulated process.
        unit *= burst.factor * (burst.burst_s + burst.calm_s) / (burst.factor * burst.burst_s + burst.calm_s) if burst else 1.0
        unit *= scenario.wave.peak if scenario.wave else float(factors.max())
        schedule = group.demand.schedule
        if scenario.recorded:  # its requests may all fall into the highest piece
            schedule = [(scenario.arrivals_until_s, 0.0, max(high for _, _, high in schedule))]
        begin = 0.0
        for until, _, high in schedule:
            total += group.count * _turns(scenario, group) * unit * high * (until - begin)
            begin = until
    spread = max(50.0, *(8.0 * group.demand.interarrival_cv for group in scenario.providers))
    return int(1.2 * total + spread * math.sqrt(total) + 100)


def _requests_per_s(profile: EngineProfile, kind: WorkloadClass, unit: str, error: float) -> float:
    """Requests per s that are a load of 1 (as at the start of an episode), were all coefficients at their fastest."""
    table = lengths.played_table(kind.lengths, kind.max_tokens)
    node = allocate_records(PROVIDER, 1)[0]
    forecast = min(float(np.trapezoid(table[:, 2], table[:, 0])), float(kind.max_tokens))
    node.mean_prompt, node.mean_forecast = float(np.trapezoid(table[:, 1], table[:, 0])), forecast
    provider.estimate_capacity(node, to_profile(profile)[0])
    rate = (
        goodput_rps(profile, node.mean_prompt, forecast, kind.slo_s) if unit == "share_of_goodput" else node.capacity_tps / forecast
    )
    return float(rate) / max(1.0 - error, 0.1) ** 2
