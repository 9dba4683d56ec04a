"""How fast an engine may take requests so that its streams keep their pace, the mean time per token.

An iteration that is shorter than the pace leaves time for prefills. A leaky bucket hands that time out, so admissions slow down
as the batch grows, and stop before it is too large. Finished requests correct the profile's estimates.
"""

import math

from wwwserve.market.action import TIERS
from wwwserve.market.capacity import has_users
from wwwserve.market.decoding import Engine
from wwwserve.market.engine_model import blocks_for, decode_s, prefill_s
from wwwserve.market.jit import jit
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import EMA_WEIGHT, Provider, up_to
from wwwserve.market.queues import Request

_AIM = 0.85
"""How far the pace may move from that of an idle engine towards `tpot_s`. The rest absorbs bursts of prefills."""
_LONG_ANSWER = 3.0
"""Multiple of its forecast up to which an answer should end within `slo_s`."""
USUAL_ANSWER = 1.5
"""The same on a node. Real lengths have a heavy tail, and a pace that saves the longest answers makes many more begin late."""
_BURST_TOKENS, _MAX_BURST_S, _BURST_OF_TTFT = 4.0, 1.0, 0.25
"""Prefills may run ahead by the time of this many tokens, within these limits."""
_MAX_GROWTH = 300.0
"""Tokens by which an answer is expected to grow at most: a peer can state any forecast."""
_MAX_PROMPT_SCALE = 4.0
_CORRECTED_BY = 30
"""Answers in the moving average of the profile's error."""
_MAX_CHANGE = 0.05
"""Of that error by one answer, whose client may have read slowly."""
_ERROR_RANGE = -3.0, 1.5


@jit
def per_sequence(request: Request, tokens: float) -> float:
    """The steps that these output tokens take: the sequences of a request run side by side."""
    return tokens / (1 + request.extra_sequences)


@jit
def correction(node: Provider) -> float:
    """Measured time over the profile's."""
    return math.exp(node.pace_error)


@jit
def prompt_scale(node: Provider) -> float:
    """Prompt tokens as the engine counts them, over the node's estimate from their bytes."""
    return node.counted_prompt / node.estimated_prompt if node.estimated_prompt > 0.0 else 1.0


@jit
def _decode_s(node: Provider, profile: EngineProfile, batch: float, kv_tokens: float) -> float:
    prompts = min(batch * node.estimated_prompt, kv_tokens)
    return float(correction(node) * decode_s(profile, batch, kv_tokens + (prompt_scale(node) - 1.0) * prompts))


@jit
def idle_step_s(node: Provider, profile: EngineProfile, prompt_tokens: float) -> float:
    return _decode_s(node, profile, 1.0, prompt_tokens)


@jit
def stall_s(node: Provider, profile: EngineProfile, prompt_tokens: float, cached: float) -> float:
    """The time by which a prefill delays the running requests."""
    scale = prompt_scale(node)
    return correction(node) * (profile.prefill_fixed_s + prefill_s(profile, scale * cached, scale * (prompt_tokens - cached)))


@jit
def _prompt_token_s(node: Provider, profile: EngineProfile) -> float:
    """The unit in which past prefills are summed, so that the sum survives a change of the estimates."""
    return correction(node) * prompt_scale(node) * profile.token_s


@jit
def work_s(node: Provider, profile: EngineProfile, request: Request) -> float:
    """The engine's time that a request takes in a large batch."""
    prompts = prompt_scale(node) * request.prompt_tokens * (1 + request.extra_samples)
    context = per_sequence(request, prompts + 0.5 * request.forecast_tokens)
    token_s = profile.token_s + profile.sequence_s + profile.kv_read_s * context
    return request.stall_s + correction(node) * request.forecast_tokens * token_s


@jit
def step_s(node: Provider, engine: Engine, profile: EngineProfile, added: int, added_tokens: float) -> float:
    """The time of an iteration without prefills, once these requests have joined and the answers have grown a little."""
    growth = min(0.25 * max(engine.remaining_tokens, 0), _MAX_GROWTH * engine.running)
    tokens = engine.kv_tokens + engine.waiting_prompt + added_tokens + growth
    return _decode_s(node, profile, float(engine.running + engine.waiting + added), tokens)


@jit
def record_objectives(node: Provider, request: Request) -> None:
    """Let an own request set the pace of its tier. Those of peers do not: they could throttle the engine."""
    tier = request.tier
    multiple = USUAL_ANSWER if node.ignores_outliers == 1 else _LONG_ANSWER
    long_answer = min(multiple * request.forecast_tokens, max(request.max_tokens, request.forecast_tokens))
    speed = per_sequence(request, long_answer) / max(request.deadline_s - request.arrival_s, 1e-3)
    node.tier_speed[tier] += (EMA_WEIGHT if node.tier_speed[tier] > 0.0 else 1.0) * (speed - node.tier_speed[tier])
    node.tier_tpot_s[tier] = request.tpot_slo_s


@jit
def pace_s(node: Provider, profile: EngineProfile, joining_tier: int) -> float:
    """The strictest pace among the tiers in the batch. An objective that an idle engine would miss does not count."""
    idle_s = idle_step_s(node, profile, node.mean_prompt)
    pace = math.inf
    for tier in range(TIERS):
        if tier == joining_tier or node.tier_running[tier] > 0:
            if node.tier_tpot_s[tier] > idle_s:
                pace = min(pace, idle_s + _AIM * (node.tier_tpot_s[tier] - idle_s))
            if 0.0 < node.tier_speed[tier] * idle_s < 1.0:
                pace = min(pace, max(_AIM / node.tier_speed[tier], 2.0 * idle_s))
    return pace


@jit
def backlog_s(node: Provider, now: float) -> float:
    """The time of recent prefills that the streams have not yet made up for."""
    return max(node.backlog_s - node.prefill_share * (now - node.paced_s), 0.0)


@jit
def update(node: Provider, engine: Engine, profile: EngineProfile, now: float) -> None:
    """Drain the bucket until now, and set its rate by the present batch."""
    node.backlog_s = backlog_s(node, now) if up_to(node.tier_running, TIERS - 1) > 0 else 0.0
    node.paced_s = now
    node.prefill_share = max(1.0 - step_s(node, engine, profile, 0, 0.0) / pace_s(node, profile, -1), 0.02)


@jit
def burst_s(node: Provider, profile: EngineProfile, request: Request) -> float:
    """The backlog up to which a request is admitted."""
    burst = min(_BURST_TOKENS * pace_s(node, profile, request.tier), _MAX_BURST_S)
    return min(burst, _BURST_OF_TTFT * request.ttft_slo_s) if request.ttft_slo_s > 0.0 else burst


@jit
def wait_s(node: Provider, profile: EngineProfile, request: Request, now: float) -> float:
    """Forecast how long the bucket would hold a new request."""
    queued_s = 0.0
    for tier in range(request.tier + 1):
        queued_s += node.tier_queued_stall_s[tier]
    return max(backlog_s(node, now) + queued_s - burst_s(node, profile, request), 0.0) / max(node.prefill_share, 0.02)


@jit
def has_room_for_peer(node: Provider, engine: Engine, profile: EngineProfile, request: Request, now: float) -> bool:
    """Whether a peer's request would soon start, and leave the batch fast enough for all, itself included."""
    queued = up_to(node.tier_queued, request.tier)
    step = step_s(node, engine, profile, queued + 1, up_to(node.tier_queued_prompt, request.tier) + request.prompt_tokens)
    pace = min(pace_s(node, profile, request.tier), request.tpot_slo_s or math.inf)
    for tier in range(TIERS):
        if node.sellers[tier] == 0 and has_users(node, tier):  # nobody else would serve them
            pace = min(pace, pace_s(node, profile, tier))
    if engine.running + queued > 0 and step > pace:
        return False
    due_s = request.arrival_s + request.ttft_slo_s if request.ttft_slo_s > 0.0 else request.deadline_s
    return wait_s(node, profile, request, now) <= 0.5 * max(due_s - now, 0.0)


# -- measurements


@jit
def record_start(node: Provider, engine: Engine, profile: EngineProfile, request: Request, now: float) -> None:
    node.timely_starts = 0 if request.set_back == 1 else node.timely_starts + 1
    request.admitted_s = now
    blocks = engine.blocks_used + blocks_for(engine.waiting_prompt + request.prompt_tokens)
    has_room = blocks <= profile.kv_blocks and engine.running + engine.waiting < profile.max_num_seqs
    request.first_batch = engine.running + 1 if has_room else 0  # a wait for room says nothing about speed
    request.first_kv_tokens = engine.kv_tokens + request.prompt_tokens
    request.prefilled = node.prefilled
    node.prefilled += request.stall_s / _prompt_token_s(node, profile)
    node.backlog_s += request.stall_s


def record_refusal(node: Provider, profile: EngineProfile, request: Request) -> None:
    """Undo `record_start` for a request that the engine has not taken."""
    node.prefilled -= request.stall_s / _prompt_token_s(node, profile)
    node.backlog_s -= request.stall_s


def record_unread(node: Provider, requests: list[Request], now: float) -> None:
    """Let prompts that a real engine has not yet read count as backlog, whatever was estimated, while their TTFT is at stake."""
    unread_s = sum(request.stall_s for request in requests if now < request.admitted_s + request.ttft_slo_s)
    if unread_s > backlog_s(node, now):
        node.backlog_s = unread_s
        node.paced_s = now


@jit
def _correct(node: Provider, change: float) -> None:
    node.pace_error = min(max(node.pace_error + change, _ERROR_RANGE[0]), _ERROR_RANGE[1])


@jit
def record_answer(node: Provider, engine: Engine, profile: EngineProfile, request: Request, tokens: int, now: float) -> None:
    """Compare an answer's time in the engine with the estimate for the same batch and prefills."""
    if request.first_batch == 0 or now <= request.admitted_s:
        return
    batch, kv_tokens = 0.5 * (request.first_batch + engine.running), 0.5 * (request.first_kv_tokens + engine.kv_tokens)
    expected_s = profile.http_overhead_s + per_sequence(request, tokens) * _decode_s(node, profile, batch, kv_tokens)
    expected_s += max(node.prefilled - request.prefilled, 0.0) * _prompt_token_s(node, profile)
    surprise = math.log((now - request.admitted_s) / expected_s)
    node.paced_answers = min(node.paced_answers + 1, _CORRECTED_BY)
    _correct(node, min(max(surprise / node.paced_answers, -_MAX_CHANGE), _MAX_CHANGE))


def record_prompt(node: Provider, estimated: int, counted: int) -> None:
    node.estimated_prompt += (estimated - node.estimated_prompt) / (node.paced_answers + 1)
    node.counted_prompt += (min(counted, _MAX_PROMPT_SCALE * estimated) - node.counted_prompt) / (node.paced_answers + 1)


def rebase(node: Provider, engine: Engine, former: EngineProfile, profile: EngineProfile) -> None:
    """Keep the estimate for the present load when a node has fitted its profile again, unless that estimate is still young."""

    def request_s(one: EngineProfile) -> float:
        decoding_s = node.mean_forecast * step_s(node, engine, one, 1, node.mean_prompt) / (engine.running + 1)
        return stall_s(node, one, node.mean_prompt + 1.0, 0.0) + decoding_s

    is_settled = node.paced_answers == _CORRECTED_BY
    _correct(node, math.log(request_s(former) / request_s(profile)) if is_settled else -node.pace_error)
