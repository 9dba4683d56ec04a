"""A wrapper that writes into its action is found without a step, and one that only reads it is not."""

from functools import partial

import gymnasium
import numpy as np
import pytest
from gymnasium.wrappers import TransformAction

from wwwserve.agents.export.action_writes import action_writes


def keep_gpu(levels, lowest=1):
    levels[2] = max(levels[2], lowest)


class Shield:
    def apply(self, *, levels):
        keep_gpu(levels)


def rarely(self, action):
    if self.is_busy:
        action[2] = 4


def rarely_in_a_copy(self, action):
    if self.is_busy:
        changed = np.array(action).copy()
        changed[2] += 1


def through_helpers(self, action):
    self.shield.apply(levels=np.asarray(action))


def by_agent(self, actions):
    for agent, levels in actions.items():
        if agent.endswith("0"):
            np.putmask(levels, levels == 0, 1)


def by_operator(self, actions):
    column = actions[:, 2]
    column += column == 0


def by_torch(self, data):
    data.get("action").clamp_(min=1)


def counts(self, action):
    self.counts[action[2]] += 1
    self.history[self.steps] = action
    self.total += action
    _, reward, *_, info = self.env.step(action)
    info["action"] = action.copy()
    reward -= action[2]
    row = {"action": action}
    row["reward"] = reward
    histogram = np.bincount(action)
    histogram[0] = 0
    print(action)


def casts(self, action):
    keep_gpu(self.default, lowest=action[2])
    return np.asarray(action, np.int64)


def casts_by_agent(self, actions):
    for agent, action in actions.items():
        actions[agent] = np.asarray(action)
    for action, info in zip(actions.values(), self.infos, strict=True):
        info["action"] = action


def marks(self, data):
    data["providers", "step"] = self.steps


def wrapper_with(step):
    return type("Wrapper", (), {"step": step, "shield": Shield()})()


@pytest.mark.parametrize("step", [rarely, rarely_in_a_copy, through_helpers, by_agent, by_operator, by_torch])
def test_a_write_is_found_with_its_place(step):
    assert action_writes(wrapper_with(step))[0].startswith(f"{__file__}:")


@pytest.mark.parametrize("step", [counts, casts, casts_by_agent, marks])
def test_reading_an_action_is_no_write(step):
    assert action_writes(wrapper_with(step)) == []


def test_the_function_of_a_library_wrapper_is_read():
    env = gymnasium.make("CartPole-v1")
    assert action_writes(TransformAction(env, lambda levels: levels.clip(1, out=levels), None))
    assert action_writes(TransformAction(env, partial(keep_gpu, lowest=2), None))
    assert not action_writes(TransformAction(env, lambda levels: levels.clip(1), None))


def test_without_its_source_any_write_counts():
    variables = {}
    exec("def writes(self, action):\n action[0] = 1\ndef reads(self, action):\n return action[0]", variables)
    assert "cannot be read" in action_writes(wrapper_with(variables["writes"]))[0]
    assert not action_writes(wrapper_with(variables["reads"]))
