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
from wwwserve.agents.evaluation.episodes import run_seeds, welfare_by_episode
from wwwserve.agents.evaluation.evaluate import evaluate
from wwwserve.agents.evaluation.report.behaviour import BehaviourRecorder
from wwwserve.agents.evaluation.report.labels import label_points
from wwwserve.agents.evaluation.report.summary import Comparison, describe_learning, describe_result
from wwwserve.agents.evaluation.results import ResultsTable, show
from wwwserve.agents.evaluation.served import Deployment, play_served
from wwwserve.agents.policies.policy import load
from wwwserve.agents.policies.registry import read_card
from wwwserve.agents.training.reporting import curve
from wwwserve.envs.config_files import Simulation, scenario, terms


def compared(gains=(0, 0, 0, 0), **own):
    rule = {"welfare": np.array([0.0, 100, 200, 900]), "slo_attainment": np.full(4, 0.9), "gpu_cost": np.ones(4)}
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
    assert compared(gpu_cost=0.5).trade_off == ("gpu_cost", "slo_attainment")
    assert compared(gpu_cost=np.nan).trade_off == compared().trade_off == ("latency_s_mean", "slo_attainment")
    assert compared(demand_served=0.5).trade_off == ("price", "demand_served")


def test_a_resumed_curve_names_its_first_step():
    assert "500 to 900" in describe_learning([(500, 2.0), (900, 1.0)])[0]
    assert not describe_learning([(900, 1.0)])


def test_the_table_and_the_sentences_subtract_the_mean_of_the_same_baseline(capsys):
    welfare = {"random": [10, 10, 10, 410], "paper": [0, 0, 0, 80], "local_only": [5] * 4, "central": [999] * 4}
    evaluation = evaluate(SmallMarket, [load(name) for name in welfare], 4, 0)
    for name, values in welfare.items():
        evaluation.played[name].metrics["welfare"][:] = values
    show(ResultsTable(evaluation, "random"))
    assert "random│110│+90[" in capsys.readouterr().out.replace(" ", "")
    assert "paper: welfare 110 against 20 (+90," in describe_result(Comparison.with_baselines(evaluation, "random"))[0]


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
    evaluation = run_seeds(Simulation(env=scenario(env), market=terms(market)), policy, 2, 0, on_batch=recorder.begin)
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
def test_a_run_states_the_verdict_curve_and_steps_of_its_exported_policy(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(RunConfig, "baselines", ["pricing_autoscaler", "tuned_pricing_rule"])
    small = "env=tiny tracking=none eval_seeds=2 curve_seeds=2 agents.networks=2 agents.rollout=4 agents.steps=72"
    run = configure(RunConfig, [*small.split(), "quote_search.pairs=2", "agents.warm_start=ppo_router", "agents.hidden=[]"])
    policy = train(run, tmp_path).policy

    def welfare(name, seed, episodes):
        return welfare_by_episode(run, load(name, seed=seed), seed, episodes).mean()

    stored, out = json.loads((tmp_path / "evaluation.json").read_text()), capsys.readouterr().out
    lead = welfare(policy, run.eval_first_seed, 16) - welfare("pricing_autoscaler", run.eval_first_seed, 16)
    assert (stored["seeds"], stored["verdict"]["lead"][0]) == (2, pytest.approx(lead, rel=1e-5))
    summary = "\n".join(stored["summary"])
    assert "In 144 agent-steps" in summary and f"to {welfare(policy, curve.SEED, 2):,.0f}.\nOn 16 " in summary
    limits = map(stored["rival"].get, ("rule_as_trained", "rule_make_or_buy", "rule_check_prices"))
    rival = Deployment("rival", "tuned_pricing_rule", "fallback", *limits)
    advice = read_card(policy)["advice"]
    assert advice["make_or_buy"] is False and "does not clearly lose" in advice["make_or_buy_reason"]
    by_its_card = Deployment("own", str(policy), advice["reserve"], True)
    peers = Deployment("peers", "tuned_pricing_rule", advice["reserve"], True, False)
    everyone, alone, rivals, along = (
        play_served(run, one, 16, run.eval_first_seed, among=among).rewards
        for one, among in ((by_its_card, None), (by_its_card, peers), (rival, None), (peers, None))
    )
    unlimited = welfare(policy, run.eval_first_seed, 16) - welfare("tuned_pricing_rule", run.eval_first_seed, 16)
    leads = [stored["rival"][name][0] for name in ("lead_as_trained", "lead_without_limits", "owner_gain")]
    assert leads == pytest.approx([(everyone - rivals).sum() / 16, unlimited, (alone - along)[:, 0].mean()], rel=1e-5)
    *_, scores = csv.DictReader((tmp_path / "metrics.csv").read_text().splitlines())
    logged = [float(scores[f"eval/{name}"]) for name in ("lead", "lead_as_trained", "lead_without_limits", "owner_gain")]
    assert logged == pytest.approx([lead, *leads], rel=1e-5)
    assert re.search(r"report: .*\n\nAmong providers .* one owner .*\nServed as trained on 16 .*\n\nwatch it", out)
    assert out.count("means of") == 1 and (len(stored["served"]), len(stored["validation"])) == (4, 2)
    own = stored["policies"]["ppo_tiny"]
    assert own["agent_steps"] == 66_883_840 + 144
    assert own["learned_quote"] == load(policy).has_learned_quote == ("learned quote: ppo_tiny" in out)
