"""Ordinary load balancers in front of all engines, as baselines. They count requests in flight exactly, and need no credit."""

import math

from wwwserve.envs.sim.state import CACHE_AWARE, PACKING, POWER_OF_TWO, ROUND_ROBIN, STICKY, TIER_POOLS, SimTables
from wwwserve.market import engine_model, provider
from wwwserve.market.action import TIERS
from wwwserve.market.jit import jit
from wwwserve.market.membership import serves
from wwwserve.market.queues import MARKET, NONE, Request, next_uniform
from wwwserve.market.quotes import warm_host

_IMBALANCE_REQUESTS = 64
_IMBALANCE_RATIO = 1.5
_MATCHED_SHARE = 0.3
"""Defaults of `cache_aware` in vllm-project/router (src/policies/cache_aware.rs) and in SGLang's gateway."""
_PACKED, _PACKED_TIME = 0.3, 0.7
"""Shares of an engine's places, and of a request's objective, up to which `packing` fills an engine."""


@jit
def is_candidate(world: SimTables, origin: int, host: int) -> bool:
    """Whether a host is online, and has the model that an origin's requests name."""
    return world.node[host].online == 1 and serves(world.node[host].model, world.node[origin].named_model)


@jit
def _is_healthy(world: SimTables, origin: int, host: int) -> bool:
    return is_candidate(world, origin, host) and world.node[host].power == provider.SERVING and world.profile[host].max_num_seqs > 0


@jit
def in_flight(world: SimTables, host: int) -> int:
    running: int = provider.up_to(world.node[host].tier_running, TIERS - 1)
    return running + world.node[host].queued + world.driver[host].inbound


@jit
def _round_robin(world: SimTables, origin: int) -> int:
    network = world.net[world.node[origin].network]
    for _ in range(network.present):
        network.turn = (network.turn + 1) % network.present
        if _is_healthy(world, origin, world.node[origin].first + network.turn):
            return world.node[origin].first + network.turn
    return NONE


@jit
def _draw(world: SimTables, origin: int, other: int) -> int:
    """Draw a healthy engine that is not `other`, or NONE."""
    first = world.node[origin].first
    drawn, seen = NONE, 0
    for host in range(first, first + world.setting[0].providers):
        if host != other and _is_healthy(world, origin, host):
            seen += 1
            if next_uniform(world, origin, MARKET) * seen < 1.0:
                drawn = host
    return drawn


@jit
def _power_of_two(world: SimTables, origin: int) -> int:
    one = _draw(world, origin, NONE)
    other = _draw(world, origin, one)
    return other if other != NONE and in_flight(world, other) < in_flight(world, one) else one


@jit
def _least_requests(world: SimTables, origin: int, pool: int) -> int:
    """The healthy engine of a pool (NONE: of all) with the fewest requests in flight; ties are broken at random."""
    first = world.node[origin].first
    best, fewest = NONE, math.inf
    for host in range(first, first + world.setting[0].providers):
        if _is_healthy(world, origin, host) and (pool == NONE or world.driver[host].pool == pool):
            load = in_flight(world, host) + next_uniform(world, origin, MARKET)
            if load < fewest:
                best, fewest = host, load
    return best


@jit
def _pack(world: SimTables, origin: int, request: Request) -> int:
    """The cheapest healthy engine that would answer well in time, so that the others fall idle; NONE if there is none."""
    first = world.node[origin].first
    best, cheapest = NONE, math.inf
    for host in range(first, first + world.setting[0].providers):
        node, engine, profile = world.node[host], world.engine[host], world.profile[host]
        if _is_healthy(world, origin, host) and node.token_cost * node.lot < cheapest:
            engine_model.advance(engine, profile, world.request, request.arrival_s)
            done_s = provider.local_completion(node, engine, profile, request.prompt_tokens, request.forecast_tokens, request.tier)
            if done_s < _PACKED_TIME * (request.deadline_s - request.arrival_s) and in_flight(world, host) < _PACKED * node.places:
                best, cheapest = host, node.token_cost * node.lot
    return best


@jit
def _follows_cache(world: SimTables, origin: int, request: Request) -> bool:
    """Whether enough of a prompt is known, and the load is even enough, for the router to choose by the prefix."""
    first = world.node[origin].first
    fewest, most = math.inf, 0
    for host in range(first, first + world.setting[0].providers):
        if _is_healthy(world, origin, host):
            fewest, most = min(fewest, in_flight(world, host)), max(most, in_flight(world, host))
    is_uneven = most - fewest > _IMBALANCE_REQUESTS and most > _IMBALANCE_RATIO * fewest
    return not is_uneven and request.shared_tokens > _MATCHED_SHARE * request.prompt_tokens


@jit
def assign_pools(world: SimTables, first: int, count: int) -> None:
    """Divide engines among the tiers by the scenario's `pool_shares`: the fastest serve the most urgent."""
    for host in range(first, first + count):
        pace_s = engine_model.decode_s(world.profile[host], *provider.REFERENCE_BATCH)
        rank = 0.5
        for other in range(first, first + count):
            other_s = engine_model.decode_s(world.profile[other], *provider.REFERENCE_BATCH)
            rank += other_s < pace_s or (other_s == pace_s and other < host)
        pool = 0
        while pool < TIERS - 1 and rank > count * provider.up_to(world.setting[0].pool_shares, pool):
            pool += 1
        world.driver[host].pool = pool


@jit
def balance(world: SimTables, origin: int, request: Request) -> int:
    """Choose the executor of a request by the configured load balancer; the origin if no engine is healthy."""
    dispatch = world.setting[0].dispatch
    host = NONE
    if dispatch == ROUND_ROBIN:
        host = _round_robin(world, origin)
    elif dispatch == POWER_OF_TWO:
        host = _power_of_two(world, origin)
    elif dispatch == PACKING:
        host = _pack(world, origin, request)
    elif dispatch == TIER_POOLS:
        host = _least_requests(world, origin, request.tier)
    elif dispatch == STICKY or (dispatch == CACHE_AWARE and _follows_cache(world, origin, request)):
        host = warm_host(request)
    if host == NONE or not _is_healthy(world, origin, host):
        host = _least_requests(world, origin, NONE)
    return origin if host == NONE else host
