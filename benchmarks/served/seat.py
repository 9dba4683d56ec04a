"""Who gains by leaving a market? A constant, the rival and two PPOs are each fitted to one seat. Rows are cached in runs/served."""

import tempfile
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import product
from multiprocessing import get_context
from pathlib import Path
from typing import Any

from benchmarks.baselines.rules import RULES
from benchmarks.baselines.search import ROUNDS, best_constant, evolve
from benchmarks.measure import command_line
from benchmarks.served.__main__ import SHIPPED
from benchmarks.served.as_trained import EPISODES, as_advised, play, scores
from benchmarks.served.report import DEFAULT_NODES, RIVALS, TRAINED, leaving_table
from benchmarks.study import cached, simulation_of
from wwwserve import LoadedPolicy, ProviderVecEnv, RunConfig, Simulation, configure, export, load, scenario
from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.served import Deployment, as_served, play_served
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.actors import actor_of
from wwwserve.agents.policies.autoscalers import TunedPricingRule
from wwwserve.agents.policies.policy import PolicyLike
from wwwserve.agents.policies.registry import folder_of
from wwwserve.agents.training.algorithms import ppo
from wwwserve.agents.training.config.settings import SB3Learner
from wwwserve.agents.training.reporting.advice import VALIDATION_SEED
from wwwserve.agents.training.reporting.tracking import NoTracker
from wwwserve.conf.compose import quoted
from wwwserve.games import OPEN

GENERATIONS, GENERATION_EPISODES = 14, 32
LEARNER = "agents=maskable_ppo", "agents.league=null", "agents.steps=833_333", "agents.minibatch=256", "agents.ent_coef=0.001"
"""Steps and rows are those of the one seat: its market of 12 makes 10 million agent-steps."""


def with_quote_of(peers: Deployment, policy: PolicyLike) -> LoadedPolicy:
    """Without their learned quote, an owner would force the formula on its peers."""
    return replace(load(policy), quote=load(peers.policy).quote)


def in_seat(peers: Deployment, policy: PolicyLike) -> Deployment:
    return peers.with_equal_limits("", with_quote_of(peers, policy))


def validate(simulation: Simulation, peers: Deployment, policy: PolicyLike, episodes: int, draw: int) -> float:
    """Return the owner's reward. Each `draw` has new episodes."""
    played = play_served(simulation, in_seat(peers, policy), episodes, VALIDATION_SEED + 1 + draw, among=peers)
    return float(played.rewards[:, 0].mean())


def constant_in_seat(simulation: Simulation, peers: Deployment, *, is_quick: bool) -> tuple[PolicyLike, object]:
    constant = best_constant(partial(validate, simulation, peers), is_quick=is_quick)
    return constant, constant


def tuned_rival(simulation: Simulation, peers: Deployment, *, is_quick: bool) -> tuple[PolicyLike, object]:
    rule = RULES[OPEN.rival]
    generations, episodes = (1, 2) if is_quick else (GENERATIONS, GENERATION_EPISODES)
    start = {key: getattr(TunedPricingRule, key) for key in rule.start}
    settings = evolve(
        start, lambda one, draw: validate(simulation, peers, rule.policy(one), episodes, len(ROUNDS) + draw), generations
    )
    return rule.policy(settings), settings


def trained_in_seat(
    simulation: Simulation, peers: Deployment, *, is_quick: bool, starts_as_peers: bool = False
) -> tuple[PolicyLike, object]:
    """Train under the peers' limits and quote, and without the latency term, which no score has."""
    overrides = [*LEARNER, *(["agents.steps=1000"] if is_quick else [])]
    if starts_as_peers and folder_of(str(peers.policy)):
        overrides += [f"agents.warm_start={quoted(str(peers.policy))}", "agents.hidden=[]"]
    elif starts_as_peers:  # a rule has no weights
        overrides += ["agents.imitation.enabled=true", f"agents.imitation.teachers=[{peers.policy}]", "agents.imitation.noise=0.05"]
    settings = configure(RunConfig, overrides).agents
    assert isinstance(settings, SB3Learner)
    served = as_served(simulation, peers)
    served = replace(served, env=replace(served.env, reward=replace(served.env.reward, latency=0.0)))
    batch = served.batch(networks=settings.networks, seed=0, stagger=True, copies=settings.same_demand)
    batch.set_quote(load(peers.policy).quote)
    with tempfile.TemporaryDirectory() as folder:
        trained = ppo.learn(ProviderVecEnv(batch, peers.policy), settings, NoTracker(), seed=0, folder=Path(folder))
        return load(export(actor_of(trained.policy, "in_seat"), Path(folder, "in_seat"))), trained.steps


SEARCHES: dict[str, Callable[..., tuple[PolicyLike, object]]] = {
    "constant": constant_in_seat,
    "rule": tuned_rival,
    "ppo": trained_in_seat,
    "continued": partial(trained_in_seat, starts_as_peers=True),
}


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
    with ProcessPoolExecutor(1 if args.quick else available_cpus(), get_context("spawn")) as pool:
        jobs = {}
        for (name, peers), search in product(markets.items(), SEARCHES):
            inputs = ["benchmarks.served.seat:leave", waves.env, waves.market, peers, search, episodes]
            compute = partial(leave, waves, peers, search, episodes, is_quick=args.quick)
            jobs[name, search] = pool.submit(cached, Path("runs/served/seat"), inputs, compute)
        for (name, search), job in jobs.items():
            rows[name][search] = job.result()
    results = source()._asdict() | {"markets": rows}
    if args.json:
        write_results(args.json, results)
    print(leaving_table(results))


if __name__ == "__main__":
    main()
