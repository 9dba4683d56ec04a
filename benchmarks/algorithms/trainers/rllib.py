"""RLlib's PPO on the PettingZoo environment, with one module for all providers. Like SB3's, it knows no masks."""

from typing import Any
from unittest import mock

import torch
from ray.rllib.algorithms.ppo import PPOConfig
from ray.rllib.env.wrappers.pettingzoo_env import ParallelPettingZooEnv
from ray.tune.registry import register_env

import wwwserve
from benchmarks.algorithms.design import OnUpdate, Training
from wwwserve.envs.env import parallel_env


@mock.patch("ray.put", lambda value: value)  # only remote workers would read it, so no Ray cluster has to start
def train(training: Training, on_update: OnUpdate) -> None:
    class ScaledRewards(ParallelPettingZooEnv):  # type: ignore[misc]  # Ray has an environment of its own
        def step(self, actions: Any) -> Any:
            observations, rewards, *rest = super().step(actions)
            return observations, {agent: settings["reward_scale"] * reward for agent, reward in rewards.items()}, *rest

    torch.set_num_threads(1)
    settings, arguments = training.algorithm.settings, wwwserve.MARKETS[training.task.version]
    providers = len(parallel_env(**arguments).possible_agents)
    register_env("market", lambda _: ScaledRewards(parallel_env(**arguments)))
    algorithm = (
        PPOConfig()
        .environment("market", disable_env_checking=True)
        .env_runners(num_env_runners=0, **settings["env_runners"])
        .multi_agent(policies={"provider"}, policy_mapping_fn=lambda *_, **__: "provider")
        .rl_module(model_config=settings["model"])
        .training(lr=[[0, training.rate], [training.steps // providers + 1, 0.02 * training.rate]], **settings["training"])
        .debugging(seed=training.seed)
        .build_algo()
    )
    steps = 0
    while steps < training.steps:
        steps = providers * int(algorithm.train()["env_runners"]["num_env_steps_sampled_lifetime"])
        on_update(steps, algorithm.get_module("provider"))
    algorithm.stop()
