"""A user's request, and what the user sees of its answer."""

import asyncio
import logging
import math
import time
from dataclasses import dataclass

import orjson

from live_bridge.execution.assignment import EXPECTED_LATE, TOO_LATE
from live_bridge.http.types import JSON

from .members import Member

LOG = logging.getLogger(__name__)
SLO_S = {"priority": 35, "default": 60, "flex": 90}
PATIENCE_S = 300
PROMPT_TOKENS = 64
MAX_ESTIMATED_PROMPT_TOKENS = 90
"""If an answer breaks off before its `usage`, the bill estimates the prompt from the size of the request."""


@dataclass
class UserRequest:
    number: int
    origin: Member
    model: str
    tokens: int
    is_streamed: bool = False
    tier: str = "flex"
    patience_s: float | None = None  # after which its client gives up
    sent_s: float = math.inf
    ended_s: float = math.inf
    status: int = 0
    id: str = ""
    served_by: str = ""  # empty if a waiting stream got a keep-alive comment first
    body: bytes = b""
    connection_error: str = ""
    has_hung_up: bool = False
    was_kept_at_home: bool = False  # its origin rejected it as late, under the forward level `never`

    def __str__(self):
        kind = "stream" if self.is_streamed else "request"
        result = "complete" if self.is_complete else self.connection_error or self.body[-300:].decode().strip()
        period = f"{self.sent_s:.1f} to {self.ended_s:.1f} s"
        return f"{self.tier} {kind} {self.number} for {self.model} at {self.origin.name}, {period}: {self.status} {result}"

    @property
    def deadline_s(self):
        return self.sent_s + SLO_S[self.tier]

    @property
    def has_begun(self):
        return b'"text"' in self.body

    @property
    def endings(self):
        """Count the marks of success or failure in the answer."""
        return self.body.count(b"[DONE]" if self.is_streamed else b'"usage"') + self.body.count(b'"error":')

    @property
    def is_complete(self):
        return self.status == 200 and self.endings == 1 and b'"error":' not in self.body

    async def send(self, client):
        body = {
            "model": self.model,
            "prompt": f"{self.number:04} " + "word " * 50,
            "max_tokens": self.tokens,
            "ignore_eos": True,
            "stream": self.is_streamed,
            "service_tier": self.tier,
        }
        url = f"{self.origin.url}/v1/completions"
        self.sent_s = time.monotonic()
        kept_at_first = self.origin.keeps_at_home
        try:
            async with asyncio.timeout(self.patience_s or PATIENCE_S) as limit:
                with await client.request("POST", url, JSON, orjson.dumps(body), first_byte_timeout_s=PATIENCE_S) as reply:
                    self.status = reply.status
                    self.id = (reply.header(b"x-request-id") or b"").decode()
                    self.served_by = (reply.header(b"x-served-by") or b"").decode()
                    async for chunk in reply:
                        self.body += chunk
        except OSError as error:
            self.connection_error = repr(error)
            self.has_hung_up = bool(self.patience_s) and limit.expired()
        except asyncio.CancelledError:
            self.has_hung_up = True
        self.ended_s = time.monotonic()
        is_late = EXPECTED_LATE.encode() in self.body or TOO_LATE.encode() in self.body
        self.was_kept_at_home = is_late and self.model == self.origin.model and (kept_at_first or self.origin.keeps_at_home)
        LOG.info("%s", self, extra={"id": self.id, "served_by": self.served_by[:8]})
        return self
