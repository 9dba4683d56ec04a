"""What a run prints, writes and logs once its policy is evaluated."""

import json
import time
from dataclasses import asdict, replace
from itertools import islice
from pathlib import Path

from wwwserve.agents.atomic_io import write_results, write_whole
from wwwserve.agents.evaluation.episode_tables import MAX_LOGGED_ROWS, record_tables, row_count, rows_of, write_tables
from wwwserve.agents.evaluation.episodes import welfare_by_episode
from wwwserve.agents.evaluation.evaluate import write_json
from wwwserve.agents.evaluation.report.behaviour import Behaviour
from wwwserve.agents.evaluation.report.summary import (
    Comparison,
    describe_lead,
    describe_learning,
    describe_result,
    describe_verdict,
)
from wwwserve.agents.evaluation.results import ResultsTable, rounded, show
from wwwserve.agents.evaluation.statistics import mean, paired_difference
from wwwserve.agents.git_info import source
from wwwserve.agents.policies.policy import LoadedPolicy, load, load_trained
from wwwserve.agents.policies.registry import folder_of, policy_files, read_card, stage_steps
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Wandb
from wwwserve.agents.training.reporting.advice import Advice
from wwwserve.agents.training.reporting.commands import shipped_market
from wwwserve.agents.training.reporting.leads import Leads
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.validation import warn_once
from wwwserve.envs.demand.count_plot import plot_demand
from wwwserve.market.quote_function import QuoteFunction

VERDICT_FACTOR = 8
"""Episodes of the verdict for each of `eval_seeds`."""


def play_verdict(run: RunConfig, policy: Path, began_cpu_s: float) -> Comparison | None:
    """Play the policy and the game's best rule on more episodes. Recorded days are too slow, and a fleet is another game."""
    rule, seed, episodes = run.game.best_rule, run.eval_first_seed, VERDICT_FACTOR * run.eval_seeds
    if rule not in run.baselines or rule == run.title or run.env.recorded or run.env.front_door:
        return None
    before_s = time.process_time()
    subject = load_trained(policy, sample_seed=seed)
    metrics = {}
    with progress_bar("verdict", 2) as advance:
        for player in subject, load(rule, seed=seed):
            metrics[player.name] = {"welfare": welfare_by_episode(run, player, seed, episodes)}
            advance()
    now_s = time.process_time()
    print(f"verdict: {episodes} episodes took {now_s - before_s:.1f} of the run's {now_s - began_cpu_s:.1f} CPU seconds so far")
    return Comparison(metrics, subject.name, rule, "the game's best rule")


def report_scores(
    run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker, verdict: Comparison | None = None
) -> dict[str, float]:
    """Show the comparison in the terminal, write it to the run's folder, and log its tables. Returns the metrics to log."""
    evaluation, folder, steps = result.evaluation, result.folder, result.agent_steps
    show(ResultsTable(evaluation, result.subject))
    points = {f"eval/{name}": estimate.point for name, estimate in evaluation.summary(result.subject).items() if estimate}
    points["eval/sweep_score"] = result.score
    more = {}
    if verdict and verdict.reference:
        lead = verdict.gain(verdict.subject, verdict.reference)
        points |= {"eval/lead": lead.point, "eval/lead_low": lead.low, "eval/lead_high": lead.high}
        more["verdict"] = {"rule": verdict.reference, "episodes": verdict.episodes, "lead": rounded(lead)}
    write_json(evaluation, folder, config=asdict(run), source=source()._asdict(), **more)
    tracker.table("eval/scores", *evaluation.rows(), steps)
    if "price" in evaluation.played[result.subject].metrics:
        tracker.table("eval/providers", *evaluation.provider_rows(result.subject), steps)
    if picture := plot_demand(run.env.recorded, folder):
        tracker.picture("eval/demand", picture, steps)
    if run.table_episodes:
        _report_tables(run, subject, result, tracker)
    return points


def store_leads(leads: Leads, folder: Path) -> None:
    file = folder / "evaluation.json"
    write_results(file, json.loads(file.read_bytes()) | {"rival": leads.to_json()})


def _report_tables(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> None:
    tables = record_tables(run, [subject], run.table_episodes, run.eval_first_seed)
    write_tables(tables, result.folder)
    if not isinstance(run.tracking, Wandb):
        return
    for name, table in tables.items():
        tracker.table(f"eval/{name}", list(table), list(islice(rows_of(table), MAX_LOGGED_ROWS)), result.agent_steps)
        if row_count(table) > MAX_LOGGED_ROWS:
            print(f"W&B: eval/{name} has the first {MAX_LOGGED_ROWS:,} of the {row_count(table):,} rows of {name}.csv")


def publish(run: RunConfig, policy: Path, result: Result, advice: Advice, tracker: Tracker, resumed_steps: int | None) -> Path:
    """Complete the card, copy the policy to `output`, and log it. Returns its folder."""
    from wwwserve.agents.policies.export import add_scores  # loads torch

    steps, scores = result.agent_steps, result.evaluation.card_scores()
    add_scores(policy, scores, **advice.card_entries)
    if run.output:
        policy = _copy_policy(policy, Path(run.output, run.title))
    metadata = {"env": run.env.name, **stage_steps(read_card(policy)), "scores": scores}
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


def report(
    run: RunConfig,
    subject: LoadedPolicy,
    result: Result,
    behaviour: Behaviour,
    advice: Advice,
    tracker: Tracker,
    *notes: str,
    verdict: Comparison | None = None,
    leads: Leads | None = None,
) -> None:
    """Draw and log report.png, and print its sentences, `notes` among them. The `leads` are its headline, and end the text."""
    from wwwserve.agents.evaluation.plots import WELFARE_CURVE, read_curves  # loads matplotlib
    from wwwserve.agents.evaluation.report.figure import EXPORTED, draw_report

    comparison = advice.comparison or Comparison.with_baselines(result.evaluation, subject.name)
    if subject.dispatch == "front_door" and not run.env.front_door:
        warn_once(f"{subject.name} has a fleet's reward, so its welfare is not comparable with the baselines'; use env=fleets")
        comparison = replace(comparison, reference=None)
    curves = read_curves(result.folder / METRICS)
    if result.policy and run.curve_seeds and WELFARE_CURVE in curves:
        curves = {**curves, EXPORTED: [_exported_point(run, result.policy, curves[WELFARE_CURVE][-1])]}
    sentences = describe_verdict(verdict, comparison) if verdict and not comparison.is_served else describe_result(comparison)
    if not comparison.is_served:
        sentences = (
            describe_learning([*dict([*curves[WELFARE_CURVE], *curves[EXPORTED]]).items()] if EXPORTED in curves else [])
            + sentences
        )
    sentences += notes
    if advised := advice.card_entries.get("advice"):
        sentences.append(f"Validation on other episodes advises serving {advised['policy']} under reserve={advised['reserve']}.")
    path = result.folder / "report.png"
    title = f"{result.subject}, simulated in env={run.env.name}"
    if market := shipped_market(run):
        title += f" market={market}"
    headline = [verdict] if verdict and not comparison.is_served else []
    if leads:
        headline = [leads.owner, replace(leads.as_trained, condition="All providers")]
        sentences += describe_lead(leads.unlimited), ""
        comparison = replace(comparison, reference=leads.unlimited.reference)
    if draw_report(path, title, leads.sentences() if leads else sentences, curves, comparison, behaviour, headline):
        tracker.picture("eval/report", path, result.agent_steps)
        print(f"report: {path}, and evaluation.json beside it")
    print("", *sentences, *(leads.sentences() if leads else ()), "", sep="\n")


def _exported_point(run: RunConfig, policy: Path, last: tuple[float, float]) -> tuple[float, float]:
    """Return the exported policy's point on the curve. A quote search or a time limit sets it apart from the learner's `last`."""
    from wwwserve.agents.training.reporting.curve import SEED  # loads torch

    stages = stage_steps(read_card(policy))
    steps = stages["agent_steps"] + stages["quote_steps"]
    if steps == last[0]:
        return last
    welfare = welfare_by_episode(run.curve_simulation, load_trained(policy, sample_seed=SEED), SEED, run.curve_seeds)
    return steps, float(welfare.mean())


def score_quote(run: RunConfig, subject: LoadedPolicy, result: Result, tracker: Tracker) -> list[str]:
    """Play the evaluation's episodes again with the formula, and log and describe what a learned quote adds."""
    if result.policy is None or not stage_steps(read_card(result.policy))["quote_steps"]:
        return []
    if not subject.quote.kind.has_weights:
        return ["Validation did not favour a learned quote, so the policy keeps the formula."]
    plain = replace(load_trained(result.policy, sample_seed=run.eval_first_seed), quote=QuoteFunction())
    welfare = result.evaluation.played[subject.name].metrics["welfare"]
    gain = paired_difference(welfare, welfare_by_episode(run, plain, run.eval_first_seed, run.eval_seeds), mean)
    tracker.log({"eval/quote_gain": gain.point}, result.agent_steps)
    interval = f"95% interval {gain.low:+,.0f} to {gain.high:+,.0f}"
    return [f"Compared with the formula, its learned quote adds {gain.point:+,.0f} ({interval})."]
