"""Delegates requests to peers: sends offers and work, and forwards the answer. trade/purchase.py has the money."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Protocol

import orjson

from live_bridge.context import NodeContext
from live_bridge.engine.client import MOST_BODY, EngineClient
from live_bridge.execution.aborts import AnswerAborted
from live_bridge.execution.answer_events import AnswerError, check_whole
from live_bridge.execution.assignment import Assignment, Failed
from live_bridge.execution.attempt import (
    ENGINE_STOPPED,
    NO_RETRY,
    REQUEST_FAULT,
    SUCCESS,
    Attempt,
    Failure,
    WholeResponse,
    failure_of,
)
from live_bridge.execution.cache_salt import salt_for_peer
from live_bridge.execution.fields import MAX_NAMES, restricted_fields
from live_bridge.execution.framing import DEADLINE, Deadline, Decoder, Delivery, ErrorFrame, FrameError, Head
from live_bridge.execution.job import (
    ABANDONED_STARTS,
    NO_CREDIT,
    NO_ENGINE,
    OTHER_TERMS,
    OVER_BUDGET,
    RESTRICTED,
    TOO_LARGE,
    TOO_SLOW,
    InFlightRequest,
)
from live_bridge.execution.request import (
    ALL_USAGE,
    BYTES_PER_TOKEN,
    EMBEDDINGS,
    KEEP_BYTES,
    PATHS,
    ROUTES,
    ask_usage,
    from_peer,
    has_remote_media,
    prompt_size,
    read_object,
    requested_usage,
)
from live_bridge.execution.usage import answer_tokens, cached_tokens, text_tokens, token_counts
from live_bridge.execution.writers import ResponseWriter, StreamWriter, as_sent, deliver_refusal, is_streamed
from live_bridge.http.client import ClientResponse
from live_bridge.http.server import error_body
from live_bridge.http.types import JSON, ConnectFailed, HttpError, TimedOut
from live_bridge.ledger.transactions import LARGEST, Side
from live_bridge.ledger.wallet import LEDGER_AWAY, Escrow, Wallet, escrow_proof
from live_bridge.peers.client import ClockError, PeerClient, PeerUnavailableError
from live_bridge.peers.delegation_server import RESERVATION_S, RESERVATION_WALL_S, UPLOAD_BYTES_S
from live_bridge.peers.directory import LONGEST_MODEL
from live_bridge.peers.refusals import Refusals
from live_bridge.scheduler.duels import DUPLICATE_SUFFIX
from live_bridge.scheduler.events import AbandonPeer, Answer, Details, OfferAnswered, PeerUnresponsive, SendOffer
from live_bridge.trade.asks import Ask, charges_for_tokens, fixed_ask, read_ask
from live_bridge.trade.billing import Progress
from live_bridge.trade.books import Books
from live_bridge.trade.bounds import bounds_of
from live_bridge.trade.buyer import Buyer
from live_bridge.trade.counts import TokenMeter
from live_bridge.trade.payment_monitor import CHECK_S, PaymentMonitor
from live_bridge.trade.purchase import Order, Purchase, PurchaseState
from live_bridge.trade.sale import MAX_OWED
from live_bridge.trade.settler import RECONCILE_S
from live_bridge.trade.standby import StandbyAccounts
from live_bridge.trade.tokenizer import Tokenizers
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.membership import ALIVE
from wwwserve.market.payment import reserve_micro
from wwwserve.market.standby import INTERVAL_S

MOST_EMBEDDINGS = 4 * MOST_BODY
"""A batch of embeddings is larger than any text."""
OFFER, EXECUTE, CANCEL = "/peer/v1/offers", "/peer/v1/execute", "/peer/v1/cancel"
MOST_ANSWER = 256 << 20
"""Maximum size of a streamed answer from a peer."""
MAX_EVENT_BYTES = 4 << 20
"""Maximum size of one event in it: reading an event blocks the event loop."""
_EVENT_ENDS = b"\n\n", b"\n\r\n"
CANCEL_S = 2.0
GRACE_S = 5.0
"""Additional seconds of silence allowed to a peer: if its engine stalls, the peer reports that itself."""
SLOWEST_STEP_S, UNKNOWN_CONTEXT = 1.0, 32_768
"""A seller may be silent for so many wall-clock seconds per token that the request allows; without a limit, that is its context."""
CREDIT_POLL_S = 0.25
"""Credit also arrives by sales and settlements, and escrows expire."""
SELLER_FAULTS = {
    NO_ENGINE: "has no engine in service",
    ABANDONED_STARTS: "starts no engine for this node for up to an hour, since clients have given up during its latest starts",
    "disk_full": "cannot write to its disk",
    "clock_skew": "rejects the time of this node's clock, or its peers.signature_ttl_s",
}
"""Replies of a seller that is out of service, and the words for them."""


class Audits(Protocol):
    """See duels/audits.py."""

    def avoids(self, peer: str) -> bool: ...
    def selects(self, job: InFlightRequest) -> bool: ...
    async def check(self, peer: str, path: str, body: bytes, answer: bytes) -> None: ...


class DelegationClient:
    """The origin's side of delegated requests."""

    def __init__(
        self,
        node: NodeContext,
        peer_client: PeerClient,
        wallet: asyncio.Future[Wallet],
        audits: Audits | None = None,
        books: Books | None = None,
        engine_client: EngineClient | None = None,
    ) -> None:
        """`wallet` is done once the ledger answers. Until then the node knows no peer, so it offers nothing."""
        self._runner = node.runner
        self._directory = node.directory
        self._metrics = node.metrics
        self._status = node.status
        self._spawn = node.spawn
        self._tracer = node.tracer
        self._peer_client = peer_client
        self._wallet = wallet
        engine = node.settings.engine
        self._limits = engine.first_byte_timeout_s + GRACE_S, engine.idle_timeout_s + GRACE_S
        self._stream_usage = engine.stream_usage
        self._audits = audits
        self._engine_client = engine_client
        self.buyer = Buyer(node.settings.trade, node.runner.config.terms, books or Books(), wallet.result)
        if node.runner.config.terms.standby:
            self.buyer.standby = StandbyAccounts(node.runner, self.buyer.books, node.directory.standby_of)
        self.tokenizers = Tokenizers(Path(node.settings.data_dir) / "tokenizers")
        self.refusals = Refusals(node.runner.clock.time_scale)
        self._payments = PaymentMonitor(node.runner)
        self._orders: dict[str, Order] = {}  # by request
        self._away: dict[str, asyncio.Timeout] = {}
        self.delivered: dict[str, Side] = {}
        """Signed and paid answers by request id, kept while a duel may need them."""
        node.runner.register(SendOffer, lambda offer: node.spawn(self.offer(offer.request, offer.peer, offer.price_micro)))
        node.runner.register(AbandonPeer, lambda abandon: self.abandon(abandon.request))

    def rounds(self) -> list[tuple[float, Callable[[], Awaitable[None]]]]:
        """Return the periodic tasks with their intervals in wall-clock seconds. A pool pays nothing, and has none."""
        if not self.buyer.has_statement:
            return []
        standby = [(self._runner.clock.to_wall_seconds(INTERVAL_S), self.buyer.standby.accrue)] if self.buyer.standby else []
        return [(CHECK_S, self.check_payments), (RECONCILE_S, self.buyer.settler.reconcile), *standby]

    async def check_payments(self) -> None:
        is_away = self._is_ledger_away or self._wallet.result().is_stalled
        self._payments.check(is_ledger_away=is_away, has_vouchers=self.buyer.has_vouchers)

    @property
    def _is_ledger_away(self) -> bool:
        return self._status.is_ledger_away or self._status.faults.is_ledger_stalled

    def abandon(self, job_id: str) -> None:
        """Abandon the peer that executes a request, even if its connection is open."""
        limit = self._away.get(job_id)
        if limit is not None:
            limit.reschedule(asyncio.get_running_loop().time())

    async def offer(self, job_id: str, peer: str, price_micro: int) -> None:
        """Offer a request to a peer; if it accepts, set the price aside before sending the work."""
        job = self._runner.jobs.get(job_id)
        if job is None:
            return
        was_away = self._is_ledger_away  # otherwise a new offer may get a tab
        with ExitStack() as in_vain:  # after an internal error, other peers are tried: a client waits for this request
            in_vain.callback(self._runner.dispatch, OfferAnswered(job_id, peer, "declined"))
            answer = await self._answer(job, peer, price_micro)
            request = job_id.removesuffix(DUPLICATE_SUFFIX)  # both escrows of a duel have the same
            purchase = self._quoted(job, peer)
            is_held = answer == "accepted" and purchase is not None and await purchase.hold(request)
            in_vain.pop_all()
        is_wanted = self._runner.jobs.get(job_id) is job  # otherwise the client has left, or the duel is over
        if is_wanted and purchase and answer == "accepted" and not job.only_at and request == job_id:
            self._record_payment(request, purchase, is_held=is_held)
        if not (is_wanted and is_held):
            if purchase:
                purchase.settle()  # an ask binds only once
            if answer == "accepted":
                job.replies[peer] = purchase.rejection if purchase and purchase.rejection else "declined"
                if purchase and purchase.lacks_ledger:
                    job.replies[peer] = LEDGER_AWAY
                cannot_pay = (job.replies[peer] == LEDGER_AWAY and was_away) or (purchase and self._exceeds_credit(purchase))
                is_final = job.replies[peer] == OVER_BUDGET or (job.only_at and cannot_pay)
                answer = "refused" if is_final else "declined"
                self._spawn(self._withdraw(job_id, peer))
        is_engine_back = job.is_stranded and not self._runner.view.is_down(job.engines)
        if answer != "accepted" and (job.is_overflow or is_engine_back):
            answer = "refused"
        if is_wanted:
            self._metrics.offer("sent", "declined" if answer in {"busy", "refused"} else answer)
            self._runner.dispatch(OfferAnswered(job_id, peer, answer))

    def _record_payment(self, request: str, purchase: Purchase, *, is_held: bool) -> None:
        if is_held:
            self._payments.record_success(request)
        else:
            self._payments.record_failure(request, lacks_credit=self._exceeds_credit(purchase))

    def _exceeds_credit(self, purchase: Purchase) -> bool:
        """Return whether waiting would not help. Running purchases return most of their escrow."""
        balance = self._runner.view.balance()
        return purchase.rejection == NO_CREDIT and purchase.ask.max_micro > balance.free_micro + balance.escrow_micro

    async def _withdraw(self, job_id: str, peer: str) -> None:
        """Tell a peer that accepted work will not arrive, so that it frees the reservation."""
        try:
            await self._peer_client.call(peer, CANCEL, {"id": job_id}, CANCEL_S)
        except PeerUnavailableError:
            return  # the reservation also expires by itself

    async def _answer(self, job: InFlightRequest, peer: str, price_micro: int) -> Answer:
        runner = self._runner
        quoted = self._quoted(job, peer)
        ask = quoted.ask if quoted else None
        if not self.may_go_to(job, peer):
            return "declined"
        if (job.path == EMBEDDINGS or job.path not in PATHS) and job.id.endswith(DUPLICATE_SUFFIX):
            return "declined"  # no duel: judges compare texts
        patience_s = max(runner.clock.to_wall_seconds(runner.terms.offer_timeout_s), 0.25)
        message = self.describe(job, peer, is_offer=True)
        if not runner.terms.payment_rule:
            ask = fixed_ask(runner.terms, price_micro, job.facts.prompt, job.facts.most)
        elif ask:
            message["ask"] = ask.to_json()
        if ask and not self.note_ask(job, peer, ask):
            return "refused"
        try:
            status, answer = await self._peer_client.call(peer, OFFER, message, patience_s)
        except PeerUnavailableError as error:
            return self._note_unavailable(job, peer, error)
        if status != 200 or not isinstance(answer, dict):
            answer = {}
        if self.note_reply(job, peer, answer, "declined"):
            return "refused"
        if answer.get("accept") is not True:
            return "busy" if answer.get("busy") is True else "declined"
        # a seller cannot change the ask of its quote
        if purchase := self._quoted(job, peer) if ask else self.note_ask(job, peer, read_ask(answer.get("ask"))):
            purchase.accepted(message, answer)
            return "accepted"
        self._spawn(self._withdraw(job.id, peer))
        return "refused"

    def _note_unavailable(self, job: InFlightRequest, peer: str, error: PeerUnavailableError) -> Answer:
        """A lasting fault counts as a refusal: the peer's own gossip may keep it alive, and the request waiting."""
        if isinstance(error, ClockError):
            self._status.faults.clocks.record(peer, str(error))
            job.replies[peer] = "clock_skew"
        elif getattr(error, "status", 0) == HTTPStatus.INSUFFICIENT_STORAGE:
            job.replies[peer] = "disk_full"
        else:
            return "timeout"
        return "refused" if job.only_at else "timeout"

    def _order(self, job: InFlightRequest) -> Order:
        """Return the order of a request; begin one if it has none, or if a resumed stream has changed its body."""
        if isinstance(job.order, Order) and job.order.facts is job.facts:
            return job.order
        job.restricted = restricted_fields(job.path, job.body)
        bounds = bounds_of(job.path, job.body, job.facts, job.restricted, is_metered=charges_for_tokens(self._runner.terms))
        order = job.order = Order(self.buyer, self._spawn, job.facts, bounds, job.billed_micro)
        if self._runner.jobs.get(job.id) is job:
            self.forget(job.id)
            self._orders[job.id] = order
        return order

    def _quoted(self, job: InFlightRequest, peer: str) -> Purchase | None:
        return self._order(job).quoted(peer) if job.order else None

    def note_ask(self, job: InFlightRequest, peer: str, ask: Ask | None) -> Purchase | None:
        """Keep a peer's ask for a request; return None if it has named none, or one that this node cannot accept."""
        if ask is None:
            job.replies[peer] = OTHER_TERMS
        elif self._runner.jobs.get(job.id) is job:
            model = (job.facts.model or next(iter(self._directory.models_of(peer)), ""))[:LONGEST_MODEL]
            purchase = self._order(job).quote(peer, model, ask)
            if not purchase.rejection:
                return purchase
            job.replies[peer] = purchase.rejection
        return None

    def expected_price(self, job: InFlightRequest, peer: str) -> float:
        """Return the credits that a peer will probably bill, by its ask and its past counts; 0 without an ask."""
        purchase = self._quoted(job, peer)
        if purchase is None:
            return 0.0
        expected = job.facts._replace(prompt=job.expected_prompt)
        return self.buyer.overcounts.factor(purchase.model, peer) * self.buyer.expected_price(purchase.ask, expected)

    def best_rejected(self, job: InFlightRequest) -> Purchase | None:
        """Return the ask that came closest to the owner's limits, for a request that only peers can serve."""
        order = self._orders.get(job.id)
        return order.best_rejected(job.replies) if order and job.only_at else None

    def blocked_by_escrows(self, job: InFlightRequest) -> Ask | None:
        """Return an ask that the budget allows once running purchases have settled."""
        best = self.best_rejected(job)
        if best and best.rejection == OVER_BUDGET and self.buyer.fits_budget_later(best.ask):
            return best.ask
        return None

    def credit_to_wait_for(self, job: InFlightRequest, failed: Failed) -> int:
        """Return the micro-credits that a request needs, if only running purchases have kept them from it; otherwise 0."""
        needed_micro = reserve_micro(self._runner.terms, job.facts.prompt, job.facts.most, job.facts.tier)
        if (best := self.best_rejected(job)) and best.rejection == NO_CREDIT:
            needed_micro = max(needed_micro, best.ask.max_micro)
        return needed_micro if job.only_at and failed.free_micro < needed_micro <= self._credit_after_purchases_micro() else 0

    def _credit_after_purchases_micro(self) -> int:
        """An escrow comes back only while the ledger answers."""
        view = self._runner.view
        return (
            view.balance().free_micro
            if self._is_ledger_away and not self.buyer.has_vouchers
            else view.credit_after_purchases_micro()
        )

    def is_held_back(self, job: InFlightRequest, assignment: Assignment) -> bool:
        """Return whether a request has failed only because running purchases hold the budget or the credit."""
        return isinstance(assignment, Failed) and bool(self.blocked_by_escrows(job) or self.credit_to_wait_for(job, assignment))

    async def wait_for_purchases(self, job: InFlightRequest, failed: Failed) -> None:
        """Wait while `is_held_back`."""
        if ask := self.blocked_by_escrows(job):
            await self.buyer.wait_for_budget(ask)
        needed_micro = self.credit_to_wait_for(job, failed)
        while self._runner.view.balance().free_micro < needed_micro <= self._credit_after_purchases_micro():
            self.buyer.budget_freed.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self.buyer.budget_freed.wait(), CREDIT_POLL_S)

    def note_reply(self, job: InFlightRequest, peer: str, reply: object, otherwise: str) -> bool:
        """Record a peer's reply to an offer or a question for a quote; return whether it refuses, so that no other is to follow."""
        reply = reply if isinstance(reply, dict) else {}
        refusal, fields = reply.get("refusal"), reply.get("fields")
        if isinstance(fields, list) and (names := {name for name in job.restricted or () if name in fields}):
            job.refused_fields |= names
            job.replies[peer] = RESTRICTED
        elif reply.get("guard") == ABANDONED_STARTS:
            job.replies[peer] = ABANDONED_STARTS
        else:
            job.replies[peer] = refusal if refusal in (TOO_LARGE, TOO_SLOW, NO_ENGINE, OTHER_TERMS, MAX_OWED) else otherwise
        return job.replies[peer] != otherwise

    def may_go_to(self, job: InFlightRequest, peer: str) -> bool:
        """Return whether a peer may be asked; if not, record why."""
        record, facts = self._directory.get(peer), job.facts
        context = record.models.get(facts.model, 0) if record and facts.model else 0
        search = self.refusals.search(job)
        if job.is_pinned or not self._serves(peer, facts.model) or (self._audits and self._audits.avoids(peer)):
            job.replies[peer] = NO_ENGINE
        elif 0 < context < min(facts.context_tokens, job.own_context or facts.context_tokens) and not job.only_at:
            job.replies[peer] = TOO_LARGE  # its engine would refuse what the own one may take
        elif not search.allows(peer) or (peer in search.avoided and not job.only_at and not self._runner.view.is_down()):
            job.replies[peer] = "declined"
        else:
            return True
        return False

    def may_quote(self, job: InFlightRequest, peer: str) -> bool:
        """After an outage, a seller briefly gets no request for a quote. If only peers can serve, it still gets the last offer."""
        has_alternative = job.only_at or not self._runner.view.is_down()
        return self.may_go_to(job, peer) and not (has_alternative and self.refusals.health.is_avoided(peer, time.monotonic()))

    def describe(self, job: InFlightRequest, peer: str, *, is_offer: bool = False) -> dict[str, object]:
        """Describe a request for a quote or an offer. Only its executors learn which conversation it belongs to."""
        message: dict[str, object] = {
            "id": job.id,
            "service_tier": TIER_NAMES[job.facts.tier],
            "prompt_tokens": job.facts.prompt,
            "forecast_tokens": job.facts.forecast,
            "max_tokens": job.facts.most,
            "body_bytes": len(job.body),
            "remaining_s": self._remaining_s(job),
            "model": job.facts.model,
            **self.buyer.ways_to_pay(),
        }
        if is_offer and job.size and job.size.is_unknown:
            message["doubts_forecast"] = True
        if not job.has_deadline:
            message["has_deadline"] = False
        if job.only_at:
            message["is_overflow" if job.is_overflow else "needs_peer"] = True
        order = self._order(job)
        if self._runner.terms.payment_rule:
            message |= order.coverage().to_json() | {"samples": job.samples}
        if job.restricted:
            message["fields"] = sorted(job.restricted)[:MAX_NAMES]
        if self._runner.terms.quote_peers:
            config, tier, turn = self._runner.config, job.facts.tier, job.turn
            details = Details(max(config.slo_s[tier] - self._remaining_s(job), 0.0), config.ttft_s[tier], config.tpot_s[tier])
            if turn and (is_offer or turn.host == peer):
                details = details._replace(session=turn.session, shared_tokens=turn.shared_tokens if turn.host == peer else 0)
            message |= details._asdict()
        if self._runner.view.wants_learned_quote(job.id):
            message["wants_learned_quote"] = True
        return message

    def _remaining_s(self, job: InFlightRequest) -> float:
        """Return the market seconds until a request's deadline; without one, a peer gets the whole time of the tier."""
        slo_s = self._runner.config.slo_s[job.facts.tier]
        return slo_s if job.is_patient else job.arrived_s + slo_s - self._runner.clock.now()

    def _latest_us(self, job: InFlightRequest, held: Escrow) -> int:
        """Return the latest deadline that an executor may sign, on the ledger's clock; it counts from the arrival of the work."""
        scale = self._runner.clock.time_scale
        way_s = max(RESERVATION_S, RESERVATION_WALL_S * scale) + len(job.body) / UPLOAD_BYTES_S * scale
        return held.receipt.at_us + round((self._remaining_s(job) + way_s) * 1e6)

    def _serves(self, peer: str, model: str) -> bool:
        """Return whether a peer serves `model`; any peer serves a request that names none."""
        models = self._directory.models_of(peer)
        return not model or not models or model in models

    async def execute(self, job: InFlightRequest, sink: ResponseWriter, peer: str) -> str:
        """As `attempt`, for callers that do not retry. A duplicate's refusal must not overtake the first executor's answer."""
        attempt = await self.attempt(job, sink, peer)
        return attempt.outcome if job.id.endswith(DUPLICATE_SUFFIX) else await deliver_refusal(attempt, sink)

    async def attempt(self, job: InFlightRequest, sink: ResponseWriter, peer: str) -> Attempt:
        """Let the peer that has accepted `job` execute it into `sink`; see EngineClient.attempt."""
        return await self._tracer.attempt(self._attempt, job, sink, peer, at_peer=True)

    async def _attempt(self, job: InFlightRequest, sink: ResponseWriter, peer: str) -> Attempt:
        purchase = self._orders[job.id].purchases[peer]
        held = purchase.escrow
        record = self._directory.get(peer)
        attempt = job.begin_attempt(peer)
        if record is None:
            purchase.settle()
            attempt.fail(Failure.UNREACHABLE, "peer: has left")
            return attempt
        decoder = Decoder(self._wallet.result().domain.ledger, held.hold_id if held else job.id, record.public, MOST_ANSWER)
        latest_us = self._latest_us(job, held) if held and job.has_deadline else LARGEST
        response = PeerResponse(job, sink, self._runner.clock.now, decoder, latest_us)
        body, response.usage = _body_for_peer(job, self._stream_usage, is_metered=purchase.ask.is_metered)
        if purchase.ask.is_metered:
            engine_client = self._engine_client if purchase.ask.signature else None
            response.meter = TokenMeter(job.path, job.facts, purchase.bounds, engine_client, self.tokenizers.of(purchase.model))
        purchase.start(response)
        began_s = self._runner.clock.now()
        audits = self._audits if self._audits and job.keep is None and self._audits.selects(job) else None
        kept = bytearray()
        if audits:
            job.keep = kept
        try:
            async with asyncio.timeout(None) as self._away[job.id]:
                is_at_work = partial(self._may_be_at_work, job, peer)
                reply = await self._peer_client.stream(peer, EXECUTE, encode_work(job, purchase, body), *self._limits, is_at_work)
                del body  # a copy, which limits.max_queue_mb does not count
                with reply:
                    await response.read(reply)
        except TimeoutError:
            attempt.is_alive = False
            await response.cut("executor_gone", "was abandoned")
        except (PeerUnavailableError, HttpError) as error:  # only silence counts against a peer
            self._runner.dispatch(PeerUnresponsive(peer))
            await response.lose(error)
        except asyncio.CancelledError:
            if response.deadline is None:  # the work may not have arrived
                self._spawn(self._withdraw(job.id, peer))
            raise
        finally:
            del self._away[job.id]
            attempt.claimed_tokens = response.reported()
            attempt.evident_tokens = response.counted()
            if job.keep is kept:  # otherwise a duel keeps the answer
                job.keep = None
            self.refusals.health.record(attempt, time.monotonic())
            self.refusals.failing.record(attempt, job.facts.model, time.monotonic())
            is_in_duel = attempt.outcome == SUCCESS and job.keep is not None and self._remaining_s(job) >= 0.0
            if is_in_duel and held and response.delivery:
                self.delivered[job.id] = Side(peer, held.hold_id, response.delivery.digest)
            attempt.unseen_tokens = purchase.unseen_tokens(attempt.outcome, self._runner.clock.now() - began_s)
            purchase.settle(attempt.outcome, is_in_duel=is_in_duel)
            if purchase.is_disputed and held:
                self._metrics.refused("token_dispute")
            self._status.sent(peer, job.id)
        if audits and attempt.outcome == SUCCESS:
            self._spawn(audits.check(peer, job.path, job.body, bytes(kept)))
        return attempt

    def _may_be_at_work(self, job: InFlightRequest, peer: str) -> bool:
        """Return whether a live seller may be making the answer in silence. It watches its own engine, and reports a stall."""
        record = self._directory.get(peer)
        if record is None or job.attempt.is_answered or peer not in self._runner.view.peers_with_status(ALIVE):
            return False
        context = record.models.get(job.facts.model) or max(record.models.values(), default=0) or UNKNOWN_CONTEXT
        tokens = min(job.facts.most // job.facts.choices, context) if job.has_limit else context
        return time.monotonic() - job.attempt.started_s < tokens * SLOWEST_STEP_S

    def forget(self, job_id: str) -> None:
        """Release the escrow and the reservation of a request whose work was not sent."""
        if order := self._orders.pop(job_id, None):
            for purchase in order.purchases.values():
                if purchase.state is PurchaseState.HELD:
                    self._spawn(self._withdraw(job_id, purchase.seller))
            order.close()


class PeerResponse:
    """The response of a peer while it is forwarded."""

    def __init__(
        self, job: InFlightRequest, sink: ResponseWriter, now: Callable[[], float], decoder: Decoder, latest_us: int
    ) -> None:
        self._job = job
        self._sink = sink
        self._now = now
        self._decoder = decoder
        self._latest_us = latest_us  # deadline that the executor may sign
        self.deadline: Deadline | None = None
        self._head: Head | None = None
        self._whole = bytearray()
        self._bytes = 0
        self.usage = job.facts.usage  # which token counts the client gets
        self._stream: StreamWriter | None = None
        self.delivery: Delivery | None = None
        self.claimed: int | None = None  # tokens by the executor's signed receipt or error; None until it arrives
        self.meter: TokenMeter | None = None
        self._event = bytearray()  # that is incomplete
        self._attempt = job.attempt

    def progress(self) -> Progress:
        return Progress.of(self._attempt, self.counted(), self._attempt.unseen_tokens)

    def reported(self) -> int:
        return answer_tokens(self._whole) if self._stream is None else self._attempt.tokens

    def counted(self) -> int:
        """Return the tokens that the answer reports, limited by its size."""
        limit = self._bytes + (self.meter.bounds.textless_tokens if self.meter else 0)
        return min(self.reported(), limit)

    async def run(self, reply: ClientResponse) -> str:
        """As `read`, for callers that do not retry; return the outcome."""
        await self.read(reply)
        return await deliver_refusal(self._attempt, self._sink)

    async def read(self, reply: ClientResponse) -> None:
        """Forward the answer, and record how the attempt ends.

        errors   HttpError when the peer stops sending
        """
        if reply.status != 200:
            answer = await anext(reply, b"")
            if b"peers.allowed_fields" in answer:  # its release restricts more fields than the offer has named
                self._job.replies[self._attempt.peer] = RESTRICTED
            self._attempt.fail(Failure.UNREACHABLE, f"peer: status {reply.status}: {answer[:200]!r}")
            return
        if self.meter:
            await self.meter.count_prompt(self._job.body)
        try:
            self.deadline = self._decoder.deadline(reply.header(DEADLINE), self._latest_us, self._job.facts.forecast)
            async for chunk in reply:
                for frame in self._decoder.feed(chunk):
                    if isinstance(frame, ErrorFrame):
                        self.claimed = frame.tokens
                        self._attempt.is_aborted = frame.code == ENGINE_STOPPED
                        await self.cut(frame.code, frame.code)
                        return
                    await self._take(frame)
            self._decoder.finish()
            await self._end()
        except (FrameError, AnswerAborted) as error:
            self._attempt.is_aborted = isinstance(error, AnswerAborted)
            await self.cut("executor_failed", str(error))
        except AnswerError as error:
            assert self._head
            self._record_error(error.status, as_sent(error, self._head.status, self._head.headers))
            if self._stream is not None and self._stream.began:
                await self._stream.cut(error)

    async def _take(self, frame: Head | bytes | Delivery) -> None:
        if isinstance(frame, Head):
            self._head, job = frame, self._job
            if is_streamed(frame.headers) and frame.status < 400:
                head = frame.status, from_peer(frame.headers)
                self._stream = StreamWriter(self._sink, job, self._now, *head, self.usage)
        elif isinstance(frame, Delivery):
            self.delivery, self.claimed = frame, frame.tokens
        else:
            self._bytes += len(frame)
            if self._stream is not None:
                events = self._whole_events(frame)
                if self.meter:
                    await self.meter.count_answer(events, is_streamed=True)
                await self._stream.write(frame)
                return
            self._attempt.first_s = self._attempt.first_s or self._now()
            self._whole += frame
            if len(self._whole) > (MOST_BODY if ROUTES[self._job.path][1] else MOST_EMBEDDINGS):
                raise FrameError("oversize", "is longer than this node accepts unless it is streamed")

    def _whole_events(self, chunk: bytes) -> bytes:
        """Return the events that a chunk completes.

        errors   FrameError as soon as an event exceeds MAX_EVENT_BYTES
        """
        pending = self._event
        if not pending and chunk.endswith(b"\n\n") and len(chunk) <= MAX_EVENT_BYTES:  # as usual
            return chunk
        start = max(len(pending) - 2, 0)
        pending += chunk
        if len(pending) > MAX_EVENT_BYTES and max(pending.find(end, 0, MAX_EVENT_BYTES) for end in _EVENT_ENDS) < 0:
            error = FrameError("oversize", f"has an event of more than {MAX_EVENT_BYTES >> 20} MB; ask for it without `stream`")
            self._attempt.response = 502, JSON, orjson.dumps(error_body(self._job.path, 502, str(error), "executor_failed"))
            raise error
        size = max((at + len(end) for end in _EVENT_ENDS if (at := pending.rfind(end, start)) >= 0), default=0)
        events = bytes(pending[:size])
        del pending[:size]
        return events

    async def cut(self, code: str, reason: str) -> str:
        """Handle a failed execution; another provider may retry if no output was forwarded."""
        self._attempt.fail(Failure.ERROR, f"peer: {reason}", response=self._attempt.response)
        if self._attempt.is_answered:
            await self._sink.cut(code, self._attempt.tokens)
        return self._attempt.outcome

    async def lose(self, error: Exception) -> None:
        """Handle a connection that could not be made, has broken, or has fallen silent."""
        cause = error.__cause__ or error
        if not isinstance(cause, TimedOut):
            self._attempt.is_alive = False
        if isinstance(cause, ConnectFailed):
            self._attempt.fail(Failure.UNREACHABLE, f"peer: {error}")
        else:
            await self.cut("executor_failed", str(error))

    def _record_error(self, status: int, response: WholeResponse) -> None:
        attempt, failure = self._attempt, failure_of(status)
        sent_status, headers, body = response
        reason = f"peer: its engine: status {status}: {body[:200]!r}" if failure is Failure.ERROR else ""
        attempt.fail(failure, reason, status, (sent_status, from_peer(headers), body))
        attempt.forbids_retry = NO_RETRY in headers
        attempt.is_request_fault = REQUEST_FAULT in headers or (status == 422 and has_remote_media(self._job.body))
        if status == HTTPStatus.SERVICE_UNAVAILABLE or attempt.is_request_fault:
            attempt.is_alive = True

    async def _end(self) -> None:
        job, attempt, head = self._job, self._attempt, self._head
        body = bytes(self._whole)
        if head is None:
            attempt.fail(Failure.ERROR, "peer: has sent no answer")
        elif self._stream is not None:
            await self._stream.end()
            attempt.outcome = SUCCESS
        elif head.status >= 400:
            self._record_error(head.status, (head.status, head.headers, body))
        else:
            check_whole(job.path, body)
            attempt.prompt_tokens = token_counts(body)[0]
            attempt.tokens = self.counted()
            attempt.text_tokens = 0 if attempt.tokens else text_tokens(body)
            attempt.reported_cached = cached_tokens(body)
            headers = from_peer(head.headers)
            if self.meter:
                await self.meter.count_answer(body, is_streamed=False)
            if job.cost:
                headers.append((b"x-cost-credits", b"%.6f" % job.cost()))
            if job.keep is not None:
                job.keep += body[:KEEP_BYTES]
            await self._sink.whole(head.status, headers, body)
            attempt.outcome = SUCCESS


def _body_for_peer(job: InFlightRequest, mode: str, *, is_metered: bool = False) -> tuple[bytes, int]:
    """As `ask_usage`, unless the peer would refuse the body since its size is no longer that of the offer."""
    usage = job.facts.usage
    if is_metered and job.facts.choices > 1:  # the own engine would not be asked, but a bill needs the counts
        usage = requested_usage(job.path, read_object(job.body))
    body, usage = ask_usage(job.body, usage, mode)
    if usage == ALL_USAGE:
        return body, usage
    prompt = prompt_size(job.path, read_object(body), body)
    body += b" " * BYTES_PER_TOKEN * (job.facts.prompt - prompt)  # the client's white space may be gone
    return (body, usage) if prompt - job.facts.prompt <= BLOCK_TOKENS else (job.body, ALL_USAGE)


def encode_work(job: InFlightRequest, held: Purchase | Escrow | None, body: bytes | None = None) -> bytes:
    """Encode work for an executor: 4 bytes of length, the header as JSON, and the client's body, which asks to count tokens.

    A peer receives no header of the client but the content type: others, such as traceparent, may identify it.
    """
    proof: dict[str, object] = {}
    if held:
        proof = held.proof() if isinstance(held, Purchase) else escrow_proof(held)
    head = orjson.dumps(
        {
            "id": job.id,
            "path": job.path,
            "headers": [["content-type", value.decode("latin-1")] for name, value in job.headers if name == b"content-type"],
            "proof": proof,
            "salt": salt_for_peer(job.salt, job.executor),
        }
    )
    return len(head).to_bytes(4, "big") + head + (body or _body_for_peer(job, "final")[0])
