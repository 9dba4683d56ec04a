"""Compares BenchMARL's IPPO on MarketTask and on TorchRL's PettingZooWrapper; run it in the .venv-torchrl of `make adapters`.

Both learn commit and price with the same settings, and take turns. The CPU time covers collection and updates, not the setup.
"""

import tempfile
import time
from collections.abc import Callable
from typing import Any

import torch
from benchmarl.algorithms import IppoConfig
from benchmarl.environments.pettingzoo.common import PettingZooClass
from benchmarl.experiment import Experiment, ExperimentConfig
from benchmarl.models.mlp import MlpConfig
from torchrl.envs.libs.pettingzoo import PettingZooWrapper

from benchmarks.measure import command_line, ratios, report, show, spread
from wwwserve import MarketTask, market_v4

HEADS = ["commit", "price"]
NETWORKS, FRAMES_PER_UPDATE = 16, 512


class WrappedTask(PettingZooClass):  # type: ignore[misc]  # BenchMARL has an environment of its own
    def get_env_fun(self, num_envs: int, continuous_actions: bool, seed: int, device: str) -> Callable[[], Any]:
        def make() -> Any:
            market = market_v4.parallel_env(actions="flat", mask="observation", **self.config)
            market.batch.world  # noqa: B018 - ends the warm-up, so that both tasks run compiled rules
            groups = {"providers": market.possible_agents}
            return PettingZooWrapper(
                market, group_map=groups, return_state=True, categorical_actions=True, seed=seed, device=device
            )

        return make

    def supports_discrete_actions(self) -> bool:
        return True

    def supports_continuous_actions(self) -> bool:
        return False

    def has_state(self) -> bool:
        return True

    def max_steps(self, env: Any) -> int:
        return 10_000


def agent_steps_per_cpu_s(task: Any, updates: int, seed: int) -> float:
    settings, model = ExperimentConfig.get_from_yaml(), MlpConfig.get_from_yaml()
    model.num_cells = [64, 64]
    settings.max_n_frames, settings.evaluation, settings.loggers = updates * FRAMES_PER_UPDATE, False, []
    settings.on_policy_collected_frames_per_batch, settings.on_policy_n_envs_per_worker = FRAMES_PER_UPDATE, NETWORKS
    settings.on_policy_minibatch_size, settings.on_policy_n_minibatch_iters = 86, 4
    with tempfile.TemporaryDirectory() as settings.save_folder:
        experiment = Experiment(task, IppoConfig.get_from_yaml(), model, seed, settings)
        began_s = time.process_time()
        experiment.run()
        return float(experiment.total_frames * len(experiment.group_map["providers"]) / (time.process_time() - began_s))


def main() -> None:
    args = command_line("torchrl_speed", __doc__, "one pair of runs, of one update each").parse_args()
    pairs, updates = (1, 1) if args.quick else (3, 4)  # four updates cover an episode
    torch.set_num_threads(1)
    tasks = {"MarketTask": MarketTask(heads=HEADS), "PettingZooWrapper": WrappedTask("market", {"heads": HEADS})}
    agent_steps_per_cpu_s(tasks["MarketTask"], 1, seed=0)  # loads the rules
    rates: dict[str, list[float]] = {name: [] for name in tasks}
    for seed in range(pairs):
        for name, task in tasks.items():
            rates[name].append(agent_steps_per_cpu_s(task, updates, seed))
    ratio = ratios(*rates.values())
    rows = [[name, spread(values).text()] for name, values in rates.items()]
    show("IPPO", ["task", "agent-steps per CPU s"], [*rows, ["ratio", ratio.text(".1f")]])
    report("torchrl_speed", {"agent_steps_per_cpu_s": rates, "ratio": ratio._asdict()}, args.json)


if __name__ == "__main__":
    main()
