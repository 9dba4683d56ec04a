"""Withholds events of the fake engine, as vLLM's parsers for reasoning and tool calls do."""

from typing import cast

import orjson

from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.execution.answer_events import EVENT, has_output
from live_bridge.http.server import Response
from live_bridge.http.types import Request

REASONING_SHARE = 0.8
TOKENS_BEFORE_ARGUMENT = 40


class _ParsedResponse:
    def __init__(self, response: Response, hidden: range) -> None:
        """Drop the events with output whose numbers are in `hidden`, except the last one of the answer."""
        self._response = response
        self._hidden = hidden
        self._outputs = 0
        self.send, self.start, self.end = response.send, response.start, response.end

    async def write(self, chunk: bytes) -> None:
        for event in EVENT.findall(chunk):
            if has_output(event) and b'"finish_reason":null' in event:
                self._outputs += 1
                if self._outputs in self._hidden:
                    continue
            await self._response.write(event)


class ParsingEngineServer(FakeEngineServer):
    async def handle(self, request: Request, response: Response) -> None:
        is_tool_call = b'"tools"' in request.body
        if is_tool_call or b'"include_reasoning":false' in request.body:
            tokens = orjson.loads(request.body)["max_tokens"]
            argument = range(2 + TOKENS_BEFORE_ARGUMENT // self._interval, tokens)
            reasoning = range(round(REASONING_SHARE * tokens / self._interval))
            response = cast("Response", _ParsedResponse(response, argument if is_tool_call else reasoning))
        await super().handle(request, response)
