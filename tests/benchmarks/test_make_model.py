"""Small models: what is written is what was meant, bit by bit; that engines serve it is shown in tests/live_bridge/vllm."""

import json
from pathlib import Path

import pytest

from benchmarks.live import make_model


def test_every_byte_has_a_letter_of_its_own() -> None:
    letters = make_model.byte_letters()
    assert len(set(letters)) == 256
    assert letters[ord("A")] == "A" and letters[ord(" ")] == "Ġ" and letters[ord("\n")] == "Ċ"
    assert all(letter.isprintable() and not letter.isspace() for letter in letters)


@pytest.mark.parametrize(("hidden", "heads", "keys"), [(128, 2, 2), (768, 12, 3), (256, 4, 1)])
def test_a_random_model_is_described_whole(hidden: int, heads: int, keys: int, tmp_path: Path) -> None:
    words = ["--hidden", str(hidden), "--layers", "3", "--context", "512", "--out", str(tmp_path / "m")]
    assert make_model.main(words) == 0
    config, generation, tokenizer, settings = (
        json.loads((tmp_path / "m" / f"{name}.json").read_text(encoding="utf-8"))
        for name in ("config", "generation_config", "tokenizer", "tokenizer_config")
    )
    assert (config["num_attention_heads"], config["num_key_value_heads"], config["head_dim"]) == (heads, keys, 64)
    assert (config["num_hidden_layers"], config["max_position_embeddings"]) == (3, 512)
    assert config["vocab_size"] == len(tokenizer["model"]["vocab"])
    vocabulary = tokenizer["model"]["vocab"]
    assert sorted(vocabulary.values()) == list(range(len(vocabulary)))
    for pair in tokenizer["model"]["merges"]:
        assert {*pair, "".join(pair)} <= set(vocabulary)
    assert settings["eos_token"] == "</s>" and vocabulary["</s>"] == generation["eos_token_id"] == 1
