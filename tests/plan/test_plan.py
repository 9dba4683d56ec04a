"""The command as a whole, the twin, and the choice among the rows."""

import json
from dataclasses import replace

import numpy as np
import pytest
import yaml

from benchmarks.plan import latency
from benchmarks.plan.models import QWEN_30B
from live_bridge.node.deployment.setup import node_settings
from tests.model_files import write_model
from wwwserve.agents.policies.policy import load
from wwwserve.cli import main
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.plan import deployment, fleet, stress
from wwwserve.plan.candidates import Row, all_on, balanced
from wwwserve.plan.fitting import Fitter
from wwwserve.plan.fleet import Objective
from wwwserve.plan.history import REQUEST, History, divide, growth_of
from wwwserve.plan.planner import make_plan
from wwwserve.plan.stress import Check, StressTest, cheapest_that_holds
from wwwserve.plan.twin import Score, Twin

MODEL = "<script>[bold]m\x1b[2J"
SECRETS = {"api_key": "sk-key", "api_base": "http://10.1.2.3", "messages": "my prompt"}
FLAGS = ["--gpus", "2xrtx4090_qwen3_8b@2", "--gpus", "2xrtx3090_qwen3_8b@1", "--slo-s", "30", "--start-s", "0.5m"]


def requests_at(*rates, span_s=600.0):
    """Even arrivals, at each rate for `span_s`."""
    times = np.concatenate([span_s * number + np.arange(0.0, span_s, 1.0 / rate) for number, rate in enumerate(rates)])
    requests = np.zeros(len(times), REQUEST)
    requests["arrival_s"], requests["prompt_tokens"], requests["output_tokens"], requests["tier"] = times, 1500, 200, 1
    return requests


@pytest.fixture
def log(tmp_path):
    rows = [
        {"arrival_s": time, "prompt_tokens": 1500, "output_tokens": 200, "model": MODEL} | SECRETS
        for time in requests_at(*(2.5, 0.1, 0.1, 0.1) * 2)["arrival_s"].tolist()
    ]
    (tmp_path / "log.json").write_text(json.dumps(rows))
    return str(tmp_path / "log.json")


@pytest.mark.long
def test_a_log_becomes_a_recommendation_a_report_and_a_scenario_without_its_secrets(tmp_path, log, capsys):
    out = tmp_path / "out"
    assert main(["plan", log, *FLAGS, "--output", str(out)]) == 0
    plan, printed = json.loads((out / "plan.json").read_text()), capsys.readouterr().out
    rows, best = plan["rows"], plan["rows"][plan["recommended"]]
    assert list(rows) == ["always_on", "fixed", "keda", "rule", "shipped", "clairvoyant"]
    assert rows["always_on"]["cost_per_month"] == pytest.approx(6 * 730) and rows["always_on"]["starts_per_day"] == 0
    assert best["attainment"] >= 0.99 and best["cost_share"] < 0.8 and best["label"] in printed
    settings = node_settings(out / "node.yaml", {})
    assert settings.slo_s.default == 30 and load(settings.policy) and f"live_bridge serve --config {out}/node.yaml" in printed
    assert Simulation(env=scenario(str(out / "twin" / "twin.yaml")), market=terms("elastic")).env.population == 4
    page = (out / "report.html").read_text()
    assert "&lt;script&gt;[bold]m" in page and "<script" not in page and page.count("<svg") == 2 and "\x1b[2J" not in printed
    written = b"".join(file.read_bytes() for file in out.rglob("*") if file.is_file())
    assert not [secret for secret in SECRETS.values() if secret.encode() in written]


@pytest.mark.slow
def test_training_exports_a_policy_that_has_seen_only_the_earlier_half(tmp_path, log, monkeypatch, capsys):
    monkeypatch.setenv("WANDB_MODE", "offline")
    assert main(["plan", log, *FLAGS, "--train", "2", "--output", str(tmp_path)]) == 0
    plan = json.loads((tmp_path / "plan.json").read_text())
    assert "trained" in plan["rows"] and load(tmp_path / "training" / "fine_tuned") and not list(tmp_path.rglob("*.wandb"))
    assert sum(len(np.load(file)) for file in tmp_path.glob("training/window-*/*.npy")) <= plan["requests"] / 2 + 1
    assert plan["scored_share_trained_on"] == pytest.approx(0.5, abs=0.01) and "not held out" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        ([], "the fleet is unknown"),
        (["--gpus", "2xh100_qwen3_8b"], "--slo-s: is missing"),
        (["--gpus", "2xh1000_qwen3_8b", "--slo-s", "9"], "did you mean h100_qwen3_8b"),
        (["--gpus", "4xa100_qwen3_32b"], "one engine on 4 GPUs, or 4 engines?"),
        (["--gpus", "8xh100:org/m:tp=4"], "--engines 2xh100:org/m:tp=4 or"),
        ([*FLAGS, "--label", "a=b"], "need the URL of a Prometheus"),
        (["--gpus", "0xh100_qwen3_8b", "--slo-s", "9"], "1 to 256 engines"),
        (["--gpus", "h100_qwen3_8b@0", "--slo-s", "9"], "give a price"),
        ([*FLAGS, "--ttft-s", "500"], "all are in seconds"),
        ([*FLAGS, "--model", "other"], "no requests for the model 'other'"),
        ([*FLAGS, "--trace-format", "time_unit=weeks"], "time_unit"),
        (["--gpus", "1xl4_qwen3_8b", "--slo-s", "30"], "even with all engines on"),
    ],
)
def test_bad_input_gets_one_line(tmp_path, log, capsys, flags, cause):
    assert main(["plan", log, *flags, "--output", str(tmp_path / "out")]) == 2
    [line] = [line for line in capsys.readouterr().err.splitlines() if not line.startswith("compiling")]
    assert cause in line


def four_engines():
    return fleet.from_flags(["4xrtx4090_qwen3_8b"]).with_objective(slo_s=30.0)


def plan_for(folder, requests, own=None, **known):
    history = History("a test", None, requests, **known)
    return make_plan(folder, history, Fitter(folder, history).fit(own or four_engines()), divide("log", history))


@pytest.mark.long
def test_a_recommendation_holds_at_an_early_peak_with_more_load(tmp_path):
    own = four_engines().with_terms(None, 300.0)
    row = plan_for(tmp_path, requests_at(0.2, 0.2, 4.5, 0.2, 0.2, 0.2, span_s=400.0), own).recommended
    busier = Twin(tmp_path, row.fleet_of(own), requests_at(0.2, 0.2, 5.4, 0.2, span_s=400.0), 1600.0)
    assert row.key != "always_on" and busier.play(row.load_policy(own)).attainment >= 0.99


@pytest.mark.parametrize(
    ("rate", "latency_s", "known", "cause"),
    [
        (0.3, 50.0, {}, "The twin is off"),
        (0.3, 0.5, {}, "more than a fit may correct"),
        (0.3, np.nan, {"defects": ["Rows are missing."]}, "Rows are missing"),
        (0.3, np.nan, {"running": np.ones(22)}, "what ran cost 818"),
        (11.0, np.nan, {}, "with 20 % more load"),
    ],
)
@pytest.mark.long
def test_nothing_is_recommended_that_is_unsafe_or_saves_nothing(tmp_path, rate, latency_s, known, cause):
    requests = requests_at(rate, span_s=1300.0)
    requests["latency_s"] = latency_s
    plan = plan_for(tmp_path, requests, **known)
    assert (plan.recommended, plan.for_node) == (None, None) and cause in plan.refusal


def test_growing_load_must_hold_at_its_end_in_however_many_episodes(tmp_path, monkeypatch):
    monkeypatch.setattr(stress, "_MAX_REQUESTS", 1200)
    own = four_engines()
    history = History("a test", None, requests_at(1.0, 1.5, 1.5, 3.4, span_s=300.0))
    row = Row("fixed", "", [], "always_on", own.engines[:1])
    whole, busier, slower, at_the_end, *_ = StressTest(tmp_path, history, own, 0.2, growth_of(history)).checks(row)
    assert max(busier.attainment, slower.attainment, at_the_end.attainment) < whole.attainment
    assert whole.cost_per_month == pytest.approx(1.12 * 730)


def write_config(folder, profile="rtx4090_qwen3_8b"):
    engine = {"start_command": ["true"], "stop_command": ["true"]} | ({"profile": profile} if profile else {})
    settings = {"slo_s": {"flex": 60}, "engines": [engine | {"url": f"http://127.0.0.1:{port}"} for port in (8001, 8002)]}
    (folder / "node.yaml").write_text(yaml.safe_dump(settings))
    return folder / "node.yaml"


@pytest.mark.long
def test_a_node_keeps_its_file_and_gets_new_settings_even_if_keda_wins(tmp_path, log, capsys, monkeypatch):
    monkeypatch.setattr(Row, "cost", property(lambda row: {"keda": 1.0, "rule": 2.0}.get(row.key, 3.0)))
    config = write_config(tmp_path)
    before = config.read_text()
    assert main(["plan", log, "--config", str(config), "--slo-s", "30", "--output", str(tmp_path)]) == 0
    assert config.read_text() == before and {file.stem for file in tmp_path.glob("plan/*/*.yaml")} == {"node", "scaledobject"}
    printed = capsys.readouterr().out
    assert "slo_s.flex: 60.0 -> 30.0" in printed and "-> target_rule:" in printed


@pytest.mark.long
def test_a_second_plan_takes_the_place_of_the_first_unless_its_settings_were_edited(tmp_path):
    rows = [f"{10 * step},50,{5 * (step % 2)}" for step in range(300)]  # refused at once, for its missing tokens
    (tmp_path / "log.csv").write_text("\n".join(["arrival_s,prompt_tokens,output_tokens", *rows]))
    for target in ("0.7", "0.8", "0.9"):
        if target == "0.9":
            write_config(tmp_path)
        assert main(["plan", str(tmp_path / "log.csv"), *FLAGS, "--target", target, "--output", str(tmp_path)]) == 0
    files = [next(tmp_path.glob(f"{folder}plan.json")) for folder in ("earlier/*/", "", "plan/*/")]
    assert [json.loads(file.read_text())["target"] for file in files] == [0.7, 0.8, 0.9]


@pytest.mark.parametrize("profile", [None, "l4_qwen3_8b"])
def test_the_default_profile_is_a_guess_unless_it_is_written(tmp_path, profile):
    assert [engine.is_guessed for engine in fleet.from_config(write_config(tmp_path, profile)).engines] == [profile is None] * 2


@pytest.mark.parametrize("engines", [1, 3])
def test_each_request_keeps_the_objective_of_its_tier(tmp_path, engines):
    own = replace(fleet.from_flags([f"{engines}xh100_qwen3_8b@1"]), objectives={0: Objective(0.1), 2: Objective(60.0)})
    requests = requests_at(1.0)
    requests["tier"] = np.where(np.arange(len(requests)) % 4, 2, 0)
    score = Twin(tmp_path, own, requests, 700.0).play(all_on())
    assert (score.attainment, score.cost_per_month) == pytest.approx((0.75, 730 * engines))
    assert set(score.running) == {engines}


def test_sessions_are_served_from_the_prefix_cache(tmp_path):
    requests = requests_at(0.5)
    requests["prompt_tokens"], requests["output_tokens"] = 8000, 2
    cold = Twin(tmp_path / "cold", four_engines(), requests, 600.0).play(all_on())
    requests["session"], requests["shared_tokens"] = -7 - np.arange(len(requests)) % 2, 7900
    assert Twin(tmp_path / "warm", four_engines(), requests, 600.0).play(all_on()).p50_s < 0.3 * cold.p50_s


def row_of(key, cost, **more):
    return Row(key, f"{key} {cost}", [Score(cost, 1.0, 1.0, 1.0, 1.0, 0.0, np.zeros(1, int), np.zeros(1))], **more)


def test_a_row_that_fails_gives_way_to_its_safer_setting_or_the_next_cheapest():
    rule = row_of("rule", 20, safer=[row_of("rule", 30), row_of("rule", 45), row_of("rule", 48)])
    rows = {row.key: row for row in (row_of("fixed", 50), rule, row_of("shipped", 25), row_of("keda", 41, obstacle="mixed"))}
    best = cheapest_that_holds(rows, [*rows], lambda row: Check("here", 0.9, 0.0) if row.cost < 40 else None, lambda row: row)
    assert best.label == "rule 45" and best is rows["rule"] and rows["shipped"].obstacle


@pytest.mark.parametrize("gpu", latency.RUNS)
@pytest.mark.long
def test_a_description_and_its_fit_predict_unseen_requests_on_gpus(tmp_path, gpu):
    described, fitted = (max(map(abs, errors.values())) for errors in latency.errors(tmp_path, gpu).values())
    assert described < 0.25 and fitted < min(described, 0.1)


@pytest.mark.parametrize(("slowdown", "expected"), [(1.6, 1.6), (0.2, 1.0)])
@pytest.mark.long
def test_a_fit_finds_the_speed_of_the_engines_that_ran_unless_it_is_implausible(tmp_path, slowdown, expected):
    own, requests = four_engines(), requests_at(1.5)
    real = replace(own, engines=own.engines[:2]).slowed(slowdown)
    requests["latency_s"] = Twin(tmp_path, real, requests, 700.0).latencies(balanced(1.0, 2))
    fit = Fitter(tmp_path, History("a test", None, requests, running=np.full(10, 2.0))).fit(own)
    for cost in ("weight_read_s", "token_s"):
        assert getattr(fit.fleet.engines[0].profile, cost) == pytest.approx(
            expected * getattr(own.engines[0].profile, cost), rel=0.1
        )
    assert fit.is_too_slow == fit.has_hit_bound == (slowdown != expected)


@pytest.mark.parametrize(("option", "blocks"), [("", 200), (":kv_tokens=1600", 100)])
def test_a_reported_cache_replaces_only_an_estimate(tmp_path, option, blocks):
    own = fleet.from_flags([f"2xh100:{write_model(tmp_path, QWEN_30B)}{option}"]).with_reported_cache(3200)
    assert {engine.profile.kv_blocks for engine in own.engines} == {blocks}


def test_experts_are_timed_at_the_load_of_the_history(tmp_path):
    own = fleet.from_flags([f"a100-80gb:{write_model(tmp_path, QWEN_30B)}"])
    fits = (Fitter(tmp_path, History("a test", None, requests_at(rate))).fit(own) for rate in (0.05, 8.0))
    light, heavy = (fit.fleet.engines[0].profile for fit in fits)
    assert light.weight_read_s < 0.01 and heavy.weight_read_s > 0.035 and heavy.sequence_s < light.sequence_s / 10


def test_keda_gets_its_threshold_and_a_quoted_model(tmp_path):
    deployment.write_keda(tmp_path, four_engines(), History("a test", 'a"b', requests_at(1.0)), 12.5)
    spec = yaml.safe_load((tmp_path / "scaledobject.yaml").read_text())["spec"]
    trigger = spec["triggers"][0]["metadata"]
    assert (spec["minReplicaCount"], spec["maxReplicaCount"], trigger["threshold"]) == (1, 4, "12.5")
    assert 'vllm:num_requests_waiting{model_name="a\\"b"}' in trigger["query"] and trigger["ignoreNullValues"] == "false"


def test_an_engine_without_a_price_takes_the_currency_of_the_others():
    engines = fleet.from_flags(["1xl4_qwen3_8b@68", "1xa100_qwen3_32b"], "--engines").engines
    assert [engine.entry["cost_per_hour"] for engine in engines] == [68, 274]


def test_a_fixed_fleet_lists_only_its_engines(tmp_path):
    own = four_engines()
    deployment.write_node(tmp_path, own, Row("fixed", "", [], "always_on", own.engines[:3]))
    settings = node_settings(tmp_path / "node.yaml", {})
    assert (len(settings.per_engine()), settings.policy, settings.capacity.dry_run) == (3, "always_on", False)
