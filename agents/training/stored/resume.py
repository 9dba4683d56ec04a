"""A run continues with the settings in its config.yaml, under the overrides of its command.

The files of conf/ are read only for what a command changes and does not spell out, such as another scenario.
"""

import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from wwwserve.agents.training.config.defaults import kind_of_training, setting
from wwwserve.agents.training.stored.changes import differing_keys, stored_settings, value_at
from wwwserve.agents.training.stored.command import (
    AUTO,
    GROUPS,
    choices_in,
    extended,
    given_text,
    own_files_of,
    settings_in,
    stored_overrides,
    values_in,
)
from wwwserve.agents.training.stored.former_settings import plain
from wwwserve.agents.training.stored.inputs import with_copies
from wwwserve.agents.training.stored.readings import migrate_demand
from wwwserve.agents.training.stored.relative_paths import relocated, repeated_overrides
from wwwserve.agents.training.stored.run_state import SEE_CONFIG, RunState, checkpoint_files
from wwwserve.conf import YAML, ConfigError, Layers, flatten, merge, names, validate
from wwwserve.conf.compose import composed_values, configure_anew, key_of, search_path_in
from wwwserve.conf.stored_lengths import restore_lengths
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.unused import warn_of_unused
from wwwserve.conf.validation import NONE
from wwwserve.envs.demand import lengths
from wwwserve.games import game_of


def run_folder_of(path: Path) -> Path:
    return path if path.is_dir() else path.parent


def earlier_folder(resume: str | None, folder: Path) -> Path:
    """Return the folder of the run that a start in `folder` continues, if it continues one."""
    return run_folder_of(Path(resume)) if resume and resume != AUTO else folder


def command_of(overrides: Sequence[str]) -> str:
    return shlex.join(["wwwserve", "train", *(override.lstrip("+") for override in overrides if key_of(override) != "resume")])


def default_command(settings: Mapping[str, Any]) -> str:
    agents = settings["agents"]
    policy = f" {shlex.quote('agents.policy=' + agents['policy'])}" if agents.get("policy") else ""
    return f"wwwserve train env={settings['env']['name']} agents={agents['name']}{policy} seed={settings['seed']}{SEE_CONFIG}"


def stored_command(folder: Path) -> str:
    """Return the command of a run that has no record of its legs."""
    run = StoredRun(folder)
    if run.overrides is not None:
        return command_of(run.overrides)
    return default_command(run.settings) if run.exists else "wwwserve train UNKNOWN_SETTINGS"


@dataclass(frozen=True)
class Continued[Run]:
    """Makes settings of the dataclass `kind` from those of a stored run. Every method may raise ConfigError."""

    kind: type[Run]
    folder: Path
    search: Path | None = None  # of which the run is a trial; it holds the command and the digests

    def by_path(self, overrides: Sequence[str]) -> Run:
        """For resume=PATH, whose overrides add to the stored command. A user's file counts only if they name it."""
        command = extended(self._record, settings_in(overrides))
        return self._checked(command, overrides, self._changed_keys(command, choices_in(overrides)))

    def by_command(self, overrides: Sequence[str]) -> Run:
        """For resume=auto, whose overrides repeat the stored command. A run without any progress follows a change wholly."""
        command = repeated_overrides(settings_in(overrides), self._record)
        keys = self._changed_keys(command, GROUPS)
        has_progress = self.search or checkpoint_files(self.folder) or RunState.read(self.folder).score is not None
        return self._checked(command, command, {""} if not has_progress and (keys or self._has_other_values(command)) else keys)

    def _has_other_values(self, command: Sequence[str]) -> bool:
        """A run from Python has no command, so the values are compared with its settings."""
        if self._record.overrides is not None:
            return values_in(command) != values_in(stored_overrides(self._record))
        stored = self._stored()
        return any(value_at(stored, key) != value for key, value in values_in(command).items() if key not in GROUPS)

    def beside(self, overrides: Sequence[str], first: Sequence[str]) -> Run:
        """For a new run of a sweep or search. It has the settings of the stored one, and the defaults that its own values select.

        first   the command of the stored run
        """
        command = repeated_overrides(settings_in(overrides), self._record)
        keys = self._changed_keys(command, () if self.search else GROUPS)
        try:
            before, game = self._configured_in_game([*search_path_in(command), *first])
        except ConfigError:  # its files are gone, so only the values of the command can differ
            run = self._checked(command, command, keys)
            if kind_of_training(partial(value_at, self._stored())) != kind_of_training(partial(setting, run)):
                raise
            return run
        anew = configure_anew(self.kind, [*game, *command])
        now = plain(anew)
        run = self._checked(command, command, keys | {"output", *differing_keys(before, now)}, now)
        return anew if run == anew else run

    def _configured_in_game(self, command: Sequence[str]) -> tuple[dict[str, Any], list[str]]:
        """Configure the stored run's command today. Also returns the override that it needs if the default game has changed."""
        settings = plain(configure_anew(self.kind, command))
        game = game_of(StoredRun(self.folder).settings["market"])
        if game is game_of(settings["market"]):
            return settings, []
        return plain(configure_anew(self.kind, [f"market={game.market}", *command])), [f"market={game.market}"]

    @property
    def _record(self) -> StoredRun:
        return StoredRun(self.search or self.folder)

    def _stored(self) -> dict[str, Any]:
        run = StoredRun(self.folder)
        if run.is_from_elsewhere and str(run.working_folders[0]) not in sys.path:  # the run may name Python modules there
            sys.path.append(str(run.working_folders[0]))
        return stored_settings(run)

    def _changed_keys(self, command: Sequence[str], read_groups: Iterable[str]) -> set[str]:
        """Return the keys whose values only conf/ can give, since the command differs from the stored one. "" stands for all."""
        before, now = values_in(stored_overrides(self._record)), values_in(command)
        keys = before.keys() - now.keys()
        keys |= {key for key, value in now.items() if before.get(key, ...) != value and not self._is_stored_choice(key, value)}
        keys = {key for key in keys if key in GROUPS or key not in now or not _is_spelled_out(key, now[key])}
        keys |= {key_of(line) for line in command if line.startswith("~") and key_of(line) not in before}
        recorded = relocated(self._record.own_files, self._record)
        for group, own in own_files_of([line for line in command if key_of(line) in read_groups]).items():
            if group in recorded:
                keys.update(differing_keys(recorded[group], own))
            else:  # up to 0.18.0
                written = self._record.hydra_record("config") or StoredRun(self.folder).settings
                keys.update(key for key, value in flatten(own) if value_at(written, key, ...) != value)
        return {"" if key == "preset" else key for key in keys if "by_kind" not in key}

    def _is_stored_choice(self, group: str, option: object) -> bool:
        """Whether an option that the stored command does not name is the one that the run has had."""
        if group not in GROUPS or group in choices_in(self._record.overrides or ()):
            return False
        choices = self._record.given.get("choices") or value_at(self._record.hydra_record("hydra"), "hydra.runtime.choices") or {}
        if str(option).lower().endswith(YAML) or group == "preset":
            return choices.get(group) == Path(str(option)).name or not (choices or self._record.overrides)
        stored = StoredRun(self.folder).settings.get(group) or {}
        return option in {choices.get(group) if group != "market" else None, stored.get("name") or game_of(stored).market}

    def _with_stored_choices(self, command: Sequence[str], keys: set[str]) -> list[str]:
        """Let a command compose the stored run's game and learner unless it names others, and without files that are gone."""
        stored, chosen = StoredRun(self.folder).settings, choices_in(command)
        gone = {group for group, option in chosen.items() if group not in keys and is_gone(group, option, command)}
        files = {"market": game_of(stored["market"]).market}
        if self._record.overrides is None or "preset" in gone:
            files["agents"] = stored["agents"]["name"]
        kept = [f"{group}={name}" for group, name in files.items() if (chosen.keys() - gone).isdisjoint({group, "preset"})]
        return [*kept, *(line for line in command if key_of(line) not in gone)]

    def _checked(self, command: Sequence[str], given: Sequence[str], keys: set[str], composed: Any = None) -> Run:
        """Lay the command over the stored settings, and then the `keys` of its composition."""
        stored = self._stored()
        layers = Layers(_with_derived_sizes(stored), str(StoredRun(self.folder).config_file))
        if keys and composed is None:
            composed = composed_values(self.kind, command if "" in keys else self._with_stored_choices(command, keys))
        for key, value in values_in(command).items():
            if key not in GROUPS and _is_spelled_out(key, value) and not any(f"{key}.".startswith(f"{other}.") for other in keys):
                layers.override(key, value, merges=True)
        for key in sorted(keys):
            layers.take(key, composed)
        settings = layers.values | {"resume": given_text("resume", command)}
        self._restore_lengths(settings, command)
        settings = with_copies(settings, stored, self.folder)
        migrate_demand(settings, StoredRun(self.folder))  # the command may have named a file again
        run = validate(self.kind, settings, layers.locate)
        warn_of_unused(values_in(given), run.unused_settings())  # type: ignore[attr-defined]
        return run

    def _restore_lengths(self, settings: dict[str, Any], command: Sequence[str]) -> None:
        restore_lengths(settings, self.folder, self.search, _log_has_changed)
        in_files: dict[str, Any] = {}
        for own in (relocated(self._record.own_files, self._record) | own_files_of(command)).values():
            in_files = merge(in_files, own)
        restore_lengths(in_files, self.folder, self.search, _log_has_changed)  # only to report a log that has changed


def _is_spelled_out(key: str, value: object) -> bool:
    """Null and `auto` may ask for a default of the learner or of the evaluation, and a list of values needs --multirun."""
    if value in (None, NONE, AUTO):
        return key.rpartition(".")[0] != "agents" and key not in {"eval_seeds", "curve_seeds"}
    return isinstance(value, str | int | float | list | dict) and "${" not in str(value)


def is_gone(group: str, option: object, command: Sequence[str]) -> bool:
    if str(option).lower().endswith(YAML):
        return not Path(str(option)).exists()
    return option not in names(group) and not search_path_in(command)


def _with_derived_sizes(stored: dict[str, Any]) -> dict[str, Any]:
    """Let the sizes of tables follow an override of their slots."""
    settings = deepcopy(stored)
    for size, slots in (("max_requests", "request_slots"), ("max_duels", "duel_slots")):
        if settings["env"].get(size) == settings["env"].get(slots):
            settings["env"][size] = None
    return settings


def _log_has_changed(given: str | Mapping[str, object], stored: Mapping[str, object]) -> bool:
    try:
        return lengths.resolve(given) != lengths.resolve(stored)
    except ValueError:  # a log that has just been rotated is empty
        return True
