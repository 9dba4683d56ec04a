"""Builds the batches of a training run, always on training days unless a scenario names its split."""

import math
from collections.abc import Sequence
from dataclasses import replace

from wwwserve.agents.evaluation.scoring import on_nodes
from wwwserve.agents.training.config.settings import DrawnMarkets, FineTuning, Learner
from wwwserve.agents.training.markets.drawn_markets import MarketMixture
from wwwserve.envs.config_files import Simulation, scenario
from wwwserve.envs.mixture import Mixture, TrainingBatch
from wwwserve.envs.scenario import Scenario
from wwwserve.limits import AS_TRAINED
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.quote_function import QuoteFunction

_AMPLE_CREDIT = 1e8
_LIMITED_SEED_OFFSET = 2**40
"""Beyond the seeds of all other trainings, searches and evaluations."""


def simulations(first: Scenario, market: MarketConfig, mixture: Sequence[str]) -> list[Simulation]:
    """Give each scenario the decision interval and the reward of the first. In the open market, it keeps its cost of GPUs."""
    envs = [first]
    for other in map(scenario, mixture):
        costs = other.reward if market.payment else first.reward
        reward = replace(first.reward, gpu_cost=costs.gpu_cost, gpu_cost_spread=costs.gpu_cost_spread)
        envs.append(replace(other, decision_interval_s=first.decision_interval_s, reward=reward))
    return [Simulation(env=env.for_training(), market=market) for env in envs]


def windows_of(env: Scenario, span_s: float) -> Scenario:
    """Cut recorded demand into episodes that begin at any hour."""
    if env.recorded is None:
        return env
    env = replace(env, recorded=replace(env.recorded, any_hour=True))
    horizon_s = min(env.horizon_s, math.ceil(span_s / env.decision_interval_s) * env.decision_interval_s)
    return replace(env, horizon_s=horizon_s, arrivals_until_s=min(env.arrivals_until_s, horizon_s))


def for_fine_tuning(given: Simulation, settings: FineTuning) -> Simulation:
    """By default, lift the owners' limits on capacity, but keep a node's admission control. Credit does not run out."""
    env = windows_of(given.env, settings.episode_s)
    if not settings.keep_limits:
        env = replace(env, limits=replace(env.limits, target_attainment=TARGET_ATTAINMENT)).for_policy("local_only")
    return Simulation(env=env, market=replace(given.market, initial_credit=_AMPLE_CREDIT))


def under_node_limits(given: Simulation) -> Simulation:
    """Give all providers the limits of a node that serves a policy as trained, under `fallback` and without make-or-buy."""
    return on_nodes(given, AS_TRAINED)


def fixed_batch(given: Sequence[Simulation], agents: Learner, quote: QuoteFunction, seed: int, threads: int) -> TrainingBatch:
    """Each scenario has `agents.networks` markets, which may be in two halves."""
    networks, copies, offsets = agents.networks, agents.same_demand, [0] * len(given)
    node_limits = getattr(agents, "node_limits", "never")
    if node_limits == "half":
        networks //= 2
        copies = replace(agents, networks=networks).same_demand
        given, offsets = [*given, *map(under_node_limits, given)], offsets + [_LIMITED_SEED_OFFSET] * len(given)
    elif node_limits == "always":
        given = [*map(under_node_limits, given)]
    batches = [
        one.batch(networks=networks, seed=seed + offset, stagger=True, copies=copies, threads=threads)
        for one, offset in zip(given, offsets, strict=True)
    ]
    for batch in batches:
        batch.set_quote(quote)
    return Mixture(batches, offsets) if len(batches) > 1 else batches[0]


def market_mixture(env: Scenario, market: MarketConfig, drawn: DrawnMarkets, seed: int) -> MarketMixture:
    """Give the drawn markets the reward of `env`, and `env` their limits."""
    template = scenario(drawn.scenario)
    limits = replace(template.limits, reserve=drawn.reserve)
    reward = replace(env.reward, gpu_cost_spread=1.0)
    template = replace(template, limits=limits, reward=reward, decision_interval_s=env.decision_interval_s)
    given = Simulation(env=replace(env.for_training(), limits=limits), market=market)
    return MarketMixture(Simulation(env=template, market=market), given, drawn, seed)
