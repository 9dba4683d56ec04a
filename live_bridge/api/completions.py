"""Completion requests of clients: executed by the node's engine or by a peer, with the same response bytes either way."""

import asyncio
import logging
import time
from collections.abc import Awaitable
from typing import Any

from live_bridge.api.auth import ApiKey, TokenBucket, retry_after
from live_bridge.api.models import ModelCatalog
from live_bridge.api.proxy import FAILED_BEFORE_OUTPUT, INTERRUPTED, REJECTED, SUCCESS, ClientWriter, EngineClient, ResponseWriter
from live_bridge.api.request import (
    ALL_USAGE,
    LOCAL,
    PEER,
    REJECT,
    RESTRICTED,
    BadRequestError,
    InFlightRequest,
    RequestInfo,
    ask_usage,
    parse_request,
)
from live_bridge.api.resume import ResumableWriter
from live_bridge.context import NodeContext
from live_bridge.engine.conversations import Conversations
from live_bridge.former_names import restore_former_names
from live_bridge.http.server import Response, error_body, send_error
from live_bridge.http.types import Headers, Request
from live_bridge.observability.metrics import Usage
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.scheduler.events import ExecutorFailed, RequestArrived, RequestFinished
from live_bridge.scheduler.state_machine import EXPECTED_LATE, QUEUE_FULL, TOO_LATE
from wwwserve.market import provider
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.deadlines import meets_token_objectives

LOG = logging.getLogger(__name__)
OVERLOADED = "overloaded"
"""The node rejected the request, which would have waited too long."""
RETRY_SHARE = 0.1
"""Maximum retries as a share of requests: unlimited retries would double the load exactly when the network is overloaded."""
RETRY_SAVED = 10.0


class RetryBudget:
    """A retry budget that grows with traffic."""

    def __init__(self) -> None:
        self._saved = RETRY_SAVED

    def earn(self) -> None:
        """Count a request."""
        if self._saved < RETRY_SAVED:
            self._saved = min(self._saved + RETRY_SHARE, RETRY_SAVED)

    def spend(self) -> bool:
        """Take one retry from the budget; return whether there was one."""
        if self._saved < 1.0:
            return False
        self._saved -= 1.0
        return True


_AGAIN = "send the request again after the seconds in retry-after"
_TEMPLATE_TOKENS = 4096
"""By how many tokens a peer may count a prompt longer than its request has bytes."""


def _refuse(job: InFlightRequest, response: Response, status: int, text: str, code: str, more: Headers | None = None) -> None:
    """Send an error; as an event, if comments have kept the stream alive."""
    if response.started:
        job.sink.fail(error_body(job.path, status, text, code))
    else:
        send_error(response, status, text, code, more)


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
        self.engine_client = engine_client
        self._delegation_client = delegation_client
        self._models = models
        self.default_max_tokens = node.settings.api.default_max_tokens
        self._default_tier = TIER_NAMES.index(node.settings.service_tier)
        self._max_executions = 1 + node.settings.peers.max_retries
        self._resumes = node.settings.api.resume_streams
        self._budget = RetryBudget()
        self._conversations = Conversations()
        self._has_token_objectives = any(node.runner.scheduler.config.ttft_s + node.runner.scheduler.config.tpot_s)
        self._settings = node.settings

    @property
    def draining(self) -> bool:
        return self._status.draining

    def _parse(self, request: Request, user: ApiKey | None) -> RequestInfo:
        """Parse a request as this node serves it.

        errors   BadRequestError
        """
        tier = self._default_tier if user is None or user.tier is None else user.tier
        facts = parse_request(request, self.default_max_tokens, tier)
        if self._runner.scheduler.config.slo_s[facts.tier] == 0.0:  # not offered: as at OpenAI, the response says which tier it had
            facts = facts._replace(tier=tier, names_tier=False)
        if facts.forecast != facts.most and self._runner.terms.price_per_ktoken_micro > 0:  # the price covers the longest answer
            facts = facts._replace(forecast=facts.most)
        if facts.usage == ALL_USAGE:
            return facts
        if self._settings.engine.stream_usage == "continuous":  # peers compare the size of an offer with the body that they get
            body, _ = ask_usage(request.body, facts.usage, "continuous")
            return facts._replace(prompt=parse_request(Request("POST", request.path, "", [], body), 1, tier).prompt)
        if facts.choices > 1 and not (user and user.tokens):  # asking for usage changes the last event of each choice
            return facts._replace(usage=ALL_USAGE)
        return facts

    async def _providers(self, facts: RequestInfo) -> list[str]:
        """As ModelCatalog.providers, and refuse at once what no peer will execute."""
        peers = await self._models.providers(facts)
        if peers and facts.needs_store:
            text = "previous_response_id, background: peers serve this model and store no response; send the whole conversation"
            raise BadRequestError(400, text)
        account = self._runner.scheduler.world.account[0]
        if peers and account.credit_micro + account.unbonding_micro < self._price(facts):
            raise BadRequestError(402, f"only peers serve this model, and {self._status.lack_of_credit()}", "no_credit")
        return peers

    def _price(self, facts: RequestInfo) -> int:
        return int(provider.price(self._runner.terms, facts.prompt, facts.forecast, facts.tier))

    def reserve(self, bucket: TokenBucket, tokens: int, response: Response) -> bool:
        """Reserve tokens of an API key, or reject the request and return False."""
        wait_s = bucket.take(tokens, time.monotonic())
        if wait_s > 0.0:
            self._metrics.http_error("key_tokens")
            left = f"too few of the {bucket.per_minute} tokens per minute of this API key are left"
            send_error(response, 429, f"{left}: prompt and max_tokens need {tokens}; {_AGAIN}", "key_tokens", retry_after(wait_s))
        return wait_s == 0.0

    async def keep_alive(self) -> None:
        """Send a comment in each stream that has been silent since the last call."""
        for job in self._runner.jobs.values():
            if job.facts.stream and isinstance(job.sink, ClientWriter):
                job.sink.keep_alive()

    async def answer(self, request: Request, response: Response, user: ApiKey | None = None) -> None:
        """Handle one completion request from arrival to end, or reject it if its user has no tokens left."""
        if self._status.draining:
            send_error(response, 503, "this node is shutting down", "draining", [(b"retry-after", b"1")])
            return
        try:
            facts, own = self._parse(request, user), self._models.own
            peers = await self._providers(facts) if facts.model and own and facts.model not in own else []
        except BadRequestError as error:
            self._metrics.http_error(error.code)
            send_error(response, error.status, str(error), error.code)
            return
        runner, bucket = self._runner, user.tokens if user else None
        is_pinned = facts.needs_store or (facts.store and not peers and await self.engine_client.stores_responses())
        if bucket and not self.reserve(bucket, facts.prompt + facts.most, response):
            return
        slo_s = runner.scheduler.config.slo_s[facts.tier]
        job = InFlightRequest.of(runner.next_id(), request, facts, runner.clock.now())
        job.is_pinned = is_pinned
        job.is_patient = not (facts.names_tier or self._settings.limits.reject_late or (user and user.tier is not None))
        sink = job.sink = ClientWriter(response, job, runner.me, runner.clock.now)
        self._budget.earn()
        runner.jobs[job.id] = job
        self._status.arrived()
        outcome = "failed"
        try:
            runner.dispatch(self._arrival(job, peers, user.pseudonym if user else ""))
            outcome = "cancelled"
            outcome = await self._serve(job, sink, response)
            if job.duplicate is not None and job.answerer not in {"", job.id}:
                await asyncio.wait((job.duplicate,))
        finally:
            if outcome == "cancelled" and job.duplicate is not None:
                job.duplicate.cancel()  # the client may have received part of it
            latency_s = runner.clock.now() - job.arrived_s
            ttft_s = job.first_s - job.arrived_s if job.first_s else None
            del runner.jobs[job.id]
            self._delegation_client.forget(job.id)
            job.sink = None
            if job.failure:
                LOG.info("the execution has failed", extra={"request": job.id, "outcome": outcome, "reason": job.failure})
            runner.dispatch(RequestFinished(job.id, outcome == SUCCESS, latency_s, job.tokens))
            if job.answered_s and job.answerer != job.id:  # the client received the duplicate's answer
                outcome, latency_s = SUCCESS, job.answered_s - job.arrived_s
            elif job.answerer not in ("", job.id) and outcome != "cancelled":  # or a part of it
                outcome = INTERRUPTED
            if bucket:
                bucket.give_back(_unused(job, outcome))
            name = facts.model if facts.model in self._models.own or peers else next(iter(self._models.own), "unknown")
            is_slow = self._has_token_objectives and self._is_slow(job, ttft_s, latency_s)
            self._status.ended(outcome, latency_s, facts.tier, job.executor, name, job.tokens, is_slow=is_slow)
            prompt_tokens = _counted_prompt(job) if job.executions else 0
            used = Usage(user.name if user else "", name, prompt_tokens, job.tokens, job.executor not in ("", runner.me))
            self._metrics.request(outcome, latency_s, ttft_s, 0.0 if is_slow else slo_s, TIER_NAMES[facts.tier], used)

    def _arrival(self, job: InFlightRequest, peers: list[str], client: str) -> RequestArrived:
        facts, runner = job.facts, self._runner
        event = RequestArrived(job.id, facts.tier, facts.prompt, facts.forecast, peers, client, job.is_patient)
        if peers:
            job.only_at = frozenset(peers)
        if (
            runner.scheduler.node.peers_alive
            and runner.terms.quote_peers
            and (turn := self._conversations.turn_of(job.body, facts.prompt))
        ):
            job.turn, event.session, event.shared_tokens, event.warm_host = turn, turn.session, turn.shared_tokens, turn.host
        return event

    def _is_slow(self, job: InFlightRequest, ttft_s: float | None, latency_s: float) -> bool:
        """Return whether a stream has missed its TTFT or TPOT objective; other answers have no first token to time."""
        config, tier = self._runner.scheduler.config, job.facts.tier
        if ttft_s is None or not job.facts.stream:
            return False
        return not meets_token_objectives(ttft_s, latency_s, job.tokens, config.ttft_s[tier], config.tpot_s[tier])

    def _serve(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> Awaitable[str]:
        """Execute the scheduler's assignments until the request has ended."""
        return (self._execute_resumably if self._resumes and job.facts.stream else self._execute)(job, sink, response)

    async def _execute_resumably(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> str:
        stream = ResumableWriter(sink, job)
        try:
            return await self._execute(job, stream, response, stream)
        finally:
            stream.restore()

    def _send_failure(self, job: InFlightRequest, response: Response, kind: str, rest: list[Any]) -> str:
        """Tell the client why nobody executes its request, and which setting says so; return the outcome."""
        scheduler, tier = self._runner.scheduler, job.facts.tier
        text = reason = str(rest[0])
        if kind == RESTRICTED:
            _refuse(job, response, 400, text, kind)
            return REJECTED
        if reason == QUEUE_FULL:
            text += f" (limits.max_waiting is {scheduler.config.max_waiting})"
        elif reason in (EXPECTED_LATE, TOO_LATE):
            text += f" (slo_s.{TIER_NAMES[tier]} is {scheduler.config.slo_s[tier]:g})"
        if scheduler.node.peers_alive and scheduler.world.account[0].credit_micro < self._price(job.facts):
            text += f"; {self._status.lack_of_credit()}"
        if job.only_at and self._status.is_ledger_away:
            text += "; peers cannot be paid while the ledger does not answer"
        if kind == REJECT:
            _refuse(job, response, 429, f"{text}; {_AGAIN}", OVERLOADED, retry_after(self._runner.clock.to_wall_seconds(rest[1])))
            return OVERLOADED
        if reason == TOO_LATE:  # an automatic retry by the client would add load to an overloaded node
            _refuse(job, response, 504, text, "too_late", [(b"x-should-retry", b"false")])
        else:
            _refuse(job, response, 503, text, "no_executor", [(b"retry-after", b"1")])
        return "failed"

    async def _execute(
        self, job: InFlightRequest, sink: ResponseWriter, response: Response, stream: ResumableWriter | None = None
    ) -> str:
        while True:
            kind, *rest = await job.wait_for_assignment()
            executions = job.executions
            if job.turn:
                job.cached_tokens = 0 if job.turn.host else job.turn.shared_tokens
                job.turn.host = rest[0] if kind == PEER else ""
            if kind == LOCAL:
                outcome = await self.engine_client.run(job, sink, self._runner.clock.now)
            elif kind == PEER:
                outcome = await self._delegation_client.execute(job, sink, tuple(rest))
            elif stream is not None and stream.began:
                return await stream.give_up()
            else:
                return self._send_failure(job, response, kind, rest)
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

    def _may_retry(self, job: InFlightRequest) -> bool:
        return job.executions < self._max_executions and self._budget.spend()

    async def _send_last_error(self, job: InFlightRequest, sink: ResponseWriter, response: Response) -> str:
        """End a request that runs no more, unless its duplicate still answers the client; return the outcome."""
        if job.duplicate is not None:
            await asyncio.wait((job.duplicate,))
        if job.answerer:
            return FAILED_BEFORE_OUTPUT
        if job.error is None:
            _refuse(job, response, 502, "no provider could answer", "executor_failed")
        else:
            await sink.whole(*job.error)
        return "failed"


restore_former_names(__name__)
