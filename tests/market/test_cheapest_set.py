"""The engines that cover a goodput at the least rent."""

from itertools import product

import numpy as np
import pytest

from wwwserve.market.autoscaler.cheapest_set import CANDIDATE, choose
from wwwserve.market.jit import allocate_records

FIRST = 2


def chosen(rents, goodputs, needed_tps):
    table = allocate_records(CANDIDATE, FIRST + len(rents))
    for engine, rent, tps in zip(table[FIRST:], rents, goodputs, strict=True):
        engine.rent, engine.tps = rent, tps
    choose(table, FIRST, len(rents), needed_tps)
    return np.array([engine.is_chosen for engine in table[FIRST:]])


@pytest.mark.parametrize(
    ("needed_tps", "expected"),
    [(0, [0, 0, 0]), (300, [0, 1, 0]), (700, [0, 1, 1]), (1100, [1, 0, 0]), (6200, [1, 1, 0]), (9000, [1, 1, 1])],
)
def test_small_engines_beat_a_lower_cost_per_token_while_they_are_enough(needed_tps, expected):
    assert chosen([4.2, 0.7, 1.1], [6000, 400, 600], needed_tps).tolist() == expected


@pytest.mark.parametrize("count", range(1, 9))
def test_no_other_set_of_up_to_eight_engines_costs_less(count):
    rng, sets = np.random.default_rng(count), np.array(list(product((0, 1), repeat=count)))
    for spread in np.tile([0.01, 1.0], 30):  # similar costs per token leave the least to prune
        goodputs = rng.lognormal(size=count)
        rents, needed_tps = goodputs * rng.lognormal(sigma=spread, size=count), rng.random() * goodputs.sum()
        ours = chosen(rents, goodputs, needed_tps)
        assert ours @ goodputs >= needed_tps
        assert ours @ rents == pytest.approx((sets @ rents)[sets @ goodputs >= needed_tps].min())


def test_a_set_of_many_engines_costs_hardly_more_than_one_with_fractions_of_engines():
    rng = np.random.default_rng(0)
    rents, goodputs = rng.lognormal(size=(2, 500))
    order, needed_tps = np.argsort(rents / goodputs), 0.6 * goodputs.sum()
    ours = chosen(rents, goodputs, needed_tps)
    assert ours @ goodputs >= needed_tps
    assert ours @ rents < 1.01 * np.interp(needed_tps, goodputs[order].cumsum(), rents[order].cumsum())
