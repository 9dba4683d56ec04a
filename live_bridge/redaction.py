"""Removes tokens, keys and passwords from command lines, URLs and settings before they are shown or shared."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from live_bridge.errors import without_invites

WITHHELD = "[withheld]"
_NAME = r"(?:(?<![a-z])(?<!per.)token|(?:api|access|secret|private)[-_]?key|passw(?:or)?d|secret|credentials?)"
_VALUE = r"""(?:"[^"]+"|'[^']+'|\[[^\[\]]+\]|[^\s'",\]}]+)"""
_FLAG = rf"(?<![\w-])--[\w.-]{{0,128}}{_NAME}"
_SEPARATOR = r"""(?:['"]?,\s*|\s+)"""
_SECRETS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"(://)[^\s/]+(?=@)",  # the login in a URL
        rf"""({_FLAG}{_SEPARATOR}){_VALUE}(?:{_SEPARATOR}(?!['"]?-){_VALUE})*""",  # vLLM's --api-key takes several
        rf"""({_NAME}(?:=|['"]:\s*)){_VALUE}""",  # an option, a variable, a query or JSON
        rf"(\bauthorization:\s*(?:\w+\s+)?|-(?:key|token):\s*){_VALUE}",  # a header
        r"(\bhf_)[a-z0-9]{30,}",
    )
]
_MIN_VARIABLE_CHARACTERS = 6
"""A shorter value, such as a port, is no secret, and occurs in other texts by chance."""
_variables: dict[str, str] = {}
"""The environment variables whose values this process keeps to itself."""


def withhold_variable(name: str, value: str) -> None:
    _variables[name] = value


def without_variables(text: str, variables: Mapping[str, str] = _variables) -> str:
    """Put ${NAME} in place of each variable's value, also where that is quoted, cut short, or a URL without its /v1."""
    for name, value in sorted(variables.items(), key=lambda pair: -len(pair[1])):
        for form in (repr(value)[1:-1], json.dumps(value)[1:-1], value, value.rstrip("/").removesuffix("/v1")):
            if len(form) >= _MIN_VARIABLE_CHARACTERS and form[:_MIN_VARIABLE_CHARACTERS] in text:
                text = text.replace(form, f"${{{name}}}")
                for length in range(len(form), _MIN_VARIABLE_CHARACTERS - 1, -1) if "..." in text else ():
                    text = text.replace(f"{form[:length]}...", f"${{{name}}}...")
    return text


def without_secrets(value: Any) -> Any:
    """Copy a text, a list of arguments or nested settings, with WITHHELD in place of each secret."""
    if isinstance(value, str):
        return "\n".join(map(_redact_line, without_variables(value).split("\n")))
    if isinstance(value, Mapping):
        return {key: without_secrets(inner) for key, inner in value.items()}
    return list(_redact_arguments(value)) if isinstance(value, list | tuple) else value


def _redact_line(line: str) -> str:
    for pattern in _SECRETS:
        line = pattern.sub(rf"\1{WITHHELD}", line)
    return without_invites(line)


def _redact_arguments(args: Sequence[Any]) -> Iterator[Any]:
    """Withhold whole arguments, since a secret may contain spaces or quotes."""
    is_secret = False
    for arg in args:
        name, equals, _ = str(arg).partition("=")
        if is_secret and not name.startswith("--"):
            yield WITHHELD
            continue
        is_named = re.fullmatch(rf"[\w.-]*{_NAME}", name, re.IGNORECASE) is not None
        is_secret = is_named and name.startswith("--") and not equals
        yield f"{name}={WITHHELD}" if is_named and equals else without_secrets(arg)
