"""Independent learners: each provider has its own model of Stable-Baselines3, which sees only that provider's experience.

The models share no weights, optimiser or statistics. They act in the same markets, so one loop collects all their rollouts.
"""

from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any, Unpack

import numpy as np
import torch
from sb3_contrib import MaskablePPO
from stable_baselines3.common.vec_env import VecEnv, VecEnvWrapper

from wwwserve.agents.training.algorithms import ppo
from wwwserve.agents.training.algorithms.loop import LoopOptions, Part, Trained, TrainingLoop
from wwwserve.agents.training.config.settings import SB3Learner
from wwwserve.agents.training.nn.whitening import whitened
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.mixture import TrainingBatch
from wwwserve.envs.sb3 import MarketVecEnv
from wwwserve.market.observation import AT


class _ProviderSlots(VecEnvWrapper):
    """One provider's slots of a MarketVecEnv, which its owner steps."""

    def __init__(self, venv: VecEnv, provider: int) -> None:
        super().__init__(venv)
        self.num_envs = self.batch.networks
        self.slots = slice(provider, None, self.batch.providers)
        self.joint_step: Sequence[Any] = ()

    def reset(self) -> Any:
        return self.venv.reset()[self.slots]  # type: ignore[index]

    def step_wait(self) -> Any:
        return tuple(part[self.slots] for part in self.joint_step)


class _Learner:
    """One provider's model, and the rollout that it is collecting."""

    def __init__(self, vec_env: VecEnv, provider: int, settings: SB3Learner, seed: int) -> None:
        self.env = _ProviderSlots(vec_env, provider)
        own_seed = int(np.random.SeedSequence([seed, provider]).generate_state(1)[0])
        self.model: Any = ppo.build(self.env, settings, own_seed)
        self.model.policy.set_training_mode(False)
        self._starts = np.ones(self.env.num_envs, bool)

    @torch.no_grad()
    def act(self, observations: np.ndarray, masks: np.ndarray) -> np.ndarray:
        self._seen = observations[self.env.slots]
        self._masks = {"action_masks": masks[self.env.slots]} if isinstance(self.model, MaskablePPO) else {}
        actions, self._values, self._log_probs = self.model.policy(torch.from_numpy(self._seen), **self._masks)
        self._actions = actions.numpy()
        return np.asarray(self._actions)

    def record(self, joint_step: Sequence[Any]) -> None:
        self.env.joint_step = joint_step
        following, rewards, dones, _ = self.model.env.step_wait()
        self.model.rollout_buffer.add(
            self._seen, self._actions, rewards, self._starts, self._values, self._log_probs, **self._masks
        )
        self._seen, self._starts = following, dones

    def update(self, steps: int, total_steps: int) -> dict[str, float]:
        """Learn from the rollout, and return SB3's figures; none if the provider has been absent throughout."""
        model, rollout = self.model, self.model.rollout_buffer
        figures = {}
        if np.count_nonzero(rollout.observations[..., AT.online]) > 1:
            with torch.no_grad():
                rollout.compute_returns_and_advantage(model.policy.predict_values(torch.from_numpy(self._seen)), self._starts)
            explained = ppo.explained_by_critic(rollout)
            model._update_current_progress_remaining(steps, total_steps)  # noqa: SLF001 - it drives SB3's schedules
            model.train()
            model.policy.set_training_mode(False)
            figures = ppo.learner_figures(model, explained)
        rollout.reset()
        return figures


def learn(batch: TrainingBatch, settings: SB3Learner, tracker: Tracker, *, seed: int, **options: Unpack[LoopOptions]) -> Trained:
    """Do what `ppo.learn` does; the trained policy is a ModuleList, by provider."""
    vec_env = MarketVecEnv(batch)
    learners = [_Learner(vec_env, provider, settings, seed) for provider in range(batch.providers)]
    policies = torch.nn.ModuleList(learner.model.policy for learner in learners)
    parts: dict[str, Part] = {"policies": policies}
    parts |= {f"optimizer_{provider}": learner.model.policy.optimizer for provider, learner in enumerate(learners)}
    ppo.check_exportable(learners[0].model, settings)
    if not options.get("resumed") and ppo.start_actor(learners[0].model, vec_env, settings, seed):
        for policy in policies[1:]:
            policy.load_state_dict(policies[0].state_dict())
    loop = TrainingLoop.of(policies, parts, settings, tracker, **options)
    vec_env.seed(seed)
    observations = vec_env.reset()
    with loop, ExitStack() as hooks:
        for learner in learners:
            hooks.enter_context(whitened(learner.model.policy, learner.model.policy.optimizer, enabled=settings.whiten))
        while not loop.over:
            observations, rewards = _collect_rollouts(vec_env, learners, observations, settings.rollout, loop)
            steps = loop.steps + settings.rollout * vec_env.num_envs
            updates = [figures for learner in learners if (figures := learner.update(steps, settings.steps))]
            means = {key: float(np.mean([figures[key] for figures in updates])) for key in next(iter(updates), {})}
            loop.close(steps, means | rewards)
    return Trained(policies, loop.steps, loop.wall_s)


def _collect_rollouts(
    vec_env: MarketVecEnv, learners: Sequence[_Learner], observations: np.ndarray, decisions: int, loop: TrainingLoop
) -> tuple[np.ndarray, dict[str, float]]:
    """Return the last observations, and each provider's mean reward over the steps in which it was online."""
    totals, counts = np.zeros((2, len(learners)))
    for _ in range(decisions):
        is_online = observations[:, AT.online].reshape(-1, len(learners)) > 0.0
        masks = vec_env.action_masks()
        actions = np.stack([learner.act(observations, masks) for learner in learners], axis=1)
        joint_step: Sequence[Any] = vec_env.step(actions.reshape(vec_env.num_envs, -1))
        for learner in learners:
            learner.record(joint_step)
        observations, rewards, *_ = joint_step
        totals += rewards.reshape(-1, len(learners)).sum(axis=0, where=is_online)
        counts += is_online.sum(axis=0)
        loop.note(float(rewards.mean()))
    return observations, {f"provider_{index}/reward_mean": totals[index] / counts[index] for index in np.flatnonzero(counts)}
