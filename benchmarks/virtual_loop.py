"""A loop whose time passes only when nothing is left to do: timers of hours fire at once, and each run is the same."""

import asyncio
import random
import selectors
from collections.abc import Callable
from typing import Any


class _Selector(selectors.DefaultSelector):
    loop: VirtualLoop

    def select(self, timeout: float | None = None) -> list[Any]:
        events = super().select(0) if self.loop.has_sockets or timeout != 0 else []
        if not events and timeout is None:
            raise AssertionError("the loop waits for something that will never come")
        if not events and timeout:
            self.loop.now_s += timeout + self.loop.lag()
        return events


class VirtualLoop(asyncio.SelectorEventLoop):
    """Time begins at 100 s; each timer fires up to `late_s` late."""

    has_sockets = True  # otherwise it polls only for signals, before time passes

    def __init__(self, late_s: float = 0.0, seed: int = 0) -> None:
        self.now_s = 100.0
        self._chance, self._late_s = random.Random(seed), late_s
        selector = _Selector()
        selector.loop = self
        super().__init__(selector)

    def time(self) -> float:
        return self.now_s

    def lag(self) -> float:
        return self._chance.uniform(0.0, self._late_s)


class ThreadlessLoop(VirtualLoop):
    """Runs the work of threads at once: virtual time would not wait for them."""

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Task[Any]:  # type: ignore[override]
        async def call() -> Any:
            return func(*args)

        return self.create_task(call())
