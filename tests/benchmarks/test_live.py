"""`make gpu-proof` is a call of `live_bridge check`."""

import pytest

from benchmarks.live import __main__ as command
from benchmarks.live import engines
from tests.live_bridge.tools import gpu_host


@pytest.mark.long
def test_the_released_options_reach_the_check_and_existing_models_are_reused(tmp_path, monkeypatch, capsys):
    for hidden, layers in engines.SIZES["gpu"]:
        (tmp_path / f"llama-{hidden}x{layers}").mkdir()
        (tmp_path / f"llama-{hidden}x{layers}/generation_config.json").write_text("{}")
    args = ["--python", gpu_host.install(tmp_path, monkeypatch, 2), "--keep", str(tmp_path), "--loads", "0.5", "--repetitions", "4"]
    assert command.main([*args, "--quick", "--add", "--dry-run"]) == 0
    plan = capsys.readouterr().out
    assert f"llama-3072x28 on {gpu_host.CARD}" in plan and "4 episodes of 60 s" in plan and "from 5%" in plan


def test_a_missing_python_is_one_line(tmp_path, capsys):
    assert command.main(["--python", "/no/python", "--keep", str(tmp_path)]) == 2
    assert "must be a Python that has vLLM" in capsys.readouterr().err
