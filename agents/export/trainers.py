"""Checks that a network was trained on the market's own observations, masks and actions, by what its library keeps."""

# ruff: noqa: SLF001 - the libraries have no public names for their last steps

from functools import partial
from typing import Any

import numpy as np
from stable_baselines3.common.base_class import BaseAlgorithm
from stable_baselines3.common.off_policy_algorithm import OffPolicyAlgorithm
from stable_baselines3.common.vec_env import VecNormalize, unwrap_vec_normalize

from wwwserve.agents.export.environment import (
    ANY_ACTION,
    VOUCH,
    Environment,
    History,
    changed,
    compare,
    is_transparent,
    layers,
    not_comparable,
    read_environment,
)
from wwwserve.agents.export.libraries import MASK, is_experiment
from wwwserve.agents.export.source import ExportSource
from wwwserve.agents.policies.registry import PolicyError
from wwwserve.envs.recent_steps import MAX_STEPS, fingerprints
from wwwserve.envs.selection import Selection

_NEEDS_STATISTICS = "pass vec_normalize=VecNormalize.load(path, env) with the statistics of its training"
_EXPORT_AFTER_LEARNING = "export after it has learned there, at the end of a rollout"
_MIN_VALUES = 32
"""Fewer normalised values may all lie between 0 and 1 by chance."""


def check_training(source: ExportSource, selection: Selection, name: str, interval_s: float) -> None:
    """Raise PolicyError if the training changed what a node passes on as it is, or if that cannot be told.

    interval_s  of the export; a longer one than the market's allows an environment to repeat actions
    """
    trainer = source.trainer
    repeats = max(1, round(interval_s / source.terms.get("decision_interval_s", interval_s)))
    if source.lacks_trainer:
        raise PolicyError(f"{name}: {source.lacks_trainer}. {VOUCH}")
    if isinstance(trainer, BaseAlgorithm):
        if _holds_steps(trainer):
            _compare_model(trainer, selection, name, repeats)
        else:
            _check_normalisation(trainer, source.statistics, name)
            _check_without_steps(trainer, source.statistics, name)
    elif is_experiment(trainer):
        compare(*_read_experiment(trainer), selection, name, repeats)
    elif trainer is not None:
        _check_rllib(trainer, source.module_id, selection, name, repeats)
    elif source.statistics is not None:
        _require_plain(source.statistics, name, "the network comes without its trainer", "pass trainer=model")


def check_statistics_given(source: ExportSource, name: str) -> None:
    """Refuse a model that has plainly lost its VecNormalize, even if the caller vouches for its environment."""
    model = source.trainer
    if not isinstance(model, BaseAlgorithm) or source.statistics is not None or _holds_steps(model):
        return
    seen, original = _last_input(model), model._last_original_obs
    if seen is not None and original is not None and _is_in_range(original) and not _is_in_range(seen):
        way_out = f"{_NEEDS_STATISTICS}, or export a torch module that includes the normalisation"
        raise PolicyError(f"{name}: the model was trained on normalised observations; {way_out}")


def _holds_steps(model: BaseAlgorithm) -> bool:
    return model.get_env() is not None and _history_of(model).latest is not None


def _record_of_0_18(model: BaseAlgorithm) -> dict[str, Any]:
    """Return what the spaces in a zip of 0.18.0 tell of the model's last training, if anything."""
    records = (getattr(space, "shown_observations", None) for space in (model.observation_space, model.action_space))
    return next((record for record in records if record and record["time_ns"] >= model.start_time > 0), {})


def _last_input(model: BaseAlgorithm) -> Any:
    """Return the last observations that the network got, or None: `load` with an environment and `set_env` forget `_last_obs`."""
    return _record_of_0_18(model).get("last_input") if model._last_obs is None else model._last_obs


def _is_in_range(observations: Any) -> bool:
    return bool(0.0 <= observations.min() <= observations.max() <= 1.0)


def _check_normalisation(model: BaseAlgorithm, statistics: VecNormalize | None, name: str) -> None:
    seen, original = _last_input(model), model._last_original_obs  # only VecNormalize and replay buffers set the second
    if statistics is not None and statistics.norm_obs:
        moments: Any = statistics.obs_rms
        if model.num_timesteps and not moments.mean.any():
            raise PolicyError(f"{name}: its VecNormalize is new, and lacks the statistics that normalise; {_NEEDS_STATISTICS}")
        if model.num_timesteps and (original is None or (seen is not None and seen.size >= _MIN_VALUES and _is_in_range(seen))):
            raise PolicyError(f"{name}: the model was trained on raw observations, but its VecNormalize normalises; leave that out")
    elif original is not None and seen is None and statistics is None:
        raise PolicyError(
            f"{name}: the model may have been trained on normalised observations, and has forgotten its last ones; "
            f"{_NEEDS_STATISTICS}, or load it with force_reset=False, which keeps them. {VOUCH}"
        )


def _check_without_steps(model: BaseAlgorithm, statistics: VecNormalize | None, name: str) -> None:
    """Check a model that is new or loaded. The environment that the caller has given it stands for that of its training."""
    env, record = model.get_env() or statistics, _record_of_0_18(model)
    cause = "the trainer holds no step in that environment"
    seen = None if statistics is not None and statistics.norm_obs else _last_input(model)
    if record.get("converters"):
        raise not_comparable(name, sorted(record["converters"]), cause, _EXPORT_AFTER_LEARNING)
    if seen is not None and not (_is_in_range(seen) and (not record or np.isin(fingerprints(seen), record["fingerprints"]).any())):
        raise changed(name, [], "transform observations", "saved observations that the market has not shown")
    if model._last_obs is None and _rollout(model, "actions") is not None:
        raise not_comparable(name, [], "the model's steps are of an environment that it no longer has", "export before set_env")
    terms = getattr(model.action_space, "training_terms", None)
    is_of_0_17 = terms is not None and "format" not in terms and not hasattr(model.action_space, "shown_observations")
    if env is not None:
        _require_plain(env, name, cause, _EXPORT_AFTER_LEARNING)
    elif model.num_timesteps and not (record or is_of_0_17):  # stored models of those releases stay exportable
        way_out = "load it with the environment of its training, as in load(path, env, force_reset=False)"
        raise not_comparable(name, [], "a saved model holds neither its steps nor its wrappers", way_out)


def _require_plain(env: Any, name: str, cause: str, way_out: str) -> None:
    """Refuse an environment with a layer that may change something, other than its VecNormalize."""
    if suspects := read_environment(env, unwrap_vec_normalize(env)).suspects:
        raise not_comparable(name, suspects, cause, way_out)


def _compare_model(model: BaseAlgorithm, selection: Selection, name: str, repeats: int) -> None:
    env, statistics = model.get_env(), model.get_vec_normalize_env()
    environment = read_environment(env, statistics)
    if not environment.suspects:
        return
    history = _history_of(model)
    if statistics is not None and statistics.norm_obs and history.latest is not None:
        chain = list(layers(env))
        outer = [type(layer).__name__ for layer in chain[: chain.index(statistics)] if not is_transparent(layer)]
        original: Any = statistics.get_original_obs()
        if outer and not np.array_equal(np.asarray(statistics.normalize_obs(original)), history.latest):
            got = "others than the last ones of its VecNormalize (unless it has played on since the training)"
            raise changed(name, outer, "transform observations", got)
        history.latest = original
        if not isinstance(model, OffPolicyAlgorithm):  # a replay buffer holds raw observations
            history.observations = None
    compare(environment, history, selection, name, repeats)


def _history_of(model: Any) -> History:
    """Return an empty one unless the model holds actions from its present environment."""
    if model._last_obs is None:
        return History()
    if not isinstance(model, OffPolicyAlgorithm):
        observations, actions, masks = (_rollout(model, key) for key in ("observations", "actions", "action_masks"))
        return History() if actions is None else History(model._last_obs, observations, actions, masks)
    buffer: Any = model.replay_buffer
    steps = min(buffer.size(), (model.num_timesteps - model._num_timesteps_at_start) // model.n_envs - 1, MAX_STEPS)
    places = np.arange(buffer.pos - steps, buffer.pos) % buffer.buffer_size
    return History(np.asarray(model._last_obs), buffer.observations[places], buffer.actions[places]) if steps > 0 else History()


def _rollout(model: Any, key: str) -> np.ndarray | None:
    """Return an array of an on-policy model's buffer as (steps, agents, entries); an update flattens it by agent."""
    buffer: Any = getattr(model, "rollout_buffer", None)
    values = getattr(buffer, key, None)
    if values is None or not buffer.pos:
        return None
    if buffer.generator_ready:
        values = values.reshape(buffer.n_envs, buffer.buffer_size, -1).swapaxes(0, 1)
    return np.asarray(values[: buffer.pos])


def _read_experiment(experiment: Any) -> tuple[Environment, History]:
    """BenchMARL deletes its environment after a run, so `MarketTask`'s callback keeps it, with the last batch."""
    [group] = experiment.group_map
    [key] = experiment.observation_spec[group].keys(True, True)
    kept = next(filter(None, (getattr(callback, "last_collection", None) for callback in experiment.callbacks)), None)
    if kept is None:  # several environments without a batch size may run in other processes, and are like the one of the tests
        return read_environment(experiment.env_func() if experiment.test_env.batch_size else experiment.test_env), History()
    env, batch = kept

    def by_step(values: Any) -> np.ndarray:
        """(markets, steps, providers, ...) -> (steps, agents, entries)."""
        markets, steps, providers = values.shape[:3]
        return np.asarray(values.numpy(force=True).swapaxes(0, 1).reshape(steps, markets * providers, -1))

    observations, masks = by_step(batch[group][key]), batch[group].get(MASK, None)
    history = History(observations[-1], observations, by_step(batch[group, "action"]), None if masks is None else by_step(masks))
    return read_environment(env), history


def _check_rllib(trainer: Any, module_id: str | None, selection: Selection, name: str, repeats: int) -> None:
    """`trainer` is an algorithm or an EnvRunner."""
    group = getattr(trainer, "env_runner_group", None)
    read = partial(_read_runner, module_id=module_id)
    runners = [read(trainer)] if group is None else group.foreach_env_runner(read)
    for connectors, _, _ in runners:
        if connectors:
            raise PolicyError(
                f"{name}: the export leaves out connectors, which may transform observations or actions, got {connectors[0]}; "
                f"train without it, or export a torch module that includes it. {VOUCH}"
            )
    playing = [(environment, history) for _, environment, history in runners if environment is not None]
    if not playing:
        raise not_comparable(name, [], "no EnvRunner of the algorithm has an environment", "export before algorithm.stop()")
    holding = [(environment, history) for environment, history in playing if history.latest is not None]
    for environment, history in holding or playing:
        compare(environment, history, selection, name, repeats)


def _read_runner(runner: Any, module_id: str | None) -> tuple[list[str], Environment | None, History]:
    """Return the connectors that may change something, and the rest of what `compare` needs. It runs in the runner's process."""
    connectors = [
        type(connector).__name__
        for pipeline in (runner._env_to_module, runner._module_to_env)
        for connector in pipeline.connectors
        if type(connector).__name__ == "MeanStdFilter" or not type(connector).__module__.startswith("ray.rllib.connectors.")
    ]
    if runner.env is None:
        return connectors, None, History()
    environment = read_environment(runner.env.unwrapped)
    if not (environment.suspects and environment.markets) or runner._needs_initial_reset:
        return connectors, environment, History()
    episodes = runner._ongoing_episodes
    if module_id is not None:
        episodes = [one for episode in episodes for one in episode.agent_episodes.values() if one.module_id == module_id]
    episodes = [episode for episode in episodes if episode.actions.data]
    if not episodes:  # a runner drops those that have ended
        return connectors, environment, History()
    pairs = [episode.observations.data[-2:] for episode in episodes]
    observations = np.array([[_vector(seen) for seen in pair] for pair in pairs]).swapaxes(0, 1)
    masks = np.array([[seen[MASK] for seen in pair] for pair in pairs]).swapaxes(0, 1) if isinstance(pairs[0][0], dict) else None
    actions = np.array([np.ravel(episode.actions.data[-1]) for episode in episodes])
    actions = np.stack([actions, np.full_like(actions, ANY_ACTION)])
    return connectors, environment, History(observations[-1], observations, actions, masks)


def _vector(observation: Any) -> Any:
    return next(value for key, value in observation.items() if key != MASK) if isinstance(observation, dict) else observation
