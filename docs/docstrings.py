"""Renders docstrings for docs/api.md: lines of `name  meaning` become a list, and paths of pages become links."""

import re
from typing import Any

from griffe import Class, Extension, Object

ENTRY = re.compile(r"^(\w[\w, ]*?) {2,}(?=\S)", re.MULTILINE)
FIELD = re.compile(r"^    (\w+): [^#\n]+# (.+)$", re.MULTILINE)
PAGE = re.compile(r"\bdocs/(\w+\.md)")


class EntriesToList(Extension):
    """Rewrites each docstring before it is rendered as Markdown."""

    def on_object(self, *, obj: Object, **_: Any) -> None:
        """Turn the paragraphs that describe arguments, results and errors into lists, and list the fields of a record."""
        if obj.docstring and isinstance(obj, Class) and {"NamedTuple", "Protocol"} & set(map(str, obj.bases)):
            obj.docstring.value += "\n\n" + "\n".join(f"{name}  {meaning}" for name, meaning in FIELD.findall(obj.source))
        if obj.docstring:
            paragraphs = PAGE.sub(r"[\g<0>](\1)", obj.docstring.value).split("\n\n")
            obj.docstring.value = "\n\n".join(ENTRY.sub(r"- `\1`: ", text) if ENTRY.match(text) else text for text in paragraphs)
