"""Tracks a run in Weights & Biases: online with an API key, else offline. All files of wandb go to the run's folder."""

import math
import os
import shutil
import sys
import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import wandb

from wwwserve.agents.policies.registry import CARD_FILE
from wwwserve.agents.training.config.settings import Wandb
from wwwserve.agents.training.reporting import private_data
from wwwserve.agents.training.reporting.tracker import Row, Run
from wwwserve.agents.training.stored.command import AUTO
from wwwserve.wandb_mode import RunEnvironment, finish_run, resolved, start_run, sync_hint, valid_tags

STEP = "global_step"
"""The x axis of every chart: agent-steps."""
_LEARNER_STEP = "learner_step"
"""The step of the learner's last update. The quote search counts on from there, so STEP can be higher."""
_QUOTE_STEP = "quote_step"
"""How far the search for the latest levels has come. STEP falls back to the learner's for the evaluation."""
_MAX_NAME_CHARS = 128


class WandbTracker:
    """One W&B run."""

    def __init__(self, settings: Wandb, folder: Path, run: Run) -> None:
        self._private = private_data.SHOWS_DEMAND if private_data.has_own_demand(run.config) else ()
        self._environment = RunEnvironment(folder)
        try:
            self._run = _start(settings, folder, run)
        except BaseException:
            self._environment.restore()
            raise
        self._finished = False
        try:
            self._prepare(run)
        except BaseException:
            self.finish(failed=True)
            raise

    def _prepare(self, run: Run) -> None:
        """Define the axes, and log the history that the server lacks."""
        self._run.define_metric(STEP)
        self._run.define_metric(_LEARNER_STEP, hidden=True)
        self._run.define_metric(_QUOTE_STEP, hidden=True)
        self._run.define_metric("*", step_metric=STEP)
        self.id: str | None = self._run.id
        self.where: str | None = str(Path(self._run.dir).parent) if self._run.offline else self._run.url
        self._uploaded_step = -1  # by earlier starts of this run
        self._uploaded_learner_step = -1
        self._uploaded_quote_step: float = -1
        if self._run.offline:
            print(sync_hint(self._run), file=sys.stderr)
        elif run.history is not None:  # after a kill, the server may be behind the checkpoint or ahead of it
            self._uploaded_step = self._run.summary.get(STEP, -1)
            self._uploaded_learner_step = self._run.summary.get(_LEARNER_STEP, self._uploaded_step)
            has_searched = self._run.summary.get("quote/reward_mean") is not None
            is_over = has_searched and self._uploaded_step == self._uploaded_learner_step  # 0.12.0 has no _QUOTE_STEP
            self._uploaded_quote_step = self._run.summary.get(_QUOTE_STEP, math.inf if is_over else self._uploaded_step)
        for values, step in run.history or ():  # offline, all of it: a signal may have truncated the files of earlier starts
            if step > self._uploaded_step:
                self.log(values, step)

    def log(self, values: Mapping[str, float], step: int) -> None:
        if "train/wall_s" in values:
            if step <= self._uploaded_learner_step:
                return
            self._uploaded_quote_step = step  # new levels get a new quote search
            values = {**values, _LEARNER_STEP: step, _QUOTE_STEP: step}
        if "quote/reward_mean" in values:
            if step <= self._uploaded_quote_step:
                return
            values = {**values, _QUOTE_STEP: step}
        if "curve/welfare" in values and step < self._uploaded_learner_step:
            return
        self._run.log({**values, STEP: step})

    def table(self, name: str, columns: Sequence[str], rows: Sequence[Row], step: int) -> None:
        if name not in self._private:
            self._run.log({name: wandb.Table(columns=list(columns), data=[list(row) for row in rows]), STEP: step})

    def picture(self, name: str, path: Path, step: int) -> None:
        if name not in self._private:
            self._run.log({name: wandb.Image(str(path)), STEP: step})

    def artifact(self, path: Path, name: str, metadata: Mapping[str, Any], step: int) -> None:
        """Keep a policy as an artifact of type model; W&B links it to this run as its maker."""
        files = {file.relative_to(path).as_posix(): file for file in sorted(path.rglob("*")) if file.is_file()}
        if CARD_FILE in files:
            files[CARD_FILE] = private_data.public_card(files[CARD_FILE], Path(self._run.dir).parent / "tmp" / name)
        if self._run.offline:
            for relative, file in files.items():
                self._save_copy(file, Path(self._run.dir, name, relative))
        kept = wandb.Artifact(name, type="model", metadata=dict(metadata))
        for relative, file in files.items():
            kept.add_file(str(file), name=relative)
        self._run.log_artifact(kept, aliases=["latest", f"step-{step}"])

    def _save_copy(self, file: Path, copy: Path) -> None:
        """Add a file of the run, which `wandb sync` finds after a move. `save` alone would link to the absolute path."""
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)
        self._run.save(copy, base_path=self._run.dir, policy="now", glob=False)

    def finish(self, *, failed: bool = False) -> None:
        if self._finished:
            return
        self._finished = True
        try:
            finish_run(self._run, int(failed))
        finally:
            self._environment.restore()


def _start(settings: Wandb, folder: Path, run: Run) -> Any:
    theirs = resolved()
    tags = (*valid_tags("env.name", run.tags), *valid_tags("tracking.tags", settings.tags), *(theirs.run_tags or ()))
    options: dict[str, Any] = {} if "WANDB_CONSOLE" in os.environ else {"console": "off"}  # the progress bar would fill the log
    if run.config.get("resume") == AUTO:
        options["finish_timeout"] = 20.0  # Slurm and Kubernetes kill a job 30 s after SIGTERM
    return start_run(
        settings.mode,
        options,
        project=settings.project or theirs.project or "wwwserve",
        entity=settings.entity,
        group=settings.group or theirs.run_group or run.group,
        job_type=theirs.run_job_type or run.job_type,
        name=theirs.run_name or _name(run, theirs),
        tags=list(dict.fromkeys(tags)),
        config={**private_data.without_lengths(run.config), "source": run.source._asdict()},
        dir=os.environ.get("WANDB_DIR") or str(folder),
        id=run.resumed_id,
        resume="allow" if run.resumed_id else None,
    )


def _name(run: Run, theirs: Any) -> str:
    """Append what tells the run from the others of its sweep. An agent of a W&B sweep gives each run an id."""
    variant = run.variant or (theirs.run_id if theirs.sweep_id else None)
    if not variant:
        return run.name
    name = f"{run.name}_{variant}"
    if len(name) <= _MAX_NAME_CHARS:
        return name
    checksum = f"_{zlib.crc32(name.encode()):08x}"
    return name[: _MAX_NAME_CHARS - len(checksum)] + checksum
