"""Each caller of `score` keeps its seeds, seats and batch sizes. The figures are those of 0.15.0, unless a target applies."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from benchmarks.algorithms import worker
from benchmarks.algorithms.design import TASKS
from benchmarks.elastic import game
from benchmarks.games import heads
from benchmarks.owners import __main__ as owners
from benchmarks.owners import make_or_buy
from benchmarks.quote import __main__ as quote
from wwwserve import Simulation, load, scenario, terms
from wwwserve.agents.benchmark import entries
from wwwserve.agents.evaluation import crossplay
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.reserve_model import FALLBACK, LEARNED

pytestmark = pytest.mark.long


def waves():
    return Simulation(env=scenario("waves"), market=terms("open"))


def crossplay_table():
    words = ["market=open", "policies=[random,ppo_router]", "focal=[0,2]", "seeds=2"]
    return [rewards.sum() for rewards in crossplay.play(*crossplay.read_settings(words)).values()]


def served(*, as_trained):
    owner = Seat("ppo_router", {"reserve": FALLBACK, "as_trained": as_trained, "check_prices": False})
    result = score(waves(), Seat("ppo_provider_v4", {"reserve": LEARNED, "check_prices": False}), 2, 7, own={0: owner})
    return [result.rewards[:, 0].sum(), result.attainment.sum(), result.gpu_cost.sum(), result.rent.sum(), result.handed_over.sum()]


def benchmark_entry():
    entry = entries.play(waves(), load("random", seed=3), 2, ["random", "ppo_router", "cartel"])
    return [np.sum(values) for values in entry.values()]


def algorithm():
    task = next(task for task in TASKS.values() if task.has_owner_gain)
    return [np.sum(values) for values in worker.score(task, "random", 2).values()] + worker.validate(task, "random", 2)


def owner_on_day():
    return [owners.on_day(Path("waves"), "random")[key] for key in ("attainment", "gpu_cost", "gain_among_gougers")]


def schelling():
    market = game.elastic_market()
    market = Simulation(
        env=replace(market.env, providers=[replace(market.env.providers[0], count=8)], min_providers=None), market=market.market
    )
    return game._rewards(market, load(game.SELFISH, seed=1), 3)[:, :4].sum(axis=0)


CALLERS = {
    "crossplay": crossplay_table,
    "served": lambda: served(as_trained=False),
    "served as trained": lambda: served(as_trained=True),
    "benchmark": benchmark_entry,
    "algorithms": algorithm,
    "owners, on a day": owner_on_day,
    "make or buy": lambda: make_or_buy.play(Path("waves"), "random", "ppo_provider", make_or_buy=True),
    "heads": lambda: [one(waves(), "ppo_router", ":x-1-x-x", 5, range(2, 4)).sum() for one in heads.SCOPES.values()],
    "quote": lambda: [np.sum(values) for row in quote.one_owner(2).values() for values in row.values()],
    "schelling": schelling,
}
PINNED = {
    "crossplay": [283.174, -205.431, 141.007, 630.531, 102.381, 476.945],
    "served": [1035.986, 1.875, 1.337, 7961.711, 0.0],
    "served as trained": [1186.863, 1.896, 1.336, 7961.711, 0.0],
    "benchmark": [-735.882, 1.523, 1.515, 6574.0, 0.0, 0.0],
    "algorithms": [0.724, -2030.9, -755.5, 1268.4, -34.0],
    "owners, on a day": [0.973, 0.904, -0.025],
    "make or buy": [0.606, 0.997],
    "heads": [6615.278, 937.602],
    "quote": [1.599, 1.421, 1712.098, 819.991, 1.599, 1.421, 1712.098, 819.991],
    "schelling": [48667.404, 59300.611, 54608.758, 58968.65],
}


@pytest.mark.filterwarnings("ignore:invalid value encountered in divide")  # absent providers have no rent
@pytest.mark.parametrize("caller", CALLERS)
def test_a_caller_gives_its_pinned_figures(caller):
    assert list(CALLERS[caller]()) == pytest.approx(PINNED[caller], abs=1e-3)
