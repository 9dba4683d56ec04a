"""Engines on stand-in GPUs: what is refused before a launch, where they run, and how they are left."""

import asyncio
import json
import re
from contextlib import nullcontext
from pathlib import Path

import pytest

from benchmarks.plan.latency import LLAMA_8B
from live_bridge import cli
from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.driver import EngineDriver
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.engine.process import environment_of
from live_bridge.errors import UserError
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools import doctor
from live_bridge.tools.calibration.probe import HttpProbe
from live_bridge.tools.cluster import hardware, real_engines
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.compare.compare_simulator import simulate_until_due
from live_bridge.tools.compare.metric_diff import numbers
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target
from tests.live_bridge.episodes import asks, episode
from tests.live_bridge.serving import serving
from tests.live_bridge.tools import gpu_host
from tests.live_bridge.tools.helpers import config_of, fake_server, lines_of


def prepared(python, *settings):
    config = config_of([], "--engine", "vllm", "--launch-model", "m", f"node.engine.python={python}", *settings)
    return real_engines.prepare(config, episode({}, asks()))


@pytest.mark.parametrize(
    ("platform", "visible", "args", "expected"),
    [
        ("cuda", "", "[]", ["CUDA_VISIBLE_DEVICES=1"]),
        ("cuda", "GPU-3,GPU-2", "[]", ["CUDA_VISIBLE_DEVICES=GPU-2"]),
        ("cuda", "", "[-tp, 2]", ["CUDA_VISIBLE_DEVICES=2,3"]),
        ("rocm", "", "[]", ["HIP_VISIBLE_DEVICES=1", "CUDA_VISIBLE_DEVICES=1"]),
    ],
)
def test_each_launched_engine_gets_its_own_visible_gpus(tmp_path, monkeypatch, platform, visible, args, expected):
    python = gpu_host.install(tmp_path, monkeypatch, 4, platform)
    if visible:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    command = prepared(python, f"node.engine.launch_args={args}").engines[1]["launch_command"]
    assert command[1 : command.index(python)] == expected


@pytest.mark.parametrize(
    ("host", "args", "text"),
    [
        ({"gpus": 1}, "[]", "1 GPUs for 2 engines"),
        ({"gpus": 0}, "[]", "for GPUs, but finds none"),
        ({"gpus": 2, "free_mib": 10240}, "[]", "needs 73.6 GiB of GPU memory, but 10.0 are free"),
        ({"gpus": 2}, "[--max_model_len=8]", "context length is 8"),
        ({"gpus": 2}, "[--device-ids, 1]", "--device-ids must name"),
    ],
)
def test_a_launch_that_would_fail_is_refused(tmp_path, monkeypatch, host, args, text):
    with pytest.raises(UserError, match=text):
        prepared(gpu_host.install(tmp_path, monkeypatch, **host), f"node.engine.launch_args={args}")


def test_weights_must_fit_an_engines_share_of_a_gpu(tmp_path):
    (tmp_path / "model.safetensors").write_bytes(bytes(600))
    host = hardware.Hardware("python", "0", "cuda", (hardware.Gpu("0", "a card", 1000 / 2**30, 1000 / 2**30),))
    host.check_memory(str(tmp_path), [], host.place(0, 1))
    with pytest.raises(UserError, match="but an engine on 1/2 of a card"):
        host.check_memory(str(tmp_path), [], host.place(0, 2))


@pytest.mark.parametrize(
    ("capability", "args", "advice"),
    [
        ((8, 9), "--kv-cache-dtype fp8", "TRITON_ATTN"),
        ((8, 0), "--kv_cache_dtype=fp8", "leave out"),
        ((9, 0), "--kv-cache-dtype fp8", ""),
        ((9, 0), '-ac {"backend":"flashinfer"}', "download-kernels"),
        ((10, 0), "", "download-kernels"),
        ((10, 0), "-ac.backend=TRITON_ATTN", ""),
    ],
)
def test_flashinfer_without_kernels_is_refused(capability, args, advice):
    host = hardware.Hardware("python", "0", "cuda", (hardware.Gpu("0", "a card", capability=capability),), lacks_kernels=True)
    with pytest.raises(UserError, match=advice) if advice else nullcontext():
        host.check_launch("m", args.split(), host.place(0, 1))


@pytest.mark.parametrize(("device", "has_flag", "expected"), [("cuda", False, False), ("cuda", True, True), ("cpu", False, True)])
async def test_sleep_mode_on_gpus_needs_its_flag(device, has_flag, expected):
    config = {"model_config": {"enable_sleep_mode": has_flag}, "device_config": {"device_type": device}}

    async def answer(request, response):
        response.send(200, [], json.dumps({"vllm_config": config}).encode())

    async with serving(answer) as (_, url):
        assert await asyncio.to_thread(real_engines.can_sleep, url) == expected


async def test_calibration_counts_data_parallel_ranks():
    async def answer(request, response):
        response.send(200, [], b"".join(b'vllm:num_requests_running{engine="%d"} 0\n' % rank for rank in range(2)))

    async with serving(answer) as (client, url):
        assert await HttpProbe(client, url, "m", Clock(), []).ranks() == 2


async def test_doctor_finds_a_cpu_build_on_a_gpu_host(tmp_path, monkeypatch, capsys):
    settings = {"engine.launch_model": "m", "engine.python": gpu_host.install(tmp_path, monkeypatch, 1, "cpu")}
    settings |= {"listen": f"127.0.0.1:{reserve_ports(1)[0]}", "data_dir": str(tmp_path), "policy": "paper"}
    assert "has vLLM for CPUs, but this host has GPUs" in (await lines_of(settings, capsys))["engine"]


def test_cards_that_cuda_counts_in_another_order_are_matched_by_uuid(tmp_path, monkeypatch):
    python = gpu_host.install(tmp_path, monkeypatch, 2, free_mib=1024)
    with next(tmp_path.rglob("torch.py")).open("a") as torch:
        torch.write(f"\ncuda.get_device_properties = lambda i: S(name={gpu_host.CARD!r}, uuid=1 - i, total_memory=2**36)")
    host = hardware.detect(python)
    assert host.place(0, 2).prefix == ["env", "CUDA_DEVICE_ORDER=PCI_BUS_ID", "CUDA_VISIBLE_DEVICES=1"]
    with pytest.raises(UserError, match="GPU 1 .* 1.0 are free"):
        host.check_memory("m", [], host.place(0, 2))


@pytest.mark.parametrize(
    ("version", "free_gib", "args", "refusal"),
    [
        ("0.33.0", 21, "", "needs 22.1 GiB"),
        ("0.34.0", 21, "", ""),
        ("0.36.0", 21, "--gpu-memory-utilization 0.95", ""),
        ("0.36.0", 16.5, "", "needs 17.0 GiB"),
        ("0.36.0", 24, "--gpu-memory-utilization 0.6", "its weights need"),
        ("0.36.0", 21, "--disable-extensible-kv-cache", "needs 22.1 GiB"),
        ("0.36.0", 21, "--num-gpu-blocks-override 100", "needs 22.1 GiB"),
        ("0.36.0", 21, "--kv-cache-memory-bytes 2G", "needs 22.1 GiB"),
        ("0.36.0", 21, "--kv-cache-memory-bytes 2G --gpu-memory-utilization 0.1", ""),
        ("0.36.0", 21, "--kv-cache-memory-bytes 6G --gpu-memory-utilization 0.1", "needs 22.0 GiB"),
    ],
)
def test_the_free_memory_that_a_start_needs_depends_on_release_and_arguments(monkeypatch, version, free_gib, args, refusal):
    monkeypatch.setattr(hardware, "_weight_bytes", lambda _: 16 * 2**30)
    host = hardware.Hardware("python", version, "cuda", (hardware.Gpu("0", "a card", 24, free_gib),))
    with pytest.raises(UserError, match=refusal) if refusal else nullcontext():
        host.check_memory("m", args.split(), host.place(0, 1))


def share(value, **settings):
    return {"launch_args": ["--gpu-memory-utilization", value], **settings}


ASLEEP = {"gpu": 0, "release": "sleep"}


@pytest.mark.parametrize(
    ("version", "first", "second", "text"),
    [
        ("0.32.0", {"gpu": 0}, {"gpu": 1}, "184% of GPU 0"),
        ("0.32.0", {"launch_args": ["--device-ids=1"]}, {"launch_args": ["--device-ids=GPU-1"]}, "184% of GPU 1"),
        ("0.32.0", {}, share(0.05), "will start it"),
        ("0.32.0", {}, share(0.07), "99% of GPU 0"),
        ("0.36.0", {}, share(0.05), "105% of GPU 0"),
        ("0.36.0", share(0.5), share(0.5), "will start it"),
        ("0.36.0", {}, {"launch_args": ["--device-ids", 1]}, "will start it"),
        ("0.36.0", {"gpu": 0}, ASLEEP | {"launch_args": ["--enable-sleep-mode"]}, "will start it"),
        ("0.36.0", ASLEEP, share(0.8, **ASLEEP), "all free memory of GPU 0"),
        ("0.37.1", {"gpu": 0}, {"gpu": 0}, "warn   vLLM 0.37.1 is newer than"),
    ],
)
async def test_doctor_finds_engines_that_would_overfill_one_gpu(tmp_path, monkeypatch, capsys, version, first, second, text):
    gpus = tuple(hardware.Gpu(str(number), "a card", 80, 79, f"GPU-{number}") for number in range(2))
    monkeypatch.setattr(hardware, "detect", lambda python: hardware.Hardware(python, version, "cuda", gpus))
    monkeypatch.setenv("VLLM_SERVER_DEV_MODE", "1")
    own, *ports = reserve_ports(3)
    engines = [
        {"url": f"http://127.0.0.1:{port}", "launch_model": "m"} | one for port, one in zip(ports, (first, second), strict=True)
    ]
    settings = {"engines": engines, "engine.release": "stop"}
    settings |= {"listen": f"127.0.0.1:{own}", "data_dir": str(tmp_path), "policy": "paper"}
    assert await doctor.examine(node_settings(None, settings)) == int("GPU" in text)
    assert text in capsys.readouterr().out


@pytest.mark.parametrize(("version", "is_named"), [("0.36.2", False), ("1.0.0rc1", True), ("dev", False)])
async def test_doctor_names_a_running_release_that_is_newer_than_it_knows(tmp_path, capsys, version, is_named):
    engine = FakeEngineServer(load_profile("cpu_tiny"), Clock(), "m")

    async def answer(request, response):
        if request.path != "/version":
            return await engine.handle(request, response)
        return response.send(200, [], json.dumps({"version": version}).encode())

    async with serving(answer) as (_, url):
        settings = {"engine.url": url, "engine.kind": "vllm", "listen": f"127.0.0.1:{reserve_ports(1)[0]}"}
        assert await doctor.examine(node_settings(None, settings | {"data_dir": str(tmp_path), "policy": "paper"})) == 0
    assert (f"vLLM {version} is newer" in capsys.readouterr().out) == is_named


@pytest.mark.e2e
def test_a_failed_start_shows_its_cause_and_keeps_its_log(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    args = ["--engine", "vllm", "--launch-model", "broken", "--nodes", "1", "--scenario", "tiny", "--policy", "paper"]
    assert cli.main(["up", *args, f"node.engine.python={gpu_host.install(tmp_path, monkeypatch, 1)}"]) == 2
    error = capsys.readouterr().err
    assert "ValueError: no memory for the KV cache" in error and Path(re.search(r"/\S+engine\.log", error)[0]).exists()
    assert gpu_host.launches(tmp_path)[0]["path"] == str(tmp_path / "venv/bin")


@pytest.mark.parametrize("was_running", [True, False])
async def test_a_server_is_left_as_it_was_found_after_a_cancellation(tmp_path, was_running):
    async with fake_server(tmp_path) as (_, server):
        await server.set_running(running=was_running)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as timeout, real_engines.restored([server]):
                await server.set_running(running=not was_running)
                timeout.reschedule(0)
                await asyncio.Event().wait()
        assert await server.monitor.is_sleeping() != was_running


@pytest.mark.parametrize(
    ("status", "text"), [(500, "'out of memory'; the engine's own log"), (401, "api_key_file"), (404, "VLLM_SERVER_DEV_MODE")]
)
async def test_a_failed_wake_gives_the_engines_reason(tmp_path, status, text):
    async def answer(request, response):
        page = (status, {"error": {"message": "out of memory"}}) if request.method == "POST" else (200, {"is_sleeping": True})
        response.send(page[0], [], json.dumps(page[1]).encode())

    async with serving(answer) as (client, url):
        settings = real_engines.settings_of({"kind": "vllm", "url": url, "release": "sleep"}, {}, tmp_path)
        with pytest.raises(UserError, match=text):
            await EngineDriver(settings, client, real_engines.Server(settings, client).monitor).start()


async def test_servers_with_sleep_mode_keep_the_market_of_the_card(tmp_path):
    async with fake_server(tmp_path) as (_, server):
        config = await asyncio.to_thread(config_of, ["ppo_selfish"], "--engine", "vllm", "--urls", server.engine.url)
    assert config.is_elastic and real_engines.engine_of(config, 0)["release"] == "sleep"


async def test_requests_must_fit_the_reported_context(tmp_path):
    demand = [asks()[0]._replace(prompt_tokens=16_000, output_tokens=385)]
    async with fake_server(tmp_path) as (client, server):
        with pytest.raises(UserError, match="16385 tokens, but an engine's context length is 16384"):
            await real_engines.check_contexts(client, [server.engine.url], episode({}, demand))


async def test_a_second_run_sends_other_prompts():
    bodies = set()

    async def record(request, response):
        bodies.add(bytes(request.body))
        response.send(200, [], b"")

    async with serving(record) as (client, url):
        for _ in range(2):
            await LoadGenerator([Target(url, None)], client, Clock(1000.0)).play(asks(1, providers=1), float("inf"))
    assert len(bodies) == 2


def test_a_short_trial_is_watched_until_requests_are_due():
    trial = simulate_until_due(config_of([], "--nodes", "1", "market=quotes", "env.horizon_s=10"), ["paper"], 2)
    assert (trial.arrivals_until_s, trial.horizon_s) == (10, 45) and numbers(trial.played["paper"][0], trial)["slo_attainment"] > 0


@pytest.mark.parametrize("policy", ["ppo_selfish", "pricing_rule"])
def test_engines_without_sleep_mode_stay_on_in_the_same_game(policy, caplog):
    config = config_of([policy], "--engine", "vllm", "--urls", f"http://127.0.0.1:{reserve_ports(1)[0]}")
    assert config.is_elastic and "has no sleep mode" in caplog.text
    assert not any(spec.releasable for spec in config.simulate([]).places)


def test_an_engine_of_a_file_without_a_cost_takes_the_currency_of_the_others(tmp_path):
    (tmp_path / "engines.yaml").write_text(
        "[{kind: fake, profile: l4_qwen3_8b, cost_per_hour: 68}, {kind: fake, profile: a100_qwen3_32b}]"
    )
    engines = config_of([], "--engines", str(tmp_path / "engines.yaml")).engines
    assert [engine["cost_per_hour"] for engine in engines] == [68, 274]


def test_a_file_of_engines_may_be_utf_16_and_name_files_beside_it(tmp_path):
    (tmp_path / "own.yaml").write_text("defaults: [l4_qwen3_8b]")
    (tmp_path / "engines.yaml").write_text("- {kind: fake, profile: own.yaml}", encoding="utf-16")
    assert config_of([], "--engines", str(tmp_path / "engines.yaml")).engines[0]["profile"] == str(tmp_path / "own.yaml")


@pytest.mark.parametrize(
    ("args", "config", "fits"),
    [
        ("-tp 2", {}, True),
        ("-pp 2", {}, True),
        ("-tp 2 --nnodes 2", {}, True),
        ("-dp 2", {}, False),
        ("-pcp 2", {}, False),
        ("-dp 2", {"num_experts": 8}, True),
        ("-dp 2", {"num_experts": 1, "enable_moe_block": False}, False),
        ("-dp 2", {"ffn_config": {"moe_num_experts": 16}}, True),
        ("-dp 2", LLAMA_8B, False),
        ("-dp 2", LLAMA_8B | {"n_experts": 8}, True),
        ("-dp 2", LLAMA_8B | {"blocks": [{"ffn": {"experts": 8}}]}, True),
        ("-dp 2", None, True),
    ],
)
def test_weights_are_split_or_copied_as_in_vllm(tmp_path, args, config, fits):
    (tmp_path / "model.safetensors").write_bytes(bytes(1200))
    if config is not None:
        (tmp_path / "config.json").write_text(json.dumps(config))
    host = hardware.Hardware("python", "0", "cuda", (hardware.Gpu("0", "a card", 1000 / 2**30, 1000 / 2**30),) * 2)
    with nullcontext() if fits else pytest.raises(UserError, match="its weights need"):
        host.check_memory(str(tmp_path), args.split(), host.default_placement(args.split()))


@pytest.mark.parametrize(("build", "imports"), [("0.32.0", False), ("0.32.0", True), ("0.32.0+cpu", False)])
@pytest.mark.linux
def test_torch_for_cpus_is_blamed_only_beside_vllm_for_gpus(tmp_path, monkeypatch, build, imports):
    python = gpu_host.install(tmp_path, monkeypatch, 1)
    torch = next(tmp_path.rglob("torch.py"))
    torch.write_text(f"{torch.read_text()}\ncuda.is_available = bool\n__version__ = '2.13.0+cpu'\nversion = S(cuda=None, hip=None)")
    torch.with_name("vllm.egg-info").write_text(f"Name: vllm\nVersion: {build}\n")
    if not imports:
        (torch.parent / "vllm/platforms.py").write_text("raise ImportError('libcudart.so.13')")
    with pytest.raises(UserError) as error:
        hardware.detect(python)
    assert ("pip install torch===2.13.0`" in str(error.value)) == ("cpu" not in build)


def host_with_nvcc(folder, monkeypatch, release, capability):
    python = gpu_host.install(folder, monkeypatch, 1)
    torch = next(folder.rglob("torch.py"))
    torch.write_text(f"{torch.read_text()}\ncuda.get_device_capability = lambda _: {capability}")
    torch.with_name("flashinfer.py").touch()
    nvcc = folder / "venv/bin/nvcc"
    nvcc.touch(0o755)
    nvcc.write_text(f"#!/bin/sh\necho release {release}")
    monkeypatch.setenv("CUDA_HOME", str(folder / "venv"))
    monkeypatch.setenv("CXX", "c++")
    monkeypatch.delenv("VLLM_USE_DEEP_GEMM", raising=False)
    return hardware.detect(python)


@pytest.mark.parametrize(("release", "setting"), [("12.8", "0"), ("12.9", None)])
def test_block_fp8_weights_run_without_deep_gemm_unless_nvcc_can_compile_it(tmp_path, monkeypatch, caplog, release, setting):
    host = host_with_nvcc(tmp_path, monkeypatch, release, (9, 0))
    (tmp_path / "config.json").write_text('{"quantization_config": {"weight_block_size": [128, 128]}}')
    host.check_launch(str(tmp_path), [], host.place(0, 1))
    assert environment_of([host.python]).get("VLLM_USE_DEEP_GEMM") == setting
    assert ("nvcc 12.9" in caplog.text) == bool(setting)
    monkeypatch.setenv("VLLM_USE_DEEP_GEMM", "1")
    with pytest.raises(UserError, match="DeepGEMM") if setting else nullcontext():
        host.check_launch(str(tmp_path), [], host.place(0, 1))


@pytest.mark.parametrize(
    ("release", "capability", "works"), [("12.8", (12, 0), False), ("12.9", (12, 0), True), ("12.8", (10, 0), True)]
)
def test_flashinfer_needs_a_newer_nvcc_on_sm_12(tmp_path, monkeypatch, release, capability, works):
    host = host_with_nvcc(tmp_path, monkeypatch, release, capability)
    with nullcontext() if works else pytest.raises(UserError, match="SM 12"):
        host.check_launch("m", ["--kv-cache-dtype=fp8"], host.place(0, 1))


@pytest.mark.parametrize(
    ("command", "setting"),
    [
        ("vllm serve m", "0"),
        ("env CUDA_VISIBLE_DEVICES=0 taskset -c 0-3 python3 -m vllm.entrypoints.openai.api_server", "0"),
        ("./start_vllm.sh", None),
        ("sh -c vllm", None),
        ("conda run -n cuda13 vllm serve m", None),
        ("python launcher.py", None),
        ("./python -m vllm.entrypoints.openai.api_server", None),
    ],
)
def test_deep_gemm_stays_on_for_a_command_that_may_select_another_toolkit(tmp_path, monkeypatch, command, setting):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CUDA_HOME", str(tmp_path))
    for name in "VLLM_USE_DEEP_GEMM", "DG_JIT_NVCC_COMPILER":
        monkeypatch.delenv(name, raising=False)
    Path("python").write_text('#!/bin/sh\nCUDA_HOME=/opt/cuda-13.0 exec python3 "$@"')
    Path("python").chmod(0o755)
    assert environment_of(command.split()).get("VLLM_USE_DEEP_GEMM") == setting
