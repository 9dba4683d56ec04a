"""Reads scenarios, terms and profiles from conf/, and makes environments of them."""

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

from wwwserve.conf import YAML, load, names, validate
from wwwserve.envs.scenario import Scenario, check
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.profile import EngineProfile

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket


@dataclass(frozen=True, kw_only=True)
class Simulation:
    """Settings that all programs with a simulated market share."""

    env: Scenario
    market: MarketConfig

    def __post_init__(self) -> None:
        try:
            check(self.env, self.profiles)
        except ValueError as error:
            raise ValueError(f"env.{error}") from None

    @cached_property
    def profiles(self) -> dict[str, EngineProfile]:
        """All serving profiles of conf/serving, and the files that the scenario names, in the market's engine model."""
        read = profiles() | profiles(self.env.profile_names)
        return {name: profile.for_engine_model(self.market.engine_model) for name, profile in read.items()}

    def batch(self, **arguments: Any) -> "BatchedMarket":
        """Make networks of this market; see BatchedMarket."""
        from wwwserve.envs.batch import BatchedMarket  # compiles the rules, which is slow

        return BatchedMarket(self.env, self.market, self.profiles, **arguments)


def scenario(name: str) -> Scenario:
    """Read a scenario by its name in conf/env, or from a YAML file."""
    return validate(Scenario, *load("env", name))


def terms(name: str = "wwwserve") -> MarketConfig:
    """Read the terms of a market by their name in conf/market, or from a YAML file."""
    return validate(MarketConfig, *load("market", name))


def profiles(wanted: set[str] | None = None) -> dict[str, EngineProfile]:
    """Read serving profiles: all of conf/serving, or those of `wanted` that exist there or are files."""
    known = names("serving")
    chosen = known if wanted is None else [name for name in sorted(wanted) if name in known or name.lower().endswith(YAML)]
    return {name: validate(EngineProfile, *load("serving", name)) for name in chosen}
