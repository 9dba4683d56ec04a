"""The stages of a run, in order: `learn_export_evaluate`."""

import os
import shlex
from dataclasses import asdict, replace
from itertools import islice, product
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import yaml

from wwwserve.agents.atomic_io import write_whole
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.episode_tables import MAX_LOGGED_ROWS, record_tables, row_count, rows_of, write_tables
from wwwserve.agents.evaluation.evaluate import write_json
from wwwserve.agents.evaluation.report.behaviour import Behaviour
from wwwserve.agents.evaluation.report.summary import Comparison, describe_learning, describe_result
from wwwserve.agents.evaluation.results import ResultsTable, show
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import LoadedPolicy, load, load_trained
from wwwserve.agents.policies.registry import THIS_POLICY, folder_of, member_folder, policy_files
from wwwserve.agents.training.advice import report_served
from wwwserve.agents.training.baselines import evaluating_baselines
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.agents.training.resume import AUTO, WARM_START_COPY
from wwwserve.agents.training.run_config import RunConfig
from wwwserve.agents.training.settings import Fixed, Learner, ReserveLearner, Wandb
from wwwserve.agents.training.tracker import Tracker
from wwwserve.conf import names
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.validation import warn_once
from wwwserve.envs import config_files
from wwwserve.envs.demand.count_plot import plot_demand
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.demand import TARGET_ATTAINMENT
from wwwserve.reserve_model import LEARNED

if TYPE_CHECKING:
    from wwwserve.agents.training.loop import Checkpoint, LoopOptions

Settings = TypeVar("Settings", Learner, ReserveLearner)


def learn_export_evaluate(
    run: RunConfig, folder: Path, tracker: Tracker, resumed: "Checkpoint | None", command: str | None
) -> Result:
    """The whole run: make the environment, learn, export, evaluate."""
    write_whole(folder / "config.yaml", yaml.safe_dump(asdict(run), sort_keys=False).encode())
    seed = 2**31 + (run.seed + resumed.steps) % 2**31 if resumed else run.seed  # a resumed run gets episodes of no other
    options: LoopOptions = {"folder": folder, "resumed": resumed, "saves_every_update": run.resume == AUTO}
    if isinstance(run.agents, ReserveLearner):
        from wwwserve.agents.reserve.run import train_reserve  # loads torch

        return train_reserve(run, _with_time_left(run, run.agents, resumed), tracker, command, seed, **options)
    policy, steps, wall_s = None, 0, 0.0
    if isinstance(run.agents, Learner):
        from wwwserve.agents.training.learning import export_policy, learn  # only a learner needs torch

        if run.agents.warm_start:
            _keep_warm_start(Path(run.agents.warm_start), folder)
        batch = run.training_batch(seed, available_cpus())
        with evaluating_baselines(run) as evaluate:
            trained, quote = learn(run, _with_time_left(run, run.agents, resumed), batch, tracker, seed=seed, **options)
            policy = export_policy(run, trained, quote, tracker, folder=folder, command=command)
            subject = load_trained(policy, sample_seed=run.eval_first_seed)  # as `wwwserve evaluate` draws
            evaluation, behaviour = evaluate(subject)
        steps, wall_s = trained.steps, trained.wall_s
    else:
        if isinstance(run.agents, Fixed):
            subject = replace(load(f"constant:{run.agents.accept}-{run.agents.forward}-{run.agents.commit}"), name="constant")
        else:
            subject = load(run.agents.name, seed=run.eval_first_seed)
        with evaluating_baselines(run) as evaluate:
            evaluation, behaviour = evaluate(subject)

    result = Result(run.title, folder, policy, steps, wall_s, subject.name, evaluation, run.scored_metric)
    _report_scores(run, result, tracker)
    if run.table_episodes:
        _report_tables(run, subject, result, tracker)
    served, comparison = report_served(run, policy, tracker, steps) if policy and run.trains_provider else ({}, None)
    if policy:
        resumed_steps = resumed.steps if resumed and run.resume != AUTO else None
        policy = _publish(run, policy, result, served, tracker, resumed_steps)
    comparison = comparison or Comparison.with_baselines(evaluation, subject.name)
    if subject.dispatch == "front_door" and not run.env.front_door:
        warn_once(f"{subject.name} has a fleet's reward, so its welfare is not comparable with the baselines'; use env=fleets")
        comparison = replace(comparison, reference=None)
    _report(run, result, comparison, behaviour, served.get("advice"), tracker)
    if policy:
        print(_advised_commands(run, policy, folder, served["advice"]) if run.finetune else _next_commands(run, policy, folder))
    return replace(result, policy=policy)


def _with_time_left(run: RunConfig, settings: Settings, resumed: "Checkpoint | None") -> Settings:
    """Under resume=auto, all starts of a run share one time limit."""
    if run.resume != AUTO or resumed is None or settings.time_limit_s is None:
        return settings
    left_s = settings.time_limit_s - resumed.wall_s
    return replace(settings, time_limit_s=left_s) if left_s > 0 else replace(settings, steps=resumed.steps)


def _keep_warm_start(policy: Path, folder: Path) -> None:
    """Copy a policy that was given by its path: a resumed run still needs its quote function."""
    for file in policy_files(policy):
        write_whole(folder / WARM_START_COPY / file.relative_to(policy), file.read_bytes())


def _publish(
    run: RunConfig, policy: Path, result: Result, served: dict[str, Any], tracker: Tracker, resumed_steps: int | None
) -> Path:
    """Complete the card, copy the policy to `output`, and log it. Returns its folder."""
    from wwwserve.agents.policies.export import add_scores  # loads torch

    steps, scores = result.agent_steps, result.evaluation.card_scores()
    add_scores(policy, scores, **served)
    if run.output:
        policy = _copy_policy(policy, Path(run.output, run.title))
    metadata = {"env": run.env.name, "agent_steps": steps, "scores": scores}
    tracker.artifact(policy, result.artifact_name("policy", resumed_steps), metadata, steps)
    print(f"policy: {policy}")
    if (other := folder_of(run.title)) and other.resolve() != policy.resolve():
        print(f"select it by this path: the name {run.title} alone means {other}")
    return policy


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
    if run.trains_provider and run.market.payment and run.served_reserve != LEARNED:
        serve += f" {shlex.quote(f'capacity.reserve={run.served_reserve}')}"
    return (
        f"watch it: live_bridge up --policy {path}\n"
        f"check it: live_bridge compare --policies {path},{'always_on' if run.market.elastic else 'paper'}\n"
        f"{serve}{release} market={_market_argument(run, folder)}"
    )


def _advised_commands(run: RunConfig, policy: Path, folder: Path, advice: dict[str, Any]) -> str:
    """Serve as the scenario's first provider. The default target is left out: once set, it keeps a node's only engine running."""
    served = _as_argument(policy) if advice["policy"] == THIS_POLICY else advice["policy"]
    reward, target = run.env.reward, advice["target_attainment"]
    rate = run.market.miss_price * reward.gpu_cost / max(reward.slo_met + reward.slo_missed, 1e-9)
    settings = f"market={_market_argument(run, folder)} capacity.reserve={advice['reserve']} ledger.credits_per_unit={rate:g}"
    if target != TARGET_ATTAINMENT:
        settings += f" capacity.target_attainment={target:g} capacity.min_running={run.env.limits.min_running}"
    used = [run.env.workloads[name] for group in run.env.providers for name in group.workloads]
    for key, tier in product(("slo_s", "ttft_s", "tpot_s"), TIER_NAMES):
        if limits := [getattr(kind, key) for kind in used if kind.service_tier == tier and getattr(kind, key)]:
            settings += f" {key}.{tier}={min(limits):g}"
    settings += f" service_tier={used[0].service_tier}"
    data_dir = _as_argument(folder / "node")
    first = run.env.providers[0]
    profile = first.profiles[0]
    cost = run.profiles[profile].cost_per_hour if first.cost_per_hour is None else first.cost_per_hour
    engine = f"--engine fake --profile {shlex.quote(profile)} engine.cost_per_hour={cost:g} engine.release=sleep"
    return f"serve it: live_bridge serve --policy {served} --data-dir {data_dir} {engine} {settings}"


def _shipped_market(run: RunConfig) -> str | None:
    return next((name for name in names("market") if config_files.terms(name) == run.market), None)


def _market_argument(run: RunConfig, folder: Path) -> str:
    """Name the terms of a run. Those that no shipped market has are written to its folder."""
    if name := _shipped_market(run):
        return name
    write_whole(folder / "market.yaml", yaml.safe_dump(asdict(run.market), sort_keys=False).encode())
    return _as_argument(folder / "market.yaml")


def _as_argument(path: Path) -> str:
    if path.resolve().is_relative_to(Path.cwd()):
        path = Path(os.path.relpath(path))
    return shlex.quote(path.as_posix())  # after a training on Windows, nodes run in WSL


def _report_scores(run: RunConfig, result: Result, tracker: Tracker) -> None:
    """Show the comparison in the terminal, write it to the run's folder, and log it."""
    evaluation, folder, steps = result.evaluation, result.folder, result.agent_steps
    show(ResultsTable(evaluation, result.subject))
    write_json(evaluation, folder, config=asdict(run), source=source()._asdict())
    points = {f"eval/{name}": estimate.point for name, estimate in evaluation.summary(result.subject).items() if estimate}
    tracker.log(points | {"eval/sweep_score": result.score}, steps)
    tracker.table("eval/scores", *evaluation.rows(), steps)
    if "price" in evaluation.played[result.subject].metrics:
        tracker.table("eval/providers", *evaluation.provider_rows(result.subject), steps)
    if picture := plot_demand(run.env.recorded, folder):
        tracker.picture("eval/demand", picture, steps)


def _report(
    run: RunConfig, result: Result, comparison: Comparison, behaviour: Behaviour, advice: dict[str, Any] | None, tracker: Tracker
) -> None:
    """Draw and log report.png, and print its sentences."""
    from wwwserve.agents.evaluation.plots import WELFARE_CURVE, read_curves  # loads matplotlib
    from wwwserve.agents.evaluation.report.figure import draw_report

    curves = read_curves(result.folder / METRICS)
    sentences = describe_result(comparison)
    if advice:
        sentences.append(f"Validation on other episodes advises serving {advice['policy']} under reserve={advice['reserve']}.")
    else:
        sentences = describe_learning(curves.get(WELFARE_CURVE, [])) + sentences
    path = result.folder / "report.png"
    title = f"{result.subject}, simulated in env={run.env.name}"
    if market := _shipped_market(run):
        title += f" market={market}"
    if draw_report(path, title, sentences, curves, comparison, behaviour):
        tracker.picture("eval/report", path, result.agent_steps)
        print(f"report: {path}, and evaluation.json beside it")
    print("", *sentences, "", sep="\n")


def _report_tables(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> None:
    tables = record_tables(run, [subject], run.table_episodes, run.eval_first_seed)
    write_tables(tables, result.folder)
    if not isinstance(run.tracking, Wandb):
        return
    for name, table in tables.items():
        tracker.table(f"eval/{name}", list(table), list(islice(rows_of(table), MAX_LOGGED_ROWS)), result.agent_steps)
        if row_count(table) > MAX_LOGGED_ROWS:
            print(f"W&B: eval/{name} has the first {MAX_LOGGED_ROWS:,} of the {row_count(table):,} rows of {name}.csv")
