"""Fine-tunes PPO on windows of the earlier part of a history, as an ordinary training run."""

import json
from contextlib import redirect_stdout
from pathlib import Path

import numpy as np

from wwwserve.agents.policies.registry import TARGET_POLICY
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure
from wwwserve.plan.fleet import Fleet
from wwwserve.plan.history import Part, Requests
from wwwserve.plan.twin import write_scenario

_WINDOW_S, _WINDOWS = 7200.0, 12
"""Short episodes side by side show the learner all times of day at once."""
_ENGINE_JITTER = 0.1
"""Keeps the policy from relying on the profile's last digit."""


def fine_tune(folder: Path, fleet: Fleet, requests: Requests, span_s: float, seconds: float) -> Path:
    """Learn for `seconds`, and return the folder of the exported policy. The run's output goes to train.log."""
    window_s = min(_WINDOW_S, span_s)
    begins = np.linspace(0.0, span_s - window_s, min(_WINDOWS, int(2.0 * span_s / window_s) - 1)).tolist()
    windows = [Part([(begin, begin + window_s)], span_s).of(requests) for begin in begins]
    files = [
        str(write_scenario(folder.absolute() / f"window-{number}", fleet, window, window_s, engine_jitter=_ENGINE_JITTER))
        for number, window in enumerate(sorted(filter(len, windows), key=len, reverse=True))
    ]
    if not files:
        raise ConfigError("--train: the earlier half of the history has too few requests to learn from; record for longer")
    overrides = [
        *(f"env={files[0]}", f"mixture={json.dumps(files[1:])}", "agents=ppo_fleet", "name=fine_tuned"),
        "tracking=none",  # the scenarios are the user's log
        *("curve_seeds=0", "eval_seeds=2", f"agents.time_limit_s={seconds}", "agents.networks=4", "agents.minibatch=4096"),
        *("agents.schedule=constant", "agents.learning_rate=0.0003", f"agents.warm_start={TARGET_POLICY}"),
    ]
    with (folder / "train.log").open("w", encoding="utf-8") as log, redirect_stdout(log):
        policy = train(configure(RunConfig, overrides), folder, command=f"wwwserve plan SOURCE --train {seconds:g}").policy
    assert policy is not None
    return policy
