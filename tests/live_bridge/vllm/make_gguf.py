"""Writes SmolLM2 in llama.cpp's format: `python make_gguf.py MODEL_FOLDER FILE`, with a Python that has the package gguf."""

import json
import sys
from pathlib import Path

import gguf
import numpy as np

folder, out = map(Path, sys.argv[1:])
config, tokenizer, chat = (
    json.loads((folder / f"{name}.json").read_bytes()) for name in ("config", "tokenizer", "tokenizer_config")
)
writer = gguf.GGUFWriter(out, "llama")
writer.add_context_length(config["max_position_embeddings"])
writer.add_embedding_length(config["hidden_size"])
writer.add_block_count(config["num_hidden_layers"])
writer.add_feed_forward_length(config["intermediate_size"])
writer.add_head_count(config["num_attention_heads"])
writer.add_head_count_kv(config["num_key_value_heads"])
writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
writer.add_rope_freq_base(config["rope_theta"])

vocabulary, special = tokenizer["model"]["vocab"], {token["id"] for token in tokenizer["added_tokens"]}
writer.add_tokenizer_model("gpt2")
writer.add_tokenizer_pre("smollm")
writer.add_token_list(sorted(vocabulary, key=vocabulary.get))
writer.add_token_types([gguf.TokenType.CONTROL if k in special else gguf.TokenType.NORMAL for k in range(len(vocabulary))])
writer.add_token_merges(tokenizer["model"]["merges"])
writer.add_bos_token_id(config["bos_token_id"])
writer.add_eos_token_id(config["eos_token_id"])
writer.add_chat_template(chat["chat_template"])

names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
with (folder / "model.safetensors").open("rb") as file:
    tensors = json.loads(file.read(int.from_bytes(file.read(8), "little")))
    data = file.read()
tensors.pop("__metadata__", None)
head = config["hidden_size"] // config["num_attention_heads"]
for name, about in tensors.items():
    assert about["dtype"] == "BF16"
    halves = np.frombuffer(data[slice(*about["data_offsets"])], np.uint16)
    weights = (halves.astype(np.uint32) << 16).view(np.float32).reshape(about["shape"])
    if "q_proj" in name or "k_proj" in name:  # llama.cpp rotates neighbouring rows, transformers those half a head apart
        weights = weights[[k - k % head + k % head // 2 + k % 2 * head // 2 for k in range(len(weights))]]
    writer.add_tensor(names.get_name(name, (".weight",)), weights)
writer.write_header_to_file()
writer.write_kv_data_to_file()
writer.write_tensors_to_file()
writer.close()
