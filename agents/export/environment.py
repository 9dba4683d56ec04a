"""Compares the steps that a trainer holds with those that its markets have kept. It steps nothing, and calls no wrapper."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch
from gymnasium import ActionWrapper, ObservationWrapper, RewardWrapper
from numpy.lib.stride_tricks import sliding_window_view
from stable_baselines3.common.vec_env import SubprocVecEnv, VecNormalize

from wwwserve.agents.export.action_writes import action_writes
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.envs.recent_steps import NO_LEVEL, RecentSteps, fingerprints
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks, noop_where_masked

VOUCH = (
    "If the network is meant for the market as it is, as after noise that only serves the training, pass check_environment=False"
)
ANY_ACTION = -1
_NO_SUCH_ACTION = -2
_SEQUENCE_STEPS = 64
"""Of a trainer's last steps, so many must have followed each other in the market. Earlier ones must only be in order."""
_MIN_SAMPLES = 8
"""A clip leaves many observations and actions as they are, so fewer say nothing about a wrapper that is made to change them."""
_CONVERTERS = ObservationWrapper, ActionWrapper
_LIBRARIES = {"wwwserve", "gymnasium", "stable_baselines3", "supersuit", "torchrl", "ray"}
_TRANSPARENT = {
    *("ProviderEnv", "ProviderVecEnv", "MarketParallelEnv", "MarketVecEnv", "MarketVectorEnv", "MarketTorchEnv"),
    *("OrderEnforcing", "PassiveEnvChecker", "TimeLimit", "RecordEpisodeStatistics", "RecordVideo", "SyncVectorEnv"),
    *("TransformReward", "ClipReward", "NormalizeReward", "FlattenObservation"),
    *("DummyVecEnv", "SubprocVecEnv", "Monitor", "VecMonitor", "VecCheckNan", "VecVideoRecorder"),
    *("SB3VecEnvWrapper", "ConcatVecEnv", "MarkovVectorEnv", "black_death_par"),
    *("TransformedEnv", "PettingZooWrapper", "Compose", "RewardSum", "RewardScaling", "StepCounter", "InitTracker"),
    *("SyncVectorMultiAgentEnv", "ParallelPettingZooEnv"),
}
"""Classes of those libraries that pass on observations, masks and actions as they are."""


@dataclass
class Environment:
    """The environment of a training."""

    markets: list[RecentSteps] = field(default_factory=list)
    suspects: list[str] = field(default_factory=list)  # names of the layers that may change something
    converters: set[type] = field(default_factory=set)  # those of _CONVERTERS that it has
    writes: list[str] = field(default_factory=list)  # places at which a suspect writes into an action


@dataclass
class History:
    """A trainer's last steps, oldest first. All arrays but `latest` have the shape (steps, agents, entries)."""

    latest: np.ndarray | None = None  # observations, (agents, entries)
    observations: np.ndarray | None = None  # None if it holds only normalised ones; `latest` is then of the markets' last step
    actions: np.ndarray | None = None
    masks: np.ndarray | None = None


def read_environment(env: Any, statistics: VecNormalize | None = None) -> Environment:
    """`statistics` is the layer that the export includes."""
    environment = Environment()
    for layer in layers(env):
        if "recent_steps" in vars(layer):
            environment.markets.append(layer.recent_steps)
        if layer is not statistics and not is_transparent(layer):
            environment.suspects.append(type(layer).__name__)
            environment.writes += action_writes(layer)
        environment.converters |= {kind for kind in _CONVERTERS if isinstance(layer, kind)}
        if isinstance(layer, SubprocVecEnv):
            _read_workers(layer, environment)
    return environment


def _read_workers(env: SubprocVecEnv, environment: Environment) -> None:
    if env.closed:
        environment.suspects.append("a closed SubprocVecEnv")
        return
    names = re.findall(r"<(\w+)(?=<| instance>)", "".join(env.env_method("__repr__")))
    environment.suspects += [name for name in names if name not in _TRANSPARENT] if names else ["SubprocVecEnv"]
    environment.converters |= {kind for kind in _CONVERTERS if any(env.env_is_wrapped(kind))}
    if environment.suspects and env.has_attr("recent_steps"):
        environment.markets += env.get_attr("recent_steps")


def layers(env: Any, visited: set[int] | None = None) -> Iterator[Any]:
    """Yield an environment and all that it wraps in this process, from the outside down to the markets."""
    visited = set() if visited is None else visited
    is_layer = hasattr(type(env), "step") or hasattr(type(env), "_inv_call")  # the second is a transform of TorchRL
    if id(env) in visited or not is_layer or not hasattr(env, "__dict__"):
        return
    visited.add(id(env))
    yield env
    if "recent_steps" in vars(env):
        return
    for value in [*vars(env).values(), *vars(env).get("_modules", {}).values()]:
        for inner in value if isinstance(value, list | tuple | torch.nn.ModuleList) else [value]:
            yield from layers(inner, visited)


def is_transparent(layer: Any) -> bool:
    kind = type(layer)
    if kind is VecNormalize:
        return not layer.norm_obs
    if isinstance(layer, RewardWrapper) and (kind.step, kind.reset) == (RewardWrapper.step, RewardWrapper.reset):
        return not hasattr(kind, "action_masks")
    return kind.__name__ in _TRANSPARENT and kind.__module__.partition(".")[0] in _LIBRARIES


def changed(name: str, suspects: list[str], rule: str, got: str) -> PolicyError:
    return PolicyError(
        f"{name}: the training's environment must not {rule}, as a node runs the network alone, "
        f"got {got} from {_listed(suspects)}; "
        f"train without the wrapper or transform that does this, or export a torch module that includes it. {VOUCH}"
    )


def not_comparable(name: str, suspects: list[str], cause: str, way_out: str) -> PolicyError:
    return PolicyError(
        f"{name}: export cannot tell whether {_listed(suspects)} changed the observations, masks or actions of the training, "
        f"since {cause}; {way_out}. {VOUCH}"
    )


def _listed(suspects: list[str]) -> str:
    return ", ".join(dict.fromkeys(suspects)) or "a wrapper"


def compare(environment: Environment, history: History, selection: Selection, name: str, repeats: int) -> None:
    """Raise PolicyError unless the trainer's steps are those of the markets.

    repeats  steps of the market for which the caller's decision interval allows the environment to hold an action
    """
    suspects, markets = environment.suspects, environment.markets
    if not suspects:
        return
    if not markets:
        cause = "no market of that environment can be reached"
        raise not_comparable(name, suspects, cause, "export while it is open, in this process or in a SubprocVecEnv")
    if history.latest is None or not any(market.count for market in markets):
        way_out = "export after it has learned there: in SB3 at the end of a rollout, and in RLlib during an episode"
        raise not_comparable(name, suspects, "the trainer holds no step in that environment", way_out)

    kept_steps = min(market.capacity for market in markets) // (4 * repeats) or 1  # leaves room for an evaluation since then
    observations = history.latest
    shown = [market.read()[0] for market in markets]
    if history.observations is None:
        shown = [steps[-1:] for steps in shown]
    else:
        observations = np.concatenate([observations, *history.observations[-kept_steps:]])
    if not np.isin(fingerprints(observations), np.concatenate(shown, axis=None)).all():
        got = "observations that the market has not shown in its last steps (unless it has played on for long since the training)"
        raise changed(name, suspects, "transform observations", got)
    actions = 0 if history.actions is None else history.actions[..., 0].size
    for kind, samples in (ObservationWrapper, len(observations)), (ActionWrapper, actions):
        if kind in environment.converters and samples < _MIN_SAMPLES:
            cause = f"the trainer holds only {samples} raw samples for its {kind.__name__}"
            raise not_comparable(name, suspects, cause, "train without that wrapper")
    if history.actions is not None:
        _compare_sequences(environment, history, selection, name, kept_steps, repeats)
    if environment.writes:
        raise changed(name, suspects, "transform actions", f"a write into the action ({environment.writes[0]})")


_DIFFERENCES = (
    ("skip decisions or delay observations", "observations in another order than the market's (a skip needs decision_interval_s)"),
    ("transform actions", "other levels in the market than the policy chose"),
    ("change the action mask", "other masks than the market's"),
)
"""Rule and finding for each of the three sequences of an agent."""
_Sequences = tuple[np.ndarray | None, np.ndarray | None, np.ndarray | None]
"""An agent's observations, actions and masks, each as one number for each step."""


def _compare_sequences(
    environment: Environment, history: History, selection: Selection, name: str, steps: int, repeats: int
) -> None:
    """Find each agent's last steps among those of some provider, since wrappers may reorder or omit agents."""
    assert history.actions is not None
    actions = history.actions[-steps:].astype(np.int64)
    is_flat = actions.shape[-1] == 1
    flat_actions = np.where(actions[..., 0] == ANY_ACTION, ANY_ACTION, actions[..., 0] if is_flat else _flat(actions, selection))
    observations = None if history.observations is None else fingerprints(history.observations[-steps:]).astype(np.int64)
    masks = None if history.masks is None else fingerprints(history.masks[-steps:] != 0).astype(np.int64)
    providers = [
        sequences
        for market in environment.markets
        for sequences in _provider_sequences(market, selection, has_masks=masks is not None, is_flat=is_flat)
    ]
    for agent in range(actions.shape[1]):
        held = [None if part is None else part[:, agent] for part in (observations, flat_actions, masks)]
        last = [None if part is None else part[-_SEQUENCE_STEPS:] for part in held]
        best = 0
        for provider in providers[agent:] + providers[:agent]:
            parts = max(_matching_parts(last, provider, stride) for stride in {1, repeats})
            if parts == len(held) and len(actions) > _SEQUENCE_STEPS:
                parts = _parts_in_order(held, provider)
            best = max(best, parts)
            if best == len(held):
                break
        else:
            raise changed(name, environment.suspects, *_DIFFERENCES[best])


def _flat(levels: np.ndarray, selection: Selection) -> np.ndarray:
    return np.asarray(np.ravel_multi_index(tuple(np.moveaxis(levels, -1, 0)), selection.sizes, mode="clip"))


def _provider_sequences(market: RecentSteps, selection: Selection, *, has_masks: bool, is_flat: bool) -> Iterator[_Sequences]:
    """Yield the decisions of each provider and its present observation, as a learner of this selection would hold them."""
    observations, levels, masks = market.read()
    is_kept = levels[:, 0, 0] != NO_LEVEL
    is_kept[-1:] = True
    for provider in range(levels.shape[1] if len(levels) else 0):
        received, allowed = levels[is_kept, provider].astype(np.int64), masks[is_kept, provider]
        chosen = received[:, selection.head_indices]
        expected = noop_where_masked(selection.levels(chosen, allowed), allowed)
        has_fixed_levels = (expected == noop_where_masked(received, allowed)).all(axis=1)
        actions = np.where(has_fixed_levels & (chosen[:, 0] != NO_LEVEL), _flat(chosen, selection), _NO_SUCH_ACTION)
        offered = allowed[:, selection.mask_indices]
        offered_hashes = fingerprints(flat_masks(offered, selection.sizes) if is_flat else offered) if has_masks else None
        yield observations[is_kept, provider], actions, offered_hashes


def _parts_in_order(held: list[np.ndarray | None], provider: _Sequences) -> int:
    """Count the sequences, from the first, whose steps the provider has all taken, with any others between them."""
    pairs = []
    for index, (part, recorded) in enumerate(zip(held, provider, strict=True)):
        if part is None or recorded is None:
            continue
        pairs.append((part.tolist(), recorded.tolist()))
        wanted, taken = (zip(*side, strict=True) for side in zip(*pairs, strict=True))
        if not all(step in taken for step in wanted):  # each search goes on where the last has ended
            return index
    return len(held)


def _matching_parts(held: list[np.ndarray | None], provider: _Sequences, stride: int) -> int:
    """Count the sequences, from the first, that all occur at one place among the provider's."""
    places: Any = True
    for index, (part, recorded) in enumerate(zip(held, provider, strict=True)):
        if part is None or recorded is None:
            continue
        span = (len(part) - 1) * stride + 1
        if span > len(recorded):
            return index
        places = places & ((sliding_window_view(recorded, span)[:, ::stride] == part) | (part == ANY_ACTION)).all(axis=1)
        if not places.any():
            return index
    return len(held)
