"""The devices that an installation of vLLM can use, and the share of them that each engine gets."""

import json
import math
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from live_bridge.engine.process import (
    KERNELS_ADVICE,
    MADE_PYTHON,
    RECENT_NVCC,
    can_compile_deep_gemm,
    can_compile_kernels,
    environment_of,
    find_python,
    runs_vllm_directly,
)
from live_bridge.engine.vllm_args import (
    attention_backend,
    config_args,
    data_parallel_ranks,
    flags,
    option,
    option_text,
    parallel_size,
    running_limit,
    switch,
)
from live_bridge.errors import UserError
from wwwserve.conf import ConfigError
from wwwserve.errors import warn_once
from wwwserve.hardware.checkpoint import read_checkpoint
from wwwserve.hardware.model_shape import names_experts, read_shape
from wwwserve.hardware.roofline import MEMORY_MARGIN_GIB, Parallelism

KNOWN_VLLM = (0, 36)
"""The latest release whose defaults and errors the node knows."""
INSTALL = (
    f"run `make vllm` in a clone, and give {MADE_PYTHON} as --python or engine.python. "
    f"Without a clone, run `pip install 'vllm=={KNOWN_VLLM[0]}.{KNOWN_VLLM[1]}.*'` in a new virtual environment"
)
MEMORY_UTILIZATION = 0.92
"""vLLM's default, unless it sizes the KV cache by the memory that is free."""
MEMORY_SHARE = 0.9
"""Of a GPU, for all engines that share it."""
CPU_ENVIRONMENT = {
    "TORCHDYNAMO_DISABLE": "1",
    "VLLM_CPU_KVCACHE_SPACE": "1",
    "VLLM_WORKER_MULTIPROC_METHOD": "fork",
    "VLLM_ENABLE_V1_MULTIPROCESSING": "0",
    "OMP_NUM_THREADS": "1",
}
"""Of an engine on one core: no compilation, 1 GB of KV cache, and no worker process, which would busy-wait for the engine."""
CPU_ARGS = ("--enforce-eager", "--dtype", "float32")
"""Not every CPU computes in 16 bits."""
_DESCRIBE = """
import json, sysconfig, torch, vllm
from importlib.util import find_spec
from vllm.platforms import current_platform as platform
kind = "rocm" if platform.is_rocm() else platform.device_type
count = torch.cuda.device_count() if kind != "cpu" and torch.cuda.is_available() else 0
def describe(index):
    try:
        card = torch.cuda.get_device_properties(index)
        return card.name, f"GPU-{card.uuid}", card.total_memory / 2**30
    except (AttributeError, RuntimeError):
        return torch.cuda.get_device_name(index), "", 0.0
def capability(index):
    try:
        return torch.cuda.get_device_capability(index)
    except (AttributeError, RuntimeError):
        return ()
headers = sysconfig.get_path("include", sysconfig.get_default_scheme().replace("posix_local", "posix_prefix"))
must_compile = bool(find_spec("flashinfer") and not find_spec("flashinfer_jit_cache"))
build = getattr(getattr(torch, "version", None), "cuda", None), headers, must_compile
cards = [(*describe(index), capability(index)) for index in range(count)]
print("\\nhardware:", json.dumps([vllm.__version__, kind, cards, *build]))
"""
_FIND_CPU_TORCH = """
import sys, torch
from importlib.metadata import version
is_for_gpus = sys.platform == "linux" and "cpu" not in version("vllm")
if is_for_gpus and not (torch.version.cuda or torch.version.hip or getattr(torch.version, "xpu", None)):
    print("\\ntorch:", torch.__version__)
"""
_MAY_SHRINK_WEIGHTS = (
    *("--quantization", "--cpu-offload", "--offload", "--language-model-only"),
    *("--revision", "--load-format", "--hf-overrides"),
)


@dataclass(frozen=True)
class Gpu:
    id: str  # as in CUDA_VISIBLE_DEVICES
    name: str
    total_gib: float = 0.0  # 0 = unknown
    free_gib: float = 0.0
    uuid: str = ""
    index: str = ""  # in nvidia-smi, which counts by PCI bus, whereas CUDA counts the fastest card first
    capability: tuple[int, ...] = ()  # CUDA's compute capability; empty = unknown

    @property
    def label(self) -> str:
        return f"GPU {self.index or self.id} ({self.name})"


@dataclass(frozen=True)
class Placement:
    """The hardware of one engine."""

    prefix: list[str]  # precedes its command
    args: list[str]  # of vLLM
    gpus: tuple[Gpu, ...] = ()
    sharers: int = 1  # engines on these GPUs

    @property
    def label(self) -> str:
        names = " + ".join(gpu.name for gpu in self.gpus) or "one CPU core"
        return names if self.sharers == 1 else f"1/{self.sharers} of {names}"

    def args_beside(self, args: Sequence[str]) -> list[str]:
        """Return those of its arguments that the owner's do not replace.

        The file of --config is usually that of one server on a whole GPU, so its share of memory counts only if it fits.
        """
        if not option(args, "--gpu-memory-utilization"):
            return self.args
        share = memory_share(args)
        own_share = memory_share([*self.args, *args])
        if own_share >= share or all(share * self.sharers * gpu.total_gib <= gpu.free_gib for gpu in self.gpus):
            return []
        warn_once(
            f"vLLM's arguments: {self.sharers} engines share a GPU, so each gets --gpu-memory-utilization {own_share:g} "
            f"instead of {share:g} in --config; give that option as an argument to choose another share"
        )
        return self.args


@dataclass(frozen=True)
class Hardware:
    python: str
    version: str  # of vLLM
    platform: str  # cuda | rocm | cpu, or another device type of vLLM
    gpus: tuple[Gpu, ...]
    lacks_kernels: bool = False  # FlashInfer is installed, but its kernels are neither downloaded nor can be compiled
    lacks_sm12_kernels: bool = False  # the same for cards of compute capability 12.x

    def place(self, number: int, count: int, gpus_each: int = 1) -> Placement:
        """Give one of `count` engines its own GPUs, a share of them if there are too few, or a core."""
        if self.platform == "cpu":
            return _on_core(number)
        groups = len(self.gpus) // gpus_each
        if not groups:
            raise UserError(
                f"{self.python}: an engine needs {gpus_each} NVIDIA or AMD GPUs, but vLLM for {self.platform} sees "
                f"{len(self.gpus)}; lower --tensor-parallel-size, or start the servers yourself and give their URLs"
            )
        group = number % groups
        gpus = self.gpus[group * gpus_each : (group + 1) * gpus_each]
        sharers = len(range(group, count, groups))
        variables = [f"{name}={','.join(gpu.id for gpu in gpus)}" for name in _visibility_variables(self.platform)]
        if all(gpu.index for gpu in gpus) and any(gpu.id.isdecimal() and gpu.id != gpu.index for gpu in gpus):
            # vLLM looks up a card's properties by the numbers of nvidia-smi
            variables = ["CUDA_DEVICE_ORDER=PCI_BUS_ID", f"CUDA_VISIBLE_DEVICES={','.join(gpu.index for gpu in gpus)}"]
        args = ["--gpu-memory-utilization", f"{MEMORY_SHARE / sharers:.3f}"] if sharers > 1 else []
        return Placement(["env", *variables], args, gpus, sharers)

    def default_placement(self, args: Sequence[str]) -> Placement:
        """Return the GPUs that vLLM takes if it sees them all."""
        if not self.gpus:
            return Placement([], [])
        return replace(self, gpus=select_devices(self.gpus, args)).place(0, 1, gpus_per_engine(args))

    def check_build(self) -> None:
        """Refuse vLLM for CPUs on a host with GPUs, unless the user has hidden them."""
        if self.platform == "cpu" and os.environ.get("CUDA_VISIBLE_DEVICES") != "" and (nvidia_gpus() or Path("/dev/kfd").exists()):
            raise UserError(
                f"{self.python}: has vLLM for CPUs, but this host has GPUs; {INSTALL}. To use the CPUs, set CUDA_VISIBLE_DEVICES="
            )

    def check_launch(self, model: str, args: Sequence[str], placement: Placement) -> None:
        """Refuse a launch that would fail."""
        config_args(args)
        if running_limit(args) > (slots := option(args, "--max-num-seqs") or math.inf):
            rule = f"must be at most --max-num-seqs, {slots:g}, got {running_limit(args)}"
            raise UserError(f"vLLM's arguments: --max-num-active-seqs {rule}; lower it")
        self.check_memory(model, args, placement)
        for gpu in placement.gpus:
            if self.platform == "cuda" and gpu.capability[:1] in ((9,), (10,), (12,)):
                self._check_deep_gemm(model, args)
            lacks_kernels = self.lacks_kernels or (self.lacks_sm12_kernels and gpu.capability >= (12, 0))
            if lacks_kernels and (reason := _why_flashinfer(gpu.capability, args)):
                dtype = option_text(args, "--kv-cache-dtype")
                triton_fails = dtype.startswith("nvfp4") or (dtype.startswith("fp8") and gpu.capability < (8, 9))
                other = "leave out --kv-cache-dtype" if triton_fails else "give vLLM `--attention-backend TRITON_ATTN`"
                raise UserError(f"{gpu.label}: {reason}, vLLM computes attention with FlashInfer. {KERNELS_ADVICE}, or {other}")

    def _check_deep_gemm(self, model: str, args: Sequence[str]) -> None:
        """On Hopper and Blackwell, vLLM takes DeepGEMM without looking for nvcc. `environment_of` turns it off by default."""
        wanted = os.environ.get("VLLM_USE_DEEP_GEMM")
        if wanted == "0" or not runs_vllm_directly([self.python]):
            return
        if can_compile_deep_gemm(environment_of([self.python])) or not _has_fp8_blocks(model):
            return
        cause = f"{model}: vLLM multiplies its block-FP8 weights with DeepGEMM, which needs nvcc 12.9 or newer, and finds none"
        advice = "set CUDA_HOME to such a CUDA toolkit"
        if wanted is None:
            warn_once(f"{cause}. It will run with VLLM_USE_DEEP_GEMM=0, which may be slower; to avoid that, {advice}")
        elif option_text(args, "--linear-backend") in ("", "auto", "deep_gemm"):
            raise UserError(f"{cause}; {advice}, or set VLLM_USE_DEEP_GEMM=0 instead of {wanted}")

    def sizes_cache_by_free_memory(self, args: Sequence[str]) -> bool:
        """Return whether vLLM uses its extensible KV cache. A share of memory is then only a cap, and need not be free."""
        is_fixed = option(args, "--kv-cache-memory-bytes") or option(args, "--num-gpu-blocks-override")
        is_off = switch(args, "enable-extensible-kv-cache") is False or switch(args, "enable-elastic-ep")
        return self.platform in ("cuda", "rocm") and release_of(self.version) >= (0, 34) and not (is_fixed or is_off)

    def memory_share(self, args: Sequence[str]) -> float:
        """Return --gpu-memory-utilization, or its default in this release."""
        return memory_share(args, 1.0 if self.sizes_cache_by_free_memory(args) else MEMORY_UTILIZATION)

    def held_gib(self, model: str, args: Sequence[str], gpu: Gpu) -> float:
        """Return the memory to set aside for an engine on one of its GPUs. A cache of a stated size may exceed the share."""
        cache_gib = _stated_cache_gib(args)
        return max(self.memory_share(args) * gpu.total_gib, cache_gib and cache_gib + _min_weight_gib(model, args))

    def check_memory(self, model: str, args: Sequence[str], placement: Placement) -> None:
        """Refuse a model whose folder is missing, or for which the GPUs are occupied or too small."""
        if model.startswith(("/", ".")) and not Path(model).exists():
            raise UserError(f"{model}: does not exist; name the folder of a model, or a model of the Hugging Face Hub")
        gpus = [gpu for gpu in placement.gpus if gpu.total_gib]
        if not gpus:
            return
        args = [*placement.args_beside(args), *args]
        share = 1.0 / placement.sharers if _stated_cache_gib(args) else self.memory_share(args)  # a stated cache ignores the share
        room_gib = share * len(gpus) * min(gpu.total_gib for gpu in gpus)
        if (weights_gib := len(gpus) * _min_weight_gib(model, args)) > room_gib:
            raise UserError(
                f"{model}: its weights need {weights_gib:.1f} GiB, but an engine on {placement.label} has {room_gib:.1f}; "
                "choose a smaller model, or split it with --tensor-parallel-size: each data-parallel rank holds a copy"
            )
        for gpu in gpus:
            needed_gib = self.needed_gib(model, args, gpu) + (placement.sharers - 1) * self.held_gib(model, args, gpu)
            if gpu.free_gib < needed_gib:
                advice = "lower --gpu-memory-utilization" + (" and --kv-cache-memory-bytes" if _stated_cache_gib(args) else "")
                if self.sizes_cache_by_free_memory(args) and placement.sharers == 1:
                    advice = "choose a smaller model"
                raise UserError(
                    f"{gpu.label}: vLLM needs {needed_gib:.1f} GiB of GPU memory, but {gpu.free_gib:.1f} are free; "
                    f"end the processes that `nvidia-smi` lists, set CUDA_VISIBLE_DEVICES, or {advice}"
                )

    def needed_gib(self, model: str, args: Sequence[str], gpu: Gpu) -> float:
        """Return the free memory without which an engine certainly fails to start on one of its GPUs."""
        if not self.sizes_cache_by_free_memory(args):
            return self.held_gib(model, args, gpu)
        return _min_weight_gib(model, args) + MEMORY_MARGIN_GIB * (2 if self.platform == "rocm" else 1)


def release_of(version: str) -> tuple[int, ...]:
    """Return the major and minor number of a version of vLLM; () if it has none, as in a build named `dev`."""
    numbers = re.match(r"(\d{1,9})\.(\d{1,9})", version)
    return tuple(map(int, numbers.groups())) if numbers else ()


def _why_flashinfer(capability: tuple[int, ...], args: Sequence[str]) -> str:
    """Say why vLLM takes FlashInfer; empty if it does not. vLLM's platforms/cuda.py chooses without looking for nvcc."""
    if backend := attention_backend(args):
        return f"with the attention backend {backend}" if "FLASHINFER" in backend else ""
    if not (8, 0) <= capability <= (12, 1):
        return ""
    dtype = option_text(args, "--kv-cache-dtype") or "auto"
    if dtype in ("fp8_e5m2", "nvfp4", "nvfp4_4over6") or (dtype in ("fp8", "fp8_e4m3") and capability[0] != 9):
        return f"with --kv-cache-dtype {dtype}"
    return "by default on this card" if capability[0] == 10 and dtype in ("auto", "float16", "bfloat16") else ""


def _stated_cache_gib(args: Sequence[str]) -> float:
    return (option(args, "--kv-cache-memory-bytes") or 0.0) / 2**30


def _min_weight_gib(model: str, args: Sequence[str]) -> float:
    """On each GPU; 0 if an argument may shrink the weights."""
    if any(flag.startswith(_MAY_SHRINK_WEIGHTS) for flag in flags(args)):
        return 0.0
    try:
        expert_share = read_shape(model).expert_share
    except ConfigError:  # assume the best
        expert_share = 1.0
        with suppress(ConfigError):
            expert_share = 1.0 if names_experts(read_checkpoint(model).config) else 0.0
    return _weight_bytes(model) / 2**30 * parallelism(args).weight_share(expert_share) / parallel_size(args, "tensor")


def _has_fp8_blocks(model: str) -> bool:
    """Read the formats fp8 and compressed-tensors."""
    settings = json.dumps(_config_of(model).get("quantization_config"))
    return '"weight_block_size": [' in settings or '"block_structure": [' in settings


def _config_of(model: str) -> dict[str, Any]:
    with suppress(ConfigError):
        return read_checkpoint(model).config
    return {}


def _weight_bytes(model: str) -> float:
    """Return 0 if the checkpoint does not say: an estimate must not prevent a launch."""
    with suppress(ConfigError):
        if total_bytes := read_checkpoint(model).total_bytes:
            return total_bytes
    return sum(file.stat().st_size for file in Path(model).glob("model*.safetensors"))


def detect(python: str) -> Hardware:
    """Ask the vLLM of an interpreter what it would run on. This imports torch there, which takes seconds.

    errors   UserError without vLLM, or with all that this host lacks to run it on GPUs
    """
    python = find_python(python)
    if shutil.which(python) is None:
        raise UserError(f"{python}: must be a Python that has vLLM, but does not exist; {INSTALL}")
    done = _run(python, "-c", _DESCRIBE)
    answer = done.stdout.partition("\nhardware:")[2]
    if not answer:
        reason = done.stderr.strip().rpartition("\n")[2]
        raise UserError(f"{python}: cannot import vLLM ({reason}); {_cpu_torch_advice(python) or INSTALL}")
    version, platform, cards, cuda, headers, must_compile = json.loads(answer.splitlines()[0])
    if platform in ("", "cuda", "rocm"):
        missing = []
        if not cards:
            missing.append(
                f"has vLLM {version} for GPUs, but finds none; {_cpu_torch_advice(python) or _advice_without_gpus(cuda)}"
            )
        missing += _missing_build_tools(python, Path(headers))
        if missing:
            raise UserError("\n".join(f"{python}: {text}" for text in missing))
    visible = next(filter(None, map(os.environ.get, _visibility_variables(platform))), "")
    ids = visible.replace(" ", "").split(",") if visible else map(str, range(len(cards)))
    listed = nvidia_gpus()
    gpus = []
    for key, (name, uuid, total_gib, capability) in zip(ids, cards, strict=False):
        card = listed.get(uuid or key)
        if card and card.name == name:
            gpus.append(replace(card, id=key, total_gib=total_gib or card.total_gib, capability=tuple(capability)))
        else:  # a MIG slice or an AMD card, whose free memory is unknown
            gpus.append(Gpu(key, name, total_gib, total_gib, uuid, capability=tuple(capability)))
    host = Hardware(python, version, platform, tuple(gpus))
    if platform == "cuda" and must_compile:
        return replace(host, lacks_kernels=not can_compile_kernels(), lacks_sm12_kernels=not can_compile_kernels(RECENT_NVCC))
    return host


def _cpu_torch_advice(python: str) -> str:
    """Return "" unless vLLM for GPUs has torch for CPUs. That build satisfies torch==X, but not torch===X."""
    version = _run(python, "-c", _FIND_CPU_TORCH).stdout.partition("\ntorch:")[2].strip()
    if not version:
        return ""
    cause = f"its torch {version} is the build for CPUs, which installing vLLM again would keep"
    release, _, build = version.partition("+")
    if not (build and nvidia_gpus()):
        return f"{cause}; {INSTALL}"
    return f"{cause}; replace it with `{shlex.quote(python)} -m pip install torch==={release}`, or {INSTALL}"


def _advice_without_gpus(cuda: str | None) -> str:
    """`cuda` is the release that torch was built for. A driver runs any build of its own major release."""
    supported = re.search(r"CUDA Version: (\d+)\.\d+", _run("nvidia-smi").stdout) if shutil.which("nvidia-smi") else None
    if cuda and supported and int(supported[1]) < int(cuda.partition(".")[0]):
        return (
            f"its torch needs a driver for CUDA {cuda}, and nvidia-smi shows {supported[0]}. Choose an image with a newer driver, "
            "or install a build of vLLM for this driver and give its Python"
        )
    return "check CUDA_VISIBLE_DEVICES, and that the driver is new enough for its build of torch. Without a GPU, install vllm-cpu"


def _missing_build_tools(python: str, headers: Path) -> Iterator[str]:
    """Triton compiles its launchers only after the model has loaded. This looks where triton/runtime/build.py does."""
    variables = environment_of([python])
    compilers = [variables["CC"]] if "CC" in variables else ["gcc", "clang"]
    if not any(shutil.which(compiler, path=variables.get("PATH")) for compiler in compilers):
        yield f"Triton needs a C compiler, and finds no {' or '.join(compilers)}; run `apt-get install build-essential`, or set CC"
    further = (folder for name in ("CPATH", "C_INCLUDE_PATH") for folder in variables.get(name, "").split(os.pathsep) if folder)
    if not any(Path(folder, "Python.h").exists() for folder in (str(headers), *further)):
        yield f"Triton needs {headers / 'Python.h'}, which does not exist; run `apt-get install {headers.name}-dev`"


def nvidia_gpus() -> dict[str, Gpu]:
    """Return the GPUs that nvidia-smi lists, by index and by UUID."""
    gpus: dict[str, Gpu] = {}
    if shutil.which("nvidia-smi"):
        query = "--query-gpu=index,uuid,name,memory.total,memory.free"
        for line in _run("nvidia-smi", query, "--format=csv,noheader,nounits").stdout.splitlines():
            with suppress(ValueError):  # an error message, or a GPU without memory of its own
                index, uuid, name, total_mib, free_mib = line.split(", ")
                gpus[index] = gpus[uuid] = Gpu(index, name, float(total_mib) / 1024, float(free_mib) / 1024, uuid, index)
    return gpus


def memory_share(args: Sequence[object], default: float = MEMORY_UTILIZATION) -> float:
    return option(args, "--gpu-memory-utilization") or default


def parallelism(args: Sequence[object]) -> Parallelism:
    return Parallelism(
        pipeline=parallel_size(args, "pipeline"),
        data=parallel_size(args, "data"),
        prefill_context=parallel_size(args, "prefill-context"),
        decode_context=parallel_size(args, "decode-context"),
        ranks=data_parallel_ranks(args),
    )


def gpus_per_engine(args: Sequence[object]) -> int:
    """Return how many GPUs of this host an engine takes."""
    per_rank = math.prod(parallel_size(args, kind) for kind in ("tensor", "pipeline", "prefill-context"))
    hosts = option(args, "--nnodes") or 1
    if hosts > 1:
        return max(int(per_rank * (option(args, "--data-parallel-size") or 1) / hosts), 1)
    return max(int(per_rank * (option(args, "--data-parallel-size-local") or data_parallel_ranks(args))), 1)


def select_devices(visible: tuple[Gpu, ...], args: Sequence[str]) -> tuple[Gpu, ...]:
    """Apply --device-ids, which holds UUIDs, or positions among the GPUs that an engine sees. Raises UserError."""
    text = option_text(args, "--device-ids")
    if not text or not visible:
        return visible
    known = {key: gpu for position, gpu in enumerate(visible) for key in (str(position), gpu.uuid) if key}
    ids = text.replace(" ", "").split(",")
    if len(known.keys() & ids) < len(ids):
        raise UserError(
            f"--device-ids must name distinct GPUs that the engine sees, 0 to {len(visible) - 1}, got {text!r}; "
            "correct it, or choose the GPUs with CUDA_VISIBLE_DEVICES instead"
        )
    return tuple(known[key] for key in ids)


def _on_core(number: int) -> Placement:
    prefix = ["env", *(f"{name}={os.environ.get(name, value)}" for name, value in CPU_ENVIRONMENT.items())]
    if hasattr(os, "sched_getaffinity") and shutil.which("taskset"):
        cores = sorted(os.sched_getaffinity(0))
        core = cores[number % len(cores)]
        prefix += [f"VLLM_CPU_OMP_THREADS_BIND={core}", "taskset", "--cpu-list", str(core)]
    return Placement(prefix, [*CPU_ARGS])


def _visibility_variables(platform: str) -> list[str]:
    """On ROCm, vLLM requires both to be equal."""
    return ["HIP_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES"] if platform == "rocm" else ["CUDA_VISIBLE_DEVICES"]


def _run(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(args, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False)
