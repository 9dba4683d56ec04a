"""Our own learner keeps to the masks, estimates advantages as the formula says, and exports its actor."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from learners import MAPPO, NETWORKS, PROVIDERS, ROLLOUT, ROWS, Notes, same, train, weights

from wwwserve.agents.training.algorithms.loop import TrainingLoop, read_checkpoint
from wwwserve.agents.training.algorithms.mappo import MappoAlgorithm, advantages


@pytest.mark.long
def test_the_critic_learns_what_a_return_is(tmp_path: Path) -> None:
    notes = Notes()
    train(tmp_path, batch=FakeBatch(16, 2), notes=notes, steps=20 * 32 * ROLLOUT, minibatch=128, epochs=4, gamma=0.0)
    assert notes.rows[-1][1]["learner/explained_variance"] > notes.rows[0][1]["learner/explained_variance"]
    assert notes.rows[-1][1]["learner/value_loss"] < 1.0


def test_a_forbidden_level_is_never_drawn(tmp_path: Path) -> None:
    batch = FakeBatch(NETWORKS, PROVIDERS, forbidden=2)
    train(tmp_path, batch=batch)
    assert set(np.unique(np.concatenate(batch.taken))) == {0, 1, 3, 4}


@pytest.mark.parametrize(("networks", "providers"), [(1, 1), (3, 5), (2, 40)])
def test_any_number_of_networks_and_providers_can_be_learned_from(tmp_path: Path, networks: int, providers: int) -> None:
    trained = train(tmp_path, batch=FakeBatch(networks, providers), steps=1)
    assert trained.steps == networks * providers * ROLLOUT
    assert all(np.isfinite(value).all() for value in weights(trained).values())


def test_a_rollout_without_online_providers_changes_no_weight(tmp_path: Path) -> None:
    absent = np.ones((NETWORKS, PROVIDERS), bool)
    once, twice = (
        train(tmp_path, batch=FakeBatch(NETWORKS, PROVIDERS, absent=absent), steps=rollouts * NETWORKS * PROVIDERS * ROLLOUT)
        for rollouts in (1, 2)
    )
    assert twice.steps == 2 * once.steps
    np.testing.assert_equal(weights(once), weights(twice))


def naive(rewards: Any, values: Any, after: Any, ended: Any, gamma: float, lam: float) -> np.ndarray:
    """The sum over later surprises, written out."""
    steps, networks, providers = rewards.shape
    out = np.zeros(rewards.shape)
    for n in range(networks):
        for p in range(providers):
            for t in range(steps):
                weight = 1.0
                for later in range(t, steps):
                    surprise = rewards[later, n, p] + gamma * after[later, n, p] - values[later, n, p]
                    out[t, n, p] += weight * surprise
                    if ended[later, n]:
                        break
                    weight *= gamma * lam
    return out


@pytest.mark.parametrize(("gamma", "lam"), [(0.9, 0.95), (1.0, 1.0), (0.99, 0.0), (0.0, 0.5)])
def test_advantages_are_what_a_plain_loop_computes(gamma: float, lam: float) -> None:
    random = np.random.default_rng(0)
    rewards, values, after = (random.normal(size=(12, 3, 2)) for _ in range(3))
    ended = random.random((12, 3)) < 0.2
    found = advantages(*map(torch.from_numpy, (rewards, values, after, ended)), gamma, lam)
    np.testing.assert_allclose(found.numpy(), naive(rewards, values, after, ended, gamma, lam), rtol=0, atol=1e-5)


def test_the_end_of_an_episode_is_valued_by_its_last_sight_and_not_by_the_next_episode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = replace(MAPPO, gae_lambda=0.0, gamma=1.0)
    learner = MappoAlgorithm(FakeBatch(NETWORKS, PROVIDERS, horizon=5), settings, 0)
    rollout = learner._collect(TrainingLoop(settings, Notes(), {}, tmp_path))
    rollout = rollout._replace(finals=100 + rollout.finals)
    monkeypatch.setattr(learner.critic, "values", lambda seen: seen[..., 0])
    target = learner._compute_advantages(rollout)[0].target.reshape(rollout.rewards.shape)
    returns = target * learner.critic.deviation + learner.critic.mean
    following = torch.cat([rollout.observations[1:], rollout.last[None]])[..., 0]
    following[rollout.ended] += 100  # the stand-in's last sight is its next one
    assert 0 < rollout.ended.sum() < rollout.ended.numel()
    torch.testing.assert_close(returns, rollout.rewards + following, rtol=0, atol=1e-3)


def test_the_actor_waits_while_the_critic_warms_up(tmp_path: Path) -> None:
    untrained = MappoAlgorithm(FakeBatch(NETWORKS, PROVIDERS), MAPPO, 3)
    warmed = train(tmp_path / "a", warmup=10**6)
    assert same(weights(warmed), {name: value.numpy() for name, value in untrained.actor.state_dict().items()})
    critic = read_checkpoint(tmp_path / "a").states["critic"]
    assert not torch.equal(critic["value.weight"], untrained.critic.value.weight)
    assert not same(weights(train(tmp_path / "b", warmup=ROWS)), weights(warmed))
