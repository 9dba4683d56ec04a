"""The market as a task of BenchMARL."""

import hashlib
import inspect
import math
import pickle
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from functools import partial
from pathlib import Path
from typing import Any

from benchmarl.environments.common import TaskClass
from benchmarl.experiment import Callback, Experiment
from torchrl.data import Composite
from torchrl.envs import EnvBase, RewardScaling, Transform

from wwwserve import MARKETS
from wwwserve.conf import YAML
from wwwserve.envs.attributes import Computed
from wwwserve.envs.env import MarketView
from wwwserve.envs.scenario import Scenario
from wwwserve.envs.torchrl_env import GROUP, MarketTorchEnv

_SET_BY_EXPERIMENT = {
    "networks": "on_policy_n_envs_per_worker or off_policy_n_envs_per_worker",
    "seed": "seed",
    "device": "sampling_device",
}
_DEFAULTS = {name: parameter.default for name, parameter in inspect.signature(MarketView).parameters.items()}
_DEFAULTS |= MARKETS["v4"] | {"actions": "flat", "reward_scale": 1.0}
_WITHOUT_EFFECT_ON_RESULTS = ("render_mode", "mask")
_NETWORKS_PER_FRAME = 2**20
"""A start at frame f trains on its seed's networks from f times this index, and evaluates on those half as many further up."""


class _SeparateEpisodes(Callback):  # type: ignore[misc]  # BenchMARL has an environment of its own
    """BenchMARL gives its training, its evaluation and each resumed run the same seed. This gives each its own episodes."""

    last_collection: tuple[EnvBase, Any] | None = None
    """The training's environment and its last batch, which `export` compares."""

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"last_collection": None}  # BenchMARL pickles the callbacks of each experiment that is given them

    @property
    def _training_env(self) -> EnvBase:
        experiment = self.experiment
        return experiment.rollout_env if experiment.config.collect_with_grad else experiment.collector.env

    def on_setup(self) -> None:
        self._move_evaluation(0)

    def on_batch_collected(self, batch: Any) -> None:
        self.last_collection = self._training_env, batch

    def on_load_state_dict(self, state_dict: dict[str, Any]) -> None:
        if self.last_collection:  # a running experiment goes on to new episodes by itself
            return
        experiment, env = self.experiment, self._training_env
        first_network = experiment.total_frames * _NETWORKS_PER_FRAME
        env.skip_networks(first_network, env.current_seed)
        if not experiment.config.collect_with_grad:
            experiment.collector.reset()  # it has already begun the first episodes of the seed
        if not experiment.config.evaluation_static:
            self._move_evaluation(first_network)

    def _move_evaluation(self, first_network: int) -> None:
        self.experiment.test_env.skip_networks(first_network + _NETWORKS_PER_FRAME // 2, self._training_env.current_seed)


class MarketTask(TaskClass):  # type: ignore[misc]  # BenchMARL has an environment of its own
    """A task for BenchMARL's `Experiment`, on a `MarketTorchEnv`. All providers form the group `providers`.

    reward_scale   multiplies the rewards, also in BenchMARL's logs
    arguments      those of `market_v4.parallel_env`, as `MarketTorchEnv` takes them
    errors         ValueError for `actions="levels"`, and for a function that cannot be pickled

    `experiment.test_env` has the attributes of the environment, such as `batch`, `selection` and `action_space`.
    Evaluations and resumed runs play episodes of their own. Unless you assign it, `name` is "market" for the default task,
    and ends in a hash of the arguments for any other.
    """

    def __init__(self, scenario: str | Path | Scenario = "wwwserve", *, reward_scale: float = 1.0, **arguments: Any) -> None:
        if arguments.get("actions", "flat") != "flat":
            raise ValueError(
                f"MarketTask: actions must be flat, as BenchMARL draws one number for each agent, got {arguments['actions']!r}; "
                "leave it out, and choose `heads` for fewer actions"
            )
        if not 0 < reward_scale < math.inf:
            raise ValueError(f"MarketTask: reward_scale must be > 0, got {reward_scale}")
        for key, value in arguments.items():
            if key in _SET_BY_EXPERIMENT:
                raise ValueError(f"MarketTask: {key} must be left out, got {value}; set the experiment's {_SET_BY_EXPERIMENT[key]}")
            try:
                pickle.dumps(value)
            except pickle.PicklingError, AttributeError:
                raise ValueError(
                    f"MarketTask: {key} must be picklable, as BenchMARL stores its task, got {value!r}; "
                    "define the function with `def` at the top of a module"
                ) from None
        super().__init__("market", {"scenario": scenario, "reward_scale": reward_scale, **arguments})
        self.__dict__.pop("name", None)  # only an assigned one is stored

    def _default_name(self) -> str:
        """BenchMARL merges the results of tasks that have the same name."""
        given = {key: _describe(value) for key, value in self.config.items() if key not in _WITHOUT_EFFECT_ON_RESULTS}
        changed = {key: text for key, text in given.items() if text != _describe(_DEFAULTS.get(key))}
        if type(self) is not MarketTask:
            changed["class"] = type(self).__qualname__
        return f"market_{hashlib.sha256(_describe(changed).encode()).hexdigest()[:8]}" if changed else "market"

    name = Computed(_default_name)

    @staticmethod
    def env_name() -> str:
        return "wwwserve"

    def get_env_fun(self, num_envs: int, continuous_actions: bool, seed: int | None, device: Any) -> Callable[[], EnvBase]:
        arguments = {key: value for key, value in self.config.items() if key != "reward_scale"}
        return partial(MarketTorchEnv, networks=num_envs, seed=seed, device=device, **arguments)

    def get_env_transforms(self, env: EnvBase) -> list[Transform]:
        scale = self.config["reward_scale"]
        return [] if scale == 1 else [RewardScaling(0.0, scale, in_keys=[(GROUP, "reward")])]

    def supports_continuous_actions(self) -> bool:
        return False

    def supports_discrete_actions(self) -> bool:
        return True

    def max_steps(self, env: EnvBase) -> int:
        return int(min(env.batch.steps_per_episode, env.max_cycles))

    def has_render(self, env: EnvBase) -> bool:
        return bool(env.render_mode == "rgb_array")

    def group_map(self, env: EnvBase) -> dict[str, list[str]]:
        return dict(env.group_map)

    def observation_spec(self, env: EnvBase) -> Composite:
        return _spec_in_group(env, "observation")

    def action_mask_spec(self, env: EnvBase) -> Composite:
        return _spec_in_group(env, "action_mask")

    def state_spec(self, env: EnvBase) -> Composite:
        return Composite(state=env.full_observation_spec_unbatched["state"])

    def info_spec(self, env: EnvBase) -> None:
        return None

    def action_spec(self, env: EnvBase) -> Composite:
        for experiment in _callers("_setup_task"):  # BenchMARL has no hook by which a task adds a callback
            if isinstance(experiment, Experiment) and experiment.task is self and hasattr(env, "skip_networks"):
                _add_callback(experiment)
        return env.full_action_spec_unbatched


def _callers(method: str) -> Iterator[Any]:
    """Yield the objects whose `method` is on the call stack."""
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_name == method:
            yield frame.f_locals.get("self")
        frame = frame.f_back


def _add_callback(experiment: Experiment) -> None:
    if not any(isinstance(callback, _SeparateEpisodes) for callback in experiment.callbacks):
        experiment.callbacks = [*experiment.callbacks, _SeparateEpisodes()]  # the list is the user's
        experiment.callbacks[-1].experiment = experiment


def _describe(value: Any) -> str:
    """Write an argument as text that is the same in every process. A YAML file counts by its content."""
    if isinstance(value, str | Path):
        is_file = str(value).lower().endswith(YAML) and Path(value).is_file()
        return repr(Path(value).read_text("utf-8") if is_file else str(value))
    if value is None or isinstance(value, int | float):
        return repr(value if value is None else float(value))
    if isinstance(value, Mapping):
        return repr(sorted((str(key), _describe(part)) for key, part in value.items()))
    if isinstance(value, list | tuple | set | frozenset):
        parts = [_describe(part) for part in value]
        return repr(parts if isinstance(value, list | tuple) else sorted(parts))
    if is_dataclass(value) and not isinstance(value, type):
        return type(value).__qualname__ + _describe({field.name: getattr(value, field.name) for field in fields(value)})
    return _describe(value.tolist()) if hasattr(value, "tolist") else pickle.dumps(value, protocol=4).hex()


def _spec_in_group(env: EnvBase, key: str) -> Composite:
    group = env.full_observation_spec_unbatched[GROUP]
    return Composite({GROUP: Composite({key: group[key]}, shape=group.shape)})
