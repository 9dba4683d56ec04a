"""One real server for all tests of this folder, alone and behind a node."""

import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.vllm.servers import PATIENCE_S, ROOT, make_model, reason_to_skip, serving


@pytest.fixture(scope="session")
def tiny_model(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Folder of a small model without weights."""
    reason = reason_to_skip()
    if reason is not None:
        pytest.skip(reason)
    return make_model(tmp_path_factory.mktemp("tiny") / "model", "--hidden", "128", "--layers", "2", "--context", "32768")


@pytest.fixture(scope="session")
def direct(tiny_model: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """URL of a vLLM server with a small random model."""
    args = ["--load-format", "dummy", "--max-num-seqs", "8", "--scheduling-policy", "priority"]
    with serving(tiny_model, tmp_path_factory.mktemp("vllm") / "engine.log", args) as url:
        yield url


@pytest.fixture(scope="session")
def node(direct: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """URL of a node whose engine is that server."""
    folder = tmp_path_factory.mktemp("node")
    [port] = reserve_ports(1)
    settings = {
        "data_dir": str(folder / "data"),
        "listen": f"127.0.0.1:{port}",
        "policy": "local_only",
        "engine": {"kind": "vllm", "url": direct, "profile": "cpu_tiny", "priority_scheduling": True},
    }
    (folder / "node.yaml").write_text(yaml.safe_dump(settings), encoding="utf-8")
    words = [sys.executable, "-m", "live_bridge", "serve", "--config", str(folder / "node.yaml")]
    with (folder / "node.log").open("wb") as log:
        process = subprocess.Popen(words, cwd=ROOT, stdout=log, stderr=log)
    try:
        _until_ready(f"http://127.0.0.1:{port}/ready", process, folder / "node.log")
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        try:
            process.wait(40)
        finally:
            process.kill()


def _until_ready(url: str, process: subprocess.Popen[bytes], log: Path) -> None:
    end_s = time.monotonic() + PATIENCE_S
    while True:
        assert process.poll() is None and time.monotonic() < end_s, log.read_text(encoding="utf-8")[-2000:]
        try:
            with urllib.request.urlopen(url, timeout=5) as reply:
                if reply.status == 200:
                    return
        except urllib.error.URLError, OSError:
            time.sleep(0.1)


@pytest.fixture(params=["direct", "node"])
def served(request: pytest.FixtureRequest) -> str:
    """The server by itself, and behind a node: nothing may differ."""
    return str(request.getfixturevalue(request.param))
