"""The command as a whole, the twin, and the choice among the rows."""

import json
from dataclasses import replace

import numpy as np
import pytest
import yaml

from live_bridge.config import node_settings
from wwwserve.agents.policies.policy import load
from wwwserve.cli import main
from wwwserve.envs.config_files import Simulation, scenario, terms
from wwwserve.plan import deployment, fleet, summary
from wwwserve.plan.candidates import Comparison, Row, all_on, recommend
from wwwserve.plan.fleet import Objective
from wwwserve.plan.history import REQUEST
from wwwserve.plan.twin import Score, Twin

MODEL = "<script>[bold]m\x1b[2J"
SECRETS = {"api_key": "sk-key", "api_base": "http://10.1.2.3", "messages": "my prompt"}
FLAGS = ["--gpus", "2xrtx4090_qwen3_8b@2", "--gpus", "2xrtx3090_qwen3_8b@1", "--slo-s", "30", "--start-s", "30"]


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
def test_training_exports_a_policy_that_has_seen_only_the_earlier_half(tmp_path, log, monkeypatch):
    monkeypatch.setenv("WANDB_MODE", "offline")
    assert main(["plan", log, *FLAGS, "--train", "2", "--output", str(tmp_path)]) == 0
    plan = json.loads((tmp_path / "plan.json").read_text())
    assert "trained" in plan["rows"] and load(tmp_path / "training" / "fine_tuned") and list(tmp_path.rglob("*.wandb"))
    assert sum(len(np.load(file)) for file in tmp_path.glob("training/window-*/*.npy")) <= plan["requests"] / 2 + 1


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        ([], "the fleet is unknown"),
        (["--gpus", "2xh100_qwen3_8b"], "--slo-s: is missing"),
        (["--gpus", "2xh1000_qwen3_8b", "--slo-s", "9"], "did you mean h100_qwen3_8b"),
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


def test_tuning_does_not_see_a_rise_in_the_later_part(tmp_path):
    earlier, later = (Twin(tmp_path / str(rate), four_engines(), requests_at(0.2, rate), 1200.0) for rate in (0.2, 4.0))
    rows = {row.key: row for row in Comparison(earlier, [later], [later.play(all_on())]).rows(None)}
    assert len(rows["fixed"].engines) == 1 and rows["fixed"].attainment < 0.9
    assert recommend(list(rows.values()), 0.99).key not in {"fixed", "clairvoyant"}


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


def score(cost, attainment, latency_s=1.0):
    return Score(cost, attainment, latency_s, latency_s, latency_s, 0.0, np.zeros(1, int), np.zeros(1))


def test_the_cheapest_row_that_meets_the_target_at_both_ends_of_its_range_is_recommended():
    rows = [
        Row("always_on", "", [score(100, 1.0)]),
        Row("fixed", "", [score(50, 0.99)]),
        Row("keda", "", [score(30, 0.98), score(20, 1.0)]),
        Row("rule", "", [score(50, 1.0)]),
        Row("clairvoyant", "", [score(10, 1.0)], obstacle="it knows the future"),
    ]
    assert recommend(rows, 0.99).key == "fixed"


@pytest.mark.parametrize(("recorded_s", "is_off"), [(1.1, False), (2.0, True), (0.5, True), (np.nan, False)])
def test_a_twin_whose_latency_differs_from_the_recorded_one_is_off(recorded_s, is_off):
    requests = requests_at(0.1)
    requests["latency_s"] = recorded_s
    assert summary.check_twin(requests, score(1.0, 1.0), has_only_means=False)[1] == is_off


def test_keda_gets_its_threshold_and_a_quoted_model(tmp_path):
    deployment.write(tmp_path, four_engines(), 'a"b', Row("keda", "", [], threshold=12.5))
    spec = yaml.safe_load((tmp_path / "scaledobject.yaml").read_text())["spec"]
    trigger = spec["triggers"][0]["metadata"]
    assert (spec["minReplicaCount"], spec["maxReplicaCount"], trigger["threshold"]) == (1, 4, "12.5")
    assert 'vllm:num_requests_waiting{model_name="a\\"b"}' in trigger["query"]


def test_a_fixed_fleet_lists_only_its_engines(tmp_path):
    own = four_engines()
    deployment.write(tmp_path, own, None, Row("fixed", "", [], "always_on", own.engines[:3]))
    settings = node_settings(tmp_path / "node.yaml", {})
    assert (len(settings.per_engine()), settings.policy, settings.capacity.dry_run) == (3, "always_on", False)
