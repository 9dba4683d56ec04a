"""Sends requests of a given size to an engine and records the arrival time of each token."""

import asyncio
import json
import random
from typing import NamedTuple, Protocol

import orjson

from live_bridge.clock import Clock
from live_bridge.engine.adapters import ADAPTERS, EngineLoad
from live_bridge.engine.prometheus import MetricsPage
from live_bridge.execution.attempt import stated_reason
from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON, Headers

TOKENS = range(10, 250)
"""Token ids that every tokenizer has. Prompts are random and unique, so that they share no cached prefix: a prompt from an earlier
calibration would cost the engine almost nothing."""
ANSWER_BYTES = 16 * 2**20
LOOK_S = 0.02
MOST_PLACES = 256
"""Maximum batch size of a profile (wwwserve.market.profile.MAX_BATCH)."""
BURST_PROMPT, MIN_BURST_OUTPUT, MAX_BURST_OUTPUT = 16, 48, 768
"""Tokens of the requests that find the batch size."""
MIN_BATCHED_TOKENS, MAX_BATCHED_TOKENS = 2048, 32768
"""The range of vLLM's defaults for --max-num-batched-tokens; an H100 has 8192, or twice that with --performance-mode throughput."""


class ProbeError(RuntimeError):
    """An engine cannot be measured; the text names the URL, the reason and the way out."""


class Timing(NamedTuple):
    """A measured request. Times are readings of the clock, s."""

    sent_s: float
    prompt: int  # tokens
    token_s: list[float]  # arrival time of each token

    @property
    def ttft_s(self) -> float:
        return self.token_s[0] - self.sent_s

    @property
    def latency_s(self) -> float:
        return self.token_s[-1] - self.sent_s

    @property
    def output(self) -> int:
        """Return the number of tokens in the answer."""
        return len(self.token_s)


class Probe(Protocol):
    """The interface of a measurable engine."""

    clock: Clock

    async def ask(self, prompt: int, output: int) -> Timing:
        """Request exactly `output` tokens after a prompt of `prompt` random tokens.

        errors   ProbeError
        """


class HttpProbe:
    """An engine with the OpenAI API."""

    def __init__(self, client: HttpClient, url: str, model: str, clock: Clock, headers: Headers, kind: str = "vllm") -> None:
        """Take the target.

        url      URL without a path
        model    name to ask for; `served_model` finds one
        headers  request headers, such as the engine's API key
        """
        self.clock, self.model = clock, model
        self._client, self._url, self._headers = client, url.rstrip("/"), headers
        self._adapter = ADAPTERS[kind]
        self._chance = random.SystemRandom()

    async def ask(self, prompt: int, output: int) -> Timing:
        fields = self._adapter.calibration_request(self._chance.choices(TOKENS, k=prompt), output)
        body = json.dumps({"model": self.model, **fields}).encode()
        sent_s = self.clock.now()
        token_s: list[float] = []
        url = f"{self._url}/v1/completions"
        try:
            with await self._client.request("POST", url, [*self._headers, *JSON], body) as reply:
                if reply.status != 200:
                    text = (await reply.body(ANSWER_BYTES))[:300].decode(errors="replace")
                    raise ProbeError(f"{url}: answers {reply.status}: {text}")
                rest = b""
                async for chunk in reply:
                    now_s = self.clock.now()
                    *events, rest = (rest + chunk).split(b"\n\n")
                    for event in events:
                        token_s += [now_s] * tokens_in(event, len(token_s))
        except OSError as error:
            raise ProbeError(str(error)) from error
        if len(token_s) != output:
            raise ProbeError(
                f"{url}: sent {len(token_s)} tokens where {output} were asked for; it must honour max_tokens and ignore_eos, and "
                "count tokens by continuous_usage_stats or send one in an event"
            )
        return Timing(sent_s, prompt, token_s)

    async def served_model(self) -> tuple[str, int | None]:
        """Return the first model that the engine serves, and its context length (tokens; None = not reported).

        errors   ProbeError
        """
        path = self._adapter.models_path
        text = await self._get(path)
        try:
            (name, card), *_ = self._adapter.models(text).items()
            return name, card.get("max_model_len")
        except (ValueError, KeyError, TypeError) as error:
            raise ProbeError(f"{self._url}{path}: is not a list of models: {error!r}") from None

    async def load(self) -> EngineLoad:
        """Scrape the engine once.

        errors   ProbeError, MetricsError
        """
        path = self._adapter.load_path
        if path is None:
            raise ProbeError(f"{self._url}: --engine {self._adapter.kind} reports no load; give --kv-blocks and --max-num-seqs")
        return self._adapter.load(await self._get(path), self._url + path, self.clock.now())

    async def ranks(self) -> int:
        """Return the number of data-parallel ranks that vLLM's metrics list; 1 for other engines."""
        try:
            return len(MetricsPage(await self._get("/metrics"), self._url, "").by_engine("vllm:num_requests_running")) or 1
        except ProbeError:
            return 1

    async def places(self, context: int = BURST_PROMPT + MAX_BURST_OUTPUT) -> int:
        """Find the maximum batch size: double the requests until some stay waiting.

        If the first answers end before the last requests have begun, a burst shows nothing, and is repeated with longer answers.

        errors   ProbeError, MetricsError
        """
        asked, output = 16, MIN_BURST_OUTPUT
        while asked <= MOST_PLACES:
            most, is_full = await self._burst(asked, output)
            if most >= asked:
                asked *= 2
            elif is_full or 2 * output > min(MAX_BURST_OUTPUT, context - BURST_PROMPT):
                return most or MOST_PLACES
            else:
                output *= 2
        return MOST_PLACES

    async def _burst(self, asked: int, output: int) -> tuple[int, bool]:
        """Return the most requests that ran at once, and whether the others waited for a place.

        On several GPUs, vLLM counts an arrival as waiting until the next step. So the batch is full only if all requests are in
        the engine, and the same number runs for many steps.
        """
        under_way = [asyncio.ensure_future(self.ask(BURST_PROMPT, output)) for _ in range(asked)]
        loads = []
        try:
            while not all(task.done() for task in under_way):
                loads.append(await self.load())
                await asyncio.wait(under_way, timeout=LOOK_S)
            timings = await asyncio.gather(*under_way)
        finally:
            for task in under_way:
                task.cancel()
        most = max(load.running for load in loads)
        full_s = [load.read_s for load in loads if load.running == most and load.running + load.waiting >= asked]
        return most, bool(full_s) and full_s[-1] - full_s[0] >= min(timing.latency_s for timing in timings) / 4.0

    async def batched_tokens(self, context: int) -> int | None:
        """Find the token budget of an iteration, as a power of two: count the iterations that read a burst of prompts.

        returns  None for an engine that does not count its iterations
        """
        prompt = min(1000, context - 2)
        budget = MIN_BATCHED_TOKENS
        while budget < MAX_BATCHED_TOKENS:
            before = await self._iterations()
            if before is None:
                return None
            count = 8 * budget // prompt
            await asyncio.gather(*(self.ask(prompt, 1) for _ in range(count)))
            iterations = (await self._iterations() or before) - before
            if not iterations:
                return None
            if count * prompt <= budget * (iterations + 1):  # the last one may not be counted yet
                break
            budget *= 2
        return budget

    async def _iterations(self) -> float | None:
        try:
            return MetricsPage(await self._get("/metrics"), self._url, "").total("vllm:iteration_tokens_total_count")
        except ProbeError:
            return None

    async def version(self) -> str:
        """Return the name and version of the engine."""
        try:
            return self._adapter.version(json.loads(await self._get(self._adapter.version_path)))
        except ProbeError, ValueError:
            return "an engine that does not report its version"

    async def _get(self, path: str) -> str:
        url = f"{self._url}{path}"
        try:
            with await self._client.request("GET", url, self._headers, connect_timeout_s=5.0, first_byte_timeout_s=30.0) as reply:
                body = await reply.body(ANSWER_BYTES)
                if reply.status != 200:
                    raise ProbeError(f"{url}: answers {reply.status}, must answer 200{stated_reason(body)}")
                return body.decode(errors="replace")
        except OSError as error:
            raise ProbeError(str(error)) from error


def tokens_in(event: bytes, before: int) -> int:
    """Return the number of tokens per stream event: the increase of its usage since `before`, or one."""
    if not event.startswith(b"data: {"):
        return 0
    content = orjson.loads(event[len(b"data: ") :])
    counts = content.get("usage")
    if counts is not None:
        return max(int(counts["completion_tokens"]) - before, 0)
    return 1 if content.get("choices") else 0
