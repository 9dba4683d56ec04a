"""The tasks of a benchmark: a market, and the policies that play only there."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain, product
from typing import Annotated, Any

from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.evaluation.metrics import SEEDS
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import as_overrides, configure
from wwwserve.games import QUOTES
from wwwserve.market.action import LEVELS
from wwwserve.market.market_config import Range


@dataclass(frozen=True)
class Entrant:
    """A policy beside those of single providers, and its changes to the task's market."""

    policy: str
    overrides: dict[str, list[int]] = field(default_factory=dict)  # policy -> the providers that it controls
    set: list[str] = field(default_factory=list)  # overrides beside those of the task


@dataclass(frozen=True)
class Task:
    """A market in which policies are scored."""

    question: str
    set: list[str]  # overrides that make the market
    episodes: Annotated[int, Range(2, 100_000, "episodes")] = SEEDS
    train: list[str] | None = None  # overrides of a training; null = `set`
    best_constant: str | None = None  # of all constant actions, found on other episodes
    # policy of all providers but the first, whose welfare is then the score, or several in turn; null = all play the entrant
    others: str | list[str] | None = None
    common_constant: str | None = None  # the best constant action over all tasks of the benchmark, found likewise
    policies: list[str] = field(default_factory=list)  # that play only this task; constant:*-*-2 is one for each level
    # the last three are for the report `metrics`
    entrants: dict[str, Entrant] = field(default_factory=dict)
    groups: dict[str, list[int]] | None = None  # label -> providers that are summarised together; null = measure no requests
    reported: dict[str, dict[str, float]] = field(default_factory=dict)  # what a paper says: entrant or group -> metric -> value

    def __post_init__(self) -> None:
        if self.others is not None and not self.others:
            raise ValueError(f"others must name a policy, got {self.others!r}; leave it out to let all providers play the entrant")

    @property
    def population(self) -> list[str]:
        return [self.others] if isinstance(self.others, str) else self.others or []

    @property
    def own_policies(self) -> list[str]:
        return [name for policy in self.policies for name in _each_level(policy)]

    @cached_property
    def simulation(self) -> Settings:
        simulation = configure(Settings, with_market(self.set), "evaluate")
        if simulation.limits != "scenario":
            rule = "limits must be scenario, since all policies of a task play one game"
            raise ConfigError(f"benchmark.tasks: set: {rule}, got {simulation.limits}; set env.limits.* instead")
        return simulation

    def of_entrant(self, name: str) -> Task:
        """Return the task in the market that a row of its table plays."""
        changes = self.entrants[name].set if name in self.entrants else []
        return replace(self, set=[*self.set, *changes]) if changes else self

    def with_defaults(self, values: Mapping[str, Any]) -> Task:
        """Set values that yield to the task's own overrides."""
        overrides = as_overrides(values)
        return replace(self, set=[*overrides, *self.set], train=self.train and [*overrides, *self.train]) if values else self


def with_market(overrides: Sequence[str]) -> list[str]:
    """A file of a benchmark or study that names no market means `quotes`, so stored files keep their results."""
    is_named = any(override.startswith("market=") for override in overrides)
    return [*([] if is_named else [f"market={QUOTES.market}"]), *overrides]


def _each_level(policy: str) -> list[str]:
    parts = policy.split("*")
    filled = product(map(str, range(LEVELS)), repeat=len(parts) - 1)
    return ["".join(chain.from_iterable(zip(parts, (*levels, ""), strict=True))) for levels in filled]
