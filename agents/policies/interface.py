"""What a policy is, and the checks of masks and levels that all policies share."""

import copy
import io
import pickle
import warnings
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Protocol, Self, cast

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.registry import PolicyError
from wwwserve.market.action import ACTION_NVEC, LEVELS, MASK_SIZE, OPEN_ACTION_NAMES, PRICE, by_head, level_count, mask_width
from wwwserve.market.observation import action_names

HEADS = len(ACTION_NVEC)

Actions = NDArray[np.int64]
_SHARED_CLASSES = {
    *("builtins.type", "builtins.function"),
    *("stable_baselines3.BaseAlgorithm", "stable_baselines3.VecEnv", "wwwserve.BatchedMarket"),
    *("gymnasium.Env", "gymnasium.VectorEnv", "pettingzoo.ParallelEnv", "pettingzoo.AECEnv", "torchrl.EnvBase"),
}
"""What a copy of a policy shares with it, by package and name, so that none has to be imported."""


class Policy(Protocol):
    """Chooses the actions of providers.

    One that releases GPUs has the attribute `observation_version = 3`. Others get version 2, and their commit level 0 becomes 1.
    With `observation_version = 4`, it plays behind a front door with a target for attainment. With 5, it sets prices in the
    open market: its mask has one more entry per level of price, and its action a fourth level.

    These attributes are optional, too: `name`; `attach(market)`, by which an autoscaler gets the batch whose engines it reads;
    `card`, by which a wrapper passes on that of a trained policy; and `state`, numbers and arrays that a node's event log restores
    for a replay. Any other `card` or `state` is ignored.
    """

    def reset(self, decision_interval_s: float) -> None:
        """Begin an episode.

        decision_interval_s    s between two decisions of a row
        """

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        """Choose an action for each row.

        observation  (n, OBSERVATION_SIZE) float32
        mask         (n, MASK_SIZE) int8 or bool, 1 = possible
        returns      (n, 3) int64 levels of accept, forward, commit; never one that the mask forbids
        """


class Sampling:
    """A policy whose random draws follow from a seed."""

    _seed: Any

    @property
    def sample_seed(self) -> int | None:
        """None if it takes the most probable levels."""
        return None if self._seed is None else int(self._seed)

    def with_seed(self, seed: int) -> Self:
        twin = copy_of(self, [self])
        twin.set_seed(seed)
        return twin

    def set_seed(self, seed: int | None) -> None:
        self._seed = seed


def copy_of[Whole](whole: Whole, policies: Iterable[object], *, separate: bool = False) -> Whole:
    """Make a deep copy, in which `policies` keep the trainers and environments that they hold.

    The copy also shares a policy that cannot be copied, such as one with a lock or an ONNX runtime. With `separate`, and where
    the copy may change its seed, it shares only such attributes.
    """
    memo: dict[int, Any] = {}
    for policy in policies:
        memo |= _SharedParts.of(policy)
        if _try_copy(policy, memo):
            continue
        if separate or isinstance(policy, Sampling):
            for value in getattr(policy, "__dict__", {}).values():
                memo |= _SharedParts.of(value)
                if not _try_copy(value, memo):
                    memo[id(value)] = value
            if not _try_copy(policy, memo):
                raise PolicyError(f"{type(policy).__name__}: cannot be copied to play several episodes at once; pass its class")
        else:
            memo[id(policy)] = policy
    return copy.deepcopy(whole, memo)


class _SharedParts(pickle.Pickler):
    """Visits what a deep copy would, and stops at each of _SHARED_CLASSES."""

    parts: dict[int, Any]

    @classmethod
    def of(cls, value: object) -> dict[int, Any]:
        visitor = cls(io.BytesIO())
        visitor.parts = {}
        with suppress(Exception):  # `_try_copy` then fails too
            visitor.dump(value)
        return visitor.parts

    def persistent_id(self, part: Any) -> int | None:
        names = (f"{kind.__module__.partition('.')[0]}.{kind.__name__}" for kind in type(part).__mro__)
        if _SHARED_CLASSES.isdisjoint(names):
            return None
        self.parts[id(part)] = part
        return id(part)


def _try_copy(value: object, memo: dict[int, Any]) -> bool:
    """Add a deep copy to the memo of `copy.deepcopy`, unless that fails."""
    known = set(memo) | {id(memo)}
    try:
        copy.deepcopy(value, memo)
    except Exception:  # noqa: BLE001 - each library refuses a copy with an error of its own
        for key in memo.keys() - known:  # half-made copies
            del memo[key]
        return False
    return True


def card_of(policy: object) -> dict[str, Any]:
    """Return the card of a trained policy, or {}. A user's class may mean something else by that name."""
    match getattr(policy, "card", None):
        case {"format": _, "observation": {"version": _, "names": _}, "action": {"levels": _}} as card:
            return cast(dict[str, Any], card)
    return {}


def check_price_level(name: str, levels: Sequence[int], count: int) -> None:
    if len(levels) > HEADS and levels[PRICE] >= count:
        raise PolicyError(f"{name}: the level of price must be in [0, {count - 1}], got {levels[PRICE]}; see market.price_levels")


class NeedsMarket(Protocol):
    lacks_market: bool


def warn_without_market(policy: NeedsMarket) -> None:
    """Warn once that a policy plays without its quotes."""
    if policy.lacks_market:
        policy.lacks_market = False
        name = getattr(policy, "name", type(policy).__name__)
        warnings.warn(
            f"{name}: in a market with quotes, act() alone scores less than in evaluate, since the policy also decides "
            "how providers quote; call install(env) of the loaded policy before env.reset(), or use wwwserve.play(policy, env)",
            stacklevel=3,
        )


def head_count(observation: np.ndarray) -> int:
    return len(action_names(np.shape(observation)[-1]))


def allowed_levels(mask: np.ndarray, count: int, heads: int, width: int | None = None) -> NDArray[np.bool_]:
    """Check an action mask and split it by head, each of which must have a possible level; `width` None: any number of prices."""
    if width is None:
        prices = level_count(PRICE, np.shape(mask)[1]) if np.ndim(mask) == 2 else 0
        width = mask_width(prices if prices > 0 else LEVELS) if heads > HEADS else MASK_SIZE
    if np.shape(mask) != (count, width):
        raise PolicyError(f"mask must have shape ({count}, {width}), as many rows as the observation, got {np.shape(mask)}")
    allowed = by_head(np.asarray(mask != 0))
    if not allowed.any(axis=2).all():
        row, head = np.argwhere(~allowed.any(axis=2))[0]
        raise PolicyError(f"mask must leave a level of {OPEN_ACTION_NAMES[head]} possible, got none in row {row}")
    return allowed


def best_levels(score: np.ndarray, allowed: NDArray[np.bool_]) -> Actions:
    """Take the possible level of the highest score: (n, heads, 5) -> (n, heads)."""
    best: Actions = np.where(allowed, score, -np.inf).argmax(axis=2).astype(np.int64, copy=False)
    return best
