"""What a run has found out about its policy, in one record. Each kind of run makes its own."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from wwwserve.agents.evaluation.report import summary
from wwwserve.agents.evaluation.report.summary import Comparison
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.scoring import score
from wwwserve.agents.evaluation.served import served_metrics, shipped_provider
from wwwserve.agents.evaluation.statistics import Estimate, mean, paired_difference
from wwwserve.agents.evaluation.trained_game import describe_limits
from wwwserve.agents.policies.policy import load_trained
from wwwserve.agents.policies.registry import read_card, stage_steps
from wwwserve.agents.progress import progress_bar
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import FineTuning
from wwwserve.agents.training.reporting.advice import Advice, Results, advise_fine_tuning, advise_reserve, seat_as_advised
from wwwserve.agents.training.reporting.commands import advised_commands, next_commands
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import METRICS, Result
from wwwserve.errors import warn_once
from wwwserve.market.quote_function import QuoteFunction

if TYPE_CHECKING:
    from wwwserve.agents.evaluation.plots import Curves
    from wwwserve.agents.training.reporting.baselines import Baselines


@dataclass(frozen=True)
class Assessment:
    comparison: Comparison  # with all baselines
    verdict: Comparison  # with which the run ends
    curves: "Curves"
    sentences: Sequence[str]  # all findings
    conclusion: Sequence[str]  # the verdict in words
    owner: Comparison | None = None  # one provider's own reward, under the verdict's condition
    notes: Sequence[str] = ()  # printed before the verdict
    stored: dict[str, Any] = field(default_factory=dict)  # entries of evaluation.json
    metrics: dict[str, float] = field(default_factory=dict)
    served: Results = field(default_factory=dict)
    validation: Results = field(default_factory=dict)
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
        metrics = {subject.name: served_metrics(score(run, subject, episodes, seed))}
        advance()
        metrics[rule] = served_metrics(baselines.verdict(rule))
        advance()
    return Comparison(metrics, subject.name, rule, "the game's best rule", limits={subject.name: describe_limits(run.env.limits)})


def assess(run: RunSettings, result: Result, verdict: Comparison | None = None) -> Assessment:
    """Compare a policy or a rule with the baselines."""
    played_under = describe_limits(run.env.limits)
    comparison = replace(Comparison.with_baselines(result.evaluation, result.subject), limits={result.subject: played_under})
    if result.evaluation.played[result.subject].dispatch == "front_door" and not run.env.front_door:
        warn_once(f"{result.subject} has a fleet's reward, so its welfare is not comparable with the baselines'; use env=fleets")
        comparison = replace(comparison, reference=None)
    curves, learning = _learning_curves(run, result)
    if verdict is None:
        sentences = learning + summary.describe_result(comparison)
        return Assessment(comparison, comparison, curves, sentences, [summary.describe_lead(comparison)])
    sentences = learning + summary.describe_verdict(verdict, comparison)
    lead = _shaped_lead(verdict)
    stored = {
        "verdict": {"rule": verdict.reference, "episodes": verdict.episodes, "lead": rounded(lead), "played_under": played_under}
    }
    conclusion = [summary.describe_lead(verdict)]
    return Assessment(comparison, verdict, curves, sentences, conclusion, stored=stored, metrics=lead_metrics("lead", lead))


def _shaped_lead(comparison: Comparison) -> Estimate:
    """The stored leads in the run's own scenario include its reward function."""
    return replace(comparison, metric="shaped_welfare").lead


def assess_policy(
    run: RunSettings, result: Result, verdict: Comparison | None, baselines: "Baselines", tracker: Tracker
) -> Assessment:
    """Also find out how nodes should serve the policy, and compare it with the rival in that way."""
    assert result.policy
    notes = _score_quote(run, result, tracker)
    rule, seed, name = run.game.rival, run.eval_first_seed, result.subject
    served, advice, validation, advised = advise_reserve(run, result.policy, tracker, result.agent_steps)
    plain = assess(run, result, verdict)
    sentences = [*plain.sentences, *notes, *advised]
    plain = replace(plain, sentences=sentences, notes=advised, served=served, validation=validation, advice=advice)
    if advice is None or rule == name:
        return plain

    episodes = baselines.served_episodes
    subject = seat_as_advised(run, result.policy, advice, name)
    peers = subject.with_policy(rule, rule)
    with progress_bar("lead as trained", 3) as advance:
        everyone = served_metrics(score(run, subject, episodes, seed))
        advance()
        alone = served_metrics(score(run, peers, episodes, seed, own={0: subject}))
        advance()
        among_peers = baselines.served(peers)
        rival, best = baselines.best_rival() if baselines.chooses_limits else (peers, among_peers)
        in_scenario = baselines.verdict(rule) if verdict else score(run, rule, run.eval_seeds, seed)
        metrics = {name: plain.verdict.metrics[name], rule: served_metrics(in_scenario)}
        advance()
    rivals = served_metrics(best)
    played_under = {seat.label: describe_limits(run.env.limits, seat.limits) for seat in (subject, rival)}
    role = "the best rule that a node can run"
    as_trained = Comparison({name: everyone, rule: rivals}, name, rule, role, condition="Served as trained", limits=played_under)
    owner = replace(
        as_trained, metrics={name: alone, rule: served_metrics(among_peers)}, condition="One owner", metric="own_reward"
    )
    condition = "Under the scenario's limits" if run.env.limits.target_attainment else "Without limits"
    unlimited = replace(as_trained, metrics=metrics, condition=condition)

    leads = {"lead_as_trained": as_trained.lead, "lead_without_limits": _shaped_lead(unlimited), "owner_gain": owner.lead}
    stored: dict[str, Any] = {"rule": rule, "episodes": episodes, **{key: rounded(lead) for key, lead in leads.items()}}
    stored |= {"episodes_without_limits": unlimited.episodes, "played_under": played_under[name]}
    per_seed = {key: everyone[key] for key in ("welfare", "attainment", "gpu_cost")}
    per_seed["owner_gain"] = alone["own_reward"] - owner.metrics[rule]["own_reward"]
    stored["per_seed"] = {key: rounded(values) for key, values in per_seed.items()}
    limits = run.env.limits.on_node(rival.limits or {})
    stored |= {f"rule_{key}": bool(getattr(limits, key)) for key in ("as_trained", "make_or_buy", "check_prices")}
    return replace(
        plain,
        comparison=replace(plain.comparison, reference=rule) if rule in plain.comparison.metrics else plain.comparison,
        verdict=as_trained,
        owner=owner,
        sentences=[*sentences, summary.describe_lead(unlimited)],
        conclusion=[summary.describe_owner_gain(owner), summary.describe_lead(as_trained)],
        stored=plain.stored | {"rival": stored},
        metrics=plain.metrics | {name: value for key, lead in leads.items() for name, value in lead_metrics(key, lead).items()},
    )


def lead_metrics(name: str, lead: Estimate) -> dict[str, float]:
    return {f"eval/{name}": lead.point, f"eval/{name}_low": lead.low, f"eval/{name}_high": lead.high}


def assess_fine_tuning(run: RunSettings, settings: FineTuning, result: Result, tracker: Tracker) -> Assessment:
    """Compare the policy as served with the default provider."""
    assert result.policy
    notes = _score_quote(run, result, tracker)
    served, advice, validation, advised = advise_fine_tuning(run, settings, result.policy, tracker, result.agent_steps)
    assert advice
    shipped = shipped_provider(run.market)
    own = next(seat for seat in served if seat.limit("reserve") == advice.reserve)  # the run's policy comes first
    comparison = Comparison.as_served(served, own, shipped, run.env.limits)
    sentences = [*summary.describe_result(comparison), *notes, str(advice)]
    return Assessment(
        comparison,
        comparison,
        _learning_curves(run, result)[0],
        sentences,
        [summary.describe_lead(comparison), *advised],
        served=served,
        validation=validation,
        advice=advice,
        commands=partial(advised_commands, advice=advice),
    )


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

        welfare = score(run.curve_simulation, load_trained(result.policy, sample_seed=SEED), run.curve_seeds, SEED).welfare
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
    gain = paired_difference(welfare, score(run, plain, run.eval_seeds, run.eval_first_seed).welfare, mean)
    tracker.log({"eval/quote_gain": gain.point}, result.agent_steps)
    interval = f"95% interval {gain.low:+,.0f} to {gain.high:+,.0f}"
    return [f"Compared with the formula, its learned quote adds {gain.point:+,.0f} ({interval})."]
