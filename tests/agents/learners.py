"""Small settings of each learner, what trains with them on the stand-in for the simulator, and a tracker that tests read."""

from collections.abc import Mapping
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import numpy as np
from fake_batch import FakeBatch

from wwwserve.agents.export.export import Origin
from wwwserve.agents.git_info import Source
from wwwserve.agents.training.algorithms.learners import learner_of
from wwwserve.agents.training.algorithms.loop import Trained
from wwwserve.agents.training.config.settings import LeagueSettings, Learner, MappoLearner, RecurrentLearner, SB3Learner
from wwwserve.agents.training.reporting.tracking import NoTracker

NETWORKS, PROVIDERS, ROLLOUT = 4, 2, 16
ROWS = NETWORKS * PROVIDERS * ROLLOUT
"""Agent-steps of one iteration."""

MAPPO = MappoLearner(
    name="mappo",
    warm_start=None,
    networks=NETWORKS,
    steps=4 * ROWS,
    decision_interval_s=None,
    rollout=ROLLOUT,
    minibatch=64,
    epochs=2,
    learning_rate=0.003,
    critic_learning_rate=0.003,
    schedule="linear",
    warmup=0,
    league=None,
    gamma=0.9,
    gae_lambda=0.95,
    clip=0.2,
    ent_coef=0.0,
    max_grad_norm=0.5,
    hidden=(16, 16),
    critic_hidden=(16, 16),
    torch_threads=1,
    checkpoint_every=ROWS,
    time_limit_s=None,
)
LEAGUE = LeagueSettings(
    networks=0.5, opponent_fraction=0.5, self_play_prob=0.5, pool=("paper", "constant:3-2-1"), snapshots=2, snapshot_every=ROWS
)
SHARED = {field.name: getattr(MAPPO, field.name) for field in fields(Learner)}
SETTINGS: dict[str, Learner] = {
    "ppo": SB3Learner(**SHARED | {"name": "ppo"}, reward_scale=0.5, vf_coef=0.5),
    "maskable_ppo": SB3Learner(**SHARED | {"name": "maskable_ppo"}, reward_scale=0.5, vf_coef=0.5),
    "recurrent_ppo": RecurrentLearner(**SHARED | {"name": "recurrent_ppo"}, reward_scale=0.5, vf_coef=0.5, lstm_size=16),
    "mappo": MAPPO,
    "league": replace(MAPPO, name="league", league=LEAGUE),
}
ORIGIN = Origin(
    config={"env": {"name": "paper-2"}, "agents": {"hidden": (64, 64), "learning_rate": np.float64(5e-4)}, "limit": None},
    seeds={"train": 0, "evaluation": np.arange(1000, 1003)},
    source=Source("1f2c9ab", dirty=True),
    agent_steps=6_000_000,
    wall_s=181.26,
    wandb=None,
    command="python train.py env=paper-2 agents=ppo seed=0",
    scores={},
)


class Notes(NoTracker):
    """Remembers what was logged."""

    id = "run-1"

    def __init__(self) -> None:
        self.rows: list[tuple[int, dict[str, float]]] = []

    def log(self, values: Mapping[str, float], step: int) -> None:
        self.rows.append((step, dict(values)))


def train(folder: Path, name: str = "mappo", batch: FakeBatch | None = None, notes: Notes | None = None, **changes: Any) -> Trained:
    """Train a learner by name; `changes` are settings, or resumed, probe and seed."""
    options = {"seed": 3} | {key: changes.pop(key) for key in ("resumed", "probe", "seed") if key in changes}
    folder.mkdir(exist_ok=True)
    settings = replace(SETTINGS[name], **changes)
    return learner_of(settings)(batch or FakeBatch(NETWORKS, PROVIDERS), settings, notes or Notes(), folder=folder, **options)


def weights(trained: Trained) -> dict[str, np.ndarray]:
    """Copy what was learned."""
    return {name: tensor.numpy().copy() for name, tensor in trained.policy.state_dict().items()}


def same(a: dict[str, np.ndarray], b: dict[str, np.ndarray]) -> bool:
    """Compare weights bit for bit."""
    return a.keys() == b.keys() and all(np.array_equal(a[name], b[name]) for name in a)
