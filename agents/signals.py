"""Treats the signals with which batch systems and containers end a job, or announce its end, as Ctrl-C."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

STOP_SIGNALS = [number for number in signal.Signals if number.name in {"SIGTERM", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGXCPU"}]


class Terminated(KeyboardInterrupt):
    """The process has received one of STOP_SIGNALS."""

    def __init__(self, number: int = signal.SIGTERM) -> None:
        super().__init__(number)
        self.number = number


def exit_status(stop: KeyboardInterrupt) -> int:
    return 128 + (stop.number if isinstance(stop, Terminated) else signal.SIGINT)


@contextmanager
def interrupt_on_sigterm() -> Iterator[None]:
    """Raise Terminated at the first of STOP_SIGNALS, except those that the program handles or ignores itself."""
    is_main = threading.current_thread() is threading.main_thread()
    handled = [number for number in STOP_SIGNALS if is_main and signal.getsignal(number) == signal.SIG_DFL]

    def interrupt(received: int, _frame: object) -> None:
        for number in handled:
            signal.signal(number, signal.SIG_IGN)  # launchers forward a second one, which must not abort the checkpoint
        raise Terminated(received)

    for number in handled:
        signal.signal(number, interrupt)
    try:
        yield
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)
