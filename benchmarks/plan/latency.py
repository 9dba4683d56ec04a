"""Predicts published runs of vLLM on GPUs from descriptions of their engines."""

import json
from pathlib import Path

from benchmarks import fidelity
from benchmarks.measure import ROOT
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.hardware.roofline import with_model
from wwwserve.plan import fleet, request_log
from wwwserve.plan.fitting import Fitter
from wwwserve.plan.history import in_tier

LLAMA_8B = {
    "num_hidden_layers": 32,
    "hidden_size": 4096,
    "intermediate_size": 14336,
    "num_attention_heads": 32,
    "num_key_value_heads": 8,
    "vocab_size": 128256,
}
_QWEN3_8B = LLAMA_8B | {"num_hidden_layers": 36, "intermediate_size": 12288, "vocab_size": 151936}
_QWEN3_4B = _QWEN3_8B | {"hidden_size": 2560, "intermediate_size": 9728, "head_dim": 128, "tie_word_embeddings": True}
RUNS = {"rtx4090": "kv_tokens=41408", "rtxpro6000": "max_num_seqs=128:max_num_batched_tokens=2048"}
"""The servers' settings, from fidelity_data/measurements.csv."""


def errors(folder: Path, gpu: str) -> dict[str, dict[str, float]]:
    """Return simulated / recorded - 1, for the median and the p95 latency of the later half. The fit sees the earlier one."""
    (folder / "config.json").write_text(json.dumps(LLAMA_8B), encoding="utf-8")
    described = fleet.from_flags([f"{gpu}:{folder / 'config.json'}:{RUNS[gpu]}"]).with_objective(slo_s=600.0)
    log = ROOT / "benchmarks" / "fidelity_data" / f"requests_{gpu}_llama31_8b.csv"
    fitter = Fitter(folder, in_tier(request_log.read(str(log), None, TraceFormat()), described.default_tier))
    fits = {"described": fitter.check(described), "fitted": fitter.fit(described)}
    return {step: {name: twin / real - 1.0 for name, (twin, real) in fit.latencies_s.items()} for step, fit in fits.items()}


def quantised_errors(folder: Path) -> dict[str, dict[str, list[float]]]:
    """Return simulated / measured - 1 for each point of fidelity_data/quantised.csv, by description and metric."""
    for model, config in {"Qwen3-8B": _QWEN3_8B, "Qwen3-4B": _QWEN3_4B}.items():
        (folder / f"{model}.json").write_text(json.dumps(config), encoding="utf-8")
    results: dict[str, dict[str, list[float]]] = {}
    for row in fidelity.measurements("quantised.csv"):
        point = fidelity.replay(row | {"profile": with_model(row["profile"], lambda model: str(folder / f"{model}.json"))})
        throughput, tpot, _ = (point.simulated / point.measured - 1.0).round(3).tolist()
        by_metric = results.setdefault(row["profile"], {"throughput": [], "tpot": []})
        by_metric["throughput"].append(throughput)
        by_metric["tpot"].append(tpot)
    return results
