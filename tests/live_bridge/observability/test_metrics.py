"""What Prometheus reads: every name is there from the start, every count is where it belongs, and a request costs microseconds."""

import json
import math
import re
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from live_bridge.observability.metrics import ABANDONED, ANSWERS, FAILURES, OUTCOMES, GaugeValues, NodeMetrics, Usage
from tests.live_bridge.observability.helpers import IDLE, Scene, samples

ROOT = Path(__file__).parents[3]
DASHBOARD = ROOT / "deploy" / "grafana.json"
FUNCTIONS = set("sum rate increase histogram_quantile max min avg by le clamp_max clamp_min vector or and on without".split())
REPLICA_SET = {"name": "vllm", "wanted": 3, "running": 2, "max_replicas": 4, "error": "a pod is pending"}


def moved(metrics, action):
    """What an action changes, by how much; the process's own figures left out."""
    before = samples(metrics)
    action()
    after = samples(metrics)
    return {
        key: after[key] - before.get(key, 0.0)
        for key in after
        if key[0].startswith("wwwserve_") and after[key] != before.get(key, 0.0)
    }


def test_every_promised_name_is_shown_before_anything_has_happened():
    names = {key[0] for key in samples(NodeMetrics())}
    assert names >= {
        "wwwserve_requests_total",
        "wwwserve_slo_requests_total",
        "wwwserve_e2e_request_latency_seconds_bucket",
        "wwwserve_time_to_first_token_seconds_bucket",
        "wwwserve_requests_in_flight",
        "wwwserve_requests_waiting",
        "wwwserve_offers_total",
        "wwwserve_credit_balance",
        "wwwserve_staked_credits",
        "wwwserve_policy_decisions_total",
        "wwwserve_policy_failures_total",
        "wwwserve_engine_up",
        "wwwserve_engine_metrics_age_seconds",
        "wwwserve_peers",
        "wwwserve_duels_total",
        "wwwserve_ledger_transactions_total",
        "process_resident_memory_bytes",
        "process_open_fds",
    }
    assert not [name for name in names if name.endswith("_created")]


def test_counters_end_in_total_and_durations_in_seconds():
    families = list(text_string_to_metric_families(NodeMetrics().render(IDLE).decode()))
    ours = [family for family in families if family.name.startswith("wwwserve_")]
    assert len(ours) >= 20
    for family in ours:
        assert family.documentation.endswith("."), family.name
        assert not re.search(r"_(ms|s|micro|count)$", family.name), family.name
        if family.type == "counter":
            assert all(sample.name.endswith("_total") for sample in family.samples)
        if family.type == "histogram":
            assert family.name.endswith("_seconds")


def test_the_process_figures_are_those_of_this_process():
    shown = samples(NodeMetrics())
    assert shown[("process_resident_memory_bytes",)] > 10e6
    assert shown[("process_open_fds",)] >= 3


@pytest.mark.parametrize("outcome", OUTCOMES)
def test_a_request_is_counted_under_its_outcome_alone(outcome):
    metrics = NodeMetrics()
    found = moved(metrics, lambda: metrics.request(outcome, 3.0, None, 200.0, "flex"))
    assert {key: value for key, value in found.items() if key[0] == "wwwserve_requests_total"} == {
        ("wwwserve_requests_total", ("outcome", outcome)): 1.0
    }


@pytest.mark.parametrize(
    ("outcome", "latency_s", "result"),
    [
        ("success", 200.0, "attained"),
        ("success", 200.1, "missed"),
        ("failed", 1.0, "missed"),
        ("interrupted", 1.0, "missed"),
        ("rejected", 1.0, None),
        ("cancelled", 1.0, None),
        ("cancelled", 201.0, "missed"),  # its deadline has passed: that the user then left does not undo the miss
    ],
)
def test_failures_stay_in_the_denominator_and_users_own_ends_do_not(outcome, latency_s, result):
    metrics = NodeMetrics()
    found = moved(metrics, lambda: metrics.request(outcome, latency_s, None, 200.0, "flex"))
    slo = {dict(key[1:])["result"] for key in found if key[0] == "wwwserve_slo_requests_total"}
    assert slo == ({result} if result else set())
    assert outcome in ABANDONED or result is not None


def test_latency_is_of_whole_answers_and_first_bytes_are_counted_when_there_was_one():
    metrics = NodeMetrics()
    metrics.request("success", 3.0, 0.2, 200.0, "flex")
    metrics.request("interrupted", 7.0, 0.3, 200.0, "flex")
    metrics.request("failed", 9.0, None, 200.0, "flex")
    shown = samples(metrics)
    assert shown[("wwwserve_e2e_request_latency_seconds_count",)] == 1.0
    assert shown[("wwwserve_e2e_request_latency_seconds_sum",)] == 3.0
    assert shown[("wwwserve_time_to_first_token_seconds_count", ("stream", "true"))] == 2.0
    assert shown[("wwwserve_time_to_first_token_seconds_bucket", ("le", "0.25"), ("stream", "true"))] == 1.0
    assert shown[("wwwserve_time_to_first_token_seconds_bucket", ("le", "0.5"), ("stream", "true"))] == 2.0


@pytest.mark.promise("R11")
def test_a_failure_of_the_policy_raises_the_alarm_and_counts_whose_rules_decide():
    metrics = NodeMetrics()
    assert moved(metrics, lambda: metrics.decision("paper", "timeout")) == {
        ("wwwserve_policy_decisions_total", ("controller", "paper")): 1.0,
        ("wwwserve_policy_failures_total", ("reason", "timeout")): 1.0,
    }
    assert moved(metrics, lambda: metrics.decision("policy", None)) == {
        ("wwwserve_policy_decisions_total", ("controller", "policy")): 1.0
    }


def test_an_alarm_can_fire_on_the_first_failure_because_zero_was_shown_before():
    shown = samples(NodeMetrics())
    for reason in FAILURES:
        assert shown[("wwwserve_policy_failures_total", ("reason", reason))] == 0.0


def test_levels_are_those_of_the_moment_and_money_is_in_credits():
    metrics = NodeMetrics()
    shown = samples(metrics, GaugeValues(3, 2, 98_500_000, 2_000_001, {"alive": 4, "gone": 1}))
    assert shown[("wwwserve_requests_in_flight",)] == 3.0
    assert shown[("wwwserve_requests_waiting",)] == 2.0
    assert shown[("wwwserve_credit_balance",)] == pytest.approx(98.5)
    assert shown[("wwwserve_staked_credits",)] == pytest.approx(2.000001)
    assert shown[("wwwserve_peers", ("status", "alive"))] == 4.0
    assert shown[("wwwserve_peers", ("status", "gone"))] == 1.0
    assert samples(metrics)[("wwwserve_peers", ("status", "alive"))] == 0.0


@pytest.mark.promise("R7")
def test_metrics_of_an_engine_never_read_are_infinitely_old_not_fresh():
    metrics = NodeMetrics()
    assert samples(metrics)[("wwwserve_engine_metrics_age_seconds",)] == math.inf
    metrics.engine(True, 0.75)
    shown = samples(metrics)
    assert shown[("wwwserve_engine_metrics_age_seconds",)] == 0.75
    assert shown[("wwwserve_engine_up",)] == 1.0
    metrics.engine(False, 12.0)
    assert samples(metrics)[("wwwserve_engine_up",)] == 0.0


@pytest.mark.parametrize(
    ("count", "key"),
    [
        (lambda m: m.refused("signature"), ("wwwserve_peer_messages_rejected_total", ("reason", "signature"))),
        (lambda m: m.http_error("slow_reader"), ("wwwserve_http_errors_total", ("reason", "slow_reader"))),
        (lambda m: m.reading("ok"), ("wwwserve_engine_scrapes_total", ("result", "ok"))),
        (lambda m: m.duel("settled"), ("wwwserve_duels_total", ("result", "settled"))),
        (lambda m: m.reload("rejected"), ("wwwserve_config_reloads_total", ("result", "rejected"))),
        (lambda m: m.retry("peer"), ("wwwserve_retries_total", ("after", "peer"))),
        (
            lambda m: m.transaction("hold", "accepted"),
            ("wwwserve_ledger_transactions_total", ("kind", "hold"), ("result", "accepted")),
        ),
        *[
            (lambda m, r=result: m.offer("sent", r), ("wwwserve_offers_total", ("direction", "sent"), ("result", result)))
            for result in ANSWERS
        ],
    ],
)
def test_each_event_moves_its_own_counter_by_one(count, key):
    metrics = NodeMetrics()
    assert moved(metrics, lambda: count(metrics)) == {key: 1.0}


def test_another_policy_replaces_the_one_that_was_named():
    metrics = NodeMetrics()
    metrics.identify("ab12", "berlin", "paper", "0.1.0")
    metrics.identify("ab12", "berlin", 'ppo "x"\n', "0.1.0")
    named = [dict(key[1:]) for key in samples(metrics) if key[0] == "wwwserve_node_info"]
    assert named == [{"id": "ab12", "name": "berlin", "policy": 'ppo "x"\n', "version": "0.1.0"}]


def test_two_nodes_in_one_process_count_for_themselves():
    a, b = NodeMetrics(), NodeMetrics()
    a.request("success", 1.0, 0.1, 2.0, "flex")
    assert samples(b)[("wwwserve_requests_total", ("outcome", "success"))] == 0.0


def targets(panels):
    """Every query of a dashboard, with the title of its panel."""
    for panel in panels:
        yield from targets(panel.get("panels", []))
        for target in panel.get("targets", []):
            yield panel["title"], target["expr"]


def test_every_query_of_the_dashboard_names_metrics_and_labels_that_a_node_shows():
    metrics = NodeMetrics()
    metrics.identify("ab12", "berlin", "paper", "0.1.0")
    metrics.deployed(policy={"name": "paper"})
    metrics.refused("signature")
    metrics.http_error("slow_reader")
    metrics.reading("ok")
    metrics.request("success", 1.0, 0.1, 2.0, "flex", Usage("alice", "small", 5, 7, is_delegated=False))
    figures = dict.fromkeys(("running", "waiting", "kv_usage", "requests", "running_s", "starts", "failures"), 0)
    engines = [{"name": "gpu", "state": "serving", "models": ["small"], **figures}]
    capacity = [{"scope": "market", "models": ["m"], "demand": 1.0, "required": 1.2, "running": 2.0}]
    means = {"subject": "m", "forecast": 1.0, "measured": 1.0, "warning": None}
    forecasts = [{"quantity": quantity, **means} for quantity in ("prompt_tokens", "answer_tokens", "token_seconds")]
    labels = {}
    fleet = {"engines": engines, "capacity": capacity, "forecasts": forecasts, "replica_sets": [REPLICA_SET]}
    for key in samples(metrics, GaugeValues(0, 0, 0, 0, {}, fleet)):
        labels.setdefault(key[0], set()).update(name for name, _ in key[1:])
    dashboard = json.loads(DASHBOARD.read_text(encoding="utf-8"))
    found = list(targets(dashboard["panels"]))
    assert len(found) >= 20
    used = set()
    for title, expr in found:
        bare = re.sub(r'"[^"]*"', '""', re.sub(r"\[[^\]]*\]", "", expr))
        matchers = {word for inside in re.findall(r"\{([^}]*)\}", bare) for word in re.findall(r"([a-z_]+)\s*[=!]", inside)}
        grouped = {word.strip() for inside in re.findall(r"by\s*\(([^)]*)\)", bare) for word in inside.split(",")}
        outside = re.sub(r"by\s*\([^)]*\)", "", re.sub(r"\{[^}]*\}", "", bare))
        names = set(re.findall(r"[a-z_][a-z0-9_]+", outside)) - FUNCTIONS
        assert names, f"{title}: {expr} asks for nothing"
        assert names <= set(labels), f"{title}: {names - set(labels)} is shown by no node"
        known = {"instance", "job"}.union(*(labels[name] for name in names))
        assert matchers | grouped <= known, f"{title}: {(matchers | grouped) - known} is a label of none of {names}"
        used |= {re.sub(r"_(total|bucket|sum|count)$", "", name) for name in names}
    ours = {re.sub(r"_(total|bucket|sum|count)$", "", name) for name in labels if name.startswith("wwwserve_")}
    assert ours - used == {"wwwserve_node_info"} - used, f"no panel shows {ours - used}"


def test_the_dashboard_can_be_imported_anywhere():
    dashboard = json.loads(DASHBOARD.read_text(encoding="utf-8"))
    assert dashboard["id"] is None
    assert {one["name"] for one in dashboard["templating"]["list"]} >= {"datasource", "instance"}
    panels = [panel for panel in dashboard["panels"] if panel["type"] != "row"]
    assert len({panel["id"] for panel in dashboard["panels"]}) == len(dashboard["panels"])
    taken = set()
    for panel in panels:
        assert panel["datasource"]["uid"] == "${datasource}", panel["title"]
        assert panel["description"], panel["title"]
        index = panel["gridPos"]
        cells = {(x, y) for x in range(index["x"], index["x"] + index["w"]) for y in range(index["y"], index["y"] + index["h"])}
        assert index["x"] + index["w"] <= 24 and not cells & taken, f"{panel['title']} lies over another panel"
        taken |= cells


def test_a_whole_answer_is_counted_apart_from_first_tokens():
    metrics = NodeMetrics()
    changes = moved(metrics, lambda: metrics.request("success", 9.0, 9.0, 200.0, "flex", stream=False))
    assert changes["wwwserve_time_to_first_token_seconds_sum", ("stream", "false")] == 9.0
    assert not any(("stream", "true") in key for key in changes)


def test_a_replica_set_that_only_routes_has_no_wanted_number():
    routed = {"name": "routed", "wanted": None, "running": 1, "max_replicas": None, "error": None}
    shown = samples(NodeMetrics(), IDLE._replace(fleet={"replica_sets": [REPLICA_SET, routed]}))
    prefix = "wwwserve_replica_set_"
    assert {(key[1][1], key[0].removeprefix(prefix)): value for key, value in shown.items() if key[0].startswith(prefix)} == {
        ("vllm", "wanted_replicas"): 3,
        ("vllm", "running_replicas"): 2,
        ("vllm", "max_replicas"): 4,
        ("vllm", "fault"): 1,
        ("routed", "running_replicas"): 1,
        ("routed", "fault"): 0,
    }


def test_a_replica_that_has_left_has_no_forecast():
    scene = Scene()
    forecasts = []
    for name in ("stays", "left"):
        forecasts.append({"quantity": "token_seconds", "subject": name, "forecast": 1.0, "measured": 1.0, "warning": None})
    scene.node_status.show_engines(
        lambda: {"engines": [{"name": "stays", "state": "serving", "models": []}], "forecasts": forecasts}
    )
    shown = samples(scene.metrics, scene.node_status.levels())
    assert shown["wwwserve_forecast_token_seconds", ("engine", "stays"), ("source", "measured")] == 1
    assert not [key for key in shown if "left" in dict(key[1:]).values()]
