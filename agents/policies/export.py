"""Exports a trained policy: policy.onnx, which runs without torch, and card.yaml, which records its origin.

The folder is written and checked before it gets its name. `put_start` loads an exported policy into a learner.
"""

import copy
import hashlib
import inspect
import logging
import math
import os
import sys
import tempfile
import threading
import warnings
from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import onnx
import torch
import yaml
from gymnasium.spaces import Box, Discrete, MultiDiscrete, flatdim
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from sb3_contrib.common.recurrent.policies import RecurrentActorCriticPolicy
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import ActorCriticPolicy, BasePolicy
from stable_baselines3.common.torch_layers import MlpExtractor
from stable_baselines3.common.vec_env import VecNormalize

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.git_info import Source
from wwwserve.agents.policies.export_check import log_prob_gap, next_logits, real_observations, score_gap
from wwwserve.agents.policies.export_environment import check_environment
from wwwserve.agents.policies.export_layers import WARM_START_RULE, linear_layers
from wwwserve.agents.policies.export_libraries import Network, gives_q_values, model_of, network_of
from wwwserve.agents.policies.fleet_rules import CEILING
from wwwserve.agents.policies.input_ranges import Ranges
from wwwserve.agents.policies.policy import (
    INPUT,
    MEMORY_INPUT,
    MEMORY_OUTPUT,
    OUTPUT,
    Actions,
    Memory,
    OnnxPolicy,
    PolicyLike,
    Sampling,
    as_loaded,
    choose_levels,
    decide_switches,
    draw_stride,
    load_trained,
)
from wwwserve.agents.policies.registry import (
    CARD_FILE,
    CARD_VERSION,
    FLAT_CARD_VERSION,
    LOGITS,
    POLICY_FILE,
    Q_VALUES,
    STAGES,
    PolicyError,
    action_levels,
    folder_of,
    markups_of,
    quote_on,
    read_card,
    require_markups,
)
from wwwserve.agents.policies.selection_layers import PartlyFixedHeads, Selected, card_entries, selection_of, widen
from wwwserve.agents.training.config.settings import Learner
from wwwserve.envs.selection import Names, Selection
from wwwserve.market.action import ACTION_VERSION, MASK_SIZE, PRICE_LEVELS, mask_width
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.observation import FLEET_VERSION, NAMES_BY_VERSION, OBSERVATION_SIZE, SIZE_BY_VERSION, mask_size
from wwwserve.market.quote_weights import ALL_WEIGHT_NAMES

TOLERANCE = 1e-5
"""Largest difference between a logit of torch and of ONNX, relative to the largest logit if that exceeds 1."""
LOG_PROB_TOLERANCE = 1e-4
"""The same for the log-probability of an action, which sums the errors of all heads."""
DEFAULT_INTERVAL_S = 20.0
_TORCH_CACHE = "TORCHINDUCTOR_CACHE_DIR"
"""torch sets it when it loads its exporter."""
_EXPORTING = threading.RLock()
"""Held during an export, since torch's exporter and the silencing of it change the whole process."""
_RECURRENT_RULE = "A recurrent actor needs the attribute memory_size, and forward(observation, memory) -> (logits, memory)"
_SERVABLE = 'train in an environment with mask="info", and without wrappers that change observations'

Scores = Mapping[str, Mapping[str, Mapping[str, Sequence[float] | None]]]
"""Scenario -> metric -> policy -> [point, low, high], the interquartile mean over seeds and its 95 % interval; null: no value."""


SB3Policy = ActorCriticPolicy | MaskableActorCriticPolicy


@dataclass(frozen=True)
class Origin:
    """The training of a policy, as recorded in its card."""

    config: Mapping[str, Any]  # the run's resolved config, plain
    seeds: Mapping[str, Any]  # {"train": 0, "evaluation": [1000, ...]}
    source: Source
    agent_steps: int
    wall_s: float  # of the training
    wandb: str | None  # address or id of the W&B run
    command: str  # command that reproduces this policy
    scores: Scores
    quote_weights: Sequence[float] = ()  # learned for the quote function, in the order of ALL_WEIGHT_NAMES
    ranges: Ranges | None = None  # of the observed entries
    run: str | None = None  # name of the run's folder
    quote_steps: int = 0  # agent-steps of the other stages
    imitation_steps: int = 0
    warm_start_steps: int = 0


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


class _NormalizedActor(torch.nn.Module):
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
        widths = {version: width for version in versions if (width := _logit_count(actor, version))}
        versions = sorted(widths, key=lambda version: (widths[version] > MASK_SIZE) != (version == OPEN_VERSION))
    return versions[0] if versions else 2  # exporting it says what fails


def _logit_count(actor: torch.nn.Module, version: int) -> int:
    """Return 0 if the actor cannot read that version. One that picks some entries reads several."""
    with suppress(Exception), torch.no_grad():
        out = actor(*(torch.zeros(2, width) for width in (SIZE_BY_VERSION[version], getattr(actor, "memory_size", 0)) if width))
        return int((out[0] if isinstance(out, tuple) else out).shape[-1])
    return 0


@contextmanager
def _one_at_a_time() -> Iterator[None]:
    with _EXPORTING:
        yield


@_one_at_a_time()
def export(
    policy: torch.nn.Module | BaseAlgorithm | PolicyLike | Any,
    folder: str | Path,
    origin: Origin | None = None,
    *,
    decision_interval_s: float | None = None,
    vec_normalize: VecNormalize | None = None,
    price_levels: Sequence[float] | None = None,
    heads: Names = None,
    fixed_levels: Mapping[str, int] | None = None,
    q_values: bool = False,
) -> Path:
    """Write policy.onnx and card.yaml into a temporary folder, check them, and only then put them under `folder`.

    policy   a model of PPO, A2C, MaskablePPO, RecurrentPPO, DQN or QR-DQN, or its policy; an RLlib module;
             a BenchMARL experiment with one shared MLP; or an actor: a torch module that maps observations, (n, 106), to logits
             (n, 20), 5 each of accept, forward, commit and price, or to those of the flat actions, (n, 625);
             in older markets, (n, 95) or (n, 73) to (n, 15) or (n, 125). It is left as it is.
             A recurrent actor has the attribute `memory_size`, and maps (observation, memory) to (logits, next memory).
             All but an actor bring along the interval, price levels, `heads` and `entries` of their environment.
             A trained policy, named as in `load`, is copied with its card
    folder   policies_trained/NAME; its last part becomes the policy's name; a former policy there is replaced
    origin   the record of a run of train.py; other trainers leave it out
    decision_interval_s  of the training, without an origin; a node that asks more often then releases no more GPUs.
             None = the environment's, or else 20
    vec_normalize  of the training, whose statistics of observations become part of the network; None = the model's, if it has one
    price_levels   `market.price_levels` of the training, each with a logit; None = the environment's, the origin's, or five
    heads, fixed_levels  of the training, if the network has outputs for only some heads; None = the environment's, or all
    q_values       whether an actor's outputs are Q-values of flat actions. The policy then takes the best allowed action
    returns  folder
    errors   PolicyError for a policy of another layout, weights that are not finite, an environment that changes observations
             or actions, or an ONNX file that acts differently on observations from the simulator
    """
    target = Path(folder)
    trained = network_of(policy, target.name)
    if trained is None:
        arguments = origin, decision_interval_s, vec_normalize, price_levels, heads, fixed_levels
        if q_values or any(argument is not None for argument in arguments):
            rule = "all arguments but policy and folder need a torch module or a model"
            raise PolicyError(f"{target.name}: {rule}, got {type(policy).__name__}; leave them out to copy a trained policy")
        return _copy_trained(cast(PolicyLike, policy), target)
    is_own_run = origin is not None
    has_interval = decision_interval_s is not None
    model = None if is_own_run and not isinstance(policy, BaseAlgorithm) else model_of(policy)
    is_module = not isinstance(trained, SB3Policy | Network)
    terms = _training_terms(policy if isinstance(policy, BaseAlgorithm) else trained)
    if decision_interval_s is None:
        decision_interval_s = terms.get("decision_interval_s", DEFAULT_INTERVAL_S)
    price_levels = terms.get("price_levels") if price_levels is None else price_levels
    if not 0.0 < decision_interval_s < math.inf:
        raise PolicyError(f"{target.name}: decision_interval_s must be above 0 and finite, got {decision_interval_s}")
    network_steps = trained.agent_steps if isinstance(trained, Network) else 0
    steps = policy.num_timesteps if isinstance(policy, BaseAlgorithm) else network_steps
    origin = origin or _bare_origin(decision_interval_s, steps)
    selection = selection_of(trained)
    markups = _markups(target.name, selection.markups if selection and price_levels is None else price_levels, origin)
    actor = _copy_actor(trained, target.name)
    if is_module and not selection:
        _check_module(actor, model, target.name)
    selection = _selection(selection, actor, target.name, markups, heads, fixed_levels)
    if is_module and gives_q_values(trained, model):
        q_values = q_values or _logit_count(actor, version_of(actor)) == math.prod(selection.sizes)
    flat = _flat_kind(trained, actor, selection, target.name, q_values=q_values)
    if isinstance(trained, SB3Policy) and not flat:
        widen(actor, selection)
    elif flat or selection.fixed or selection.entries:
        actor = Selected(actor, selection, flat)
    _check_logits(actor.eval(), target.name, selection if flat else None, len(markups))
    vec_normalize = vec_normalize or _vec_normalize_of(model, target.name)
    check_environment(None if is_own_run else model or policy, selection, target.name, has_interval=has_interval)
    if vec_normalize is not None and vec_normalize.norm_obs:
        actor = _NormalizedActor(actor, vec_normalize, target.name, selection.entry_indices).eval()
    _check_decisions(actor, target.name)
    content = _translate(actor, target.name)
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f".{target.name}.", dir=target.parent) as outer:
        staging = Path(outer) / target.name
        staging.mkdir()
        (staging / POLICY_FILE).write_bytes(content)
        card = _card(target.name, origin, hashlib.sha256(content).hexdigest(), actor, markups)
        (staging / CARD_FILE).write_text(card, encoding="utf-8")
        _check_agreement(OnnxPolicy(staging), actor, trained, selection, vec_normalize)
        if target.exists():
            for name in (POLICY_FILE, CARD_FILE):  # between the two, the card's checksum keeps the policy from being loaded
                os.replace(staging / name, target / name)
        else:
            os.rename(staging, target)
    return target


def _bare_origin(decision_interval_s: float, steps: int) -> Origin:
    return Origin({"decision_interval_s": decision_interval_s}, {}, Source(None, dirty=False), steps, 0.0, None, "", {})


def _check_part(part: torch.nn.Module, model: BaseAlgorithm, name: str) -> None:
    """A part of an SB3 model must give the outputs of the whole. A target network lags behind it, and is whole too."""
    if isinstance(part, BasePolicy):
        return
    whole = _copy_actor(cast(torch.nn.Module, network_of(model, name)), name)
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
        f"Also pass the heads of a network that has only some, and {_SERVABLE}. {_RECURRENT_RULE}"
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


def _translate(actor: torch.nn.Module, name: str) -> bytes:
    try:
        return to_onnx(actor)
    except torch.onnx.OnnxExporterError as error:
        cause = str(error.__cause__ or error).strip().partition("\n")[0]
        advice = "use only operations of torch, and torch.where in place of an `if` on a tensor"
        raise PolicyError(f"{name}: the network cannot be translated to ONNX ({cause}); {advice}") from error


def _copy_trained(policy: PolicyLike, target: Path) -> Path:
    loaded = as_loaded(policy)
    trained = loaded.policy
    if type(trained) is not OnnxPolicy or loaded.quote != quote_on(trained.card):
        raise PolicyError(
            f"{target.name}: export needs a torch module, a model, or one trained network without a suffix, got {loaded.name}; "
            "commands and nodes take other policies without an export, by name, folder or package.module:Class"
        )
    card = read_card(trained.folder) | {"name": target.name}
    write_whole(target / POLICY_FILE, (trained.folder / POLICY_FILE).read_bytes())
    write_whole(target / CARD_FILE, _dump(card).encode())
    return target


def check_exportable(policy: torch.nn.Module, name: str, price_levels: Sequence[float] | None) -> None:
    """Raise the PolicyError of an export before the training is paid for. torch's random numbers stay as they are."""
    with tempfile.TemporaryDirectory() as scratch, torch.random.fork_rng(devices=[]):
        export(policy, Path(scratch, name), _bare_origin(DEFAULT_INTERVAL_S, 0), price_levels=price_levels)


def _training_terms(policy: torch.nn.Module | BaseAlgorithm) -> Mapping[str, Any]:
    """A model that was loaded into another environment has gone on learning there."""
    env = policy.get_env() if isinstance(policy, BaseAlgorithm) else None
    spaces = (getattr(owner, "action_space", None) for owner in (env, policy))
    return next(filter(None, (getattr(space, "training_terms", None) for space in spaces)), {})


def _markups(name: str, price_levels: Sequence[float] | None, origin: Origin) -> list[float]:
    market = origin.config.get("market")
    if price_levels is None and isinstance(market, Mapping):
        price_levels = market.get("price_levels")
    markups: list[float] = plain(PRICE_LEVELS if price_levels is None else price_levels)
    require_markups(f"{name}: price_levels", markups)
    return markups


def _check_decisions(actor: torch.nn.Module, name: str) -> None:
    """A node asks for one provider at a time, so a row's logits must follow from that row and its memory alone."""
    rows = real_observations(version_of(actor)).reshape(-1, SIZE_BY_VERSION[version_of(actor)])
    player = ActorPolicy(actor, 0)

    def first_step(part: np.ndarray) -> np.ndarray:
        player.reset(math.inf)
        return player.step(part.copy())

    logits, again, alone = map(first_step, (rows, rows, rows[-1:]))
    if not np.isfinite(logits).all():
        rule = f"the logits must be finite on observations from the simulator, got {logits[~np.isfinite(logits)][0]}"
        raise PolicyError(f"{name}: {rule}; entries are often 0, so add a small constant before a logarithm or a division")
    tolerance = TOLERANCE * max(1.0, np.abs(logits).max())
    if np.abs(again - logits).max() > tolerance:
        raise PolicyError(f"{name}: the same observation must give the same logits; turn noise off in eval mode. {_RECURRENT_RULE}")
    if not np.abs(alone[0] - logits[-1]).max() <= tolerance:
        advice = "use LayerNorm or running statistics in place of statistics of the batch"
        raise PolicyError(f"{name}: a provider's logits must not depend on the other rows, since a node has only its own; {advice}")


def _check_agreement(
    exported: OnnxPolicy, actor: torch.nn.Module, trained: torch.nn.Module, selection: Selection, statistics: VecNormalize | None
) -> None:
    error = gap(exported, actor)
    if not error <= TOLERANCE:
        advice = "avoid operations that enlarge rounding errors, such as a division by nearly 0"
        raise PolicyError(f"{exported.name}: ONNX and torch must agree to {TOLERANCE:g}, got {error:g}; {advice}")
    error = log_prob_gap(exported, trained, selection, statistics) if isinstance(trained, SB3Policy) else 0.0
    if not error <= LOG_PROB_TOLERANCE:
        raise PolicyError(
            f"{exported.name}: the export must act as {type(trained).__name__} does, but their log-probabilities differ by "
            f"{error:.2g}; compute the logits only in the features extractor, mlp_extractor.forward_actor and action_net, "
            "or export a torch module that maps observations to logits"
        )
    error = score_gap(exported, trained, selection, statistics) if isinstance(trained, Network) else 0.0
    if not error <= LOG_PROB_TOLERANCE:
        raise PolicyError(
            f"{exported.name}: the export must act as the trained policy does, but their outputs differ by {error:.2g}; "
            "use masks only to forbid actions, or export a torch module that maps observations to logits or Q-values"
        )


def _vec_normalize_of(policy: object, name: str) -> VecNormalize | None:
    """Find what normalises a model's observations. Refuse a model that has seen normalised ones and lacks the statistics."""
    if not isinstance(policy, BaseAlgorithm):
        return None
    wrapper = policy.get_vec_normalize_env()
    if wrapper is not None and wrapper.norm_obs:
        return wrapper
    seen = policy._last_obs  # noqa: SLF001 - a saved model keeps it
    if isinstance(seen, np.ndarray) and not 0.0 <= seen.min() <= seen.max() <= 1.0:
        raise PolicyError(
            f"{name}: the model was trained on normalised observations, in [{seen.min():.3g}, {seen.max():.3g}] instead of [0, 1]; "
            "pass vec_normalize=VecNormalize.load(path, env), or export a torch module that includes the normalisation"
        )
    return None


def add_scores(folder: str | Path, scores: Scores, **entries: Any) -> None:
    """Write the scores of an evaluation into the card of an exported policy, atomically; former scores of a scenario are replaced.

    entries  further ones of the card
    errors   PolicyError when the folder holds no policy that can be served
    """
    load_trained(folder)
    card = read_card(Path(folder))
    card["scores"] = card["scores"] | plain(scores)
    write_whole(Path(folder) / CARD_FILE, _dump(card | plain(entries)).encode())


class _MutedStream:
    """Drops what one thread writes, and passes on the rest."""

    def __init__(self, stream: Any) -> None:
        self.stream = stream
        self.thread: int | None = threading.get_ident()

    def write(self, text: str) -> int:
        return len(text) if threading.get_ident() == self.thread or self.stream is None else int(self.stream.write(text) or 0)

    def flush(self) -> None:
        if self.stream is not None:
            self.stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


@contextmanager
def _muted_stderr() -> Iterator[None]:
    muted = _MutedStream(sys.stderr)
    sys.stderr = muted
    try:
        yield
    finally:
        muted.thread = None  # a logging handler that was created meanwhile keeps this stream
        if sys.stderr is muted:
            sys.stderr = muted.stream


@_one_at_a_time()
def to_onnx(actor: torch.nn.Module) -> bytes:
    """Translate an actor to one self-contained ONNX file with any number of rows; the same actor gives the same bytes."""
    widths = [SIZE_BY_VERSION[version_of(actor)], *filter(None, [getattr(actor, "memory_size", 0)])]
    logger = logging.getLogger("torch.onnx")
    level = logger.level
    had_cache = _TORCH_CACHE in os.environ
    logger.setLevel(logging.ERROR)  # it warns that torchvision is not there
    try:
        with warnings.catch_warnings(), _muted_stderr():  # on a failure, torch prints its graph
            warnings.simplefilter("ignore", FutureWarning)  # of torch about itself
            warnings.filterwarnings("ignore", ".*The axis name")  # both inputs have n rows
            program = torch.onnx.export(
                actor,
                tuple(torch.zeros(2, width) for width in widths),
                input_names=[INPUT, MEMORY_INPUT][: len(widths)],
                output_names=[OUTPUT, MEMORY_OUTPUT][: len(widths)],
                dynamic_shapes=({0: torch.export.Dim("n", min=1)},) * len(widths),
                dynamo=True,
                verbose=False,
            )
    finally:
        logger.setLevel(level)
        if not had_cache:
            os.environ.pop(_TORCH_CACHE, None)
    assert program is not None, "it is returned where no file is named"
    model = program.model_proto
    _strip(model)
    onnx.checker.check_model(model, full_check=True)
    return bytes(model.SerializeToString(deterministic=True))


def plain(value: Any) -> Any:
    """Convert mappings, sequences and NumPy numbers to types that YAML and JSON support."""
    if isinstance(value, Mapping):
        return {str(key): plain(item) for key, item in value.items()}
    if isinstance(value, np.ndarray | list | tuple):
        return [plain(item) for item in value]
    return value.item() if isinstance(value, np.generic) else value


def actor_of(policy: torch.nn.Module, name: str) -> torch.nn.Module:
    """Copy the actor out of a learner's policy, which has logits for each head, after checking its weights."""
    actor = _copy_actor(policy, name)
    if selection := selection_of(policy):
        widen(actor, selection)
    return actor.eval()


def _copy_actor(policy: torch.nn.Module, name: str) -> torch.nn.Module:
    if isinstance(policy, SB3Policy | Network):
        _check_observations(policy, name)
    elif isinstance(policy, BasePolicy) and isinstance(policy.action_space, Box):
        raise PolicyError(f"{name}: must have an actor or a Q-network, got {type(policy).__name__}; train with PPO or DQN")
    if isinstance(policy, SB3Policy):
        policy = _RecurrentActor(policy) if isinstance(policy, RecurrentActorCriticPolicy) else Actor(policy)
    has_rnn = any(isinstance(layer, torch.nn.RNNBase | torch.nn.RNNCellBase) for layer in policy.modules())
    if has_rnn and len(inspect.signature(policy.forward).parameters) > 1 and not hasattr(policy, "memory_size"):
        raise PolicyError(f"{name}: its forward takes a state. {_RECURRENT_RULE}; set memory_size = 0 if it keeps none")
    outputs = (value for layer in policy.modules() for value in vars(layer).values() if isinstance(value, torch.Tensor))
    detached = {id(value): value.detach().clone() for value in outputs}  # torch refuses to copy a result that a layer has kept
    try:
        actor = copy.deepcopy(policy, detached).cpu().float()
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
        raise PolicyError(f"{name}: the policy must map {expected} to actions, got {space} to {policy.action_space}; {_SERVABLE}")


def _selection(
    own: Selection | None,
    actor: torch.nn.Module,
    name: str,
    markups: Sequence[float],
    heads: Names,
    fixed_levels: Mapping[str, int] | None,
) -> Selection:
    """Return the heads that the caller states, or else the selection of the environment, or else everything."""
    if own and heads is None and fixed_levels is None:
        return own
    size = own.observation_size if own else SIZE_BY_VERSION[version_of(actor)]
    try:
        return Selection(size, tuple(markups), heads, fixed_levels, own.entries if own else None)
    except ValueError as error:
        raise PolicyError(f"{name}: {error}") from None


def _flat_kind(trained: torch.nn.Module, actor: torch.nn.Module, selection: Selection, name: str, *, q_values: bool) -> str | None:
    """Return LOGITS or Q_VALUES for a network over flat actions. The logits of one head are not flat, so any node runs them."""
    count = math.prod(selection.sizes)
    if isinstance(trained, SB3Policy | Network):
        space = trained.action_space
        is_flat = isinstance(space, Discrete) and space.n == count
        if not is_flat and not (isinstance(space, MultiDiscrete) and space.nvec.tolist() == list(selection.sizes)):
            rule = f"the policy must map observations to MultiDiscrete({list(selection.sizes)}) or Discrete({count})"
            raise PolicyError(f"{name}: {rule}, got {space}; pass the heads and price_levels of its training")
        has_q_values = isinstance(trained, Network) and trained.has_q_values
        if q_values and not has_q_values:
            raise PolicyError(f"{name}: q_values is for a torch module, and this policy has logits; leave it out")
        q_values = has_q_values
    else:
        is_flat = _logit_count(actor, version_of(actor)) == count
    if q_values:
        return Q_VALUES
    return LOGITS if is_flat and len(selection.sizes) > 1 else None


def _check_logits(actor: torch.nn.Module, name: str, flat: Selection | None, prices: int) -> None:
    size = SIZE_BY_VERSION[version_of(actor)]
    rule = (
        f"{name}: the actor must map observations (n, {SIZE_BY_VERSION[3]}) or (n, {OBSERVATION_SIZE}) to logits (n, {MASK_SIZE})"
        f", or (n, {SIZE_BY_VERSION[OPEN_VERSION]}) to (n, {mask_width(prices)}) for {prices} price_levels"
        ", or to a logit or Q-value for each flat action"
    )
    way_out = f"pass the heads of a network that has only some, and {_SERVABLE}"
    try:
        logits = ActorPolicy(actor, 0).step(np.zeros((2, size), np.float32))
    except Exception as error:
        raise PolicyError(f"{rule}, got {error!r}; {way_out}. {_RECURRENT_RULE}") from error
    if logits.shape != (2, math.prod(flat.sizes) if flat else mask_size(size, prices)):
        raise PolicyError(f"{rule}, got {logits.shape} for n = 2; {way_out}")


def _card(name: str, origin: Origin, digest: str, actor: torch.nn.Module, markups: Sequence[float]) -> str:
    """Write the card of a policy as YAML."""
    memory_size, version = getattr(actor, "memory_size", 0), version_of(actor)
    interval = {"interval_s": _interval_s(origin.config)} if version > 2 else {}
    normalized = {"normalized": True} if isinstance(actor, _NormalizedActor) else {}
    ranges = {"ranges": plain(origin.ranges)} if origin.ranges else {}
    entries, heads = card_entries(actor)
    quote_weights = dict(zip(ALL_WEIGHT_NAMES, origin.quote_weights, strict=False))
    stated = {"agent_steps", "quote_steps"} if any(origin.quote_weights) else {"agent_steps"}
    steps = {stage: getattr(origin, stage) for stage in STAGES if stage in stated or getattr(origin, stage)}
    return _dump(
        {
            "format": FLAT_CARD_VERSION if "flat" in heads else CARD_VERSION,
            "name": name,
            "reproduce": origin.command,
            "commit": origin.source.commit,
            "dirty": origin.source.dirty,
            "policy_sha256": digest,
            "training": {**steps, "wall_s": round(float(origin.wall_s), 1)},
            **({"run": origin.run} if origin.run else {}),
            "wandb": origin.wandb,
            "seeds": plain(origin.seeds),
            "scores": plain(origin.scores),
            "observation": {"version": version, "names": list(NAMES_BY_VERSION[version]), **normalized, **entries, **ranges},
            "action": {"version": ACTION_VERSION, "levels": plain(action_levels(version, markups)), **interval, **heads},
            **({"ceiling": vars(CEILING)} if version == FLEET_VERSION else {}),
            **({"memory": {"size": memory_size, "interval_s": _interval_s(origin.config)}} if memory_size else {}),
            **({"quote_weights": quote_weights} if any(origin.quote_weights) else {}),
            "config": plain(origin.config),
        }
    )


def _interval_s(config: Mapping[str, Any]) -> float:
    """Return the decision interval of a training; 0 where its config names none."""
    parts = [part for part in (config.get("agents"), config.get("env"), config) if isinstance(part, Mapping)]
    return float(next(filter(None, (part.get("decision_interval_s") for part in parts)), 0.0))


def _dump(card: Mapping[str, Any]) -> str:
    return yaml.safe_dump(dict(card), sort_keys=False, allow_unicode=True, width=120, default_flow_style=None)


def gap(policy: OnnxPolicy, actor: torch.nn.Module) -> float:
    """Find the largest difference of a logit from torch's, on observations from the simulator, as TOLERANCE measures it."""
    steps = real_observations(policy.observation_version)
    expected, largest = ActorPolicy(actor, 0), []
    policy.reset(math.inf)
    for step in steps:  # in sequence, so that a memory counts
        logits = expected.step(step.copy())
        largest.append(np.abs(next_logits(policy, step) - logits).max() / max(1.0, np.abs(logits).max()))
    return float(np.max(largest))


def put_start(settings: Learner, hidden: torch.nn.Module, heads: torch.nn.Module, view: torch.nn.Module | None = None) -> None:
    """Put the weights of the policy `settings.warm_start` into an actor, given as its hidden layers and the last one.

    view     what the actor makes of an observation, which must be the policy's own
    errors   PolicyError for a policy that cannot be served, or has other layers than `settings.hidden`
    """
    folder = folder_of(str(settings.warm_start))
    assert folder is not None, "the settings refuse a policy that is not there"
    policy, actor = OnnxPolicy(folder), torch.nn.Sequential(OrderedDict(hidden=hidden, heads=heads))
    layers = linear_layers(folder)
    sizes = [len(bias) for _, bias in layers[:-1]]
    if sizes != list(settings.hidden):
        raise PolicyError(
            f"agents.warm_start: {policy.name} has hidden layers {sizes}, and agents.hidden is {list(settings.hidden)}; "
            f"write agents.hidden={str(sizes).replace(' ', '')}, or start from another policy"
        )
    weights = dict(zip(actor.state_dict(), (torch.tensor(array) for layer in layers for array in layer), strict=True))
    first, own = next(iter(actor.state_dict().items()))
    added = max(own.shape[1] - SIZE_BY_VERSION[policy.observation_version], 0) if own.shape[1] in SIZE_BY_VERSION.values() else 0
    if own.shape[1] in SIZE_BY_VERSION.values():
        newer = max(own.shape[1] - len(policy.card["observation"]["names"]), 0)
        weights[first] = torch.nn.functional.pad(weights[first], (0, newer))  # an older policy ignores the newer entries
    new_logits = len(actor.state_dict()["heads.bias"]) - mask_width(len(markups_of(policy.card)))
    if new_logits < 0:
        raise PolicyError(f"agents.warm_start: {policy.name} sets prices, and this market has none; use market=open")
    for name in ("heads.weight", "heads.bias"):  # a new price head draws all levels alike
        weights[name] = torch.cat([weights[name], torch.zeros(new_logits, *weights[name].shape[1:])])
    if {name: weight.shape for name, weight in weights.items()} != {name: own.shape for name, own in actor.state_dict().items()}:
        raise PolicyError(
            f"agents.warm_start: the layers of {policy.name} map {layers[0][0].shape[1]} inputs to {len(layers[-1][1])} logits, "
            f"and this learner's map {own.shape[1]} to {len(actor.state_dict()['heads.bias'])}; "
            "use the env, market, agents.entries and agents.observation of its card, or start from another policy"
        )
    actor.load_state_dict(weights)
    stored_heads = PartlyFixedHeads(heads, policy.card["action"].get("fixed_levels", {}))
    as_stored = (
        torch.nn.ZeroPad1d((0, added)),
        view or torch.nn.Identity(),
        hidden,
        stored_heads,
        torch.nn.ZeroPad1d((0, -new_logits)),
    )
    found = gap(policy, torch.nn.Sequential(*as_stored))
    if not found <= TOLERANCE:
        raise PolicyError(
            f"agents.warm_start: the layers of {policy.name} compute something else in this learner (logits differ by {found:g}); "
            f"{WARM_START_RULE}, and the same agents.entries and agents.observation"
        )


def _strip(model: onnx.ModelProto) -> None:
    """Remove metadata about the exporting machine and its source files."""
    graph = model.graph
    for part in (model, graph, *graph.node, *graph.input, *graph.output, *graph.initializer, *graph.value_info):
        part.ClearField("metadata_props")
        part.ClearField("doc_string")
