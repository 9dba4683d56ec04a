"""The tasks, the algorithms with their settings, and the budget that each gets."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from wwwserve.games import DISPATCH, OPEN

TEST_SEED, VALIDATION_SEED = 4_000_000, 3_000_000
SEARCH_SEED = 100
"""Of the trainings in a search."""
INTERVAL_S = 20
"""Between decisions in training. Scores use the scenario's own interval."""
ALL_HEADS = "accept", "forward", "commit", "price"

OnUpdate = Callable[[int, Any], None]
"""Gets the agent-steps so far, and what `wwwserve.export` takes."""


@dataclass(frozen=True)
class Budget:
    steps: int = 1_000_000
    seeds: int = 3
    test_episodes: int = 256
    rates: tuple[float, ...] = (0.001, 0.004)  # the search; each falls linearly to 0
    search_steps: int = 200_000
    search_episodes: int = 64
    curve_shares: tuple[float, ...] = (0.1, 0.25, 0.5, 0.75, 1.0)  # of the steps
    curve_episodes: int = 32  # the first of the search's


QUICK = Budget(steps=12_000, seeds=1, test_episodes=2, search_steps=1, search_episodes=2, curve_shares=(1.0,), curve_episodes=2)


@dataclass(frozen=True)
class Algorithm:
    title: str
    trainer: str  # the module in `trainers`
    heads: tuple[str, ...]  # the others keep their default levels
    settings: Mapping[str, Any] = field(default_factory=dict)  # those that differ from the trainer's defaults


@dataclass(frozen=True)
class Task:
    version: str  # of the environment
    rule: str  # the best that a node can run
    algorithms: Mapping[str, Algorithm]
    team_share: float = 0.0
    has_owner_gain: bool = False


@dataclass(frozen=True)
class Training:
    task: Task
    algorithm: Algorithm
    rate: float
    steps: int
    seed: int


SB3 = {"n_steps": 32, "batch_size": 1024, "n_epochs": 4, "gamma": 0.9, "gae_lambda": 0.8}

TASKS = {
    "competing": Task(
        OPEN.version,
        OPEN.rival,
        {
            "sb3_ppo": Algorithm("SB3's PPO", "sb3", ALL_HEADS, SB3),
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS),
        },
        has_owner_gain=True,
    ),
    "cooperating": Task(
        OPEN.version,
        OPEN.rival,
        {
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS[:3], {"peer_weight": 0.6}),
        },
        team_share=1.0,
    ),
    "dispatch": Task(
        DISPATCH.version,
        DISPATCH.best_rule,
        {
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS[:3]),
        },
    ),
}
