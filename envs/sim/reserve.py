"""Runs a learned reserve for simulated providers, between two steps of their networks."""

from collections.abc import Callable
from typing import Any

import numpy as np

from wwwserve.envs.sim.events import time_of
from wwwserve.envs.sim.state import SimTables
from wwwserve.market.autoscaler import learned
from wwwserve.market.jit import compiled, jit


@jit
def _observe(world: SimTables, inputs: Any, due: Any) -> int:
    count = 0
    for index in range(len(due)):
        if learned.is_due(world.node[index], time_of(world, world.node[index].network)):
            learned.write_inputs(inputs[count], world.node[index])
            due[count] = index
            count += 1
    return count


@jit
def _apply(world: SimTables, outputs: Any, due: Any) -> None:
    for row in range(len(outputs)):
        node = world.node[due[row]]
        learned.apply_outputs(node, outputs[row], time_of(world, node.network))


class ReserveSizer:
    """Each provider queries the network once a minute, on its own view of the market."""

    def __init__(self, providers: int, *, is_compiled: bool) -> None:
        self._inputs = np.zeros((providers, len(learned.INPUT_NAMES)))
        self._due = np.zeros(providers, np.int64)
        self._observe = compiled(_observe) if is_compiled else _observe
        self._apply = compiled(_apply) if is_compiled else _apply

    def observe(self, world: Any) -> np.ndarray:
        """Return the inputs of the providers that are due."""
        return self._inputs[: self._observe(world, self._inputs, self._due)]

    def apply(self, world: Any, outputs: np.ndarray) -> None:
        """Take a row for each row of the latest `observe`."""
        self._apply(world, outputs, self._due)

    def size(self, world: Any, model: Callable[[np.ndarray], np.ndarray]) -> None:
        inputs = self.observe(world)
        if len(inputs):
            self.apply(world, model(inputs))
