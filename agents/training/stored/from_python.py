"""A run from Python has no command, so it stores which settings its caller has given, and is continued by their values."""

import json
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from wwwserve.agents.training.config.defaults import is_among
from wwwserve.agents.training.config.run_config import RunConfig, keep_shipped_policy
from wwwserve.agents.training.stored.changes import changed_settings, stored_settings
from wwwserve.agents.training.stored.command import AUTO_FOLDER, folder_named_by
from wwwserve.agents.training.stored.former_settings import completed, plain, unrecorded_defaults
from wwwserve.agents.training.stored.inputs import with_copies, with_stored_lengths
from wwwserve.agents.training.stored.readings import migrate_demand
from wwwserve.conf import ConfigError, Layers, flatten, validate
from wwwserve.conf.stored_run import GIVEN_FILE, StoredRun
from wwwserve.games import game_of


def given_record(run: RunConfig) -> dict[str, str]:
    """Return the text of the file that stands for a command. Settings that `configure` has not composed have none."""
    if not run.defaults:
        return {}
    return {GIVEN_FILE: json.dumps({"choices": run.defaults.choices, "keys": sorted(run.defaults.given_keys(run))}, indent=1)}


def continued[Run: RunConfig](run: Run, folder: Path) -> Run:
    """Lay the values that the caller gives, or has given before, over the settings of the run in `folder`."""
    earlier = StoredRun(folder)
    if not earlier.exists:
        return run
    run = with_stored_lengths(run, folder)
    stored, today = stored_settings(earlier), plain(run)
    layers = Layers(stored, str(earlier.config_file))
    for key in sorted(_callers_keys(run, earlier)):
        layers.take(key, today)
    settings = with_copies(layers.values, stored, folder)
    migrate_demand(settings, earlier)
    return run if settings == today else validate(type(run), settings, layers.locate)


def _callers_keys(run: RunConfig, earlier: StoredRun) -> set[str]:
    """Return "" for all of them, if the caller has chosen other files."""
    if not run.defaults:
        return {""}
    record, stored = earlier.given, earlier.settings
    if record.get("choices"):
        is_alike = record["choices"] == run.defaults.choices
    else:
        is_alike = (stored["env"]["name"], stored["agents"]["name"]) == (run.env.name, run.agents.name)
        is_alike = is_alike and (run.defaults.choices["market"] == "open" or game_of(stored["market"]) is run.game)
    keys = {"resume", "tracking", *run.defaults.given_keys(run), *record.get("keys", ())}
    return keys if is_alike else {""}


def auto_folder(run: RunConfig) -> Path:
    """Return the folder in which resume=auto has stored a run with these given values, or name a new one."""
    named = folder_named_by(asdict(run))
    for earlier in () if named.exists() else StoredRun.all_in(AUTO_FOLDER):
        with suppress(ConfigError):  # of a damaged run
            if earlier.is_from_python and _has_given_values(earlier, keep_shipped_policy(run)):
                return earlier.folder
    return named


def _has_given_values(earlier: StoredRun, run: RunConfig) -> bool:
    if changed_settings(earlier.folder, asdict(continued(run, earlier.folder))):
        return False
    if not run.defaults or earlier.given.get("choices"):
        return True
    former = [item for values in unrecorded_defaults(earlier.settings) for item in values.items()]
    stated = dict(flatten(earlier.settings))
    today = plain(with_stored_lengths(run, earlier.folder))
    migrate_demand(today, earlier)
    changed = changed_settings(earlier.folder, completed(today))
    return all((key, value) in former or not is_among(key, stated) for key, value in changed.items())
