"""Compares an exported policy with the trained model, on observations from the simulator."""

import math
from functools import cache
from typing import Any

import numpy as np
import torch
from sb3_contrib.common.recurrent.type_aliases import RNNStates
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.policies.export_libraries import Network
from wwwserve.agents.policies.policy import OnnxPolicy, UniformPolicy
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks
from wwwserve.market.action import MASK_SIZE

_SIMULATIONS = {2: ("wwwserve", "quotes"), 3: ("waves", "elastic"), 4: ("fleets", "elastic"), 5: ("waves", "open")}
"""Scenario and market by observation version."""
_STEPS = 32


def real_observations(version: int) -> np.ndarray:
    """Return (steps, providers, entries) under random actions, of providers that are online and of others."""
    return _real_steps(version)[0]


@cache
def _real_steps(version: int) -> tuple[np.ndarray, np.ndarray]:
    env, market = _SIMULATIONS[version]
    batch = Simulation(env=scenario(env), market=terms(market)).batch(networks=2)
    player, steps, masks = UniformPolicy(0), [], []
    for _ in range(_STEPS):
        steps.append(np.concatenate(batch.observations))
        masks.append(np.concatenate(batch.masks))
        batch.step(player.act(steps[-1], masks[-1]))
    return np.array(steps), np.array(masks)


def next_logits(policy: OnnxPolicy, observations: np.ndarray) -> np.ndarray:
    logits = policy.logits(observations)
    if policy.memory:
        policy.memory.advance()
    return logits


def score_gap(exported: OnnxPolicy, trained: Network, selection: Selection, vec_normalize: VecNormalize | None) -> float:
    """Ask a library for its logits or Q-values under masks, and return the largest error in those of allowed actions.

    The error is relative to the largest one, if that exceeds 1.
    """
    rows, masks = (np.concatenate(steps) for steps in _real_steps(exported.observation_version))
    masks = np.pad(masks[:, :MASK_SIZE], ((0, 0), (0, sum(selection.all_sizes) - MASK_SIZE)), constant_values=1)  # any prices
    allowed = masks[:, selection.mask_indices]
    scores = exported.logits(rows)
    if exported.flat:
        allowed = flat_masks(allowed, selection.sizes)
    else:
        scores = scores[:, selection.mask_indices]
    seen = rows[:, selection.entry_indices]
    normalized = vec_normalize.normalize_obs(seen) if vec_normalize else seen
    with torch.no_grad(), torch.random.fork_rng(devices=[]):
        expected = trained.scorer(torch.tensor(normalized), torch.tensor(allowed != 0)).numpy()
    return float(np.abs(scores - expected)[allowed != 0].max() / max(1.0, np.abs(scores).max()))


def log_prob_gap(exported: OnnxPolicy, trained: BasePolicy, selection: Selection, vec_normalize: VecNormalize | None) -> float:
    """Let an SB3 policy act as it does in training, and return the largest error in the log-probability of its actions.

    The error is relative to the largest logit, if that exceeds 1.
    """
    steps = real_observations(exported.observation_version)
    seen = steps[..., selection.entry_indices]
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
    actions = actions.reshape(*logits.shape[:2], -1)
    heads = [logits] if exported.flat else torch.split(logits[..., selection.mask_indices], list(selection.sizes), -1)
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
