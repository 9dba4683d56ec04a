"""Profiles from descriptions: speed, memory, and scenarios and nodes that name one."""

import json

import pytest
import yaml

from benchmarks.plan.latency import LLAMA_8B, quantised_errors
from benchmarks.plan.models import QWEN_27B, QWEN_30B, config
from live_bridge.config import load_profile
from live_bridge.node.deployment.setup import node_settings
from tests.model_files import LLAMA_70B
from wwwserve.conf import ConfigError
from wwwserve.envs.config_files import Simulation, scenario, terms, with_overrides


@pytest.fixture
def model(tmp_path):
    def write(values):
        (tmp_path / "config.json").write_text(json.dumps(values))
        return str(tmp_path / "config.json")

    return write


def test_a_lone_request_reads_few_experts_and_a_large_batch_all(model):
    sparse, dense = load_profile(f"a100-80gb:{model(QWEN_30B)}"), load_profile("a100_qwen3_32b")
    assert sparse.weight_read_s + sparse.sequence_s == pytest.approx(0.0096, rel=0.2) and sparse.token_s < dense.token_s / 5
    assert sparse.weight_read_s + 128 * sparse.sequence_s == pytest.approx(dense.weight_read_s, rel=0.15)
    assert load_profile(f"a100-80gb:{model(QWEN_30B)}:batch=128").weight_read_s == pytest.approx(dense.weight_read_s, rel=0.15)
    assert 16 * sparse.kv_blocks * 96 * 1024 < 84e9 - 61e9


QWEN_235B = QWEN_30B | config(94, 4096, 12288, 64, 4, 151936, moe_intermediate_size=1536)


@pytest.mark.parametrize(
    ("values", "options", "logged", "is_nearly_full"),
    [
        (LLAMA_8B, "gpu_memory_utilization=0.95", 476_016, False),
        (LLAMA_8B, "gpu_memory_utilization=0.95:kv_cache_dtype=fp8_e4m3:max_num_seqs=1024", 952_032, False),
        (QWEN_235B, "gpu_memory_utilization=0.9:tp=4:quantization=fp8", 178_880, True),
    ],
)
def test_the_kv_cache_matches_published_logs(model, values, options, logged, is_nearly_full):
    profile = load_profile(f"h100:{model(values)}:{options}")
    print(f"\n{options}: {16 * profile.kv_blocks / logged - 1:+.0%}")
    assert 16 * profile.kv_blocks == pytest.approx(logged, rel=profile.error if is_nearly_full else 0.03)
    assert ("kv_tokens" in profile.source) == is_nearly_full


def test_by_default_the_kv_cache_takes_all_memory_but_a_margin(model):
    default, capped = (load_profile(f"h100:{model(LLAMA_8B)}{option}") for option in ("", ":gpu_memory_utilization=0.92"))
    assert 16 * (default.kv_blocks - capped.kv_blocks) * 128 * 1024 / 2**30 == pytest.approx(0.08 * 79.2 - 1.0, abs=0.01)


def test_recurrent_states_share_the_memory_with_the_kv_cache(model):
    profile = load_profile(f"h100:{model(QWEN_27B)}")
    assert 15e9 < profile.max_num_seqs * 154e6 + 16 * profile.kv_blocks * 64 * 1024 < 84e9 - 54e9


def test_an_unknown_size_gets_a_warning(model, caplog):
    profile = load_profile(f"h100:{model(LLAMA_8B | {'compress_ratios': [4], 'rope_theta': 1e4})}")
    assert "ignores 'compress_ratios' in" in caplog.text and "compress_ratios" in profile.source


@pytest.mark.parametrize("description", ["h100:{}:tp=2:gpu_memory_utilization=0.87", "h200:{}:gpu_memory_utilization=0.92"])
def test_weights_that_barely_fit_get_a_warning_and_a_small_cache(model, caplog, description):
    assert 64 <= load_profile(description.format(model(LLAMA_70B))).kv_blocks < 4000
    assert "leave no KV cache" in caplog.text


def test_more_gpus_and_smaller_weights_are_faster_and_leave_more_cache(model):
    two, four, fp8 = (load_profile(f"h200:{model(LLAMA_70B)}:{options}") for options in ("tp=2", "tp=4", "tp=2:quantization=fp8"))
    for faster in four, fp8:
        assert 0.5 < faster.weight_read_s / two.weight_read_s < 0.7 and faster.kv_blocks > 1.4 * two.kv_blocks
    assert four.cost_per_hour == 2 * two.cost_per_hour
    assert load_profile(f"h200:{model(LLAMA_70B | {'quantization_config': {'quant_method': 'fp8'}})}:tp=2") == fp8


def test_quantised_models_are_within_a_quarter_of_published_runs(tmp_path):
    errors = [error for metrics in quantised_errors(tmp_path).values() for points in metrics.values() for error in points]
    assert max(map(abs, errors)) < 0.25


@pytest.mark.parametrize(
    ("description", "changes", "cause"),
    [
        ("h100:{}", {}, "How many GPUs .* :tp=4"),
        ("a100:{}", {}, "a100-40gb or a100-80gb"),
        ("t4:{}", {}, "must be one of a10g"),
        ("b200:{}:tp=3", {}, "must divide the 64"),
        ("b200:{}:tp=0", {}, "tp must be greater"),
        ("b200:{}:fp8", {}, "KEY=VALUE"),
        ("b200:llama", {}, "full name on the hub"),
        ("b200:{}", {"hidden_size": "big"}, "hidden_size must be a positive integer"),
        ("b200:{}", {"text_config": 3}, "is not a model's config.json"),
        ("b200:{}", {"quantization_config": {"quant_method": "new"}}, "quantised as 'new'"),
        ("h100_qwen3_30b_a3b", {}, "yaml; describe the engine"),
    ],
)
def test_an_unclear_description_is_not_guessed(model, description, changes, cause):
    with pytest.raises(ConfigError, match=cause):
        load_profile(description.format(model(LLAMA_70B | changes)))


def test_nodes_and_scenarios_take_the_same_description(tmp_path, model):
    description = f"mi300x:{model(LLAMA_8B)}:tp=2"
    (tmp_path / "node.yaml").write_text(yaml.safe_dump({"engine": {"profile": "mi300x:config.json:tp=2"}}))
    profile = load_profile(node_settings(tmp_path / "node.yaml", {}).engine.profile)
    env, market = with_overrides(scenario("waves"), terms("elastic"), {"env.providers.0.profiles": [description]})
    assert Simulation(env=env, market=market).profiles[description] == profile and "estimates" in profile.source
