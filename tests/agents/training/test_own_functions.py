"""Rewards and views of a user's own: functions that the settings name."""

from pathlib import Path

import numpy as np
import pytest
import torch
import yaml
from stable_baselines3.common.policies import ActorCriticPolicy
from stable_baselines3.common.torch_layers import MlpExtractor

from wwwserve.agents.evaluation.results import ResultsTable, show
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.policies.policy import load
from wwwserve.agents.training.algorithms.loop import read_checkpoint
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.envs.env import parallel_env
from wwwserve.envs.scenario import Scenario
from wwwserve.market.observation import SIZE_BY_VERSION

QUICK = ["env=tiny", "agents.steps=400", "agents.networks=2", "agents.minibatch=64", "eval_seeds=2", "tracking=none"]


def attained(parts: dict[str, np.ndarray]) -> np.ndarray:
    return 2.0 * parts["attained"]


def too_few(parts: dict[str, np.ndarray]) -> float:
    return 1.0


def first_two(observation: torch.Tensor) -> torch.Tensor:
    return observation[:, :2].square()


def flat(observation: torch.Tensor) -> torch.Tensor:
    return observation.sum()


def of_95_entries(observation: torch.Tensor) -> torch.Tensor:
    return observation * torch.ones(95)


class SkipLayers(MlpExtractor):
    def forward_actor(self, features: torch.Tensor) -> torch.Tensor:
        return features + self.policy_net(features)


class SkipPolicy(ActorCriticPolicy):
    def _build_mlp_extractor(self) -> None:
        self.mlp_extractor = SkipLayers(self.features_dim, [self.features_dim], self.activation_fn, "cpu")
        self.unused = torch.nn.Linear(1, 1)


def tiny(function: str) -> Scenario:
    return configure(RunConfig, ["env=tiny", f"env.reward.function={__name__}:{function}"]).env


def test_a_reward_of_ones_own_is_what_agents_get() -> None:
    env, total = parallel_env(tiny("attained"), market="wwwserve"), 0.0
    env.reset(seed=1)
    while env.agents:
        _, rewards, _, _, infos = env.step({agent: np.array([2, 2, 2]) for agent in env.agents})
        assert rewards == {agent: 2.0 * info["attained"] for agent, info in infos.items()}
        total += sum(rewards.values())
    assert total > 0.0


@pytest.mark.parametrize("market", ["elastic", "quotes"])
@pytest.mark.long
def test_the_unshaped_welfare_is_reported_beside_that_of_a_reward_function(market: str, capsys: pytest.CaptureFixture[str]) -> None:
    metrics = []
    for function in ("null", f"{__name__}:attained"):
        run = configure(RunConfig, ["env=tiny", f"market={market}", f"env.reward.function={function}"])
        evaluation = score(run, load("specialist"), 2, 0, record=True).evaluation
        show(ResultsTable(evaluation))
        assert ("unshaped" in capsys.readouterr().out) == (function != "null")
        metrics.append(evaluation.played["specialist"].metrics)
    plain, shaped = metrics
    assert shaped["unshaped_welfare"].tolist() == plain["welfare"].tolist() != shaped["welfare"].tolist()


def test_a_reward_of_another_shape_is_refused() -> None:
    env = parallel_env(tiny("too_few"), market="wwwserve")
    env.reset(seed=1)
    with pytest.raises(ConfigError, match=r"env.reward.function: .*:too_few must return a finite reward for each of"):
        env.step({agent: np.array([0, 0, 0]) for agent in env.agents})


@pytest.mark.parametrize("learner", ["ppo", "mappo"])
@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_a_policy_carries_its_view_with_it(learner: str, tmp_path: Path) -> None:
    words = [*QUICK, "curve_seeds=0", f"agents={learner}", f"agents.observation={__name__}:first_two"]
    policy = train(configure(RunConfig, words), tmp_path).policy
    assert policy is not None
    card = yaml.safe_load((policy / "card.yaml").read_text())
    assert card["config"]["agents"]["observation"] == f"{__name__}:first_two"
    rows = np.random.default_rng(0).random((2, SIZE_BY_VERSION[5]), np.float32)
    rows[1, :2] = rows[0, :2]
    one, other = load(policy).policy.logits(rows)  # type: ignore[attr-defined]
    np.testing.assert_allclose(one, other, atol=1e-6)


@pytest.mark.parametrize(
    ("view", "said"),
    [
        ("flat", r"got \(\) for n = 3"),
        ("attained", "got IndexError"),
        ("of_95_entries", "add market=elastic"),
        ("nothing", "name package.module:name"),
    ],
)
@pytest.mark.long
def test_a_view_that_cannot_be_used_is_refused(view: str, said: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=rf"agents.observation: .*{said}"):
        train(configure(RunConfig, [*QUICK, f"agents.observation={__name__}:{view}"]), tmp_path)


@pytest.mark.e2e
@pytest.mark.usefixtures("quick_training")
def test_a_policy_class_is_trained_and_exported_with_its_skip_connection(tmp_path: Path) -> None:
    settings = [*QUICK, "curve_seeds=0", f"agents.policy_class={__name__}:SkipPolicy"]
    exported = load(train(configure(RunConfig, settings), tmp_path).policy).policy
    weights, rows = read_checkpoint(tmp_path).states["policy"], torch.rand(4, SIZE_BY_VERSION[5])

    def layer(name: str, inputs: torch.Tensor) -> torch.Tensor:
        return inputs @ weights[f"{name}.weight"].T + weights[f"{name}.bias"]

    expected = layer("action_net", rows + layer("mlp_extractor.policy_net.0", rows).tanh())
    np.testing.assert_allclose(exported.logits(rows.numpy()), expected, atol=1e-5)
    with pytest.raises(ConfigError, match="agents.policy_class: must be a subclass of .*MaskableActorCriticPolicy"):
        train(configure(RunConfig, [*settings, "agents=maskable_ppo"]), tmp_path / "masked")
