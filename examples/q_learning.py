"""Two Q-learners set only prices, for users with a demand function of our own: `python q_learning.py [EPISODES]`."""

import sys

import matplotlib.pyplot as plt
import numpy as np

from wwwserve import Offer, market_v4

MARKUPS = np.array([1.0, 2.0, 3.0, 4.0, 5.0])
EPISODES = int(sys.argv[1]) if len(sys.argv) > 1 else 1000


def hotelling(offer: Offer) -> float:
    """Users live on a line from 0 to 1, with a seller at each end. They take the highest utility, if it is above 0."""
    return 5.5 - offer.markup - 2.0 * abs(offer.draw - offer.seller)


def state(observation: np.ndarray) -> tuple[int, ...]:
    """Return the levels of both last markups. A markup x is observed as x / (2 + x)."""
    return tuple(np.abs(observation[:, None] - MARKUPS / (2 + MARKUPS)).argmin(axis=1))


game = {"env.buyers.choice": hotelling, "market.price_levels": MARKUPS.tolist(), "market.markup_s": 0}
env = market_v4.parallel_env(scenario="buyers", providers=2, heads=["price"], entries=["markup", "peers_markup"], overrides=game)
tables = {agent: np.zeros([len(MARKUPS)] * 3) for agent in env.possible_agents}
random, prices = np.random.default_rng(0), []
for episode in range(EPISODES):
    observations, _ = env.reset(seed=episode)
    epsilon = np.exp(-7 * episode / EPISODES)
    while env.agents:
        values = {agent: table[state(observations[agent])] for agent, table in tables.items()}
        actions = {agent: random.integers(len(row)) if random.random() < epsilon else row.argmax() for agent, row in values.items()}
        observations, rewards = env.step(actions)[:2]
        for agent, action in actions.items():
            target = rewards[agent] + 0.95 * tables[agent][state(observations[agent])].max()
            values[agent][action] += 0.1 * (target - values[agent][action])
        prices.append(MARKUPS[list(actions.values())])

plt.plot(np.reshape(prices, (EPISODES, -1, 2)).mean(axis=1), label=env.possible_agents, linewidth=0.8)
plt.gca().set(xlabel="episode", ylabel="mean markup")
plt.legend()
plt.savefig("prices.png")
print("wrote prices.png")
