"""Skips by platform, the examples that Hypothesis tries, steady output, and less time in the garbage collector."""

import gc
import math
import os
import sys
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path

import pytest
from hypothesis import settings

pytest_plugins = ["tests.shortcuts"]

# no deadline: the first call of a rule compiles it; the same examples each time: `--hypothesis-profile explore` looks for others
settings.register_profile("same", deadline=None, max_examples=25, derandomize=True)
settings.register_profile("explore", deadline=None, max_examples=1000)
settings.load_profile("same")
gc.set_threshold(50_000, 10, 10)

IS_LINUX = sys.platform == "linux" and hasattr(os, "sched_getaffinity") and Path("/proc/self").exists()
MISSING_MODULES = {name for name in ("fcntl", "resource", "uvloop") if not find_spec(name)}  # on Windows
collect_ignore = ["live_bridge"] if MISSING_MODULES else []


class PortableModule(pytest.Module):
    """Skips a test module that imports what Windows lacks."""

    def collect(self) -> Iterable[pytest.Item | pytest.Collector]:
        try:
            return super().collect()
        except self.CollectError as error:
            if getattr(error.__cause__, "name", None) in MISSING_MODULES:
                pytest.skip("nodes do not run on Windows; use WSL")
            raise


def pytest_pycollect_makemodule(module_path: Path, parent: pytest.Collector) -> pytest.Module | None:
    return PortableModule.from_parent(parent, path=module_path) if MISSING_MODULES else None


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("linux") and not IS_LINUX:
        pytest.skip("needs Linux")


@pytest.fixture(autouse=True)
def no_timed_progress_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a command prints must not depend on how busy the machine is."""
    monkeypatch.setattr("wwwserve.agents.progress.LINE_EVERY_S", math.inf)


def pytest_collection_finish() -> None:
    gc.freeze()  # else each full collection walks through torch, numba and all tests
