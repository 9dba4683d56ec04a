"""Reads what a run has stored in its folder: its settings, its state, and the release that wrote them."""

import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import yaml

from wwwserve.conf.files import read_yaml
from wwwserve.errors import ConfigError

CONFIG_FILE = "config.yaml"
STATE_FILE = ".state.json"
INPUTS_FILE = ".inputs.json"
"""The digests of a run's files. Runs up to 0.10.0 lack it, and in those of 0.11.0 it lacks the logs of lengths."""
STAMP_FILE = ".releases.json"
"""The `releases` of all starts, oldest first, and the `cwd` and `output_dir` from which its relative paths start."""
FROZEN_READERS = "frozen_readers"
"""A key in STAMP_FILE since the last change of a reader. The version cannot show that: a checkout has that of the last release."""
COMMAND_FILE = ".hydra/overrides.yaml"
OWN_FILES = ".own_files.json"
"""By group, what the user's file that the command names has set. Runs up to 0.18.0 lack it."""
GIVEN_FILE = ".given.json"
"""In place of a command, the `choices` of files and the `keys` that a program has set. Runs up to 0.17.0 lack it."""
READ = ".read_with."
"""In INPUTS_FILE, it joins the key of a file and a digest of its bytes and settings."""
UNSTAMPED_RELEASES = ("0.10.0", "0.11.0", "0.12.0", "0.13.0")
"""What a run without a stamp can be taken for. The first stands for all earlier ones, too."""


@dataclass(frozen=True)
class StoredRun:
    """The folder need not hold a run. Every property reads its file again, so callers may change what they get."""

    folder: Path

    @classmethod
    def all_in(cls, parent: Path, pattern: str = "*") -> list[Self]:
        """List the runs of a sweep or search, by the names of their folders."""
        return [cls(config.parent) for config in sorted(parent.glob(f"{pattern}/{CONFIG_FILE}"))]

    @property
    def config_file(self) -> Path:
        return self.folder / CONFIG_FILE

    @property
    def exists(self) -> bool:
        return self.config_file.is_file()

    @property
    def settings(self) -> dict[str, Any]:
        """Those of the last start; empty without a run."""
        return read_yaml(self.config_file) if self.exists else {}

    def is_older_than(self, file: Path) -> bool:
        return file.stat().st_mtime >= self.config_file.stat().st_mtime

    @property
    def overrides(self) -> list[str] | None:
        """The command line; None for a run from Python."""
        file = self.folder / COMMAND_FILE
        return list(yaml.safe_load(file.read_bytes()) or ()) if file.exists() else None

    @property
    def is_from_python(self) -> bool:
        return not (self.folder / ".hydra").exists()

    def hydra_record(self, name: str) -> dict[str, Any]:
        """Return `config`, the settings before their defaults were derived, or `hydra`; empty for a run from Python."""
        file = self.folder / ".hydra" / f"{name}.yaml"
        return read_yaml(file) if file.exists() else {}

    def state[T](self, kind: Callable[..., T]) -> T:
        """Return `kind` of what the run records between starts."""
        return self._read_json(STATE_FILE, lambda values: kind(**values), "delete it to continue from the checkpoint alone")

    @property
    def has_digests(self) -> bool:
        return (self.folder / INPUTS_FILE).exists()

    @property
    def digests(self) -> dict[str, str]:
        """Of the files that the settings name. A search has them, too."""
        return self._read_json(INPUTS_FILE, dict, "replace its content by {} to continue without this check")

    @property
    def stamps(self) -> list[str]:
        way_out = 'replace its content by {"releases": ["VERSION"]}, with the version that last started this run'
        return self._read_json(STAMP_FILE, _releases_in, way_out)

    @property
    def is_from_elsewhere(self) -> bool:
        """Whether the run's relative paths begin in another folder than the working one."""
        return any(not folder.samefile(Path.cwd()) for folder in self.working_folders[:1])

    @property
    def given(self) -> dict[str, Any]:
        return self._read_json(GIVEN_FILE, dict, "delete it to continue with the stored settings")

    @property
    def own_files(self) -> dict[str, Any]:
        return self._read_json(OWN_FILES, dict, "delete it to continue with the stored settings")

    @property
    def working_folders(self) -> list[Path]:
        """Where the relative paths of the last start may begin, likeliest first. The run may have moved with its project."""
        record = self._read_json(STAMP_FILE, dict, "delete it")
        if "cwd" not in record and not self.is_from_python:
            record = self.hydra_record("hydra").get("hydra", {}).get("runtime", {})
        if not record.get("cwd") or not record.get("output_dir"):
            return []
        cwd, was_in, now_in = Path(record["cwd"]), Path(record["output_dir"]), self.folder.resolve()
        folders = [cwd]
        inner = was_in.relative_to(cwd).parts if was_in.is_relative_to(cwd) else ()
        if inner and now_in.parts[-len(inner) :] == inner:
            folders.insert(0, now_in.parents[len(inner) - 1])
        return [folder for folder in folders if os.path.isdir(folder)]  # noqa: PTH112 - never raises

    @property
    def release(self) -> str:
        """The release of the last start. Without a stamp, it is guessed from what each release has added to a run."""
        if stamps := self.stamps:
            return stamps[-1]
        if any(READ in key for key in self.digests) or _has_key(self.settings, "size_estimator"):
            return "0.13.0"
        has_search = "learns_quote" in str(self.hydra_record("config"))
        if has_search or any(_has_key(self.settings, key) for key in ("activation", "format")):
            return "0.12.0"
        return "0.11.0" if self.has_digests else "0.10.0"

    @property
    def former_reader(self) -> str | None:
        """The release by whose rules the last start has read files of demand, unless these are today's."""
        if not self.stamps:
            return self.release
        return None if self._read_json(STAMP_FILE, dict, "").get(FROZEN_READERS) else "0.14.0"

    def predates(self, release: str) -> bool:
        """Whether the last start was before one of UNSTAMPED_RELEASES."""
        return not self.stamps and UNSTAMPED_RELEASES.index(self.release) < UNSTAMPED_RELEASES.index(release)

    def _read_json[T](self, name: str, convert: Callable[[Any], T], way_out: str) -> T:
        file = self.folder / name
        try:
            return convert(json.loads(file.read_bytes()) if file.exists() else {})
        except (ValueError, TypeError) as error:
            raise ConfigError(f"{file}: is damaged ({error}); {way_out}") from None


def _releases_in(stamp: Any) -> list[str]:
    releases = dict(stamp).get("releases", [])
    if not isinstance(releases, list) or not all(isinstance(release, str) for release in releases):
        raise TypeError(f"releases must be a list of versions, got {releases!r}")
    return releases


def _has_key(values: Any, key: str) -> bool:
    if isinstance(values, dict):
        return key in values or _has_key([*values.values()], key)
    return isinstance(values, list) and any(_has_key(value, key) for value in values)
