"""Environment variables in a node's settings, with the syntax of Docker Compose.

Commands, a DSN, and a URL with a path or a login can hold secrets. The node shows and stores those as they were written.
"""

import os
import re
from collections.abc import Sequence
from pathlib import PurePath
from typing import Any

from live_bridge.redaction import withhold_variable
from wwwserve.conf import ConfigError

_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_REFERENCE = re.compile(
    rf"""\$\$
    | \$\{{ (?P<name>{_NAME}) (?: (?P<operator>:?[-?+]) (?P<word>(?:[^{{}}]|\{{[^{{}}]*\}})*) )? \}}
    | (?<![^=]) \$ (?P<bare>[A-Z_][A-Z0-9_]*) (?![^/])  # elsewhere, $NAME is more likely a part of a password or a template
    | \$\{{""",
    re.VERBOSE,
)
_COMMANDS = "launch_command", "start_command", "stop_command", "scale_command"
_ARGUMENTS = (*_COMMANDS, "launch_args")
_PRIVATE_URL = re.compile(r"://[^/]*(?:@|/(?!(?:v1)?/?$))")
_SHELLS = frozenset({"sh", "bash", "dash", "ash", "zsh", "ksh", "mksh", "csh", "tcsh", "fish"})
_RUN_A_SHELL = frozenset({"su", "runuser", "sg", "flock", "--entrypoint"})
"""After one of these, a later -c takes a line for a shell."""
_WRITTEN: dict[object, Any] = {}
"""How this process has found private settings written, by their value."""


class Variables:
    """Expands the settings of one node."""

    def __init__(self, *, needs_secrets: bool = True) -> None:
        """Without `needs_secrets`, a variable that is not set stays as it is in a command's arguments and in a DSN."""
        self._needs_secrets = needs_secrets
        self.used: dict[str, str] = {}
        """The values that it has put in, by name."""

    def expand(self, value: Any, place: str, key: str = "") -> Any:
        """Return settings, or the value of `key`, with the values of their variables.

        errors   ConfigError
        """
        if isinstance(value, dict):
            return {part: self.expand(inner, place, f"{key}.{part}".lstrip(".")) for part, inner in value.items()}
        name = _setting_name(key)
        if isinstance(value, list) and name in _ARGUMENTS:
            return self._expand_arguments(value, place, key)
        if isinstance(value, list):
            return [self.expand(inner, place, f"{key}.{number}") for number, inner in enumerate(value)]
        if not isinstance(value, str) or "$" not in value:
            return value
        used: dict[str, str] = {}
        is_secret = name in (*_ARGUMENTS, "dsn") and not key.endswith(tuple(f"{one}.0" for one in _COMMANDS))
        may_stay = is_secret and not self._needs_secrets
        text = _substitute(value, f"{place}: {key}", used, may_stay=may_stay)
        self.used |= used
        if is_secret or _PRIVATE_URL.search(text):
            _WRITTEN[text] = value
            for variable, secret in used.items():
                withhold_variable(variable, secret)
        return text

    def _expand_arguments(self, written: list[Any], place: str, key: str) -> list[Any]:
        args: list[Any] = []
        for number, arg in enumerate(written):
            args.append(arg if _takes_shell_line([*map(str, args)], str(arg)) else self.expand(arg, place, f"{key}.{number}"))
        first = 1 if _setting_name(key) in _COMMANDS else 0  # a program is a path, which may yet be resolved
        if "$" in str(written):
            _WRITTEN[tuple(map(str, args[first:]))] = written[first:]
        return args


def _setting_name(key: str) -> str:
    """Return the last part of a key that is no index."""
    return re.sub(r"(\.\d+)+$", "", key).rpartition(".")[2]


def _substitute(text: str, place: str, used: dict[str, str], *, may_stay: bool) -> str:
    def value_of(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        name, operator, word = match["name"] or match["bare"], match["operator"] or "", match["word"]
        if not name:
            raise ConfigError(f"{place} must name a variable as ${{NAME}} or ${{NAME:-default}}; for a plain $, write $$")
        value = os.environ.get(name)
        is_missing = value is None or (not value and operator.startswith(":"))
        if operator.endswith("+"):
            return "" if is_missing else _substitute(word, place, used, may_stay=may_stay)
        if value is not None and not is_missing:
            used[name] = value
            return value
        if operator.endswith("-"):
            return _substitute(word, place, used, may_stay=may_stay)
        if may_stay:
            return match[0]
        advice = word or f"set it, give a default as in ${{{name}:-default}}, or write $$ for a plain $"
        raise ConfigError(
            f"{place} needs the environment variable {name}, which is {'not set' if value is None else 'empty'}; {advice}"
        )

    return _REFERENCE.sub(value_of, text)


def _takes_shell_line(before: Sequence[str], arg: str) -> bool:
    """Return whether the next argument of a command is a line for a shell, which has its own variables."""
    programs = [PurePath(one).name for one in before]
    if before and before[-1] in ("-c", "-lc", "-ec", "--command") and not _RUN_A_SHELL.isdisjoint(programs[:-1]):
        is_entry_point = "--entrypoint" in programs
        if not is_entry_point or programs[programs.index("--entrypoint") + 1] in _SHELLS:
            return True
    shell = max((number for number, program in enumerate(programs) if program in _SHELLS), default=None)
    if shell is None or arg.startswith(("-", "+")):
        return False
    options = " ".join(before[shell + 1 :])
    has_no_operand = re.fullmatch(r"(?:(?:[-+]\w*[oO] \S+|--rcfile \S+|[-+]\S*)(?: |$))*", options) is not None
    return has_no_operand and re.search(r"(?:^| )-[a-zA-Z]*c", options) is not None


def is_private_url(url: str) -> bool:
    """Return whether the path of a URL may hold a secret from a variable."""
    return url in _WRITTEN and _PRIVATE_URL.search(url) is not None


def as_written(value: Any, name: str = "") -> Any:
    """Undo `Variables.expand` where a value may hold a secret, and escape the others, so that the result can be read again."""
    if isinstance(value, dict):
        return {key: as_written(inner, key) for key, inner in value.items()}
    if isinstance(value, list) and name in _ARGUMENTS:
        first = 1 if name in _COMMANDS else 0
        return [*map(_escaped, value[:first]), *_WRITTEN.get(tuple(map(str, value[first:])), value[first:])]
    if isinstance(value, list):
        return [as_written(inner) for inner in value]
    if isinstance(value, str) and (name in (*_ARGUMENTS, "dsn") or is_private_url(value)):
        return _WRITTEN.get(value, value)
    return _escaped(value)


def require_variables(value: str | None, place: str, key: str) -> None:
    """Raise a ConfigError if a setting that was read without `needs_secrets` still lacks a variable."""
    Variables().expand(_WRITTEN.get(value), place, key)


def _escaped(value: Any) -> Any:
    return value.replace("$", "$$") if isinstance(value, str) and _REFERENCE.search(value) else value
