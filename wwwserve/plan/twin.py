"""Writes a fleet and its requests as an ordinary scenario, and plays policies in it."""

import itertools
import math
import shutil
import tempfile
import threading
import weakref
from collections import defaultdict, deque
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from numpy.typing import NDArray

from wwwserve.agents.evaluation.episodes import play_steps
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import profiles, scenario, terms
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.provider import RELEASED
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import DAY_S, Requests

INTERVAL_S = 20.0
"""Between the decisions of a node that can release engines."""
MONTH_S = 730 * 3600.0
MAX_HORIZON_S = 1e7
"""Of a scenario: 115 days."""
SCENARIO_FILE = "twin.yaml"
BUILDING = threading.Lock()
"""Setting a replay up takes several times the memory of running it, so threads do that in turn."""


@dataclass(frozen=True)
class Score:
    cost_per_month: float
    attainment: float
    p50_s: float
    p95_s: float  # inf: more than 5 % of the requests are given up at their deadline
    mean_s: float  # of the answered requests
    starts_per_day: float
    running: NDArray[np.int64]  # engines that cost money, after each decision
    load: NDArray[np.float64]  # over the goodput of all engines, likewise


@dataclass(frozen=True)
class Tally:
    """A replay without a log of its requests."""

    outcomes: NDArray[np.float64]  # (decisions, 2): requests attained and missed
    spent: float

    def attainment(self, last_s: float = math.inf) -> float:
        steps = math.ceil(min(last_s / INTERVAL_S, len(self.outcomes)))
        attained, missed = self.outcomes[-steps:].sum(axis=0)
        return float(1.0 - missed / max(attained + missed, 1.0))

    @property
    def cost_per_month(self) -> float:
        return self.spent * MONTH_S / (INTERVAL_S * len(self.outcomes))


def context_tokens(fleet: Fleet) -> int:
    """The longest request that every engine can hold."""
    return BLOCK_TOKENS * min(engine.profile.kv_blocks for engine in fleet.engines)


def cut_share(fleet: Fleet, requests: Requests) -> float:
    """Return the share of prompt or of output tokens, whichever is larger, that the twin's KV cache cannot hold."""
    context = context_tokens(fleet)
    longest = min(int(requests["output_tokens"].max()), context // 2)
    limits = {"prompt_tokens": context - longest, "output_tokens": longest}
    return max(1.0 - float(np.minimum(requests[name], limit).sum() / requests[name].sum()) for name, limit in limits.items())


def _trace(requests: Requests, context: int, *, has_sessions: bool) -> NDArray[np.float64]:
    output = np.minimum(requests["output_tokens"], context // 2)
    prompt = np.minimum(requests["prompt_tokens"], context - output)
    columns = [requests["arrival_s"], prompt, output]
    if has_sessions:
        _, numbers = np.unique(requests["session"], return_inverse=True)
        numbers = np.where(requests["session"] == 0, numbers.max(initial=0) + 1 + np.arange(len(numbers)), numbers)
        columns += [1 + numbers, np.minimum(requests["shared_tokens"], prompt)]
    return np.column_stack(columns).astype(np.float64, copy=False)


def _workloads(fleet: Fleet, requests: Requests, tiers: list[int]) -> dict[str, dict[str, Any]]:
    """A workload for each tier; with several, also one without demand, for the providers that only run its requests."""
    workloads: dict[str, dict[str, Any]] = {}
    for tier in tiers:
        name, longest = TIER_NAMES[tier], int(requests["output_tokens"][requests["tier"] == tier].max(initial=1))
        workloads[name] = {"lengths": "conversation", "max_tokens": min(longest, 100_000), "service_tier": name}
        workloads[name] |= fleet.objectives[tier]._asdict() | {"truncate": True}  # `planner` judges `cut_share`
        if len(tiers) > 1:
            workloads[f"{name}_of_others"] = workloads[name] | {"weight": 0}
    return workloads


def _groups(fleet: Fleet, requests: Requests, tiers: list[int], folder: Path) -> list[dict[str, Any]]:
    """Write profiles and traces. All requests pass one front door, so it matters little which provider brings them."""
    members: dict[tuple[int, Any, bool], int] = defaultdict(int)
    for number, engine in enumerate(fleet.engines):
        members[tiers[number % len(tiers)], engine.profile, fleet.is_releasable(engine)] += 1
    for tier in tiers[len(fleet.engines) :]:
        members[tier, None, False] = 1  # a provider without an engine
    has_sessions = bool(requests["shared_tokens"].any())
    keys = np.arange(len(requests))
    if has_sessions:
        keys = np.where(requests["session"] == 0, keys, requests["session"])
    groups, dealt = [], dict.fromkeys(tiers, 0)
    for number, ((tier, profile, is_releasable), count) in enumerate(members.items()):
        seats = keys % sum(size for (other, _, _), size in members.items() if other == tier) - dealt[tier]
        dealt[tier] += count
        own = requests[(requests["tier"] == tier) & (seats >= 0) & (seats < count)]
        np.save(folder / f"requests-{number}.npy", _trace(own, context_tokens(fleet), has_sessions=has_sessions))
        values = asdict(profile or fleet.engines[0].profile) | {"source": "a profile of the planned fleet"}  # it may name a URL
        (folder / f"profile-{number}.yaml").write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
        group = {"count": count, "profiles": [f"profile-{number}.yaml"], "regions": ["lab"], "releasable": int(is_releasable)}
        group["workloads"] = [TIER_NAMES[tier], *(f"{TIER_NAMES[other]}_of_others" for other in tiers if other != tier)]
        group["demand"] = {"unit": "requests_per_s", "trace": f"requests-{number}.npy", "sessions": has_sessions}
        groups.append(group if profile else group | {"endowment": {"engine": 0}})
    return groups


def write_scenario(folder: Path, fleet: Fleet, requests: Requests, span_s: float, *, engine_jitter: float = 0.0) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    tiers = np.unique(requests["tier"]).tolist()
    horizon_s = INTERVAL_S * math.ceil(span_s / INTERVAL_S)
    values = {
        "defaults": ["_base", "_lab"],
        "name": "twin",
        "horizon_s": horizon_s,
        "arrivals_until_s": horizon_s,
        "decision_interval_s": INTERVAL_S,
        "engine_jitter": engine_jitter,
        "duel_slots": 8,
        "size_estimator": True,
        "front_door": asdict(fleet.front_door),
        "limits": fleet.admission_limits,
        "workloads": _workloads(fleet, requests, tiers),
        "providers": _groups(fleet, requests, tiers, folder),
    }
    (folder / SCENARIO_FILE).write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
    return folder / SCENARIO_FILE


def _steps(market: BatchedMarket, policy: LoadedPolicy) -> Iterator[NDArray[Any]]:
    """Play an episode; after each decision, yield how many requests have been attained and missed since the one before."""
    policy.install(market)
    for _ in play_steps(market, policy):
        yield market.reward_parts[0, :, :2].sum(axis=0)


class Twin:
    """A fleet with the requests of one part of its history. It keeps them in a folder of its own under `scratch`."""

    def __init__(self, scratch: Path, fleet: Fleet, requests: Requests, span_s: float) -> None:
        scratch.mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(dir=scratch)).absolute()
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        self._fleet, self._count = fleet, len(requests)
        self._scenario = scenario(str(write_scenario(folder, fleet, requests, span_s)))

    def _market(self, policy: LoadedPolicy, *, record: bool, has_floor: bool = True, gives_up: bool = True) -> BatchedMarket:
        env = self._scenario
        if not has_floor:
            env = replace(env, front_door=replace(self._fleet.front_door, floor_headroom=0.0))
        rules = terms("elastic") if gives_up else replace(terms("elastic"), give_up=0)
        with BUILDING:
            return BatchedMarket(env, rules, profiles(env.profile_names), dispatch=policy.dispatch, record=record, autoreset=False)

    def attains(self, policy: LoadedPolicy, share: float) -> bool:
        """It stops at the first miss too many."""
        misses = itertools.accumulate(float(missed) for _, missed in _steps(self._market(policy, record=False), policy))
        return all(total <= (1.0 - share) * self._count + 1e-6 for total in misses)

    def tally(self, policy: LoadedPolicy) -> Tally:
        market = self._market(policy, record=False)
        return Tally(np.array([*_steps(market, policy)], np.float64), float(market.engines()["dollars"].sum()))

    def latencies(self, policy: LoadedPolicy) -> NDArray[np.float64]:
        """Return the latency of each request if none is given up. One that has not ended counts until the end of the replay."""
        market = self._market(policy, record=True, gives_up=False)
        deque(_steps(market, policy), maxlen=0)
        log = market.outcomes(copy=False)
        return np.where(log["status"] == 1, log["latency_s"], self._scenario.horizon_s - log["arrival_s"])

    def play(self, policy: LoadedPolicy, *, has_floor: bool = True) -> Score:
        env = self._scenario
        market = self._market(policy, record=True, has_floor=has_floor)
        running, load = [], []
        states, loads = market.world.node["power"], market.world.fleet["load"]
        has_engine = market.world.profile["max_num_seqs"] > 0
        outcomes = np.zeros(2)
        for step in _steps(market, policy):
            outcomes += step
            running.append(np.count_nonzero(has_engine & (states != RELEASED)))
            load.append(loads[0])
        attained, missed = outcomes
        log = market.world.log[: market.totals()["arrived"][0]]  # `outcomes` would copy it twice
        latencies = log["latency_s"][log["status"] != 0]
        answered = latencies[np.isfinite(latencies)]
        p50_s, p95_s = np.quantile(latencies, (0.5, 0.95), method="higher") if len(latencies) else (math.inf, math.inf)
        engines = {name: float(values.sum()) for name, values in market.engines().items()}
        return Score(
            cost_per_month=engines["dollars"] * MONTH_S / env.horizon_s,
            attainment=float(attained / max(attained + missed, 1.0)),
            p50_s=float(p50_s),
            p95_s=float(p95_s),
            mean_s=float(answered.mean()) if len(answered) else math.inf,
            starts_per_day=engines["starts"] * DAY_S / env.horizon_s,
            running=np.array(running),
            load=np.array(load),
        )
