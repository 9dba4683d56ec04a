"""Completion requests of clients: executed by the node's engine or by a peer, with the same response bytes either way."""

import asyncio
import logging
import math
import time
from pathlib import Path
from urllib.parse import parse_qsl

import orjson

from live_bridge.api.auth import ApiKey, retry_after, token_refusal
from live_bridge.api.budgets import Budgets, max_tokens_of
from live_bridge.api.client_writer import ClientWriter
from live_bridge.api.errors import OVERLOADED, ErrorResponses, refuse
from live_bridge.api.market_loop import Market, MarketLoop
from live_bridge.api.resume import ResumableWriter
from live_bridge.api.sizing import RequestSizer
from live_bridge.api.stored_responses import IdRecorder, RecordingWriter, ResponseOwners
from live_bridge.context import NodeContext
from live_bridge.engine.client import EngineClient
from live_bridge.engine.failover import Failover, describe_faults
from live_bridge.engine.periodic import Round
from live_bridge.errors import UserError
from live_bridge.execution.assignment import Failed, Rejected
from live_bridge.execution.attempt import CANCELLED, FAILED_BEFORE_OUTPUT, INTERRUPTED, NO_RETRY, REJECTED, SUCCESS
from live_bridge.execution.cache_salt import USER, derive_salt
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.outcome import RequestOutcome, has_cost_no_work, is_own_fault, is_served
from live_bridge.execution.request import (
    ALL_USAGE,
    MOST_TOKENS,
    PATHS,
    RESPONSES,
    TOKENIZING,
    BadRequestError,
    RequestInfo,
    ask_usage,
    parse_request,
    read_object,
)
from live_bridge.execution.retry import best_error
from live_bridge.execution.sizes import TEMPLATE_TOKENS, Size
from live_bridge.execution.writers import ResponseWriter
from live_bridge.http.server import Response, log_ids, send_error
from live_bridge.http.token_bucket import TokenBucket
from live_bridge.http.types import JSON, Request
from live_bridge.observability.metrics import KEPT, Usage
from live_bridge.observability.reasons import REASONS
from live_bridge.observability.status import FAILURES
from live_bridge.observability.usage_store import COUNTS, SAVE_S, UsageError, UsageStore
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.models import ModelCatalog
from live_bridge.scheduler.events import RequestFinished
from live_bridge.trade.bounds import bounds_of
from live_bridge.trade.statement import period_of
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.answer_lengths import SURVEY_S
from wwwserve.market.deadlines import meets_token_objectives

LOG = logging.getLogger(__name__)
_UNREAD = RequestInfo(0, 0, stream=False, model="", most=0, tier=0)
_RETRY_HEADERS = {503: [(b"retry-after", b"1")], 429: [NO_RETRY]}
"""By the status of a BadRequestError; only a budget that is used up has 429."""


def _counted_prompt(job: InFlightRequest) -> int:
    """Return the tokens of a prompt as its engine has counted them, or else the estimate."""
    tokens = job.prompt_tokens or job.facts.prompt
    plain_limit = len(job.body) + TEMPLATE_TOKENS
    if not job.executor or tokens <= plain_limit:
        return tokens
    bounds = bounds_of(job.path, job.body, job.facts, job.restricted or frozenset())  # a peer can claim any count
    return min(tokens, max(bounds.prompt.limit, plain_limit) if bounds.has_unseen_prompt else plain_limit)


def _unused(job: InFlightRequest, outcome: RequestOutcome) -> int:
    """Return how many of the tokens that a request has reserved it did not use."""
    facts = job.facts
    if not outcome.is_served:
        return facts.prompt + facts.most
    if outcome.result == CANCELLED and not facts.stream:  # its tokens are only estimated
        return 0
    if facts.needs_store and not job.tokens:  # it runs in the background
        return 0
    return facts.prompt + facts.most - outcome.prompt_tokens - outcome.output_tokens


class CompletionsHandler:
    """Handles completion requests: passes them to the scheduler, executes its assignments and reports the result."""

    def __init__(
        self, node: NodeContext, engine_client: EngineClient, delegation_client: DelegationClient, models: ModelCatalog
    ) -> None:
        self._runner = node.runner
        self._tracer = node.tracer
        self._metrics = node.metrics
        self._status = node.status
        self._policy_runner = node.policy_runner
        self.engine_client = engine_client
        self._delegation_client = delegation_client
        self.failover = Failover(node)
        self._status.faults.describe_engines = lambda: describe_faults(engine_client.engines)
        self._status.requests.engine_name = lambda index: engine_client.engines.monitors[index].label
        self._models = models
        self.default_max_tokens = node.settings.api.default_max_tokens
        self._default_tier = TIER_NAMES.index(node.settings.service_tier)
        self._patient_tiers = {*map(TIER_NAMES.index, node.settings.patient_tiers)}
        self._resumes = node.settings.api.resume_streams
        self.sizer = RequestSizer(node.runner, engine_client)
        self._market = Market(node, engine_client, delegation_client, models, self.failover)
        self._errors = ErrorResponses(node, delegation_client, models, engine_client.engines)
        self._has_token_objectives = any(node.runner.config.ttft_s + node.runner.config.tpot_s)
        self._settings = node.settings
        self._secret = node.identity.seed
        self.owners = ResponseOwners(Path(node.settings.data_dir))
        self._usage = UsageStore(Path(node.settings.data_dir), node.status.problems, node.unix_s)
        self.budgets = Budgets(self._usage)
        self._has_refused_unanswered = False

    def rounds(self) -> list[tuple[float, Round]]:
        """Return the periodic tasks with their intervals in market seconds."""
        return [(SURVEY_S, self.sizer.survey), (SAVE_S * self._runner.clock.time_scale, self._usage.save)]

    async def close(self) -> None:
        await self._usage.save()
        await self.sizer.save()

    async def send_usage(self, request: Request, response: Response, key_name: str | None, users: list[ApiKey]) -> None:
        """Answer GET /usage with the rows of one key, or of all, and with the budgets of `users`."""
        query = dict(parse_qsl(request.query))
        try:
            found = await self._usage.read(*period_of(query.get("since"), query.get("until"), "query"), key_name)
            balances = await self.budgets.balances(users)
        except UsageError as error:
            self._status.problems.record("usage_unreadable", str(error), check="disk")
            text = str(error) if key_name is None else "the node cannot read its usage; its operator can run `live_bridge doctor`"
            send_error(response, 503, text, "usage_unreadable")
        except UserError as error:
            send_error(response, 400, str(error), "invalid_period")
        else:
            self._status.problems.clear("usage_unreadable")
            rows = [dict(zip(("key", "model", *COUNTS), (*names, *counts), strict=True)) for names, counts in sorted(found.items())]
            response.send(200, JSON, orjson.dumps({"key": key_name, "rows": rows, "budgets": balances}))

    def count_refusal(self, key_name: str) -> None:
        """Count a request that the node has refused before it read the model."""
        used = Usage(key_name, "", 0, 0, is_delegated=False, is_served=False)
        self._metrics.key_request(used, REJECTED)
        self._usage.add(used, REJECTED)

    def refuse_if_draining(self, response: Response, user: ApiKey | None) -> bool:
        if self._status.draining:
            self.count_refusal(user.name if user else "")
            send_error(response, 503, "this node is shutting down", "draining", [(b"retry-after", b"1")])
        return self._status.draining

    def refuse_unanswered(self) -> None:
        """At the end of a shutdown, send an error to each client whose answer has not begun, before its connection closes."""
        text = "this node has shut down before it could answer (limits.shutdown_grace_s); send the request again"
        self._has_refused_unanswered = True
        for job in self._runner.jobs.values():
            if isinstance(job.sink, ClientWriter) and not job.answerer:
                refuse(job, job.sink.response, 503, text, "draining", retry_after(1.0))

    @property
    def node_id(self) -> str:
        return self._runner.me

    def now(self) -> float:
        return self._runner.clock.now()

    def is_of_peers(self, model: str) -> bool:
        return self._models.is_of_peers(model)

    def needs_scheduler(self, path: str, model: str) -> bool:
        """Return whether a request of another route than completions is for a peer, one of several engines, or a released one."""
        if self._runner.view.has_one_fixed_engine() or self.is_of_peers(model):
            return self.is_of_peers(model)
        engines = self.engine_client.engines
        is_unlisted = bool(model) and len(engines.listed) > 1 and not engines.lists(model)
        return path not in TOKENIZING or is_unlisted or not engines.pick(model=model).is_in_service

    async def answer(self, request: Request, response: Response, user: ApiKey | None = None) -> None:
        """Handle one request from arrival to end: find who can execute it, let the scheduler choose, and forward the answer."""
        response.request_id = self._runner.next_id()
        if self.refuse_if_draining(response, user):
            return
        facts = None
        try:
            facts = self._parse(request, user)
            if user and request.path.startswith(RESPONSES) and await self.owners.check(request, user, self.engine_client):
                facts = facts._replace(needs_store=True)
            if user and user.has_budget:
                await self.hold_budget(request, user, facts)
            job = await self._admit(request, response.request_id, facts, user)
        except BadRequestError as error:
            self.refuse(request, response, user, facts, error)
            return
        runner, bucket = self._runner, user.tokens if user and job.path not in TOKENIZING else None
        if bucket and not self.reserve(bucket, job.facts.prompt + job.facts.most, response):
            self.end_refused(request, response, user, job.facts, 429, "key_tokens")
            return
        sink: ClientWriter
        if user and (facts.store or facts.needs_store):
            sink = RecordingWriter(response, job, runner.me, runner.clock.now, IdRecorder(self.owners, user))
        else:
            sink = ClientWriter(response, job, runner.me, runner.clock.now)
        job.sink = sink
        job.keep_alive = sink.keep_alive
        runner.jobs[job.id] = job
        self._status.requests.begin(job, request, self._errors.model_name(job.facts), user.name if user else "")
        self._status.arrived()
        self.begin(job)
        outcome = CANCELLED
        try:
            outcome = await self._serve(job, sink, response, user.pseudonym if user else "")
            if job.duplicate is not None and job.answerer not in {"", job.id}:
                await asyncio.wait((job.duplicate,))
        finally:
            self._end(self._finish(request, response, job, outcome, user, bucket))

    def refuse(
        self, request: Request, response: Response, user: ApiKey | None, facts: RequestInfo | None, error: BadRequestError
    ) -> None:
        self._metrics.http_error(error.code)
        if facts and error.status in (402, 503):
            self._errors.record_cause(facts, str(error))
        send_error(response, error.status, str(error), error.code, _RETRY_HEADERS.get(error.status))
        self.end_refused(request, response, user, facts, error.status, error.code)

    async def hold_budget(self, request: Request, user: ApiKey, facts: RequestInfo) -> None:
        """Wait until the key's budget allows a request. `facts.most` is 0 without a limit. Raises BadRequestError."""
        if request.path in TOKENIZING:
            return
        if facts.needs_store and read_object(request.body).get("background"):
            raise BadRequestError(400, "background: the node cannot count its tokens, and this API key has a budget; leave it out")
        contexts = [*self._models.sellers(facts.model).values()]
        if facts.model in self._models.own or not contexts:
            contexts.append(self._models.context(facts.model))
        await self.budgets.hold(user, request, max_tokens_of(request, facts, max(one or math.inf for one in contexts)))
        if self._status.draining:
            raise BadRequestError(503, "this node is shutting down", "draining")

    # -- who can execute it

    async def _admit(self, request: Request, job_id: str, facts: RequestInfo, user: ApiKey | None) -> InFlightRequest:
        """Size a request, and find out whether it needs a peer or must stay.

        errors   BadRequestError
        """
        size = self.sizer.expect(request, facts, self._errors.model_name(facts))
        facts = self._with_size(facts, size)
        peers = await self._providers(facts) if facts.model else []
        is_pinned = facts.needs_store or (facts.store and not peers and await self.engine_client.stores_responses(facts.model))
        job = InFlightRequest.of(job_id, request, facts, self._runner.clock.now())
        job.salt = self.salt_of(user, facts)
        job.size = size
        job.expected_prompt = size.prompt
        job.has_limit = size.limit is not None
        job.only_at, job.own_context, job.is_pinned = peers, self._models.context(facts.model), is_pinned
        if not self._runner.view.has_one_fixed_engine():
            holder = await self.engine_client.holder(facts.continues) if facts.continues else None
            job.engines = (holder.index,) if holder else self.engine_client.engines.able(facts.model, facts.context_tokens)
            job.is_pinned = is_pinned or (job.path not in PATHS and not peers)
        sheds = self._settings.limits.reject_late and not self._may_wait_for_start(job)
        asks_for_deadline = facts.names_tier or sheds or (user and user.tier is not None)
        job.is_patient = not asks_for_deadline or facts.tier in self._patient_tiers
        return job

    def salt_of(self, user: ApiKey | None, facts: RequestInfo) -> str:
        """All keys of a name have the same salt, also after a restart. A client's own salt divides that part further."""
        if user is None or self._settings.api.share_prefix_cache:
            return ""
        return derive_salt(self._secret, USER, user.name, facts.client_salt)

    def _may_wait_for_start(self, job: InFlightRequest) -> bool:
        return bool(self._settings.limits.wait_for_start) and not job.only_at and self._runner.view.may_start(job.engines)

    def _with_size(self, facts: RequestInfo, size: Size) -> RequestInfo:
        """Fill in what a request does not state. An answer without a limit ends where the context does."""
        forecast = facts.forecast if facts.states_length else size.answer * facts.choices
        if size.limit:
            return facts if forecast == facts.forecast else facts._replace(forecast=min(forecast, facts.most))
        most = min(self.default_max_tokens * facts.choices, MOST_TOKENS)
        if forecast > most and not facts.states_length:
            room = (self._models.context(facts.model) or MOST_TOKENS) - facts.prompt if facts.model else MOST_TOKENS
            forecast = min(forecast, max(room * facts.choices, most), MOST_TOKENS)
        return facts._replace(most=most, forecast=forecast)

    def parse_with_tier(self, request: Request, user: ApiKey | None, default_max_tokens: int) -> RequestInfo:
        """A request has the tier that it names, or else that of its key or the node."""
        tier = self._default_tier if user is None or user.tier is None else user.tier
        facts = parse_request(request, default_max_tokens, tier)
        if self._runner.config.slo_s[facts.tier] == 0.0:  # not offered: as at OpenAI, the response says which tier it had
            return facts._replace(tier=tier, names_tier=False)
        return facts

    def _parse(self, request: Request, user: ApiKey | None) -> RequestInfo:
        """Read what a request states; without a limit, `most` is 0."""
        facts = self.parse_with_tier(request, user, 0)
        if facts.usage == ALL_USAGE:
            return facts
        if self._settings.engine.stream_usage == "continuous":  # peers compare the size of an offer with the body that they get
            body, _ = ask_usage(request.body, facts.usage, "continuous")
            return facts._replace(prompt=parse_request(Request("POST", request.path, "", [], body), 1, facts.tier).prompt)
        if facts.choices > 1 and not user:  # asking for usage changes the last event of each choice, but a key's bill needs it
            return facts._replace(usage=ALL_USAGE)
        return facts

    async def _providers(self, facts: RequestInfo) -> list[str]:
        """As ModelCatalog.providers. What no peer will execute goes to the own engine if that has the model, or is refused."""
        peers = await self._models.providers(facts)
        if not peers:
            return []
        error = self._errors.cannot_buy(facts)
        if facts.model in self._models.own:
            return [] if error or self._policy_runner.name == "local_only" else peers
        if error:
            raise error
        return peers

    def reserve(self, bucket: TokenBucket, tokens: int, response: Response) -> bool:
        """Reserve tokens of an API key, or reject the request and return False."""
        wait_s = bucket.take(tokens, time.monotonic())
        if wait_s > 0.0:
            self._metrics.http_error("key_tokens")
            text, headers = token_refusal(bucket, tokens, wait_s)
            send_error(response, 429, text, "key_tokens", headers)
        return wait_s == 0.0

    # -- execution

    def begin(self, job: InFlightRequest) -> None:
        """Called before the first attempt at an admitted request, whose span starts here."""
        self._tracer.begin(job)

    async def _serve(self, job: InFlightRequest, sink: ResponseWriter, response: Response, client: str) -> str:
        """Make attempts until the request has ended; return the outcome. `client` is the pseudonym of its API key."""
        stream = ResumableWriter(sink, job) if self._resumes and job.facts.stream and job.path in PATHS else None
        loop = MarketLoop(job, stream or sink, self._market, client)
        try:
            await loop.run()
            if stream and stream.began and job.attempt.outcome != SUCCESS:
                return await stream.give_up()
        finally:
            if stream:
                stream.restore()
        if job.attempt.outcome in (SUCCESS, INTERRUPTED):
            return job.attempt.outcome
        if isinstance(loop.assignment, Failed | Rejected) and not loop.was_refused:
            return self._errors.send_no_executor(job, response, loop.assignment)
        if job.duplicate is not None and not job.attempt.is_refusal:  # it may still answer the client
            await asyncio.wait((job.duplicate,))
        return job.attempt.outcome if job.answerer else await self._errors.send_best_error(job, sink)

    async def keep_alive(self) -> None:
        """Send a comment in each stream that has been silent since the last call."""
        for job in self._runner.jobs.values():
            if job.facts.stream and isinstance(job.sink, ClientWriter):
                job.sink.keep_alive_if_silent()

    # -- the end

    def end_refused(
        self, request: Request, response: Response, user: ApiKey | None, facts: RequestInfo | None, status: int, code: str
    ) -> None:
        """End a request that was not admitted. The error's text may quote the request, and stays out."""
        facts = facts or _UNREAD._replace(tier=self._default_tier)
        result = "failed" if status in (402, 503) else REJECTED
        outcome = RequestOutcome(request, response, result, user.name if user else "", self._errors.model_name(facts), facts.tier)
        outcome.unscheduled = code if code in REASONS else f"the node answered with status {status} ({code})"
        self._end(outcome)

    def end_unscheduled(self, request: Request, response: Response, user: ApiKey | None, job: InFlightRequest) -> None:
        """End a request that has gone straight to an own engine."""
        facts, result = job.facts, SUCCESS if job.attempt.is_served else job.attempt.outcome
        runs_model = job.path not in TOKENIZING
        if result in (REJECTED, FAILED_BEFORE_OUTPUT):
            error = best_error(job.attempts)
            result = REJECTED if error.is_about_request else OVERLOADED if error.status == 429 else "failed"
        if result in FAILURES and runs_model:
            self._errors.record_cause(facts, f"the engine of this node fails with status {best_error(job.attempts).status or 502}")
        outcome = RequestOutcome(
            request, response, result, user.name if user else "", self._errors.model_name(facts), facts.tier, job
        )
        outcome.latency_s = self._runner.clock.now() - job.arrived_s
        if is_served(job, result):
            self._charge(outcome, job, self.sizer.made_tokens(job))
        outcome.unscheduled = "unscheduled"
        self._end(outcome)

    def _finish(
        self,
        request: Request,
        response: Response,
        job: InFlightRequest,
        result: str,
        user: ApiKey | None,
        bucket: TokenBucket | None,
    ) -> RequestOutcome:
        """Release what a scheduled request holds, and return its outcome."""
        runner, facts = self._runner, job.facts
        if result == CANCELLED and job.duplicate is not None:
            job.duplicate.cancel()  # the client may have received part of it
        elif result == CANCELLED and job.attempt.is_complete:  # many clients hang up at the last event
            result = SUCCESS
        latency_s = runner.clock.now() - job.arrived_s
        ttft_s = job.first_s - job.arrived_s if job.first_s else None
        made_tokens = self.sizer.made_tokens(job)  # while its engine's load still includes it
        del runner.jobs[job.id]
        self._delegation_client.forget(job.id)
        job.sink = job.keep_alive = None
        is_slow = self._has_token_objectives and self._is_slow(job, ttft_s, latency_s)
        event = RequestFinished(job.id, result == SUCCESS, latency_s, job.tokens, is_slow, job.billed_micro, job.prompt_tokens)
        if result != SUCCESS:
            self._explain_end(event, job, result)
        runner.dispatch(event)
        if job.answered_s and job.answerer != job.id:  # the client received the duplicate's answer
            result, latency_s = SUCCESS, job.answered_s - job.arrived_s
        elif job.answerer not in ("", job.id) and result != CANCELLED:  # or a part of it
            result = INTERRUPTED
        if result == INTERRUPTED and not is_own_fault(job, result):
            self._errors.record_cause(
                facts, f"the answer of {self._errors.name_of(job.executor)} broke off; the log has the details"
            )
        elif result == SUCCESS and job.order:
            self._delegation_client.refusals.learn(job)
        if job.refused_fields:
            self._status.fields_refused(job.refused_fields)
        was_executed = result == SUCCESS or job.executions > 0
        if was_executed and not job.executor:
            self._status.kept(self._why_kept(job))
        name = facts.model if job.only_at else self._errors.model_name(facts)
        self._learn_size(job, name)
        key = user.name if user else ""
        outcome = RequestOutcome(request, response, result, key, name, facts.tier, job, latency_s, ttft_s, is_slow=is_slow)
        if is_served(job, result) and not (self._has_refused_unanswered and not job.answerer):
            self._charge(outcome, job, made_tokens)
        if bucket:
            bucket.give_back(_unused(job, outcome))
        return outcome

    def _charge(self, outcome: RequestOutcome, job: InFlightRequest, made_tokens: int) -> None:
        """Note that a request was served, and with how many tokens."""
        outcome.is_served = True
        if job.path not in TOKENIZING:
            outcome.prompt_tokens = _counted_prompt(job)
            outcome.output_tokens = made_tokens

    def _explain_end(self, event: RequestFinished, job: InFlightRequest, result: str) -> None:
        """Tell the scheduler whether a request without a whole answer is a miss, and how much of it is demand."""
        event.is_outage = job.attempt.failure is not None
        if is_own_fault(job, result):
            event.is_missed = False
            event.is_excused = True
            is_refused_unread = job.is_too_long and not job.tokens and all(one.is_refusal for one in job.attempts)
            if is_refused_unread or not job.attempts:
                event.is_void = True
            elif self._delegation_client.refusals.is_confirmed(job):
                event.is_void = has_cost_no_work(job, self._runner.clock.time_scale)
                event.done_tokens = self.sizer.tokens_so_far(job)
        elif result in FAILURES:
            event.is_missed = True
        elif not event.is_missed and event.latency_s <= self._runner.config.slo_s[job.facts.tier]:
            event.is_excused = True
            if job.is_executing:
                event.done_tokens = self.sizer.tokens_so_far(job)

    def _end(self, outcome: RequestOutcome) -> None:
        """Report a request that has ended, in whatever way."""
        record = self._status.requests.close(outcome)
        if outcome.unscheduled and outcome.request.path in TOKENIZING:
            self._metrics.request_without_objective(outcome.result)
        else:
            self._count(outcome)
        attempts = outcome.job.attempts if outcome.job else ()
        if outcome.result != SUCCESS or len(attempts) > 1 or (attempts and attempts[0].reason):  # a duplicate may have answered
            details = log_ids(record.id, record.client_id) | {"outcome": outcome.result}
            for attempt in attempts:
                if attempt.reason:
                    LOG.info("the execution has failed", extra=details | {"reason": attempt.reason})
            level = logging.INFO if outcome.result == "failed" and not any(one.reason for one in attempts) else logging.DEBUG
            LOG.log(level, "the request has ended", extra=details | {"status": outcome.response.status})
        self._tracer.end(outcome, record, self._status.requests.report)

    def _count(self, outcome: RequestOutcome) -> None:
        job, result, latency_s, tier = outcome.job, outcome.result, outcome.latency_s, outcome.tier
        executor = job.executor if job else ""
        tokens = outcome.output_tokens
        is_at_fault = result != SUCCESS and is_own_fault(job, result)
        if outcome.unscheduled:
            self._status.arrived()
        self._status.ended(
            result, latency_s, tier, executor, outcome.model, tokens, is_slow=outcome.is_slow, is_own_fault=is_at_fault
        )
        used = None if outcome.request.path in TOKENIZING else self._usage_of(outcome, executor)
        slo_s = 0.0 if outcome.is_slow else self._runner.config.slo_s[tier]
        stream = job is not None and job.facts.stream
        key_result = self._metrics.request(
            result, latency_s, outcome.ttft_s, slo_s, TIER_NAMES[tier], used, stream=stream, is_own_fault=is_at_fault
        )
        if used:
            day = self._usage.add(used, key_result)
            if used.is_served:
                is_own_model = used.model in self._models.own
                self._status.token_counts.add(day, used.prompt_tokens, used.completion_tokens, is_own_model=is_own_model)

    def _usage_of(self, outcome: RequestOutcome, executor: str) -> Usage:
        model = outcome.model
        if outcome.job is None and outcome.response.status == 404:  # a request for an unknown model is no use of another one
            model = ""
        elif model not in self._models.own:
            model = self._metrics.bounded_name(model)
        is_delegated = executor not in ("", self._runner.me)
        return Usage(outcome.key, model, outcome.prompt_tokens, outcome.output_tokens, is_delegated, outcome.is_served)

    def _learn_size(self, job: InFlightRequest, model: str) -> None:
        if counted := self.sizer.record(job):
            prompt, answer = counted
            self._status.forecasts.record_sizes(model, job.expected_prompt, prompt, job.facts.forecast, answer)

    def _why_kept(self, job: InFlightRequest) -> str:
        if job.is_pinned and job.path in PATHS:
            return "stored_response"
        if not self._runner.view.peers_alive():
            return "no_peer"
        if self._errors.lacks_credit(job):
            return "no_credit"
        return next((reason for reason in KEPT if reason in job.replies.values()), "not_asked")

    def _is_slow(self, job: InFlightRequest, ttft_s: float | None, latency_s: float) -> bool:
        """Return whether a stream has missed its TTFT or TPOT objective; other answers have no first token to time."""
        config, tier = self._runner.config, job.facts.tier
        if ttft_s is None or not job.facts.stream:
            return False
        is_uncounted = job.may_hide_tokens and job.attempt.counted_after is None and not job.attempt.is_served
        tokens = 1 if is_uncounted else math.ceil(self.sizer.streamed_tokens(job) / job.facts.choices)
        return not meets_token_objectives(ttft_s, latency_s, tokens, config.ttft_s[tier], config.tpot_s[tier])
