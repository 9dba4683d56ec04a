"""PPO in one file, in the style of CleanRL, on the plain PettingZoo API: all providers share one network.

python examples/cleanrl_ppo.py                    trains, then writes the policy, agent.pt and curve.png to runs/cleanrl_ppo
wwwserve evaluate "policies=[runs/cleanrl_ppo,tuned_autoscaler,always_on]"
live_bridge serve --engine fake --policy runs/cleanrl_ppo
"""

import argparse
import time
from pathlib import Path

import numpy as np
import torch
from matplotlib import pyplot as plt
from torch import nn
from torch.distributions import Categorical

import wwwserve
from wwwserve import HEAD_TABLE, LEVELS, market_v4, with_assumed_prices

FOLDER = Path("runs/cleanrl_ppo")
OBSERVATION_SIZE = 106
HEADS = len(HEAD_TABLE)
DECISION_INTERVAL_S = 20
REWARD_SCALE = 0.02  # keeps returns near 1
LEARNING_RATE = 2e-3  # at the start; falls to 0
GAMMA, GAE_LAMBDA = 0.9, 0.8
EPOCHS, MINIBATCH = 6, 2048
CLIP, ENTROPY_WEIGHT, VALUE_WEIGHT, MAX_GRAD_NORM = 0.2, 0.001, 0.5, 0.5


def layer(inputs: int, outputs: int, scale: float = 2**0.5) -> nn.Linear:
    """Make a linear layer with orthogonal weights."""
    made = nn.Linear(inputs, outputs)
    nn.init.orthogonal_(made.weight, scale)
    nn.init.zeros_(made.bias)
    return made


class Agent(nn.Module):
    """Actor and critic; both see the observation of one provider."""

    def __init__(self) -> None:
        super().__init__()
        self.actor = nn.Sequential(
            layer(OBSERVATION_SIZE, 64), nn.Tanh(), layer(64, 64), nn.Tanh(), layer(64, HEADS * LEVELS, scale=0.01)
        )
        self.critic = nn.Sequential(layer(OBSERVATION_SIZE, 64), nn.Tanh(), layer(64, 64), nn.Tanh(), layer(64, 1, scale=1.0))

    def forward(
        self, observation: torch.Tensor, mask: torch.Tensor, action: torch.Tensor | None = None
    ) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor, torch.Tensor]:
        """Draw an action, or take the given one; returns it with its log probability, the entropy and the value."""
        logits = self.actor(observation).masked_fill(~mask, -1e9)
        heads = Categorical(logits=logits.unflatten(-1, (HEADS, LEVELS)))
        if action is None:
            action = heads.sample()
        return action, heads.log_prob(action).sum(-1), heads.entropy().sum(-1), self.critic(observation).squeeze(-1)


class Learned:
    """The network that this program has written, played without an export: policies=[examples.cleanrl_ppo:Learned]."""

    observation_version = 5

    def __init__(self) -> None:
        self.agent = Agent()
        self.agent.load_state_dict(torch.load(FOLDER / "agent.pt", weights_only=True))
        torch.manual_seed(0)

    def reset(self, decision_interval_s: float) -> None:
        """Begin an episode; the draws go on."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        """Draw an action for each row, also in a market with a flat price."""
        return with_assumed_prices(self._draw, observation, mask)

    def _draw(self, observation: np.ndarray, mask: np.ndarray) -> np.ndarray:
        with torch.no_grad():
            levels: np.ndarray = self.agent(torch.tensor(observation), torch.tensor(mask, dtype=torch.bool))[0].numpy()
        return levels


def main() -> None:
    """Learn, and write the network and its curve."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenario", default="wwwserve", help="name in conf/env, or a YAML file")
    parser.add_argument("--markets", type=int, default=8, help="simulated side by side")
    parser.add_argument("--steps", type=int, default=1_500_000, help="agent-steps to learn from")
    parser.add_argument("--seed", type=int, default=0)
    args = parser.parse_args()

    torch.manual_seed(args.seed)
    torch.set_num_threads(1)
    agent = Agent()
    optimizer = torch.optim.Adam(agent.parameters(), eps=1e-5)
    markets = [market_v4.parallel_env(scenario=args.scenario, decision_interval_s=DECISION_INTERVAL_S) for _ in range(args.markets)]
    for i, market in enumerate(markets):
        market.reset(seed=args.seed * args.markets + i)  # later resets start the next episodes of this seed

    agent_steps, curve = 0, []
    start = time.monotonic()
    while agent_steps < args.steps:
        # play one episode in every market; row i of each array is a provider, those of market 0 first
        steps = []
        attained = due = 0.0
        seen = [view for market in markets for view in market.reset()[0].values()]
        while markets[0].agents:
            observation = torch.tensor(np.stack(seen))
            mask = torch.tensor(np.concatenate([market.action_masks() for market in markets]))
            with torch.no_grad():
                action, log_prob, _, value = agent(observation, mask)
            seen = []
            rewards: list[float] = []
            for market, levels in zip(markets, action.numpy().reshape(args.markets, -1, HEADS), strict=True):
                views, gains, _, _, infos = market.step(dict(zip(market.agents, levels, strict=True)))
                seen += views.values()
                rewards += gains.values()
                attained += sum(info["attained"] for info in infos.values())
                due += sum(info["attained"] + info["missed"] for info in infos.values())
            steps.append((observation, mask, action, log_prob, value, REWARD_SCALE * torch.tensor(rewards, dtype=torch.float32)))
        observations, masks, actions, log_probs, values, scaled = map(torch.stack, zip(*steps, strict=True))

        # advantages, backwards from the end of the episode. That is a truncation, so the critic estimates what would have followed
        advantages = torch.zeros_like(scaled)
        advantage = torch.zeros(scaled.shape[1])
        with torch.no_grad():
            next_value = agent.critic(torch.tensor(np.stack(seen))).squeeze(-1)
        for t in reversed(range(len(scaled))):
            advantage = scaled[t] + GAMMA * next_value - values[t] + GAMMA * GAE_LAMBDA * advantage
            advantages[t], next_value = advantage, values[t]
        returns = advantages + values

        # learn from the rows of providers that had a choice: absent ones have a single action
        rows = (masks.sum(-1) > HEADS).nonzero(as_tuple=True)
        data = [column[rows] for column in (observations, masks, actions, log_probs, advantages, returns)]
        optimizer.param_groups[0]["lr"] = LEARNING_RATE * (1 - agent_steps / args.steps)
        for _ in range(EPOCHS):
            for batch in torch.randperm(len(data[0])).tensor_split(max(1, len(data[0]) // MINIBATCH)):  # of equal size
                observation, mask, action, old_log_prob, gain, target = (column[batch] for column in data)
                _, log_prob, entropy, value = agent(observation, mask, action)
                ratio = (log_prob - old_log_prob).exp()
                gain = (gain - gain.mean()) / (gain.std(correction=0) + 1e-8)
                policy_loss = -torch.min(gain * ratio, gain * ratio.clamp(1 - CLIP, 1 + CLIP)).mean()
                value_loss = 0.5 * (value - target).square().mean()
                loss = policy_loss + VALUE_WEIGHT * value_loss - ENTROPY_WEIGHT * entropy.mean()
                optimizer.zero_grad()
                loss.backward()
                nn.utils.clip_grad_norm_(agent.parameters(), MAX_GRAD_NORM)
                optimizer.step()

        agent_steps += scaled.numel()
        curve.append((agent_steps, attained / max(due, 1), scaled.sum(0).mean() / REWARD_SCALE))
        print(f"{time.monotonic() - start:4.0f} s  {agent_steps:9,} agent-steps  SLO attainment {curve[-1][1]:.3f}", flush=True)

    wwwserve.export(agent.actor, FOLDER, decision_interval_s=DECISION_INTERVAL_S)
    torch.save(agent.state_dict(), FOLDER / "agent.pt")
    figure, axes = plt.subplots(1, 2, figsize=(10, 4), layout="constrained")
    for panel, column, title in zip(axes, (1, 2), ("SLO attainment", "return of a provider"), strict=True):
        panel.plot([row[0] / 1e6 for row in curve], [row[column] for row in curve])
        panel.set(title=title, xlabel="million agent-steps")
    figure.savefig(FOLDER / "curve.png")
    print(f"wrote the policy {FOLDER} and {FOLDER / 'curve.png'}")


if __name__ == "__main__":
    main()
