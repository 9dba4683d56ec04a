"""What a request is expected to cost an engine grows with the load, and a provider declines what would cost too much."""

from dataclasses import replace

import numpy as np

from tests.envs.play import make
from tests.envs.small_market import PROFILES, market, who
from tests.market.rows import TERMS
from wwwserve.envs.batch import BatchedMarket
from wwwserve.market import deadlines
from wwwserve.market.protocol import enqueue
from wwwserve.market.queues import USER, alloc_request


def busy(requests: int) -> float:
    """Deadlines that a request costs an engine that already has some."""
    world = BatchedMarket(market(who()), TERMS, PROFILES, seed=1, autoreset=False, compiled=False).world
    for _ in range(requests + 1):
        r = alloc_request(world, 0, 0)
        request = world.request[r]
        request.kind, request.deadline_s, request.tier = USER, 0.5, 1
        request.prompt_tokens = request.output_tokens = request.forecast_tokens = 100
        if requests:
            enqueue(world, 0, r, 0.0, 1)
            requests -= 1
    return deadlines.expected_losses(world, 0, world.request[r], 0.0, 0.0, 0)


def test_a_request_costs_more_where_more_is_under_way() -> None:
    costs = [busy(requests) for requests in (0, 4, 16)]
    assert costs == sorted(costs) and costs[0] < 0.1 and costs[-1] > 0.5


def test_the_chance_to_be_in_time_falls_from_one_to_nothing() -> None:
    chances = [deadlines.chance_in_time(needed_s, 10.0) for needed_s in (0.0, 5.0, 9.0, 12.0, 1e9)]
    assert chances == sorted(chances, reverse=True) and chances[0] > 0.99 and chances[-1] < 1e-9


def declined_share(most: float) -> float:
    batch = make("wwwserve", networks=4, seed=3, autoreset=False)
    batch = BatchedMarket(
        batch.scenario, replace(batch.terms, most_losses=most), batch._made_of["profiles"], networks=4, seed=3, autoreset=False
    )
    for _ in range(batch.steps_per_episode):
        batch.step(np.where(batch.masks.reshape(4, -1, 3, 5)[..., 4], [4, 2, 4], 0))
    counts = batch.counters()
    return float(counts["offers_declined"].sum() / counts["offers_received"].sum())


def test_with_a_limit_more_offers_are_declined() -> None:
    assert declined_share(0.7) > declined_share(0.0) + 0.05
