"""Compares a node's forecasts with what it then measures, and tells a lasting error from noise."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

PROMPT, ANSWER, SPEED = "prompt_tokens", "answer_tokens", "token_seconds"
PERIOD_S = 60.0
MAX_MODELS = 200


class _Rule(NamedTuple):
    """An error lasts if it exceeds `factor` in so many `periods` in a row, each of at least PERIOD_S and so many `answers`."""

    factor: float
    periods: int
    answers: int
    text: str


_RULES = {
    PROMPT: _Rule(1.5, 3, 10, "prompts have {measured:.0f} tokens, but the node expects {forecast:.0f}"),
    ANSWER: _Rule(2.0, 5, 50, "answers have {measured:.0f} tokens, but the node expects {forecast:.0f}"),  # heavy-tailed
    SPEED: _Rule(1.5, 3, 5, "answers take {measured:.3g} s per token, but the node expects {forecast:.3g} s"),
}
_PROMPT_ADVICE = "give each application an API key of its own, so that the node can tell their prompts apart"
_ANSWER_ADVICE = "give each application an API key of its own, and check the lengths that clients state"


@dataclass(slots=True)
class _Period:
    start_s: float
    answers: int = 0
    units: float = 0.0
    forecast: float = 0.0
    measured: float = 0.0


class Comparison:
    """One quantity of one model or engine."""

    def __init__(self, quantity: str, advice: str) -> None:
        self._quantity, self._rule, self._advice = quantity, _RULES[quantity], advice
        self._closed: deque[_Period] = deque(maxlen=self._rule.periods)
        self._open: _Period | None = None

    def add(self, now: float, forecast: float, measured: float, units: float = 1.0) -> None:
        """Record an answer. The report has means per unit."""
        period = self._open = self._open or _Period(now)
        period.answers += 1
        period.units += units
        period.forecast += forecast
        period.measured += measured
        if period.answers >= self._rule.answers and now - period.start_s >= PERIOD_S:
            self._closed.append(period)
            self._open = None

    def report(self, subject: str) -> list[dict[str, Any]]:
        """Return a row with the means of the latest two periods; none before the first answer."""
        rule, latest = self._rule, [period for period in (*self._closed, self._open) if period][-2:]
        if not latest:
            return []
        units = sum(period.units for period in latest)
        forecast = sum(period.forecast for period in latest) / units
        measured = sum(period.measured for period in latest) / units
        pairs = [(forecast, measured), *((period.forecast, period.measured) for period in self._closed)]
        is_low = all(actual > rule.factor * expected for expected, actual in pairs)
        is_high = all(expected > rule.factor * actual for expected, actual in pairs)
        warning = None
        if len(self._closed) == rule.periods and (is_low or is_high):
            warning = f"{subject}: {rule.text.format(forecast=forecast, measured=measured)}; {self._advice}"
        means = {"forecast": forecast, "measured": measured, "answers": sum(period.answers for period in latest)}
        return [{"quantity": self._quantity, "subject": subject, **means, "warning": warning}]


class Forecasts:
    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._sizes: dict[str, tuple[Comparison, Comparison]] = {}

    def record_sizes(
        self, model: str, expected_prompt: float, counted_prompt: int, expected_answer: float, counted_answer: int
    ) -> None:
        """Record the tokens of a request that has ended; a count of 0 is unknown."""
        if model not in self._sizes and len(self._sizes) >= MAX_MODELS:
            model = "other"
        if model not in self._sizes:
            self._sizes[model] = Comparison(PROMPT, _PROMPT_ADVICE), Comparison(ANSWER, _ANSWER_ADVICE)
        prompts, answers = self._sizes[model]
        now = self._now()
        if counted_prompt:
            prompts.add(now, expected_prompt, counted_prompt)
        if counted_answer:
            answers.add(now, expected_answer, counted_answer)

    def report(self) -> list[dict[str, Any]]:
        return [row for model, both in self._sizes.items() for one in both for row in one.report(model or "(unnamed)")]
