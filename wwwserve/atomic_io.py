"""Atomic file writes: a file appears complete or not at all, even if the process is killed."""

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any


def write_whole(path: Path, content: bytes) -> None:
    """Write a temporary file beside `path`, sync it, and rename it to `path`; make the folder if there is none."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.urandom(8).hex()}")  # hosts that share a folder may have equal process ids
    try:
        with temporary.open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)


def write_results(path: Path, content: Mapping[str, Any]) -> None:
    """Write plain values as JSON that people can read and compare: a list of plain values stands on one line."""
    text = json.dumps(content, indent=1, allow_nan=False)
    text = re.sub(r"\[\n\s*([^\[\]{}]*?)\n\s*\]", lambda match: "[" + re.sub(r"\n\s*", " ", match[1]) + "]", text)
    write_whole(path, f"{text}\n".encode())
