"""An engine that answers at once, or in 64 chunks 10 ms apart: `python -m benchmarks.gateway.stub_engine PORT`."""

import asyncio
import sys
import time

import orjson
import uvloop

from live_bridge.http.server import HttpServer, Response
from live_bridge.http.types import JSON, Request

CHUNKS, GAP_S = 64, 0.01


def _completion(kind: str, choice: dict[str, object], **more: object) -> bytes:
    choice = {"index": 0, "logprobs": None, "finish_reason": None} | choice
    return orjson.dumps({"id": "chatcmpl-0123456789", "object": kind, "created": 1, "model": "mock", "choices": [choice], **more})


MESSAGE = {"role": "assistant", "content": "word " * 32, "tool_calls": []}
USAGE = {"prompt_tokens": 16, "completion_tokens": 32, "total_tokens": 48}
CHAT = _completion("chat.completion", {"message": MESSAGE, "finish_reason": "stop"}, usage=USAGE)
CHUNK = b"data: %b\n\n" % _completion("chat.completion.chunk", {"delta": {"content": " word"}})
LAST = b"data: %b\n\ndata: [DONE]\n\n" % _completion("chat.completion.chunk", {"delta": {}, "finish_reason": "stop"})
PAGES = {
    "/v1/models": orjson.dumps({"object": "list", "data": [{"id": "mock", "object": "model", "created": 1, "owned_by": "mock"}]}),
    **dict.fromkeys(("/health", "/get_model_info", "/get_server_info", "/server_info"), b"{}"),
}


async def answer(request: Request, response: Response) -> None:
    if request.path != "/v1/chat/completions":
        response.send(200 if request.path in PAGES else 404, JSON, PAGES.get(request.path, b""))
    elif not orjson.loads(request.body).get("stream"):
        response.send(200, JSON, CHAT)
    else:
        start_s = time.monotonic()
        response.start(200, [(b"content-type", b"text/event-stream; charset=utf-8")])
        for index in range(1, CHUNKS):
            await response.write(CHUNK)
            await asyncio.sleep(start_s + index * GAP_S - time.monotonic())
        await response.write(LAST)
        response.end()


async def serve(port: int) -> None:
    await HttpServer(answer).listen("127.0.0.1", port)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(int(sys.argv[1])))
