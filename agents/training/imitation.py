"""Behaviour cloning: starts a learner from a policy that has no weights to copy, such as a hand-written rule."""

import numpy as np
import torch

from wwwserve.agents.policies.policy import UniformPolicy, load
from wwwserve.envs.batch import BatchedMarket
from wwwserve.market.action import LEVELS
from wwwserve.market.observation import AT

_DECISIONS = 60
_UPDATES = 1500
_NOISE = 0.15
"""Share of random levels, in the demonstrations and in the clone: the learner still has to explore."""


def imitate(name: str, actor: torch.nn.Module, market: BatchedMarket, seed: int, steps: int) -> None:
    """Fit an actor to the decisions of the policy `name` in `market`, which must be reset afterwards.

    steps   agent-steps of the training that follows; a short one gets fewer updates
    """
    teacher, explorer, random = load(name, seed=seed), UniformPolicy(seed), np.random.default_rng(seed)
    teacher.adapt(market.terms)
    rows, seen, chosen = market.networks * market.providers, [], []
    for _ in range(_DECISIONS):
        observations, masks = market.observations.reshape(rows, -1), market.masks.reshape(rows, -1)
        levels, online = teacher.player.act(observations, masks), observations[:, AT.online] > 0.0
        seen.append(observations[online])
        chosen.append(levels[online])
        played = np.where(random.random(levels.shape) < _NOISE, explorer.act(observations, masks), levels)
        market.step(played.reshape(market.networks, market.providers, -1))
    inputs, targets = torch.from_numpy(np.concatenate(seen)), torch.from_numpy(np.concatenate(chosen))
    optimizer = torch.optim.Adam(actor.parameters(), 0.005)
    for _ in range(min(_UPDATES, steps // 500)):
        part = torch.randint(len(inputs), (512,))
        logits = actor(inputs[part]).reshape(-1, LEVELS)
        optimizer.zero_grad()
        torch.autograd.backward(torch.nn.functional.cross_entropy(logits, targets[part].flatten(), label_smoothing=_NOISE))
        optimizer.step()
