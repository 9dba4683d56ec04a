"""Whether the market is a game: what one provider gains by deviating, and what cooperation costs it."""

import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch

from benchmarks.elastic.experiments import elastic_market
from wwwserve.agents.benchmark.entries import play, policy_of, train_stages
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.episodes import Settings
from wwwserve.agents.evaluation.metrics import FIRST_SEED
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.evaluation.statistics import estimate, mean
from wwwserve.agents.export.export import export
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.algorithms.mappo import Actor
from wwwserve.agents.training.algorithms.warm_start import put_start
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.conf.compose import configure
from wwwserve.market.action import COMMIT, TIER_NAMES, mask_index
from wwwserve.market.observation import SIZE_BY_VERSION
from wwwserve.market.power import RELEASE

SELFISH, COOPERATIVE = "ppo_selfish", "ppo_elastic"
ELASTIC = ("market=elastic",)
SEARCH = (
    "agents=league",
    "agents.steps=2_000_000",
    "agents.warmup=200_000",
    "agents.networks=128",
    "agents.minibatch=6144",
    "agents.learning_rate=0.002",
    "agents.league={networks:1,opponent_fraction:1,self_play_prob:0}",
)
"""One provider of each market retrains the others' policy for its own reward."""
SEARCHES, DEVIATION_EPISODES = 2, 512
EAGERNESS = 6.0
"""The planted weakness: it is added to the logit of releasing the GPU."""
PRICES, PRICE_STEPS = (0.2, 0.5, 1.0), 2_000_000
PROVIDERS, SCHELLING_EPISODES = 8, 96


def _trained(*overrides: str) -> LoadedPolicy:
    run = configure(RunConfig, overrides)
    return policy_of(train_stages(run, available_cpus(), 1)[-1], run)


def _layers_of(name: str) -> list[str]:
    hidden = getattr(load(name).policy, "card", {}).get("config", {}).get("agents", {}).get("hidden")
    return [f"agents.hidden={hidden}"] if hidden else []


def plant_weakness(name: str, folder: Path, overrides: Sequence[str] = ELASTIC) -> Path:
    """Export a copy of a policy that releases its GPU too readily."""
    run = configure(RunConfig, [*overrides, f"agents.warm_start={name}"])
    settings = run.agents
    assert isinstance(settings, Learner)
    actor = Actor(settings.hidden, inputs=SIZE_BY_VERSION[run.market.observation_version])
    put_start(settings, actor.hidden, actor.heads)
    with torch.no_grad():
        actor.heads.bias[mask_index(COMMIT, RELEASE)] += EAGERNESS
    return export(actor, folder)


def _gains(others: str, settings: Sequence[str], searches: int, **known: LoadedPolicy) -> dict[str, Any]:
    """Search for a best response to `others`. Returns the reward of playing along, and the gain of each deviator over it."""
    market = configure(RunConfig, settings)
    against = (*settings, f"agents.warm_start={others}", f"agents.league.pool=[{others}]")
    deviators = {f"search {seed + 1}": _trained(*SEARCH, *against, f"seed={seed}") for seed in range(searches)} | known
    along, *deviating = (
        np.array(play(market, policy, DEVIATION_EPISODES, others)["welfare"])
        for policy in (load(others, seed=FIRST_SEED + 1), *deviators.values())
    )
    gains = {name: rounded(estimate(rewards - along, mean)) for name, rewards in zip(deviators, deviating, strict=True)}
    return {"reward": round(float(along.mean()), 1), "gains": gains}


def deviation(policy: str = SELFISH, market: Sequence[str] = ELASTIC, searches: int = SEARCHES) -> dict[str, Any]:
    """What one provider gains by retraining against the selfish policy, and against a copy with a planted weakness."""
    settings = [*market, *_layers_of(policy)]
    with tempfile.TemporaryDirectory() as folder:
        weakened = plant_weakness(policy, Path(folder) / "planted", settings)
        planted = _gains(str(weakened), settings, searches, original=load(policy, seed=FIRST_SEED + 1))
    return {"policy": policy, "episodes": DEVIATION_EPISODES, "selfish": _gains(policy, settings, searches), "planted": planted}


def _rewards(market: Settings, selfish: LoadedPolicy, cooperators: int) -> np.ndarray:
    """Return the (episodes, providers) rewards if the first providers cooperate."""
    seats = dict.fromkeys(range(cooperators), load(COOPERATIVE, seed=FIRST_SEED + 1))
    return score(market, selfish, range(SCHELLING_EPISODES), FIRST_SEED, own=seats).rewards


def payoffs(rewards: np.ndarray) -> dict[str, Any]:
    """Estimate a cooperator's and a selfish provider's reward for each number of other cooperators.

    Providers differ in hardware and users. Each reward is therefore taken relative to the same provider's in the two pure
    markets, and the mean of those is added again.

    rewards  (cooperators from 0 to all, episodes, providers); the first providers cooperate
    """
    pure = rewards[[0, -1]].mean(axis=0)
    levelled = rewards - pure + pure.mean()
    others = range(rewards.shape[2])
    cooperative = np.array([levelled[count + 1, :, : count + 1].mean(axis=1) for count in others])
    selfish = np.array([levelled[count, :, count:].mean(axis=1) for count in others])
    return {
        "cooperative": [rounded(estimate(row, mean)) for row in cooperative],
        "selfish": [rounded(estimate(row, mean)) for row in selfish],
        "temptation": rounded(estimate((selfish - cooperative).mean(axis=0), mean)),
        "all_cooperate": rounded(estimate(cooperative[-1] - selfish[0], mean)),
    }


def schelling() -> dict[str, Any]:
    """Rewards in markets of cooperative and selfish providers. At another price, a selfish policy is trained for it first."""
    prices = {}
    for price in PRICES:
        terms = [f"market.price_{tier}={price}" for tier in TIER_NAMES]
        market = elastic_market(*terms)
        [group] = market.env.providers
        market = replace(market, env=replace(market.env, providers=[replace(group, count=PROVIDERS)], min_providers=None))
        is_default = market.market == elastic_market().market
        selfish = load(SELFISH, seed=FIRST_SEED) if is_default else _trained(*ELASTIC, *terms, f"agents.steps={PRICE_STEPS}")
        prices[f"{price:g}"] = payoffs(np.array([_rewards(market, selfish, count) for count in range(PROVIDERS + 1)]))
    return {"episodes": SCHELLING_EPISODES, "prices": prices}
