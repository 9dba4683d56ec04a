"""Compares the weights that a model's config implies with its published size.

Published sizes are those of the checkpoints, and for Llama those in vLLM's logs:
https://github.com/llm-d-incubation/llm-d-planner/tree/fbd6851/accuracy/results
"""

import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.measure import show
from benchmarks.plan.latency import LLAMA_8B
from wwwserve.hardware.model_shape import ModelShape, read_shape


def config(*sizes: int, **more: Any) -> dict[str, Any]:
    return dict(zip(LLAMA_8B, sizes, strict=True)) | more


def nvfp4(*ignored: str) -> dict[str, Any]:
    return {"quantization_config": {"quant_algo": "NVFP4", "ignore": [f"model.language_model.layers.*.{one}*" for one in ignored]}}


VISION: dict[str, Any] = {"vision_config": {"depth": 27, "hidden_size": 1152}}
QWEN_30B = config(48, 2048, 6144, 32, 4, 151936, head_dim=128, num_experts=128, num_experts_per_tok=8, moe_intermediate_size=768)
QWEN_27B = config(64, 5120, 17408, 24, 4, 248320, head_dim=256, full_attention_interval=4, attn_output_gate=True)
QWEN_27B |= {"linear_num_key_heads": 16, "linear_num_value_heads": 48, "linear_key_head_dim": 128, "linear_value_head_dim": 128}
QWEN_27B |= {"mamba_ssm_dtype": "float32"}
GEMMA_4 = VISION | {"model_type": "gemma4_text", "head_dim": 256, "global_head_dim": 512}
GEMMA_4 |= {"layer_types": (["sliding_attention"] * 5 + ["full_attention"]) * 10}
GEMMA_31B = GEMMA_4 | config(60, 5376, 21504, 32, 16, 262144, num_global_key_value_heads=4)
GEMMA_26B = GEMMA_4 | config(30, 2816, 2112, 16, 8, 262144, num_global_key_value_heads=2, enable_moe_block=True)
GEMMA_26B |= {"num_experts": 128, "top_k_experts": 8, "moe_intermediate_size": 704}
GPT_OSS = config(24, 2880, 2880, 64, 8, 201088, head_dim=64, num_local_experts=32, num_experts_per_tok=4)
GPT_OSS |= {"quantization_config": {"quant_method": "mxfp4", "modules_to_not_convert": ["model.layers.*.self_attn"]}}
PUBLISHED_GB: dict[str, tuple[dict[str, Any], float]] = {
    "Llama-3.1-8B": (LLAMA_8B, 16.10),
    "Qwen3-30B-A3B": (QWEN_30B, 61.06),
    "Gemma-4-26B-A4B": (GEMMA_26B, 51.64),
    "Qwen3.8-27B": (QWEN_27B | VISION, 55.56),
    "Llama-3.1-8B, FP8": (LLAMA_8B | {"quantization_config": {"quant_method": "fp8"}}, 9.12),
    "Gemma-4-31B-IT-NVFP4": (GEMMA_31B | nvfp4("self_attn"), 32.67),
    "Gemma-4-26B-A4B-NVFP4": (GEMMA_26B | nvfp4("self_attn", "mlp"), 18.83),
    "gpt-oss-20b": (GPT_OSS, 13.76),
}


def shape_of(values: dict[str, Any]) -> ModelShape:
    with TemporaryDirectory() as folder:
        (Path(folder) / "config.json").write_text(json.dumps(values), "utf-8")
        return read_shape(folder)


def main() -> None:
    rows = []
    for name, (values, published_gb) in PUBLISHED_GB.items():
        estimated_gb = shape_of(values).total_bytes / 1e9
        rows.append([name, f"{published_gb:.1f}", f"{estimated_gb:.1f}", f"{estimated_gb / published_gb - 1:+.1%}"])
    show("Weights", ("model", "published, GB", "estimated, GB", "error"), rows)


if __name__ == "__main__":
    main()
