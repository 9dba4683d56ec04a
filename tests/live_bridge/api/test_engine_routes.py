"""Anthropic's API, and the routes that go to the own engine, under the node's keys and limits."""

import json
from hashlib import sha256
from pathlib import Path
from unittest.mock import ANY

import pytest

from live_bridge.duels.coordinator import answer_text
from live_bridge.http.server import Response
from live_bridge.http.types import Request
from tests.live_bridge.api.sites import site
from tests.live_bridge.real_nodes import ALWAYS, EVENTS, JSON, NEVER, Engine, running_nodes, steady

KEY = [(b"x-api-key", b"sk-ann")]
MESSAGE = b"".join(
    f"event: {event['type']}\ndata: {json.dumps(event)}\n\n".encode()
    for event in (
        {"type": "message_start", "message": {"usage": {"input_tokens": 9, "output_tokens": 0}}},
        {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "one two"}},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"input_tokens": 9, "output_tokens": 2}},
        {"type": "message_stop"},
    )
)


async def versatile(request: Request, response: Response) -> None:
    if request.path == "/v1/messages":
        response.send(200, EVENTS, MESSAGE)
    elif b"resp_none" in request.body:
        response.send(404, JSON, b'{"error":{"message":"Response with id resp_none not found"}}')
    else:
        response.send(200, JSON, json.dumps({"usage": {"prompt_tokens": 10**6 if "rerank" in request.path else 1}}).encode())


@pytest.mark.promise("V2")
@pytest.mark.long
async def test_messages_are_delegated_and_other_routes_stay_with_the_own_engine(tmp_path: Path) -> None:
    (tmp_path / "keys").write_text(f"{sha256(b'sk-ann').hexdigest()} ann - - 5000\n")
    settings = steady() | {"api": {"keys_file": str(tmp_path / "keys")}, "policy": [ALWAYS, NEVER]}
    async with Engine(versatile) as mine, Engine(versatile) as theirs, running_nodes(tmp_path, [mine, theirs], **settings) as nodes:
        status, error, _ = await nodes.ask(path="/v1/messages")
        assert (status, error["type"], error["error"]["type"]) == (401, "error", "authentication_error")
        assert (await nodes.ask(path="/tokenize"))[0] == 401

        assert (await nodes.ask(path="/v1/messages?beta=true", headers=KEY, stream=True))[1] == MESSAGE
        name = 'wwwserve_key_tokens_total{key="ann",model="stub",type="%s"}'
        assert [await nodes.metric(name % kind) for kind in ("prompt", "completion")] == [9, 2]

        form = b"multipart/form-data; boundary=cut"
        paths = ["/v1/responses", "/v1/responses/resp_1/cancel", "/v1/rerank", "/score", "/tokenize", "/sleep"]
        await nodes.ask(path="/v1/audio/transcriptions?a=b", headers=[*KEY, (b"content-type", form)])
        assert [(await nodes.ask(path=path, headers=KEY))[0] for path in paths] == [200, 404, 200, 429, 200, 403]
        audio = mine.asked[0]
        assert (audio.query, audio.header(b"content-type"), audio.header(b"x-api-key")) == ("a=b", form, None)
        assert [request.path for request in theirs.asked] == ["/v1/messages"]


async def test_a_decision_reaches_the_engine_without_a_priority_field_and_no_checkpoint_route_does(tmp_path: Path) -> None:
    async with site(tmp_path, **{"engine.priority_scheduling": True}) as own:
        body = b'{"model":"m","input":"hi","questions":[{"type":"predicate","instructions":"Why?"}]}'
        for path, status in ("/v1/decisions", 200), ("/checkpoint/prepare", 403), ("/v1/fault_tolerance/apply", 403):
            with await own.client.request("POST", own.url + path, [(b"x-api-key", b"ample")], body) as reply:
                assert reply.status == status
        assert own.engines[0].asked[-1].path == "/v1/decisions"
        assert json.loads(own.engines[0].asked[-1].body) == json.loads(body) | {"cache_salt": ANY}


def test_judges_read_a_message() -> None:
    assert answer_text(MESSAGE) == answer_text(b'{"type":"message","content":[{"type":"text","text":"one two"}]}') == "one two"
