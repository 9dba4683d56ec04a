"""Sends vouchers to their payees, receives them, and asks members to clear theirs."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Collection

from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.http.server import Response
from live_bridge.ledger.transactions import TransactionError
from live_bridge.ledger.vouchers import Series
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.delegation_server import DelegationServer
from live_bridge.peers.signing import SignedRequest
from live_bridge.trade.clearing import Clearing
from live_bridge.trade.tabs import Allowance, Tab

VOUCHERS, CLEAR = "/peer/v1/vouchers", "/peer/v1/clear"
TABS = "/peer/v1/tabs"
_SPACING_S, _RETRY_S, _PATIENCE_S = 0.25, 2.0, 8.0
"""Wall-clock seconds between two vouchers of a series, after a failure, and for a reply."""


class VoucherExchange:
    def __init__(self, node: NodeContext, peer_client: PeerClient, server: DelegationServer, clearing: Clearing) -> None:
        self._node = node
        self._peer_client = peer_client
        self._server = server
        self._clearing = clearing
        self._cashier = clearing.cashier
        self._sending: set[Series] = set()
        self._asked: set[str] = set()
        self._clearings: defaultdict[str, Allowance] = defaultdict(Allowance)  # by the member that asks
        self._cashier.on_debt = self._send_soon
        for series, tab in self._cashier.tabs.uncleared.items():
            if series.payer == node.identity.id:
                self._send_soon(tab)

    def _send_soon(self, tab: Tab) -> None:
        if tab.series not in self._sending:
            self._sending.add(tab.series)
            self._node.spawn(self._send(tab))

    async def _send(self, tab: Tab) -> None:
        """Send the latest total until the payee has it, or can read it in the ledger."""
        sent_micro = 0
        try:
            while tab.total_micro > max(sent_micro, tab.presented_micro):
                voucher = self._cashier.tabs.signed(tab)
                try:
                    await self._peer_client.call(tab.series.payee, VOUCHERS, voucher, _PATIENCE_S)
                except PeerUnavailableError:
                    await asyncio.sleep(_RETRY_S)
                else:  # if the payee refuses it, this node clears it
                    sent_micro = voucher.total_micro
                    await asyncio.sleep(_SPACING_S)
        finally:
            self._sending.discard(tab.series)

    async def receive(self, message: SignedRequest, response: Response) -> None:
        try:
            self._cashier.receive(message.sender, parse_json_or_none(message.body))
        except TransactionError as error:
            self._server.refuse(message, response, 400, error.code, str(error))
        else:
            self._server.reply(message, response, 200, {})

    async def clear(self, message: SignedRequest, response: Response) -> None:
        if self._cashier.tabs.uncleared and not self._clearings[message.sender].take(time.monotonic()):
            self._server.reply(message, response, 429, {})
        else:
            self._server.reply(message, response, 200 if await self._clearing.clear_all() else 503, {})

    async def show_tabs(self, message: SignedRequest, response: Response) -> None:
        self._server.reply(message, response, 200, {"vouchers": self._cashier.vouchers_with(message.sender)})

    async def recover(self) -> None:
        """Ask each member once in a run for the vouchers that it shares with this node: the ledger lacks uncleared ones."""
        if self._cashier.is_enabled():
            peers = {record.id for record in self._node.directory.records()} - {self._node.identity.id}
            await asyncio.gather(*map(self._recover_from, sorted(peers - self._asked)))

    async def _recover_from(self, peer: str) -> None:
        try:
            _, answer = await self._peer_client.call(peer, TABS, {}, _RETRY_S)
        except PeerUnavailableError as error:
            if getattr(error, "status", 0) != 404:  # an earlier release has none
                return
        else:
            self._cashier.recover(peer, answer.get("vouchers") if isinstance(answer, dict) else None)
        self._asked.add(peer)

    async def collect(self, members: Collection[str]) -> list[str]:
        """Have members clear their vouchers now; return those that could not."""

        async def has_cleared(member: str) -> bool:
            if member == self._node.identity.id:
                return await self._clearing.clear_all()
            try:
                return (await self._peer_client.call(member, CLEAR, {}, _PATIENCE_S))[0] == 200
            except PeerUnavailableError as error:
                return getattr(error, "status", 0) == 404  # an earlier release has none

        results = await asyncio.gather(*map(has_cleared, members))
        return [member for member, is_cleared in zip(members, results, strict=True) if not is_cleared]
