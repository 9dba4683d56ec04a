"""What the tests of this folder share: a rough scenario, random legal actions, and whole episodes as digests.

`python -m tests.envs.play NAME SEED` prints the digests of an episode, for tests that compare processes.
"""

import hashlib
import json
import sys
from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from wwwserve.envs import config_files
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.scenario import Group, Scenario
from wwwserve.market.action import LEVELS
from wwwserve.market.market_config import MarketConfig

WITHOUT_BUYERS = [name for name in config_files.names("env") if not config_files.scenario(name).buyers]
"""The scenarios that run in every market, and conserve credit."""
SMALL = [name for name in WITHOUT_BUYERS if (one := config_files.scenario(name)).population <= 64 and one.horizon_s < 86400]
LARGE = [name for name in WITHOUT_BUYERS if name not in SMALL]
SCENARIOS = [*SMALL, *(pytest.param(name, marks=pytest.mark.slow) for name in LARGE)]
"""Every shipped scenario; those of hundreds of providers or of a whole day take minutes in PettingZoo's tests, agent by agent."""
ROUGH = "rough"
"""Not a file: the default scenario on its own terms, with crashes every few minutes and many duels."""
ROGUES = "rogues"
"""Not a file: the same under the released code's terms, with one who only asks, and a coalition that shares an engine."""
ELASTIC = "elastic"
"""Not a file: the default scenario of the elastic market, with crashes, and engines that cannot be released."""


def scenario_of(name: str) -> Scenario:
    if name not in (ROUGH, ROGUES, ELASTIC):
        return config_files.scenario(name)
    calm = config_files.scenario("waves" if name == ELASTIC else "wwwserve")
    groups = [_roughen(group) for group in calm.providers]
    if name == ROGUES:
        groups = [_as(groups[0], 4, 1.0, None), _as(groups[0], 1, 0.0, None), _as(groups[0], 3, 0.6, "ring")]
    if name == ELASTIC:
        groups = [replace(groups[0], count=6, releasable=0.7)]
    return replace(calm, providers=groups, horizon_s=400.0, arrivals_until_s=300.0)


def _as(group: Group, count: int, engine: float, coalition: str | None) -> Group:
    endowment = replace(group.endowment, wealth=0.5, engine=engine, coalition=coalition)
    demand = replace(group.demand, unit="requests_per_s") if engine == 0.0 else group.demand
    return replace(group, count=count, demand=demand, endowment=endowment)


def _roughen(group: Group) -> Group:
    schedule = [row for row in group.demand.schedule if row[0] <= 400.0]
    return replace(
        group, demand=replace(group.demand, schedule=schedule), availability=replace(group.availability, mtbf_s=200.0, mttr_s=40.0)
    )


def terms_of(name: str) -> MarketConfig:
    if name == ROGUES:
        return replace(config_files.terms("reference_code"), duel_timeout_s=60.0)
    if name == ROUGH:
        return replace(config_files.terms("wwwserve"), duel_rate=0.5, duel_timeout_s=60.0)
    if name in {"fleets", "providers", "nodes", "pools", "reserve"} or name.endswith("-limits"):
        return config_files.terms(ELASTIC)
    return config_files.terms(name if name in ("wwwserve", ELASTIC) else "paper")


def make(name: str, **arguments: Any) -> BatchedMarket:
    scenario = scenario_of(name)
    return BatchedMarket(scenario, terms_of(name), config_files.profiles(scenario.profile_names), **arguments)


def draw_legal(masks: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """A level that the mask allows for each head, each as likely: masks (..., 15) -> (..., 3)."""
    weight = random.random(masks.shape) * masks
    return weight.reshape(*masks.shape[:-1], 3, LEVELS).argmax(axis=-1)


class Players:
    """One stream of random actions a network, so that a network gets the same wherever it stands in a batch."""

    def __init__(self, networks: int, first: int = 0) -> None:
        self.streams = [np.random.default_rng((7, first + n)) for n in range(networks)]

    def act(self, masks: np.ndarray) -> np.ndarray:
        return np.stack([draw_legal(masks[n], stream) for n, stream in enumerate(self.streams)])


def episode_digests(batch: BatchedMarket, steps: int, first: int = 0) -> list[str]:
    """Play random legal actions; one digest a network of all that was seen, allowed and rewarded in each step."""
    players = Players(batch.networks, first)
    digests = [hashlib.sha256() for _ in range(batch.networks)]
    for _ in range(steps):
        batch.step(players.act(batch.masks))
        for n, digest in enumerate(digests):
            for array in (
                batch.observations,
                batch.masks,
                batch.rewards,
                batch.reward_parts,
                batch.truncated,
                batch.final_observations,
            ):
                digest.update(array[n].tobytes())
    for table in (batch.accounts(), batch.counters(), batch.totals()):
        for values in table.values():
            for n, digest in enumerate(digests):
                digest.update(values[n].tobytes())
    return [digest.hexdigest() for digest in digests]


def same(one: dict[str, np.ndarray], other: dict[str, np.ndarray]) -> bool:
    """Whether two saved states are the same, field by field and byte by byte; what lies between the fields counts for nothing."""
    return one.keys() == other.keys() and all(_bytes(one[name]) == _bytes(other[name]) for name in one)


def _bytes(array: np.ndarray) -> list[bytes]:
    return [array[field].tobytes() for field in array.dtype.names] if array.dtype.names else [array.tobytes()]


if __name__ == "__main__":
    market = make(sys.argv[1], networks=2, seed=int(sys.argv[2]))
    print(json.dumps(episode_digests(market, market.steps_per_episode + 3)))
