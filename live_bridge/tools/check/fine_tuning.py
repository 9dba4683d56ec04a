"""Fine-tunes a provider in the simulated twin of a check's engines, by `wwwserve train preset=finetune`."""

import asyncio
import importlib.util
import os
import re
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from live_bridge.engine.log_files import last_lines
from live_bridge.errors import UserError
from live_bridge.tools.check import demand, sizing
from live_bridge.tools.check.experiment import Experiment
from wwwserve.agents.policies.registry import CARD_FILE, quote_on, read_card
from wwwserve.conf import ConfigError
from wwwserve.market.quote_function import Kind
from wwwserve.packages import install_command
from wwwserve.reserve_model import FALLBACK

NAME = "finetuned"
PACKAGES = "torch", "stable_baselines3", "sb3_contrib", "onnx", "onnxscript"
MIN_STEPS, MAX_STEPS, MAX_REQUESTS = 150_000, 500_000, 30_000_000
"""Agent-steps of up to four providers. The simulator's time grows with the requests, so faster engines get fewer steps."""
CANDIDATES, CHOICE_SAMPLES = 3, 128
"""Policies that are trained side by side, and the simulated episodes on which one is chosen."""
MAX_SEED = 1_000_000
"""Keeps the candidates' seeds below those of all evaluations."""
PROGRESS_EVERY_S = 30.0
WITHOUT_GPUS = {"CUDA_VISIBLE_DEVICES": "", "HIP_VISIBLE_DEVICES": ""}
"""The trainer needs none, and must not open a context on a card that vLLM has filled."""
ENGINE_JITTER = 0.1
"""Covers the error of a calibration."""
LEARNER = {"balance": "false", "gamma": 0.95, "gae_lambda": 0.8, "networks": 32, "minibatch": 1024}
"""Small batches suit a short training."""


def check_packages() -> None:
    for name in PACKAGES:
        if importlib.util.find_spec(name) is None:
            raise ConfigError(f"command line: --fine-tune needs the package {name}; {install_command(name)}")


async def check_settings(experiment: Experiment, profiles: Sequence[str], folder: Path) -> None:
    """Let the trainer read its settings. Raises ConfigError."""
    args = await write_twin(before_training(experiment, 0.0), profiles, folder)
    log = folder / "train.log"
    if await _run_trainer([*args, "tracking=none", "--cfg=job"], log):
        raise ConfigError(f"--fine-tune: {last_lines(log, 3)}")


async def _run_trainer(args: Sequence[str], log: Path, wandb_group: str | None = None) -> int:
    environment = os.environ | WITHOUT_GPUS | ({"WANDB_RUN_GROUP": wandb_group} if wandb_group else {})
    environment.pop("WANDB_RUN_ID", None)  # the candidates cannot share one run
    with log.open("ab") as output:
        async with sizing.running_module("wwwserve", "train", *args, stdout=output, stderr=output, env=environment) as process:
            while True:
                with suppress(TimeoutError):
                    return await asyncio.wait_for(process.wait(), PROGRESS_EVERY_S)
                if re.search(r"( left|\d%)$", line := last_lines(log, 1)):
                    print(f"  {log.parent.name}: {line}", flush=True)


async def write_twin(experiment: Experiment, profiles: Sequence[str], folder: Path) -> list[str]:
    """Write the check's scenario with varied waves, and its market. Return the settings that train on them."""
    assert experiment.fine_tuning and experiment.workload_s
    simulation = await sizing.simulate(experiment, profiles, 2 * experiment.workload_s, folder, policies=())
    env = simulation["env"] | {"name": "twin", "wave": demand.varied_wave(experiment.workload_s), "engine_jitter": ENGINE_JITTER}
    env |= {"max_requests": None, "max_duels": None}  # sized for the new waves
    env["reward"]["latency"] = 0.0  # the welfare has no such term
    for name, values in (("twin", env), ("market", simulation["market"])):
        (folder / f"{name}.yaml").write_text(yaml.safe_dump(values, sort_keys=False), encoding="utf-8")
    requests_per_step = demand.mean_rps(env) * env["decision_interval_s"]
    steps = min(max(round(MAX_REQUESTS / requests_per_step), MIN_STEPS), MAX_STEPS)
    steps = round(steps * min(max(len(profiles) / 4, 1.0), 2.0))  # more providers fill an update with fewer episodes
    settings: dict[str, object] = {
        "preset": "finetune",
        "env": folder / "twin.yaml",
        "market": folder / "market.yaml",
        "name": NAME,
        "finetune.keep_limits": "true",  # it learns under the limits that it will run under
    }
    settings |= {f"agents.{key}": value for key, value in LEARNER.items()}
    # A check measures the welfare of all providers, so they learn to cooperate. Many peers at full weight add too much noise.
    settings["agents.peer_weight"] = 1.0 if len(profiles) <= 4 else 0.7
    settings |= {"agents.steps": steps, "agents.heads": "null", "quote_search.share": 0}  # no search unless asked for
    settings |= {"eval_seeds": 2, "finetune.validation_episodes": 2}  # the check evaluates it
    settings |= dict(setting.partition("=")[::2] for setting in experiment.fine_tuning.settings)
    return [f"{key}={value}" for key, value in settings.items()]


async def train(experiment: Experiment, profiles: Sequence[str], folder: Path) -> dict[str, Any]:
    """Train the candidates, or continue from their checkpoints, and copy the best one into `folder`. Raises UserError."""
    assert experiment.fine_tuning
    begun_s = time.monotonic()
    group = (os.environ.get("WANDB_RUN_GROUP") or f"check-{folder.name}") if experiment.fine_tuning.uses_wandb else None
    args = [*await write_twin(experiment, profiles, folder), "tracking=wandb" if group else "tracking=none"]
    candidates = [folder / f"candidate-{number + 1}" for number in range(CANDIDATES)]
    try:
        async with asyncio.TaskGroup() as tasks:
            for seed, candidate in enumerate(candidates, CANDIDATES * experiment.fine_tuning.seed):
                tasks.create_task(_train_candidate([*args, f"seed={seed}"], candidate, group))
    except ExceptionGroup as several:
        raise several.exceptions[0] from None
    scores = await _scores(experiment, profiles, candidates, folder)
    best = candidates[np.argmax(scores)]
    shutil.copytree(best / NAME, folder / NAME, dirs_exist_ok=True)
    card = _replace_advice(folder / NAME)
    agents = card["config"]["agents"]
    wandb_ids = [file.stem.removeprefix("run-") for file in sorted(best.glob("wandb/*run-*/run-*.wandb"))]
    return {
        "start": agents["warm_start"],
        "steps": agents["steps"],
        "scores": scores,
        "quote": str(quote_on(card).kind),
        "quote_share": (card["config"].get("quote_search") or {}).get("share") or 0,
        "quote_steps": card.get("training", {}).get("quote_steps", 0),
        "wall_s": time.monotonic() - begun_s,
        "wandb_group": group,
        "wandb_run": wandb_ids[-1] if wandb_ids else None,
    }


async def _train_candidate(args: Sequence[str], folder: Path, wandb_group: str | None) -> None:
    folder.mkdir(exist_ok=True)
    log = folder / "train.log"
    if await _run_trainer([*args, f"hydra.run.dir={folder}", "resume=auto"], log, wandb_group):
        raise UserError(f"{log}: the fine-tuning has failed: {last_lines(log, 3)}")


async def _scores(experiment: Experiment, profiles: Sequence[str], candidates: Sequence[Path], folder: Path) -> list[float]:
    """Score each candidate as `choice_note` says. Rare bad episodes hardly lower a mean, but add hours to a check."""
    assert experiment.workload_s
    samples = await sizing.simulate(
        after_training(experiment, candidates[0], 0.0),
        profiles,
        experiment.workload_s,
        folder,
        policies=["always_on", *(str(candidate / NAME) for candidate in candidates)],
        count=CHOICE_SAMPLES,
        episode=sizing.CHOICE_EPISODE,
    )
    always_on, *welfare = (played["welfare"] for played in samples["played"])
    return [float(gains.mean() - gains.std()) for gains in np.subtract(welfare, always_on)]


def choice_note(scores: Sequence[float]) -> str:
    listed = ", ".join(f"{score:+z,.0f}" for score in scores)
    return (
        f"The policy is the best of {len(scores)} candidates, which scored {listed} on other simulated episodes. "
        "A score is the mean gain over always on, minus its standard deviation."
    )


def quote_note(training: Mapping[str, Any]) -> str:
    """Say which quote the result of `train` has; empty for one that an earlier release has stored."""
    if "quote" not in training:
        return ""
    has = "quotes by the formula" if training["quote"] == Kind.FORMULA else f"has a learned quote ({training['quote']})"
    if not training["quote_share"]:
        return f"The policy {has}. No quote was searched; quote_search.share=1 adds a search."
    if not training["quote_steps"]:
        return (
            f"The policy {has}: no search has run. It needs a market with quotes, and a larger quote_search.share or agents.steps."
        )
    return f"The policy {has}, after a quote search of {training['quote_steps']:,} agent-steps."


def _replace_advice(policy: Path) -> dict[str, Any]:
    """The training's own advice rests on two episodes. Return the card."""
    card = read_card(policy)
    reason = "live_bridge check trained it for this reserve, and reports whether it pays"
    card["advice"] = {"policy": "this policy", "reserve": FALLBACK, "reason": reason}
    card.pop("served", None)
    (policy / CARD_FILE).write_text(yaml.safe_dump(card, sort_keys=False), encoding="utf-8")
    return card


def before_training(experiment: Experiment, start_s: float) -> Experiment:
    """Give all lengths of an episode the same requests, so that one training serves them all."""
    return replace(experiment, workload_s=sizing.lengths_s(experiment, start_s)[0])


def after_training(experiment: Experiment, folder: Path, wall_s: float) -> Experiment:
    return replace(experiment, policies=(str(folder / NAME), experiment.policies[1]), training_s=wall_s)
