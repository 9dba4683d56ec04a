"""Encodings of messages between nodes: canonical bytes, unique for each message, and tolerant parsing of JSON."""

from struct import Struct
from typing import Any

import orjson

_LENGTH = Struct(">I").pack


def canonical_bytes(*fields: bytes | str | int) -> bytes:
    """Join fields, each prefixed with its length (4 bytes, big-endian); integers are written in decimal, text in UTF-8.

    errors   TypeError for other types: a float has more than one decimal form
    """
    out: list[bytes] = []
    for field in fields:
        if isinstance(field, str):
            raw = field.encode()
        elif isinstance(field, bytes):
            raw = field
        elif type(field) is int:  # bool is a subclass of int, but not a valid field
            raw = b"%d" % field
        else:
            raise TypeError(f"pack: a field must be bytes, str or int, got {type(field).__name__}")
        out.append(_LENGTH(len(raw)))
        out.append(raw)
    return b"".join(out)


def parse_json_or_none(raw: bytes | str) -> Any:
    """Parse JSON from an untrusted sender; return None for invalid JSON and for null."""
    try:
        return orjson.loads(raw)
    except orjson.JSONDecodeError:
        return None


def shrink_to_fit(data: bytes) -> bytes:
    """Copy bytes that will be kept: even a short output of orjson holds a buffer of 4 KB."""
    return bytes(memoryview(data))
