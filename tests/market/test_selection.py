"""The draw by stake: the law of Efraimidis and Spirakis, and who is never drawn."""

import itertools
import math
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.market.rows import image, one, put_all, table
from wwwserve.market import ledger, membership, selection
from wwwserve.market.action import COMMIT_LEVELS, TIERS, apply_levels
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.membership import MEMBER
from wwwserve.market.provider import PROVIDER

UNIT = st.floats(1e-9, 1 - 1e-9)


ANY_TIER = -1


def market(stakes: list[int], status: list[int] | None = None, hosts: list[list[int]] | None = None) -> tuple[Any, Any]:
    """Accounts with these stakes, and the peer table of a drawer who believes this of their owners."""
    accounts = table(ACCOUNT, *({"stake_micro": s} for s in stakes))
    believed = zip(status or [membership.ALIVE] * len(stakes), hosts or [[0] * TIERS] * len(stakes), strict=True)
    rows = table(MEMBER, *({"status": s, "hosts": tiers} for s, tiers in believed))
    return accounts, rows


def draw(accounts: Any, rows: Any, excluded: list[int], u: float, bond: int = 0, tier: int = ANY_TIER) -> int:
    """Draw one peer of a network that fills both tables."""
    sums, peers = np.zeros(len(accounts), np.int64), range(len(accounts))
    selection.sum_stakes(sums, accounts, rows, peers, 0, bond, tier)
    for peer in excluded:
        selection.exclude(sums, peers, peer)
    return int(selection.sample_by_stake(sums, peers, u))


def draw_three(accounts: Any, rows: Any, uniforms: list[float]) -> tuple[int, ...]:
    """Draw three peers one after another, those drawn left out."""
    excluded: list[int] = []
    for u in uniforms:
        excluded.append(draw(accounts, rows, excluded, u))
    return tuple(excluded)


def efraimidis_spirakis(stakes: list[int], rng: np.random.Generator, draws: int) -> np.ndarray:
    """The published algorithm: the peers with the three smallest -ln(u) / stake, in that order."""
    keys = -np.log(rng.random((draws, len(stakes)))) / np.array(stakes, float)
    return np.argsort(keys, axis=1)[:, :3]


def chi_square_bound(freedom: int, z: float) -> float:
    """The quantile of chi-square at z standard deviations, by Wilson and Hilferty."""
    part = 2.0 / (9.0 * freedom)
    return freedom * (1.0 - part + z * math.sqrt(part)) ** 3


def test_the_draw_without_replacement_has_the_published_law() -> None:
    stakes = [1_000_000, 2_000_000, 3_000_000, 500_000, 4_000_000]
    accounts, rows = market(stakes)
    rng = np.random.default_rng(1)
    ours = [draw_three(accounts, rows, rng.random(3).tolist()) for _ in range(12_000)]
    theirs = [tuple(row) for row in efraimidis_spirakis(stakes, rng, 12_000).tolist()]
    triples = list(itertools.permutations(range(5), 3))
    counts = [(ours.count(t), theirs.count(t)) for t in triples]
    statistic = sum((a - b) ** 2 / (a + b) for a, b in counts if a + b > 0)
    assert statistic < chi_square_bound(len(triples) - 1, 3.1)


def test_the_chance_of_a_peer_is_its_share_of_the_stake_exactly() -> None:
    accounts, rows = market([1, 0, 3])
    grid = (np.arange(1000) + 0.5) / 1000
    drawn = [draw(accounts, rows, [], float(u)) for u in grid]
    assert [drawn.count(p) for p in range(3)] == [250, 0, 750]


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 2), st.booleans()), min_size=1, max_size=8), UNIT, st.integers(0, 6))
def test_only_an_alive_peer_with_stake_and_bond_that_is_not_excluded_is_drawn(
    peers: list[tuple[int, int, bool]], u: float, bond: int
) -> None:
    accounts, rows = market([s for s, _, _ in peers], [status for _, status, _ in peers])
    excluded = [p for p, (_, _, out) in enumerate(peers) if out]
    fit = [p for p, (s, status, out) in enumerate(peers) if s >= max(bond, 1) and status == membership.ALIVE and not out]
    before = image(accounts, ACCOUNT), image(rows, MEMBER)
    drawn = draw(accounts, rows, excluded, u, bond)
    assert drawn in fit or (drawn == selection.NONE and not fit)
    assert (image(accounts, ACCOUNT), image(rows, MEMBER)) == before


def test_nobody_is_drawn_when_all_are_excluded_suspect_gone_or_without_stake() -> None:
    accounts, rows = market([5, 5, 5, 0], [membership.ALIVE, membership.SUSPECT, membership.DEAD, membership.ALIVE])
    assert draw(accounts, rows, [0], 0.5) == selection.NONE


def test_work_of_a_tier_is_drawn_among_its_hosts_alone_by_their_stake() -> None:
    accounts, rows = market([1, 5, 3, 7], hosts=[[1, 0, 0], [0, 1, 0], [1, 0, 1], [0, 0, 0]])
    grid = (np.arange(1000) + 0.5) / 1000
    drawn = [[draw(accounts, rows, [], float(u), tier=tier) for u in grid] for tier in range(TIERS)]
    assert [[one.count(peer) for peer in range(4)] for one in drawn] == [[250, 0, 750, 0], [0, 1000, 0, 0], [0, 0, 1000, 0]]
    assert draw(accounts, rows, [2], 0.5, tier=2) == selection.NONE


def test_unbonding_stake_draws_nothing() -> None:
    accounts, rows = market([5, 5])
    ledger.unstake(accounts[1], 5, 60.0)
    assert {draw(accounts, rows, [], u) for u in (0.01, 0.5, 0.99)} == {0}


def test_a_uniform_next_to_one_draws_the_last_peer_with_stake() -> None:
    accounts, rows = market([10**15, 10**15, 0])
    assert draw(accounts, rows, [], 1 - 1e-16) == 1


def test_networks_and_peer_tables_are_found_by_their_first_record() -> None:
    accounts, rows = market([9, 9, 1, 0], [membership.DEAD, membership.DEAD, membership.ALIVE, membership.ALIVE])
    sums = np.zeros(4, np.int64)
    for peers, u, drawn in (range(2, 4), 0.5, 2), (range(2), 0.75, 1):
        selection.sum_stakes(sums, accounts, rows, peers, 2, 0, ANY_TIER)
        assert selection.sample_by_stake(sums, peers, u) == drawn


def test_a_bond_leaves_the_chances_of_those_who_have_it_as_they_are() -> None:
    with_small, without = market([1, 3, 9]), market([0, 3, 9])
    grid = (np.arange(997) + 0.5) / 997
    assert [draw(*with_small, [], float(u), 2) for u in grid] == [draw(*without, [], float(u)) for u in grid]


def test_stake_split_among_many_names_is_drawn_no_more_often_and_below_the_bond_never() -> None:
    """Sybils: nine credits in one name, in three, in nine."""
    grid = (np.arange(3000) + 0.5) / 3000
    for names, bond, share in ((1, 3, 0.75), (3, 3, 0.75), (9, 3, 0.0), (9, 0, 0.75)):
        accounts, rows = market([3, *[9 // names] * names])
        drawn = [draw(accounts, rows, [], float(u), bond) for u in grid]
        assert sum(peer > 0 for peer in drawn) / len(drawn) == share


def committed(places: float, level: int) -> Any:
    """A provider with so many places that commits a share of them by level."""
    node = put_all(one(PROVIDER)[0], places=places)
    apply_levels(node, 4, 0, level)
    return node


@given(st.integers(0, 4), st.floats(1, 512), st.integers(0, 10**7))
def test_stake_covers_every_place_that_is_committed(level: int, places: float, collateral: int) -> None:
    assert selection.stake_target(committed(places, level), 10**12, 0, collateral) == int(
        COMMIT_LEVELS[level] * places * collateral
    )


@pytest.mark.parametrize(("wealth", "aim"), [(0, 0), (30, 30), (40, 40), (99, 40)])
def test_collateral_goes_as_far_as_the_wealth_does(wealth: int, aim: int) -> None:
    assert selection.stake_target(committed(20.0, 2), wealth, 0, 5) == aim


@pytest.mark.parametrize(("collateral", "bond", "aim"), [(0, 25, 0), (5, 25, 40), (5, 60, 60)])
def test_collateral_is_raised_to_the_bond(collateral: int, bond: int, aim: int) -> None:
    assert selection.stake_target(committed(20.0, 2), 10**9, bond, collateral) == aim


@pytest.mark.parametrize(("score", "bond", "aim"), [(0, 0, 0), (0, 25, 0), (3, 0, 3), (3, 2, 3), (3, 25, 25)])
def test_a_sum_to_stake_is_raised_to_the_bond_as_well(score: int, bond: int, aim: int) -> None:
    node = put_all(one(PROVIDER)[0], stake_target_micro=score)
    assert selection.stake_target(node, 10**9, bond, 7) == aim
