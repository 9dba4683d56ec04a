"""What a node remembers of its engines across restarts: whether each is paused, its models, and how long it takes to start."""

import hashlib
import logging
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import orjson

from live_bridge.config import EngineSettings
from live_bridge.engine.controller import EngineController
from live_bridge.private_files import write_private

LOG = logging.getLogger(__name__)
STATE_FILE = "engines.json"
_MODEL_KEYS = "id", "object", "owned_by", "max_model_len"
"""What does not change: vLLM lists each model with the time of its answer."""


class StateFile:
    """Entries are keyed by URL. The node is the only writer, since it holds the lock of its data folder."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / STATE_FILE
        try:
            entries = orjson.loads(self._path.read_bytes()) if self._path.exists() else {}
        except OSError, orjson.JSONDecodeError:
            entries = None
        if not isinstance(entries, dict) or not all(isinstance(entry, dict) for entry in entries.values()):
            LOG.warning("%s: is damaged, so no engine counts as paused; run `live_bridge pause` again if one was", self._path)
            entries = {}
        self._entries: dict[str, dict[str, Any]] = entries

    def entry(self, engine: EngineSettings) -> dict[str, Any]:
        """Find an engine by its name, or else by its URL. With another command it may have other models."""
        entry = self._entries.get(self._key(engine), {})
        is_same = entry.get("invocation", _digest(engine)) == _digest(engine)
        return entry if is_same else {key: entry.get(key, False) for key in ("is_paused", "is_stopped_by_node")}

    def replicas(self, entry: EngineSettings) -> dict[int, bool]:
        """Return whether each engine of a replica set was paused, by its number."""
        keys = (key.rpartition("#") for key in self._entries)
        numbers = [int(number) for url, _, number in keys if url == entry.identity and number.isdecimal()]
        return {number: bool(self.entry(entry.replica(number)).get("is_paused")) for number in numbers}

    def missing(self, engines: Iterable[EngineSettings]) -> list[str]:
        """Return the URLs of the entries that belong to none of these engines."""
        listed = {self._key(engine).partition("#")[0] for engine in engines}  # the number of replicas may have changed
        return sorted({key.partition("#")[0] for key in self._entries} - listed)

    def _key(self, engine: EngineSettings) -> str:
        return next((url for url, entry in self._entries.items() if entry.get("name") == engine.label), engine.identity)

    def save(self, engines: Iterable[EngineController]) -> None:
        kept = (one for one in engines if one.provider.is_paused or one.settings.can_start or one.settings.is_replica_set)
        entries = {one.settings.identity: _entry(one) for one in kept}
        if entries != self._entries:
            write_private(self._path, orjson.dumps(entries).decode())
            self._entries = entries


def _entry(engine: EngineController) -> dict[str, Any]:
    return {
        "name": engine.settings.label,
        "invocation": _digest(engine.driver.settings.engine),  # that has listed these models
        "is_paused": engine.provider.is_paused,
        "is_stopped_by_node": engine.is_stopped_by_node,
        "start_s": engine.start_s,
        "models": {name: {key: model.get(key) for key in _MODEL_KEYS} for name, model in engine.monitor.models.items()},
    }


def _digest(engine: EngineSettings) -> str:
    return hashlib.sha256(orjson.dumps(engine.invocation)).hexdigest()
