"""The handlers of a duel's origin: a second copy is executed, and judges read both answers. duel.py settles their votes."""

from wwwserve.market import ledger
from wwwserve.market.duel import ABSTAIN, PENDING
from wwwserve.market.gossip import begin_draws, draw_peer
from wwwserve.market.jit import jit
from wwwserve.market.queues import DISPATCH, DUEL_TIMEOUT, DUPLICATE, JUDGE, NONE, REMOTE, SPARE, alloc_request, delay_s, send
from wwwserve.market.quotes import Tables


@jit
def begin_duel(world: Tables, origin: int, index: int, now: float) -> int:
    """Open a duel over a request that a peer has just taken; returns the copy to offer, or NONE without a free slot."""
    network = world.node[origin].network
    duel_index = _free_duel(world, network)
    if duel_index == NONE:
        return NONE
    copy: int = alloc_request(world, network, SPARE)
    if copy == NONE:
        return NONE
    request = world.request[index]
    duplicate = world.request[copy]
    duplicate.kind = DUPLICATE
    duplicate.origin = origin
    duplicate.prompt_tokens = request.prompt_tokens
    duplicate.output_tokens = request.output_tokens + request.spared_tokens
    duplicate.forecast_tokens = request.forecast_tokens + request.spared_forecast
    duplicate.max_tokens = request.max_tokens
    duplicate.arrival_s = request.arrival_s
    duplicate.deadline_s = request.deadline_s
    duplicate.tier = request.tier
    duplicate.excluded[0] = origin
    duplicate.excluded[1] = request.executor
    duplicate.excluded_count = 2
    _open_duel(world, duel_index, index, copy, now)
    world.net[network].duels += 1
    send(world, network, now + world.terms[0].duel_timeout_s, DUEL_TIMEOUT, duel_index, origin)
    return copy


@jit
def _free_duel(world: Tables, network: int) -> int:
    slots = world.setting[0].duels
    if world.net[network].duels < slots:
        for duel_index in range(network * slots, (network + 1) * slots):
            if world.duel[duel_index].origin == NONE:
                return duel_index
    return NONE


@jit
def _open_duel(world: Tables, duel_index: int, index: int, copy: int, now: float) -> None:
    """Link two requests to a duel slot; the link is valid while their generation equals the slot's."""
    duel = world.duel[duel_index]
    request = world.request[index]
    duel.generation += 1
    duel.origin = request.origin
    duel.open = 1
    duel.request = index
    duel.executor_a = request.executor
    duel.executor_b = NONE
    duel.answers = 0
    duel.judges = 0
    duel.pending = 0
    duel.fee_micro = 0
    duel.opened_s = now
    duel.prompt_tokens = request.prompt_tokens + 2 * request.output_tokens
    request.duel = duel_index
    request.generation = duel.generation
    world.request[copy].duel = duel_index
    world.request[copy].generation = duel.generation


@jit
def is_open(w: Tables, k: int, generation: int) -> bool:
    """Whether the duel that a request belongs to still waits for answers or votes."""
    return k != NONE and w.duel[k].generation == generation and w.duel[k].open == 1


@jit
def count_answer(world: Tables, origin: int, index: int, now: float) -> None:
    """Count an answer of a duel at its origin; draw judges after the second answer."""
    request = world.request[index]
    duel_index = request.duel
    if not is_open(world, duel_index, request.generation):
        return
    duel = world.duel[duel_index]
    if request.kind == DUPLICATE:
        duel.executor_b = request.executor
    duel.answers += 1
    if duel.answers == 2:
        _draw_judges(world, origin, duel_index, now)


@jit
def _draw_judges(world: Tables, origin: int, duel_index: int, now: float) -> None:
    """Draw judges by stake, without the origin and (unless the terms allow it) the executors, and send them both answers."""
    terms = world.terms[0]
    duel = world.duel[duel_index]
    begin_draws(world, origin, (origin, duel.executor_a, duel.executor_b), 1 if terms.duellists_judge == 1 else 3, -1)
    for slot in range(terms.judges):
        peer = draw_peer(world, origin)
        if peer == NONE or not ledger.hold(world.account[origin], terms.judge_fee_micro, terms.escrow):
            break
        duel.judge[slot] = peer
        duel.vote[slot] = PENDING
        duel.judges += 1
    duel.fee_micro = terms.judge_fee_micro
    if duel.judges < terms.min_judges:
        for _slot in range(duel.judges):
            ledger.refund(world.account, origin, duel.fee_micro, terms.escrow)
        duel.judges = 0
        duel.open = 0
    for slot in range(duel.judges):
        _send_judge(world, origin, duel_index, slot, now)


@jit
def _send_judge(world: Tables, origin: int, duel_index: int, slot: int, now: float) -> None:
    """Send one judge its work; without a free slot its fee goes back and it does not vote."""
    terms = world.terms[0]
    duel = world.duel[duel_index]
    network = world.node[origin].network
    index = alloc_request(world, network, SPARE)
    if index == NONE:
        ledger.refund(world.account, origin, duel.fee_micro, terms.escrow)
        duel.vote[slot] = ABSTAIN
        return
    judge = duel.judge[slot]
    request = world.request[index]
    request.kind = JUDGE
    request.state = REMOTE
    request.origin = origin
    request.executor = judge
    request.output_tokens = terms.judge_tokens
    request.forecast_tokens = terms.judge_tokens
    request.prompt_tokens = max(min(duel.prompt_tokens, world.net[network].max_prompt - terms.judge_tokens), 1)
    request.held_micro = duel.fee_micro
    request.duel = duel_index
    request.generation = duel.generation
    request.slot = slot
    request.arrival_s = now
    request.deadline_s = duel.opened_s + terms.duel_timeout_s
    duel.pending += 1
    world.node[origin].delegated_out += 1
    send(world, network, now + delay_s(world, origin, judge), DISPATCH, index, judge)


@jit
def vote_received(w: Tables, r: int, vote: int) -> bool:
    """Handle a judge's vote at the origin; returns whether the duel is complete and can be settled."""
    request = w.request[r]
    duel = w.duel[request.duel]
    duel.vote[request.slot] = vote
    duel.pending -= 1
    if duel.pending > 0:
        return False
    duel.open = 0
    return True


@jit
def duel_timeout(w: Tables, n: int, k: int) -> bool:
    """The time of duel k of network n is over, and its slot is free; returns whether it is settled with the votes in hand."""
    duel = w.duel[k]
    was_open = duel.open == 1
    duel.open = 0
    duel.origin = NONE
    w.net[n].duels -= 1
    return was_open


@jit
def cancel_duel(w: Tables, r: int) -> None:
    """Cancel the duel over request r, whose first executor failed; the caller routes the request again."""
    request = w.request[r]
    if is_open(w, request.duel, request.generation):
        w.duel[request.duel].open = 0
        w.duel[request.duel].request = NONE
    request.duel = NONE
