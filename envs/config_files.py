"""Reads scenarios, terms and profiles from conf/, and makes environments of them."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from wwwserve.conf import COMMAND_LINE, YAML, ConfigError, load_checked, names, validate, with_value
from wwwserve.conf.unused import Unused
from wwwserve.conf.validation import names_its_file
from wwwserve.envs.scenario import Scenario, check
from wwwserve.envs.unused_settings import unused_settings
from wwwserve.games import OPEN
from wwwserve.hardware.roofline import is_description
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
            if names_its_file(error):
                raise
            raise ValueError(f"env.{error}") from None

    @cached_property
    def profiles(self) -> dict[str, EngineProfile]:
        """All serving profiles of conf/serving, and the files that the scenario names, in the market's engine model."""
        read = profiles() | profiles(self.env.profile_names)
        return {name: profile.for_engine_model(self.market.engine_model) for name, profile in read.items()}

    def unused_settings(self) -> Iterator[Unused]:
        """List the settings that have no effect beside the others; `configure` warns if one of them is set."""
        return unused_settings(self.env, self.market)

    def batch(self, **arguments: Any) -> "BatchedMarket":
        """Make networks of this market; see BatchedMarket."""
        from wwwserve.envs.batch import BatchedMarket  # compiles the rules, which is slow

        return BatchedMarket(self.env, self.market, self.profiles, **arguments)


def with_overrides(env: Scenario, market: MarketConfig, overrides: Mapping[str, Any]) -> tuple[Scenario, MarketConfig]:
    """Change settings by their keys on the command line, such as env.providers.0.count.

    errors   ConfigError
    """
    values = {"env": asdict(replace(env, reward=replace(env.reward, function=None))), "market": asdict(market)}
    values["env"]["reward"]["function"] = env.reward.function  # asdict would copy a callable object
    for size, slots in (("max_requests", "request_slots"), ("max_duels", "duel_slots")):
        if values["env"][size] == values["env"][slots]:
            values["env"][size] = None  # so that it follows an override of the slots
    for key, value in overrides.items():
        if not key.startswith(("env.", "market.")):
            raise ConfigError(f"overrides: {key} must begin with env. or market., as in env.horizon_s")
        try:
            values = with_value(values, key, value, merges=True)
        except ConfigError as error:
            raise ConfigError(str(error).replace(COMMAND_LINE, "overrides", 1)) from None
    functions = {}  # validation accepts only their names
    for name, key in (("reward", "function"), ("buyers", "choice")):
        section = values["env"][name]
        if isinstance(section, dict) and callable(section.get(key)):
            functions[name] = {key: section.pop(key)}
    checked = validate(Simulation, values, "overrides")
    sections = {name: replace(getattr(checked.env, name), **function) for name, function in functions.items()}
    return replace(checked.env, **sections), checked.market


def scenario(name: str) -> Scenario:
    """Read a scenario by its name in conf/env, or from a YAML file."""
    return load_checked(Scenario, "env", name)


def terms(name: str = OPEN.market) -> MarketConfig:
    """Read the terms of a market by their name in conf/market, or from a YAML file."""
    return load_checked(MarketConfig, "market", name)


def profiles(wanted: set[str] | None = None) -> dict[str, EngineProfile]:
    """Read serving profiles: all of conf/serving, or those of `wanted` that exist there or are files."""
    known = names("serving")
    chosen = (
        known
        if wanted is None
        else [name for name in sorted(wanted) if name in known or name.lower().endswith(YAML) or is_description(name)]
    )
    return {name: load_checked(EngineProfile, "serving", name) for name in chosen}
