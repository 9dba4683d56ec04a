"""PPO of Stable-Baselines3 sizes the reserve: a step is a minute of one market."""

import math
from typing import Any, Unpack

import numpy as np
import torch
from gymnasium.spaces import Box
from stable_baselines3 import PPO
from stable_baselines3.common.logger import Logger
from stable_baselines3.common.vec_env.base_vec_env import VecEnv, VecEnvStepReturn

from wwwserve.agents.policies.policy import load
from wwwserve.agents.reserve.episode import Episode, play_minute
from wwwserve.agents.reserve.objective import Cost, draw_market
from wwwserve.agents.training.algorithms.advantages import above_copies
from wwwserve.agents.training.algorithms.loop import LoopOptions, Trained
from wwwserve.agents.training.algorithms.ppo import LoopCallback, fit, learner_figures, linear_schedule
from wwwserve.agents.training.config.settings import COPIES, ReserveLearner
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.market.autoscaler.learned import INPUT_NAMES, OUTPUT_RANGE
from wwwserve.market.autoscaler.reserve_state import OUTPUT_NAMES
from wwwserve.reserve_model import ReserveModel, linear_rule

_MINUTES_PER_DAY = 1440


class ReserveEnv(VecEnv):
    """COPIES rows for each market. A row shows the view of the market's first provider, and an action corrects the rule.

    Every provider runs `reserve` on its own view, as on a node, and adds the exploration noise of that row.
    """

    def __init__(self, sampler: MarketSampler, settings: ReserveLearner, seed: int) -> None:
        self.reserve = ReserveModel(linear_rule(settings.rule))
        self.mean_reward = 0.0  # of the last step
        self.parts: dict[str, float] = {}  # of its cost
        self._sampler = sampler
        self._settings = settings
        self._providers = load(settings.providers, seed=seed)
        self._providers.policy.reset(sampler.template.env.decision_interval_s)
        self._markets = [self._begin(slot) for slot in range(settings.markets)]
        super().__init__(COPIES * settings.markets, Box(-4.0, 4.0, (len(INPUT_NAMES),)), Box(*OUTPUT_RANGE, (len(OUTPUT_NAMES),)))

    def _begin(self, slot: int) -> tuple[Episode, Cost]:
        env = draw_market(self._sampler, self._settings, slot)
        episode = Episode(env, self._sampler.template, COPIES, int(self._sampler.random.integers(1_000_000)))
        play_minute([episode], self._providers)
        return episode, Cost(episode, self._settings, slot)

    def reset(self) -> np.ndarray:
        return np.concatenate([episode.inputs[:, 0] for episode, _ in self._markets], dtype=np.float32)

    def step_async(self, actions: np.ndarray) -> None:
        for (episode, _), chosen in zip(self._markets, actions.reshape(len(self._markets), COPIES, 1, -1), strict=True):
            noise = chosen - self.reserve.correction(episode.inputs[:, :1])
            episode.size(self.reserve(episode.inputs) + noise)

    def step_wait(self) -> VecEnvStepReturn:
        play_minute([episode for episode, _ in self._markets], self._providers)
        costs, parts = zip(*(cost.of_last_minute() for _, cost in self._markets), strict=True)
        gpu_cost, missed, starts = np.mean(parts, axis=(0, 2)).tolist()
        self.parts = {"gpu_cost": gpu_cost, "missed_share": missed, "starts_per_day": _MINUTES_PER_DAY * starts}
        infos: list[dict[str, Any]] = []
        for slot, (episode, _) in enumerate(self._markets):
            if episode.minutes_left:
                infos += [{} for _ in range(COPIES)]
            else:
                infos += [{"terminal_observation": row, "TimeLimit.truncated": True} for row in episode.inputs[:, 0]]
                self._markets[slot] = self._begin(slot)
        rewards = 2.0 * (1.0 - self._settings.gamma) * (0.8 - np.concatenate(costs))  # so that returns are near 0, and of order 1
        self.mean_reward = float(rewards.mean())
        return self.reset(), rewards, np.array([*map(bool, infos)]), infos

    def get_attr(self, attr_name: str, indices: Any = None) -> list[Any]:
        return [getattr(self, attr_name, None)] * self.num_envs

    def set_attr(self, attr_name: str, value: Any, indices: Any = None) -> None:
        setattr(self, attr_name, value)

    def env_method(self, method_name: str, *args: Any, indices: Any = None, **kwargs: Any) -> list[Any]:
        return [getattr(self, method_name)(*args, **kwargs)] * self.num_envs

    def env_is_wrapped(self, wrapper_class: Any, indices: Any = None) -> list[bool]:
        return [False] * self.num_envs

    def close(self) -> None:
        self._markets.clear()


def _reserve_of(learner: PPO, rule: np.ndarray) -> ReserveModel:
    modules = [*learner.policy.mlp_extractor.policy_net, learner.policy.action_net]
    linear = [module for module in modules if isinstance(module, torch.nn.Linear)]
    return ReserveModel(rule, [torch.vstack([layer.weight.T, layer.bias]).detach().numpy() for layer in linear])


class _Rollouts(LoopCallback):
    model: PPO

    def __init__(self, env: ReserveEnv, settings: ReserveLearner) -> None:
        super().__init__()
        self._env = env
        self._settings = settings

    def _on_rollout_start(self) -> None:
        """Anneal the noise: it starts engines, so a network that relied on it would keep too few without."""
        super()._on_rollout_start()
        first, last = self._settings.noise
        self.model.policy.log_std.data.fill_(math.log(first + (last - first) * self.num_timesteps / self._settings.steps))
        self._env.reserve = _reserve_of(self.model, self._env.reserve.rule)

    def _on_rollout_end(self) -> None:
        buffer = self.model.rollout_buffer
        buffer.advantages = above_copies(buffer.advantages[..., None], COPIES)[..., 0]
        buffer.advantages *= np.repeat(self._settings.market_weights, COPIES)

    def _figures(self) -> dict[str, float]:
        return learner_figures(self.model, self.logger.name_to_value["train/explained_variance"])


def learn(
    sampler: MarketSampler, settings: ReserveLearner, tracker: Tracker, *, seed: int, **options: Unpack[LoopOptions]
) -> tuple[Trained, ReserveModel]:
    torch.set_num_threads(1)
    env = ReserveEnv(sampler, settings, seed)
    learner = PPO(
        "MlpPolicy",
        env,
        n_steps=settings.rollout,
        batch_size=settings.rollout * settings.markets,
        n_epochs=settings.epochs,
        gamma=settings.gamma,
        gae_lambda=settings.gae_lambda,
        learning_rate=linear_schedule(settings.learning_rate, env.num_envs * settings.rollout / settings.steps),
        policy_kwargs={"net_arch": [*settings.hidden]},
        seed=seed,
        device="cpu",
    )
    learner.set_logger(Logger(None, []))  # its default makes a temporary folder
    learner.policy.log_std.requires_grad = False
    options["probe"] = lambda: env.parts
    trained = fit(learner, _Rollouts(env, settings), settings, tracker, **options)
    return trained, _reserve_of(learner, env.reserve.rule + linear_rule(settings.margin))
