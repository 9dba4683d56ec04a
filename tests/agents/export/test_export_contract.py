"""Whatever trains also exports, and the exported policy acts as the model did. What cannot be exported is refused first."""

import random
from unittest.mock import Mock

import numpy as np
import own_networks
import pytest
import torch
from sb3_contrib import MaskablePPO, RecurrentPPO
from stable_baselines3 import PPO
from torch import nn

from wwwserve import MarketVecEnv, PolicyError, RunConfig, configure, export, load_trained
from wwwserve.agents.training.algorithms.learners import learner_of
from wwwserve.agents.training.reporting.tracking import NoTracker

SMALL = "env=tiny tracking=none agents.networks=2 agents.rollout=4 agents.steps=48 agents.minibatch=12 agents.hidden=[16]"
ALGORITHMS = {"ppo": PPO, "maskable_ppo": MaskablePPO, "recurrent_ppo": RecurrentPPO}
CHOICES = {
    "algorithm": [*ALGORITHMS, "mappo", *(f"own {name}" for name in ALGORITHMS)],  # own: SB3 alone, without train.py
    "layers": [None, *own_networks.LAYERS],
    "activation": ["tanh", "relu", "gelu"],
    "view": [None, "observation=own_networks:square_root", "observation=own_networks:shares", "entries=[markup,peers_markup]"],
    "interval_s": [1, 5, 20],
    "heads": [None, ["price"], ["commit", "price"]],
    "price_levels": [None, [1, 2, 3], [0.5, 1, 1.5, 2, 3, 4, 8]],
}


def train(settings, folder, tracker=None):
    run = configure(RunConfig, [*SMALL.split(), *settings])
    return learner_of(run.agents)(run.training_batch(0, 1), run.agents, tracker or NoTracker(), seed=0, folder=folder).policy


def train_and_export(folder, algorithm, layers, activation, view, interval_s, heads, price_levels):
    """Return the trained policy, its environment, and the export."""
    name = algorithm.removeprefix("own ")
    market = [f"agents={name}", f"agents.decision_interval_s={interval_s}"]
    market += [f"market.price_levels={price_levels}"] if price_levels else []
    batch = configure(RunConfig, [*SMALL.split(), *market]).training_batch(1, 1)
    if name != algorithm:
        env = MarketVecEnv(batch, heads=heads, entries=["markup", "peers_markup"] if view else None)
        kind = getattr(own_networks, f"{name}_{layers}", own_networks.BASES[name])
        model = ALGORITHMS[name](kind, env, n_steps=4, batch_size=24, n_epochs=1, seed=0, policy_kwargs={"net_arch": [16]})
        return model.learn(48).policy, env, export(model, folder / "own")
    own = [f"agents.activation={activation}", f"agents.heads={heads or 'null'}", *([f"agents.{view}"] if view else [])]
    if layers and name != "mappo":
        own.append(f"agents.policy_class=own_networks:{name}_{layers}")
    policy = train([*market, *own], folder)
    stated = {"decision_interval_s": interval_s, "price_levels": price_levels} if name == "mappo" else {}
    return policy, MarketVecEnv(batch), export(policy, folder / "ours", check_environment=False, **stated)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 50))])
def test_model_and_export_choose_the_same_levels_over_an_episode(seed, tmp_path):
    draw = random.Random(seed)
    drawn = {key: draw.choice(values) for key, values in CHOICES.items()}
    print(drawn)
    model, env, folder = train_and_export(tmp_path, **drawn)
    exported = load_trained(folder, sample_seed=None)
    exported.adapt(env.batch.terms)  # refuses other price levels
    exported.policy.reset(drawn["interval_s"])
    selection = getattr(env.action_space, "selection", None)
    seen, state = env.reset(), None
    for _ in range(env.batch.steps_per_episode):
        if drawn["algorithm"] == "mappo":
            heads = model(torch.from_numpy(seen)).split(env.action_space.nvec.tolist(), dim=1)
            levels = np.stack([head.argmax(dim=1) for head in heads], axis=1)
        else:
            levels, state = model.predict(seen, state, deterministic=True)
        masks = np.ones_like(np.concatenate(env.batch.masks))
        chosen = exported.policy.act(np.concatenate(env.batch.observations), masks)
        assert (chosen[:, selection.head_indices if selection else slice(None)] == levels.reshape(len(seen), -1)).all()
        seen = env.step(levels)[0]


@pytest.mark.parametrize("algorithm", ["ppo", pytest.param("mappo", marks=pytest.mark.long)])
def test_a_view_that_cannot_be_exported_is_refused_before_the_first_step(algorithm, tmp_path):
    tracker = Mock(id=None)
    with pytest.raises(PolicyError, match="agents.observation: the network cannot be translated to ONNX"):
        train([f"agents={algorithm}", "agents.observation=own_networks:branching"], tmp_path, tracker)
    tracker.log.assert_not_called()


class Module(nn.Module):
    def __init__(self, function):
        super().__init__()
        self.function, self.gru, self.last = function, nn.GRUCell(20, 20), None

    def forward(self, observation):
        return self.function(self, observation[:, :20])


def remember(module, entries):
    module.last = entries if module.last is None or len(module.last) != len(entries) else module.last + entries
    return module.last


@pytest.mark.parametrize(
    ("function", "cause"),
    [
        (lambda _, entries: entries.log(), "must be finite on observations from the simulator"),
        (lambda _, entries: entries + torch.rand_like(entries), "the same observation must give the same logits"),
        (remember, "needs the attribute memory_size"),
        (lambda _, entries: entries - entries.mean(dim=0), "must not depend on the other rows"),
    ],
)
def test_a_module_that_would_act_differently_on_a_node_is_refused_with_the_cause(function, cause, tmp_path):
    with pytest.raises(PolicyError, match=cause):
        export(Module(function), tmp_path / "mine")


@pytest.mark.long
def test_a_module_without_state_exports_whatever_its_layers_and_entries(tmp_path):
    assert load_trained(export(Module(lambda module, entries: module.gru(entries)), tmp_path / "mine")).observation_version == 5


@pytest.mark.long
def test_a_saved_model_keeps_its_terms_and_an_argument_wins(tmp_path):
    run = configure(RunConfig, [*SMALL.split(), "agents.decision_interval_s=5", "market.price_levels=[1,2,3,4,5]"])
    PPO("MlpPolicy", MarketVecEnv(run.training_batch(0, 1))).save(tmp_path / "model")
    action = load_trained(export(PPO.load(tmp_path / "model"), tmp_path / "mine", decision_interval_s=7)).policy.card["action"]
    assert (action["interval_s"], action["levels"]["price"]) == (7, [1, 2, 3, 4, 5])


@pytest.mark.parametrize("setting", ["agents=ppo", "agents.independent=true", "agents=mappo"])
def test_the_last_rollout_is_learned_from(setting, tmp_path):
    tracker = Mock(id=None)
    train([setting, "agents.learning_rate=0.004", "agents.target_kl=1"], tmp_path, tracker)
    assert [call.args[0]["learner/learning_rate"] for call in tracker.log.call_args_list] == pytest.approx([0.004, 0.002])


@pytest.mark.parametrize("algorithm", ["ppo", "mappo"])
@pytest.mark.long
def test_target_kl_ends_an_update_early(algorithm, tmp_path):
    settings = [f"agents={algorithm}", "agents.epochs=20", "agents.steps=24"]
    trackers = {limit: Mock(id=None) for limit in ("null", "0.001")}
    for limit, tracker in trackers.items():
        train([*settings, f"agents.target_kl={limit}"], tmp_path, tracker)
    free, limited = (abs(tracker.log.call_args.args[0]["learner/policy_gradient_loss"]) for tracker in trackers.values())
    assert limited < free / 2


def test_a_name_of_stable_baselines_gets_ours():
    with pytest.raises(ValueError, match="agents.n_steps is Stable-Baselines3's name; set agents.rollout"):
        configure(RunConfig, ["agents.n_steps=8"])


@pytest.mark.long
def test_a_model_on_a_gpu_is_compared_on_the_cpu_and_moved_back(tmp_path):
    class OnGpu(PPO.policy_aliases["MlpPolicy"]):
        device = "cpu"

        def to(self, device):
            self.device = str(device)
            return self

        def forward(self, observations):
            actions, values, log_probs = super().forward(observations)
            return actions, values, log_probs if self.device == "cpu" else log_probs + 1e-3

    model = PPO(OnGpu, MarketVecEnv(configure(RunConfig, SMALL.split()).training_batch(1, 1)), device="cpu")
    model.policy.to("cuda")
    export(model, tmp_path / "mine")
    assert model.policy.device == "cuda"
