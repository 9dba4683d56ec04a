"""A node as a seller: puts its owner's prices above those of its policy, signs asks, and honours each of them once."""

import math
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
    is_uncapped,
    max_uncapped_rates,
    owners_rates,
    per_token,
    read_ask,
)
from live_bridge.trade.books import Books
from live_bridge.trade.bounds import COUNT_FACTOR
from wwwserve.market import payment
from wwwserve.market.market_config import MICRO
from wwwserve.market.payment import Job, Rates

ASK_S = 10.0
"""Seconds for which an ask binds its seller, on the slower of the market's clock and the wall clock."""
_DOMAIN = "wwwserve/1/ask"
_FREE = Rates(0.0, 0.0, 0.0, 0.0)
_MIN_COST_SHARE = 0.8
"""Of a request's cost: the least to which a seller lowers its price in order to stay within a buyer's default limits."""
_LONG_ANSWER_TOKENS = 1024
"""A capped price must pay for an answer of this length, even if the forecast is shorter."""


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

    def _with_owners_prices(self, rates: Rates, models: Collection[str]) -> tuple[Rates, Rates]:
        """Return the rates to ask, and the owner's part in them. Of several models that may answer, the costliest counts."""
        fixed = [owners_rates(self.limits.price, model) for model in models]
        floors = [price or owners_rates(self.limits.min_price, model) or _FREE for price, model in zip(fixed, models, strict=True)]
        floor = Rates(*map(max, _FREE, *floors))
        return floor if all(fixed) else Rates(*map(max, rates, floor)), floor

    def ask(self, buyer: str, offer: Offer, coverage: Coverage, contexts: Mapping[str, int], price: Price) -> Ask:
        """Sign the ask for a request. `miss_price` may cap what the policy asks, but never the owner's prices.

        contexts   tokens by the priced name of each model that may answer; 0 = unknown
        """
        runner, rates, miss_price = self._runner, Rates(*price.rates), payment.miss_price(self._runner.terms)
        cached = min(price.cached_tokens, offer.prompt_tokens)
        capped_tokens = _output_covered_by(miss_price, price.job, offer, coverage)
        if capped_tokens < price.job.tokens.output and runner.config.terms.payment == "asks":
            rates = Rates(*map(max, rates, (0.0, *price.job.token_costs)))  # no markup was trained on sales beyond the cap
        if coverage.is_per_token:
            rates = per_token(rates, Usage(offer.prompt_tokens, cached, min(offer.forecast_tokens, offer.max_tokens)))
        elif not offer.has_deadline:
            rates = _lowered_to_limit(rates, price.job, miss_price)
        rates, owners = self._with_owners_prices(rates, contexts)
        is_capped = (
            not coverage.is_per_token
            and not is_uncapped(rates, miss_price, has_deadline=offer.has_deadline)
            and capped_tokens >= _output_to_cover(price.job, offer)
        )
        uncapped = owners if is_capped else rates
        prompt = coverage.max_prompt
        prompt_price = uncapped.fixed + uncapped.uncached * prompt
        longest, max_output = offer.max_tokens, 0
        if NO_LIMIT in offer.fields:
            context = max(tokens or runner.view.max_context_tokens() for tokens in contexts.values())
            if coverage.max_micro:
                affordable = (coverage.max_micro / MICRO - prompt_price) / uncapped.output if uncapped.output else math.inf
                if is_capped and rates != owners:
                    affordable = min(affordable, capped_tokens)
                each = max(affordable, offer.max_tokens) / coverage.choices
                if prompt + each <= context:  # engines refuse a limit that does not fit
                    max_output = int(each)
            longest = max((max_output or context) * coverage.choices, offer.max_tokens)
        uncapped_micro = round(min((prompt_price + uncapped.output * longest) * MICRO, MAX_NUMBER))
        max_micro = max(payment.bill_micro(runner.terms, rates, prompt, 0, longest), uncapped_micro)
        expires_s = runner.clock.now() + ASK_S * max(runner.clock.time_scale, 1.0)
        ask = Ask(rates, max_micro, cached, expires_s, max_prompt=coverage.max_prompt, max_output=max_output)
        return replace(ask, signature=self._identity.sign(_DOMAIN, self._payload(buyer, offer, ask)).hex())

    def _payload(self, buyer: str, offer: Offer, ask: Ask) -> bytes:
        request = offer.id, offer.model, offer.tier, offer.prompt_tokens, offer.max_tokens, int(NO_LIMIT in offer.fields)
        numbers = (float(number).hex() for number in (*ask.rates, ask.expires_s))
        incarnation = self._runner.config.incarnation  # the clock and the redeemed asks end with the process
        return canonical_bytes(
            incarnation, buyer, *request, *numbers, ask.max_micro, ask.cached_tokens, ask.max_prompt, ask.max_output
        )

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
            rates, _ = self._with_owners_prices(per_token(rates, Usage(prompt, 0, output)), [self.priced_name(model, listed)])
            by_model.append([float(f"{min(rate * MILLION, MAX_NUMBER):.4g}") for rate in (rates.uncached, rates.output)])
        return PostedPrices(round(self._runner.view.markup(), 2), by_model)


def _lowered_to_limit(rates: Rates, job: Job, miss_price: float) -> Rates:
    """Lower rates to those that a buyer pays without a cap, unless a token would then be sold far below its cost."""
    limit = max_uncapped_rates(miss_price)
    if _MIN_COST_SHARE * max(job.token_costs) > limit.output:
        return rates
    return Rates(*map(min, rates, limit))


def _output_covered_by(price: float, job: Job, offer: Offer, coverage: Coverage) -> float:
    """Return the output tokens whose cost a price covers besides the prompt's; negative if it does not cover even that."""
    dense_tokens = min(coverage.dense_bytes / 2, COUNT_FACTOR * offer.prompt_tokens)  # the estimate is too low for such text
    uncached = max(job.tokens.uncached, dense_tokens - job.tokens.cached)
    left = price / _MIN_COST_SHARE - uncached * job.token_costs.uncached - job.tokens.cached * job.token_costs.cached
    return left / job.token_costs.output if job.token_costs.output else math.inf


def _output_to_cover(job: Job, offer: Offer) -> float:
    """Return the output tokens that a capped price must pay for. Few answers are as long as a generous `max_tokens` allows."""
    if NO_LIMIT in offer.fields:
        return max(job.tokens.output, _LONG_ANSWER_TOKENS)
    return min(max(job.tokens.output, _LONG_ANSWER_TOKENS), offer.max_tokens)
