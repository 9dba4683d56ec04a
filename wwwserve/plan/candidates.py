"""The rows of the table: each kind of policy is tuned on the hardest part of a history, and scored on a typical one."""

import bisect
import math
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.autoscalers import Autoscaler
from wwwserve.agents.baselines.fleet_rules import FloorOnly
from wwwserve.agents.baselines.schedule import Schedule
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.policies.registry import TARGET_POLICY
from wwwserve.agents.progress import progress_bar
from wwwserve.envs.sim.fleets import goodput_rps
from wwwserve.plan.fleet import Engine, Fleet
from wwwserve.plan.history import History, Part, Requests, rates
from wwwserve.plan.twin import Score, Twin

ALWAYS_ON, FIXED, KEDA, RULE, SHIPPED, TRAINED, CLAIRVOYANT = (
    "always_on",
    "fixed",
    "keda",
    "rule",
    "shipped",
    "trained",
    "clairvoyant",
)
_SCALES = np.geomspace(0.45, 2.5, 15)
_THRESHOLDS = np.geomspace(14.0, 1 / 8, 31)
"""Of the requests that a replica has at the peak if all run."""
_FORESIGHT = np.geomspace(0.45, 2.5, 7)
_THREADS = 3
"""One for each stress test. More would not be faster, since policies hold the interpreter's lock, and each needs memory."""


@dataclass(frozen=True)
class Row:
    key: str
    label: str
    scores: list[Score]  # one, or the two ends of a range with the cautious one first
    policy: str | None = None  # as a node's settings name it
    engines: list[Engine] = field(default_factory=list)  # that stay, if not all do
    threshold: float | None = None  # of KEDA, in requests per replica
    obstacle: str = ""  # why it cannot be recommended
    safer: list[Row] = field(default_factory=list)  # settings of the same policy that run more and more engines; not scored

    def fleet_of(self, fleet: Fleet) -> Fleet:
        return replace(fleet, engines=self.engines or fleet.engines)

    def load_policy(self, fleet: Fleet) -> LoadedPolicy:
        if self.threshold is not None:
            return balanced(self.threshold, max(fleet.front_door.min_running, 1))
        return all_on() if self.policy is None or self.policy == ALWAYS_ON else load(self.policy)

    @property
    def cost(self) -> float:
        return max(score.cost_per_month for score in self.scores)

    @property
    def attainment(self) -> float:
        return min(score.attainment for score in self.scores)


class _AllOn(FloorOnly):
    def runs(self, observation: NDArray[Any]) -> NDArray[Any]:
        return np.ones(len(observation), bool)


@dataclass
class _Keda(Autoscaler):
    """KEDA's Prometheus trigger with the HPA's default behaviour; `target` is the requests in flight per replica."""

    least: int = 1

    def runs(self, observation: NDArray[Any]) -> NDArray[Any]:
        [engines] = self._engines()
        is_replica = engines["places"] > 0
        count = max(int((is_replica & (engines["withdrawn"] == 0)).sum()), 1)
        needed = (engines["tier_running"].sum() + engines["queued"].sum()) / self.target
        wanted = count if abs(needed / count - 1.0) <= 0.1 else min(math.ceil(needed), max(2 * count, count + 4))
        return np.asarray(is_replica.cumsum() <= max(self._recent("wanted", np.array(wanted), 300.0).max(), self.least))

    def routing(self, observation: NDArray[Any]) -> NDArray[np.int64]:
        return np.zeros((len(observation), 3), np.int64)


def all_on() -> LoadedPolicy:
    """Unlike `always_on`, it keeps the front door's target, so that the load is measured."""
    return LoadedPolicy(ALWAYS_ON, "policy", "front_door", _AllOn())


def balanced(threshold: float, min_replicas: int) -> LoadedPolicy:
    """KEDA, behind a balancer that picks the least busy engine."""
    return LoadedPolicy(KEDA, "policy", "least_requests", _Keda(threshold, min_replicas))


def _three_digits(values: NDArray[Any]) -> list[float]:
    return [float(f"{value:.3g}") for value in values]


class Comparison:
    def __init__(self, scratch: Path, history: History, fleet: Fleet, parts: tuple[Part, Part], headroom: float) -> None:
        self._scratch, self._fleet, self._headroom = scratch, fleet, headroom
        self._hardest, self._typical = parts
        self._peaks = self._hardest.of(history.requests)
        self._ends = [self._typical.of(requests) for requests in (history.requests, history.smooth) if requests is not None]
        self.always_on = self.scored(Row(ALWAYS_ON, "always on", [], ALWAYS_ON))
        self.reference = self._tuning_twin(self.always_on).tally(all_on()).attainment()
        """What always on attains in tuning."""
        # half of the misses that the target leaves are a reserve for the traffic and the tests that tuning does not see
        self._aim = min(self.reference, (self.reference + fleet.target) / 2.0)

    def rows(self, trained: Path | None) -> list[Row]:
        untuned = [Row(SHIPPED, f"shipped policy, {TARGET_POLICY}", [], TARGET_POLICY)]
        if trained:
            untuned.append(Row(TRAINED, "fine-tuned policy", [], str(trained.absolute())))
        jobs: list[Callable[[], Row]] = [
            self._fixed,
            self._keda,
            self._rule,
            *(partial(self.scored, row) for row in untuned),
            self._clairvoyant,
        ]
        return [self.always_on, *in_threads("tuning", jobs)]

    def scored(self, row: Row) -> Row:
        twins = (Twin(self._scratch, row.fleet_of(self._fleet), requests, self._typical.span_s) for requests in self._ends)
        return replace(row, scores=[twin.play(row.load_policy(self._fleet)) for twin in twins])

    def _tuning_twin(self, row: Row) -> Twin:
        return Twin(self._scratch, row.fleet_of(self._fleet).slowed(1.0 + self._headroom), self._peaks, self._hardest.span_s)

    def _leanest(self, settings: list[Row]) -> Row:
        """Bisect settings that run more and more engines for the first that suffices, or else the last."""

        def suffices(row: Row) -> bool:
            return self._tuning_twin(row).attains(row.load_policy(self._fleet), self._aim)

        index = bisect.bisect_left(settings, True, hi=len(settings) - 1, key=suffices)
        steps = [2**power for power in range(len(settings).bit_length() + 1)]
        safer = sorted({min(index + step, len(settings) - 1) for step in steps} - {index})
        return replace(settings[index], safer=[settings[other] for other in safer])

    def _rule(self) -> Row:
        policies = [f"target_rule:{scale:g}" for scale in _three_digits(_SCALES)]
        return self.scored(self._leanest([Row(RULE, f"our rule, {policy}", [], policy) for policy in policies]))

    def _keda(self) -> Row:
        span_s = self._hardest.span_s
        in_flight = rates(self._peaks, 60.0, span_s).max() * min(self.always_on.scores[0].mean_s, span_s)
        thresholds = _three_digits(max(in_flight / len(self._fleet.engines), 0.1) * _THRESHOLDS)
        obstacle = "" if self._fleet.is_uniform else "a Deployment has one kind of GPU"
        rows = [Row(KEDA, f"KEDA, {value:g} requests per replica", [], threshold=value, obstacle=obstacle) for value in thresholds]
        return self.scored(self._leanest(rows))

    def _fixed(self) -> Row:
        """Add engines by the price of their work, by their own price, or by their speed, whichever suffices for least."""
        requests, engines = self._peaks, self._fleet.engines
        shape = float(requests["prompt_tokens"].mean()), float(requests["output_tokens"].mean())
        slo_s = min(self._fleet.objectives[tier].slo_s for tier in np.unique(requests["tier"]))
        prices = np.array([engine.profile.cost_per_hour for engine in engines])
        speeds = np.array([max(goodput_rps(engine.profile, *shape, slo_s), 1e-9) for engine in engines])
        indices = dict.fromkeys(tuple(np.lexsort((-speeds, key))) for key in (prices / speeds, prices, -speeds))
        orders = [[engines[index] for index in order] for order in indices]
        return self.scored(min(map(self._fewest, orders), key=lambda row: sum(one.profile.cost_per_hour for one in row.engines)))

    def _fewest(self, engines: list[Engine]) -> Row:
        total = len(engines)
        counts = range(min(max(self._fleet.front_door.min_running, 1), total), total + 1)
        return self._leanest([Row(FIXED, f"fixed fleet, {n} of {total} engines", [], ALWAYS_ON, engines[:n]) for n in counts])

    def _clairvoyant(self) -> Row:
        scores = list(map(self._best_schedule, self._ends, self.always_on.scores))
        return Row(CLAIRVOYANT, "clairvoyant schedule", scores, obstacle="it knows the future")

    def _best_schedule(self, requests: Requests, always_on: Score) -> Score:
        """Run a multiple of the coming load, the least that meets the target in this very part."""
        twin = Twin(self._scratch, self._fleet, requests, self._typical.span_s)
        sufficient = [always_on]

        def suffices(factor: float) -> bool:
            policy = LoadedPolicy(CLAIRVOYANT, "policy", "front_door", Schedule(factor * always_on.load[None]))
            score = twin.play(policy, has_floor=False)
            if score.attainment >= self._fleet.target:
                sufficient.append(score)
            return score.attainment >= self._fleet.target

        bisect.bisect_left(_FORESIGHT, True, key=suffices)
        return min(sufficient, key=lambda score: score.cost_per_month)


def in_threads[T](label: str, jobs: Sequence[Callable[[], T]]) -> list[T]:
    results = []
    pool = ThreadPoolExecutor(_THREADS)
    try:
        with progress_bar(label, len(jobs)) as advance:
            for result in pool.map(lambda job: job(), jobs):
                results.append(result)
                advance()
    finally:
        pool.shutdown(cancel_futures=True)
    return results
