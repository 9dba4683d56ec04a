"""Decides when a single environment moves from plain Python to compiled rules. Both give the same bytes.

Compiling takes as long as about ten episodes in plain Python, so a short program never waits for it, and a long one loses little.
"""

import math
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

from wwwserve.envs.sim.step import step_networks
from wwwserve.market.jit import COMPILED, MODE
from wwwserve.rule_cache import is_cached

BETWEEN_EPISODES_S, WITHIN_EPISODE_S = 15.0, 40.0
"""CPU seconds spent on plain tables in this process, after which the next reset, restore or copy compiles, or the next step."""


class WarmUp:
    def __init__(self) -> None:
        self._plain_s = 0.0

    def initial_form(self) -> bool | None:
        """Return whether a new environment uses compiled rules for good, or None if it starts with plain ones."""
        if MODE:
            return COMPILED
        if self.is_over(at_reset=True):
            self.end()
            return COMPILED
        _say_once(
            "wwwserve: the simulator starts in plain Python. If you play more than a few episodes, it pauses once to compile, "
            "for about a minute, and then runs much faster with the same results. RULES=compiled compiles at once.\n"
        )
        return None

    def is_over(self, *, at_reset: bool) -> bool:
        if at_reset:
            return self._plain_s >= BETWEEN_EPISODES_S or is_cached(step_networks)
        return self._plain_s >= WITHIN_EPISODE_S

    def end(self) -> None:
        """Note that one environment compiles, so that the others switch at their next step."""
        announce_compilation()
        self._plain_s = math.inf

    @contextmanager
    def timing(self) -> Iterator[None]:
        begun_s = time.thread_time()
        yield
        self._plain_s += time.thread_time() - begun_s


WARM_UP = WarmUp()


def announce_compilation() -> None:
    """Write to stderr that the first simulation takes longer, where no process has compiled the market's rules yet."""
    if COMPILED and not is_cached(step_networks):
        _say_once("compiling the market's rules, once for this version: about a minute\n")


@cache
def _say_once(text: str) -> None:
    sys.stderr.write(text)
