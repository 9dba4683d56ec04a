"""Sizes a model's weights: by its checkpoint where that is known, and otherwise by its config."""

import re
from collections import Counter
from dataclasses import dataclass

from wwwserve.errors import ConfigError
from wwwserve.hardware.architecture import Architecture
from wwwserve.hardware.checkpoint import MALFORMED, Checkpoint, malformed, read_checkpoint
from wwwserve.hardware.quantization import WEIGHT_BYTES, Quantization

_TOLERATED_RATIO = 1.15
"""Between the sizes by the checkpoint and by its config."""
_EXPERT_KEY = re.compile("expert|moe", re.IGNORECASE)


@dataclass(frozen=True)
class ModelShape:
    architecture: Architecture
    total_bytes: float
    dense_bytes: float  # that every iteration reads
    expert_bytes: float  # of all routed experts
    active_weights: float  # of the layers, that compute one token
    quantization: str  # of most weights
    has_fp8_cache: bool
    source: str  # of the bytes
    warnings: list[str]
    has_unsized_experts: bool = False  # its config names experts in a way that no rule reads

    @property
    def expert_share(self) -> float:
        """The share of the weights that data-parallel ranks split; all of them if it is unknown."""
        return 1.0 if self.has_unsized_experts else self.expert_bytes / self.total_bytes


def names_experts(config: object) -> bool:
    """Return whether a key at any depth has experts in its name. Dense models of such a family set it to 0, 1 or nothing."""
    if isinstance(config, list):
        return any(map(names_experts, config))
    if not isinstance(config, dict):
        return False
    return any(
        (_EXPERT_KEY.search(key) and (value is True or (value and value != 1))) or names_experts(value)
        for key, value in config.items()
    )


def read_shape(model: str, quantization: str | None = None) -> ModelShape:
    """`quantization` overrides the checkpoint's format. Raises ConfigError."""
    checkpoint = read_checkpoint(model)
    try:
        return _shape(model, checkpoint, quantization)
    except ConfigError:
        raise
    except MALFORMED as error:
        raise malformed(model, error) from None


def _shape(model: str, checkpoint: Checkpoint, override: str | None) -> ModelShape:
    architecture = Architecture(model, checkpoint.config)
    quantization = Quantization(checkpoint.config)
    layers = architecture.matrices | architecture.experts
    modules = layers | {"lm_head": architecture.vocabulary * architecture.hidden_size}
    formats = {module: quantization.format_of(module) for module in modules}
    stored_formats = set(formats.values()) - {"none"} or {"none"}
    if override and override not in stored_formats:
        formats = dict.fromkeys(layers, override) | {"lm_head": "none"}
        checkpoint = Checkpoint(checkpoint.config)
    if (unknown := set(formats.values()) - WEIGHT_BYTES.keys()) and not checkpoint.total_bytes:
        advice = f"Add :quantization= with one of {', '.join(WEIGHT_BYTES)}"
        raise ConfigError(f"{model}: how large are weights that are quantised as {min(unknown)!r}? {advice}")
    sizes = {module: weights * WEIGHT_BYTES.get(formats[module], 1.0) for module, weights in modules.items()}
    layer_bytes = sum(sizes[module] for module in layers)
    expert_bytes = sum(sizes[module] for module in architecture.experts)
    estimate = layer_bytes + sizes["lm_head"] + 2.0 * architecture.idle_weights
    total_bytes = checkpoint.total_bytes or estimate
    scale = checkpoint.layer_bytes / layer_bytes or total_bytes / estimate

    warnings = []
    if keys := architecture.unknown_keys + ([] if checkpoint.total_bytes else quantization.unknown_keys):
        warnings.append(f"the estimate ignores {', '.join(map(repr, keys))} in config.json")
    if not unknown and not 1.0 / _TOLERATED_RATIO < scale < _TOLERATED_RATIO:
        warnings.append(f"the weights have {scale:.2f}x the size that config.json explains")
    weights_by_format: Counter[str] = Counter()
    for module, weights in layers.items():
        weights_by_format[formats[module]] += weights
    return ModelShape(
        architecture=architecture,
        total_bytes=total_bytes,
        dense_bytes=scale * (layer_bytes - expert_bytes) + sizes["lm_head"],
        expert_bytes=scale * expert_bytes,
        active_weights=sum(architecture.matrices.values()) + architecture.active_share * sum(architecture.experts.values()),
        quantization=weights_by_format.most_common(1)[0][0],
        has_fp8_cache=quantization.has_fp8_cache,
        source=checkpoint.source,
        warnings=warnings,
        has_unsized_experts=not expert_bytes and names_experts(architecture.unread),
    )
