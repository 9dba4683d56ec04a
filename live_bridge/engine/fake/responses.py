"""Writes responses in the JSON of OpenAI's and Anthropic's APIs as vLLM does. The text of a fake engine has no meaning.

Each answer ends with a tag of its engine's quality, and a judge compares the tags: in duels between fake engines, votes follow the
same logistic probabilities as in the simulator (market/duel.py).
"""

import hashlib
import re
from typing import Any

import orjson

from wwwserve.market.duel import FOR_A, sample_vote

WORDS = re.findall(
    rb" [a-z]+", b" the market of many small engines answers as fast as one large engine would answer had it the room"
)
"""The repeated text; nothing in it needs escaping in JSON."""
DONE = b"data: [DONE]\n\n"
STOP_REASONS = {"stop": "end_turn", "length": "max_tokens"}
_MARK = "\x00"
FENCED = re.compile(r"<<ANSWER ([AB]) [0-9a-f]+>>\n(.*?)\n<<END ANSWER", re.DOTALL)
"""The prompt format of live_bridge/duels/judge_server.py."""
MARK = re.compile(r"\[quality=(-?[0-9]+\.[0-9]+)\]\s*$")
SCALE = 1.0
"""Quality difference that changes the odds by a factor of e: judge_temperature in conf/market/_base.yaml."""
ASKED = b"<<ANSWER A "


def words(start: int, count: int) -> list[bytes]:
    """Return the words of an answer from the `start`-th on, one per token; the same start gives the same words."""
    start %= len(WORDS)
    return (WORDS * ((start + count) // len(WORDS) + 1))[start : start + count]


class ResponseFormat:
    """The format of one response: chat or completion."""

    done = DONE

    def __init__(self, answer_id: str, created: int, model: str, *, chat: bool) -> None:
        """Take the id of the response.

        created   s since 1970
        """
        self.chat = chat
        self._kind = "chat.completion" if chat else "text_completion"
        self._head = {"id": answer_id, "created": created, "model": model}

    def whole(self, texts: list[str], reasons: list[str], usage: dict[str, int]) -> bytes:
        """Return a response that is not streamed."""
        choices = [self._choice(index, text, reason) for index, (text, reason) in enumerate(zip(texts, reasons, strict=True))]
        counts = {**usage, "prompt_tokens_details": None, "completion_tokens_details": None}
        rest = {"service_tier": None, "system_fingerprint": None, "usage": counts}
        absent = dict.fromkeys(("kv_transfer_params", "ec_transfer_params", "metrics"))
        if self.chat:
            absent |= dict.fromkeys(("prompt_logprobs", "prompt_token_ids", "prompt_text"))
        return orjson.dumps({**self._opening(""), "choices": choices, **rest, **absent})

    def _opening(self, suffix: str) -> dict[str, Any]:
        kind = self._kind + suffix if self.chat else self._kind
        return {"id": self._head["id"], "object": kind, "created": self._head["created"], "model": self._head["model"]}

    def _choice(self, index: int, text: str, reason: str) -> dict[str, Any]:
        content: dict[str, Any] = {"text": text}
        absent = dict.fromkeys(("token_ids", "routed_experts"))
        if self.chat:
            silent = dict.fromkeys(("refusal", "annotations", "audio", "function_call", "reasoning"))
            content = {"message": {"role": "assistant", "content": text, **silent}}
        else:
            absent |= dict.fromkeys(("prompt_logprobs", "prompt_token_ids"))
        return {"index": index, **content, "logprobs": None, "finish_reason": reason, "stop_reason": None, **absent}

    def first(self, index: int, prompt_tokens: int = 0) -> bytes:
        """Return the first event of a chat's stream."""
        if not self.chat:
            return b""
        choice = {"index": index, "delta": {"role": "assistant", "content": ""}, "logprobs": None, "finish_reason": None}
        absent = {"prompt_token_ids": None, "prompt_text": None}
        return b"data: %b\n\n" % orjson.dumps({**self._opening(".chunk"), "choices": [choice], **absent})

    def pieces(self, index: int) -> tuple[bytes, bytes]:
        """Return an event in two halves, between which a plain word is inserted."""
        head, tail = self.last(index, _MARK, None).split(orjson.dumps(_MARK)[1:-1])
        return head, tail

    def last(self, index: int, text: str, reason: str | None) -> bytes:
        """Return the event with the last words of a choice."""
        if self.chat:
            choice: dict[str, Any] = {
                "index": index,
                "delta": {"content": text},
                "logprobs": None,
                "finish_reason": reason,
                "token_ids": None,
            }
            if reason is not None:
                choice["stop_reason"] = None
        else:
            choice = {"index": index, "text": text, "logprobs": None, "finish_reason": reason, "stop_reason": None}
            choice |= {"prompt_token_ids": None, "token_ids": None}
        return b"data: %b\n\n" % orjson.dumps({**self._opening(".chunk"), "choices": [choice]})

    def error_event(self, body: bytes) -> bytes:
        return b"data: %b\n\n" % body + DONE

    def usage_event(self, usage: dict[str, int]) -> bytes:
        """Return the event with the token counts of a stream."""
        return b"data: %b\n\n" % orjson.dumps({**self._opening(".chunk"), "choices": [], "usage": usage})


def with_usage(event: bytes, prompt: int, completion: int) -> bytes:
    """Add the token counts of its choice to an event."""
    return b'%b,"usage":%b}\n\n' % (event[:-3], orjson.dumps(usage_of(prompt, completion)))


class ResponsesFormat(ResponseFormat):
    """The format of a response of /v1/responses."""

    def whole(self, texts: list[str], reasons: list[str], usage: dict[str, int]) -> bytes:
        content = [{"type": "output_text", "text": texts[0], "annotations": []}]
        message = {"type": "message", "id": "msg", "role": "assistant", "status": "completed", "content": content}
        counts = {
            "input_tokens": usage["prompt_tokens"],
            "output_tokens": usage["completion_tokens"],
            "total_tokens": usage["total_tokens"],
        }
        head = {"id": self._head["id"], "object": "response", "created_at": self._head["created"], "model": self._head["model"]}
        return orjson.dumps({**head, "status": "completed", "error": None, "output": [message], "usage": counts})


class MessagesFormat(ResponseFormat):
    """The format of a response of /v1/messages, with one block of text."""

    done = b'event: message_stop\ndata: {"type":"message_stop"}\n\n'
    _reason = "stop"

    def _message(self, content: list[dict[str, str]], reason: str | None, usage: dict[str, int]) -> dict[str, Any]:
        head = {"id": self._head["id"], "type": "message", "role": "assistant", "model": self._head["model"]}
        counts = {"input_tokens": usage["prompt_tokens"], "output_tokens": usage["completion_tokens"]}
        return {**head, "content": content, "stop_reason": reason and STOP_REASONS[reason], "stop_sequence": None, "usage": counts}

    def whole(self, texts: list[str], reasons: list[str], usage: dict[str, int]) -> bytes:
        return orjson.dumps(self._message([{"type": "text", "text": texts[0]}], reasons[0], usage))

    def first(self, index: int, prompt_tokens: int = 0) -> bytes:
        start = _named_event("message_start", message=self._message([], None, usage_of(prompt_tokens, 0)))
        return start + _named_event("content_block_start", index=0, content_block={"type": "text", "text": ""})

    def last(self, index: int, text: str, reason: str | None) -> bytes:
        self._reason = reason or self._reason
        return _named_event("content_block_delta", index=0, delta={"type": "text_delta", "text": text})

    def error_event(self, body: bytes) -> bytes:
        return _named_event("error", **orjson.loads(body))

    def usage_event(self, usage: dict[str, int]) -> bytes:
        message = self._message([], self._reason, usage)
        end = _named_event("message_delta", delta={"stop_reason": message["stop_reason"]}, usage=message["usage"])
        return _named_event("content_block_stop", index=0) + end


def _named_event(kind: str, **content: Any) -> bytes:
    return b"event: %b\ndata: %b\n\n" % (kind.encode(), orjson.dumps({"type": kind, **content}))


class EmbeddingsFormat(ResponseFormat):
    """The format of a response of /v1/embeddings: a short vector for each input, which means nothing."""

    def whole(self, texts: list[str], reasons: list[str], usage: dict[str, int]) -> bytes:
        data = [{"object": "embedding", "index": index, "embedding": [1.0, 0.0, 0.0, 0.0]} for index in range(len(texts))]
        counts = usage_of(usage["prompt_tokens"], 0)
        return orjson.dumps({"object": "list", "model": self._head["model"], "data": data, "usage": counts})


def usage_of(prompt: int, completion: int) -> dict[str, int]:
    """Return the token counts in the format of OpenAI's API."""
    return {"prompt_tokens": prompt, "total_tokens": prompt + completion, "completion_tokens": completion}


def quality_tag(quality: float) -> bytes:
    """Return the last token of an engine's answers."""
    return b" [quality=%.4f]" % quality


def judge_reply(body: bytes, seed: int) -> bytes | None:
    """Answer a judge's prompt with A or B; None for other requests, and when an answer has no tag.

    seed   seed of the judge: judges can differ, but each one decides the same whichever answer is shown first
    """
    if ASKED not in body:
        return None
    answers = dict(FENCED.findall(_content(body)))
    marks = {name: MARK.search(text) for name, text in answers.items()}
    a, b = marks.get("A"), marks.get("B")
    if a is None or b is None:
        return None
    swapped = answers["B"] < answers["A"]
    first, second = (b, a) if swapped else (a, b)
    pair = f"{seed}\n{min(answers.values())}\n{max(answers.values())}"
    u = (int.from_bytes(hashlib.sha256(pair.encode()).digest()[:6], "big") + 0.5) / 2.0**48
    wins = sample_vote(float(first[1]), float(second[1]), SCALE, u) == FOR_A
    return b"A" if wins != swapped else b"B"


def _content(body: bytes) -> str:
    """Return the text of all messages of a chat."""
    messages = orjson.loads(body).get("messages") or []
    return "\n".join(one["content"] for one in messages if isinstance(one, dict) and isinstance(one.get("content"), str))
