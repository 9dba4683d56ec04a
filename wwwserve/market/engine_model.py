"""Timing model of a vLLM V1 engine: computes when requests get their first token and finish.

The simulator and the fake engine execute requests with it; providers forecast with it. Decode-only iterations are skipped in
closed form; every other iteration is stepped. Knows nothing of markets, queues in front of the engine, or networks.
source   vLLM V1 scheduler: FCFS, running first, chunked prefill, 16-token blocks, recompute preemption of the last running
"""

import math
from collections.abc import Sequence

from wwwserve.market import linked_list, prefix_cache
from wwwserve.market.decoding import (
    BLOCK_SHIFT,
    BLOCK_TOKENS,
    ENGINE,
    NEVER,
    NONE,
    REQUEST,
    Engine,
    EngineRequest,
    blocks_for,
    blocks_taken,
    finish_due,
    first_finish,
    preempt_last,
    remaining_output_estimate,
    reset_engine,
    start_decoding,
)
from wwwserve.market.jit import hot, jit
from wwwserve.market.profile import MAX_BATCH, PROFILE, EngineProfile

__all__ = [
    "BLOCK_TOKENS",
    "ENGINE",
    "MAX_BATCH",
    "NEVER",
    "NONE",
    "PROFILE",
    "REQUEST",
    "advance",
    "blocks_for",
    "cached_tokens",
    "claim_cached",
    "decode_s",
    "enqueue",
    "estimate_completion_after_s",
    "estimate_completion_s",
    "estimate_queue_delay_s",
    "expect_start",
    "is_idle",
    "iterate",
    "iteration_s",
    "kv_cache_usage",
    "pop_finished",
    "prefill_s",
    "reset_engine",
    "schedule_next",
]


@jit
def enqueue(engine: Engine, requests: Sequence[EngineRequest], index: int, now: float) -> None:
    """Hand request `index` to the engine at `now` (s); the engine must have been advanced to `now`.

    requests   records with the fields of REQUEST; prompt + output must fit in the engine's KV blocks
    """
    request = requests[index]
    request.generated = 0
    request.prefill_left = request.prompt_tokens
    request.preemptions = 0
    request.first_token_s = NEVER
    request.finish_s = NEVER
    request.joined = engine.iteration + (engine.clock_s > now)
    engine.clock_s = max(engine.clock_s, now)
    engine.waiting_head = linked_list.append(requests, engine.waiting_head, engine.waiting_tail, index)
    engine.waiting_tail = index
    engine.waiting += 1
    engine.waiting_prompt += request.prefill_left
    engine.waiting_output += remaining_output_estimate(request)
    engine.sure_steps = 0


@jit
def expect_start(engine, profile, request):
    """Add a request, just sent to an observed engine, to its estimate: as running, or as waiting when the engine is full."""
    blocks = blocks_for(request.prompt_tokens)
    if engine.running < profile.max_num_seqs and engine.blocks_used + blocks <= profile.kv_blocks:
        engine.running += 1
        engine.kv_tokens += request.prompt_tokens
        engine.blocks_used += blocks
        engine.remaining_tokens += max(request.forecast_tokens, 1)
    else:
        engine.waiting += 1
        engine.waiting_prompt += request.prompt_tokens
        engine.waiting_output += max(request.forecast_tokens, 1)


@jit
def _missed_plan(engine: Engine, profile: EngineProfile, request: EngineRequest) -> bool:
    """Whether a waiting request arrived after the next iteration was planned.

    source   vLLM's asynchronous scheduler works one step ahead of the GPU (vllm-project/vllm, pull request 19970)
    """
    return profile.async_scheduling == 1 and request.joined > engine.iteration


@jit
def _admissible(engine, profile, requests):
    """Whether the request at the head of the waiting ones could be admitted by the next iteration."""
    if engine.waiting == 0 or engine.running >= profile.max_num_seqs:
        return False
    free = profile.kv_blocks - engine.blocks_used - blocks_taken(engine, 1)
    return blocks_for(requests[engine.waiting_head].prefill_left) <= free


@jit
def decode_s(profile: EngineProfile, decodes: float, kv_tokens: float) -> float:
    """Duration (s) of an iteration that only decodes; `kv_tokens` counts the tokens it adds."""
    return (
        max(profile.weight_read_s, profile.compute_fixed_s + profile.token_s * decodes)
        + profile.sequence_s * decodes
        + profile.kv_read_s * kv_tokens
    )


@jit
def _stretch_s(first: float, growth: float, steps: int) -> float:
    """Duration (s) of `steps` iterations that only decode: the first takes `first`, each next 2 x `growth` more."""
    return steps * (first + growth * (steps - 1.0))


@jit
def _next_decodes(engine: Engine, profile: EngineProfile) -> tuple[float, float]:
    """`first` and `growth` of the iterations from now on."""
    first = decode_s(profile, engine.running, engine.kv_tokens + engine.running)
    return (1.0 + engine.slowdown) * first, (1.0 + engine.slowdown) * 0.5 * profile.kv_read_s * engine.running


@jit
def _steps_before(first, growth, span):
    """How many decode iterations start before `span` (s) from now, and how long they take (s); span > 0.

    first, growth   as for `_stretch_s`
    method          a guess (as if iterations grew little), then corrected until it is the least count not shorter than `span`
    """
    per_s = 1.0 / first
    most = span * per_s
    steps = int(most * max(1.0 - growth * per_s * most, 0.5)) + 1
    stretch = _stretch_s(first, growth, steps)
    while stretch < span:
        steps += 1
        stretch = _stretch_s(first, growth, steps)
    while steps > 1:
        shorter = _stretch_s(first, growth, steps - 1)
        if shorter < span:
            break
        steps -= 1
        stretch = shorter
    return steps, stretch


@jit
def _steps_to_change(engine, profile):
    """Decode iterations until one finishes a request or lacks KV blocks; 0 when the very next one lacks them."""
    steps = first_finish(engine) - engine.iteration
    free = profile.kv_blocks - engine.blocks_used
    if blocks_for(steps) * engine.running <= free:
        return steps
    fit = (free // engine.running) << BLOCK_SHIFT
    while fit < steps and blocks_taken(engine, fit + 1) <= free:
        fit += 1
    return min(fit, steps)


@jit
def _fast_forward(engine, requests, steps, stretch_s):
    """Commit `steps` iterations that only decode, in `stretch_s`; none may lack blocks, only the last may finish requests."""
    engine.blocks_used += blocks_taken(engine, steps)
    engine.sure_steps -= steps
    engine.clock_s += stretch_s
    engine.iteration += steps
    tokens = engine.running * steps
    engine.kv_tokens += tokens
    engine.remaining_tokens -= tokens
    engine.executed_tokens += tokens
    if engine.sure_steps == 0:
        finish_due(engine, requests)


@jit
def _admit(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest]) -> None:
    """Take the head of the waiting ones as the prefill under way and reserve the blocks of its whole prompt."""
    index = engine.waiting_head
    request = requests[index]
    engine.waiting_head = request.next
    engine.waiting -= 1
    engine.waiting_prompt -= request.prefill_left
    engine.waiting_output -= remaining_output_estimate(request)
    blocks = blocks_for(request.prefill_left)
    if request.session != 0 and request.preemptions == 0:
        request.prefill_left -= claim_cached(engine, profile, requests, request)
    engine.blocks_used += blocks
    request.order = engine.admissions
    engine.admissions += 1
    engine.prefilling = index


@jit
def iteration_s(profile, decodes, kv_tokens, prefill, attention):
    """Duration (s) of one iteration of any kind."""
    bound = max(profile.weight_read_s, profile.compute_fixed_s + profile.token_s * (prefill + decodes))
    extra = profile.prefill_fixed_s if prefill > 0 else 0.0
    return bound + profile.sequence_s * decodes + profile.kv_read_s * kv_tokens + profile.prefill_attention_s * attention + extra


@jit
def iterate(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest]) -> None:
    """Commit one iteration of any kind: decodes first, then the prefill under way, then admissions in order."""
    admitting = True
    while blocks_taken(engine, 1) > profile.kv_blocks - engine.blocks_used:
        preempt_last(engine, requests)
        admitting = False
    decodes = engine.running
    engine.blocks_used += blocks_taken(engine, 1)
    free = profile.kv_blocks - engine.blocks_used
    budget = profile.max_num_batched_tokens - decodes
    prefill = 0
    attention = 0.0
    joining = 0
    first_joining = NONE
    last_joining = NONE
    while budget > 0:
        if engine.prefilling == NONE:
            if not admitting or engine.waiting == 0 or decodes + joining >= profile.max_num_seqs:
                break
            needed = blocks_for(requests[engine.waiting_head].prefill_left)
            if needed > free or (decodes + prefill > 0 and _missed_plan(engine, profile, requests[engine.waiting_head])):
                break
            free -= needed
            _admit(engine, profile, requests)
        request = requests[engine.prefilling]
        chunk = min(request.prefill_left, budget)
        done = request.prompt_tokens + request.generated - request.prefill_left
        attention += chunk * (done + 0.5 * chunk)
        request.prefill_left -= chunk
        budget -= chunk
        prefill += chunk
        if request.prefill_left == 0:
            first_joining = linked_list.append(requests, first_joining, last_joining, engine.prefilling)
            last_joining = engine.prefilling
            joining += 1
            engine.prefilling = NONE
    assert prefill + decodes > 0, "a request does not fit in the engine's KV blocks"
    engine.kv_tokens += decodes
    engine.remaining_tokens -= decodes
    engine.executed_tokens += decodes + prefill
    engine.clock_s += (1.0 + engine.slowdown) * iteration_s(profile, decodes, engine.kv_tokens, prefill, attention)
    engine.iteration += 1
    finish_due(engine, requests)
    while first_joining != NONE:
        index = first_joining
        first_joining = requests[index].next
        start_decoding(engine, requests, index, requests[index].prompt_tokens + requests[index].generated)
    finish_due(engine, requests)


@hot
def _only_decodes(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest]) -> int:
    """How many iterations from here on only decode, at least; 0 when the next one does anything else."""
    if engine.sure_steps == 0 and engine.running > 0 and engine.prefilling == NONE:
        if not _admissible(engine, profile, requests):
            engine.sure_steps = _steps_to_change(engine, profile)
        elif _missed_plan(engine, profile, requests[engine.waiting_head]):
            engine.sure_steps = 1
    return engine.sure_steps


@jit
def is_idle(engine):
    """Whether the engine has nothing to compute."""
    return engine.running == 0 and engine.prefilling == NONE and engine.waiting == 0


@hot
def advance(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest], until: float) -> None:
    """Commit every iteration that starts before `until` (s). `pop_finished` returns the requests that they finish."""
    if engine.clock_s < until and not is_idle(engine):
        _catch_up(engine, profile, requests, until)


@jit
def _catch_up(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest], until: float) -> None:
    """The slow path of `advance`, kept apart so that the check can be inlined."""
    while engine.clock_s < until and not is_idle(engine):
        steps = _only_decodes(engine, profile, requests)
        if steps == 0:
            iterate(engine, profile, requests)
            continue
        first, growth = _next_decodes(engine, profile)
        stretch = _stretch_s(first, growth, steps)
        if engine.clock_s + stretch > until:
            fewer, shorter = _steps_before(first, growth, until - engine.clock_s)
            if fewer < steps:
                steps = fewer
                stretch = shorter
        _fast_forward(engine, requests, steps, stretch)


@jit
def schedule_next(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest], now: float) -> float:
    """Schedule the engine's next work at `now` (s), after `advance` to `now`; returns the time of the next call (s), or NEVER.

    An iteration that prefills is committed when it starts: nothing that arrives later can change it. A stretch that
    only decodes is left open, so that an arrival can cut it short.
    """
    if engine.finished_head != NONE:
        return engine.clock_s
    if is_idle(engine):
        return NEVER
    steps = _only_decodes(engine, profile, requests)
    if steps > 0:
        first, growth = _next_decodes(engine, profile)
        return engine.clock_s + _stretch_s(first, growth, steps)
    if engine.clock_s <= now:
        iterate(engine, profile, requests)
    return engine.clock_s


@jit
def pop_finished(engine: Engine, requests: Sequence[EngineRequest], now: float) -> int:
    """Remove and return the next request that finished at or before `now` (s), or NONE."""
    index = engine.finished_head
    if index == NONE or requests[index].finish_s > now:
        return NONE
    engine.finished_head = requests[index].next
    return index


@jit
def estimate_queue_delay_s(profile, running, kv_tokens, remaining_tokens, ahead, ahead_prompt, ahead_output):
    """Forecast (s) how long a request handed in now waits for its first prefill.

    running, kv_tokens, remaining_tokens   decoding requests, their KV tokens, their forecast tokens to come
    ahead, ahead_prompt, ahead_output   requests queued before it and their forecast tokens
    method   places free one by one as requests end; with memoryless remainders every completion takes the mean
             remainder over the places. A request holds its prompt and, over its life, half of its answer
    """
    batch = running + ahead
    if batch == 0:
        return 0.0
    work = max(remaining_tokens, running) + ahead_output
    size = (kv_tokens + ahead_prompt + 0.5 * ahead_output) / batch
    capacity = float(BLOCK_TOKENS * profile.kv_blocks)
    places = max(min(float(profile.max_num_seqs), capacity / max(size, 1.0)), 1.0)
    prefill = profile.token_s * ahead_prompt
    if batch < places:
        return prefill
    step = decode_s(profile, places, min(places * size, capacity))
    return prefill + step * (work / batch) * (batch - places + 1.0) / places


@jit
def estimate_completion_s(profile, running, kv_tokens, remaining_tokens, ahead, ahead_prompt, ahead_output, prompt, output):
    """Forecast (s) from now to the last token of a request with `prompt` tokens and a forecast of `output` tokens.

    The other arguments are those of `estimate_queue_delay_s`. Exact for an empty engine and a prompt of one chunk; prefills of
    requests that come later are not foreseen.
    """
    wait_s = estimate_queue_delay_s(profile, running, kv_tokens, remaining_tokens, ahead, ahead_prompt, ahead_output)
    return estimate_completion_after_s(profile, wait_s, running, kv_tokens, ahead, ahead_prompt, ahead_output, prompt, output)


@jit
def estimate_completion_after_s(profile, wait_s, running, kv_tokens, ahead, ahead_prompt, ahead_output, prompt, output):
    """`estimate_completion_s` for a known result of `estimate_queue_delay_s` (s), which is half of the work."""
    others = min(float(running + ahead), profile.max_num_seqs - 1.0)
    capacity = float(BLOCK_TOKENS * profile.kv_blocks)
    chunks = max(math.ceil(prompt / profile.max_num_batched_tokens), 1)
    attention = 0.5 * prompt * prompt / chunks
    prefill = chunks * iteration_s(profile, others, min(float(kv_tokens), capacity), prompt / chunks, attention)
    held = min(kv_tokens + ahead_prompt + 0.5 * ahead_output + prompt + 0.5 * output, capacity)
    return wait_s + prefill + max(output - 1.0, 0.0) * decode_s(profile, others + 1.0, held) + profile.http_overhead_s


@jit
def kv_cache_usage(engine, profile):
    """Share of the KV blocks in use, in [0, 1] (vLLM's kv_cache_usage_perc)."""
    return engine.blocks_used / profile.kv_blocks


@jit
def cached_tokens(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest], request: EngineRequest) -> int:
    """Tokens of a prompt that need no prefill: an earlier turn has left them in the cache, or still holds them."""
    if request.shared_tokens == 0:
        return 0
    prefix_cache.evict(engine, engine.blocks_used, profile.kv_blocks)
    blocks = prefix_cache.blocks_of(engine, request.session)
    for position in range(engine.running):
        index = engine.heap[position]
        if index != NONE and requests[index].session == request.session:
            blocks = max(blocks, requests[index].prompt_tokens >> BLOCK_SHIFT)
    return min(blocks, min(request.shared_tokens, request.prompt_tokens - 1) >> BLOCK_SHIFT) << BLOCK_SHIFT


@jit
def claim_cached(engine: Engine, profile: EngineProfile, requests: Sequence[EngineRequest], request: EngineRequest) -> int:
    """Give a turn that starts the cached blocks of its session; returns `cached_tokens`."""
    tokens = cached_tokens(engine, profile, requests, request)
    prefix_cache.take(engine, request.session)
    engine.queried_tokens += request.prompt_tokens
    engine.hit_tokens += tokens
    return tokens


@jit
def prefill_s(profile: EngineProfile, done: float, tokens: float) -> float:
    """Compute time (s) of the `tokens` of a prompt that follow its first `done`."""
    return tokens * (profile.token_s + profile.prefill_attention_s * (done + 0.5 * tokens))
