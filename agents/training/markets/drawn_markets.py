"""Markets in which a provider learns under its owner's limits: each episode draws hardware, a day, opponents and credit."""

import math
from dataclasses import replace

import numpy as np
import torch
from numpy.typing import NDArray

from wwwserve.agents.baselines.rules import unsquash
from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.training.algorithms.league import League
from wwwserve.agents.training.config.settings import DrawnMarkets, LeagueSettings, Learner
from wwwserve.agents.training.markets.opponents import SeatedBatch
from wwwserve.agents.training.markets.shaped_reward import TERMS, ShapedReward
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.recorded import days
from wwwserve.envs.market_sampler import HOUR_S, MarketSampler
from wwwserve.envs.scenario import Endowment, Scenario
from wwwserve.envs.sim import tables
from wwwserve.market.observation import AT, PRICE_AT

_RECORDED_HOURS, _SYNTHETIC_HOURS = (1.0, 4.0), (0.3, 1.5)
_AMPLE_HOURS = 30.0, 3000.0
"""Initial credit of most providers, in hours of their GPU."""
_GPU_COST_FACTORS = 0.3, 1.5
_USUAL_RATE = 4.0
"""Requests per s. A busier market takes longer to simulate, and is drawn that much less often."""
_OPPONENT_FRACTIONS = 1.0, 0.75, 0.6, 0.0
"""Of the providers. A league leaves at least one seat to each side."""
_SEEDS = 1_000_000


def _draw_scenario(sampler: MarketSampler, is_synthetic: bool, max_s: float) -> Scenario:
    draw, hours = (sampler.synthetic, _SYNTHETIC_HOURS) if is_synthetic else (sampler.recorded, _RECORDED_HOURS)
    while True:
        group = int(sampler.random.integers(len(sampler.template.env.providers)))
        env = draw(group, min(sampler.log_uniform(*hours), max_s / HOUR_S))
        rate = tables.mean_requests(env, sampler.template.profiles) / env.horizon_s
        if sampler.random.random() * rate < _USUAL_RATE and rate > 0.0:
            return replace(env, reward=replace(env.reward, gpu_cost=env.reward.gpu_cost * sampler.log_uniform(*_GPU_COST_FACTORS)))


def _with_credit(env: Scenario, sampler: MarketSampler, settings: DrawnMarkets) -> tuple[Scenario, float]:
    """Return the scenario with some providers short of credit, and the initial credit of the others."""
    [group] = env.providers
    ample_hours = sampler.log_uniform(*_AMPLE_HOURS)
    short_hours = settings.short_hours * sampler.log_uniform(0.05, 3.0)
    count = int(sampler.random.binomial(group.count, settings.short_share))
    short = [replace(group, count=count, endowment=Endowment(short_hours / ample_hours))] if count else []
    ample = [replace(group, count=group.count - count)] if count < group.count else []
    cost_per_hour = group.cost_per_hour or sampler.template.profiles[group.profiles[0]].cost_per_hour
    return replace(env, providers=short + ample), min(ample_hours * cost_per_hour * env.reward.gpu_cost, 1e8)


def _at_face_value(settings: DrawnMarkets) -> DrawnMarkets:
    """Return the settings for episodes of `env`, whose reward is not shaped."""
    return replace(settings, short_premium=0.0, fair_markup=math.inf, expensive_markup=math.inf, gpu_weight=1.0, start_weight=0.0)


class MarketMixture:
    """The markets of a training, each at a position in [0, 1): first `given`, then synthetic demand, and then recorded demand."""

    def __init__(self, template: Simulation, given: Simulation, settings: DrawnMarkets, seed: int) -> None:
        self.given, self.settings = given, settings
        training_days = days(settings.demand, "train", settings.demand_format, "drawn_markets.demand_format")
        self.sampler = MarketSampler(template, training_days, seed)

    def draw(self, position: float, max_s: float = math.inf) -> Simulation:
        settings = self.settings
        if position < settings.env_share:
            return self.given
        is_synthetic = position < settings.env_share + settings.synthetic_share
        env, credit = _with_credit(_draw_scenario(self.sampler, is_synthetic, max_s), self.sampler, settings)
        return Simulation(env=env, market=replace(self.given.market, initial_credit=round(credit)))


class _Episode:
    """Copies of one market that meet the same requests. `learners` are the providers that no opponent controls."""

    def __init__(self, batch: BatchedMarket, league: League | None, settings: DrawnMarkets) -> None:
        self.batch = batch
        self._seated = SeatedBatch(batch, [league]) if league else batch
        if league:
            league.start()
        self.learners = np.flatnonzero(league.own[0]) if league else np.arange(batch.providers)
        self.reward = ShapedReward(batch, settings)

    def step(self, actions: NDArray[np.int64]) -> NDArray[np.float64]:
        """Take the levels of the learners, and return their rewards over the cost of their running GPUs."""
        levels = np.zeros((*self.batch.rewards.shape, actions.shape[-1]), np.int64)
        levels[:, self.learners] = actions
        self._seated.step(levels)
        return self.reward.of_last_step()[:, self.learners]


class DrawnBatch:
    """A TrainingBatch. The learners of a network come first; other rows look offline.

    All providers quote by the formula: under a learned quote, markups rise and idle GPUs keep running.
    """

    autoreset = True

    def __init__(self, markets: MarketMixture, agents: Learner) -> None:
        self.networks, self.copies, self.terms = agents.networks, agents.same_demand, markets.given.market
        self.providers = max(markets.given.env.population, *(group.count for group in markets.sampler.template.env.providers))
        self._markets = markets
        self._league: LeagueSettings | None = getattr(agents, "league", None)
        self._drift = DriftCheck()
        self.reset()

    def reset(self, seed: int | None = None) -> None:
        if seed is not None:
            self._markets.sampler.random = np.random.default_rng(seed)
        self._episodes = [self._begin(slot) for slot in range(self.networks // self.copies)]
        first = self._episodes[0].batch
        shape = self.networks, self.providers
        self.observations = np.zeros((*shape, first.observation_size), np.float32)
        self.final_observations = self.observations.copy()
        self.masks = np.ones((*shape, first.masks.shape[-1]), np.int8)
        self.rewards = np.zeros(shape)
        self._term_sums = np.zeros((len(self._episodes), len(TERMS)))
        self.truncated = np.zeros(self.networks, np.bool_)
        for slot in range(len(self._episodes)):
            self._observe(slot)

    def _begin(self, slot: int) -> _Episode:
        markets, random = self._markets, self._markets.sampler.random
        market = markets.draw((slot + 0.5) * self.copies / self.networks)
        is_given, seed = market is markets.given, int(random.integers(_SEEDS))
        batch = market.batch(networks=self.copies, copies=self.copies, seed=seed, autoreset=False)
        opponents = self._opponents(is_given)
        league = League(opponents, batch, None, torch.Generator().manual_seed(seed), self._drift) if opponents else None
        return _Episode(batch, league, _at_face_value(markets.settings) if is_given else markets.settings)

    def _opponents(self, is_given: bool) -> LeagueSettings | None:
        settings = self._markets.settings
        if is_given and self._league:
            return self._league
        pool, share = (settings.env_opponents, 1.0) if is_given else (settings.opponents, settings.opponent_share)
        fraction = float(self._markets.sampler.random.choice(_OPPONENT_FRACTIONS))
        return LeagueSettings(networks=share, opponent_fraction=fraction, pool=pool) if pool else None

    def _rows(self, slot: int) -> tuple[slice, slice]:
        return slice(slot * self.copies, (slot + 1) * self.copies), slice(len(self._episodes[slot].learners))

    def _observe(self, slot: int) -> None:
        episode = self._episodes[slot]
        self.observations[self._rows(slot)] = episode.batch.observations[:, episode.learners]
        self.masks[self._rows(slot)] = episode.batch.masks[:, episode.learners]

    def step(self, actions: NDArray[np.int64]) -> None:
        self.rewards[:] = 0.0
        for slot, episode in enumerate(self._episodes):
            networks, learners = self._rows(slot)
            self.rewards[networks, learners] = episode.step(actions[networks, learners])
            self._term_sums[slot] = episode.reward.terms[..., episode.learners].sum(axis=(1, 2))
            self.truncated[networks] = episode.batch.truncated
            self._observe(slot)
            if episode.batch.truncated[0]:
                self.final_observations[networks] = self.observations[networks]
                self.observations[networks] = 0.0
                self._episodes[slot] = self._begin(slot)
                self._observe(slot)

    def metrics(self) -> dict[str, float]:
        """Return the terms of the last step's mean reward, and the state of the learners."""
        is_selling = self.observations[..., AT.committed]
        markups = unsquash(self.observations[..., PRICE_AT.markup], 2.0)
        return dict(zip(TERMS, self._term_sums.sum(axis=0) / self.rewards.size, strict=True)) | {
            "markup": float((markups * is_selling).sum() / max(is_selling.sum(), 1)),
            "running_share": float(is_selling.sum() / np.maximum(self.observations[..., AT.online].sum(), 1)),
        }

    def close(self) -> None:
        self._episodes.clear()
