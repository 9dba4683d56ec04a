"""An open-loop load generator: each request is sent at its time, whether or not earlier ones have been answered.

Latencies count from the scheduled time, not from the actual time of sending.
"""

import asyncio
import itertools
import math
import random
import re
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import orjson

from live_bridge.clock import Clock
from live_bridge.http.client import ClientResponse, HttpClient
from live_bridge.http.types import JSON, Headers, HttpError
from live_bridge.tools.traffic.clients import CHAT, COMPLETIONS, Chats, OrdinaryClients, api_key_of, length_fields
from live_bridge.tools.traffic.scenario import FAILED, FINISHED, UNFINISHED, RequestSpec
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.deadlines import meets_token_objectives

TOKEN_IDS = range(10, 210)
"""Token ids for prompts; every vocabulary has them, and each fits in a byte."""
TAIL_BYTES = 4096
"""Size of the kept end of a response, which holds usage, error and [DONE]."""
ERROR_BYTES = 65536
PROBE_S = 0.02
"""Wall-clock time between two measurements of the timer lag."""
USAGE = re.compile(rb'"completion_tokens":\s*(\d+)')
CACHED = re.compile(rb'"cached_tokens":\s*(\d+)')


class Target(NamedTuple):
    """The target of one provider's clients."""

    url: str
    model: str | None  # None = any model


class RequestResult(NamedTuple):
    """The result of one request; times are market seconds from its scheduled time."""

    status: int  # UNFINISHED, FINISHED, FAILED
    latency_s: float  # inf = no complete answer
    ttft_s: float  # inf = no token
    tokens: int  # tokens of the answer by the engine's count; -1 = not reported
    executor: str  # the executor, by the response's header; empty = not reported
    http_status: int  # HTTP status; 0 = no response
    late_s: float  # delay of sending
    why: str  # reason of a failure; otherwise empty

    def is_in_time(self, request: RequestSpec) -> bool:
        details = request.details
        return self.latency_s <= request.slo_s and meets_token_objectives(
            self.ttft_s, self.latency_s, request.output_tokens, details.ttft_slo_s, details.tpot_slo_s
        )


SENT = RequestResult(UNFINISHED, math.inf, math.inf, -1, "", 0, 0.0, "")


class _Post(NamedTuple):
    path: str
    headers: Headers
    body: bytes


class TimerLag(NamedTuple):
    """Timer lag of this process, in wall-clock ms: a busy host distorts the measurement."""

    p99_ms: float
    max_ms: float


class Stream:
    """Parses a streamed response: first token, end and usage; the text is not kept."""

    def __init__(self) -> None:
        self.begun = False
        self._tail = b""

    def feed(self, chunk: bytes) -> None:
        """Parse the next bytes."""
        self._tail = (self._tail + chunk)[-(TAIL_BYTES if self.begun else ERROR_BYTES) :]
        if not self.begun:
            whole, _, _ = self._tail.replace(b"\r", b"").rpartition(b"\n\n")
            self.begun = b'"choices"' in whole

    @property
    def error(self) -> str:
        """Return the text of an error event; empty without one."""
        lines = self._tail.decode("utf-8", "replace").splitlines()
        found = [line for line in lines if line.startswith("data:") and '"error"' in line]
        return found[-1].removeprefix("data:").strip()[:200] if found else ""

    @property
    def done(self) -> bool:
        """Return whether the stream has ended with [DONE]."""
        return self._tail.rstrip().endswith(b"[DONE]")

    @property
    def tokens(self) -> int:
        """Return the tokens of the answer by the engine's count; -1 if it is not reported."""
        found = USAGE.findall(self._tail)
        return int(found[-1]) if found else -1

    @property
    def cached_tokens(self) -> int | None:
        """Return the prompt tokens that the engine found in its prefix cache; None if it does not report them."""
        counts = CACHED.findall(self._tail)
        return int(counts[-1]) if counts else None


def prompt_of(request: RequestSpec, seed: int, sessions: dict[int, bytes]) -> bytes:
    """Draw the token ids of a prompt. It is unique, except for what a turn shares with the turn before.

    sessions   the latest prompt of each conversation, changed in place
    """
    draw = random.Random(seed)  # noqa: S311 - the prompt need not be secret
    turn = request.details
    if not turn.session:
        return bytes(draw.choices(TOKEN_IDS, k=request.prompt_tokens))
    shared = sessions.get(turn.session, b"")[: min(turn.shared_tokens, request.prompt_tokens)]
    sessions[turn.session] = shared + bytes(draw.choices(TOKEN_IDS, k=request.prompt_tokens - len(shared)))
    return sessions[turn.session]


def body_of(
    ask: RequestSpec, model: str | None, number: int, *, stream: bool = True, sessions: dict[int, bytes] | None = None
) -> bytes:
    """Return a request for exactly `output_tokens` tokens; `sessions` is as in `prompt_of`.

    It has no `seed`: vLLM 0.32 on CPUs crashes when it splits the prefill of a request with one.
    """
    prompt = list(prompt_of(ask, number, {} if sessions is None else sessions))
    length = {"max_tokens": ask.output_tokens, "min_tokens": ask.output_tokens, "ignore_eos": True}
    return _body(ask, model, {"prompt": prompt}, length, stream=stream)


def _body(ask: RequestSpec, model: str | None, prompt: dict[str, Any], length: dict[str, Any], *, stream: bool) -> bytes:
    streamed = {"stream": True, "stream_options": {"include_usage": True}} if stream else {}
    named = {} if model is None else {"model": model}
    tier = {"service_tier": TIER_NAMES[ask.tier]}
    return orjson.dumps(named | tier | prompt | {"temperature": 1.0} | length | streamed)


class LoadGenerator:
    """Sends the demand of an episode; `outcomes` has one entry per sent request, in order, and is updated during the run.

    targets   target of each provider's clients
    clock     market seconds
    on_done   called with each final result
    stream    False = answers come whole, so that the time to the first token is the latency
    clients   None = each request states its true length and the simulator's forecast, as does one without an application
    """

    def __init__(
        self,
        targets: Sequence[Target],
        client: HttpClient,
        clock: Clock,
        on_done: Callable[[RequestResult], None] = lambda _: None,
        *,
        stream: bool = True,
        clients: OrdinaryClients | None = None,
    ) -> None:
        self._targets, self._client, self._clock, self._on_done = targets, client, clock, on_done
        self._stream = stream
        self._clients = clients
        self._delays_ms: list[float] = []
        self.outcomes: list[RequestResult] = []
        self.cache_counters = {name: [0] * len(targets) for name in ("queried_tokens", "hit_tokens")}
        """Prompt tokens of the turns whose engine has reported its cache hits, and those hits; by origin."""

    async def play(self, asks: Iterable[RequestSpec], until_s: float) -> list[RequestResult]:
        """Send every request at its time, and wait for answers until the end.

        asks      sorted by arrival_s, which counts from now
        until_s   end of the run; requests without an answer stay UNFINISHED; inf = wait for the last answer
        returns   `outcomes`
        """
        zero_s = self._clock.now()
        salt = secrets.randbits(64)  # an engine may have cached the prompts of an earlier run
        sessions: dict[int, bytes] = {}
        chats: Chats = {}
        probe = asyncio.create_task(self._probe())
        end_s = None if math.isinf(until_s) else self._clock.to_wall_seconds(until_s)
        try:
            async with asyncio.timeout(end_s), asyncio.TaskGroup() as users:
                for number, ask in enumerate(asks):
                    post = self._post_of(ask, salt + number, sessions, chats)
                    await self._clock.sleep(zero_s + ask.arrival_s - self._clock.now())
                    self.outcomes.append(SENT)
                    users.create_task(self._ask(number, ask, post, zero_s + ask.arrival_s))
        except TimeoutError:
            pass
        finally:
            probe.cancel()
        return self.outcomes

    def _post_of(self, ask: RequestSpec, seed: int, sessions: dict[int, bytes], chats: Chats) -> _Post:
        model, client = self._targets[ask.provider].model, ask.client
        forecast = b"x-expected-output-tokens", b"%d" % ask.forecast_tokens
        if not (self._clients and client.application):
            return _Post(COMPLETIONS, [*JSON, forecast], body_of(ask, model, seed, stream=self._stream, sessions=sessions))
        limit = self._clients.limit_of(ask)
        prompt: dict[str, Any]
        if limit:
            path, prompt = COMPLETIONS, {"prompt": list(prompt_of(ask, seed, sessions))}
        else:
            path, prompt = CHAT, {"messages": self._clients.messages_of(ask, seed, chats)}
        headers = [*JSON, (b"authorization", f"Bearer {api_key_of(client.application)}".encode())]
        if client.states_forecast:
            headers.append(forecast)
        return _Post(path, headers, _body(ask, model, prompt, length_fields(ask.output_tokens, limit), stream=self._stream))

    def _note(self, number: int, **values: Any) -> None:
        self.outcomes[number] = self.outcomes[number]._replace(**values)

    async def _ask(self, number: int, ask: RequestSpec, post: _Post, due_s: float) -> None:
        """Send a request and read the response; every error becomes a result."""
        self._note(number, late_s=self._clock.now() - due_s)
        url = self._targets[ask.provider].url + post.path
        try:
            with await self._client.request("POST", url, post.headers, post.body) as reply:
                executor = (reply.header(b"x-served-by") or b"").decode("latin-1")
                self._note(number, http_status=reply.status, executor=executor)
                why = await self._listen(number, ask, reply, due_s)
        except HttpError as error:
            why = f"{type(error).__name__}: {error}"
        if why:
            self._note(number, status=FAILED, why=why)
        else:
            self._note(number, status=FINISHED, latency_s=self._clock.now() - due_s)
        self._on_done(self.outcomes[number])

    async def _listen(self, number: int, ask: RequestSpec, reply: ClientResponse, due_s: float) -> str:
        """Read a response to its end; return the reason of a failure, empty for a success."""
        if reply.status != 200:
            error_body = await reply.body(ERROR_BYTES)
            return f"status {reply.status}: {error_body[:200].decode('utf-8', 'replace')}"
        stream = Stream()
        async for chunk in reply:
            stream.feed(chunk)
            if (stream.begun or not self._stream) and math.isinf(self.outcomes[number].ttft_s):
                self._note(number, ttft_s=self._clock.now() - due_s)
        self._note(number, tokens=stream.tokens)
        if ask.details.session and stream.cached_tokens is not None:
            self.cache_counters["queried_tokens"][ask.provider] += ask.prompt_tokens
            self.cache_counters["hit_tokens"][ask.provider] += stream.cached_tokens
        if stream.error:
            return f"the stream ended with an error: {stream.error}"
        if self._stream and not stream.done:
            return "the stream ended without [DONE]"
        if stream.tokens not in {-1, ask.output_tokens}:
            return f"the answer has {stream.tokens} tokens, {ask.output_tokens} were asked for"
        return ""

    async def _probe(self) -> None:
        """Measure the timer lag of this process."""
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + PROBE_S
            await asyncio.sleep(PROBE_S)
            self._delays_ms.append(1e3 * (loop.time() - due))

    @property
    def punctuality(self) -> TimerLag:
        """Return the timer lag during the run."""
        delays = sorted(self._delays_ms) or [0.0]
        return TimerLag(max(delays[int(0.99 * (len(delays) - 1))], 0.0), max(delays[-1], 0.0))


def repeated(asks: Sequence[RequestSpec], period_s: float) -> Iterator[RequestSpec]:
    """Repeat the demand of an episode endlessly, each time `period_s` later; ends at once without demand."""
    for turn in itertools.count() if asks else ():
        for ask in asks:
            yield ask._replace(arrival_s=ask.arrival_s + turn * period_s)
