"""Who gains by leaving a market? A constant, the rival and PPO are each fitted to one seat. Rows are cached in runs/served."""

import tempfile
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from benchmarks.baselines.rules import RULES
from benchmarks.baselines.search import evolve
from benchmarks.measure import command_line
from benchmarks.served.__main__ import SHIPPED
from benchmarks.served.as_trained import EPISODES, as_advised, play, scores
from benchmarks.served.report import DEFAULT_NODES, RIVALS, TRAINED, leaving_table
from benchmarks.study import cached, simulation_of
from wwwserve import BatchedMarket, LoadedPolicy, MarketVecEnv, RunConfig, Simulation, configure, export, load, scenario
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation.episodes import lineup_of
from wwwserve.agents.evaluation.served import Deployment, as_served, play_served
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.autoscalers import TunedPricingRule
from wwwserve.agents.policies.policy import PolicyLike
from wwwserve.agents.training.algorithms import ppo
from wwwserve.agents.training.config.settings import SB3Learner
from wwwserve.agents.training.reporting.advice import VALIDATION_SEED
from wwwserve.agents.training.reporting.tracking import NoTracker
from wwwserve.games import OPEN
from wwwserve.market.observation import AT

LEVELS = (0, 2, 4), (0, 1, 2, 4), (0, 2, 4), range(5)
"""Of accept, forward, commit and price."""
ROUNDS = (6, 24), (32, 6), (128, 1)
"""The episodes of each round among constants, and how many remain after it."""
GENERATIONS, GENERATION_EPISODES = 14, 32
LEARNER = "agents=maskable_ppo", "agents.steps=10_000_000", "agents.ent_coef=0.001"
"""Agent-steps count all providers, as in every training."""


def with_quote_of(peers: Deployment, policy: PolicyLike) -> LoadedPolicy:
    """Without their learned quote, an owner would force the formula on its peers."""
    return replace(load(policy), quote=load(peers.policy).quote)


def in_seat(peers: Deployment, policy: PolicyLike) -> Deployment:
    return peers.with_equal_limits("", with_quote_of(peers, policy))


def validate(simulation: Simulation, peers: Deployment, policy: PolicyLike, episodes: int, draw: int) -> float:
    """Return the owner's reward. Each `draw` has new episodes."""
    played = play_served(simulation, in_seat(peers, policy), episodes, VALIDATION_SEED + 1 + draw, among=peers)
    return float(played.rewards[:, 0].mean())


def best_constant(simulation: Simulation, peers: Deployment, *, is_quick: bool) -> tuple[PolicyLike, object]:
    constants = [f"constant:{'-'.join(map(str, levels))}" for levels in product(*LEVELS)][-2 if is_quick else 0 :]
    for draw, (episodes, kept) in enumerate(ROUNDS):
        rewards = {name: validate(simulation, peers, name, 2 if is_quick else episodes, draw) for name in constants}
        constants = sorted(rewards, key=rewards.__getitem__, reverse=True)[:kept]
    return constants[0], constants[0]


def tuned_rival(simulation: Simulation, peers: Deployment, *, is_quick: bool) -> tuple[PolicyLike, object]:
    rule = RULES[OPEN.rival]
    generations, episodes = (1, 2) if is_quick else (GENERATIONS, GENERATION_EPISODES)
    start = {key: getattr(TunedPricingRule, key) for key in rule.start}
    settings = evolve(
        start, lambda one, draw: validate(simulation, peers, rule.policy(one), episodes, len(ROUNDS) + draw), generations
    )
    return rule.policy(settings), settings


class FirstSeat(MarketVecEnv):
    """A lineup plays all providers but the first. The learner sees them as offline, and so leaves their steps out."""

    def __init__(self, batch: BatchedMarket, lineup: LoadedPolicy) -> None:
        super().__init__(batch)
        lineup.install(batch)
        self._player = lineup.player_in(batch)
        self._player.reset(batch.scenario.decision_interval_s)
        self._is_peer = np.arange(self.num_envs) % batch.providers > 0

    def _observe(self) -> NDArray[np.float32]:
        observations = super()._observe()
        observations[self._is_peer, AT.online] = 0.0
        return observations

    def step_async(self, actions: NDArray[np.int64]) -> None:
        levels = self._player.act(self.batch.observations.reshape(self.num_envs, -1), self._masks)
        super().step_async(np.where(self._is_peer[:, None], levels, actions))


def trained_in_seat(simulation: Simulation, peers: Deployment, *, is_quick: bool) -> tuple[PolicyLike, object]:
    """Train from scratch, under the peers' limits and without the latency term, which no score has."""
    settings = configure(RunConfig, [*LEARNER, *(["agents.steps=12_000"] if is_quick else [])]).agents
    assert isinstance(settings, SB3Learner)
    served = as_served(simulation, peers)
    served = replace(served, env=replace(served.env, reward=replace(served.env.reward, latency=0.0)))
    batch = served.batch(networks=settings.networks, seed=0, stagger=True, copies=settings.same_demand)
    lineup = lineup_of(load(peers.policy), {0: with_quote_of(peers, "random")}, batch.providers)
    with tempfile.TemporaryDirectory() as folder:
        trained = ppo.learn(FirstSeat(batch, lineup), settings, NoTracker(), seed=0, folder=Path(folder))
        return load(export(trained.policy, Path(folder, "in_seat"))), trained.steps


SEARCHES = {"constant": best_constant, "rule": tuned_rival, "ppo": trained_in_seat}


def leave(simulation: Simulation, peers: Deployment, search: str, episodes: int, *, is_quick: bool) -> dict[str, Any]:
    policy, chosen = SEARCHES[search](simulation, peers, is_quick=is_quick)
    return {"chosen": chosen, "own_reward": play(simulation, in_seat(peers, policy), episodes, peers)["own_reward"]}


def main() -> None:
    parser = command_line("served.seat", __doc__, "short searches and two episodes")
    parser.add_argument("trained", type=as_advised, metavar="FOLDER", help="the policy of `python train.py`")
    args = parser.parse_args()
    waves, episodes = simulation_of(scenario("waves"), {}), 2 if args.quick else EPISODES
    markets = {RIVALS: args.trained.with_equal_limits(OPEN.rival, OPEN.rival), TRAINED: args.trained, DEFAULT_NODES: SHIPPED}
    rows = {name: {"reference": scores(waves, peers, episodes)["own_reward"]} for name, peers in markets.items()}
    for (name, peers), search in product(markets.items(), SEARCHES):
        inputs = ["benchmarks.served.seat:leave", waves.env, waves.market, peers, search, episodes]
        rows[name][search] = cached(
            Path("runs/served/seat"), inputs, partial(leave, waves, peers, search, episodes, is_quick=args.quick)
        )
    results = source()._asdict() | {"markets": rows}
    if args.json:
        write_results(args.json, results)
    print(leaving_table(results))


if __name__ == "__main__":
    main()
