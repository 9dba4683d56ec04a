"""Runs a user's code without its side effects, in a forked process whose memory and output are thrown away.

This guards against accidents, not against attacks: a compiled library that opens a file by itself is not stopped.
"""

import builtins
import io
import os
import pickle
import signal
import sys
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar, cast

import torch

T = TypeVar("T")
CAN_ISOLATE = hasattr(os, "fork")
_TIME_LIMIT_S = 60
"""The code may wait for a thread, of which a forked process has none."""
_WRITES = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC
_REFUSED_EVENTS = (
    *(f"os.{name}" for name in ("chmod", "chown", "exec", "fork", "kill", "link", "mkdir", "posix_spawn", "remove", "rename")),
    *(f"os.{name}" for name in ("rmdir", "symlink", "system", "truncate", "utime")),
    *("socket.bind", "socket.connect", "socket.send", "sqlite3.connect", "subprocess.Popen"),
)
"""Prefixes of Python's audit events."""


def run_isolated(function: Callable[[], T]) -> T:
    """Return the result, which must allow a pickle. ChildProcessError if the function raises, crashes or hangs."""
    reader, writer = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads
        child = os.fork()
    if not child:
        try:
            _answer(function, writer)
        finally:
            os._exit(0)
    os.close(writer)
    try:
        with os.fdopen(reader, "rb") as pipe:
            answer = pipe.read()
    finally:
        with suppress(ProcessLookupError, ChildProcessError):  # a program that ignores SIGCHLD leaves none to wait for
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
    failure = None, f"it crashed, or took over {_TIME_LIMIT_S} s"
    result, error = pickle.loads(answer) if answer else failure  # noqa: S301 - from our own child
    if error:
        raise ChildProcessError(error)
    return cast(T, result)


def _answer(function: Callable[[], object], writer: int) -> None:
    try:
        _cut_off(writer)
        answer = pickle.dumps((function(), None))
    except Exception as error:  # noqa: BLE001 - the parent reports it
        answer = pickle.dumps((None, repr(error)))
    os.write(writer, answer)


def _cut_off(writer: int) -> None:
    """Send all output but `writer` to the null device, and refuse other changes outside of this process."""
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(_TIME_LIMIT_S)
    torch.set_num_threads(1)  # the parent's pool is gone
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in set(map(int, os.listdir("/dev/fd"))) - {writer}:  # noqa: PTH208
        os.dup2(null, descriptor)
    sys.stdout = sys.stderr = os.fdopen(null, "w", encoding="utf-8")  # a notebook's streams have no descriptor
    os.environ.update(DISPLAY="", WAYLAND_DISPLAY="", SDL_VIDEODRIVER="dummy")
    real_open = io.open

    def open_for_nothing(file: Any, mode: str = "r", *args: Any, **kwargs: Any) -> Any:
        is_write = not isinstance(file, int) and set(mode) & set("wax")
        return real_open(os.devnull if is_write else file, mode.replace("x", "w"), *args, **kwargs)

    vars(builtins)["open"] = vars(io)["open"] = open_for_nothing
    sys.addaudithook(_refuse_changes)


def _refuse_changes(event: str, arguments: tuple[Any, ...]) -> None:
    opens_file = event == "open" and not isinstance(arguments[0], int) and arguments[0] != os.devnull
    if event.startswith(_REFUSED_EVENTS) or (opens_file and arguments[2] & _WRITES):
        raise PermissionError(f"{event} would have a side effect")
