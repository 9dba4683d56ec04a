"""Connects a node to its ledger and its peers, by URL or by invite. The node serves its own users without either."""

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from live_bridge.api.router import Router
from live_bridge.config import NETWORK_FILE, is_pool
from live_bridge.context import NodeContext
from live_bridge.duels.coordinator import DuelCoordinator
from live_bridge.duels.judge_server import JudgeServer
from live_bridge.engine.client import EngineClient
from live_bridge.engine.fleet import EngineManager
from live_bridge.engine.periodic import Round, cancel_all, start_rounds
from live_bridge.errors import UnreachableError, UserError
from live_bridge.http.client import HttpClient
from live_bridge.identity import IdentityError
from live_bridge.ledger.chain import MICROSECONDS, ChainError
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.credit import CreditLines
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.steady_clock import Calendar
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.wallet import Wallet
from live_bridge.network.retry import Retrier, report_clone
from live_bridge.node import control, factory
from live_bridge.node.deployment.protections import check_currency
from live_bridge.node_plan import NodePlan
from live_bridge.peers.client import AddressError, AddressPolicy, PeerClient
from live_bridge.peers.clones import CloneError, UrlCloneCheck
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.delegation_server import DelegationServer
from live_bridge.peers.gossip import Membership, fetch_all_peer_info, forget_peers, load_known_peers, record_receipt
from live_bridge.peers.messenger import Messenger
from live_bridge.peers.models import ModelCatalog
from live_bridge.peers.quotes import QUOTE, QuoteExchange
from live_bridge.peers.signing import CLAIM
from live_bridge.peers.use import UseExchange
from live_bridge.peers.vouchers import CLEAR, TABS, VOUCHERS, VoucherExchange
from live_bridge.scheduler.events import GossipRound, MoveStake
from live_bridge.trade.accountant import Accountant
from live_bridge.trade.books import Books
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.clearing import Clearing
from live_bridge.trade.credit_monitor import UPDATE_S
from live_bridge.trade.rate_follower import REFRESH_S, RateFollower

if TYPE_CHECKING:
    from live_bridge.network.network import Network

_LOG = logging.getLogger(__name__)
JOIN_S = 20.0
"""Wall-clock seconds that a node to join has for its first answer: many may join it at once."""
CONNECT_S = 15.0
"""Wall-clock seconds after which a node is ready, even if its first attempt to reach its network has not ended."""
LEAVE_S = 30.0
"""Wall-clock seconds for running requests before a node leaves its network."""
AGAIN_S = 60.0
"""Market seconds between two attempts to reach peers that did not answer."""
SETTLING_S = 2.0
"""Wall-clock seconds at the end of a shutdown for outstanding payments."""


@dataclass(frozen=True, kw_only=True)
class LocalParts:
    """What a node has built before it connects."""

    address: str
    gossip_s: float
    client: HttpClient
    peer_client: PeerClient
    router: Router
    fleet: EngineManager
    engine_client: EngineClient
    models: ModelCatalog
    delegation_client: DelegationClient
    books: Books
    storage_is_open: asyncio.Event
    accountant: Accountant
    rate: RateFollower
    calendar: Calendar
    uses: UseExchange
    background: Collection[asyncio.Future[object]]  # the running tasks of `NodeContext.spawn`


class NetworkConnector:
    """Builds and runs the parts of a node that need a ledger. They exist only once it has answered."""

    membership: Membership

    def __init__(
        self, node: NodeContext, address_policy: AddressPolicy, cleanup: AsyncExitStack, failed: Callable[[BaseException], None]
    ) -> None:
        self._node = node
        self._address_policy = address_policy
        self._cleanup = cleanup
        self._failed = failed
        self._latest_settings = node.settings
        self._is_closed = node.settings.is_closed_to_peers
        self._terms = node.runner.config.terms
        self._data_dir = Path(node.settings.data_dir)
        self._retrier = Retrier(node.status.problems, self._data_dir)
        self._tasks: list[asyncio.Task[None]] = []
        self._absent: list[str] = []
        self._is_connected = False  # it has a ledger and an account, and gossips
        self._clearing: Clearing | None = None
        self.future_wallet: asyncio.Future[Wallet] = asyncio.Future()
        self.ledger: factory.LedgerHandle | None = None
        self.network: Network | None = None  # if it is invite-only
        self.cashier: Cashier | None = None  # if that has a ledger
        self._check_join_urls()
        if (self._data_dir / NETWORK_FILE).exists():
            self._load_network()

    def _check_join_urls(self) -> None:
        errors = []
        for url in self._node.settings.join_urls:
            try:
                self._address_policy.check(url)
            except AddressError as error:
                errors.append(f"{url}: {error}")
        if errors and len(errors) == len(self._node.settings.join_urls):
            raise UserError(f"join: {'; '.join(errors)}")

    def _load_network(self) -> None:
        from live_bridge.network.leaving import has_left
        from live_bridge.network.network import Network

        if has_left(self._data_dir):
            self._report_left()
            return
        try:
            self.network = Network(self._node)
        except UserError as error:
            if self._retrier.is_mistake(error):
                raise
            self._node.status.alone_reason = "this node cannot use its membership"
            self._node.status.problems.record("membership", f"{error}; then restart the node, which serves its own users meanwhile")
        else:
            self._cleanup.push_async_callback(self.network.close)

    async def start(self, parts: LocalParts) -> None:
        """Wait for the first attempt to reach the network, which shows mistakes in the settings. Retries run in the background."""
        self._parts = parts
        self._node.runner.register(MoveStake, lambda _: None)  # until there is a ledger
        if self._node.settings.is_invite_only and self.network is None:
            return
        start_is_over = self._retrier.start_is_over
        connecting = asyncio.create_task(self._connect())
        connecting.add_done_callback(lambda _: start_is_over.set())
        self._tasks.append(connecting)
        with suppress(TimeoutError):
            await asyncio.wait_for(start_is_over.wait(), CONNECT_S)
        start_is_over.set()
        if connecting.done():
            connecting.result()
        connecting.add_done_callback(self._report_failure)

    async def _connect(self) -> None:
        settings = self._node.settings
        peers: list[dict[str, str]] = []

        async def find_ledger() -> factory.LedgerHandle:
            nonlocal peers
            if not (settings.ledger.url or is_pool(self._terms)):
                peers = await self._find_peers()
            if self.network is None:
                await self._clones.check()
            try:
                return await self._connect_ledger(peers[0]["ledger"] if peers else None)
            except (IdentityError, OSError) as error:
                raise (error if isinstance(error, UserError) else UserError(f"ledger: {error}")) from None

        async def meet_peers() -> None:
            try:
                await self.membership.join(peers or await self._find_peers(), JOIN_S)
            finally:
                peers.clear()

        if not self._parts.storage_is_open.is_set():
            self._retrier.start_is_over.set()
            await self._parts.storage_is_open.wait()
        if self.network:
            self.network.remember_members(self._parts.books, self._parts.uses)
        self._absent = [] if self.network or self._is_closed else load_known_peers(self._data_dir)
        self._clones = UrlCloneCheck(self._node, self._parts.client, self._address_policy)
        try:
            ledger = await self._retrier.run(find_ledger)
        except CloneError:
            report_clone(self._node.status)
            return
        await self._retrier.run(self._learn_rate)
        self._build_peer_api(ledger)
        self.future_wallet.set_result(self.wallet)
        self.configure(self._latest_settings)
        await self._retrier.run(self._open_account)
        self._is_connected = True
        if self.network:  # members are greeted at once, so the record must be filled in first
            await self.membership.round()
        self._tasks += start_rounds(self._node.runner, self._rounds(), self._failed)
        self._node.spawn(self._parts.delegation_client.buyer.recover_open_escrows())
        if settings.join_urls:
            await self._retrier.run(meet_peers)
        if self._retrier.start_is_over.is_set():
            _LOG.info("the node has reached its network")
            self._node.history.event("the node has reached its network")

    async def _learn_rate(self) -> None:
        await self._refresh_rate()
        if not is_pool(self._terms):
            check_currency(self._latest_settings, self._parts.fleet.credits_per_unit)

    async def _find_peers(self) -> list[dict[str, str]]:
        settings = self._node.settings
        peers, absent = await fetch_all_peer_info(
            self._parts.client, self._address_policy, settings.join_urls, settings.network, patience_s=CONNECT_S
        )
        self._absent += [url for url in absent if url not in self._absent]
        return peers

    async def _connect_ledger(self, peers_ledger: str | None) -> factory.LedgerHandle:
        node = self._node
        parts = self._parts
        shared = await self.network.start() if self.network else None
        self.ledger = shared or await factory.ledger_of(
            node.settings, parts.client, self._data_dir, peers_ledger, node.metrics.refused
        )
        self._cleanup.push_async_callback(self.ledger.ledger.close)
        ttl_s = node.settings.ledger.escrow_ttl_s
        ledger = self.ledger.ledger
        if self.network and shared:
            self.cashier = parts.delegation_client.buyer.cashier = Cashier(node, parts.books, ledger, self.network.uses_vouchers)
        is_trusted = self.cashier is not None or isinstance(ledger, LocalLedger)
        parts.calendar.follow(lambda: ledger.genesis.unix_s(ledger.now_us()), is_trusted=is_trusted)
        self.wallet = Wallet(ledger, node.identity, ttl_s, partial(record_receipt, node, cashier=self.cashier), node.spawn)
        if self.cashier and isinstance(ledger, LedgerClient):
            self._clearing = Clearing(node.identity.id, self.cashier, self.wallet, ledger)
        return self.ledger

    def _build_peer_api(self, ledger: factory.LedgerHandle) -> None:
        """Build the parts that need the ledger: they answer peers and execute the scheduler's other commands."""
        node = self._node
        parts = self._parts
        peer_client = parts.peer_client
        self.messenger = Messenger(node, peer_client)
        receivable, standby = parts.accountant.credit.receivable, parts.delegation_client.buyer.standby
        self.delegation_server = DelegationServer(
            node, parts.engine_client, self.wallet, parts.models, parts.books, receivable, self.cashier, standby
        )
        seller = self.delegation_server.seller
        self.membership = Membership(
            node, peer_client, self.wallet, parts.models, (self.network or parts).address, seller, self._clearing
        )
        self.membership.cost_per_hour = lambda: parts.fleet.cost_per_hour
        self.membership.failing_sellers = parts.delegation_client.refusals.failing
        self.judge_server = JudgeServer(node, self.delegation_server, parts.engine_client, parts.models)
        self.duel_coordinator = DuelCoordinator(
            node, parts.delegation_client, peer_client, self.wallet, parts.delegation_client.buyer
        )
        exchange = QuoteExchange(node, peer_client, parts.delegation_client, self.delegation_server, parts.fleet.pool.monitors)
        parts.router.add_peer_route(QUOTE, exchange.answer)
        if self.network and self._clearing:
            vouchers = self.network.admin.exchange = VoucherExchange(node, peer_client, self.delegation_server, self._clearing)
            parts.router.add_peer_route(VOUCHERS, vouchers.receive)
            parts.router.add_peer_route(CLEAR, vouchers.clear)
            parts.router.add_peer_route(TABS, vouchers.show_tabs)
        if self.network is None:
            parts.router.add_peer_route(CLAIM, self._clones.answer)
        node.runner.check_handlers()
        parts.router.add_peer_routes(self.delegation_server, self.judge_server, self.membership, self.messenger)
        parts.router.add_ledger_routes(ledger, parts.address)

    async def _open_account(self) -> None:
        if self.network:
            await self.network.join(self.wallet, self.membership, self._clearing)
            return
        try:
            await self.wallet.open()
            await self.membership.read_ledger()
        except StoreError as error:
            raise UnreachableError(f"ledger: {error}") from None

    # -- running

    def configure(self, settings: NodePlan) -> None:
        """Apply reloaded settings, now or once the ledger answers."""
        self._latest_settings = settings
        self._is_closed = settings.is_closed_to_peers
        if self._is_closed:  # a reload may have added API keys
            self._absent = []
            forget_peers(self._node)
        if self.future_wallet.done():
            self.membership.is_closed = self._is_closed
            self.delegation_server.seller.limits = settings.trade
            self.judge_server.configure(settings.duels)
            if self.cashier:
                self.cashier.limits = settings.trade

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a background task that ends if the node leaves its network."""
        task = asyncio.create_task(work)
        task.add_done_callback(self._report_failure)
        self._tasks.append(task)

    def _report_failure(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._failed(error)
            text = f"connecting has failed: {error}; restart the node, which serves its own users meanwhile"
            self._node.status.problems.record("join", text)

    def save_peers(self) -> None:
        if self._is_connected and not self.network:
            self.membership.keep(self._data_dir)
            self._clones.report()

    async def _reconnect(self) -> None:
        urls = self._absent
        self._absent = []  # `_find_peers` may add some meanwhile
        absent = await self.membership.reconnect(urls, self._parts.client, self._address_policy)
        self._absent = [*dict.fromkeys(absent + self._absent)]

    def _rounds(self) -> list[tuple[float, Round]]:
        time_scale = self._node.runner.clock.time_scale
        rounds: list[tuple[float, Round]] = [
            (self._parts.gossip_s, self.membership.read_ledger),
            (max(2 * self._parts.gossip_s, UPDATE_S * time_scale), self._update_credit),
            (REFRESH_S * time_scale, self._refresh_rate),
            (AGAIN_S, self._reconnect),
        ]
        rounds += [(wall_s * time_scale, work) for wall_s, work in self._parts.delegation_client.rounds()]
        if self.network:
            rounds += [(time_scale, work) for work in self.network.rounds()]
        if self._clearing:
            rounds.append((time_scale, self._clearing.clear_due))
        return rounds

    async def gossip(self) -> None:
        if self._is_closed:
            forget_peers(self._node)  # the answer to an earlier round may have named some
        if self._is_connected:
            await self.membership.round()
        else:  # the scheduler also updates its own row in this round
            self._node.runner.dispatch(GossipRound())

    async def _refresh_rate(self) -> None:
        if not is_pool(self._terms):
            await self._parts.rate.refresh(self.wallet.ledger, is_reachable=self.network is None or self.network.is_keeper_linked)
            if self.future_wallet.done():
                self._watch_currency()

    def _watch_currency(self) -> None:
        """An amended rate can make the dollars of a profile wrong while the node runs."""
        problem = ""
        try:
            check_currency(self._latest_settings, self._parts.fleet.credits_per_unit)
        except UserError as error:
            problem = f"{error}; the node sells nothing until then"
        self.delegation_server.can_price = not problem
        self._node.status.problems.show("currency", problem, check="credit")

    async def _update_credit(self) -> None:
        credit = self.network.credit if self.network else None
        with suppress(OSError, ChainError):  # `read_ledger` reports an outage
            lines = await credit.lines() if credit else CreditLines(self.wallet.ledger.genesis)
            if self.cashier:
                self.cashier.lines = lines
            max_owed = self.delegation_server.seller.limits.max_owed
            self._parts.accountant.credit.update(lines, self.wallet.ledger.now_us() / MICROSECONDS, max_owed)

    # -- commands

    async def execute(self, command: object) -> str:
        match command:
            case ["leave"]:
                return await asyncio.shield(self._leave_network(self.network)) if self.network else ""
            case _ if not self._is_connected:
                reasons = [str(problem["text"]) for problem in self._node.status.problems.report()]
                raise UserError("; ".join(reasons) or "the node has not reached its network yet; try again in a moment")
            case ["ledger_url"] if self.ledger:
                return await self._ledger_url(self.ledger)
            case ["credits_per_unit"]:
                if not await self._must_use_copy():
                    await self._refresh_rate()
                return str(self._parts.fleet.credits_per_unit)
            case ["collect"] if await self._must_use_copy():
                raise UserError("the keeper does not answer, so no voucher can be cleared")
            case ["line" | "confirm" | "payout" | "rate", *_] if self.network:
                if self.network.credit is None:
                    raise UserError("market: work in a pool is free, so it has no credit to limit or settle")
                credit = self.network.credit
                lacks = await self.network.admin.update_ledger(is_forced=True)
                return "\n".join([await credit.execute(command), *lacks])
            case ["update_ledger", bool(is_forced)] if self.network:
                return "\n".join(await self.network.update_ledger(is_forced=is_forced))
        if self.network is None:
            raise UserError(control.no_node(self._data_dir, is_invite_only=True))
        return await self.network.admin.execute(command)

    async def _ledger_url(self, ledger: factory.LedgerHandle) -> str:
        """Bring books and ledger up to date; return where a command reads the journal, or nothing for the data folder."""
        if is_pool(self._terms):
            raise UserError("market: work in a pool is free, so it has no statement; `live_bridge usage` shows its tokens")
        await self._parts.accountant.save()
        if await self._must_use_copy():
            return ""
        if self._clearing:
            await self._clearing.clear_all()
        return "" if ledger.routes and self._is_closed else ledger.url or self._parts.address

    async def _must_use_copy(self) -> bool:
        return self.network is not None and await self.network.must_use_copy()

    # -- stopping and leaving

    async def drain(self, until_s: float) -> None:
        """Announce a shutdown, and wait for relayed requests until `until_s` on the monotonic clock."""
        if self._is_connected:
            self._node.spawn(self.membership.announce_leave())
        if self.network:
            await self.network.drain(until_s)

    def hand_in_vouchers(self) -> None:
        if self.network:
            self._node.spawn(self._leave_ledger(self.network))

    async def stop(self) -> None:
        await cancel_all(self._tasks)

    async def _leave_ledger(self, network: "Network") -> None:
        """Clear all vouchers, and leave a copy that includes them."""
        if self._clearing and await self._clearing.clear_all():
            await network.update_copy()

    async def _leave_network(self, network: "Network") -> str:
        """Stop trading, let running requests finish, and hand in all vouchers. The node keeps serving its own users."""
        network.begin_leave()
        was_connected = self._is_connected
        self.network = None
        self._is_connected = False
        await self.stop()
        self._node.runner.register(MoveStake, lambda _: None)
        if was_connected:
            peers = [record.id for record in self._node.directory.records() if record.id != self._node.identity.id]
            self.membership.leaving = True
            await self.membership.round()
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.gather(*map(self.membership.exchange, peers)), SETTLING_S)
            forget_peers(self._node)
            running = set(self._node.runner.jobs)
            until_s = time.monotonic() + LEAVE_S
            await network.drain(until_s)
            while running & self._node.runner.jobs.keys() and time.monotonic() < until_s:
                await asyncio.sleep(0.02)
            if self._parts.background:  # the last payments
                await asyncio.wait(self._parts.background, timeout=SETTLING_S)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._leave_ledger(network), 3 * SETTLING_S)
        outcome = await network.finish_leave()
        await self._parts.accountant.save()
        self._parts.calendar.follow(None)
        self._report_left()
        return outcome

    def _report_left(self) -> None:
        status = self._node.status
        for problem in status.problems.report():
            status.problems.clear(str(problem["subject"]))
        status.alone_reason = "this node has left its network"
        advice = "to join one, restart it with --join and a new token"
        status.problems.record("left", f"{status.alone_reason}, and serves its own users alone; {advice}", is_warning=True)
