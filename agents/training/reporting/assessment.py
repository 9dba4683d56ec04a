"""What a run has found out about its policy, in one record. Each kind of run makes its own."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from wwwserve.agents.atomic_io import write_results
from wwwserve.agents.evaluation.episodes import welfare_by_episode
from wwwserve.agents.evaluation.report import summary
from wwwserve.agents.evaluation.report.summary import Comparison
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.served import COLUMNS, Deployment, ServedResult, play_served, served_rows, shipped_provider
from wwwserve.agents.evaluation.statistics import Estimate, mean, paired_difference
from wwwserve.agents.policies.policy import load_trained
from wwwserve.agents.policies.registry import read_card, stage_steps
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import FineTuning
from wwwserve.agents.training.reporting.advice import Advice, advise_fine_tuning, advise_reserve
from wwwserve.agents.training.reporting.commands import advised_commands, next_commands
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.conf.validation import warn_once
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.agents.evaluation.plots import Curves
    from wwwserve.agents.training.reporting.baselines import Baselines


@dataclass(frozen=True)
class Assessment:
    comparison: Comparison  # on the episodes of the run's table
    curves: "Curves"
    sentences: Sequence[str]
    headline: Sequence[Comparison] = ()  # on further episodes
    conclusion: Sequence[str] = ()  # replaces the sentences in the terminal and in report.png
    metrics: dict[str, float] = field(default_factory=dict)
    served: Sequence[ServedResult] = ()
    advice: Advice | None = None
    commands: Callable[[RunSettings, Path, Path], str] = next_commands  # for the published policy and the run's folder


def play_verdict(run: RunSettings, result: Result, baselines: "Baselines") -> Comparison | None:
    """Compare the policy with the game's best rule on more episodes."""
    if not baselines.has_verdict:
        return None
    assert result.policy
    rule, seed, episodes = run.game.best_rule, run.eval_first_seed, baselines.verdict_episodes
    subject = load_trained(result.policy, sample_seed=seed)
    with progress_bar("verdict", 2) as advance:
        metrics = {subject.name: {"welfare": welfare_by_episode(run, subject, seed, episodes)}}
        advance()
        metrics[rule] = {"welfare": baselines.welfare(rule)}
        advance()
    return Comparison(metrics, subject.name, rule, "the game's best rule")


def assess(run: RunSettings, result: Result, verdict: Comparison | None = None) -> Assessment:
    """Compare a policy or a rule with the baselines."""
    comparison = Comparison.with_baselines(result.evaluation, result.subject)
    if result.evaluation.played[result.subject].dispatch == "front_door" and not run.env.front_door:
        warn_once(f"{result.subject} has a fleet's reward, so its welfare is not comparable with the baselines'; use env=fleets")
        comparison = replace(comparison, reference=None)
    curves, learning = _learning_curves(run, result)
    if verdict:
        return Assessment(comparison, curves, learning + summary.describe_verdict(verdict, comparison), [verdict])
    return Assessment(comparison, curves, learning + summary.describe_result(comparison))


def assess_policy(
    run: RunSettings, result: Result, verdict: Comparison | None, baselines: "Baselines", tracker: Tracker
) -> Assessment:
    """Also find out how nodes should serve the policy, and compare it with the rival in that way."""
    assert result.policy
    notes = _score_quote(run, result, tracker)
    rule, seed, name = run.game.rival, run.eval_first_seed, result.subject
    meets_rival = bool(verdict and run.trains_provider and run.market.payment) and rule in result.evaluation.played and rule != name
    validation: list[ServedResult] = []
    served, advice = advise_reserve(run, result.policy, tracker, result.agent_steps, validation if meets_rival else None)
    plain = assess(run, result, verdict)
    plain = replace(plain, sentences=[*plain.sentences, *notes, *([str(advice)] if advice else [])], served=served, advice=advice)
    if not (verdict and advice and meets_rival):
        return plain

    episodes = baselines.served_episodes
    subject = Deployment(name, str(result.policy.resolve()), advice.reserve, as_trained=True, make_or_buy=advice.make_or_buy)
    peers = subject.with_equal_limits(rule, rule)
    with progress_bar("lead as trained", 3) as advance:
        everyone = play_served(run, subject, episodes, seed).metrics()
        advance()
        alone = play_served(run, subject, episodes, seed, among=peers).metrics()
        advance()
        best, along = baselines.best_rival(), baselines.served(peers).metrics()
        metrics = {**verdict.metrics, rule: {"welfare": baselines.welfare(rule)}}
        advance()
    rival, rivals = best.deployment, best.metrics()
    as_trained = Comparison(
        {name: everyone, rule: rivals}, name, rule, "the best rule that a node can run", condition="Served as trained"
    )
    owner = replace(as_trained, metrics={name: alone, rule: along}, condition="One owner", metric="own_reward")
    condition = "Under the scenario's limits" if run.env.limits.target_attainment else "Without limits"
    unlimited = replace(as_trained, metrics=metrics, condition=condition)

    leads = {"lead_as_trained": as_trained.lead, "lead_without_limits": unlimited.lead, "owner_gain": owner.lead}
    stored = {"rule": rule, "episodes": episodes, **{key: rounded(lead) for key, lead in leads.items()}}
    stored["episodes_without_limits"] = verdict.episodes
    stored |= {"rule_as_trained": rival.as_trained, "rule_make_or_buy": rival.make_or_buy, "rule_check_prices": rival.check_prices}
    sentences = [*plain.sentences, summary.describe_lead(unlimited)]
    tables = {"served": served, "validation": validation}
    more = {key: [dict(zip(COLUMNS, row, strict=True)) for row in served_rows(results)] for key, results in tables.items()}
    file = result.folder / "evaluation.json"
    write_results(file, json.loads(file.read_bytes()) | {"rival": stored, **more, "summary": sentences})
    return replace(
        plain,
        comparison=replace(plain.comparison, reference=rule),
        sentences=sentences,
        headline=[owner, replace(as_trained, condition="All providers")],
        conclusion=[summary.describe_owner_gain(owner), summary.describe_lead(as_trained)],
        metrics={name: value for key, lead in leads.items() for name, value in lead_metrics(key, lead).items()},
    )


def lead_metrics(name: str, lead: Estimate) -> dict[str, float]:
    return {f"eval/{name}": lead.point, f"eval/{name}_low": lead.low, f"eval/{name}_high": lead.high}


def assess_fine_tuning(run: RunSettings, settings: FineTuning, result: Result, tracker: Tracker) -> Assessment:
    """Compare the policy as served with the default provider."""
    assert result.policy
    notes = _score_quote(run, result, tracker)
    served, advice = advise_fine_tuning(run, settings, result.policy, tracker, result.agent_steps)
    shipped = shipped_provider(run.market)
    own = next(one.deployment for one in served if one.deployment.reserve == advice.reserve)  # the run's policy comes first
    comparison = Comparison.as_served(served, own, shipped)
    sentences = [*summary.describe_result(comparison), *notes, str(advice)]
    commands = partial(advised_commands, advice=advice)
    return Assessment(comparison, _learning_curves(run, result)[0], sentences, served=served, advice=advice, commands=commands)


def _learning_curves(run: RunSettings, result: Result) -> "tuple[Curves, list[str]]":
    """Return the logged curves with the point of the exported policy, and their description."""
    from wwwserve.agents.evaluation.plots import WELFARE_CURVE, read_curves  # loads matplotlib
    from wwwserve.agents.evaluation.report.figure import EXPORTED

    curves = read_curves(result.folder / METRICS)
    if not (result.policy and run.curve_seeds and WELFARE_CURVE in curves):
        return curves, []
    stages, point = stage_steps(read_card(result.policy)), curves[WELFARE_CURVE][-1]
    steps = stages["agent_steps"] + stages["quote_steps"]
    if steps != point[0]:  # after a quote search or a time limit
        from wwwserve.agents.training.reporting.curve import SEED  # loads torch

        welfare = welfare_by_episode(run.curve_simulation, load_trained(result.policy, sample_seed=SEED), SEED, run.curve_seeds)
        point = steps, float(welfare.mean())
    return {**curves, EXPORTED: [point]}, summary.describe_learning([*dict([*curves[WELFARE_CURVE], point]).items()])


def _score_quote(run: RunSettings, result: Result, tracker: Tracker) -> list[str]:
    """Play the evaluation's episodes again with the formula, and log and describe what a learned quote adds."""
    if result.policy is None or not stage_steps(read_card(result.policy))["quote_steps"]:
        return []
    if not result.evaluation.played[result.subject].learned_quote:
        return ["Validation did not favour a learned quote, so the policy keeps the formula."]
    plain = replace(load_trained(result.policy, sample_seed=run.eval_first_seed), quote=QuoteFunction())
    welfare = result.evaluation.played[result.subject].metrics["welfare"]
    gain = paired_difference(welfare, welfare_by_episode(run, plain, run.eval_first_seed, run.eval_seeds), mean)
    tracker.log({"eval/quote_gain": gain.point}, result.agent_steps)
    interval = f"95% interval {gain.low:+,.0f} to {gain.high:+,.0f}"
    return [f"Compared with the formula, its learned quote adds {gain.point:+,.0f} ({interval})."]
