"""Commands around a node: a local market, load, comparison with the simulator, calibration."""

from importlib import import_module
from types import ModuleType

from live_bridge import former_names


def __getattr__(name: str) -> ModuleType:
    if f"{__name__}.{name}" not in former_names.MOVED:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module(f"{__name__}.{name}")
