"""How Stable-Baselines3 is told what to do."""

import tempfile
from dataclasses import replace
from pathlib import Path
from typing import cast

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from hypothesis import given
from hypothesis import strategies as st
from learners import SETTINGS, Notes, train
from stable_baselines3.common.vec_env import VecEnv

from wwwserve.agents.training.algorithms.loop import minibatch_rows
from wwwserve.agents.training.algorithms.ppo import build
from wwwserve.agents.training.config.settings import SB3Learner
from wwwserve.agents.training.run import RunConfig
from wwwserve.conf.compose import configure
from wwwserve.envs.sb3 import MarketVecEnv


def test_the_reward_that_is_logged_does_not_depend_on_its_scale(tmp_path: Path) -> None:
    first = []
    for scale in (0.125, 1.0):
        notes = Notes()
        train(tmp_path / str(scale), "ppo", notes=notes, reward_scale=scale)
        first.append(notes.rows[0][1]["train/reward_mean"])
    assert first[0] == pytest.approx(first[1], rel=1e-6) and first[0] > 0


def test_learning_leaves_nothing_in_the_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    empty = tmp_path / "temp"
    empty.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(empty))
    train(tmp_path / "run", "ppo")
    assert list(empty.iterdir()) == []


@given(rows=st.integers(1, 20_000), least=st.integers(1, 20_000))
def test_minibatches_are_equal_and_no_smaller_than_asked(rows: int, least: int) -> None:
    size = minibatch_rows(rows, least)
    assert rows % size == 0 and size >= min(rows, least)


def test_the_default_rollout_is_cut_into_the_minibatches_that_are_asked_for() -> None:
    learner = cast("SB3Learner", configure(RunConfig).agents)
    assert minibatch_rows(learner.networks * learner.rollout * 12, learner.minibatch) == learner.minibatch


def test_the_constant_schedule_stays() -> None:
    settings = cast("SB3Learner", replace(SETTINGS["ppo"], schedule="constant"))
    model = build(MarketVecEnv(FakeBatch()), settings, 0)  # type: ignore[arg-type]
    assert [model.lr_schedule(left) for left in (1.0, 0.0)] == [0.003, 0.003]


def test_the_last_reward_of_an_episode_holds_the_value_of_what_would_have_followed() -> None:
    settings = cast("SB3Learner", replace(SETTINGS["ppo"], gamma=0.5, reward_scale=0.25))
    plain = MarketVecEnv(FakeBatch())  # type: ignore[arg-type]
    model = build(MarketVecEnv(FakeBatch()), settings, 0)  # type: ignore[arg-type]
    env = cast("VecEnv", model.env)
    actions = np.zeros((env.num_envs, 3), np.int64)
    ended = 0
    for one in (plain, env):
        one.reset()
    for _ in range(100):
        (_, wanted, _, infos), (_, found, dones, told) = plain.step(actions), env.step(actions)
        for slot in range(env.num_envs):
            value = 0.0
            if dones[slot]:
                ended += 1
                value = model.policy.predict_values(torch.as_tensor(infos[slot]["terminal_observation"][None])).item()
                assert not told[slot]["TimeLimit.truncated"], "Stable-Baselines3 would add it again"
            assert found[slot] == pytest.approx(0.25 * wanted[slot] + 0.5 * value, abs=1e-5)
    assert ended > 0
