"""Remembers a SIGHUP that arrives before the node handles signals. By default, it would end the process."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

received: set[int] = set()


@contextmanager
def deferred() -> Iterator[None]:
    if not hasattr(signal, "SIGHUP") or threading.current_thread() is not threading.main_thread():
        yield
        return
    received.clear()
    former = signal.signal(signal.SIGHUP, lambda number, _: received.add(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, former)
