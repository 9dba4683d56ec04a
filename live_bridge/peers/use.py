"""Members tell each other their use and GPU cost in a period, for `ledger settle`."""

import asyncio
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Annotated, Protocol

import orjson
from pydantic import Field, TypeAdapter, ValidationError

from live_bridge.encoding import parse_json_or_none
from live_bridge.http.server import Response
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.signing import MessageSigner, SignedRequest
from live_bridge.trade.pool import Use, UseReport
from live_bridge.trade.tabs import Allowance

USE = "/peer/v1/use"
_PATIENCE_S = 5.0
"""Wall-clock seconds for a member's answer."""
_MAX_ASKERS = 256
_DAY = re.compile(r"(\d{4}-\d\d-\d\d)?", re.ASCII)
_MAX_DAYS = 1000
_BY_DAY = TypeAdapter(Annotated[dict[Annotated[str, Field(pattern=r"^\d{4}-\d\d-\d\d$")], Use], Field(max_length=_MAX_DAYS)])


class OwnUse(Protocol):
    """See trade/accountant.py. Both raise OSError."""

    async def use(self, since: str, until: str) -> UseReport: ...
    async def use_by_day(self) -> dict[str, Use]: ...


class UseExchange:
    def __init__(self, signer: MessageSigner, peer_client: PeerClient, own_use: OwnUse, is_member: Callable[[str], bool]) -> None:
        self._is_member = is_member
        self._signer = signer
        self._peer_client = peer_client
        self._own_use = own_use
        self._allowance = lru_cache(_MAX_ASKERS)(lambda _member: Allowance(30, 1.0))

    async def answer(self, message: SignedRequest, response: Response) -> None:
        status, answer = await self._answer(message)
        body = orjson.dumps(answer)
        response.send(status, self._signer.reply(message, status, body), body)

    async def _answer(self, message: SignedRequest) -> tuple[int, object]:
        if not self._is_member(message.sender):
            return 403, {"error": "only a node with an account in this network's ledger may ask"}
        if not self._allowance(message.sender).take(time.monotonic()):
            return 429, {"error": "a member may ask once a second; try again later"}
        try:
            match parse_json_or_none(message.body):
                case {"by_day": True}:
                    latest = sorted((await self._own_use.use_by_day()).items())[-_MAX_DAYS:]
                    return 200, {day: use.model_dump() for day, use in latest}
                case {"since": str(since), "until": str(until)} if _DAY.fullmatch(since) and _DAY.fullmatch(until):
                    return 200, (await self._own_use.use(since, until)).model_dump(exclude_defaults=True)
        except OSError:
            return 503, {"error": "this node cannot use its books"}
        return 400, {"error": "since and until must be days, such as 2030-12-31"}

    async def ask(self, members: Sequence[str], since: str, until: str, keeper: str = "") -> dict[str, object]:
        """Return the fields of Use for each member that gives a valid answer in time, and those of UseReport for the keeper."""
        uses: dict[str, object] = {}

        async def ask_one(member: str) -> None:
            with suppress(ValidationError):
                answer = await self._call(member, {"since": since, "until": until})
                uses[member] = (UseReport if member == keeper else Use).model_validate(answer).model_dump(exclude_defaults=True)

        await asyncio.gather(*map(ask_one, members))
        return uses

    async def ask_by_day(self, member: str) -> dict[str, Use]:
        """Return a member's use on each day; empty without a valid answer in time."""
        with suppress(ValidationError):
            return _BY_DAY.validate_python(await self._call(member, {"by_day": True}))
        return {}

    async def _call(self, member: str, question: object) -> object:
        with suppress(PeerUnavailableError, TimeoutError):
            async with asyncio.timeout(_PATIENCE_S):
                status, answer = await self._peer_client.call(member, USE, question, _PATIENCE_S)
            return answer if status == 200 else None
        return None
