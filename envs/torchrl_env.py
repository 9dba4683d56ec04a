"""A batch as an environment of TorchRL. Arrays go in and out; no Python runs per provider."""

import math
import os
import secrets
from operator import attrgetter
from pathlib import Path
from typing import Any
from weakref import WeakSet

import numpy as np
import torch
from tensordict import TensorDict, TensorDictBase
from torchrl.data import Bounded, Categorical, Composite, MultiCategorical, Unbounded
from torchrl.envs import EnvBase

from wwwserve.envs import config_files
from wwwserve.envs.attributes import Computed, fixed
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.env import MarketView
from wwwserve.envs.recent_steps import RecentSteps
from wwwserve.envs.render import Rendered
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks, is_online
from wwwserve.market.action import split_heads

GROUP = "providers"
_INSTANCES: WeakSet[MarketTorchEnv] = WeakSet()


def _diverge_after_fork() -> None:
    for env in _INSTANCES:
        env.diverge_if_unseeded()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_diverge_after_fork)


@fixed("selection")
class MarketTorchEnv(Rendered, EnvBase):  # type: ignore[misc]  # TorchRL has an environment of its own
    """Markets as one TorchRL environment of batch size (networks,). They play the episodes of a `BatchedMarket`.

    networks    number of markets; the key `_reset` resets some of them
    seed        of the episodes that the next reset starts, like `set_seed`; None = a random one, also in each copy
    arguments   those of `market_v4.parallel_env`, as in docs/environment.md. `actions` defaults to "flat", `mask` makes no
                difference, the parts of a `reward` function have a row for each market, and `render` draws the first market.
                `market="wwwserve", fixed_tables=True` makes the dispatch game, `market-v0`
    errors      ValueError and ConfigError, as from `parallel_env`

    The group `providers`, of shape (networks, providers), holds `observation`, `action_mask`, `online`, `action` and `reward`.
    `state` is what all providers of a market see. An episode ends as `truncated` and never as `terminated`, so values bootstrap.
    """

    batch: BatchedMarket

    def __init__(
        self,
        scenario: str | Path | Scenario = "wwwserve",
        *,
        networks: int = 1,
        seed: int | None = None,
        device: torch.device | str = "cpu",
        **arguments: Any,
    ) -> None:
        arguments = {"actions": "flat"} | arguments
        view = MarketView(scenario, **arguments)  # reads and checks the arguments
        view.close()
        chosen, terms = view.batch.scenario, view.batch.terms
        profiles = config_files.profiles(chosen.profile_names)
        shows_buyers = bool(view.render_mode and chosen.buyers)
        batch = BatchedMarket(chosen, terms, profiles, networks=networks, autoreset=False, record=shows_buyers)
        super().__init__(device=device, batch_size=[networks])
        self.batch, self.render_mode, self.max_cycles = batch, view.render_mode, view.max_cycles
        self.group_map = {GROUP: view.possible_agents}
        self.selection = view.selection
        self.action_space = view.action_space(view.possible_agents[0])  # of one provider; it carries what `export` needs
        self._selected = view.selection or Selection(batch.observation_size, terms.markups)
        self.recent_steps = RecentSteps(np.concatenate(batch.masks))
        self._is_flat = not self.action_space.shape
        self._is_strict = arguments.get("invalid_action") == "raise"
        self._awaits_seed = batch.view_arrays["torchrl_awaits_seed"] = np.ones(networks, np.bool_)
        self._next_seed: int | None = None
        self._first_networks: dict[int | None, int] = {}  # by seed
        self._set_seed(seed)
        self._make_specs()
        _INSTANCES.add(self)

    def __setstate__(self, state: dict[str, Any]) -> None:
        super().__setstate__(state)
        self.diverge_if_unseeded()
        _INSTANCES.add(self)

    def diverge_if_unseeded(self) -> None:
        """Draw a new seed for the next episodes, unless a seed or a restored state determines them."""
        if self._next_seed is None:
            self._awaits_seed |= ~self.batch.is_restored

    def skip_networks(self, count: int, seed: int | None) -> None:
        """From the next reset on, let `seed` give the episodes of its networks from index `count` up."""
        self._first_networks[seed] = count
        if seed == self._next_seed:
            self._awaits_seed[:] = True

    current_seed: Computed[int | None] = Computed(attrgetter("_next_seed"))

    def _make_specs(self) -> None:
        networks, providers, entries = self.batch.observations.shape
        rows, sizes = (networks, providers), self._selected.sizes

        def flags(*shape: int) -> Categorical:
            return Categorical(2, shape, dtype=torch.bool)

        def grouped(**specs: Any) -> Composite:
            return Composite({GROUP: Composite(specs, shape=rows)}, shape=[networks])

        seen = grouped(
            observation=Bounded(0.0, 1.0, (*rows, len(self._selected.entry_indices)), dtype=torch.float32),
            action_mask=flags(*rows, math.prod(sizes) if self._is_flat else sum(sizes)),
            online=flags(*rows, 1),
        )
        seen["state"] = Bounded(0.0, 1.0, (networks, providers * entries), dtype=torch.float32)
        self.observation_spec = seen
        action = Categorical(math.prod(sizes), rows) if self._is_flat else MultiCategorical(sizes, (*rows, len(sizes)))
        self.action_spec = grouped(action=action)
        self.reward_spec = grouped(reward=Unbounded((*rows, 1), dtype=torch.float32))
        self.done_spec = Composite({key: flags(networks, 1) for key in ("done", "terminated", "truncated")}, shape=[networks])

    def _set_seed(self, seed: int | None) -> None:
        if seed is None:
            return
        if seed < 0:
            raise ValueError(f"MarketTorchEnv: seed must be >= 0, got {seed}")
        self._next_seed = seed
        self._awaits_seed[:] = True

    def _reset(self, tensordict: TensorDictBase | None = None, *, seed: int | None = None) -> TensorDict:
        self._set_seed(seed)
        chosen = self._markets_in(tensordict, "_reset")
        seed = secrets.randbits(31) if self._next_seed is None else self._next_seed
        self.batch.reset(seed, skip_networks=self._first_networks.get(seed, 0), only=chosen & self._awaits_seed)
        self.batch.reset(only=chosen & ~self._awaits_seed)
        self._awaits_seed &= ~chosen
        if self._renderer is not None and chosen[0]:
            self._renderer.restart()
            self._renderer.show_if_human(self)
        return self._observe()

    def _step(self, tensordict: TensorDictBase) -> TensorDict:
        if "_step" in tensordict and not (self._markets_in(tensordict, "_step") | self._are_over()).all():
            raise ValueError("MarketTorchEnv: _step must be True for each running market, as all advance together; leave it out")
        levels = self._levels(tensordict.get((GROUP, "action")).numpy(force=True))
        self.recent_steps.note_levels(levels)
        if not self._is_strict:
            self.batch.replace_masked(levels)
        self.batch.step(levels)
        if self._renderer is not None:
            self._renderer.note()
            self._renderer.show_if_human(self)
        return self._observe(reward=self.batch.rewards[..., None].astype(np.float32))

    def _markets_in(self, tensordict: TensorDictBase | None, key: str) -> np.ndarray:
        """Read a flag for each market; without the key, all are True."""
        flags = None if tensordict is None else tensordict.get(key, None)
        return np.ones(self.batch.networks, np.bool_) if flags is None else np.asarray(flags.numpy(force=True)).ravel()

    def _levels(self, actions: np.ndarray) -> np.ndarray:
        """Turn the providers' actions into (networks * providers, all heads)."""
        sizes, rows = self._selected.sizes, self.batch.rewards.size
        shape = self.batch.rewards.shape + (() if self._is_flat else (len(sizes),))
        if actions.shape != shape or actions.dtype.kind not in "iu":
            raise ValueError(f"MarketTorchEnv: action must be integers of shape {shape}, got {actions.dtype} of {actions.shape}")
        if self._is_flat:
            wrong = actions[(actions < 0) | (actions >= math.prod(sizes))]
            if wrong.size:
                raise ValueError(f"MarketTorchEnv: action must be in [0, {math.prod(sizes)}), got {wrong[0]}")
            actions = np.stack(np.unravel_index(actions, sizes), axis=-1)
        return self._selected.levels(actions.reshape(rows, -1), self.batch.masks.reshape(rows, -1))

    def _are_over(self) -> np.ndarray:
        return self.batch.truncated | (self.batch.steps_taken() >= self.max_cycles)

    def _head_masks(self) -> np.ndarray:
        return self.batch.masks.take(self._selected.mask_indices, axis=-1)

    def _observe(self, **more: np.ndarray) -> TensorDict:
        """Copy the batch's arrays, which the next step overwrites."""
        seen, over = self.batch.observations, self._are_over()[:, None]
        masks = flat_masks(self._head_masks(), self._selected.sizes) if self._is_flat else self._head_masks()
        group = {
            "observation": seen.take(self._selected.entry_indices, axis=-1),
            "action_mask": masks.astype(np.bool_),
            "online": is_online(seen)[..., None],
        }
        rows = self.batch.rewards.size
        self.recent_steps.note_observations(group["observation"].reshape(rows, -1), self.batch.masks.reshape(rows, -1))
        markets = {"state": seen.reshape(len(seen), -1).copy(), "done": over, "truncated": over.copy()}
        markets["terminated"] = np.zeros_like(over)
        providers = TensorDict(_tensors(group | more), seen.shape[:2], device=self.device)
        return TensorDict({GROUP: providers, **_tensors(markets)}, self.batch_size, device=self.device)

    def rand_action(self, tensordict: TensorDictBase | None = None) -> TensorDictBase:
        """Draw among the actions that the masks allow now."""
        sizes = self._selected.sizes
        heads = split_heads(self._head_masks(), sizes)
        levels = [torch.distributions.Categorical(torch.tensor(head).float()).sample().numpy() for head in heads]
        action = np.ravel_multi_index(levels, sizes) if self._is_flat else np.stack(levels, axis=-1)
        drawn = self.full_action_spec.zero().set((GROUP, "action"), torch.as_tensor(action))
        return drawn if tensordict is None else tensordict.update(drawn)

    def render(self) -> Any:
        """Draw the first market as `render_mode` says."""
        return self._renderer.render() if self._renderer is not None else None

    def close(self, *, raise_if_closed: bool = True) -> None:
        """Stop the renderer and the batch."""
        if self._renderer is not None:
            self._renderer.close()
        self.batch.close()
        super().close(raise_if_closed=raise_if_closed)


def _tensors(arrays: dict[str, np.ndarray]) -> dict[str, torch.Tensor]:
    return {key: torch.from_numpy(array) for key, array in arrays.items()}
