"""The check of chat templates fails if a template adds more tokens than a buyer allows."""

import asyncio
from contextlib import closing

import pytest
import tokenizers

from benchmarks.chat_templates import check, load_templates
from live_bridge.trade.tokenizer import Tokenizer


@pytest.mark.long
@pytest.mark.parametrize(("words", "passes"), [(100, True), (1000, False)])
def test_only_a_template_within_the_allowance_passes(tmp_path, words, passes):
    by_word = tokenizers.Tokenizer(tokenizers.models.WordLevel({"?": 0}, unk_token="?"))
    by_word.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    by_word.save(str(tmp_path / "tokenizer.json"))
    (tmp_path / "model.jinja").write_text("word " * words + "{% for one in messages %}{{ one.content }} <|end|> {% endfor %}")
    with closing(Tokenizer(tmp_path / "tokenizer.json")) as tokenizer:
        assert asyncio.run(check(load_templates(tmp_path), tokenizer)) == passes
