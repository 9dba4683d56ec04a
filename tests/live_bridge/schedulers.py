"""Schedulers for tests: a provider `me` that knows a few peers."""

import atexit
from collections.abc import Callable, Sequence
from dataclasses import MISSING, fields, replace
from functools import cache
from types import SimpleNamespace
from typing import Any, get_args
from unittest.mock import AsyncMock, Mock

from live_bridge.clock import Clock
from live_bridge.config import load_profile, load_terms
from live_bridge.context import NodeContext
from live_bridge.engine.limits import limits_for
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool
from live_bridge.node.deployment.setup import node_settings
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.token_counts import TokenCounts
from live_bridge.scheduler import events as on
from live_bridge.scheduler.events import BalancesUpdated, Command, Event, PeersUpdated, PolicyDecided
from live_bridge.scheduler.requests import SchedulerConfig
from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import OWN_MODEL
from live_bridge.trade.books import Books
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig
from wwwserve.market.profile import EngineProfile

TERMS = replace(load_terms("paper"), duel_rate=0.0)
PROFILE = load_profile("l4_qwen3_8b")
SLOW = replace(PROFILE, weight_read_s=1.0, max_num_seqs=2)
"""A second a token, two requests at once."""
PEERS = ("ann", "ben", "cas")
CREDIT, STAKE = 98_000_000, 2_000_000
Policy = tuple[int, int, int]
NEVER, SOMETIMES, ALWAYS = (4, 0, 2), (4, 2, 2), (4, 4, 2)
"""Actions by how readily they offer own work to peers."""
SLO_S = 20.0, 0.0, 200.0
"""Objectives of `me`: its users ask for urgent and for patient work."""
URGENT, PATIENT = 0, 2
PROVIDER = {"market": "open", "engine.release": "sleep"}
UNLIMITED_PROVIDER = PROVIDER | {"capacity.miss_cost": 0.005}


def limits(settings=None, **changes):
    """Those of a node with these settings, by default a router, and then with some fields changed."""
    return changed(limits_for(node_settings(None, settings or {})), **changes)


def changed(event, **changes):
    """Change fields of LimitsConfigured, or of the provider's own limits in it."""
    own = {key: changes.pop(key) for key in event.own.keys() & changes.keys()}
    return replace(event, own=event.own | own, **changes)


_router_limits = cache(limits)


def config(terms: MarketConfig = TERMS, profile: EngineProfile = PROFILE, **changes: Any) -> SchedulerConfig:
    return SchedulerConfig("me", terms, profile, SLO_S, 987654321, 1)._replace(**changes)


def news(peer: str, version: int = 5, *, wait_s: float = 1.0, hosts: Sequence[int] = (1, 1, 1)) -> list[Any]:
    """What a node hears of a peer, as `PeersUpdated` has it."""
    return [peer, version, 0.1, wait_s, 0.1, 4.0, 100.0, 0.05, 0, 0, hosts, (0.0, 0.0, 0.0)]


def introduce(peers: Sequence[str]) -> list[Event]:
    """What a node hears of peers that are alive and have credit."""
    accounts: list[list[str | int]] = [[name, CREDIT, STAKE, 0, 0] for name in ("me", *peers)]
    return [BalancesUpdated(accounts), PeersUpdated([news(name) for name in peers])]


def scheduler(*, peers: Sequence[str] = PEERS, policy: Policy | None = SOMETIMES, **changes: Any) -> Scheduler:
    """A node with a router's limits that knows `peers` and follows `policy` (None: the paper's rules)."""
    made = Scheduler(config(**changes))
    for event in (_router_limits(), *introduce(peers), *([PolicyDecided(*policy)] if policy else [])):
        made.handle(event, 0.0)
    return made


def fail(error: Exception) -> None:
    raise error


def runner_of(
    made: Scheduler,
    clock: Clock | None = None,
    metrics: NodeMetrics | None = None,
    write: Callable[[list[Any]], None] = lambda _: None,
    failed: Callable[[Exception], None] = fail,
) -> SchedulerRunner:
    """A runner whose commands to peers have no effect until a part registers for them."""
    built = SchedulerRunner(made, clock or Clock(), SimpleNamespace(write=write), metrics or NodeMetrics(), failed)
    for kind in set(get_args(Command)) - set(built._handlers):
        built.register(kind, lambda _: None)
    return built


def memory_books(**options: Any) -> Books:
    """Books for a buyer or seller without a node, which would close them."""
    books = Books(**options)
    atexit.register(books.close)
    return books


def context(overrides: dict[str, Any] | None = None, **parts: Any) -> NodeContext:
    """The default settings with `overrides`, the given parts, and mocks for the others."""
    mocks = {field.name: Mock(draining=False) for field in fields(NodeContext) if field.default is MISSING}
    mocks["identity"].seed = bytes(32)
    mocks["status"].token_counts = TokenCounts()
    return NodeContext(**mocks | {"settings": node_settings(None, overrides or {})} | parts)


def engine_client_with(answer):
    """A client of one engine, whose attempts await `answer(job, sink, now)`."""

    async def attempt(job, sink, now):
        job.begin_attempt(0)
        await answer(job, sink, now)
        return job.attempt

    monitor = EngineMonitor(Mock(), "http://engine", "vllm", Clock(), 1.0, 5.0, [], Mock())
    return Mock(attempt=attempt, engines=EnginePool([monitor]), adapter=monitor.adapter, is_at_fault=AsyncMock(return_value=False))


class ReserveNode:
    def __init__(self):
        self.scheduler, self.now = scheduler(peers=("ann",), terms=load_terms("open")), 0.0
        self.tell(limits(PROVIDER, min_attainment=0.0, headroom=1.1))
        self.tell(on.EngineConfigured(0, 0.1, True, 100.0, ["m"], market_cost_per_s=0.1))

    def tell(self, event):
        for command in self.scheduler.handle(event, self.now):
            if isinstance(command, on.StartEngine):
                self.tell(on.EngineStarted(command.engine))

    def runs_after(self, seconds, demand=200.0, growth=0.0, hosts=(1, 1, 1), usage=0.1, wait_s=0.0, cost=1e-9, bid=(), commit=0):
        for elapsed in range(0, seconds, 5):
            self.now += 5.0
            row = news("ann", 10 + int(self.now), wait_s=wait_s, hosts=hosts)
            row[4], row[-1] = usage, (0.0, 0.0, demand + growth * elapsed)
            self.tell(on.PeersUpdated([[*row, 0, cost, (1000.0,) * 3, 2.0, OWN_MODEL, OWN_MODEL, *bid]]))
            decision = on.PolicyDecided(4, 2, commit, [(4, 2, commit, 2)] * (len(self.scheduler.engines) - 1), 2)
            for event in (on.GossipRound(), on.Tick(5.0, {}), on.PolicyQueried(0, OPEN_VERSION), decision):
                self.tell(event)
        return not self.scheduler.node.withdrawn
