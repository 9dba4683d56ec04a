"""Finds the network in what SB3's Q-learners, BenchMARL and RLlib train. The last two are imported only for objects of theirs."""

import copy
import sys
from collections.abc import Callable
from typing import Any

import torch
from gymnasium.spaces import Box, Dict, Discrete, Space
from sb3_contrib.qrdqn.policies import QRDQNPolicy, QuantileNetwork
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.dqn.policies import DQNPolicy, QNetwork

from wwwserve.agents.policies.registry import PolicyError

MASK = "action_mask"
_OWN_MODULE = "export a torch module that maps one provider's observations to logits or Q-values"

Scorer = Callable[[torch.Tensor, torch.Tensor], torch.Tensor]
"""Observations and boolean masks, as a learner sees them -> its logits or Q-values."""


class Network(torch.nn.Module):
    """Maps what an agent sees to logits or Q-values over its action space."""

    def __init__(self, layers: torch.nn.Module, spaces: tuple[Space[Any], Space[Any]], scorer: Scorer, *, q_values: bool) -> None:
        super().__init__()
        self.layers = layers
        self.observation_space, self.action_space = spaces
        self.observation_size = (self.observation_space.shape or (0,))[0]
        self.scorer = scorer  # asks the library itself, to check the export
        self.has_q_values = q_values
        self.agent_steps = 0

    def forward(self, observation: torch.Tensor) -> torch.Tensor:
        scores: torch.Tensor = self.layers(observation)
        return scores


def q_network_of(policy: torch.nn.Module) -> Network | None:
    """Return None unless it is the policy of one of SB3's Q-learners, or its quantiles."""
    if isinstance(policy, DQNPolicy | QRDQNPolicy):
        return _from_q_policy(policy)
    if not isinstance(policy, QuantileNetwork):
        return None
    layers = torch.nn.Sequential(policy, _MeanOfQuantiles())
    spaces = policy.observation_space, policy.action_space
    return Network(layers, spaces, lambda seen, _: copy.deepcopy(layers).cpu().eval()(seen), q_values=True)


def is_experiment(policy: object) -> bool:
    return _is_instance(policy, "benchmarl.experiment", "Experiment")


def is_of_rllib(policy: object) -> bool:
    return is_algorithm(policy) or _is_instance(policy, "ray.rllib.core.rl_module.rl_module", "RLModule")


def is_algorithm(policy: object) -> bool:
    return _is_instance(policy, "ray.rllib.algorithms.algorithm", "Algorithm")


def _has_several_modules(policy: object) -> bool:
    return is_algorithm(policy) or _is_instance(policy, "ray.rllib.core.rl_module.multi_rl_module", "MultiRLModule")


def rllib_parts(policy: Any, trainer: Any, module_id: str | None, name: str) -> tuple[Any, Any, str | None]:
    """Return the module, the algorithm or EnvRunner that plays it, and its id among several agents."""
    if is_algorithm(policy):
        ids = sorted(policy.config.policies)
        if module_id is None and len(ids) == 1:
            [module_id] = ids
        if module_id not in ids:
            raise PolicyError(
                f"{name}: module must name one of the algorithm's modules, {', '.join(ids)}, got {module_id!r}; "
                f'call export(algorithm, folder, module="{ids[0]}")'
            )
        return policy.get_module(module_id), policy, module_id if policy.config.is_multi_agent else None
    if trainer is None:
        return policy, None, None
    runner = trainer.env_runner if is_algorithm(trainer) else trainer
    played: Any = vars(runner).get("module") if _is_instance(runner, "ray.rllib.env.env_runner", "EnvRunner") else None
    for played_id, module in played.items() if _has_several_modules(played) else [(None, played)]:
        if module is policy:
            return policy, trainer, played_id
    raise PolicyError(
        f"{name}: trainer must be the algorithm or EnvRunner that plays this module, got a {type(trainer).__name__} that does not; "
        "call export(algorithm, folder, module=ID)"
    )


def gives_q_values(module: torch.nn.Module, model: BaseAlgorithm | None) -> bool:
    """Whether a module ends in a Q-network of SB3, or is a part of a DQN."""
    if isinstance(module, QNetwork) or (model is not None and isinstance(model.policy, DQNPolicy)):
        return True
    return isinstance(module, torch.nn.Sequential) and len(module) > 0 and gives_q_values(module[-1], None)


def _is_instance(value: object, module: str, class_name: str) -> bool:
    return module in sys.modules and issubclass(type(value), getattr(sys.modules[module], class_name))


class _MeanOfQuantiles(torch.nn.Module):
    def forward(self, quantiles: torch.Tensor) -> torch.Tensor:
        return quantiles.mean(dim=1)


def _from_q_policy(policy: DQNPolicy | QRDQNPolicy) -> Network:
    layers = policy.q_net if isinstance(policy, DQNPolicy) else torch.nn.Sequential(policy.quantile_net, _MeanOfQuantiles())

    def scorer(seen: torch.Tensor, _: torch.Tensor) -> torch.Tensor:
        """The action that the policy predicts gets the highest value, so one that chooses by another rule is noticed."""
        was_training = policy.training
        try:
            actions = torch.as_tensor(policy.predict(seen.numpy(), deterministic=True)[0])
        finally:
            policy.set_training_mode(was_training)
        values: torch.Tensor = copy.deepcopy(layers).cpu().eval()(seen)
        return values.scatter(1, actions[:, None], values.amax(1, keepdim=True))

    return Network(layers, (policy.observation_space, policy.action_space), scorer, q_values=True)


def from_experiment(experiment: Any, name: str) -> Network:
    from benchmarl.models import Mlp, SequenceModel
    from benchmarl.models.common import Model
    from tensordict import TensorDict
    from torchrl.envs.utils import ExplorationType, set_exploration_type

    if not experiment.config.share_policy_params:
        raise PolicyError(
            f"{name}: the providers of an experiment must share one network, got share_policy_params=False; "
            "train with share_policy_params=True, or export each provider's network as a torch module"
        )
    if len(experiment.group_map) != 1:
        raise PolicyError(f"{name}: an experiment must have one group, got {list(experiment.group_map)}; put all providers in one")
    [(group, agents)] = experiment.group_map.items()
    parts = experiment.algorithm.get_policy_for_loss(group).modules()
    models = [part for part in parts if isinstance(part, Model) and not isinstance(part, SequenceModel)]
    if others := [type(model).__name__ for model in models if not isinstance(model, Mlp)]:
        raise PolicyError(f"{name}: the policy of an experiment must be an Mlp, got {others[0]}; use MlpConfig, or {_OWN_MODULE}")
    if len(models[0].in_keys) != 1:
        raise PolicyError(f"{name}: the policy must read only the observation, got {models[0].in_keys}; see observation_spec")
    [key] = models[0].in_keys
    output = models[-1].out_key

    def scorer(seen: torch.Tensor, allowed: torch.Tensor) -> torch.Tensor:
        rows = torch.arange(len(seen) * len(agents)).reshape(-1, len(agents)) % len(seen)
        data = TensorDict({group: TensorDict(batch_size=rows.shape)}, rows.shape[:1])
        data[key] = seen[rows]
        data[group, MASK] = allowed[rows]
        with set_exploration_type(ExplorationType.DETERMINISTIC):
            scores: torch.Tensor = experiment.policy(data.to(experiment.config.train_device))[output]
        return scores.flatten(0, 1)[: len(seen)].cpu()

    layers = torch.nn.Sequential(*(layer for model in models for layer in model.mlp.get_stateful_net()))
    seen_space = Box(0.0, 1.0, tuple(experiment.observation_spec[key].shape[1:]))
    spaces = seen_space, _action_space_of(experiment, group)
    network = Network(layers, spaces, scorer, q_values=output[-1] == "action_value")
    network.agent_steps = experiment.total_frames * len(agents)
    return network


def _action_space_of(experiment: Any, group: str) -> Space[Any]:
    """Return the market's own space if the task has it, since that carries the heads and terms of the training."""
    env = experiment.test_env.base_env
    space = getattr(env, "action_space", None)
    if callable(space):  # in PettingZooWrapper
        space = space(experiment.group_map[group][0])
    return space if isinstance(space, Space) else Discrete(experiment.action_spec[group, "action"].space.n)


class _RLModuleLayers(torch.nn.Module):
    """Calls an RLlib module with a tensor. If it takes masks, they allow everything unless they are given."""

    def __init__(self, module: Any, key: str | None) -> None:
        super().__init__()
        self.module = module
        self.key = key  # of the vector in a Dict of observations
        self.has_q_values = hasattr(module, "uses_dueling")

    def forward(self, seen: torch.Tensor, allowed: torch.Tensor | None = None) -> Any:
        observation: Any = seen
        if self.key is not None:
            everything = seen.new_ones(seen.shape[0], self.module.observation_space[MASK].shape[0])
            observation = {self.key: seen, MASK: everything if allowed is None else allowed.float()}
        if self.has_q_values:
            return self.module.compute_q_values({"obs": observation})["qf_preds"]
        return self.module.forward_inference({"obs": observation})["action_dist_inputs"]


def from_rllib(module: Any, name: str) -> Network:
    if _has_several_modules(module):
        raise PolicyError(
            f"{name}: export needs one RLlib module, got {type(module).__name__}; call export(algorithm, folder, module=ID)"
        )
    if module.is_stateful():
        raise PolicyError(
            f"{name}: an RLlib module must keep no state, got a recurrent one; train with use_lstm=False, or wrap it in a torch "
            "module with the attribute memory_size, and forward(observation, memory) -> (logits, memory)"
        )
    space, key = module.observation_space, None
    if isinstance(space, Dict) and len(space) == 2 and MASK in space.spaces:
        [key] = space.spaces.keys() - {MASK}
        space = space[key]
    layers = _RLModuleLayers(module, key)

    def scorer(seen: torch.Tensor, allowed: torch.Tensor) -> torch.Tensor:
        scores: torch.Tensor = copy.deepcopy(layers).cpu().eval()(seen, allowed)
        return scores

    return Network(layers, (space, module.action_space), scorer, q_values=layers.has_q_values)
