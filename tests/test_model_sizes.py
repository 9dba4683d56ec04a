"""The sizes of models: by their configs, by their checkpoints, and from a stand-in hub."""

import subprocess
import sys
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest

from benchmarks.plan.latency import LLAMA_8B
from benchmarks.plan.models import PUBLISHED_GB, QWEN_27B, QWEN_30B, config, shape_of
from tests.model_files import LLAMA_70B, write_model
from wwwserve.conf import ConfigError
from wwwserve.hardware import checkpoint
from wwwserve.hardware.model_shape import read_shape
from wwwserve.hardware.quantization import Quantization

MIXTRAL = config(32, 4096, 14336, 32, 8, 32000, num_local_experts=8, num_experts_per_tok=2)
DEEPSEEK = config(61, 7168, 18432, 128, 128, 129280, n_routed_experts=256, n_shared_experts=1, num_experts_per_tok=8)
DEEPSEEK |= {"moe_intermediate_size": 2048, "first_k_dense_replace": 3, "kv_lora_rank": 512, "q_lora_rank": 1536}
DEEPSEEK |= {"qk_rope_head_dim": 64, "qk_nope_head_dim": 128, "v_head_dim": 128}
NEMOTRON = config(52, 2688, 1856, 32, 2, 131072, model_type="nemotron_h", head_dim=128, n_routed_experts=128, num_experts_per_tok=6)
NEMOTRON |= {"hybrid_override_pattern": "ME" * 23 + "*" * 6, "moe_shared_expert_intermediate_size": 3712}
NEMOTRON |= {"mamba_num_heads": 64, "mamba_head_dim": 64, "ssm_state_size": 128, "n_groups": 8}
INDEX = "model.safetensors.index.json"


@pytest.mark.parametrize("name", PUBLISHED_GB)
def test_weight_bytes_are_within_5_percent_of_published_sizes(name):
    values, published = PUBLISHED_GB[name]
    shape = shape_of(values)
    assert shape.total_bytes / 1e9 == pytest.approx(published, rel=0.05) and not shape.warnings


@pytest.mark.parametrize(
    ("values", "billions", "active", "kv_kib"),
    [
        ({"text_config": LLAMA_70B}, 70.6, 70.6, 320),
        (QWEN_30B, 30.5, 3.3, 96),
        (MIXTRAL, 46.7, 12.9, 128),
        (DEEPSEEK, 671, 37, 68.6),
        (QWEN_27B, 27, 27, 64),
        (NEMOTRON, 31.6, 3.6, 6),
    ],
)
def test_parameters_and_cache_are_the_published_ones(tmp_path, values, billions, active, kv_kib):
    shape = read_shape(write_model(tmp_path, values))
    model = shape.architecture
    counts = shape.total_bytes / 2e9, (shape.active_weights + 2 * model.vocabulary * model.hidden_size) / 1e9
    assert (*counts, sum(heads * size for heads, size in model.kv) / 512) == pytest.approx((billions, active, kv_kib), rel=0.02)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"ignore": ["re:.*feed_forward.*"]}, "none"),
        ({"exclude_modules": ["language_model.model.layers.1.mlp"]}, "none"),
        ({"modules_to_not_convert": ["gate", "model.layers.11.mlp", "mtp.layers.1*", "vision_tower.layers.1.mlp"]}, "fp8"),
        ({"quantized_layers": {"model.layers.1.mlp.gate_proj": {"quant_algo": "NVFP4"}}}, "fp4"),
        ({"config_groups": {"a": {"weights": {"num_bits": 4}, "targets": ["re:.*self_attn"]}}}, "none"),
    ],
)
def test_each_module_has_its_own_format(settings, expected):
    assert Quantization({"quantization_config": {"quant_algo": "FP8"} | settings}).format_of("layers.1.mlp.gate_proj") == expected


def test_quantisation_can_be_in_a_separate_file(tmp_path):
    files = {"hf_quant_config.json": {"quantization": {"quant_algo": "FP8", "kv_cache_quant_algo": "FP8"}}}
    shape = read_shape(write_model(tmp_path, LLAMA_8B, files))
    assert shape.quantization == "fp8" and shape.has_fp8_cache


def test_headers_override_the_index_which_overrides_the_config(tmp_path):
    files = {
        INDEX: {"metadata": {"total_size": 9e9}, "weight_map": {"a": "a.safetensors", "b": "b.safetensors"}},
        "a.safetensors": {"model.layers.0.w": ("U8", 1000), "model.embed_tokens.weight": ("F32", 400)},
        "b.safetensors": dict.fromkeys(["mtp.layers.0.w", "model.layers.32.w", "lm_head.weight"], ("BF16", 50)),
        "model.safetensors": {"model.layers.0.stale": ("BF16", 7)},
    }
    model = write_model(tmp_path, LLAMA_8B | {"tie_word_embeddings": True}, files)
    assert read_shape(model).total_bytes == 1200
    (tmp_path / "b.safetensors").write_text("a pointer of Git LFS")
    assert read_shape(model).total_bytes == 9e9 and "0.60x" in read_shape(model).warnings[0]
    assert read_shape(model, "fp8").total_bytes == pytest.approx(8.03e9, rel=0.01)


class GatedHub(SimpleHTTPRequestHandler):
    def do_GET(self):
        if self.headers["Authorization"] == "Bearer token":
            super().do_GET()
        else:
            self.send_error(401)


def test_a_gated_model_is_read_once_with_the_token(tmp_path, monkeypatch):
    write_model(tmp_path / "org/model/resolve/main", LLAMA_8B, {"model.safetensors": {"model.layers.0.w": ("BF16", 1000)}})
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("HF_TOKEN", "wrong")
    with HTTPServer(("127.0.0.1", 0), partial(GatedHub, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}"
        constants = {"ENDPOINT": url, "HUGGINGFACE_CO_URL_TEMPLATE": url + "/{repo_id}/resolve/{revision}/{filename}"}
        for name, value in (constants | {"HF_HUB_OFFLINE": False, "HF_HUB_DISABLE_TELEMETRY": True}).items():
            monkeypatch.setattr(f"huggingface_hub.constants.{name}", value)
        with pytest.raises(ConfigError, match="HF_TOKEN"):
            read_shape("org/model")
        monkeypatch.setenv("HF_TOKEN", "token")
        assert read_shape("org/model").total_bytes == 1000
        server.shutdown()
    checkpoint._from_cache_or_hub.cache_clear()
    assert read_shape("org/model").total_bytes == 1000
    with pytest.raises(ConfigError, match="does not answer"):
        read_shape("org/other")
    write_model(tmp_path / "wwwserve_models/org/other", LLAMA_8B)  # as release 0.6.0 kept it
    assert read_shape("org/other").source == "config.json"


def test_headers_that_could_not_be_read_are_asked_for_again(tmp_path, monkeypatch):
    answers = [checkpoint.Checkpoint({}), checkpoint.Checkpoint({}, 9.0, 8.0)]
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(checkpoint, "_from_hub", lambda _: answers.pop(0))
    assert [checkpoint._from_cache_or_hub.__wrapped__("org/flaky").layer_bytes for _ in range(3)] == [0.0, 8.0, 8.0]


def test_a_socks_proxy_without_its_package_is_named(tmp_path):
    """The hub's client reads the proxy once per process, and fails before it connects."""
    program = "import sys; sys.modules['socksio'] = None; from wwwserve.hardware.model_shape import read_shape; read_shape('org/m')"
    with HTTPServer(("127.0.0.1", 0), GatedHub) as server:
        address = f"127.0.0.1:{server.server_port}"
        variables = {"ALL_PROXY": f"socks5://{address}", "HF_ENDPOINT": f"http://{address}", "XDG_CACHE_HOME": str(tmp_path)}
        done = subprocess.run([sys.executable, "-c", program], env=variables, capture_output=True, text=True, check=False)
    assert "ConfigError: org/m: is no file, and a SOCKS proxy needs the package socksio" in done.stderr
