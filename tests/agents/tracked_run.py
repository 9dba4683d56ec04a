"""A run, and every call of a tracker, for tests in this process and in others."""

from pathlib import Path

import numpy as np
from PIL import Image

from wwwserve.agents.git_info import Source
from wwwserve.agents.training.reporting.tracking import Run, Tracker

RUN = Run(
    name="ppo_wwwserve_s0",
    group="wwwserve",
    job_type="train",
    tags=("wwwserve", "ppo"),
    config={"seed": 0, "market": {"duel_rate": 0.1}},
    source=Source("1f2c9ab", dirty=True),
    resumed_id=None,
)


def use(tracker: Tracker, folder: Path) -> None:
    """Call everything once."""
    picture, policy = folder / "picture.png", folder / "policy"
    Image.fromarray(np.zeros((4, 6, 3), np.uint8)).save(picture)
    policy.mkdir(exist_ok=True)
    (policy / "policy.onnx").write_bytes(b"weights")
    tracker.log({"train/reward_mean": 0.5}, 100)
    tracker.log({"train/reward_mean": 0.75}, 200)
    tracker.log({"eval/slo_attainment": 0.9}, 200)
    tracker.table("eval/scores", ["policy", "point"], [["paper", 0.8], ["ppo", 0.9]], 200)
    tracker.picture("eval/report", picture, 200)
    tracker.artifact(policy, "policy-ppo_wwwserve", {"env": "wwwserve"}, 200)
    tracker.finish()
    tracker.finish()
