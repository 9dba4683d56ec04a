"""Removes tokens, keys and passwords from command lines, URLs and settings before they are shown or shared."""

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


def without_secrets(value: Any) -> Any:
    """Copy a text, a list of arguments or nested settings, with WITHHELD in place of each secret."""
    if isinstance(value, str):
        return "\n".join(map(_redact_line, value.split("\n")))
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
