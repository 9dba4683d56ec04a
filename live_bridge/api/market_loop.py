"""Attempts at a local user's request, on the node's own engines and at its peers."""

import asyncio
import time
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from operator import attrgetter

from live_bridge.api.resume import ResumableWriter
from live_bridge.context import NodeContext
from live_bridge.engine.client import EngineClient
from live_bridge.engine.failover import Failover
from live_bridge.engine.scheduled_loop import ScheduledLoop
from live_bridge.execution.assignment import Assignment, Failed, Local, Peer, Recourse, Rejected, Untried, after_no_executor
from live_bridge.execution.attempt import Attempt, Failure
from live_bridge.execution.conversations import Conversations
from live_bridge.execution.job import OWNERS_LIMITS, InFlightRequest
from live_bridge.execution.request import PATHS
from live_bridge.execution.retry import Action, Candidates, Step
from live_bridge.execution.writers import ResponseWriter
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.models import ModelCatalog
from live_bridge.peers.refusals import Search
from live_bridge.scheduler.events import ExecutorFailed, PurchaseBlocked, RequestArrived, RequestFinished
from wwwserve.market import membership, payment

MAX_IDLE_SELLERS, IDLE_WAIT_S = 3, 1.0
"""Before it rejects a request, a node asks so many of the sellers whose gossip shows a shorter wait (market s) than that."""


@dataclass
class Market:
    """What the loops of all users share."""

    node: NodeContext
    engine_client: EngineClient
    delegation_client: DelegationClient
    models: ModelCatalog
    failover: Failover
    conversations: Conversations = field(default_factory=Conversations)
    budget_queue: asyncio.Lock = field(default_factory=asyncio.Lock)


class MarketLoop(ScheduledLoop):
    def __init__(self, job: InFlightRequest, sink: ResponseWriter, market: Market, pseudonym: str) -> None:
        """Announce the request to the scheduler. The pseudonym of its API key gives it a fair share."""
        super().__init__(job, sink, market.engine_client, market.failover)
        self.was_refused = False
        """Whether an engine's error says more than that no further executor takes the request."""
        self._market = market
        self._delegation_client = market.delegation_client
        self._pseudonym = pseudonym
        self._has_asked_sellers = False  # whatever their policies say
        self._is_counted = False  # as demand for the own engines
        self.runner.dispatch(self._arrival(job))

    def execute(self) -> Awaitable[Attempt]:
        if isinstance(self.assignment, Peer):
            return self._delegation_client.attempt(self.job, self.sink, self.assignment.id)
        return self._send()

    def can_continue(self) -> bool:
        if isinstance(self.sink, ResumableWriter) and self.sink.began:
            return self.job.duplicate is None and self.sink.can_resume
        return not self.job.answerer

    def candidates(self) -> Candidates:
        job = self.job
        own = Candidates() if job.only_at else super().candidates()
        may_buy = job.only_at or not (job.is_pinned or self._market.node.policy_runner.name == "local_only")
        failed = {attempt.peer for attempt in job.attempts}
        untried = [peer for peer in self._alive() if may_buy and peer not in failed and self._search.allows(peer)]
        contexts = self._market.models.sellers(job.facts.model)
        peers = [peer for peer in untried if peer in (job.only_at or contexts)]
        max_tokens = len(job.body) + max(job.facts.most, job.facts.forecast)  # the size of its prompt is only an estimate
        health = self._delegation_client.refusals.health
        healthy = [peer for peer in (peers if job.facts.model else untried) if health.is_healthy(peer, time.monotonic())]
        return replace(
            own,
            peers=peers,
            longer_context=[peer for peer in peers if 0 < job.own_context < min(contexts.get(peer, 0), max_tokens)],
            healthy=[*own.healthy, *healthy],
            can_reroute=True,
            needs_peer=bool(job.only_at),
        )

    def apply(self, step: Step, candidates: Candidates) -> bool:
        job, last = self.job, self.job.attempt
        super().apply(step, candidates)
        if isinstance(self.sink, ResumableWriter):
            self.sink.resume()
        if step.action is Action.REROUTE and last.status and not last.forbids_retry and job.only_at and candidates.peers:
            self._search.avoided |= {last.peer}  # otherwise it would get the request again while another seller wakes
            job.replies.pop(last.peer, None)
            self._resubmit(job)
        elif step.action is Action.REROUTE:
            self.was_refused |= last.forbids_retry
            is_declined = bool(last.peer) and (last.forbids_retry or not last.was_received)
            self.runner.dispatch(ExecutorFailed(job.id, refused=is_declined, is_outage=True))
        elif step.action in (Action.TRY_PEERS, Action.TRY_ANY):
            self.was_refused = True
            job.send_to(step.peers)
            self._resubmit(job)
        return True

    # -- finding an executor

    @property
    def _search(self) -> Search:
        return self._delegation_client.refusals.search(self.job)

    def _alive(self) -> list[str]:
        return self.runner.view.peers_with_status(membership.ALIVE)

    def _peers_to_ask(self) -> list[str]:
        search, peers = self._search, [*self.job.only_at]
        if not (search.avoided or search.refused):
            return peers
        return search.candidates([peer for peer in self._alive() if peer in peers]) or peers

    def _arrival(self, job: InFlightRequest) -> RequestArrived:
        facts, runner = job.facts, self.runner
        peers = self._peers_to_ask() if job.only_at else []
        event = RequestArrived(job.id, facts.tier, job.expected_prompt, facts.forecast, peers, self._pseudonym, job.is_patient)
        event.max_tokens, event.asks_quotes = facts.most, bool(runner.terms.quote_peers) and not job.is_overflow
        event.engines, event.is_stored = job.engines, job.is_pinned and job.path in PATHS
        event.names_model = bool(facts.model)
        event.priced_prompt = facts.prompt
        event.has_limit = job.has_limit
        event.is_too_long = not runner.view.has_one_fixed_engine() and job.is_too_long
        event.is_counted = self._is_counted
        self._is_counted = self._is_counted or not peers
        has_peers = runner.view.peers_alive() or job.only_at
        has_choice = len(runner.view.engines()) > 1 or (event.asks_quotes and has_peers)
        if (has_choice or runner.view.controls_admission()) and job.path in PATHS:
            salt = job.salt or facts.client_salt or ""
            job.turn = job.turn or self._market.conversations.turn_of(job.body, job.expected_prompt, salt)
        if job.turn:
            event.session, event.shared_tokens, event.warm_host = job.turn.session, job.turn.shared_tokens, job.turn.host
        return event

    async def next_assignment(self) -> Assignment:
        """Wait for an executor, and do what `after_no_executor` decides while there is none."""
        job = self.job
        assignment, may_wait = await self._first_assignment(), True
        while isinstance(assignment, Failed | Rejected):
            match after_no_executor(assignment, self._untried(assignment, may_wait=may_wait)):
                case Recourse.NONE:
                    break
                case Recourse.ASK_IDLE_SELLERS:
                    if sellers := self._idle_sellers():
                        assignment = await self._ask_idle_sellers(sellers) or assignment
                    break
                case Recourse.ASK_ALL_SELLERS:
                    job.send_to(self._sellers(), is_stranded=True)
                    self._has_asked_sellers = True
                case Recourse.ASK_AVOIDED_SELLERS:
                    self._search.is_last_resort = True
                case Recourse.TRY_OWN_ENGINE:
                    job.send_to(())
                case Recourse.WAIT_FOR_BUDGET:
                    assignment, may_wait = await self._wait_for_budget(assignment), False
                    continue
            self._resubmit(job)
            assignment = await self._wait_for_executor()
        self._record(assignment)
        return assignment

    def _untried(self, assignment: Assignment, *, may_wait: bool) -> Untried:
        job = self.job
        avoided = self._search.avoided if job.only_at and not self._search.is_last_resort else ()
        own_engine = bool(job.only_at and (job.own_context or job.is_stranded or job.is_overflow)) and not self.was_refused
        may_wait = may_wait and not (job.has_deadline and own_engine)
        return Untried(
            sellers=not (job.only_at or self._has_asked_sellers) and bool(self._sellers()),
            avoided_sellers=any(peer in job.only_at and peer not in job.replies for peer in avoided),
            freed_budget=may_wait and self._delegation_client.is_held_back(job, assignment),
            own_engine=own_engine,
        )

    def _sellers(self) -> list[str]:
        """Return the live peers with the request's model, unless the owner forbids purchases."""
        job = self.job
        if job.is_pinned or self._market.node.policy_runner.name == "local_only":
            return []
        contexts = self._market.models.sellers(job.facts.model)
        return [peer for peer in self._alive() if (peer in contexts or not job.facts.model) and self._search.allows(peer)]

    def _idle_sellers(self) -> list[str]:
        facts = self.job.facts
        has_failed_here = any(not one.peer and one.failure is not Failure.BUSY for one in self.job.attempts)
        if self.runner.view.keeps_at_home(self.job.engines) and not has_failed_here:
            return []
        if self.runner.view.balance().free_micro < payment.reserve_micro(self.runner.terms, facts.prompt, facts.most, facts.tier):
            return []
        records = [record for peer in self._sellers() if (record := self._market.node.directory.get(peer))]
        idle = [one for one in records if one.wait_s < IDLE_WAIT_S and not (one.capacity and one.capacity.withdrawn)]
        return [record.id for record in sorted(idle, key=attrgetter("usage"))[:MAX_IDLE_SELLERS]]

    async def _ask_idle_sellers(self, sellers: list[str]) -> Peer | None:
        self.job.send_to(sellers, is_overflow=True)
        self._resubmit(self.job)
        assignment = await self._wait_for_executor()
        if isinstance(assignment, Peer):
            return assignment
        self.job.send_to(())
        return None

    async def _first_assignment(self) -> Assignment:
        """A request that has queued close to its deadline asks idle sellers at once, since its forecast may be too low."""
        job = self.job
        if not job.attempts and self.runner.view.is_at_risk(job.id) and (sellers := self._idle_sellers()):
            if peer := await self._ask_idle_sellers(sellers):
                return peer
            self._resubmit(job)
        return await self._wait_for_executor()

    async def _wait_for_executor(self) -> Assignment:
        """A request that seems invalid waits only briefly for a second opinion."""
        if not self.job.only_at:
            return await self.job.next_assignment()
        search, since_s = self._search, time.monotonic()
        try:
            async with asyncio.timeout(search.patience_s if search.seems_invalid else None):
                assignment = await self.job.next_assignment()
        except TimeoutError:
            return Rejected("no other peer has accepted it", 0.0)
        if search.seems_invalid:
            search.patience_s -= time.monotonic() - since_s
        return assignment

    def _record(self, assignment: Assignment) -> None:
        job = self.job
        is_blocked = not isinstance(assignment, Peer) and not set(OWNERS_LIMITS).isdisjoint(job.replies.values())
        if is_blocked and not job.only_at and self.runner.view.is_provider():
            self.runner.dispatch(PurchaseBlocked())
        if job.turn and isinstance(assignment, Local | Peer):
            job.cached_tokens = 0 if job.turn.host else job.turn.shared_tokens
            job.turn.host = assignment.id if isinstance(assignment, Peer) else ""

    def _resubmit(self, job: InFlightRequest) -> None:
        self.runner.dispatch(RequestFinished(job.id, answered=False, latency_s=0.0, arrives_again=True))
        self.runner.dispatch(self._arrival(job))

    async def _wait_for_budget(self, assignment: Assignment) -> Assignment:
        """Ask the peers again when budget and credit have room. Waiting requests take turns, so that not all ask at once."""
        job, clock = self.job, self.runner.clock
        left_s = job.arrived_s + self.runner.config.slo_s[job.facts.tier] - clock.now()
        wait_s = clock.to_wall_seconds(left_s) if job.has_deadline else None
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s) as limit, self._market.budget_queue:
                until_s = limit.when()
                while isinstance(assignment, Failed) and self._delegation_client.is_held_back(job, assignment):
                    limit.reschedule(until_s)
                    await asyncio.sleep(0)  # lets the time limit strike
                    await self._delegation_client.wait_for_purchases(job, assignment)
                    limit.reschedule(None)  # an assignment must not get lost
                    job.replies.clear()
                    self._resubmit(job)
                    assignment = await job.next_assignment()
        return assignment
