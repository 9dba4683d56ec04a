"""Takes work out of the measured demand that no engine had to do.

A request counts with its forecast when it arrives. At its end, it gets back at most what it has added, so neither refusals nor
closed streams can hide the load of other requests.
"""

import math
from dataclasses import astuple, dataclass, field, replace
from typing import Any

from wwwserve.market import capacity, provider
from wwwserve.market.autoscaler.demand import FAST_S
from wwwserve.market.autoscaler.state import FleetState
from wwwserve.market.queues import Request

_MAX_WEIGHT = 1.0 - 1e-9
_ONLY_SAMPLE = 1.0 - 1e-6
_MAX_LOG_GAIN = math.log(1e4)
"""Removals scale up what remains of an average, and its rounding errors too. Beyond this factor, a sample stays."""


@dataclass(slots=True)
class Shape:
    """What `capacity.record_shape` takes from a request."""

    prompt: float
    shared: float
    output: float
    budget_s: float
    tpot_slo_s: float


def shape_of(request: Request) -> Shape:
    budget_s = capacity.budget_of(request)
    return Shape(request.prompt_tokens, request.shared_tokens, request.forecast_tokens, budget_s, request.tpot_slo_s)


@dataclass
class SampleWeights:
    """Follows the weights of the samples in a moving average, so that one can be removed after others have come."""

    log_total: float = 0.0
    log_peak: float = 0.0

    def add(self, weight: float) -> float:
        """Note a sample that has just got this weight; return its mark."""
        self.log_total -= math.log1p(-_MAX_WEIGHT * weight)
        return self.log_total + math.log(weight)

    def remove(self, mark: float) -> float:
        """Return the weight that a sample has now, and share it out among the others; 0 if it must stay."""
        self.log_peak = max(self.log_peak, self.log_total)  # only removals lower the total
        weight = min(math.exp(min(mark - self.log_total, 0.0)), _MAX_WEIGHT)
        if weight < _ONLY_SAMPLE:
            log_rest = self.log_total + math.log1p(-weight)
            if log_rest < self.log_peak - _MAX_LOG_GAIN:
                return 0.0
            self.log_total = log_rest
        return weight


def _without(mean: float, sample: float, weight: float) -> float:
    return max((mean - weight * sample) / (1.0 - weight), 0.0) if weight < _ONLY_SAMPLE else 0.0


@dataclass
class DemandAccount:
    """One tier of a fleet's or an engine's demand. Refunds offset the next arrivals, so no average falls below zero."""

    record: Any
    tier: int
    weights: SampleWeights = field(default_factory=SampleWeights)
    unused_tokens: float = 0.0
    void_requests: float = 0.0

    def discount(self, output: float) -> float:
        """Return the tokens by which a new request's forecast counts less."""
        tokens = min(self.unused_tokens, max(output - 1.0, 0.0))
        self.unused_tokens -= tokens
        return tokens

    def offset(self, arrivals: list[int]) -> int:
        """Take void requests out of the arrivals since the last tick; return their number."""
        count = min(round(self.void_requests), arrivals[self.tier])
        self.void_requests = max(self.void_requests - count, 0.0)
        arrivals[self.tier] -= count
        return count

    def tick(self, span_s: float) -> None:
        """Refunds fade as the load does that they correct."""
        kept = math.exp(-span_s / FAST_S)
        self.unused_tokens *= kept
        self.void_requests *= kept

    def remove(self, charge: Charge) -> None:
        raise NotImplementedError


@dataclass(slots=True)
class Charge:
    """What one request has added to one account."""

    account: DemandAccount
    shape: Shape  # after its discount
    discount: float
    marks: tuple[float, ...]


class ShapeAccount(DemandAccount):
    """The mean sizes, from which goodput follows."""

    def charge(self, shape: Shape) -> Charge:
        record, tier = self.record, self.tier
        weight = 1.0 / record.shape_count[tier]
        discount = self.discount(shape.output) if self.unused_tokens else 0.0
        if discount:
            output = shape.output - discount
            budget_s = min(shape.budget_s, capacity.BUDGET * shape.tpot_slo_s * output or math.inf)
            record.shape_output[tier] -= weight * discount
            record.shape_budget_s[tier] -= weight * (shape.budget_s - budget_s)
            shape = replace(shape, output=output, budget_s=budget_s)
        return Charge(self, shape, discount, (self.weights.add(weight),))

    def remove(self, charge: Charge) -> None:
        record, tier = self.record, self.tier
        weight = self.weights.remove(charge.marks[0])
        means = record.shape_prompt, record.shape_shared, record.shape_output, record.shape_budget_s
        for mean, sample in zip(means, astuple(charge.shape), strict=False):
            mean[tier] = _without(mean[tier], sample, weight)
        if weight >= _ONLY_SAMPLE:
            record.shape_count[tier] = 0
        elif 1 < record.shape_count[tier] < capacity.SHAPE_REQUESTS:
            record.shape_count[tier] -= 1


class FleetAccount(ShapeAccount):
    """Sizes and rate of a fleet's requests."""

    def remove(self, charge: Charge) -> None:
        super().remove(charge)
        self.void_requests += 1.0

    def tick(self, span_s: float) -> None:
        self.offset(self.record.arrivals)
        super().tick(span_s)


@dataclass
class OriginAccount(DemandAccount):
    """The rate and the sizes that a provider publishes as its demand, and that its policy sees."""

    all_tiers: SampleWeights = field(default_factory=SampleWeights)

    def charge(self, shape: Shape) -> Charge:
        node, weight = self.record, provider.EMA_WEIGHT
        discount = self.discount(shape.output) if self.unused_tokens else 0.0
        if discount:
            node.tier_output[self.tier] -= weight * discount
            node.mean_forecast -= weight * discount
            shape = replace(shape, output=shape.output - discount)
        return Charge(self, shape, discount, (self.weights.add(weight), self.all_tiers.add(weight)))

    def remove(self, charge: Charge) -> None:
        node, shape = self.record, charge.shape
        weight = self.weights.remove(charge.marks[0])
        node.tier_output[self.tier] = _without(node.tier_output[self.tier], shape.output, weight)
        weight = self.all_tiers.remove(charge.marks[1])
        node.mean_prompt = _without(node.mean_prompt, shape.prompt, weight)
        node.mean_forecast = _without(node.mean_forecast, shape.output, weight)
        self.void_requests += 1.0

    def tick(self, span_s: float) -> None:
        self.record.arrivals -= self.offset(self.record.tier_arrivals)
        super().tick(span_s)


class DemandRefunds:
    """Each `charge_` method follows the rule of `market` that has just counted a request. Requests are named by their id."""

    def __init__(self) -> None:
        self._charges: dict[str, list[Charge]] = {}
        self._fleets: dict[tuple[int, int], FleetAccount] = {}  # by first engine and tier
        self._shapes: dict[tuple[int, int], ShapeAccount] = {}  # by engine and tier
        self._origins: dict[tuple[int, int], OriginAccount] = {}
        self._origin_weights: dict[int, SampleWeights] = {}

    def charge_fleet(self, request: str, fleet: FleetState, tier: int, shape: Shape) -> None:
        """Follow `demand.record_arrival`."""
        account = self._fleets.get((fleet.members[0], tier))
        if account is None or account.record is not fleet.demand:
            account = self._fleets[fleet.members[0], tier] = FleetAccount(fleet.demand, tier)
        self._charges.setdefault(request, []).append(account.charge(shape))

    def charge_shape(self, request: str, engine: int, node: provider.Provider, tier: int, shape: Shape) -> None:
        """Follow `capacity.record_shape`."""
        account = self._shapes.get((engine, tier))
        if account is None or account.record is not node:
            account = self._shapes[engine, tier] = ShapeAccount(node, tier)
        self._charges.setdefault(request, []).append(account.charge(shape))

    def charge_origin(self, request: str, engine: int, node: provider.Provider, tier: int, shape: Shape) -> None:
        """Follow `provider.record_arrival`."""
        account = self._origins.get((engine, tier))
        if account is None or account.record is not node:
            all_tiers = self._origin_weights.setdefault(engine, SampleWeights())
            account = self._origins[engine, tier] = OriginAccount(node, tier, all_tiers=all_tiers)
        self._charges.setdefault(request, []).append(account.charge(shape))

    def close(self, request: str, done_tokens: int | None, max_tokens: int, *, is_void: bool) -> None:
        """End a request. A void one leaves the demand; one with `done_tokens` returns the rest of its forecast, to `max_tokens`."""
        charges = self._charges.pop(request, ())
        if done_tokens is None and not is_void:
            return
        for charge in charges:
            account = charge.account
            if is_void:
                account.remove(charge)
                account.unused_tokens += charge.discount
            elif done_tokens is not None:
                account.unused_tokens += max(min(charge.shape.output + charge.discount, max_tokens) - done_tokens, 0.0)

    def tick(self, span_s: float) -> None:
        """Call it before the arrivals enter the averages over time."""
        for accounts in self._fleets, self._shapes, self._origins:
            for account in accounts.values():
                account.tick(span_s)
