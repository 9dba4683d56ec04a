"""Admission control: which waiting request enters the engine next, and when.

A request that can no longer be in time is *set back*: it waits behind the others of its tier, and runs on spare capacity.
It yields until its `slo_s` is over. Then it is given up if that is a deadline, and otherwise gets a share of the starts.
source   SCORPIO (arXiv 2505.23022) limits the batch by TPOT; Niyama (arXiv 2503.22562) sets requests back
"""

import math

from wwwserve.market import engine_model, pacing, saturation
from wwwserve.market.action import TIERS
from wwwserve.market.jit import jit
from wwwserve.market.provider import RELEASED, Provider, up_to
from wwwserve.market.queues import GIVE_UP, NONE, RETURNING, USER, Request, drop_queue, last_before, push_queue, send
from wwwserve.market.quotes import Tables, cached_at

OFF, WAIT, REJECT = range(3)
"""Values of `Provider.admission`: what becomes of a request that is set back."""
_REVIEW_S = 0.25
_IN_ORDER = 0.75
"""Requests start in the order of the queue while its head has this share of its slack left."""
_AMPLE_SLACK = 0.5
_OVERDUE_TURN = 10
"""Requests that have yielded for their whole `slo_s` get one in this many starts. More would make the others late, too."""
_COMPARED = 256
"""Most requests among which the next is chosen."""
_SPARE_USAGE = 0.8
"""Share of the KV cache and of the places up to which an engine has spare capacity."""
_RESERVED_S = 2.0
"""Time after the last timely request for which the rest is kept free for further ones."""
_PREFILL_POLL_S, _LAG_POLL_S = 0.05, 0.2
"""Time after which the evidence for holding a request is measured again."""


def admission_mode(is_on: bool | None, *, has_token_objectives: bool, rejects: bool) -> int:
    """Read the settings `admission` and `reject_set_back` of a node's or a scenario's limits."""
    if is_on or (is_on is None and has_token_objectives):
        return REJECT if rejects else WAIT
    return OFF


@jit
def assess(world: Tables, host: int, request: Request) -> None:
    """Write what a request costs the engine, and by when it has to start. Objectives that an idle engine misses are ignored."""
    node, engine, profile = world.node[host], world.engine[host], world.profile[host]
    if request.origin == host and request.set_back == 0:
        pacing.record_objectives(node, request)
    request.stall_s = pacing.stall_s(node, profile, request.prompt_tokens, cached_at(world, host, request))
    request.work_s = pacing.work_s(node, profile, request)
    if request.set_back == 1:
        return
    idle_s = pacing.idle_step_s(node, profile, request.prompt_tokens)
    slack_s = request.deadline_s - request.arrival_s
    steps = pacing.per_sequence(request, request.forecast_tokens)
    if request.stall_s + steps * idle_s < slack_s:
        busy_s = request.stall_s + steps * pacing.step_s(node, engine, profile, 1, request.prompt_tokens)
        slack_s = max(slack_s - busy_s, 0.1 * slack_s)
    if request.stall_s + idle_s < request.ttft_slo_s:
        slack_s = min(slack_s, 0.9 * (request.ttft_slo_s - request.stall_s - idle_s))
    if node.needs_evidence == 1 and not saturation.is_overloaded(node, request.arrival_s):  # an estimate alone defers nothing
        slack_s = max(slack_s, _AMPLE_SLACK * min(request.deadline_s - request.arrival_s, request.ttft_slo_s or math.inf))
    request.start_by_s = request.arrival_s + slack_s


@jit
def is_hopeless(world: Tables, host: int, request: Request, now: float) -> bool:
    """Whether a waiting user request has passed its deadline, in a market that drops such requests."""
    node = world.node[host]
    if world.terms[0].wait_for_start == 1 and (node.power >= RELEASED or request.arrival_s < node.ready_s):
        return False
    return world.terms[0].give_up == 1 and request.deadline_s < now and request.kind == USER and request.origin == host


@jit
def give_up(world: Tables, host: int, index: int, now: float) -> None:
    """End an own request that is in no queue."""
    world.request[index].state = RETURNING
    send(world, world.node[host].network, now, GIVE_UP, index, host)


@jit
def _following(world: Tables, host: int, previous: int) -> int:
    return world.node[host].queue_head if previous == NONE else world.request[previous].next


@jit
def _set_back(world: Tables, host: int, index: int, now: float) -> None:
    node, request = world.node[host], world.request[index]
    node.set_backs += 1
    node.set_back_s = now
    request.set_back = 1
    request.start_by_s = request.deadline_s
    if node.admission == REJECT and request.origin == host and node.power < RELEASED:
        give_up(world, host, index, now)
    else:
        push_queue(world, host, index)


@jit
def review(world: Tables, host: int, now: float) -> None:
    """Set back the requests that have waited too long, and give up those that were set back and have passed their deadline."""
    node = world.node[host]
    if now < node.reviewed_s + _REVIEW_S:
        return
    node.reviewed_s = now
    for tier in range(TIERS):
        previous = last_before(node, tier, 0)
        index = _following(world, host, previous)
        while index != NONE and world.request[index].tier == tier:
            request = world.request[index]
            if is_hopeless(world, host, request, now):
                drop_queue(world, host, index, previous)
                give_up(world, host, index, now)
            elif request.set_back == 1:
                break
            elif request.start_by_s < now:
                drop_queue(world, host, index, previous)
                _set_back(world, host, index, now)
            else:
                previous = index
            index = _following(world, host, previous)


@jit
def _slack_left(request: Request, now: float) -> float:
    return (request.start_by_s - now) / max(request.start_by_s - request.arrival_s, 1e-9)


@jit
def _is_overdue(world: Tables, host: int, request: Request, now: float) -> bool:
    """Whether a request has yielded for its whole `slo_s`, and it is the turn of such requests."""
    return request.set_back == 1 and now > request.start_by_s and world.node[host].timely_starts + 1 >= _OVERDUE_TURN


@jit
def choose(world: Tables, host: int, now: float) -> tuple[int, int]:
    """The next request of the most urgent tier that waits, and the one before it in the queue.

    Once that tier falls behind, not all of it will be in time. Most is if those with much slack and little work go first.
    Own users come before peers, and the more requests an API key has open, the more its work counts.
    """
    node = world.node[host]
    index = node.queue_head
    tier = world.request[index].tier
    if node.tier_set_back[tier] > 0:
        previous = last_before(node, tier, 1)
        oldest = _following(world, host, previous)
        if oldest == index or _is_overdue(world, host, world.request[oldest], now):
            return oldest, previous
    keeps_up = node.needs_evidence == 1 and not saturation.is_overloaded(node, now)
    if world.request[index].origin == host and (keeps_up or _slack_left(world.request[index], now) >= _IN_ORDER):
        return index, NONE
    best, before_best, highest = index, NONE, (False, -math.inf)
    previous = NONE
    for _ in range(_COMPARED):
        request = world.request[index]
        work_s = request.work_s * max(request.key_requests, 1)
        score = request.origin == host, min(_slack_left(request, now), _AMPLE_SLACK) / work_s
        if score > highest:
            best, before_best, highest = index, previous, score
        if index == node.queue_tail[tier]:
            break
        previous, index = index, request.next
    return best, before_best


@jit
def delay_s(world: Tables, host: int, request: Request, now: float) -> float:
    """How long the chosen request still has to wait: 0 to start it, and infinite until another one ends.

    It waits only while the engine is full, and no longer than the pace asks. A simulated provider reads its engine's state.
    A node only estimates that state, so its measurements have to confirm it.
    """
    node, profile = world.node[host], world.profile[host]
    if up_to(node.tier_running, TIERS - 1) == 0:
        return 0.0
    paced_s = _paced_delay_s(world, host, request, now)
    if _outranks_batch(node, request):
        return 0.0
    if node.needs_evidence == 0:
        return paced_s
    if saturation.has_prefill_queue(node, profile):
        return min(paced_s, _PREFILL_POLL_S)
    takes_reserved_place = (
        request.set_back == 1 and now < node.timely_start_s + _RESERVED_S and not _has_spare_place(world, host, request)
    )
    if saturation.must_catch_up(node, request, now) or takes_reserved_place:
        return min(paced_s, _LAG_POLL_S)
    return 0.0


@jit
def _outranks_batch(node: Provider, request: Request) -> bool:
    """Whether most of the batch is less urgent. Then it is those tiers that have to wait until the batch is fast enough."""
    return bool(2 * up_to(node.tier_running, request.tier) < up_to(node.tier_running, TIERS - 1))


@jit
def _has_spare_place(world: Tables, host: int, request: Request) -> bool:
    engine, profile = world.engine[host], world.profile[host]
    usage = (engine.blocks_used + engine_model.blocks_for(request.prompt_tokens)) / profile.kv_blocks
    return bool(engine.waiting == 0 and max(usage, engine.running / profile.max_num_seqs) <= _SPARE_USAGE)


@jit
def _paced_delay_s(world: Tables, host: int, request: Request, now: float) -> float:
    node, engine, profile = world.node[host], world.engine[host], world.profile[host]
    alone_s = pacing.idle_step_s(node, profile, request.prompt_tokens)
    if alone_s < pacing.pace_s(node, profile, request.tier) < pacing.step_s(node, engine, profile, 1, request.prompt_tokens):
        return math.inf
    burst_s = pacing.burst_s(node, profile, request)
    if request.set_back == 1 and not _is_overdue(world, host, request, now):
        if not _has_spare_place(world, host, request):
            return math.inf
        burst_s *= 0.25
    return max(node.backlog_s - burst_s, 0.0) / node.prefill_share


@jit
def record_start(world: Tables, host: int, request: Request, now: float) -> None:
    node = world.node[host]
    pacing.record_start(node, world.engine[host], world.profile[host], request, now)
    if node.needs_evidence == 1:
        saturation.record_start(node, request, cached_at(world, host, request))
    if request.set_back == 0:
        node.timely_start_s = now


def record_busy(node: Provider) -> None:
    """Send an engine no more requests at once than it held when it refused one."""
    node.busy_at = sum(node.tier_running) + 1


def relax_busy_limit(node: Provider) -> None:
    """Try a few more at each tick: the engine's limit may count tokens, or other clients."""
    if node.busy_at:
        node.busy_at = node.busy_at + 1 + node.busy_at // 20 if node.queued else 0
