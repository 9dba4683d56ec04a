"""Lists the matrices and caches of a decoder's layers, from its config.json."""

import re
from typing import Any

from wwwserve.errors import ConfigError

_UNGATED = ("gpt2", "gptj", "gpt_neox", "gpt_bigcode", "opt", "phi", "starcoder2", "nemotron", "nemotron_h")
"""Model types whose MLP has two matrices instead of three."""
_DEFAULTS: dict[str, dict[str, int]] = {
    "gemma3_text": {"vocab_size": 262_208, "num_attention_heads": 8, "num_key_value_heads": 4, "head_dim": 256},
    "llama4_text": {"n_shared_experts": 1},
    "qwen3_next": {"attn_output_gate": True},
}
"""What the files of a model type leave out."""
_PATTERN = {"M": "mamba", "*": "attention", "-": "mlp", "E": "moe"}
_ATTENTION = ("attention", "full_attention", "sliding_attention", "chunked_attention")
_SIZE_KEY = re.compile(r"(size|dim|rank|heads|layers|experts|ratios|pattern|types|list|period|mult|configs?|state)$|_kv_|wide")
_HARMLESS_KEY = re.compile(
    r"mtp|nextn|window|chunk|rotary|time_step|\b(text|llm|quantization|js)_config|^(is_|ep_size|qk_head_dim)"
)


class Architecture:
    def __init__(self, place: str, config: dict[str, Any]) -> None:
        self._place = place
        self._type = config.get("model_type", "")
        self._config: dict[str, Any] = _DEFAULTS.get(self._type, {}) | config
        self._read_keys: set[str] = set()
        self._unknown_layers: set[str] = set()
        if config.get("is_encoder_decoder"):
            raise ConfigError(f"{place}: must be a decoder-only model, got {self._type!r}; use `live_bridge calibrate`")
        kinds = self._layer_kinds()
        self.layers = len(kinds)
        self.hidden_size = self._size("hidden_size", "n_embd")
        self.heads = self._size("num_attention_heads", "n_head")
        self.vocabulary = self._size("vocab_size")
        self.has_tied_embeddings = bool(config.get("tie_word_embeddings", self._type.startswith(("gemma", "gpt2"))))
        self.has_window = bool(self._get("sliding_window", "attention_chunk_size") and config.get("use_sliding_window", True))
        self.matrices: dict[str, int] = {}  # weights, by module
        self.experts: dict[str, int] = {}  # weights of each layer's routed experts, by the first one's module
        self.active_share = 1.0  # of the routed experts, that one token uses
        self.kv: list[tuple[int, int]] = []  # of each layer with a cache: KV heads, and values for each token and head
        self.query_values = 0  # of one token, in all attention layers
        self.state_bytes = 0  # of one request, in all recurrent layers
        for number, kind in enumerate(kinds):
            self._add_layer(number, kind)
        self.idle_weights = self._idle_weights()

    @property
    def unread(self) -> dict[str, Any]:
        """The settings that no rule has read."""
        return {key: value for key, value in self._config.items() if value and key not in self._read_keys}

    @property
    def unknown_keys(self) -> list[str]:
        """Keys that look as if they changed a size, and that no rule has read."""
        sizes = {key for key in self.unread if _SIZE_KEY.search(key) and not _HARMLESS_KEY.search(key)}
        return sorted(sizes | self._unknown_layers)

    def _get(self, *keys: str) -> Any:
        """Return the first of these keys that is set; model families name one thing differently."""
        self._read_keys.update(keys)
        return next(filter(None, map(self._config.get, keys)), None)

    def _size(self, *keys: str, default: int | None = None, limit: int = 10**8) -> int:
        value = self._get(*keys) or default
        if not isinstance(value, int) or not 0 <= value < limit:
            key = next(filter(self._config.get, keys), keys[0])
            advice = "add it to a copy of the config.json, or measure the engine with `live_bridge calibrate`"
            raise ConfigError(f"{self._place}: {key} must be a positive integer below {limit:,}, got {value!r:.40}; {advice}")
        return value

    def _layer_kinds(self) -> list[str]:
        listed = self._get("hybrid_override_pattern", "layers_block_type", "layer_types") or []
        kinds = [_PATTERN.get(kind, kind) for kind in listed]
        count = self._size("num_hidden_layers", "n_layer", default=len(kinds) or None, limit=10_000)
        interval = self._size("full_attention_interval", default=1)
        linear = self._config.get("linear_attn_config", {}).get("kda_layers", [])
        unlisted = range(len(kinds) + 1, count + 1)
        kinds += ["linear_attention" if ordinal % interval or ordinal in linear else "attention" for ordinal in unlisted]
        return kinds[:count]

    def _add_layer(self, number: int, kind: str) -> None:
        has_one_block = self._type == "nemotron_h"
        blocks: dict[str, dict[str, int]] = {}
        if kind == "mamba":
            blocks["mamba"] = self._mamba()
        elif kind == "linear_attention":
            blocks["self_attn" if self._get("linear_attn_config") else "linear_attn"] = self._linear_attention()
        elif kind not in ("mlp", "moe") and not self._is_pruned(number, "attention"):
            blocks["self_attn"] = self._latent_attention() if self._get("kv_lora_rank") else self._attention(number, kind)
            if kind not in _ATTENTION:
                self._unknown_layers.add(f"layer_types={kind}")
        if not (has_one_block and blocks) and not self._is_pruned(number, "ffn"):
            blocks["mlp"] = self._feed_forward(number, kind)
        for block, matrices in blocks.items():
            for name, weights in matrices.items():
                self.matrices[f"layers.{number}.{'mixer' if has_one_block else block}.{name}"] = weights

    def _block(self, number: int, name: str) -> dict[str, Any]:
        """Return the settings of one block, in a model whose layers all differ."""
        blocks = self._get("block_configs")
        return dict(blocks[number][name]) if blocks else {}

    def _is_pruned(self, number: int, name: str) -> bool:
        return any(map(self._block(number, name).get, ("no_op", "replace_with_linear")))

    def _attention(self, number: int, kind: str) -> dict[str, int]:
        group = self.heads if self._get("multi_query") else self._block(number, "attention").get("n_heads_in_group") or 1
        kv_heads = self._size("num_key_value_heads", default=self.heads // group)
        key = self._size("head_dim", "attention_head_dim", default=max(self.hidden_size // self.heads, 1))
        if kind == "full_attention":
            kv_heads = self._size("num_global_key_value_heads", default=kv_heads)
            key = self._size("global_head_dim", default=key)
        value = self._size("v_head_dim", default=key)
        if number < self.layers - self._size("num_kv_shared_layers", default=0):
            self.kv.append((kv_heads, key + value))
        self.query_values += self.heads * key
        query = self.heads * key * (2 if self._get("attn_output_gate") else 1)
        return self._projections(q_proj=query, k_proj=kv_heads * key, v_proj=kv_heads * value, o_proj=self.heads * value)

    def _latent_attention(self) -> dict[str, int]:
        """All heads share one cached vector. Sparse attention adds an index key of 8 bits."""
        latent, rotary, plain, value = map(self._size, ("kv_lora_rank", "qk_rope_head_dim", "qk_nope_head_dim", "v_head_dim"))
        self._read_keys |= {"num_key_value_heads", "head_dim", "index_n_heads"}
        self.kv.append((1, latent + rotary + self._size("index_head_dim", default=0) // 2))
        query = self.heads * (rotary + plain)
        self.query_values += query
        rank = self._size("q_lora_rank", default=0)
        matrices = self._projections(q_a_proj=rank or query, kv_a_proj_with_mqa=latent + rotary, o_proj=self.heads * value)
        return matrices | {"q_b_proj": rank * query, "kv_b_proj": latent * self.heads * (plain + value)}

    def _linear_attention(self) -> dict[str, int]:
        nested = self._get("linear_attn_config") or {}
        heads = nested.get("num_heads", self.heads)
        head_size = nested.get("head_dim", self.hidden_size // self.heads)
        key_size = self._size("linear_key_head_dim", default=head_size)
        keys = self._size("linear_num_key_heads", default=heads) * key_size
        values = self._size("linear_num_value_heads", default=heads) * self._size("linear_value_head_dim", default=head_size)
        self._add_state(key_size * values, 2 * keys + values)
        return self._projections(in_proj_qkv=2 * keys + values, in_proj_z=values, out_proj=values)

    def _mamba(self) -> dict[str, int]:
        heads = self._size("mamba_num_heads", "mamba_n_heads")
        inner = heads * self._size("mamba_head_dim", "mamba_d_head")
        state = self._size("ssm_state_size", "mamba_d_state")
        channels = inner + 2 * state * self._size("n_groups", "mamba_n_groups", default=1)
        self._add_state(inner * state, channels)
        return self._projections(in_proj=inner + channels + heads, out_proj=inner)

    def _add_state(self, values: int, channels: int) -> None:
        value_bytes = 4 if self._get("mamba_ssm_dtype", "mamba_ssm_cache_dtype") == "float32" else 2
        kernel = self._size("linear_conv_kernel_dim", "conv_kernel", "mamba_d_conv", default=4)
        self.state_bytes += values * value_bytes + 2 * channels * (kernel - 1)

    def _is_sparse(self, number: int) -> bool:
        first = self._size("first_k_dense_replace", "num_dense_layers", default=0)
        listed = self._get("mlp_layer_types", "moe_layer_freq")
        if isinstance(listed, list):
            return listed[number] not in (0, "dense")
        step = self._size("decoder_sparse_step", "interleave_moe_layer_step", "expert_layer_period", "moe_layer_freq", default=1)
        return number >= first and (number + 1) % step == 0 and number not in (self._get("mlp_only_layers") or [])

    def _feed_forward(self, number: int, kind: str) -> dict[str, int]:
        if factor := self._block(number, "ffn").get("ffn_mult"):
            return self._mlp(int(2 / 3 * factor * self.hidden_size))
        default = 4 * self.hidden_size if self._type in _UNGATED else None
        width = self._size("intermediate_size", "n_inner", "ffn_dim", "moe_intermediate_size", default=default)
        dense = self._mlp(self._size("intermediate_size_mlp", "dense_intermediate_size", default=width))
        count = self._size("num_local_experts", "num_experts", "n_routed_experts", "moe_num_experts", default=1)
        if count == 1 or kind == "mlp" or not self._is_sparse(number):
            return dense
        active = self._size("num_experts_per_tok", "num_experts_per_token", "top_k_experts", "moe_k", "moe_top_k", "moe_topk")
        self.active_share = min(active / count, 1.0)
        width = self._size("moe_intermediate_size", "expert_intermediate_size", default=width)
        latent = self._size("moe_latent_size", "routed_expert_hidden_size", default=0)
        parent = {"nemotron_h": "mixer.", "gemma4_text": ""}.get(self._type, "mlp.")
        self.experts[f"layers.{number}.{parent}experts.0.up_proj"] = count * len(dense) * width * (latent or self.hidden_size)
        if self._get("enable_moe_block"):  # the experts run beside a whole MLP
            return dense
        keys = "shared_expert_intermediate_size", "moe_shared_expert_intermediate_size", "shared_intermediate_size"
        shared = self._size(
            *keys, "share_expert_dim", default=width * self._size("n_shared_experts", "num_shared_experts", default=0)
        )
        return self._mlp(shared, "shared_experts.") | self._projections(fc1_latent_proj=latent, fc2_latent_proj=latent)

    def _mlp(self, width: int, prefix: str = "") -> dict[str, int]:
        names = ("up_proj", "down_proj") if self._type in _UNGATED else ("gate_proj", "up_proj", "down_proj")
        return {prefix + name: width * self.hidden_size for name in names}

    def _projections(self, **widths: int) -> dict[str, int]:
        return {name: width * self.hidden_size for name, width in widths.items()}

    def _idle_weights(self) -> int:
        """Count the weights that an iteration does not read: input embeddings, and a vision encoder of usual proportions."""
        width = self.layers * self._size("hidden_size_per_layer_input", default=0)
        if not self.has_tied_embeddings:
            width += self.hidden_size
        vision = self._config.get("vision_config", {})
        depth = vision.get("depth", vision.get("num_hidden_layers", 0))
        encoder = int(12 * depth * vision.get("embed_dim", vision.get("hidden_size", 0)) ** 2)
        if encoder:
            self._read_keys.add("vision_config")
        return self.vocabulary * width + encoder
