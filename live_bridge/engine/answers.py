"""Reads an engine's response into the record of an attempt, and forwards its output."""

import re
import sys

from live_bridge.engine.canaries import refusal_in
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.aborts import AnswerAborted, is_pause_error
from live_bridge.execution.answer_events import ERROR_BYTES, AnswerError, check_whole
from live_bridge.execution.attempt import SUCCESS, Failure, WholeResponse, failure_of
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RESPONSES, passed_out
from live_bridge.execution.usage import cached_tokens, text_tokens, token_counts
from live_bridge.execution.writers import Now, ResponseWriter, StreamWriter, as_sent, is_streamed
from live_bridge.http.client import ClientResponse
from live_bridge.http.types import ConnectionBroken, HttpError

_WITH_CHOICES = "/v1/chat/completions", "/v1/completions"
_LOST_MODEL = re.compile(rb"model.{0,250}(?:not exist|not.found|not loaded)|(?:no such|unknown) model", re.IGNORECASE)
_BUSY_TEXT = re.compile(rb"try again later or on a different instance|ChatCompletionStreamResponse.{0,500}'code': 503")
"""vLLM's 503 for --max-num-queued-reqs and --max-num-queued-tokens. A stream of /v1/messages only quotes its end."""


async def read_answer(
    reply: ClientResponse, job: InFlightRequest, sink: ResponseWriter, now: Now, usage: int, engine: EngineMonitor | None
) -> None:
    """For `usage`, see AnswerEvents."""
    attempt = job.attempt
    status, headers = reply.status, passed_out(reply.headers)
    is_vllm = engine is not None and engine.acts_as_vllm
    stream = None
    if status < 400 and is_streamed(reply.headers):
        stream = StreamWriter(sink, job, now, status, headers, usage, is_vllm=is_vllm)
    try:
        if stream:
            reply.shortcut = stream.write_now
            async for chunk in reply:
                await stream.write(chunk)
            await stream.end()
            if engine and job.path in _WITH_CHOICES:
                engine.omits_finish_reasons = not attempt.ended_choices
        else:
            body = await reply.body(sys.maxsize)  # the own engine is trusted, and embeddings are large
            if status >= 400:
                record_error(job, engine, status, (status, headers, body))
                return
            check_whole(job.path, body, is_vllm=is_vllm)
            await _send_whole(job, sink, now, (status, headers, body))
        attempt.outcome = SUCCESS
    except AnswerError as error:
        record_error(job, engine, error.status, as_sent(error, status, headers))
        if stream and stream.began:
            await stream.cut(error)
    except HttpError as error:
        is_dropped = stream and not stream.began and job.path == RESPONSES and isinstance(error, ConnectionBroken)
        attempt.fail(Failure.DROPPED if is_dropped else Failure.ERROR, f"engine: {error}")
        attempt.is_aborted = isinstance(error, AnswerAborted)
        if stream and stream.began:
            await stream.cut(error)


async def _send_whole(job: InFlightRequest, sink: ResponseWriter, now: Now, response: WholeResponse) -> None:
    attempt, body = job.attempt, response[2]
    attempt.first_s = now()
    attempt.prompt_tokens, attempt.tokens = token_counts(body)
    if not attempt.tokens and job.size:
        attempt.text_tokens = text_tokens(body)
    attempt.reported_cached = cached_tokens(body)
    if job.keep is not None:
        job.keep += body
    await sink.whole(*response)


def record_error(job: InFlightRequest, engine: EngineMonitor | None, status: int, response: WholeResponse) -> None:
    """Classify an engine's error. A 404 is an outage only if the engine denies a model that it lists."""
    facts, body = job.facts, response[2]
    refusal = refusal_in(status, body)
    if refusal and engine and not job.is_answered and engine.canaries.note_refusal(job, refusal):
        engine.error = f"{engine.root}: the engine {refusal}"
        job.attempt.fail(Failure.UNREACHABLE, f"engine: {engine.root} {refusal}")
        return
    failure = failure_of(status)
    is_listed = not facts.model or (engine and engine.models.listed_name(facts.model))
    if status == 404 and is_listed and not facts.needs_store and _LOST_MODEL.search(body, 0, ERROR_BYTES):
        failure = Failure.UNAVAILABLE
    elif status == 403 and b"--enable-scale-out" in body:  # a route that vLLM disables by default
        failure = Failure.INVALID
    elif not job.is_answered and is_pause_error(status, body):
        failure = Failure.BUSY
        job.attempt.is_paused = True
    elif status >= 500 and not (job.is_answered or refusal) and _BUSY_TEXT.search(body):
        failure = Failure.BUSY
    reason = f"engine: status {status}: {body.rpartition(b'data:')[2][:200]!r}" if failure is Failure.ERROR else ""
    job.attempt.fail(failure, reason, status, response)
