"""Tells a market where `always_on` still plays, since only there are engines exempt from release under a target."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.policies.adapters import OnOrOff
from wwwserve.agents.policies.built_in import RulePolicy
from wwwserve.agents.policies.interface import HEADS, Actions, Policy
from wwwserve.agents.policies.rules import RULES
from wwwserve.market.observation import AT, FLEET_VERSION, SIZE_BY_VERSION


def is_always_on(policy: Policy) -> bool:
    return isinstance(policy, RulePolicy) and policy.name == "always_on"


class AlwaysOnCheck:
    """A provider plays `always_on` if its installed policy has decided since the last step, and the step has that policy's levels.

    An `always_on` that is installed nowhere in the batch may decide in its place. If the installed one has never decided, its
    player may be in another process. Then the levels count with which a provider begins an episode or comes online.
    """

    def __init__(self, policies: Sequence[Policy] = ()) -> None:
        """Take the installed policy of each provider of a network, if they are at hand."""
        self._policies = {
            provider: policy for provider, policy in enumerate(policies) if isinstance(policy, RulePolicy) and is_always_on(policy)
        }
        self._at_install = self._at_last_step = self._decisions()
        self._by_others = self._decisions_of_others()
        self._was_offline: NDArray[np.bool_] | bool = False  # at the last step

    def _decisions(self) -> dict[int, int]:
        return {provider: policy.decisions for provider, policy in self._policies.items()}

    def _decisions_of_others(self) -> int:
        installed = {id(policy): policy.decisions for policy in self._policies.values()}
        return RulePolicy.decisions_by_name["always_on"] - sum(installed.values())

    def __call__(
        self, observations: np.ndarray, masks: np.ndarray, levels: Actions, is_new: NDArray[np.bool_]
    ) -> NDArray[np.bool_]:
        """Return who plays it in a step, (networks, providers); `is_new`, (networks,), tells whose episode begins."""
        is_online = observations[..., AT.online] > 0.0
        may_play = is_online & (is_new[:, None] | self._was_offline)
        self._was_offline = ~is_online
        decisions, by_others = self._decisions(), self._decisions_of_others()
        for provider, count in decisions.items():
            if count != self._at_install[provider]:
                may_play[:, provider] = count != self._at_last_step[provider] or by_others != self._by_others
        self._at_last_step, self._by_others = decisions, by_others
        if not may_play.any():
            return may_play
        rule = RulePolicy("check", RULES["always_on"])
        player = OnOrOff(rule) if observations.shape[-1] == SIZE_BY_VERSION[FLEET_VERSION] else rule
        expected = player.act(observations.reshape(len(levels), -1), masks.reshape(len(levels), -1))
        return np.asarray(may_play & (levels[:, :HEADS] == expected[:, :HEADS]).all(axis=1).reshape(may_play.shape))

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy has no policies, since nobody would ask their copies."""
        return type(self), (), {"_was_offline": self._was_offline}
