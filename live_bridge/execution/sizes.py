"""Predicts the tokens of a local user's prompt and answer from the `usage` of earlier requests. Uses no clock and no file."""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from live_bridge.execution.request import BYTES_PER_TOKEN
from wwwserve.market import answer_lengths
from wwwserve.market.forecast import REMEMBERED

MAX_CLASSES = 2048
"""Of each of the three kinds; the least recently used one is forgotten."""
TEMPLATE_TOKENS = 4096
"""By how many tokens an engine may count a prompt longer than its request has bytes."""
_SHORT_PROMPT = 200
"""Added to both sides of a ratio: in a short prompt, the chat template and the request's fields outweigh the text."""


@dataclass(slots=True)
class Ratio:
    """The ratio of two sums, in which older requests fade."""

    numerator: float = 0.0
    denominator: float = 0.0

    def add(self, numerator: float, denominator: float) -> None:
        self.numerator += numerator - self.numerator / REMEMBERED
        self.denominator += denominator - self.denominator / REMEMBERED

    def value_or(self, default: float) -> float:
        return self.numerator / self.denominator if self.denominator else default


def _plausible(tokens: int, estimated: int) -> int:
    """Limit the count of a prompt by its bytes. This runs twice for each request, and `min` and `max` take longer."""
    least, most = 1 + estimated // 8, BYTES_PER_TOKEN * estimated + TEMPLATE_TOKENS
    return least if tokens < least else most if tokens > most else tokens  # noqa: FURB136


class PromptScale(Ratio):
    """Prompt tokens as engines count them, over the estimate from their bytes."""

    def record(self, estimated: int, counted: int) -> None:
        self.add(_plausible(counted, estimated) + _SHORT_PROMPT, estimated + _SHORT_PROMPT)

    def expect(self, estimated: int) -> int:
        tokens = round(self.value_or(1.0) * (estimated + _SHORT_PROMPT) - _SHORT_PROMPT)
        return _plausible(tokens, estimated)


@dataclass(eq=False)
class SizeClass(answer_lengths.AnswerLengths):
    count: int = 0
    mean: float = 0.0
    ended_tokens: float = 0.0
    outgrowing: int = 0
    running: int = 0
    running_tokens: float = 0.0
    prompts: PromptScale = field(default_factory=PromptScale)
    speed: Ratio = field(default_factory=Ratio)  # tokens of answers per s of their execution


Classes = tuple[SizeClass, SizeClass, SizeClass]
"""From coarse to fine."""


class Source(NamedTuple):
    model: str
    tier: int
    application: str  # names no key


@dataclass(slots=True)
class Size:
    """A request's forecast. Answers are in tokens of one choice."""

    classes: Classes
    estimated_prompt: int  # from its bytes
    limit: int | None  # that its client states
    prompt: int
    answer: int

    @property
    def is_unknown(self) -> bool:
        """Whether the lengths of its model and tier are in doubt."""
        return self.classes[0].outgrowing > 0

    @property
    def tokens_per_s(self) -> float:
        """The measured speed of such answers; infinite before the first."""
        speed = math.inf
        for one in self.classes:
            speed = one.speed.value_or(speed)
        return speed


class SizeEstimator:
    def __init__(self) -> None:
        self._levels: list[dict[str, SizeClass]] = [{}, {}, {}]  # the least recently used first
        self._recent: dict[tuple[Source, int, int], Classes] = {}  # saves most requests the search in those
        self._surveyed: set[SizeClass] = set()

    def _class(self, level: int, name: str) -> SizeClass:
        classes = self._levels[level]
        classes[name] = classes.pop(name) if name in classes else SizeClass()
        if len(classes) > MAX_CLASSES:
            del classes[next(iter(classes))]
        return classes[name]

    def _classes(self, source: Source, limit_class: int, prompt_class: int) -> Classes:
        tier = f"{source.model} {source.tier}"
        application = f"{tier} {source.application} {limit_class}"
        return self._class(0, tier), self._class(1, application), self._class(2, f"{application} {prompt_class}")

    def expect(self, source: Source, estimated_prompt: int, limit: int | None) -> Size:
        """Clients that share a key and state very different limits count as different applications."""
        key = source, (limit or 0).bit_length(), answer_lengths.prompt_class(estimated_prompt)
        classes = self._recent.get(key)
        if classes is None:
            if len(self._recent) >= MAX_CLASSES // 4:
                self._recent.clear()
            classes = self._recent[key] = self._classes(*key)
        for one in reversed(classes):
            scale = one.prompts
            if scale.denominator:
                break
        return Size(classes, estimated_prompt, limit, scale.expect(estimated_prompt), answer_lengths.expect(classes, limit or 0))

    def record(self, size: Size, prompt: int, answer: int, span_s: float, *, is_complete: bool = True) -> None:
        """Learn from the counts of an execution that took `span_s`; 0 = unknown. An incomplete answer is a lower bound."""
        answer = min(answer, size.limit or answer)
        for one in size.classes:
            if prompt:
                one.prompts.record(size.estimated_prompt, prompt)
            if answer:
                one.speed.add(answer, span_s)
        if answer:
            answer_lengths.record_answer(size.classes, answer, (size.limit or 0) if is_complete else answer)

    def record_closed(self, size: Size, tokens: float) -> None:
        """Count an answer that its client has stopped against the running ones, which would otherwise leave the demand unknown."""
        for one in size.classes:
            one.ended_tokens += tokens

    def survey(self, running: Iterable[tuple[Size, float]]) -> None:
        """Take the running requests that may exceed their forecast, each with its tokens so far."""
        for one in self._surveyed:
            one.running = 0
            one.running_tokens = 0.0
        for size, tokens in running:
            self._surveyed.update(size.classes)
            answer_lengths.record_running(size.classes, tokens)
        for one in self._surveyed:
            answer_lengths.end_survey(one)
        self._surveyed = {one for one in self._surveyed if one.running}

    def to_json(self) -> list[dict[str, list[float]]]:
        return [
            {name: [one.count, one.mean, one.prompts.numerator, one.prompts.denominator] for name, one in classes.items()}
            for classes in self._levels
        ]

    @classmethod
    def from_json(cls, saved: Any) -> SizeEstimator:
        """Raise ValueError, TypeError or AttributeError for what `to_json` has not written."""
        estimator = cls()
        for level, classes in zip(range(3), saved, strict=True):
            for name, values in classes.items():
                if not all(value == 0 or 1e-3 <= value <= 1e12 for value in values):
                    raise ValueError(f"{name!r} is out of range: {values}")
                one = estimator._class(level, name)
                count, one.mean, one.prompts.numerator, one.prompts.denominator = values
                one.count = min(int(count), REMEMBERED)  # the traffic may have changed meanwhile
                one.ended_tokens = one.count * one.mean
        return estimator
