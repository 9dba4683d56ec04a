"""What a run's folder records between starts, and how it is protected from other runs."""

import json
import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from itertools import pairwise
from pathlib import Path
from typing import Any, Self

import yaml
from filelock import FileLock, Timeout

from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf import ConfigError
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.stored_run import (
    CONFIG_FILE,
    FROZEN_READERS,
    GIVEN_FILE,
    INPUTS_FILE,
    OWN_FILES,
    STAMP_FILE,
    STATE_FILE,
    StoredRun,
)
from wwwserve.errors import warn_once
from wwwserve.packages import version

CHECKPOINT_FILE = "checkpoint.pt"
WARM_START_COPY = ".warm_start"
SCENARIO_COPIES = ".scenarios"
"""Holds the values of each further scenario, such as those of a mixture, under the key of its setting."""
_VARIANT_FILE = ".variant"
"""Apart from STATE_FILE, in which 0.13.0 refuses further keys."""
SEE_CONFIG = "  # with the config below"
"""Ends the command of a run from Python, which names only its main settings."""


def read_variant(folder: Path) -> str | None:
    file = folder / _VARIANT_FILE
    return file.read_text("utf-8") if file.exists() else None


def write_variant(folder: Path, variant: str | None) -> None:
    if variant:
        write_whole(folder / _VARIANT_FILE, variant.encode())
    else:
        (folder / _VARIANT_FILE).unlink(missing_ok=True)


@dataclass
class RunState:
    legs: list[tuple[int, str]] = field(default_factory=list)  # the agent-steps and the command of each start
    tracker_id: str | None = None  # under resume=auto, which needs it before the first checkpoint
    score: float | None = None  # once the run has finished
    variant: str | None = None  # what tells it from the other runs of its sweep in a tracker

    @classmethod
    def read(cls, folder: Path) -> Self:
        return replace(StoredRun(folder).state(cls), variant=read_variant(folder))

    def write(self, folder: Path) -> None:
        values = asdict(self)
        write_variant(folder, values.pop("variant"))
        write_whole(folder / STATE_FILE, json.dumps(values).encode())

    def reproduce_command(self, name: str) -> str:
        """Chain the legs, so that each writes the checkpoint from which the next one started."""
        earlier = resume = ""
        for number, ((start, command), (end, _)) in enumerate(pairwise(self.legs), 1):
            folder = f"runs/{name}/leg_{number}"
            learns_levels = end > start  # otherwise only a quote
            checkpoints = f" agents.checkpoint_every={end - start}" if learns_levels else ""
            earlier += f"{command.removesuffix(SEE_CONFIG)}{resume}{checkpoints} hydra.run.dir={folder} && "
            resume = f" resume={folder}/checkpoint_{end}.pt" if learns_levels else f" resume={folder}"
        last, comment, _ = self.legs[-1][1].partition(SEE_CONFIG)
        return earlier + last + resume + comment


def store_settings(folder: Path, settings: Mapping[str, Any], earlier: Path | None) -> None:
    """Write the settings of a start, and stamp them with this release. The run continues the one in `earlier`."""
    stamps = StoredRun(earlier).stamps if earlier else []
    stays_elsewhere = earlier == folder and StoredRun(folder).is_from_elsewhere  # its command may be repeated once more
    cwd = StoredRun(folder).working_folders[0] if stays_elsewhere else Path.cwd()
    places = {"cwd": str(cwd), "output_dir": str(folder.resolve())}
    stamp = {"releases": [*stamps, version()], FROZEN_READERS: True, **places}
    if not StoredRun(folder).exists:  # after a kill, settings without a stamp would be taken for a former release's
        write_results(folder / STAMP_FILE, stamp)
    write_whole(folder / CONFIG_FILE, yaml.safe_dump(settings, sort_keys=False).encode())
    write_results(folder / STAMP_FILE, stamp)


def checkpoint_files(folder: Path, after_steps: int = -1) -> list[Path]:
    """List checkpoint.pt, then the numbered checkpoints beyond `after_steps`, newest first."""
    numbered = {file.stem.removeprefix("checkpoint_"): file for file in folder.glob("checkpoint_*.pt")}
    later = [steps for steps in numbered if steps.isdecimal() and int(steps) > after_steps]
    return [*folder.glob(CHECKPOINT_FILE), *(numbered[steps] for steps in sorted(later, key=int, reverse=True))]


def back_up_checkpoints(folder: Path, after_steps: int = -1) -> None:
    """Move the checkpoints that a run would overwrite to a folder from which they can be resumed."""
    files = checkpoint_files(folder, after_steps)
    if not files:
        return
    backup = new_folder(folder / "replaced")
    records = STATE_FILE, _VARIANT_FILE, GIVEN_FILE, OWN_FILES, INPUTS_FILE, STAMP_FILE, f"{SCENARIO_COPIES}/*.yaml"
    for pattern in (CONFIG_FILE, "metrics.csv", "evaluation.json", *records, ".hydra/*.yaml"):
        for file in folder.glob(pattern):
            write_whole(backup / file.relative_to(folder), file.read_bytes())
    for file in files:
        shutil.move(file, backup)
    advice = "; add resume=auto to continue a run instead" if after_steps < 0 else ""
    warn_once(f"{folder}: replacing checkpoints in this folder; the former ones are now in {backup}{advice}")


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Keep other runs out of a folder. The system releases the lock if the process is killed."""
    folder.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        try:
            stack.enter_context(FileLock(folder / ".lock", timeout=0, fallback_to_soft=False))
        except Timeout:
            raise ConfigError(f"{folder}: another run is using this folder; wait for it, or set another hydra.run.dir") from None
        except (OSError, NotImplementedError) as error:  # some cluster file systems have no locks
            warn_once(f"{folder}: cannot lock this folder ({error}); start only one run in it at a time")
        yield
