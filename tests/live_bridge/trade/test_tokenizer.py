"""A buyer without the model verifies counts with its tokenizer, or else says that it cannot."""

import json
from unittest.mock import AsyncMock, Mock

import pytest
import tokenizers

from live_bridge.execution.request import parse_request
from live_bridge.http.types import Request
from live_bridge.trade import buyer, counts
from live_bridge.trade.bounds import COUNT_FACTOR, bounds_of
from live_bridge.trade.tokenizer import Tokenizers
from tests.live_bridge.trade.cases import CHAT, chat, question, stream
from tests.live_bridge.trade.traders import BUYER, OUTPUT_MICRO, PROMPT_MICRO, rows_of, traders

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


@pytest.mark.parametrize("variable", ["HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE"])
@pytest.mark.long
def test_tokenizers_are_found_in_the_hugging_face_cache_and_nowhere_outside(tmp_path, monkeypatch, variable):
    monkeypatch.delenv("HF_HUB_CACHE", raising=False)
    monkeypatch.setenv(variable, str(tmp_path / "hub"))
    for folder in ("hub/models--org--name/snapshots/abc", "outside", "own/models/local"):
        save_tokenizer(tmp_path / folder)
    available = Tokenizers(tmp_path / "own")
    assert available.of("org/name") and available.of("/models/local")
    assert not any(map(available.of, ("../outside", str(tmp_path / "outside"), "org/*", "", "a" * 300, "a\0")))


async def prompt_count(path, request, **counters):
    body = json.dumps(request).encode()
    facts = parse_request(Request("POST", path, "", [], body), 1024, 1)
    meter = counts.TokenMeter(path, facts, bounds_of(path, body, facts, frozenset()), **counters)
    await meter.count_prompt(body)
    return meter.prompt


async def test_the_own_engine_counts_the_prompt_that_a_chat_completion_would_render():
    client = Mock(post=AsyncMock(return_value=(200, b'{"count": 3006}')))
    client.engines.pick.return_value = Mock(models=["m"], adapter=Mock(kind="vllm"))
    same = {"model": "m", "add_generation_prompt": False, "continue_final_message": True}
    request = {"messages": [{"reasoning_content": "hmm"}], "reasoning_effort": "max", "chat_template_kwargs": {"thinking": True}}
    assert (await prompt_count(CHAT, same | request, client=client)).tokens == 3006
    options = {"thinking": True, "enable_thinking": True, "reasoning_effort": "max"}
    assert json.loads(client.post.call_args.args[1]) == same | {"messages": [{"reasoning": "hmm"}], "chat_template_kwargs": options}


ARGUMENTS = dict.fromkeys("abcdef", 1)
CALL = {"name": "search", "arguments": json.dumps(ARGUMENTS)}


@pytest.mark.parametrize(
    ("path", "body", "honest_tokens"),
    [
        (CHAT, question(), 530),
        (CHAT, question(model="mistralai/Devstral-Small-2507"), 1309),
        (CHAT, {"messages": question()["messages"] * 200}, 3600),
        (CHAT, {"messages": [{"tool_calls": [{"function": CALL}]}] * 30}, 7000),
        ("/v1/responses", {"input": [CALL] * 30}, 7000),
        ("/v1/messages", {"messages": [{"content": [{"type": "tool_use", "input": ARGUMENTS}]}] * 30}, 7000),
        ("/v1/messages", {"messages": [{"content": [{"type": "tool_use", "input": {"rows": [1] * 2000}}]}]}, 6000),
    ],
)
@pytest.mark.long
async def test_the_limit_covers_what_chat_templates_add(path, body, honest_tokens):
    by_words = Mock(count=AsyncMock(side_effect=lambda text: len(text.split())))
    for tokenizer in (None, by_words):
        assert honest_tokens <= (await prompt_count(path, body, tokenizer=tokenizer)).limit < COUNT_FACTOR * honest_tokens
