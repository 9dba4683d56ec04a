"""Checks that a peer serves the model it claims: one prefill on the own engine scores the start of a greedy answer.

Under the right model each token of such an answer is the likeliest, up to rounding. The peer gets the request unchanged, so it
cannot tell which answers are audited.
"""

import asyncio
import logging
import math
import secrets
import time
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Any

import orjson

from live_bridge.context import NodeContext
from live_bridge.duels.coordinator import answer_text
from live_bridge.engine.client import EngineClient
from live_bridge.execution.aborts import AnswerAborted, has_aborted_choice
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import read_object
from live_bridge.http.types import HttpError
from live_bridge.peers.models import ModelCatalog

_LOG = logging.getLogger(__name__)
MEAN_GAP, LEAST_GAP = 0.012, 0.5
"""Nats by which an answer may trail the likeliest tokens: per token, and in all if it is short."""
FAILURES, WINDOW = 4, 8
"""A peer is avoided when it has failed so many of its latest audits."""
_MAX_WAITING = 32
_PROMPT = ("model", "messages", "prompt", "chat_template_kwargs")
_NEUTRAL = {*_PROMPT, "temperature", "top_p", "top_k", "seed", "n", "max_tokens", "max_completion_tokens", "stop", "user"}
_NEUTRAL |= {"stream", "stream_options", "service_tier", "metadata", "store", "logprobs", "top_logprobs"}
"""Fields that leave the likeliest token as it is."""


@dataclass
class _Record:
    counts: Counter[str] = field(default_factory=Counter)
    latest: deque[str] = field(default_factory=lambda: deque(maxlen=WINDOW))
    avoided_until_s: float = -math.inf


def is_greedy(tokens: list[int], scores: list[dict[str, Any]]) -> bool:
    """Judge tokens by their `prompt_logprobs`. A likelier token that spells the same text is only another split of it."""
    delivered = [row[str(token)] for token, row in zip(tokens, scores, strict=True)]
    rest, gap = "".join(one["decoded_token"] or "" for one in delivered), 0.0
    for one, row in zip(delivered, scores, strict=True):
        best = max(row.values(), key=lambda candidate: candidate["logprob"])
        if not (best["decoded_token"] and rest.startswith(best["decoded_token"])):
            gap += best["logprob"] - one["logprob"]
        rest = rest.removeprefix(one["decoded_token"] or "")
    return gap <= max(MEAN_GAP * len(tokens), LEAST_GAP)


class ModelAudits:
    def __init__(self, node: NodeContext, engine: EngineClient, models: ModelCatalog) -> None:
        self._node, self._engine, self._models, self._settings = node, engine, models, node.settings.audits
        self._records: dict[str, _Record] = {}
        self._turn = asyncio.Lock()
        self._waiting = 0
        self._has_warned = False
        node.status.show_audits(self.report)

    def avoids(self, peer: str) -> bool:
        return peer in self._records and time.monotonic() < self._records[peer].avoided_until_s

    def report(self) -> dict[str, dict[str, int]]:
        return {peer: {**record.counts, "avoided": self.avoids(peer)} for peer, record in self._records.items()}

    def selects(self, job: InFlightRequest) -> bool:
        """Draw whether to audit the answer to a request."""
        facts, settings = job.facts, self._settings
        fits = facts.model in self._models.own and facts.choices == 1 and facts.prompt <= settings.max_prompt_tokens
        if not fits or not job.path.endswith("completions") or secrets.SystemRandom().random() >= settings.share:
            return False
        request = read_object(job.body)
        others = (
            value for name, value in request.items() if name not in _NEUTRAL and not (name.endswith("_penalty") and not value)
        )
        is_text = isinstance(request.get("prompt") or "", str) and b'_url"' not in job.body
        return request.get("temperature") == 0 and is_text and all(value is None for value in others)

    async def check(self, peer: str, path: str, body: bytes, answer: bytes) -> None:
        """Audit an answer that the user already has. Audits run one at a time; when too many wait, this one is dropped."""
        if self._waiting >= _MAX_WAITING:
            return
        self._waiting += 1
        try:
            async with self._turn:
                if not self.avoids(peer):
                    self._record(peer, await self._verdict(path, read_object(body), answer))
        except (HttpError, ValueError, LookupError, TypeError) as error:
            self._record(peer, "inconclusive")
            if not (self._has_warned or isinstance(error, AnswerAborted)):
                self._has_warned = True
                self._tell(f"audits.share: no score from the engine ({type(error).__name__}); audits need vLLM's prompt_logprobs")
        finally:
            self._waiting -= 1

    async def _verdict(self, path: str, request: dict[str, Any], answer: bytes) -> str:
        asked = {name: request[name] for name in _PROMPT if request.get(name) is not None}
        prompt = orjson.loads(await self._post("/tokenize", asked))["tokens"]
        if len(prompt) > self._settings.max_prompt_tokens:
            return "inconclusive"
        if await self._passes(asked["model"], prompt, answer):
            return "passed"
        # a reasoning parser or a model's default penalties fail honest answers too, and then also that of the own engine
        most = self._settings.max_answer_tokens
        most = min(int(request.get("max_completion_tokens") or request.get("max_tokens") or most), most)
        own = await self._post(path, asked | {"temperature": 0, "max_tokens": most, "stop": request.get("stop")})
        return "failed" if await self._passes(asked["model"], prompt, own) else "inconclusive"

    async def _passes(self, model: str, prompt: list[int], answer: bytes) -> bool:
        most = self._settings.max_answer_tokens
        text = answer_text(answer)[: 32 * most]
        if not text:
            return False
        split = await self._post("/tokenize", {"model": model, "prompt": text, "add_special_tokens": False})
        tokens = orjson.loads(split)["tokens"][:most]
        scored = await self._post(
            "/v1/completions", {"model": model, "prompt": prompt + tokens, "max_tokens": 1, "prompt_logprobs": 1}
        )
        return is_greedy(tokens, orjson.loads(scored)["choices"][0]["prompt_logprobs"][len(prompt) :])

    async def _post(self, path: str, request: dict[str, Any]) -> bytes:
        status, body = await self._engine.post(path, orjson.dumps(request), is_private=path != "/tokenize")
        if status != 200:
            raise HttpError(f"{path}: status {status}")
        if has_aborted_choice(path, body):
            raise AnswerAborted
        return body

    def _record(self, peer: str, verdict: str) -> None:
        record = self._records[peer] = self._records.pop(peer, _Record())
        if len(self._records) > self._node.settings.peers.max_peers:
            del self._records[next(iter(self._records))]
        record.counts[verdict] += 1
        if verdict != "inconclusive":
            record.latest.append(verdict)
        if verdict == "failed" and (failed := record.latest.count(verdict)) >= FAILURES:
            avoid_s = self._settings.avoid_s
            record.avoided_until_s = time.monotonic() + avoid_s
            self._tell(f"{peer[:8]} has failed {failed} of its last {len(record.latest)} audits, and is avoided for {avoid_s:g} s")

    def _tell(self, text: str) -> None:
        _LOG.warning(text)
        self._node.history.event(text)
