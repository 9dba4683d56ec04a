"""The training loop that all learners share: logging, progress, time limit, and checkpoints from which training can resume.

A checkpoint holds the weights and optimiser states of a run in one file. It is written with torch.save and read with
weights_only=True, so that no code in a file is ever run.
"""

import io
import math
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from pickle import UnpicklingError
from types import TracebackType
from typing import Any, NamedTuple, Protocol, Required, Self, TypedDict, Unpack
from zipfile import is_zipfile

import torch

from wwwserve.agents.policies.input_ranges import RangeRecorder, Ranges
from wwwserve.agents.progress import LearningProgress
from wwwserve.agents.training.config.settings import Learner, ReserveLearner
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.stored.run_state import CHECKPOINT_FILE, checkpoint_files
from wwwserve.atomic_io import write_whole
from wwwserve.errors import warn_once

Probe = Callable[[], Mapping[str, float]]
"""Returns metrics after every step of the environment; they are logged as means over an iteration."""
_RECORDER = "input_ranges"
QUOTE_SEARCH = "quote_search"
"""The entries of a checkpoint's states that belong to no part of the learner."""
EXPORT = "export"
"""The state of a run of `agents=exported` in place of a learner's: the checksum of its network."""


class LearningError(RuntimeError):
    """Learning has diverged: the loss is no longer a number."""


@dataclass(frozen=True)
class Trained:
    """The result of a training run."""

    policy: torch.nn.Module  # of Stable-Baselines3, or an actor: what wwwserve.agents.export.export takes
    steps: int  # agent-steps, those before a resume included
    wall_s: float  # of learning, those before a resume included
    ranges: Ranges | None = None  # of the observed entries
    quote_steps: int = 0  # agent-steps of the quote search
    imitation_steps: int = 0
    warm_start_steps: int = 0  # of all stages of the policies that it began with


class CheckpointError(ValueError):
    """A checkpoint cannot be used: not there, damaged, or of another network."""


class Part(Protocol):
    """A component of a learner with a state: a network, an optimiser, a league."""

    def state_dict(self) -> dict[str, Any]:
        """Return the state as tensors and plain values."""

    def load_state_dict(self, state_dict: dict[str, Any]) -> object:
        """Restore a state of `state_dict`."""


class Checkpoint(NamedTuple):
    """The state of a run that resuming needs."""

    steps: int  # agent-steps so far
    wall_s: float  # of learning so far
    tracker_id: str | None  # the tracker's own name for the run
    states: dict[str, dict[str, Any]]  # part -> its state_dict

    @property
    def input_counts(self) -> torch.Tensor | None:
        """The histograms of a RangeRecorder; checkpoints up to 0.9.0 have none."""
        return self.states.get(_RECORDER, {}).get("counts")


def write_checkpoint(path: Path, checkpoint: Checkpoint) -> None:
    """Replace the checkpoint atomically."""
    content = io.BytesIO()
    torch.save(checkpoint._asdict(), content)
    write_whole(path, content.getvalue())


def read_checkpoint(path: Path) -> Checkpoint:
    """Read a checkpoint from a file or from a run's folder.

    errors   CheckpointError
    """
    file = path / CHECKPOINT_FILE if path.is_dir() else path
    if not file.exists():
        raise CheckpointError(
            f"{path}: there is no checkpoint; a run writes {CHECKPOINT_FILE} into its folder, "
            "the first after agents.checkpoint_every steps"
        )
    reason = "it is truncated, or another program wrote it"
    if is_zipfile(file):
        try:
            return Checkpoint(**torch.load(file, weights_only=True))
        except (RuntimeError, UnpicklingError, TypeError, ValueError, EOFError) as error:
            reason = str(error).partition("\n")[0]
    raise CheckpointError(f"{file}: is not a valid checkpoint of this version ({reason}); start again without resume")


def latest_checkpoint(folder: Path) -> Checkpoint:
    """Read the newest checkpoint of a run that is not damaged; CheckpointError if there is none."""
    files = checkpoint_files(folder)
    for file in files:
        with suppress(CheckpointError):
            checkpoint = read_checkpoint(file)
            if file != files[0]:
                warn_once(f"resume: {files[0]} is damaged; continuing from {file.name}")
            return checkpoint
    return read_checkpoint(files[0] if files else folder)  # raises the reason


def restore(checkpoint: Checkpoint, parts: Mapping[str, Part]) -> None:
    """Put the states of a checkpoint into the parts of a learner.

    errors   CheckpointError when they are of another learner, or of networks of another size
    """
    stored = [name for name in checkpoint.states if name not in {_RECORDER, QUOTE_SEARCH}]
    if set(stored) != parts.keys():
        found, wanted = (", ".join(names) for names in (stored, parts))
        raise CheckpointError(f"resume: the checkpoint holds {found}, and this learner needs {wanted}; give agents= of that run")
    for name, part in parts.items():
        try:
            part.load_state_dict(checkpoint.states[name])
        except (RuntimeError, ValueError) as error:
            reason = " ".join(str(error).split())
            raise CheckpointError(f"resume: {name} has a different size; give agents.hidden of that run ({reason})") from error


def minibatch_rows(rows: int, least: int) -> int:
    """Cut a rollout into equal minibatches of at least `least` rows, as many as divide it; a small rollout is one minibatch."""
    parts = next(parts for parts in range(max(1, rows // least), 0, -1) if rows % parts == 0)
    return rows // parts


class LoopOptions(TypedDict, total=False):
    """What a learner passes on to `TrainingLoop.of`."""

    folder: Required[Path]
    resumed: Checkpoint | None
    probe: Probe | None
    on_checkpoint: Callable[[Trained], None]
    on_update: Callable[[Trained], None]
    recorder: RangeRecorder
    saves_every_update: bool


class TrainingLoop:
    """The iterations of one run, counted: a context manager around learning.

    parts     of the learner, to be kept in checkpoints
    folder    of the run; it gets checkpoint_STEPS.pt each time, and the latest as checkpoint.pt
    resumed   checkpoint that the run goes on from
    on_save   called with agent-steps and seconds of learning at each checkpoint
    on_update called likewise before the first iteration, and after each
    recorder  of the inputs, to be kept in checkpoints
    saves_every_update  whether checkpoint.pt is also written between the numbered checkpoints
    """

    def __init__(
        self,
        settings: Learner | ReserveLearner,
        tracker: Tracker,
        parts: Mapping[str, Part],
        folder: Path,
        resumed: Checkpoint | None = None,
        probe: Probe | None = None,
        on_save: Callable[[int, float], None] = lambda _steps, _wall_s: None,
        on_update: Callable[[int, float], None] = lambda _steps, _wall_s: None,
        *,
        recorder: RangeRecorder | None = None,
        saves_every_update: bool = False,
    ) -> None:
        self._recorder = recorder
        self._quote_search = resumed.states.get(QUOTE_SEARCH) if resumed else None
        self._saves_every_update = saves_every_update
        self._on_save, self._on_update = on_save, on_update
        self.steps = resumed.steps if resumed else 0  # agent-steps so far
        self.wall_s = self._before_s = resumed.wall_s if resumed else 0.0  # of learning so far
        self.over = self.steps >= settings.steps
        self._settings, self._tracker, self._parts, self._probe = settings, tracker, parts, probe
        self._path, self._saved_at = folder / CHECKPOINT_FILE, self.steps
        if saves_every_update:  # frequent restarts must not postpone the next numbered checkpoint
            self._saved_at -= self.steps % settings.checkpoint_every
        self._progress = LearningProgress(settings.name, self.steps, settings.steps)
        self._sums: dict[str, float] = {}  # over the steps of this iteration
        self._began_s = self._closed_s = time.perf_counter()

    @classmethod
    def of(
        cls,
        policy: torch.nn.Module,
        parts: Mapping[str, Part],
        settings: Learner | ReserveLearner,
        tracker: Tracker,
        **options: Unpack[LoopOptions],
    ) -> Self:
        """Make the loop that trains `policy`, and restore the `parts` of a resumed run."""
        if resumed := options.get("resumed"):
            restore(resumed, parts)

        def with_policy(callback: Callable[[Trained], None] | None) -> Callable[[int, float], None]:
            return lambda steps, wall_s: callback(Trained(policy, steps, wall_s)) if callback else None

        on_save = with_policy(options.get("on_checkpoint"))
        on_update = with_policy(options.get("on_update"))
        return cls(
            settings,
            tracker,
            parts,
            options["folder"],
            resumed,
            options.get("probe"),
            on_save,
            on_update,
            recorder=options.get("recorder"),
            saves_every_update=options.get("saves_every_update", False),
        )

    def __enter__(self) -> Self:
        if self.steps == 0:
            self._on_update(self.steps, self.wall_s)
        self._progress.__enter__()
        if self.over:  # nothing is left to do, and others may go on from here
            self._save()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._progress.__exit__(kind, error, trace)
        if isinstance(error, KeyboardInterrupt) and (self.steps > self._saved_at or not self._path.exists()):
            self._save()

    def note(self, reward: float) -> None:
        """Record the mean reward and the probe's metrics of an environment step."""
        for name, value in {"reward_mean": reward, **(self._probe() if self._probe else {})}.items():
            self._sums[name] = self._sums.get(name, 0.0) + value

    def close(self, steps: int, figures: Mapping[str, float]) -> None:
        """End an iteration: log it, write a checkpoint if one is due, and check whether the run is over.

        steps    agent-steps so far
        figures  the learner's own, under learner/
        errors   LearningError
        """
        if not math.isfinite(figures.get("learner/loss", 0.0)):
            raise self.diverged()
        now_s = time.perf_counter()
        rate, self.steps = (steps - self.steps) / (now_s - self._closed_s), steps
        self.wall_s, self._closed_s = self._before_s + now_s - self._began_s, now_s
        # payments between providers cancel only up to rounding, which a tracker would plot as a curve
        means = {f"train/{name}": round(total / self._settings.rollout, 12) for name, total in self._sums.items()}
        self._sums = {}
        self._tracker.log({**means, "train/agent_steps_per_s": rate, "train/wall_s": self.wall_s, **figures}, steps)
        limit_s = self._settings.time_limit_s
        if limit_s is not None:
            expected = steps + round(rate * max(limit_s - (now_s - self._began_s), 0.0))
            self._progress.expect(min(expected, self._settings.steps))
        self._progress.show(steps, rate, means["train/reward_mean"])
        self.over = steps >= self._settings.steps or (limit_s is not None and now_s - self._began_s >= limit_s)
        self._on_update(self.steps, self.wall_s)  # before the checkpoint, so that a kill loses no point of the curve
        if self.over or steps - self._saved_at >= self._settings.checkpoint_every:
            self._save()
        elif self._saves_every_update:
            write_checkpoint(self._path, self._checkpoint())

    def _checkpoint(self) -> Checkpoint:
        states = {name: part.state_dict() for name, part in self._parts.items()}
        if self._quote_search:
            states[QUOTE_SEARCH] = self._quote_search
        if self._recorder:
            states[_RECORDER] = {"counts": torch.from_numpy(self._recorder.counts)}
        return Checkpoint(self.steps, self.wall_s, self._tracker.id, states)

    def _save(self) -> None:
        for path in self._path, self._path.with_stem(f"checkpoint_{self.steps}"):
            write_checkpoint(path, self._checkpoint())
        self._saved_at = self.steps
        self._on_save(self.steps, self.wall_s)

    def diverged(self) -> LearningError:
        """Make the error for weights or a loss that are not finite."""
        return LearningError(
            f"{self._settings.name}: weights or loss are no longer finite after {self.steps:,} agent-steps; "
            "lower agents.learning_rate"
        )
