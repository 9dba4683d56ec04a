"""Gymnasium's view of a batch: every provider of every network is one sub-environment of a VectorEnv."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from gymnasium.vector import AutoresetMode, VectorEnv
from gymnasium.vector.utils import batch_space
from numpy.typing import NDArray

from wwwserve.conf.unused import warn_of_unknown_options
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.recent_steps import RecentSteps
from wwwserve.envs.render import FRAMES_PER_S, MODES, Rendered
from wwwserve.envs.selection import Names, Selection
from wwwserve.envs.spaces import Levels, is_online, noop_where_masked, observation_box, states_by_slot
from wwwserve.market.action import head_sizes

INVALID_ACTION = ("noop", "raise")


class MarketVectorEnv(Rendered, VectorEnv[NDArray[np.float32], NDArray[np.int64], NDArray[Any]]):
    """Sub-environment i is provider i % providers of network i // providers.

    batch            made with autoreset=True: the autoreset mode is SAME_STEP, with `final_obs` and `final_info`
    invalid_action   effect of a masked level: "noop" takes that head's level 0, "raise" raises ValueError
    render_mode      None, "ansi", "rgb_array", or "human", which shows each reset and step by itself; all draw the first network
    heads, fixed_levels, entries   the parts of actions and observations that agents have, as in docs/environment.md

    infos hold `action_mask`, `online`, the parts of the reward by name (n,), and `invalid_action` (n,): whether a level was masked.
    Episodes end by truncation only.

    Gymnasium's wrappers for vectors take it, but for NormalizeObservation, which wants the autoreset mode NEXT_STEP; observations
    are in [0, 1] already. RecordVideo with record_first_only=True keeps one picture instead of one for each provider.
    """

    batch: BatchedMarket
    _selection: Selection | None = None
    _entries: slice | list[int] = slice(None)
    _mask_entries: slice | list[int] = slice(None)

    def __init__(
        self,
        batch: BatchedMarket,
        *,
        invalid_action: str = "noop",
        render_mode: str | None = None,
        heads: Names = None,
        fixed_levels: Mapping[str, int] | None = None,
        entries: Names = None,
    ) -> None:
        if not batch.autoreset:
            raise ValueError("MarketVectorEnv: batch must be made with autoreset=True, got False; the autoreset mode is SAME_STEP")
        if invalid_action not in INVALID_ACTION:
            raise ValueError(f"MarketVectorEnv: invalid_action must be one of {', '.join(INVALID_ACTION)}, got {invalid_action!r}")
        self.batch, self.invalid_action, self.render_mode = batch, invalid_action, render_mode
        self.metadata = {"autoreset_mode": AutoresetMode.SAME_STEP, "render_modes": list(MODES), "render_fps": FRAMES_PER_S}
        self.num_envs = batch.networks * batch.providers
        self.single_observation_space = observation_box(batch.observations.shape[-1])
        sizes = head_sizes(batch.masks.shape[-1])
        self.single_action_space = Levels(len(sizes), sizes[-1])
        self._selection = Selection.of(batch, heads, fixed_levels, entries)
        if self._selection:
            self._entries, self._mask_entries = self._selection.entry_indices, self._selection.mask_indices
            self.single_observation_space = self._selection.observation_space()
            self.single_action_space = self._selection.action_space()
        self.observation_space = batch_space(self.single_observation_space, self.num_envs)
        self.action_space = batch_space(self.single_action_space, self.num_envs)
        self.recent_steps = RecentSteps(self._masks)

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Any, dict[str, Any]]:
        """Start the first episodes of a seed; without one the next episodes of the seed in use.

        options   none is known but `reset_mask`, which is refused: sub-environments of a network share one clock
        """
        if options is not None and "reset_mask" in options:
            raise ValueError(
                "MarketVectorEnv: options reset_mask is for autoreset mode DISABLED; here episodes reset automatically"
            )
        warn_of_unknown_options("MarketVectorEnv", options)
        super().reset(seed=seed)
        self.batch.reset(seed)
        if self._renderer is not None:
            self._renderer.restart()
            self._renderer.show_if_human(self)
        nobody = np.zeros(self.num_envs, bool)
        return self._observe(), self._infos(nobody, nobody)

    @property
    def _masks(self) -> NDArray[np.int8]:
        return self.batch.masks.reshape(self.num_envs, -1)

    def _observe(self) -> NDArray[np.float32]:
        observations = self.batch.observations.reshape(self.num_envs, -1)[:, self._entries].copy()
        self.recent_steps.note_observations(observations, self._masks)
        return observations

    def step(self, actions: NDArray[np.int64]) -> tuple[Any, Any, Any, Any, dict[str, Any]]:
        """Advance by one control step; returns observations, rewards, terminations, truncations and infos.

        actions   (n, heads) levels
        errors    ValueError for a wrong shape or type, a level out of range, or a masked one with invalid_action="raise"
        """
        batch = self.batch
        levels = np.asarray(actions)
        if levels.shape != self.action_space.shape or levels.dtype.kind not in "iu":
            want = self.action_space.shape
            raise ValueError(
                f"MarketVectorEnv: actions must be integers of shape {want}, got {levels.dtype} of shape {levels.shape}"
            )
        if self._selection:
            levels = self._selection.levels(levels, self._masks)
        self.recent_steps.note_levels(levels)
        taken = noop_where_masked(levels, self._masks) if self.invalid_action == "noop" else levels
        batch.step(taken.reshape(batch.networks, batch.providers, -1))
        if self._renderer is not None:
            self._renderer.note()
            self._renderer.show_if_human(self)
        ended = batch.truncated.repeat(batch.providers)
        rewards = batch.rewards.reshape(-1).copy()
        return self._observe(), rewards, np.zeros(self.num_envs, bool), ended, self._infos(ended, (taken != levels).any(axis=1))

    def _infos(self, ended: NDArray[np.bool_], invalid: NDArray[np.bool_]) -> dict[str, Any]:
        """Return each value with the mask of the sub-environments that have it; those of ended episodes are in final_info."""
        infos: dict[str, Any] = {
            "action_mask": self._masks[:, self._mask_entries].copy(),
            "_action_mask": np.ones(self.num_envs, bool),
            "online": is_online(self.batch.observations).ravel(),
            "_online": np.ones(self.num_envs, bool),
        }
        found = {name: part.reshape(-1) for name, part in self.batch.named_parts().items()} | {"invalid_action": invalid}
        for name, values in found.items():
            infos |= {name: values * ~ended, f"_{name}": np.ones(self.num_envs, bool)}
        if ended.any():
            last = np.full(self.num_envs, None, object)
            rows = self.batch.final_observations.reshape(self.num_envs, -1)[:, self._entries]
            for slot in np.flatnonzero(ended).tolist():
                last[slot] = rows[slot].copy()
            final = {name: values * ended for name, values in found.items()}
            final |= {f"_{name}": ended.copy() for name in found}
            infos |= {"final_obs": last, "_final_obs": ended.copy(), "final_info": final, "_final_info": ended.copy()}
        return infos

    def state(self) -> NDArray[np.float32]:
        """The input of a centralised critic: row i is what all providers in the network of sub-environment i see."""
        return states_by_slot(self.batch.observations)

    def action_masks(self) -> NDArray[np.bool_]:
        """Masks of all sub-environments now, (n, levels of all heads): True = possible."""
        return self._masks[:, self._mask_entries].astype(bool)

    def render(self) -> Any:
        """Draw the first network as `render_mode` says; the same picture for each sub-environment, or None in mode human."""
        picture = self._renderer.render() if self._renderer is not None else None
        return None if picture is None else (picture,) * self.num_envs

    def close_extras(self, **kwargs: Any) -> None:
        """Stop the threads and the renderer."""
        if self._renderer is not None:
            self._renderer.close()
        self.batch.close()
