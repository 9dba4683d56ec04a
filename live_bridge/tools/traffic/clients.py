"""Requests that tell a node no more than those of ordinary clients: their workload's limit or none, and no forecast.

The answer's true length is in sampling options that only the engine acts on. A client without a limit sends a chat, since vLLM
ends a completion after 16 tokens by default, even if `max_tokens` is null.
"""

import asyncio
import random
from dataclasses import dataclass
from typing import Any, NamedTuple

import orjson

from live_bridge.http.client import HttpClient
from live_bridge.http.types import JSON, Headers
from live_bridge.tools.calibration.probe import ProbeError
from live_bridge.tools.traffic.scenario import RequestSpec

COMPLETIONS, CHAT = "/v1/completions", "/v1/chat/completions"
STOP_TOKEN = 17
"""Any id that every vocabulary has."""
WORDS = [f" {word}" for word in "the and for not you all can one our out day way new old two use".split()]  # noqa: SIM905
"""Each is one token for common tokenizers, and for a fake engine."""
PROBE_TOKENS, PROBE_TIMEOUT_S = 20, 120.0
Chats = dict[int, list[tuple[int, str]]]
"""The turns of each conversation: the prompt's tokens up to a turn, and its question."""


class ChatSize(NamedTuple):
    """Prompt tokens of a chat, by default those of a fake engine."""

    per_word: float = 1.0
    first_turn: float = 0.0  # the template
    later_turn: float = 1.0  # the template, and the quoted answer


@dataclass(frozen=True)
class OrdinaryClients:
    """What the clients know about the engines."""

    context_tokens: int | None = None  # the shortest; None = not reported
    chat_size: ChatSize = ChatSize()  # noqa: RUF009 - a tuple

    def limit_of(self, request: RequestSpec) -> int:
        """Return the limit that a request states, or 0. An engine refuses one that exceeds its context."""
        limit = request.client.max_tokens
        if limit and self.context_tokens:
            return min(limit, max(self.context_tokens - request.prompt_tokens, request.output_tokens))
        return limit

    def messages_of(self, request: RequestSpec, seed: int, chats: Chats) -> list[dict[str, str]]:
        """Draw a chat that is unique, except for the earlier turns that it shares; `chats` is changed in place."""
        details, size = request.details, self.chat_size
        turns = [turn for turn in chats.get(details.session, ()) if turn[0] <= details.shared_tokens]
        used_tokens = turns[-1][0] + size.later_turn if turns else size.first_turn
        words = max(round((request.prompt_tokens - used_tokens) / size.per_word), 1)
        turns.append((request.prompt_tokens, "".join(random.Random(seed).choices(WORDS, k=words))))  # noqa: S311 - no secret
        if details.session:
            chats[details.session] = turns
        return _messages(*(question for _, question in turns))


def _messages(*questions: str) -> list[dict[str, str]]:
    messages = []
    for question in questions:
        messages += [{"role": "user", "content": question}, {"role": "assistant", "content": WORDS[0]}]
    return messages[:-1]


def length_fields(tokens: int, limit: int) -> dict[str, Any]:
    """Ask for `tokens` tokens under a limit (0 = none). The engine picks the stop token as soon as it may, and counts it."""
    before_stop = tokens if tokens == limit else tokens - 1
    fields = {"min_tokens": before_stop, "stop_token_ids": [STOP_TOKEN], "logit_bias": {str(STOP_TOKEN): 100}}
    return fields | ({"max_tokens": limit} if limit else {})


def api_key_of(application: int) -> str:
    return f"application-{application}"


async def probe(client: HttpClient, url: str, headers: Headers, model: str, *, chats: bool) -> ChatSize:
    """Try `length_fields` on an engine. With `chats`, try them without a limit too, and measure how it counts a chat.

    errors   ProbeError
    """

    async def prompt_tokens(path: str, limit: int, **prompt: Any) -> int:
        body = orjson.dumps({"model": model, "temperature": 1.0} | prompt | length_fields(PROBE_TOKENS, limit))
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                with await client.request("POST", url + path, [*headers, *JSON], body) as reply:
                    answer = await reply.body(1 << 20)
            if reply.status != 200:
                raise ProbeError(f"{path} answers {reply.status}: {answer[:200].decode(errors='replace')}")
            usage = orjson.loads(answer)["usage"]
            if usage["completion_tokens"] != PROBE_TOKENS:
                raise ProbeError(f"{path} sent {usage['completion_tokens']} tokens instead of {PROBE_TOKENS}")
            return int(usage["prompt_tokens"])
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise ProbeError(f"{path} reports no usage: {type(error).__name__}") from None

    await prompt_tokens(COMPLETIONS, 2 * PROBE_TOKENS, prompt=list(range(20, 28)))
    if not chats:
        return ChatSize()
    text = "".join(WORDS)
    short, long, two_turns = [await prompt_tokens(CHAT, 0, messages=_messages(*one)) for one in ([text], [2 * text], [text, text])]
    if long <= short:
        raise ProbeError(f"{CHAT} does not count the prompt's tokens")
    return ChatSize((long - short) / len(WORDS), 2 * short - long, two_turns - long)
