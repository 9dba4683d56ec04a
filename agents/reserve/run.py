"""The stages of `preset=reserve`: learn, compare with the formula on test days, and export."""

import shlex
import time
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path

from rich.table import Table

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.evaluation.episodes import join_results, run_seeds
from wwwserve.agents.evaluation.results import Evaluation, PolicyResult, show
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import load
from wwwserve.agents.progress import LearningProgress, progress_bar
from wwwserve.agents.reserve.markets import MarketSampler
from wwwserve.agents.reserve.ppo import learn
from wwwserve.agents.training.result import Result
from wwwserve.agents.training.run_config import RunConfig
from wwwserve.agents.training.settings import ReserveLearner
from wwwserve.agents.training.tracker import Tracker
from wwwserve.envs.batch import announce_compilation
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.recorded import BUNDLED, days
from wwwserve.reserve_model import FORMULA, LEARNED

_METRICS = "slo_attainment", "gpu_cost", "engine_starts"
_TRAINED = "this reserve"


def train_reserve(run: RunConfig, settings: ReserveLearner, folder: Path, tracker: Tracker, command: str | None) -> Result:
    announce_compilation()
    training_days = days(settings.demand, "train")
    begun_s, begun_cpu_s = time.monotonic(), time.process_time()
    steps = 0
    with LearningProgress(run.title, 0, settings.steps) as progress:

        def log(metrics: Mapping[str, float], done: int) -> None:
            nonlocal steps
            steps = done
            tracker.log(metrics, done)
            progress.show(done, metrics["train/steps_per_s"], metrics["train/reward"])

        model = learn(MarketSampler(run, training_days, run.seed), settings, run.seed, log)
    wall_s = time.monotonic() - begun_s
    card = {
        "name": run.title,
        "command": command,
        "source": source()._asdict(),
        "training": {"seed": run.seed, "cpu_s": round(time.process_time() - begun_cpu_s), **asdict(settings)},
        "days": [day.name for day in training_days],
    }
    exported = _write(folder / run.title, model.files(card))

    evaluation = _evaluate(run, settings, exported)
    scores = {
        name: {metric: round(float(result.metrics[metric].mean()), 4) for metric in _METRICS}
        for name, result in evaluation.played.items()
    }
    for parent in filter(None, (str(folder), run.output)):
        exported = _write(Path(parent, run.title), model.files(card | {"scores": scores}))
    _report(scores, run.eval_seeds, tracker, steps)
    tracker.artifact(exported, f"reserve-{run.title}", {"scores": scores}, steps)
    path = shlex.quote(str(exported))
    data_dir = shlex.quote(str(folder / "node"))
    print(f"reserve: {exported}")
    policies = shlex.quote(f"policies=[{settings.providers},always_on]")
    limits = f"env.limits.target_attainment={run.env.limits.target_attainment} env.limits.reserve={path}"
    print(f"simulate it: wwwserve evaluate env=recorded market=open {policies} seeds=2 {limits}")
    print(f"serve it: live_bridge serve --data-dir {data_dir} --engine fake market=open capacity.reserve={path}")
    return Result(run.title, folder, exported, steps, wall_s, _TRAINED, evaluation, run.scored_metric)


def _write(folder: Path, files: Mapping[str, bytes]) -> Path:
    for name, content in files.items():
        write_whole(folder / name, content)
    return folder


def _evaluate(run: RunConfig, settings: ReserveLearner, exported: Path) -> Evaluation:
    """Play drawn markets, each under one test day. They take the place of an evaluation's seeds."""
    test_days = days(settings.demand, "test")
    hours = len(test_days[0].counts) * test_days[0].step_s / 3600.0
    sampler = MarketSampler(run, test_days, run.eval_first_seed)
    reserves = {_TRAINED: str(exported), FORMULA: FORMULA, "always_on": FORMULA}
    if settings.demand != BUNDLED:
        reserves["shipped reserve"] = LEARNED
    results: dict[str, list[PolicyResult]] = {name: [] for name in reserves}
    with progress_bar("test days", run.eval_seeds * len(reserves)) as advance:
        for index in range(run.eval_seeds):
            env = sampler.recorded(index, hours)
            for name, reserve in reserves.items():
                simulation = Simulation(env=replace(env, limits=replace(env.limits, reserve=reserve)), market=run.market)
                policy = load(name if name == "always_on" else settings.providers, seed=run.eval_first_seed)
                evaluation = run_seeds(simulation, policy, 1, run.eval_first_seed + index)
                result = evaluation.played[policy.name]
                results[name].append(replace(result, name=name, providers={}, wealth=result.wealth[..., :0]))  # sizes differ
                advance()
    return replace(evaluation, seeds=run.eval_seeds, played={name: join_results(parts) for name, parts in results.items()})


def _report(scores: Mapping[str, Mapping[str, float]], markets: int, tracker: Tracker, steps: int) -> None:
    table = Table("", *_METRICS, title=f"means of {markets} drawn markets, each under one test day")
    for name, score in scores.items():
        table.add_row(name, *(f"{value:.4g}" for value in score.values()))
    show(table)
    tracker.log({f"eval/{metric}": value for metric, value in scores[_TRAINED].items()}, steps)
    tracker.table("eval/scores", ["reserve", *_METRICS], [[name, *score.values()] for name, score in scores.items()], steps)
