"""Turns the bytes of a user's file into text.

A few names in a table of numbers do not tell its code page. So bytes that are not Unicode are shown as Western letters, and
the functions here match and order such names in a way that holds for every code page of Windows.
"""

import codecs
import io
import json
import re
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from itertools import zip_longest
from typing import TextIO

AS_WESTERN = "wwwserve.western"
"""The name of the error handler."""
_WESTERN = [bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(256)]
_CODE_PAGES = [f"cp{number}" for number in (874, 932, 936, 949, 950, *range(1250, 1259))]
_FIRST_TRAIL_BYTE = "@"
"""In East Asian code pages, ASCII from here on can be the second half of a character."""


def _as_western(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    return "".join(_WESTERN[byte] for byte in error.object[error.start : error.end]), error.end


codecs.register_error(AS_WESTERN, _as_western)


def decode(content: bytes) -> str:
    """Read settings or keys, of which only the comments may be in a code page."""
    return content.decode(json.detect_encoding(content), "replace")


def text_stream(stream: io.BufferedReader, errors: str = AS_WESTERN) -> TextIO:
    return io.TextIOWrapper(stream, json.detect_encoding(stream.peek(4)), errors)


def restore_names(text: str, names: Iterable[str | None]) -> str:
    """Give the words of these names their own letters back, wherever `text` has them in a code page."""
    words = {word for name in names if name and not name.isascii() for word in name.split() if word not in text}
    spellings = {spelling: word for word in sorted(words) for spelling in _spellings(word)}
    pattern = "|".join(map(re.escape, sorted(spellings, key=len, reverse=True)))
    return re.sub(pattern, lambda found: spellings[found[0]], text) if spellings else text


@lru_cache(maxsize=1024)
def _spellings(word: str) -> set[str]:
    spellings = set()
    for code_page in _CODE_PAGES:
        with suppress(UnicodeEncodeError):
            spellings.add(word.encode(code_page).decode("utf-8", AS_WESTERN))
    return spellings


def is_ordered_by_ascii(first: str, second: str) -> bool:
    """Whether `first`, which sorts before `second`, does so whichever code page they were saved in."""
    for previous, lower, higher in zip_longest(f" {first}", first, second, fillvalue=""):
        if lower != higher:
            return lower.isascii() if previous.isascii() else (lower or higher) < _FIRST_TRAIL_BYTE
    return True
