"""The controls for one owner's gain: a constant and the rival, each tuned for its own reward in a seat among rivals."""

from collections.abc import Mapping
from itertools import product
from typing import Any

from benchmarks.baselines.rules import RULES
from benchmarks.baselines.search import evolve
from wwwserve import Simulation
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.policies.autoscalers import TunedPricingRule
from wwwserve.agents.policies.policy import PolicyLike
from wwwserve.agents.training.reporting.advice import VALIDATION_SEED
from wwwserve.games import OPEN
from wwwserve.reserve_model import FALLBACK

LEVELS = (0, 2, 4), (0, 1, 2, 4), (0, 2, 4), range(5)
"""Of accept, forward, commit and price."""
ROUNDS = (12, 30), (48, 8), (192, 1)
"""The episodes of each round among constants, and how many remain after it."""
GENERATIONS, EPISODES = 20, 48


def in_seat(label: str, policy: PolicyLike) -> Deployment:
    """Give a control the limits that `python train.py` advises for its policies."""
    return Deployment(label, policy, FALLBACK, as_trained=True, make_or_buy=False)


def rule_with(settings: Mapping[str, Any]) -> PolicyLike:
    return RULES[OPEN.rival].policy(settings)


def tune_controls(simulation: Simulation, rival: Deployment, *, is_quick: bool) -> dict[str, Any]:
    """Return the best constant and the rule's best settings. Each round and generation has new validation episodes."""

    def reward(policy: PolicyLike, episodes: int, draw: int) -> float:
        played = play_served(simulation, in_seat("", policy), 2 if is_quick else episodes, VALIDATION_SEED + 1 + draw, among=rival)
        return float(played.rewards[:, 0].mean())

    constants = [f"constant:{'-'.join(map(str, levels))}" for levels in product(*LEVELS)][-2 if is_quick else 0 :]
    for draw, (episodes, kept) in enumerate(ROUNDS):
        rewards = {name: reward(name, episodes, draw) for name in constants}
        constants = sorted(rewards, key=rewards.__getitem__, reverse=True)[:kept]
    start = {key: getattr(TunedPricingRule, key) for key in RULES[OPEN.rival].start}
    settings = evolve(start, lambda one, draw: reward(rule_with(one), EPISODES, len(ROUNDS) + draw), 1 if is_quick else GENERATIONS)
    return {"constant": constants[0], "rule": settings}
