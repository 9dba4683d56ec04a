"""Event handlers of a provider. The simulator and live nodes call the same handlers.

A world `w` holds tables of records (tables.py, queues.py). The simulator keeps many providers in it and delivers their
messages after a network delay. A live node is provider 0 of its own world, which also holds its view of the peers, and turns its
messages into HTTP. A handler for provider g changes the records of g, and of the requests that it holds, and nothing else:

    event                                   handler
    an own user's request                   `receive_request`, `route_request`
    quotes of peers                         `quotes_received`
    a peer's offer, and its content         `consider_offer`, `take_work`, `enqueue`
    answers to own offers                   `offer_accepted`, `offer_refused`
    an answer, a failure, a vote            `answer_received`, `cancel_duel`, `vote_received`
    time passes                             `before_tick`, `review_queue`, `begin_gossip`, `end_gossip`, `duel_timeout`
    a decision                              `observe`, `apply_action`
"""

from collections.abc import MutableSequence

from wwwserve.market import (
    admission,
    capacity,
    deadlines,
    engine_model,
    ledger,
    membership,
    pacing,
    payment,
    power,
    pricing,
    provider,
    quotes,
    selection,
    standby,
)
from wwwserve.market.action import (
    COMMIT,
    NO_LIMIT,
    PRICE,
    apply_levels,
    apply_paper_rules,
    level_count,
    mask_index,
    middle_price,
    write_mask,
)
from wwwserve.market.autoscaler import make_or_buy
from wwwserve.market.autoscaler.decide import lacks_sellers
from wwwserve.market.duel_protocol import begin_duel, count_answer
from wwwserve.market.gossip import begin_draws, draw_peer, peer_row, survey_capacity
from wwwserve.market.jit import jit
from wwwserve.market.observation import OBSERVATION_SIZE, write_capacity, write_observation, write_prices
from wwwserve.market.queues import (
    ASK_QUOTES,
    DUPLICATE,
    MARKET,
    NEVER,
    NONE,
    OFFER,
    OFFERED,
    RUNNING,
    START,
    USER,
    WAKE,
    Request,
    delay_s,
    drop_queue,
    free_request,
    next_uniform,
    push_front,
    push_queue,
    send,
)

# isort: split
# the remaining handlers and kinds of messages, which callers find here too
from wwwserve.market.duel_protocol import cancel_duel, duel_timeout, is_open, vote_received  # noqa: F401
from wwwserve.market.gossip import aggregate_peers, begin_gossip, end_gossip, is_lost, write_heartbeat  # noqa: F401
from wwwserve.market.queues import ACCEPTED, DECLINED, DISPATCH, DUEL_TIMEOUT, GIVE_UP, OFFER_TIMEOUT, QUOTES, RESULT, SPARE  # noqa: F401

STANDSTILL_S = 1e9
"""Iteration time of a missing engine, so large that no forecast expects a request to finish."""
TIMER_RESOLUTION_S = 0.01
REVIEWED = 32
"""Most waiting requests that one review considers, from the head of the queue."""


# -- the engine and the queue in front of it


@jit
def remove_engine(profile):
    """Model a provider without an engine: it never starts a request, and its forecasts never end."""
    profile.weight_read_s = STANDSTILL_S
    profile.max_num_seqs = 0


@jit
def _start(w: quotes.Tables, g: int, r: int, now: float) -> None:
    node, engine, profile, request = w.node[g], w.engine[g], w.profile[g], w.request[r]
    request.state = RUNNING
    node.tier_running[request.tier] += 1
    if node.admission:
        admission.record_start(w, g, request, now)
    if engine.observed == 1:
        engine_model.expect_start(engine, profile, request)
        send(w, node.network, now, START, r, g)
    else:
        engine_model.enqueue(engine, w.request, r, now)


@jit
def _start_waiting(w: quotes.Tables, g: int, now: float) -> float:
    """Start waiting requests; returns when admission control lets the next one in, or NEVER if that takes an event."""
    node, engine, profile = w.node[g], w.engine[g], w.profile[g]
    while node.queue_head != NONE:
        r, previous = admission.choose(w, g, now) if node.admission else (node.queue_head, NONE)
        if admission.is_hopeless(w, g, w.request[r], now):
            drop_queue(w, g, r, previous)
            admission.give_up(w, g, r, now)
            continue
        if not provider.can_admit(node, engine, profile, w.terms[0].max_engine_queue, w.request[r].placed):
            break
        if node.admission:
            pacing.update(node, engine, profile, now)
            wait_s = admission.delay_s(w, g, w.request[r], now)
            if wait_s > TIMER_RESOLUTION_S:
                return now + wait_s
        drop_queue(w, g, r, previous)
        _start(w, g, r, now)
    return NEVER


@jit
def admit_to_engine(w: quotes.Tables, g: int, now: float) -> None:
    """Submit requests to the engine of provider g that would start almost at once, and schedule the next check."""
    node, engine, profile = w.node[g], w.engine[g], w.profile[g]
    engine_model.advance(engine, profile, w.request, now)
    if node.admission:
        admission.review(w, g, now)
    next_s = _start_waiting(w, g, now)
    if engine.observed == 0:
        node.engine_next_s = min(engine_model.schedule_next(engine, profile, w.request, now), next_s)
    elif next_s < NEVER and not now + TIMER_RESOLUTION_S < node.engine_next_s < next_s + TIMER_RESOLUTION_S:  # no timer is set
        node.engine_next_s = next_s
        send(w, node.network, now, WAKE, NONE, g, next_s - now)


@jit
def _lacks_model(node: provider.Provider) -> bool:
    """Whether a provider's users name a model that only peers serve."""
    return not membership.serves(node.model, node.named_model)


@jit
def enqueue(w: quotes.Tables, g: int, r: int, now: float, placed: int) -> None:
    """Queue request r at provider g; `placed`: 1 when it has decided to run it locally. One for another model fails."""
    if w.request[r].origin == g and _lacks_model(w.node[g]):
        admission.give_up(w, g, r, now)
        return
    w.request[r].placed = placed
    if w.node[g].admission:
        admission.assess(w, g, w.request[r])
    push_queue(w, g, r)
    admit_to_engine(w, g, now)


# -- own requests


@jit
def _may_offer(w: quotes.Tables, g: int, request: Request) -> bool:
    """Whether provider g can offer a request to others: an own user's, when there are others and credit for the price."""
    if w.setting[0].providers <= 1 or request.kind != USER or w.node[g].online == 0:
        return False
    cost = payment.reserve_micro(w.terms[0], request.prompt_tokens, request.forecast_tokens, request.tier)
    return w.account[g].credit_micro >= cost


@jit
def _decide(w, g, r, forecast_s, now):
    """Decide about own request r of provider g: LOCAL, OFFER or HOLD. Random numbers are drawn only when the result needs them."""
    node = w.node[g]
    request = w.request[r]
    kv_use = engine_model.kv_cache_usage(w.engine[g], w.profile[g])
    u_offload = next_uniform(w, g, MARKET) if node.p_offload < 1.0 else 0.0
    u_queue = next_uniform(w, g, MARKET) if node.p_queue < 1.0 else 0.0
    remaining_s = request.deadline_s - now
    may_offer = _may_offer(w, g, request)
    return provider.choose_route(node, kv_use, forecast_s, remaining_s, request.tier, may_offer, u_offload, u_queue)


@jit
def route_request(w: quotes.Tables, g: int, r: int, now: float) -> None:
    """Run, hold or offer own request r of provider g; the request must not be in a queue."""
    request = w.request[r]
    node = w.node[g]
    if node.p_queue >= 1.0 and node.p_offload >= 1.0 and not _may_offer(w, g, request):
        enqueue(w, g, r, now, 1)  # whatever the forecast
        return
    engine_model.advance(w.engine[g], w.profile[g], w.request, now)
    if _lacks_model(node):
        _start_offers(w, g, r, now)
        return
    if _uses_quotes(w, g):
        if node.forward_above[request.tier] >= NO_LIMIT or (
            not make_or_buy.needs_quotes(node, now) and quotes.is_negligible(w, g, request, now)
        ):
            enqueue(w, g, r, now, 1)
        else:
            _start_offers(w, g, r, now)
        return
    size = request.prompt_tokens, request.forecast_tokens
    forecast_s = provider.local_completion(node, w.engine[g], w.profile[g], size[0], size[1], request.tier)
    decision = _decide(w, g, r, forecast_s, now)
    if decision == provider.OFFER:
        _start_offers(w, g, r, now)
    else:
        enqueue(w, g, r, now, 1 if decision == provider.LOCAL else 0)


@jit
def _may_decide(w, g, request, now):
    """Take provider g's turn to decide about an own request; False while the last decision still takes its time.

    Where decisions take time, a request that was placed stays placed.
    """
    terms = w.terms[0]
    if terms.dispatch_interval_s == 0.0:
        return True
    if request.placed == 1:
        return False
    turn_s = provider.next_dispatch_time(w.node[g].dispatch_next_s, now, terms.dispatch_interval_s, terms.redispatch_interval_s)
    if turn_s < 0.0:
        return False
    w.node[g].dispatch_next_s = turn_s
    return True


@jit
def receive_request(w, g, r, now):
    """Route a new own request r of provider g in its turn; until then it stands in the queue, undecided."""
    w.request[r].placed = 0
    capacity.record_shape(w.node[g], w.request[r])
    if (w.terms[0].dispatch_interval_s == 0.0 or w.node[g].queue_head == NONE) and _may_decide(w, g, w.request[r], now):
        route_request(w, g, r, now)
    else:
        enqueue(w, g, r, now, 0)


@jit
def _start_offers(w: quotes.Tables, g: int, r: int, now: float) -> None:
    """Begin to offer request r to peers, one after the other: in the order of their quotes, or as they are drawn."""
    request = w.request[r]
    request.state = OFFERED
    request.offered_s = now
    request.asked = 0
    request.bidders = 0
    if request.kind == USER:
        request.excluded[0] = g
        request.excluded[1] = request.executor  # a peer that has failed, if any
        request.excluded_count = 2
        if _uses_quotes(w, g):
            _draw_bidders(w, g, request)
            choose_quote_function(w, g, request)
    if request.bidders > 0:
        send(w, w.node[g].network, now, ASK_QUOTES, r, g)
    else:
        _offer_to_next(w, g, r, now)


@jit
def _uses_quotes(world: quotes.Tables, origin: int) -> bool:
    return world.terms[0].quote_peers > 0 and world.node[origin].paper_rules == 0


@jit
def _may_host(world: quotes.Tables, origin: int, peer: int) -> bool:
    """Whether a peer is believed alive and has the stake that a draw requires."""
    row: membership.Member = world.row[peer_row(world, origin, peer)]
    return row.status == membership.ALIVE and world.account[peer].stake_micro >= max(world.terms[0].min_stake_micro, 1)


@jit
def _draw_bidders(world: quotes.Tables, origin: int, request: Request) -> None:
    """Draw the peers to ask for a quote, by stake among those that host the tier. The host of the turn before is always asked."""
    warm = quotes.warm_host(request)
    asks_warm = warm != NONE and warm != origin and warm != request.executor and _may_host(world, origin, warm)
    request.excluded[request.excluded_count] = warm if asks_warm else NONE
    begin_draws(world, origin, request.excluded, request.excluded_count + 1, request.tier)
    for slot in range(world.terms[0].quote_peers):
        peer = warm if asks_warm and slot == 0 else draw_peer(world, origin)
        if peer == NONE:
            return
        request.bidder[slot] = peer
        request.bidder_offers[slot] = world.reputation[peer_row(world, origin, peer)].offers
        request.quote[slot] = quotes.NO_QUOTE
        request.ask[slot] = request.undiscounted[slot] = 0.0
        request.bidders += 1


@jit
def choose_quote_function(world: quotes.Tables, origin: int, request: Request) -> None:
    """Compare learned quotes only if the origin and all bidders have one: they are cautious, and would lose to the formula."""
    request.wants_formula = 1 - world.quoter[origin].is_learned
    for slot in range(request.bidders):
        request.wants_formula |= world.reputation[peer_row(world, origin, request.bidder[slot])].uses_formula


@jit
def quotes_received(world: quotes.Tables, origin: int, index: int, now: float) -> None:
    """Handle the quotes that the caller has written into a request: offer it to the cheapest peer, or keep it.

    A peer that cannot quote comes last, and gets an offer only if it would in a market without quotes.
    """
    request, node = world.request[index], world.node[origin]
    request.own_cost = quotes.own_bid(world, origin, request, now)
    if node.overpays == 1 and request.own_cost < quotes.NO_QUOTE:
        make_or_buy.record_quotes(node, world.terms[0], world.profile[origin], request, now)
    if world.terms[0].payment_rule and quotes.discounts_fair_price_only(node):
        _check_asks(world, origin, request)
    for slot in range(request.bidders):
        if request.quote[slot] == quotes.CANNOT_QUOTE:
            fits = quotes.forecast(world, origin, request, 0)[1] <= node.forward_above[request.tier] * (request.deadline_s - now)
            request.quote[slot] = quotes.NO_QUOTE if fits else 0.9 * min(request.own_cost, NO_LIMIT)
    _offer_to_next(world, origin, index, now)


@jit
def _check_asks(world: quotes.Tables, origin: int, request: Request) -> None:
    uncached = quotes.fair_price(world, origin, request, 0)
    for slot in range(request.bidders):
        is_warm = request.bidder[slot] == quotes.warm_host(request)
        quotes.check_ask(request, slot, quotes.fair_price(world, origin, request, request.shared_tokens) if is_warm else uncached)


@jit
def _take_cheapest(world: quotes.Tables, origin: int, request: Request, now: float) -> int:
    """Use up the lowest quote and return its peer; NONE if the origin itself is cheapest."""
    best, least = NONE, request.own_cost
    runner_up = quotes.NO_QUOTE
    miss_price = max(payment.miss_price(world.terms[0]), 1e-9)
    for slot in range(request.bidders):
        reputation = world.reputation[peer_row(world, origin, request.bidder[slot])]
        price = request.ask[slot] / miss_price
        request.quote[slot] = max(request.quote[slot], price)  # a low quote cannot hide a high ask
        cost = quotes.price_cost(world.node[origin], request, slot, miss_price) + quotes.believed_cost(
            reputation, request.quote[slot] - price, request.bidder_offers[slot], now
        )
        runner_up = min(runner_up, max(cost, least))
        if cost < least:
            best, least = slot, cost
    if best == NONE:
        return NONE
    request.agreed = request.ask[best]
    request.surplus = miss_price * min(runner_up - least, 1.0)
    request.quoted = request.quote[best] - request.agreed / miss_price
    request.quote[best] = quotes.NO_QUOTE
    world.reputation[peer_row(world, origin, request.bidder[best])].offers += 1
    return request.bidder[best]


@jit
def judge_quote(world: quotes.Tables, origin: int, request: Request, missed: bool, now: float) -> None:
    """Record whether the executor of a delegated request kept the promise of its quote."""
    if request.bidders > 0:
        quotes.record_outcome(world.reputation[peer_row(world, origin, request.executor)], request.quoted, missed, now)


@jit
def _offer_to_next(w, g, r, now):
    """Offer request r to the next peer; when none is left, place a user's request locally and drop a duplicate."""
    request = w.request[r]
    if request.asked < w.terms[0].max_offers:
        if request.bidders > 0:
            peer = _take_cheapest(w, g, request, now)
        else:
            begin_draws(w, g, request.excluded, request.excluded_count, request.tier)
            peer = draw_peer(w, g)
        if peer != NONE:
            request.excluded[request.excluded_count] = peer
            request.excluded_count += 1
            request.asked += 1
            send(w, w.node[g].network, now + delay_s(w, g, peer), OFFER, r, peer)
            return
    node = w.node[g]
    if request.kind == DUPLICATE:
        free_request(w, node.network, r)
        return
    provider.record_offer(node, 0)
    u = next_uniform(w, g, MARKET) if node.p_queue < 1.0 else 0.0
    placed = 1 if provider.place_refused(node, u) == provider.LOCAL else 0
    if request.waited == 1:
        request.placed = placed
        push_front(w, g, r)
        admit_to_engine(w, g, now)
    else:
        enqueue(w, g, r, now, placed)


@jit
def offer_refused(w, g, r, peer, now, silent):
    """Handle a peer's refusal of request r, or a timeout (1), at provider g: ask the next peer."""
    if silent == 1:
        membership.suspect(w.row[peer_row(w, g, peer)], now)
    _offer_to_next(w, g, r, now)


@jit
def offer_accepted(w: quotes.Tables, g: int, r: int, now: float) -> None:
    """Handle a peer's acceptance of request r at provider g: record the executor, and start a duel with probability duel_rate."""
    w.node[g].delegated_out += 1
    if w.request[r].kind != USER:
        return
    provider.record_offer(w.node[g], 1)
    rate = w.terms[0].duel_rate
    if rate > 0.0 and w.node[g].online == 1 and next_uniform(w, g, MARKET) < rate:
        copy = begin_duel(w, g, r, now)
        if copy != NONE:
            _start_offers(w, g, copy, now)


@jit
def answer_received(w, g, r, now):
    """Handle a peer's answer to request r at provider g."""
    if w.request[r].kind == USER:
        request = w.request[r]
        provider.record_delegated(w.node[g], now - request.arrival_s, request.deadline_s - request.arrival_s)
        judge_quote(w, g, request, now > request.deadline_s, now)
    count_answer(w, g, r, now)


# -- work of others


@jit
def consider_offer(w: quotes.Tables, g: int, r: int, now: float) -> bool:
    """Handle a peer's offer of request r at provider g; returns whether provider g accepts it."""
    node = w.node[g]
    engine = w.engine[g]
    profile = w.profile[g]
    request = w.request[r]
    node.offers_received += 1
    if _uses_quotes(w, g):
        taken = quotes.quote(w, g, request, now) < quotes.NO_QUOTE
        node.offers_declined += 0 if taken else 1
        return taken
    engine_model.advance(engine, profile, w.request, now)
    alone_s = provider.forecast_alone(profile, request.prompt_tokens, request.forecast_tokens)
    u = next_uniform(w, g, MARKET) if node.p_accept < 1.0 else 0.0
    taken = profile.max_num_seqs > 0 and provider.should_accept(
        node, engine, engine_model.kv_cache_usage(engine, profile), alone_s, request.deadline_s - now, request.tier, u
    )
    taken = taken and quotes.admits_peer(w, g, request, now)
    most = w.terms[0].most_losses
    if taken and most > 0.0 and deadlines.expected_losses(w, g, request, 0.0, now, 0) > most:
        taken = False
    if not taken:
        node.offers_declined += 1
    return taken


@jit
def take_work(w, g, r):
    """Record that provider g accepted request r of a peer; a restart of g loses the request."""
    w.node[g].delegated_in += 1
    if w.request[r].kind == USER:
        capacity.record_shape(w.node[g], w.request[r])
    w.request[r].incarnation = w.row[peer_row(w, g, g)].version // membership.INCARNATION


# -- time and decisions


@jit
def apply_action(w: quotes.Tables, g: int, accept: int, forward: int, commit: int, now: float, price: int = NONE) -> None:
    """Put a decision of provider g in force until the next one, after the autoscaler has decided whether its engine runs."""
    node, terms = w.node[g], w.terms[0]
    if terms.payment_rule:
        level = middle_price(terms.price_count) if price == NONE else price
        pricing.move_markup(node, level, now, terms.level_markup, terms.markup_s)
        if standby.applies(terms, node):
            node.markup = min(node.markup, standby.MAX_MARKUP)
        accept = pricing.effective_accept(node, accept)
        if node.withdrawn == 1:
            forward = max(forward, 1)  # otherwise its next request would start the engine again
    apply_levels(node, accept, forward, commit)
    node.decision_s = now


@jit
def before_tick(w: quotes.Tables, g: int, now: float, span_s: float) -> int:
    """Apply provider g's make-or-buy limit and the paper's rules; returns micro-credits to stake (> 0) or to release (< 0)."""
    node = w.node[g]
    terms = w.terms[0]
    account = w.account[g]
    if node.make_or_buy != make_or_buy.OFF:
        make_or_buy.update(node, span_s)
    if node.paper_rules == 1:
        engine = w.engine[g]
        engine_model.advance(engine, w.profile[g], w.request, now)
        apply_paper_rules(node, terms, engine_model.kv_cache_usage(engine, w.profile[g]), engine.waiting, node.queued)
    target = selection.stake_target(node, ledger.total_balance(account), terms.min_stake_micro, terms.collateral_micro)
    return int(ledger.stake_change(account, target, int(terms.stake_rate_micro * span_s)))


@jit
def review_queue(w, g, now):
    """Reconsider own waiting requests when a review is due: offer those that would be late, and place held ones.

    returns   whether a review was due
    """
    node = w.node[g]
    if node.queue_head == NONE or now < node.review_next_s:
        return False
    node.review_next_s = now + w.terms[0].redispatch_interval_s
    engine_model.advance(w.engine[g], w.profile[g], w.request, now)
    r = _sort_queue(w, g, now)
    while r != NONE:
        following = w.request[r].next
        _start_offers(w, g, r, now)
        r = following
    return True


@jit
def _sort_queue(w, g, now):
    """Mark the queued requests of provider g that run locally, and remove those to offer; returns a linked list of the latter.

    Offers begin after the walk, because a refusal changes the queue at once.
    """
    ahead = 0
    ahead_prompt = 0
    ahead_output = 0
    previous = NONE
    leaving = NONE
    r = w.node[g].queue_head
    for _look in range(REVIEWED):
        if r == NONE:
            break
        request = w.request[r]
        following = request.next
        decision = provider.HOLD
        mine = request.origin == g and request.kind == USER and now - request.offered_s >= w.terms[0].redispatch_interval_s
        if mine and _uses_quotes(w, g):
            decision = provider.OFFER if _is_worth_asking_again(w, g, request, now) else provider.LOCAL
        elif mine and _may_decide(w, g, request, now):
            decision = _decide(w, g, r, _forecast_behind(w, g, r, ahead, ahead_prompt, ahead_output), now)
        if decision == provider.OFFER:
            drop_queue(w, g, r, previous)
            request.next = leaving
            leaving = r
        else:
            if decision == provider.LOCAL:
                request.placed = 1
            ahead += 1
            ahead_prompt += request.prompt_tokens
            ahead_output += request.forecast_tokens
            previous = r
        r = following
    return leaving


@jit
def _is_worth_asking_again(world: quotes.Tables, origin: int, request: Request, now: float) -> bool:
    """Whether to ask for new quotes for a waiting request: each time that its age has doubled."""
    is_due = now - request.offered_s >= request.offered_s - request.arrival_s
    return is_due and world.node[origin].forward_above[request.tier] < NO_LIMIT and _may_offer(world, origin, request)


@jit
def _forecast_behind(w, g, r, ahead, ahead_prompt, ahead_output):
    """Forecast (s) of a waiting request's completion, given what stands before it in queue and engine."""
    engine = w.engine[g]
    return engine_model.estimate_completion_s(
        w.profile[g],
        engine.running,
        engine.kv_tokens,
        engine.remaining_tokens,
        engine.waiting + ahead,
        engine.waiting_prompt + ahead_prompt,
        engine.waiting_output + ahead_output,
        w.request[r].prompt_tokens,
        w.request[r].forecast_tokens,
    )


@jit
def observe(w: quotes.Tables, g: int, now: float, observation: MutableSequence[float], mask: MutableSequence[int]) -> None:
    """Write the observation and the action mask of provider g, in the version that has their lengths."""
    node = w.node[g]
    account = w.account[g]
    engine_model.advance(w.engine[g], w.profile[g], w.request, now)
    oldest_s = now - w.request[node.queue_head].arrival_s if node.queue_head != NONE else 0.0
    cost = provider.price(w.terms[0], int(node.mean_prompt), int(node.mean_forecast), 1)
    write_observation(observation, node, w.engine[g], w.profile[g], account, cost, oldest_s, now - node.decision_s)
    reserve = payment.reserve_micro(w.terms[0], int(node.mean_prompt), int(node.mean_forecast), 1)
    write_mask(mask, 0, node.online, account.credit_micro, reserve)
    if len(observation) > OBSERVATION_SIZE:
        if w.terms[0].observation_version == 2:  # a node whose policy is newer than the terms of its network
            survey_capacity(w, g, now)
        write_capacity(observation, node, now)
        mask[mask_index(COMMIT, power.RELEASE)] = node.releasable if node.online == 1 else 1
    prices = level_count(PRICE, len(mask))
    if prices > 0:
        write_prices(observation, node, account.credit_micro, w.terms[0].miss_price_micro)
        node.lacks_sellers = int(lacks_sellers(node, can_pay=account.credit_micro >= reserve))
        for level in range(prices):
            mask[mask_index(PRICE, level)] = node.online
        mask[mask_index(PRICE, middle_price(prices))] = 1
