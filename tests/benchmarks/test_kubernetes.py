"""The wave on Kubernetes: its prediction, and how a run is scored."""

import math

import pytest

from benchmarks.fleets.live import simulate
from benchmarks.kubernetes import wave
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.load_generator import SENT
from live_bridge.tools.traffic.scenario import FAILED, FINISHED, RequestSpec
from wwwserve.envs.config_files import scenario


def test_a_pod_counts_from_its_creation_until_it_is_gone():
    events = [
        "997 ADDED stays True",
        "997 ADDED drains True",
        "1060 MODIFIED drains False",
        "1090 DELETED drains False",
        "1180 ADDED starts",
        "1227 MODIFIED starts True",
        "1310 DELETED starts True",
    ]
    pods = wave.pods_of(events, begun_s=1000.0)
    assert pods[2] == {"created_s": 180.0, "ready_s": 227.0, "gone_s": 310.0}
    assert wave.pod_minutes(pods, horizon_s=300.0) == 5.0 + 1.5 + 2.0


def test_late_failed_and_unanswered_requests_miss():
    demand = [RequestSpec(arrival_s, 0, 10, 10, 10, 35.0, 0) for arrival_s in (1.0, 2.0, 3.0, 4.0)]
    answers = [SENT._replace(status=FINISHED, latency_s=latency_s) for latency_s in (35.0, 36.0)]
    scores = wave.client_scores(demand, [*answers, SENT._replace(status=FAILED, why="status 503"), SENT])
    assert (scores["attainment"], scores["missed_s"], len(scores["failures"])) == (0.25, [2.0, 3.0, 4.0], 2)
    assert math.isfinite(scores["latency_s_p95"])


def test_the_simulated_policy_scales_down_and_up_under_the_measured_requests():
    env = scenario(wave.SCENARIO)
    prediction = wave.predict(env, wave.POLICIES["policy"], seeds=2)
    pods = prediction["pods"][0]
    assert (pods[0], min(pods), pods[-1]) == (3, 1, 3)
    episode = simulate(env, wave.POLICIES["policy"])
    [[played]] = episode.played.values()
    assert prediction["pod_minutes"][0] == pytest.approx(numbers(played, episode)["gpu_cost"] * 3 * env.horizon_s / 60.0)
