"""Markets in which a provider learns under its owner's limits: each episode draws hardware, a day, opponents and credit."""

import math
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.evaluation.drift_check import DriftCheck
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.rules import unsquash
from wwwserve.agents.training.config.settings import DrawnMarkets
from wwwserve.agents.training.markets.shaped_reward import TERMS, ShapedReward
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.recorded import days
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.envs.scenario import Endowment, Scenario
from wwwserve.envs.sim import tables
from wwwserve.market.observation import AT, PRICE_AT

_RECORDED_HOURS, _SYNTHETIC_HOURS = (1.0, 4.0), (0.3, 1.5)
_AMPLE_HOURS = 30.0, 3000.0
"""Initial credit of most providers, in hours of their GPU."""
_GPU_COST_FACTORS = 0.3, 1.5
_USUAL_RATE = 4.0
"""Requests per s. A busier market takes longer to simulate, and is drawn that much less often."""
_LEARNER_SHARES = 0.01, 0.25, 0.4, 1.0
"""Of the providers beside one opponent, rounded up."""
_SEEDS = 1_000_000


def _draw_scenario(sampler: MarketSampler, is_synthetic: bool) -> Scenario:
    draw, hours = (sampler.synthetic, _SYNTHETIC_HOURS) if is_synthetic else (sampler.recorded, _RECORDED_HOURS)
    while True:
        env = draw(int(sampler.random.integers(len(sampler.template.env.providers))), sampler.log_uniform(*hours))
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


def _among_strangers(settings: DrawnMarkets) -> DrawnMarkets:
    """Return the settings for episodes of `env`, which always have opponents if any are named, and count money at face value."""
    return replace(
        settings,
        opponents=settings.env_opponents,
        opponent_share=1.0,
        short_premium=0.0,
        fair_markup=math.inf,
        expensive_markup=math.inf,
        gpu_weight=1.0,
        start_weight=0.0,
    )


class _Episode:
    """Copies of one market that meet the same requests. `learners` are the providers that no opponent controls."""

    def __init__(self, batch: BatchedMarket, settings: DrawnMarkets, random: np.random.Generator, drift: DriftCheck) -> None:
        self.batch = batch
        env = batch.scenario
        self.learners = np.arange(batch.providers)  # the rows of offline providers are not learned from
        online = np.flatnonzero(batch.observations[0, :, AT.online])
        self._opponent = None
        if settings.opponents and len(online) > 1 and random.random() < settings.opponent_share:
            count = math.ceil(random.choice(_LEARNER_SHARES) * (len(online) - 1))
            self.learners = random.permutation(online)[:count]
            opponent = load(str(random.choice(settings.opponents)), seed=int(random.integers(_SEEDS)))
            opponent.attach(self.batch)
            self._opponent = opponent.player_in(self.batch)
            self._opponent.reset(env.decision_interval_s)
            self._record_drift = drift.watch(batch, opponent)
        self.reward = ShapedReward(batch, settings)

    def step(self, actions: NDArray[np.int64]) -> NDArray[np.float64]:
        """Take the levels of the learners, and return their rewards over the cost of their running GPUs."""
        batch = self.batch
        if self._opponent:
            rows = batch.rewards.size
            levels = np.array(self._opponent.act(batch.observations.reshape(rows, -1), batch.masks.reshape(rows, -1)))
            levels = levels.reshape(*batch.rewards.shape, -1)
            levels[:, self.learners] = actions
            actions = levels
            self._record_drift()
        batch.step(actions)
        return self.reward.of_last_step()[:, self.learners]


class DrawnBatch:
    """A TrainingBatch. The learners of a network come first; other rows look offline."""

    autoreset = True

    def __init__(
        self, template: Simulation, given: Simulation, settings: DrawnMarkets, networks: int, copies: int, seed: int
    ) -> None:
        self.networks, self.copies, self.terms = networks, copies, template.market
        self.providers = max(given.env.population, *(group.count for group in template.env.providers))
        self._given, self._settings = given, settings
        training_days = days(settings.demand, "train", settings.demand_format, "drawn_markets.demand_format")
        self._sampler = MarketSampler(template, training_days, seed)
        self._drift = DriftCheck()
        self.reset()

    def reset(self, seed: int | None = None) -> None:
        if seed is not None:
            self._sampler.random = np.random.default_rng(seed)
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
        sampler, settings = self._sampler, self._settings
        position = (slot + 0.5) * self.copies / self.networks
        if position < settings.env_share:
            env, terms, profiles = self._given.env, self.terms, self._given.profiles
            settings = _among_strangers(settings)
        else:
            is_synthetic = position < settings.env_share + settings.synthetic_share
            env, credit = _with_credit(_draw_scenario(sampler, is_synthetic), sampler, settings)
            terms = replace(self.terms, initial_credit=round(credit))
            profiles = {name: sampler.template.profiles[name] for name in env.profile_names}
        seed = int(sampler.random.integers(_SEEDS))
        batch = BatchedMarket(env, terms, profiles, networks=self.copies, copies=self.copies, seed=seed, autoreset=False)
        return _Episode(batch, settings, sampler.random, self._drift)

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
                self._drift.warn()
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
            "running_share": float(is_selling.sum() / max(self.observations[..., AT.online].sum(), 1)),
        }

    def close(self) -> None:
        self._episodes.clear()
