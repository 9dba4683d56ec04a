"""Commands around a node: a local market, load, comparison with the simulator, calibration."""

from types import ModuleType


def __getattr__(name: str) -> ModuleType:
    from wwwserve.former_names import moved_in  # only here, so that the process guard stays small

    return moved_in(__name__, name)
