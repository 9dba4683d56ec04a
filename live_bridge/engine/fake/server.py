"""A fake engine behind vLLM's API: timing by `wwwserve.market.engine_model`, random words, metrics under vLLM's names.

`live_bridge fake-engine` serves one as a separate process, in place of a real one.
"""

import argparse
import asyncio
import contextlib
import itertools
import math
import signal
import sys
import time

import numpy as np
import orjson

from live_bridge.clock import Clock
from live_bridge.engine.fake.engine import FakeEngine, FakeSequence, Size, Submission
from live_bridge.engine.fake.requests import (
    BadRequest,
    CompletionRequest,
    parse_completion_request,
    parse_input,
    parse_messages,
)
from live_bridge.engine.fake.responses import (
    EmbeddingsFormat,
    MessagesFormat,
    ResponseFormat,
    ResponsesFormat,
    judge_reply,
    quality_tag,
    usage_of,
    with_usage,
    words,
)
from live_bridge.event_loop import run_loop
from live_bridge.execution.conversations import Conversations
from live_bridge.http.server import DRAIN_POLL_S, HttpServer, Response
from live_bridge.http.types import JSON, Headers, Limits, Request
from wwwserve.conf import load, validate
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.profile import EngineProfile

EVENTS: Headers = [(b"content-type", b"text/event-stream; charset=utf-8")]
TEXT: Headers = [(b"content-type", b"text/plain; version=0.0.4; charset=utf-8")]
FAILURE = BadRequest(500, "EngineCore encountered an issue. See stack trace (above) for the root cause.")
SHUTTING_DOWN = BadRequest(500, "cannot schedule new futures after shutdown")
DRAIN_S = 5.0
FLUSH_S = 0.5
"""Time for the last bytes of finished answers to leave, after a drain."""
SPREAD = 0.8
"""Standard deviation of the logarithm of an answer's length; an estimate between chats (about 1) and summaries (about 0.5)."""


class FakeEngineServer:
    """The API of one fake engine."""

    def __init__(
        self,
        profile: EngineProfile,
        clock: Clock,
        model: str,
        seed: int = 0,
        answer_tokens: float = 256.0,
        stream_interval: int = 1,
        fail_rate: float = 0.0,
        *,
        wake_s: float = 0.0,
    ) -> None:
        """Start idle.

        model            name of the served model
        seed             seed for the lengths of answers without a fixed length
        answer_tokens    mean length of these answers
        stream_interval  tokens per event of a stream, as vLLM's --stream-interval
        fail_rate        share of answers that break off with an error, before the first token or behind any other
        wake_s           market s that it takes to wake from sleep
        """
        self.engine = FakeEngine(profile, clock)
        self._conversations = Conversations()  # for the prefix cache
        self.model = model
        self.context_tokens = BLOCK_TOKENS * profile.kv_blocks
        self._mark = quality_tag(profile.quality)
        self._seed = seed
        self._draw = np.random.default_rng(seed)
        self._log_mean = math.log(answer_tokens) - SPREAD * SPREAD / 2.0
        self._interval = stream_interval
        self._fail_rate = fail_rate
        self._clock, self._wake_s = clock, wake_s
        self._awake = asyncio.Event()
        self._awake.set()
        self._is_draining = False
        self._open_answers = 0
        self._answers = itertools.count()
        self._began_s = int(time.time())
        self._routes = {
            ("POST", "/v1/chat/completions"): self._chat,
            ("POST", "/v1/completions"): self._complete,
            ("POST", "/v1/responses"): self._respond,
            ("POST", "/v1/embeddings"): self._embed,
            ("POST", "/v1/messages"): self._message,
            ("POST", "/v1/messages/count_tokens"): self._count_tokens,
            ("GET", "/v1/models"): self._models,
            ("GET", "/metrics"): self._metrics,
            ("GET", "/health"): self._health,
            ("GET", "/ping"): self._health,
            ("GET", "/is_sleeping"): self._is_sleeping,
            ("POST", "/sleep"): self._sleep,
            ("POST", "/wake_up"): self._wake_up,
        }

    async def handle(self, request: Request, response: Response) -> None:
        """Handle one request; cancelled when the client disconnects, which aborts its sequences."""
        try:
            route = self._routes.get((request.method, request.path))
            if route is None:
                known = any(path == request.path for _, path in self._routes)
                raise BadRequest(405, "Method Not Allowed") if known else BadRequest(404, "Not Found")
            check_type(request)
            await route(request, response)
        except BadRequest as refused:
            response.send(refused.status, JSON, refused.body())

    async def drain(self, timeout_s: float) -> None:
        """Refuse new requests, and wait for the running ones. Probes still pass, as under vLLM's --shutdown-timeout."""
        self._is_draining = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._open_answers:
                    await asyncio.sleep(DRAIN_POLL_S)

    async def _health(self, request: Request, response: Response) -> None:
        response.send(200, [], b"")

    async def _sleep(self, request: Request, response: Response) -> None:
        """Keep requests waiting until /wake_up."""
        self._awake.clear()
        response.send(200, [], b"")

    async def _wake_up(self, request: Request, response: Response) -> None:
        if not self._awake.is_set():
            await self._clock.sleep(self._wake_s)
        self._awake.set()
        response.send(200, [], b"")

    async def _is_sleeping(self, request: Request, response: Response) -> None:
        response.send(200, JSON, orjson.dumps({"is_sleeping": not self._awake.is_set()}))

    async def _models(self, request: Request, response: Response) -> None:
        card = {"id": self.model, "object": "model", "created": self._began_s, "owned_by": "vllm", "root": self.model}
        card |= {"parent": None, "max_model_len": self.context_tokens, "permission": []}
        response.send(200, JSON, orjson.dumps({"object": "list", "data": [card]}))

    async def _metrics(self, request: Request, response: Response) -> None:
        response.send(200, TEXT, exposition(self.engine, self.model, is_awake=self._awake.is_set()))

    async def _chat(self, request: Request, response: Response) -> None:
        await self._answer(parse_completion_request(request.body, chat=True), request, response)

    async def _complete(self, request: Request, response: Response) -> None:
        await self._answer(parse_completion_request(request.body, chat=False), request, response)

    async def _respond(self, request: Request, response: Response) -> None:
        await self._answer(parse_input(request.body), request, response, ResponsesFormat)

    async def _embed(self, request: Request, response: Response) -> None:
        await self._answer(parse_input(request.body)._replace(limit=1), request, response, EmbeddingsFormat)

    async def _message(self, request: Request, response: Response) -> None:
        asked = parse_messages(request.body)
        if asked.limit is None:
            raise BadRequest(400, "max_tokens: Field required", "max_tokens")
        await self._answer(asked, request, response, MessagesFormat)

    async def _count_tokens(self, request: Request, response: Response) -> None:
        asked = parse_messages(request.body)
        self._check_model(asked)
        response.send(200, JSON, orjson.dumps({"input_tokens": asked.prompts[0]}))

    def _check_model(self, asked: CompletionRequest) -> None:
        if asked.model is not None and asked.model != self.model:
            raise BadRequest(404, f"The model `{asked.model}` does not exist.", "model")

    async def _answer(
        self, asked: CompletionRequest, request: Request, response: Response, kind: type[ResponseFormat] = ResponseFormat
    ) -> None:
        if self._is_draining:
            raise SHUTTING_DOWN
        self._check_model(asked)
        sizes = [self._size(asked, prompt) for prompt in asked.prompts for _ in range(asked.choices)]
        number = next(self._answers)
        request_id = (request.header(b"x-request-id") or b"%d-%d" % (self._began_s, number)).decode("latin-1")
        form = kind(f"{'chatcmpl' if asked.chat else 'cmpl'}-{request_id}", int(time.time()), self.model, chat=asked.chat)
        verdict = judge_reply(request.body, self._seed) if asked.chat else None
        if verdict is not None:
            sizes = [Size(size.prompt, 1, size.limit) for size in sizes]
        fails_at = math.inf  # tokens
        if self._fail_rate > 0.0 and self._draw.random() < self._fail_rate:
            fails_at = float(self._draw.integers(sizes[0].output))
        await self._awake.wait()
        turn = self._conversations.turn_of(request.body, asked.prompts[0], asked.salt)
        ticket = self.engine.submit(sizes, watched=asked.stream or fails_at < math.inf, turn=turn)
        if fails_at == math.inf:  # a failure may come behind any token
            ticket.interval = self._interval
        usage = usage_of(sum(asked.prompts), sum(size.output for size in sizes))
        self._open_answers += 1
        try:
            if asked.stream:
                response.start(200, EVENTS)
                last = await self._stream(ticket, form, number, response, verdict or self._mark, fails_at, each=asked.usage_each)
                await response.write(last or (form.usage_event(usage) if asked.usage else b"") + form.done)
                response.end()
            else:
                while ticket.left:
                    if ticket.jobs[0].visible >= fails_at:
                        raise FAILURE
                    await ticket.change()
                last = verdict or self._mark
                texts = [
                    b"".join([*words(number + index, job.size.output - 1), last]).decode() for index, job in enumerate(ticket.jobs)
                ]
                response.send(200, JSON, form.whole(texts, [reason_of(job) for job in ticket.jobs], usage))
        finally:
            self._open_answers -= 1
            self.engine.abort(ticket)

    def _size(self, asked: CompletionRequest, prompt: int) -> Size:
        """Draw the length of the answer to a prompt."""
        room = self.context_tokens - prompt
        if room < max(asked.limit or 1, asked.least):
            raise BadRequest(
                400,
                f"This model's maximum context length is {self.context_tokens} tokens. However, you requested "
                f"{asked.limit or 1} output tokens and your prompt contains {prompt} input tokens.",
                "max_tokens",
            )
        limit = room if asked.limit is None else asked.limit
        if asked.least > limit:
            raise BadRequest(400, f"min_tokens must be at most max_tokens={limit}, got {asked.least}", "min_tokens")
        if asked.forces_stop:
            return Size(prompt, min(asked.least + 1, limit), limit)
        if asked.ignore_eos:
            return Size(prompt, limit, limit)
        drawn = math.ceil(self._draw.lognormal(self._log_mean, SPREAD))
        return Size(prompt, min(max(drawn, asked.least, 1), limit), limit)

    async def _stream(
        self, ticket: Submission, form: ResponseFormat, number: int, response: Response, last: bytes, fails_at: float, *, each: bool
    ) -> bytes:
        """Stream each token as an event, and combine those generated together; return an event with an error, if it fails.

        last       the last token of an answer
        fails_at   tokens of the first choice after which the engine fails
        each       add token counts to each event
        """
        sent = [0] * len(ticket.jobs)
        pieces = [form.pieces(index) for index in range(len(ticket.jobs))]
        while True:
            if ticket.jobs[0].visible >= fails_at:  # vLLM and SGLang say so behind a status of 200
                return form.error_event(FAILURE.body())
            out: list[bytes] = []
            for index, job in enumerate(ticket.jobs):
                ready = self._ready(job)
                if ready == sent[index]:
                    continue
                if sent[index] == 0 and form.chat:
                    first = form.first(index, job.size.prompt)
                    out.append(with_usage(first, job.size.prompt, 0) if each else first)
                new_words = words(number + index + sent[index], ready - sent[index])
                if ready == job.size.output:
                    new_words = [*new_words[:-1], last]
                events = self._events(form, pieces[index], job, index, new_words)
                if each:  # as many tokens in each as fit, and the rest in the last
                    counts = [*range(sent[index] + self._interval, ready, self._interval), ready]
                    whole = [event + b"\n\n" for event in b"".join(events).split(b"\n\n")[:-1]]
                    events = [with_usage(event, job.size.prompt, n) for event, n in zip(whole, counts, strict=True)]
                out += events
                sent[index] = ready
            if out:
                await response.write(b"".join(out))
            elif ticket.left == 0:
                return b""
            else:
                await ticket.change()

    def _ready(self, job: FakeSequence) -> int:
        """Return the tokens to send: the first at once, the others by the interval, all at the end."""
        if job.visible in {0, job.size.output}:
            return job.visible
        return 1 + (job.visible - 1) // self._interval * self._interval

    def _events(
        self, form: ResponseFormat, pieces: tuple[bytes, bytes], job: FakeSequence, index: int, new_words: list[bytes]
    ) -> list[bytes]:
        """Return the next words of a choice."""
        if job.finish_s < math.inf:
            keep = (len(new_words) - 1) // self._interval * self._interval
            last = [form.last(index, b"".join(new_words[keep:]).decode(), reason_of(job))]
            new_words = new_words[:keep]
        else:
            last = []
        if not new_words:
            return last
        head, tail = pieces
        step = self._interval
        texts = new_words if step == 1 else [b"".join(new_words[at : at + step]) for at in range(0, len(new_words), step)]
        return [head, (tail + head).join(texts), tail, *last]


def check_type(request: Request) -> None:
    """Refuse a question whose body is not called JSON, as vLLM and SGLang do.

    errors   BadRequest
    """
    kind = (request.header(b"content-type") or b"").partition(b";")[0]
    if request.path.startswith("/v1/") and request.method == "POST" and kind.lower() != b"application/json":
        raise BadRequest(400, "Unsupported Media Type: Only 'application/json' is allowed")


def reason_of(job: FakeSequence) -> str:
    return "length" if job.size.output == job.size.limit else "stop"


def exposition(engine: FakeEngine, model: str, *, is_awake: bool = True) -> bytes:
    """Return metrics with the names of vLLM."""
    json_text = orjson.dumps(model)[1:-1].decode()  # escaped as in Prometheus' text format
    label = f'{{engine="0",model_name="{json_text}"}}'
    load, totals = engine.load(), engine.totals
    gauges = [
        ("vllm:num_requests_running", load.running),
        ("vllm:num_requests_waiting", load.waiting),
        ("vllm:kv_cache_usage_perc", load.usage or 0.0),
    ]
    states = (("awake", is_awake), ("weights_offloaded", not is_awake), ("discard_all", False))
    counters = [
        ("vllm:prompt_tokens_total", totals.prompt),
        ("vllm:generation_tokens_total", engine.generated()),
        ("vllm:num_preemptions_total", totals.preemptions),
        ("vllm:e2e_request_latency_seconds_sum", totals.latency_s),
        ("vllm:e2e_request_latency_seconds_count", totals.finished),
        ("vllm:time_to_first_token_seconds_sum", totals.ttft_s),
        ("vllm:time_to_first_token_seconds_count", totals.finished),
    ]
    lines = [f"# TYPE {name} gauge\n{name}{label} {float(value)}" for name, value in gauges]
    lines += [f"{name}{label} {float(value)}" for name, value in counters]
    lines += [f'vllm:engine_sleep_state{{engine="0",sleep_state="{name}"}} {float(value)}' for name, value in states]
    lines.append("# TYPE vllm:cache_config_info gauge")
    lines.append(f'vllm:cache_config_info{{block_size="{BLOCK_TOKENS}",engine="0",num_gpu_blocks="{load.kv_blocks}"}} 1.0')
    return ("\n".join(lines) + "\n").encode()


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--profile", required=True, help="serving profile: a name in conf/serving, or a YAML file")
    parser.add_argument(
        "--engine-model", type=int, choices=(1, 2), default=1, help="2 applies the corrections of the profile (default: 1)"
    )
    parser.add_argument("--model", help="served model name (default: the profile's name)")
    parser.add_argument("--host", default="127.0.0.1", help="address to listen on (default: %(default)s)")
    parser.add_argument("--port", type=int, default=8000, help="0 = any free port (default: %(default)s)")
    parser.add_argument("--time-scale", type=float, default=1.0, help="market seconds per wall-clock second (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="seed for output lengths (default: %(default)s)")
    parser.add_argument(
        "--answer-tokens", type=float, default=256.0, help="mean output length before max_tokens applies (default: %(default)s)"
    )
    parser.add_argument("--stream-interval", type=int, default=1, help="tokens per stream event (default: %(default)s)")
    parser.add_argument("--fail-rate", type=float, default=0.0, help="share of answers that end in an error (default: %(default)s)")
    parser.add_argument(
        "--shutdown-timeout",
        type=float,
        metavar="S",
        help="after SIGTERM, refuse new requests and finish running ones for up to S seconds, as vLLM does "
        f"(default: close the port, and finish them for up to {DRAIN_S:g} s)",
    )


def run(args: argparse.Namespace) -> int:
    """Serve until SIGINT or SIGTERM."""
    name = args.profile.rsplit("/", 1)[-1].removesuffix(".yaml")
    fake = FakeEngineServer(
        validate(EngineProfile, *load("serving", args.profile)).for_engine_model(args.engine_model),
        Clock(args.time_scale),
        args.model or name,
        args.seed,
        args.answer_tokens,
        args.stream_interval,
        args.fail_rate,
    )
    run_loop(_serve(fake, args.host, args.port, args.shutdown_timeout))
    return 0


async def _serve(fake: FakeEngineServer, host: str, port: int, shutdown_timeout_s: float | None) -> None:
    server = HttpServer(fake.handle, Limits(header_timeout_s=60.0, max_connections=32768))  # vLLM has neither limit
    bound = await server.listen(host, port)
    sys.stdout.write(f"{fake.model} at http://{host}:{bound}\n")
    sys.stdout.flush()
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    await stop.wait()
    if shutdown_timeout_s is None:
        await server.drain(DRAIN_S)
    else:
        await fake.drain(shutdown_timeout_s)
        await server.drain(FLUSH_S)
    fake.engine.close()
