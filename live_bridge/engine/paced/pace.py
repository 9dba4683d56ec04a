"""When the steps of a paced engine end, and whether the host keeps up. This module does not import vLLM."""

import json
import math
import random
import re
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import NamedTuple

from wwwserve.market.engine_model import iteration_s
from wwwserve.market.profile import EngineProfile

CATCH_UP_S = 0.25
"""The following steps make up for a stall of the host up to this long. The rest is lost."""
WINDOW_S, MAX_LOST_SHARE = 10.0, 0.02
"""An engine warns if it loses more than this share of this much work."""
_WARNING = "this host cannot keep the pace: paced vLLM lost"


@dataclass(frozen=True)
class Pace:
    profile: EngineProfile
    slowdown: float = 1.0  # time of a step over the profile's
    noise: float = 0.0  # standard deviation of the time of a step, over its mean

    def to_json(self) -> str:
        return json.dumps(asdict(replace(self, profile=replace(self.profile, source="", corrections=None))))

    @classmethod
    def from_json(cls, text: str) -> "Pace":
        values = json.loads(text)
        return cls(EngineProfile(**values.pop("profile")), **values)


class Chunk(NamedTuple):
    """One request's part of a step."""

    tokens: int
    computed: int  # tokens already in the KV cache
    is_decode: bool


def step_s(pace: Pace, chunks: Iterable[Chunk]) -> float:
    """Return the duration of a step. The noise is log-normal, and keeps the mean."""
    decodes = kv_tokens = prefill = 0
    attention = 0.0
    for tokens, computed, is_decode in chunks:
        if is_decode:
            decodes += 1
            kv_tokens += computed + 1
        else:
            prefill += tokens
            attention += tokens * (computed + 0.5 * tokens)
    variance = math.log1p(pace.noise**2)
    noise = random.lognormvariate(-0.5 * variance, math.sqrt(variance))
    return float(pace.slowdown * noise * iteration_s(pace.profile, decodes, kv_tokens, prefill, attention))


class StepClock:
    """Steps follow each other by the clock, so that the host's own work between them does not slow the engine."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._due_s = -math.inf
        self._worked_s = self._lost_s = 0.0

    def schedule(self, duration_s: float, now_s: float, *, was_idle: bool) -> float:
        """Return when the next step ends."""
        start_s = max(self._due_s, now_s if was_idle else now_s - CATCH_UP_S)
        if not was_idle:
            self._lost_s += start_s - self._due_s
        self._due_s = start_s + duration_s
        self._worked_s += duration_s
        if self._worked_s + self._lost_s >= WINDOW_S:
            if self._lost_s > MAX_LOST_SHARE * self._worked_s:
                self._warn(f"{_WARNING} {self._lost_s:.2f} s in {self._worked_s:.1f} s of steps")
            self._worked_s = self._lost_s = 0.0
        return self._due_s


def lag_warning(logs: Iterable[Path]) -> str:
    """Sum up the warnings in the logs of engines; empty if the host has kept the pace."""
    texts = (log.read_text(encoding="utf-8", errors="replace") for log in logs if log.exists())
    lost_s = sum(float(seconds) for text in texts for seconds in re.findall(rf"{_WARNING} (\d+\.\d+) s", text))
    return f"{_WARNING} {lost_s:.1f} s in total; use fewer engines, less load or an idle host" if lost_s else ""
