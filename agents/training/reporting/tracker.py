"""What every tracker offers a run, and is told about it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from wwwserve.agents.git_info import Source

Row = Sequence[str | int | float]


@dataclass(frozen=True)
class Run:
    """Metadata of a run for the tracker."""

    name: str  # such as ppo_wwwserve_s0
    group: str  # runs that belong together, such as one scenario's
    job_type: str  # train, eval
    tags: tuple[str, ...]
    config: Mapping[str, Any]  # resolved, plain
    source: Source
    resumed_id: str | None  # tracker's own id of the run that this one continues
    history: Sequence[tuple[Mapping[str, float], int]] | None = None  # the metrics and steps of a resumed run so far
    variant: str | None = None  # what tells it from other runs of that name in a sweep, such as agents.gamma=0.9


class Tracker(Protocol):
    """The interface of all trackers; `step` counts agent-steps and never decreases."""

    id: str | None  # the tracker's own name for the run; a checkpoint keeps it, so that a resumed run goes on under it
    where: str | None  # address or file in which a person finds the run

    def log(self, values: Mapping[str, float], step: int) -> None:
        """Write metrics by name; call it once an iteration, not once a step."""

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Row], step: int) -> None:
        """Write a table."""

    def picture(self, name: str, path: Path, step: int) -> None:
        """Write a PNG file."""

    def artifact(self, path: Path, name: str, metadata: Mapping[str, Any], step: int) -> None:
        """Keep a policy's folder under a name, with what is known of it."""

    def finish(self, *, failed: bool = False) -> None:
        """Write what is left and close; a second call does nothing."""


def wandb_run(tracker: Tracker) -> str | None:
    """Return the address of the W&B run for a card, or its id if it is offline."""
    return tracker.where if tracker.where and tracker.where.startswith("http") else tracker.id
