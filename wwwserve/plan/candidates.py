"""The rows of the table: each is tuned on the earlier part of a history, and scored on the later one."""

import math
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.autoscalers import Autoscaler
from wwwserve.agents.policies.fleet_rules import FloorOnly
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.policies.registry import TARGET_POLICY
from wwwserve.agents.policies.schedule import Schedule
from wwwserve.agents.progress import progress_bar
from wwwserve.envs.fleets import goodput_rps
from wwwserve.plan.fleet import Engine
from wwwserve.plan.history import rates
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
_BISECTIONS = 4
_THREADS = 2
"""More would not be faster, since policies hold the interpreter's lock, and each needs memory for a log of all requests."""


@dataclass(frozen=True)
class Row:
    key: str
    label: str
    scores: list[Score]  # one, or the two ends of a range with the cautious one first
    policy: str | None = None  # as a node's settings name it
    engines: list[Engine] = field(default_factory=list)  # that stay, if not all do
    threshold: float | None = None  # of KEDA, in requests per replica
    obstacle: str = ""  # why it cannot be recommended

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


def _bisect(lean: float, safe: float, suffices: Callable[[float], bool], steps: int = _BISECTIONS) -> float:
    """Return the value nearest to `lean` that was seen to suffice, or `safe`. It has three digits."""
    for _ in range(steps):
        middle = float(f"{math.sqrt(lean * safe):.3g}")
        lean, safe = (lean, middle) if suffices(middle) else (middle, safe)
    return float(f"{safe:.3g}")


class Comparison:
    def __init__(self, earlier: Twin, later: list[Twin], always_on: list[Score]) -> None:
        """`later` has a twin for each end of a range, and `always_on` its score."""
        self._earlier, self._later, self._always_on, self._fleet = earlier, later, always_on, earlier.fleet
        self._reference = earlier.play(all_on())
        # half of the misses that the target leaves are a reserve for traffic that the earlier part has not shown
        self._aim = min(self._reference.attainment, (self._reference.attainment + self._fleet.target) / 2.0)

    def rows(self, trained: Path | None) -> list[Row]:
        jobs = [self._clairvoyant, self._keda, self._rule, self._fixed, self._shipped]
        if trained:
            jobs.append(lambda: self._row(TRAINED, "fine-tuned policy", str(trained.absolute())))
        rows = {ALWAYS_ON: Row(ALWAYS_ON, "always on", self._always_on, "always_on")}
        pool = ThreadPoolExecutor(_THREADS)
        try:
            with progress_bar("replaying", len(jobs)) as advance:
                for row in pool.map(lambda job: job(), jobs):
                    rows[row.key] = row
                    advance()
        finally:
            pool.shutdown(cancel_futures=True)
        return [rows[key] for key in (ALWAYS_ON, FIXED, KEDA, RULE, SHIPPED, TRAINED, CLAIRVOYANT) if key in rows]

    def _suffices(self, policy: LoadedPolicy) -> bool:
        return self._earlier.play(policy).attainment >= self._aim

    def _row(self, key: str, label: str, policy: str) -> Row:
        return Row(key, label, [twin.play(load(policy)) for twin in self._later], policy)

    def _shipped(self) -> Row:
        return self._row(SHIPPED, f"shipped policy, {TARGET_POLICY}", TARGET_POLICY)

    def _rule(self) -> Row:
        scale = _bisect(0.4, 2.5, lambda scale: self._suffices(load(f"target_rule:{scale:g}")))
        return self._row(RULE, f"our rule, target_rule:{scale:g}", f"target_rule:{scale:g}")

    def _keda(self) -> Row:
        def policy(threshold: float) -> LoadedPolicy:
            return LoadedPolicy(KEDA, "policy", "least_requests", _Keda(threshold, max(self._fleet.front_door.min_running, 1)))

        earlier = self._earlier
        in_flight = rates(earlier.requests, 60.0, earlier.span_s).max() * min(self._reference.mean_s, earlier.span_s)
        per_replica = max(in_flight / len(self._fleet.engines), 0.1)  # at the peak, with all on
        threshold = _bisect(16.0 * per_replica, per_replica / 8.0, lambda value: self._suffices(policy(value)), _BISECTIONS + 1)
        obstacle = "" if self._fleet.is_uniform else "a Deployment has one kind of GPU"
        scores = [twin.play(policy(threshold)) for twin in self._later]
        return Row(KEDA, f"KEDA, {threshold:g} requests per replica", scores, threshold=threshold, obstacle=obstacle)

    def _fixed(self) -> Row:
        """Add engines by the price of their work, by their own price, or by their speed, whichever suffices for least."""
        requests, engines = self._earlier.requests, self._fleet.engines
        shape = float(requests["prompt_tokens"].mean()), float(requests["output_tokens"].mean())
        slo_s = min(self._fleet.objectives[tier].slo_s for tier in np.unique(requests["tier"]))
        prices = np.array([engine.profile.cost_per_hour for engine in engines])
        speeds = np.array([max(goodput_rps(engine.profile, *shape, slo_s), 1e-9) for engine in engines])
        indices = dict.fromkeys(tuple(np.lexsort((-speeds, key))) for key in (prices / speeds, prices, -speeds))
        orders = [[engines[index] for index in order] for order in indices]
        kept = min(map(self._fewest, orders), key=lambda chosen: sum(one.profile.cost_per_hour for one in chosen))
        scores = self._always_on
        if len(kept) < len(engines):
            scores = [twin.with_engines(kept, FIXED).play(all_on()) for twin in self._later]
        return Row(FIXED, f"fixed fleet, {len(kept)} of {len(engines)} engines", scores, "always_on", kept)

    def _fewest(self, engines: list[Engine]) -> list[Engine]:
        too_few, enough = max(self._fleet.front_door.min_running, 1) - 1, len(engines)
        while enough - too_few > 1:
            count = (too_few + enough) // 2
            if self._earlier.with_engines(engines[:count], FIXED).play(all_on()).attainment >= self._aim:
                enough = count
            else:
                too_few = count
        return engines[:enough]

    def _clairvoyant(self) -> Row:
        scores = [self._best_schedule(twin, always_on) for twin, always_on in zip(self._later, self._always_on, strict=True)]
        return Row(CLAIRVOYANT, "clairvoyant schedule", scores, obstacle="it knows the future")

    def _best_schedule(self, twin: Twin, always_on: Score) -> Score:
        """Run a multiple of the coming load, the least that meets the target in this very part."""
        sufficient = [always_on]

        def suffices(factor: float) -> bool:
            policy = LoadedPolicy(CLAIRVOYANT, "policy", "front_door", Schedule(factor * always_on.load[None]))
            score = twin.play(policy, has_floor=False)
            if score.attainment >= self._fleet.target:
                sufficient.append(score)
            return score.attainment >= self._fleet.target

        _bisect(0.4, 3.0, suffices, _BISECTIONS + 1)
        return min(sufficient, key=lambda score: score.cost_per_month)


def recommend(rows: list[Row], target: float) -> Row:
    """The cheapest row that meets the target; of equally cheap ones, the first, which is the simplest."""
    return min((row for row in rows if row.attainment >= target and not row.obstacle), key=lambda row: round(row.cost, 6))
