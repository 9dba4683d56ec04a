"""Autoscalers: the rules that an operator would run instead of a trained policy, as baselines of the elastic market.

All but MeritOrder and its subclasses are central: they read exact counts of every engine, without delay, and scale each model
by itself. Unless a class says otherwise, `python -m benchmarks.elastic tune` found its defaults in the default scenario.
"""

from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import specialist_with_quotes, unsquash, within_mask
from wwwserve.agents.policies.interface import warn_without_market
from wwwserve.agents.policies.price_head import with_assumed_prices
from wwwserve.market.action import ALL_TIERS, COMMIT, FORWARD, PRICE_LEVELS
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import AT, OBSERVATION_SIZE, PRICE_AT
from wwwserve.market.power import RELEASE, START
from wwwserve.market.provider import PROVIDER

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket

Array = NDArray[Any]
WARM_UP_S = 40.0
"""No engine is released before the demand has been measured for this long."""


@dataclass
class Autoscaler:
    """Decides which engines run; the others are released."""

    target: float  # utilisation; NAME:TARGET sets it
    observation_version = 3
    lacks_market = False  # it has a quote function, and has not been installed
    _model = 0  # whose engines `runs` sees

    def attach(self, market: "BatchedMarket") -> None:
        self._market = market

    def detach(self) -> None:
        vars(self).pop("_market", None)

    def reset(self, decision_interval_s: float) -> None:
        self._interval_s, self._now_s = decision_interval_s, 0.0
        self._history: dict[tuple[str, int], deque[Array]] = {}

    def act(self, observation: Array, mask: Array) -> NDArray[np.int64]:
        warn_without_market(self)
        runs = self.wanted_engines(observation)
        self._now_s += self._interval_s
        levels = self.routing(observation)
        levels[:, COMMIT] = np.where(runs | (observation[:, AT.releasable] == 0.0), START, RELEASE)
        return within_mask(levels, mask)

    def wanted_engines(self, observation: Array) -> Array:
        return self._runs_by_model(observation) | (self._now_s < WARM_UP_S)

    def _runs_by_model(self, observation: Array) -> Array:
        if not hasattr(self, "_market") or isinstance(self, MeritOrder) or not self._market.scenario.model_names:
            return self.runs(observation).ravel()
        models = self._market.as_array(self._market.records.node, PROVIDER)["model"]
        runs = np.zeros(len(models), bool)
        for model in np.unique(models).tolist():
            self._model = model
            runs |= self.runs(observation).ravel() & (models == model)
        self._model = 0
        return runs

    def runs(self, observation: Array) -> Array:
        """Return whether each engine should run."""
        raise NotImplementedError

    def routing(self, observation: Array) -> NDArray[np.int64]:
        """Return the levels of accept and forward, which a load balancer ignores."""
        return specialist_with_quotes(observation[:, :OBSERVATION_SIZE])

    def _engines(self) -> Array:
        """The providers' records, (networks, providers), without the engines and the demand of other models."""
        if not hasattr(self, "_market"):
            raise ValueError(
                f"{type(self).__name__} is central: call install(batch) of the loaded policy, or use wwwserve.evaluate"
            )
        engines = self._market.as_array(self._market.records.node, PROVIDER).reshape(self._market.networks, -1)
        for name in ("online", "queued", "tier_running"):
            engines[name][engines["model"] != self._model] = 0
        engines["tier_rate"][engines["named_model"] != self._model] = 0.0
        return engines

    def _recent(self, name: str, value: Array, window_s: float) -> Array:
        """Record a value, and return those of the last `window_s`, the oldest first."""
        values = self._history.setdefault((name, self._model), deque(maxlen=max(1, round(window_s / self._interval_s))))
        values.append(value)
        return np.array(values)


def _in_flight(engines: Array) -> Array:
    return np.asarray(engines["tier_running"].sum(axis=2) + engines["queued"])


def _is_committed(engines: Array) -> Array:
    return np.asarray((engines["online"] == 1) & (engines["withdrawn"] == 0))


def _merit(engines: Array, factor: Array | float = 1.0) -> Array:
    """The order in which engines start: those that cannot be released, then the cheapest tokens; last those that are offline."""
    cost = engines["releasable"] * engines["cost_per_s"] / np.maximum(engines["capacity_tps"], 1.0) * factor
    return np.argsort(np.where(engines["online"] == 1, cost, np.inf), axis=1, kind="stable")


def _count_for(engines: Array, order: Array, places: Array) -> Array:
    """The fewest engines, at least one, that have this many places."""
    return np.asarray(1 + (np.take_along_axis(engines["places"], order, 1).cumsum(axis=1) < places[:, None]).sum(axis=1))


def _first(order: Array, count: Array) -> Array:
    return np.asarray(order.argsort(axis=1) < count[:, None])


def _price_level(observation: Array, markup: float, elasticity: float, markups: tuple[float, ...]) -> Array:
    """The level nearest to a markup that follows the load of the running engines, and is `markup` at a load of 0.5."""
    load = np.maximum(unsquash(observation[:, [AT.load_with]], 0.7), 1e-3)
    wanted = markup * (load / 0.5) ** elasticity
    return np.asarray(np.abs(np.log(wanted / np.array(markups))).argmin(axis=1))


def _running_count(observation: Array) -> Array:
    return 1.0 + unsquash(observation[:, AT.peers_alive], 8.0)


@dataclass
class Hpa(Autoscaler):
    """Kubernetes' HorizontalPodAutoscaler on requests in flight per place, with its default behaviour."""

    target: float = 0.26

    def runs(self, observation: Array) -> Array:
        engines = self._engines()
        order, committed = _merit(engines), _is_committed(engines)
        count, places = committed.sum(axis=1), _in_flight(engines).sum(axis=1) / self.target
        is_tolerated = np.abs(places / np.maximum((engines["places"] * committed).sum(axis=1), 1.0) - 1.0) <= 0.1
        wanted = np.where(is_tolerated, count, np.minimum(_count_for(engines, order, places), count + np.maximum(count, 4)))
        return _first(order, self._recent("wanted", wanted, 300.0).max(axis=0))


@dataclass
class Knative(Autoscaler):
    """Knative's autoscaler: mean concurrency over 60 s; a panic when it doubles; at most half the engines stop at once."""

    target: float = 0.23

    def runs(self, observation: Array) -> Array:
        engines = self._engines()
        order, count, places = _merit(engines), _is_committed(engines).sum(axis=1), _in_flight(engines).sum(axis=1) / self.target
        stable, urgent = (_count_for(engines, order, one) for one in (self._recent("places", places, 60.0).mean(axis=0), places))
        in_panic = self._recent("panic", urgent >= 2 * count, 60.0).any(axis=0)
        return _first(order, np.where(in_panic, np.maximum(np.maximum(stable, urgent), count), np.maximum(stable, count // 2)))


@dataclass
class IdleTimeout(Autoscaler):
    """Releases an engine that has been idle, as llama-swap and KEDA do, and starts one when the others are fuller than `target`."""

    target: float = 0.28
    idle_s: float = 88.0

    def runs(self, observation: Array) -> Array:
        engines = self._engines()
        committed, in_flight, rank = _is_committed(engines), _in_flight(engines), _merit(engines).argsort(axis=1)
        is_needed = self._recent("busy", (in_flight > 0) | (engines["power"] != 0), self.idle_s).any(axis=0)
        is_full = in_flight.sum(axis=1) >= self.target * (engines["places"] * committed).sum(axis=1)
        is_next = rank == np.where(committed, rank.size, rank).min(axis=1, keepdims=True)
        return np.asarray((committed & is_needed) | (is_full[:, None] & is_next) | (rank == 0))


@dataclass
class MeritOrder(Autoscaler):
    """Each provider runs while the demand exceeds `target` of the goodput of all cheaper ones; it sees only its observation."""

    target: float = 0.78
    band: float = 2.0  # a running engine stops only at a load this factor lower
    fast_share: float = 0.59  # weight of the demand over 30 s against that over 150 s

    def set_clock(self, now_s: Array) -> None:
        """Give each row of the next `act` the time of its own episode, which is all that this rule remembers."""
        vars(self)["_now_s"] = now_s

    def runs(self, observation: Array) -> Array:
        fast, slow = (unsquash(observation[:, entry], 0.7) for entry in (AT.load_cheaper, AT.slow_load_cheaper))
        threshold = np.where(observation[:, AT.committed] > 0.0, self.target / self.band, self.target)
        return np.asarray((slow + self.fast_share * (fast - slow) > threshold) | (observation[:, AT.cost_rank] == 0.0))


@dataclass
class PricingRule(MeritOrder):
    """`merit_order` with a reserve, and a markup that follows the load of the running engines. It is tuned in drawn markets."""

    target: float = 0.72
    band: float = 1.8
    fast_share: float = 1.5
    markup: float = 4.3  # at a load of 0.5
    elasticity: float = 1.9  # of the markup to the load
    least: float = 0.91  # the cheapest engines, which always run
    session_factor: float = 2.8  # on the load where prompts are shared: goodput ignores the memory that their caches need
    markups = tuple[float, ...](PRICE_LEVELS)  # of the market; no field, since it is not tuned
    observation_version = OPEN_VERSION

    def act(self, observation: Array, mask: Array) -> NDArray[np.int64]:
        return with_assumed_prices(super().act, observation, mask, len(self.markups))

    def runs(self, observation: Array) -> Array:
        peers = unsquash(observation[:, AT.peers_alive], 8.0) + unsquash(observation[:, AT.peers_withdrawn], 4.0)
        is_reserve = observation[:, AT.cost_rank] * peers < self.least - 0.5
        cache_load = self.session_factor * observation[:, AT.shared_prompt] * unsquash(observation[:, AT.slow_load_cheaper], 0.7)
        return np.asarray(super().runs(observation) | is_reserve | (cache_load > self.target))

    def routing(self, observation: Array) -> NDArray[np.int64]:
        return np.column_stack([super().routing(observation), self.price(observation)])

    def price(self, observation: Array) -> Array:
        return _price_level(observation, self.markup, self.elasticity, self.markups)


@dataclass
class TunedPricingRule(PricingRule):
    """`pricing_rule` as `python -m benchmarks.baselines` tunes it for the default scenario of the open market."""

    target: float = 0.84
    band: float = 1.6
    fast_share: float = 1.6
    markup: float = 2.0
    elasticity: float = 0.99
    least: float = 3.3
    specialise_from: float = 7.0  # running engines from which they divide the tiers

    def routing(self, observation: Array) -> NDArray[np.int64]:
        levels = super().routing(observation)
        levels[_running_count(observation) < self.specialise_from, 0] = ALL_TIERS
        return levels


UNDER_TARGET = {
    "target": 0.97,
    "band": 1.6,
    "fast_share": 1.2,
    "markup": 4.3,
    "elasticity": 2.9,
    "least": 2.1,
    "specialise_from": 17.0,
}
"""The settings of TunedPricingRule that the same search finds under a node's limits."""


class Rival(TunedPricingRule):
    """`tuned_pricing_rule`. A provider that has a target attainment plays with the settings UNDER_TARGET."""

    def __init__(self, *target: float) -> None:
        """Take the utilisation of NAME:TARGET, which replaces both tuned ones."""
        super().__init__(*target)
        self.under_target = TunedPricingRule(**UNDER_TARGET | dict(zip(["target"], target, strict=False)))

    def runs(self, observation: Array) -> Array:
        return np.where(_has_target(observation), self.under_target.runs(observation), super().runs(observation))

    def routing(self, observation: Array) -> NDArray[np.int64]:
        self.under_target.markups = self.markups
        return np.where(_has_target(observation)[:, None], self.under_target.routing(observation), super().routing(observation))


def _has_target(observation: Array) -> Array:
    """Only a target makes the risk of local demand read 0. Without such demand, the observation does not tell."""
    return np.asarray((observation[:, PRICE_AT.own_demand_risk] == 0.0) & (observation[:, PRICE_AT.own_demand_share] > 0.0))


@dataclass
class TunedAutoscaler(Autoscaler):
    """Central, with quotes and tiers: runs the fewest engines whose goodput and places cover a forecast of the demand."""

    target: float = 0.44  # of the forecast demand over the goodput of the running engines
    fill: float = 2.2  # of the requests in flight over their places
    fill_share: float = 0.59  # weight of the second ratio against the first
    fast_share: float = 1.6  # weight of the demand over 30 s against that over 150 s; above 1, it extrapolates
    window_s: float = 160.0  # for which the highest count of engines holds
    speed: float = 0.64  # exponent of an engine's pace in its cost: urgent work needs fast ones
    loyalty: float = 6.0  # factor on the cost of an engine that would have to start
    least: float = 2.9  # engines that always run
    specialise_from: float = 4.8  # running engines from which they divide the tiers
    forward: float = 1.6  # level

    def runs(self, observation: Array) -> Array:
        engines = self._engines()
        pace_s = unsquash(observation[:, AT.decode_step], 0.02).reshape(engines.shape)
        order = _merit(engines, pace_s**self.speed * np.where(_is_committed(engines), 1.0, self.loyalty))
        fast = (engines["tier_rate"] * engines["tier_output"]).sum(axis=1)
        slow = self._recent("demand", fast, 150.0).mean(axis=0)
        demand = np.maximum(slow + self.fast_share * (fast - slow), 0.0)
        ordered = np.take_along_axis(engines, order, 1)
        load = (demand[:, None] / (ordered["goodput_tps"].cumsum(axis=1) + 1e-3)).sum(axis=2) / self.target
        fill = _in_flight(engines).sum(axis=1, keepdims=True) / ordered["places"].cumsum(axis=1) / self.fill
        count = 1 + (load + self.fill_share * (fill - load) > 1.0).sum(axis=1)
        return _first(order, np.maximum(self._recent("count", count, self.window_s).max(axis=0), round(self.least)))

    def routing(self, observation: Array) -> NDArray[np.int64]:
        levels = super().routing(observation)
        levels[_running_count(observation) < self.specialise_from, 0] = ALL_TIERS
        levels[:, FORWARD] = round(self.forward)
        return levels


@dataclass
class PricingAutoscaler(TunedAutoscaler):
    """`tuned_autoscaler` with a price, as `python -m benchmarks.baselines` tunes it for the default scenario of the open market."""

    fill_share: float = 0.55
    fast_share: float = 2.2
    speed: float = 0.68
    loyalty: float = 8.3
    least: float = 2.0
    specialise_from: float = 6.2
    forward: float = 1.4
    markup: float = 1.1  # at a load of 0.5
    elasticity: float = 0.0  # of the markup to the load
    markups = tuple[float, ...](PRICE_LEVELS)  # of the market
    observation_version = OPEN_VERSION

    def act(self, observation: Array, mask: Array) -> NDArray[np.int64]:
        return with_assumed_prices(super().act, observation, mask, len(self.markups))

    def routing(self, observation: Array) -> NDArray[np.int64]:
        price = _price_level(observation, self.markup, self.elasticity, self.markups)
        return np.column_stack([super().routing(observation), price])


AUTOSCALERS: dict[str, Any] = {
    "hpa": Hpa,
    "knative": Knative,
    "idle_timeout": IdleTimeout,
    "merit_order": MeritOrder,
    "pricing_rule": PricingRule,
    "tuned_autoscaler": TunedAutoscaler,
    "pricing_autoscaler": PricingAutoscaler,
    "tuned_pricing_rule": Rival,
}
