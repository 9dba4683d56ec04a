"""Trains one policy for all providers of a market and compares it with every baseline.

`learn_export_evaluate` shows a whole run. cli.py is its command line; from Python, call
`train(configure(RunConfig, ["env=paper-2", "agents=ppo"]))`. Whatever loads torch is imported after the settings are checked.
"""

import math
import os
import shlex
import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

import yaml

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.evaluation import metrics
from wwwserve.agents.evaluation.episode_tables import MAX_LOGGED_ROWS, record_tables, row_count, rows_of, write_tables
from wwwserve.agents.evaluation.evaluate import write
from wwwserve.agents.evaluation.results import Evaluation, ResultsTable, show
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import LoadedPolicy, load, load_trained
from wwwserve.agents.policies.registry import folder_of, member_folder, policy_files
from wwwserve.agents.signals import interrupt_on_sigterm
from wwwserve.agents.training.baselines import evaluating_baselines
from wwwserve.agents.training.run_config import RunConfig, check_fits, keep_shipped_policy
from wwwserve.agents.training.settings import Fixed, Learner, MappoLearner, Wandb
from wwwserve.agents.training.tracker import Run, Tracker
from wwwserve.agents.training.tracking import MetricsFile, WatchedTracker, open_tracker
from wwwserve.conf import names
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.validation import warn_once
from wwwserve.envs import config_files
from wwwserve.former_names import restore
from wwwserve.market.observation import AT
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.agents.policies.export import Origin
    from wwwserve.agents.training.loop import Checkpoint, Trained
    from wwwserve.envs.batch import BatchedMarket

METRICS = "metrics.csv"
CURVE_BASELINES = ("tuned_autoscaler", "hpa", "always_on")


@dataclass(frozen=True)
class Result:
    name: str
    folder: Path  # of the run
    policy: Path | None  # folder of the exported policy; None without training
    agent_steps: int
    wall_s: float  # of learning
    subject: str  # name of the run's policy in `evaluation`
    evaluation: Evaluation
    metric: str = "slo_attainment"  # of `score`

    @property
    def score(self) -> float:
        """What a sweeper maximises: the `sweep_metric` of the run's policy, negated if lower is better; nan if it has no value."""
        estimate = self.evaluation.estimate(self.subject, self.metric)
        if estimate is None:
            return math.nan
        return -estimate.point if metrics.METRICS[self.metric].direction == "lower" else estimate.point


def train(
    run: RunConfig,
    folder: Path | None = None,
    watch: Callable[[Mapping[str, float], int], None] | None = None,
    command: str | None = None,
) -> Result:
    """Do one run: train where there is something to learn, export, evaluate beside every baseline, log.

    folder   of the run, for checkpoint, metrics, curves and report; None: runs/NAME/TIME
    watch    called with the metrics and agent-steps of each log entry; an exception ends the run
    command  that does this run again, for the policy's card
    errors   ConfigError, CheckpointError, LearningError; a failed run is marked so in its tracker
    """
    check_fits(run)
    run = keep_shipped_policy(run)
    resumed = None
    if run.resume:
        from wwwserve.agents.training.loop import read_checkpoint

        resumed = read_checkpoint(Path(run.resume))
    folder = folder or new_folder(f"runs/{run.title}", f"_s{run.seed}")
    folder.mkdir(parents=True, exist_ok=True)
    if not resumed:  # else an earlier run there left what this one continues
        if (folder / "checkpoint.pt").exists():
            warn_once(f"{folder}: replacing the run in this folder; to keep it, stop now and choose another folder, or add resume=")
        (folder / METRICS).unlink(missing_ok=True)
    tracker = _open_tracker(run, folder, resumed.tracker_id if resumed else None)
    if watch:
        tracker = WatchedTracker(tracker, watch)
    failed = True
    try:
        with interrupt_on_sigterm(), _torch_cache(folder / "torch"):
            result = learn_export_evaluate(run, folder, tracker, resumed, command)
        failed = False
        return result
    finally:
        tracker.finish(failed=failed)


def learn_export_evaluate(
    run: RunConfig, folder: Path, tracker: Tracker, resumed: "Checkpoint | None", command: str | None
) -> Result:
    """The whole run: make the environment, learn, export, evaluate."""
    write_whole(folder / "config.yaml", yaml.safe_dump(asdict(run), sort_keys=False).encode())
    policy, steps, wall_s = None, 0, 0.0
    if isinstance(run.agents, Learner):
        from wwwserve.agents.policies.export import add_scores
        from wwwserve.agents.policies.lineup import export_trained

        seed = 2**31 + (run.seed + resumed.steps) % 2**31 if resumed else run.seed  # a resumed run gets episodes of no other
        batch = run.training_batch(seed, os.cpu_count() or 1)
        with evaluating_baselines(run) as evaluate:
            trained, quote = _learn(run, run.agents, batch, tracker, seed=seed, folder=folder, resumed=resumed)
            policy = export_trained(trained.policy, folder / run.title, _origin(run, trained, quote, tracker, command))
            subject = load_trained(policy, sample_seed=run.eval_first_seed)  # as `wwwserve evaluate` draws
            evaluation = evaluate(subject)
        add_scores(policy, evaluation.card_scores())
        if run.output:
            policy = _copy_policy(policy, Path(run.output, run.title))
        steps, wall_s = trained.steps, trained.wall_s
    else:
        if isinstance(run.agents, Fixed):
            subject = replace(load(f"constant:{run.agents.accept}-{run.agents.forward}-{run.agents.commit}"), name="constant")
        else:
            subject = load(run.agents.name, seed=run.eval_first_seed)
        with evaluating_baselines(run) as evaluate:
            evaluation = evaluate(subject)

    result = Result(run.title, folder, policy, steps, wall_s, subject.name, evaluation, run.scored_metric)
    _report(run, result, tracker)
    if run.table_episodes:
        _report_tables(run, subject, result, tracker)
    if policy:
        metadata = {"env": run.env.name, "agent_steps": steps, "scores": evaluation.card_scores()}
        tracker.artifact(policy, f"policy-{run.title}", metadata, steps)
        print(f"policy: {policy}")
        if (other := folder_of(run.title)) and other.resolve() != policy.resolve():
            print(f"select it by this path: the name {run.title} alone means {other}")
        print(_next_commands(run, policy, folder))
    return result


def _copy_policy(policy: Path, target: Path) -> Path:
    """Copy a policy out of its run's folder, which also keeps the policy that this replaces."""
    if target.resolve() == policy.resolve():
        return target
    former = policy_files(target)
    if former:
        backup = new_folder(str(policy.parent / "replaced")) / target.name
        _copy_policy(target, backup)
        print(f"output: replacing {target}; the former policy is now in {backup}")
    copies = {target / file.relative_to(policy): file for file in policy_files(policy)}
    for copy, file in copies.items():
        write_whole(copy, file.read_bytes())
    for file in former - copies.keys():
        file.unlink()
    return target


def _next_commands(run: RunConfig, policy: Path, folder: Path) -> str:
    """Return the commands that check a policy against the simulator, and that serve it on the terms of its training."""
    path = _as_argument(policy)
    data_dir = _as_argument(folder / "node")  # the ledger in the default one may have other terms
    served = _as_argument(member_folder(policy, 0)) if run.is_independent else path
    serve = f"serve it: live_bridge serve --policy {served} --data-dir {data_dir} --engine fake"
    if door := run.env.front_door:
        goal = f"miss_worth_s={door.miss_worth_s:g}" if door.miss_worth_s else f"target_attainment={door.target:g}"
        return f"{serve} --engine fake engine.release=sleep capacity.{goal} market={_market_argument(run, folder)}"
    release = " engine.release=sleep" if run.market.elastic and not run.market.payment else ""
    return (
        f"watch it: live_bridge up --policy {path}\n"
        f"check it: live_bridge compare --policies {path},{'always_on' if run.market.elastic else 'paper'}\n"
        f"{serve}{release} market={_market_argument(run, folder)}"
    )


def _market_argument(run: RunConfig, folder: Path) -> str:
    """Name the terms of a run. Those that no shipped market has are written to its folder."""
    for name in names("market"):
        if config_files.terms(name) == run.market:
            return name
    write_whole(folder / "market.yaml", yaml.safe_dump(asdict(run.market), sort_keys=False).encode())
    return _as_argument(folder / "market.yaml")


def _as_argument(path: Path) -> str:
    return shlex.quote(os.path.relpath(path) if path.resolve().is_relative_to(Path.cwd()) else str(path))


def _learn(
    run: RunConfig, settings: Learner, batch: "BatchedMarket", tracker: Tracker, *, folder: Path, **start: Any
) -> "tuple[Trained, QuoteFunction]":
    """Learn the levels, then the quote function, and draw the curves; `start` is the seed and the checkpoint to resume."""
    import torch

    from wwwserve.agents.evaluation.plots import draw_curves
    from wwwserve.agents.training import curve

    threads = torch.get_num_threads()
    if run.market.elastic and run.curve_seeds:
        interval_s = run.training_env.decision_interval_s
        baselines = run.baselines[:2] if run.env.front_door else CURVE_BASELINES
        start["on_update"] = curve.LearningCurve(run, run.curve_seeds, baselines, interval_s, tracker, settings.steps)
    try:
        trained = learner_of(settings)(batch, settings, tracker, folder=folder, probe=partial(_reward_parts, run, batch), **start)
        began_s = time.perf_counter()
        quote = run.learn_quote(trained, os.cpu_count() or 1)
    finally:  # a run that is stopped has its curves, too
        torch.set_num_threads(threads)
        draw_curves(folder / METRICS, folder / "curves.png")
    if "on_update" in start and (folder / "curves.png").exists():
        tracker.picture("curve/all", folder / "curves.png", trained.steps)
    return replace(trained, wall_s=trained.wall_s + time.perf_counter() - began_s), quote


def _reward_parts(run: RunConfig, batch: "BatchedMarket") -> dict[str, float]:
    """Return the terms of the mean reward of the last step, and the state of trade in the open market."""
    terms = batch.reward_terms
    parts = {f"reward_{name}": float(terms[name].mean()) for name in terms.dtype.names or () if name != "gpu" or run.market.elastic}
    return parts | _trade(getattr(batch, "batches", [batch])[0]) if batch.terms.payment else parts


def _trade(batch: "BatchedMarket") -> dict[str, float]:
    trade = batch.trade()
    is_selling = batch.observations[..., AT.online] * batch.observations[..., AT.committed]
    return {
        "markup": float((trade["markup"] * is_selling).sum() / max(is_selling.sum(), 1)),
        "mean_price": float(trade["revenue"].sum() / max(trade["sales"].sum(), 1)),
        "trade_share": float(trade["sales"].sum() / max(batch.totals()["answered"].sum(), 1)),
    }


def _origin(run: RunConfig, trained: "Trained", quote: QuoteFunction, tracker: Tracker, command: str | None) -> "Origin":
    from wwwserve.agents.policies.export import Origin

    return Origin(
        config=asdict(run),
        seeds={"train": run.seed, "evaluation": [run.eval_first_seed, run.eval_seeds]},
        source=source(),
        agent_steps=trained.steps,
        wall_s=trained.wall_s,
        wandb=tracker.where if tracker.where and tracker.where.startswith("http") else tracker.id,
        command=command or f"wwwserve train env={run.env.name} agents={run.agents.name} seed={run.seed}  # with the config below",
        scores={},
        quote_weights=quote.weights,
    )


def learner_of(settings: Learner) -> Callable[..., "Trained"]:
    """Return the training function of a learner."""
    if isinstance(settings, MappoLearner):
        from wwwserve.agents.training import mappo

        return mappo.learn
    from wwwserve.agents.training import independent, ppo
    from wwwserve.envs.sb3 import MarketVecEnv

    learn = independent.learn if getattr(settings, "independent", False) else ppo.learn
    return lambda batch, *settings_and_tracker, **run: learn(MarketVecEnv(batch), *settings_and_tracker, **run)


def _report(run: RunConfig, result: Result, tracker: Tracker) -> None:
    """Show the comparison in the terminal, write it to the run's folder, and log it."""
    evaluation, folder, steps = result.evaluation, result.folder, result.agent_steps
    show(ResultsTable(evaluation, result.subject))
    write(evaluation, folder, config=asdict(run), source=source()._asdict())
    print(f"report: {folder / 'report.png'}, and evaluation.json beside it")
    points = {f"eval/{name}": estimate.point for name, estimate in evaluation.summary(result.subject).items() if estimate}
    tracker.log(points | {"eval/sweep_score": result.score}, steps)
    tracker.table("eval/scores", *evaluation.rows(), steps)
    if evaluation.has_prices:
        tracker.table("eval/providers", *evaluation.provider_rows(result.subject), steps)
    tracker.picture("eval/report", folder / "report.png", steps)


def _report_tables(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> None:
    tables = record_tables(run, [subject], run.table_episodes, run.eval_first_seed)
    write_tables(tables, result.folder)
    if not isinstance(run.tracking, Wandb):
        return
    for name, table in tables.items():
        tracker.table(f"eval/{name}", list(table), list(islice(rows_of(table), MAX_LOGGED_ROWS)), result.agent_steps)
        if row_count(table) > MAX_LOGGED_ROWS:
            print(f"W&B: eval/{name} has the first {MAX_LOGGED_ROWS:,} of the {row_count(table):,} rows of {name}.csv")


@contextmanager
def _torch_cache(folder: Path) -> Iterator[None]:
    """Put torch's cache into a folder that is removed at the end."""
    before = os.environ.get("TORCHINDUCTOR_CACHE_DIR")
    if before is None:
        os.environ["TORCHINDUCTOR_CACHE_DIR"] = str(folder)
    try:
        yield
    finally:
        if before is None:
            os.environ.pop("TORCHINDUCTOR_CACHE_DIR", None)
            shutil.rmtree(folder, ignore_errors=True)


def _open_tracker(run: RunConfig, folder: Path, resumed_id: str | None) -> Tracker:
    about = Run(
        name=f"{run.title}_s{run.seed}",
        group=run.env.name,
        job_type="train" if isinstance(run.agents, Learner) else "eval",
        tags=(run.env.name, run.agents.name),
        config=asdict(run),
        source=source(),
        resumed_id=resumed_id,
    )
    return WatchedTracker(open_tracker(run.tracking, folder, about), MetricsFile(folder / METRICS).log)


def main(arguments: Sequence[str] | None = None, command: str = "wwwserve train") -> None:
    """Run the command line of cli.py, for programs that call `train.main`."""
    resolve_name("wwwserve.agents.training.cli:main")(arguments, command)


restore(__name__)
if __name__ == "__main__":
    main()
