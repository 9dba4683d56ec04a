"""Estimates a serving profile from a description, GPU:MODEL[:KEY=VALUE...]. docs/market.md explains the coefficients."""

import difflib
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import Field, TypeAdapter, ValidationError

from wwwserve.errors import ConfigError, warn_once
from wwwserve.hardware.model_shape import ModelShape, read_shape

EXAMPLE = "h100:meta-llama/Llama-3.3-70B-Instruct:tp=4"
MEMORY_MARGIN_GIB = 1.0
"""What vLLM leaves free on a GPU. By default, its KV cache takes all the rest."""
_KV_VALUE_BYTES = {"float16": 2.0, "bfloat16": 2.0, "fp8": 1.0, "int8": 1.0, "nvfp4": 0.5625, "int4": 0.53}
"""By the first word of --kv-cache-dtype, such as fp8_e4m3."""
_DESCRIPTION = re.compile(r"(?P<gpu>[\w-]{2,}):(?P<model>(?:[A-Za-z]:)?[^:]*)(?P<options>.*)", re.DOTALL)
_STEP_S, _LAYER_S, _ALL_REDUCE_S = 0.9e-3, 12e-6, 15e-6
"""Fixed times of an iteration, of each layer's kernels, and of each exchange between GPUs."""
_ROUTING_S = 50e-6
"""Of each layer with experts; chosen with Qwen3-30B-A3B in view, which takes 9.6 ms a token on an A100."""
_FP8_SPEEDUP = 1.5
_BLOCK_TOKENS = 16
_MAX_BATCH = 256
_LARGE_BATCH = 128
_GIB = 2**30


@dataclass(frozen=True)
class Gpu:
    memory_gib: float  # that CUDA can use; an estimate from the nominal size
    memory_gb_per_s: float  # by the data sheet
    memory_efficiency: float
    tflops: float  # dense bf16, by the data sheet
    compute_efficiency: float
    link_gb_per_s: float  # assumed for an all-reduce, over NVLink or PCIe
    cost_per_hour: float  # dollars
    has_fp8: bool = True
    batched_tokens: int = 2048  # vLLM's default
    is_estimate: bool = False  # the efficiencies are assumed; others follow the checked profiles of conf/serving

    @property
    def sequences(self) -> int:
        """VLLM's default for max_num_seqs: higher from 70 GiB, except on the A100."""
        return 1024 if self.batched_tokens > 2048 else 256

    def price_of(self, count: int) -> float:
        """Dollars per hour."""
        return round(self.cost_per_hour * count, 2)


GPUS = {
    "a10g": Gpu(22.1, 600, 0.85, 70, 0.8, 8, 1.0, has_fp8=False, is_estimate=True),
    "a100-40gb": Gpu(39.5, 1555, 0.75, 312, 0.8, 180, 2.0, has_fp8=False, is_estimate=True),
    "a100-80gb": Gpu(79.2, 2039, 0.75, 312, 0.8, 180, 2.74, has_fp8=False),
    "b200": Gpu(178.4, 8000, 0.75, 2250, 0.6, 550, 8.64, batched_tokens=16384, is_estimate=True),
    "h100": Gpu(79.2, 3350, 0.85, 989, 0.7, 300, 4.18, batched_tokens=8192),
    "h100-pcie": Gpu(79.2, 2000, 0.85, 756, 0.55, 20, 3.5, batched_tokens=8192, is_estimate=True),
    "h200": Gpu(139.8, 4800, 0.8, 989, 0.7, 300, 5.58, batched_tokens=8192),
    "l4": Gpu(22.0, 300, 0.9, 121, 0.4, 8, 0.68),
    "l40s": Gpu(44.4, 864, 0.82, 362, 0.56, 12, 1.91),
    "mi300x": Gpu(192.0, 5300, 0.65, 1307, 0.45, 100, 4.0, batched_tokens=16384, is_estimate=True),
    "rtx3090": Gpu(23.6, 936, 0.9, 71, 0.85, 8, 0.68, has_fp8=False, is_estimate=True),
    "rtx4090": Gpu(23.6, 1008, 0.9, 165, 0.95, 8, 1.12),
    "rtx6000ada": Gpu(47.4, 960, 0.9, 364, 0.42, 12, 1.91, is_estimate=True),
    "rtxpro6000": Gpu(95.0, 1792, 0.82, 504, 0.68, 20, 4.0, batched_tokens=8192),
}
"""Bandwidth and TFLOPS are the vendors' figures as others quote them, such as github.com/astroC86/gpu-datasheet and
github.com/winston-zhang-orz/gpu-specs. GeForce cards count with FP32 accumulation, and rtxpro6000 is the Workstation Edition.

Prices are RunPod's serverless rates (github.com/runpod/docs at d1accc4, snippets/serverless-gpu-pricing-table.mdx). That table
lacks a10g, a100-40gb, h100-pcie, mi300x and rtxpro6000, whose prices are assumed.
"""


@dataclass(frozen=True)
class Options:
    """The engine's settings, as vLLM names them."""

    tp: Annotated[int, Field(ge=1, le=64)] = 1
    quantization: Literal["none", "fp8", "int8", "int4", "fp4"] | None = None  # None = the checkpoint's
    kv_cache_dtype: Literal[
        "auto", "float16", "bfloat16", "fp8", "fp8_e4m3", "fp8_e5m2", "fp8_inc", "fp8_ds_mla", "fp8_per_token_head",
        "int8_per_token_head", "int4_per_token_head", "nvfp4", "nvfp4_4over6", "nvfp4_ds_mla",
    ] = "auto"  # fmt: skip
    kv_tokens: Annotated[int, Field(ge=128)] | None = None  # "GPU KV cache size" in vLLM's log
    gpu_memory_utilization: Annotated[float, Field(gt=0.0, le=1.0)] = 1.0
    max_num_seqs: Annotated[int, Field(ge=1, le=1_000_000)] | None = None
    max_num_batched_tokens: Annotated[int, Field(ge=256, le=1_000_000)] | None = None
    batch: Annotated[int, Field(ge=1, le=_MAX_BATCH)] | None = None  # not vLLM's: the batch size at which experts are timed
    kv_cache_memory_bytes: Annotated[int, Field(ge=1)] | None = None  # on each GPU


@dataclass(frozen=True)
class Parallelism:
    """vLLM's sizes beside `tp`."""

    pipeline: int = 1
    data: int = 1
    prefill_context: int = 1
    decode_context: int = 1  # splits the KV cache, and takes no further GPUs
    ranks: int = 1  # of `data`, those that answer at one URL

    def weight_share(self, expert_share: float) -> float:
        """Return the share of the weights on `tp` GPUs. Data and prefill-context ranks split the experts, and copy the rest."""
        return (1.0 - expert_share + expert_share / (self.data * self.prefill_context)) / self.pipeline


def is_description(name: str) -> bool:
    return _DESCRIPTION.fullmatch(name) is not None and not name.lower().endswith((".yaml", ".yml"))


def with_model(description: str, change: Callable[[str], str]) -> str:
    """Change the MODEL of a description, as to resolve a relative path."""
    return _DESCRIPTION.sub(lambda match: f"{match['gpu']}:{change(match['model'])}{match['options']}", description)


def with_options(description: str, options: Mapping[str, object]) -> str:
    """Set options of a description, in place of those that it has."""
    kept = [part for part in description.split(":") if "=" not in part or part.partition("=")[0] not in options]
    return ":".join([*kept, *(f"{key}={value}" for key, value in options.items())])


def absolute(description: str) -> str:
    """Make a description valid in any working directory."""
    return with_model(description, lambda model: str(Path(model).absolute()) if Path(model).exists() else model)


def parse(description: str) -> tuple[Gpu, str, Options]:
    match = _DESCRIPTION.fullmatch(description)
    assert match is not None
    name = match["gpu"].lower()
    if name not in GPUS:
        if variants := [known for known in GPUS if known.startswith(f"{name}-")]:
            raise ConfigError(f"{description}: which {name} is it? Write {' or '.join(variants)}")
        rule = f"the GPU must be one of {', '.join(GPUS)}, got {name!r}"
        raise ConfigError(f"{description}: {rule}; `live_bridge calibrate` measures any other")
    values: dict[str, str] = {}
    for option in match["options"].split(":")[1:]:
        key, _, value = option.partition("=")
        if key not in vars(Options()) or key in values:
            rule = f"options must be KEY=VALUE, once each of {', '.join(vars(Options()))}"
            raise ConfigError(f"{description}: {rule}, got {option!r}; write for example {EXAMPLE}")
        values[key] = value
    try:
        return GPUS[name], match["model"], TypeAdapter(Options).validate_python(values)
    except ValidationError as errors:
        error = errors.errors()[0]
        rule = error["msg"].replace("Input should", "must")
        raise ConfigError(f"{description}: {error['loc'][0]} {rule}, got {error['input']!r}; correct or remove it") from None


def _kv_bytes(shape: ModelShape, options: Options) -> float:
    """Per token on one GPU, which holds at least one KV head."""
    value_bytes = _KV_VALUE_BYTES.get(options.kv_cache_dtype.partition("_")[0], 1.0 if shape.has_fp8_cache else 2.0)
    return max(value_bytes * sum(values * max(heads / options.tp, 1.0) for heads, values in shape.architecture.kv), 1.0)


def _reserved_bytes(gpu: Gpu, shape: ModelShape, options: Options) -> float:
    """On each GPU, beside weights and cache.

    The constants follow logs of vLLM 0.19 on H100s: github.com/llm-d-incubation/llm-d-planner at fbd6851, accuracy/results.
    """
    sequences = options.max_num_seqs or gpu.sequences
    activations = max(15.5 * shape.architecture.vocabulary * sequences, 0.75 * _GIB)  # they peak in the sampler
    graphs_and_runtime = 1.25 * _GIB
    expert_buffers = 0.5 * _GIB if shape.expert_bytes else 0.0
    nvlink_buffers = 1.85 * _GIB if options.tp > 1 and gpu.link_gb_per_s >= 100 else 0.0
    return activations + graphs_and_runtime + expert_buffers + nvlink_buffers


def _capacity(description: str, gpu: Gpu, shape: ModelShape, options: Options) -> tuple[int, int]:
    """Return the tokens and the requests that fit beside the weights. Recurrent states get at most half of the cache."""
    memory_bytes = gpu.memory_gib * _GIB
    budget_bytes = min(memory_bytes * options.gpu_memory_utilization, memory_bytes - MEMORY_MARGIN_GIB * _GIB)
    usable_bytes = budget_bytes - _reserved_bytes(gpu, shape, options)
    token_bytes = _kv_bytes(shape, options)
    cache_bytes = usable_bytes - shape.total_bytes / options.tp
    state_bytes = shape.architecture.state_bytes / options.tp
    min_bytes = 1024 * token_bytes + 2 * state_bytes
    if options.kv_tokens and shape.total_bytes < options.tp * memory_bytes:
        cache_bytes = options.kv_tokens * token_bytes
    elif options.kv_cache_memory_bytes and shape.total_bytes < options.tp * memory_bytes:
        cache_bytes = max(options.kv_cache_memory_bytes, min_bytes)
    elif cache_bytes < min_bytes:
        cause = f"{shape.total_bytes / _GIB:.0f} GiB of weights leave no KV cache on {options.tp} x {gpu.memory_gib:.0f} GiB"
        tp = next((tp for tp in (2, 4, 8, 16, 32) if tp > options.tp and shape.total_bytes < 0.85 * tp * usable_bytes), 64)
        question = "How many GPUs does one engine use, and is the model quantised?"
        advice = f"{question} Add for example :tp={tp} or :quantization=int4"
        free_bytes = memory_bytes - shape.total_bytes / options.tp
        if free_bytes <= 0.0:
            raise ConfigError(f"{description}: {cause}. {advice}")
        warn_once(f"{description}: by our estimate, {cause}. {advice}; if the engine starts, add :kv_tokens= from its log")
        cache_bytes = max(free_bytes / 3.0, min_bytes)
    sequences = min(options.max_num_seqs or _MAX_BATCH, _MAX_BATCH)
    if state_bytes:
        sequences = min(sequences, max(int(0.5 * cache_bytes / state_bytes), 1))
    return options.kv_tokens or int((cache_bytes - sequences * state_bytes) / token_bytes), sequences


def _expert_shares(active_share: float, batch: int | None) -> tuple[float, float, float]:
    """Return the shares of the experts that are read for every iteration, for each decoding request, and for a prefill.

    With uniform routing, n requests read 1 - (1 - active_share)^n of them, but the engine model is linear in n. The tangent at
    `batch` is exact there, and too slow elsewhere. Without `batch`, the line joins a lone request and a large batch.
    """
    first, second = (batch, batch + 1) if batch else (1, _LARGE_BATCH)
    unread = (1.0 - active_share) ** first
    slope = (unread - (1.0 - active_share) ** second) / (second - first)
    return 1.0 - unread - slope * first, slope, unread


def _costs(gpu: Gpu, shape: ModelShape, options: Options) -> dict[str, float]:
    tp = options.tp
    model = shape.architecture
    bytes_per_s = 1e9 * gpu.memory_gb_per_s * gpu.memory_efficiency
    flops = 1e12 * gpu.tflops * gpu.compute_efficiency * tp
    speedup = _FP8_SPEEDUP if gpu.has_fp8 and shape.quantization == "fp8" else 1.0
    all_reduces = 2 * model.layers if tp > 1 else 0
    link_s = all_reduces * 2 * model.hidden_size * 2 * (tp - 1) / tp / (1e9 * gpu.link_gb_per_s)  # per token, in a ring
    kernels_s = _STEP_S + _LAYER_S * model.layers + _ROUTING_S * len(model.experts) + _ALL_REDUCE_S * all_reduces
    step_s = shape.dense_bytes / (tp * bytes_per_s) + kernels_s
    state_s = 2.0 * model.state_bytes / (tp * bytes_per_s)  # read and written
    experts_s = shape.expert_bytes / (tp * bytes_per_s)
    per_step, per_request, per_prefill = _expert_shares(model.active_share, options.batch)
    return {  # the shares of step_s are typical of the profiled cards in conf/serving
        "weight_read_s": step_s + per_step * experts_s,
        "compute_fixed_s": 0.5 * (step_s + per_step * experts_s),
        "token_s": max(2.0 * shape.active_weights / (speedup * flops) + link_s, 1e-9),
        "sequence_s": 0.0017 * step_s + link_s + state_s + per_request * experts_s,
        "kv_read_s": _kv_bytes(shape, options) / bytes_per_s,
        "prefill_fixed_s": 0.15 * step_s + per_prefill * experts_s,
        "prefill_attention_s": 4.0 * model.query_values / flops,
        "http_overhead_s": 0.006,
    }


def _assumptions(gpu: Gpu, shape: ModelShape, options: Options, kv_tokens: int) -> list[str]:
    notes = [f"computed from the GPU's data sheet, and {shape.total_bytes / 1e9:,.1f} GB of weights according to {shape.source}"]
    if gpu.is_estimate:
        notes.append("this GPU's efficiencies are estimates")
    if not options.kv_tokens:
        reserved_bytes = _reserved_bytes(gpu, shape, options)
        notes.append(f"assumes that vLLM needs {reserved_bytes / _GIB:.1f} GiB beside weights and cache")
        if kv_tokens * _kv_bytes(shape, options) < 2.0 * reserved_bytes:
            notes.append("the GPU is nearly full, so add :kv_tokens= from vLLM's log")
    if shape.has_fp8_cache and options.kv_cache_dtype == "auto":
        notes.append("assumes an 8-bit KV cache, since the checkpoint quantises it")
    if shape.architecture.has_window:
        notes.append("sliding windows count as full attention")
    if shape.architecture.state_bytes:
        notes.append(f"each request holds {shape.architecture.state_bytes / 1e6:.0f} MB of recurrent state")
    if shape.expert_bytes:
        notes.append("assumes uniform routing to experts, and a cost that is linear in the batch size")
    return notes


def derive_profile(description: str, parallel: Parallelism | None = None) -> dict[str, Any]:
    """Return the values that a file of conf/serving would have; the limits of a batch are one rank's. Raises ConfigError."""
    parallel = parallel or Parallelism()
    gpu, model, options = parse(description)
    shape = read_shape(model, options.quantization)
    for warning in shape.warnings:
        warn_once(f"{model}: {warning}, so sizes and speeds may be wrong; `live_bridge calibrate` measures them")
    heads = shape.architecture.heads
    if heads % options.tp:
        raise ConfigError(f"{description}: tp must divide the {heads} attention heads, got {options.tp}; correct it")
    held_bytes = shape.total_bytes * parallel.weight_share(shape.expert_share)
    kv_tokens, sequences = _capacity(description, gpu, replace(shape, total_bytes=held_bytes), options)
    notes = _assumptions(gpu, shape, options, kv_tokens)
    kv_tokens = parallel.ranks * (options.kv_tokens or kv_tokens * parallel.pipeline * parallel.decode_context)
    # speed and price are those of tensor parallelism on as many GPUs
    options = replace(options, tp=options.tp * parallel.pipeline * parallel.prefill_context * parallel.ranks)
    is_unusual = shape.quantization != "none" or shape.expert_bytes or shape.architecture.state_bytes or shape.warnings
    return {name: float(f"{cost:.4g}") for name, cost in _costs(gpu, shape, options).items()} | {
        "kv_blocks": min(kv_tokens // _BLOCK_TOKENS, 10_000_000),
        "max_num_seqs": sequences,
        "max_num_batched_tokens": options.max_num_batched_tokens or gpu.batched_tokens,
        "quality": 0.0,
        "async_scheduling": 1,
        "cost_per_hour": gpu.price_of(options.tp),
        "start_s": 47.0 if options.tp == 1 else 98.0,  # as in conf/serving
        "provenance": "roofline",
        "error": 0.4 if gpu.is_estimate or options.tp > 1 or is_unusual else 0.25,
        "source": "; ".join(notes + shape.warnings),
    }


def costs_by_batch(description: str) -> list[dict[str, float]]:
    """Return the costs for a range of values of `batch`; none if that is given, or if the model has no experts."""
    gpu, model, options = parse(description)
    shape = read_shape(model, options.quantization)
    if options.batch or not shape.expert_bytes:
        return []
    return [_costs(gpu, shape, replace(options, batch=batch)) for batch in range(1, _MAX_BATCH + 1)]


def _model_numbers(profile_name: str) -> list[str]:
    return re.findall(r"\d+", profile_name.partition("_")[2])


def advice_for_unknown(name: str, known: Iterable[str]) -> str:
    """Suggest only profiles whose model has the same numbers: a similar spelling says nothing about a model's size."""
    close = difflib.get_close_matches(name.lower(), [one for one in known if _model_numbers(one) == _model_numbers(name)], n=1)
    question = f"did you mean {close[0]}? Otherwise " if close else ""
    return f"{question}describe the engine as GPU:MODEL, such as {EXAMPLE}"
