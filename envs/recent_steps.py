"""What an environment has shown and received in its last steps. `export` compares a trainer's own data with it."""

import copy
import inspect
import time
from collections.abc import Iterable, Iterator
from functools import cache
from types import FrameType
from typing import Any

import numpy as np
from gymnasium import ActionWrapper, ObservationWrapper
from gymnasium.spaces import Space
from numpy.typing import ArrayLike, NDArray

from wwwserve.market.action import head_sizes

MAX_ROWS = 2**16
MIN_STEPS, MAX_STEPS = 16, 4096
NO_LEVEL = -1
"""Of an observation that no action has answered."""
_ATTRIBUTE = "shown_observations"
_LIBRARIES = ("wwwserve.", "gymnasium.", "pettingzoo.", "stable_baselines3.", "supersuit.vector.")
"""Their `step` changes values only in an ObservationWrapper, an ActionWrapper or a VecNormalize."""


@cache
def _weights(entries: int) -> NDArray[np.uint64]:
    return np.full(entries, 0x9E3779B97F4A7C15, np.uint64).cumprod(dtype=np.uint64)


def fingerprints(observations: ArrayLike) -> NDArray[np.uint64]:
    """Hash the last axis to 32 bits."""
    bits = np.asarray(observations, np.float32).view(np.uint32)
    hashes: NDArray[np.uint64] = bits.dot(_weights(bits.shape[-1]))
    return hashes >> np.uint64(32)


class RecentSteps:
    """A ring of steps. Each array has the shape (steps, agents, ...).

    masks    of the agents, (agents, levels of all heads); only the shape counts
    spaces   get `shown` as their attribute `shown_observations`. A saved model includes its spaces
    first    index of the first agent among the rows that `note_observations` and `note_levels` get
    """

    def __init__(self, masks: NDArray[np.int8], spaces: Iterable[Space[Any]], first: int = 0) -> None:
        agents, width = masks.shape
        steps = min(max(MAX_ROWS // agents, MIN_STEPS), MAX_STEPS)
        self._rows = slice(first, first + agents)
        self.masks = np.zeros((steps, agents, width), np.int8)
        self.levels = np.zeros((steps, agents, len(head_sizes(width))), np.int8)
        self.shown: dict[str, Any] = _Shown(fingerprints=np.zeros((steps, agents), np.uint32), count=0, time_ns=0)
        self.shown |= {"converters": set(), "own_wrappers": set(), "is_normalised": False}
        for space in spaces:
            vars(space)[_ATTRIBUTE] = self.shown

    def note_observations(self, observations: NDArray[Any], masks: NDArray[np.int8]) -> None:
        place = self.shown["count"] % len(self.masks)
        self.shown["fingerprints"][place] = fingerprints(observations[self._rows])
        self.shown["count"] += 1
        self.shown["time_ns"] = time.time_ns()
        self.masks[place] = masks[self._rows]
        self.levels[place] = NO_LEVEL

    def note_levels(self, levels: NDArray[np.int64]) -> None:
        """Note the answer to the last observations, (rows, all heads), before masked levels are replaced."""
        place = (self.shown["count"] - 1) % len(self.levels)
        self.levels[place] = levels[self._rows]
        if self.shown["count"] == 1 or self.levels[place - 1, 0, 0] == NO_LEVEL:  # the first step after a reset
            self._note_wrappers()

    def _note_wrappers(self) -> None:
        """Note the wrappers through which this step has come: a saved model omits them."""
        for frame in _callers():
            if frame.f_code.co_name in {"step", "step_wait"}:
                _note_wrapper(self.shown, frame.f_locals.get("self"), frame.f_globals.get("__name__", ""))
                if frame.f_back and frame.f_back.f_code.co_name == "collect_rollouts":
                    _renew_record(frame.f_back.f_locals.get("self"), self.shown)


class _Shown(dict[str, Any]):
    """It is pickled as a plain dict, so that loading a model needs no wwwserve. Only a SubprocVecEnv's worker sends it as it is."""

    def __reduce__(self) -> tuple[Any, ...]:
        for frame in _callers():
            place = frame.f_globals.get("__name__"), frame.f_code.co_name
            if place == ("stable_baselines3.common.vec_env.subproc_vec_env", "_worker"):
                return _Shown, (dict(self),)
            if place == ("stable_baselines3.common.base_class", "save"):
                model = frame.f_locals["self"]
                return dict, ((_of_workers(model.env, self) or self) | {"last_input": vars(model).get("_last_obs")},)
        return dict, (dict(self),)


def _callers() -> Iterator[FrameType]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        yield frame


def _note_wrapper(shown: dict[str, Any], wrapper: object, module: str) -> None:
    """`module` is that of its `step`."""
    attributes = getattr(wrapper, "__dict__", {})
    shown["is_normalised"] |= bool(attributes.get("norm_obs"))
    has_own_masks = "env" in attributes and hasattr(type(wrapper), "action_masks")
    if has_own_masks or isinstance(wrapper, ObservationWrapper | ActionWrapper):
        shown["converters"].add(type(wrapper).__name__)
    elif not module.startswith(_LIBRARIES):
        shown["own_wrappers"].add(type(wrapper).__name__)


def _renew_record(model: Any, shown: dict[str, Any]) -> None:
    """A model of SB3 that learns on after a load has the spaces of its former environment. Give it the present record."""
    for name in "observation_space", "action_space":
        space = getattr(model, name, None)
        former = getattr(space, _ATTRIBUTE, None)
        if former is not None and former["time_ns"] < getattr(model, "start_time", 0):
            space = copy.copy(space)
            vars(space)[_ATTRIBUTE] = shown
            setattr(model, name, space)


def _of_workers(env: Any, shown: _Shown) -> dict[str, Any] | None:
    """If `shown` is the copy that an open SubprocVecEnv has got at its start, return its workers' present record."""
    wrappers = []
    while "venv" in getattr(env, "__dict__", {}):
        wrappers.append(env)
        env = env.venv
    spaces = (env.observation_space, env.action_space) if hasattr(env, "processes") else ()
    if not any(getattr(space, _ATTRIBUTE, None) is shown for space in spaces):
        return None
    if env.closed or env.waiting or not all(process.is_alive() for process in env.processes):
        return None
    try:
        records = [steps.shown for steps in env.get_attr("recent_steps")] if env.has_attr("recent_steps") else []
    except Exception:  # noqa: BLE001 - the model must be saved, also when Ctrl-C has just stopped the workers
        return None
    if not records:
        return None
    present = dict(records[0])
    for key in "converters", "own_wrappers":
        present[key] = set().union(*(record[key] for record in records))
    for wrapper in wrappers:
        _note_wrapper(present, wrapper, wrapper.step_wait.__module__)
    return present


def oldest_first(ring: NDArray[Any], count: int) -> NDArray[Any]:
    """Return the filled part of a ring into which `count` steps were written."""
    return ring[np.arange(max(0, count - len(ring)), count) % len(ring)]
