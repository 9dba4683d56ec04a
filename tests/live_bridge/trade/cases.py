"""Requests and answers of the routes that members trade."""

from typing import Any, NamedTuple

from tests.live_bridge.trade.traders import event

CHAT, TEXT, SAID = "/v1/chat/completions", " the cat" * 100, " word" * 20
DONE = b"data: [DONE]\n\n"


class Case(NamedTuple):
    path: str
    request: dict
    answer: Any
    prompt: int
    output: int
    needs_permission: bool = False  # by peers.allowed_fields


def usage(prompt, output):
    return {"usage": {"prompt_tokens": prompt, "completion_tokens": output}}


def question(content="hi", **options):
    return {"messages": [{"role": "user", "content": content}], "max_tokens": 2000} | options


def chat(request, prompt=12, output=21, text=SAID, path=CHAT, needs_permission=False, **message):
    answer = {"choices": [{"message": {"content": text} | message}] * request.get("n", 1)} | usage(prompt, output)
    return Case(path, request, answer, prompt, output, needs_permission)


def stream(request, prompt, output, texts=(" word",) * 20):
    events = [event({"choices": [{"index": 0, "delta": {"content": text}, "finish_reason": None}]}) for text in texts]
    raw = b"".join([*events, event({"choices": []} | usage(prompt, output)), DONE])
    return Case(CHAT, request | {"stream": True}, [raw[at : at + 500] for at in range(0, len(raw), 500)], prompt, output)
