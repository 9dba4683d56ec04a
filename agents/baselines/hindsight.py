"""A reference for markets in which GPUs cost money: it replays the coming episode to search the schedule of engines.

Its welfare is that of a real episode, and so a lower bound of the optimum. No provider could play it: it knows every arrival
and crash in advance.
"""

from dataclasses import dataclass
from itertools import product
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from wwwserve.agents.baselines.autoscalers import Array, TunedAutoscaler
from wwwserve.agents.policies.price_head import at_fixed_markup

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket

SWITCH_PENALTIES = (8.0, 4.0, 2.0)
"""For each pass over the engines, the gain that a switch must promise, in mean absolute gains of a step."""
LEAD_S = 120.0
"""Time by which a start precedes its gain: the engine loads, and rewards arrive only when requests end."""


class Replay(NamedTuple):
    schedule: Array  # (networks, steps, providers): whether an engine runs
    welfare: Array  # (networks, steps)


@dataclass
class Hindsight(TunedAutoscaler):
    """Routes and prices as `tuned_autoscaler`, and improves that rule's schedule one engine at a time."""

    def reset(self, decision_interval_s: float) -> None:
        super().reset(decision_interval_s)
        self._schedule: Array | None = None

    def wanted_engines(self, observation: Array) -> Array:
        if self._schedule is None:
            self._engines()  # refuses to play without a market
            self._schedule = search(self._market).schedule
        return self._schedule[:, round(self._now_s / self._interval_s)].ravel()


class _Follower(TunedAutoscaler):
    """Follows a schedule, or the rule if there is none, and records it."""

    def __init__(self, schedule: Array | None) -> None:
        super().__init__()
        self._schedule = schedule
        self.followed: list[Array] = []

    def wanted_engines(self, observation: Array) -> Array:
        runs = super().wanted_engines(observation) if self._schedule is None else self._schedule[:, len(self.followed)].ravel()
        self.followed.append(runs.reshape(self._market.networks, -1))
        return runs


def search(market: "BatchedMarket") -> Replay:
    """Search the episodes that `market` is about to play, in a copy of it.

    An engine's gain in each step is the welfare with it always on, minus that with it always off. The periods that this gain
    suggests are replayed, and kept if they raise the episode's welfare.
    """
    twin = market.copy_without_record()
    start = twin.save()
    lead = round(LEAD_S / market.scenario.decision_interval_s)

    def replay_with(provider: int, runs: Array | bool) -> Replay:
        schedule = best.schedule.copy()
        schedule[:, :, provider] = runs
        return _replay(twin, start, schedule)

    try:
        best = _replay(twin, start, None)
        for penalty, provider in product(SWITCH_PENALTIES, range(market.present().max())):
            on, off = replay_with(provider, True), replay_with(provider, False)
            gains = on.welfare - off.welfare
            periods = best_periods(gains, penalty * np.abs(gains).mean(axis=1))
            for _ in range(lead):
                periods[:, :-1] |= periods[:, 1:]
            for candidate in (on, off, replay_with(provider, periods)):
                is_better = candidate.welfare.sum(axis=1) > best.welfare.sum(axis=1)
                best.schedule[is_better] = candidate.schedule[is_better]
                best.welfare[is_better] = candidate.welfare[is_better]
    finally:
        twin.close()
    return best


def best_periods(gains: Array, penalty: Array) -> Array:
    """Choose the steps, (networks, steps), with the highest sum of gains, less `penalty` for each switch (Viterbi)."""
    lead_of_on = np.array(gains, float)  # of the best path that ends on, over the best that ends off
    for step in range(1, gains.shape[1]):
        lead_of_on[:, step] += lead_of_on[:, step - 1].clip(-penalty, penalty)
    is_on = lead_of_on > 0.0
    for step in reversed(range(gains.shape[1] - 1)):
        is_on[:, step] = lead_of_on[:, step] > np.where(is_on[:, step + 1], -penalty, penalty)
    return is_on


def _replay(market: "BatchedMarket", start: dict[str, Array], schedule: Array | None) -> Replay:
    market.restore(start)
    follower = _Follower(schedule)
    follower.attach(market)
    follower.reset(market.scenario.decision_interval_s)
    welfare = []
    for _ in range(market.steps_per_episode):
        market.step(at_fixed_markup(follower.act, np.concatenate(market.observations), np.concatenate(market.masks)))
        welfare.append((market.rewards + market.latency_penalties).sum(axis=1))
    return Replay(np.stack(follower.followed, axis=1), np.stack(welfare, axis=1))
