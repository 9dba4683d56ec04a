"""The serving profiles: every file is whole and plausible."""

import itertools
import math
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from benchmarks import fidelity
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.config_files import profiles, scenario, terms
from wwwserve.market import engine_model

ROOT = Path(__file__).parent.parent
NAMES = sorted(path.stem for path in (ROOT / "conf" / "serving").glob("*.yaml"))
MEASURED = {row["profile"] for row in fidelity.measurements()}


def decode_ms(values, batch):
    return 1e3 * engine_model.decode_s(SimpleNamespace(**values), batch, 1024 * batch)


def prefill_rate(values):
    """Prompt tokens/s when every iteration is one full chunk."""
    tokens = values["max_num_batched_tokens"]
    compute_s = max(values["weight_read_s"], values["compute_fixed_s"] + values["token_s"] * tokens)
    return tokens / (compute_s + values["prefill_fixed_s"] + 0.5 * values["prefill_attention_s"] * tokens**2)


def read(name: str) -> dict[str, Any]:
    """Read a profile as it stands."""
    values: dict[str, Any] = yaml.safe_load((ROOT / "conf" / "serving" / f"{name}.yaml").read_text(encoding="utf-8"))
    return values


@pytest.mark.parametrize("name", NAMES)
def test_a_profile_is_whole_and_plausible(name: str) -> None:
    values = read(name)
    corrections = values.pop("corrections", {})
    assert all(values[field] == old != new for field, (old, new) in corrections.items()), "a correction does not apply"
    rent = [key for key in ("cost_per_hour", "start_s") if key in values]
    assert list(values) == [*(engine_model.PROFILE.names or ()), *rent, "provenance", "error", "source"]
    assert name.startswith(("cpu", "random_text")) or values["cost_per_hour"] > 0
    for field in engine_model.PROFILE.names or ():
        kind = int if engine_model.PROFILE[field].kind == "i" else float
        assert type(values[field]) is kind, f"{field} must be written as {kind.__name__}"
    assert (
        all(values[field] >= 0 for field in values if field.endswith("_s"))
        and values["weight_read_s"] > 0
        and values["token_s"] > 0
    )
    assert 1 <= values["max_num_seqs"] <= min(engine_model.MAX_BATCH, values["max_num_batched_tokens"])
    assert values["kv_blocks"] >= 512
    assert values["provenance"] in ("measured", "derived", "roofline") and len(values["source"]) > 20
    assert 1.0 < decode_ms(values, 1) < decode_ms(values, 32)
    assert round(decode_ms(values, 32)) == 354 if name == "cpu_small" else decode_ms(values, 32) < 150.0
    text = (ROOT / "conf" / "serving" / f"{name}.yaml").read_text(encoding="utf-8")
    lines = [line for line in text.splitlines()[1:] if not line.startswith("source:")]
    assert text.startswith("# ") and all("  # " in line for line in lines), "every line needs its unit"
    assert ("not measured" in text and 0 < values["error"] <= 0.5) == (name not in MEASURED)


def test_corrections_apply_in_engine_model_2_and_keep_what_a_user_has_overridden() -> None:
    [profile] = profiles({"l4_qwen3_8b"}).values()
    assert profile.for_engine_model(1) == profile
    assert (profile.kv_blocks, profile.for_engine_model(2).kv_blocks) == (2187, 1698)
    own = replace(profile, kv_blocks=3000).for_engine_model(2)
    assert (own.kv_blocks, own.async_scheduling) == (3000, 1)


@pytest.mark.parametrize(("version", "async_scheduling"), [(1, 0), (2, 1)])
def test_a_market_runs_the_engine_model_of_its_terms(version: int, async_scheduling: int) -> None:
    batch = BatchedMarket(
        scenario("paper-2"), replace(terms("wwwserve"), engine_model=version), profiles(), networks=1, compiled=False
    )
    assert {profile.async_scheduling for profile in batch.world.profile} == {async_scheduling}


@pytest.mark.parametrize(("model", "win_rate"), [("qwen3_8b", 0.57), ("qwen3_4b", 0.53), ("qwen3_0_6b", 0.39)])
def test_quality_gives_the_published_win_rates_against_the_mean_opponent(model: str, win_rate: float) -> None:
    qualities = {read(name)["quality"] for name in NAMES if name.endswith(model)}
    assert len(qualities) == 1
    assert 1.0 / (1.0 + math.exp(-qualities.pop())) == pytest.approx(win_rate, abs=0.005)


def test_a_larger_model_is_better_and_slower_on_the_same_card() -> None:
    small = [read(f"a100_qwen3_{size}") for size in ("0_6b", "4b", "8b", "32b")]
    for left, right in itertools.pairwise(small):
        assert (
            left["quality"] < right["quality"]
            and prefill_rate(left) > prefill_rate(right)
            and left["kv_blocks"] > right["kv_blocks"]
        )
        assert decode_ms(left, 1) < decode_ms(right, 1)


@pytest.mark.parametrize(
    ("name", "rate", "one", "many", "kv_tokens"),
    [
        ("a100_qwen3_8b", 16_100, 12.0, 16.4, 400_000),
        ("h100_qwen3_8b", 46_000, 6.4, 8.7, 400_000),
        ("h200_qwen3_32b", 11_100, 18.3, 22.6, 227_000),
        ("l40s_qwen3_8b", 14_200, 21.7, 31.9, 190_000),
        ("rtx3090_qwen3_32b_int4", 1_000, 25.0, 35.0, 8_700),
        ("rtx3090_qwen3_4b", 8_300, 11.1, 17.0, 92_000),
        ("l4_qwen3_8b", 3_200, 58.0, 75.4, 35_000),
        ("rtx4090_llama31_8b", 10_700, 16.7, 23.9, 41_400),
    ],
)
def test_a_profile_meets_the_step_times_of_its_source(name: str, rate: float, one: float, many: float, kv_tokens: int) -> None:
    """Prefill tokens/s, decode ms at batch 1 and 32 (context 1,024), KV tokens; the max form is a fit, hence the tolerance."""
    values = read(name)
    assert prefill_rate(values) == pytest.approx(rate, rel=0.2)
    assert decode_ms(values, 1) == pytest.approx(one, rel=0.07) and decode_ms(values, 32) == pytest.approx(many, rel=0.07)
    assert 16 * values["kv_blocks"] == pytest.approx(kv_tokens, abs=16)
