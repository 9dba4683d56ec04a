"""What every learner does: it learns, stops when told, logs by the dictionary of names, and goes on from a checkpoint."""

from pathlib import Path

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from learners import NETWORKS, PROVIDERS, ROLLOUT, ROWS, SETTINGS, Notes, same, train, weights

from wwwserve.agents.evaluation.metrics import TRAINING_METRICS
from wwwserve.agents.training.algorithms.loop import CheckpointError, LearningError, read_checkpoint

every_learner = pytest.mark.parametrize("name", SETTINGS)
both_kinds = pytest.mark.parametrize("name", ["ppo", "mappo"])


@every_learner
@pytest.mark.e2e
def test_learning_raises_the_reward(tmp_path: Path, name: str) -> None:
    notes = Notes()
    train(tmp_path, name, FakeBatch(16, 2), notes, steps=20 * 32 * ROLLOUT, minibatch=256, epochs=4, learning_rate=0.03)
    rewards = [row["train/reward_mean"] for _, row in notes.rows]
    assert rewards[0] < 0.3 and np.mean(rewards[-3:]) > 0.45


@every_learner
@pytest.mark.e2e
def test_the_same_seed_gives_the_same_weights_and_another_seed_others(tmp_path: Path, name: str) -> None:
    first, again = (weights(train(tmp_path / part, name)) for part in "ab")
    assert same(first, again) and not same(first, weights(train(tmp_path / "c", name, seed=4)))


@pytest.mark.parametrize("name", ["ppo", "maskable_ppo", "recurrent_ppo", "mappo"])
@pytest.mark.long
def test_absent_providers_teach_nothing(tmp_path: Path, name: str) -> None:
    absent = np.zeros((NETWORKS, PROVIDERS), bool)
    absent[:, 1] = absent[0] = True  # also where all of a network are absent
    found = []
    for windfall in (0.0, 100.0):
        batch = FakeBatch(NETWORKS, PROVIDERS, absent=absent, windfall=windfall)
        found.append(weights(train(tmp_path / str(windfall), name, batch, steps=2 * ROWS)))
    assert same(*found)


@every_learner
@pytest.mark.long
def test_a_stopped_run_goes_on_from_its_latest_checkpoint(tmp_path: Path, name: str) -> None:
    with pytest.raises(KeyboardInterrupt):
        train(tmp_path / "part", name, FakeBatch(NETWORKS, PROVIDERS, stopped_at=2 * ROLLOUT + 3))
    part = read_checkpoint(tmp_path / "part")
    assert part.steps == 2 * ROWS and part.tracker_id == "run-1"
    network, adam = ("policy", "optimizer") if "policy" in part.states else ("actor", "actor_adam")
    weights_then, steps_then = part.states[network], float(part.states[adam]["state"][0]["step"])
    rest = train(tmp_path / "rest", name, resumed=part, learning_rate=1e-9, schedule="constant")
    assert rest.steps == 4 * ROWS and rest.wall_s > part.wall_s
    for key, value in rest.policy.state_dict().items():
        torch.testing.assert_close(value, weights_then[key], rtol=0, atol=1e-5)
    assert read_checkpoint(tmp_path / "rest").states[adam]["state"][0]["step"] == 2 * steps_then > 0, "the optimiser goes on, too"


@both_kinds
def test_a_finished_run_that_is_resumed_has_nothing_to_do_or_is_made_longer(tmp_path: Path, name: str) -> None:
    whole = train(tmp_path / "a", name)
    again = train(tmp_path / "b", name, resumed=read_checkpoint(tmp_path / "a"))
    assert again.steps == whole.steps and same(weights(again), weights(whole))
    assert train(tmp_path / "c", name, resumed=read_checkpoint(tmp_path / "b"), steps=6 * ROWS).steps == 6 * ROWS


def test_a_checkpoint_of_another_learner_or_size_is_refused(tmp_path: Path) -> None:
    train(tmp_path)
    stored = read_checkpoint(tmp_path)
    with pytest.raises(CheckpointError, match="holds actor, critic, .* needs policy, optimizer; give agents= of that run"):
        train(tmp_path, "ppo", resumed=stored)
    with pytest.raises(CheckpointError, match=r"actor has a different size; give agents\.hidden of that run \(.*hidden\.0\.weight"):
        train(tmp_path, resumed=stored, hidden=(8,))


@both_kinds
def test_checkpoints_come_as_often_as_asked_and_all_are_kept(name: str, tmp_path: Path) -> None:
    train(tmp_path, name, steps=5 * ROWS, checkpoint_every=2 * ROWS)
    numbered = {f"checkpoint_{count * ROWS}.pt": count * ROWS for count in (2, 4, 5)}
    assert {file.name: read_checkpoint(file).steps for file in tmp_path.iterdir()} == numbered | {"checkpoint.pt": 5 * ROWS}


@both_kinds
def test_learning_stops_at_the_time_limit_with_a_checkpoint(tmp_path: Path, name: str) -> None:
    trained = train(tmp_path, name, steps=10**9, time_limit_s=0.001)
    assert trained.steps == ROWS == read_checkpoint(tmp_path).steps


@both_kinds
def test_every_iteration_is_logged_once_under_known_names(tmp_path: Path, name: str) -> None:
    notes = Notes()
    train(tmp_path, name, notes=notes, probe=lambda: {"reward_attained": 0.5})
    assert [step for step, _ in notes.rows] == [ROWS, 2 * ROWS, 3 * ROWS, 4 * ROWS]
    for _, row in notes.rows:
        assert all(np.isfinite(value) for value in row.values())
        assert all(key.startswith("learner/") or key.removeprefix("train/") in TRAINING_METRICS for key in row)
        assert row["train/reward_attained"] == 0.5
        assert {"learner/approx_kl", "learner/entropy_loss", "train/agent_steps_per_s", "train/wall_s"} <= row.keys()
    rates = [row["learner/learning_rate"] for _, row in notes.rows]
    assert np.diff(rates) == pytest.approx([-0.003 / 4] * 3), "linear, to 0"


@both_kinds
def test_a_learner_that_diverges_says_so(tmp_path: Path, name: str) -> None:
    with pytest.raises(LearningError, match=r"lower agents\.learning_rate"):
        train(tmp_path, name, FakeBatch(NETWORKS, PROVIDERS, broken_at=ROLLOUT + 2), steps=20 * ROWS)
