"""Providers that join, crash and leave: gossip rounds, and recovery of requests that a crash lost."""

from wwwserve.envs.demand.workload import next_arrival_s
from wwwserve.envs.sim import standby
from wwwserve.envs.sim.central import schedule
from wwwserve.envs.sim.fleets import spec_of
from wwwserve.envs.sim.requests import as_asked, fail_request, record_holder
from wwwserve.envs.sim.state import MARKET_DISPATCH
from wwwserve.market import engine_model, ledger, linked_list, membership, protocol
from wwwserve.market.action import TIERS
from wwwserve.market.jit import jit
from wwwserve.market.provider import SERVING
from wwwserve.market.queues import CHURN, GOSSIP, LOST, NEVER, NONE, USER, empty_queue, free_request, next_uniform
from wwwserve.market.rng import exponential


@jit
def _exchange(w, g, peer, now):
    """Exchange all membership rows between two providers; both keep the newer row of each peer."""
    providers = w.setting[0].providers
    for subject in range(w.net[w.node[g].network].present):
        row = w.row[g * providers + subject]
        other = w.row[peer * providers + subject]
        newer = row if row.version > other.version else other
        older = other if row.version > other.version else row
        membership.merge(older, newer, now)


@jit
def gossip_round(w, g, now):
    """Run a gossip round of provider g, and reclaim requests whose executor it now believes gone."""
    partner = protocol.begin_gossip(w, g, now)
    if partner != NONE:
        if w.node[partner].online == 1:
            _exchange(w, g, partner, now)
        else:
            membership.suspect(w.row[protocol.peer_row(w, g, partner)], now)
    protocol.end_gossip(w, g, now)
    standby.accrue(w, g)
    w.driver[g].gossip_next_s = now + w.terms[0].gossip_s
    reclaim_lost(w, g, now)


@jit
def mark_lost(w, executor, r):
    """Mark request r as lost in a crash: an own request fails, and other origins detect the loss by gossip.

    The lost requests of an origin form a linked list, the oldest first.
    """
    request = w.request[r]
    g = request.origin
    if g == executor and request.kind == USER:
        fail_request(w, r)
        return
    request.state = LOST
    w.node[executor].delegated_in -= 1
    previous = NONE
    following = w.driver[g].lost_head
    while following != NONE and w.request[following].arrival_s <= request.arrival_s:
        previous = following
        following = w.request[following].next
    w.driver[g].lost_head = linked_list.insert(w.request, w.driver[g].lost_head, previous, r)


@jit
def reclaim_lost(w, g, now):
    """Reclaim the lost requests of provider g whose executor it believes gone.

    An offline provider gets no gossip and reclaims a request at its deadline.
    """
    previous = NONE
    r = w.driver[g].lost_head
    while r != NONE:
        request = w.request[r]
        following = request.next
        given_up = protocol.is_lost(w, g, r) if w.node[g].online == 1 else request.deadline_s <= now
        if given_up:
            w.driver[g].lost_head = linked_list.remove(w.request, w.driver[g].lost_head, previous, r)
            _reclaim(w, g, r, now)
        else:
            previous = r
        r = following


@jit
def _reclaim(w, g, r, now):
    """Refund the escrow of lost request r to provider g; a user's request is routed again, or fails if g is offline."""
    request = w.request[r]
    ledger.refund(w.account, g, request.held_micro, w.terms[0].escrow)
    request.held_micro = request.standby_micro = 0
    w.node[g].delegated_out -= 1
    as_asked(request)
    if request.kind != USER or request.answered == 1:
        free_request(w, w.node[g].network, r)
    elif w.node[g].online == 0:
        fail_request(w, r)
    else:
        record_holder(w, request, g)
        protocol.cancel_duel(w, r)
        protocol.judge_quote(w, g, request, True, now)
        if w.setting[0].dispatch == MARKET_DISPATCH:
            protocol.route_request(w, g, r, now)
        else:
            schedule(w, g, r, now)


@jit
def _lose_list(w, g, r):
    """Lose every request of a linked list."""
    while r != NONE:
        following = w.request[r].next
        mark_lost(w, g, r)
        r = following


@jit
def _crash(w, g, now):
    """Crash provider g: it loses all requests that it holds, and sends no message."""
    node = w.node[g]
    engine = w.engine[g]
    node.online, node.down = 0, 1
    _lose_list(w, g, node.queue_head)
    _lose_list(w, g, engine.waiting_head if engine.waiting > 0 else NONE)
    _lose_list(w, g, engine.finished_head)
    for position in range(engine.running):
        mark_lost(w, g, engine.heap[position])
    if engine.prefilling != NONE:
        mark_lost(w, g, engine.prefilling)
    empty_queue(node)
    for tier in range(TIERS):
        node.tier_running[tier] = 0
    empty_engine(w, g, now)
    _end_duels(w, g)
    w.driver[g].gossip_next_s = NEVER
    w.driver[g].arrival_next_s = NEVER


@jit
def _end_duels(w, g):
    """End the duels of provider g without a result: nobody is left to draw judges or to report their votes."""
    slots = w.setting[0].duels
    n = w.node[g].network
    if w.net[n].duels > 0:
        for k in range(n * slots, (n + 1) * slots):
            if w.duel[k].origin == g:
                w.duel[k].open = 0


@jit
def empty_engine(w, g, now):
    """Empty the engine of a provider that starts or has crashed; the caller accounts for the requests in it.

    A provider without an engine is modelled as one whose KV cache is always full.
    """
    engine_model.reset_engine(w.engine[g], now)
    if w.profile[g].max_num_seqs == 0:
        w.engine[g].blocks_used = w.profile[g].kv_blocks
    w.node[g].engine_next_s = NEVER


@jit
def _contact(w, g):
    """Choose the bootstrap peer of a joining provider among those online, or NONE."""
    first = w.node[g].first
    providers = w.setting[0].providers
    start = int(next_uniform(w, g, GOSSIP) * providers)
    for k in range(providers):
        peer = first + (start + k) % providers
        if peer != g and w.node[peer].online == 1:
            return peer
    return NONE


@jit
def _join(w, g, now):
    """Bring provider g online in a new incarnation; it gets the membership table from its bootstrap peer."""
    w.node[g].online, w.node[g].down = 1, int(w.profile[g].max_num_seqs == 0)
    w.node[g].power, w.node[g].withdrawn, w.node[g].ready_s = SERVING, 0, 0.0
    w.node[g].standing = membership.SPARE if w.node[g].target > 0.0 else membership.UNRANKED
    protocol.write_heartbeat(w, g, now, membership.INCARNATION)
    peer = _contact(w, g)
    if peer != NONE:
        _exchange(w, g, peer, now)
    w.driver[g].arrival_next_s = next_arrival_s(w, g, now)
    w.driver[g].gossip_next_s = now + w.terms[0].gossip_s * next_uniform(w, g, GOSSIP)


@jit
def next_churn_s(w, g, now):
    """Time at which provider g next joins or crashes (s), or NEVER."""
    spec = spec_of(w, g)
    if w.node[g].online == 0:
        if now >= spec.leave_s:
            return NEVER
        back = now + spec.mttr_s * exponential(next_uniform(w, g, CHURN))
        return back if back < spec.leave_s else NEVER
    when = spec.leave_s if spec.leave_s > now else NEVER
    if spec.mtbf_s < NEVER:
        when = min(when, now + spec.mtbf_s * exponential(next_uniform(w, g, CHURN)))
    return when


@jit
def join_or_crash(w, g, now):
    """Let provider g join if it is offline, and crash or leave if it is online."""
    if w.node[g].online == 1:
        _crash(w, g, now)
    else:
        _join(w, g, now)
    w.driver[g].churn_next_s = next_churn_s(w, g, now)
