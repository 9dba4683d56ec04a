"""One provider among others whose policy is given, as a Gymnasium environment for learners of single agents."""

import os
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

import gymnasium
import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.interface import card_of
from wwwserve.agents.policies.policy import LoadedPolicy, PolicyLike, load
from wwwserve.agents.policies.registry import CARD_FILE, HINDSIGHT, PolicyError, folder_of, read_card
from wwwserve.agents.policies.training_terms import trained_terms
from wwwserve.envs.attributes import fixed
from wwwserve.envs.env import MarketParallelEnv
from wwwserve.envs.recent_steps import RecentSteps
from wwwserve.errors import warn_once
from wwwserve.market.market_config import MarketConfig

_PLAYERS: WeakValueDictionary[int, ProviderEnv] = WeakValueDictionary()
"""By the id of a user's object, the environment in which it plays an episode."""


def _read_card(others: object) -> bytes | None:
    folder = folder_of(str(others)) if isinstance(others, str | os.PathLike) else None
    with suppress(OSError):
        return (folder / CARD_FILE).read_bytes() if folder else None
    return None


def _trained_terms(others: PolicyLike) -> MarketConfig | None:
    if isinstance(others, str | os.PathLike):
        folder = folder_of(str(others))
        card = read_card(folder) if folder else {}
    else:
        card = card_of(others.policy if isinstance(others, LoadedPolicy) else others)
    return trained_terms(card) if card else None


@fixed("provider")
class ProviderEnv(gymnasium.Env[NDArray[np.float32], NDArray[np.int64]]):
    """Made by `gymnasium.make("wwwserve/provider-v4", others="ppo_waves")`, after `import wwwserve`.

    scenario     as in wwwserve/market-v4, and so are all other arguments of that environment. Without an id or `market`,
                 the terms are those in which `others` was trained, or else the open market's
    others       policy of all other providers: a name such as specialist or constant:3-2-2, a folder or an object, as in `load`.
                 Assign it, or export to its folder again, to change the policy from the next episode on.
                 While another environment plays the same object, an episode here plays a copy, which shares the
                 Stable-Baselines3 models and the environments that the object holds
    provider     index of the one that learns; episodes that it takes no part in are skipped (`min_providers`)
    errors       ValueError

    Observations and actions are those of one agent of wwwserve/market-v4. A masked level does nothing; infos hold `action_mask` and
    the parts of the reward, and `action_masks()` is what MaskablePPO asks for. Episodes end by truncation.
    """

    metadata = MarketParallelEnv.metadata
    _has_new_others = False
    _plays_copy = False
    _card: bytes | None = None  # of the folder that `others` names, when that was loaded

    def __init__(
        self, scenario: Any = "wwwserve", *, others: PolicyLike = "specialist", provider: int = 0, **arguments: Any
    ) -> None:
        if arguments.get("market") is None:
            arguments["market"] = _trained_terms(others)
        with_mask: dict[str, Any] = arguments | {"mask": "info"}
        self.market = MarketParallelEnv(scenario, **with_mask)
        agents = self.market.possible_agents
        if not 0 <= provider < len(agents):
            raise ValueError(f"wwwserve/provider: provider must be in [0, {len(agents) - 1}], got {provider}")
        if provider >= (self.market.batch.scenario.min_providers or len(agents)):
            warn_once(f"wwwserve/provider: provider={provider} is absent from small markets; such episodes are skipped")
        self._others = others
        self.provider = provider
        self._name, self._rivals = agents[provider], self._load(0)
        self._rivals.warn_of_other_market(self.market.batch)
        self.observation_space, self.action_space = (
            self.market.observation_space(self._name),
            self.market.action_space(self._name),
        )
        self.recent_steps = self.market.recent_steps = RecentSteps(self.market.batch.masks[0], provider)

    @property
    def others(self) -> PolicyLike:
        """The policy of all other providers. Assigning one that cannot play raises PolicyError."""
        return self._others

    @others.setter
    def others(self, others: PolicyLike) -> None:
        if hasattr(self, "market"):  # a subclass may assign it before there is one
            self._checked(others, 0).warn_of_other_market(self.market.batch)
            self._has_new_others = True
        self._others = others

    @property
    def render_mode(self) -> str | None:
        """That of the market."""
        return self.market.render_mode

    @render_mode.setter
    def render_mode(self, mode: str | None) -> None:
        self.market.render_mode = mode

    def _checked(self, others: PolicyLike, seed: int) -> LoadedPolicy:
        found = load(others, seed=seed)
        is_own_front_door = found.dispatch == "front_door" and self.market.batch.scenario.front_door
        if found.name == HINDSIGHT or (found.dispatch != "market" and not is_own_front_door):
            raise PolicyError(f"wwwserve/provider: others={found.name} controls all providers, and none is left to learn")
        return found

    def _load(self, seed: int) -> LoadedPolicy:
        card = _read_card(self.others)
        found = self._checked(self.others, seed)
        self._card = card
        return found if id(found.policy) in _PLAYERS else self._installed(found)

    def _installed(self, found: LoadedPolicy) -> LoadedPolicy:
        found.adapt(self.market.batch.terms)
        if self.market.batch.terms.elastic:
            found.attach(self.market.batch)
        return found

    def _renew_rivals(self, seed: int | None) -> None:
        """A seed begins their draws anew."""
        others, is_assigned = self.others, self._has_new_others
        self._has_new_others = False
        self._release_object()
        if seed is not None or is_assigned:
            self._rivals = self._load(int(self.np_random.integers(2**31)) if seed is None else seed)
        elif self._plays_copy or (self._card is not None and _read_card(others) != self._card):
            try:
                self._rivals = self._load(int(self.np_random.integers(2**31)))
            except PolicyError as error:  # such as while another process exports
                warn_once(f"wwwserve/provider: the former others play on: {error}")
        self._plays_copy = self._rivals.policy is others and _PLAYERS.setdefault(id(others), self) is not self
        if self._plays_copy:
            self._rivals = self._rivals.with_draws_of(0, separate=True)
        self._installed(self._rivals)

    def _release_object(self) -> None:
        for key in [key for key, env in _PLAYERS.items() if env is self]:
            del _PLAYERS[key]

    def reset(
        self, *, seed: int | None = None, options: dict[str, Any] | None = None
    ) -> tuple[NDArray[np.float32], dict[str, Any]]:
        """Start the first episode of a seed; without one, the next episode of the current or of a random one."""
        super().reset(seed=seed)
        self._renew_rivals(seed)
        batch = self.market.batch
        for other in range(batch.providers):
            if other != self.provider:
                rival = self._rivals.overrides.get(other, self._rivals)
                batch.set_controller(rival.controller, [other])
                batch.set_quote(rival.quote, [other])
        batch.set_controller("policy", [self.provider])
        seen, infos = self.market.reset(seed, options)
        while batch.present()[0] <= self.provider:
            seen, infos = self.market.reset()
        self._rivals.player.reset(batch.scenario.decision_interval_s)
        if self.render_mode == "human":
            self.render()
        return seen[self._name], infos[self._name]

    def step(self, action: Any) -> tuple[NDArray[np.float32], float, bool, bool, dict[str, Any]]:
        """Advance by one decision of all providers."""
        batch = self.market.batch
        levels = self._rivals.player_in(batch).act(batch.observations[0], batch.masks[0])
        if self.market.selection:  # which limits only the learner
            self.market.scripted_levels = {rival: row for rival, row in enumerate(levels) if rival != self.provider}
        seen, rewards, _, truncations, infos = self.market.step(self.market.actions_of(levels) | {self._name: action})
        if truncations[self._name]:
            self._release_object()
        return seen[self._name], rewards[self._name], False, truncations[self._name], infos[self._name]

    def action_masks(self) -> NDArray[np.bool_]:
        """Levels that are possible now, (20,), or (625,) for flat actions."""
        masks: NDArray[np.bool_] = self.market.action_masks()[self.provider]
        return masks

    def render(self) -> Any:
        """Draw the market as `render_mode` says."""
        return self.market.render()

    def close(self) -> None:
        """Stop the renderer and the market."""
        self._release_object()
        self.market.close()
