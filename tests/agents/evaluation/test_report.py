"""The report of a run says what its evaluation measured."""

import csv
import json
import re
from itertools import combinations

import numpy as np
import pytest
from matplotlib.figure import Figure
from stand_ins import SmallMarket

from wwwserve import RunConfig, configure, train
from wwwserve.agents.evaluation.evaluate import evaluate
from wwwserve.agents.evaluation.report.behaviour import BehaviourRecorder
from wwwserve.agents.evaluation.report.labels import label_points
from wwwserve.agents.evaluation.report.summary import Comparison, comparison_table, describe_learning, describe_result
from wwwserve.agents.evaluation.results import show
from wwwserve.agents.evaluation.scoring import Seat, score
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import read_card
from wwwserve.agents.training.reporting import curve
from wwwserve.envs.config_files import Simulation, scenario, terms


def compared(gains=(0, 0, 0, 0), **own):
    rule = {"welfare": np.array([0.0, 100, 200, 900]), "attainment": np.full(4, 0.9), "gpu_cost": np.ones(4)}
    mine = rule | {"welfare": rule["welfare"] + gains} | {name: np.full(4, value) for name, value in own.items()}
    return Comparison({"mine": mine, "rule": rule}, "mine", "rule", "the best baseline")


@pytest.mark.parametrize(
    ("gains", "verdict"),
    [
        ([1, 2, 3, 4], "beats"),
        ([-1, -2, -3, -4], "loses"),
        ([-50, 60, -10, 40], "does not differ"),
        ([1e-13] * 4, "does not differ"),
    ],
)
def test_the_verdict_follows_the_paired_interval(gains, verdict):
    assert f"mine {verdict}" in describe_result(compared(gains))[0]


def test_the_trade_off_suits_the_market():
    assert compared(gpu_cost=0.5).trade_off == ("gpu_cost", "attainment")
    assert compared(gpu_cost=np.nan).trade_off == compared().trade_off == ("latency_s_mean", "attainment")
    assert compared(demand_served=0.5).trade_off == ("price", "demand_served")


def test_a_resumed_curve_names_its_first_step():
    assert "500 to 900" in describe_learning([(500, 2.0), (900, 1.0)])[0]
    assert not describe_learning([(900, 1.0)])


def test_the_table_and_the_sentences_subtract_the_mean_of_the_same_baseline(capsys):
    welfare = {"random": [10, 10, 10, 410], "paper": [0, 0, 0, 80], "local_only": [5] * 4, "central": [999] * 4}
    evaluation = evaluate(SmallMarket, [load(name) for name in welfare], 4, 0)
    for name, values in welfare.items():
        evaluation.played[name].metrics["unshaped_welfare"][:] = values
        evaluation.played[name].metrics["welfare"][:] = -np.array(values)  # by a reward function
    comparison = Comparison.with_baselines(evaluation, "random")
    show(comparison_table(comparison, None, has_gpu_cost=False))
    out = capsys.readouterr().out.replace(" ", "")
    assert "%│110│+90[" in out and "│paper│" in out and "local_only" not in out
    assert "paper: welfare 110 against 20 (+90," in describe_result(comparison)[0]


def test_labels_of_equal_points_do_not_overlap():
    axes = Figure().subplots()
    points = {f"constant:{index}": (0.9, 0.9) for index in range(8)}
    label_points(axes, points, dict.fromkeys(points, "black"))
    boxes = [label.get_window_extent() for label in axes.texts]
    assert len(boxes) == 8 and not any(one.overlaps(other) for one, other in combinations(boxes, 2))


@pytest.mark.long
def test_a_fleet_rule_in_the_open_market_gets_a_report_without_a_verdict(tmp_path, capsys):
    train(configure(RunConfig, ["env=tiny", "agents=target_rule", "eval_seeds=2", "tracking=none"]), tmp_path)
    assert "target_rule has a welfare of" in capsys.readouterr().out and (tmp_path / "report.png").exists()


def recorded(policy, market, env="tiny"):
    recorder = BehaviourRecorder(policy)
    evaluation = score(
        Simulation(env=scenario(env), market=terms(market)), policy, 2, 0, record=True, on_batch=recorder.begin
    ).evaluation
    return recorder.behaviour, evaluation.played[policy.name].metrics


@pytest.mark.long
def test_the_behaviour_agrees_with_the_metrics_and_leaves_out_absent_providers():
    behaviour, metrics = recorded(load("constant:4-1-4-3"), "open", "waves")
    missed = (metrics["requests"] * (1 - metrics["slo_attainment"]))[behaviour.episode]
    assert behaviour.timeline["requests/s"]["missed"].mean() * behaviour.horizon_s == pytest.approx(missed)
    assert behaviour.timeline["GPUs"]["running"].max() == behaviour.providers
    assert (behaviour.levels["price"]["3.6x"] == 1).all() and (np.diff(behaviour.loads) > 0).all()


@pytest.mark.long
@pytest.mark.parametrize(
    ("policy", "market", "heads"),
    [("paper", "open", []), ("hpa", "open", ["commit"]), ("random", "wwwserve", ["accept", "forward", "commit"])],
)
def test_only_heads_with_an_effect_are_shown(policy, market, heads):
    behaviour, _ = recorded(load(policy), market)
    assert list(behaviour.levels) == heads


@pytest.mark.e2e
@pytest.mark.parametrize(("seeds", "episodes"), [(2, 4), (8, 64)])
def test_a_run_states_the_verdict_curve_and_steps_of_its_exported_policy(seeds, episodes, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(RunConfig, "baselines", ["pricing_autoscaler", "tuned_pricing_rule"])
    small = f"env=tiny tracking=none eval_seeds={seeds} curve_seeds=2 agents.networks=2 agents.rollout=4 agents.steps=72"
    run = configure(RunConfig, [*small.split(), "quote_search.pairs=2", "agents.warm_start=ppo_router", "agents.hidden=[]"])
    policy = train(run, tmp_path).policy

    def welfare(name, seed, episodes):
        return score(run, load(name, seed=seed), episodes, seed).welfare.mean()

    stored, out = json.loads((tmp_path / "evaluation.json").read_text()), capsys.readouterr().out
    lead = welfare(policy, run.eval_first_seed, episodes) - welfare("pricing_autoscaler", run.eval_first_seed, episodes)
    assert (stored["seeds"], stored["verdict"]["lead"][0]) == (seeds, pytest.approx(lead, rel=1e-5))
    summary = "\n".join(stored["summary"])
    assert "In 144 agent-steps" in summary and f"to {welfare(policy, curve.SEED, 2):,.0f}.\nOn {episodes} " in summary
    limits = {key: stored["rival"][f"rule_{key}"] for key in ("as_trained", "make_or_buy", "check_prices")}
    advice = read_card(policy)["advice"]
    assert advice["make_or_buy"] is run.is_short
    assert all(f"on only {max(seeds // 2, 2)} episodes" in text for text in (advice["reason"], out))
    as_advised = Seat(str(policy), {"reserve": advice["reserve"], "as_trained": True, "make_or_buy": advice["make_or_buy"]}, "own")
    peers = as_advised.with_policy("tuned_pricing_rule", "peers")
    rival = Seat("tuned_pricing_rule", {"reserve": "fallback", **limits})
    everyone, alone, rivals, along = (
        score(run, among or one, episodes, run.eval_first_seed, own=among and {0: one}).rewards
        for one, among in ((as_advised, None), (as_advised, peers), (rival, None), (peers, None))
    )
    unlimited = welfare(policy, run.eval_first_seed, episodes) - welfare("tuned_pricing_rule", run.eval_first_seed, episodes)
    leads = [stored["rival"][name][0] for name in ("lead_as_trained", "lead_without_limits", "owner_gain")]
    assert leads == pytest.approx([(everyone - rivals).sum() / episodes, unlimited, (alone - along)[:, 0].mean()], rel=1e-5)
    *_, scores = csv.DictReader((tmp_path / "metrics.csv").read_text().splitlines())
    logged = [float(scores[f"eval/{name}"]) for name in ("lead", "lead_as_trained", "lead_without_limits", "owner_gain")]
    assert logged == pytest.approx([lead, *leads], rel=1e-5)
    own_row, rival_row = (line.replace(" ", "") for line in out.splitlines() if line.startswith("│"))
    assert f"│{everyone.sum() / episodes:,.0f}│{leads[0]:+,.0f}[" in own_row and f"]│{leads[2]:+,.0f}[" in own_row
    assert rival_row.startswith("│tuned_pricing_rule│") and f"│{rivals.sum() / episodes:,.0f}│" in rival_row
    assert re.search(rf"\n\nAmong providers .* one owner .*\nServed as trained on {episodes} .*\n\nwatch it.*\n.*\nexploit it", out)
    assert "curve/tuned_pricing_rule" in scores and f"Played {stored['rival']['played_under']}" in out
    for_marl_eval = json.loads((tmp_path / "marl_eval.json").read_text())
    printed = for_marl_eval["wwwserve"]["tiny served as trained"]["ppo_tiny"]["run_0"]["absolute_metrics"]
    assert [np.mean(printed[name]) for name in ("welfare", "owner_gain")] == pytest.approx(
        [everyone.sum() / episodes, leads[2]], rel=1e-5
    )
    assert list(for_marl_eval) == ["wwwserve", "wwwserve_learning", "wwwserve_baselines"]
    assert out.count("means of") == 1 and (len(stored["served"]), len(stored["validation"])) == (4, 2)
    own = stored["policies"]["ppo_tiny"]
    assert own["agent_steps"] == 66_883_840 + 144
    assert own["learned_quote"] == load(policy).has_learned_quote == ("learned quote: ppo_tiny" in out)
