"""A buyer's checks of token counts: it counts what it sends and receives, and compares the sellers of a model."""

import asyncio
import json
import re
from contextlib import suppress
from statistics import median_low
from typing import Any

import orjson

from live_bridge.engine.client import EngineClient
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.request import BYTES_PER_TOKEN, PATHS, RESPONSES, RequestInfo, read_object
from live_bridge.http.types import HttpError
from live_bridge.trade.bounds import COUNT_FACTOR, TEMPLATE_TOKENS, Bounds, Count, count_call_arguments, count_dense_bytes, texts_in
from live_bridge.trade.tokenizer import Tokenizer

_MARKUP_TOKENS = 8
"""Allowance for what a template puts around each text of a request, such as a role or a message."""
_RESPLIT_FACTOR = 1.05
"""A model may generate a text in more tokens than its tokenizer splits it into."""
TOKENIZE_S = 2.0
"""Wall-clock limit of a count."""
_MAX_TEXT_BYTES, _MAX_PROMPT_BYTES = 1 << 19, 2 << 20
_TEXTS_PER_TURN = 1000
"""Of the event loop: a seller can put millions into one answer."""
_TEXT = re.compile(
    rb'"(?:content|text|delta|reasoning|reasoning_content|thinking|refusal|arguments|partial_json|tool_plan)":\s*+"((?:[^"\\]++|\\.)*+)'
    rb'|"(?:input|token_ids)":\s*+([\[{].*)',
    re.DOTALL,
)
"""Generated text in an answer, and generated values whose end only a parser would find."""
_WORD = re.compile(rb" [A-Za-z]{1,20}")
"""An event with this text is one token."""
_FINISHED = re.compile(rb'"finish_reason":\s*"|^data: ?\[DONE]|^event: ?(?:response.(?:in)?complete|message_delta)', re.MULTILINE)
_PROMPT_FIELDS = (
    "model",
    "prompt",
    "messages",
    "add_special_tokens",
    "chat_template",
    "chat_template_kwargs",
    "add_generation_prompt",
    "continue_final_message",
)
_TEXT_FIELDS = "prompt", "messages", "input", "system", "instructions", "texts", "query", "chat_template_kwargs"
_UNCOUNTED_FIELDS = "tools", "functions", "documents", "response_format", "text", "output_config", "suffix", "prompt_embeds"
"""Engines add these to a prompt in different ways."""
_WEIGHT = 0.1
"""Of one bill in its seller's moving average."""
_NOISE = 0.1
"""Honest sellers get different texts, so a smaller excess is ignored."""
_MAX_MODELS, _MAX_SELLERS = 256, 256


def _tokenize_request(request: dict[str, Any]) -> dict[str, Any]:
    """Rewrite a request as vLLM does before it applies the chat template. Its /tokenize leaves these steps out."""
    body = {name: request[name] for name in _PROMPT_FIELDS if request.get(name) is not None}
    if isinstance(body.get("messages"), list):
        body["messages"] = [*map(_with_reasoning, body["messages"])]
    effort, options = request.get("reasoning_effort"), body.get("chat_template_kwargs", {})
    if effort is not None and isinstance(options, dict):
        body["chat_template_kwargs"] = {"enable_thinking": effort != "none"} | options | {"reasoning_effort": effort}
    return body


def _with_reasoning(message: Any) -> Any:
    match message:
        case {"reasoning_content": str(text), **rest} if rest.get("reasoning") is None:
            return rest | {"reasoning": text}
    return message


class TokenMeter:
    """Counts the prompt and the answer of one execution: by the own vLLM, else by the model's tokenizer, else by their size."""

    def __init__(
        self, path: str, facts: RequestInfo, bounds: Bounds, client: EngineClient | None = None, tokenizer: Tokenizer | None = None
    ) -> None:
        self._path = path
        self._facts = facts
        self._client = client
        self._tokenizer = tokenizer
        self.bounds = bounds
        self.prompt = bounds.prompt
        self.text_bytes = 0
        self._tokens = self._limit = 0.0
        self._empty_events = self._non_ascii = self._tool_calls = 0
        self._text: bytearray | None = None  # of an answer to be tokenized, with the escapes of JSON
        self._tokenized = 0
        self._has_tools = False

    @property
    def advice(self) -> str:
        """Why a count may be unverified, for the owner."""
        if self._tokenizer:
            return "its tokenizer cannot confirm some requests, as with images or hidden reasoning; see `live_bridge statement`"
        return "run `hf download MODEL tokenizer.json`, or put that file into DATA_DIR/tokenizers/MODEL/"

    async def count_prompt(self, body: bytes) -> None:
        """Tokenize the prompt if possible; only then is the answer tokenized, too."""
        self._has_tools = b'"tools"' in body or b'"functions"' in body
        if not (self._tokenizer or self._engine()):
            return
        is_interleaved = self._facts.stream and self._facts.choices > 1
        if not is_interleaved:
            self._text = bytearray()
        if self.prompt.verified or self.bounds.has_unseen_prompt or len(body) > _MAX_PROMPT_BYTES:
            return
        request = read_object(body)
        try:
            extras = [json.dumps(request[name], ensure_ascii=False) for name in _UNCOUNTED_FIELDS if request.get(name)]
        except RecursionError:
            return
        is_plain = self._path.endswith("completions") and self._facts.choices == 1 and not extras
        if is_plain and (count := await self._count_by_engine(_tokenize_request(request))):
            limit = count + (TEMPLATE_TOKENS if self._path.endswith("chat/completions") else 0)
            self.prompt = Count(count, limit, limit)
            return
        texts = [*texts_in([request.get(name) for name in _TEXT_FIELDS]), *extras]
        if count := await self._count_by_file("\n".join(texts)):
            verified = count + _MARKUP_TOKENS * len(texts) + TEMPLATE_TOKENS
            has_all_text = self._path in PATHS and not extras and not count_call_arguments(request)
            limit = verified + self.bounds.template_tokens if has_all_text else max(verified, self.prompt.limit)
            self.prompt = Count(count, limit, verified)

    async def count_answer(self, part: bytes, *, is_streamed: bool) -> None:
        """Count a whole answer, or some whole events of one."""
        if self._tokenized:  # text after the end would escape the tokenizer
            return
        if self._has_tools and not (is_streamed and b'"response":' in part):  # such an event repeats the request's tools
            self._tool_calls += part.count(b'"name":')
        for number, match in enumerate(_TEXT.finditer(part), 1):
            if number % _TEXTS_PER_TURN == 0:
                await asyncio.sleep(0)
            if is_streamed and self._path == RESPONSES and not match[0].startswith(b'"delta"'):
                continue  # its last events repeat the text
            self._add(match[1] or match[2] or b"")
            if match[2]:
                self._text = None
            elif self._text is not None:
                self._text += match[1]
        if self.text_bytes > _MAX_TEXT_BYTES:
            self._text = None
        if self._text and (not is_streamed or _FINISHED.search(part)):
            text = read_object(b'{"prompt": "%b", "add_special_tokens": false}' % bytes(self._text))
            self._text = None
            by_engine = await self._count_by_engine(text | {"model": self._facts.model})
            self._tokenized = by_engine or await self._count_by_file(text.get("prompt", ""))

    def _add(self, text: bytes) -> None:
        self.text_bytes += len(text)
        if not text:
            self._empty_events += 1
        elif _WORD.fullmatch(text):
            self._tokens += 1
            self._limit += 1
        else:
            estimate = len(text) / BYTES_PER_TOKEN
            self._tokens += max(estimate, 1)
            self._limit += min(max(COUNT_FACTOR * estimate + count_dense_bytes(text), 1), len(text))
            self._non_ascii += len(text) - len(text.decode("ascii", "ignore"))

    @property
    def answer(self) -> Count:
        """An event without text counts only as part of a character."""
        markup = TEMPLATE_TOKENS * self._tool_calls
        if self._tokenized:
            limit = round(_RESPLIT_FACTOR * self._tokenized)
            return Count(self._tokenized, limit + markup + self.bounds.textless_tokens, limit + TEMPLATE_TOKENS)
        silent = min(self._empty_events, self._non_ascii)
        return Count(round(self._tokens) + silent, round(self._limit) + silent + markup + self.bounds.textless_tokens)

    async def _count_by_file(self, text: str) -> int:
        with suppress(TimeoutError):
            return await asyncio.wait_for(self._tokenizer.count(text), TOKENIZE_S) if self._tokenizer else 0
        return 0

    def _engine(self) -> EngineMonitor | None:
        """Return a running vLLM with the request's model."""
        if self._client is None:
            return None
        engine = self._client.engines.pick(model=self._facts.model)
        is_vllm = engine.adapter.kind in ("vllm", "paced")
        is_able = self._facts.model in engine.models and is_vllm and engine.is_in_service and engine.alive
        return engine if is_able else None

    async def _count_by_engine(self, request: dict[str, Any]) -> int:
        """Return the count of such an engine; 0 if there is none."""
        client, engine = self._client, self._engine()
        if client is None or engine is None:
            return 0
        with suppress(HttpError, TimeoutError, orjson.JSONEncodeError):
            status, answer = await asyncio.wait_for(client.post("/tokenize", orjson.dumps(request), engine), TOKENIZE_S)
            if status == 200 and isinstance(count := read_object(answer).get("count"), int):
                return count
        self._client = None  # so that the end of the answer does not wait for it
        return 0


class Overcounts:
    """How much more each seller bills for the same amount of text than the median seller of its model.

    The buyer adds that to the seller's asks when it compares them, so higher counts lose work as a higher price does.
    """

    def __init__(self) -> None:
        self._ratios: dict[str, dict[str, float]] = {}  # by model and seller

    def record(self, model: str, seller: str, ratio: float) -> None:
        """`ratio` is the price of the billed tokens over that of the buyer's estimate."""
        ratios = self._ratios.setdefault(model, {})
        mean = ratios.pop(seller, None) or median_low(ratios.values() or [ratio])
        ratios[seller] = mean + _WEIGHT * (ratio - mean)
        if len(ratios) > _MAX_SELLERS:
            del ratios[next(iter(ratios))]
        if len(self._ratios) > _MAX_MODELS:
            del self._ratios[next(iter(self._ratios))]

    def factor(self, model: str, seller: str) -> float:
        """Return 1 to 2. Fresh accounts can lower the median, so the buyer's own estimate is its floor."""
        ratios = self._ratios.get(model, {})
        if seller not in ratios:
            return 1.0
        factor = ratios[seller] / max(median_low(ratios.values()), 1.0)
        return min(factor, 2.0) if factor > 1.0 + _NOISE else 1.0
