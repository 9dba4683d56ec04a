"""Behaviour cloning: starts a learner from the best of some teachers, such as a hand-written rule."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import torch

from wwwserve.agents.policies.policy import PolicyLike, UniformPolicy, load
from wwwserve.agents.training.config.settings import Imitation
from wwwserve.agents.training.nn.levels import IMPOSSIBLE
from wwwserve.agents.training.nn.whitening import whitened
from wwwserve.envs.batch import BatchedMarket
from wwwserve.errors import warn_once
from wwwserve.market.action import head_sizes
from wwwserve.market.observation import AT

_MINIBATCH = 512
_LEARNING_RATE = 0.005


class _Demonstration(NamedTuple):
    reward: float  # of all providers
    observations: torch.Tensor
    levels: torch.Tensor
    masks: torch.Tensor


def _demonstrate(policy: PolicyLike, market: BatchedMarket, episodes: int, noise: float, seed: int) -> _Demonstration:
    teacher, explorer, random = load(policy, seed=seed), UniformPolicy(seed), np.random.default_rng(seed)
    name = teacher.name
    teacher.adapt(market.terms)
    teacher.attach(market)
    if teacher.has_learned_quote and market.terms.quote_peers:
        warn_once(f"agents.imitation.teachers: {name} teaches only its levels; its quote needs quote_search.start={name}")
    teacher.player.reset(market.scenario.decision_interval_s)
    market.reset(seed)
    reward, rows, seen, chosen, allowed = 0.0, market.rewards.size, [], [], []
    for _ in range(episodes * market.steps_per_episode):
        observations, masks = market.observations.reshape(rows, -1), market.masks.reshape(rows, -1)
        levels, online = teacher.player_in(market).act(observations, masks), observations[:, AT.online] > 0.0
        seen.append(observations[online])
        chosen.append(levels[online])
        allowed.append(masks[online] != 0)
        market.step(np.where(random.random(levels.shape) < noise, explorer.act(observations, masks), levels))
        reward += market.rewards.sum()
    return _Demonstration(reward, *(torch.from_numpy(np.concatenate(parts)) for parts in (seen, chosen, allowed)))


def _cross_entropy(logits: torch.Tensor, levels: torch.Tensor, smoothing: float) -> torch.Tensor:
    heads = zip(torch.split(logits, list(head_sizes(logits.shape[1])), 1), levels.T, strict=True)
    return torch.stack([torch.nn.functional.cross_entropy(*head, label_smoothing=smoothing) for head in heads]).mean()


def imitate(settings: Imitation, actor: torch.nn.Module, markets: Sequence[BatchedMarket], seed: int) -> list[str]:
    """Fit an actor, in each market, to the teacher that earns most there; returns these teachers. Reset the markets afterwards."""

    def best_in(market: BatchedMarket) -> str:
        if len(settings.teachers) == 1:
            return settings.teachers[0]
        return max(settings.teachers, key=lambda name: _demonstrate(name, market, 1, 0.0, seed).reward)

    teachers = [best_in(market) for market in markets]
    clone(settings, actor, teachers, markets, seed)
    return teachers


def clone(
    settings: Imitation, actor: torch.nn.Module, teachers: Sequence[PolicyLike], markets: Sequence[BatchedMarket], seed: int
) -> None:
    """Fit an actor to one teacher for each market."""
    shown = [_demonstrate(*pair, settings.episodes, settings.noise, seed) for pair in zip(teachers, markets, strict=True)]
    inputs, targets = torch.cat([one.observations for one in shown]), torch.cat([one.levels for one in shown])
    masks = torch.cat([one.masks for one in shown])
    smoothing = 0.0 if settings.masked else settings.noise
    updates = 1 + settings.epochs * len(inputs) // _MINIBATCH
    optimizer = torch.optim.Adam(actor.parameters(), _LEARNING_RATE)
    with whitened(actor, optimizer, enabled=True):
        for update in range(updates):
            part = torch.randint(len(inputs), (_MINIBATCH,))
            logits = actor(inputs[part])
            if settings.masked:
                logits = logits.masked_fill(~masks[part], IMPOSSIBLE)
            optimizer.zero_grad()
            torch.autograd.backward(_cross_entropy(logits, targets[part], smoothing))
            optimizer.param_groups[0]["lr"] = _LEARNING_RATE * (1.0 - update / updates)
            optimizer.step()
