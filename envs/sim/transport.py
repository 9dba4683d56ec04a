"""Delivers messages between providers, collects finished requests from engines, and settles payments."""

from wwwserve.envs.demand.sessions import remember_host
from wwwserve.envs.sim import books, buyers, front_door, limits, standby
from wwwserve.envs.sim.membership import mark_lost
from wwwserve.envs.sim.requests import complete_request, fail_request, record_holder, record_sale, record_seller
from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.market import duel as duels
from wwwserve.market import engine_model, ledger, pacing, payment, protocol, provider, quotes
from wwwserve.market.autoscaler import make_or_buy
from wwwserve.market.jit import jit
from wwwserve.market.protocol import (
    ACCEPTED,
    ASK_QUOTES,
    DECLINED,
    DISPATCH,
    DUEL_TIMEOUT,
    GIVE_UP,
    OFFER,
    OFFER_TIMEOUT,
    QUOTES,
    RESULT,
)
from wwwserve.market.queues import (
    CARELESS,
    DUPLICATE,
    HONEST,
    JUDGE,
    MARKET,
    NONE,
    RETURNING,
    USER,
    WRONG,
    delay_s,
    free_request,
    next_uniform,
    pop_message,
    send,
)


@jit
def deliver(w, n):
    """Handle the earliest message of network n; returns the provider that got it."""
    event = w.event[n * w.setting[0].events]
    now = event.time_s
    kind = event.kind
    r = event.request
    peer = event.peer
    pop_message(w, n)
    if kind == OFFER:
        _deliver_offer(w, n, r, peer, now)
        return peer
    if kind == DISPATCH:
        w.driver[peer].inbound -= 1 if w.request[r].kind == USER else 0
        protocol.take_work(w, peer, r)
        if w.node[peer].online == 1:
            protocol.enqueue(w, peer, r, now, 1)
        else:
            mark_lost(w, peer, r)
        return peer
    if kind == DUEL_TIMEOUT:
        if protocol.duel_timeout(w, n, r):
            _settle_duel(w, r)
        return peer
    return _deliver_to_origin(w, kind, r, peer, now)


@jit
def _deliver_to_origin(world: SimTables, kind: int, index: int, peer: int, now: float) -> int:
    """Handle a message about a request at its origin, and return the origin."""
    origin = world.request[index].origin
    if kind == GIVE_UP or (kind == QUOTES and world.node[origin].online == 0):
        fail_request(world, index)
        limits.record_end(world, origin, True, now)
        if world.setting[0].front_door == 1:
            front_door.record_end(world, world.request[index], now)
    elif kind == ASK_QUOTES:
        _collect_quotes(world, index, now)
    elif kind == QUOTES:
        protocol.quotes_received(world, origin, index, now)
    elif kind == RESULT:
        _deliver_result(world, origin, index, peer, now)
    elif kind == ACCEPTED:
        protocol.offer_accepted(world, origin, index, now)
    elif kind in (DECLINED, OFFER_TIMEOUT):
        _deliver_refusal(world, origin, index, peer, now, 1 if kind == OFFER_TIMEOUT else 0)
    else:
        raise AssertionError("transport.py: deliver needs a branch for each kind of message of market/protocol.py")
    return origin


@jit
def _collect_quotes(world: quotes.Tables, index: int, now: float) -> None:
    """Read the bidders' quotes now, and let the origin wait for the slowest round trip, or until the timeout."""
    request, timeout_s = world.request[index], world.terms[0].quote_timeout_s
    wait_s = 0.0
    for slot in range(request.bidders):
        peer = request.bidder[slot]
        trip_s = delay_s(world, request.origin, peer) + delay_s(world, peer, request.origin)
        if world.node[peer].online == 1 and trip_s <= timeout_s:
            request.quote[slot], request.ask[slot], request.undiscounted[slot] = quotes.bid(world, peer, request, now)
            world.reputation[protocol.peer_row(world, request.origin, peer)].uses_formula = 1 - world.quoter[peer].is_learned
            wait_s = max(wait_s, trip_s)
        else:
            wait_s = timeout_s
    send(world, world.node[request.origin].network, now + wait_s, QUOTES, index, request.origin)


@jit
def _deliver_refusal(w, g, r, peer, now, silent):
    """Tell origin g that a peer has declined request r, or was silent (1); the requests of a crashed origin end here."""
    if w.node[g].online == 1:
        protocol.offer_refused(w, g, r, peer, now, silent)
    elif w.request[r].kind == USER:
        fail_request(w, r)
    else:
        free_request(w, w.node[g].network, r)


@jit
def _agree_on_price(world: SimTables, host: int, request: SimRequest, now: float) -> int:
    """Return what the origin has to escrow. Under a payment rule, that covers the longest answer; also note what is due."""
    terms = world.terms[0]
    if terms.payment_rule == 0:
        return int(provider.price(terms, request.prompt_tokens, request.forecast_tokens, request.tier))
    if request.bidders == 0:
        request.agreed = quotes.ask_for(world, host, request, quotes.features_of(world, host, request, now))[0]
        request.surplus = 0.0
    rates = quotes.rates_for(world, host, request, request.agreed, request.surplus)
    cached = quotes.cached_at(world, host, request)
    request.bill_micro = payment.bill_micro(terms, rates, request.prompt_tokens, cached, request.output_tokens)
    longest_micro = payment.bill_micro(terms, rates, request.prompt_tokens, 0, request.max_tokens)
    request.standby_micro = standby.charge_micro(world, host, request, world.account[request.origin].credit_micro - longest_micro)
    return longest_micro + request.standby_micro


@jit
def _deliver_offer(w: SimTables, n: int, r: int, g: int, now: float) -> None:
    """Deliver the offer of request r to provider g, which escrows the price and accepts, or declines."""
    request = w.request[r]
    origin = request.origin
    back_s = delay_s(w, g, origin)
    if w.node[g].online == 0:
        send(w, n, max(now, now - back_s + w.terms[0].offer_timeout_s), OFFER_TIMEOUT, r, g)
        return
    if protocol.consider_offer(w, g, r, now):
        cost = _agree_on_price(w, g, request, now)
        if ledger.hold(w.account[origin], cost, w.terms[0].escrow):
            request.held_micro = cost
            request.executor = g
            record_holder(w, request, g)
            request.set_back = 0
            remember_host(w, request, g)
            protocol.take_work(w, g, r)
            if w.driver[g].careless == 1:
                _skimp(w, g, request)
            send(w, n, now + back_s, ACCEPTED, r, g)
            protocol.enqueue(w, g, r, now, 1)
            return
        w.node[g].offers_declined += 1
    send(w, n, now + back_s, DECLINED, r, g)


@jit
def _skimp(w, g, request):
    """Let provider g spare itself most of a peer's request: its answer is short, and seldom right."""
    setting = w.setting[0]
    w.driver[g].careless_answers += 1
    request.spared_tokens = int((1.0 - setting.low_tokens) * (request.output_tokens - 1))
    request.spared_forecast = int((1.0 - setting.low_tokens) * (request.forecast_tokens - 1))
    request.output_tokens -= request.spared_tokens
    request.forecast_tokens -= request.spared_forecast
    request.careless = CARELESS if next_uniform(w, g, MARKET) < setting.low_right else WRONG


@jit
def _pay(world: SimTables, request: SimRequest, executor: int) -> None:
    """Pay for an answer or a vote, and return the rest of its escrow."""
    terms = world.terms[0]
    owed = request.held_micro
    if terms.payment_rule and request.kind != JUDGE:
        owed = min(request.bill_micro, owed)
        ledger.refund(world.account, request.origin, request.held_micro - owed, terms.escrow)
    paid = ledger.capture(world.account, request.origin, executor, owed, terms.escrow)
    world.node[request.origin].spend_micro += paid
    world.node[executor].income_micro += paid
    books.book(world, request.origin, executor, paid)
    if request.kind == USER:
        record_sale(world, request, executor, paid)
        make_or_buy.record_sale(world.node[executor], terms, paid)
        limits.record_answer(world, request, paid)


@jit
def _deliver_result(w: SimTables, g: int, r: int, executor: int, now: float) -> None:
    """Deliver a peer's answer or vote to its origin g: pay it if it is in time, and pass it to the user or the duel."""
    request = w.request[r]
    terms = w.terms[0]
    n = w.node[g].network
    is_paid = now <= request.deadline_s or request.kind == JUDGE
    if request.kind == USER and (is_paid or request.answered == 0):  # the other executor of a duel may have answered
        record_seller(w, request, executor)
    if request.kind == USER and request.standby_micro > 0:
        standby.settle(w, request, executor, is_paid)
    if is_paid:
        _pay(w, request, executor)
    else:
        fee = ledger.refund_late(w.account, g, executor, request.held_micro, terms.late_fee_per_mille, terms.escrow)
        books.book(w, executor, g, fee)
    w.node[g].delegated_out -= 1
    in_duel = protocol.is_open(w, request.duel, request.generation)
    first_token_s = now - request.finish_s + request.first_token_s
    if request.kind == JUDGE:
        if in_duel and protocol.vote_received(w, r, _vote(w, request)):
            _settle_duel(w, request.duel)
    elif w.node[g].online == 0 and request.kind == USER:
        fail_request(w, r)
        return
    else:
        user = r
        if request.kind == DUPLICATE:
            user = w.duel[request.duel].request if in_duel and w.node[g].online == 1 else NONE
        if user != NONE:
            if request.kind == DUPLICATE and w.request[user].answered == 0:
                record_seller(w, w.request[user], executor)
            complete_request(w, user, executor, now, first_token_s, request.careless != WRONG)
            limits.record_end(w, g, w.request[user].missed == 1, now)
        if in_duel:
            _note_effort(w.duel[request.duel], request)
        protocol.answer_received(w, g, r, now)
    free_request(w, n, r)


@jit
def _note_effort(duel, request):
    """Note for the judges of a duel whether an answer was given with little effort."""
    careless = 0 if request.careless == HONEST else 1
    if request.kind == DUPLICATE:
        duel.careless_b = careless
    else:
        duel.careless_a = careless


@jit
def _vote(w, request):
    """Sample a judge's vote from the quality of both executors and the judge's coalition."""
    duel = w.duel[request.duel]
    judge = request.executor
    quality_a = w.profile[duel.executor_a].quality - w.setting[0].low_quality * duel.careless_a
    quality_b = w.profile[duel.executor_b].quality - w.setting[0].low_quality * duel.careless_b
    honest = duels.sample_vote(quality_a, quality_b, w.terms[0].judge_temperature, next_uniform(w, judge, MARKET))
    first = w.node[judge].first
    mine = w.spec[judge - first].coalition
    return duels.apply_collusion(honest, mine, w.spec[duel.executor_a - first].coalition, w.spec[duel.executor_b - first].coalition)


@jit
def _settle_duel(w, k):
    """Settle a duel with the votes received so far."""
    terms = w.terms[0]
    duel = w.duel[k]
    if duel.judges == 0:
        return
    books.before_duel(w, duel)
    result = duels.settle_duel(duel, w.account, terms.slash_per_mille, terms.min_stake_micro, terms.minority_slash_per_mille)
    books.after_duel(w, duel)
    if result != duels.NONE:
        winner = duel.executor_a if result == duels.FOR_A else duel.executor_b
        loser = duel.executor_b if result == duels.FOR_A else duel.executor_a
        w.node[winner].duels_won += 1
        w.node[loser].duels_lost += 1


@jit
def run_engine(w, g, now):
    """Collect the requests that the engine of provider g finished by `now`, deliver their answers, and admit new requests."""
    engine_model.advance(w.engine[g], w.profile[g], w.request, now)
    r = engine_model.pop_finished(w.engine[g], w.request, now)
    while r != NONE:
        _hand_out(w, g, r)
        r = engine_model.pop_finished(w.engine[g], w.request, now)
    protocol.admit_to_engine(w, g, now)


@jit
def _hand_out(w: SimTables, g: int, r: int) -> None:
    request = w.request[r]
    w.node[g].tier_running[request.tier] -= 1
    done_s = request.finish_s + w.profile[g].http_overhead_s
    limits.learn_speed(w, g)
    if w.node[g].admission and request.origin == g:
        pacing.record_answer(w.node[g], w.engine[g], w.profile[g], request, request.output_tokens, done_s)
    if request.origin == g and request.kind == USER:
        complete_request(w, r, g, done_s, request.first_token_s + w.profile[g].http_overhead_s)
        if request.buyer == 1 and request.missed == 0:
            buyers.pay(w, request)
        limits.record_end(w, g, request.missed == 1, request.finish_s)
        limits.record_answer(w, request, NONE)
        if w.setting[0].front_door == 1:
            w.node[g].experience += 1.0
            front_door.record_end(w, request, request.finish_s)
        free_request(w, w.node[g].network, r)
        return
    w.node[g].delegated_in -= 1
    request.state = RETURNING
    send(w, w.node[g].network, done_s + delay_s(w, g, request.origin), RESULT, r, g)
