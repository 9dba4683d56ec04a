"""Checks that the environment of a training passes observations, masks and actions between market and policy unchanged.

It plays a copy, so the episodes and statistics of the training stay as they are.
"""

import copy
import warnings
from collections.abc import Callable, Generator, Iterator
from typing import Any

import numpy as np
import torch
from gymnasium import ActionWrapper, ObservationWrapper
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import SubprocVecEnv, VecEnv, VecEnvWrapper, unwrap_vec_normalize

from wwwserve.agents.policies.export_libraries import is_experiment
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.agents.training import process_state
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks, is_online
from wwwserve.market.action import split_heads

_STEPS, _STEPS_IN_DOUBT = 16, 96
"""The second applies once something differs, to tell noise from a transform."""
_TOLERANCE = 1e-5
_MAX_NOISE = 0.2
"""Root mean square of noise on observations, whose entries lie between 0 and 1."""

Play = Generator[tuple[np.ndarray, np.ndarray | None], np.ndarray, None]
"""Yields the observations and masks that a policy gets, a row for each agent, and is sent its actions."""


def check_environment(trainer: object, selection: Selection, name: str, *, has_interval: bool) -> None:
    """Raise PolicyError if the policy of an SB3 model or a BenchMARL experiment does not meet the market directly.

    has_interval  whether the caller states the decision interval, which allows an environment to repeat actions
    """
    if isinstance(trainer, BaseAlgorithm):
        _check_model(trainer, selection, name, has_interval=has_interval)
    elif is_experiment(trainer):
        _check_experiment(trainer, selection, name, has_interval=has_interval)


def _check_model(model: BaseAlgorithm, selection: Selection, name: str, *, has_interval: bool) -> None:
    """Check the environment of an SB3 model. Its outermost VecNormalize may change observations, as the export includes it."""
    original = model.get_env()
    if original is None:
        return

    def check() -> bool:
        if not _batches(original) and not _may_transform(original):
            return False
        env = _copy_env(original)
        statistics = unwrap_vec_normalize(env)
        if statistics is not None:
            statistics.training = False

        def play() -> Play:
            seen = env.reset()
            while True:
                has_masks = isinstance(model.policy, MaskableActorCriticPolicy) and env.has_attr("action_masks")
                actions = yield seen, np.stack(env.env_method("action_masks")) if has_masks else None
                seen = env.step(actions)[0]

        is_flat = not model.action_space.shape
        return _compare(env, play(), selection, name, statistics, is_flat=is_flat, has_interval=has_interval)

    _run(check, name)


def _may_transform(env: VecEnv) -> bool:
    """Judge by its wrappers an environment whose markets cannot be watched, as in other processes."""
    packages = {type(layer).__module__.partition(".")[0] for layer in _layers(env) if isinstance(layer, VecEnvWrapper)}
    if packages - {"stable_baselines3", "supersuit"}:
        return True
    return isinstance(env.unwrapped, SubprocVecEnv) and any(
        env.env_is_wrapped(ObservationWrapper) + env.env_is_wrapped(ActionWrapper)
    )


def _check_experiment(experiment: Any, selection: Selection, name: str, *, has_interval: bool) -> None:
    """Check the environments in which a BenchMARL experiment trains and evaluates."""
    [group] = experiment.group_map
    [key] = experiment.observation_spec[group].keys(True, True)

    def play(env: Any) -> Play:
        data = env.reset()
        while True:
            seen, masks = data[group][key], data[group].get("action_mask", None)
            actions = yield seen.flatten(0, -2).numpy(force=True), None if masks is None else masks.flatten(0, -2).numpy(force=True)
            blank = env.full_action_spec[group, "action"].zero()
            data[group, "action"] = torch.as_tensor(actions).reshape(blank.shape).to(blank)
            data = env.step_and_maybe_reset(data)[1]

    def check() -> bool:
        originals = [experiment.test_env]
        if experiment.test_env.batch_size:  # otherwise the training runs several like it, perhaps in other processes
            collector = getattr(experiment, "collector", None)
            running = getattr(experiment, "rollout_env", getattr(collector, "env", None))
            originals.append(experiment.env_func() if running is None else running)
        envs = map(_copy_env, originals)
        return True in [_compare(env, play(env), selection, name, None, is_flat=True, has_interval=has_interval) for env in envs]

    _run(check, name)


def _run(check: Callable[[], bool], name: str) -> None:
    """`check` returns whether it has found noise."""
    try:
        with process_state.borrowed(), torch.no_grad(), warnings.catch_warnings():
            warnings.simplefilter("ignore")  # they would be about the copy
            has_noise = check()
    except PolicyError:
        raise
    except Exception as error:  # noqa: BLE001 - a wrapper may hold anything, such as a socket
        warnings.warn(
            f"{name}: export cannot play a copy of the training's environment ({error!r}); "
            "make sure that no wrapper or transform changes observations or actions, as the export leaves them out",
            stacklevel=2,
        )
    else:
        if has_noise:
            warnings.warn(f"{name}: the training's environment adds random noise, which the export leaves out", stacklevel=2)


def _layers(env: Any, visited: set[int] | None = None) -> Iterator[Any]:
    """Yield an environment and all that it wraps, down to the batches of markets."""
    visited = set() if visited is None else visited
    if id(env) in visited or not hasattr(type(env), "step"):
        return
    visited.add(id(env))
    yield env
    attributes = getattr(env, "__dict__", {})
    for value in [*attributes.values(), *attributes.get("_modules", {}).values()]:
        for inner in value if isinstance(value, list | tuple) else [value]:
            yield from _layers(inner, visited)


def _batches(env: Any) -> list[BatchedMarket]:
    return [layer for layer in _layers(env) if isinstance(layer, BatchedMarket)]


def _copy_env(env: Any) -> Any:
    """Copy SB3's wrappers by their attributes, as `deepcopy` fails on them. A copy shares models, and writes no monitor file."""
    if not _batches(env):  # a copy would share the pipes to its workers
        raise LookupError("it holds no market in this process")
    layers = list(_layers(env))
    wrappers = [layer for layer in layers if isinstance(layer, VecEnvWrapper)]
    memo: dict[int, Any] = {id(wrapper): object.__new__(type(wrapper)) for wrapper in wrappers}
    memo |= {id(writer): None for layer in layers if (writer := getattr(layer, "__dict__", {}).get("results_writer"))}
    memo |= {id(members): members for wrapper in wrappers if (members := vars(wrapper).get("class_attributes"))}
    held = (value for layer in layers for value in getattr(layer, "__dict__", {}).values())
    memo |= {id(value): value for value in held if isinstance(value, BasePolicy | BaseAlgorithm)}
    for wrapper in wrappers:
        vars(memo[id(wrapper)]).update(copy.deepcopy(vars(wrapper), memo))
    return copy.deepcopy(env, memo)


def _compare(env: Any, play: Play, selection: Selection, name: str, statistics: Any, *, is_flat: bool, has_interval: bool) -> bool:
    """Take random allowed actions; return whether the environment adds noise, which only serves the training.

    An agent is recognised by its observation, since wrappers may reorder or omit agents.
    """
    seen, seen_masks = next(play)
    batches = _batches(env)
    received = [_record_levels(batch) for batch in batches]
    random = np.random.default_rng(0)
    learned = selection.mask_indices
    repeats: list[int] = []
    observed: list[np.ndarray] = []  # pairs of the market's observations and the policy's
    acted: list[np.ndarray] = []  # pairs of the policy's levels and the market's
    gap, has_other_levels = 0.0, False

    def refusal(rule: str, got: str, way_out: str = "") -> PolicyError:
        transforms = [part for layer in _layers(env) if isinstance(layer, torch.nn.Module) for part in layer.modules()]
        names = ", ".join(dict.fromkeys(type(part).__name__ for part in [*_layers(env), *transforms] if part not in batches))
        keep = "call model.set_env(plain_env) first" if isinstance(env, VecEnv) else "export the policy's layers as a torch module"
        return PolicyError(
            f"{name}: the training's environment must not {rule}, as a node runs the network alone, got {got} from {names}; "
            f"train without the wrapper or transform that does this, or {way_out or 'export a torch module that includes it'}. "
            f"If it only serves the training, {keep}"
        )

    while len(repeats) < (_STEPS_IN_DOUBT if gap > _TOLERANCE or has_other_levels else _STEPS):
        raw = np.concatenate([np.concatenate(batch.observations) for batch in batches])
        masks = np.concatenate([np.concatenate(batch.masks) for batch in batches])
        expected = raw[:, selection.entry_indices]
        expected = statistics.normalize_obs(expected) if statistics else expected
        distances = torch.cdist(torch.tensor(seen).float(), torch.tensor(expected).float(), p=np.inf).numpy()
        nearest = distances.argmin(axis=1)
        is_present = seen.any(axis=1)  # wrappers fill the rows of absent agents with zeros
        gap = max(gap, np.nan_to_num(distances.min(axis=1)[is_present], nan=np.inf).max(initial=0.0))
        pair = np.stack([expected[nearest], seen])[:, is_present]
        observed.append(statistics.unnormalize_obs(pair) if statistics else pair)
        agents, rows = np.nonzero(distances <= _TOLERANCE)
        is_offline = ~is_online(raw)[rows]
        allowed = masks[:, learned] != 0
        if seen_masks is not None:
            offered = flat_masks(allowed, selection.sizes) != 0 if is_flat else allowed
            has_all = (offered[rows] <= seen_masks[agents]).all(axis=1)
            if not np.isin(agents, agents[has_all | is_offline]).all():
                raise refusal(
                    "narrow the action mask", "forbidden actions that the market allows", "choose `heads` and `fixed_levels`"
                )
        heads = split_heads(allowed[nearest] * random.random(allowed[nearest].shape), selection.sizes)
        actions = np.stack([head.argmax(axis=1) for head in heads], axis=1)
        seen, seen_masks = play.send(np.ravel_multi_index(tuple(actions.T), selection.sizes) if is_flat else actions)
        levels = np.concatenate([steps[0] for steps in received])
        chosen = selection.levels(actions[agents], masks[rows]) if len(agents) else levels[rows]
        is_same = (levels[rows] == chosen).all(axis=1)
        has_other_mask = (allowed[rows] != allowed[nearest[agents]]).any(axis=1)
        is_altered = ~np.isin(agents, agents[is_same | has_other_mask | is_offline])
        has_other_levels |= bool(is_altered.any())
        acted.append(np.stack([chosen, levels[rows]])[:, is_same | is_altered])
        repeats.append(min(map(len, received)))
        for steps in received:
            steps.clear()
    if gap > _TOLERANCE and not _is_noise(*np.concatenate(observed, axis=1)):
        raise refusal("transform observations", f"entries that differ from the market's by {gap:.2g}")
    if has_other_levels and not _is_exploration(*np.concatenate(acted, axis=1)):
        raise refusal("transform actions", "other levels in the market than the policy chose")
    if np.median(repeats) > 1 and not has_interval:
        raise refusal("skip decisions", f"{max(repeats)} steps for each action", "pass the policy's own decision_interval_s")
    return bool(gap > _TOLERANCE or has_other_levels)


def _is_noise(raw: np.ndarray, seen: np.ndarray) -> bool:
    """Return whether the differences are small, shift no entry, and vary even where the market's entry does not."""
    error = seen - raw
    spread = error.std(axis=0)
    is_random = (spread[raw.std(axis=0) <= _TOLERANCE] > _TOLERANCE).any()
    return bool(
        is_random and (np.abs(error.mean(axis=0)) <= spread + _TOLERANCE).all() and np.sqrt(np.mean(error**2)) <= _MAX_NOISE
    )


def _is_exploration(chosen: np.ndarray, received: np.ndarray) -> bool:
    """Return whether each level often arrives as chosen, and is otherwise replaced by various others."""
    is_kept = chosen == received
    heads = np.broadcast_to(np.arange(chosen.shape[1]), chosen.shape)
    replacements = {*zip(heads[~is_kept].tolist(), received[~is_kept].tolist(), strict=True)}
    kept = [is_kept[chosen[:, head] == level, head] for head in heads[0] for level in np.unique(chosen[:, head])]
    return len(replacements) > 2 and all(one.mean() > 0.25 for one in kept if len(one) >= 8)


def _record_levels(batch: Any) -> list[np.ndarray]:
    """Return a list that grows by the levels, (rows, heads), of each step of the batch."""
    steps = []
    step = batch.step

    def recording_step(levels: np.ndarray, *args: Any, **kwargs: Any) -> Any:
        steps.append(np.array(levels).reshape(batch.rewards.size, -1))
        return step(levels, *args, **kwargs)

    batch.step = recording_step
    return steps
