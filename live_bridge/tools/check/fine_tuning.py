"""Fine-tunes a provider in the simulated twin of a check's engines, by `wwwserve train preset=finetune`."""

import asyncio
import importlib.util
import json
import math
import os
import re
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
import yaml

from live_bridge.engine.log_files import last_lines
from live_bridge.errors import UserError
from live_bridge.tools.check import demand, sizing, store, variants
from live_bridge.tools.check.experiment import MIN_FIRST_EPISODE_S, Experiment
from live_bridge.tools.check.store import Result, say
from live_bridge.tools.check.variants import FASTER, SLOW_START_S, SLOWER, Variant
from wwwserve.agents.policies.registry import CARD_FILE, quote_on, read_card
from wwwserve.conf import ConfigError
from wwwserve.market.engine_model import decode_s
from wwwserve.market.profile import EngineProfile
from wwwserve.market.quote_function import Kind
from wwwserve.packages import install_command
from wwwserve.reserve_model import FALLBACK

NAME, START = "finetuned", "ppo_waves"
PACKAGES = "torch", "stable_baselines3", "sb3_contrib", "onnx", "onnxscript"
MIN_STEPS, MAX_STEPS, MAX_REQUESTS = 250_000, 1_000_000, 45_000_000
"""Agent-steps of up to four providers. The simulator's time grows with the requests, so faster engines get fewer steps."""
CANDIDATES = (1.0, False), (1.5, True)
"""They train side by side: each one's factor on the rent, and whether its waves are steep.

Mild waves give the cheaper policy, and steep ones the steadier. The factor keeps that one from leaving too many engines on.
"""
TWINS = (1.0, 30.0, 60.0), (SLOWER, 12.0, 50.0), (FASTER, 45.0, 75.0), (1.2, 70.0, 110.0)
"""The scenarios of a training: the time of a step over the description's, and the range of the start times in seconds."""
HORIZON_S = 1200.0
MAX_SEED = 1_000_000
"""Keeps the candidates' seeds below those of all evaluations."""
PROGRESS_EVERY_S = 30.0
WITHOUT_GPUS = {"CUDA_VISIBLE_DEVICES": "", "HIP_VISIBLE_DEVICES": ""}
"""The trainer needs none, and must not open a context on a card that vLLM has filled."""
ENGINE_JITTER = 0.1
"""Covers the error of a calibration."""
LEARNER = {"balance": "false", "gamma": 0.95, "gae_lambda": 0.8, "networks": 16, "minibatch": 1024}
"""With half the networks and steps, a policy's cost varied by ten points between seeds."""
COMMIT_ONLY = {
    "agents.heads": "[commit]",
    "agents.fixed_levels": "{accept:4,forward:1,price:1}",
    "quote_search.start": "always_on",
    "agents.gae_lambda": 0.9,
    "agents.epochs": 5,
}
"""Without --policy. Other levels and a learned quote add noise to the few steps of this training; one head bears more epochs."""


def missing_package() -> str | None:
    return next((name for name in PACKAGES if importlib.util.find_spec(name) is None), None)


async def check_settings(experiment: Experiment, profiles: Sequence[EngineProfile], folder: Path) -> None:
    """Refuse a training that cannot run, unless the experiment's folder has its result. Raises ConfigError."""
    if _finished(experiment):
        return
    if name := missing_package():
        raise ConfigError(
            f"--out: {experiment.folder} has no policy that was fine-tuned with these settings, and a training needs the package "
            f"{name}. Copy the folder of a --dry-run there, name a --policy, or run: {install_command(name)}"
        )
    log = folder / "train.log"
    settings, *_ = await write_twins(replace(experiment, load=0.01), profiles, folder)
    if await _run_trainer([*_as_args(settings), "tracking=none", "--cfg=job"], log):
        raise ConfigError(f"fine-tuning: {last_lines(log, 3)}")


async def fine_tune(experiment: Experiment, profiles: Sequence[EngineProfile]) -> tuple[Experiment, Result]:
    """Return the experiment with a policy for these engines, and the result of its training.

    A finished training is reused if it was for similar engines, whatever their names. Without torch, the nearest one is.
    """
    host = {
        "label": f"{len(profiles)} x {experiment.engines[0].label}",
        "count": len(profiles),
        "step_s": fmean(decode_s(profile, 32, 32 * 500) for profile in profiles),
        "cost_per_hour": fmean(experiment.costs_per_hour),
    }
    result = min(_finished(experiment), key=lambda one: _distance(one["host"], host), default=None)
    if result and _distance(result["host"], host) <= (False, SLOWER):
        say("fine-tuning: reused")
    elif result and (name := missing_package()):
        say(f"fine-tuning: reused, since {name} is missing, although it was for other engines: {result['host']['label']}")
    else:
        usual = replace(experiment, episode_s=None, workload_s=MIN_FIRST_EPISODE_S)  # one training serves any --episode-s
        work = partial(train, usual, profiles, {"recipe": _recipe(experiment), "host": host})
        result = await store.once(experiment.folder, "fine-tuning", [_recipe(experiment), host], work, resumes=True)
        say(f"fine-tuning {result['start']} took {result['wall_s'] / 60:.1f} minutes")
    policy = experiment.folder / result["folder"] / NAME
    print(f"The policy is {policy}.", choice_note(result["scores"]), flush=True)
    return replace(experiment, policies=(str(policy), experiment.policies[1])), result


def _recipe(experiment: Experiment) -> str:
    """Identify what the user has chosen for a training, in a way that holds on any machine."""
    assert experiment.fine_tuning
    shared = [one for one in experiment.settings if not one.startswith("node.") or one.startswith("node.capacity.")]
    settings = [one for one in (*shared, *experiment.fine_tuning.settings) if not one.startswith("agents.warm_start=")]
    files = store.file_digests(setting.partition("=")[2] for setting in settings)
    start = store.policy_digest(_start_of(experiment))[1:]
    return store.digest([settings, files, store.module_digests(str(settings)), start, experiment.fine_tuning.seed, experiment.load])


def _start_of(experiment: Experiment) -> str:
    assert experiment.fine_tuning
    given = dict(setting.partition("=")[::2] for setting in experiment.fine_tuning.settings)
    return given.get("agents.warm_start", experiment.policies[0])


def _finished(experiment: Experiment) -> list[Result]:
    results = map(store.read_result, sorted(experiment.folder.glob("fine-tuning-*/result.json")))
    return [result for result in results if result.get("recipe") == _recipe(experiment)]


def _distance(one: Mapping[str, Any], other: Mapping[str, Any]) -> tuple[bool, float]:
    """Return whether two hosts differ in their number of engines, and the larger factor between their steps or prices."""
    factor = max(math.exp(abs(math.log(one[key] / other[key]))) for key in ("step_s", "cost_per_hour"))
    return one["count"] != other["count"], factor


def _as_args(settings: Mapping[str, object]) -> list[str]:
    return [f"{key}={_quoted(value) if isinstance(value, Path) else value}" for key, value in settings.items()]


def _quoted(path: Path) -> str:
    """Hydra would read a comma as a sweep."""
    return json.dumps(str(path), ensure_ascii=False)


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


async def write_twins(experiment: Experiment, profiles: Sequence[EngineProfile], folder: Path) -> list[dict[str, object]]:
    """Write the check's scenario with varied engines and waves, and its market. Return the settings of each candidate."""
    assert experiment.fine_tuning
    start_s = max(profile.start_s for profile in profiles)
    *twins, (slowdown, low_s, high_s) = TWINS
    twins.append((slowdown, low_s, max(high_s, 1.1 * start_s)))
    horizon_s = experiment.whole_intervals_s(max(HORIZON_S, experiment.first_episode_s(start_s)))
    names = ["twin", *(f"twin-{number}" for number in range(1, len(twins)))]
    candidates = _candidate_folders(folder)

    async def write(name: str, slowdown: float, *starts_s: float) -> sizing.Samples:
        varied = Variant(slowdown, start_s).write_profiles(profiles, folder / name)
        simulation = await sizing.simulate(experiment, varied, horizon_s, folder / name, policies=())
        env = simulation["env"] | {"name": name, "engine_jitter": ENGINE_JITTER}
        env |= {"max_requests": None, "max_duels": None}  # sized for the new waves
        env["providers"] = [provider | {"start_s": [*starts_s]} for provider in env["providers"]]
        for candidate, (rent_factor, is_steep) in zip(candidates, CANDIDATES, strict=True):
            wave = demand.varied_wave(experiment.first_episode_s(fmean(starts_s)), is_steep=is_steep)
            reward = env["reward"] | {"latency": 0.0, "gpu_cost": rent_factor * env["reward"]["gpu_cost"]}  # welfare has no latency
            candidate.mkdir(exist_ok=True)
            (candidate / f"{name}.yaml").write_text(
                yaml.safe_dump(env | {"wave": wave, "reward": reward}, sort_keys=False), "utf-8"
            )
        return simulation

    first, *_ = await asyncio.gather(*(write(name, *twin) for name, twin in zip(names, twins, strict=True)))
    (folder / "market.yaml").write_text(yaml.safe_dump(first["market"], sort_keys=False), encoding="utf-8")
    requests_per_step = demand.mean_rps(first["env"]) * first["env"]["decision_interval_s"]
    steps = min(max(round(MAX_REQUESTS / requests_per_step), MIN_STEPS), MAX_STEPS)
    steps = round(steps * min(max(len(profiles) / 4, 1.0), 2.0))  # more providers fill an update with fewer episodes
    settings: dict[str, object] = {
        "preset": "finetune",
        "market": folder / "market.yaml",
        "name": NAME,
        "finetune.keep_limits": "true",  # it learns under the limits that it will run under
        "agents.warm_start": _start_of(experiment),
    }
    settings |= {f"agents.{key}": value for key, value in LEARNER.items()}
    # A check measures the welfare of all providers, so they learn to cooperate. Many peers at full weight add too much noise.
    settings["agents.peer_weight"] = 1.0 if len(profiles) <= 4 else 0.7
    settings |= {"agents.steps": steps, "agents.heads": "null", "quote_search.share": 0}  # no search unless asked for
    settings |= {"eval_seeds": 2, "finetune.validation_episodes": 2}  # the check evaluates it
    given = dict(setting.partition("=")[::2] for setting in experiment.fine_tuning.settings)
    settings |= ({} if given.keys() & {"agents.warm_start", "agents.heads"} else COMMIT_ONLY) | given
    files = ([candidate / f"{name}.yaml" for name in names] for candidate in candidates)
    return [settings | {"env": env, "mixture": f"[{','.join(map(_quoted, others))}]"} for env, *others in files]


def _candidate_folders(folder: Path) -> list[Path]:
    return [folder / f"candidate-{number + 1}" for number in range(len(CANDIDATES))]


async def train(experiment: Experiment, profiles: Sequence[EngineProfile], about: Result, folder: Path) -> Result:
    """Train the candidates, or continue from their checkpoints, and copy the best one into `folder`. Raises UserError."""
    assert experiment.fine_tuning
    begun_s = time.monotonic()
    group = (os.environ.get("WANDB_RUN_GROUP") or f"check-{folder.name}") if experiment.fine_tuning.uses_wandb else None
    each_settings, candidates = await write_twins(experiment, profiles, folder), _candidate_folders(folder)
    try:
        async with asyncio.TaskGroup() as tasks:
            for number, (settings, candidate) in enumerate(zip(each_settings, candidates, strict=True)):
                own = {"tracking": "wandb" if group else "none", "seed": len(CANDIDATES) * experiment.fine_tuning.seed + number}
                tasks.create_task(_train_candidate(_as_args(settings | own), candidate, group))
    except ExceptionGroup as several:
        raise several.exceptions[0] from None
    scores = await _scores(experiment, profiles, candidates, folder)
    best, (rent_factor, _) = candidates[np.argmax(scores)], CANDIDATES[np.argmax(scores)]
    shutil.copytree(best / NAME, folder / NAME, dirs_exist_ok=True)
    card = _complete_card(folder / NAME, rent_factor)
    agents = card["config"]["agents"]
    wandb_ids = [file.stem.removeprefix("run-") for file in sorted(best.glob("wandb/*run-*/run-*.wandb"))]
    return about | {
        "start": agents["warm_start"],
        "heads": agents["heads"],
        "rent_factor": rent_factor,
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
    log = folder / "train.log"
    if await _run_trainer([*args, f"hydra.run.dir={_quoted(folder)}", "resume=auto"], log, wandb_group):
        raise UserError(f"{log}: the fine-tuning has failed: {last_lines(log, 3)}")


async def _scores(
    experiment: Experiment, profiles: Sequence[EngineProfile], candidates: Sequence[Path], folder: Path
) -> list[float]:
    """Score each candidate as `choice_note` says. Rare bad episodes hardly lower a mean, but may be the one that a user sees."""
    start_s = max(profile.start_s for profile in profiles)
    tried = [Variant(1.0, start_s), *(Variant(*pair) for pair in product((FASTER, SLOWER), sorted({start_s, SLOW_START_S})))]
    policies = [*(str(candidate / NAME) for candidate in candidates), "always_on"]
    experiment = replace(experiment, policies=(policies[0], policies[-1]))  # the first card has the true reward
    outcomes = await variants.simulate(experiment, profiles, tried, policies, folder, sizing.CHOICE_EPISODE)
    first_s = experiment.first_episode_s(start_s)
    scores = [[(one.gains.mean() - one.gains.std()) * first_s / one.episode_s for one in row] for row in outcomes.values()]
    return [*map(float, np.mean(scores, axis=0))]


def choice_note(scores: Sequence[float]) -> str:
    listed = ", ".join(f"{score:+z,.0f}" for score in scores)
    return (
        f"It is the best of {len(scores)} candidates, which scored {listed} on other simulated episodes. "
        "A score is the mean gain over always on, minus its standard deviation."
    )


def notes(training: Mapping[str, Any]) -> Iterator[str]:
    """Describe the result of `train`; that of an earlier release has fewer keys."""
    yield (
        f"Training began with {training['start']}, and took {training['steps']:,} agent-steps on other waves. "
        f"In --out, {training['folder']} holds the policy as {NAME}, beside the files of its training."
    )
    if "scores" in training:
        yield choice_note(training["scores"])
    if "host" in training:
        yield f"It was trained for {training['host']['label']}, with varied steps and starts."
    if training.get("rent_factor", 1.0) != 1.0:
        yield f"Its training counted the rent {training['rent_factor']:g} times. All figures here count it once."
    if heads := training.get("heads"):
        yield f"It has learned only {' and '.join(heads)}; its other levels are fixed."
    if note := quote_note(training):
        yield note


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


def _complete_card(policy: Path, rent_factor: float) -> dict[str, Any]:
    """Replace the training's advice, which rests on two episodes, and state the reward by which the policy is served and judged."""
    card = read_card(policy)
    card["config"]["env"]["reward"]["gpu_cost"] /= rent_factor
    if bounds := card.get("observation", {}).get("ranges", {}).get("miss_worth"):  # it was chosen at the true rent, too
        bounds[1] = round(1.0 / (1.0 + (1.0 / bounds[1] - 1.0) / rent_factor), 3)
    card.setdefault("training", {})["rent_factor"] = rent_factor
    reason = "live_bridge check trained it for this reserve, and reports whether it pays"
    card["advice"] = {"policy": "this policy", "reserve": FALLBACK, "reason": reason}
    card.pop("served", None)
    (policy / CARD_FILE).write_text(yaml.safe_dump(card, sort_keys=False), encoding="utf-8")
    return card
