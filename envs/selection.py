"""The action heads that an agent controls and the observation entries that it sees, chosen by name."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any

import numpy as np
from gymnasium.spaces import Box, Space

from wwwserve.conf import suggest
from wwwserve.envs.spaces import FlatLevels, Levels, noop_where_masked, observation_box
from wwwserve.market.action import ALL_TIERS, LEVELS, head_sizes, mask_index, middle_price
from wwwserve.market.observation import NAMES_BY_VERSION, action_names, mask_size

if TYPE_CHECKING:
    from wwwserve.envs.mixture import TrainingBatch

Names = Sequence[str] | None


@dataclass(frozen=True)
class Selection:
    """Maps between a market's observations, masks and levels, and an agent's part of them.

    errors   ValueError that begins with the argument
    """

    observation_size: int
    markups: tuple[float, ...]
    heads: Names = None  # None = all that `fixed_levels` does not name
    fixed_levels: Mapping[str, int] | None = None
    entries: Names = None

    @classmethod
    def of(cls, batch: "TrainingBatch", heads: Names, fixed_levels: Mapping[str, int] | None, entries: Names) -> "Selection | None":
        """Return None if nothing is left out."""
        if heads is None and not fixed_levels and entries is None:
            return None
        return cls(batch.observations.shape[-1], batch.terms.markups, heads, fixed_levels, entries)

    def __post_init__(self) -> None:
        _check_names("heads", self.heads, self._all_heads)
        _check_names("fixed_levels", list(self.fixed_levels or ()) or None, self._all_heads)
        _check_names("entries", self.entries, self._all_entries)
        if self.heads is not None and list(self.heads) != self.learned:
            raise ValueError(f"heads must be in the order of the action, got {list(self.heads)}; write {self.learned}")
        for name, level in (self.fixed_levels or {}).items():
            count = self.all_sizes[self._all_heads.index(name)]
            if name in self.learned:
                raise ValueError(f"fixed_levels must not name a head that is in heads, got {name}; remove it from one of the two")
            if not isinstance(level, int | np.integer) or not 0 <= level < count:
                raise ValueError(f"fixed_levels.{name} must be an integer in [0, {count - 1}], got {level!r}")
        if not self.learned:
            raise ValueError("fixed_levels must leave a head to the agent, got all; to play them, use the policy constant:LEVELS")

    @property
    def _all_heads(self) -> tuple[str, ...]:
        return action_names(self.observation_size)

    @property
    def _all_entries(self) -> tuple[str, ...]:
        return next(names for names in NAMES_BY_VERSION.values() if len(names) == self.observation_size)

    @property
    def all_sizes(self) -> tuple[int, ...]:
        return head_sizes(mask_size(self.observation_size, len(self.markups)))

    @cached_property
    def learned(self) -> list[str]:
        return [name for name in self._all_heads if (name in self.heads if self.heads else name not in (self.fixed_levels or ()))]

    @cached_property
    def head_indices(self) -> list[int]:
        return [self._all_heads.index(name) for name in self.learned]

    @cached_property
    def sizes(self) -> tuple[int, ...]:
        return tuple(self.all_sizes[head] for head in self.head_indices)

    @cached_property
    def mask_indices(self) -> list[int]:
        return [mask_index(head, level) for head in self.head_indices for level in range(self.all_sizes[head])]

    @cached_property
    def entry_indices(self) -> list[int]:
        return [self._all_entries.index(name) for name in self.entries or self._all_entries]

    @cached_property
    def fixed(self) -> dict[str, int]:
        """The level of each other head. By default, a provider sells all tiers, buys by quotes, and keeps its GPU and price."""
        levels = {"accept": ALL_TIERS, "forward": 1, "commit": LEVELS - 1, "price": middle_price(len(self.markups))}
        levels |= self.fixed_levels or {}
        return {name: int(levels[name]) for name in self._all_heads if name not in self.learned}

    def observation_space(self) -> Box:
        return observation_box(len(self.entry_indices))

    def action_space(self) -> Space[Any]:
        """The space carries this selection, so that `export` finds it in a trained model."""
        space = FlatLevels(self.sizes[0]) if len(self.sizes) == 1 else Levels(len(self.sizes), self.sizes[-1])
        vars(space)["selection"] = self
        return space

    def levels(self, actions: np.ndarray, masks: np.ndarray) -> np.ndarray:
        """Complete the agents' actions to (rows, all heads). A fixed level that `masks` forbid becomes the lowest allowed one."""
        levels = noop_where_masked(np.tile([self.fixed.get(name, 0) for name in self._all_heads], (len(actions), 1)), masks)
        levels[:, self.head_indices] = actions.reshape(len(actions), -1)
        return levels


def _check_names(key: str, chosen: Names, known: Sequence[str]) -> None:
    if chosen is None:
        return
    if isinstance(chosen, str) or not 0 < len(chosen) == len(set(chosen)):
        raise ValueError(f"{key} must be a list of different names, such as ['{known[-1]}'], got {chosen!r}")
    for name in chosen:
        if name not in known:
            raise ValueError(f"{key} names {name}, which this market does not have; {suggest(str(name), known)}")
