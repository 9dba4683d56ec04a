"""The model that paced vLLM serves: a configuration and a tokenizer, without weights."""

import json
from itertools import product
from pathlib import Path
from string import ascii_lowercase

from tokenizers import Tokenizer, decoders, models, pre_tokenizers

EOS = 0
WORD_IDS = range(1, 1 + len(ascii_lowercase) ** 2)
"""Answers consist of these words of two letters, so their text encodes to the same tokens again."""
_SPACE, _EOS_TEXT = "Ġ", "</s>"
_TEMPLATE = "{% for message in messages %}{{ message['role'] }}:{{ message['content'] }}\n{% endfor %}assistant:"


def write_model(folder: Path) -> None:
    initials = [(_SPACE, letter) for letter in ascii_lowercase]
    pairs = list(product(ascii_lowercase, ascii_lowercase))
    words = [(_SPACE + first, second) for first, second in pairs]
    tokens = [_EOS_TEXT, *map("".join, words + initials + pairs), *sorted(pre_tokenizers.ByteLevel.alphabet())]
    tokenizer = Tokenizer(models.BPE({token: index for index, token in enumerate(tokens)}, initials + words + pairs))
    tokenizer.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
    tokenizer.decoder = decoders.ByteLevel()
    tokenizer.save(str(folder / "tokenizer.json"))
    tokenizer_config = {"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": _EOS_TEXT, "chat_template": _TEMPLATE}
    config = {
        "architectures": ["LlamaForCausalLM"],
        "model_type": "llama",
        "dtype": "bfloat16",
        "num_hidden_layers": 1,
        "max_position_embeddings": 2**20,
        "vocab_size": len(tokens),
        "bos_token_id": None,
        "eos_token_id": EOS,
    }
    (folder / "tokenizer_config.json").write_text(json.dumps(tokenizer_config), encoding="utf-8")
    (folder / "config.json").write_text(json.dumps(config), encoding="utf-8")
