"""A batch as a VecEnv of Stable-Baselines3: each provider of each network is one slot, and all share one policy.

Arrays go in and out; no Python runs per slot but at the end of an episode.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from gymnasium.spaces import MultiDiscrete
from numpy.typing import NDArray
from stable_baselines3.common.monitor import Monitor
from stable_baselines3.common.vec_env import VecEnv

from wwwserve.conf.unused import warn_of_unknown_options
from wwwserve.envs.mixture import TrainingBatch, markets_of
from wwwserve.envs.recent_steps import RecentSteps
from wwwserve.envs.render import Rendered
from wwwserve.envs.selection import Names, Selection
from wwwserve.envs.spaces import is_online, noop_where_masked, observation_box, states_by_slot, with_training_terms
from wwwserve.market.action import head_sizes

METHODS = ("action_masks", "render")


class MarketVecEnv(Rendered, VecEnv):
    """Slot i is provider i % providers of network i // providers; `PPO("MlpPolicy", MarketVecEnv(batch))` learns in it.

    batch         made with autoreset=True and not yet stepped; use stagger=True for training, so that a rollout covers all
                  times of an episode
    render_mode   None, "ansi", "rgb_array", or "human", which shows each reset and step by itself; all draw the first network
    heads, fixed_levels, entries   the parts of actions and observations that agents have, as in docs/environment.md

    PPO knows no masks: a masked level counts as that head's level 0, as in the PettingZoo interface.
    MaskablePPO reads `action_masks` and never draws one. The infos of a slot are empty but where its episode ends, which is
    always a truncation: `terminal_observation`, `TimeLimit.truncated` and SB3's `episode` (return, length). An episode that
    `stagger` has shortened has no `episode`, so that SB3's logs and `evaluate_policy` leave it out.
    """

    batch: TrainingBatch
    _selection: Selection | None = None
    _entries: slice | list[int] = slice(None)
    _mask_entries: slice | list[int] = slice(None)

    def __init__(
        self,
        batch: TrainingBatch,
        *,
        render_mode: str | None = None,
        heads: Names = None,
        fixed_levels: Mapping[str, int] | None = None,
        entries: Names = None,
    ) -> None:
        if not batch.autoreset:
            raise ValueError("MarketVecEnv: batch must be made with autoreset=True, got False; SB3 never resets a slot by itself")
        self.batch, self.render_mode = batch, render_mode
        slots = batch.networks * batch.providers
        sizes = head_sizes(batch.masks.shape[-1])
        self._selection = Selection.of(batch, heads, fixed_levels, entries)
        if self._selection:
            self._entries, self._mask_entries = self._selection.entry_indices, self._selection.mask_indices
            super().__init__(slots, self._selection.observation_space(), self._selection.action_space())
        else:
            super().__init__(slots, observation_box(batch.observations.shape[-1]), MultiDiscrete(list(sizes)))
        for market in markets_of(batch)[:1]:
            with_training_terms(self.action_space, market.scenario.decision_interval_s, market.terms)
        self.recent_steps = RecentSteps(self._masks)
        self._seed: int | None = None
        self._fresh = True
        self._whole_lengths = {market.steps_per_episode for market in markets_of(batch) if market.stagger}
        self._returns = np.zeros(slots)
        self._lengths = np.zeros(slots, np.int64)
        for market in markets_of(batch)[:1]:
            market.view_arrays |= {"sb3_returns": self._returns, "sb3_lengths": self._lengths}
        self._actions = np.zeros((slots, *(self.action_space.shape or ())), np.int64)

    def reset(self) -> NDArray[np.float32]:
        """Start the first episodes of the seed given to `seed`; without one the batch's first episodes, later its next ones."""
        warn_of_unknown_options("MarketVecEnv", {name for options in self._options for name in options})
        if self._seed is not None or not self._fresh:
            self.batch.reset(self._seed)
        self._seed, self._fresh = None, False
        self._returns[:] = 0.0
        self._lengths[:] = 0
        if self._renderer is not None:
            self._renderer.restart()
            self._renderer.show_if_human(self)
        return self._observe()

    @property
    def _masks(self) -> NDArray[np.int8]:
        return self.batch.masks.reshape(self.num_envs, -1)

    def _observe(self) -> NDArray[np.float32]:
        observations = self.batch.observations.reshape(self.num_envs, -1)[:, self._entries].copy()
        self.recent_steps.note_observations(observations, self._masks)
        return observations

    def step_async(self, actions: NDArray[np.int64]) -> None:
        """Take the actions, (slots, heads); ValueError for a wrong shape or type."""
        actions = np.asarray(actions)
        if actions.shape != self._actions.shape or actions.dtype.kind not in "iu":
            raise ValueError(
                f"MarketVecEnv: actions must be integers of shape {self._actions.shape}, "
                f"got {actions.dtype} of shape {actions.shape}"
            )
        self._actions = actions

    def step_wait(self) -> Any:
        """Advance by one control step; returns observations, rewards, dones and infos. ValueError for a level out of range."""
        self._fresh = False
        batch = self.batch
        levels = self._selection.levels(self._actions, self._masks) if self._selection else self._actions
        self.recent_steps.note_levels(levels)
        levels = noop_where_masked(levels, self._masks)
        batch.step(levels.reshape(batch.networks, batch.providers, -1))
        if self._renderer is not None:
            self._renderer.note()
            self._renderer.show_if_human(self)
        self._returns += batch.rewards.reshape(-1)
        self._lengths += 1
        dones = batch.truncated.repeat(batch.providers)
        infos: list[dict[str, Any]] = [{} for _ in range(self.num_envs)]
        if batch.truncated.any():
            self._note_ends(infos, dones)
        return self._observe(), batch.rewards.reshape(-1).astype(np.float32), dones, infos

    def _note_ends(self, infos: list[dict[str, Any]], dones: NDArray[np.bool_]) -> None:
        """Fill the infos of the slots whose episode is over."""
        last = self.batch.final_observations.reshape(self.num_envs, -1)[:, self._entries]
        for slot in np.flatnonzero(dones).tolist():
            infos[slot] = {"terminal_observation": last[slot].copy(), "TimeLimit.truncated": True}
            if not self._whole_lengths or self._lengths[slot] in self._whole_lengths:
                infos[slot]["episode"] = {"r": float(self._returns[slot]), "l": int(self._lengths[slot])}
        self._returns[dones] = 0.0
        self._lengths[dones] = 0

    def state(self) -> NDArray[np.float32]:
        """The input of a centralised critic: row i is what all providers in the network of slot i see, one after another."""
        return states_by_slot(self.batch.observations)

    def online(self) -> NDArray[np.bool_]:
        """Whether each slot's provider is online now. Its info does not say so, since an empty one means that no episode ends."""
        return is_online(self.batch.observations).ravel()

    def action_masks(self) -> NDArray[np.bool_]:
        """Masks of all slots now, (slots, levels of all heads): True = possible."""
        return self._masks[:, self._mask_entries].astype(bool)

    def seed(self, seed: int | None = None) -> Sequence[int | None]:
        """Set the seed (>= 0) of the next reset; None keeps the batch's seed. All slots share it."""
        if seed is not None and seed < 0:
            raise ValueError(f"MarketVecEnv: seed must be >= 0, got {seed}")
        self._seed = seed
        return [seed] * self.num_envs

    def get_attr(self, attr_name: str, indices: Any = None) -> list[Any]:
        """Return an attribute of this object, repeated for each slot; AttributeError when there is none."""
        return [getattr(self, attr_name)] * len(list(self._get_indices(indices)))

    def set_attr(self, attr_name: str, value: Any, indices: Any = None) -> None:
        """Raise an error: slots are rows of arrays without attributes."""
        raise AttributeError(f"MarketVecEnv: cannot set {attr_name} of slots; make a new BatchedMarket with that setting")

    def env_method(self, method_name: str, *method_args: Any, indices: Any = None, **method_kwargs: Any) -> list[Any]:
        """Call `action_masks` or `render` for each slot; AttributeError for another method."""
        if method_name == "action_masks":
            masks = self.action_masks()
            return list(masks if indices is None else masks[list(self._get_indices(indices))])
        if method_name == "render":
            return [self._picture()] * len(list(self._get_indices(indices)))
        raise AttributeError(f"MarketVecEnv: has no method {method_name} for slots; there are {', '.join(METHODS)}")

    def env_is_wrapped(self, wrapper_class: Any, indices: Any = None) -> list[bool]:
        """Claim only a Monitor, and only with `stagger`: `evaluate_policy` then counts just the ends that have `episode`."""
        return [wrapper_class is Monitor and bool(self._whole_lengths)] * len(list(self._get_indices(indices)))

    def _picture(self) -> Any:
        return self._renderer.render() if self._renderer is not None else None

    def get_images(self) -> Sequence[NDArray[np.uint8] | None]:
        """Draw the first network, in mode rgb_array."""
        return [self._picture()]

    def close(self) -> None:
        """Stop the threads and the renderer."""
        if self._renderer is not None:
            self._renderer.close()
        self.batch.close()
