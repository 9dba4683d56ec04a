"""Recognises `always_on`, whose engines are exempt from the release of an idle market that a target enforces on other policies."""

import numpy as np
from numpy.typing import NDArray

from wwwserve.agents.baselines.built_in import RulePolicy
from wwwserve.agents.baselines.rules import RULES
from wwwserve.agents.policies.adapters import OnOrOff
from wwwserve.agents.policies.interface import HEADS, Actions, Policy
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION


def is_always_on(policy: Policy) -> bool:
    return isinstance(policy, RulePolicy) and policy.name == "always_on"


def has_always_on_levels(observations: np.ndarray, masks: np.ndarray, levels: Actions) -> NDArray[np.bool_]:
    """Return which providers, (networks, providers), take the levels that `always_on` would choose."""
    rule = RulePolicy("always_on", RULES["always_on"])
    player = OnOrOff(rule) if observations.shape[-1] == SIZE_BY_VERSION[FLEET_VERSION] else rule
    expected = player.act(observations.reshape(len(levels), -1), masks.reshape(len(levels), -1))
    return np.asarray((levels[:, :HEADS] == expected[:, :HEADS]).all(axis=1).reshape(observations.shape[:2]))
