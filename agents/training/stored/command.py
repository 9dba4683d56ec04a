"""The command of a stored run: how it is stored, what a later command changes in it, and which folder it finds."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

from wwwserve.agents.jobs import digest
from wwwserve.agents.training.stored.former_settings import plain
from wwwserve.agents.training.stored.relative_paths import relocated_overrides, repeated_overrides
from wwwserve.conf import YAML, ConfigError
from wwwserve.conf.compose import key_of, options_of, search_path_in, text_of, values_of
from wwwserve.conf.files import own_values
from wwwserve.conf.stored_run import COMMAND_FILE, OWN_FILES, StoredRun
from wwwserve.conf.validation import NONE

AUTO = "auto"
AUTO_FOLDER = Path("runs/auto")
GROUPS = "env", "market", "agents", "tracking", "preset"


def given_text(key: str, overrides: Sequence[str]) -> str | None:
    texts = [text_of(override) for override in overrides if key_of(override) == key]
    return texts[-1] if texts and texts[-1] not in {"null", NONE} else None


def resume_path(overrides: Sequence[str]) -> Path | None:
    text = given_text("resume", overrides)
    return Path(text) if text and text != AUTO else None


def settings_in(overrides: Sequence[str]) -> list[str]:
    """Leave out the overrides that only say where and how Hydra runs a job."""
    return [*search_path_in(overrides), *(line for line in overrides if not key_of(line).startswith(("hydra.", "hydra/")))]


def values_in(overrides: Sequence[str]) -> dict[str, Any]:
    """Return what a command sets, however it is spelled, and however it is resumed."""
    return {key: value for key, value in values_of(settings_in(overrides)).items() if key not in {"resume", "hydra.searchpath"}}


def choices_in(overrides: Sequence[str]) -> dict[str, Any]:
    return {key: value for key, value in values_in(overrides).items() if key in GROUPS}


def stored_overrides(run: StoredRun) -> list[str]:
    """Return the run's command for this working folder; it is empty for a run from Python."""
    return relocated_overrides([line for line in run.overrides or () if key_of(line) != "resume"], run)


def extended(run: StoredRun, overrides: Sequence[str]) -> list[str]:
    """Add `overrides` to the command of a run. Another tracker drops the settings of the first."""
    earlier = stored_overrides(run)
    first = given_text("tracking", earlier) or "wandb"
    if (given_text("tracking", overrides) or first) != first:
        earlier = [line for line in earlier if not key_of(line).startswith("tracking.")]
    given = set(map(key_of, overrides))
    return [*(line for line in earlier if key_of(line) not in given), *repeated_overrides(overrides, run)]


def own_files_of(overrides: Sequence[str]) -> dict[str, dict[str, Any]]:
    """Return by group what the user's file sets, under its full keys. A file that is gone is left out."""
    files = {group: Path(name) for group, name in choices_in(overrides).items() if str(name).lower().endswith(YAML)}
    values = {group: plain(own_values(group, file)) for group, file in files.items() if file.exists()}
    return {group: own if group == "preset" else {group: own} for group, own in values.items()}


def command_records(overrides: Sequence[str], earlier: Path | None) -> dict[str, str]:
    """Return the texts of the files that store a command. It continues the run in `earlier`, if there is one."""
    own_files = (StoredRun(earlier).own_files if earlier else {}) | own_files_of(overrides)
    return {OWN_FILES: json.dumps(own_files, indent=1), COMMAND_FILE: yaml.safe_dump(settings_in(overrides))}


def is_same_command(run: StoredRun, overrides: Sequence[str], but: Sequence[str] = ()) -> bool:
    """Whether a run has these overrides, with any values for the keys in `but`."""
    if run.overrides is None:
        return False
    anything = dict.fromkeys(but)
    stored = values_in(run.overrides)
    if not anything.keys() <= stored.keys():
        return False
    if stored | anything == values_in(overrides) | anything:
        return True
    with suppress(ConfigError):  # a damaged run reports that when it is continued
        return values_in(stored_overrides(run)) | anything == values_in(overrides) | anything
    return False


def auto_folder(overrides: Sequence[str], *, is_sweep: bool) -> Path:
    """Return the folder in which resume=auto has stored this command, or name a new one. A sweep may list other values."""
    swept = [key for key, values in options_of(settings_in(overrides)).items() if len(values) > 1] if is_sweep else []
    named = folder_named_by(
        {key_of(line): line for line in overrides if not line.lstrip("+").startswith("hydra")} | dict.fromkeys(swept)
    )
    for folder in () if named.exists() else sorted(AUTO_FOLDER.glob("*")):
        runs = StoredRun.all_in(folder) if is_sweep else [StoredRun(folder)]
        if runs and all(is_same_command(run, overrides, swept) for run in runs):
            return folder
    return named


def folder_named_by(values: Mapping[str, Any]) -> Path:
    return AUTO_FOLDER / digest(values, ())[:12]


def like_runs(sweep: Path, overrides: Sequence[str]) -> Iterator[StoredRun]:
    """Yield the runs of a sweep whose commands choose the same files."""
    for run in StoredRun.all_in(sweep):
        if run.overrides is not None and choices_in(overrides) in map(choices_in, (run.overrides, stored_overrides(run))):
            yield run
