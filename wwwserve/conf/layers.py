"""Combines settings from files and the command line, and tracks the source of each value."""

import re
from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

import yaml

from wwwserve.conf.files import file_that_sets, load, locate, merge, parse_yaml, read_yaml
from wwwserve.conf.paths import resolve_paths
from wwwserve.conf.validation import concerns, key_in, validate
from wwwserve.errors import ConfigError

COMMAND_LINE = "command line"


class Layers:
    """Settings from several sources. A later source wins, and an error names the source of its value."""

    def __init__(self, values: Any, source: str) -> None:
        self._values, self._base = values, source
        self._sources: list[tuple[str, str, str]] = []  # key, source, and the beginning of keys that the source leaves out
        self._options: dict[str, str] = {}  # by group

    def add_group(self, group: str, name: str) -> None:
        """Take the setting `group` from a file of conf/GROUP, or from any YAML file."""
        self._values[group], _ = load(group, name)
        self.note_option(group, name)

    def note_option(self, group: str, name: str) -> None:
        """Record the file of a group. Every other source overrides it."""
        self._options[group] = name

    def add_file(self, path: Path, prepare: Callable[[Any, str], Any] = lambda values, _source: values) -> None:
        """`prepare` changes the file's values before their paths are resolved."""
        values = resolve_paths(prepare(read_yaml(path), str(path)), path)
        self._values = merge(self._values, values)
        for key, _ in flatten(values):
            self.note_source(key, str(path))

    def override(self, key: str, value: Any, *, merges: bool = False) -> None:
        self._values = with_value(self._values, key, value, merges=merges)
        self.note_source(key, COMMAND_LINE)

    def take(self, key: str, other: Any) -> None:
        """Give a key the value that it has in other settings, or none if they lack it. The key "" stands for all."""
        self._values = _taken(self._values, other, key.split(".") if key else [])
        self.note_source(key, COMMAND_LINE)

    @property
    def values(self) -> Any:
        return deepcopy(self._values)

    def spread(self, keys: Iterable[str], like: str) -> None:
        """Let a single number stand for each entry that is set in the mapping `like`."""
        for key in keys:
            value, entries = self._values[key], self._values[like]
            if isinstance(value, int | float | str) and isinstance(entries, dict):
                self._values = self._values | {key: {name: value if entry else None for name, entry in entries.items()}}

    def note_source(self, key: str, source: str, prefix: str = "") -> None:
        """Record where a value comes from; `source` writes its keys without `prefix`."""
        self._sources.append((key, source, prefix))

    def check[T](self, kind: type[T]) -> T:
        """Return the settings as the dataclass `kind`, or raise a ConfigError."""
        return validate(kind, self._values, self.locate)

    def locate(self, error: str) -> str:
        """Put the source before an error that begins with a key, and add the sources of the settings that its value refers to."""
        written = self._values
        for part in key_in(error).split("."):
            entries = {str(index): entry for index, entry in enumerate(written)} if isinstance(written, list) else written
            written = entries.get(part) if isinstance(entries, dict) else written
        references = re.findall(r"\$\{(\w[\w.]*)\}", written) if isinstance(written, str) else []
        return self.with_source(error) + "".join(f" (taken from {self.with_source(key)})" for key in references)

    def with_source(self, error: str) -> str:
        for key, source, prefix in reversed(self._sources):
            if concerns(error, key):
                return f"{source}: {error.removeprefix(prefix)}"
        preset = self._options.get("preset")  # sets keys of any group
        if preset and file_that_sets("preset", preset, key_in(error)):
            return locate("preset", preset, error)
        for group, name in self._options.items():
            if concerns(error, group):
                return locate(group, name, error.removeprefix(f"{group}."))
        return f"{self._base}: {error}"


def _taken(values: Any, other: Any, path: list[str]) -> Any:
    if not path:
        return other
    name, *rest = path
    if isinstance(values, list) and isinstance(other, list) and len(values) == len(other):
        return [
            _taken(*pair, rest) if str(index) == name else pair[0] for index, pair in enumerate(zip(values, other, strict=True))
        ]
    if not isinstance(values, dict) or not isinstance(other, dict):
        return other
    if name not in other:
        return {key: value for key, value in values.items() if key != name}
    return values | {name: _taken(values.get(name), other[name], rest)}


def with_value(values: Any, key: str, value: Any, *, merges: bool = False) -> Any:
    """Return `values` with an override laid over them. Its key leads through mappings and lists: env.providers.0.count.

    merges   a mapping keeps the entries that `value` does not name; otherwise `value` replaces it
    errors   ConfigError
    """

    def put(old: Any, path: list[str]) -> Any:
        if not path:
            return merge(old, value) if merges and isinstance(old, dict) and isinstance(value, dict) else value
        part, *rest = path
        if isinstance(old, list | tuple):
            entries = list(old)
            entries[int(part)] = put(old[int(part)], rest)
            return entries
        mapping = old if isinstance(old, dict) else {}
        return mapping | {part: put(mapping.get(part), rest)}

    try:
        return put(values, key.split("."))
    except IndexError, ValueError:
        raise ConfigError(f"command line: {key} must name a setting; the list in it has no such entry") from None


def parse_value(key: str, text: str) -> Any:
    """Parse the value of KEY=VALUE on a command line as YAML.

    errors   ConfigError
    """
    try:
        return parse_yaml(text, f"{COMMAND_LINE}: {key}", key)
    except yaml.YAMLError:
        raise ConfigError(f"command line: {key} must be a valid YAML value, got {text!r}; quote it") from None


def flatten(values: Mapping[str, Any], prefix: str = "") -> list[tuple[str, Any]]:
    """Return every setting by its full key, such as engine.url, in order."""
    out: list[tuple[str, Any]] = []
    for key, value in values.items():
        name = f"{prefix}{key}"
        out += flatten(value, f"{name}.") if isinstance(value, dict) else [(name, value)]
    return out
