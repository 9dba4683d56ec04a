import pytest

from live_bridge.config import load_profile
from live_bridge.engine.vllm_args import config_args, with_scheduler_args
from live_bridge.errors import UserError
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


def test_an_unreadable_config_file_is_refused(tmp_path):
    with pytest.raises(UserError, match="--config must name"):
        config_args(["--config", tmp_path / "missing.yaml"])
