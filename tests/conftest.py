"""The examples that Hypothesis tries, and less time in the garbage collector."""

import gc

from hypothesis import settings

# no deadline: the first call of a rule compiles it; the same examples each time: `--hypothesis-profile explore` looks for others
settings.register_profile("same", deadline=None, max_examples=25, derandomize=True)
settings.register_profile("explore", deadline=None, max_examples=1000)
settings.load_profile("same")
gc.set_threshold(50_000, 10, 10)


def pytest_collection_finish() -> None:
    gc.freeze()  # else each full collection walks through torch, numba and all tests
