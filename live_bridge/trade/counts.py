"""A buyer's checks of token counts: it counts what it sends and receives, and compares the sellers of a model."""

import asyncio
import re
from contextlib import suppress
from statistics import median_low
from typing import Any, NamedTuple

import orjson

from live_bridge.api.proxy import EngineClient
from live_bridge.api.request import BYTES_PER_TOKEN, MAY_HAVE_MEDIA, RESPONSES, InFlightRequest, read_object
from live_bridge.http.types import HttpError

TEMPLATE_TOKENS = 64
"""Allowance for a chat template, which may differ between two hosts of a model."""
_SPECIAL_TOKENS = 16
"""Allowance for the tokens of an answer that have no text, such as its end. Tool calls get TEMPLATE_TOKENS."""
_COUNT_FACTOR = 2
"""Without a tokenizer, a buyer accepts a count of up to this factor times its estimate."""
_RESPLIT_FACTOR = 1.05
"""A model may generate a text in more tokens than its tokenizer splits it into."""
TOKENIZE_S = 2.0
"""Wall-clock limit of a count."""
_MAX_TEXT_BYTES = 1 << 19
_TEXTS_PER_TURN = 1000
"""Of the event loop: a seller can put millions into one answer."""
_TEXT = re.compile(
    rb'"(?:content|text|delta|reasoning|reasoning_content|thinking|refusal|arguments|partial_json)":\s*+"((?:[^"\\]++|\\.)*+)'
    rb'|"(?:input|token_ids)":\s*+([\[{].*)',
    re.DOTALL,
)
"""Generated text in an answer, and generated values whose end only a parser would find."""
_WORD = re.compile(rb" [A-Za-z]{1,20}")
"""An event with this text is one token."""
_FINISHED = re.compile(rb'"finish_reason":\s*"|^data: ?\[DONE]', re.MULTILINE)
_PROMPT_FIELDS = "model", "prompt", "messages", "add_special_tokens", "chat_template", "chat_template_kwargs"
_UNCOUNTED_FIELDS = "tools", "functions", "documents", "response_format", "suffix", "prompt_embeds"
"""Engines add these to a prompt in different ways."""
_WEIGHT = 0.1
"""Of one bill in its seller's moving average."""
_NOISE = 0.1
"""Honest sellers get different texts, so a smaller excess is ignored."""
_MAX_MODELS, _MAX_SELLERS = 256, 256


class Count(NamedTuple):
    """A buyer's count of a prompt or an answer."""

    tokens: int
    limit: int  # the highest count of an honest seller

    def billed(self, claimed: int) -> int:
        return claimed if claimed <= self.limit else self.tokens


def count_digits(text: bytes) -> int:
    return len(text) - len(text.translate(None, b"0123456789"))


def max_prompt_tokens(estimate: int, digits: int) -> int:
    """Return the limit for a prompt that the buyer cannot tokenize. Most tokenizers give each digit a token."""
    return min(_COUNT_FACTOR * estimate + digits, BYTES_PER_TOKEN * estimate) + TEMPLATE_TOKENS


def prompt_digits(job: InFlightRequest) -> int:
    """Return the digits of a request, unless its estimate is not by its size: it has token ids or files."""
    return count_digits(job.body) if len(job.body) <= 1.1 * BYTES_PER_TOKEN * job.facts.prompt else 0


class TokenMeter:
    """Counts what a buyer sends and receives in one execution: by its own vLLM if that runs the model, else by the text."""

    def __init__(self, job: InFlightRequest, client: EngineClient | None = None) -> None:
        self._job = job
        self._client = client
        self.prompt: Count | None = None  # if it is exact
        self.text_bytes = 0
        self._tokens = self._limit = 0.0
        self._empty_events = self._non_ascii = 0
        self._text: bytearray | None = None  # of an answer to be tokenized, with the escapes of JSON
        self._is_tokenized = False

    async def count_prompt(self) -> None:
        job = self._job
        if not job.path.endswith("completions") or job.facts.choices > 1:
            return
        request = read_object(job.body)
        is_chat = job.path.endswith("chat/completions")
        if any(map(request.get, _UNCOUNTED_FIELDS)) or (is_chat and MAY_HAVE_MEDIA.search(job.body)):
            return
        if not request.get("ignore_eos"):  # such an answer may have any number of special tokens
            self._text = bytearray()
        match request.get("prompt"):
            case [int(), *_] as ids if not is_chat:
                self.prompt = Count(len(ids), len(ids))
            case _ if count := await self._tokenize({name: request[name] for name in _PROMPT_FIELDS if name in request}):
                self.prompt = Count(count, count + (TEMPLATE_TOKENS if is_chat else 0))

    async def count_answer(self, part: bytes, *, is_streamed: bool) -> None:
        """Count a whole answer, or some events of one."""
        if self._is_tokenized:  # text after the end would escape the tokenizer
            return
        for number, match in enumerate(_TEXT.finditer(part), 1):
            if number % _TEXTS_PER_TURN == 0:
                await asyncio.sleep(0)
            if is_streamed and self._job.path == RESPONSES and not match[0].startswith(b'"delta"'):
                continue  # its last events repeat the text
            self._add(match[1] or match[2] or b"")
            if self._text is not None:
                self._text += match[1] or b""
        if self.text_bytes > _MAX_TEXT_BYTES:
            self._text = None
        if self._text and (not is_streamed or _FINISHED.search(part)):
            text = read_object(b'{"prompt": "%b", "add_special_tokens": false}' % bytes(self._text))
            self._text = None
            if count := await self._tokenize(text | {"model": self._job.facts.model}):
                self._tokens = count
                self._limit = _RESPLIT_FACTOR * count
                self._non_ascii = 0
                self._is_tokenized = True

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
            self._limit += min(max(_COUNT_FACTOR * estimate + count_digits(text), 1), len(text))
            self._non_ascii += len(text) - len(text.decode("ascii", "ignore"))

    @property
    def answer(self) -> Count:
        """An event without text counts only as part of a character, or under `ignore_eos`, where it may be a special token."""
        ignores_eos = self._job.facts.states_length and read_object(self._job.body).get("ignore_eos")
        silent = self._empty_events if ignores_eos else min(self._empty_events, self._non_ascii)
        margin = TEMPLATE_TOKENS if b'"tools"' in self._job.body else _SPECIAL_TOKENS
        return Count(round(self._tokens) + silent, round(self._limit) + silent + margin)

    async def _tokenize(self, request: dict[str, Any]) -> int:
        """Return the count of a running vLLM with the request's model; 0 if there is none."""
        client, model = self._client, self._job.facts.model
        if client is None:
            return 0
        engine = client.engines.pick(model=model)
        if not (model in engine.models and engine.adapter.kind == "vllm" and engine.is_in_service and engine.alive):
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
