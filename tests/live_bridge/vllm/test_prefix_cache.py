"""Real vLLM caches a prompt only for its author, at the own engine and at a peer's."""

import json
from types import SimpleNamespace

import pytest

from tests.live_bridge.api.helpers import keys_file
from tests.live_bridge.real_nodes import Engine, running_nodes, steady
from tests.live_bridge.vllm.servers import serving

pytestmark = pytest.mark.live
PROMPT_FIELDS = {
    "/v1/chat/completions": lambda text: {"messages": [{"role": "user", "content": text}]},
    "/v1/completions": lambda text: {"prompt": text},
    "/v1/responses": lambda text: {"input": text, "max_output_tokens": 16, "store": False},
    "/v1/messages": lambda text: {"messages": [{"role": "user", "content": text}]},
}


@pytest.fixture
def vllm(tiny_model, tmp_path):
    """URL of a server that reports cached tokens."""
    with serving(tiny_model, tmp_path / "engine.log", ["--load-format", "dummy", "--enable-prompt-tokens-details"]) as url:
        yield url


def cached_tokens(usage):
    details = usage.get("prompt_tokens_details") or usage.get("input_tokens_details") or {}
    return usage.get("cache_read_input_tokens") or details.get("cached_tokens") or 0


async def test_only_its_author_finds_a_prompt_in_the_cache(vllm, tmp_path):
    async def cached(at, key, path):
        body = {"model": "m", "max_tokens": 1} | PROMPT_FIELDS[path](f"{path}: " + "Our offer is 41,500. " * 60)
        with await nodes.client.request("POST", nodes.urls[at] + path, [(b"x-api-key", key)], json.dumps(body).encode()) as reply:
            return cached_tokens(json.loads(await reply.body(1 << 20))["usage"])

    settings = steady() | {"api": {"keys_file": keys_file(tmp_path)}}
    async with Engine(model="other") as other, running_nodes(tmp_path, [SimpleNamespace(url=vllm), other], **settings) as nodes:
        for at, place in enumerate(("own engine", "through a peer")):
            for path in PROMPT_FIELDS:
                first, guess, repetition = [await cached(at, key, path) for key in (b"first", b"other", b"second")]
                print(f"{place}, {path}: first {first}, another user's copy {guess}, the author's repetition {repetition}")
                assert first == guess == 0 < repetition
