"""`live_bridge check`: the first report, the folder of a dry run, engines that share a device, and checks of earlier releases."""

import asyncio
import json
import os
import shlex
import shutil
import sys
import threading
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from benchmarks.plan.latency import LLAMA_8B
from live_bridge import cli
from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.vllm_args import option
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.tools.calibration.probe import Timing
from live_bridge.tools.check import ballast, engines, fine_tuning, planning, report, sharing, steps, variants
from live_bridge.tools.check.experiment import FineTuning
from live_bridge.tools.check.timeline import Timeline
from live_bridge.tools.cluster.hardware import Gpu, Hardware
from live_bridge.tools.cluster.local_cluster import NodeState
from live_bridge.tools.cluster.real_engines import Server, settings_of
from live_bridge.tools.compare.metric_diff import numbers
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.tools import gpu_host
from tests.live_bridge.tools.helpers import experiment, first_report_of, steps_taken, summary_of

INTERFERING = {"engine": 0, "idle_s": 0.010, "busy_s": 0.012}
PROFILE = load_profile("a100_qwen3_32b")


def test_the_first_report_shows_the_episode_beside_the_simulators_interval():
    first = first_report_of()
    text, page = "\n".join(report.first_text(first)), report.first_html(first, {})
    assert first.shows_gain and first.is_run_by_policy and first.prediction.startswith("Yes")
    assert "60.0 to 70.0" in text and "tuned_pricing_rule is +2.0" in text
    assert "#" * 15 + "." * 15 + "+" * 15 + "#" * 15 in text and "decided 2 of 2" in text
    assert "no verdict" in page and "Engines over time" in page and "<b>" not in page


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"drift": 0.4}, "took 40% more time than in its calibration"),
        ({"isolation": INTERFERING}, "10.0 ms while the others idle, and 12.0 ms while they work"),
        ({"isolation": INTERFERING | {"idle_s": 0.014}}, "claims no saving"),
        ({"other_actions": 0.6}, "did not follow the policy"),
        ({"releases_by": {}}, "did not follow the policy"),
        ({"timer_lag_ms": 900}, "too busy"),
        ({"audit_error": "a bad signature"}, "audit failed"),
        ({"min_gain": -1.0}, "No gain is shown"),
        ({"changes": [[1, 0, "release", "default provider"]]}, "No gain of the policy"),
    ],
)
def test_the_first_report_can_fail(changes, text):
    first = first_report_of(**changes)
    assert not first.shows_gain and first.headline.startswith("No ") and text in first.headline


def test_a_policy_that_may_release_nothing_is_followed_by_nodes_that_release_nothing():
    first = first_report_of(releases_by={}, changes=[])
    first.run["intervals"]["gpu_cost"] = [0.9, 1.0]
    assert not first.deviations and not first.is_run_by_policy


def test_limits_may_override_some_levels_only_after_misses():
    first = first_report_of(other_actions=0.3)
    assert not first.deviations
    first.run["real"] = first.run["real"] | {"slo_attainment": 1.0}
    assert first.deviations


@pytest.mark.e2e
async def test_a_release_ends_only_with_the_engines_process(tmp_path, monkeypatch):
    host = replace(host_with(1, 80), python=gpu_host.install(tmp_path, monkeypatch, 1))
    [engine] = engines.to_launch(host, ["m"], 1, [], tmp_path)
    async with HttpClient() as client, engines.supervised([engine], client, tmp_path):
        await Server(settings_of(engine.settings, {}, tmp_path), client).set_running(running=True)
        await (await asyncio.create_subprocess_exec(*engine.settings["stop_command"])).wait()
        [launch] = gpu_host.launches(tmp_path)
        with pytest.raises(ProcessLookupError):
            os.kill(launch["pid"], 0)


@pytest.mark.parametrize("error", [0.04, 0.2])
def test_a_calibration_that_misjudges_the_capacity_is_named(error):
    first = first_report_of()
    first.calibration["errors"] = [{"capacity": 0.01}, {"capacity": error}]
    assert any("+20% off" in text for text in first.findings()) == (error > 0.1)


def test_starts_by_a_limit_are_not_credited_to_the_policy():
    first = first_report_of(changes=[[1, 0, "release", "policy, allowed by the fallback"], [2, 0, "start", "fallback"]])
    assert first.attribution.startswith("Only in part: the policy decided 1 of 2")


@pytest.mark.parametrize(
    ("real", "answer"),
    [
        ({"gpu_cost": 0.72}, "Nearly: cost lies 2.0 points above"),
        ({"gpu_cost": 0.76}, "No: cost"),
        ({"slo_attainment": 0.95}, "No: attainment lies 4.00 points below"),
        ({"latency_s_mean": 14.0}, "No: latency lies 3.00 s above"),
    ],
)
def test_a_value_outside_the_interval_is_named(real, answer):
    first = first_report_of()
    first.run["real"] = first.run["real"] | real
    assert first.prediction.startswith(answer)


@pytest.mark.long
def test_the_least_gain_counts_the_saved_rent_and_every_miss(tmp_path):
    episode = experiment(tmp_path, load=0.3).cluster(["l4_qwen3_8b"] * 2, 0, 200.0, tmp_path).simulate(["constant:4-2-0"])
    [[result]] = episode.played.values()
    rows = result.rows.copy()
    rows["latency_s"], rows["ttft_s"], rows["status"] = 0.0, 0.0, 1
    late = rows.copy()
    late["latency_s"][:3] = 1e6
    perfect = result._replace(rows=rows, costs=result.costs._replace(dollars=result.costs.always_on_dollars))
    policy = result._replace(rows=late)
    gain = numbers(policy, episode)["unshaped_welfare"] - numbers(perfect, episode)["unshaped_welfare"]
    assert steps._min_gain(policy, episode) == pytest.approx(gain) and steps._min_gain(perfect, episode) == 0.0


def test_a_timeline_has_only_the_changes_of_its_episode():
    def state(engine_state, **counts):
        return [NodeState("", "", {}, {f"{kind}.policy": count for kind, count in counts.items()}, {}, {}, engine_state)]

    timeline = Timeline()
    timeline.record(state("serving", starts_by=1), 0.1)
    timeline.record(state("serving", starts_by=1), 1.0)
    timeline.record(state("released", starts_by=1, releases_by=1), 2.0)
    assert timeline.states == [(0.0, 0, "serving"), (2.0, 0, "released")] and timeline.changes == [(2.0, 0, "release", "policy")]


@pytest.mark.parametrize(("start_s", "given_s", "episode_s"), [(5, None, 500), (70, None, 920), (70, 300, 300)])
def test_the_first_episode_fits_the_start_time(tmp_path, start_s, given_s, episode_s):
    assert experiment(tmp_path, episode_s=given_s, policies=("ppo_waves", "always_on")).first_episode_s(start_s) == episode_s


@pytest.mark.long
async def test_more_time_adds_a_verdict_whose_episodes_and_size_ignore_the_first(tmp_path):
    designs = []
    for drift in 0.0, 0.4:
        plan = experiment(tmp_path / str(drift), episodes=None, episode_s=None)
        plan.folder.mkdir()
        taken, first = await steps_taken(plan, [drift], "first_episode")
        assert taken == ["calibration", "ppo_selfish"] and first["run"]["drift"] == drift
        taken, results = await steps_taken(plan)
        assert len(taken) == len(results["runs"]) and first["run"]["seed"] not in {run["seed"] for run in results["runs"]}
        designs.append(results["design"])
    assert designs[0] == designs[1]


async def test_training_runs_while_the_engines_are_calibrated(tmp_path, monkeypatch):
    is_training, is_calibrated = asyncio.Event(), asyncio.Event()

    async def train(_experiment, _profiles, about, _folder):
        is_training.set()
        await is_calibrated.wait()
        return about | {"start": "ppo_waves", "wall_s": 1.0, "scores": [1.0]}

    async def calibrate(_steps, _folder):
        await is_training.wait()
        is_calibrated.set()
        return {"drift": 0.0, "start_s": [60.0]}

    monkeypatch.setattr(fine_tuning, "train", train)
    monkeypatch.setattr(steps.Steps, "_calibrate", calibrate)
    monkeypatch.setattr(planning, "simulate_handover", AsyncMock(return_value={"handed_over": 0.0}))
    results = await asyncio.wait_for(steps.Steps(experiment(tmp_path, fine_tuning=FineTuning()), None).prepare([PROFILE] * 2), 60)
    assert results["fine_tuning"]["host"]["count"] == 2


@pytest.mark.parametrize(
    ("slowdown", "count", "changes", "has_torch", "trains"),
    [
        (1.3, 2, {}, True, False),
        (1.0, 2, {"settings": ["node.engine.api_key_file=key"]}, True, False),
        (1.0, 2, {"episode_s": 900.0}, True, False),
        (2.0, 2, {}, True, True),
        (1.0, 3, {}, True, True),
        (1.0, 2, {"load": 0.5}, True, True),
        (1.0, 2, {"fine_tuning": FineTuning(seed=1)}, True, True),
        (2.0, 3, {}, False, False),
    ],
)
async def test_another_machine_takes_a_prepared_policy_that_fits_or_is_all_it_can_get(
    tmp_path, monkeypatch, slowdown, count, changes, has_torch, trains
):
    train = AsyncMock(side_effect=lambda _experiment, _profiles, about, _folder: about | {"start": "", "wall_s": 1, "scores": []})
    monkeypatch.setattr(fine_tuning, "train", train)
    plan = experiment(tmp_path / "laptop", fine_tuning=FineTuning())
    plan.folder.mkdir()
    await fine_tuning.fine_tune(plan, [PROFILE] * 2)
    moved = replace(plan, folder=plan.folder.rename(tmp_path / "host"), **changes)
    if not has_torch:
        monkeypatch.setitem(sys.modules, "torch", None)
        await fine_tuning.check_settings(moved, [], tmp_path)
    tuned, _ = await fine_tuning.fine_tune(moved, [engines.slowed(PROFILE, slowdown)] * count)
    assert train.call_count == 1 + trains and tuned.policies[0].startswith(str(moved.folder))


def test_a_dry_run_names_the_engines_on_which_the_policy_may_lose():
    def outcome(losses):
        return variants.Outcome(500.0, np.where(np.arange(20) < losses, -1.0, 9.0), 0.7, 1.0)

    outcomes = {variants.Variant(1.0, 15.0): outcome(2), variants.Variant(0.7, 100.0): outcome(3)}
    weak, _ = variants.conclusions(outcomes)
    assert "steps x 0.7 and starts of 100 s" in weak and "85%" in weak


@pytest.mark.e2e
@pytest.mark.parametrize(("as_trained", "hands_over"), [("true", True), ("false", False)])
async def test_a_policy_that_would_mostly_hand_over_is_announced(tmp_path, as_trained, hands_over):
    plan = experiment(tmp_path, policies=("ppo_waves", "always_on"), settings=[f"env.limits.as_trained={as_trained}"], load=0.3)
    profiles = variants.Variant(1.0, 3.0).write_profiles([PROFILE] * 2, tmp_path)
    simulated = await planning.simulate_handover(plan, profiles, 500.0, tmp_path)
    assert bool(planning.handover_note(simulated["handed_over"])) == hands_over


def host_with(gpus, total_gib):
    return Hardware(sys.executable, "0.36.0", "cuda", tuple(Gpu(str(i), gpu_host.CARD, total_gib, total_gib) for i in range(gpus)))


@pytest.fixture
def model(tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(LLAMA_8B))
    return str(tmp_path)


@pytest.mark.parametrize(("gpus", "total_gib", "count"), [(1, 140, 4), (1, 80, 3), (1, 48, 2), (2, 80, 4), (2, 24, 2), (3, 140, 3)])
def test_as_many_engines_as_fit_get_equal_shares(tmp_path, model, gpus, total_gib, count):
    launched = engines.to_launch(host_with(gpus, total_gib), [model], None, [], tmp_path)
    assert [(engine.sharers, bool(engine.ballast)) for engine in launched] == [(count // gpus, count > gpus)] * count


def test_the_owners_share_of_memory_and_other_programs_limit_the_engines_of_a_gpu(tmp_path, model):
    assert len(engines.to_launch(host_with(2, 140), [model], None, ["--gpu-memory-utilization", "0.9"], tmp_path)) == 2
    occupied = replace(host_with(1, 80), gpus=(Gpu("0", gpu_host.CARD, 80, 60),))
    with pytest.raises(UserError, match="60.0 are free"):
        engines.to_launch(occupied, [model], 3, [], tmp_path)


def test_engines_on_one_gpu_start_at_once_only_with_a_cache_of_a_known_size(tmp_path, model):
    known, unknown = (engines.to_launch(host_with(1, 140), [name], 4, [], tmp_path) for name in (model, "m"))
    assert len({engine.turns for engine in known}) == 4 and len({engine.turns for engine in unknown}) == 1
    assert 15 + option(known[0].args, "--kv-cache-memory-bytes") / 2**30 < 0.225 * 140
    given, _ = engines.to_launch(host_with(1, 140), [model], 2, ["--kv-cache-memory-bytes", "4G"], tmp_path)
    assert given.args.count("--kv-cache-memory-bytes") == 1


def test_a_described_share_of_a_gpu_is_as_fast_and_as_dear_as_a_launched_one(tmp_path, model):
    launched, *_ = engines.to_launch(host_with(1, 79.2), [model], 2, [], tmp_path)
    whole, half = (engines.described([f"h100:{model}"], None, [], tmp_path, sharers)[0] for sharers in (1, 2))
    assert len(engines.described([f"h100:{model}"], None, [], tmp_path, 3)) == 3
    steps_s = [engines.estimated_profile(engine).weight_read_s for engine in (whole, half, launched)]
    assert 2 * steps_s[0] == steps_s[1] == steps_s[2] and half.usual_cost_per_hour == launched.usual_cost_per_hour == 4.18 / 2


@pytest.mark.parametrize("is_shared", [False, True])
@in_virtual_time
async def test_the_isolation_shows_whether_neighbours_slow_an_engine_down(is_shared):
    clock, running = Clock(1.0, asyncio.get_running_loop().time), [0, 0, 0]

    def probe(number):
        async def ask(prompt, output):
            timing = Timing(clock.now(), prompt, [])
            running[number] += 1
            for _ in range(output):
                await asyncio.sleep(0.01 * (sum(map(bool, running)) if is_shared else 1))
                timing.token_s.append(clock.now())
            running[number] -= 1
            return timing

        return Mock(clock=clock, ask=ask)

    isolation = await sharing.measure_isolation([*map(probe, range(3))], 1)
    assert (isolation.idle_s, isolation.busy_s) == pytest.approx((0.01, 0.03 if is_shared else 0.01), rel=0.01)
    assert isolation.holds != is_shared and not any(running)


def test_a_ballast_works_only_while_its_engine_is_idle_or_does_not_answer(monkeypatch):
    is_idle, seen = threading.Event(), []
    answers = [Mock(status=200, read=lambda load=load: json.dumps({"server_load": load})) for load in (0, 2)]
    connection = Mock(getresponse=Mock(side_effect=[*answers, ConnectionRefusedError, SystemExit]))
    monkeypatch.setattr(ballast.http.client, "HTTPConnection", Mock(return_value=connection))
    monkeypatch.setattr(ballast, "time", Mock(sleep=lambda _: seen.append(is_idle.is_set())))
    with pytest.raises(SystemExit):
        ballast.watch("http://engine", is_idle)
    assert seen == [True, False, True]


def test_engines_that_change_each_others_speed_get_no_verdict_and_their_runs_are_repeated():
    summary = summary_of([10, 11], isolation=INTERFERING)
    assert summary.verdict == "undecided" and summary.break_even_per_hour is None and steps.disturbances(summary.runs[0])


@pytest.mark.long
def test_the_command_without_more_time_keeps_a_finished_verdict(tmp_path):
    summary = summary_of([10, 11], folder="none")
    report.write(tmp_path, first_report_of(), summary)
    report.write(tmp_path, first_report_of())
    assert json.loads((tmp_path / "check.json").read_text())["verdict"] == "better"


@pytest.mark.long
def test_a_check_of_the_last_release_opens_by_its_command_and_outlasts_a_new_one(tmp_path, capsys):
    shutil.copy(gpu_host.ROOT / "tests/released/d1f20ed/check.json", tmp_path)
    (tmp_path / "report.html").write_text("the page")
    stored = json.loads((tmp_path / "check.json").read_text())
    args = [*shlex.split(stored["command"])[1:2], f"--out={tmp_path}", *shlex.split(stored["command"])[2:]]
    args = [arg for arg in args if arg != "--out=out"]
    for page in "report.html", "earlier-report.html":
        assert cli.main(args) == 0
        output = capsys.readouterr().out
        assert f"{stored['verdict'].capitalize()}: the welfare" in output and f"written {tmp_path / page}" in output
        assert (tmp_path / page).read_text() == "the page"
        report.write(tmp_path, first_report_of())


def test_an_earlier_check_with_other_options_and_fields_does_not_block_its_folder(tmp_path, capsys):
    (tmp_path / "check.json").write_text(json.dumps({"command": "live_bridge check --model=m --gone"}))
    assert cli.main(["check", "--model=m", "--episodes=1", f"--out={tmp_path}"]) == 2
    assert "--episodes must be >= 2" in capsys.readouterr().err
