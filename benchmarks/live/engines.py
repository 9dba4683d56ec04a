"""vLLM servers side by side: each on a GPU or a core of its own, or on one GPU that they share."""

import subprocess
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache
from pathlib import Path

from benchmarks.measure import ROOT, processor
from live_bridge.engine.process import EngineProcess
from live_bridge.http.client import HttpClient
from live_bridge.tools.check.engines import to_launch
from live_bridge.tools.cluster import hardware
from wwwserve.conf import ConfigError

INTERPRETER = ROOT / ".venv-vllm" / "bin" / "python"
HEALTHY_S = 900.0
"""s on the wall that an engine has to be healthy, on a busy machine."""
OFFLINE = {"HF_HUB_OFFLINE": "1", "VLLM_NO_USAGE_STATS": "1"}
ENVIRONMENT = OFFLINE | hardware.CPU_ENVIRONMENT
ON_CORE = hardware.CPU_ARGS
NAMED = ("--served-model-name", "m")
RANDOM_WEIGHTS = ("--load-format", "dummy")
SIZES = {"cpu": ((512, 4), (512, 7)), "gpu": ((2048, 24), (3072, 28))}
"""Hidden size and layers of the models with random weights, the faster first."""


detect = cache(hardware.detect)


def host() -> str:
    """Name the GPUs that vLLM uses, or the CPU and its cores."""
    if INTERPRETER.is_file() and (gpus := detect(str(INTERPRETER)).gpus):
        return ", ".join(gpu.name for gpu in gpus)
    return processor()


def download(model: str, interpreter: Path = INTERPRETER) -> str:
    """Fetch a model with one file of weights by its name, and return its folder.

    errors   ConfigError without vLLM's environment
    """
    if not interpreter.is_file():
        raise ConfigError(f"{interpreter}: does not exist; `make vllm` installs vLLM")
    fetch = "import sys, huggingface_hub as hub; print([hub.hf_hub_download(sys.argv[1], name) for name in sys.argv[2:]][0])"
    files = "config.json", "generation_config.json", "tokenizer.json", "tokenizer_config.json", "model.safetensors"
    return str(Path(subprocess.check_output([interpreter, "-c", fetch, model, *files], text=True).strip()).parent)


def random_models(interpreter: Path, folder: Path) -> list[str]:
    """Make models with random weights in a folder, those that are not there yet; returns their folders.

    errors   UserError without an interpreter that has vLLM, ConfigError when a model cannot be made
    """
    places = []
    for hidden, layers in SIZES["gpu" if detect(str(interpreter)).gpus else "cpu"]:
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
    errors   UserError without an interpreter that has vLLM
    """
    args = () if models else RANDOM_WEIGHTS
    models = models or random_models(interpreter, folder)
    engines = to_launch(detect(str(interpreter)), models, len(models), args, folder)
    offline = ["env", *(f"{name}={value}" for name, value in OFFLINE.items())]
    return {engine.settings["url"]: [*offline, *engine.command] for engine in engines}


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
            await engine.ready(client, HEALTHY_S, tell)  # one at a time, since they may share a GPU
        yield [engine.url for engine in started]
