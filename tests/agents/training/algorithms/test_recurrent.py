"""A recurrent policy keeps its memory through export, pickling, other decision intervals, and a node's event log."""

import json
import pickle
import sys
import time
from pathlib import Path
from urllib.request import urlopen

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from learners import NETWORKS, PROVIDERS, Notes, train
from sb3_contrib.common.recurrent.policies import RecurrentActorCriticPolicy

from live_bridge import cli
from live_bridge.scheduler import replay
from live_bridge.scheduler.policy_runner import ask, load_policy, player_of
from tests.serve import serve
from wwwserve import ConfigError, export, load
from wwwserve.agents.export.export import Origin
from wwwserve.agents.git_info import Source
from wwwserve.envs.spaces import Levels, observation_box
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE

SEEN = np.random.default_rng(0).random((6, 3, OBSERVATION_SIZE), np.float32)
MASK = np.ones((3, MASK_SIZE), np.int8)
ORIGIN = Origin({"agents": {"decision_interval_s": 20}}, {}, Source(None, dirty=False), 0, 0.0, None, "", {})


@pytest.fixture(scope="module")
def network() -> RecurrentActorCriticPolicy:
    torch.manual_seed(0)
    return RecurrentActorCriticPolicy(
        observation_box(), Levels(), lambda _: 0, lstm_hidden_size=8, n_lstm_layers=2, ortho_init=False
    )


@pytest.fixture(scope="module")
def folder(network: RecurrentActorCriticPolicy, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return export(network, tmp_path_factory.mktemp("recurrent") / "lstm", ORIGIN)


@torch.no_grad()
@pytest.mark.long
def test_the_export_follows_sb3_at_the_pace_of_its_training(network: RecurrentActorCriticPolicy, folder: Path) -> None:
    policy = load(folder).policy
    for interval_s in (20, 5):
        policy.reset(interval_s)
        states = (torch.zeros(2, 3, 8),) * 2
        for seen in SEEN:
            expected, states = network.get_distribution(torch.from_numpy(seen), states, torch.zeros(3))
            chances = torch.from_numpy(policy.logits(seen)).reshape(3, 3, 5).softmax(-1)
            torch.testing.assert_close(chances, torch.stack([head.probs for head in expected.distribution], 1))
            for _ in range(20 // interval_s):
                policy.act(seen, MASK)
    with pytest.raises(ConfigError, match="call reset"):
        policy.act(SEEN[0, :1], MASK[:1])


@pytest.mark.parametrize("name", ["{}", "ppo_wwwserve", "ppo_wwwserve:x-x-4"])
@pytest.mark.long
def test_a_policy_continues_from_a_pickle_and_from_the_header_of_an_event_log(folder: Path, name: str) -> None:
    policy, replayed = (load(name.format(folder)).policy for _ in range(2))
    policy.act(SEEN[0], MASK)
    [replayed.state] = replay.load(json.loads(json.dumps(replay.dump([policy.state]))), ())
    copies = policy, replayed, pickle.loads(pickle.dumps(policy))
    assert len({(one.logits(SEEN[1]).tobytes(), one.act(SEEN[1], MASK).tobytes()) for one in copies}) == 1


def test_minibatches_reproduce_the_rollout_across_the_ends_of_episodes(tmp_path: Path) -> None:
    notes = Notes()
    train(tmp_path, "recurrent_ppo", FakeBatch(NETWORKS, PROVIDERS, horizon=7), notes, learning_rate=1e-9, clip=1e-5, whiten=True)
    assert {row["learner/clip_fraction"] for _, row in notes.rows} == {0.0}


@pytest.mark.long
def test_what_cannot_keep_a_memory_refuses_it(folder: Path, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="is recurrent"):
        train(tmp_path, "ppo", warm_start=str(folder))
    with pytest.raises(ConfigError, match="memory_size"):
        export(torch.nn.GRUCell(OBSERVATION_SIZE, MASK_SIZE), tmp_path / "gru", ORIGIN)


def test_a_node_keeps_the_memory_when_it_gains_an_engine(folder: Path) -> None:
    growing, steady = load_policy(str(folder), 20.0, 0), load_policy(str(folder), 20.0, 0)
    for seen, engines in zip(SEEN, (1, 1, 2, 2, 3, 3), strict=True):
        for policy, rows in ((growing, engines), (steady, 1)):
            assert not ask(player_of(policy, (seen[:rows], MASK[:rows])), seen[:rows], MASK[:rows]).failure
    np.testing.assert_allclose(growing.policy.memory.rows[:1], steady.policy.memory.rows, atol=1e-5)


@pytest.mark.e2e
def test_a_node_serves_it_and_its_log_replays(folder: Path, tmp_path: Path) -> None:
    with serve(
        sys.executable, "-m", "live_bridge", "serve", "--engine=fake", f"--data-dir={tmp_path}", f"--policy={folder}"
    ) as url:
        while not (status := json.load(urlopen(f"{url}/status")))["actions"]:
            time.sleep(0.05)
    assert "paper" not in status["actions"]
    assert cli.main(["replay", str(tmp_path / "event_log.jsonl"), f"--policy={folder}"]) == 0
