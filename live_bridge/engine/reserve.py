"""Runs the learned reserve on a node, and keeps its history across restarts.

The scheduler gets the network's outputs as events, so an event log replays without the network.
"""

import logging
import math
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from live_bridge.node_plan import NodePlan
from live_bridge.private_files import write_private
from live_bridge.scheduler import events as on
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market.autoscaler import learned
from wwwserve.market.autoscaler.reserve_state import History
from wwwserve.market.jit import dtype_of
from wwwserve.reserve_model import LEARNED, ReserveModel, load_reserve

HISTORY_FILE = "reserve.json"
_SHAPES = {name: field[0].shape for name, field in (dtype_of(History).fields or {}).items()}


class LearnedReserve:
    """Engines are passed by their names. `tell` takes a message for the operator, and its level."""

    def __init__(self, runner: SchedulerRunner, data_dir: Path, tell: Callable[[str, int], None]) -> None:
        self.model: ReserveModel | None = None
        self.fallback: str | None = None
        """Why the formula applies in place of the model."""
        self.applied_s = 0.0
        """Time for which the model has sized the reserve."""
        self._ticked_s = self._saved_s = 0.0
        self._runner = runner
        self._path = data_dir / HISTORY_FILE
        self._tell = tell

    def restore(self, engines: Mapping[str, OwnEngine]) -> None:
        if self.model is None or not self._path.exists():
            return
        try:
            saved = orjson.loads(self._path.read_bytes())
            down_s = max(time.time() - saved["saved_s"], 0.0) * self._runner.clock.time_scale
            histories = {name: _checked(saved["engines"][name]) for name in engines if name in saved["engines"]}
        except (OSError, ValueError, KeyError, TypeError) as error:
            self._tell(f"reserve: {self._path} cannot be read ({error}), so its history starts again", logging.WARNING)
            return
        for name, history in histories.items():
            history["unrecorded_s"] += down_s
            if history["unrecorded_s"] <= learned.MAX_GAP_S:
                self._runner.dispatch(on.ReserveRestored(engines[name].index, history))
                self._tell(f"reserve: restored {history['history_s'] / 60.0:.0f} minutes of history for {name}", logging.INFO)

    def tick(self, engines: Mapping[str, OwnEngine]) -> None:
        now = self._runner.clock.now()
        if any(engine.node.is_learned for engine in engines.values()):
            self.applied_s += now - self._ticked_s
        self._ticked_s = now
        if self.model is None:
            self.fallback = None
            return
        due = [engine for engine in engines.values() if learned.is_due(engine.node, now)]
        for engine in due:
            self._runner.dispatch(query_reserve(self.model, engine))
        if first := next((engine for engine in engines.values() if learned.applies(engine.node)), None):
            self._announce(first.node, was_queried=first in due)
        else:
            self.fallback = None
        is_save_due = now >= self._saved_s + learned.INTERVAL_S
        awaiting_handover = [engine for engine in engines.values() if is_save_due and not engine.node.uses_learned]
        if any(not engine.node.unrecorded_s for engine in due + awaiting_handover):  # an idle market adds nothing
            self._saved_s = now
            histories = {name: {key: getattr(engine.node, key) for key in _SHAPES} for name, engine in engines.items()}
            save_histories(self._path.parent, histories)

    def _announce(self, node: Any, *, was_queried: bool) -> None:
        level = logging.INFO
        if node.history_s < learned.MIN_HISTORY_S:
            fallback = f"the learned reserve needs a history of {learned.MIN_HISTORY_S / 60.0:g} minutes of demand"
        elif not learned.has_history(node):
            fallback = "the learned reserve is waiting to see the current demand"
        elif not was_queried:
            return
        elif node.is_learned:
            fallback = None
        else:
            fallback = "the learned reserve's output is not finite; train it again, or set capacity.reserve=formula"
            level = logging.WARNING
        if fallback != self.fallback:
            self._tell(f"reserve: using the formula, since {fallback}" if fallback else "reserve: using the learned reserve", level)
        self.fallback = fallback


def reserve_model_for(settings: NodePlan, loaded: ReserveModel | None) -> ReserveModel | None:
    """Return the model that may size the reserve. A policy that is served as trained under a formula needs one after a handover."""
    capacity = settings.capacity
    if not settings.reserve_target:
        return None
    return loaded or (load_reserve("capacity.reserve", LEARNED) if capacity.as_trained else None)


def save_histories(data_dir: Path, histories: Mapping[str, Mapping[str, Any]]) -> None:
    write_private(data_dir / HISTORY_FILE, orjson.dumps({"saved_s": time.time(), "engines": histories}).decode())


def query_reserve(model: ReserveModel, engine: OwnEngine) -> on.ReserveSized:
    inputs = [0.0] * len(learned.INPUT_NAMES)
    learned.write_inputs(inputs, engine.node)
    outputs = model(np.array(inputs)).tolist()
    return on.ReserveSized(engine.index, outputs if all(map(math.isfinite, outputs)) else [])


def _checked(history: Mapping[str, Any]) -> dict[str, Any]:
    arrays = {name: np.array(history[name], float).reshape(shape) for name, shape in _SHAPES.items()}
    for name, values in arrays.items():
        low, high = learned.OUTPUT_RANGE if name == "scale" else (-1e-9, 1e15)
        if not np.all((low <= values) & (values <= high)):
            raise ValueError(f"{name} is out of range: {history[name]}")
    return {name: values.tolist() for name, values in arrays.items()}
