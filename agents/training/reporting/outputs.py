"""What a run prints, writes and logs once its policy is evaluated."""

import json
from collections.abc import Mapping
from dataclasses import asdict, replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from wwwserve.agents.evaluation import marl_eval
from wwwserve.agents.evaluation.episode_tables import MAX_LOGGED_ROWS, record_tables, write_tables
from wwwserve.agents.evaluation.evaluate import write_json
from wwwserve.agents.evaluation.report.behaviour import Behaviour
from wwwserve.agents.evaluation.report.summary import comparison_table, describe_played
from wwwserve.agents.evaluation.results import quote_note, show
from wwwserve.agents.evaluation.served import COLUMNS, served_rows
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import LoadedPolicy
from wwwserve.agents.policies.registry import folder_of, policy_files, read_card, stage_steps
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Wandb
from wwwserve.agents.training.reporting.advice import Results
from wwwserve.agents.training.reporting.assessment import Assessment
from wwwserve.agents.training.reporting.commands import shipped_market
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import Result
from wwwserve.atomic_io import write_results, write_whole
from wwwserve.conf.run_folder import new_folder
from wwwserve.envs.demand.count_plot import plot_demand


def report_scores(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> dict[str, float]:
    """Write the evaluation to the run's folder, and log its tables. Returns the metrics to log."""
    evaluation, folder, steps = result.evaluation, result.folder, result.agent_steps
    points = {f"eval/{name}": estimate.point for name, estimate in evaluation.summary(result.subject).items() if estimate}
    points["eval/sweep_score"] = result.score
    write_json(evaluation, folder, config=asdict(run), source=source()._asdict())
    tracker.table("eval/scores", *evaluation.rows(), steps)
    if "price" in evaluation.played[result.subject].metrics:
        tracker.table("eval/providers", *evaluation.provider_rows(result.subject), steps)
    if picture := plot_demand(run.env.recorded, folder):
        tracker.picture("eval/demand", picture, steps)
    if run.table_episodes:
        _report_tables(run, subject, result, tracker)
    return points


def _report_tables(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> None:
    tables = record_tables(run, [subject], run.table_episodes, run.eval_first_seed, result.folder)
    write_tables(tables, result.folder)
    if not isinstance(run.tracking, Wandb):
        return
    for name, table in tables.items():
        tracker.table(f"eval/{name}", list(table), list(islice(table.rows(), MAX_LOGGED_ROWS)), result.agent_steps)
        if table.row_count > MAX_LOGGED_ROWS:
            print(f"W&B: eval/{name} has the first {MAX_LOGGED_ROWS:,} of the {table.row_count:,} rows of {name}.csv")


def publish(
    run: RunConfig, policy: Path, result: Result, assessment: Assessment, tracker: Tracker, resumed_steps: int | None
) -> Path:
    """Complete the card, copy the policy to `output`, and log it. Returns its folder."""
    from wwwserve.agents.export.export import add_scores  # loads torch

    steps, scores = result.agent_steps, result.evaluation.card_scores()
    entries: dict[str, Any] = {}
    if assessment.served:
        entries["served"] = _records(assessment.served)
    if assessment.advice:
        entries["advice"] = assessment.advice.on_card
    add_scores(policy, scores, **entries)
    if run.output:
        policy = _copy_policy(policy, Path(run.output, run.title))
    metadata = {"env": run.env.name, **stage_steps(read_card(policy)), "scores": scores}
    tracker.artifact(policy, result.artifact_name("policy", resumed_steps), metadata, steps)
    print(f"policy: {policy}")
    if (other := folder_of(run.title)) and other.resolve() != policy.resolve():
        print(f"select it by this path: the name {run.title} alone means {other}")
    return policy


def _records(results: Results) -> list[dict[str, str | float]]:
    return [dict(zip(COLUMNS, row, strict=True)) for row in served_rows(results)]


def store(assessment: Assessment, folder: Path) -> None:
    """Add the findings to evaluation.json, and to the file for marl-eval."""
    tables = {"served": assessment.served, "validation": assessment.validation}
    entries = assessment.stored | {key: _records(results) for key, results in tables.items() if results}
    file = folder / "evaluation.json"
    evaluation = json.loads(file.read_bytes())
    write_results(file, evaluation | entries | {"summary": list(assessment.sentences)})
    write_results(folder / marl_eval.FILE, _for_marl_eval(assessment, evaluation, folder))


def _for_marl_eval(assessment: Assessment, evaluation: Mapping[str, Any], folder: Path) -> dict[str, Any]:
    """Return the comparison with which the run ends, its learning curve, and all baselines."""
    verdict, owner, policies = assessment.verdict, assessment.owner, evaluation["policies"]
    metrics = {name: dict(one) for name, one in verdict.metrics.items()}
    if owner and owner.reference:
        for name, one in metrics.items():
            one["owner_gain"] = owner.metrics[name][owner.metric] - owner.metrics[owner.reference][owner.metric]
    subject = next(iter(policies))
    steps = {name: one["agent_steps"] or 0 for name, one in policies.items()}
    steps[verdict.subject] = steps[subject]
    task = partial(marl_eval.task_name, evaluation["scenario"], evaluation["config"]["env"]["limits"])
    printed = {name: [marl_eval.Training(steps.get(name, 0), one)] for name, one in metrics.items()}
    everyone = {name: [marl_eval.Training(steps[name], one["per_seed"])] for name, one in policies.items()}
    curves = {task(): {subject: [marl_eval.learning_curve(folder)]}}
    content = marl_eval.marl_eval({task(is_served=bool(owner) or verdict.is_served): printed}, curves)
    return content | {marl_eval.BASELINES: marl_eval.marl_eval({task(): everyone})[marl_eval.RESULTS]}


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


def report(run: RunConfig, result: Result, assessment: Assessment, behaviour: Behaviour, tracker: Tracker) -> None:
    """Draw and log report.png, and print the one comparison with which a run ends."""
    from wwwserve.agents.evaluation.report.figure import draw_report  # loads matplotlib

    path = result.folder / "report.png"
    title = f"{result.subject}, simulated in env={run.env.name}"
    if market := shipped_market(run):
        title += f" market={market}"
    verdict, owner = assessment.verdict, assessment.owner
    if owner:
        summary, headline = assessment.conclusion, [owner, replace(verdict, condition="All providers")]
    else:
        summary, headline = assessment.sentences, [] if verdict is assessment.comparison else [verdict]
    if draw_report(path, title, summary, assessment.curves, assessment.comparison, behaviour, headline):
        tracker.picture("eval/report", path, result.agent_steps)
        print(f"report: {path}, and all baselines in evaluation.json beside it")
    print(*assessment.notes, "", sep="\n")
    show(comparison_table(verdict, owner, has_gpu_cost=bool(run.market.elastic)))
    print(describe_played(verdict))
    if result.evaluation.played[result.subject].learned_quote:
        print(quote_note([result.subject]))
    print("", *assessment.conclusion, "", sep="\n")
