"""A stand-in for a host with GPUs: nvidia-smi, and a Python whose vLLM is a fake engine that records how it was launched."""

import argparse
import asyncio
import fcntl
import json
import os
import sys
import time
from dataclasses import asdict, replace
from pathlib import Path

import yaml

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.engine.process import CLI_MODULE
from live_bridge.http.server import HttpServer

ROOT = Path(__file__).parents[3]
CARD = "NVIDIA H100 80GB HBM3"
PROFILE = replace(load_profile("cpu_tiny"), max_num_seqs=2)


def install(folder, monkeypatch, gpus, platform="cuda", free_mib=81000, version="0.32.0"):
    """Put nvidia-smi on the PATH, and return the Python that has vLLM."""
    site = folder / "venv/lib/python3/site-packages"
    namespace = "from types import SimpleNamespace as S\n"
    device = "cuda" if platform == "rocm" else platform
    listing = "\n".join(f"echo '{index}, GPU-{index}, {CARD}, 81920, {free_mib}'" for index in range(gpus) if platform != "rocm")
    cuda = f"is_available=lambda: True, device_count=lambda: {gpus}, get_device_name=lambda _: {CARD!r}"
    files = {
        folder / "nvidia-smi": f"#!/bin/sh\n{listing}\n",
        folder / "venv/pyvenv.cfg": "",
        folder / "venv/bin/python": f'#!/bin/sh\nPYTHONPATH={site}:{ROOT} exec {sys.executable} "$@"\n',
        site / "torch.py": f"{namespace}cuda = S({cuda})",
        site / "vllm/__init__.py": f"__version__ = {version!r}",
        site / "vllm.egg-info": f"Name: vllm\nVersion: {version}\n",
        site
        / "vllm/platforms.py": f"{namespace}current_platform = S(device_type={device!r}, is_rocm=lambda: {platform == 'rocm'})",
        site / f"{CLI_MODULE.replace('.', '/')}.py": f"from {__name__} import serve\nserve({str(folder)!r})",
    }
    for file, text in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    for name in ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES"):
        monkeypatch.delenv(name, raising=False)
    return str(folder / "venv/bin/python")


async def write_profile(steps, engine, server, start_s, file):
    """Stands in for `Steps._fit`: a profile that is measured on a busy host would size the demand at random."""
    file.write_text(yaml.safe_dump(asdict(replace(PROFILE, start_s=1.0))))


def launches(folder):
    return [json.loads(file.read_text()) for file in folder.glob("launch-*.json")]


def serve(folder):
    parser = argparse.ArgumentParser(allow_abbrev=False)
    for name in ("command", "model", "--port", "--gpu-memory-utilization"):
        parser.add_argument(name)
    args, _ = parser.parse_known_args()
    gpu = os.environ.get("CUDA_VISIBLE_DEVICES")
    launch = {"gpu": gpu, "pid": os.getpid(), "path": os.get_exec_path()[0], "share": args.gpu_memory_utilization}
    Path(folder, f"launch-{os.getpid()}.json").write_text(json.dumps(launch))
    if args.model == "broken":
        sys.exit("WARNING ImportError: harmless\nERROR ValueError: no memory for the KV cache\n" + "  a frame\n" * 2000)
    with Path(folder, f"gpu-{gpu}").open("w") as memory:
        fcntl.flock(memory, fcntl.LOCK_EX | fcntl.LOCK_NB)  # fails if another engine is loading on this GPU
        time.sleep(0.5)

    async def answer():
        await HttpServer(FakeEngineServer(PROFILE, Clock(), "m", stream_interval=4).handle).listen("127.0.0.1", int(args.port))
        await asyncio.Event().wait()

    asyncio.run(answer())
