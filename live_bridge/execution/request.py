"""Reads a request: its size and service tier, and the headers that are forwarded.

The body is forwarded unchanged, except for the fields that `with_fields` sets.
"""

import json
import math
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import orjson

from live_bridge.http.types import JSON, Headers, Request, header_of
from wwwserve.market.action import TIER_NAMES

RESPONSES, EMBEDDINGS = "/v1/responses", "/v1/embeddings"
MESSAGES = "/v1/messages"
DECISIONS = "/v1/decisions"
PATHS = {
    "/v1/chat/completions": ("messages", ("max_tokens", "max_completion_tokens")),
    "/v1/completions": ("prompt", ("max_tokens", "max_completion_tokens")),
    RESPONSES: ("input", ("max_output_tokens",)),
    EMBEDDINGS: ("input", ()),
    MESSAGES: ("messages", ("max_tokens",)),
}
"""Endpoints that an engine executes: the field that holds the prompt, and those that limit the answer."""
GENERATING = ("/v1/chat/completions/batch", "/inference/v1/generate", "/invocations", "/cohere/v2/chat", "/completion", "/infill")
READING = (
    *("/rerank", "/v1/rerank", "/v2/rerank", "/score", "/v1/score", "/generative_scoring", "/classify", "/pooling", "/v2/embed"),
    *(DECISIONS, "/v1/systemone", "/v1/audio/transcriptions", "/v1/audio/translations", "/v1/audio/speech"),
)
TOKENIZING = (
    *("/tokenize", "/detokenize", "/apply-template", f"{MESSAGES}/count_tokens", f"{RESPONSES}/input_tokens"),
    *(f"/v1/{api}/render" for api in ("chat/completions", "completions", "messages", "responses")),
    *("/v1/chat/completions/derender", "/v1/completions/derender"),
)
"""The model does not run for these, so they cost an API key no tokens."""
ROUTES = {
    **PATHS,
    **dict.fromkeys(GENERATING, ("messages", ("max_tokens", "max_completion_tokens", "n_predict"))),
    **dict.fromkeys((*READING, *TOKENIZING), ("messages", ())),
    DECISIONS: ("input", ()),
}
"""As PATHS, all endpoints whose requests name a model, so that a peer can execute them."""
_REMOTE_MEDIA = re.compile(rb'(?:url|"image|"video|"audio)":"(?!data:)')
_OPTIONAL = b'"tools"', b'"response_format"', b'logprobs"', b'"image', b'"video', b'audio"', b'"audio'
MAX_FEATURES = 64
_MAX_SALT = 1024
_FORM_MODEL = re.compile(rb'; ?name=(?:"model"|model)\r\n(?:[^\r\n]{1,200}\r\n){0,4}\r\n([^\r\n]{1,200})\r\n')
FORECAST_HEADER = b"x-expected-output-tokens"
"""Header with the client's own estimate of the answer's length; it is not forwarded to the engine."""
BYTES_PER_TOKEN = 4
"""Average for English text with common tokenizers; precise enough for a forecast."""
ESCAPE_BYTES = 4
"""By how much a Cyrillic letter is longer as \\u0436, which some clients write, than in UTF-8; a Chinese one by 3."""
MOST_TOKENS = 10_000_000
MEDIA = frozenset(
    {"image_url", "video_url", "audio_url", "input_audio", "file", "file_data", "file_url"}
    | {"image_embeds", "video_embeds", "audio_embeds", "prompt_embeds"}
)
"""Fields that hold a file, its URL, or what an encoder has made of it."""
MAY_HAVE_MEDIA = re.compile(rb'_url"|_embeds"|"input_audio"|"file')
MEDIA_TOKENS = 1000
"""Tokens per file. An image of 1024 x 1024 pixels has 765 tokens for GPT-4o and 1,369 for Qwen2.5-VL."""
PRIVATE = frozenset(
    b"authorization proxy-authorization x-api-key api-key cookie openai-organization openai-project forwarded x-forwarded-for "
    b"x-real-ip true-client-ip cf-connecting-ip via user-agent referer origin".split()
)
"""Headers that hold a key or identify the client."""
_OF_ONE_HOP = frozenset(
    b"connection keep-alive transfer-encoding content-length upgrade trailer x-served-by x-expected-output-tokens".split()
)
_NOT_PASSED_IN = PRIVATE | _OF_ONE_HOP | frozenset(b"accept-encoding content-type expect host proxy-connection te".split())
_OF_AN_ANSWER = frozenset(
    b"content-type cache-control x-accel-buffering x-request-id retry-after openai-model openai-processing-ms".split()
)
"""Response headers that a peer may set for a client: no cookies, redirects, browser policies or connection headers."""
NO_USAGE, LAST_USAGE, ALL_USAGE = range(3)
"""Which of the engine's token counts a client has asked for: none, that at the end of the stream, or all there are."""
NO_LAST_USAGE = 3
"""The node has asked for the count at the end alone, and the client for none."""
KEEP_BYTES = 4 << 20
"""Part of an answer that is kept for a judge."""
_FAST_BYTES = 1 << 20
"""Longest body for orjson, which reserves 12 times its size, and crashes the process if a memory limit refuses that."""
_EMOJI, _MAX_ESCAPED = re.compile(rb"\xf0(?<!\\\xf0)[\x90-\xbf][\x80-\xbf]{2}"), 10_000


class BadRequestError(ValueError):
    """A request that an engine would take, and this node does not; `status` is the HTTP status, `code` that of OpenAI's API."""

    def __init__(self, status: int, message: str, code: str = "bad_request") -> None:
        super().__init__(message)
        self.status, self.code = status, code


class RequestInfo(NamedTuple):
    """Properties of a request; sizes are in tokens."""

    prompt: int
    forecast: int  # expected length of the answer
    stream: bool
    model: str
    most: int  # maximum length of the answer; without a limit, the one that prices and API keys assume
    tier: int  # service tier, an index of TIER_NAMES in market/action.py
    usage: int = ALL_USAGE  # NO_USAGE or LAST_USAGE of a stream in which engines can be asked for more
    choices: int = 1  # answers that it asks for, over all prompts
    names_tier: bool = False
    store: bool = False  # the engine is to keep the response, if it keeps any
    needs_store: bool = False  # it continues a stored response, or runs in the background
    states_length: bool = False  # of its answer, by a header or by `ignore_eos`
    continues: str = ""  # id of a stored response
    client_salt: str | None = None  # the repr of its `cache_salt`; empty without one; None if the body has no fields

    @property
    def context_tokens(self) -> int:
        """The context that holds the prompt and the longest answer; without a limit, at least the expected one."""
        return self.prompt + (self.most if self.states_length else max(self.most, self.forecast)) // self.choices


def parse_request(
    request: Request, default_max_tokens: int, default_tier: int, forecast: Callable[[int, int], int] = lambda _tier, most: most
) -> RequestInfo:
    """Parse the properties of a request to one of ROUTES. Whatever makes no sense here is the engine's to refuse.

    default_tier   service tier of a request that names none
    forecast       returns the length of an answer from its tier and limit, where the request states none
    errors   BadRequestError
    """
    if _form_type(request.path, request.headers):
        named = _FORM_MODEL.search(request.body)
        return RequestInfo(MEDIA_TOKENS, 1, False, named[1].decode(errors="replace") if named else "", 1, default_tier)
    body = read_object(request.body)
    stream = is_true(body.get("stream"))
    limits = ROUTES[request.path][1]
    options = _sampling_options(request.path, body)
    choices = count_choices(options)
    most = min(_output_limit(options, limits, default_max_tokens) * choices, MOST_TOKENS) if limits else 1  # one step
    if request.path == DECISIONS:
        most = choices = count_questions(body)  # each is a sequence of its own, and gets one token
    tier, model = _tier(body), body.get("model")
    usage = requested_usage(request.path, body)
    size = prompt_size(request.path, body, request.body)
    model, level = model if isinstance(model, str) else "", default_tier if tier is None else tier
    length = _hint(request) or (most if options.get("ignore_eos") else 0)
    facts = RequestInfo(
        size,
        length or min(forecast(level, math.ceil(most / choices)) * choices, most),
        stream,
        model,
        most,
        level,
        usage,
        choices,
        tier is not None,
        states_length=length > 0,
        client_salt=(repr(body["cache_salt"])[:_MAX_SALT] if "cache_salt" in body else "") if body else None,
    )
    if request.path != RESPONSES:
        return facts
    store = is_true(body.get("store", True))
    former = body.get("previous_response_id")
    return facts._replace(
        store=store, needs_store=bool(former or body.get("background")), continues=former if isinstance(former, str) else ""
    )


def item_references(body: dict[str, Any]) -> list[Any]:
    """Return the ids of the stored items that the input of a response refers to. A reference may leave out its type."""
    items = body.get("input")
    named = (item for item in (items if isinstance(items, list) else [items]) if isinstance(item, dict) and "id" in item)
    return [item["id"] for item in named if item.get("type") == "item_reference" or not (item.get("type") or item.get("role"))]


def _form_type(path: str, headers: Headers) -> bytes:
    """Return the content type of a form with a file, such as audio; empty for other requests."""
    kind = b"" if path in PATHS else header_of(headers, b"content-type") or b""
    return kind if kind.lower().startswith(b"multipart/") else b""


def with_listed_model(path: str, headers: Headers, body: bytes, aliases: Mapping[str, str]) -> bytes:
    """Replace an alias in a request by the name under which its engine lists the model."""
    if not aliases:
        return body
    if not _form_type(path, headers):
        name = read_object(body).get("model")
        listed = aliases.get(name) if isinstance(name, str) else None
        return body if listed is None else with_fields(body, b'"model":' + json.dumps(listed).encode())
    named = _FORM_MODEL.search(body)
    if named is None or (listed := aliases.get(named[1].decode(errors="replace"))) is None:
        return body
    return b"".join((memoryview(body)[: named.start(1)], listed.encode(), memoryview(body)[named.end(1) :]))


def read_object(body: bytes) -> dict[str, Any]:
    """Parse a JSON object as Python's engines do, which take NaN and half a surrogate pair, too; {} for anything else."""
    try:
        try:
            found = orjson.loads(body) if len(body) <= _FAST_BYTES else _read_long(body)
        except orjson.JSONDecodeError:
            found = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return found if isinstance(found, dict) else {}


def _read_long(body: bytes) -> Any:
    """Escape a few emoji first: one would make the decoded body four times as large, and not only its own string."""
    if not body.isascii() and json.detect_encoding(body) == "utf-8":
        body = _EMOJI.sub(lambda match: json.dumps(match[0].decode())[1:-1].encode(), body, _MAX_ESCAPED)
    return json.loads(body)


def write_object(content: dict[str, Any]) -> bytes:
    """Write JSON in UTF-8, since escapes would triple the size of some texts. Only half a surrogate pair is escaped."""
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")


def is_true(value: Any) -> bool:
    """Read a flag as engines do: "true" and 1 are true."""
    return value == 1 or (isinstance(value, str) and value.lower() in {"true", "t", "yes", "y", "on", "1"})


def whole_number(value: Any) -> int | None:
    """Read a number as engines do: "256" and 256.0 are 256. None for what is none."""
    try:
        number = float(value)
    except TypeError, ValueError, OverflowError:
        return None
    return int(number) if number.is_integer() else None


def requested_usage(path: str, body: dict[str, Any]) -> int:
    if not (path.endswith("completions") and is_true(body.get("stream"))):
        return ALL_USAGE
    options = body.get("stream_options")
    if options is None:
        return NO_USAGE
    if not isinstance(options, dict) or any(
        flag not in (None, True, False) for flag in options.values()
    ):  # for the engine to judge
        return ALL_USAGE
    if not options.get("include_usage"):
        return NO_USAGE
    return ALL_USAGE if options.get("continuous_usage_stats") else LAST_USAGE


def with_fields(body: bytes, *fields: bytes) -> bytes:
    """Set fields, each `"name":value`, of a JSON object. What an engine refuses in any case stays as it is.

    New names are appended, so that the client's bytes stay. Otherwise the object is written again: no name may occur twice.
    """
    names, added = set(read_object(body)), b",".join(fields)
    if not names or not fields:
        return body
    values = read_object(b"{%b}" % added)
    if names.isdisjoint(values) and json.detect_encoding(body) == "utf-8":
        return _appended(body, added)
    try:
        return write_object(json.loads(body) | values)  # orjson loses NaN and long integers
    except ValueError, RecursionError:
        return body


def with_new_field(body: bytes, field: bytes) -> bytes:
    """As `with_fields`, without parsing, for an object that is known to have fields and to lack this one."""
    is_utf8 = body.startswith(b'{"') or json.detect_encoding(body) == "utf-8"  # the first is quicker
    return _appended(body, field) if is_utf8 else with_fields(body, field)


def _appended(body: bytes, fields: bytes) -> bytes:
    return b"".join((memoryview(body)[: body.rindex(b"}")], b",", fields, b"}"))


def ask_usage(body: bytes, usage: int, mode: str) -> tuple[bytes, int]:
    """Ask for the token counts of a stream, as `engine.stream_usage` says; return the body, and which counts its client gets."""
    if usage == ALL_USAGE or mode == "none" or (mode == "final" and usage == LAST_USAGE):
        return body, ALL_USAGE
    options = (read_object(body).get("stream_options") or {}) | {"include_usage": True, "continuous_usage_stats": True}
    if mode == "final":
        del options["continuous_usage_stats"]
    return with_fields(body, b'"stream_options":' + json.dumps(options).encode()), NO_LAST_USAGE if mode == "final" else usage


def _tier(body: dict[str, Any]) -> int | None:
    name = body.get("service_tier")
    if name in TIER_NAMES:
        return TIER_NAMES.index(name)
    return 0 if name == "fast" else None  # OpenAI's other name for the most urgent tier


def prompt_size(path: str, content: dict[str, Any], body: bytes) -> int:
    """As `estimate_prompt`, for a parsed request to one of ROUTES."""
    return estimate_prompt([content] if "prompt_embeds" in content else content.get(ROUTES[path][0]), body)


def estimate_prompt(prompt: Any, body: bytes) -> int:
    """Return the tokens of a prompt: the number of token ids, or an estimate from the size of its request without files."""
    if isinstance(prompt, list) and prompt and isinstance(prompt[0], int):
        return len(prompt)
    size = len(body)
    if body.find(b"\\") >= 0:  # far faster than counting
        size -= ESCAPE_BYTES * (body.count(b"\\u") - body.count(b"\\\\u"))  # the latter stands for a backslash and a u
    is_chat = isinstance(prompt, list) and prompt and isinstance(prompt[0], dict)
    if is_chat and not all(map(_is_text, prompt)) and (MAY_HAVE_MEDIA.search(body) or body.find(b'"media_type"') >= 0):
        size += sum(MEDIA_TOKENS * BYTES_PER_TOKEN - file for file in file_sizes(prompt))
    return max(size // BYTES_PER_TOKEN, 1)


def _is_text(message: Any) -> bool:
    return isinstance(message, dict) and len(message) == 2 and "role" in message and isinstance(message.get("content"), str)


def file_sizes(messages: list[Any]) -> Iterator[int]:
    return (sum(map(len, texts)) for _, texts in files_in(messages))


def files_in(messages: list[Any]) -> Iterator[tuple[str, list[str]]]:
    """Return field and texts of each file in messages, wherever it is: a tool's result and a screenshot hold files, too."""
    below: list[Any] = [messages]
    while below:
        one = below.pop()
        if isinstance(one, list):
            below += [part for part in one if isinstance(part, (dict, list))]
            continue
        for name, part in one.items():
            if (name in MEDIA and part) or (name == "data" and one.get("type") == "base64"):  # the latter is Anthropic's
                files = part if isinstance(part, list) else [part]
                yield from ((name, _texts(file)) for file in files)
            elif isinstance(part, (dict, list)):
                below.append(part)


def has_remote_media(body: bytes) -> bool:
    try:
        return bool(_REMOTE_MEDIA.search(orjson.dumps(read_object(body))))  # without the client's escapes and white space
    except orjson.JSONEncodeError:
        return True


def uses_optional_feature(body: bytes) -> bool:
    """Guess, without parsing, whether a request depends on how its engine was started."""
    return any(marker in body for marker in _OPTIONAL)


def features_of(path: str, body: bytes) -> frozenset[str]:
    """Return the route, fields and kinds of media of a request."""
    request = read_object(body)
    names = {name[:64] for name, value in request.items() if value}
    names.update(name for name, _ in files_in([request.get("messages"), request.get("input")]))
    return frozenset({path, *names})


def _texts(file: Any) -> list[str]:
    """Return the texts of a file, which is one or an object that holds it."""
    return [text for text in (file.values() if isinstance(file, dict) else [file]) if isinstance(text, str)]


def _hint(request: Request) -> int | None:
    """Return the client's estimate of the answer's length, if it has sent one."""
    hint = header_of(request.headers, FORECAST_HEADER)
    if hint is None:
        return None
    if not (hint.isdigit() and len(hint) < 9 and 1 <= int(hint) <= MOST_TOKENS):
        name = FORECAST_HEADER.decode()
        raise BadRequestError(400, f"{name}: must be an integer in [1, {MOST_TOKENS}], got {hint.decode('latin-1')!r:.40}")
    return int(hint)


def _output_limit(body: dict[str, Any], limits: tuple[str, ...], default_max_tokens: int) -> int:
    """Return the maximum tokens of one choice."""
    tokens = 0
    for name in limits:  # engines differ in which field they use, if there are two
        limit = whole_number(body[name]) if name in body else None
        if limit is not None and limit >= 0:  # -1 is no limit for llama.cpp; 0 with `echo` asks for the prompt alone
            tokens = max(tokens, limit, 1)
    return tokens or default_max_tokens


def count_choices(body: dict[str, Any]) -> int:
    prompt = body.get("prompt")
    prompts = len(prompt) if isinstance(prompt, list) and prompt and not isinstance(prompt[0], int) else 1
    if isinstance(chats := body.get("messages"), list) and chats and isinstance(chats[0], list):  # a batch
        prompts = max(prompts, len(chats))
    return prompts * _count_samples(body)


def count_questions(body: dict[str, Any]) -> int:
    """Of a request to DECISIONS."""
    questions = body.get("questions")
    return max(len(questions), 1) if isinstance(questions, list) else 1


def _sampling_options(path: str, body: dict[str, Any]) -> dict[str, Any]:
    options = body.get("sampling_params")
    return options if path in GENERATING and isinstance(options, dict) else body


def samples_per_prompt(path: str, body: bytes) -> int:
    return _count_samples(_sampling_options(path, read_object(body))) if b'"n"' in body else 1


def _count_samples(body: dict[str, Any]) -> int:
    return max(whole_number(body["n"]) or 1, 1) if "n" in body else 1


def _passed(headers: Headers, withheld: frozenset[bytes], prefixes: tuple[bytes, ...]) -> Headers:
    """Drop headers by name or prefix, and those that `Connection` names: they are for the next hop alone (RFC 9110, 7.6.1)."""
    passed, named = [], b""
    for pair in headers:
        if pair[0] == b"connection":
            named += b"," + pair[1]
        elif pair[0] not in withheld and not pair[0].startswith(prefixes):
            passed.append(pair)
    if not named:
        return passed
    names = {name.strip() for name in named.lower().split(b",")}
    return [pair for pair in passed if pair[0] not in names]


def passed_in(headers: Headers) -> Headers:
    """Request headers that the engine receives: no connection headers, no keys, nothing that identifies the client.

    Compression is not requested either: the node counts tokens in the response, and judges read it. curl calls JSON a form unless
    it is told otherwise, which engines refuse.
    """
    return JSON + _passed(headers, _NOT_PASSED_IN, (b"x-peer-",))


def engine_headers(request: Request) -> Headers:
    """As `passed_in`; a form keeps its content type."""
    headers = passed_in(request.headers)
    if kind := _form_type(request.path, request.headers):
        headers[0] = b"content-type", kind
    return headers


def passed_out(headers: Headers) -> Headers:
    """Headers of an engine's response that the client receives; which websites may read it is for the node to say."""
    return _passed(headers, _OF_ONE_HOP, (b"x-peer-", b"access-control-"))


def from_peer(headers: Headers) -> Headers:
    """Headers of a peer's response that the client receives: each once, and only those that describe the content."""
    found: dict[bytes, bytes] = {}
    for name, value in headers:
        if name in _OF_AN_ANSWER:
            found.setdefault(name, value)
    return list(found.items())
