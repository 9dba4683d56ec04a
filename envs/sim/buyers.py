"""Paying users (scenario.Buyers), who compare the asks of all providers, and buy from one or leave."""

import math

from wwwserve.envs.demand.sessions import remember_host
from wwwserve.envs.sim import limits
from wwwserve.envs.sim.requests import fail_request, record_sale
from wwwserve.envs.sim.state import Chooser, SimRequest, SimTables
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market import capacity, payment, protocol, provider, quotes
from wwwserve.market.jit import jit
from wwwserve.market.membership import serves
from wwwserve.market.queues import LENGTH, NEVER, NONE, next_uniform
from wwwserve.market.quote_function import Offer
from wwwserve.market.rng import exponential
from wwwserve.market.tables import call_function


@jit
def is_buyer(world: SimTables, origin: int) -> bool:
    """Draw whether the next request of a provider's demand is a paying user's."""
    share = world.setting[0].buyer_share
    return share > 0.0 and next_uniform(world, origin, LENGTH) < share


@jit
def _taste(world: SimTables, origin: int) -> float:
    """Draw a Gumbel variate in credits, which makes demand a multinomial logit."""
    return -world.setting[0].buyer_differentiation * math.log(exponential(next_uniform(world, origin, LENGTH)))


@jit
def _own_utility(chooser: Chooser, offer: Offer) -> float:
    utility = call_function(chooser.function, offer)
    if math.isfinite(utility):
        return utility
    chooser.failures += 1
    for index in range(len(offer)):
        chooser.failed_on[index] = offer[index]
    return offer.surplus


@jit
def _choose(world: SimTables, request: SimRequest, now: float) -> tuple[int, float, bool]:
    """Return the seller with the highest utility and the value of its answer, or NONE and the highest value.

    The third result says whether the user wants an answer that no seller has the capacity to give in time.
    """
    setting, origin = world.setting[0], world.node[request.origin]
    low, high = setting.buyer_value[0], setting.buyer_value[1]
    chooser = world.chooser[origin.network]
    draw = next_uniform(world, request.origin, LENGTH)
    common = low + (high - low) * draw - _taste(world, request.origin)
    seller = NONE
    has_capacity = False
    best = runner_up = 0.0
    chosen_value = highest_value = -math.inf
    for host in range(origin.first, origin.first + world.net[origin.network].present):
        value = common + _taste(world, request.origin)  # drawn for all, so that later users do not depend on actions
        if world.node[host].online == 0 or not serves(world.node[host].model, origin.named_model):
            continue
        highest_value = max(highest_value, value)
        capacity.record_shape(world.node[host], request)
        if value <= runner_up and not chooser.function:  # no ask could win, so none is computed
            has_capacity = has_capacity or _is_open(world.node[host], request.tier)
            continue
        if not quotes.has_room(world, host, request, now):
            continue
        features = quotes.features_of(world, host, request, now)
        ask = quotes.ask_for(world, host, request, features)[0]
        surplus = (1.0 - features.miss_chance) * (value - ask) - setting.buyer_latency_cost * features.completion_s
        has_capacity = has_capacity or features.miss_chance < 0.5
        if chooser.function:
            offer = Offer(
                ask,
                world.node[host].markup,
                value,
                features.miss_chance,
                features.completion_s,
                surplus,
                draw,
                float(host - origin.first),
                float(request.origin - origin.first),
                float(request.tier),
                now,
            )
            surplus = _own_utility(chooser, offer)
        runner_up = max(runner_up, min(surplus, best))
        if surplus > best:
            seller, best, chosen_value = host, surplus, value
            request.agreed = ask
    request.surplus = best - runner_up
    if seller != NONE:
        return seller, chosen_value, False
    return NONE, highest_value, not has_capacity and (highest_value > 0.0 or bool(chooser.function))


@jit
def _is_open(node: provider.Provider, tier: int) -> bool:
    return node.power == provider.SERVING and node.hosts[tier] == 1 and node.queued == 0


@jit
def _record_unmet_demand(world: SimTables, request: SimRequest, now: float) -> None:
    """Show a user who was turned away to the limits and policies that start engines, as a miss of its origin.

    Under a target, the users who are served already enlarge the reserve, so this is needed only while nobody sells.
    """
    origin = world.node[request.origin]
    sells = origin.power == provider.SERVING and origin.hosts[request.tier] == 1
    if origin.target > 0.0 and (sells or origin.sellers[request.tier] > 0):
        return
    if origin.releasable == 1 or origin.peers_withdrawn > 0:
        provider.record_arrival(origin, request.prompt_tokens, request.forecast_tokens, request.tier)
        limits.record_end(world, request.origin, True, now)


@jit
def shop(world: SimTables, index: int, now: float) -> None:
    """Place a paying user's request with the seller of its choice; it fails if the user leaves or is turned away."""
    request = world.request[index]
    seller, value, is_turned_away = _choose(world, request, now)
    if request.log_row != NONE:
        row = world.log[request.log_row]
        row.value = value
        row.seller = NONE if seller == NONE else seller - world.node[seller].first
        row.executor = row.origin if is_turned_away else row.seller
    if is_turned_away:
        _record_unmet_demand(world, request, now)
    if seller == NONE:
        fail_request(world, index)
        return
    rates = quotes.rates_for(world, seller, request, request.agreed, request.surplus)
    cached = quotes.cached_at(world, seller, request)
    request.bill_micro = payment.bill_micro(world.terms[0], rates, request.prompt_tokens, cached, request.output_tokens)
    request.moved = seller - request.origin
    request.origin = request.executor = seller
    request.offered_s = NEVER  # so that no review of the queue offers it to a peer
    remember_host(world, request, seller)
    provider.record_arrival(world.node[seller], request.prompt_tokens, request.forecast_tokens, request.tier)
    protocol.enqueue(world, seller, index, now, 1)
    set_wake(world, seller)


@jit
def pay(world: SimTables, request: SimRequest) -> None:
    """Pay for an answer that has met its objectives, with credit from outside the market."""
    seller = request.executor
    world.account[seller].credit_micro += request.bill_micro
    world.node[seller].income_micro += request.bill_micro
    world.driver[seller].earnings_micro += request.bill_micro
    record_sale(world, request, seller, request.bill_micro)
