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
FULL_TRAINING = "ppo_waves", "benchmarks/served/trained/seed_1", "benchmarks/served/trained/seed_2"
"""The policies of `make train`."""

OnUpdate = Callable[[int, Any], None]
"""Gets the agent-steps so far, and what `wwwserve.export` takes."""


@dataclass(frozen=True)
class Budget:
    steps: int = 1_000_000
    seeds: int = 3
    test_episodes: int = 256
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
    rate: float = 0.002  # it falls linearly to 2%, except in BenchMARL, which has no schedule

    @property
    def searched_rates(self) -> tuple[float, float]:
        """None is higher, since a short training favours rates that are too high for the whole one."""
        return self.rate / 4, self.rate


@dataclass(frozen=True)
class Task:
    version: str  # of the environment
    rule: str  # the best that a node can run
    algorithms: Mapping[str, Algorithm]
    team_share: float = 0.0
    has_owner_gain: bool = False
    full_training: tuple[str, ...] = ()  # its policies by seed, which stand beside the algorithms with the best constants


@dataclass(frozen=True)
class Training:
    task: Task
    algorithm: Algorithm
    rate: float
    steps: int
    seed: int


SB3 = {"n_steps": 32, "batch_size": 1024, "n_epochs": 4, "gamma": 0.9, "gae_lambda": 0.8}
RLLIB = {
    "reward_scale": 0.05,
    "model": {"fcnet_hiddens": [64, 64], "vf_share_layers": False},
    "env_runners": {"num_envs_per_env_runner": 16},
    "training": {
        "train_batch_size_per_learner": 512,
        "minibatch_size": 512,
        "num_epochs": 4,
        "gamma": 0.9,
        "lambda_": 0.8,
        "clip_param": 0.2,
        "use_kl_loss": False,
        "grad_clip": 0.5,
    },
}
ON_POLICY = {
    "on_policy_collected_frames_per_batch": 512,
    "on_policy_n_envs_per_worker": 16,
    "on_policy_minibatch_size": 86,
    "on_policy_n_minibatch_iters": 4,
}
OFF_POLICY = {
    "off_policy_collected_frames_per_batch": 512,
    "off_policy_n_envs_per_worker": 16,
    "off_policy_n_optimizer_steps": 60,
    "off_policy_train_batch_size": 64,
    "off_policy_memory_size": 20_000,
    "polyak_tau": 0.02,
}


def benchmarl(name: str, heads: tuple[str, ...]) -> Algorithm:
    is_on_policy = name.endswith("ppo")
    settings = {
        "name": name,
        "reward_scale": 0.05,
        "model": {"num_cells": [64, 64]},
        "algorithm": {"lmbda": 0.8} if is_on_policy else {},
        "experiment": {"gamma": 0.9, **(ON_POLICY if is_on_policy else OFF_POLICY)},
    }
    return Algorithm(f"BenchMARL's {name.upper()}", "benchmarl", heads, settings)


TASKS = {
    "competing": Task(
        OPEN.version,
        OPEN.rival,
        {
            "sb3_ppo": Algorithm("SB3's PPO", "sb3", ALL_HEADS, SB3),
            "ippo": benchmarl("ippo", ALL_HEADS),
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS, {"node_limits": "half"}, rate=0.004),
            "mappo": benchmarl("mappo", ("commit", "price")),
            "iql": benchmarl("iql", ("commit", "price")),
            "rllib_ppo": Algorithm("RLlib's PPO", "rllib", ALL_HEADS, RLLIB),
        },
        has_owner_gain=True,
        full_training=tuple(f"{policy}+formula" for policy in FULL_TRAINING),
    ),
    "cooperating": Task(
        OPEN.version,
        OPEN.rival,
        {
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS[:3], {"peer_weight": 0.6}, rate=0.004),
            **{name: benchmarl(name, ("commit",)) for name in ("ippo", "mappo", "vdn", "qmix")},
        },
        team_share=1.0,
    ),
    "dispatch": Task(
        DISPATCH.version,
        DISPATCH.best_rule,
        {
            "ppo": Algorithm("`agents=ppo`", "built_in", ALL_HEADS[:3], rate=0.003),
            **{name: benchmarl(name, ("accept", "forward")) for name in ("ippo", "mappo", "iql")},
        },
    ),
}
