"""The modules of earlier releases that have moved. Each file here is imported by its former name, and only by old programs."""

from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from pathlib import Path

FILES = {
    f"live_bridge.{package}.{name}": Path(__file__).with_name(f"{name}.py")
    for package, names in {
        "api": ("answer_events", "models", "proxy", "request"),
        "engine": ("conversations",),
        "peers": ("fields", "framing"),
        "scheduler": ("periodic",),
    }.items()
    for name in names
}


class Finder:
    def find_spec(self, name: str, _path: object, _target: object = None, /) -> ModuleSpec | None:
        if name.startswith("live_bridge.tools."):
            from wwwserve.former_names import FINDER  # only here, so that the process guard stays small

            return FINDER.find_spec(name, None)
        return spec_from_file_location(name, FILES[name]) if name in FILES else None
