"""What a check compares, on which engines, and how long that takes."""

import argparse
import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import yaml

from live_bridge.config import ELASTIC_INTERVAL_S, load_profile
from live_bridge.private_files import write_private
from live_bridge.tools import cluster_config
from live_bridge.tools.check import demand
from live_bridge.tools.check.engines import Engine
from live_bridge.tools.cluster_config import ClusterConfig
from live_bridge.training_terms import training_of
from wwwserve.conf import parse_value

FIRST_SEED = 5_000_000
"""Beyond the seeds of training and evaluation."""
USUAL_SWEEP_S, USUAL_OVERHEAD_S = 360.0, 50.0
"""For the estimate of the duration: a calibration's fixed part with the sizing, and the work around a run."""


@dataclass(frozen=True)
class Experiment:
    policies: tuple[str, str]  # the policy and the baseline
    engines: list[Engine]
    costs_per_hour: list[float]
    folder: Path
    episodes: int | None = None  # None = chosen by simulation
    episode_s: float | None = None  # likewise
    max_hours: float = 6.0
    calibration_s: float = 60.0
    load: float = 1.0
    retries: int = 1
    settings: Sequence[str] = ()  # KEY=VALUE, as for `compare`

    @property
    def decision_interval_s(self) -> float:
        key = "env.decision_interval_s"
        texts = [setting.partition("=")[2] for setting in self.settings if setting.startswith(f"{key}=")]
        given_s = parse_value(key, texts[-1]) if texts else None
        if isinstance(given_s, int | float) and 0 < given_s < math.inf:  # the simulator reports any other value
            return float(given_s)
        training = training_of(self.policies[0])
        return float(training.env["decision_interval_s"] if training else ELASTIC_INTERVAL_S)

    def hours(self, episodes: int, episode_s: float, start_s: float) -> float:
        """Estimate the duration of the whole check, without downloads and retries."""
        calibration_s = 2 * start_s + USUAL_SWEEP_S + 4 / 3 * self.calibration_s
        return (calibration_s + episodes * (2 * (episode_s + USUAL_OVERHEAD_S) + start_s)) / 3600

    def cluster(self, profiles: Sequence[str], episode: int, episode_s: float, folder: Path) -> ClusterConfig:
        """Write scenario and engines into a folder, and read them as `compare` does. Market and reward are those of the card."""
        context = min(engine.context for engine in self.engines)
        scenario = demand.scenario({name: load_profile(name) for name in profiles}, context, episode_s)
        if training := training_of(self.policies[0]):
            scenario["decision_interval_s"] = training.env["decision_interval_s"]
            scenario["reward"] = training.env.get("reward", {}) | {"gpu_cost_spread": 1.0}
        entries = [
            engine.settings | {"profile": profile, "cost_per_hour": cost}
            for engine, profile, cost in zip(self.engines, profiles, self.costs_per_hour, strict=True)
        ]
        args = [f"--seed={FIRST_SEED + episode}", f"--load={self.load}"]
        for name, content in (("scenario", scenario), ("engines", entries)):
            write_private(folder / f"{name}.yaml", yaml.safe_dump(content, sort_keys=False))
            args.append(f"--{name}={folder / name}.yaml")
        return read_cluster([*args, *self.settings], self.policies)


def read_cluster(args: Sequence[str], policies: Sequence[str]) -> ClusterConfig:
    parser = argparse.ArgumentParser()
    cluster_config.add_arguments(parser)
    return cluster_config.read(parser.parse_args(args), policies)
