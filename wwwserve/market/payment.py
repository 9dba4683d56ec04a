"""What a buyer pays for a request in the open market.

A payment rule maps a `Sale` to a price in credits. The seller asks that price for the forecast tokens, and `rates_of` spreads it
over them, so that the bill follows the tokens used. Neither an ask nor a bill exceeds `miss_price`.
"""

import math
from typing import Annotated, NamedTuple

from wwwserve.market import capacity, provider
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.jit import hot, jit
from wwwserve.market.market_config import MICRO, PAYMENT_RULES, Terms
from wwwserve.market.profile import EngineProfile
from wwwserve.market.queues import Request
from wwwserve.market.tables import call_function

CACHED_SHARE = 0.1
"""Cost of a cached prompt token over that of an uncached one: it needs no prefill, but has occupied memory."""
PROMPT_SHARE = 0.25
"""Price of a prompt token over that of an output token, under `per_token`."""
COST_PLUS_MARKUP = 2.0
"""An engine breaks even under `cost_plus` at half its goodput."""
_FLAT, _PER_TOKEN, _COST_PLUS, _SECOND_PRICE, _ASKS = range(1, 1 + len(PAYMENT_RULES))


class Sale(NamedTuple):
    """What a payment rule knows about a request and its seller. All values are floats, and money is in credits."""

    prompt_tokens: float  # length of the prompt
    cached_tokens: float  # part of the prompt that is in the seller's prefix cache
    output_tokens: float  # forecast length of the answer
    tier: float  # 0 priority, 1 default, 2 flex
    list_price: float  # the market's `price_TIER`, plus `price_per_ktoken` for these tokens
    cost: float  # of the seller's GPU time for these tokens, at full goodput
    market_cost: float  # the same, if the seller's tokens cost as much as the mean of the model's running hosts
    markup: float  # that the seller's policy has set
    congestion: float  # cost of the misses and delay that the request causes at the seller
    load: float  # demand over the goodput of the model's running hosts
    surplus: float  # the buyer's gain over its next best choice; 0 until it has chosen


@jit
def flat(sale: Sale) -> float:
    """The list price."""
    return sale.list_price


@jit
def per_token(sale: Sale) -> float:
    """The list price per 1,000 output tokens; prompt tokens count a quarter, and cached ones a tenth of that."""
    prompt = sale.prompt_tokens - (1.0 - CACHED_SHARE) * sale.cached_tokens
    return sale.list_price * (sale.output_tokens + PROMPT_SHARE * prompt) / 1000.0


@jit
def cost_plus(sale: Sale) -> float:
    """Twice the seller's own cost."""
    return COST_PLUS_MARKUP * sale.cost


@jit
def second_price(sale: Sale) -> float:
    """The highest ask with which the seller would still have won."""
    return asks(sale) + sale.surplus


@jit
def asks(sale: Sale) -> float:
    """The seller's markup times the market's cost, plus the congestion."""
    return sale.markup * sale.market_cost + sale.congestion


class Seller:
    """The part of a quoter's record that calls a user's payment rule."""

    payment_function: int  # as `call_function` takes it
    payment_failures: int  # calls of it that gave no valid price; `asks` then stands in
    failed_sale: Annotated[list[float], len(Sale._fields)]


class Tokens(NamedTuple):
    """The billed parts of a request, or a value for one token of each part."""

    uncached: float
    cached: float
    output: float


class Job(NamedTuple):
    """A request at one seller."""

    tier: int
    tokens: Tokens  # forecast
    token_costs: Tokens  # credits


class Rates(NamedTuple):
    """An ask, in credits per request and per token."""

    fixed: float
    uncached: float
    cached: float
    output: float


@jit
def miss_price(terms: Terms) -> float:
    """The credits that a miss costs a buyer; they convert quotes and GPU costs, which are in misses."""
    return terms.miss_price_micro / MICRO


@jit
def reserve_micro(terms: Terms, prompt: int, output: int, tier: int) -> int:
    """The free credit that a buyer needs before it offers a request."""
    return terms.miss_price_micro if terms.payment_rule else provider.price(terms, prompt, output, tier)


@jit
def total_of(tokens: Tokens, each: Tokens) -> float:
    return tokens.uncached * each.uncached + tokens.cached * each.cached + tokens.output * each.output


@hot
def batch_of(profile: EngineProfile, request: Request, cached: float) -> float:
    """The largest batch of such requests that meets their objectives."""
    prompt = float(request.prompt_tokens)
    stall_s = prefill_s(profile, cached, max(prompt - cached, 1.0))
    return capacity.largest_batch(profile, prompt, stall_s, max(float(request.forecast_tokens), 1.0), capacity.budget_of(request))


@hot
def job_of(terms: Terms, node: provider.Provider, profile: EngineProfile, request: Request, cached: float) -> Job:
    """Cost a request by its share of a full batch."""
    prompt = float(request.prompt_tokens)
    tokens = Tokens(max(prompt - cached, 1.0), cached, max(float(request.forecast_tokens), 1.0))
    own_prefill_s = prefill_s(profile, cached, tokens.uncached)
    batch = batch_of(profile, request, cached)
    credits_per_s = node.cost_per_s * miss_price(terms)
    prompt_cost = credits_per_s * own_prefill_s / tokens.uncached
    output_cost = credits_per_s * decode_s(profile, batch, batch * (prompt + 0.5 * tokens.output)) / batch
    return Job(int(request.tier), tokens, Tokens(prompt_cost, CACHED_SHARE * prompt_cost, output_cost))


@hot
def _apply_rule(rule: int, seller: Seller, sale: Sale) -> float:
    if rule == _ASKS:
        return asks(sale)
    if rule == _FLAT:
        return flat(sale)
    if rule == _PER_TOKEN:
        return per_token(sale)
    if rule == _COST_PLUS:
        return cost_plus(sale)
    if rule == _SECOND_PRICE:
        return second_price(sale)
    price = call_function(seller.payment_function, sale)
    if 0.0 <= price < math.inf:
        return price
    seller.payment_failures += 1
    for index in range(len(sale)):
        seller.failed_sale[index] = sale[index]
    return asks(sale)


@hot
def selling_markup(terms: Terms, node: provider.Provider) -> float:
    """The policy's markup, raised as far as the owner's limits keep an ask from falling below the seller's own cost."""
    if node.covers_cost == 1 and terms.payment_rule == _ASKS:
        return max(node.markup, 1.0 / node.cost_advantage)
    return node.markup


@hot
def price_of(terms: Terms, node: provider.Provider, seller: Seller, job: Job, congestion: float, surplus: float) -> float:
    """Apply the market's payment rule; the price is not yet capped."""
    return price_at(terms, node, seller, job, selling_markup(terms, node), congestion, surplus)


@hot
def price_at(
    terms: Terms, node: provider.Provider, seller: Seller, job: Job, markup: float, congestion: float, surplus: float
) -> float:
    tokens = job.tokens
    prompt = tokens.uncached + tokens.cached
    cost = total_of(tokens, job.token_costs)
    sale = Sale(
        prompt_tokens=prompt,
        cached_tokens=tokens.cached,
        output_tokens=tokens.output,
        tier=float(job.tier),
        list_price=1e-6 * terms.tier_price_micro[job.tier] + 1e-9 * terms.price_per_ktoken_micro * (prompt + tokens.output),
        cost=cost,
        market_cost=cost * node.cost_advantage,
        markup=markup,
        congestion=congestion,
        load=node.market_load,
        surplus=surplus,
    )
    return _apply_rule(terms.payment_rule, seller, sale)


@hot
def _rise(terms: Terms, node: provider.Provider, seller: Seller, job: Job, tokens: Tokens, base: float) -> float:
    return max(price_of(terms, node, seller, Job(job.tier, tokens, job.token_costs), 0.0, 0.0) - base, 0.0)


@jit
def rates_of(terms: Terms, node: provider.Provider, seller: Seller, job: Job, ask: float, surplus: float) -> Rates:
    """The rates whose bill for the forecast tokens is `ask`, plus what the rule adds for the buyer's surplus.

    A token's rate is what the rule charges for one more. The rest of the ask, such as the congestion, is fixed.
    """
    uncached, cached, output = job.tokens
    base = price_of(terms, node, seller, job, 0.0, 0.0)
    each = Tokens(
        _rise(terms, node, seller, job, Tokens(uncached + 1.0, cached, output), base),
        _rise(terms, node, seller, job, Tokens(uncached, cached + 1.0, output), base),
        _rise(terms, node, seller, job, Tokens(uncached, cached, output + 1.0), base),
    )
    price = max(ask + price_of(terms, node, seller, job, 0.0, surplus) - base, 0.0)
    variable = total_of(job.tokens, each)
    scale = price / variable if variable > price else 1.0
    return Rates(max(price - variable, 0.0), scale * each.uncached, scale * each.cached, scale * each.output)


@jit
def bill_micro(terms: Terms, rates: Rates, prompt: float, cached: float, output: float) -> int:
    """What a request costs at these rates; `cached` is a part of `prompt`."""
    price = rates.fixed + rates.uncached * (prompt - cached) + rates.cached * cached + rates.output * output
    return int(min(price, miss_price(terms)) * MICRO + 0.5)
