"""The state of an engine, and its decoding requests: order of completion, order of admission, and KV blocks.

Knows nothing of time or cost: `wwwserve.market.engine_model` says when an iteration ends.
source   vLLM V1 scheduler: 16-token blocks, recompute preemption of the last running, back to the head of the waiting ones
"""

import math
from collections.abc import Sequence
from typing import Annotated

from wwwserve.market import linked_list, prefix_cache
from wwwserve.market.jit import Int32, dtype_of, jit
from wwwserve.market.profile import MAX_BATCH

BLOCK_SHIFT = 4
BLOCK_TOKENS = 1 << BLOCK_SHIFT
NEVER = math.inf
NONE = -1

ORDER_BITS = 32
"""Bits of an admission number: of requests that finish with the same iteration, the one admitted first comes first."""
_ORDER = (1 << ORDER_BITS) - 1


class Engine(prefix_cache.PrefixCache):
    clock_s: float  # start of the next iteration = end of the last one committed
    iteration: int  # iterations committed
    admissions: int  # requests admitted so far: their order is the order of preemption
    running: int  # decoding requests = size of the finish heap
    kv_tokens: int  # KV tokens that decoding requests hold
    blocks_used: int  # KV blocks held by all admitted requests
    remaining_tokens: int  # forecast output tokens still to come from decoding requests
    executed_tokens: int  # tokens computed so far, prefill and decode
    observed: int  # 1: this record estimates a real engine; its clock is NEVER, so that no rule advances it
    slowdown: float  # share by which its iterations take longer than its profile says; no forecast may read it
    prefilling: int  # request whose prefill is under way, or NONE
    waiting: int  # requests handed to the engine, not yet admitted
    waiting_head: int
    waiting_tail: int
    waiting_prompt: int  # tokens
    waiting_output: int  # tokens, forecast
    finished_head: int  # finished and not yet collected, in order of finishing
    finished_tail: int
    sure_steps: int  # coming iterations known to do nothing but decode; 0 = not worked out
    below: Annotated[
        list[Int32], BLOCK_TOKENS + 1
    ]  # [k]: decoding requests with r < k, where iterations -r (mod 16) take a new block for them
    heap: Annotated[list[Int32], MAX_BATCH]  # decoding requests, the first to finish first
    finish: Annotated[list[int], MAX_BATCH]  # finish iteration << ORDER_BITS | admission number, of each request of the heap


ENGINE = dtype_of(Engine)


class EngineRequest:
    prompt_tokens: Int32
    output_tokens: Int32  # truth; no forecast may read it
    forecast_tokens: Int32  # a node's forecast of output_tokens
    generated: Int32  # output tokens made before the last admission
    prefill_left: Int32  # tokens of prompt (and of answer, after preemption) still to compute
    context: Int32  # tokens in the KV cache when decoding began
    joined: Int32  # iteration after which decoding began; before that, the last one planned ahead without this request
    order: Int32  # admission number
    next: Int32  # link in whichever queue the request stands in
    preemptions: Int32
    first_token_s: float  # NEVER until known
    finish_s: float  # NEVER until known
    session: Int32  # number of its conversation; 0 = none
    shared_tokens: Int32  # of its prompt, which the turn before had too


REQUEST = dtype_of(EngineRequest)


@jit
def blocks_for(tokens):
    """KV blocks that hold `tokens` tokens."""
    return (tokens + BLOCK_TOKENS - 1) >> BLOCK_SHIFT


@jit
def reset_engine(engine: Engine, now: float) -> None:
    """Empty an engine, in place; its clock starts at `now` (s)."""
    engine.clock_s = now
    engine.iteration = 0
    engine.admissions = 0
    engine.running = 0
    engine.kv_tokens = 0
    engine.blocks_used = 0
    engine.remaining_tokens = 0
    engine.prefilling = NONE
    engine.waiting = 0
    engine.waiting_head = NONE
    engine.waiting_tail = NONE
    engine.waiting_prompt = 0
    engine.waiting_output = 0
    engine.finished_head = NONE
    engine.finished_tail = NONE
    engine.sure_steps = 0
    engine.cache_entries = engine.cache_blocks = engine.peak_blocks = 0
    for k in range(BLOCK_TOKENS + 1):
        engine.below[k] = 0


@jit
def remaining_output_estimate(request):
    """Forecast output tokens that a waiting request still needs, at least one."""
    return max(request.forecast_tokens - request.generated, 1)


@jit
def _set_position(engine, position, index, finish):
    """Put a decoding request and its finish at one position of the heap."""
    engine.heap[position] = index
    engine.finish[position] = finish


@jit
def _sift_up(engine, position):
    finish = engine.finish
    index = engine.heap[position]
    mine = finish[position]
    while position > 0:
        parent = (position - 1) >> 1
        if mine >= finish[parent]:
            break
        _set_position(engine, position, engine.heap[parent], finish[parent])
        position = parent
    _set_position(engine, position, index, mine)


@jit
def _sift_down(engine, position):
    finish = engine.finish
    size = engine.running
    index = engine.heap[position]
    mine = finish[position]
    while True:
        child = 2 * position + 1
        if child >= size:
            break
        child += finish[min(child + 1, size - 1)] < finish[child]  # a sum, since no processor predicts this branch
        if finish[child] >= mine:
            break
        _set_position(engine, position, engine.heap[child], finish[child])
        position = child
    _set_position(engine, position, index, mine)


@jit
def first_finish(engine):
    """The next iteration that finishes a request; at least one request must be decoding."""
    return engine.finish[0] >> ORDER_BITS


@jit
def _count_below(engine, request, change):
    """Count a request in (`change` 1) or out (-1) of `engine.below`."""
    below = engine.below
    phase = (request.context - request.joined) & (BLOCK_TOKENS - 1)
    for k in range(1, BLOCK_TOKENS + 1):
        below[k] += change * (k > phase)


@jit
def blocks_taken(engine, steps):
    """New blocks that the next `steps` iterations take in all, if they only decode.

    method   16 iterations in a row take one block a request; the rest are counted as a difference of two sums
    """
    last = -engine.iteration & (BLOCK_TOKENS - 1)
    first = last - (steps & (BLOCK_TOKENS - 1))
    whole = steps >> BLOCK_SHIFT
    if first < -1:
        whole += 1
        first += BLOCK_TOKENS
    return whole * engine.running + engine.below[last + 1] - engine.below[first + 1]


@jit
def _leave(engine, requests, position):
    """Take the decoding request at heap `position` out of the batch and free its blocks; returns its generated tokens."""
    index = engine.heap[position]
    request = requests[index]
    steps = engine.iteration - request.joined
    context = request.context + steps
    generated = request.generated + 1 + steps
    if engine.cache_entries > 0:
        prefix_cache.note_usage(engine, engine.blocks_used)
    engine.kv_tokens -= context
    engine.blocks_used -= blocks_for(context)
    engine.remaining_tokens -= request.forecast_tokens - generated
    _count_below(engine, request, -1)
    engine.running -= 1
    if position < engine.running:
        _set_position(engine, position, engine.heap[engine.running], engine.finish[engine.running])
        _sift_down(engine, position)
        _sift_up(engine, position)
    return generated


@jit
def _finish(engine: Engine, requests: Sequence[EngineRequest], index: int) -> None:
    """Append a request to the finished ones, at the engine's clock."""
    request = requests[index]
    request.finish_s = engine.clock_s
    if request.session != 0:
        prefix_cache.store(engine, request.session, (request.prompt_tokens + request.generated - 1) >> BLOCK_SHIFT)
    engine.finished_head = linked_list.append(requests, engine.finished_head, engine.finished_tail, index)
    engine.finished_tail = index


@jit
def finish_due(engine, requests):
    """Finish every decoding request whose last token came with the iteration just committed."""
    while engine.running > 0 and first_finish(engine) <= engine.iteration:
        index = engine.heap[0]
        requests[index].generated = _leave(engine, requests, 0)
        _finish(engine, requests, index)


@jit
def start_decoding(engine, requests, index, context):
    """Start to decode a request whose prefill ended with the last committed iteration, which produced its first token."""
    request = requests[index]
    request.context = context
    request.joined = engine.iteration
    last = engine.iteration + request.output_tokens - request.generated - 1
    if request.generated == 0:
        request.first_token_s = engine.clock_s
    request.next = NONE
    _set_position(engine, engine.running, index, (last << ORDER_BITS) | request.order)
    engine.running += 1
    engine.kv_tokens += context
    engine.remaining_tokens += request.forecast_tokens - request.generated - 1
    _count_below(engine, request, 1)
    _sift_up(engine, engine.running - 1)


@jit
def _requeue(engine, requests, index, generated):
    """Put a preempted request back at the head of the waiting ones: all its tokens are computed again."""
    request = requests[index]
    request.generated = generated
    request.prefill_left = request.prompt_tokens + generated
    request.preemptions += 1
    if engine.waiting == 0:
        engine.waiting_tail = index
    engine.waiting_head = linked_list.insert(requests, engine.waiting_head, NONE, index)
    engine.waiting += 1
    engine.waiting_prompt += request.prefill_left
    engine.waiting_output += remaining_output_estimate(request)


@jit
def preempt_last(engine, requests):
    """Preempt the request admitted last; a prefill under way is always the last."""
    if engine.prefilling != NONE:
        index = engine.prefilling
        request = requests[index]
        engine.prefilling = NONE
        engine.blocks_used -= blocks_for(request.prompt_tokens + request.generated)
        _requeue(engine, requests, index, request.generated)
        return
    last = 0
    for position in range(1, engine.running):
        if engine.finish[position] & _ORDER > engine.finish[last] & _ORDER:
            last = position
    index = engine.heap[last]
    _requeue(engine, requests, index, _leave(engine, requests, last))


@jit
def _unqueue(engine, requests, index):
    """Take a request out of the waiting ones."""
    request = requests[index]
    before = linked_list.find_previous(requests, engine.waiting_head, index)
    engine.waiting_head = linked_list.remove(requests, engine.waiting_head, before, index)
    if engine.waiting_tail == index:
        engine.waiting_tail = before
    engine.waiting -= 1
    engine.waiting_prompt -= request.prefill_left
    engine.waiting_output -= remaining_output_estimate(request)


@jit
def abort(engine, requests, index):
    """Remove request `index` from the engine, whether it waits or runs, and free its blocks.

    The engine must have been advanced to now: the iteration under way still counts the request, the next one does not.

    returns  False, and nothing changed, when it has finished; `pop_finished` still returns it
    """
    request = requests[index]
    if request.finish_s != NEVER:
        return False
    if index == engine.prefilling:
        engine.prefilling = NONE
        engine.blocks_used -= blocks_for(request.prompt_tokens + request.generated)
    elif request.prefill_left > 0:
        _unqueue(engine, requests, index)
    else:
        position = 0
        while engine.heap[position] != index:
            position += 1
        request.generated = _leave(engine, requests, position)
    engine.sure_steps = 0
    return True
