"""A node as a seller: puts its owner's prices above those of its policy, signs asks, and honours each of them once."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from live_bridge.config import TradeSettings
from live_bridge.encoding import canonical_bytes
from live_bridge.execution.fields import NO_LIMIT
from live_bridge.identity import Identity, verify
from live_bridge.scheduler.events import Price
from live_bridge.scheduler.runner import SchedulerRunner
from live_bridge.trade.asks import (
    MAX_NUMBER,
    MILLION,
    Ask,
    Coverage,
    Offer,
    PostedPrices,
    Usage,
    default_limit,
    owners_rates,
    per_token,
    read_ask,
    token_price,
)
from live_bridge.trade.books import Books
from live_bridge.trade.bounds import UNSEEN_TOKENS
from wwwserve.market import payment
from wwwserve.market.market_config import MICRO
from wwwserve.market.payment import Rates

ASK_S = 10.0
"""Seconds for which an ask binds its seller, on the slower of the market's clock and the wall clock."""
_DOMAIN = "wwwserve/1/ask"
_FREE = Rates(0.0, 0.0, 0.0, 0.0)


class Seller:
    def __init__(self, limits: TradeSettings, runner: SchedulerRunner, identity: Identity, books: Books) -> None:
        self.limits = limits
        self.books = books
        self._runner = runner
        self._identity = identity
        self._redeemed: dict[str, float] = {}  # expiry by signature, oldest first

    def priced_name(self, model: str, listed: Mapping[str, dict[str, Any]]) -> str:
        """Return the name under which the owner has priced a model, so that no buyer evades that price by another name.

        listed   the engines' entries of GET /v1/models, where the names of one model have the same `root`
        """
        priced = [price.model for price in (*self.limits.price, *self.limits.min_price) if price.model and price.model in listed]
        if model in priced or model not in listed:
            return model
        root = listed[model].get("root", model)
        return next((name for name in priced if listed[name].get("root", name) == root), model)

    def has_fixed_price(self, models: Collection[str], listed: Mapping[str, dict[str, Any]]) -> bool:
        """Whether `trade.price` replaces the policy's ask, whichever of these models answers."""
        prices = self.limits.price
        return bool(prices) and all(owners_rates(prices, self.priced_name(model, listed)) for model in models)

    def _with_owners_prices(self, rates: Rates, models: Collection[str]) -> Rates:
        """Of several models that may answer, the costliest counts."""
        fixed = [owners_rates(self.limits.price, model) for model in models]
        floors = [price or owners_rates(self.limits.min_price, model) or _FREE for price, model in zip(fixed, models, strict=True)]
        floor = Rates(*map(max, _FREE, *floors))
        return floor if all(fixed) else Rates(*map(max, rates, floor))

    def ask(self, buyer: str, offer: Offer, coverage: Coverage, contexts: Mapping[str, int], price: Price) -> Ask:
        """Sign the ask for a request. Its maximum pays for the longest answer: without `max_tokens`, a whole context.

        contexts   tokens by the priced name of each model that may answer; 0 = unknown
        """
        runner = self._runner
        output = offer.max_tokens
        if NO_LIMIT in offer.fields:
            context = max(tokens or max(runner.view.max_context_tokens(), UNSEEN_TOKENS) for tokens in contexts.values())
            output = max(context * coverage.choices, output)
        longest = Usage(coverage.max_prompt, 0, output)
        cached = min(price.cached_tokens, offer.prompt_tokens)
        cost = Rates(0.0, *price.job.token_costs)
        rates = Rates(*price.rates)
        limit = default_limit(payment.miss_price(runner.terms))
        if coverage.is_per_token:
            rates = per_token(rates, Usage(offer.prompt_tokens, cached, min(offer.forecast_tokens, offer.max_tokens)))
        elif rates.fixed + token_price(rates, longest) > limit.fixed:  # no markup may get a request refused
            rates = Rates(*map(min, rates, map(max, limit, cost)))
        rates = self._with_owners_prices(rates, contexts)
        max_micro = round(min((rates.fixed + token_price(rates, longest)) * MICRO, MAX_NUMBER))
        expires_s = runner.clock.now() + ASK_S * max(runner.clock.time_scale, 1.0)
        ask = Ask(rates, max_micro, cached, expires_s, max_prompt=coverage.max_prompt)
        return replace(ask, signature=self._identity.sign(_DOMAIN, self._payload(buyer, offer, ask)).hex())

    def _payload(self, buyer: str, offer: Offer, ask: Ask) -> bytes:
        request: tuple[str | int, ...] = (
            offer.id,
            offer.model,
            offer.tier,
            offer.prompt_tokens,
            offer.max_tokens,
            int(NO_LIMIT in offer.fields),
        )
        request += offer.choices, offer.samples
        numbers = (float(number).hex() for number in (*ask.rates, ask.expires_s))
        incarnation = self._runner.config.incarnation  # the clock and the redeemed asks end with the process
        return canonical_bytes(incarnation, buyer, *request, *numbers, ask.max_micro, ask.cached_tokens, ask.max_prompt)

    def redeem(self, buyer: str, offer: Offer, value: object) -> Ask | None:
        """Return the ask that comes with an offer; None if it is forged, for another request, expired or used."""
        ask, now = read_ask(value), self._runner.clock.now()
        while self._redeemed and next(iter(self._redeemed.values())) < now:
            del self._redeemed[next(iter(self._redeemed))]
        if ask is None or ask.expires_s < now:
            return None
        try:
            signature = bytes.fromhex(ask.signature)
        except ValueError:
            return None
        if signature.hex() in self._redeemed or not verify(
            self._identity.public, _DOMAIN, self._payload(buyer, offer, ask), signature
        ):
            return None
        self._redeemed[signature.hex()] = ask.expires_s
        return ask

    def posted_prices(self, models: Collection[str], listed: Mapping[str, dict[str, Any]]) -> PostedPrices | None:
        """Return the prices of a usual request without congestion; None in a market with fixed prices."""
        if not self._runner.terms.payment_rule:
            return None
        by_model = []
        for model in models:
            rates, prompt, output = self._runner.view.usual_rates(model)
            rates = self._with_owners_prices(per_token(rates, Usage(prompt, 0, output)), [self.priced_name(model, listed)])
            by_model.append([float(f"{min(rate * MILLION, MAX_NUMBER):.4g}") for rate in (rates.uncached, rates.output)])
        return PostedPrices(round(self._runner.view.markup(), 2), by_model)
