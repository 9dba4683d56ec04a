"""What the rest of a node may ask about the scheduler's tables. Answers are values or copies: only events change the state."""

from collections.abc import Sequence
from copy import deepcopy
from typing import Any, NamedTuple

from live_bridge.observability.capacity import capacity_report
from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import SELF
from wwwserve.market import protocol
from wwwserve.market.action import MASK_SIZE
from wwwserve.market.membership import Member
from wwwserve.market.observation import OBSERVATION_SIZE


class Balance(NamedTuple):
    free_micro: int
    stake_micro: int
    unbonding_micro: int
    escrow_micro: int

    @property
    def total_micro(self) -> int:
        return sum(self)


class SchedulerView:
    """A `member` is an index into the table of peers, and this node by default."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def balance(self, member: int = SELF) -> Balance:
        account = self._scheduler.world.account[member]
        return Balance(account.credit_micro, account.stake_micro, account.unbonding_micro, account.escrow_micro)

    def gossip_row(self, member: int = SELF) -> Member:
        row: Member = self._scheduler.world.row[member]
        return deepcopy(row)

    def max_context_tokens(self) -> int:
        return int(self._scheduler.world.net[0].max_prompt)

    def open_requests(self) -> int:
        """Count the requests of local users and peers, with duplicates and votes."""
        return len(self._scheduler.slots)

    def is_open(self, request: str) -> bool:
        return request in self._scheduler.slots

    def cached_tokens(self, request: str, session: int, shared_tokens: int) -> int:
        """Estimate how many of a session's shared tokens the engine of an open request has cached."""
        engine = self._scheduler.placement.engine_of(self._scheduler.slots[request])
        return engine.load.cached_tokens(session, shared_tokens)

    def observation(self, now: float) -> list[float]:
        """Return the first engine's observation. Unlike `Scheduler.observe`, this does not survey the market first."""
        values = [0.0] * OBSERVATION_SIZE
        protocol.observe(self._scheduler.world, SELF, now, values, [0] * MASK_SIZE)
        return values

    def has_learned_quote(self) -> bool:
        return bool(self._scheduler.world.quoter[SELF].is_learned)

    def wants_learned_quote(self, request: str) -> bool:
        slot = self._scheduler.slots.get(request)
        return slot is not None and self.has_learned_quote() and not self._scheduler.world.request[slot].wants_formula

    def is_news_of_quote(self, peer: str, *, is_learned: bool) -> bool:
        """Whether it matters, and differs from what is known, that a peer has or lacks a learned quote."""
        index = self._scheduler.peers.index.get(peer)
        if index is None or not self.has_learned_quote():
            return False
        return bool(self._scheduler.world.reputation[index].uses_formula) == is_learned

    def is_dry_run(self) -> bool:
        return self._scheduler.autoscaler.limits.is_dry_run

    def target_attainment(self) -> float:
        return self._scheduler.autoscaler.limits.target_attainment

    def awaits_demand(self) -> bool:
        return self._scheduler.autoscaler.awaits_demand

    def may_release_an_engine(self, now: float) -> bool:
        return any(not one.node.withdrawn and self._scheduler.autoscaler.may_release(one, now) for one in self._scheduler.engines)

    def why_running(self, engine: OwnEngine, now: float) -> str | None:
        return self._scheduler.autoscaler.why_running(engine, now)

    def models_below_target(self) -> list[str]:
        """Return the models that miss the target attainment although all their engines serve."""
        enforced = [fleet for fleet in self._scheduler.autoscaler.fleets if fleet.limits.target_attainment]
        failing = [index for fleet in enforced if fleet.demand.is_unreachable for index in fleet.members]
        return list(dict.fromkeys(model for index in failing for model in self._scheduler.engines[index].models))

    def capacity(self, engines: Sequence[OwnEngine], fallback: str | None) -> list[dict[str, Any]]:
        return capacity_report(engines, self._scheduler.autoscaler.fleets, fallback)
