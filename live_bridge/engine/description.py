"""Describes a node's settings and engines for `wwwserve plan`, which reads them from the data folder."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import orjson

from live_bridge.config import DESCRIPTION_FILE, OF_ALL_ENGINES, defaults, engine_profile
from live_bridge.engine import learner
from live_bridge.engine.controller import EngineController
from live_bridge.node_plan import NodePlan
from live_bridge.private_files import write_private
from live_bridge.variables import as_written
from wwwserve.agents.policies.registry import names_path
from wwwserve.agents.policies.serving_setup import AS_TRAINED
from wwwserve.conf import YAML, with_value
from wwwserve.games import QUOTES
from wwwserve.hardware.roofline import absolute, is_description
from wwwserve.reserve_model import NAMED_RESERVES

UNSTATED = {"policy": QUOTES.policy, AS_TRAINED: False}
"""What a description means by leaving out these settings."""
_PATHS = {"data_dir", "file", "keys_file", "api_key_file", "cert_file", "key_file", "ca_file"}


class DescriptionFile:
    """Only its owner can read it, since it holds the engines' commands."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / DESCRIPTION_FILE
        self._working_directory = str(Path.cwd())
        self._settings: dict[str, Any] = {}
        self._engines: dict[EngineController, dict[str, Any]] = {}
        self._saved: dict[str, Any] = {}

    def configure(self, settings: NodePlan, engines: list[EngineController]) -> None:
        self._settings = describe_settings(settings)
        self._engines = {}
        self.add(engines)

    def add(self, engines: Iterable[EngineController]) -> None:
        self._engines |= {engine: describe_engine(replace(engine.driver.settings, engine=engine.settings)) for engine in engines}

    def save(self) -> None:
        """Write the file if anything has changed."""
        engines = [
            described | {"index": engine.monitor.index, "models": [*engine.monitor.models], "start_s": engine.start_s}
            for engine, described in self._engines.items()
        ]
        description = {"settings": self._settings, "engines": engines, "working_directory": self._working_directory}
        if description != self._saved:
            self._saved = description  # a full disk is reported once
            write_private(self._path, orjson.dumps(description).decode())


def describe_settings(settings: NodePlan) -> dict[str, Any]:
    """Return the settings that differ from the defaults, with absolute paths and without secrets. They list no engines."""
    values: dict[str, Any] = settings.as_dict() | {"join": settings.join_urls, "engines": []}
    values["engine"] = {key: values["engine"][key] for key in OF_ALL_ENGINES if key != "replicas"}
    usual = defaults()
    for key, value in UNSTATED.items():
        usual = with_value(usual, key, value)
    if settings.market_choice.source != "given":  # the folder has these terms
        del values["market"]
    described: dict[str, Any] = as_written(_changed(values, usual) | {"data_dir": str(Path(settings.data_dir).absolute())})
    return described


def describe_engine(settings: NodePlan) -> dict[str, Any]:
    """Describe `settings.engine`; `entry` is what a list under `engines` needs for it."""
    engine = settings.engine
    own = {key: value for key, value in asdict(engine).items() if key not in (*OF_ALL_ENGINES, "number")}
    address = {} if engine.kind == "fake" else {"url": engine.url}
    return {
        "entry": as_written(address | _changed(own, defaults()["engine"])),
        "profile": asdict(engine_profile(engine)) | {"cost_per_hour": engine.cost_per_hour},
        "hardware": engine.profile if is_description(engine.profile) else Path(engine.profile).name,
        "can_stop": engine.can_stop,
        "learned": settings.engine_file(learner.FILE).name if learner.learns(settings) else None,
    }


def _changed(values: Mapping[str, Any], usual: Mapping[str, Any]) -> dict[str, Any]:
    changed: dict[str, Any] = {}
    for key, value in values.items():
        if isinstance(value, dict):
            if inner := _changed(value, usual[key]):
                changed[key] = inner
        elif key == "profile" and is_description(value):
            changed[key] = absolute(value)
        elif value != usual[key]:
            is_path = key in _PATHS or (key in {"profile", "market"} and value.lower().endswith(YAML))
            is_path = is_path or (key == "reserve" and value not in NAMED_RESERVES)
            is_path = is_path or (key == "policy" and names_path(value))
            changed[key] = str(Path(value).absolute()) if is_path else value
    return changed
