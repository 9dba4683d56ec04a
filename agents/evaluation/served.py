"""The seats beside which a policy is compared as nodes serve it, and the rows of that comparison."""

from collections.abc import Mapping

from wwwserve.agents.evaluation.scoring import Array, Scores, Seat, lead_over_rent
from wwwserve.agents.evaluation.statistics import standard_error
from wwwserve.agents.policies.registry import PROVIDER_POLICY, default_provider
from wwwserve.envs.config_files import Simulation
from wwwserve.limits import DEFAULT_NODE
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.market.market_config import MarketConfig

COLUMNS = ["policy", "reserve", "attainment", "gpu_cost", "welfare", "gain", "gain_error"]


def control(terms: MarketConfig) -> Seat:
    """It has learned nothing, and releases its engine whenever the reserve allows."""
    name = "constant:4-1-0-1" if terms.payment else "constant:4-1-0"
    return Seat(name, DEFAULT_NODE, name)


def shipped_provider(terms: MarketConfig) -> Seat:
    name = default_provider(terms) if terms.payment and terms.markups == PRICE_LEVELS else PROVIDER_POLICY
    return Seat(name, DEFAULT_NODE, name)


def target_of(simulation: Simulation) -> float:
    return simulation.env.limits.target_attainment or TARGET_ATTAINMENT


def served_metrics(scores: Scores) -> dict[str, Array]:
    rewards = {"welfare": scores.unshaped_welfare, "own_reward": scores.unshaped_rewards[:, 0]}
    return {"shaped_welfare": scores.welfare, "attainment": scores.attainment, "gpu_cost": scores.gpu_cost, **rewards}


def served_rows(results: Mapping[Seat, Scores]) -> list[list[str | float]]:
    """Return the means in COLUMNS. Gains are over the last result, and come with their standard error."""
    rows: list[list[str | float]] = []
    for seat, scores in results.items():
        gain = lead_over_rent(scores, [*results.values()][-1])
        means = [float(values.mean()) for values in (scores.attainment, scores.gpu_cost, scores.unshaped_welfare, gain)]
        rows.append([seat.label, seat.limit("reserve"), *means, standard_error(gain)])
    return rows
