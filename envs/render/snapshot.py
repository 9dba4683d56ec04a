"""What is drawn of a market at one moment, as a table or as a picture."""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray


class Snapshot(NamedTuple):
    """One network; arrays are (providers,) unless said."""

    title: str
    now_s: float
    horizon_s: float
    online: NDArray[np.bool_]
    load: NDArray[np.float32]  # work ahead over SLO, squashed into [0, 1]
    kv_usage: NDArray[np.float32]  # share
    running: NDArray[np.int64]  # requests in the engine's batch
    waiting: NDArray[np.int64]  # requests in the engine's and the provider's own queue
    delegated_in: NDArray[np.int64]  # delegated requests here
    delegated_out: NDArray[np.int64]  # own requests at peers
    attainment: NDArray[np.float64]  # share of own requests due lately that were answered in time; NaN when none was due
    market_attainment: float  # the same over all providers
    credits: dict[str, NDArray[np.float64]]  # credit, stake, escrow, unbonding, wealth
    flows: NDArray[np.int64]  # (providers, providers) requests of row's provider that column's provider executes
    power: NDArray[np.int64] | None = None  # in an elastic market, indices of power.STATE_NAMES


@dataclass(frozen=True)
class Earnings:
    """Of the providers that take part in the episode, which are the first of a snapshot. Sums are since the reset."""

    profit: NDArray[np.float64]  # credits earned less costs, in units of the reward
    reward: NDArray[np.float64]  # without the latency term
    markup: NDArray[np.float64] | None  # in the open market
    dollars_per_hour: NDArray[np.float64]  # of a running GPU; 0 where GPUs are free
