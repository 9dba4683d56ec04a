"""The stages of `preset=reserve`: learn, compare with the formula on test days, and export."""

import json
import shlex
import time
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Unpack

from rich.table import Table

from wwwserve.agents.evaluation import scoring
from wwwserve.agents.evaluation.episodes import join_results
from wwwserve.agents.evaluation.plots import draw_curves
from wwwserve.agents.evaluation.results import Evaluation, PolicyResult, show, to_json
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import load
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.reserve.ppo import learn
from wwwserve.agents.training.algorithms.loop import LoopOptions
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import ReserveLearner
from wwwserve.agents.training.reporting.tracker import Tracker, wandb_run
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.agents.training.stored.command import AUTO
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.envs.batch import announce_compilation
from wwwserve.envs.config_files import Simulation
from wwwserve.envs.demand.count_plot import plot_demand
from wwwserve.envs.demand.recorded import BUNDLED, RecordedDemand, days
from wwwserve.envs.market_sampler import MarketSampler
from wwwserve.reserve_model import FORMULA, LEARNED

_METRICS = "slo_attainment", "gpu_cost", "engine_starts"
_TRAINED = "this reserve"


def train_reserve(
    run: RunConfig, settings: ReserveLearner, tracker: Tracker, command: str | None, seed: int, **options: Unpack[LoopOptions]
) -> Result:
    announce_compilation()
    folder, resumed = options["folder"], options.get("resumed")
    training_days = days(settings.demand, "train", settings.demand_format, "agents.demand_format")
    begun_cpu_s = time.process_time()
    trained, model = learn(MarketSampler(run, training_days, seed), settings, tracker, seed=seed, **options)
    cpu_s = None if resumed else round(time.process_time() - begun_cpu_s)
    draw_curves(folder / METRICS, folder / "curves.png")
    stated = asdict(settings.demand_format) if settings.demand_format else {}
    if picture := plot_demand(RecordedDemand(settings.demand, **stated), folder, "agents.demand_format"):
        tracker.picture("eval/demand", picture, trained.steps)
    card = {
        "name": run.title,
        "command": command,
        "run": folder.resolve().name,
        "wandb": wandb_run(tracker),
        "source": source()._asdict(),
        "training": {"seed": run.seed, "cpu_s": cpu_s, "agent_steps": trained.steps, **asdict(run.agents)},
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
    result = Result(run.title, folder, exported, trained.steps, trained.wall_s, _TRAINED, evaluation, run.scored_metric)
    write_results(folder / "evaluation.json", to_json(evaluation, config=asdict(run), source=card["source"]))
    _report(scores, result, settings.eval_split, tracker)
    tracker.artifact(
        exported,
        result.artifact_name("reserve", resumed.steps if resumed and run.resume != AUTO else None),
        {"scores": scores},
        trained.steps,
    )
    path = shlex.quote(str(exported))
    data_dir = shlex.quote(str(folder / "node"))
    print(f"reserve: {exported}")
    policies = shlex.quote(f"policies=[{settings.providers},always_on]")
    limits = f"env.limits.target_attainment={run.env.limits.target_attainment} env.limits.reserve={path}"
    reading = [f"env.recorded.{key}={json.dumps(value, ensure_ascii=False)}" for key, value in stated.items() if value is not None]
    demand = shlex.join([f"env.recorded.source={settings.demand}", *reading])
    print(f"simulate it: wwwserve evaluate env=recorded {demand} {policies} seeds=2 {limits}")
    print(f"serve it: live_bridge serve --data-dir {data_dir} --engine fake market=open capacity.reserve={path}")
    return result


def _write(folder: Path, files: Mapping[str, bytes]) -> Path:
    for name, content in files.items():
        write_whole(folder / name, content)
    return folder


def _evaluate(run: RunConfig, settings: ReserveLearner, exported: Path) -> Evaluation:
    """Play drawn markets, each under one day. They take the place of an evaluation's seeds."""
    scored_days = days(settings.demand, settings.eval_split, settings.demand_format, "agents.demand_format")
    hours = len(scored_days[0].counts) * scored_days[0].step_s / 3600.0
    sampler = MarketSampler(run, scored_days, run.eval_first_seed)
    reserves = {_TRAINED: str(exported), FORMULA: FORMULA, "always_on": FORMULA}
    if settings.demand != BUNDLED:
        reserves["shipped reserve"] = LEARNED
    results: dict[str, list[PolicyResult]] = {name: [] for name in reserves}
    with progress_bar(f"{settings.eval_split} days", run.eval_seeds * len(reserves)) as advance:
        for index in range(run.eval_seeds):
            env = sampler.recorded(index, hours)
            for name, reserve in reserves.items():
                simulation = Simulation(env=replace(env, limits=replace(env.limits, reserve=reserve)), market=run.market)
                policy = load(name if name == "always_on" else settings.providers, seed=run.eval_first_seed)
                evaluation = scoring.score(simulation, policy, 1, run.eval_first_seed + index, record=True).evaluation
                result = evaluation.played[policy.name]
                results[name].append(replace(result, name=name, providers={}, wealth=result.wealth[..., :0]))  # sizes differ
                advance()
    played = {name: join_results(parts) for name, parts in results.items()}
    return replace(evaluation, first_seed=run.eval_first_seed, seeds=run.eval_seeds, played=played)


def _report(scores: Mapping[str, Mapping[str, float]], result: Result, split: str, tracker: Tracker) -> None:
    steps = result.agent_steps
    table = Table("", *_METRICS, title=f"means of {result.evaluation.seeds} drawn markets, each under one {split} day")
    for name, score in scores.items():
        table.add_row(name, *(f"{value:.4g}" for value in score.values()))
    show(table)
    tracker.log({f"eval/{metric}": value for metric, value in scores[_TRAINED].items()} | {"eval/sweep_score": result.score}, steps)
    tracker.table("eval/scores", ["reserve", *_METRICS], [[name, *score.values()] for name, score in scores.items()], steps)
