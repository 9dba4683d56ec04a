"""Estimates the memory of a JSON text once it is parsed, without parsing it. Three bytes of an empty list take over a hundred."""

import json

_MB = 1 << 20
_BYTES_BY_MARK = {b"[": 88, b"{": 184, b",": 40, b":": 48}
"""Of CPython's list and dict, and of an item or an entry with a number, for each such character outside of strings."""
_STRING_BYTES = 56
_MIN_ROOM_MB = 48
"""Enough for a million token ids, whatever the limit of a body is."""


def too_many_values(body: bytes, max_body_mb: int) -> str | None:
    """Return an error if the values of a body would take more than three times the limit of a body. Their text is not counted."""
    if len(body) <= _MB // 4 or body.startswith(b"--"):  # the latter is a form
        return None
    room_mb = max(3 * max_body_mb, _MIN_ROOM_MB)
    if _bytes_of(body, body.count(b'"')) <= room_mb * _MB:
        return None
    if json.detect_encoding(body).startswith("utf-8") and _bytes_outside_strings(body) <= room_mb * _MB:
        return None
    return (
        f"the body has so many values that reading it would take over {room_mb} MB; split the request, or raise limits.max_body_mb"
    )


def _bytes_of(text: bytes, quotes: int) -> int:
    return sum(size * text.count(mark) for mark, size in _BYTES_BY_MARK.items()) + _STRING_BYTES * quotes // 2


def _bytes_outside_strings(body: bytes) -> int:
    plain = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    total = quotes = 0
    for start in range(0, len(plain), _MB // 4):
        parts = plain[start : start + _MB // 4].split(b'"')
        total += _bytes_of(b"".join(parts[quotes % 2 :: 2]), len(parts) - 1)
        quotes += len(parts) - 1
    return total
