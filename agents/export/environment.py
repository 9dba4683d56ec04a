"""Checks that the environment of a training passes observations, masks and actions between market and policy unchanged.

It plays a copy in isolation, so the training's episodes, statistics and records stay as they are. It refuses only a change that is
systematic, and warns of others, such as noise.
"""

import copy
import warnings
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch
from gymnasium import ActionWrapper, ObservationWrapper
from sb3_contrib.common.maskable.policies import MaskableActorCriticPolicy
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.policies import BasePolicy
from stable_baselines3.common.vec_env import DummyVecEnv, SubprocVecEnv, VecEnv, VecEnvWrapper, unwrap_vec_normalize

from wwwserve.agents.policies.export_libraries import is_experiment
from wwwserve.agents.policies.isolation import CAN_ISOLATE, run_isolated
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.agents.training import process_state
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.selection import Selection
from wwwserve.envs.spaces import flat_masks, is_online
from wwwserve.market.action import split_heads
from wwwserve.market.observation import AT

_STEPS, _STEPS_IN_DOUBT = 16, 96
"""The second applies once something differs, to tell noise from a transform."""
_TOLERANCE = 1e-5
_MIN_SAMPLES = 8
_SYSTEMATIC_SHARE = 0.75
"""Of an entry's squared error, which the market's value predicts. A function gives 1, noise 0, and noise that is clipped 0.32."""

Play = Generator[tuple[np.ndarray, np.ndarray | None], np.ndarray, None]
"""Yields the observations and masks that a policy gets, a row for each agent, and is sent its actions."""


class _Findings(NamedTuple):
    refusal: str = ""
    has_other_changes: bool = False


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

    def prepare() -> list[Callable[[], _Findings]]:
        if not (CAN_ISOLATE and _batches(original)) and not _may_transform(original):
            return []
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
        return [partial(_compare, env, play(), selection, statistics, is_flat=is_flat, has_interval=has_interval)]

    _run(prepare, name)


def _may_transform(env: VecEnv) -> bool:
    """Judge by its wrappers an environment whose markets cannot be watched, as in other processes."""
    packages = {type(layer).__module__.partition(".")[0] for layer in _layers(env) if isinstance(layer, VecEnvWrapper)}
    if packages - {"stable_baselines3", "supersuit"}:
        return True
    return isinstance(env.unwrapped, SubprocVecEnv | DummyVecEnv) and any(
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

    def prepare() -> list[Callable[[], _Findings]]:
        originals = [experiment.test_env]
        if experiment.test_env.batch_size:  # otherwise the training runs several like it, perhaps in other processes
            collector = getattr(experiment, "collector", None)
            running = getattr(experiment, "rollout_env", getattr(collector, "env", None))
            originals.append(experiment.env_func() if running is None else running)
        envs = map(_copy_env, originals)
        return [partial(_compare, env, play(env), selection, None, is_flat=True, has_interval=has_interval) for env in envs]

    _run(prepare, name)


def _run(prepare: Callable[[], list[Callable[[], _Findings]]], name: str) -> None:
    """`prepare` copies the environments, and returns the comparison of each."""
    advice = "make sure that no wrapper or transform changes observations or actions, as the export leaves them out"
    try:
        with process_state.borrowed(), torch.no_grad(), warnings.catch_warnings():
            warnings.simplefilter("ignore")  # they would be about the copy
            findings = [run_isolated(compare) for compare in prepare()]
    except Exception as error:  # noqa: BLE001 - a wrapper may hold anything, such as a socket
        warnings.warn(f"{name}: export cannot play a copy of the training's environment ({error!r}); {advice}", stacklevel=2)
        return
    if refusal := next(filter(None, (one.refusal for one in findings)), None):
        raise PolicyError(f"{name}: {refusal}")
    if any(one.has_other_changes for one in findings):
        warnings.warn(
            f"{name}: the training's environment adds random noise, or changes some observations, masks or actions; "
            "the export leaves that out",
            stacklevel=2,
        )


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
    if not CAN_ISOLATE:
        raise OSError("this system has no fork, without which its wrappers would record the steps")
    if not _batches(env):  # a copy would share the pipes to its workers
        raise LookupError("it holds no market in this process")
    layers = list(_layers(env))
    wrappers = [layer for layer in layers if isinstance(layer, VecEnvWrapper)]
    memo: dict[int, Any] = {id(wrapper): object.__new__(type(wrapper)) for wrapper in wrappers}
    memo |= {id(writer): None for layer in layers if (writer := getattr(layer, "__dict__", {}).get("results_writer"))}
    memo |= {id(members): members for wrapper in wrappers if (members := vars(wrapper).get("class_attributes"))}
    held = (value for layer in layers for value in getattr(layer, "__dict__", {}).values())
    models = [value for value in held if isinstance(value, BasePolicy | BaseAlgorithm)]
    memo |= {id(part): part for model in models for part in (model.modules() if isinstance(model, BasePolicy) else [model])}
    for wrapper in wrappers:
        vars(memo[id(wrapper)]).update(copy.deepcopy(vars(wrapper), memo))
    return copy.deepcopy(env, memo)


def _compare(env: Any, play: Play, selection: Selection, statistics: Any, *, is_flat: bool, has_interval: bool) -> _Findings:
    """Take random allowed actions. An agent is recognised by its observation, since wrappers may reorder or omit agents."""
    seen, seen_masks = next(play)
    batches = _batches(env)
    received = [_record_levels(batch) for batch in batches]
    random = np.random.default_rng(0)
    learned = selection.mask_indices
    repeats: list[int] = []
    observed: list[np.ndarray] = []  # pairs of the market's observations and the policy's
    acted: list[np.ndarray] = []  # triples of the agent, the policy's levels and the market's
    is_narrowed: list[bool] = []  # for each decision under a mask
    gap, has_other_levels = 0.0, False

    while len(repeats) < (_STEPS_IN_DOUBT if gap > _TOLERANCE or has_other_levels or any(is_narrowed) else _STEPS):
        raw = np.concatenate([np.concatenate(batch.observations) for batch in batches])
        masks = np.concatenate([np.concatenate(batch.masks) for batch in batches])
        is_offline = ~is_online(raw)
        expected, distances = _expected(raw, seen, selection, statistics)
        nearest = distances.argmin(axis=1)
        is_present = seen.any(axis=1) & ~_is_seat_of_other(raw, seen, selection, statistics)  # absent agents get rows of zeros
        gap = max(gap, np.nan_to_num(distances.min(axis=1)[is_present], nan=np.inf).max(initial=0.0))
        observed.append(np.stack([expected[nearest], seen])[:, is_present])
        agents, rows = np.nonzero((distances <= _TOLERANCE) & is_present[:, None])
        allowed = masks[:, learned] != 0
        if seen_masks is not None:
            offered = flat_masks(allowed, selection.sizes) != 0 if is_flat else allowed
            has_all = (offered[rows] <= seen_masks[agents]).all(axis=1)
            is_narrowed += np.isin(agents[~is_offline[rows]], agents[has_all | is_offline[rows]], invert=True).tolist()
        heads = split_heads(allowed[nearest] * random.random(allowed[nearest].shape), selection.sizes)
        actions = np.stack([head.argmax(axis=1) for head in heads], axis=1)
        seen, seen_masks = play.send(np.ravel_multi_index(tuple(actions.T), selection.sizes) if is_flat else actions)
        levels = np.concatenate([steps[0] for steps in received])
        chosen = selection.levels(actions[agents], masks[rows]) if len(agents) else levels[rows]
        is_same = (levels[rows] == chosen).all(axis=1)
        has_other_mask = (allowed[rows] != allowed[nearest[agents]]).any(axis=1)
        is_altered = ~np.isin(agents, agents[is_same | has_other_mask | is_offline[rows]])
        has_other_levels |= bool(is_altered.any())
        counts = (is_same & ~is_offline[rows]) | is_altered
        acted.append(np.stack(np.broadcast_arrays(agents[:, None], chosen, levels[rows]))[:, counts])
        repeats.append(min(map(len, received)))
        for steps in received:
            steps.clear()

    if 2 * sum(is_narrowed) > len(is_narrowed):
        got, way_out = "forbidden actions that the market allows", "choose `heads` and `fixed_levels`"
        return _refusal(env, "narrow the action mask", got, way_out)
    if gap > _TOLERANCE and _transforms_observations(*np.concatenate(observed, axis=1)):
        return _refusal(env, "transform observations", f"entries that differ from the market's by {gap:.2g}")
    if has_other_levels and _transforms_actions(*np.concatenate(acted, axis=1)):
        return _refusal(env, "transform actions", "other levels in the market than the policy chose")
    if np.median(repeats) > 1 and not has_interval:
        return _refusal(env, "skip decisions", f"{max(repeats)} steps for each action", "pass the policy's own decision_interval_s")
    return _Findings(has_other_changes=bool(gap > _TOLERANCE or has_other_levels or any(is_narrowed)))


def _refusal(env: Any, rule: str, got: str, way_out: str = "export a torch module that includes it") -> _Findings:
    layers = [layer for layer in _layers(env) if not isinstance(layer, BatchedMarket)]
    transforms = [part for layer in layers if isinstance(layer, torch.nn.Module) for part in layer.modules()]
    names = ", ".join(dict.fromkeys(type(part).__name__ for part in [*layers, *transforms]))
    keep = "call model.set_env(plain_env) first" if isinstance(env, VecEnv) else "export the policy's layers as a torch module"
    return _Findings(
        f"the training's environment must not {rule}, as a node runs the network alone, got {got} from {names}; "
        f"train without the wrapper or transform that does this, or {way_out}. If it only serves the training, {keep}"
    )


def _expected(raw: np.ndarray, seen: np.ndarray, selection: Selection, statistics: Any) -> tuple[np.ndarray, np.ndarray]:
    """Return what the export would see of each provider, and its distance from what each agent sees, (agents, providers)."""
    expected = raw[:, selection.entry_indices]
    expected = statistics.normalize_obs(expected) if statistics else expected
    return expected, torch.cdist(torch.tensor(seen).float(), torch.tensor(expected).float(), p=np.inf).numpy()


def _is_seat_of_other(raw: np.ndarray, seen: np.ndarray, selection: Selection, statistics: Any) -> np.ndarray:
    """Mark the agents that are shown as offline while an opponent plays their provider, unless that leaves none."""
    hidden = raw.copy()
    hidden[:, AT.online] = 0.0
    is_hidden = (_expected(hidden, seen, selection, statistics)[1] <= _TOLERANCE).any(axis=1)
    return np.asarray(is_hidden & (AT.online in selection.entry_indices) & (not is_hidden.all()))


def _transforms_observations(raw: np.ndarray, seen: np.ndarray) -> bool:
    """Whether most observations differ, and the error of some entry follows from the market's value or repeats an earlier one."""
    error = seen.astype(np.float64) - raw
    differs = ~(np.abs(error) <= _TOLERANCE)
    if 2 * differs.any(axis=1).sum() <= len(raw):
        return False
    error = np.take_along_axis(error, raw.argsort(axis=0, kind="stable"), axis=0)  # neighbours now have similar values
    is_noise = (error[1:] * error[:-1]).sum(axis=0) < _SYSTEMATIC_SHARE * np.square(error).sum(axis=0)
    is_late = 2 * len({row.tobytes() for row in raw} & {row.tobytes() for row in seen.astype(raw.dtype)}) > len(raw)
    return is_late or bool((~is_noise & (differs.sum(axis=0) >= _MIN_SAMPLES)).any())


def _transforms_actions(agents: np.ndarray, chosen: np.ndarray, received: np.ndarray) -> bool:
    """Whether each agent that often decides has a level that never arrives; all arrays are (decisions, heads)."""

    def loses_a_level(rows: np.ndarray) -> bool:
        is_level = chosen[rows, :, None] == np.arange(chosen.max() + 1)
        arrives = is_level & (chosen == received)[rows, :, None]
        return bool(((is_level.sum(axis=0) >= _MIN_SAMPLES) & ~arrives.any(axis=0)).any())

    decisions = np.bincount(agents[:, 0])
    return all(loses_a_level(agents[:, 0] == agent) for agent in np.flatnonzero(4 * decisions > 3 * decisions.max()))


def _record_levels(batch: Any) -> list[np.ndarray]:
    """Return a list that grows by the levels, (rows, heads), of each step of the batch."""
    steps = []
    step = batch.step

    def recording_step(levels: np.ndarray, *args: Any, **kwargs: Any) -> Any:
        steps.append(np.array(levels).reshape(batch.rewards.size, -1))
        return step(levels, *args, **kwargs)

    batch.step = recording_step
    return steps
