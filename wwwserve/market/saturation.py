"""Measured evidence that an engine is full, without which admission control holds no request. Nothing here reads a profile's speed.

An engine is full while its streams lag behind their objectives, or while more prompts wait for their prefill than keep it busy.
"""

import math
from collections.abc import Container, Sequence

from wwwserve.market import pacing
from wwwserve.market.jit import jit
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import Provider
from wwwserve.market.queues import Request

_WINDOW_STEPS, _WINDOW_S = 2, 0.25
"""An engine stays busy with the prompt tokens of this many steps, plus those that it has prefilled within this time."""
_MIN_LAG_S = 0.5
"""Lag that is no evidence: tokens arrive in bursts."""
_MAX_LAG_S = 5.0
"""Older lag is forgotten: the answers that had it have ended."""
_MAX_MARGIN_S = 1.5
"""An answer that is this far ahead of its objective survives the prefills that the engine already has."""
_MILD_LAG_S, _MILD_QUEUE = 1.5, 3
"""Below this lag, this many waiting requests are a chance cluster: holding them causes more misses than it prevents."""
_SHORT_ANSWER = 0.5
"""Share of its forecast at which an answer may already end."""
_RECOVERABLE = 0.3
"""Share of its remaining time that an answer can make up for, once prefills pause."""
_AT_RISK = 0.1
"""Share of a tier's answers that have to be further behind than that."""
_OVERLOAD_S = 2.0
_AIM = 0.85
"""Share of the allowed time per token up to which streams show that the engine has room."""


@jit
def has_prefill_queue(node: Provider, profile: EngineProfile) -> bool:
    return node.unread_tokens > _WINDOW_STEPS * profile.max_num_batched_tokens + node.read_tokens


@jit
def is_overloaded(node: Provider, now: float) -> bool:
    """Whether deferred requests wait, or one was just deferred or rejected."""
    return node.yielding > 0 or (node.set_backs > 0 and now < node.set_back_s + _OVERLOAD_S)


@jit
def must_catch_up(node: Provider, request: Request, now: float) -> bool:
    """Whether the answers lag too much to admit a request. A timely one waits only to save them from a miss."""
    if request.set_back == 1:
        return node.lag_s > _MIN_LAG_S
    is_mild = node.lag_s < _MILD_LAG_S and node.queued <= _MILD_QUEUE and not is_overloaded(node, now)
    return node.lag_s > _MIN_LAG_S and node.is_at_risk == 1 and not is_mild


@jit
def record_start(node: Provider, request: Request, cached: int) -> None:
    request.decoding_s = request.decoded = 0.0
    request.unread_tokens = max(request.prompt_tokens - cached, 1)
    node.unread_tokens += request.unread_tokens


def record_prefill(node: Provider, request: Request, within_s: float = 0.0) -> None:
    """Record that the engine has read a prompt, at some time in the last `within_s`."""
    node.read_tokens += request.unread_tokens * _WINDOW_S / max(within_s, _WINDOW_S)
    node.unread_tokens -= request.unread_tokens
    request.unread_tokens = 0


def record_removal(node: Provider, profile: EngineProfile, request: Request) -> None:
    """Refund the prefill of a request that leaves the engine unread: refused, failed or cancelled."""
    if request.unread_tokens:
        pacing.record_refusal(node, profile, request)
        node.unread_tokens -= request.unread_tokens
        request.unread_tokens = 0


def record_progress(
    node: Provider,
    running: Sequence[Request],
    read: int,
    tokens: float | None,
    stream_tiers: Container[int],
    means: Sequence[float],
    now: float,
) -> None:
    """Update the lag, and drop the estimated backlog that it does not confirm.

    running        the oldest first; the engine has read the prompts of the first `read`
    tokens         that an answer has gained since the last call; None = unknown
    stream_tiers   those with a running stream: `tpot_s` protects no other request
    means          measured length of answers by tier; 0 = none yet
    """
    span_s = now - node.sampled_s
    node.sampled_s = now
    node.read_tokens *= math.exp(-span_s / _WINDOW_S)
    answers = [request for request in running if not request.unread_tokens]
    if tokens is None or not answers:
        node.lag_s = 0.0
    else:
        _update_lag(node, answers, span_s, tokens, stream_tiers, means)
    for request in running[:read]:
        record_prefill(node, request, span_s)
    unread_s = sum(request.stall_s for request in running if request.unread_tokens)
    node.backlog_s = min(pacing.backlog_s(node, now), node.lag_s + unread_s)
    node.paced_s = now


def _protected_length(node: Provider, answers: Sequence[Request], mean: float) -> float:
    """The tokens that an answer must be able to get within `slo_s`, by the measured lengths of running and finished ones."""
    if not node.ignores_outliers:
        return max(*(request.generated for request in answers), mean, 1.0)
    lengths = sorted(request.decoded for request in answers)
    usual = pacing.USUAL_ANSWER * max(mean, lengths[len(lengths) // 2])
    return max(min(lengths[-1], usual), mean, 1.0)


def _update_lag(
    node: Provider, answers: Sequence[Request], span_s: float, tokens: float, stream_tiers: Container[int], means: Sequence[float]
) -> None:
    strictest_s, is_at_risk = math.inf, False
    for tier in {request.tier for request in answers}:
        members = [request for request in answers if request.tier == tier]
        pace_s = (node.tier_slo_s[tier] or max(node.tier_slo_s)) / _protected_length(node, members, means[tier])
        if tier in stream_tiers and node.tier_tpot_s[tier]:
            pace_s = min(pace_s, node.tier_tpot_s[tier])
        strictest_s = min(strictest_s, pace_s)
        behind = 0
        for request in members:
            request.decoding_s += span_s
            request.decoded += tokens
            remaining = max(_SHORT_ANSWER * pacing.per_sequence(request, request.forecast_tokens) - request.decoded, 0.0)
            margin_s = min((1.0 - _AIM) * pace_s * request.decoded, _MAX_MARGIN_S)
            if request.decoding_s + margin_s > pace_s * (request.decoded + _RECOVERABLE * remaining):
                behind += 1
        is_at_risk = is_at_risk or behind >= _AT_RISK * len(members)
    node.lag_s = min(max(node.lag_s + span_s - _AIM * strictest_s * tokens, 0.0), _MAX_LAG_S)
    node.is_at_risk = int(is_at_risk)
