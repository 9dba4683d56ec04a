"""Runs a coroutine that handles signals on uvloop."""

import resource
import signal
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any


def raise_open_file_limit(needed: int = 65_536) -> None:
    """Raise the soft limit to the hard one, or to `needed` if there is none. Most shells allow only 1,024 files and sockets."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, needed) if hard == resource.RLIM_INFINITY else hard, hard))


def run_loop[T](main: Coroutine[Any, Any, T]) -> T:
    """Run `main`, then restore the signal handlers: those of a closed uvloop stay installed, and ignore Ctrl-C and SIGTERM."""
    import uvloop

    raise_open_file_limit()
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        return uvloop.run(main)
    finally:
        for number, handler in before.items():
            if handler is not None and signal.getsignal(number) != handler:
                signal.signal(number, handler)
