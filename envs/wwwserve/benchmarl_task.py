"""The market as a task of BenchMARL."""

import math
import pickle
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from benchmarl.environments.common import TaskClass
from torchrl.data import Composite
from torchrl.envs import EnvBase, RewardScaling, Transform

from wwwserve.envs.scenario import Scenario
from wwwserve.envs.torchrl_env import GROUP, MarketTorchEnv

_SET_BY_EXPERIMENT = {
    "networks": "on_policy_n_envs_per_worker or off_policy_n_envs_per_worker",
    "seed": "seed",
    "device": "sampling_device",
}


class MarketTask(TaskClass):  # type: ignore[misc]  # BenchMARL has an environment of its own
    """A task for BenchMARL's `Experiment`, on a `MarketTorchEnv`. All providers form the group `providers`.

    reward_scale   multiplies the rewards, also in BenchMARL's logs
    arguments      those of `market_v4.parallel_env`, as `MarketTorchEnv` takes them
    errors         ValueError for `actions="levels"`, and for a function that cannot be pickled

    `experiment.test_env` has the attributes of the environment, such as `batch`, `selection` and `action_space`.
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
            except (pickle.PicklingError, AttributeError):
                raise ValueError(
                    f"MarketTask: {key} must be picklable, as BenchMARL stores its task, got {value!r}; "
                    "define the function with `def` at the top of a module"
                ) from None
        super().__init__("market", {"scenario": scenario, "reward_scale": reward_scale, **arguments})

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
        return env.full_action_spec_unbatched


def _spec_in_group(env: EnvBase, key: str) -> Composite:
    group = env.full_observation_spec_unbatched[GROUP]
    return Composite({GROUP: Composite({key: group[key]}, shape=group.shape)})
