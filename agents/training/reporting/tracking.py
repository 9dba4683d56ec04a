"""Trackers of a run's metrics, tables, images and policies: W&B, TensorBoard or none; and the CSV file that every run writes.

A tracker is opened in the run's folder and leaves nothing outside it. Its library is imported only when it is chosen.
"""

import csv
import io
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from wwwserve.agents.training.config.settings import Tracking, Wandb
from wwwserve.agents.training.reporting.tracker import Row, Run, Tracker
from wwwserve.atomic_io import naming_full_disk, write_whole
from wwwserve.conf import ConfigError
from wwwserve.packages import install_command


def open_tracker(settings: Tracking, folder: Path, run: Run) -> Tracker:
    """Open the tracker that `settings` name, in the run's `folder`.

    errors   ConfigError when W&B is asked to be online and there is no API key, and when TensorBoard is not installed
    """
    if isinstance(settings, Wandb):
        from wwwserve.agents.training.reporting.tracking_wandb import WandbTracker

        return WandbTracker(settings, folder, run)
    if settings.name == "tensorboard":
        return TensorboardTracker(folder, run)
    return NoTracker()


class WatchedTracker:
    """Forwards all calls to another tracker, and metrics to `watch`, which may raise to end the run."""

    def __init__(self, tracker: Tracker, watch: Callable[[Mapping[str, float], int], None]) -> None:
        self._tracker, self._watch = tracker, watch
        self.id, self.where = tracker.id, tracker.where
        self.table, self.picture, self.artifact, self.finish = tracker.table, tracker.picture, tracker.artifact, tracker.finish

    def log(self, values: Mapping[str, float], step: int) -> None:
        """Write metrics, then show them."""
        self._tracker.log(values, step)
        self._watch(values, step)


class GuardedTracker:
    """Writes metrics to the run's file, and forwards all calls to a tracker whose failures must not end the run."""

    def __init__(self, start: Callable[[], Tracker], metrics: MetricsFile) -> None:
        self._metrics = metrics
        self._has_warned = False
        self._tracker: Tracker = NoTracker()
        with self._guard("this run is not tracked, but metrics.csv has all metrics"):
            self._tracker = start()
        self.id = self._tracker.id
        self.where = self._tracker.where

    def log(self, values: Mapping[str, float], step: int) -> None:
        self._metrics.log(values, step)
        with self._guard():
            self._tracker.log(values, step)

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Row], step: int) -> None:
        with self._guard():
            self._tracker.table(name, columns, rows, step)

    def picture(self, name: str, path: Path, step: int) -> None:
        with self._guard():
            self._tracker.picture(name, path, step)

    def artifact(self, path: Path, name: str, metadata: Mapping[str, Any], step: int) -> None:
        with self._guard():
            self._tracker.artifact(path, name, metadata, step)

    def finish(self, *, failed: bool = False) -> None:
        with self._guard():
            self._tracker.finish(failed=failed)

    @contextmanager
    def _guard(self, outcome: str = "metrics.csv still has all metrics") -> Iterator[None]:
        try:
            with naming_full_disk(self._metrics.folder):
                yield
        except ConfigError:
            raise
        except Exception as error:  # noqa: BLE001 - no result depends on a tracker
            if not self._has_warned:
                print(f"tracking: the tracker has failed ({_cause(error)}); {outcome}", file=sys.stderr)
            self._has_warned = True


def _cause(error: BaseException) -> str:
    """Describe an error in one line, with the errors that it wraps."""
    text = str(error)
    if isinstance(error, ValidationError):  # of wandb's settings
        text = "; ".join(f"{'.'.join(map(str, one['loc']))}: {one['msg']}, got {one['input']!r}" for one in error.errors())
    line = " ".join(f"{type(error).__name__}: {text}".split()).rstrip(":")
    if error.__cause__ and str(error.__cause__) not in text:
        return f"{line}, from {_cause(error.__cause__)}"
    return line


class NoTracker:
    """Discards everything."""

    id: str | None = None
    where: str | None = None

    def log(self, values: Mapping[str, float], step: int) -> None:
        """Do nothing."""

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Row], step: int) -> None:
        """Do nothing."""

    def picture(self, name: str, path: Path, step: int) -> None:
        """Do nothing."""

    def artifact(self, path: Path, name: str, metadata: Mapping[str, Any], step: int) -> None:
        """Do nothing."""

    def finish(self, *, failed: bool = False) -> None:
        """Do nothing."""


class MetricsFile:
    """A CSV file with one row a call and the column agent_steps first, which every run writes beside its tracker."""

    def __init__(self, path: Path) -> None:
        """Continue the file at `path`, if a run that is resumed there has left one."""
        self._path, self._columns = path, ["agent_steps"]
        self.folder = path.parent
        content = path.read_bytes() if path.exists() else b""
        if whole := content.rfind(b"\n") + 1:  # a killed run may have left half a line
            os.truncate(path, whole)
            self._columns = next(csv.reader(content[:whole].decode().splitlines()))
        else:
            path.unlink(missing_ok=True)

    def log(self, values: Mapping[str, float], step: int) -> None:
        """Append a row; new names become new columns, empty in the rows before."""
        row = {"agent_steps": step, **values}
        new = [name for name in row if name not in self._columns]
        if new or not self._path.exists():
            self._columns += new
            self._rewrite(self._rows())
        with naming_full_disk(self._path), self._path.open("a", newline="", encoding="utf-8") as text:
            csv.DictWriter(text, self._columns, restval="").writerow(row)

    def history(self) -> list[tuple[dict[str, float], int]]:
        """Return the arguments of each call of `log`."""
        rows = self._rows()
        return [({name: float(row[name]) for name in self._columns[1:] if row[name]}, int(row["agent_steps"])) for row in rows]

    def rewind(self, step: int, without: tuple[str, ...] = ()) -> None:
        """Drop the rows after `step`, which a resumed run logs again, and those with a metric whose prefix is in `without`."""
        dropped = [name for name in self._columns if name.startswith(without)]
        self._rewrite([row for row in self._rows() if int(row["agent_steps"]) <= step and not any(map(row.get, dropped))])

    def _rows(self) -> list[dict[str, str]]:
        if not self._path.exists():
            return []
        with self._path.open(newline="", encoding="utf-8") as text:
            return list(csv.DictReader(text))

    def _rewrite(self, rows: Sequence[Mapping[str, str]]) -> None:
        text = io.StringIO(newline="")
        writer = csv.DictWriter(text, self._columns, restval="")
        writer.writeheader()
        writer.writerows(rows)
        write_whole(self._path, text.getvalue().encode())


class TensorboardTracker:
    """Event files in the folder `tensorboard` of the run."""

    id: str | None = None

    def __init__(self, folder: Path, run: Run) -> None:
        try:
            from torch.utils.tensorboard import SummaryWriter
        except ModuleNotFoundError as error:
            way_out = f"{install_command(str(error.name))}, or take tracking=none"
            raise ConfigError(f"tracking=tensorboard: the package {error.name} is not installed; {way_out}") from error
        self.where: str | None = str(folder / "tensorboard")
        history = run.history or []
        is_continued = any(folder.glob("tensorboard/events.*"))
        purge_step = history[-1][1] + 1 if history and is_continued else None  # hides what was logged after the checkpoint
        self._writer = SummaryWriter(self.where, purge_step=purge_step)
        self._writer.add_text("config", f"```\n{json.dumps(dict(run.config), indent=1, default=str)}\n```", 0)
        self._writer.add_text("source", f"commit {run.source.commit}, {'with' if run.source.dirty else 'no'} local changes", 0)
        if not is_continued:
            for values, step in history:
                self.log(values, step)

    def log(self, values: Mapping[str, float], step: int) -> None:
        """Write and flush scalars, so that a viewer shows them at once."""
        for name, value in values.items():
            self._writer.add_scalar(name, value, step)
        self._writer.flush()

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Row], step: int) -> None:
        """Write a Markdown table as text."""
        lines = [" | ".join(map(str, row)) for row in (columns, ["---"] * len(columns), *rows)]
        self._writer.add_text(name, "\n".join(f"| {line} |" for line in lines), step)

    def picture(self, name: str, path: Path, step: int) -> None:
        import numpy as np
        from PIL import Image

        with Image.open(path) as image:
            self._writer.add_image(name, np.asarray(image.convert("RGB")), step, dataformats="HWC")

    def artifact(self, path: Path, name: str, metadata: Mapping[str, Any], step: int) -> None:
        """Note where the policy lies."""
        self._writer.add_text(f"artifact/{name}", f"{path}\n\n{json.dumps(dict(metadata), default=str)}", step)

    def finish(self, *, failed: bool = False) -> None:
        """Close the event file."""
        self._writer.close()
