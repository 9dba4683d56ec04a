"""Sends vouchers to their payees, receives them, and asks members to clear theirs."""

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Collection
from contextlib import suppress

from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.http.server import Response
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import TransactionError
from live_bridge.ledger.vouchers import Series, Voucher
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.delegation_server import DelegationServer
from live_bridge.peers.signing import SignedRequest
from live_bridge.trade.clearing import Clearing
from live_bridge.trade.tabs import Allowance, Tab

VOUCHERS, CLEAR = "/peer/v1/vouchers", "/peer/v1/clear"
TABS = "/peer/v1/tabs"
_SPACING_S, _RETRY_S, _PATIENCE_S = 0.25, 2.0, 8.0
"""Wall-clock seconds between two vouchers of a series, after a failure, and for a reply."""
_REPORT_S = 2.5
"""Wall-clock seconds that a report waits for a member, in each of its two steps."""
_POLL = {"is_poll": True}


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
        self._reports: defaultdict[str, Allowance] = defaultdict(lambda: Allowance(3, 120.0))  # by the member that is asked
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
        is_poll = parse_json_or_none(message.body) == _POLL  # these share one allowance, whichever nodes are polled
        allowance = self._reports[self._node.identity.id] if is_poll else self._clearings[message.sender]
        if self._cashier.tabs.uncleared and not allowance.take(time.monotonic()):
            self._server.reply(message, response, 429, {})
        else:
            self._server.reply(message, response, 200 if await self._clearing.clear_all() else 503, {})

    async def show_tabs(self, message: SignedRequest, response: Response) -> None:
        shared = self._cashier.vouchers_with(message.sender)
        self._server.reply(message, response, 200, {"vouchers": shared, "uncleared": self._uncleared()})

    def _uncleared(self) -> list[Voucher]:
        tabs = self._cashier.tabs
        return [tabs.signed(tab) for tab in tabs.uncleared.values()]

    async def _uncleared_at(self, member: str) -> list[Voucher] | None:
        """Return None if the member does not tell."""
        if member == self._node.identity.id:
            return self._uncleared()
        try:
            _, answer = await self._peer_client.call(member, TABS, {}, _REPORT_S)
        except PeerUnavailableError as error:
            if getattr(error, "status", 0) == 404:  # it runs without vouchers
                return []
            raise
        return self._clearing.verified(member, answer.get("uncleared") if isinstance(answer, dict) else None)

    async def update_ledger(self, members: Collection[str], *, is_forced: bool) -> tuple[Counter[tuple[str, str]], set[str]]:
        """Have what is signed by now cleared. Return what stays unpaid by payer and payee, and the members whose part is unknown.

        is_forced   ask both parties. Otherwise one is asked, and rarely, so that polling does not lengthen the journal
        errors      StoreError
        """
        if self._cashier.is_ledger_away:
            raise StoreError("the ledger does not answer")
        held: dict[str, list[Voucher] | None] = {}

        async def ask(member: str) -> None:
            with suppress(PeerUnavailableError, TimeoutError):
                held[member] = await asyncio.wait_for(self._uncleared_at(member), _REPORT_S)

        await asyncio.gather(*map(ask, members))
        untold = {member for member, vouchers in held.items() if vouchers is None}
        due = set(untold)
        for payer, payee in await self._clearing.unpaid(held):
            due |= {payer, payee} if is_forced else {payer if payer in held else payee}  # the payer has the latest total
        asked = [member for member in sorted(due & held.keys()) if is_forced or self._reports[member].take(time.monotonic())]
        cleared = set(asked) - set(await self.collect(asked, _REPORT_S, None if is_forced else _POLL))
        return await self._clearing.unpaid(held), (set(members) - held.keys()) | (untold - cleared)

    async def recover(self) -> None:
        """Ask each member once in a run for the vouchers that it shares with this node: the ledger lacks uncleared ones."""
        if self._cashier.is_enabled():
            peers = {record.id for record in self._node.directory.records()} - {self._node.identity.id}
            await asyncio.gather(*map(self._recover_from, sorted(peers - self._asked)))

    async def _recover_from(self, peer: str) -> None:
        try:
            _, answer = await self._peer_client.call(peer, TABS, {}, _RETRY_S)
        except PeerUnavailableError as error:
            if getattr(error, "status", 0) != 404:  # it runs without vouchers
                return
        else:
            self._cashier.recover(peer, answer.get("vouchers") if isinstance(answer, dict) else None)
        self._asked.add(peer)

    async def collect(self, members: Collection[str], patience_s: float = _PATIENCE_S, message: object = None) -> list[str]:
        """Have members clear their vouchers now; return those that could not."""

        async def has_cleared(member: str) -> bool:
            if member == self._node.identity.id:
                return await self._clearing.clear_all()
            try:
                return (await self._peer_client.call(member, CLEAR, message or {}, patience_s))[0] == 200
            except PeerUnavailableError as error:
                return getattr(error, "status", 0) == 404  # it runs without vouchers

        results = await asyncio.gather(*map(has_cleared, members))
        return [member for member, is_cleared in zip(members, results, strict=True) if not is_cleared]
