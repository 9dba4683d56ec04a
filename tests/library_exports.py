"""Trains briefly in BenchMARL or RLlib, exports, and compares the export's actions with the library's.

test_library_exports.py runs it in each library's environment: `python -m tests.library_exports benchmarl|rllib`.
"""

import sys
from collections.abc import Callable
from typing import Any

import gymnasium
import numpy as np
import torch

import wwwserve
from wwwserve import market_v4
from wwwserve.agents.export.check import real_observations
from wwwserve.agents.policies.policy import OnnxPolicy, PolicyError
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks

SEEN = np.concatenate(real_observations(5))[:240]
MASKS = (np.random.default_rng(0).random((len(SEEN), 20)) < 0.7).astype(np.int8)
MASKS[:, ::5] = 1


def check_refusal(trained: object, words: str, trainer: object = None) -> None:
    try:
        wwwserve.export(trained, "refused", trainer=trainer)
    except PolicyError as error:
        message = str(error)
    else:
        message = "it was exported"
    assert words in message, message


def check_export(
    trained: object, name: str, flat: str | None, selection: Selection, best: Callable[..., np.ndarray], *, is_played: bool = True
) -> None:
    """`best` maps the library's observations and masks to its most probable, or most valuable, actions."""
    policy = OnnxPolicy(wwwserve.export(trained, name, check_environment=is_played), sample_seed=0 if flat == "q_values" else None)
    assert (policy.card["format"], policy.card["action"].get("flat")) == (2 if flat else 1, flat)
    allowed = MASKS[:, selection.mask_indices]
    allowed = flat_masks(allowed, selection.sizes) if flat else allowed
    with torch.no_grad():
        actions = best(torch.tensor(SEEN[:, selection.entry_indices]), torch.tensor(allowed != 0))
    actions = np.stack(np.unravel_index(actions, selection.sizes), axis=1) if flat else actions
    assert (policy.act(SEEN, MASKS) == selection.levels(actions, MASKS)).all(axis=1).mean() > 0.99
    print("exported:", name, flush=True)


def selection_in(arguments: dict[str, Any]) -> Selection:
    return Selection(106, wwwserve.terms("open").markups, *map(arguments.get, ("heads", "fixed_levels", "entries")))


def experiment_of(
    algorithm: str, arguments: dict[str, Any], model: Any = None, *, shares: bool = True, task_class: Any = None
) -> Any:
    from benchmarl import algorithms
    from benchmarl.experiment import Experiment, ExperimentConfig
    from benchmarl.models import MlpConfig

    settings, critic = ExperimentConfig.get_from_yaml(), MlpConfig([8], torch.nn.Linear, torch.nn.Tanh)
    settings.max_n_iters, settings.share_policy_params, settings.lr = 1, shares, 0.01
    settings.on_policy_collected_frames_per_batch = settings.off_policy_collected_frames_per_batch = 16
    settings.on_policy_n_envs_per_worker = settings.off_policy_n_envs_per_worker = 2
    settings.on_policy_minibatch_size = settings.off_policy_train_batch_size = 16
    settings.on_policy_n_minibatch_iters = settings.off_policy_n_optimizer_steps = 2
    settings.off_policy_memory_size, settings.evaluation_episodes = 16, 1
    settings.evaluation, settings.loggers, settings.save_folder = False, [], "."
    config = getattr(algorithms, f"{algorithm}Config").get_from_yaml()
    task = (task_class or wwwserve.MarketTask)("waves", reward_scale=0.1, decision_interval_s=30, **arguments)
    return Experiment(task, config, model or critic, 0, settings, critic_model_config=critic)


def benchmarl() -> None:
    from benchmarl.models import GruConfig, MlpConfig, SequenceModelConfig
    from tensordict import TensorDict
    from torchrl.envs.utils import ExplorationType, set_exploration_type

    two = {"heads": ["commit", "price"], "fixed_levels": {"forward": 2}}
    stacked = SequenceModelConfig([MlpConfig([8], torch.nn.Linear, torch.nn.Tanh)] * 2, [6])
    for algorithm, flat, arguments, model in (
        ("Ippo", "logits", {}, None),
        ("Mappo", None, {"heads": ["commit"]}, None),
        ("Iql", "q_values", two | {"entries": ["markup", "online", "runway"]}, stacked),
        ("Vdn", "q_values", {"heads": ["commit"]}, None),
        ("Qmix", "q_values", two, None),
    ):
        experiment = experiment_of(algorithm, arguments, model)
        experiment.run()

        def best(seen: torch.Tensor, allowed: torch.Tensor, policy: Any = experiment.policy) -> np.ndarray:
            group = TensorDict({"observation": seen, "action_mask": allowed}, [len(seen)]).reshape(-1, 12)
            with set_exploration_type(ExplorationType.DETERMINISTIC):
                return np.ravel(policy(TensorDict({"providers": group}, group.shape[:1]))["providers", "action"].numpy())

        check_export(experiment, algorithm, flat, selection_in(arguments), best)
        card = OnnxPolicy(algorithm).card
        assert (card["action"]["interval_s"], card["training"]["agent_steps"]) == (30, 16 * 12)
    check_refusal(experiment_of("Ippo", two, shares=False), "train with share_policy_params=True")
    check_refusal(experiment_of("Ippo", two, GruConfig.get_from_yaml()), "use MlpConfig")
    torchrl_refusals()


def torchrl_refusals() -> None:
    from tensordict.nn import TensorDictModule, TensorDictSequential
    from torchrl.envs import VecNorm
    from torchrl.modules import MLP, MultiAgentMLP, ProbabilisticActor, QValueActor

    from tests.transformed_tasks import Counted, HalvedInTraining, Normalised

    experiment = experiment_of("Ippo", {"heads": ["commit"]}, task_class=Normalised)
    experiment.run()
    [statistics] = (part for part in experiment.test_env.transform.modules() if isinstance(part, VecNorm))
    experiment.test_env.reset()
    before = statistics._td.clone()
    check_refusal(experiment, "transform observations")
    assert (statistics._td == before).all()
    experiment = experiment_of("Ippo", {"heads": ["commit"]}, task_class=HalvedInTraining)
    check_refusal(experiment, "cannot tell whether HalveActions")
    experiment.run()
    check_refusal(experiment, "transform actions")
    experiment = experiment_of("Iql", {"heads": ["commit", "price"]}, task_class=Counted)
    experiment.run()
    wwwserve.export(experiment, "counted")

    module = TensorDictModule(MLP(106, 20, num_cells=[8]), ["observation"], ["logits"])
    for policy in (
        MultiAgentMLP(106, 20, 12, centralized=False, share_params=True),
        ProbabilisticActor(module, ["logits"], distribution_class=torch.distributions.Categorical),
        QValueActor(MLP(106, 20, num_cells=[8]), action_space="categorical"),
        TensorDictSequential(module, TensorDictModule(torch.nn.Softmax(-1), ["logits"], ["probs"])),
    ):
        check_refusal(policy, "must map observations (n, 106)")


def rllib() -> None:
    """Modules are built without an algorithm, which the tutorial's test starts."""
    from ray.rllib.algorithms.dqn import DQNConfig
    from ray.rllib.algorithms.ppo import PPOConfig
    from ray.rllib.connectors.env_to_module import MeanStdFilter
    from ray.rllib.env.single_agent_env_runner import SingleAgentEnvRunner
    from ray.rllib.examples.rl_modules.classes.action_masking_rlm import ActionMaskingTorchRLModule

    def module_of(config: Any, arguments: dict[str, Any], *, masks: bool = False, **model: Any) -> Any:
        env = market_v4.parallel_env(mask="observation", **arguments)
        spaces, spec = env.observation_space("provider_0"), config.get_default_rl_module_spec()
        spec.observation_space, spec.action_space = spaces["observation"], env.action_space("provider_0")
        spec.model_config = config.model_config | {"fcnet_hiddens": [8]} | model
        if masks:
            spec.module_class = ActionMaskingTorchRLModule
            spec.observation_space = gymnasium.spaces.Dict(action_mask=spaces["action_mask"], observations=spaces["observation"])
        return spec.build()

    two = {"heads": ["commit", "price"]}
    flat_two = two | {"actions": "flat"}
    for name, flat, arguments in ("levels", None, {}), ("two", None, two), ("flat", "logits", flat_two):
        module = module_of(PPOConfig(), arguments, masks=True)

        def best(seen: torch.Tensor, allowed: torch.Tensor, module: Any = module) -> np.ndarray:
            logits = module.forward_inference({"obs": {"observations": seen, "action_mask": allowed.float()}})["action_dist_inputs"]
            return np.asarray(module.get_inference_action_dist_cls().from_logits(logits).to_deterministic().sample())

        check_export(module, name, flat, selection_in(arguments), best, is_played=False)
    dqn = module_of(DQNConfig(), flat_two)

    def most_valuable(seen: torch.Tensor, allowed: torch.Tensor) -> np.ndarray:
        return np.asarray(dqn.compute_q_values({"obs": seen})["qf_preds"].masked_fill(~allowed, -np.inf).argmax(1))

    check_export(dqn, "dqn", "q_values", selection_in(two), most_valuable, is_played=False)
    check_refusal(dqn, 'export(algorithm, folder, module="provider")')
    check_refusal(module_of(PPOConfig(), {}, use_lstm=True), "use_lstm=False")
    check_refusal(dqn.as_multi_rl_module(), "module=ID")
    gymnasium.register("provider", lambda **_: wwwserve.ProviderEnv("waves", others="random", market="open"))
    config = PPOConfig().environment("provider").env_runners(env_to_module_connector=lambda *_, **__: MeanStdFilter())
    runner = SingleAgentEnvRunner(config=config)
    check_refusal(runner.module, "MeanStdFilter", runner)
    check_refusal(dqn, "that plays this module", runner)
    rllib_wrappers()


def rllib_wrappers() -> None:
    from gymnasium.wrappers import TransformAction, TransformObservation
    from ray.rllib.algorithms.ppo import PPOConfig
    from ray.rllib.env.single_agent_env_runner import SingleAgentEnvRunner
    from ray.tune.registry import register_env

    def runner_of(wrap: Callable[[Any], Any], steps: int) -> Any:
        register_env("wrapped", lambda _: wrap(wwwserve.ProviderEnv("waves", others="random", market="open", max_cycles=4)))
        runner = SingleAgentEnvRunner(config=PPOConfig().environment("wrapped").env_runners(num_envs_per_env_runner=8))
        runner.sample(num_timesteps=8 * steps)
        return runner

    runner = runner_of(gymnasium.Wrapper, 3)
    wwwserve.export(runner.module, "unchanged", trainer=runner)
    runner = runner_of(lambda env: TransformObservation(env, np.sqrt, None), 3)
    check_refusal(runner.module, "transform observations", runner)
    for steps, cause in (3, "transform actions"), (4, "holds no step"):  # in an episode, and at its end
        runner = runner_of(lambda env: TransformAction(env, lambda levels: levels // 2, None), steps)
        check_refusal(runner.module, cause, runner)


if __name__ == "__main__":
    torch.set_num_threads(1)
    torch.manual_seed(0)
    {"benchmarl": benchmarl, "rllib": rllib}[sys.argv[1]]()
