"""Lets a policy play in a market with a newer observation version than its own."""

from collections.abc import Callable

import numpy as np

from wwwserve.agents.baselines.fleet_rules import switch
from wwwserve.agents.policies.interface import HEADS, Actions, Policy
from wwwserve.agents.policies.price_head import at_fixed_markup
from wwwserve.market.action import COMMIT, by_head, mask_index
from wwwserve.market.observation import AT, OBSERVATION_SIZE, SIZE_BY_VERSION
from wwwserve.market.power import RELEASE, START


def without_release(act: Callable[[np.ndarray, np.ndarray], Actions], observation: np.ndarray, mask: np.ndarray) -> Actions:
    """Ask a policy of observation version 2. In an elastic market, the lowest commit level that it means is 1."""
    if np.shape(observation)[-1:] != (SIZE_BY_VERSION[3],):
        return act(observation, mask)
    older_mask = np.array(mask)
    older_mask[:, mask_index(COMMIT, RELEASE)] = 1
    levels = np.array(act(np.ascontiguousarray(observation[:, :OBSERVATION_SIZE]), older_mask))
    if levels.shape == (len(observation), HEADS):  # the market refuses any other
        releases = (levels[:, COMMIT] == RELEASE) & (observation[:, AT.online] > 0.0)
        levels[releases, COMMIT] = RELEASE + 1 + by_head(older_mask)[releases, COMMIT, RELEASE + 1 :].argmax(axis=1)
    return levels


class _Adapter:
    def __init__(self, policy: Policy) -> None:
        self._policy = policy

    def reset(self, decision_interval_s: float) -> None:
        self._policy.reset(decision_interval_s)


class AlwaysOn(_Adapter):
    """Plays a user's policy of observation version 2 in any market."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        return without_release(self._policy.act, observation, mask)


class FixedMarkup(_Adapter):
    """Plays a policy with three heads in the open market."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        return at_fixed_markup(self._policy.act, observation, mask)


class OnOrOff(_Adapter):
    """Plays a policy of an older observation version under a target, where it decides only which engines run."""

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        older_mask = np.array(mask) | (observation[:, [AT.online]] > 0.0)
        older_mask[:, mask_index(COMMIT, RELEASE)] = mask[:, mask_index(COMMIT, RELEASE)]
        commit = np.asarray(self._policy.act(np.ascontiguousarray(observation[:, : SIZE_BY_VERSION[3]]), older_mask))[:, COMMIT]
        return switch((commit == START) | ((commit != RELEASE) & (observation[:, AT.committed] > 0.0)), mask)
