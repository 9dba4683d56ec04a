"""The engines of a check: servers that already run, or vLLM that it launches on this host."""

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from live_bridge.clock import Clock
from live_bridge.config import load_profile, with_card_defaults
from live_bridge.engine.paced.pace import Pace
from live_bridge.engine.process import EngineProcess, check_paced, command, paced_command
from live_bridge.engine.vllm_args import (
    config_args,
    data_parallel_ranks,
    flags,
    option,
    option_text,
    parallel_size,
    with_defaults,
    with_scheduler_args,
)
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.redaction import without_secrets
from live_bridge.tools.calibration.probe import HttpProbe
from live_bridge.tools.check import sharing
from live_bridge.tools.cluster.hardware import MEMORY_SHARE, Gpu, Hardware, Placement, parallelism, select_devices
from live_bridge.tools.cluster.local_cluster import reserve_ports
from live_bridge.tools.cluster.real_engines import POLL_S, Server, settings_of
from wwwserve.conf import ConfigError
from wwwserve.errors import warn_once
from wwwserve.hardware.roofline import GPUS, derive_profile, is_description, with_options
from wwwserve.market.profile import MAX_BATCH, EngineProfile

CONTEXT = 2048
"""Tokens of a prompt and its answer."""
PLACES = 64
SERVING_ARGS = (
    *("--served-model-name", "m"),  # any engine may execute a request
    *("--max-model-len", str(CONTEXT), "--max-num-seqs", str(PLACES)),
    *("--stream-interval", "4", "--scheduling-policy", "priority"),
)
CORE_COST_PER_HOUR = 0.05
"""Dollars; an assumption."""
_PARTIAL_GPU = re.compile(r"\b(MIG|GRID|Laptop)\b|-\d+[ABCQ]$")
"""Names of slices, virtual GPUs and mobile chips, which contain the name of a whole card."""
_QUANTIZED_AT_LOAD = {"fp8": "fp8", "bitsandbytes": "int4"}
"""By the first word of --quantization. Other methods name the format that the checkpoint has."""
_NOT_ESTIMATED = (
    *("--pipeline-parallel", "--data-parallel", "--prefill-context", "--decode-context", "--enable-expert-parallel", "--spec"),
    *("--enforce-eager", "--cpu-offload", "--offload", "--dtype", "--no-enable-chunked-prefill", "--hf-overrides", "--revision"),
)
"""Beginnings of the flags whose effect only a calibration shows."""
_STEP_COSTS = "weight_read_s", "compute_fixed_s", "token_s", "sequence_s", "kv_read_s", "prefill_fixed_s", "prefill_attention_s"
_STOP = 'rm -f "$0"; while test -e "$0.running"; do sleep 0.1; done'
"""It waits for the end of the process: vLLM may answer again while it shuts down, which a node would take for a start."""
TIMEOUT_S = 3600
"""Of a start, which may download the model, and of a stop, which may wait for a start on the same GPU."""


@dataclass(frozen=True)
class Engine:
    label: str
    settings: dict[str, Any]  # under `engine` of its node
    identity: list[Any]  # all that is known to affect its speed
    context: int
    usual_cost_per_hour: float | None = None
    command: list[str] = field(default_factory=list)  # empty for a server that already runs
    gpus: tuple[Gpu, ...] = ()
    description: str = ""  # a profile or GPU:MODEL, for the estimate of a dry run; empty if unknown
    args: list[str] = field(default_factory=list)  # of vLLM
    sharers: int = 1  # engines on its GPUs or its core
    ballast: list[str] = field(default_factory=list)  # the command that keeps its share busy

    @property
    def turns(self) -> object:
        """Engines with equal values start and stop in turn: while vLLM sizes its cache, it counts all memory of its GPU."""
        return self.gpus if self.gpus and not option(self.args, "--kv-cache-memory-bytes") else id(self)


async def at_urls(urls: Sequence[str], overrides: dict[str, Any]) -> list[Engine]:
    """Describe running vLLM servers.

    errors   UserError, ProbeError, MetricsError
    """
    engines = []
    async with HttpClient() as client:
        for url in urls:
            settings = {"kind": "vllm", "url": url}
            server = Server(settings_of(settings, overrides, Path()), client)
            if not await server.is_running():
                raise UserError(f"--urls: {url} does not serve ({server.monitor.error or 'it sleeps'}); start it or wake it")
            probe = probe_of(server, client)
            model, context = await probe.served_model()
            version, load = await probe.version(), await probe.load()
            if load.running or load.waiting:
                raise UserError(f"--urls: {url} must be idle, but has {load.running + load.waiting} requests; stop its clients")
            identity = [url, model, context, version, load.kv_blocks]
            engines.append(Engine(f"{model} at {without_secrets(url)}, {version}", settings, identity, context or CONTEXT))
    return engines


def probe_of(server: Server, client: HttpClient) -> HttpProbe:
    return HttpProbe(client, server.monitor.root, "", Clock(), server.monitor.headers)


def to_launch(host: Hardware, models: Sequence[str], count: int | None, args: Sequence[str], folder: Path) -> list[Engine]:
    """Place vLLM servers on this host: by default one for each of several models, or as `sharing.default_count` says.

    errors   UserError for what would keep one from starting
    """
    count = count or (len(models) if len(models) > 1 else sharing.default_count(host, models[0], args))
    engines = []
    for number, (port, placement) in enumerate(zip(reserve_ports(count), sharing.placements(host, count, args), strict=True)):
        model = models[number % len(models)]
        select_devices(placement.gpus, args)
        shared = sharing.shared_args(model, args, placement)
        host.check_launch(model, [*shared, *args], placement)
        url = f"http://127.0.0.1:{port}"
        all_args = _serving_args(args, [*placement.args_beside(args), *shared])
        label = f"{without_secrets(model)} on {placement.label}, vLLM {host.version}"
        files = sorted((file.name, file.stat().st_mtime_ns) for file in Path(model).glob("*") if file.is_file())
        engines.append(
            Engine(
                label,
                _switched(url, folder, number, all_args),
                identity=[label, placement.prefix, all_args, files, *config_args(args)],
                context=int(option(all_args, "--max-model-len") or CONTEXT),
                usual_cost_per_hour=usual_cost(placement),
                command=[*placement.prefix, *command(host.python, model, url, all_args)],
                gpus=placement.gpus,
                description=_description(model, placement, all_args),
                args=all_args,
                sharers=placement.sharers,
                ballast=sharing.ballast_command(host.python, placement, url),
            )
        )
    return engines


def _serving_args(args: Sequence[str], of_placement: Sequence[str] = ()) -> list[str]:
    defaults = [*SERVING_ARGS]
    if (active := option(args, "--max-num-active-seqs") or 0) > PLACES:  # vLLM would refuse to start
        defaults += ["--max-num-seqs", f"{active:.0f}"]
    return with_defaults(defaults, [*of_placement, *args])


def described(names: Sequence[str], count: int | None, args: Sequence[str], folder: Path, sharers: int = 1) -> list[Engine]:
    """Return engines with these profiles in turn, and without a command. Raises ConfigError, UserError."""
    config_args(args)
    all_args = _serving_args(args)
    context = int(option(all_args, "--max-model-len") or CONTEXT)
    count = count or next(one for one in (len(names), sharers, sharing.USUAL_COUNT) if one > 1)
    engines = []
    for number, port in enumerate(reserve_ports(count)):
        name = names[number % len(names)]
        settings = _switched(f"http://127.0.0.1:{port}", folder, number, all_args)
        label = name if sharers == 1 else f"1/{sharers} of {name}"
        engine = Engine(label, settings, [], context, description=name, args=all_args, sharers=sharers)
        engines.append(replace(engine, usual_cost_per_hour=estimated_profile(engine).cost_per_hour))
    return engines


def paced(engine: Engine, python: str, overrides: dict[str, Any]) -> Engine:
    """Run a described engine as paced vLLM. Nodes and simulator still get only its calibration. Raises LaunchError."""
    settings = settings_of({"kind": "paced", "url": engine.settings["url"]}, overrides, Path()).engine
    pace = Pace(estimated_profile(engine), settings.paced_slowdown, settings.paced_noise)
    label = f"vLLM {check_paced(python)}, paced like {engine.label}"
    launch = paced_command(python, pace, settings.url, engine.args)
    return replace(engine, label=label, identity=[label, repr(pace), engine.args, *config_args(engine.args)], command=launch)


def estimated_profile(engine: Engine) -> EngineProfile:
    """Return what its calibration is expected to find. Raises ConfigError."""
    if not engine.description:
        raise ConfigError(f"the speed of {engine.label} is unknown")
    name, args = engine.description, engine.args
    if unknown := [flag for flag in flags(args) if flag.startswith(_NOT_ESTIMATED)]:
        warn_once(f"--vllm-args: the estimate of speed ignores {', '.join(unknown)}; only a calibration on GPUs measures that")
    options = _model_options(args)
    places = MAX_BATCH
    if is_description(name):
        options["max_num_seqs"] = int(option(args, "--max-num-seqs") or places)
        if engine.sharers > 1:
            options.setdefault("gpu_memory_utilization", MEMORY_SHARE / engine.sharers)
        profile = EngineProfile(**derive_profile(with_options(name, options), parallelism(args)))
        places = min(places, profile.max_num_seqs * data_parallel_ranks(args))  # recurrent states may leave fewer than the flag
    else:
        profile = with_card_defaults(load_profile(name), name, "vllm")
        profile = replace(profile, kv_blocks=profile.kv_blocks // engine.sharers)
        if options:
            warn_once(f"--vllm-args: the profile {name} is fixed, and ignores {', '.join(options)}; use --profiles GPU:MODEL")
    profile = slowed(with_scheduler_args(profile, args), engine.sharers)
    return replace(profile, max_num_seqs=min(profile.max_num_seqs, places), cost_per_hour=profile.cost_per_hour / engine.sharers)


def slowed(profile: EngineProfile, factor: float) -> EngineProfile:
    """Multiply the time of every step."""
    return replace(profile, **{name: factor * getattr(profile, name) for name in _STEP_COSTS})


def _model_options(args: Sequence[str]) -> dict[str, object]:
    """Translate the arguments whose effect depends on the model into options of a description."""
    options = {
        "tp": int(option(args, "--tensor-parallel-size") or 0),
        "quantization": _QUANTIZED_AT_LOAD.get(option_text(args, "--quantization").partition("_")[0]),
        "kv_cache_dtype": option_text(args, "--kv-cache-dtype"),
        "kv_cache_memory_bytes": int(option(args, "--kv-cache-memory-bytes") or 0),
        "gpu_memory_utilization": option(args, "--gpu-memory-utilization"),
    }
    return {key: value for key, value in options.items() if value}


def _description(model: str, placement: Placement, args: Sequence[str]) -> str:
    cards = {_card(gpu.name) for gpu in placement.gpus}
    if len(cards) != 1 or not all(cards):
        return ""
    return f"{cards.pop()}:{model}:tp={parallel_size(args, 'tensor')}"


def _switched(url: str, folder: Path, number: int, args: Sequence[str]) -> dict[str, Any]:
    """Return the settings with which a node starts and stops a supervised engine."""
    switch = str(_switch_file(folder, number))
    has_priorities = option_text(args, "--scheduling-policy") == "priority"
    settings: dict[str, Any] = {"kind": "vllm", "url": url, "priority_scheduling": has_priorities}
    settings |= {"start_command": ["touch", switch], "stop_command": ["sh", "-c", _STOP, switch]}
    return settings | {"start_timeout_s": TIMEOUT_S, "stop_timeout_s": TIMEOUT_S}


def usual_cost(placement: Placement) -> float | None:
    """Return the dollars per hour of an engine's hardware; None if a GPU has no known price."""
    if not placement.gpus:
        return CORE_COST_PER_HOUR / placement.sharers
    cards = [_card(gpu.name) for gpu in placement.gpus]
    return sum(GPUS[card].cost_per_hour for card in cards) / placement.sharers if all(cards) else None


def _card(name: str) -> str:
    """Return the key of GPUS for a device's name; empty if there is none."""
    if _PARTIAL_GPU.search(name):
        return ""
    for card in sorted(GPUS, key=len, reverse=True):  # h100-pcie before h100
        words = (r"\s?".join(word) for word in card.split("-"))  # rtx4090 is "NVIDIA GeForce RTX 4090"
        if all(re.search(rf"\b{word}\b", name, re.IGNORECASE) for word in words):
            return card
    return ""


def _switch_file(folder: Path, number: int) -> Path:
    return folder / f"engine-{number}.on"


@asynccontextmanager
async def supervised(engines: Sequence[Engine], client: HttpClient, folder: Path) -> AsyncIterator[None]:
    """Run each engine while its switch file exists, which nodes create and remove. So engines outlive the nodes of one run.

    errors   LaunchError as soon as one ends by itself
    """
    locks: dict[object, asyncio.Lock] = defaultdict(asyncio.Lock)
    try:
        async with asyncio.TaskGroup() as group:
            tasks = []
            for number, engine in enumerate(engines):
                switch = _switch_file(folder, number)
                switch.unlink(missing_ok=True)
                process = EngineProcess(engine.command, engine.settings["url"], switch.with_suffix(".log"), {})
                has_served = asyncio.Event()
                tasks.append(group.create_task(_follow(switch, process, locks[engine.turns], has_served, client)))
                if engine.ballast:
                    ballast = EngineProcess(engine.ballast, process.url, folder / f"ballast-{number}.log", {})
                    tasks.append(group.create_task(_run_ballast(ballast, has_served)))
            yield
            for task in tasks:
                task.cancel()
    except BaseExceptionGroup as several:
        raise several.exceptions[0] from None


async def _follow(switch: Path, process: EngineProcess, gpu: asyncio.Lock, has_served: asyncio.Event, client: HttpClient) -> None:
    running = Path(f"{switch}.running")
    try:
        while True:
            running.unlink(missing_ok=True)
            await _until(switch.exists)
            async with gpu:
                running.touch()
                await process.start()
                while switch.exists() and not await process.is_healthy(client):
                    if process.exit_status is not None and not await process.retry_without_deep_gemm():
                        raise process.exit_error()
                    await asyncio.sleep(POLL_S)
                if not switch.exists():
                    await process.stop()
                    continue
            has_served.set()
            await _until(lambda: not switch.exists() or process.exit_status is not None)
            if process.exit_status is not None:
                raise UserError(f"{process.url}: vLLM has ended with status {process.exit_status}; {process.log} says why")
            async with gpu:
                await process.stop()
    finally:
        await process.stop()
        switch.unlink(missing_ok=True)
        running.unlink(missing_ok=True)


async def _run_ballast(ballast: EngineProcess, has_served: asyncio.Event) -> None:
    """Begin after the engine's first start, which compiles. If it fails, the measured isolation shows what that does."""
    await has_served.wait()
    try:
        await ballast.start()
        await _until(lambda: ballast.exit_status is not None)
        warn_once(f"{ballast.log}: the process that keeps an idle engine's share busy has ended: {ballast.tail(1)}")
    finally:
        await ballast.stop()


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():
        await asyncio.sleep(POLL_S)
