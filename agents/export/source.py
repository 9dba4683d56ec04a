"""Reads what a user passes to `export`, with one reader for each library."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import torch
from gymnasium.spaces import Discrete, MultiDiscrete, Space, flatdim
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.export import libraries
from wwwserve.agents.export.actors import RECURRENT_RULE, SERVABLE, SB3Policy, copy_actor, version_of
from wwwserve.agents.export.check import check_log_probs, check_scores
from wwwserve.agents.export.selection_layers import selection_of
from wwwserve.agents.policies.policy import OnnxPolicy
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.envs.selection import Selection
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import SIZE_BY_VERSION

_NO_MODEL = (
    "without its model, export cannot tell whether a policy was trained on normalised or otherwise transformed observations; "
    "call export(model, folder) or export(model.policy, folder, trainer=model), or pass the vec_normalize= of its training"
)
_NO_ALGORITHM = (
    "without its algorithm, export cannot tell whether a connector such as MeanStdFilter, or a wrapper, transformed "
    'the observations or actions of an RLlib module; call export(algorithm, folder, module="provider"), with the id of your module'
)


@dataclass(frozen=True)
class ExportSource:
    """A trained network, and what is known about its training."""

    actor: torch.nn.Module  # a copy
    observation_size: int  # of the market, of which the actor may read only some entries
    selection: Selection | None
    terms: Mapping[str, Any]  # decision_interval_s and price_levels of the environment, if known
    action_space: Space[Any] | None = None  # None for a plain module, whose outputs tell
    is_actor_critic: bool = False
    has_q_values: bool = False
    agent_steps: int = 0
    statistics: VecNormalize | None = None
    trainer: object = None  # what holds the environment: a model, an experiment, or RLlib's algorithm or EnvRunner
    module_id: str | None = None  # in a multi-agent algorithm of RLlib
    lacks_trainer: str = ""  # cause and way out, if the network is of a trainer that is unknown
    check_agreement: Callable[[OnnxPolicy, Selection, VecNormalize | None], None] | None = None  # with the library's own outputs

    @property
    def action_sizes(self) -> tuple[int, ...]:
        if isinstance(self.action_space, MultiDiscrete):
            return tuple(self.action_space.nvec.tolist())
        return (int(self.action_space.n),) if isinstance(self.action_space, Discrete) else ()


def read_source(
    policy: object, name: str, statistics: VecNormalize | None = None, trainer: object = None, module_id: str | None = None
) -> ExportSource | None:
    """Return None for a policy that was not trained in torch. The last three arguments are those that the caller states."""
    if module_id is not None and not libraries.is_algorithm(policy):
        raise PolicyError(f"{name}: module is for an algorithm of RLlib, got {type(policy).__name__}; leave it out")
    if trainer is not None and trainer is not policy and not isinstance(policy, torch.nn.Module):
        raise PolicyError(f"{name}: trainer is for a network that is passed alone, got {type(policy).__name__}; leave it out")
    if libraries.is_experiment(policy):
        return replace(_read_network(libraries.from_experiment(policy, name), name, statistics), trainer=policy)
    if libraries.is_of_rllib(policy):
        module, trainer, module_id = libraries.rllib_parts(policy, trainer, module_id, name)
        source = _read_network(libraries.from_rllib(module, name), name, statistics)
        return replace(source, trainer=trainer, module_id=module_id, lacks_trainer=_NO_ALGORITHM if trainer is None else "")
    if isinstance(policy, BaseAlgorithm):
        trainer = policy
        policy = policy.policy
    if not isinstance(policy, torch.nn.Module):
        return None
    if trainer is None:
        is_of_sb3 = any(isinstance(part, BasePolicy) for part in policy.modules())
        return replace(_read_sb3(policy, None, name, statistics), lacks_trainer=_NO_MODEL if is_of_sb3 and not statistics else "")
    if not isinstance(trainer, BaseAlgorithm):
        raise PolicyError(
            f"{name}: the trainer of a {type(policy).__name__} must be a model of Stable-Baselines3, got {type(trainer).__name__}; "
            "pass the model, experiment or algorithm itself in place of the network"
        )
    source = _read_sb3(policy, trainer, name, statistics)
    return replace(source, terms=_terms_of(trainer.get_env(), trainer), agent_steps=trainer.num_timesteps)


def _read_sb3(policy: torch.nn.Module, model: BaseAlgorithm | None, name: str, statistics: VecNormalize | None) -> ExportSource:
    """Read an SB3 policy, or any module, which may be a part of `model`."""
    if network := libraries.q_network_of(policy):
        source = _read_network(network, name, None)
    elif isinstance(policy, SB3Policy):
        checks = partial(check_log_probs, policy)
        source = replace(_read_actor(policy, name), action_space=policy.action_space, is_actor_critic=True, check_agreement=checks)
    else:
        source = _read_module(policy, model, name)
    return replace(source, statistics=statistics or (model.get_vec_normalize_env() if model else None), trainer=model)


def _read_network(network: libraries.Network, name: str, statistics: VecNormalize | None) -> ExportSource:
    return replace(
        _read_actor(network, name),
        action_space=network.action_space,
        has_q_values=network.has_q_values,
        agent_steps=network.agent_steps,
        statistics=statistics,
        check_agreement=partial(check_scores, network),
    )


def _read_module(module: torch.nn.Module, model: BaseAlgorithm | None, name: str) -> ExportSource:
    source = _read_actor(module, name)
    if not source.selection:
        _check_module(source.actor, model, name)
    return replace(source, has_q_values=libraries.gives_q_values(module, model))


def _read_actor(trained: torch.nn.Module, name: str) -> ExportSource:
    actor, selection = copy_actor(trained, name), selection_of(trained)
    size = selection.observation_size if selection else SIZE_BY_VERSION[version_of(actor)]
    return ExportSource(actor, size, selection, _terms_of(trained))


def _terms_of(*owners: object) -> Mapping[str, Any]:
    """The first owner counts: a model that was loaded into another environment has gone on learning there."""
    spaces = (getattr(owner, "action_space", None) for owner in owners)
    return next(filter(None, (getattr(space, "training_terms", None) for space in spaces)), {})


def _check_part(part: torch.nn.Module, model: BaseAlgorithm, name: str) -> None:
    """A part of an SB3 model must give the outputs of the whole. A target network lags behind it, and is whole too."""
    if isinstance(part, BasePolicy):
        return
    whole = copy_actor(libraries.q_network_of(model.policy) or model.policy, name)
    seen = torch.rand(8, flatdim(model.observation_space), generator=torch.Generator().manual_seed(0))
    with suppress(Exception), torch.no_grad():
        if torch.allclose(part(seen), whole(seen)):
            return
    raise PolicyError(
        f"{name}: the network must map observations to the model's logits or Q-values, got {type(part).__name__}, "
        f"which is only a part of a {type(model).__name__}; pass the model itself"
    )


def _check_module(actor: torch.nn.Module, model: BaseAlgorithm | None, name: str) -> None:
    """Refuse a module that maps no version of the observation to a row of numbers, before its heads are blamed."""
    if model is not None:
        _check_part(actor, model, name)
    sizes = [actor.observation_size] if hasattr(actor, "observation_size") else [*SIZE_BY_VERSION.values()]
    faults = {size: _module_fault(actor, cast(int, size)) for size in sizes}
    if not all(faults.values()):
        return
    size = SIZE_BY_VERSION[OPEN_VERSION]
    raise PolicyError(
        f"{name}: the actor must map observations (n, {size}), or those of an older market, to one tensor of logits or Q-values "
        f"(n, outputs) for any n, but {type(actor).__name__} {faults.get(size, faults[sizes[0]])}; "
        "pass one provider's network, without a TensorDict, a distribution or an axis of agents. "
        "A shared MultiAgentMLP returns it from get_stateful_net(). "
        f"Also pass the heads of a network that has only some, and {SERVABLE}. {RECURRENT_RULE}"
    )


def _module_fault(actor: torch.nn.Module, size: int) -> str | None:
    memory_size = getattr(actor, "memory_size", 0)
    for rows in (2, 3):
        try:
            with torch.no_grad(), torch.random.fork_rng(devices=[]):
                output = actor(*(torch.zeros(rows, width) for width in (size, memory_size) if width))
        except Exception as error:  # noqa: BLE001 - the refusal quotes it
            return f"raises {error!r}"
        if memory_size and isinstance(output, tuple | list):
            output = output[0]
        if not isinstance(output, torch.Tensor):
            return f"returns a {type(output).__name__}"
        if output.ndim != 2 or len(output) != rows:
            return f"returns the shape {tuple(output.shape)} for n = {rows}"
    return None
