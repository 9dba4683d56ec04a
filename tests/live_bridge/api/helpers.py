"""What tests of the API share: an engine that answers as vLLM does, the official client, and jobs that fail."""

import json
from hashlib import sha256
from typing import Any

from openai import AsyncOpenAI

from live_bridge.api.resume import ResumableWriter
from live_bridge.execution.attempt import Attempt, Failure, failure_of
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ALL_USAGE, parse_request
from live_bridge.execution.writers import StreamWriter
from live_bridge.http.server import Response
from live_bridge.http.types import ConnectionBroken, Request
from tests.live_bridge.real_nodes import EVENTS, JSON, PATIENCE_S

MESSAGES = [{"role": "system", "content": "Kurz."}, {"role": "user", "content": [{"type": "text", "text": "Wie heißt du? 🙂"}]}]
TOKENS = ("Ich", " heiße", " Ωλ🙂", "")
USAGE = {"prompt_tokens": 9, "completion_tokens": 4, "total_tokens": 13, "prompt_tokens_details": None}
TOOLS = {"tools": [{"type": "function", "function": {"name": "look_up"}}]}


KEYS = {"first": "annabel", "second": "annabel", "other": "bob"}


def keys_file(folder):
    file = folder / "keys"
    file.write_text("".join(f"{sha256(key.encode()).hexdigest()} {name} - -\n" for key, name in KEYS.items()))
    return str(file)


def logprob(token: str) -> dict[str, Any]:
    """Of a token of a chat, beside that of another."""
    top = [{"token": token, "logprob": -0.25, "bytes": list(token.encode())}, {"token": " x", "logprob": -7.5, "bytes": None}]
    return top[0] | {"top_logprobs": top}


def chat_choice(asked: dict[str, Any], tokens: tuple[str, ...], part: bool) -> dict[str, Any]:
    """What a choice of a chat says."""
    content: dict[str, Any] = {"role": "assistant", "content": "".join(tokens)}
    if "tools" in asked:
        content["tool_calls"] = [
            {"index": 0, "id": "c1", "type": "function", "function": {"name": "look_up", "arguments": '{"q":"Ω'}}
        ]
    logprobs = {"content": [logprob(token) for token in tokens], "refusal": None} if asked.get("logprobs") else None
    return {"delta" if part else "message": content, "logprobs": logprobs}


def text_choice(asked: dict[str, Any], tokens: tuple[str, ...]) -> dict[str, Any]:
    """What a choice of a completion says."""
    lists = {
        "tokens": list(tokens),
        "token_logprobs": [-0.25] * len(tokens),
        "top_logprobs": None,
        "text_offset": [0] * len(tokens),
    }
    return {"text": "".join(tokens), "logprobs": lists if asked.get("logprobs") else None}


async def as_vllm(request: Request, response: Response) -> None:
    """Answer a chat or a completion, whole or streamed, with all that was asked for, and say what was asked."""
    asked, chat = json.loads(request.body), request.path.endswith("chat/completions")
    head = {
        "id": "cmpl-7",
        "created": 1_790_000_000,
        "model": asked["model"],
        "object": "chat.completion" if chat else "text_completion",
    }

    def answer(tokens: tuple[str, ...], numbers: range, part: bool) -> dict[str, Any]:
        content = chat_choice(asked, tokens, part) if chat else text_choice(asked, tokens)
        choices = [{"index": k, "finish_reason": None if part and tokens[0] else "stop"} | content for k in numbers]
        seen = {name: value for name, value in asked.items() if name not in ("stream_options", "cache_salt")}  # the node sets them
        return head | {"choices": choices, "kv_transfer_params": None, "asked": seen}

    numbers = range(asked.get("n") or 1)
    if not asked.get("stream"):
        more = [(b"x-request-id", b"of-the-engine"), (b"x-odd", b"\xe9")]
        response.send(200, JSON + more, json.dumps(answer(TOKENS, numbers, part=False) | {"usage": USAGE}).encode())
        return
    head["object"] = "chat.completion.chunk" if chat else "text_completion"
    events = [answer((token,), range(k, k + 1), part=True) for token in TOKENS for k in numbers]
    if asked.get("stream_options"):
        events.append(head | {"choices": [], "usage": USAGE})
    response.start(200, EVENTS)
    for event in events:
        await response.write(b"data: " + json.dumps(event, ensure_ascii=False).encode() + b"\n\n")
    await response.write(b"data: [DONE]\n\n")
    response.end()


def user_of(url: str) -> AsyncOpenAI:
    from openai import AsyncOpenAI

    return AsyncOpenAI(base_url=f"{url}/v1", api_key="sk-secret", max_retries=0, timeout=PATIENCE_S)


class Sink:
    """What the client gets."""

    def __init__(self) -> None:
        self.text, self.cuts, self.heads = b"", list[tuple[str, int]](), 0

    async def head(self, *_: Any) -> None:
        self.heads += 1

    async def end(self) -> None: ...

    async def write(self, chunk: bytes) -> None:
        self.text += chunk

    async def cut(self, code: str, tokens: int) -> None:
        self.cuts.append((code, tokens))


def job_of(path: str = "/v1/completions", **body: Any) -> InFlightRequest:
    request = Request("POST", path, "", [], json.dumps({"stream": True, "max_tokens": 9, **body}).encode())
    return InFlightRequest.of("r1", request, parse_request(request, 100, 0), 0.0)


async def broken(job: InFlightRequest, *pieces: bytes) -> tuple[ResumableWriter, Sink]:
    """An answer that breaks off after these pieces."""
    sink = Sink()
    writer = ResumableWriter(sink, job)  # type: ignore[arg-type]
    await execution(writer, job, *pieces)
    return writer, sink


async def execution(writer: ResumableWriter, job: InFlightRequest, *pieces: bytes) -> None:
    """Answer with these pieces, then fail."""
    stream = StreamWriter(writer, job, lambda: 1.0, 200, [], ALL_USAGE)
    for piece in pieces:
        await stream.write(piece)
    await stream.cut(ConnectionBroken("gone"))


def failed(executor, how, **fields):
    """`how` is a Failure, a status, or 0 for no answer."""
    attempt = Attempt(executor, **fields)
    if how and isinstance(how, int):
        attempt.fail(failure_of(how), "", how, (how, [], b"{}"))
    else:
        attempt.fail(how or Failure.ERROR)
    return attempt


def job_with(fields):
    body = {"model": "m", "messages": [{"role": "user", "content": "hi"}], "max_tokens": 500} | fields
    request = Request("POST", "/v1/chat/completions", "", [], json.dumps(body).encode())
    return InFlightRequest.of("r", request, parse_request(request, 100, 0), 0.0)


async def error_event(request, response):
    response.send(200, EVENTS, b'data: {"error": {"message": "no parser", "code": 400}}\n\ndata: [DONE]\n\n')
