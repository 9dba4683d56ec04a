"""Refuses settings with which no training on drawn markets can run, before torch is loaded."""

from dataclasses import replace

from wwwserve.agents.policies.registry import find, read_card
from wwwserve.agents.training.config.settings import DrawnMarkets, ReserveLearner
from wwwserve.conf.validation import require
from wwwserve.envs.demand.recorded import days
from wwwserve.envs.scenario import Scenario
from wwwserve.market.autoscaler.learned import INTERVAL_S


def check_training(env: Scenario, settings: ReserveLearner) -> None:
    """Raises ValueError."""
    require(bool(env.limits.target_attainment), "env.limits.target_attainment must be set, got null; use preset=reserve")
    interval_s = env.decision_interval_s
    require(INTERVAL_S % interval_s == 0.0, f"env.decision_interval_s must divide {INTERVAL_S:g}, got {interval_s:g}; try 20")
    folder = find(settings.providers).folder
    rule = f"must be one trained policy without memory, got {settings.providers}; try ppo_provider_v2"
    require(folder is not None and not {"memory", "members"} & read_card(folder).keys(), f"agents.providers {rule}")
    _check_demand("env", env, "agents.demand", settings)


def check_drawn_markets(env: Scenario, settings: DrawnMarkets, interval_s: float) -> None:
    """Raises ValueError."""
    rule = f"must have limits.target_attainment, got {env.name}; try reserve"
    require(bool(env.limits.target_attainment), f"drawn_markets.scenario {rule}")
    for key in ("opponents", "env_opponents"):
        for name in getattr(settings, key):
            rule = f"must be policies of single providers, got {name}; try constant:4-1-4-4"
            require(find(name)[:2] == ("policy", "market"), f"drawn_markets.{key} {rule}")
    shares = settings.env_share + settings.synthetic_share
    require(shares <= 1.0, f"drawn_markets.env_share and synthetic_share must add up to at most 1, got {shares:g}; lower one")
    _check_demand("drawn_markets.scenario", env, "drawn_markets.demand", settings)
    try:
        replace(env, decision_interval_s=interval_s)
    except ValueError as error:
        raise ValueError(f"agents.decision_interval_s does not fit drawn_markets.scenario: {error}; try 20") from None
    if settings.env_share < 1.0:
        rule = f"must divide 60, since drawn markets last whole minutes, got {interval_s:g}; try 20"
        require(60.0 % interval_s == 0.0, f"agents.decision_interval_s {rule}")
        rule = f"must have a rate above 0 in the first piece of a schedule, got none in {env.name}; raise one"
        require(any(group.demand.schedule[0][2] for group in env.providers), f"drawn_markets.scenario {rule}")


def _check_demand(env_key: str, env: Scenario, key: str, settings: ReserveLearner | DrawnMarkets) -> None:
    is_generated = not env.recorded and all(group.demand.schedule and not group.demand.trace for group in env.providers)
    require(is_generated, f"{env_key} must have neither recorded demand nor a trace, got {env.name}; name your counts in {key}")
    for split in ("train", "test"):
        try:
            selected = days(settings.demand, split, settings.demand_format, f"{key}_format")
            require(any(day.counts.any() for day in selected), f"its {split} days have no requests")
        except ValueError as error:
            raise ValueError(f"{key} cannot be used: {error}") from None
