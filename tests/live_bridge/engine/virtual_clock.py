"""Runs tests in virtual time: timers of hours fire at once, and each run is the same."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from typing import Any

from benchmarks.virtual_loop import VirtualLoop


def run[T](coroutine: Coroutine[Any, Any, T], late_s: float = 0.0, seed: int = 0) -> T:
    """Run to the end in virtual time."""
    with asyncio.Runner(loop_factory=lambda: VirtualLoop(late_s, seed)) as runner:
        return runner.run(coroutine)


def in_virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Decorate an `async def` test of time limits: however busy the machine is, they are neither early nor late."""

    @functools.wraps(test)
    def wrapped(**arguments: Any) -> None:
        run(test(**arguments))

    return wrapped
