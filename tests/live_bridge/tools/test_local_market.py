"""A whole market comes up with one command, shows itself, and is gone afterwards, however it ends."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest

from live_bridge import cli
from tests.live_bridge.tools.processes import PROGRAM, ROOT, STUB_MARKET, gone, marked

pytestmark = pytest.mark.e2e

QUICK = ("--scenario", "tiny", "--policy", "local_only", "--seed", "4", "--load", "0.3")


def put_up(mark: str, *words: str) -> subprocess.Popen[str]:
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "MARK": mark}
    command = [sys.executable, "-c", PROGRAM, str(STUB_MARKET), "up", *QUICK, *words]
    return subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def node_of(mark: str, name: str) -> int | None:
    """Find the process of a node, while others come and go."""
    for pid in marked(mark):
        with contextlib.suppress(OSError):  # it has ended
            if f"{name}/config.yaml" in Path(f"/proc/{pid}/cmdline").read_text():
                return pid
    return None


def read_until(process: subprocess.Popen[str], text: str, within_s: float = 120.0) -> str:
    assert process.stdout is not None
    content, until = "", time.monotonic() + within_s
    while text not in content:
        line = process.stdout.readline()  # ends when the process does
        assert line and time.monotonic() < until, content
        content += line
    return content


def test_it_shows_where_it_is_and_what_users_got_and_ends_when_the_time_is_over(mark: str, tmp_path: Path) -> None:
    process = put_up(mark, "--time-scale", "20", "--duration", "3", "--nodes", "2", "--data-dir", str(tmp_path))
    output, _ = process.communicate(timeout=120)
    assert process.returncode == 0, output
    assert "2 nodes, policy local_only, 20x real time; Ctrl-C ends it" in output and "dashboard: http://127.0.0.1:" in output
    assert "node-1" in output and "node-2" not in output and "all nodes have stopped" in output
    assert "100.0%" in output and " 0 failed" in output
    assert sorted(path.name for path in tmp_path.iterdir()) == ["node-0", "node-1", "terms.yaml"]
    assert all((tmp_path / f"node-{i}" / name).exists() for i in range(2) for name in ("config.yaml", "profile", "output.log"))


@pytest.mark.linux
def test_ctrl_c_ends_the_load_and_still_tells_what_users_got(mark: str) -> None:
    process = put_up(mark, "--time-scale", "20")
    content = read_until(process, " answered, ")
    pids = list(marked(mark))
    assert len(pids) == 5  # itself, the keeper and three nodes
    process.send_signal(signal.SIGINT)
    rest, _ = process.communicate(timeout=120)
    assert process.returncode == 0 and "results of requests" in rest and "all nodes have stopped" in rest, content + rest
    assert gone(pids)


@pytest.mark.linux
def test_ctrl_c_before_the_market_is_up_leaves_nothing(mark: str) -> None:
    process = put_up(mark, "--time-scale", "20")
    until = time.monotonic() + 120.0
    while node_of(mark, "node-0") is None:
        assert time.monotonic() < until
        time.sleep(0.02)
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=120)
    assert process.returncode == 130


@pytest.mark.slow
@pytest.mark.linux
def test_a_node_that_crashes_is_named_and_the_market_goes_on(mark: str) -> None:
    process = put_up(mark, "--time-scale", "20", "--duration", "6")
    read_until(process, " answered, ")
    victim = node_of(mark, "node-1")
    assert victim is not None
    os.kill(victim, signal.SIGKILL)
    output, _ = process.communicate(timeout=120)
    assert process.returncode == 1
    assert "ended (-9)" in output and "node-1 has ended with status -9" in output and "all nodes have stopped" in output, output


@pytest.mark.slow
def test_an_emulated_engine_names_its_model_by_its_profile(mark: str) -> None:
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "MARK": mark}
    command = [sys.executable, "-m", "live_bridge", "up", *QUICK, "--nodes", "1"]
    process = subprocess.Popen(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    url = read_until(process, "OpenAI API: ").split()[-1]
    with urllib.request.urlopen(f"{url}/models", timeout=60) as page:
        assert [model["id"] for model in json.load(page)["data"]] == ["cpu_tiny"]
    process.send_signal(signal.SIGINT)
    process.communicate(timeout=120)
    assert process.returncode == 0


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--duration", "-1"], "--duration must be >= 0 s, got -1"),
        (["--policy", "a,b"], "--policy must be one, got 2"),
        (["--policy", "central"], "central is a central scheduler"),
        (["--scenario", "papr-2"], "conf/env: has no papr-2.yaml"),
    ],
)
def test_a_mistake_is_one_line(words: list[str], text: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["up", *words]) == 2
    output = capsys.readouterr().err
    assert text in output and "Traceback" not in output
