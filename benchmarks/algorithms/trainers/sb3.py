"""Stable-Baselines3's PPO, unmodified."""

import torch
from stable_baselines3 import PPO
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.vec_env import VecNormalize

import wwwserve
from benchmarks.algorithms.design import OnUpdate, Training
from wwwserve.envs.env import parallel_env

NETWORKS = 16


def train(training: Training, on_update: OnUpdate) -> None:
    class Report(BaseCallback):
        def _on_rollout_start(self) -> None:
            on_update(self.model.num_timesteps, self.model)

        def _on_step(self) -> bool:
            return True

    torch.set_num_threads(1)
    settings = training.algorithm.settings
    made = parallel_env(**wwwserve.MARKETS[training.task.version]).batch
    batch = wwwserve.Simulation(env=made.scenario, market=made.terms).batch(networks=NETWORKS, seed=training.seed, stagger=True)
    env = VecNormalize(wwwserve.MarketVecEnv(batch), norm_obs=False, gamma=settings["gamma"])
    model = PPO("MlpPolicy", env, lambda left: training.rate * max(left, 0.02), seed=training.seed, **settings)
    model.learn(training.steps, Report())
    on_update(model.num_timesteps, model)
