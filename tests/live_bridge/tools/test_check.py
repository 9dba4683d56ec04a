"""`live_bridge check`: set-up, demand, the rules for repeating and reusing steps, the verdict, and whole runs on stand-in GPUs."""

import asyncio
import json
import shutil
import signal
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from benchmarks.plan.latency import LLAMA_8B
from live_bridge import cli
from live_bridge.clock import Clock
from live_bridge.config import engine_profile, load_profile
from live_bridge.engine.periodic import every
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.calibration import sweep
from live_bridge.tools.check import demand, engines, report, sharing, sizing
from live_bridge.tools.check.steps import Steps
from live_bridge.tools.cluster.hardware import Gpu, Hardware, Placement, memory_share
from live_bridge.tools.compare.metric_diff import numbers
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.tools import gpu_host
from tests.live_bridge.tools.helpers import experiment, fake_server, known_gains, steps_taken, summary_of
from tests.live_bridge.tools.processes import gone

QUICK = ["--policy=ppo_node", "--episodes=2", "--episode-s=1", "--retries=0", "env.decision_interval_s=1", "market.gossip_s=0.5"]


@pytest.fixture
def quick(monkeypatch):
    """Known profiles and gains, forked nodes and no compilation."""
    monkeypatch.setattr(Steps, "_fit", gpu_host.write_profile)
    monkeypatch.setattr(sizing, "simulate", known_gains)
    monkeypatch.setattr(sweep, "REPEATS", 1)
    monkeypatch.setattr("live_bridge.tools.traffic.replay.LocalCluster", ForkedCluster)
    monkeypatch.setenv("RULES", "python")


@pytest.mark.parametrize(
    ("args", "text"),
    [
        (["--episodes=1"], "--episodes must be >= 2, got 1"),
        (["--python=/no/python"], "must be a Python that has vLLM"),
        (["--cost-per-hour=1,2,3"], "--cost-per-hour must be one number > 0, or 2"),
        (["--max-hours=0"], "--max-hours must be >= 0.01, got 0"),
        (["--engine=paced"], "give --profiles"),
        (["--engines-per-gpu=4"], "is for --profiles"),
        (["--policy=ppo_waves", "--training-seed=1"], "add --fine-tune"),
        (["--baseline=nobody"], "nobody"),
        (["--model=./missing"], "does not exist"),
        (["--vllm-args=--max-model-len 512"], "--max-model-len must be >= 616, got 512"),
        (["--episode-s=33"], "divides horizon_s = 33"),
    ],
)
@pytest.mark.long
def test_a_mistake_is_reported_before_a_launch(tmp_path, monkeypatch, capsys, args, text):
    python = gpu_host.install(tmp_path, monkeypatch, 2)
    assert cli.main(["check", "--model=m", f"--python={python}", f"--out={tmp_path}", *args]) == 2
    assert text in capsys.readouterr().err and not gpu_host.launches(tmp_path)


@pytest.mark.parametrize(
    ("name", "cost"),
    [
        ("NVIDIA L4", 0.68),
        ("NVIDIA L40S", 1.91),
        ("NVIDIA A100-SXM4-80GB", 2.74),
        ("NVIDIA GeForce RTX 4090", 1.12),
        ("NVIDIA RTX A1000", None),
        ("NVIDIA A100-SXM4-40GB", 2.0),
        ("NVIDIA H100 80GB HBM3 MIG 1g.10gb", None),
        ("NVIDIA L40S-12Q", None),
    ],
)
def test_a_gpu_has_its_rental_price(name, cost):
    assert engines.usual_cost(Placement([], [], (Gpu("0", name),))) == cost


@pytest.mark.parametrize(("length", "context"), [("-1", 2048), ("auto", 2048), ("1K", 1024), ("1.5k", 1500)])
def test_a_launch_follows_the_syntax_and_token_budget_of_vllm(tmp_path, length, context):
    [engine] = engines.to_launch(Hardware(sys.executable, "0", "cpu", ()), ["m"], 1, ["--max-model-len", length], tmp_path)
    assert engine.context == context and "--max-num-batched-tokens" not in engine.command


@pytest.mark.parametrize("profile", ["l4_qwen3_8b", pytest.param("h100_qwen3_8b", marks=pytest.mark.slow)])
@pytest.mark.long
def test_engines_that_are_always_on_can_serve_the_demand(tmp_path, profile):
    episode = experiment(tmp_path).cluster([profile] * 2, 0, 200.0, tmp_path).simulate(["always_on"])
    assert len(episode.demand) > 300 and numbers(episode.played["always_on"][0], episode)["slo_attainment"] > 0.97


def test_an_engine_is_described_by_its_share_of_the_gpus(tmp_path):
    host = Hardware(sys.executable, "0", "cuda", (Gpu("0", gpu_host.CARD), Gpu("1", gpu_host.CARD)))
    first, _ = engines.to_launch(host, ["m"], None, ["-tp", "2"], tmp_path)
    assert (first.description, first.sharers) == ("h100:m:tp=2", 2)


@pytest.mark.parametrize(
    ("args", "field", "ratio"),
    [
        ("--max-num-seqs 1024", "max_num_seqs", 4),
        ("--max_num_batched_tokens=4K", "max_num_batched_tokens", 0.5),
        ("--no-async-scheduling", "async_scheduling", 0),
        ("--kv-cache-dtype fp8", "kv_blocks", 2),
        ("--kv-cache-memory-bytes 30G", "kv_blocks", 0.5),
        ("--gpu-memory-utilization 0.6", "kv_blocks", 0.5),
        ("-q fp8", "weight_read_s", 0.63),
        ("-tp 2", "cost_per_hour", 2),
        ("-dp 3", "cost_per_hour", 3),
        ("-dp 3", "kv_blocks", 3),
        ("-pp 2", "kv_blocks", 2.27),
        ("-pcp 2", "kv_blocks", 1),
        ("-pcp 2 -dcp 2", "kv_blocks", 2),
        ("--max-num-active-seqs 16", "max_num_seqs", 0.25),
        ("--max-num-active-seqs 128", "max_num_seqs", 2),
    ],
)
def test_an_estimate_follows_the_arguments_of_vllm(tmp_path, args, field, ratio):
    (tmp_path / "config.json").write_text(json.dumps(LLAMA_8B))
    pair = (engines.described([f"h100:{tmp_path}:tp=1"], 1, given, tmp_path)[0] for given in ([], args.split()))
    usual, changed = (getattr(engines.estimated_profile(engine), field) for engine in pair)
    assert changed / usual == pytest.approx(ratio, rel=0.03)


def test_a_node_takes_its_batch_size_from_the_arguments_of_vllm():
    settings = node_settings(None, {"engine.launch_model": "m", "engine.launch_args": ["--max-num-seqs", "7"]})
    assert engine_profile(settings.engine).max_num_seqs == 7


def test_answers_fit_the_context():
    workloads = demand.scenario({"fast": load_profile("h100_qwen3_0_6b")}, 1024, 2000.0)["workloads"]
    assert max(one["max_tokens"] for one in workloads.values()) == 1024 - demand.MAX_PROMPT


@pytest.mark.parametrize("waits", [0, 1])
@pytest.mark.long
def test_requests_fail_during_a_start_unless_the_market_waits_for_it(tmp_path, waits):
    settings = [f"market.wait_for_start={waits}", "env.limits.target_attainment=null"]
    config = experiment(tmp_path, load=0.05, settings=settings).cluster(["l4_qwen3_8b"] * 2, 0, 200.0, tmp_path)
    episode = config.simulate(["constant:4-2-0"])
    [[result]] = episode.played.values()
    assert sum(result.costs.starts) > 0 and (numbers(result, episode)["failed_share"] == 0.0) == waits


@pytest.mark.parametrize("start_s", [3, 8])
@in_virtual_time
async def test_a_node_decides_at_the_same_instants_whenever_it_starts(monkeypatch, start_s):
    now, instants = asyncio.get_running_loop().time, []
    monkeypatch.setattr("live_bridge.clock.time", Mock(time=now))
    await asyncio.sleep(start_s)
    clock = Clock(2.0, now)

    async def decide():
        instants.append(round(now()))

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(every(Mock(clock=clock), 20.0, decide, Mock(), clock.phase_s(20.0)), 20.0)
    assert instants == [100 + start_s, 110, 120]


async def test_policies_alternate_and_a_drifted_run_is_repeated_once(tmp_path):
    taken, results = await steps_taken(experiment(tmp_path, policies=("A", "B")), [0.1, -0.2, 0.0, 0.0, 0.3, 0.4])
    assert taken == ["calibration", *"ABBBAA"]
    assert [(run["drift"], run["attempts"]) for run in results["runs"]] == [(0.1, 1), (0.0, 2), (0.0, 1), (0.4, 2)]


@pytest.mark.parametrize(
    ("changes", "count"),
    [
        ({}, 0),
        ({"episodes": 3}, 2),
        ({"policies": ("ppo_selfish", "merit_order")}, 2),
        ({"costs_per_hour": [1.0, 2.0]}, 4),
        ({"engines": [engines.Engine("a fake", {"kind": "fake"}, ["another model"], 2048)] * 2}, 5),
    ],
)
@pytest.mark.long
async def test_only_steps_with_changed_inputs_run_again(tmp_path, changes, count):
    await steps_taken(experiment(tmp_path))
    taken, _ = await steps_taken(experiment(tmp_path, **changes))
    assert len(taken) == count


@pytest.mark.long
async def test_an_interrupted_check_resumes_its_plan_and_more_episodes_extend_it(tmp_path):
    def interrupt_the_third_run():
        yield from (0.0, 0.0)
        raise asyncio.CancelledError

    plan = experiment(tmp_path, episodes=None, episode_s=None)
    with pytest.raises(asyncio.CancelledError):
        await steps_taken(plan, interrupt_the_third_run())
    taken, results = await steps_taken(plan)
    assert (len(taken), len(results["runs"]), results["episode_s"]) == (4, 6, 600)
    taken, results = await steps_taken(experiment(tmp_path, episodes=10, episode_s=None))
    assert (len(taken), results["episode_s"]) == (14, 600)


@pytest.mark.long
async def test_a_declined_check_runs_no_episode_and_keeps_its_calibration(tmp_path):
    with pytest.raises(sizing.DeclinedError):
        await steps_taken(experiment(tmp_path, episodes=None, episode_s=None, max_hours=0.5))
    taken, _ = await steps_taken(experiment(tmp_path, episodes=None, episode_s=None))
    assert len(taken) == 6 and "calibration" not in taken


def test_a_paced_engine_is_slowed_down_without_telling_its_node(tmp_path, monkeypatch):
    monkeypatch.setattr(engines, "check_paced", lambda _: "0.32.0")
    [described] = engines.described(["l4_qwen3_8b"], 1, [], tmp_path)
    usual, slow = (engines.paced(described, sys.executable, {"engine.paced_slowdown": factor}) for factor in (1.0, 1.3))
    assert usual.settings == slow.settings and usual.command != slow.command and usual.identity != slow.identity


async def test_new_weights_in_the_same_folder_run_again(tmp_path):
    folder = shutil.copytree(gpu_host.ROOT / "policies_trained/other/ppo_selfish", tmp_path / "mine")
    plan = experiment(tmp_path, policies=(str(folder), "always_on"))
    await steps_taken(plan)
    (folder / "policy.onnx").write_bytes(b"new")
    assert (await steps_taken(plan))[0] == [str(folder)] * 2


@pytest.mark.parametrize(
    ("gains", "changes", "verdict"),
    [
        ([10, 11], {}, "better"),
        ([-10, -11], {}, "worse"),
        ([10, 20], {}, "undecided"),
        ([0.01, 0.01], {}, "undecided"),
        ([10, 11], {"drift": 0.2}, "undecided"),
        ([10, 11], {"audit_error": "a bad signature"}, "undecided"),
    ],
)
def test_a_verdict_needs_sound_runs_and_an_interval_without_zero(gains, changes, verdict):
    assert summary_of(gains, **changes).verdict == verdict


@pytest.mark.parametrize(
    ("simulated", "answer"),
    [
        ({"slo_attainment": 0.92, "gpu_cost": 0.71}, "Yes"),
        ({"slo_attainment": 0.94}, "No: the attainment"),
        ({"gpu_cost": 0.69}, "No: the cost"),
        ({"welfare": 0}, "No: the other policy wins"),
    ],
)
def test_the_prediction_is_judged_apart_from_the_verdict(simulated, answer):
    summary = summary_of([10, 11])
    for run in summary.runs[::2]:
        run["simulated"] = run["real"] | simulated
    assert summary.verdict == "better" and summary.prediction.startswith(answer)


def test_the_report_has_the_paired_interval_and_the_break_even_price():
    page = report.html(summary_of([10, 20, 30, 40], failures={"<b>": 1}))
    assert "+25.0 [+4.5, +45.5]" in page  # 3.182 x 12.91 / 2 = 20.5
    assert "vanishes at $1.50" in page and "<b>" not in page


@pytest.mark.long
def test_the_report_sums_the_decisions_and_separates_the_held_out_errors():
    summary = summary_of([10, 11], starts_by={"learned reserve": 2})
    summary.calibration["errors"] = [{"latency": 0.01, "first_token": -0.2, "capacity": 0.03}]
    page = report.html(summary)
    assert "<td>learned reserve</td><td>4</td><td>0</td>" in page and "<td>+1.0%</td><td>-20.0%</td><td>+3.0%</td>" in page


@pytest.mark.slow
async def test_a_short_episode_runs_the_learned_reserve_and_counts_its_decisions(tmp_path, monkeypatch):
    monkeypatch.setattr("live_bridge.tools.traffic.replay.LocalCluster", ForkedCluster)
    monkeypatch.setattr(Steps, "_decode_steps_s", AsyncMock(return_value=[1.0]))
    monkeypatch.setattr(Steps, "_profiles", lambda *_: ["a100_qwen3_32b"] * 2)
    monkeypatch.setattr(Steps, "_isolation", AsyncMock(return_value=None))
    steps = Steps(experiment(tmp_path, policies=("ppo_provider_v2", "always_on"), load=0.2), None)
    steps._calibration = {"step_s": [1.0]}
    run = await steps._play("ppo_provider_v2", 0, 300.0, tmp_path)
    assert len(run["changes"]) == sum(run["starts_by"].values()) + sum(run["releases_by"].values())
    assert run["learned_share"] > 0.4 and run["releases_by"] and sum(run["starts_by"].values()) == run["real"]["starts"]


@pytest.mark.slow
async def test_the_calibration_writes_a_profile_with_the_engines_limits_and_start_time(tmp_path):
    async with fake_server(tmp_path) as (client, server):
        engine = engines.Engine("a fake", {}, [], 1024, command=["--max-num-seqs", "1", "--max-num-batched-tokens", "256"])
        await Steps(experiment(tmp_path), client)._fit(engine, server, 7.0, tmp_path / "profile.yaml")
    profile = load_profile(str(tmp_path / "profile.yaml"))
    assert (profile.provenance, profile.max_num_seqs, profile.max_num_batched_tokens, profile.start_s) == ("measured", 1, 256, 7.0)


@pytest.mark.slow
@pytest.mark.usefixtures("quick")
@pytest.mark.parametrize("gpus", [1, 2, 8])
def test_the_whole_command_runs_and_resumes(tmp_path, monkeypatch, gpus):
    monkeypatch.setenv("WANDB_MODE", "offline")
    python, out = gpu_host.install(tmp_path, monkeypatch, gpus), tmp_path / "out"
    args = ["check", "--model=m", f"--python={python}", "--vllm-args=--max-num-seqs 2", f"--out={out}", *QUICK]
    assert cli.main(args) == 0 and not (out / "wandb").exists()
    launches, content = gpu_host.launches(tmp_path), json.loads((out / "check.json").read_text())
    assert {one["gpu"] for one in launches} == set(map(str, range(gpus))) and gone([one["pid"] for one in launches])
    assert {one["share"] for one in launches} == {"0.450" if gpus == 1 else None}
    assert sum(content["costs_per_hour"]) == pytest.approx(4.18 * gpus)
    assert len(content["runs"]) == 4 and all(run["requests"] and not run["audit_error"] for run in content["runs"])

    assert content["first_report"]["run"]["isolation"]["idle_s"] > 0 and (out / "ballast-0.log").exists() == (gpus == 1)
    assert gpu_host.CARD in (out / "report.html").read_text()
    if gpus == 2:
        monkeypatch.setattr("live_bridge.tools.check.steps.disturbances", lambda _: [])  # a busy host's steps would run again
        assert cli.main([*args, "--wandb"]) == 0
        assert len(gpu_host.launches(tmp_path)) == len(launches) and list(out.glob("wandb/offline-run-*"))


@pytest.mark.e2e
def test_a_failed_launch_ends_the_check_with_its_cause(tmp_path, monkeypatch, capsys):
    python = gpu_host.install(tmp_path, monkeypatch, 1)
    assert cli.main(["check", "--policy=ppo_node", "--model=m,broken", f"--python={python}", f"--out={tmp_path}"]) == 2
    assert "first error: ValueError: no memory" in capsys.readouterr().err
    assert gone([one["pid"] for one in gpu_host.launches(tmp_path)])


@pytest.mark.slow
async def test_ctrl_c_wakes_a_server_that_the_policy_has_released(tmp_path, monkeypatch):
    monkeypatch.setenv("RULES", "python")
    program = f"from {__name__} import *; Steps._fit = gpu_host.write_profile; sizing.simulate = known_gains"
    program += "; sys.exit(cli.main(sys.argv[1:]))"
    async with fake_server(tmp_path) as (_, server):
        args = [f"--urls={server.engine.url}", "--cost-per-hour=1", f"--out={tmp_path}", *QUICK, "--policy=constant:4-2-0"]
        args += ["--episode-s=200", "market=elastic", "env.arrivals_until_s=10", "env.max_idle_s=190", "env.decision_interval_s=2"]
        check = await asyncio.create_subprocess_exec(sys.executable, "-c", program, "check", *args, cwd=gpu_host.ROOT)
        while not (any(tmp_path.glob("first-episode-*")) and await server.monitor.is_sleeping()):
            assert check.returncode is None
            await asyncio.sleep(0.2)
        check.send_signal(signal.SIGINT)
        assert await check.wait() == 130 and await server.is_running()


@pytest.mark.parametrize("disturbance", [{"drift": 0.2}, {"timer_lag_ms": 900.0}, {"fallbacks": 1}])
async def test_repeating_the_command_repeats_a_disturbed_run_until_one_is_clean(tmp_path, disturbance):
    work = AsyncMock(side_effect=[{"drift": 0.0} | disturbance] * 2 + [{"drift": 0.0}])
    attempts = [(await Steps(experiment(tmp_path), None)._undisturbed("run", [], work))["attempts"] for _ in range(3)]
    assert attempts == [2, 3, 3]


def test_a_dry_run_names_all_that_a_host_lacks(tmp_path, monkeypatch, capsys):
    python = gpu_host.install(tmp_path, monkeypatch, gpus=0)
    (tmp_path / "nvidia-smi").write_text("#!/bin/sh\necho '| Driver Version: 550.54.15  CUDA Version: 12.4 |'")
    with next(tmp_path.rglob("torch.py")).open("a") as torch:
        torch.write("\nversion = S(cuda='13.0')\nimport sysconfig\nsysconfig.get_path = lambda *_: '/nowhere/python3.12'")
    monkeypatch.setenv("CC", "absent-cc")
    assert cli.main(["check", "--dry-run", "--model", "m", "--python", python]) == 2
    driver, compiler, headers = capsys.readouterr().err.splitlines()[-3:]
    assert "a driver for CUDA 13.0" in driver and "build-essential" in compiler and "python3.12-dev" in headers


@pytest.mark.parametrize(
    ("name", "places", "tokens"),
    [
        ("h100_qwen3_8b", 1024, 8192),
        ("H100:{}", 1024, 8192),
        ("b200:{}", 1024, 16384),
        ("a100-80gb:{}", 256, 2048),
        ("h100:{}:max_num_seqs=300:max_num_batched_tokens=512", 300, 512),
    ],
)
def test_a_card_has_the_defaults_of_vllm_however_it_is_named(tmp_path, name, places, tokens):
    (tmp_path / "config.json").write_text(json.dumps(LLAMA_8B))
    name = name.format(tmp_path)
    profile = engine_profile(node_settings(None, {"engine.profile": name}).engine)
    assert (profile.max_num_seqs, profile.max_num_batched_tokens) == (places, tokens)
    assert engines.estimated_profile(engines.described([name], 1, [], tmp_path)[0]).max_num_batched_tokens == tokens


def test_the_owners_config_file_overrides_the_defaults_of_a_check(tmp_path, caplog):
    file = tmp_path / "vllm.yaml"
    file.write_text("{max_num_seqs: 16, max-model-len: 8192, gpu-memory-utilization: 0.3, scheduling-policy: fcfs, port: 1}")
    host = Hardware(sys.executable, "0", "cuda", (Gpu("0", gpu_host.CARD, 80, 50),))
    engine, _ = engines.to_launch(host, ["m"], 2, ["--config", str(file)], tmp_path)
    assert engine.args == ["--served-model-name", "m", "--stream-interval", "4", *sharing.BALLAST_ARGS, "--config", str(file)]
    assert engine.context == 8192 and not engine.settings["priority_scheduling"]
    assert "overrides 1 in --config" in caplog.text


def test_engines_on_one_gpu_get_their_part_of_it_if_the_share_of_the_config_file_does_not_fit(tmp_path, caplog):
    file = tmp_path / "vllm.yaml"
    file.write_text("gpu-memory-utilization: 0.9")
    args = ["--config", str(file)]
    card = Gpu("0", gpu_host.CARD, 80, 80)
    for cards, share in ((card, card), 0.9), ((card,), 0.45):
        engine, _ = engines.to_launch(Hardware(sys.executable, "0", "cuda", cards), ["m"], 2, args, tmp_path)
        assert memory_share(engine.command) == share
    assert "instead of 0.9 in --config" in caplog.text


def test_the_estimate_splits_a_model_with_experts_of_unknown_size_among_its_ranks(tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(LLAMA_8B | {"ffn_config": {"moe_num_experts": 16}}))
    (tmp_path / "model.safetensors.index.json").write_text(json.dumps({"metadata": {"total_size": 200e9}}))
    [engine] = engines.described([f"h100:{tmp_path}"], 1, ["-dp", "8"], tmp_path)
    assert engines.estimated_profile(engine).kv_blocks > 0
