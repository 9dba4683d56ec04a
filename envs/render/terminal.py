"""Draws a market as a table of text."""

import io
import sys
import time
import weakref
from typing import TYPE_CHECKING, Any

import numpy as np

from wwwserve.envs.render.snapshot import Snapshot
from wwwserve.market.power import STATE_NAMES
from wwwserve.market.provider import SERVING

if TYPE_CHECKING:
    from rich.table import Table

TEXT_WIDTH = 80
MOST_NAMED = 3
"""Executors that a row names, those with most of the provider's work."""


class Display:
    """Shows each scene once. It redraws the table in place, or prints one after another in a pipe or beside another display."""

    def __init__(self, frames_per_s: float) -> None:
        from rich import get_console
        from rich.file_proxy import FileProxy
        from rich.live import Live

        self._console = console = get_console()
        self._frame_s = 1.0 / frames_per_s
        self._next_frame_s = 0.0
        self._shown = ""
        self._live: Live | None = None
        can_redraw = console.is_jupyter or (console.is_terminal and not console.is_dumb_terminal)
        if can_redraw and not isinstance(sys.stdout, FileProxy):  # a live display of rich redirects stdout
            self._live = Live(auto_refresh=False)
            self._live.start()
            weakref.finalize(self, self._live.stop)  # restores the cursor in a program that never calls close

    def show(self, scene: Snapshot) -> None:
        shown = text(scene)
        if shown == self._shown:
            return
        self._shown = shown
        if self._live is None:
            self._console.print(table(scene))
            return
        time.sleep(max(0.0, self._next_frame_s - time.monotonic()))
        self._next_frame_s = time.monotonic() + self._frame_s
        self._live.update(table(scene), refresh=True)

    def close(self) -> None:
        if self._live is not None:
            self._live.stop()


def text(scene: Snapshot) -> str:
    """Write the table as plain text."""
    from rich.console import Console

    stream = io.StringIO()
    Console(file=stream, width=TEXT_WIDTH, color_system=None, force_terminal=False, legacy_windows=False).print(table(scene))
    return stream.getvalue()


def table(scene: Snapshot) -> "Table":
    """Make the table of a network, one row a provider; it fits a terminal of 80 columns.

    Its columns `in` and `out` are delegated requests: of other providers, and to them.
    """
    from rich.table import Table

    met = "-" if np.isnan(scene.market_attainment) else f"{scene.market_attainment:.0%}"
    title = f"{scene.title}: {scene.now_s:g} of {scene.horizon_s:g} s, {met} of the latest requests attained"
    out = Table(title=title, title_justify="left", box=None, pad_edge=False)
    out.add_column("", no_wrap=True)
    for name in ("run", "wait", "in", "out", "KV", "met", "credit", "stake", "held"):
        out.add_column(name, justify="right", no_wrap=True)
    out.add_column("delegates to", no_wrap=True)
    for p in range(len(scene.online)):
        out.add_row(*_row(scene, p), style=None if scene.online[p] else "dim")
    return out


def _row(scene: Snapshot, p: int) -> list[str]:
    sums = scene.credits
    share = scene.attainment[p]
    load: list[Any] = [scene.running[p], scene.waiting[p], scene.delegated_in[p], scene.delegated_out[p]]
    state = STATE_NAMES[scene.power[p]] if scene.power is not None and scene.power[p] != SERVING else ""
    return [
        f"provider_{p}",
        *(str(value) for value in load),
        f"{scene.kv_usage[p]:.0%}",
        "-" if np.isnan(share) else f"{share:.0%}",
        f"{sums['credit'][p]:.1f}",
        f"{sums['stake'][p]:.1f}",
        f"{sums['escrow'][p] + sums['unbonding'][p]:.1f}",
        f"{state} {_executors(scene, p)}".strip() if scene.online[p] else "offline",
    ]


def _executors(scene: Snapshot, p: int) -> str:
    """Name the providers that have most of this one's work."""
    others = [int(q) for q in np.argsort(-scene.flows[p], kind="stable") if scene.flows[p, q]]
    return " ".join(str(q) for q in others[:MOST_NAMED]) + (" .." if len(others) > MOST_NAMED else "")
