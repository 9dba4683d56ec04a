"""The part of a trained network that a provider runs, as a torch module: observations -> logits."""

import copy
import inspect
from contextlib import suppress
from typing import Any

import numpy as np
import torch
from gymnasium.spaces import Box, flatdim
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from sb3_contrib.common.recurrent.policies import RecurrentActorCriticPolicy
from stable_baselines3.common.policies import ActorCriticPolicy, BasePolicy
from stable_baselines3.common.torch_layers import MlpExtractor
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.export.libraries import Network
from wwwserve.agents.export.selection_layers import selection_of, widen
from wwwserve.agents.policies.policy import Actions, Memory, Sampling, choose_levels, decide_switches, draw_stride
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import FLEET_VERSION, SIZE_BY_VERSION
from wwwserve.type_hints import quote_hints

RECURRENT_RULE = "A recurrent actor needs the attribute memory_size, and forward(observation, memory) -> (logits, memory)"
SERVABLE = 'train in an environment with mask="info", and without wrappers that change observations'

SB3Policy = ActorCriticPolicy | MaskableActorCriticPolicy


class _OwnHiddenLayers(torch.nn.Module):
    def __init__(self, extractor: MlpExtractor) -> None:
        super().__init__()
        self.extractor = extractor

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        return self.extractor.forward_actor(features)


def _hidden_layers(policy: SB3Policy) -> torch.nn.Module:
    """SB3's own layers are taken as they are, since a warm start finds their weights by name."""
    extractor = policy.mlp_extractor
    return extractor.policy_net if type(extractor) is MlpExtractor else _OwnHiddenLayers(extractor)


class Actor(torch.nn.Module):
    """The part of an actor-critic policy that a provider needs: observation -> logits of all heads."""

    def __init__(self, policy: SB3Policy) -> None:
        super().__init__()
        self.observation_size = flatdim(policy.observation_space)
        self.features = policy.pi_features_extractor
        self.hidden = _hidden_layers(policy)
        self.heads = policy.action_net

    def forward(self, observation: torch.Tensor) -> torch.Tensor:
        """(n, OBSERVATION_SIZE) float32 -> (n, MASK_SIZE) float32."""
        logits: torch.Tensor = self.heads(self.hidden(self.features(observation)))
        return logits


class _RecurrentActor(torch.nn.Module):
    """One step of RecurrentPPO's actor; its memory is the hidden and cell states of all LSTM layers side by side."""

    def __init__(self, policy: RecurrentActorCriticPolicy) -> None:
        super().__init__()
        lstm, self.observation_size = policy.lstm_actor, flatdim(policy.observation_space)
        self.features, self.hidden, self.heads = policy.pi_features_extractor, _hidden_layers(policy), policy.action_net
        self.units, self.memory_size = lstm.hidden_size, 2 * lstm.num_layers * lstm.hidden_size
        self.cells = torch.nn.ModuleList()
        for layer in range(lstm.num_layers):
            cell = torch.nn.LSTMCell(self.units if layer else lstm.input_size, self.units, lstm.bias, device="meta")
            cell.load_state_dict({name: getattr(lstm, f"{name}_l{layer}") for name in cell.state_dict()}, assign=True)
            self.cells.append(cell)

    def forward(self, observation: torch.Tensor, memory: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        latent, before, after = self.features(observation), memory.split(self.units, 1), []  # type: ignore[no-untyped-call]
        for layer, cell in enumerate(self.cells):
            latent, state = cell(latent, before[2 * layer : 2 * layer + 2])
            after += [latent, state]
        return self.heads(self.hidden(latent)), torch.cat(after, 1)


class NormalizedActor(torch.nn.Module):
    """An actor behind the frozen statistics of a VecNormalize, which computes in float64: a variance can be as low as 1e-8."""

    def __init__(self, actor: torch.nn.Module, statistics: VecNormalize, name: str, entries: list[int]) -> None:
        super().__init__()
        self.actor, self.clip = actor, float(statistics.clip_obs)
        self.observation_size, self.memory_size = SIZE_BY_VERSION[version_of(actor)], getattr(actor, "memory_size", 0)
        moments: Any = statistics.obs_rms
        if statistics.observation_space.shape != (len(entries),):
            rule = f"must be for observations of shape ({len(entries)},), got {statistics.observation_space}"
            raise PolicyError(f"{name}: vec_normalize {rule}; pass the one that this policy was trained with")
        mean, std = np.zeros(self.observation_size), np.ones(self.observation_size)
        mean[entries] = moments.mean
        std[entries] = np.sqrt(moments.var + statistics.epsilon)
        self.mean = torch.nn.Buffer(torch.tensor(mean))
        self.std = torch.nn.Buffer(torch.tensor(std))

    def forward(self, observation: torch.Tensor, memory: torch.Tensor | None = None) -> Any:
        normalized = ((observation.double() - self.mean) / self.std).float().clamp(-self.clip, self.clip)
        return self.actor(normalized) if memory is None else self.actor(normalized, memory)


class ActorPolicy(Sampling):
    """Plays an actor as its exported policy would, without the seconds that an export takes."""

    def __init__(self, actor: torch.nn.Module, sample_seed: int, memory_interval_s: float = 0.0) -> None:
        self._actor, self._seed, self._draws = actor, sample_seed, 0
        self.observation_version = version_of(actor)
        self._trained_s, self._stride = memory_interval_s if self.observation_version > 2 else 0.0, 1
        self.memory = Memory(getattr(actor, "memory_size", 0), memory_interval_s)

    def reset(self, decision_interval_s: float) -> None:
        """The memory is cleared, and the draws go on."""
        self._stride = draw_stride(self._trained_s, decision_interval_s)
        self.memory.reset(decision_interval_s)

    def act(self, observation: np.ndarray, mask: np.ndarray) -> Actions:
        if self.observation_version == FLEET_VERSION:
            return decide_switches(self.step(observation), observation, mask)
        self._draws += 1
        return choose_levels(self.step(observation), mask, (self._seed, (self._draws - 1) // self._stride + 1))

    @torch.inference_mode()
    def step(self, observation: np.ndarray) -> np.ndarray:
        if not self.memory.size:
            return np.asarray(self._actor(torch.from_numpy(observation)).numpy())
        logits, memory = self._actor(torch.from_numpy(observation), torch.from_numpy(self.memory.read(len(observation))))
        self.memory.proposed = memory.numpy()
        self.memory.advance()
        return np.asarray(logits.numpy())


def version_of(actor: torch.nn.Module) -> int:
    """Find the observation version that an actor reads: by its attribute `observation_size`, or by trying the oldest first."""
    versions = [version for version, size in SIZE_BY_VERSION.items() if getattr(actor, "observation_size", size) == size]
    if not hasattr(actor, "observation_size"):
        widths = {version: width for version in versions if (width := logit_count(actor, version))}
        versions = sorted(widths, key=lambda version: (widths[version] > MASK_SIZE) != (version == OPEN_VERSION))
    return versions[0] if versions else 2  # exporting it says what fails


def logit_count(actor: torch.nn.Module, version: int) -> int:
    """Return 0 if the actor cannot read that version. One that picks some entries reads several."""
    with suppress(Exception), torch.no_grad():
        out = actor(*(torch.zeros(2, width) for width in (SIZE_BY_VERSION[version], getattr(actor, "memory_size", 0)) if width))
        return int((out[0] if isinstance(out, tuple) else out).shape[-1])
    return 0


def actor_of(policy: torch.nn.Module, name: str) -> torch.nn.Module:
    """Copy the actor out of a learner's policy, which has logits for each head, after checking its weights."""
    actor = copy_actor(policy, name)
    if selection := selection_of(policy):
        widen(actor, selection)
    return actor.eval()


def copy_network(network: torch.nn.Module) -> torch.nn.Module:
    """Like `deepcopy`, which fails on a result that a layer has kept, as under `weight_norm`."""
    outputs = (value for layer in network.modules() for value in vars(layer).values() if isinstance(value, torch.Tensor))
    return copy.deepcopy(network, {id(value): value.detach().clone() for value in outputs})


def copy_actor(policy: torch.nn.Module, name: str) -> torch.nn.Module:
    if isinstance(policy, SB3Policy | Network):
        _check_observations(policy, name)
    elif isinstance(policy, BasePolicy) and isinstance(policy.action_space, Box):
        raise PolicyError(f"{name}: must have an actor or a Q-network, got {type(policy).__name__}; train with PPO or DQN")
    if isinstance(policy, SB3Policy):
        policy = _RecurrentActor(policy) if isinstance(policy, RecurrentActorCriticPolicy) else Actor(policy)
    has_rnn = any(isinstance(layer, torch.nn.RNNBase | torch.nn.RNNCellBase) for layer in policy.modules())
    for layer in policy.modules():
        quote_hints(getattr(layer.forward, "__func__", layer.forward))
    takes_state = has_rnn and len(inspect.signature(policy.forward).parameters) > 1
    if takes_state and not hasattr(policy, "memory_size"):
        raise PolicyError(f"{name}: its forward takes a state. {RECURRENT_RULE}; set memory_size = 0 if it keeps none")
    try:
        actor = copy_network(policy).cpu().float()
    except Exception as error:
        raise PolicyError(
            f"{name}: export must copy the network, but copying {type(policy).__name__} raises {error!r}; "
            "pass only the layers that map observations to logits or Q-values"
        ) from error
    for key, weight in actor.state_dict().items():
        if isinstance(weight, torch.Tensor) and not torch.isfinite(weight).all():
            bad = weight[~torch.isfinite(weight)][0].item()
            raise PolicyError(f"{name}: weights must be finite, got {bad} in {key}; train again with a lower learning rate")
    return actor.eval()


def _check_observations(policy: SB3Policy | Network, name: str) -> None:
    selection = selection_of(policy)
    sizes = [len(selection.entry_indices)] if selection else sorted(set(SIZE_BY_VERSION.values()))
    space = policy.observation_space
    if not isinstance(space, Box) or space.shape not in [(size,) for size in sizes]:
        expected = " or ".join(f"Box({size},)" for size in sizes)
        raise PolicyError(f"{name}: the policy must map {expected} to actions, got {space} to {policy.action_space}; {SERVABLE}")
