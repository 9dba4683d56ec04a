"""Trains one policy for all providers of a market and compares it with every baseline.

stages.py shows a whole run. cli.py is the command line; from Python, call
`train(configure(RunConfig, ["env=paper-2", "agents=ppo"]))`. The stages are imported after the settings are checked.
"""

import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from wwwserve.agents.git_info import source
from wwwserve.agents.signals import interrupt_on_sigterm
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.agents.training.resume import check_changes
from wwwserve.agents.training.run_config import RunConfig, announce_test_days, check_fits, keep_shipped_policy
from wwwserve.agents.training.settings import Learner, ReserveLearner
from wwwserve.agents.training.tracker import Run, Tracker
from wwwserve.agents.training.tracking import MetricsFile, WatchedTracker, open_tracker
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.validation import warn_once
from wwwserve.former_names import restore

if TYPE_CHECKING:
    from wwwserve.agents.training.loop import Checkpoint


def train(
    run: RunConfig,
    folder: Path | None = None,
    watch: Callable[[Mapping[str, float], int], None] | None = None,
    command: str | None = None,
) -> Result:
    """Do one run: train where there is something to learn, export, evaluate beside every baseline, log.

    folder   of the run, for checkpoint, metrics, curves and report; None: runs/NAME/TIME
    watch    called with the metrics and agent-steps of each log entry; an exception ends the run
    command  that does this run again, for the policy's card
    errors   ConfigError, CheckpointError, LearningError; a failed run is marked so in its tracker
    """
    check_fits(run)
    from wwwserve.agents.training.stages import learn_export_evaluate

    run = keep_shipped_policy(run)
    announce_test_days(run)
    resumed, resumed_id = None, None
    if run.resume:
        resumed, resumed_id = _resume(run, Path(run.resume))
    folder = folder or new_folder(f"runs/{run.title}", f"_s{run.seed}")
    folder.mkdir(parents=True, exist_ok=True)
    if not resumed:  # else an earlier run there left what this one continues
        if (folder / "checkpoint.pt").exists():
            warn_once(f"{folder}: replacing the run in this folder; to keep it, stop now and choose another folder, or add resume=")
        (folder / METRICS).unlink(missing_ok=True)
    tracker = _open_tracker(run, folder, resumed_id)
    if watch:
        tracker = WatchedTracker(tracker, watch)
    failed = True
    try:
        with interrupt_on_sigterm(), _torch_cache(folder / "torch"):
            result = learn_export_evaluate(run, folder, tracker, resumed, command)
        failed = False
        return result
    finally:
        tracker.finish(failed=failed)


def _resume(run: RunConfig, path: Path) -> "tuple[Checkpoint, str | None]":
    """Return the checkpoint, and the id of the tracked run if this one extends it. A branch would overwrite that record."""
    from wwwserve.agents.training.loop import CHECKPOINT_FILE, read_checkpoint

    resumed = read_checkpoint(path)
    folder = path if path.is_dir() else path.parent
    check_changes(folder, asdict(run))
    is_latest = (folder / CHECKPOINT_FILE).exists() and read_checkpoint(folder).steps == resumed.steps
    learns = isinstance(run.agents, Learner | ReserveLearner) and run.agents.steps > resumed.steps
    is_scored_again = not learns and (folder / "evaluation.json").exists()
    if not resumed.tracker_id or not is_latest or is_scored_again:
        return resumed, None
    try:
        (folder / f".continued_{resumed.steps}").touch(exist_ok=False)
    except OSError:  # another run has continued from here, or may have
        return resumed, None
    return resumed, resumed.tracker_id


@contextmanager
def _torch_cache(folder: Path) -> Iterator[None]:
    """Put torch's cache into a folder that is removed at the end."""
    before = os.environ.get("TORCHINDUCTOR_CACHE_DIR")
    if before is None:
        os.environ["TORCHINDUCTOR_CACHE_DIR"] = str(folder)
    try:
        yield
    finally:
        if before is None:
            os.environ.pop("TORCHINDUCTOR_CACHE_DIR", None)
            shutil.rmtree(folder, ignore_errors=True)


def _open_tracker(run: RunConfig, folder: Path, resumed_id: str | None) -> Tracker:
    about = Run(
        name=f"{run.title}_s{run.seed}",
        group=run.env.name,
        job_type="train" if isinstance(run.agents, Learner | ReserveLearner) else "eval",
        tags=(run.env.name, run.agents.name),
        config=asdict(run),
        source=source(),
        resumed_id=resumed_id,
    )
    return WatchedTracker(open_tracker(run.tracking, folder, about), MetricsFile(folder / METRICS).log)


def main(arguments: Sequence[str] | None = None, command: str = "wwwserve train") -> None:
    """Run the command line of cli.py, for programs that call `train.main`."""
    resolve_name("wwwserve.agents.training.cli:main")(arguments, command)


restore(__name__)
if __name__ == "__main__":
    main()
