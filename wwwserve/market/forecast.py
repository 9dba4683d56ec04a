"""Forecasts of answer lengths from what a provider can know: recent answers, and the request's limit."""

from wwwserve.market.jit import jit
from wwwserve.market.provider import INITIAL_OUTPUT_TOKENS, Provider

REMEMBERED = 50
"""Answers in the moving average: lengths have heavy tails."""


@jit
def record_answer(node: Provider, tier: int, tokens: int, max_tokens: int = 0) -> None:
    """Record the length of an answer to an own request, whose limit was `max_tokens`; 0 = none.

    The mean moves by the error of the capped forecast. Otherwise a low limit would count twice: in the mean, and as its cap.
    """
    expected = node.tier_answer_tokens[tier]
    if 0 < max_tokens < expected:
        if tokens >= max_tokens:  # it says nothing about longer answers
            return
        expected = float(max_tokens)
    node.tier_answers[tier] = min(node.tier_answers[tier] + 1, REMEMBERED)
    node.tier_answer_tokens[tier] += (tokens - expected) / node.tier_answers[tier]


@jit
def forecast_output(node: Provider, tier: int, max_tokens: int) -> int:
    """The mean length of recent answers in a tier, at most `max_tokens`."""
    mean = node.tier_answer_tokens[tier] if node.tier_answers[tier] > 0 else INITIAL_OUTPUT_TOKENS
    return max(min(int(mean), max_tokens), 1)
