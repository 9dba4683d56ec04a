"""Hand-written rules on observations, as strong baselines for learned policies."""

from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from wwwserve.market.action import ALL_TIERS, COMMIT_LEVELS, TIERS, by_head
from wwwserve.market.observation import AT, TIER_ENTRIES

PATIENT = TIERS - 1


def unsquash(entry: NDArray[np.float32], half: float) -> NDArray[np.float32]:
    """Invert x / (half + x). It takes a tensor, too."""
    value: NDArray[np.float32] = half * entry / (1.0 - entry).clip(min=1e-6)
    return value


def within_mask(levels: NDArray[np.int64], mask: NDArray[np.bool_]) -> NDArray[np.int64]:
    """Replace each level that the mask forbids by the lowest allowed one; levels are (n, heads) or (heads,)."""
    allowed = by_head(mask) if mask.ndim == 2 else mask
    is_allowed = allowed[np.arange(len(mask))[:, None], np.arange(allowed.shape[1]), levels]
    return np.where(is_allowed, levels, allowed.argmax(axis=2))


def specialist(
    seen: NDArray[np.float32],
    _now_s: float = 0.0,
    *,
    bias: float = 0.85,
    fill: float = 0.5,
    slow_s: float = 0.017,
    forward: tuple[int, ...] = (2,) * PATIENT + (3,),
) -> NDArray[np.int64]:
    """Host the tier that the market needs this hardware for: the fastest the most urgent, as many as the demand of all asks for.

    seen      (n, OBSERVATION_SIZE)
    bias      weight of the most urgent demand among all
    fill      share of the requests that run side by side at the pace of a tier up to which others' work of it is taken
    slow_s    duration of an iteration above which a host of the most urgent tier takes no more
    forward   level of forward for the hosts of each tier
    returns   (n, 3) levels
    """
    demand = seen[:, AT.mix_priority :: TIER_ENTRIES].copy()
    demand[:, 0] *= bias
    peers = np.round(unsquash(seen[:, AT.peers_alive], 8.0))
    rank = (seen[:, AT.faster] * peers + 0.5) / (peers + 1.0)
    tier = (rank[:, None] * demand.sum(axis=1, keepdims=True) >= demand.cumsum(axis=1)[:, :-1]).sum(axis=1)
    room = unsquash(seen[:, AT.room_priority :: TIER_ENTRIES], 0.5)
    wanted = np.where(tier < PATIENT, fill * np.take_along_axis(room, tier[:, None], axis=1)[:, 0], 1.0)
    commit = np.abs(wanted[:, None] - np.array(COMMIT_LEVELS)).argmin(axis=1)
    commit[(tier == 0) & (unsquash(seen[:, AT.pace], 0.02) > slow_s)] = 0
    return np.stack([1 + tier, np.array(forward)[tier], commit], axis=1)


def specialist_with_quotes(seen: NDArray[np.float32], _now_s: float = 0.0, *, band: float = 1.25) -> NDArray[np.int64]:
    """`specialist` as tuned for quotes, which already keep batches fast: commit fully, and prefer the own engine.

    band   a provider hosts all tiers if its own would change with this factor more or less urgent demand
    """
    fewer, more = (specialist(seen, bias=bias)[:, 0] for bias in (1.0 / band, band))
    accept = np.where(fewer == more, fewer, ALL_TIERS)
    return np.stack(np.broadcast_arrays(accept, 1, len(COMMIT_LEVELS) - 1), axis=1)


def time_only(_seen: NDArray[np.float32], now_s: float) -> NDArray[np.int64]:
    """Follow a fixed schedule: the baseline that sees only the time."""
    return np.array(next(levels for until_s, levels in TIMETABLE if now_s < until_s))


TIMETABLE = ((300.0, (4, 2, 3)), (600.0, (4, 1, 4)), (900.0, (4, 1, 3)), (float("inf"), (4, 2, 4)))
"""End time (s) and levels of accept, forward, commit: the best found for each quarter of the default scenario."""
RULES: dict[str, Callable[[NDArray[np.float32], float], NDArray[np.int64]]] = {
    "specialist": specialist,
    "time_only": time_only,
    "always_on": specialist_with_quotes,
}
"""Rules by policy name."""
