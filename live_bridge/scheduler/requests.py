"""The slots of the requests that a scheduler has open, and the configuration that its parts share."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from live_bridge.scheduler.demand_refunds import DemandRefunds
from live_bridge.scheduler.placement import Placement
from live_bridge.scheduler.tables import SELF, dequeue
from wwwserve.market import payment, saturation
from wwwserve.market.action import TIERS
from wwwserve.market.duel import DUEL
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.profile import EngineProfile
from wwwserve.market.queues import (
    MESSAGE,
    NONE,
    QUEUED,
    REMOTE,
    REQUEST_STATE,
    RESERVED,
    RUNNING,
    USER,
    alloc_request,
    count_queued,
    free_request,
)

SLOTS = 256
"""Number of request and duel slots that are added at a time."""
_RENEW_S = 1.0
"""Market seconds by which the deadline of a patient request stays ahead of the clock, at least."""


class SchedulerConfig(NamedTuple):
    me: str
    terms: MarketConfig
    profile: EngineProfile
    slo_s: tuple[float, ...]  # latency target of own clients by service tier; 0 = none
    key: int  # seed of all random numbers
    incarnation: int  # increases with every start of the node
    max_waiting: int | None = None  # waiting requests of a tier and more urgent ones; None = reject nothing, as the simulator
    ttft_s: tuple[float, ...] = (0.0,) * TIERS  # further objectives by service tier; 0 = none
    tpot_s: tuple[float, ...] = (0.0,) * TIERS


class RequestTable:
    def __init__(self, placement: Placement) -> None:
        self.world = placement.world
        self.placement = placement
        self.slots: dict[str, int] = {}  # by request id
        self.ids: dict[int, str] = {}
        self.max_tokens: dict[int, int] = {}  # by slot; 0 = the forecast
        self.priced_prompts: dict[int, int] = {}  # by slot; 0 = the record's
        self.patient: dict[int, None] = {}  # slots of own requests that are never late
        self.renew_s = math.inf  # when their deadlines are moved next
        self.refunds = DemandRefunds()
        self.uncounted: dict[str, Sequence[int]] = {}  # the able engines of requests that seem too long, by id

    def grow(self) -> None:
        """Add slots for requests and duels, and a message for each: a recovered engine may start all requests at once."""
        w = self.world
        first = len(w.request)
        w.request.extend(allocate_records(REQUEST_STATE, SLOTS))
        for r in range(first, first + SLOTS):
            w.request[r].duel = NONE
            free_request(w, 0, r)
        duels = allocate_records(DUEL, SLOTS)
        for duel in duels:
            duel.origin = NONE
        w.duel.extend(duels)
        w.event.extend(allocate_records(MESSAGE, 2 * SLOTS))
        w.setting[0].events, w.setting[0].duels = len(w.event), len(w.duel)

    def open(self, request: str, origin: int, tier: int, size: tuple[int, int], now: float, remaining_s: float) -> int:
        """Allocate a slot for a request; `size` is tokens of prompt and forecast."""
        r: int = alloc_request(self.world, 0, 0)
        record = self.world.request[r]
        record.kind, record.origin, record.executor, record.tier = USER, origin, SELF, tier
        record.prompt_tokens, record.forecast_tokens = size
        record.output_tokens = size[1]  # the true length is unknown on a live node
        record.arrival_s, record.deadline_s = now, now + remaining_s
        self.name(r, request)
        return r

    def name(self, r: int, request: str) -> None:
        self.slots[request] = r
        self.ids[r] = request

    def close(self, r: int) -> None:
        free_request(self.world, 0, r)
        del self.slots[self.ids.pop(r)]
        self.placement.forget(r)
        self.max_tokens.pop(r, None)
        self.priced_prompts.pop(r, None)
        self.patient.pop(r, None)

    def remove(self, r: int) -> None:
        """Remove a request from the queue or engine that holds it."""
        engine = self.placement.engine_of(r)
        record, node = self.world.request[r], engine.node
        if record.state == RUNNING:
            engine.load.ended(r)
            saturation.record_removal(node, engine.load.profile, record)
            node.tier_running[record.tier] -= 1
        elif record.state == QUEUED:
            dequeue(engine.world, r)
        elif record.state == RESERVED:
            count_queued(node, record, -1)
        elif record.state == REMOTE:
            node.delegated_out -= 1

    def renew_deadlines(self, now: float) -> None:
        """Keep the deadlines of patient requests just ahead: the rules offer them to peers as urgent, and never give them up."""
        for r in self.patient:
            record = self.world.request[r]
            record.deadline_s = max(record.deadline_s, now + 2.0 * _RENEW_S)
        self.renew_s = now + _RENEW_S if self.patient else math.inf

    def price(self, r: int) -> int:
        """Return the credit needed to delegate a request (micro-credits). It covers the longest answer, whatever the forecast."""
        record = self.world.request[r]
        tokens = self.max_tokens.get(r) or record.forecast_tokens
        return payment.reserve_micro(self.world.terms[0], self.priced_prompts.get(r) or record.prompt_tokens, tokens, record.tier)
