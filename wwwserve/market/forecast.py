"""Forecasts of answer lengths from what a provider can know: recent answers, and the request's limit."""

from wwwserve.market.jit import jit
from wwwserve.market.provider import INITIAL_OUTPUT_TOKENS, Provider

REMEMBERED = 50
"""Answers in the moving average: lengths have heavy tails."""


@jit
def record_answer(node: Provider, tier: int, tokens: int) -> None:
    """Record the length of an answer to an own request."""
    node.tier_answers[tier] = min(node.tier_answers[tier] + 1, REMEMBERED)
    node.tier_answer_tokens[tier] += (tokens - node.tier_answer_tokens[tier]) / node.tier_answers[tier]


@jit
def forecast_output(node: Provider, tier: int, max_tokens: int) -> int:
    """The mean length of recent answers in a tier, at most `max_tokens`."""
    mean = node.tier_answer_tokens[tier] if node.tier_answers[tier] > 0 else INITIAL_OUTPUT_TOKENS
    return max(min(int(mean), max_tokens), 1)
