"""Finds the number format of each module, from a checkpoint's quantization_config."""

import fnmatch
import re
from collections import defaultdict
from collections.abc import Iterable
from itertools import combinations
from typing import Any

WEIGHT_BYTES = {"none": 2.0, "fp8": 1.0, "int8": 1.0, "int4": 0.53, "fp4": 0.55}
"""By format, with the scales of the groups."""
_EXCLUSIONS = ("ignore", "ignored_layers", "exclude", "exclude_modules", "modules_to_not_convert", "llm_int8_skip_modules")
_NOT_UNDERSTOOD = ("dynamic", "extra_config", "layer_quant_config", "modules_in_block_to_quantize", "sparsity_config")
_PREFIXES = ("model.", "model.language_model.", "language_model.model.", "backbone.", "")
_SYNONYMS = {r"\b(block_sparse_moe|feed_forward|ffn)\b": "mlp", r"\battn\b": "self_attn", r"\bshared_expert\b": "shared_experts"}


class _Modules:
    """The modules that a list selects: by parts of their dotted names, by globs, or by regular expressions after `re:`."""

    def __init__(self, patterns: Iterable[str]) -> None:
        self._names: set[str] = set()
        self._expressions: list[re.Pattern[str]] = []
        for pattern in patterns:
            if not re.search(r"experts\.[1-9]", pattern):  # the first expert stands for all
                self._add(pattern)

    def _add(self, pattern: str) -> None:
        for synonyms, name in _SYNONYMS.items():
            pattern = re.sub(synonyms, name, pattern)
        pattern = re.sub(r"^((model|language_model|backbone)\.)+|\.$", "", pattern)
        if pattern.startswith("re:"):
            self._expressions.append(re.compile(pattern.removeprefix("re:")))
        elif "*" in pattern:
            self._expressions.append(re.compile(f"{fnmatch.translate(pattern)}|{fnmatch.translate(pattern + '.*')}"))
        else:
            self._names.add(re.sub(r"experts\.0\..*", "experts", pattern))

    def __contains__(self, module: str) -> bool:
        parts = module.split(".")
        if any(".".join(parts[first:last]) in self._names for first, last in combinations(range(len(parts) + 1), 2)):
            return True
        return any(expression.match(prefix + module) for prefix in _PREFIXES for expression in self._expressions)


def _format(settings: dict[str, Any]) -> str:
    method = str(settings.get("quant_algo") or settings.get("quant_method", "unnamed")).lower()
    if method == "bitsandbytes":
        return "int4" if settings.get("load_in_4bit") else "int8"
    if bits := settings.get("bits") or settings.get("w_bit") or settings.get("num_bits"):
        return f"{'fp' if settings.get('type') == 'float' else 'int'}{bits}"
    return next((name for name in ("fp4", "int4", "fp8", "int8") if name in method), method)


class Quantization:
    """A format is a key of WEIGHT_BYTES, or the name of an unknown method."""

    def __init__(self, config: dict[str, Any]) -> None:
        settings = config.get("quantization_config") or {}
        settings = settings | settings.get("quantization", {})
        self.unknown_keys = [f"quantization_config.{key}" for key in _NOT_UNDERSTOOD if settings.get(key)]
        self.has_fp8_cache = bool(settings.get("kv_cache_scheme") or settings.get("kv_cache_quant_algo"))
        targets: dict[str, list[str]] = defaultdict(list)
        for module, layer in (settings.get("quantized_layers") or {}).items():
            targets[_format(layer)].append(module)
        if settings.get("quant_method") == "fp8" and targets:  # a second tool has requantised these modules of an FP8 model
            settings = {"quant_method": "fp8"}
        for group in (settings.get("config_groups") or {}).values():
            targets[_format(group["weights"]) if group.get("weights") else "none"] += group.get("targets") or ["Linear"]
        applies_to_all = bool(settings) and (not targets or settings.get("quant_method") == "fp8")
        default = _format(settings) if applies_to_all else "none"
        self._default = next((name for name, modules in targets.items() if "Linear" in modules), default)
        if config.get("expert_dtype") in WEIGHT_BYTES:
            targets[config["expert_dtype"]].append("experts")
        excluded = [module for key in _EXCLUSIONS for module in settings.get(key) or []]
        self._rules = [(name, _Modules(modules)) for name, modules in [("none", excluded), *targets.items()]]

    def format_of(self, module: str) -> str:
        """`module` is lm_head, or a name such as layers.0.self_attn.q_proj."""
        default = "none" if module == "lm_head" else self._default
        return next((name for name, modules in self._rules if module in modules), default)
