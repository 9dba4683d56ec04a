"""Engines that share a GPU or a core: how many fit, what keeps each at its share, and whether that works."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from live_bridge.engine.vllm_args import option, parallel_size
from live_bridge.tools.calibration.probe import Probe
from live_bridge.tools.calibration.sweep import decode_step
from live_bridge.tools.cluster.hardware import Hardware, Placement, gpus_per_engine, memory_share, parallelism
from wwwserve.conf import ConfigError
from wwwserve.hardware.model_shape import read_shape

USUAL_COUNT = 4
"""Engines of a check. On two, a trained policy is no better than a constant."""
RESERVED_GIB, MIN_CACHE_GIB = 3.0, 2.0
"""On each GPU: an engine's activations and CUDA graphs with its ballast, and the least KV cache that is worth another engine."""
BALLAST_ARGS = "--enable-server-load-tracking", "--disable-uvicorn-access-log"
MAX_DIFFERENCE = 0.15
NEIGHBOUR_BATCH = 8


def placements(host: Hardware, count: int, args: Sequence[str]) -> list[Placement]:
    """Place all engines. Those on CPUs share a core if there are too few."""
    placed = [host.place(number, count, gpus_per_engine(args)) for number in range(count)]
    cores = Counter(tuple(one.prefix) for one in placed if "taskset" in one.prefix)
    return [replace(one, sharers=cores[tuple(one.prefix)] or one.sharers) for one in placed]


def default_count(host: Hardware, model: str, args: Sequence[str]) -> int:
    """Return one engine for each GPU. With one or two GPUs, return as many as fit, from 2 to USUAL_COUNT, in equal shares."""
    groups = len(host.gpus) // gpus_per_engine(args)
    for count in range(USUAL_COUNT, 2, -groups) if groups in (1, 2) else ():
        placement = host.place(0, count, gpus_per_engine(args))
        share = placement.sharers * memory_share([*placement.args, *args])
        if _cache_gib(model, args, placement) >= MIN_CACHE_GIB and all(share * gpu.total_gib <= gpu.free_gib for gpu in host.gpus):
            return count
    return max(groups, 2)


def shared_args(model: str, args: Sequence[str], placement: Placement) -> list[str]:
    """Return vLLM's arguments for a share of a device.

    With a KV cache of a stated size, vLLM does not measure the GPU's free memory, so engines can start at the same time.
    """
    if placement.sharers == 1:
        return []
    cache_gib = _cache_gib(model, args, placement)
    if cache_gib < MIN_CACHE_GIB or option(args, "--kv-cache-memory-bytes", "--num-gpu-blocks-override"):
        return [*BALLAST_ARGS]
    return [*BALLAST_ARGS, "--kv-cache-memory-bytes", str(int(cache_gib * 2**30))]


def _cache_gib(model: str, args: Sequence[str], placement: Placement) -> float:
    """Return what an engine's share of each GPU leaves for its KV cache; 0 or less if that is unknown."""
    with suppress(ConfigError):
        shape = read_shape(model)
        weights_gib = shape.total_bytes / 2**30 * parallelism(args).weight_share(shape.expert_share) / parallel_size(args, "tensor")
        total_gib = min((gpu.total_gib for gpu in placement.gpus), default=0.0)
        return memory_share([*placement.args_beside(args), *args]) * total_gib - weights_gib - RESERVED_GIB
    return 0.0


def ballast_command(python: str, placement: Placement, url: str) -> list[str]:
    """Return the command that takes an engine's share while it is idle; empty if it shares nothing."""
    if placement.sharers == 1:
        return []
    return [*placement.prefix, python, str(Path(__file__).with_name("ballast.py")), "gpu" if placement.gpus else "cpu", url]


@dataclass(frozen=True)
class Isolation:
    """One engine's decode step beside idle and beside busy neighbours."""

    engine: int
    idle_s: float
    busy_s: float

    @property
    def difference(self) -> float:
        return max(self.idle_s, self.busy_s) / min(self.idle_s, self.busy_s) - 1.0

    @property
    def holds(self) -> bool:
        return self.difference <= MAX_DIFFERENCE

    def __str__(self) -> str:
        text = (
            f"A decode step of engine {self.engine} takes {1e3 * self.idle_s:.1f} ms while the others idle, and "
            f"{1e3 * self.busy_s:.1f} ms while they work, which differ by {self.difference:.0%}."
        )
        if self.holds:
            return text
        return (
            f"{text} Above {MAX_DIFFERENCE:.0%}, releasing an engine changes the speed of the others, so this check claims no "
            "saving. Give each engine a GPU of its own, or let --model launch them on an otherwise idle host."
        )


async def measure_isolation(probes: Sequence[Probe], engine: int) -> Isolation:
    """Measure one of several idle engines. Raises ProbeError."""
    idle = await decode_step(probes[engine], 2, 128)
    is_measured = asyncio.Event()

    async def work(probe: Probe, tokens: int) -> None:
        while not is_measured.is_set():
            await probe.ask(16, tokens)

    async def measure() -> float:
        try:
            return (await decode_step(probes[engine], 2, 128)).step_s
        finally:
            is_measured.set()

    neighbours = [probe for probe in probes if probe is not probes[engine]]
    # answers of different lengths never end together
    load = (work(probe, 32 + 4 * slot) for probe in neighbours for slot in range(NEIGHBOUR_BATCH))
    busy_s, _ = await asyncio.gather(measure(), asyncio.gather(*load))
    return Isolation(engine, idle.step_s, busy_s)
