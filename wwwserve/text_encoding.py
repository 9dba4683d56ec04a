"""Turns the bytes of a user's file into text, in whichever encoding an editor or a spreadsheet has saved it."""

import codecs
import io
from typing import BinaryIO, TextIO

_UTF_8 = "utf-8-sig"
_OTHERS = ["utf_16", "cp1252", "cp1251", "cp1253", "cp932", "gb18030", "cp949", "cp950"]
"""One code page of Windows for each script: a few names in a table of numbers cannot tell two Latin ones apart."""
_UTF_16_MARKS = codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE
_BLOCK_BYTES = 2**20
# a log may hold a cut character, or a row that another program has added
codecs.register_error("wwwserve.latin-1", lambda error: (error.object[error.start : error.end].decode("latin-1"), error.end))  # type: ignore[union-attr]


def encoding_of(content: bytes) -> str:
    """What is mostly UTF-8 is UTF-8. The library only estimates, and would read some rare symbols as Chinese."""
    valid = content.decode(errors="ignore")
    invalid_bytes = len(content) - len(valid.encode())
    multibyte_characters = len(valid) - len(valid.encode("ascii", "ignore"))
    if content.startswith(codecs.BOM_UTF8) or (invalid_bytes <= multibyte_characters and not content.startswith(_UTF_16_MARKS)):
        return _UTF_8
    from charset_normalizer import from_bytes

    match = from_bytes(content, cp_isolation=_OTHERS, threshold=1.0).best()
    return match.encoding if match else _UTF_8


def text_stream(stream: BinaryIO) -> TextIO:
    """The first block of whole lines that is not ASCII decides the encoding."""
    blocks = iter(lambda: stream.read(_BLOCK_BYTES) + stream.readline(_BLOCK_BYTES), b"")
    block = next((block for block in blocks if not block.isascii()), b"")
    stream.seek(0)
    if len(block) % 2:
        block = block.removesuffix(b"\n")  # in UTF-16, that byte is half a character
    return io.TextIOWrapper(stream, encoding_of(block), "wwwserve.latin-1")
