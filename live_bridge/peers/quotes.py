"""Asks peers what a request would cost them, and answers their questions. A quote shows sizes only, and reserves nothing."""

import asyncio
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from http import HTTPStatus
from typing import TypeGuard

from live_bridge.config import defaults
from live_bridge.context import NodeContext
from live_bridge.engine.learner import learns
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.execution.job import InFlightRequest
from live_bridge.http.server import Response
from live_bridge.http.token_bucket import TokenBucket
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.peers.delegation_server import DelegationServer, details_of, other_terms, wants_congestion
from live_bridge.peers.signing import SignedRequest
from live_bridge.scheduler.events import AskQuotes, Congestion, PeerQuoteKnown, Price, Quote, QuoteRequested, QuotesReceived
from live_bridge.trade.asks import Ask, read_ask
from wwwserve.market.autoscaler.placement import EXPERIENCE_S
from wwwserve.market.quotes import CANNOT_QUOTE

QUOTE = "/peer/v1/quotes"
_PER_MINUTE = 6000
"""Requests for quotes from one peer. An origin that needs more sends plain offers."""
_AT_ONCE = 32
"""Own requests whose quotes are under way; the rest of a burst waits, and then gets fresher ones."""
_LEAST_WAIT_S = 0.25
"""Wall-clock seconds that a peer has for its quote on an accelerated clock."""
_OPTIMISM = 0.9
"""Discount of an idle engine whose speed is the default guess. It shrinks with the square root of the requests measured, which
fade while it idles: an engine that is believed too slow would get no work, and never correct that."""
_ASK_AGAIN_S = 60.0
"""Wall-clock seconds until a peer that cannot quote is asked again."""


@dataclass
class _Peer:
    received: TokenBucket = field(default_factory=lambda: TokenBucket(_PER_MINUTE))
    sent: TokenBucket = field(default_factory=lambda: TokenBucket(_PER_MINUTE))
    late_s: float = -math.inf  # monotonic time of its last timeout
    unable_s: float = -math.inf  # and of its last answer that it has no quotes


class QuoteExchange:
    """Both sides of POST /peer/v1/quotes."""

    def __init__(
        self,
        node: NodeContext,
        peer_client: PeerClient,
        client: DelegationClient,
        server: DelegationServer,
        engines: Sequence[EngineMonitor],
    ) -> None:
        self._engines = engines
        self._node, self._peer_client, self._client, self._server = node, peer_client, client, server
        self._peer = lru_cache(node.settings.peers.max_peers)(lambda _id: _Peer())
        self._turns = asyncio.Semaphore(_AT_ONCE)
        self._guesses = learns(node.settings) and node.settings.engine.profile == defaults()["engine"]["profile"]
        timeout_s = node.runner.terms.quote_timeout_s
        self._wait_s = max(node.runner.clock.to_wall_seconds(timeout_s), min(timeout_s, _LEAST_WAIT_S))
        node.runner.register(AskQuotes, lambda ask: node.spawn(self._ask_all(ask)))
        for kind in Quote, Congestion:
            node.runner.register(kind, lambda _: None)  # `answer` sends it

    async def _ask_all(self, ask: AskQuotes) -> None:
        runner, since_s = self._node.runner, time.monotonic()
        costs: list[float | None] = [None] * len(ask.peers)
        congestion = dict.fromkeys(ask.peers, 0.0)
        try:
            async with self._turns:
                if job := runner.jobs.get(ask.request):
                    costs = await asyncio.gather(*(self._ask(job, peer, since_s, congestion) for peer in ask.peers))
        finally:  # a client waits for this request, even after an internal error
            if job := runner.jobs.get(ask.request):
                event = QuotesReceived(ask.request, costs)
                if runner.terms.payment_rule:
                    event.asks = [self._price(job, peer, cost) for peer, cost in zip(ask.peers, costs, strict=True)]
                    event.congestion = [*congestion.values()]
                runner.dispatch(event)

    def _price(self, job: InFlightRequest, peer: str, cost: float | None) -> float:
        return 0.0 if cost == CANNOT_QUOTE else self._client.expected_price(job, peer)

    async def _ask(self, job: InFlightRequest, peer: str, since_s: float, congestion: dict[str, float]) -> float | None:
        """Return a peer's quote, and note the `congestion` that it states."""
        known, now_s = self._peer(peer), time.monotonic()
        if not self._client.may_quote(job, peer) or known.late_s > since_s:
            return None
        if now_s < known.unable_s + _ASK_AGAIN_S or known.sent.take(1, now_s):
            return CANNOT_QUOTE
        question = self._client.describe(job, peer)
        if checks_prices := self._node.runner.view.checks_prices():
            question["wants_congestion"] = True
        try:
            async with asyncio.timeout(self._wait_s):
                status, answer = await self._peer_client.call(peer, QUOTE, question, self._wait_s)
        except (TimeoutError, PeerUnavailableError) as error:
            status, answer = getattr(error, "status", 0), None
        result, cost = _read(status, answer)
        self._node.metrics.quote(result)
        self._client.note_reply(job, peer, answer, "cheaper_here" if result == "quoted" else "declined")
        latency_s = answer.get("latency_s") if isinstance(answer, dict) else None
        self._node.runner.recorder.peer_answered(job.id, peer, result, cost, latency_s, self._node.runner.clock.now())
        if result == "quoted" and isinstance(answer, dict):
            self._note_quote_function(peer, is_learned=answer.get("has_learned_quote") is True)
        if result == "late":
            known.late_s = time.monotonic()
        elif result == "unsupported":
            known.unable_s = now_s
        elif result == "quoted" and self._node.runner.terms.payment_rule and isinstance(answer, dict):
            if checks_prices and _is_cost(stated := answer.get("congestion")):
                congestion[peer] = float(stated)
            return cost if self._accepts(job, peer, read_ask(answer.get("ask"))) else None
        return cost

    def _accepts(self, job: InFlightRequest, peer: str, ask: Ask | None) -> bool:
        if self._client.note_ask(job, peer, ask):
            return True
        if ask:
            self._node.runner.recorder.ask_refused(job.id, peer, self._client.buyer.expected_price(ask, job.facts))
        return False

    def _note_quote_function(self, peer: str, *, is_learned: bool) -> None:
        if self._node.runner.view.is_news_of_quote(peer, is_learned=is_learned):
            self._node.runner.dispatch(PeerQuoteKnown(peer, is_learned))

    async def answer(self, message: SignedRequest, response: Response) -> None:
        runner, server = self._node.runner, self._server
        if runner.terms.quote_peers == 0:
            server.reply(message, response, 404, {"error": "the market of this node has no quotes"})
        elif not runner.view.is_member(message.sender):
            server.reply(message, response, 200, {"cost": None})
        elif self._peer(message.sender).received.take(1, time.monotonic()):
            server.refuse(message, response, 429, "quote_rate", f"a peer may ask for {_PER_MINUTE} quotes per minute")
        elif offer := server.new_offer(message, response):
            origin, cost = message.sender, None
            reply = other_terms(message, runner.terms) or server.refusal(origin, offer)
            if not reply:
                details = details_of(offer)
                asked = QuoteRequested(offer.id, offer.tier, *server.size_of(origin, offer), offer.remaining_s, details)
                asked.is_only_here, asked.has_deadline = server.is_only_here(origin, offer), offer.has_deadline
                asked.engines = server.engines_for(offer)
                asked.sequences, asked.samples = offer.choices, offer.samples
                asked.wants_congestion, asked.has_fixed_price = wants_congestion(offer), server.has_fixed_price(offer)
                for command in runner.dispatch(asked):
                    if isinstance(command, Quote):
                        cost = command.cost
                    elif isinstance(command, Price):
                        reply = {"ask": server.ask_for(message, offer, command).to_json()}
                    elif isinstance(command, Congestion):
                        reply = reply | {"congestion": command.credits}
            if cost is not None:
                reply = reply | {"latency_s": runner.recorder.quoted_latency_s}
            if runner.view.has_learned_quote():
                reply = reply | {"has_learned_quote": True}
            server.reply(message, response, 200, {"cost": cost and cost * (1.0 - self._discount())} | reply)

    def _discount(self) -> float:
        if not self._guesses or self._node.runner.view.open_requests():
            return 0.0
        now = self._node.runner.clock.now()
        measured = [engine.traffic.served for engine in self._engines if engine.traffic.served]
        evidence = sum(len(served) * math.exp((served[-1].end_s - now) / EXPERIENCE_S) for served in measured)
        return _OPTIMISM / math.sqrt(1 + evidence)


def _is_cost(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0.0 <= value < math.inf


def _read(status: int, answer: object) -> tuple[str, float | None]:
    """Classify a peer's answer (status 0: there was none), and return its cost if it counts."""
    match status, answer:
        case 0, _:
            return "late", None
        case HTTPStatus.NOT_FOUND, _:
            return "unsupported", CANNOT_QUOTE
        case (200, {"cost": None}) | (HTTPStatus.TOO_MANY_REQUESTS, _):
            return "declined", None
        case 200, {"cost": cost} if _is_cost(cost):
            return "quoted", float(cost)
    return "invalid", None
