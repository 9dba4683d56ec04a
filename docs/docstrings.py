"""Shows this project's docstrings in the API reference (docs/api.md): lines of `name  meaning` become a list."""

import re
from typing import Any

from griffe import Extension, Object

ENTRY = re.compile(r"^(\w[\w, ]*?) {2,}(?=\S)", re.MULTILINE)


class EntriesToList(Extension):
    """Rewrites each docstring before it is rendered as Markdown."""

    def on_object(self, *, obj: Object, **_: Any) -> None:
        """Turn the paragraphs that describe arguments, results and errors into lists."""
        if obj.docstring:
            paragraphs = obj.docstring.value.split("\n\n")
            obj.docstring.value = "\n\n".join(ENTRY.sub(r"- `\1`: ", text) if ENTRY.match(text) else text for text in paragraphs)
