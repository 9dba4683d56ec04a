"""Audits against an engine whose tokens are letters, and whose likeliest one is always `a`."""

from pathlib import Path
from unittest.mock import Mock

import orjson
import pytest

from live_bridge.duels.audits import FAILURES, ModelAudits, is_greedy
from tests.live_bridge.real_nodes import ALWAYS, JSON, NEVER, Engine, running_nodes, steady, stream
from tests.live_bridge.schedulers import context

GREEDY = {"model": "stub", "prompt": "hi", "temperature": 0}


def reply(path: str, body: bytes, own: str = "aaa") -> bytes:
    request = orjson.loads(body)
    if path == "/tokenize":
        return orjson.dumps({"tokens": list(request["prompt"].encode())})
    tokens = request["prompt"] if "prompt_logprobs" in request else []
    rows = [{str(k): {"logprob": -1.0 - (k != 97), "decoded_token": chr(k)} for k in (97, token)} for token in tokens]
    return orjson.dumps({"choices": [{"text": own, "prompt_logprobs": rows}]})


@pytest.mark.parametrize(
    ("text", "own", "status", "verdict"),
    [
        ("a" * 64 + "beyond the bound", "a", 200, "passed"),
        ("abb", "a", 200, "failed"),
        ("", "a", 200, "failed"),
        ("abb", "abc", 200, "inconclusive"),
        ("abb", "a", 404, "inconclusive"),
    ],
)
async def test_an_answer_fails_only_where_that_of_the_own_engine_passes(text: str, own: str, status: int, verdict: str) -> None:
    async def post(path: str, body: bytes, *, is_private=False) -> tuple[int, bytes]:
        return status, reply(path, body, own)

    audits = ModelAudits(context(), Mock(post=post), Mock())
    await audits.check("ann", "/v1/completions", orjson.dumps(GREEDY), orjson.dumps({"choices": [{"text": text}]}))
    assert audits.report() == {"ann": {verdict: 1, "avoided": False}}


async def test_an_aborted_answer_of_the_own_engine_convicts_nobody() -> None:
    async def post(path: str, body: bytes, *, is_private=False) -> tuple[int, bytes]:
        return 200, reply(path, body, "a").replace(b'"text"', b'"finish_reason":"abort","text"')

    audits = ModelAudits(context(), Mock(post=post), Mock())
    await audits.check("ann", "/v1/completions", orjson.dumps(GREEDY), orjson.dumps({"choices": [{"text": "abb"}]}))
    assert audits.report() == {"ann": {"inconclusive": 1, "avoided": False}}


def test_another_split_of_the_same_text_is_no_failure() -> None:
    row = {"1": {"logprob": -9.0, "decoded_token": "ab"}}
    assert [is_greedy([1], [row | {"2": {"logprob": 0.0, "decoded_token": best}}]) for best in "ab"] == [True, False]


def test_only_plain_greedy_requests_are_audited() -> None:
    audits = ModelAudits(context(overrides={"audits.share": 1}), Mock(), Mock(own={"stub"}))
    changes = {"presence_penalty": 0}, {"temperature": None}, {"presence_penalty": 1}, {"logit_bias": {"1": 1}}
    facts = Mock(model="stub", choices=1, prompt=1)
    jobs = [Mock(path="/v1/completions", body=orjson.dumps(GREEDY | change), facts=facts) for change in changes]
    assert list(map(audits.selects, jobs)) == [True, False, False, False]


@pytest.mark.long
async def test_a_peer_that_fails_repeatedly_gets_no_more_requests(tmp_path: Path) -> None:
    async def honest(request, response) -> None:
        response.send(200, JSON, reply(request.path, request.body))

    async with (
        Engine(honest) as own,
        Engine(stream()) as cheat,
        running_nodes(tmp_path, [own, cheat], policy=[ALWAYS, NEVER], audits={"share": 1}, **steady()) as nodes,
    ):

        async def is_avoided() -> bool:
            await nodes.ask(stream=True, **GREEDY)
            return [*(await nodes.get("/status"))["audits"].values()] == [{"failed": FAILURES, "avoided": True}]

        await nodes.until(is_avoided)
        cheat.asked.clear()
        assert (await nodes.ask(**GREEDY))[0] == 200 and not cheat.asked
