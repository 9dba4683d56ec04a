"""Warns of settings that a user has set, and that other settings leave without effect."""

import warnings
from collections.abc import Container, Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from wwwserve.conf.files import YAML, read_yaml
from wwwserve.errors import warn_once

Unused = tuple[tuple[str, ...], str]
"""Patterns of keys, each with the keys below it, and the end of the sentence "KEY has no effect ..."."""


def warn_of_unused(given: Mapping[str, Any], rules: Iterable[Unused]) -> None:
    """`given` holds overrides by their keys. A group such as `env` stands for the settings in the user's file."""
    keys = [leaf for key, value in given.items() for leaf in _leaves(key, _own_settings(key, value))]
    for patterns, reason in rules:
        for key in keys:
            if any(fnmatchcase(f"{key}.", f"{pattern}.*") for pattern in patterns):
                warn_once(f"{key} has no effect {reason}")


def _own_settings(key: str, value: Any) -> Any:
    """A file that extends no other has to list every setting, so none of them counts."""
    if key not in {"env", "market", "agents"} or not isinstance(value, str | Path):
        return value
    path = Path(value)
    settings = read_yaml(path) if path.suffix.lower() in YAML and path.is_file() else {}
    return settings if "defaults" in settings else None


def _leaves(key: str, value: Any) -> Iterator[str]:
    if isinstance(value, list) and all(isinstance(entry, dict) for entry in value):
        value = dict(enumerate(value))
    if isinstance(value, Mapping):
        for name, inner in value.items():
            yield from _leaves(f"{key}.{name}", inner)
    elif value is not None:
        yield key


def warn_of_unknown_options(place: str, options: Iterable[str] | None, known: Container[str] = ()) -> None:
    """Warn of options of `reset`. PettingZoo's API tests pass one called "options", so that one is exempt."""
    for name in options or ():
        if name not in known and name != "options":
            advice = "settings are fixed when an environment is made, so make a new one"
            warnings.warn(f"{place}: the option {name!r} of reset has no effect; {advice}", stacklevel=3)
