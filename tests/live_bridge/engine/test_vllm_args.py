from dataclasses import replace

import pytest

from live_bridge.config import engine_profile, load_profile
from live_bridge.engine.vllm_args import config_args, switch, with_defaults, with_scheduler_args
from live_bridge.errors import UserError
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster.hardware import gpus_per_engine


@pytest.mark.parametrize(
    ("args", "places", "gpus"),
    [
        ("--max-num-seqs 4 --max_num_seq=16 -t 2", 16, 2),
        ("--max-num-seqs 16 -dp=2 --tensor-par 2", 32, 4),
        ("--max-num-seqs 16 -dp 4 -dpl 2", 64, 2),
        ("--max-num-seqs 16 -dp 4 -dpl 2 -dph", 32, 2),
        ("--max-num-seqs 16 -dp 4 -dpn 0", 16, 1),
        ("--max-num-seqs 16 -tp 4 --nnodes 2", 16, 2),
        ("--max-num-active-seqs 4 --max-num-seqs 16 -dp 2", 8, 2),
        ("-tp 1 --config vllm.yaml", 8, 1),
        ("--max-num-seqs 16 --config=vllm.yaml", 16, 1),
        ("--max-num-seqs 16 --config in_a_container.yaml", 16, 1),
    ],
)
def test_arguments_are_read_as_vllm_reads_them(tmp_path, monkeypatch, args, places, gpus):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "vllm.yaml").write_text("{max_num_seqs: 8, tensor-parallel-size: 2}")
    assert with_scheduler_args(load_profile("cpu_tiny"), args.split()).max_num_seqs == places
    assert gpus_per_engine(args.split()) == gpus


def test_throughput_mode_doubles_only_the_default_limits_of_a_batch():
    usual = load_profile("l4_qwen3_8b")
    doubled = with_scheduler_args(usual, ["--performance-mode", "throughput"])
    assert (doubled.max_num_seqs, doubled.max_num_batched_tokens) == (512, 4096)
    assert with_scheduler_args(usual, ["--performance_mode=throughput", "--max-num-seqs", "8"]).max_num_seqs == 8
    assert with_scheduler_args(usual, ["--performance-mode", "interactivity"]) == usual


@pytest.mark.parametrize(("kind", "args", "blocks"), [("vllm", [], 400), ("vllm", ["--block-size", 32], 200), ("paced", [], 100)])
def test_a_stated_number_of_kv_blocks_has_the_engines_block_size(kind, args, blocks):
    engine = node_settings(None, {"engine.kind": kind, "engine.url": "http://127.0.0.1:1"}).engine
    assert engine_profile(replace(engine, launch_args=["--num-gpu-blocks-override", 100, *args])).kv_blocks == blocks


def test_disable_negates_enable(tmp_path):
    assert switch(["--enable-sleep-mode", "--disable_sleep_mode"], "enable-sleep-mode") is False
    assert switch(["--disable-sleep-mode", "--enable-sleep"], "enable-sleep-mode") is True
    file = tmp_path / "vllm.yaml"
    file.write_text("disable-prefix-caching: true")
    assert with_defaults(["--enable-prefix-caching"], ["--config", str(file)]) == ["--config", str(file)]


def test_an_unreadable_config_file_is_refused(tmp_path):
    with pytest.raises(UserError, match="--config must name"):
        config_args(["--config", tmp_path / "missing.yaml"])
