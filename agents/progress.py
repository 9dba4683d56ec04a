"""Shows progress: a bar in a terminal; elsewhere occasional lines."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from multiprocessing import parent_process
from types import TracebackType
from typing import Self, TextIO

from rich.console import Console
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
)

LINE_EVERY_S = 10.0
"""Time between two lines without a terminal; the first iteration prints its line at once."""


class LearningProgress:
    """Counts agent-steps from `done` to `total`; a context manager, so that the terminal is left as it was."""

    def __init__(self, name: str, done: int, total: int, stream: TextIO | None = None) -> None:
        self._name, self._total = name, total
        self._stream = stream or sys.stderr
        self._first_step = self._last_step = done
        self._spent_s = 0.0
        self._last_line_s = -LINE_EVERY_S
        self._bar: Progress | None = None
        if self._stream.isatty() and parent_process() is None:  # bars of runs side by side would overwrite each other
            columns = (
                TaskProgressColumn(),
                BarColumn(),
                MofNCompleteColumn(),
                TextColumn("{task.fields[rate]}"),
                TimeRemainingColumn(),
            )
            self._bar = Progress(TextColumn(name), *columns, console=Console(file=self._stream))
            self._task = self._bar.add_task(name, total=total, completed=done, rate="")

    def __enter__(self) -> Self:
        if self._bar:
            self._bar.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._bar:
            self._bar.stop()

    def expect(self, total: int) -> None:
        """Change the total, as a time limit does."""
        self._total = total
        if self._bar:
            self._bar.update(self._task, total=total)

    def show(self, done: int, steps_per_s: float, reward: float) -> None:
        """Show one iteration.

        done         agent-steps so far
        steps_per_s  of this iteration
        reward       mean of a step
        """
        rate = f"{steps_per_s:,.0f} agent-steps/s  reward {reward:+.4f}"
        if self._bar:
            self._bar.update(self._task, completed=min(done, self._total), rate=rate)
            return
        self._spent_s += (done - self._last_step) / max(steps_per_s, 1e-9)
        self._last_step = done
        now_s = time.monotonic()
        if done < self._total and now_s - self._last_line_s < LINE_EVERY_S:
            return
        self._last_line_s = now_s
        mean_step_s = self._spent_s / max(done - self._first_step, 1)  # an iteration with an evaluation is far slower
        left = timedelta(seconds=round(max(0, self._total - done) * mean_step_s))
        self._stream.write(f"{self._name}: {done:,} of {self._total:,} agent-steps  {rate}  {left} left\n")
        self._stream.flush()


def _progress_lines(name: str, total: int) -> Callable[..., None]:
    done, last_line_s = 0, time.monotonic()

    def advance(steps: int = 1) -> None:
        nonlocal done, last_line_s
        done += steps
        if done < total and time.monotonic() >= last_line_s + LINE_EVERY_S:
            last_line_s = time.monotonic()
            print(f"{name}: {100 * done // total}%", file=sys.stderr, flush=True)

    return advance


@contextmanager
def progress_bar(name: str, total: int) -> Iterator[Callable[..., None]]:
    """Show a bar of `total` steps in a terminal, and lines elsewhere; yields what advances it, by default by one step."""
    if not sys.stderr.isatty():
        yield _progress_lines(name, total)
        return
    columns = (TextColumn(name), BarColumn(), TaskProgressColumn(), TimeRemainingColumn())
    with Progress(*columns, console=Console(file=sys.stderr), transient=True) as bar:
        yield partial(bar.advance, bar.add_task(name, total=total))
