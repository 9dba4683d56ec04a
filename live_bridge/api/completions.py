"""Completion requests of clients: executed by the node's engine or by a peer, with the same response bytes either way."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from live_bridge.api.auth import ApiKey, retry_after
from live_bridge.api.client_writer import ClientWriter
from live_bridge.api.resume import ResumableWriter
from live_bridge.context import NodeContext
from live_bridge.engine.client import EngineClient
from live_bridge.engine.failover import Failover, describe_faults
from live_bridge.execution.attempt import BUSY, FAILED_BEFORE_OUTPUT, INTERRUPTED, REJECTED, REROUTED, SUCCESS, UNAVAILABLE
from live_bridge.execution.conversations import Conversations
from live_bridge.execution.fields import WEB_SEARCH
from live_bridge.execution.job import (
    FAIL,
    LOCAL,
    NO_CREDIT,
    OTHER_TERMS,
    OVER_BUDGET,
    OWNERS_LIMITS,
    PEER,
    REJECT,
    RESTRICTED,
    TOO_LARGE,
    TOO_SLOW,
    EngineError,
    InFlightRequest,
)
from live_bridge.execution.request import ALL_USAGE, PATHS, TOKENIZING, BadRequestError, RequestInfo, ask_usage, parse_request
from live_bridge.execution.writers import ResponseWriter
from live_bridge.former_names import restore_former_names
from live_bridge.http.server import Response, error_body, send_error
from live_bridge.http.types import Headers, Request
from live_bridge.observability.metrics import KEPT, Usage
from live_bridge.observability.status import FAILURES
from live_bridge.peers.delegation_client import SELLER_FAULTS, DelegationClient
from live_bridge.peers.models import LISTED, ModelCatalog
from live_bridge.peers.refusals import NO_ROUTE, Refusal, RefusalCatcher, Search, uses_optional_feature
from live_bridge.scheduler.events import EngineBusy, ExecutorFailed, PurchaseBlocked, RequestArrived, RequestFinished
from live_bridge.scheduler.state_machine import EXPECTED_LATE, QUEUE_FULL, TOO_LATE
from live_bridge.token_bucket import TokenBucket
from live_bridge.trade.asks import Ask
from live_bridge.trade.sale import MAX_OWED
from wwwserve.market import membership, payment, provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.deadlines import meets_token_objectives
from wwwserve.market.forecast import forecast_output

LOG = logging.getLogger(__name__)
OVERLOADED = "overloaded"
"""The node rejected the request, which would have waited too long."""
RETRY_SHARE = 0.1
"""Maximum retries as a share of requests: unlimited retries would double the load exactly when the network is overloaded."""
RETRY_SAVED = 10.0
BUDGET_WAIT_S = 30.0
"""Wall-clock seconds that a request without a deadline waits for open escrows to free the owner's budget."""


class RetryBudget:
    """A retry budget that grows with traffic."""

    def __init__(self) -> None:
        self._saved = RETRY_SAVED

    def earn(self) -> None:
        """Count a request."""
        if self._saved < RETRY_SAVED:
            self._saved = min(self._saved + RETRY_SHARE, RETRY_SAVED)

    @property
    def is_spent(self) -> bool:
        return self._saved < 1.0

    def spend(self) -> bool:
        """Take one retry from the budget; return whether there was one."""
        if self.is_spent:
            return False
        self._saved -= 1.0
        return True


_AGAIN = "send the request again after the seconds in retry-after"
_NO_LEDGER = "peers cannot be paid while the ledger does not answer"
_TEMPLATE_TOKENS = 4096
"""By how many tokens a peer may count a prompt longer than its request has bytes."""


def _refuse(job: InFlightRequest, response: Response, status: int, text: str, code: str, more: Headers | None = None) -> None:
    """Send an error; as an event, if comments have kept the stream alive."""
    if response.started:
        job.sink.fail(error_body(job.path, status, text, code))
    else:
        send_error(response, status, text, code, more)


def _permanent_refusal(job: InFlightRequest) -> tuple[str, str]:
    """Return text and code for a request that all peers with its model refuse. Clients shorten a prompt on these words."""
    if RESTRICTED in job.replies.values():
        names = ", ".join(sorted(job.refused_fields)) or job.failure
        names += ' (for Codex, set web_search = "disabled")' if WEB_SEARCH in job.refused_fields else ""
        advice = "change the request, or ask their operators about peers.allowed_fields and peers.require_max_tokens"
        return f"{names}: not allowed by the peers that serve this model; {advice}", RESTRICTED
    size = f"about {job.facts.prompt} tokens in {len(job.body)} bytes"
    text = (
        f"prompt is too long: {size} exceed the maximum context length, or limits.max_body_mb, of the peers that serve this model"
    )
    return f"{text}; shorten it", "context_length_exceeded"


def _counted_prompt(job: InFlightRequest) -> int:
    """Return the tokens of a prompt as its engine has counted them, or else the estimate."""
    tokens = job.prompt_tokens or job.facts.prompt
    return min(tokens, len(job.body) + _TEMPLATE_TOKENS) if job.executor else tokens


def _unused(job: InFlightRequest, outcome: str) -> int:
    """Return how many of the tokens that a request has reserved it did not use."""
    facts = job.facts
    if not job.executions or outcome not in {SUCCESS, INTERRUPTED, "cancelled"}:
        return facts.prompt + facts.most
    if outcome == "cancelled" and not facts.stream:  # nobody knows how much was computed
        return 0
    if facts.needs_store and not job.tokens:  # it runs in the background
        return 0
    return facts.prompt + facts.most - _counted_prompt(job) - job.tokens


class CompletionsHandler:
    """Handles completion requests: passes them to the scheduler, executes its assignments and reports the result."""

    def __init__(
        self, node: NodeContext, engine_client: EngineClient, delegation_client: DelegationClient, models: ModelCatalog
    ) -> None:
        self._runner = node.runner
        self._metrics = node.metrics
        self._status = node.status
        self._policy_runner = node.policy_runner
        self.engine_client = engine_client
        self._delegation_client = delegation_client
        self._refusals = delegation_client.refusals
        self.failover = Failover(node)
        self._status.faults.describe_engines = lambda: describe_faults(engine_client.engines)
        self._directory = node.directory
        self._models = models
        self.default_max_tokens = node.settings.api.default_max_tokens
        self._default_tier = TIER_NAMES.index(node.settings.service_tier)
        self._max_executions = 1 + node.settings.peers.max_retries
        self._resumes = node.settings.api.resume_streams
        self._forecast = partial(forecast_output, node.runner.scheduler.node)
        self._clients: dict[str, str] = {}  # pseudonyms by request: one that is routed again keeps its fair share
        self._budget = RetryBudget()
        self._budget_queue = asyncio.Lock()
        self._conversations = Conversations()
        self._has_token_objectives = any(node.runner.scheduler.config.ttft_s + node.runner.scheduler.config.tpot_s)
        self._settings = node.settings

    def refuse_if_draining(self, response: Response) -> bool:
        if self._status.draining:
            send_error(response, 503, "this node is shutting down", "draining", [(b"retry-after", b"1")])
        return self._status.draining

    def refuse_unanswered(self) -> None:
        """At the end of a shutdown, send an error to each client whose answer has not begun, before its connection closes."""
        text = "this node has shut down before it could answer (limits.shutdown_grace_s); send the request again"
        for job in self._runner.jobs.values():
            if isinstance(job.sink, ClientWriter) and not job.answerer:
                _refuse(job, job.sink.response, 503, text, "draining", retry_after(1.0))

    def is_of_peers(self, model: str) -> bool:
        return self._models.is_of_peers(model)

    def needs_scheduler(self, path: str, model: str) -> bool:
        """Return whether a request of another route than completions is for a peer, one of several engines, or a released one."""
        if self._runner.scheduler.providers.is_plain or self.is_of_peers(model):
            return self.is_of_peers(model)
        engines = self.engine_client.engines
        is_unlisted = bool(model) and len(engines.listed) > 1 and not engines.lists(model)
        return path not in TOKENIZING or is_unlisted or not engines.pick(model=model).is_in_service

    async def answer(self, request: Request, response: Response, user: ApiKey | None = None) -> None:
        """Handle one request from arrival to end: find who can execute it, let the scheduler choose, and forward the answer."""
        if self.refuse_if_draining(response):
            return
        try:
            job = await self._admit(request, user)
        except BadRequestError as error:
            self._metrics.http_error(error.code)
            send_error(response, error.status, str(error), error.code, [(b"retry-after", b"1")] if error.status == 503 else None)
            return
        runner, bucket = self._runner, user.tokens if user and job.path not in TOKENIZING else None
        if bucket and not self.reserve(bucket, job.facts.prompt + job.facts.most, response):
            return
        sink = job.sink = ClientWriter(response, job, runner.me, runner.clock.now)
        job.keep_alive = sink.keep_alive
        job.failover = self.failover
        self._budget.earn()
        runner.jobs[job.id] = job
        self._status.arrived()
        outcome = "failed"
        try:
            self._clients[job.id] = user.pseudonym if user else ""
            runner.dispatch(self._arrival(job))
            outcome = "cancelled"
            outcome = await self._serve(job, sink, response)
            if job.duplicate is not None and job.answerer not in {"", job.id}:
                await asyncio.wait((job.duplicate,))
        finally:
            self._finish(job, outcome, user, bucket)

    # -- who can execute it

    async def _admit(self, request: Request, user: ApiKey | None) -> InFlightRequest:
        """Size a request, and find out whether it needs a peer or must stay.

        errors   BadRequestError
        """
        facts = self._parse(request, user)
        try:
            peers = await self._providers(facts) if facts.model else []
        except BadRequestError as error:
            if error.status in (402, 503):
                self._count_failure(facts, user, str(error))
            raise
        is_pinned = facts.needs_store or (facts.store and not peers and await self.engine_client.stores_responses(facts.model))
        job = InFlightRequest.of(self._runner.next_id(), request, facts, self._runner.clock.now())
        job.only_at, job.own_context, job.is_pinned = peers, self._models.context(facts.model), is_pinned
        if not self._runner.scheduler.providers.is_plain:
            holder = await self.engine_client.holder(facts.continues) if facts.continues else None
            job.engines = (holder.index,) if holder else self.engine_client.engines.able(facts.model, facts.context_tokens)
            job.is_pinned = is_pinned or (job.path not in PATHS and not peers)
        sheds = self._settings.limits.reject_late and not self._may_wait_for_start(job)
        job.is_patient = not (facts.names_tier or sheds or (user and user.tier is not None))
        return job

    def _may_wait_for_start(self, job: InFlightRequest) -> bool:
        providers = self._runner.scheduler.providers
        if providers.is_plain or job.only_at or not self._settings.limits.wait_for_start:
            return False
        return any(one.gpu or (one.node.power >= provider.RELEASED and not one.is_paused) for one in providers.able(job.engines))

    def _parse(self, request: Request, user: ApiKey | None) -> RequestInfo:
        scheduler = self._runner.scheduler
        tier = self._default_tier if user is None or user.tier is None else user.tier
        facts = parse_request(request, self.default_max_tokens, tier, self._forecast)
        if scheduler.config.slo_s[facts.tier] == 0.0:  # not offered: as at OpenAI, the response says which tier it had
            each = self._forecast(tier, math.ceil(facts.most / facts.choices))
            forecast = facts.forecast if facts.states_length else min(each * facts.choices, facts.most)
            facts = facts._replace(tier=tier, names_tier=False, forecast=forecast)
        if facts.usage == ALL_USAGE:
            return facts
        if self._settings.engine.stream_usage == "continuous":  # peers compare the size of an offer with the body that they get
            body, _ = ask_usage(request.body, facts.usage, "continuous")
            return facts._replace(prompt=parse_request(Request("POST", request.path, "", [], body), 1, tier).prompt)
        if facts.choices > 1 and not (user and user.tokens):  # asking for usage changes the last event of each choice
            return facts._replace(usage=ALL_USAGE)
        return facts

    async def _providers(self, facts: RequestInfo) -> list[str]:
        """As ModelCatalog.providers. What no peer will execute goes to the own engine if that has the model, or is refused."""
        peers = await self._models.providers(facts)
        if not peers:
            return []
        price = self._price(facts)
        if facts.needs_store:
            text = "previous_response_id, background: peers serve this model and store no response; send the whole conversation"
            error = BadRequestError(400, text)
        elif price and self._lacks_ledger():
            error = BadRequestError(503, f"only peers serve this model, and {_NO_LEDGER}; {_AGAIN}", "no_executor")
        elif self._credit_soon_micro() < price:
            error = BadRequestError(402, f"only peers serve this model, and {self._status.lack_of_credit()}", "no_credit")
        else:
            return [] if facts.model in self._models.own and self._policy_runner.name == "local_only" else peers
        if facts.model in self._models.own:
            return []
        raise error

    def _lacks_ledger(self) -> bool:
        return self._status.is_ledger_away or self._status.faults.is_ledger_stalled

    def _alive(self, peers: Iterable[str]) -> list[str]:
        alive = set(self._runner.scheduler.peers.with_status(membership.ALIVE))
        return [peer for peer in peers if peer in alive]

    def _candidates(self, job: InFlightRequest) -> list[str]:
        """Return whom to ask for a request that only peers can serve."""
        search = self._refusals.search(job)
        if not (search.avoided or search.refused):
            return [*job.only_at]
        return search.candidates(self._alive(job.only_at)) or [*job.only_at]

    def _credit_soon_micro(self) -> int:
        """Return the credit that is free, or about to be: in the open market, most of an escrow comes back."""
        account = self._runner.scheduler.world.account[0]
        return int(
            account.credit_micro + account.unbonding_micro + (account.escrow_micro if self._runner.terms.payment_rule else 0)
        )

    def _price(self, facts: RequestInfo) -> int:
        return payment.reserve_micro(self._runner.terms, facts.prompt, facts.most, facts.tier)

    def reserve(self, bucket: TokenBucket, tokens: int, response: Response) -> bool:
        """Reserve tokens of an API key, or reject the request and return False."""
        wait_s = bucket.take(tokens, time.monotonic())
        if wait_s > 0.0:
            self._metrics.http_error("key_tokens")
            left = f"too few of the {bucket.per_minute} tokens per minute of this API key are left"
            send_error(response, 429, f"{left}: prompt and max_tokens need {tokens}; {_AGAIN}", "key_tokens", retry_after(wait_s))
        return wait_s == 0.0

    def _arrival(self, job: InFlightRequest) -> RequestArrived:
        facts, runner = job.facts, self._runner
        peers = self._candidates(job) if job.only_at else []
        event = RequestArrived(job.id, facts.tier, facts.prompt, facts.forecast, peers, self._clients[job.id], job.is_patient)
        event.max_tokens, event.asks_quotes = facts.most, bool(runner.terms.quote_peers)
        event.engines, event.is_stored = job.engines, job.is_pinned and job.path in PATHS
        event.names_model = bool(facts.model)
        event.is_counted = job.is_counted
        job.is_counted = job.is_counted or not peers
        has_peers = runner.scheduler.peers_alive or job.only_at
        has_choice = len(runner.scheduler.engines) > 1 or (event.asks_quotes and has_peers)
        if (has_choice or runner.scheduler.node.admission) and job.path in PATHS:
            job.turn = job.turn or self._conversations.turn_of(job.body, facts.prompt)
        if job.turn:
            event.session, event.shared_tokens, event.warm_host = job.turn.session, job.turn.shared_tokens, job.turn.host
        return event

    # -- execution

    def _serve(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> Awaitable[str]:
        """Execute the scheduler's assignments until the request has ended."""
        resumes = self._resumes and job.facts.stream and job.path in PATHS
        return (self._execute_resumably if resumes else self._execute)(job, sink, response)

    async def _execute_resumably(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> str:
        stream = ResumableWriter(sink, job)
        try:
            return await self._execute(job, stream, response, stream)
        finally:
            stream.restore()

    async def _execute(
        self, job: InFlightRequest, sink: ResponseWriter, response: Response, stream: ResumableWriter | None = None
    ) -> str:
        search: Search | None = None  # once an engine has refused the request
        while True:
            kind, *rest = await self._assignment(job, search)
            if kind not in (LOCAL, PEER):
                if stream is not None and stream.began:
                    return await stream.give_up()
                return await self._send_refusal(job, response, search) if search else self._send_failure(job, response, kind, rest)
            executions = job.executions
            outcome, refusal = await self._attempt(job, sink, kind, rest)
            if refusal and not job.answerer:
                search = self._refusals.search(job)
                if self._route_elsewhere(job, search, refusal):
                    continue
                return await self._send_refusal(job, response, search)
            if outcome in (BUSY, REROUTED):
                continue
            refused = job.executions == executions  # nobody works on it: to ask another adds no load
            if stream is not None and stream.began and outcome != SUCCESS:
                if job.duplicate is not None or not (refused or self._may_retry(job)) or not stream.resume():
                    return await stream.give_up()
            elif outcome != FAILED_BEFORE_OUTPUT or job.answerer:
                return outcome
            elif not (refused or self._may_retry(job)):
                return await self._send_last_error(job, sink, response)
            else:
                job.first_s = 0.0
            if not refused:
                self._metrics.retry(kind)
            self._runner.dispatch(ExecutorFailed(job.id, refused and kind == PEER))

    async def _attempt(self, job: InFlightRequest, sink: ResponseWriter, kind: str, rest: list[Any]) -> tuple[str, Refusal | None]:
        """Execute a request once; return the outcome, and the engine's refusal if the client has not received it."""
        if kind == LOCAL:
            outcome = await self.engine_client.run(job, sink, self._runner.clock.now)
            if outcome == BUSY:
                self._runner.dispatch(EngineBusy(job.id))
            error = job.engine_error
            if error and outcome != REROUTED and (error.is_refusal or self._needs_substitute(job)):
                self._refusals.search(job).has_own_outage = error.is_outage
                return outcome, Refusal("", error.status, error.response)
            return outcome, None
        catcher = RefusalCatcher(sink, job)
        job.was_delegated = True
        earlier_error = job.error
        outcome = await self._delegation_client.execute(job, catcher, tuple(rest))
        if job.error and job.error is not earlier_error and job.error[0] in (404, 501):  # its engine lacks the route
            await catcher.whole(*job.error)
        return outcome, catcher.refusal

    def _needs_substitute(self, job: InFlightRequest) -> bool:
        """Return whether peers get a request that the own engines have failed, since it has no retry left."""
        is_last = job.executions >= self._max_executions or self._budget.is_spent
        return is_last and self._max_executions > 1 and not job.was_delegated and bool(self._substitutes(job))

    def _substitutes(self, job: InFlightRequest) -> list[str]:
        """Return the peers that may serve a request if the own engine refuses it."""
        if (
            not (job.facts.model and self._runner.scheduler.peers_alive)
            or job.is_pinned
            or self._policy_runner.name == "local_only"
        ):
            return []
        contexts = self._models.sellers(job.facts.model)
        error = job.engine_error
        if (error and (error.is_outage or error.status in NO_ROUTE)) or uses_optional_feature(job.body):
            return [*contexts]
        most_tokens = len(job.body) + job.facts.most  # the size of its prompt is only an estimate
        return [peer for peer, context in contexts.items() if 0 < job.own_context < min(context, most_tokens)]

    def _route_elsewhere(self, job: InFlightRequest, search: Search, refusal: Refusal) -> bool:
        """Route a refused request again, if anybody is left. It arrives anew, since a failure would count against the seller."""
        search.add(refusal)
        is_cold = not self.engine_client.engines.pick(model=job.facts.model).is_in_service
        peers: Iterable[str] | None = job.only_at or None  # None: the own engine remains an option
        if not refusal.executor:
            peers = self._substitutes(job)
        elif peers is None and is_cold and search.seems_invalid and not uses_optional_feature(job.body):
            peers = self._models.sellers(job.facts.model)  # it is not worth a start
        if peers is not None:
            left = [peer for peer in self._alive(peers) if search.allows(peer)]
            if not left:
                return False
            job.only_at = left
        job.executions -= 1
        job.first_s = 0.0
        self._metrics.retry(PEER if refusal.executor else LOCAL)
        self._resubmit(job)
        return True

    async def _peer_assignment(self, job: InFlightRequest) -> tuple[Any, ...]:
        """Wait for one of the peers that must serve a request. Those that have refused similar ones are the last resort."""
        search = self._refusals.search(job)
        since_s = time.monotonic()
        try:
            async with asyncio.timeout(search.patience_s if search.seems_invalid else None):
                assignment = await job.wait_for_assignment()
        except TimeoutError:
            return REJECT, "no other peer has accepted it", 0.0
        if search.seems_invalid:
            search.patience_s -= time.monotonic() - since_s
        has_unasked = any(peer in job.only_at and peer not in job.replies for peer in search.avoided)
        if assignment[0] == FAIL and assignment[1] != TOO_LATE and has_unasked and not search.is_last_resort:
            search.is_last_resort = True
            self._resubmit(job)
            return await self._peer_assignment(job)
        return assignment

    async def _assignment(self, job: InFlightRequest, search: Search | None) -> tuple[Any, ...]:
        """Wait for an executor. If no peer takes what seems too long for the own engine, that engine judges it."""
        assignment = await (self._peer_assignment(job) if job.only_at else job.wait_for_assignment())
        if assignment[0] == FAIL and not job.has_deadline and self._blocked_by_escrows(job):
            assignment = await self._wait_for_budget(job, assignment)
        if assignment[0] == FAIL and job.only_at and job.own_context and not search:
            job.only_at = ()
            assignment = await self._arrive_again(job)
        is_blocked = assignment[0] != PEER and job.replies and not set(OWNERS_LIMITS).isdisjoint(job.replies.values())
        if is_blocked and not job.only_at and self._runner.scheduler.providers.is_provider:
            self._runner.dispatch(PurchaseBlocked())
        if job.turn and assignment[0] in (LOCAL, PEER):
            job.cached_tokens = 0 if job.turn.host else job.turn.shared_tokens
            job.turn.host = assignment[1] if assignment[0] == PEER else ""
        return assignment

    def _resubmit(self, job: InFlightRequest) -> None:
        self._runner.dispatch(RequestFinished(job.id, answered=False, latency_s=0.0, arrives_again=True))
        self._runner.dispatch(self._arrival(job))

    async def _arrive_again(self, job: InFlightRequest) -> tuple[Any, ...]:
        self._resubmit(job)
        return await job.wait_for_assignment()

    def _blocked_by_escrows(self, job: InFlightRequest) -> Ask | None:
        """Return an ask that the budget allows once running purchases have settled."""
        best = self._delegation_client.best_rejected(job)
        if best and best.rejection == OVER_BUDGET and self._delegation_client.buyer.fits_budget_later(best.ask):
            return best.ask
        return None

    async def _wait_for_budget(self, job: InFlightRequest, assignment: tuple[Any, ...]) -> tuple[Any, ...]:
        """Ask the peers again when the budget has room. Waiting requests take turns, so that they do not all ask at once."""
        with suppress(TimeoutError):
            async with asyncio.timeout(BUDGET_WAIT_S) as limit, self._budget_queue:
                until_s = limit.when()
                while assignment[0] == FAIL and (ask := self._blocked_by_escrows(job)):
                    limit.reschedule(until_s)
                    await asyncio.sleep(0)  # lets the time limit strike
                    await self._delegation_client.buyer.wait_for_budget(ask)
                    limit.reschedule(None)  # an assignment must not get lost
                    job.replies.clear()
                    assignment = await self._arrive_again(job)
        return assignment

    def _may_retry(self, job: InFlightRequest) -> bool:
        return job.executions < self._max_executions and self._budget.spend()

    async def keep_alive(self) -> None:
        """Send a comment in each stream that has been silent since the last call."""
        for job in self._runner.jobs.values():
            if job.facts.stream and isinstance(job.sink, ClientWriter):
                job.sink.keep_alive_if_silent()

    # -- failures

    def _count_failure(self, facts: RequestInfo, user: ApiKey | None, cause: str) -> None:
        """Count a request that has failed without reaching the scheduler, and not by its client's fault."""
        name = self._model_name(facts)
        self._status.arrived()
        self._status.ended("failed", 0.0, facts.tier, "", name)
        self._metrics.request("failed", 0.0, None, 0.0, TIER_NAMES[facts.tier], Usage(user.name if user else "", name, 0, 0, False))
        self._record_cause(facts, cause)

    def record_passed(self, facts: RequestInfo, user: ApiKey | None, error: EngineError | None) -> None:
        """Record how the own engine has answered a request that bypasses the scheduler."""
        if error is None:
            self._status.faults.requests.clear(self._model_name(facts))
        elif error.is_outage:
            self._count_failure(facts, user, f"the engine of this node fails with status {error.status or 502}")

    def _model_name(self, facts: RequestInfo) -> str:
        """Return the model under which a request is counted: never a name that only its client knows."""
        is_known = facts.model in self._models.own or self.is_of_peers(facts.model)
        return facts.model if is_known else next(iter(self._models.own), "unknown")

    def _record_cause(self, facts: RequestInfo, cause: str) -> None:
        name = self._model_name(facts)
        self._status.faults.requests.record(name, f"the latest request for {name!r} failed: {cause}")

    def _name_of(self, executor: str) -> str:
        record = self._directory.get(executor)
        return record.name if record else executor[:8] or "this node"

    def _seller_faults(self, job: InFlightRequest) -> str:
        """Name the sellers that are out of service, as the end of an error message."""
        alive = self._alive(job.only_at)
        text = ""
        for peer in job.only_at[:LISTED]:
            fault = SELLER_FAULTS.get(job.replies.get(peer, ""))
            if fault or peer not in alive:
                text += f"; {self._name_of(peer)} {fault or 'does not answer'}"
        return text

    async def _send_refusal(self, job: InFlightRequest, response: Response, search: Search) -> str:
        """End a request that all who were asked have refused; return the outcome."""
        assert search.best is not None
        job.executor, status, answer = search.best
        cause = f"the engine of {self._name_of(job.executor)} refuses it with status {status}, and no other takes it"
        is_of_gateway = job.executor and status in UNAVAILABLE - {403, 429}  # vLLM itself answers 403 on a disabled route
        if is_of_gateway or status in (0, 401):
            _refuse(job, response, 502, cause, "executor_failed")
        else:
            await job.sink.whole(*answer)
        is_invalid = search.seems_invalid and status < 500 and status not in UNAVAILABLE
        if is_invalid if job.executor else not search.has_own_outage:
            return REJECTED
        self._record_cause(job.facts, cause)
        return OVERLOADED if status == 429 else "failed"

    def _send_failure(self, job: InFlightRequest, response: Response, kind: str, rest: list[Any]) -> str:
        """Tell the client why nobody executes its request, and which setting says so; return the outcome."""
        scheduler, tier = self._runner.scheduler, job.facts.tier
        text = reason = str(rest[0])
        refusals = {job.replies.get(peer) for peer in job.only_at}
        if refusals and refusals <= {RESTRICTED, TOO_LARGE}:
            _refuse(job, response, 400, *_permanent_refusal(job))
            return REJECTED
        if kind == FAIL and (outcome := self._refuse_for_price(job, response)):
            return outcome
        if MAX_OWED in refusals:
            text += "; a peer has reached its trade.max_owed, and sells again once it is paid: see `live_bridge ledger settle`"
        if OTHER_TERMS in refusals:
            text += "; a peer has another `market` than this node, or one of them has not restarted since an amendment"
        if refusals and refusals <= {RESTRICTED, TOO_LARGE, TOO_SLOW}:
            text, reason = "the peers that serve this model would answer after the deadline even when idle", TOO_LATE
        if reason == QUEUE_FULL:
            text += f" (limits.max_waiting is {scheduler.config.max_waiting})"
        elif reason in (EXPECTED_LATE, TOO_LATE):
            text += f" (slo_s.{TIER_NAMES[tier]} is {scheduler.config.slo_s[tier]:g})"
        if self._lacks_ledger():
            text += f"; {_NO_LEDGER}" if job.only_at else ""
        elif self._lacks_credit(job):
            text += f"; {self._status.lack_of_credit()}"
        text += self._seller_faults(job)
        self._record_cause(job.facts, text)
        if kind == REJECT:
            _refuse(job, response, 429, f"{text}; {_AGAIN}", OVERLOADED, retry_after(self._runner.clock.to_wall_seconds(rest[1])))
            return OVERLOADED
        if reason == TOO_LATE:  # an automatic retry by the client would add load to an overloaded node
            _refuse(job, response, 504, text, "too_late", [(b"x-should-retry", b"false")])
        else:
            _refuse(job, response, 503, text, "no_executor", [(b"retry-after", b"1")])
        return "failed"

    def _refuse_for_price(self, job: InFlightRequest, response: Response) -> str:
        """If a limit or lack of credit has forbidden an ask, tell the client and return the outcome."""
        best = self._delegation_client.best_rejected(job)
        if best is None or (best.rejection == NO_CREDIT and best.ask.max_micro <= self._credit_soon_micro()):
            return ""
        text = (
            f"only peers serve this model, and {self._delegation_client.buyer.explain(best.rejection, job.facts.model, best.ask)}"
        )
        self._record_cause(job.facts, text)
        if self._blocked_by_escrows(job):
            _refuse(job, response, 429, f"{text}; {_AGAIN}", "budget_in_escrow", retry_after(1.0))
            return OVERLOADED
        _refuse(job, response, 402, text, best.rejection)
        return "failed"

    def _lacks_credit(self, job: InFlightRequest) -> bool:
        scheduler = self._runner.scheduler
        return bool((scheduler.peers_alive or job.only_at) and scheduler.world.account[0].credit_micro < self._price(job.facts))

    async def _send_last_error(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> str:
        """End a request that runs no more, unless its duplicate still answers the client; return the outcome."""
        if job.duplicate is not None:
            await asyncio.wait((job.duplicate,))
        if job.answerer:
            return FAILED_BEFORE_OUTPUT
        fault = f"answers with status {job.error[0]}" if job.error else "gives no answer"
        self._record_cause(job.facts, f"the engine of {self._name_of(job.executor)} {fault}; the log has the details")
        if job.error is None:
            _refuse(job, response, 502, "no provider could answer", "executor_failed")
        else:
            await sink.whole(*job.error)
        return "failed"

    # -- the end

    def _finish(self, job: InFlightRequest, outcome: str, user: ApiKey | None, bucket: TokenBucket | None) -> None:
        """Release what a request holds, and count it."""
        runner, facts = self._runner, job.facts
        if outcome == "cancelled" and job.duplicate is not None:
            job.duplicate.cancel()  # the client may have received part of it
        elif outcome == "cancelled" and job.is_complete:  # many clients hang up at the last event
            outcome = SUCCESS
        latency_s = runner.clock.now() - job.arrived_s
        ttft_s = job.first_s - job.arrived_s if job.first_s else None
        del runner.jobs[job.id], self._clients[job.id]
        self._delegation_client.forget(job.id)
        job.sink = job.keep_alive = None
        if job.failure:
            LOG.info("the execution has failed", extra={"request": job.id, "outcome": outcome, "reason": job.failure})
        is_slow = self._has_token_objectives and self._is_slow(job, ttft_s, latency_s)
        runner.dispatch(
            RequestFinished(
                job.id,
                outcome == SUCCESS,
                latency_s,
                job.tokens,
                is_slow or outcome in FAILURES,
                job.billed_micro,
                job.prompt_tokens,
            )
        )
        if job.answered_s and job.answerer != job.id:  # the client received the duplicate's answer
            outcome, latency_s = SUCCESS, job.answered_s - job.arrived_s
        elif job.answerer not in ("", job.id) and outcome != "cancelled":  # or a part of it
            outcome = INTERRUPTED
        if outcome == INTERRUPTED:
            self._record_cause(facts, f"the answer of {self._name_of(job.executor)} broke off; the log has the details")
        elif outcome == SUCCESS and job.order:
            self._refusals.learn(job)
            if job.engine_errors:
                self.failover.record_success(job, None, self.engine_client.engines)
        if bucket:
            bucket.give_back(_unused(job, outcome))
        if job.refused_fields:
            self._status.fields_refused(job.refused_fields)
        if job.executions and not job.executor:
            self._status.kept(self._why_kept(job))
        name = facts.model if job.only_at else self._model_name(facts)
        self._status.ended(outcome, latency_s, facts.tier, job.executor, name, job.tokens, is_slow=is_slow)
        prompt_tokens = _counted_prompt(job) if job.executions and job.path not in TOKENIZING else 0
        used = Usage(user.name if user else "", name, prompt_tokens, job.tokens, job.executor not in ("", runner.me))
        slo_s = 0.0 if is_slow else runner.scheduler.config.slo_s[facts.tier]
        self._metrics.request(outcome, latency_s, ttft_s, slo_s, TIER_NAMES[facts.tier], used)

    def _why_kept(self, job: InFlightRequest) -> str:
        if job.is_pinned and job.path in PATHS:
            return "stored_response"
        if not self._runner.scheduler.peers_alive:
            return "no_peer"
        if self._lacks_credit(job):
            return "no_credit"
        return next((reason for reason in KEPT if reason in job.replies.values()), "not_asked")

    def _is_slow(self, job: InFlightRequest, ttft_s: float | None, latency_s: float) -> bool:
        """Return whether a stream has missed its TTFT or TPOT objective; other answers have no first token to time."""
        config, tier = self._runner.scheduler.config, job.facts.tier
        if ttft_s is None or not job.facts.stream:
            return False
        tokens = math.ceil(job.tokens / job.facts.choices)
        return not meets_token_objectives(ttft_s, latency_s, tokens, config.ttft_s[tier], config.tpot_s[tier])


restore_former_names(__name__)
