"""A stored response is private to the API key that made it."""

import json
import signal
from hashlib import sha256

import pytest

from live_bridge.api import stored_responses
from live_bridge.api.auth import ApiKey
from live_bridge.api.stored_responses import OWNERS_FILE, IdRecorder, ResponseOwners
from live_bridge.execution.request import RESPONSES, BadRequestError
from tests.live_bridge.real_nodes import EVENTS, JSON, Engine, running_nodes

ANN, BOB = (ApiKey(name.encode(), name, 0, None, revoked=False) for name in ("ann", "bob"))


def owned(owners, user, *ids):
    def is_owned(stored_id):
        try:
            owners.require(stored_id, user)
        except BadRequestError:
            return False
        return True

    return [*filter(is_owned, ids)]


async def storing(request, response):
    body = json.loads(request.body or "{}")
    if body.get("previous_response_id") == "resp_none" or request.path.endswith("/mine"):
        response.send(404, JSON, b'{"error":{"message":"resp_none not found"}}')
    elif body.get("stream"):
        response.start(200, EVENTS)
        for event in (
            {"type": "response.created", "response": {"id": "resp_stream"}},
            {"type": "response.output_text.delta", "delta": "a"},
            {"type": "response.output_item.done", "item": {"id": "msg_stream"}},
            {"type": "response.completed", "response": {"id": "resp_stream"}},
        ):
            await response.write(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n".encode())
        response.end()
    else:
        output = [{"id": "msg_background"}] if request.method == "GET" else []
        response.send(200, JSON, json.dumps({"id": "resp_background", "output": output}).encode())


async def test_only_its_key_uses_a_stored_response_also_after_a_restart(tmp_path):
    async def call(name, method, path="", **body):
        headers, content = [(b"x-api-key", name)], json.dumps(body).encode() if body else b""
        with await nodes.client.request(method, nodes.urls[0] + RESPONSES + path, headers, content) as reply:
            await reply.body(1 << 20)
            return reply.status

    async def statuses(name, kind):
        routes = ("GET", ""), ("GET", "/input_items"), ("POST", "/cancel"), ("DELETE", "")
        bodies = {"previous_response_id": f"resp_{kind}"}, {"input": [{"id": f"msg_{kind}"}]}
        by_path = {await call(name, method, f"/resp_{kind}{rest}") for method, rest in routes}
        return by_path | {await call(name, "POST", path, **body) for body in bodies for path in ("", "/input_tokens")}

    keys = tmp_path / "keys"
    keys.write_text("".join(f"{sha256(name.encode()).hexdigest()} {name} - -\n" for name in ("ann", "bob")))
    async with Engine(storing) as engine, running_nodes(tmp_path, [engine], api={"keys_file": str(keys)}) as nodes:
        assert [await call(b"ann", "POST", input="a", **{mode: True}) for mode in ("stream", "background")] == [200, 200]
        await nodes.tell(0, signal.SIGKILL)
        await nodes.revive(0)
        for kind in ("stream", "background"):
            assert await statuses(b"ann", kind) == {200}
            assert await statuses(b"bob", kind) == {404}
        chosen = "resp_stream", "resp_older_than_the_keys", "mine"
        assert [await call(b"bob", "POST", input="a", request_id=name) for name in chosen] == [400, 400, 200]


def test_ids_that_a_client_has_written_are_not_its_own(tmp_path):
    owners = ResponseOwners(tmp_path)
    recorder = IdRecorder(owners, ANN)
    for byte in b'data: {"response": {"metadata": {"id": "echo"}, "id": "resp", "output": [{"id": "msg"}]}}\n\n':
        recorder.feed(bytes([byte]))
    assert owned(owners, ANN, "echo", "resp", "msg") == ["resp", "msg"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_the_first_owner_stays_and_the_oldest_ids_become_unknown(tmp_path, monkeypatch, is_damaged):
    monkeypatch.setattr(stored_responses, "MAX_UNSAVED_IDS" if is_damaged else "MAX_IDS", 2)
    if is_damaged:
        (tmp_path / OWNERS_FILE).write_text("no database")
    owners = ResponseOwners(tmp_path)
    owners.record("abc", ANN)
    owners.record("c", BOB)
    assert (owned(owners, ANN, *"abc"), owned(owners, BOB, *"abc")) == (["b", "c"], [])
