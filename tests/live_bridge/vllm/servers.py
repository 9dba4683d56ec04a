"""Real vLLM servers for tests, on a machine without a GPU: gone when they are left."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from benchmarks.live.engines import ENVIRONMENT, NAMED, ON_CORE
from live_bridge.engine.process import EngineProcess, command
from live_bridge.http.client import HttpClient
from live_bridge.tools.cluster.local_cluster import reserve_ports

ROOT = Path(__file__).parents[3]
PYTHON = Path(os.environ.get("VLLM_PYTHON", ROOT / ".venv-vllm" / "bin" / "python"))
NEEDED_GB = 4.0
PATIENCE_S = 300.0
FOLDER = Path(__file__).parent
CLIENTS = ROOT / ".venv-clients" / "bin" / "python"


def reason_to_skip() -> str | None:
    """Why no server can be started here; None when one can."""
    if not PYTHON.exists():
        return f"{PYTHON} does not exist; `make vllm` makes it"
    if not Path("/proc/meminfo").exists():
        return "needs Linux"
    lines = Path("/proc/meminfo").read_text(encoding="ascii").splitlines()
    free_gb = next(int(line.split()[1]) for line in lines if line.startswith("MemAvailable")) / 2**20
    if free_gb < NEEDED_GB:
        return f"{free_gb:.1f} GB of memory are free, a server needs {NEEDED_GB:g} GB"
    return None


def make_model(folder: Path, *words: str) -> Path:
    """Make a model with benchmarks.live.make_model, by the interpreter that serves it."""
    subprocess.run([str(PYTHON), "-m", "benchmarks.live.make_model", "--out", str(folder), *words], cwd=ROOT, check=True)
    return folder


def vllm(model: Path, url: str, log: Path, words: Sequence[str] = ()) -> EngineProcess:
    """A server of `model` under the name "m" at `url`, not yet started."""
    argv = ["nice", "-n", "5", *command(str(PYTHON), str(model), url, [*NAMED, *ON_CORE, *words])]
    return EngineProcess(argv, url, log, ENVIRONMENT)


def serving(model: Path, log: Path, words: Sequence[str] = ()) -> AbstractContextManager[str]:
    """Serve `model` under the name "m"; gives the URL."""
    return running(vllm(model, f"http://127.0.0.1:{reserve_ports(1)[0]}", log, words))


@contextmanager
def running(engine: EngineProcess) -> Iterator[str]:
    with asyncio.Runner() as runner:
        client = HttpClient()
        runner.run(engine.start())
        try:
            runner.run(engine.ready(client, PATIENCE_S, lambda text: sys.stderr.write(text + "\n")))
            yield engine.url
        finally:
            runner.run(engine.stop())
            runner.run(client.close())
