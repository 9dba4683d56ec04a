"""Each head has the effect that HEAD_TABLE documents, in markets with and without quotes."""

from dataclasses import replace

import numpy as np
import pytest

from tests.envs.small_market import PROFILES, market, who
from tests.market.rows import TERMS
from wwwserve import BatchedMarket, terms
from wwwserve.market import protocol
from wwwserve.market.action import (
    ACCEPT,
    ALL_TIERS,
    COMMIT,
    HEAD_TABLE,
    LEVELS,
    PRICE,
    TIER_NAMES,
    by_head,
    level_count,
    mask_index,
    mask_width,
)

WITH_QUOTES = terms("open")
WITHOUT_QUOTES = replace(TERMS, duel_rate=0.0)
both_games = pytest.mark.parametrize("game", [WITH_QUOTES, WITHOUT_QUOTES], ids=["with quotes", "without quotes"])
HIGHEST = LEVELS - 1
PLACES = 100


def buyer_and_seller(game):
    groups = [replace(who(rate), cost_per_hour=1.0) for rate in (1.5, 0.0)]
    return BatchedMarket(market(*groups), game, PROFILES, seed=3, record=True, autoreset=False, compiled=False)


def takes_offer(game, *, accept=ALL_TIERS, commit=HIGHEST, tier=0, running=0, queued=0):
    world = buyer_and_seller(game).world
    seller, request = world.node[1], world.request[0]
    seller.market_demand = [1.0] * len(TIER_NAMES)
    seller.places = PLACES
    seller.queued = queued
    world.engine[1].running = running
    request.tier = tier
    request.prompt_tokens = request.forecast_tokens = 10
    request.deadline_s = 1e4
    protocol.apply_action(world, 1, accept, 0, commit, 0.0)
    return protocol.consider_offer(world, 1, 0, 0.0)


def committed_places(level):
    return PLACES * int(HEAD_TABLE[COMMIT].labels[level].removesuffix("%")) // 100


@both_games
@pytest.mark.parametrize(("level", "label"), list(enumerate(HEAD_TABLE[ACCEPT].labels)))
def test_accept_takes_the_tiers_of_its_label(game, level, label):
    for tier, name in enumerate(TIER_NAMES):
        assert takes_offer(game, accept=level, tier=tier) == (label in {name, "all"})


@both_games
def test_higher_forward_levels_delegate_more(game):
    def delegated(forward):
        batch = buyer_and_seller(game)
        for _ in range(100):
            batch.step(np.array([[(0, forward, HIGHEST), (ALL_TIERS, 0, HIGHEST)]]))
        return (batch.outcomes()["executor"] == 1).sum()

    assert 0 == delegated(0) < delegated(2) < delegated(HIGHEST)


@pytest.mark.parametrize("level", range(1, LEVELS))
def test_commit_bounds_only_the_queue_with_quotes(level):
    limit = committed_places(level)
    assert takes_offer(WITH_QUOTES, commit=level, running=PLACES, queued=limit)
    assert not takes_offer(WITH_QUOTES, commit=level, queued=limit + 1)


@pytest.mark.parametrize("level", range(LEVELS))
def test_commit_bounds_running_and_waiting_requests_without_quotes(level):
    limit = committed_places(level)
    assert takes_offer(WITHOUT_QUOTES, commit=level, running=limit - 1)
    assert not takes_offer(WITHOUT_QUOTES, commit=level, running=limit)
    assert not takes_offer(WITHOUT_QUOTES, commit=level, running=limit - 1, queued=1)


@both_games
def test_lowest_commit_level_releases_the_gpu_only_in_an_elastic_market(game):
    batch = buyer_and_seller(game)
    batch.step(np.array([[(ALL_TIERS, 0, HIGHEST), (0, 0, 0)]]))
    assert batch.world.node[1].withdrawn == game.elastic


@pytest.mark.parametrize(("level", "label"), list(enumerate(HEAD_TABLE[PRICE].labels)))
def test_price_moves_the_markup_to_its_label(level, label):
    world = buyer_and_seller(WITH_QUOTES).world
    for now in range(0, 2000, 20):
        protocol.apply_action(world, 1, ALL_TIERS, 0, HIGHEST, now, level)
    assert world.node[1].markup == pytest.approx(float(label))


def test_a_market_without_quotes_has_only_the_heads_documented_for_it():
    assert list(buyer_and_seller(WITHOUT_QUOTES).action_names) == [head.name for head in HEAD_TABLE if head.without_quotes]


@pytest.mark.parametrize("prices", [0, 2, LEVELS, 9])
def test_each_level_has_its_own_entry_in_a_mask(prices):
    width = mask_width(prices)
    levels = [(head, level) for head in range(len(HEAD_TABLE)) for level in range(level_count(head, width))]
    heads = by_head(np.arange(width))
    assert [mask_index(*pair) for pair in levels] == [heads[pair] for pair in levels] == list(range(width))
