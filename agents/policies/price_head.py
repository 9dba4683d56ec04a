"""Lets policies with three heads play in the open market, and policies with four in the others."""

from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from wwwserve.market.action import ACTION_NAMES, LEVELS, PRICE, level_count, middle_price, with_price_head, without_price_head
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import PRICE_AT, SIZE_BY_VERSION

Act = Callable[[np.ndarray, np.ndarray], NDArray[np.int64]]


def has_prices(observation: np.ndarray) -> bool:
    return np.shape(observation)[1:] == (SIZE_BY_VERSION[OPEN_VERSION],)


def at_fixed_markup(act: Act, observation: np.ndarray, mask: np.ndarray) -> NDArray[np.int64]:
    """Ask a policy with three heads; in the open market, add the level of price that keeps the initial markup."""
    if not has_prices(observation):
        return act(observation, mask)
    levels = act(np.ascontiguousarray(observation[:, : SIZE_BY_VERSION[3]]), without_price_head(mask))
    if np.shape(levels) != (len(observation), len(ACTION_NAMES)):  # the market refuses it
        return levels
    return np.pad(levels, ((0, 0), (0, 1)), constant_values=middle_price(level_count(PRICE, mask.shape[1])))


def with_assumed_prices(act: Act, observation: np.ndarray, mask: np.ndarray, price_count: int = LEVELS) -> NDArray[np.int64]:
    """Ask a policy with four heads; where prices are fixed, show it middling ones and ample credit, and drop its price."""
    if np.shape(observation)[1:] != (SIZE_BY_VERSION[3],):
        return act(observation, mask)
    padded = np.pad(observation, ((0, 0), (0, len(PRICE_AT))), constant_values=0.5)
    padded[:, PRICE_AT.runway] = 1.0
    return act(padded, with_price_head(mask, price_count))[:, :PRICE]
