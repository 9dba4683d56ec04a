"""Reads vLLM's command line, so that estimates describe the engine that will run."""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import EngineProfile

_SUFFIXES = {"k": 1e3, "m": 1e6, "g": 1e9, "K": 2**10, "M": 2**20, "G": 2**30}


def flags(args: Sequence[object]) -> list[str]:
    return [str(arg).partition("=")[0].partition(".")[0].replace("_", "-") for arg in args if str(arg).startswith("-")]


def option_text(args: Sequence[object], *names: str) -> str:
    parts = [part for arg in args for part in str(arg).split("=", 1)]
    values = [value for name, value in pairwise(parts) if name.replace("_", "-") in names]
    return values[-1] if values else ""


def option(args: Sequence[object], *names: str) -> float | None:
    """Return the last value of a numeric option of vLLM, such as 0.5 or 8K; None if it is missing, or -1 or `auto`."""
    text = option_text(args, *names)
    with suppress(ValueError):
        value = float(text[:-1]) * _SUFFIXES[text[-1]] if text[-1:] in _SUFFIXES else float(text)
        return value if 0.0 <= value < math.inf else None
    return None


def with_scheduler_args(profile: EngineProfile, args: Sequence[object]) -> EngineProfile:
    """Apply the arguments whose effect does not depend on the model."""
    switches = [flag for flag in flags(args) if flag in ("--async-scheduling", "--no-async-scheduling")]
    kv_tokens = (option(args, "--num-gpu-blocks-override") or 0) * (option(args, "--block-size") or BLOCK_TOKENS)
    return replace(
        profile,
        max_num_seqs=int(option(args, "--max-num-seqs") or profile.max_num_seqs),
        max_num_batched_tokens=int(option(args, "--max-num-batched-tokens") or profile.max_num_batched_tokens),
        kv_blocks=int(kv_tokens // BLOCK_TOKENS or profile.kv_blocks),
        async_scheduling=int(switches[-1] == "--async-scheduling") if switches else profile.async_scheduling,
    )
