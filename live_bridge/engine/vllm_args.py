"""Reads vLLM's command line, so that estimates describe the engine that will run."""

import json
import math
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import yaml

from live_bridge.errors import UserError
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import EngineProfile

DEFAULT_BLOCK_TOKENS = 64
"""Of --block-size on GPUs since vLLM 0.34. A running engine's metrics correct the estimate."""
_SUFFIXES = {"k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12, "K": 2**10, "M": 2**20, "G": 2**30, "T": 2**40}
_ALIASES = {
    "-tp": "--tensor-parallel-size", "-pp": "--pipeline-parallel-size", "-pcp": "--prefill-context-parallel-size",
    "-dcp": "--decode-context-parallel-size", "-dp": "--data-parallel-size", "-dpl": "--data-parallel-size-local",
    "-dpn": "--data-parallel-rank", "-dpr": "--data-parallel-start-rank", "-dph": "--data-parallel-hybrid-lb",
    "-dpe": "--data-parallel-external-lb", "-n": "--nnodes", "-ep": "--enable-expert-parallel", "-q": "--quantization",
    "-asc": "--api-server-count",
    "-sc": "--speculative-config", "-ac": "--attention-config", "--device-memory-utilization": "--gpu-memory-utilization",
}  # fmt: skip
_OPTIONS = {
    *_ALIASES, *_ALIASES.values(), "--max-model-len", "--max-num-seqs", "--max-num-batched-tokens", "--block-size",
    "--num-gpu-blocks-override", "--kv-cache-dtype", "--kv-cache-memory-bytes", "--device-ids", "--attention-backend",
    "--async-scheduling", "--no-async-scheduling", "--enable-sleep-mode", "--no-enable-sleep-mode", "--enable-cumem-allocator",
    "--no-enable-cumem-allocator", "--enforce-eager", "--dtype", "--no-enable-chunked-prefill", "--hf-overrides", "--revision",
    "--load-format", "--language-model-only", "--cpu-offload-gb", "--max-num-active-seqs", "--scheduling-policy",
    "--performance-mode", "--enable-extensible-kv-cache", "--no-enable-extensible-kv-cache", "--enable-elastic-ep",
    "--no-enable-elastic-ep",
}  # fmt: skip
"""Those that we read. vLLM accepts any beginning of a name that fits only one option."""
_FLAG = re.compile(r"--?[A-Za-z]")


def config_args(args: Sequence[object]) -> list[str]:
    """Return the arguments in the file of `--config FILE`. vLLM ignores `--config=FILE`. Raises UserError."""
    if "--config" not in args:
        return []
    file = Path(str([*args, ""][args.index("--config") + 1]))
    try:
        values = yaml.safe_load(file.read_bytes()) if file.suffix in (".yaml", ".yml") else None
    except (OSError, yaml.YAMLError):
        values = None
    if not isinstance(values, dict) or args.count("--config") > 1:
        raise UserError(
            f"vLLM's arguments: --config must name one readable .yaml or .yml file with a mapping of options, got {str(file)!r}; "
            "correct the file or its path, or give the options as arguments"
        )
    expanded = []
    for key, value in values.items():
        if value is not False:
            expanded += [f"--{key}", json.dumps(value, default=str) if isinstance(value, dict) else str(value)]
        elif "_" not in str(key):  # vLLM looks for this flag before it replaces underscores
            expanded.append(f"--no-{key}")
    return expanded


def _readable_config_args(args: Sequence[object]) -> list[str]:
    with suppress(UserError):  # the file of a command may lie in a container
        return config_args(args)
    return []


def with_defaults(defaults: Sequence[str], args: Sequence[str]) -> list[str]:
    """Put defaults before an owner's arguments, except those that the file of --config sets: any argument beats that file."""
    in_file = {flag.replace("--no-", "--") for flag in flags(_readable_config_args(args))}
    kept = []
    flag = ""
    for word in defaults:
        if _FLAG.match(word):
            flag = flags([word])[0].replace("--no-", "--")
        if flag not in in_file:
            kept.append(word)
    return [*kept, *args]


def _parse(args: Sequence[object]) -> dict[str, str]:
    """Return the last value of each option by its full name, in the order in which they take effect."""
    words = [*_readable_config_args(args), *map(str, args)]
    values: dict[str, str] = {}
    for word, following in zip(words, [*words[1:], ""], strict=False):
        if word.startswith("-q") and word[2:3].isalpha():
            values["--quantization"] = word[2:]
        elif _FLAG.match(word):
            key, equals, value = word.partition("=")
            name, dot, field = key.partition(".")
            key = _full_name(name.replace("_", "-")) + dot + field
            values.pop(key, None)
            values[key] = value if equals or _FLAG.match(following) else following
    return values


def _full_name(name: str) -> str:
    """Spell `--disable-X` as `--no-enable-X`, which means the same."""
    name = re.sub("^--disable-", "--no-enable-", name)
    matches = [known for known in _OPTIONS if known.startswith(name)]
    if len(matches) == 1:
        name = matches[0]
    return _ALIASES.get(name, name)


def flags(args: Sequence[object]) -> list[str]:
    return [key.partition(".")[0] for key in _parse(args)]


def option_text(args: Sequence[object], *names: str) -> str:
    return next((value for name, value in reversed(_parse(args).items()) if name in names), "")


def switch(args: Sequence[object], name: str) -> bool | None:
    """Return whether `--NAME` or `--no-NAME` comes last; None without either."""
    return next((flag == f"--{name}" for flag in reversed(flags(args)) if flag in (f"--{name}", f"--no-{name}")), None)


def attention_backend(args: Sequence[object]) -> str:
    """Return its name in capitals; empty if vLLM chooses it."""
    name = option_text(args, "--attention-backend", "--attention-config.backend")
    with suppress(ValueError, AttributeError):
        name = name or json.loads(option_text(args, "--attention-config")).get("backend") or ""
    return str(name).upper().removeprefix("AUTO")


def data_parallel_ranks(args: Sequence[object]) -> int:
    """Return how many ranks answer at the engine's URL."""
    if switch(args, "data-parallel-external-lb") or option(args, "--data-parallel-rank") is not None:
        return 1
    is_hybrid = switch(args, "data-parallel-hybrid-lb") or option(args, "--data-parallel-start-rank") is not None
    return int((is_hybrid and option(args, "--data-parallel-size-local")) or option(args, "--data-parallel-size") or 1)


def option(args: Sequence[object], *names: str) -> float | None:
    """Return the last value of a numeric option of vLLM, such as 0.5 or 8K; None if it is missing, or -1 or `auto`."""
    text = option_text(args, *names)
    with suppress(ValueError):
        value = float(text[:-1]) * _SUFFIXES[text[-1]] if text[-1:] in _SUFFIXES else float(text)
        return value if 0.0 <= value < math.inf else None
    return None


def running_limit(args: Sequence[object]) -> int:
    """Return how many requests one rank runs at once; 0 if vLLM chooses."""
    return int(option(args, "--max-num-active-seqs") or option(args, "--max-num-seqs") or 0)


def parallel_size(args: Sequence[object], kind: str) -> int:
    return max(int(option(args, f"--{kind}-parallel-size") or 1), 1)


def with_scheduler_args(profile: EngineProfile, args: Sequence[object]) -> EngineProfile:
    """Apply the arguments whose effect does not depend on the model. Each data-parallel rank has its own batch and KV cache."""
    is_async = switch(args, "async-scheduling")
    ranks = data_parallel_ranks(args)
    kv_tokens = ranks * (option(args, "--num-gpu-blocks-override") or 0) * (option(args, "--block-size") or DEFAULT_BLOCK_TOKENS)
    scale = 2 if option_text(args, "--performance-mode") == "throughput" else 1  # of the limits that no argument sets
    return replace(
        profile,
        max_num_seqs=ranks * (running_limit(args) or scale * profile.max_num_seqs),
        max_num_batched_tokens=int(option(args, "--max-num-batched-tokens") or scale * profile.max_num_batched_tokens),
        kv_blocks=int(kv_tokens // BLOCK_TOKENS or profile.kv_blocks),
        async_scheduling=profile.async_scheduling if is_async is None else int(is_async),
    )
