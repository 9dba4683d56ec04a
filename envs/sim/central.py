"""Central schedulers, which read the true state of all providers: greedy heuristics to compare with, not upper bounds."""

from wwwserve.envs.demand.sessions import remember_host
from wwwserve.envs.sim.balancers import balance, in_flight, is_candidate
from wwwserve.envs.sim.requests import record_holder
from wwwserve.envs.sim.state import CENTRAL, OMNISCIENT, PAPER_CENTRAL, SimTables
from wwwserve.market import admission, deadlines, engine_model, protocol, provider
from wwwserve.market.action import TIERS
from wwwserve.market.jit import jit
from wwwserve.market.queues import REMOTE, delay_s, send

URGENT_WEIGHT = 0.85
"""Weight of urgent tokens against others when providers are divided between urgent and patient requests."""
PATIENT_SHARE = 0.8
"""A patient request fits when its forecast is within this share of the time left; the rest is a margin for forecast errors."""
SPILL = 0.5
"""Deadlines that a patient request costs on a provider for urgent ones, where all demand is urgent."""
CROWDING = 0.05
"""Deadlines that a full engine costs those who come later."""


@jit
def _least_utilised(w: SimTables, g: int, now: float) -> int:
    """Keep a request local below the target KV use, else choose the provider with the least KV use, then the smallest batch.

    source   simu_centralized.py of the released code: fresh metrics before every request, no queue at the centre
    """
    first = w.node[g].first
    best = g
    best_use = 2.0
    best_load = 0
    for q in range(first, first + w.setting[0].providers):
        if not is_candidate(w, g, q):
            continue
        engine = w.engine[q]
        engine_model.advance(engine, w.profile[q], w.request, now)
        use = engine_model.kv_cache_usage(engine, w.profile[q])
        load = engine.running + engine.waiting + w.node[q].queued
        if q == g and use < w.terms[0].central_usage_target:
            return g
        if use < best_use or (use == best_use and load < best_load):
            best = q
            best_use = use
            best_load = load
    return best


@jit
def _urgent_share(node):
    """Share of urgent requests in the demand of the market."""
    demand = provider.up_to(node.market_demand, TIERS - 1)
    return node.market_demand[0] / demand if demand > 0.0 else 0.5


@jit
def _is_for_urgent(node):
    """Whether this provider should serve urgent requests: the share of faster peers is below the share of urgent demand."""
    urgent = _urgent_share(node)
    needed = URGENT_WEIGHT * urgent / (URGENT_WEIGHT * urgent + 1.0 - urgent)
    return node.faster * node.peers_alive + 0.5 < (node.peers_alive + 1.0) * needed


@jit
def _by_tier(w: SimTables, g: int, r: int, now: float) -> int:
    """Send urgent requests to the smallest batch for its pace, and patient ones to the earliest completion.

    Each kind has its own providers. If none of them can meet the deadline, any provider that can is chosen, else the fastest.
    """
    first = w.node[g].first
    request = w.request[r]
    remaining_s = request.deadline_s - now
    best = g
    best_score = float("inf")
    for q in range(first, first + w.setting[0].providers):
        node = w.node[q]
        if not is_candidate(w, g, q):
            continue
        engine = w.engine[q]
        engine_model.advance(engine, w.profile[q], w.request, now)
        size = request.prompt_tokens, request.forecast_tokens
        done_s = 2.0 * delay_s(w, g, q) + provider.local_completion(node, engine, w.profile[q], size[0], size[1], request.tier)
        if done_s > (1.0 if request.tier == 0 else PATIENT_SHARE) * remaining_s:
            score = 1e6 + done_s
        elif request.tier == 0:
            at_pace = max(provider.places_at_pace(node, w.profile[q], 0) * node.places, 1.0)
            score = (engine.running + engine.waiting + node.queued + 1.0) / at_pace
        else:
            score = done_s / remaining_s
        if _is_for_urgent(node) != (request.tier == 0):
            score += 1e3
        if score < best_score:
            best = q
            best_score = score
    return best


@jit
def _cost(w, g, r, q, now):
    """Deadlines that request r of provider g is expected to cost if provider q executes it, later ones included."""
    node = w.node[q]
    engine = w.engine[q]
    request = w.request[r]
    way_s = 2.0 * delay_s(w, g, q)
    losses = deadlines.expected_losses(w, q, request, way_s, now, 1)
    if request.tier == 0:
        held = engine.running + engine.waiting + node.queued
        return losses + CROWDING * (held + 1.0) / max(provider.places_at_pace(node, w.profile[q], 0) * node.places, 1.0)
    size = request.prompt_tokens, request.output_tokens
    done_s = way_s + provider.local_completion(node, engine, w.profile[q], size[0], size[1], request.tier)
    crowding = CROWDING * done_s / max(request.deadline_s - now, 0.1)
    return losses + crowding + (SPILL * _urgent_share(node) if _is_for_urgent(node) else 0.0)


@jit
def _least_losses(w: SimTables, g: int, r: int, now: float) -> int:
    """The provider where request r is expected to cost the fewest deadlines.

    Where that is more than the one that it can meet, it stays with its origin, which gives it up if it waits for too long.
    """
    first = w.node[g].first
    best = g
    fewest = 1.0
    for q in range(first, first + w.setting[0].providers):
        if is_candidate(w, g, q):
            engine_model.advance(w.engine[q], w.profile[q], w.request, now)
            losses = _cost(w, g, r, q, now)
            if losses < fewest:
                best = q
                fewest = losses
    return best


@jit
def schedule(w: SimTables, g: int, r: int, now: float) -> None:
    """Place request r of provider g by the configured central scheduler."""
    dispatch = w.setting[0].dispatch
    if dispatch == PAPER_CENTRAL:
        q = _least_utilised(w, g, now)
    elif dispatch == OMNISCIENT:
        q = _least_losses(w, g, r, now)
    elif dispatch == CENTRAL:
        q = _by_tier(w, g, r, now)
    else:
        q = balance(w, g, w.request[r])
        if 0 < w.setting[0].max_in_flight <= in_flight(w, q):
            admission.give_up(w, g, r, now)
            return
    remember_host(w, w.request[r], q)
    if q == g:
        protocol.enqueue(w, g, r, now, 1)
        return
    w.request[r].state = REMOTE
    w.request[r].executor = q
    record_holder(w, w.request[r], q)
    w.node[g].delegated_out += 1
    w.driver[q].inbound += 1
    send(w, w.node[g].network, now + delay_s(w, g, q), protocol.DISPATCH, r, q)
