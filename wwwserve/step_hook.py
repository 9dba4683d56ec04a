"""The hook through which an installed policy takes part in the steps of a batch. It joins envs/ and agents/."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from wwwserve.envs.batch import BatchedMarket


class StepHook(Protocol):
    def __call__(self, market: "BatchedMarket", levels: NDArray[np.int64]) -> NDArray[np.int64]:
        """Take the levels of a step, (networks * providers, heads), and return those to play."""

    def save(self) -> dict[str, NDArray[Any]]:
        """Return its part of the batch's saved state."""


def restore_hook(market: "BatchedMarket", state: Mapping[str, NDArray[Any]]) -> StepHook | None:
    """Return the hook that a saved state holds, if any."""
    if "supervisor" not in state and "is_always_on" not in state:
        return None
    from wwwserve.agents.policies.supervisor import restore_supervisor  # imports ONNX Runtime

    return restore_supervisor(market, state)
