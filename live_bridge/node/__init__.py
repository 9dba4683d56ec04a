"""A node as a process: its start, its reload, its data folder, and the operator's commands to it."""

from importlib import import_module
from typing import Any


def __getattr__(name: str) -> Any:
    """Export `Node` on first use: the parts of a node import this package, and `Node` imports them."""
    if name != "Node":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module(f"{__name__}.node").Node
