"""Runs a coroutine that handles signals on uvloop."""

import signal
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def run_loop(main: Coroutine[Any, Any, T]) -> T:
    """Run `main`, then restore the signal handlers: those of a closed uvloop stay installed, and ignore Ctrl-C and SIGTERM."""
    import uvloop

    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        return uvloop.run(main)
    finally:
        for number, handler in before.items():
            if handler is not None and signal.getsignal(number) != handler:
                signal.signal(number, handler)
