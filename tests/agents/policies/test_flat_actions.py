"""Networks over flat actions, with logits or Q-values: their export, and how the export chooses."""

import json
import pickle
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import numpy as np
import pytest
import torch
import yaml
from gymnasium.spaces import Box, Discrete
from sb3_contrib import QRDQN, MaskablePPO
from stable_baselines3 import A2C, DQN, PPO
from stable_baselines3.common.torch_layers import FlattenExtractor
from stable_baselines3.common.vec_env import VecEnvWrapper, VecNormalize
from stable_baselines3.dqn.policies import DQNPolicy, QNetwork

import wwwserve
from tests.serve import serve
from wwwserve import market_v4
from wwwserve.agents.evaluation import evaluate
from wwwserve.agents.export.check import real_observations
from wwwserve.agents.export.export import export
from wwwserve.agents.export.layers import linear_layers
from wwwserve.agents.policies.policy import OnnxPolicy, PolicyError, load
from wwwserve.envs.spaces import flat_masks
from wwwserve.market.observation import AT, FLEET_VERSION, SIZE_BY_VERSION

ROWS = 3000
SEEN, FREE = np.full((ROWS, 106), 0.5, np.float32), np.ones((ROWS, 20), np.int8)
CHANCES = {(4, 1, 4, 3): 0.4, (0, 4, 0, 1): 0.35, (0, 0, 0, 1): 0.15, (2, 0, 4, 4): 0.1}


def constant(inputs: int, sizes: tuple[int, ...], scores: dict[Any, float]) -> torch.nn.Linear:
    layer = torch.nn.Linear(inputs, int(np.prod(sizes))).requires_grad_(False)
    layer.weight.zero_()
    layer.bias.fill_(-30.0)
    for levels, score in scores.items():
        layer.bias[np.ravel_multi_index(levels, sizes)] = score
    return layer


def without(*entries: int) -> np.ndarray:
    mask = FREE.copy()
    mask[:, entries] = 0
    return mask


def shares(levels: np.ndarray) -> dict[tuple[int, ...], float]:
    actions, counts = np.unique(levels, axis=0, return_counts=True)
    return dict(zip(map(tuple, actions.tolist()), counts / len(levels), strict=True))


@pytest.fixture(scope="module")
def joint(tmp_path_factory: pytest.TempPathFactory) -> Path:
    logits = {levels: np.log(chance) for levels, chance in CHANCES.items()}
    return export(constant(106, (5, 5, 5, 5), logits), tmp_path_factory.mktemp("flat") / "joint")


@pytest.fixture(scope="module")
def greedy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    network = constant(106, (5, 3), {(0, 2): 1.0, (4, 0): 0.99, (3, 1): 0.98})
    terms: dict[str, Any] = {"heads": ["commit", "price"], "fixed_levels": {"forward": 3}, "price_levels": [1.0, 1.5, 2.0]}
    return export(network, tmp_path_factory.mktemp("flat") / "greedy", q_values=True, **terms)


def test_a_joint_distribution_stays_joint_also_under_a_mask(joint: Path) -> None:
    policy = OnnxPolicy(joint)
    assert shares(policy.act(SEEN, FREE)) == pytest.approx(CHANCES, abs=0.03)
    assert shares(policy.act(SEEN, without(6, 7, 8, 9))) == pytest.approx({(0, 0, 0, 1): 0.6, (2, 0, 4, 4): 0.4}, abs=0.03)


def test_the_most_probable_action_is_not_that_of_each_head(joint: Path) -> None:
    loaded = load(str(joint))
    loaded.take_most_probable()
    assert shares(loaded.policy.act(SEEN, FREE)) == {(4, 1, 4, 3): 1}


def test_q_values_give_the_best_allowed_action_and_a_masked_fixed_level_becomes_the_lowest(greedy: Path) -> None:
    policy = OnnxPolicy(greedy)
    assert shares(policy.act(SEEN, FREE[:, :18])) == {(4, 3, 0, 2): 1}
    assert shares(policy.act(SEEN, without(8, 10)[:, :18])) == {(4, 0, 4, 0): 1}


def test_held_levels_narrow_the_choice_unless_they_are_masked(joint: Path, greedy: Path) -> None:
    assert shares(load(f"{joint}:x-x-x-4").policy.act(SEEN, FREE)) == {(2, 0, 4, 4): 1}
    held = load(f"{greedy}:1-x-3").policy
    assert shares(held.act(SEEN, FREE[:, :18])) == {(1, 3, 3, 1): 1}
    assert shares(held.act(SEEN, without(1, 13)[:, :18])) == {(4, 3, 0, 2): 1}


def test_unmasked_levels_differ_only_where_the_mask_forbids_them(joint: Path) -> None:
    policy = OnnxPolicy(joint)
    levels = policy.act(SEEN, without(9))
    unmasked = policy.unmasked_levels()
    assert unmasked is not None and np.array_equal(unmasked, OnnxPolicy(joint).act(SEEN, FREE))
    assert np.array_equal((levels != unmasked).any(axis=1), unmasked[:, 1] == 4)


def test_a_pickle_that_seeks_draws_as_the_whole_batch_does(joint: Path) -> None:
    whole = OnnxPolicy(joint)
    part = pickle.loads(pickle.dumps(whole))
    second = [whole.act(SEEN[:36], FREE[:36]) for _ in range(2)][1]
    part.seek(networks=2, decisions=1)
    assert np.array_equal(part.act(SEEN[:12], FREE[:12]), second[24:])


@pytest.mark.parametrize("market", ["open", "elastic", "wwwserve"])
def test_it_plays_in_every_market_and_in_a_mix(joint: Path, market: str) -> None:
    mixed = wwwserve.mix_policies(str(joint), {0: f"{joint}:x-x-4"}, providers=12)
    env = market_v4.parallel_env("waves", market=market, invalid_action="raise", max_cycles=5)
    wwwserve.play(mixed, env)


@pytest.mark.parametrize(("q_values", "commit"), [(False, 4), (True, 0)])
def test_an_engine_of_a_fleet_runs_if_that_is_more_probable_or_valuable(tmp_path: Path, *, q_values: bool, commit: int) -> None:
    scores = {(4, 1, 0): 0.1, (4, 1, 4): 0.0, (4, 0, 4): 0.0}
    policy = OnnxPolicy(export(constant(SIZE_BY_VERSION[FLEET_VERSION], (5, 5, 5), scores), tmp_path / "fleet", q_values=q_values))
    rule = OnnxPolicy(export(constant(SIZE_BY_VERSION[FLEET_VERSION], (15,), {(10 + commit,): 0.0}), tmp_path / "heads"))
    seen = np.concatenate(real_observations(FLEET_VERSION))
    assert seen[:, AT.fleet_ahead].any()
    assert np.array_equal(policy.act(seen, FREE[: len(seen), :15]), rule.act(seen, FREE[: len(seen), :15]))


class Flat(VecEnvWrapper):
    """Takes one number for all heads, and does not pass on what the market's action space carries."""

    def __init__(self, env: Any) -> None:
        self.sizes = env.action_space.nvec.tolist()
        super().__init__(env, action_space=Discrete(int(np.prod(self.sizes))))

    def reset(self) -> Any:
        return self.venv.reset()

    def step_async(self, actions: np.ndarray) -> None:
        self.venv.step_async(np.stack(np.unravel_index(actions, self.sizes), axis=1))

    def step_wait(self) -> Any:
        return self.venv.step_wait()

    def env_method(self, method_name: str, *args: Any, **kwargs: Any) -> Any:
        return flat_masks(np.array(self.venv.env_method(method_name)), self.sizes)


def markets(**selection: Any) -> Any:
    batch = wwwserve.BatchedMarket(wwwserve.scenario("waves"), wwwserve.terms("open"), wwwserve.profiles(), networks=1)
    return wwwserve.MarketVecEnv(batch, **selection)


@pytest.mark.parametrize(
    ("algorithm", "heads"),
    [(PPO, None), (A2C, ["forward", "commit"]), (MaskablePPO, None), (DQN, None), (QRDQN, ["commit", "price"])],
)
def test_a_model_of_sb3_and_its_export_choose_alike(tmp_path: Path, algorithm: Any, heads: list[str] | None) -> None:
    env = VecNormalize(Flat(markets(heads=heads)))
    settings = {"buffer_size": 200} if algorithm in (DQN, QRDQN) else {"n_steps": 16}
    model = algorithm("MlpPolicy", env, seed=0, **settings).learn(180)
    policy = OnnxPolicy(export(model, tmp_path / "mine", heads=heads), sample_seed=0 if "buffer_size" in settings else None)
    seen = np.concatenate(real_observations(5))
    levels = policy.act(seen, FREE[: len(seen)])[
        :, [list(policy.card["action"]["levels"]).index(h) for h in heads or ()] or slice(4)
    ]
    expected = model.predict(env.normalize_obs(seen), deterministic=True)[0]
    assert (np.ravel_multi_index(tuple(levels.T), env.sizes) == expected).mean() > 0.99


def test_a_model_brings_along_the_heads_and_entries_of_flat_actions(tmp_path: Path) -> None:
    env = market_v4.parallel_env(actions="flat", mask="info", heads=["commit", "price"], entries=["markup", "online"])
    policy = DQNPolicy(env.observation_space("provider_0"), env.action_space("provider_0"), lambda _: 0.0)
    card = OnnxPolicy(export(policy, tmp_path / "mine", check_environment=False)).card
    assert (card["format"], card["observation"]["entries"]) == (2, ["markup", "online"])
    assert [card["action"][key] for key in ("flat", "heads", "fixed_levels")] == [
        "q_values",
        ["commit", "price"],
        {"accept": 4, "forward": 1},
    ]


def test_logits_of_one_head_keep_the_format_that_every_node_reads(tmp_path: Path) -> None:
    policy = OnnxPolicy(export(constant(106, (5,), {(3,): 0.0}), tmp_path / "mine", heads=["commit"]))
    assert policy.card["format"] == 1 and shares(policy.act(SEEN, FREE)) == {(4, 1, 3, 2): 1}


def test_a_recurrent_actor_of_flat_actions_keeps_its_memory(tmp_path: Path) -> None:
    class Counter(torch.nn.Module):
        memory_size, observation_size = 1, 106

        def forward(self, observation: torch.Tensor, memory: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
            return 0 * observation[:, :1] - (torch.arange(25) - memory).abs(), memory + 1

    policy = OnnxPolicy(export(Counter(), tmp_path / "mine", heads=["commit", "price"], q_values=True))
    assert [policy.act(SEEN[:1], FREE[:1])[0, 3] for _ in range(3)] == [0, 1, 2]


class Pessimist(DQNPolicy):
    def _predict(self, obs: Any, deterministic: bool = True) -> Any:
        return self.q_net(obs).argmin(dim=1)


def test_what_would_act_otherwise_is_refused(tmp_path: Path) -> None:
    cases: list[tuple[Any, dict[str, Any], str]] = [
        (DQN(Pessimist, markets(heads=["commit"]), buffer_size=1), {}, "must act as the trained policy does"),
        (PPO("MlpPolicy", Flat(markets(heads=["commit", "price"]))), {}, r"Discrete\(625\), got Discrete\(25\); pass the heads"),
        (PPO("MlpPolicy", markets()), {"q_values": True}, "this policy has logits"),
        (torch.nn.Linear(106, 20), {"q_values": True}, "Q-value for each flat action, got"),
        (torch.nn.Linear(106, 5), {"heads": ["comit"]}, "did you mean commit"),
    ]
    for model, arguments, message in cases:
        with pytest.raises(PolicyError, match=message):
            export(model, tmp_path / "mine", **arguments)


def test_a_warm_start_is_refused(joint: Path) -> None:
    with pytest.raises(PolicyError, match="warm_start: joint has a network over flat actions"):
        linear_layers(joint)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"flat": "values"}, "action.flat must be logits or q_values"),
        ({"heads": ["price", "commit"]}, "action.heads must list"),
        ({"fixed_levels": {"accept": 5, "forward": 1}}, "action.fixed_levels must map"),
        ({"heads": ["price"], "fixed_levels": {"accept": 4, "forward": 1, "commit": 4}}, r"output must be logits.*\(n, 3\)"),
    ],
)
def test_a_damaged_card_is_refused(greedy: Path, tmp_path: Path, changes: dict[str, Any], message: str) -> None:
    folder = export(str(greedy), tmp_path / "copy")
    card = yaml.safe_load((folder / "card.yaml").read_text())
    card["action"] |= changes
    (folder / "card.yaml").write_text(yaml.safe_dump(card))
    with pytest.raises(PolicyError, match=message):
        OnnxPolicy(folder)


@pytest.mark.e2e
def test_it_hands_over_when_evaluated_as_trained(joint: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    folder = export(str(joint), tmp_path / "narrow")
    card = yaml.safe_load((folder / "card.yaml").read_text())
    card["observation"]["ranges"] = {name: [0.999, 1.0] for name in card["observation"]["names"]}
    (folder / "card.yaml").write_text(yaml.safe_dump(card))
    assert evaluate.main([f"policies=[{folder}]", "seeds=2", "env.limits.as_trained=true", f"output={tmp_path / 'scores'}"]) == 0
    assert re.search(r"narrow handed over [1-9]", capsys.readouterr().out)


@pytest.mark.e2e
def test_a_node_serves_it_without_torch_and_its_log_replays(joint: Path, tmp_path: Path) -> None:
    node = (
        sys.executable,
        "-c",
        "import runpy, sys; sys.modules['torch'] = None; runpy.run_module('live_bridge', run_name='__main__')",
    )
    words = "--engine=fake", f"--policy={joint}", f"--data-dir={tmp_path}", "market=open", "decision_interval_s=0.2"
    with serve(*node, "serve", *words) as url:
        while not json.load(urlopen(f"{url}/status"))["actions"]:
            time.sleep(0.05)
    assert '["PolicyQueried",' in (tmp_path / "event_log.jsonl").read_text()
    subprocess.run([*node, "replay", tmp_path / "event_log.jsonl", f"--policy={joint}"], check=True)


def test_any_policy_class_of_sb3_that_gives_the_logits_of_each_head_is_an_actor(tmp_path: Path) -> None:
    seen = Box(0, 1, (106,))
    network = QNetwork(seen, Discrete(20), FlattenExtractor(seen), 106)
    exported = OnnxPolicy(export(network, tmp_path / "own", check_environment=False))
    assert exported.flat is None
    assert np.allclose(exported.logits(SEEN[:1]), network(torch.tensor(SEEN[:1])).detach(), atol=1e-5)
