"""A buyer without the model verifies counts with its tokenizer, or else says that it cannot."""

from unittest.mock import Mock

import pytest
import tokenizers

from live_bridge.trade import buyer, counts
from live_bridge.trade.tokenizer import Tokenizers
from tests.live_bridge.trade.test_routes import chat, question, stream
from tests.live_bridge.trade.test_statement import rows_of
from tests.live_bridge.trade.traders import BUYER, OUTPUT_MICRO, PROMPT_MICRO, traders

TEXT = " further measurements" * 500


def save_tokenizer(folder):
    """Each word is a token. As in many published files, truncation is on."""
    tokenizer = tokenizers.Tokenizer(tokenizers.models.WordLevel({"?": 0}, unk_token="?"))
    tokenizer.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    tokenizer.enable_truncation(128)
    folder.mkdir(parents=True)
    tokenizer.save(str(folder / "tokenizer.json"))


@pytest.mark.parametrize("file", ["valid", "damaged", "missing"])
async def test_doubled_counts_are_corrected_or_marked_as_unverified(tmp_path, monkeypatch, file):
    monkeypatch.setattr(counts, "TOKENIZE_S", 60.0)
    monkeypatch.setattr(buyer, "_LOG", Mock())
    if file != "missing":
        save_tokenizer(tmp_path / "tokenizers/m")
    if file == "damaged":
        (tmp_path / "tokenizers/m/tokenizer.json").write_text("<html>")
    async with traders({"data_dir": str(tmp_path)}) as pair:
        assert await pair.buy(*chat(question(TEXT), 1030, 1001, TEXT)[:3]) == 1030 * PROMPT_MICRO + 1001 * OUTPUT_MICRO
        prompt, output = (1001, 1000) if file == "valid" else (2000, 2000)
        for case in (chat(question(TEXT), 2000, 2000, TEXT), stream(question(TEXT), 2000, 2000, [TEXT])):
            assert await pair.buy(*case[:3]) == prompt * PROMPT_MICRO + output * OUTPUT_MICRO
        [row], _ = await rows_of(pair, BUYER)
        assert row["unverified"] == ("0.000000" if file == "valid" else row["spent"])
        buyer._LOG.warning.assert_called_once()


def test_tokenizers_are_found_in_the_hugging_face_cache_and_nowhere_outside(tmp_path, monkeypatch):
    monkeypatch.setenv("HF_HUB_CACHE", str(tmp_path / "hub"))
    for folder in ("hub/models--org--name/snapshots/abc", "outside", "own/models/local"):
        save_tokenizer(tmp_path / folder)
    available = Tokenizers(tmp_path / "own")
    assert available.of("org/name") and available.of("/models/local")
    assert not any(map(available.of, ("../outside", str(tmp_path / "outside"), "org/*", "", "a" * 300, "a\0")))
