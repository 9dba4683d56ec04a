"""One node: a process with one account and any number of engines. Builds its parts, supervises, reloads and stops them."""

import asyncio
import logging
import math
import os
import secrets
import signal
import socket
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from ssl import SSLContext
from typing import TYPE_CHECKING, Any

import orjson

from live_bridge.api.auth import ApiKeys, ApiKeysError
from live_bridge.api.completions import CompletionsHandler
from live_bridge.api.router import Router
from live_bridge.clock import Clock
from live_bridge.config import is_pool
from live_bridge.context import NodeContext
from live_bridge.duels.audits import ModelAudits
from live_bridge.engine.client import EngineClient
from live_bridge.engine.fleet import EngineManager
from live_bridge.engine.limits import make_or_buy_reports, scheduler_config
from live_bridge.engine.periodic import PeriodicTasks, Round, cancel_all, every, start_rounds
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.server import HttpServer
from live_bridge.identity import load
from live_bridge.ledger.audit import Pages
from live_bridge.ledger.chain import Genesis
from live_bridge.ledger.local import LocalLedger, View
from live_bridge.ledger.steady_clock import Calendar
from live_bridge.network.connector import SETTLING_S, LocalParts, NetworkConnector
from live_bridge.node import control, factory, hang_up
from live_bridge.node.deployment.loading import Deployment, load_deployment
from live_bridge.node.deployment.market import store_market
from live_bridge.node.deployment.protections import record_protections
from live_bridge.node.deployment.reloading import reload_deployment
from live_bridge.node.deployment.user_code import are_unchanged, fresh_imports
from live_bridge.node.storage import Storage
from live_bridge.node_plan import NodePlan
from live_bridge.observability.dashboard import DashboardStream
from live_bridge.observability.json_logs import LEVELS, redact
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.status import History, NodeStatus
from live_bridge.peers.client import AddressPolicy, PeerClient
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.directory import Bounds, PeerDirectory
from live_bridge.peers.models import ModelCatalog
from live_bridge.peers.signing import MessageSigner, ReplayBounds, ReplayCache
from live_bridge.peers.use import USE, UseExchange
from live_bridge.scheduler.event_log import EventLog
from live_bridge.scheduler.events import PaymentRuleLoaded, PolicyLoaded, QuoteFunctionLoaded
from live_bridge.scheduler.policy_runner import PolicyRunner, load_in_time
from live_bridge.scheduler.replay import header
from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.user_quote import register
from live_bridge.trade.accountant import SAVE_S, Accountant
from live_bridge.trade.books import Books
from live_bridge.trade.live_statement import LiveStatement, read_folder
from live_bridge.trade.rate_follower import RateFollower
from live_bridge.trade.statement import LAST_DAY, read_remote, read_store
from wwwserve.conf import ConfigError
from wwwserve.market.rng import derive_key

if TYPE_CHECKING:
    from live_bridge.network.joining import PendingJoin

VERSION = "0.19.0"
LOG = logging.getLogger(__name__)
MOST_NAMES = 1000
LOOK_UP_S = 2.0
GOSSIP_WALL_S = 0.1
"""Minimum wall-clock seconds between two gossip rounds, at any clock speed."""
PAGE_S = 1.0
MODELS_S = 10.0
"""Wall-clock seconds between two readings of the engine's models, which can change while it runs."""
DAY_S = 86_400.0
COMPRESS_S = 60.0
"""Wall-clock seconds between two looks for closed event logs."""


class Node:
    """A live provider in the market."""

    def __init__(
        self,
        settings: NodePlan,
        read_settings: Callable[[], NodePlan],
        pending_join: "PendingJoin | None" = None,
    ) -> None:
        """Take the plan, and the function that plans again on SIGHUP."""
        self.settings = settings
        self._read_settings = read_settings
        self._market = {"market": settings.market, "market_reason": settings.market_choice.reason}
        self._data_dir = Path(settings.data_dir)
        self._stop, self._hang_up = asyncio.Event(), asyncio.Event()
        self._tasks: set[asyncio.Future[object]] = set()
        self._pending_join = pending_join
        self.is_restarting = False
        self.sockets: list[socket.socket] = []  # that listen for clients across such a restart
        self.ready = False
        self.api_keys: ApiKeys | None = None
        self._day = time.time() // DAY_S
        self._cleanup = AsyncExitStack()
        self.metrics = NodeMetrics()
        self.clock = Clock(settings.time_scale)
        self._calendar = Calendar()
        self.history = History(self.clock.now)
        self.dashboard = DashboardStream()
        self._statement: LiveStatement | None = None

    # -- start

    async def run(self) -> int:
        """Start, serve until a signal arrives, drain; return the exit status. Once the node is ready, only a signal ends it.

        errors   UserError, ConfigError, IdentityError
        """
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop)
        loop.add_signal_handler(signal.SIGHUP, self._on_hang_up)
        if hang_up.received:
            self._hang_up.set()
        loop.set_exception_handler(lambda _, found: self._failed(found.get("exception") or RuntimeError(found["message"])))
        running, stopped = asyncio.create_task(self._run()), asyncio.create_task(self._stop.wait())
        await asyncio.wait({running, stopped}, return_when=asyncio.FIRST_COMPLETED)
        if not self.ready:  # there is nothing to drain
            running.cancel()
        stopped.cancel()
        try:
            await running
        except asyncio.CancelledError:
            LOG.info("stopped before it was ready")
        return 0

    async def _run(self) -> None:
        """Start each part after those that it needs; they are closed in reverse order."""
        settings = self.settings
        factory.prepare_data_dir(settings, self._data_dir)
        self.identity = load(self._data_dir / "node.key")
        self.name = settings.name or self.identity.id[:8]
        self.api_keys = factory.api_keys(settings)
        self.address_policy = AddressPolicy(settings.peers.allowed_networks, MOST_NAMES, LOOK_UP_S)
        has_tls = settings.tls.cert_file or settings.tls.ca_file  # otherwise the system's CAs load on first use, which takes 0.1 s
        server_tls, client_tls = factory.certificates(settings) if has_tls else (None, None)
        async with self._cleanup:
            self._start_scheduler()
            node = self._build_context()
            self._deploy(self._initial)
            self.connector = NetworkConnector(node, self.address_policy, self._cleanup, self._failed)
            self.client = await self._cleanup.enter_async_context(HttpClient(trust=client_tls))
            await self._connect_engines(node)
            self._build_client_api(node)
            server = HttpServer(self.router.handle, factory.limits_of(settings), self.metrics.http_error, settings.api.cors_origins)
            server.check_head = self.router.check_head
            try:
                self.address = await self._listen(server, server_tls)
                buyer, incarnation = self.delegation_client.buyer, self.runner.config.incarnation
                self._storage = Storage(self._data_dir, incarnation, buyer, self.node_status.problems, self._serve_commands)
                await self._storage.open()
                await self.fleet.until_one_is_launched()
                self.engine_process = self.fleet.engines[0].driver.process
                await self.connector.start(self._local_parts())
                await self._serve(server)
            finally:  # requests and background tasks use all parts, so they end first
                await factory.close_server(server)
                await self.connector.stop()
                await cancel_all(self._tasks)

    async def _serve_commands(self) -> None:
        self._cleanup.push_async_callback(factory.close_server, await control.serve(self._data_dir, self._execute))

    def _start_scheduler(self) -> None:
        """Build the state machine, its policy and its event log."""
        settings = self.settings
        key = derive_key(secrets.randbits(63), 0)
        self._seed = key & 0x7FFF_FFFF
        self._initial = self._deployment = load_deployment(settings, self._seed)
        incarnation = factory.next_incarnation(self._data_dir, time.time())
        scheduler = Scheduler(
            scheduler_config(settings, self._deployment.terms, me=self.identity.id, key=key, incarnation=incarnation)
        )
        policy_runner = self.policy_runner = PolicyRunner(self._deployment.policy, settings.decision_interval_s, self._seed)
        self._cleanup.callback(policy_runner.close)

        def log_header() -> dict[str, object]:
            state = header(scheduler, policy_runner.name, policy_runner.decision_interval_s, self._seed, policy_runner.asked)
            return self._deployment.report() | state

        self.event_log = EventLog(
            self._data_dir / "event_log.jsonl",
            log_header,
            lambda flush: asyncio.get_running_loop().call_soon(flush) if self.ready else None,
            self._disk_failed,
            (settings.event_log.max_mb or math.inf) * factory.MB,
        )
        self._cleanup.callback(lambda: self.event_log.close(is_kept=self.ready))  # a failed start leaves no log
        self.runner = SchedulerRunner(scheduler, self.clock, self.event_log, self.metrics, self._failed)

    def _deploy(self, deployment: Deployment) -> None:
        """Tell the scheduler and the operator what runs from now on, after a start or a reload."""
        is_new_policy = not deployment.has_policy_of(self._deployment)
        self._deployment = deployment
        settings, terms, quote = deployment.settings, deployment.terms, deployment.policy.quote
        report = self.node_status.deployment = deployment.report()
        self.node_status.lone_warning = deployment.lone_warning
        self.node_status.make_or_buy = make_or_buy_reports(settings, terms)
        policy, reserve = report["policy_version"], report["reserve_version"]
        self.runner.dispatch(PolicyLoaded(policy, reserve, settings.decision_interval_s, starts_engines=is_new_policy))
        self.policy_runner.standby = deployment.standby
        self.node_status.handover.update()
        if terms.quote_peers:
            self.runner.dispatch(
                QuoteFunctionLoaded(list(quote.weights), register(quote.function), deployment.quote_ranks_own_engines)
            )
        if deployment.payment_rule:
            self.runner.dispatch(PaymentRuleLoaded(register(deployment.payment_rule)))
        self.dashboard.set_labels(has_quotes=terms.quote_peers > 0, may_release=settings.may_release, markups=terms.markups)
        self.metrics.identify(self.identity.id, self.name, deployment.policy.name, VERSION)
        self.metrics.deployed(policy=policy, reserve=reserve)
        self.metrics.target_attainment = settings.capacity.target
        for warning in deployment.warnings:
            LOG.warning("policy: %s", warning)
            if warning != deployment.lone_warning:  # an event would stay after a peer has joined
                self.history.event(warning)

    def _build_context(self) -> NodeContext:
        settings, terms = self.settings, self.runner.terms
        ttl_s = settings.peers.signature_ttl_s
        replays = ReplayCache(self._data_dir / "messages", ReplayBounds(2 * ttl_s, 200_000, 20_000, 4096, 32 << 20), time.time())
        self.gossip_s = max(terms.gossip_s, GOSSIP_WALL_S * self.clock.time_scale)
        self.directory = PeerDirectory(
            self.identity.id,
            settings.network,
            Bounds(settings.peers.max_peers, terms.suspect_s + terms.gone_s, self.gossip_s / 4),
            self.address_policy.check,
            self.runner.view.is_member,
            self.metrics.refused,
        )
        self.node_status = NodeStatus(
            self.runner, self.directory, self.policy_runner, self.history, self.metrics, self.name, settings.market
        )
        self.node_status.faults.data_dir = self._data_dir
        return NodeContext(
            settings=settings,
            name=self.name,
            identity=self.identity,
            signer=MessageSigner(self.identity, settings.network, ttl_s, replays, self.metrics.refused),
            runner=self.runner,
            policy_runner=self.policy_runner,
            directory=self.directory,
            metrics=self.metrics,
            history=self.history,
            status=self.node_status,
            spawn=self.spawn,
            reserve=self._initial.reserve,
            tracer=factory.tracer_for(self.identity.id, self.clock),
            unix_s=self._calendar,
        )

    async def _connect_engines(self, node: NodeContext) -> None:
        engine = self.settings.engine
        self.fleet = EngineManager(node, self.client, self._failed)
        self._cleanup.push_async_callback(self.fleet.close)
        self._rate = RateFollower(node, self.fleet)
        self.engines = self.fleet.pool
        await self.fleet.open()
        self.engine_url = self.engines.first.root
        timeouts = engine.connect_timeout_s, engine.first_byte_timeout_s, engine.idle_timeout_s
        self.engine_client = EngineClient(
            self.client,
            self.engines,
            [],
            *timeouts,
            has_priorities=engine.priority_scheduling,
            stream_usage=engine.stream_usage,
            tracer=node.tracer,
        )
        self.models = ModelCatalog(node, self.engine_client)
        self.models.load(self._data_dir)
        self._cleanup.callback(self.models.save, self._data_dir)
        self.periodic = PeriodicTasks(node, self.engines, report_states=self.fleet.look)
        self.fleet.on_change = self.models.update
        self.node_status.show_engines(self.fleet.report)
        if self.engines.alive or any(engine.models for engine in self.engines.monitors):  # otherwise peers answer meanwhile
            await self._read_models()

    async def _read_models(self) -> None:
        await self.models.refresh()
        self.fleet.describe()

    def _build_client_api(self, node: NodeContext) -> None:
        """Build the parts that answer clients: the own engine serves them while the node waits for its ledger."""
        self._peer_client = PeerClient(node.signer, self.address_policy, self.client, self.directory.address_of)
        network = self.connector.network
        if network:
            self._peer_client = network.peer_client
        audits = ModelAudits(node, self.engine_client, self.models) if self.settings.audits.share else None
        self._books = Books.detached(self._calendar)
        self._cleanup.callback(self._books.close)
        self.delegation_client = DelegationClient(
            node, self._peer_client, self.connector.future_wallet, audits, self._books, self.engine_client
        )
        self._cleanup.callback(self.delegation_client.tokenizers.close)
        self._accountant = Accountant(node, self.fleet, self.delegation_client.buyer)
        self._cleanup.push_async_callback(self._accountant.save)
        self.node_status.show_trade(self._accountant.report)
        self.node_status.read_statement = self._summary_of_statement
        self.node_status.show_total_cost(self._accountant.total_cost)
        self.completions = CompletionsHandler(node, self.engine_client, self.delegation_client, self.models)
        self.completions.sizer.load(self._data_dir, self.identity)
        self._cleanup.push_async_callback(self.completions.close)
        self.router = Router(node, self.completions, self.models, self.engines, self.dashboard, self.api_keys)
        self._uses = UseExchange(node.signer, self._peer_client, self._accountant, node.runner.view.is_member)
        self.router.add_peer_route(USE, self._uses.answer)
        if network:
            network.guard(self.router)
        elif self.settings.is_invite_only:
            from live_bridge.network.gate import refuse_strangers

            self.router.add_gate(partial(refuse_strangers, self.router))

    async def _listen(self, server: HttpServer, tls: SSLContext | None) -> str:
        """Return the URL at which peers reach this node."""
        host, port = self.settings.address()
        try:
            port = await (server.adopt(self.sockets, tls) if self.sockets else server.listen(host, port, tls))
        except OSError as error:
            reason = os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror
            raise UserError(f"listen: {host}:{port}: cannot be used: {reason}; choose another") from None
        host = f"[{host}]" if ":" in host else host or "0.0.0.0"  # noqa: S104 - only its name
        return self.settings.advertise or f"{'https' if tls else 'http'}://{host}:{port}"

    def _remember(self, settings: NodePlan) -> None:
        """Store what the next start compares its settings with. A start that fails stores nothing."""
        try:
            store_market(settings, self._deployment.terms)
            record_protections(settings, settings.given)
            self.fleet.save_description()
        except (OSError, ConfigError) as error:
            LOG.warning("the next start may not know this run's market and protections", extra={"reason": str(error)})

    def _local_parts(self) -> LocalParts:
        return LocalParts(
            address=self.address,
            gossip_s=self.gossip_s,
            client=self.client,
            peer_client=self._peer_client,
            router=self.router,
            fleet=self.fleet,
            engine_client=self.engine_client,
            models=self.models,
            delegation_client=self.delegation_client,
            books=self._books,
            storage_is_open=self._storage.is_open,
            accountant=self._accountant,
            rate=self._rate,
            calendar=self._calendar,
            uses=self._uses,
            background=self._tasks,
        )

    async def _join_late(self, pending: "PendingJoin", server: HttpServer) -> None:
        """Redeem an invite, and then restart within the process, since the scheduler and the policy depend on the terms."""
        status = self.node_status
        if not await pending.complete(status.problems, is_member=self.connector.network is not None):
            return
        if any(engine.settings.is_launched for engine in self.fleet.engines):
            status.problems.record("joined", "the node has joined; to trade, restart it, which also restarts its engines")
            return
        status.problems.record("joined", "the node has joined, and begins to trade once no request is running", is_warning=True)
        while self.runner.jobs:
            await asyncio.sleep(0.02)
        if not self._stop.is_set():
            self.sockets = server.duplicate_sockets()
            self.is_restarting = True
            self._stop.set()

    # -- running

    async def _serve(self, server: HttpServer) -> None:
        """Serve until a signal arrives, then drain."""
        rounds: list[tuple[float, Round]] = [
            (self.settings.tick_s, self.periodic.tick),
            (self.settings.tick_s, self.fleet.tick),
            (self.settings.tick_s, self._accountant.count),
            (SAVE_S * self.clock.time_scale, self._accountant.save),
            *self.completions.rounds(),
            (SAVE_S * self.clock.time_scale, self.completions.sizer.save),
            (self.settings.tick_s, self.node_status.sample),
            (self.gossip_s, self.connector.gossip),
            (PAGE_S * self.clock.time_scale, self._update_statement),
            (PAGE_S * self.clock.time_scale, self._publish_status),
            (PAGE_S * self.clock.time_scale, self._storage.open),
            (PAGE_S * self.clock.time_scale, self._watch_keys),
            (MODELS_S * self.clock.time_scale, self._read_models),
            (MODELS_S * self.clock.time_scale, self._warn_of_unused_limits),
            (DAY_S * self.clock.time_scale, self._prune_logs),
            (COMPRESS_S * self.clock.time_scale, self._compress_logs),
            (self.settings.tick_s, self._reload_on_signal),  # it runs forever, and is restarted after an error
        ]
        if silence_s := self.settings.api.max_silence_s:
            rounds.append((silence_s / 2.0 * self.clock.time_scale, self.completions.keep_alive))
        self._remember(self.settings)
        parts = start_rounds(self.runner, rounds, self._failed)
        self._start_deciding()
        if self._pending_join:
            self.connector.spawn(self._join_late(self._pending_join, server))
        await self._warn_of_unused_limits()
        self.ready = True
        self.router.report_ready(self.address)
        self.event_log.flush()
        LOG.info("ready", extra={"address": self.address, "node": self.identity.id} | self._deployment.log_fields() | self._market)
        await self._stop.wait()
        if self.is_restarting:
            self.dashboard.close()
            await server.drain(self.settings.limits.shutdown_grace_s)
        else:
            await self._drain(server)
        await cancel_all(parts)
        self._deciding.cancel()  # after any reload, which restarts it
        await asyncio.wait([self._deciding])

    def _start_deciding(self) -> None:
        interval_s = self.policy_runner.decision_interval_s
        phase_s = self.clock.phase_s(interval_s) if self.runner.terms.elastic else 0.0  # all decide together, as in training
        self._deciding = asyncio.create_task(every(self.runner, interval_s, self.periodic.decide, self._failed, phase_s))

    def _on_stop(self) -> None:
        self.is_restarting = False
        self._stop.set()

    def _on_hang_up(self) -> None:
        """Read the API keys at once: the rest of a reload can be rejected, or wait for a start or for an earlier reload."""
        self._hang_up.set()
        with suppress(ApiKeysError):  # the reload reports it
            self._read_keys()

    def _read_keys(self) -> None:
        """Follow the file of API keys. Raises ApiKeysError, after the keys that it revokes or omits have stopped working."""
        if self.api_keys is not None and self.api_keys.reload():
            self.dashboard.disconnect()  # each browser shows its key again

    async def _watch_keys(self) -> None:
        if self.api_keys is not None and self._day != (day := time.time() // DAY_S):  # keys expire with a day
            self._day = day
            self.dashboard.disconnect()
        try:
            self._read_keys()
        except ApiKeysError as error:
            if not self.node_status.problems.text_of("keys"):
                self.dashboard.disconnect()
            self.node_status.problems.record("keys", f"{error}; the other keys stay in force meanwhile", check="users")
        else:
            self.node_status.problems.clear("keys")

    def _keys_after_reload(self, settings: NodePlan) -> ApiKeys | None:
        """The keys of the same file keep what their limits have counted."""
        if self.api_keys is not None and settings.api.keys_file and self.api_keys.path == Path(settings.api.keys_file):
            self._read_keys()
            return self.api_keys
        return factory.api_keys(settings)

    async def _reload_on_signal(self) -> None:
        """Reload after each SIGHUP, until cancelled. Signals that arrive during a reload lead to one further reload."""
        while True:
            await self._hang_up.wait()
            self._hang_up.clear()
            if not self._stop.is_set():
                await self._reload()

    async def _read_deployment(self) -> tuple[Deployment, list[str]]:
        read = partial(reload_deployment, self._initial, self._read_settings, self._seed)
        deployment, waiting = await load_in_time("the settings and the policy", read)
        self.fleet.check_aliases(deployment.settings)
        return deployment, waiting

    async def _import_deployment(self) -> tuple[Deployment, list[str]]:
        """Import the operator's code again. Unchanged code that cannot be imported twice stays loaded."""
        try:
            with fresh_imports():
                return await self._read_deployment()
        except ConfigError as error:
            if not (self._deployment.sources and are_unchanged(self._deployment.sources)):
                raise
            loaded = await self._read_deployment()
            LOG.warning("your unchanged modules stay loaded, since importing them again failed", extra={"reason": str(error)})
            return loaded

    async def _reload(self) -> None:
        """Reload policy, engines and settings. If any file is invalid, all the old ones stay."""
        try:
            deployment, waiting = await self._import_deployment()
            api_keys = self._keys_after_reload(deployment.settings)
        except (ConfigError, ApiKeysError, UserError, OSError) as error:
            self._record_reload("rejected", f"not reloaded: {error}", [])
            LOG.warning("not reloaded", extra={"reason": str(error)} | self._deployment.log_fields())
            return
        settings = deployment.settings
        if api_keys is not self.api_keys:
            self.api_keys = api_keys
            self.router.set_access(settings, api_keys)
            self.dashboard.disconnect()
        await self.fleet.until_addable(settings)  # the old policy decides meanwhile
        logging.getLogger("live_bridge").setLevel(LEVELS[settings.log.level])
        self.delegation_client.buyer.limits = settings.trade
        self.connector.configure(settings)
        self._rate.configure(settings)
        self._deciding.cancel()  # neither policy may decide under the limits of the other
        try:
            waiting = [*dict.fromkeys(waiting + await self.fleet.reload(settings, deployment.reserve, self._read_models))]
        finally:
            self.policy_runner.take(deployment.policy, settings.decision_interval_s)
            self._deploy(deployment)
            self._start_deciding()
        self._remember(settings)
        await self._warn_of_unused_limits()
        keys = ", ".join(waiting)
        advice = f"; restart the node to apply {keys}" if keys else ""
        self._record_reload("success", f"reloaded: policy {deployment.policy_version}{advice}", waiting)
        LOG.log(logging.WARNING if keys else logging.INFO, "reloaded", extra=deployment.log_fields() | {"needs_new_start": keys})

    def _record_reload(self, result: str, message: str, needs_restart: list[str]) -> None:
        message = redact(message)
        self.metrics.reload(result)
        self.history.event(message)
        self.node_status.last_reload = {"result": result, "message": message, "needs_restart": needs_restart}

    async def _warn_of_unused_limits(self) -> None:
        self._accountant.warn_of_unused_limits(self.models.own)

    async def _execute(self, command: object) -> str:
        """Execute a command of the operator. A node can already answer requests shortly before it is ready."""
        until_s = time.monotonic() + SETTLING_S
        while not self.ready and time.monotonic() < until_s:
            await asyncio.sleep(0.02)
        match command:
            case ["pause" | "resume" | "leave", *_] if not self.ready:
                raise UserError("the node is starting; repeat the command once its log says `ready`")
            case [("pause" | "resume") as action, (str() | None) as engine]:
                return await self.fleet.pause(engine, is_paused=action == "pause")
            case ["address"]:
                return self.address
            case ["unsaved_since"]:
                return await self._accountant.unsaved_since()
            case ["removal"]:
                return self.node_status.problems.text_of("removed")
            case ["use", list(members), str(since), str(until)]:
                keeper = self.connector.network.keeper if self.connector.network else ""
                return orjson.dumps(await self._uses.ask(members, since, until, keeper)).decode()
        return await self.connector.execute(command)

    async def _drain(self, server: HttpServer) -> None:
        """Accept no more requests, announce the shutdown, and let running requests finish."""
        self.node_status.draining = True
        self.fleet.leave()
        server.draining = True  # a balancer moves only new connections to another node
        until = time.monotonic() + self.settings.limits.shutdown_grace_s
        self.history.event("shutting down: new requests are rejected, running ones finish")
        LOG.info("leaving", extra={"jobs": len(self.runner.jobs), "shutdown_grace_s": self.settings.limits.shutdown_grace_s})
        await self.connector.drain(until)
        while self.runner.jobs and time.monotonic() < until:
            await asyncio.sleep(0.02)
        self.completions.refuse_unanswered()
        self.dashboard.close()
        await server.drain(max(until - time.monotonic(), 0.1))
        self.connector.hand_in_vouchers()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=SETTLING_S)

    # -- background tasks

    def spawn(self, work: Awaitable[object]) -> None:
        """Run a background task; log and count its errors."""
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: asyncio.Future[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._failed(error)

    def _failed(self, error: BaseException) -> None:
        """Record the error of a background task (ledger, peer or disk unreachable, or a bug). The node keeps running."""
        if isinstance(error, OSError):
            LOG.warning("out of reach", extra={"reason": str(error)})
            self.history.event(f"unreachable: {error}")
            return
        self.metrics.bug()
        self.history.event(f"unexpected error: {type(error).__name__}; the log says where")
        LOG.error("unexpected error; the node keeps running", exc_info=error)

    def _disk_failed(self, error: OSError) -> None:
        LOG.error("the event log cannot be written", extra={"reason": str(error)})
        self.history.event(f"the event log cannot be written: {error}")

    async def _publish_status(self) -> None:
        self.dashboard.publish_if_watched(self.node_status.snapshot)
        self.models.save(self._data_dir)
        self.connector.save_peers()

    async def _update_statement(self) -> None:
        statement = self._live_statement() if self.dashboard.is_watched else None
        if statement:
            await statement.refresh(is_forced=self.node_status.statement is None)
        self.node_status.statement = statement.figures if statement else None

    async def _summary_of_statement(self) -> Mapping[str, float | str] | None:
        statement = self._live_statement()
        if statement and not statement.is_reading:  # /status must not wait long for a ledger
            await statement.refresh(patience_s=PAGE_S)
        return statement.summary if statement else None

    def _live_statement(self) -> LiveStatement | None:
        has_journal = self.connector.future_wallet.done() or self._is_former_member()
        if self._statement is None and has_journal and not is_pool(self.runner.config.terms):
            self._statement = LiveStatement(self.identity.id, self._books, self._read_journal, self._prepare_statement, self.spawn)
        return self._statement

    async def _prepare_statement(self) -> float:
        await self._accountant.require_saved(LAST_DAY)
        return self.fleet.credits_per_unit

    def _is_former_member(self) -> bool:
        """Whether only its data folder still has the ledger of its network."""
        is_out = self.connector.network is None if self.connector.future_wallet.done() else bool(self.node_status.alone_reason)
        return self.settings.is_invite_only and is_out

    async def _read_journal(self) -> tuple[Pages, View]:
        if self._is_former_member():
            return await read_folder(self._data_dir)
        network, ledger = self.connector.network, self.wallet.ledger
        if network and network.credit:
            return await network.credit.journal()
        if isinstance(ledger, LocalLedger):
            return await read_store(ledger.store)
        if self.ledger and self.ledger.url:
            return await read_remote(self.client, self.ledger.url, self.genesis)
        raise ConnectionError("this node has no ledger")

    async def _compress_logs(self) -> None:
        await asyncio.sleep(COMPRESS_S)  # a node that has just started has more urgent work
        await asyncio.to_thread(factory.remove_litter, self._data_dir)
        try:
            await asyncio.to_thread(self.event_log.compress)
        except OSError as error:
            LOG.warning("closed event logs stay uncompressed for now", extra={"reason": str(error)})

    async def _prune_logs(self) -> None:
        """Delete event logs that are older than the settings allow."""
        days = self.settings.event_log.retention_days
        if days is None or self.node_status.faults.clocks.describe():  # a clock that is ahead would delete them all
            return
        try:
            gone = self.event_log.prune(time.time() - days * DAY_S)
        except OSError as error:
            self._disk_failed(error)
        else:
            LOG.info("old event logs are deleted", extra={"files": gone, "retention_days": days})

    # -- parts that exist once the ledger has answered

    wallet = property(attrgetter("connector.wallet"))
    membership = property(attrgetter("connector.membership"))
    messenger = property(attrgetter("connector.messenger"))
    delegation_server = property(attrgetter("connector.delegation_server"))
    judge_server = property(attrgetter("connector.judge_server"))
    duel_coordinator = property(attrgetter("connector.duel_coordinator"))

    @property
    def ledger(self) -> factory.LedgerHandle | None:
        return self.connector.ledger if hasattr(self, "connector") else None

    @property
    def genesis(self) -> Genesis:
        return self.connector.wallet.ledger.genesis
