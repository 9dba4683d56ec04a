"""Joins the parts of an invite-only network to a node, and keeps them in step with the roster."""

import asyncio
import logging
import math
import time
from contextlib import suppress
from pathlib import Path

from live_bridge.api.router import Router
from live_bridge.config import is_pool
from live_bridge.context import NodeContext
from live_bridge.engine.periodic import Round
from live_bridge.errors import UserError
from live_bridge.http.server import HttpServer
from live_bridge.ledger import rate
from live_bridge.ledger.chain import ChainError
from live_bridge.ledger.client import PREFIX, LedgerClient, read_json
from live_bridge.ledger.local import with_unbonded_stake
from live_bridge.ledger.vouchers import NOT_COLLECTED
from live_bridge.ledger.wallet import Wallet
from live_bridge.network.admin import Admin, changes
from live_bridge.network.client import KEEPER, MemberAddresses, MemberClient, url_of
from live_bridge.network.credit_commands import CreditCommands
from live_bridge.network.custody import Custody
from live_bridge.network.gate import ENTRY, LEAVE, Gate, MemberConnection
from live_bridge.network.handshake import TIMEOUT_S, RefusedError
from live_bridge.network.joining import allows_vouchers, check_agreed_settings, entry_of
from live_bridge.network.leaving import mark_as_left, removal_advice
from live_bridge.network.mesh import Mesh
from live_bridge.network.retry import report_clone
from live_bridge.network.roster import Roster
from live_bridge.node import factory
from live_bridge.peers.client import PeerClient
from live_bridge.peers.gossip import WARN_S, Membership, forget_peer, forget_peers
from live_bridge.peers.use import UseExchange
from live_bridge.trade.books import Books, BooksError
from live_bridge.trade.clearing import Clearing

_LOG = logging.getLogger(__name__)
_MAX_WARNINGS = 32
"""Different ones within WARN_S."""
_PROBE_S = 2.0
"""Wall-clock seconds after which a command or a start goes on without a member that does not answer."""
_LEAVE_S = 10.0
"""Wall-clock seconds for the keeper to collect all vouchers and remove a member that leaves."""
_REMOVED = "was removed from the network"
"""In the refusal of every release."""
_REJOIN = "restart with --join and a new token from `live_bridge invite`, which keeps the account"


class Network:
    def __init__(self, node: NodeContext) -> None:
        settings, terms = node.settings, node.runner.config.terms
        self._node = node
        self._allows_vouchers = allows_vouchers(terms)
        self._warned_s: dict[str, float] = {}
        self._mesh = mesh = Mesh(settings, node.identity, self._serve_http, self._changed, self._warn)
        roster = mesh.roster
        check_agreed_settings(settings, terms, roster, is_keeper=roster.keeper == mesh.me)
        if mesh.me not in roster.members:
            raise UserError(f"{settings.data_dir}/node.key: is not the key of a member; restore it, or join with a new invite")
        if roster.keeper != mesh.me:
            self._drop_damaged_rate(Path(settings.data_dir))
        self._entry = entry_of(settings, roster.members[mesh.me])
        self._client = MemberClient(mesh)
        self._custody = None if is_pool(terms) else Custody(node, mesh, self._client, self._warn)
        self.admin = Admin(mesh, self._client, self._custody, node.directory.get)
        self.credit = CreditCommands(node.identity, mesh, self._client, self._custody) if self._custody else None
        self._account_at = ""  # the keeper that has confirmed this node's account
        self._clearing: Clearing | None = None
        self._probe_failed_s = -math.inf
        self._server: HttpServer | None = None
        self._is_listening = False
        self._is_removed = False
        self._keeper_error = ""
        self._is_leaving = False
        self._books: Books | None = None
        self.address = url_of(mesh.me)
        self.peer_client = PeerClient(node.signer, MemberAddresses(), self._client, url_of)
        node.directory.admit_only(lambda peer: peer in mesh.roster.members and not (self._is_removed or self._is_leaving))
        node.status.show_members(self._describe)
        node.status.ledger_copy_age_s = self.copy_age_s

    def _drop_damaged_rate(self, data_dir: Path) -> None:
        try:
            rate.SignedRate.load(data_dir)
        except UserError:
            moved = (data_dir / rate.FILE).replace(data_dir / f"{rate.FILE}.damaged")
            self._warn(f"the damaged rate is now {moved}; this node uses the rate of its own settings until the keeper answers")

    def uses_vouchers(self) -> bool:
        return bool(self._mesh.roster.vouchers) and self._allows_vouchers

    def remember_members(self, books: Books, uses: UseExchange) -> None:
        """From now on, keep what a settlement needs of a member that leaves: its name, and on the keeper its use."""

        async def keep_use(member: str) -> None:
            if days := await uses.ask_by_day(member):
                books.record_former_use(member, ((day, use.output_tokens, use.gpu_cost) for day, use in days.items()))

        self._books = books
        self._mesh.former_names = books.names
        self.admin.keep_use = keep_use
        self._record_names()

    def _record_names(self) -> None:
        if self._books:
            with suppress(BooksError):  # the node reports books that it cannot use
                self._books.record_names((key, member.name) for key, member in self._mesh.roster.members.items() if member.name)

    def guard(self, router: Router) -> None:
        self._gate = Gate(self._mesh, self._client, self._custody, self.admin, router)
        router.add_gate(self._gate.intercept)

    async def start(self) -> factory.LedgerHandle | None:
        """Link to the other members, and return the ledger unless this is a pool. Repeat it if the own ledger does not open."""
        node = self._node
        if self._server is None:
            await self._mesh.check_for_original()
            self._server = HttpServer(self._gate.handle, factory.limits_of(node.settings), node.metrics.http_error)
            self._server.open()
        await self._listen()
        is_keeper = self._mesh.roster.keeper == self._mesh.me  # a former one must learn of a takeover before it opens its ledger
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stay_linked(), None if is_keeper else TIMEOUT_S)
        self._mesh.clones.check()
        if self._custody is None:
            return None
        await self._custody.assume_role()
        ledger = LedgerClient(self._client, KEEPER, self._custody.genesis, factory.LEDGER_PATIENCE_S)
        ledger.on_head = self._custody.note_head
        ledger.accept_restart = self._accept_restart
        ledger.is_witness = lambda: self._mesh.roster.keeper != self._mesh.me
        return factory.LedgerHandle(ledger, "", None)

    async def _listen(self) -> None:
        if self._is_listening or self._mesh.clones.is_clone:
            return
        problems = self._node.status.problems
        try:
            await self._mesh.listen(self._entry.address)
        except UserError as error:
            problems.record("port", f"{error}, or free it. Until then, no member can call this node directly")
        else:
            self._is_listening = True
            problems.clear("port")

    @property
    def keeper(self) -> str:
        return self._mesh.roster.keeper

    @property
    def is_keeper_linked(self) -> bool:
        mesh = self._mesh
        return mesh.roster.keeper == mesh.me or mesh.link_to(mesh.roster.keeper) is not None

    async def join(self, wallet: Wallet, membership: Membership, clearing: Clearing | None = None) -> None:
        self._clearing = clearing
        self._wallet = wallet
        self._membership = membership
        if self._custody is None or self.is_keeper_linked:
            await self._register()
        if self._node.status.is_ledger_away:
            try:
                await self._read_copy()
            except OSError as error:
                text = f"the copy of the ledger cannot be read, so trade waits for the keeper: {error}"
                self._node.status.problems.record("copy", text, check="disk")
            for step in (self._mesh.keep_relays, self._greet):
                with suppress(TimeoutError):
                    await asyncio.wait_for(step(), _PROBE_S)

    async def _read_copy(self) -> None:
        """Take balances and lines from the copy, together with the clearings that they include."""
        copy = self._custody.current_copy() if self._custody else None
        if copy and self._clearing and self.credit:
            cashier, now_us = self._clearing.cashier, self._wallet.ledger.now_us()
            cashier.lines = await self.credit.lines()
            self._clearing.merge(await copy.store.vouchers(self._mesh.me, ""), "")
            cashier.update_balances(with_unbonded_stake((await copy.store.holdings(now_us)).rows, now_us))

    async def update_copy(self) -> None:
        if self._custody and self.is_keeper_linked:
            await self._custody.update_copy()

    async def update_ledger(self, *, is_forced: bool) -> list[str]:
        """Bring the ledger and this node's copy up to date; return a line for each thing that the ledger lacks."""
        if await self.must_use_copy():
            return [f"{NOT_COLLECTED}, since the keeper does not answer"]
        lacks = await self.admin.update_ledger(is_forced=is_forced)
        await self.update_copy()
        return lacks

    async def must_use_copy(self) -> bool:
        """Return whether there is a copy, and the keeper does not answer promptly. A command can ask several times in a row."""
        if self.copy_age_s() is None:
            return False
        if time.monotonic() < self._probe_failed_s + _PROBE_S:
            return True
        try:
            await asyncio.wait_for(read_json(self._client, "GET", f"{KEEPER}{PREFIX}head", b""), _PROBE_S)
        except TimeoutError:
            self._probe_failed_s = time.monotonic()
            return True
        except OSError, ChainError:
            return True
        return False

    def copy_age_s(self) -> float | None:
        copy = self._custody.copy if self._custody else None
        return max(time.time() - copy.synced_s, 0.0) if copy and copy.synced_s else None

    def rounds(self) -> list[Round]:
        """Return what the node must run every second."""
        rounds: list[Round] = [self._mesh.keep_relays, self._stay_linked, self._register, self._greet, self._listen]
        if self.admin.exchange:
            rounds.append(self.admin.exchange.recover)
        return [*rounds, self._custody.assume_role, self._custody.grant_lines] if self._custody else rounds

    async def drain(self, until_s: float) -> None:
        """Wait until the requests that this node relays have ended, or until `until_s` on the monotonic clock."""
        self._mesh.stop_relaying()
        while self._mesh.is_relaying and time.monotonic() < until_s:
            await asyncio.sleep(0.02)

    def begin_leave(self) -> None:
        """Make the leave permanent, or raise UserError on a clone, or on a keeper that must stay."""
        self._mesh.clones.check()
        mark_as_left(Path(self._node.settings.data_dir), self._mesh.roster, self._mesh.me)
        self._is_leaving = True

    async def finish_leave(self) -> str:
        """Ask the keeper to remove this node, and close all links; return what the keeper knows."""
        mesh = self._mesh
        if mesh.link_to(mesh.roster.keeper):
            with suppress(OSError, ChainError):  # the latter if the keeper refuses
                async with asyncio.timeout(_LEAVE_S):
                    with suppress(OSError):  # the removal can overtake the reply
                        await read_json(self._client, "POST", KEEPER + LEAVE, b"{}")
                    while not self._is_removed:
                        await asyncio.sleep(0.1)
                        self._is_removed = _REMOVED in await self._call_keepers()
        self._client.has_left = True
        await self.close()
        return "the keeper has removed it" if self._is_removed else removal_advice(mesh.roster, mesh.me)

    async def close(self) -> None:
        await self._client.close()
        await self._mesh.close()
        await factory.close_server(self._server)
        if self._custody:
            await self._custody.close()

    def _serve_http(self, member: str) -> MemberConnection:
        assert self._server is not None
        return MemberConnection(self._server, member)

    async def _call_keepers(self) -> str:
        """Link to the keeper and its successor, where new rosters come from; return the reason if one refuses this node."""
        roster = self._mesh.roster

        async def call(peer: str) -> str:
            who = f"the {self.admin.role(peer)} {roster.label(peer)}"
            try:
                await self._mesh.reach(peer)
            except RefusedError as error:
                return f"{who} refuses this node: {error}"
            except ConnectionError as error:
                lost = "run `live_bridge members takeover` on the successor"
                if not roster.successor:
                    lost = "restore a backup of its data_dir, since it has named no successor"
                advice = f"start it if it is down; if its address has changed, {_REJOIN}; if it is lost, {lost}"
                if peer != roster.keeper:
                    advice = "check that it has not taken over"
                text = f"{who} does not answer at {roster.members[peer].address} ({error}); {advice}"
                if peer == roster.keeper:
                    self._keeper_error = f"{text}; to give up this network, run `live_bridge members leave`"
                else:
                    self._warn(text)
            return ""

        return max(await asyncio.gather(*map(call, {roster.keeper, roster.successor} - {self._mesh.me, ""})), default="")

    async def _stay_linked(self) -> None:
        status = self._node.status
        refusal = self.admin.refusal = await self._call_keepers()
        self._mesh.clones.report(status.problems)
        if self._mesh.clones.is_clone:
            report_clone(status)
            forget_peers(self._node)
        elif _REMOVED in refusal and not self.is_keeper_linked:
            self._is_removed = True
            status.alone_reason = "this node was removed from its network"
            status.problems.record("removed", f"{refusal}, or run `live_bridge members leave`. The node serves its own users alone")
            forget_peers(self._node)
        elif self._is_removed and self.is_keeper_linked:
            self._is_removed = False
            status.alone_reason = ""
            status.problems.clear("removed")
        absence = "" if self.is_keeper_linked else self._keeper_error
        status.problems.record("refused", "" if status.alone_reason else refusal)
        status.problems.record("keeper", "" if status.alone_reason or refusal else absence, is_warning=True)

    async def _register(self) -> None:
        """Bring this node's entry and account up to date at the keeper: a successor may lack the latest of either."""
        roster, ledger = self._mesh.roster, self._wallet.ledger
        with suppress(OSError, ChainError):  # the next round tries again
            if self._account_at != roster.keeper:
                if isinstance(ledger, LedgerClient):
                    await ledger.start_over()
                if self._mesh.me not in await ledger.accounts():
                    await self._wallet.open()
                if self._clearing:
                    self._clearing.start_over()
                await self._membership.read_ledger()
                if self.credit:  # only now, or the lines could come from a copy that has diverged
                    self.credit.start_over()
                self._account_at = roster.keeper
            elif self._has_new_peer():
                await self._membership.read_ledger()
            if roster.members.get(self._mesh.me) != self._entry:
                await read_json(self._client, "POST", KEEPER + ENTRY, self._entry.model_dump_json().encode())

    def _has_new_peer(self) -> bool:
        """A new member's account is read at once, since it can trade in an outage only with those who know it."""
        if self._clearing is None or self._node.status.is_ledger_away:
            return False
        return any(map(self._node.directory.get, self._mesh.roster.members.keys() - self._clearing.cashier.balances.keys()))

    def _accept_restart(self, is_shorter: bool) -> bool:
        """With vouchers, members can submit again what a restored keeper has lost. Its journal need not be shorter by now."""
        if not self._mesh.roster.vouchers:
            return False
        if is_shorter:
            self._warn(
                "the ledger has lost entries, as after a restore from a backup or a takeover; vouchers are cleared again, "
                "but check the latest settlements, transfers and lines"
            )
        self._account_at = ""
        if self._clearing:
            self._clearing.start_over()
        return True

    async def _greet(self) -> None:
        """Gossip with linked members of which there is no record."""
        unknown = [peer for peer in self._mesh.roster.members if self._mesh.link_to(peer) and not self._node.directory.get(peer)]
        await asyncio.gather(*map(self._membership.exchange, unknown))

    def _changed(self, former: Roster) -> None:
        roster = self._mesh.roster
        self._record_names()
        for peer in former.members.keys() - roster.members.keys() - {self._mesh.me}:
            forget_peer(self._node, peer)
            self._tell(f"{former.label(peer)} was removed")
        for peer in roster.members.keys() - former.members.keys():
            self._tell(f"{roster.label(peer)} has become a member")
        me = self._mesh.me
        if roster.keeper == me and roster.members[me].address != former.members[me].address and len(roster.members) > 1:
            self._warn(f"the keeper's address is now {roster.members[me].address}; members that stay without a link must {_REJOIN}")
        if roster.terms != former.terms:
            self._warn(f"the keeper has amended the terms; restart this node to accept them: {changes(former.terms, roster.terms)}")
        if roster.successor not in {former.successor, ""}:
            self._tell(f"{roster.label(roster.successor)} is the successor")
        if roster.keeper != former.keeper:
            self._warn(f"{roster.label(roster.keeper)} has taken over the network from {former.label(former.keeper)}")

    def _describe(self, peer: str) -> dict[str, str]:
        """Return what the dashboard shows of a member."""
        member = self._mesh.roster.members.get(peer)
        shown = {"role": self.admin.role(peer), "link": self.admin.route(peer)}
        return shown | ({"name": member.name or peer[:8], "address": member.address or "a relay"} if member else {})

    def _warn(self, text: str) -> None:
        now_s = time.monotonic()
        self._warned_s = {known: at_s for known, at_s in self._warned_s.items() if now_s - at_s < WARN_S}
        if text not in self._warned_s and len(self._warned_s) < _MAX_WARNINGS:
            self._warned_s[text] = now_s
            self._tell(text, logging.WARNING)

    def _tell(self, text: str, level: int = logging.INFO) -> None:
        _LOG.log(level, text)
        self._node.history.event(text)
