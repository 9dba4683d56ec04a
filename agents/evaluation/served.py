"""Plays policies as nodes would serve them: under a target, with a reserve and the make-or-buy limit."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np
from numpy.typing import NDArray
from rich.table import Table
from rich.text import Text

from wwwserve.agents.evaluation.episodes import play_lineup
from wwwserve.agents.evaluation.statistics import margin_of_error
from wwwserve.agents.policies.handover import was_trained_under_limits
from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.policy import PolicyLike, load
from wwwserve.agents.policies.registry import OPEN_POLICY, PROVIDER_POLICY
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.scenario import OwnerLimits
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.market.autoscaler.reserve_state import AFTER_HANDOVER, ON
from wwwserve.market.market_config import MarketConfig
from wwwserve.reserve_model import FALLBACK, FORMULA, LEARNED
from wwwserve.served_limits import served_limits

Array = NDArray[np.float64]
COLUMNS = ["policy", "reserve", "attainment", "gpu_cost", "welfare", "gain", "gain_error"]


@dataclass(frozen=True)
class Deployment:
    """What an operator runs."""

    label: str
    policy: PolicyLike
    reserve: str = LEARNED  # empty = only the scenario's limits
    as_trained: bool = False
    make_or_buy: bool | None = None  # whether that limit applies while the policy decides; None = as on a node
    check_prices: bool | None = None  # None = as on a node, unless the scenario sets it

    def with_equal_limits(self, label: str, policy: PolicyLike) -> "Deployment":
        """Give another policy these limits. One that was trained under limits keeps their weights, so the other gets them too."""
        card = card_of(load(self.policy).policy)
        return replace(self, label=label, policy=policy, as_trained=self.as_trained and not was_trained_under_limits(card))


def control(terms: MarketConfig) -> Deployment:
    """It has learned nothing, and releases its engine whenever the reserve allows."""
    name = "constant:4-1-0-1" if terms.payment else "constant:4-1-0"
    return Deployment(name, name)


def shipped_provider(terms: MarketConfig) -> Deployment:
    name = OPEN_POLICY if terms.payment and terms.markups == PRICE_LEVELS else PROVIDER_POLICY
    return Deployment(name, name)


@dataclass(frozen=True)
class ServedResult:
    """Arrays are by episode."""

    deployment: Deployment
    attainment: Array
    gpu_cost: Array  # over that of always on
    rewards: Array  # (episodes, providers), without shaping
    rent: Array  # likewise: the cost of a GPU that always runs, in units of the reward
    handed_over: Array = field(default_factory=lambda: np.zeros(0))  # share of the decisions

    def metrics(self) -> dict[str, Array]:
        rewards = {"welfare": self.rewards.sum(axis=1), "own_reward": self.rewards[:, 0]}
        return {"slo_attainment": self.attainment, "gpu_cost": self.gpu_cost, **rewards}

    def gain_over(self, other: "ServedResult", providers: int | None = None) -> Array:
        """Return the gain of the first `providers`, as a share of their rent."""
        gain = (self.rewards - other.rewards)[:, :providers].sum(axis=1)
        return np.asarray(gain / np.maximum(self.rent[:, :providers].sum(axis=1), 1e-9))


def standard_error(values: Array) -> float:
    return float(values.std(ddof=1) / math.sqrt(len(values)))


def target_of(simulation: Simulation) -> float:
    return simulation.env.limits.target_attainment or TARGET_ATTAINMENT


def play_served(
    simulation: Simulation, deployment: Deployment, episodes: int, seed: int, *, among: Deployment | None = None
) -> ServedResult:
    """Play a deployment on all providers, or only on the first `among` others.

    These need a learned reserve or that of the first, unless it is served as trained. All check prices alike.
    """
    own = simulation.env.limits
    if deployment.reserve:
        simulation = as_served(simulation, deployment if deployment.as_trained else among or deployment)
    policy = load(deployment.policy, seed=seed)
    others, seats = (load(among.policy, seed=seed), {0: policy}) if among else (policy, {})
    played = play_lineup(simulation, others, seats, seed, episodes, on_install=partial(_set_limits, own, deployment, among))
    score, rewards = played.score(), played.unshaped_rewards
    return ServedResult(deployment, 1.0 - score.missed_share, score.gpu_cost, rewards, played.rent, played.handed_over)


def as_served(simulation: Simulation, deployment: Deployment) -> Simulation:
    """Give all providers the limits of a deployment, and a node's forecasts."""
    limits = _limits_of(simulation.env.limits, deployment)
    return Simulation(env=replace(simulation.env.with_node_forecasts(), limits=limits), market=simulation.market)


def _limits_of(own: OwnerLimits, deployment: Deployment) -> OwnerLimits:
    """Return the limits of a node with this deployment, in a scenario with `own` ones."""
    chosen = {"reserve": deployment.reserve, "as_trained": own.as_trained or deployment.as_trained}
    chosen |= {key: getattr(deployment, key) for key in ("make_or_buy", "check_prices") if getattr(deployment, key) is not None}
    return replace(own, **served_limits(vars(own) | chosen) | chosen)


def _set_limits(own: OwnerLimits, first: Deployment, among: Deployment | None, market: BatchedMarket, _: object) -> None:
    """Give each provider the limits of its deployment, whatever a card says."""
    if among and first.reserve == FALLBACK and not first.as_trained:
        node = market.world.node[:: market.providers]
        node["headroom"] = replace(market.scenario.limits, reserve=FALLBACK).reserve_headroom
        node["sized_s"] = math.inf  # the learned reserve is never due
    if not (first.as_trained and first.reserve):
        return
    if first.make_or_buy is False:
        market.supervisor.override(slice(None), {"make_or_buy": AFTER_HANDOVER})
    if among:
        limits = _limits_of(own, among)
        fields = limits.provider_fields() | {"formula_inside": int(limits.reserve in (FORMULA, FALLBACK))}
        fields["make_or_buy"] = ON if limits.make_or_buy else AFTER_HANDOVER
        market.supervisor.override(np.arange(market.networks * market.providers) % market.providers > 0, fields)


def served_rows(results: Sequence[ServedResult]) -> list[list[str | float]]:
    """Return the means in COLUMNS. Gains are over the last result, and come with their standard error."""
    rows: list[list[str | float]] = []
    for result in results:
        gain = result.gain_over(results[-1])
        means = [float(values.mean()) for values in (result.attainment, result.gpu_cost, result.rewards.sum(axis=1), gain)]
        rows.append([result.deployment.label, result.deployment.reserve, *means, standard_error(gain)])
    return rows


def served_table(results: Sequence[ServedResult], title: str) -> Table:
    caption = "gain: welfare over the last row, as a share of the cost of all GPUs, with its 95% interval"
    table = Table(*COLUMNS[:-1], title=f"{title}: means of {len(results[0].attainment)} episodes", caption=caption)
    for result, (label, reserve, attainment, cost, welfare, gain, _) in zip(results, served_rows(results), strict=True):
        margin = margin_of_error(result.gain_over(results[-1]))
        figures = f"{attainment:.2%}", f"{cost:.2f}", f"{welfare:,.0f}", f"{gain:+.3f} ±{margin:.3f}"
        table.add_row(Text(str(label)), Text(str(reserve)), *figures)
    return table
