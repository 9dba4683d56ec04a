"""Finishes a streamed answer that has broken off: another provider goes on from the text that the client already has."""

from dataclasses import replace

import orjson

from live_bridge.execution.attempt import INTERRUPTED, REJECTED, Attempt
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import PATHS, estimate_prompt, read_object, whole_number, write_object
from live_bridge.execution.writers import ResponseWriter
from live_bridge.http.types import Headers

SIMPLE = frozenset(
    {
        *("model", "messages", "prompt", "stream", "max_tokens", "max_completion_tokens", "seed", "stop", "ignore_eos", "user"),
        *("temperature", "top_p", "top_k", "min_p", "frequency_penalty", "presence_penalty", "repetition_penalty", "service_tier"),
    }
)
"""Fields of a request that can be continued: one text, without usage, probabilities, tools or a prescribed form."""
MOST_TEXT = 1 << 20
"""Maximum characters of an answer that can be continued."""


class ResumableWriter:
    """Remembers the text of the events that a client gets, so that another execution can go on behind the last one."""

    def __init__(self, sink: ResponseWriter, job: InFlightRequest) -> None:
        self._sink, self._job = sink, job
        self._body, self._facts, self._prompt = job.body, job.facts, PATHS[job.path][0]
        request = read_object(job.body)  # not kept: one emoji makes a parsed text four times as large as its bytes
        self._is_simple = job.facts.stream and request.keys() <= SIMPLE
        self._is_simple = self._is_simple and isinstance(request.get(self._prompt), list if self._prompt == "messages" else str)
        self._text = bytearray()  # in UTF-8
        self._characters = 0
        self._code = "executor_failed"
        self._before = 0  # tokens of earlier executions
        self.began = False

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        """See ResponseWriter. Behind a part of the answer, this is the error of a provider that cannot go on."""
        if not self.began:
            await self._sink.whole(status, headers, body)

    async def head(self, status: int, headers: Headers) -> None:
        if not self.began:
            self.began = True
            await self._sink.head(status, headers)

    async def write(self, chunk: bytes) -> None:
        """See ResponseWriter. Events come whole, from StreamWriter."""
        for line in chunk.splitlines() if self._is_simple else ():
            self._is_simple = self._is_simple and self._read(line)
        await self._sink.write(chunk)

    def _read(self, line: bytes) -> bool:
        """Add the text of a line; return whether the answer can still be continued behind it."""
        if not line.startswith(b"data:"):
            return True
        try:
            (choice,) = orjson.loads(line[5:])["choices"]
            delta = choice.get("delta", choice)
            text = delta.get("text") or delta.get("content") or ""
            self._text += text.encode()
            self._characters += len(text)
        except orjson.JSONDecodeError, KeyError, TypeError, ValueError, AttributeError:  # [DONE] is no JSON, either
            return False
        has_more = any(value for name, value in delta.items() if name not in {"index", "text", "content", "role"})
        return not has_more and not choice.get("finish_reason") and self._characters < MOST_TEXT

    async def end(self) -> None:
        await self._sink.end()

    async def cut(self, code: str, tokens: int) -> None:
        """Wait for what the next execution brings."""
        self._code = code

    async def give_up(self) -> str:
        """End the answer as incomplete."""
        await self._sink.cut(self._code, self._before + self._job.tokens)
        return INTERRUPTED

    @property
    def can_resume(self) -> bool:
        has_rest = not self._job.has_limit or self._before + self._job.tokens < self._facts.most
        return self._is_simple and self._characters > 0 and has_rest and self._code != REJECTED

    def resume(self) -> bool:
        """Turn the request into one for the rest of the answer; return False if that is impossible."""
        if not self.can_resume:
            return False
        job, text = self._job, self._text.decode()
        before = self._before = self._before + job.tokens
        job.attempt = Attempt()  # until the next one begins
        request = read_object(self._body)
        for name in PATHS[job.path][1]:
            limit = whole_number(request.get(name))
            if limit is not None and limit > 0:  # -1 is no limit for llama.cpp
                request[name] = limit - before
        if self._prompt == "prompt":
            request["prompt"] += text
        else:  # as vLLM and SGLang continue a message
            request["messages"] = [*request["messages"], {"role": "assistant", "content": text}]
            request |= {"add_generation_prompt": False, "continue_final_message": True}
        job.body = write_object(request)
        prompt = estimate_prompt(request[self._prompt], job.body)
        job.expected_prompt = max(job.expected_prompt + prompt - job.facts.prompt, 1)
        most = self._facts.most - before if job.has_limit else self._facts.most
        job.facts = self._facts._replace(prompt=prompt, forecast=max(self._facts.forecast - before, 1), most=most)
        return True

    def restore(self) -> None:
        """Give the request back its own content, and the tokens of all executions."""
        job = self._job
        job.body = self._body
        job.facts = self._facts
        first = next((attempt for attempt in job.attempts if attempt.is_answered), job.attempt)
        before = self._before
        if before and job.attempt.counted_after is not None:  # the earlier executions have only counted their events
            before = sum(round(one.tokens * one.tokens_per_count) for one in job.attempts[:-1] if one.is_answered)
        job.attempt = replace(job.attempt, tokens=before + job.tokens, first_s=first.first_s)
