"""vLLM servers side by side: each on a GPU or a core of its own, or on one GPU that they share."""

import asyncio
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from benchmarks.measure import ROOT
from live_bridge.engine.process import EngineProcess, command
from live_bridge.http.client import HttpClient
from live_bridge.tools.local_cluster import reserve_ports
from wwwserve.conf import ConfigError

INTERPRETER = ROOT / ".venv-vllm" / "bin" / "python"
HEALTHY_S = 900.0
"""s on the wall that an engine has to be healthy, on a busy machine."""
ENVIRONMENT = {
    "HF_HUB_OFFLINE": "1",
    "VLLM_NO_USAGE_STATS": "1",
    "TORCHDYNAMO_DISABLE": "1",
    "VLLM_CPU_KVCACHE_SPACE": "1",
    "VLLM_WORKER_MULTIPROC_METHOD": "fork",
    "VLLM_ENABLE_V1_MULTIPROCESSING": "0",
    "OMP_NUM_THREADS": "1",
}
"""Of an engine on a core. Nothing is downloaded, reported or compiled; 1 GB of memory for the KV cache. And no worker process
beside the engine's own: the two would wait for each other in loops, which takes a core from everybody else
(vllm/platforms/cpu.py makes one of `uni` unless V1 multiprocessing is off)."""
ON_CORE = ("--enforce-eager", "--dtype", "float32")
"""Not every CPU computes in 16 bits."""
NAMED = ("--served-model-name", "m")
"""All serve their models under one name, for any of them may execute a request."""
PLACES = 64
"""Requests that an engine runs side by side: the more there are, the slower each of them is."""
CONTEXT = 2048
"""Tokens of a prompt and its answer."""
SERVING = (
    *NAMED,
    *("--max-model-len", str(CONTEXT), "--max-num-seqs", str(PLACES)),
    *("--stream-interval", "4", "--scheduling-policy", "priority"),
)
SIZES = {"cpu": ((512, 4), (512, 7)), "gpu": ((2048, 24), (3072, 28))}
"""Hidden size and layers of the models with random weights, the faster first."""


def kind() -> str:
    """Tell what the engines run on."""
    return "gpu" if shutil.which("nvidia-smi") else "cpu"


def _query_gpus(field: str) -> list[str]:
    args = ["nvidia-smi", f"--query-gpu={field}", "--format=csv,noheader"]
    return subprocess.run(args, capture_output=True, text=True, check=True).stdout.splitlines()


def placement(number: int, count: int) -> tuple[list[str], list[str]]:
    """Return what stands before the command of one of `count` engines, and its options, to give it its hardware."""
    if kind() == "cpu":
        variables = (f"{name}={value}" for name, value in (ENVIRONMENT | {"VLLM_CPU_OMP_THREADS_BIND": str(number)}).items())
        return ["env", *variables, "taskset", "--cpu-list", str(number)], [*ON_CORE]
    visible = os.environ.get("CUDA_VISIBLE_DEVICES")
    gpus = visible.split(",") if visible else _query_gpus("index")
    if len(gpus) >= count:
        return ["env", f"CUDA_VISIBLE_DEVICES={gpus[number]}"], []
    return [], ["--gpu-memory-utilization", f"{0.9 / count:.2f}"]


def host() -> str:
    """Name the GPUs, or the CPU and its cores."""
    if kind() == "gpu":
        return ", ".join(_query_gpus("name"))
    lines = Path("/proc/cpuinfo").read_text(encoding="utf-8").splitlines()
    return f"{os.cpu_count()} x {next(line.partition(': ')[2] for line in lines if line.startswith('model name'))}"


def download(model: str, interpreter: Path = INTERPRETER) -> str:
    """Fetch a model with one file of weights by its name, and return its folder.

    errors   ConfigError without vLLM's environment
    """
    if not interpreter.is_file():
        raise ConfigError(f"{interpreter}: does not exist; `make vllm` installs vLLM for CPUs")
    fetch = "import sys, huggingface_hub as hub; print([hub.hf_hub_download(sys.argv[1], name) for name in sys.argv[2:]][0])"
    files = "config.json", "generation_config.json", "tokenizer.json", "tokenizer_config.json", "model.safetensors"
    return str(Path(subprocess.check_output([interpreter, "-c", fetch, model, *files], text=True).strip()).parent)


def random_models(interpreter: Path, folder: Path) -> list[str]:
    """Make models with random weights in a folder, those that are not there yet; returns their folders.

    errors   ConfigError without an interpreter that has vLLM, or when a model cannot be made
    """
    places = []
    for hidden, layers in SIZES[kind()]:
        places.append(folder / f"llama-{hidden}x{layers}")
        if not (places[-1] / "generation_config.json").is_file():  # the last file to be written
            args = ["-m", "benchmarks.live.make_model", f"--hidden={hidden}", f"--layers={layers}", f"--out={places[-1]}"]
            made = subprocess.run([interpreter, *args], cwd=ROOT, capture_output=True, text=True, check=False)
            if made.returncode:
                raise ConfigError(f"command line: --python {interpreter} makes no model:\n{made.stderr.strip()[-2000:]}")
    return [str(place) for place in places]


def commands(models: Sequence[str] | None, interpreter: Path, folder: Path) -> dict[str, list[str]]:
    """Return the command that serves each model, by the URL at which it will.

    models   names or folders; None = models with random weights, which are made in `folder`
    errors   ConfigError without an interpreter that has vLLM
    """
    if not interpreter.is_file():
        raise ConfigError(f"command line: --python must be a Python that has vLLM, got {interpreter}; `make vllm` installs one")
    dummy = () if models else ("--load-format", "dummy")
    models, by_url = models or random_models(interpreter, folder), {}
    for number, (model, port) in enumerate(zip(models, reserve_ports(len(models)), strict=True)):
        url = f"http://127.0.0.1:{port}"
        prefix, options = placement(number, len(models))
        by_url[url] = [*prefix, *command(str(interpreter), model, url, [*SERVING, *dummy, *options])]
    return by_url


@asynccontextmanager
async def serving(
    models: Sequence[str] | None, interpreter: Path, folder: Path, client: HttpClient, tell: Callable[[str], None]
) -> AsyncIterator[list[str]]:
    """Serve several models, as `commands` does, until the context ends; yields their URLs.

    folder   takes a log for each engine
    tell     called with lines on their progress
    errors   ConfigError, LaunchError when an engine does not come up
    """
    async with AsyncExitStack() as stack:
        started = []
        for number, (url, args) in enumerate(commands(models, interpreter, folder).items()):
            engine = EngineProcess(args, url, folder / f"vllm-{number}.log", {})
            await engine.start()
            stack.push_async_callback(engine.stop)
            started.append(engine)
        await asyncio.gather(*(engine.ready(client, HEALTHY_S, tell) for engine in started))
        yield [engine.url for engine in started]
