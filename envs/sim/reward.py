"""The reward of a step."""

from collections.abc import MutableSequence
from typing import Any

from wwwserve.envs.sim.state import SimTables
from wwwserve.market import engine_model, ledger
from wwwserve.market.jit import jit

ATTAINED, MISSED, WEALTH, ENERGY = range(4)
"""Columns of the parts of rewards."""


@jit
def _collect_parts(world: SimTables, index: int, now: float, parts: Any) -> None:
    """Write what has happened to a provider since its last reward."""
    driver, engine = world.driver[index], world.engine[index]
    engine_model.advance(engine, world.profile[index], world.request, now)
    wealth = ledger.total_balance(world.account[index])
    parts[index, ATTAINED] = driver.attained
    parts[index, MISSED] = driver.missed
    parts[index, WEALTH] = (wealth - driver.balance_mark) / 1e6
    parts[index, ENERGY] = engine.executed_tokens - driver.tokens_mark
    world.dollars[index] = driver.dollars - driver.dollars_mark
    trade = world.step_trade[index]
    trade.sales = driver.sales
    trade.revenue_micro = driver.revenue_micro
    trade.markup = world.node[index].markup
    driver.attained = driver.missed = 0
    driver.balance_mark, driver.tokens_mark, driver.dollars_mark = wealth, engine.executed_tokens, driver.dollars


@jit
def _share_with_team(values: MutableSequence[float], first: int, last: int, team_share: float) -> None:
    total = 0.0
    for index in range(first, last):
        total += values[index]
    mean = total / (last - first)
    for index in range(first, last):
        values[index] += team_share * (mean - values[index])


@jit
def write_rewards(world: SimTables, network: int, now: float, rewards: MutableSequence[float], parts: Any) -> None:
    """Write the rewards of a network's providers, their weighted terms, and the counts behind those."""
    setting = world.setting[0]
    first, last = network * setting.providers, (network + 1) * setting.providers
    for index in range(first, last):
        _collect_parts(world, index, now, parts)
        terms = world.reward_terms[index]
        terms.attained = setting.slo_met * parts[index, ATTAINED]
        terms.missed = -setting.slo_missed * parts[index, MISSED]
        terms.wealth = setting.credit * parts[index, WEALTH]
        terms.energy = -setting.token_cost * parts[index, ENERGY]
        terms.latency = -setting.latency * world.latency[index]
        terms.gpu = -world.net[network].gpu_cost * world.dollars[index]
        rewards[index] = terms.attained + terms.missed + terms.wealth + terms.energy + terms.gpu
        world.driver[index].profit += terms.wealth + terms.energy + terms.gpu
        world.latency_penalty[index] = -terms.latency  # kept apart, since welfare leaves it out
    if setting.team_share > 0.0:
        _share_with_team(rewards, first, last, setting.team_share)
        _share_with_team(world.latency_penalty, first, last, setting.team_share)
    for index in range(first, last):
        rewards[index] -= world.latency_penalty[index]
