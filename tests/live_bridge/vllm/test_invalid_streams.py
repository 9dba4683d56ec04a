"""vLLM finds an invalid JSON schema only after a stream has begun, and reports that differently on each route."""

import json

import pytest

from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON

pytestmark = pytest.mark.live
FORMAT = {"type": "json_schema", "name": "a", "schema": {"type": "object", "properties": {"name": {"type": "strnig"}}}}
CHAT = {"messages": [{"role": "user", "content": "hi"}], "max_tokens": 20}
REQUESTS = {
    "/v1/chat/completions": CHAT | {"response_format": {"type": "json_schema", "json_schema": FORMAT}},
    "/v1/messages": CHAT | {"output_config": {"format": FORMAT}},
    "/v1/responses": {"input": "hi", "max_output_tokens": 20, "text": {"format": FORMAT}},
}


@pytest.mark.parametrize("path", REQUESTS)
async def test_an_invalid_schema_in_a_stream_is_no_fault_of_the_engine(node, path):
    body = json.dumps(REQUESTS[path] | {"model": "m", "stream": True}).encode()
    async with HttpClient() as client:
        with await client.request("POST", node + path, JSON, body, first_byte_timeout_s=60.0) as reply:
            answer = await reply.body(1 << 20)
        assert b"error" in answer and b"400" in answer
        with await client.request("GET", f"{node}/status") as reply:
            assert json.loads(await reply.body(1 << 20))["faults"] == {}
