"""Skips by platform, the examples that Hypothesis tries, and less time in the garbage collector and in Hydra."""

import gc
import io
import os
import pickle
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings
from omegaconf import OmegaConf

# no deadline: the first call of a rule compiles it; the same examples each time: `--hypothesis-profile explore` looks for others
settings.register_profile("same", deadline=None, max_examples=25, derandomize=True)
settings.register_profile("explore", deadline=None, max_examples=1000)
settings.load_profile("same")
gc.set_threshold(50_000, 10, 10)

IS_LINUX = sys.platform == "linux" and hasattr(os, "sched_getaffinity") and Path("/proc/self").exists()


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("linux") and not IS_LINUX:
        pytest.skip("needs Linux")


def pytest_collection_finish() -> None:
    gc.freeze()  # else each full collection walks through torch, numba and all tests


@pytest.fixture(scope="session", autouse=True)
def _parse_each_config_once() -> Iterator[None]:
    """Hydra parses its files again for each composition, which is a quarter of the time."""
    load, parsed = OmegaConf.load, dict[str, bytes]()

    def load_once(file: Any) -> Any:
        if not isinstance(file, io.TextIOBase):
            return load(file)
        text = file.read()
        if text not in parsed:
            file.seek(0)
            parsed[text] = pickle.dumps(load(file))
        return pickle.loads(parsed[text])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OmegaConf, "load", staticmethod(load_once))
        yield
