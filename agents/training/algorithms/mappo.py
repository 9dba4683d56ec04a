"""Trains one policy for all providers with MAPPO: PPO with action masks and a centralised critic.

The critic sees all providers of a network and is used only in training. The exported actor sees one provider's observation.

source   Yu et al. 2022 (arXiv 2103.01955)
differs  the critic pools its input over providers, so that it does not depend on their number and order
"""

from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple, Unpack

import torch
from torch import Tensor, nn

from wwwserve.agents.export.selection_layers import with_fixed_heads
from wwwserve.agents.training.algorithms.advantages import refined
from wwwserve.agents.training.algorithms.league import League
from wwwserve.agents.training.algorithms.loop import LoopOptions, Part, Trained, TrainingLoop, minibatch_rows
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.agents.training.config.settings import MappoLearner
from wwwserve.agents.training.nn.levels import chosen, masked_log_probs, sample_action
from wwwserve.agents.training.nn.tanh import ACTIVATIONS
from wwwserve.agents.training.nn.view import View, check_own_network
from wwwserve.agents.training.nn.whitening import whitened
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.envs.mixture import TrainingBatch
from wwwserve.market.observation import AT, OBSERVATION_SIZE, mask_size

SLOWEST = 0.05
"""Least weight of an iteration's returns in the running scale of values."""


def layers(sizes: Sequence[int], activation: str = "tanh") -> nn.Sequential:
    """Make linear layers, each before an activation."""
    parts: list[nn.Module] = []
    for inputs, outputs in pairwise(sizes):
        parts += [nn.Linear(inputs, outputs), ACTIVATIONS[activation]()]
    return nn.Sequential(*parts)


class Actor(nn.Module):
    """One provider's observation -> logits of all heads; its layers are named as those of an exported policy."""

    def __init__(
        self,
        hidden: Sequence[int],
        view: str | tuple[str, ...] | None = None,
        inputs: int = OBSERVATION_SIZE,
        logits: int | None = None,
        activation: str = "tanh",
    ) -> None:
        super().__init__()
        self.observation_size = inputs
        self.view = View(view, inputs) if view else nn.Identity()
        sizes = [self.view.size if isinstance(self.view, View) else inputs, *hidden]
        self.hidden = layers(sizes, activation)
        self.heads = nn.Linear(sizes[-1], logits or mask_size(inputs))

    def forward(self, observations: Tensor) -> Tensor:
        """(n, OBSERVATION_SIZE) -> (n, MASK_SIZE)."""
        logits: Tensor = self.heads(self.hidden(self.view(observations)))
        return logits

    def act(self, observations: Tensor, masks: Tensor, random: torch.Generator) -> Tensor:
        """Draw levels as `sample_action`."""
        return sample_action(self(observations), masks, random)


class Critic(nn.Module):
    """The observations of all providers of a network -> the value of each provider.

    Each provider is embedded; mean and maximum of the embeddings sum the network up, once for all. What a value is made of, own
    embedding and summary, does not depend on the order of the providers, nor the weights on their number.
    Values are learned in units of the returns' deviation, which `update_popart` updates.

    source   PopArt, van Hasselt et al. 2016 (arXiv 1602.07714)
    """

    mean: Tensor  # of returns, running
    square: Tensor  # mean square of returns, running
    updates: Tensor

    def __init__(self, hidden: Sequence[int], inputs: int = OBSERVATION_SIZE, activation: str = "tanh") -> None:
        super().__init__()
        embedded, *above = hidden
        above = above or [embedded]
        self.embed = layers([inputs, embedded], activation)
        self.own = nn.Linear(embedded, above[0])
        self.others = nn.Linear(2 * embedded, above[0], bias=False)
        self.above = nn.Sequential(ACTIVATIONS[activation](), *layers(above, activation))
        self.value = nn.Linear(above[-1], 1)
        for name, start in (("mean", 0.0), ("square", 1.0), ("updates", 0.0)):
            self.register_buffer(name, torch.tensor(start))

    def forward(self, observations: Tensor) -> Tensor:
        """(..., providers, OBSERVATION_SIZE) -> (..., providers), in units of `deviation` around `mean`."""
        each = self.embed(observations)
        network = self.others(torch.cat([each.mean(-2), each.amax(-2)], dim=-1))
        values: Tensor = self.value(self.above(self.own(each) + network[..., None, :])).squeeze(-1)
        return values

    @property
    def deviation(self) -> Tensor:
        """Standard deviation of returns."""
        return (self.square - self.mean.square()).clamp(min=1e-8).sqrt()

    def values(self, observations: Tensor) -> Tensor:
        """As forward, in rewards."""
        return torch.addcmul(self.mean, self.deviation, self(observations))

    def scaled(self, returns: Tensor) -> Tensor:
        """Returns in the units of forward."""
        return (returns - self.mean) / self.deviation

    @torch.no_grad()
    def update_popart(self, returns: Tensor) -> None:
        """Move mean and deviation towards those of `returns`; values in rewards stay as they are."""
        mean, deviation = self.mean.clone(), self.deviation
        self.updates.add_(1)
        weight = max(SLOWEST, 1 / float(self.updates))
        self.mean.lerp_(returns.mean(), weight)
        self.square.lerp_(returns.square().mean(), weight)
        ratio = deviation / self.deviation
        self.value.weight.mul_(ratio)
        self.value.bias.mul_(ratio).add_((mean - self.mean) / self.deviation)


def start_small(network: nn.Module, last: nn.Linear, gain: float, random: torch.Generator) -> None:
    """Draw orthogonal weights, as SB3 does: large in between, small in the last layer, without biases."""
    for part in network.modules():
        if isinstance(part, nn.Linear):
            nn.init.orthogonal_(part.weight, gain if part is last else 2**0.5, generator=random)
            if part.bias is not None:
                nn.init.zeros_(part.bias)


class Rollout(NamedTuple):
    """The transitions of an iteration: (decisions, networks, providers, ...)."""

    observations: Tensor  # (..., OBSERVATION_SIZE)
    masks: Tensor  # (..., MASK_SIZE) bool
    actions: Tensor  # (..., 3)
    log_chance: Tensor  # of the action
    rewards: Tensor
    own: Tensor  # bool; False: controlled by an opponent of the league, or offline
    ended: Tensor  # (decisions, networks) bool: an episode ended after this decision
    finals: Tensor  # (ended, providers, OBSERVATION_SIZE) last observations of these episodes, in the order of `ended`
    last: Tensor  # (networks, providers, OBSERVATION_SIZE) what was seen after the last decision


class Batches(NamedTuple):
    """A rollout as gradient steps take it: groups, each a network at a decision, so that a critic sees all its providers."""

    observations: Tensor  # (groups, providers, OBSERVATION_SIZE)
    masks: Tensor  # (groups, providers, MASK_SIZE) bool
    actions: Tensor  # (groups, providers, 3)
    log_chance: Tensor  # (groups, providers) of the action, when it was drawn
    advantage: Tensor  # (groups, providers) of mean 0 and deviation 1
    target: Tensor  # (groups, providers) returns, in the critic's units
    own: Tensor  # (groups, providers) bool; other rows are masked out of the loss


def learn(market: TrainingBatch, settings: MappoLearner, tracker: Tracker, *, seed: int, **options: Unpack[LoopOptions]) -> Trained:
    """Train in a market that has not been stepped; the rest, and the errors, as wwwserve.agents.training.algorithms.ppo.learn."""
    learner = MappoAlgorithm(market, settings, seed)
    check_own_network(learner.actor, settings, market)
    if settings.warm_start and not options.get("resumed"):
        put_start(settings, learner.actor.hidden, learner.actor.heads, learner.actor.view)
    iterations = TrainingLoop.of(learner.actor, learner.parts, settings, tracker, **options)
    if learner.league:
        learner.league.start()
    with (
        iterations,
        whitened(learner.actor, learner.actor_adam, enabled=settings.whiten),
        whitened(learner.critic, learner.critic_adam, enabled=settings.whiten),
    ):
        while not iterations.over:
            learner.iterate(iterations)
    return Trained(learner.actor, iterations.steps, iterations.wall_s)


class MappoAlgorithm:
    """Actor, critic and optimisers, with the market that they are trained in.

    market    a batch that has not been stepped
    settings  of conf/agents/mappo.yaml
    seed      of weights, exploration and the order of gradient steps
    """

    def __init__(self, market: TrainingBatch, settings: MappoLearner, seed: int) -> None:
        torch.set_num_threads(settings.torch_threads)
        self.market, self.settings = market, settings
        self.random = torch.Generator().manual_seed(seed)
        inputs = market.observations.shape[-1]
        view = settings.entries or settings.observation
        self.actor = Actor(settings.hidden, view, inputs, market.masks.shape[-1], settings.activation)
        self.actor.heads = with_fixed_heads(self.actor.heads, market, settings.heads, settings.fixed_levels)
        self.critic = Critic(settings.critic_hidden, inputs, settings.activation)
        start_small(self.actor, self.actor.heads, 0.01, self.random)
        start_small(self.critic, self.critic.value, 1.0, self.random)
        self.actor_adam = torch.optim.Adam(self.actor.parameters(), eps=1e-5)
        self.critic_adam = torch.optim.Adam(self.critic.parameters(), eps=1e-5)
        self.league = League(settings.league, market, self.actor, self.random) if settings.league else None
        self.parts: dict[str, Part] = {"actor": self.actor, "critic": self.critic}
        self.parts |= {"actor_adam": self.actor_adam, "critic_adam": self.critic_adam}
        self.parts |= {"league": self.league} if self.league else {}

    def iterate(self, iterations: TrainingLoop) -> None:
        """Collect a rollout and update the networks."""
        settings = self.settings
        left = max(0.0, 1 - iterations.steps / settings.steps) if settings.schedule == "linear" else 1.0
        actor_rate = left * settings.learning_rate if iterations.steps >= settings.warmup else 0.0  # the critic learns first
        self.actor_adam.param_groups[0]["lr"] = actor_rate
        self.critic_adam.param_groups[0]["lr"] = left * settings.critic_learning_rate
        rollout = self._collect(iterations)
        figures = {}
        if rollout.own.sum() > 1:  # advantages are normalised, which takes two rows of online providers
            batches, explained = self._compute_advantages(rollout)
            figures = {**self._learn(batches), "explained_variance": explained, "learning_rate": actor_rate}
        figures = {f"learner/{name}": value for name, value in figures.items()}
        iterations.close(iterations.steps + rollout.rewards.numel(), figures)
        if self.league:
            self.league.remember(iterations.steps)

    @torch.no_grad()
    def _collect(self, iterations: TrainingLoop) -> Rollout:
        market, decisions, finals = self.market, [], []
        for _ in range(self.settings.rollout):
            seen, masks = torch.tensor(market.observations), torch.tensor(market.masks, dtype=torch.bool)
            logits = self.actor(seen)
            actions = sample_action(logits, masks, self.random)
            log_chance = chosen(masked_log_probs(logits, masks), actions)
            mine = torch.ones_like(log_chance, dtype=torch.bool)
            if self.league:
                mine = self.league.own.clone()
                self.league.overrule(seen, masks, actions)
            market.step(actions.numpy())
            rewards, ended = torch.tensor(market.rewards, dtype=torch.float32), torch.tensor(market.truncated)
            iterations.note(float(rewards[mine].mean()))
            own = mine & (seen[..., AT.online] > 0.0)  # absent providers have decided nothing
            decisions.append((seen, masks, actions, log_chance, rewards, own, ended))
            finals.append(torch.tensor(market.final_observations[market.truncated]))
            if self.league:
                self.league.assign(market.truncated)
        columns = (torch.stack(column) for column in zip(*decisions, strict=True))
        return Rollout._make([*columns, torch.cat(finals), torch.tensor(market.observations)])

    @torch.no_grad()
    def _compute_advantages(self, rollout: Rollout) -> tuple[Batches, float]:
        """Compute advantages and returns with the critic, and the explained variance of its values."""
        critic, own = self.critic, rollout.own
        values = critic.values(rollout.observations)
        after = torch.cat([values[1:], critic.values(rollout.last)[None]])
        after[rollout.ended] = critic.values(rollout.finals)
        gain = advantages(rollout.rewards, values, after, rollout.ended, self.settings.gamma, self.settings.gae_lambda)
        returns = gain + values
        explained = float(1 - gain[own].var() / returns[own].var().clamp(min=1e-12))
        critic.update_popart(returns[own])
        refine = partial(refined, peer_weight=self.settings.peer_weight, balance=self.settings.balance)
        gain = torch.from_numpy(refine(gain.numpy(), own.numpy(), self.market.copies))
        advantage = (gain - gain[own].mean()) / (gain[own].std() + 1e-8)
        columns = (*rollout[:4], advantage, critic.scaled(returns), own)
        return Batches(*(column.flatten(0, 1) for column in columns)), explained

    def _learn(self, batches: Batches) -> dict[str, float]:
        """Take the gradient steps of an iteration; returns the means of their figures."""
        groups = minibatch_rows(len(batches.own), -(-self.settings.minibatch // self.market.providers))
        orders = (torch.randperm(len(batches.own), generator=self.random) for _ in range(self.settings.epochs))
        found = []
        for part in (part for order in orders for part in torch.split(order, groups)):
            batch = Batches(*(column[part] for column in batches))
            if batch.own.any():  # else nobody is there to learn from
                found.append(self._step(batch))
                if self.settings.target_kl and found[-1]["approx_kl"] > 1.5 * self.settings.target_kl:  # as in SB3
                    break
        return {name: float(torch.stack([figures[name] for figures in found]).mean()) for name in found[0]}

    def _step(self, batch: Batches) -> dict[str, Tensor]:
        """Take one gradient step of the critic and one of the actor."""
        own, clip = batch.own, self.settings.clip
        value_loss = (self.critic(batch.observations)[own] - batch.target[own]).square().mean()
        self._gradient_step(self.critic, self.critic_adam, value_loss)

        chances = masked_log_probs(self.actor(batch.observations[own]), batch.masks[own])
        log_ratio = chosen(chances, batch.actions[own]) - batch.log_chance[own]
        ratio, advantage = log_ratio.exp(), batch.advantage[own]
        gain = torch.minimum(ratio * advantage, ratio.clamp(1 - clip, 1 + clip) * advantage).mean()
        entropy = -(chances.exp() * chances).sum((-1, -2)).mean()
        loss = -gain - self.settings.ent_coef * entropy
        self._gradient_step(self.actor, self.actor_adam, loss)
        figures = {
            "loss": loss + value_loss,
            "policy_gradient_loss": -gain,
            "value_loss": value_loss,
            "entropy_loss": -entropy,
            "approx_kl": (ratio - 1 - log_ratio).mean(),
            "clip_fraction": ((ratio - 1).abs() > clip).float().mean(),
        }
        return {name: value.detach() for name, value in figures.items()}

    def _gradient_step(self, network: nn.Module, adam: torch.optim.Optimizer, loss: Tensor) -> None:
        adam.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        nn.utils.clip_grad_norm_(network.parameters(), self.settings.max_grad_norm)
        adam.step()


def advantages(rewards: Tensor, values: Tensor, after: Tensor, ended: Tensor, gamma: float, gae_lambda: float) -> Tensor:
    """Estimate how much better each action was than expected, (decisions, networks, providers).

    rewards  (decisions, networks, providers)
    values   likewise, of what was seen at each decision
    after    likewise, of what was seen one decision later, before a new episode
    ended    (decisions, networks) an episode was cut off after this decision
    source   Schulman et al. 2016 (arXiv 1506.02438)
    """
    surprise = rewards + gamma * after - values
    carried = gamma * gae_lambda * (~ended)[..., None]
    out = torch.empty_like(surprise)
    later = torch.zeros_like(surprise[0])
    for t in range(len(surprise) - 1, -1, -1):
        later = surprise[t] + carried[t] * later
        out[t] = later
    return out
