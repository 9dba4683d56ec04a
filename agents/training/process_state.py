"""Keeps a learner and its caller apart: both use the process's random generators and torch's thread count."""

import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import ClassVar

import numpy as np
import torch


def _snapshot() -> Callable[[], None]:
    """Return the function that brings the present state back."""
    python_state = random.getstate()
    numpy_state = np.random.get_state(legacy=False)  # noqa: NPY002 - Stable-Baselines3 seeds it
    torch_states = [(one, one.get_state()) for one in (torch.default_generator, *torch.cuda.default_generators)]
    threads = torch.get_num_threads()

    def restore() -> None:
        random.setstate(python_state)
        np.random.set_state(numpy_state)  # noqa: NPY002
        for generator, state in torch_states:
            generator.set_state(state)
        if not torch.cuda.is_initialized():  # type: ignore[no-untyped-call]  # it would start with the latest seed
            torch.cuda.manual_seed_all(torch.initial_seed())
        if torch.get_num_threads() != threads:
            torch.set_num_threads(threads)

    return restore


class _Loans:
    """Runs in several threads share the state: the first saves the caller's, and the last restores it."""

    _lock = threading.Lock()
    _count = 0
    _restore: ClassVar[Callable[[], None]]

    @classmethod
    def begin(cls, resume: Callable[[], None] | None = None) -> None:
        with cls._lock:
            cls._count += 1
            if cls._count == 1:
                cls._restore = _snapshot()
                if resume:
                    resume()

    @classmethod
    def end(cls) -> None:
        with cls._lock:
            cls._count -= 1
            if cls._count == 0:
                cls._restore()


@contextmanager
def borrowed() -> Iterator[None]:
    """Let a run seed the generators and set the thread count, and restore both at its end."""
    _Loans.begin()
    try:
        yield
    finally:
        _Loans.end()


@contextmanager
def handed_back() -> Iterator[None]:
    """Within `borrowed`, run the caller's code with the caller's state. Its draws then neither repeat nor change the run."""
    resume = _snapshot()
    try:
        _Loans.end()
        yield
    finally:
        _Loans.begin(resume)
