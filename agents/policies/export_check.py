"""Compares an exported policy with the trained model, on observations from the simulator."""

import math
from functools import cache
from typing import Any

import numpy as np
import torch
from sb3_contrib.common.recurrent.type_aliases import RNNStates
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.policies.policy import OnnxPolicy, UniformPolicy
from wwwserve.agents.policies.selection_layers import selection_of
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.market.action import head_sizes

_SIMULATIONS = {2: ("wwwserve", "quotes"), 3: ("waves", "elastic"), 4: ("fleets", "elastic"), 5: ("waves", "open")}
"""Scenario and market by observation version."""
_STEPS = 32


@cache
def real_observations(version: int) -> np.ndarray:
    """Return (steps, providers, entries) under random actions, of providers that are online and of others."""
    env, market = _SIMULATIONS[version]
    batch = Simulation(env=scenario(env), market=terms(market)).batch(networks=2)
    player, steps = UniformPolicy(0), []
    for _ in range(_STEPS):
        steps.append(np.concatenate(batch.observations))
        batch.step(player.act(steps[-1], np.concatenate(batch.masks)))
    return np.array(steps)


def next_logits(policy: OnnxPolicy, observations: np.ndarray) -> np.ndarray:
    logits = policy.logits(observations)
    if policy.memory:
        policy.memory.advance()
    return logits


def log_prob_gap(exported: OnnxPolicy, trained: BasePolicy, vec_normalize: VecNormalize | None) -> float:
    """Let an SB3 policy act as it does in training, and return the largest error in the log-probability of its actions.

    The error is relative to the largest logit, if that exceeds 1.
    """
    steps = real_observations(exported.observation_version)
    selection = selection_of(trained)
    seen = steps[..., selection.entry_indices] if selection else steps
    normalized = vec_normalize.normalize_obs(seen) if vec_normalize else seen
    exported.reset(math.inf)
    logits = torch.from_numpy(np.array([next_logits(exported, step) for step in steps]))
    was_training = trained.training
    device = trained.device
    trained.set_training_mode(False)
    try:
        trained.to("cpu")  # a GPU may multiply in TF32, whose rounding alone exceeds the tolerance
        with torch.no_grad(), torch.random.fork_rng(devices=[]):
            actions, expected = _rollout(trained, torch.tensor(normalized, device="cpu"))
    finally:
        trained.to(device)
        trained.set_training_mode(was_training)
    if selection:
        logits = logits[..., selection.mask_indices]
        actions = actions.reshape(*logits.shape[:2], -1)
    heads = torch.split(logits, list(selection.sizes if selection else head_sizes(logits.shape[-1])), -1)
    chosen = [head.log_softmax(-1).gather(-1, actions[..., [index]]) for index, head in enumerate(heads)]
    log_probs = torch.cat(chosen, -1).sum(-1)
    return float((log_probs - expected).abs().max() / logits.abs().max().clamp(min=1.0))


def _rollout(policy: Any, steps: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    memory: list[Any] = []  # the LSTM's states and the starts of episodes
    if hasattr(policy, "lstm_actor"):
        zeros = steps.new_zeros(policy.lstm_actor.num_layers, steps.shape[1], policy.lstm_actor.hidden_size)
        memory = [RNNStates((zeros, zeros), (zeros, zeros)), steps.new_zeros(steps.shape[1])]
    actions, log_probs = [], []
    for observations in steps:
        action, _, log_prob, *states = policy(observations, *memory)
        memory[:1] = states
        actions.append(action)
        log_probs.append(log_prob)
    return torch.stack(actions), torch.stack(log_probs)
