"""A network per provider: learning, export, and playing together."""

import numpy as np
import pytest
import torch
from fake_batch import FakeBatch
from learners import ROWS, Notes, same, train, weights

from live_bridge.scheduler.policy_runner import load_policy
from wwwserve.agents.policies.inference import PartlyFixedPolicy
from wwwserve.agents.policies.policy import Lineup, LoadedPolicy, load, mix_policies
from wwwserve.agents.policies.registry import PolicyError, policy_files, policy_of_provider
from wwwserve.agents.training import run as program
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.observation import OBSERVATION_SIZE


class OwnTargets(FakeBatch):
    """Rewards each provider for a level that its observation does not show."""

    levels = (1, 3)

    @property
    def target(self):
        return np.broadcast_to(self.levels, self.rewards.shape)

    def _observe(self):
        super()._observe()
        self.observations[..., 0] = 0


@pytest.mark.parametrize("name", ["ppo", "maskable_ppo"])
@pytest.mark.long
def test_providers_learn_different_actions_for_the_same_observation(tmp_path, name):
    batch = OwnTargets()
    trained = train(tmp_path, name, batch, independent=True, steps=10 * ROWS, gamma=0.0, learning_rate=0.03)
    actions = [policy.predict(batch.observations[0, 0], deterministic=True)[0].tolist() for policy in trained.policy]
    assert actions == [[1, 1, 1], [3, 3, 3]]


def test_one_providers_rewards_do_not_change_anothers_weights(tmp_path):
    changed = OwnTargets()
    changed.levels = (1, 2)
    first, second = (train(tmp_path, "ppo", batch, independent=True, whiten=True).policy for batch in (OwnTargets(), changed))
    assert [torch.equal(a.action_net.weight, b.action_net.weight) for a, b in zip(first, second, strict=True)] == [True, False]


def test_a_providers_mean_reward_leaves_out_its_absent_steps(tmp_path):
    notes = Notes()
    train(tmp_path, "ppo", FakeBatch(absent=np.eye(4, 2, dtype=bool), windfall=-100.0), notes, independent=True, steps=ROWS)
    assert 0.0 < notes.rows[0][1]["provider_1/reward_mean"] < 1.0


def test_resume_restores_every_provider_even_one_that_was_absent(tmp_path):
    batch = FakeBatch(absent=np.tile([False, True], (4, 1)))
    trained = train(tmp_path, "ppo", batch, independent=True)
    resumed = train(tmp_path, "ppo", batch, independent=True, seed=9, resumed=read_checkpoint(tmp_path))
    assert same(weights(trained), weights(resumed))


@pytest.mark.parametrize("setting", ["agents=recurrent_ppo", "agents.peer_weight=0.5", "mixture=[waves]", "quote_search.share=1"])
@pytest.mark.long
def test_settings_that_need_a_shared_policy_are_refused(setting):
    with pytest.raises(ConfigError, match="independent"):
        configure(program.RunConfig, [setting, "agents.independent=true"])


def test_members_keep_their_seats_in_every_network_and_beside_other_policies():
    lineup = LoadedPolicy("two", "policy", "market", Lineup("two", [load("constant:1-1-1"), load("constant:2-2-2")]))
    other = load("constant:4-4-4")
    seen = np.ones((6, OBSERVATION_SIZE), np.float32), np.ones((6, MASK_SIZE), np.int8)
    assert mix_policies(lineup, {0: other}, 3).policy.act(*seen)[:, 0].tolist() == [4, 2, 1] * 2
    assert mix_policies(other, {1: lineup}, 3).policy.act(*seen)[:, 0].tolist() == [4, 2, 4] * 2


@pytest.mark.e2e
@pytest.mark.usefixtures("without_figures")
def test_a_run_exports_each_provider_and_keeps_the_policy_that_it_replaces(tmp_path):
    former = tmp_path / "out/pair/policy.onnx"
    former.parent.mkdir(parents=True)
    former.write_text("former")
    market = ["env=buyers", "market=fine-prices", "env.providers.0.count=2", "eval_seeds=2", "curve_seeds=1", "tracking=none"]
    learner = ["agents.independent=true", "agents.networks=2", "agents.steps=64", "name=pair", f"output={tmp_path / 'out'}"]
    folder = program.train(configure(program.RunConfig, market + learner), tmp_path / "run").policy
    assert len(policy_files(folder)) == 5
    assert [file.read_text() for file in tmp_path.glob("run/replaced/*/pair/policy.onnx")] == ["former"]
    digests = [member.policy.card["policy_sha256"] for member in load(folder).policy.members]
    assert len(set(digests)) == 2
    assert [load(policy_of_provider(str(folder), node)).policy.card["policy_sha256"] for node in range(4)] == digests * 2
    assert [type(member.policy) for member in load(f"{folder}:x-x-4").policy.members] == [PartlyFixedPolicy] * 2
    with pytest.raises(PolicyError, match="a node runs one"):
        load_policy(str(folder), 20.0, 0)
