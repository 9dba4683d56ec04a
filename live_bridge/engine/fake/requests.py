"""Parses requests of OpenAI's and Anthropic's APIs as far as they affect an engine's timing, and rejects what vLLM rejects."""

import math
from types import NoneType
from typing import Any, NamedTuple

import orjson
from pydantic import TypeAdapter, ValidationError

COMPLETION_TOKENS = 16
"""Default limit of a completion in tokens (as in OpenAI's API and vLLM)."""
MOST_CHOICES = 128
MAX_BIAS = 100
BYTES_PER_TOKEN = 4
"""Average length of a token: a common rule of thumb for English."""
MIMICKED_NOT = ("echo", "suffix", "logprobs", "top_logprobs", "prompt_logprobs", "use_beam_search")
"""Fields that would change an answer in a way that the fake engine does not support."""

FLAG: TypeAdapter[bool | None] = TypeAdapter(bool | None)
NUMBER: TypeAdapter[int | None] = TypeAdapter(int | None)


class BadRequest(ValueError):  # noqa: N818 - not an error of the program
    """A request that vLLM would reject, too."""

    def __init__(self, status: int, message: str, param: str | None = None) -> None:
        super().__init__(message)
        self.status, self.param = status, param

    def body(self) -> bytes:
        """Return it in the format of OpenAI's API."""
        kind = {404: "NotFoundError", 405: "MethodNotAllowedError", 500: "InternalServerError"}.get(self.status, "BadRequestError")
        return orjson.dumps({"error": {"message": str(self), "type": kind, "param": self.param, "code": self.status}})


class CompletionRequest(NamedTuple):
    """The parts of a request that determine the duration of an answer."""

    chat: bool
    model: str | None
    prompts: list[int]  # tokens of each prompt
    choices: int  # number of answers per prompt
    limit: int | None  # maximum tokens of an answer; None = the rest of the context
    least: int = 0  # tokens
    ignore_eos: bool = False
    stream: bool = False
    usage: bool = False  # whether a stream ends with the token counts
    usage_each: bool = False  # whether each event has them, too
    forces_stop: bool = False  # its `logit_bias` forces a stop token as soon as `min_tokens` allows it
    salt: str = ""  # partitions the prefix cache


def parse_completion_request(body: bytes, *, chat: bool) -> CompletionRequest:
    """Parse the body of /v1/chat/completions or /v1/completions.

    errors   Refused
    """
    asked = _object(body)
    for name in MIMICKED_NOT:
        if _asks(asked.get(name), name):
            raise BadRequest(400, f"the fake engine has no {name}; leave it out, or ask a real engine", name)
    stream = _flag(asked, "stream")
    options = asked.get("stream_options")
    if options is not None and not (isinstance(options, dict) and stream):
        raise BadRequest(400, "stream_options must be an object, and only with stream", "stream_options")
    limit = _count(asked, "max_tokens", 1)
    if chat:
        newer = _count(asked, "max_completion_tokens", 1)
        limit = newer if newer is not None else limit
    elif limit is None:
        limit = COMPLETION_TOKENS
    return CompletionRequest(
        chat=chat,
        salt=_salt(asked),
        model=asked.get("model"),
        prompts=_messages(asked.get("messages"), "messages") if chat else _prompts(asked.get("prompt"), "prompt"),
        choices=_choices(asked),
        limit=limit,
        least=_count(asked, "min_tokens", 0) or 0,
        ignore_eos=_flag(asked, "ignore_eos"),
        stream=stream,
        usage=bool(options and options.get("include_usage")),
        usage_each=bool(options and options.get("include_usage") and options.get("continuous_usage_stats")),
        forces_stop=_forces_stop(asked),
    )


def _forces_stop(asked: dict[str, Any]) -> bool:
    bias, stops = asked.get("logit_bias"), asked.get("stop_token_ids")
    return isinstance(bias, dict) and isinstance(stops, list) and any(bias.get(str(token)) == MAX_BIAS for token in stops)


def parse_input(body: bytes) -> CompletionRequest:
    """Parse the body of /v1/responses or /v1/embeddings.

    errors   BadRequest
    """
    asked = _object(body)
    if _flag(asked, "stream"):
        raise BadRequest(400, "the fake engine streams chats and completions only; ask a real engine", "stream")
    given = asked.get("input")
    has_messages = isinstance(given, list) and given and isinstance(given[0], dict)
    prompts = _messages(given, "input") if has_messages else _prompts(given, "input")
    limit = _count(asked, "max_output_tokens", 1)
    return CompletionRequest(False, asked.get("model"), prompts, choices=1, limit=limit, salt=_salt(asked))


def parse_messages(body: bytes) -> CompletionRequest:
    """Parse the body of /v1/messages or /v1/messages/count_tokens. The system prompt, tools and their results count as prompt.

    errors   BadRequest
    """
    asked = _object(body)
    [text_tokens] = _messages(asked.get("messages"), "messages")
    blocks = [block for message in asked["messages"] if isinstance(message.get("content"), list) for block in message["content"]]
    others = [asked.get("system"), asked.get("tools"), *(block.get("input") or block.get("content") for block in blocks)]
    prompts, limit = [text_tokens + sum(tokens_of(str(other)) for other in others if other)], _count(asked, "max_tokens", 1)
    stream = _flag(asked, "stream")
    return CompletionRequest(
        True, asked.get("model"), prompts, choices=1, limit=limit, stream=stream, usage=True, salt=_salt(asked)
    )


def _salt(asked: dict[str, Any]) -> str:
    return str(asked.get("cache_salt", ""))


def _object(body: bytes) -> dict[str, Any]:
    """Parse a body as JSON object whose model, if any, is text."""
    try:
        asked = orjson.loads(body)
    except orjson.JSONDecodeError as error:
        raise BadRequest(400, f"body must be JSON: {error}") from None
    if not isinstance(asked, dict):
        raise BadRequest(400, f"body must be a JSON object, got {type(asked).__name__}")
    if not isinstance(asked.get("model"), (str, NoneType)):
        raise BadRequest(400, "model must be text", "model")
    return asked


def _asks(value: Any, name: str) -> bool:
    """Return whether a field requests anything; in completions, logprobs=0 requests the log-probabilities of the tokens."""
    return bool(value) or (name == "logprobs" and value is not None and value is not False)


def tokens_of(text: str) -> int:
    """Estimate the length of text in tokens, at least one."""
    return max(math.ceil(len(text.encode(errors="replace")) / BYTES_PER_TOKEN), 1)


def _read[Value](kind: TypeAdapter[Value], asked: dict[str, Any], name: str) -> Value:
    """Read a field by pydantic, as vLLM does: "256" and 256.0 are numbers, and "true" is a flag."""
    try:
        return kind.validate_python(asked.get(name))
    except ValidationError as error:
        raise BadRequest(400, f"{name}: {error.errors()[0]['msg']}", name) from None


def _flag(asked: dict[str, Any], name: str) -> bool:
    return bool(_read(FLAG, asked, name))


def _count(asked: dict[str, Any], name: str, least: int) -> int | None:
    value = _read(NUMBER, asked, name)
    if value is not None and value < least:
        raise BadRequest(400, f"{name} must be at least {least}, got {value}.", name)
    return value


def _choices(asked: dict[str, Any]) -> int:
    choices = _count(asked, "n", 1) or 1
    if choices > MOST_CHOICES:
        raise BadRequest(400, f"n must be at most {MOST_CHOICES}, got {choices}", "n")
    return choices


def _prompts(prompt: Any, name: str) -> list[int]:
    """Return the tokens of each prompt: text, token ids, or a list of either."""
    if isinstance(prompt, str):
        return [tokens_of(prompt)]
    if isinstance(prompt, list) and prompt:
        if all(type(token) is int for token in prompt):
            return [len(prompt)]
        if all(isinstance(one, str) or (isinstance(one, list) and one and all(type(t) is int for t in one)) for one in prompt):
            return [_prompts(one, name)[0] for one in prompt]
    raise BadRequest(400, f"{name} must be text, a list of token ids, or a list of either, and not empty", name)


def _messages(messages: Any, name: str) -> list[int]:
    """Return the tokens of a conversation, from the text of all messages."""
    if not isinstance(messages, list) or not messages:
        raise BadRequest(400, f"{name} must be a list of messages, and not empty", name)
    return [tokens_of("".join(_content(message) for message in messages))]


def _content(message: Any) -> str:
    if not isinstance(message, dict) or not isinstance(message.get("role"), str):
        raise BadRequest(400, "messages must each be an object with a role", "messages")
    content = message.get("content")
    if content is None:
        return ""
    if isinstance(content, str):
        return content
    if isinstance(content, list) and all(isinstance(part, dict) for part in content):
        return "".join(part["text"] for part in content if isinstance(part.get("text"), str))
    raise BadRequest(400, "content of a message must be text or a list of parts", "messages")
