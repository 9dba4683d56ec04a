"""Shows progress: a bar in a terminal, and a line from time to time in a log."""

import math
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing import parent_process
from typing import Any

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeRemainingColumn

LINE_EVERY_S = 10.0


class _Display(Progress):
    """One task. Without a terminal, rich itself shows nothing until the end."""

    def __init__(self, name: str, text: str, done: int, total: int, *, transient: bool) -> None:
        self._is_log = not sys.stderr.isatty() or parent_process() is not None  # bars side by side would overwrite each other
        bar = () if self._is_log else (BarColumn(),)
        columns = TextColumn("{task.description}:", markup=False), *bar, TextColumn(text), TimeRemainingColumn(), "left"
        console = Console(file=sys.stderr, width=200 if self._is_log else None, force_jupyter=False)
        super().__init__(*columns, console=console, transient=transient, disable=self._is_log, speed_estimate_period=600.0)
        self._task = self.add_task(name, total=total, completed=done, rate="")
        self._last_line_s = time.monotonic()

    def report(self, *, is_due: bool = False, **values: Any) -> None:
        self.update(self._task, **values)
        if self._is_log and (is_due or time.monotonic() >= self._last_line_s + LINE_EVERY_S):
            self._last_line_s = time.monotonic()
            self.console.print(self)


class LearningProgress(_Display):
    """Counts agent-steps from `done` to `total`. A log always gets the first and the last iteration."""

    def __init__(self, name: str, done: int, total: int) -> None:
        text = "{task.completed:,.0f} of {task.total:,.0f} agent-steps  {task.fields[rate]} "
        super().__init__(name, text, done, total, transient=False)
        self._last_line_s = -math.inf

    def expect(self, total: int) -> None:
        """Change the total, as a time limit does."""
        self.update(self._task, total=total)

    def show(self, done: int, steps_per_s: float, reward: float) -> None:
        """Show one iteration: the agent-steps so far, its own speed, and the mean reward of its steps."""
        is_due = self._last_line_s == -math.inf or done >= (self.tasks[0].total or 0)
        self.report(is_due=is_due, completed=done, rate=f"{steps_per_s:,.0f} agent-steps/s  reward {reward:+.4f}")


@contextmanager
def progress_bar(name: str, total: int) -> Iterator[Callable[..., None]]:
    """Yield what advances a bar of `total` steps, by default by one step."""
    with _Display(name, "{task.percentage:.0f}%", 0, total, transient=True) as display:
        yield lambda steps=1: display.report(advance=steps)
