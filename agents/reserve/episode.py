"""Plays copies of a market minute by minute, each under its own reserve, and says what a minute costs."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.sim.reserve import ReserveSizer
from wwwserve.market.autoscaler.learned import INTERVAL_S
from wwwserve.market.autoscaler.reserve_state import OUTPUT_NAMES
from wwwserve.reserve_model import FORMULA


class Totals(NamedTuple):
    """Sums over the providers of each copy."""

    ended: np.ndarray
    missed: np.ndarray
    dollars: np.ndarray
    always_on_dollars: np.ndarray
    starts: np.ndarray  # per engine

    @property
    def gpu_cost(self) -> np.ndarray:
        """0 while all GPUs are free or offline."""
        return np.asarray(self.dollars / np.where(self.always_on_dollars > 0.0, self.always_on_dollars, 1.0))


class Episode:
    """All copies meet the same requests. `simulation` gives the terms and the profiles."""

    def __init__(self, env: Scenario, simulation: Simulation, copies: int, seed: int) -> None:
        env = replace(env, limits=replace(env.limits, reserve=FORMULA))
        profiles = {name: simulation.profiles[name] for name in env.profile_names}
        self.batch = BatchedMarket(env, simulation.market, profiles, networks=copies, copies=copies, seed=seed, autoreset=False)
        limits = replace(self.batch.limits_of(0).own, uses_learned=1)  # which `size` supplies, in place of the batch
        self.batch.set_limits(range(env.population), limits, None)
        self.minutes_left = round(env.horizon_s / INTERVAL_S)
        self.inputs = np.zeros((copies, env.population, 0))
        self._sizer = ReserveSizer(copies * env.population, is_compiled=True)
        self._outcomes = np.zeros((copies, env.population, 2))

    def step(self, levels: np.ndarray) -> None:
        self.batch.step(levels)
        self._outcomes += self.batch.reward_parts[..., :2]

    def end_minute(self) -> None:
        self.minutes_left -= 1
        self.inputs = self._sizer.observe(self.batch.world).reshape(*self.inputs.shape[:2], -1)

    def size(self, outputs: np.ndarray) -> None:
        """Take the outputs for `inputs`: (copies, providers, outputs)."""
        self._sizer.apply(self.batch.world, outputs.reshape(-1, len(OUTPUT_NAMES)))

    def totals(self) -> Totals:
        attained, missed = self._outcomes.sum(axis=1).T
        engines = self.batch.engines()
        dollars, always_on_dollars = engines["dollars"].sum(axis=1), engines["always_on_dollars"].sum(axis=1)
        return Totals(attained + missed, missed, dollars, always_on_dollars, engines["starts"].mean(axis=1))


def play_minute(episodes: Sequence[Episode], providers: LoadedPolicy) -> None:
    """Advance all episodes, with one query of the providers' policy for each decision."""
    batches = [episode.batch for episode in episodes]
    bounds = np.cumsum([batch.rewards.size for batch in batches])[:-1]
    player = providers.player_for(batches[0].observation_size)
    for _ in range(round(INTERVAL_S / batches[0].scenario.decision_interval_s)):
        observations = np.concatenate([batch.observations.reshape(batch.rewards.size, -1) for batch in batches])
        masks = np.concatenate([batch.masks.reshape(batch.rewards.size, -1) for batch in batches])
        for episode, levels in zip(episodes, np.split(player.act(observations, masks), bounds), strict=True):
            episode.step(levels)
    for episode in episodes:
        episode.end_minute()
