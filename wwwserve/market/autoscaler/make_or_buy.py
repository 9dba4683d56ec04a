"""The make-or-buy limit: a provider does not go on buying what its own engine would make for less.

It reads the owner's bills and the asks for its own requests, never gossip. Money is counted in seconds of the engine's rent,
and work in seconds of the engine at full goodput, so a price of 1 is what the work costs on a fully loaded own engine.
"""

import math

from wwwserve.market import payment
from wwwserve.market.autoscaler.reserve_state import OFF, ON
from wwwserve.market.autoscaler.routing import is_cautious
from wwwserve.market.decoding import Engine
from wwwserve.market.jit import jit
from wwwserve.market.market_config import MICRO, Terms
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import RELEASED, Provider
from wwwserve.market.queues import NONE, Request

_LOAD_WINDOW_S = 600.0
_PEAK_STARTS = 12.0
"""Cold starts over which a peak of the load fades. During each start, the owner pays both rent and bills."""
_PRICE_WINDOW_S = 90.0
"""Plus two cold starts, so that a slow engine does not follow each swing of the price."""
_MAX_LOAD = 0.8
"""The load that an engine serves within the objectives. Purchases beyond it have no alternative."""
_FAIR_PRICE = 1.6
"""No price up to this is an overpayment: sellers cannot keep their engines full."""
_HIGH_PRICE = 3.2
"""Fair sellers ask less, even where tight objectives add much congestion to their asks."""
_FLOODING_S = 1800.0
"""A high price that lasts this long is no peak. Then the market's demand can fill a cheap engine, and make its own users late."""
_TOLERATED_LOSS_S = 120.0
_MAX_SAVINGS_S = 600.0
"""The loss that a provider bears at a high price, and the most that earlier savings offset."""
_TOLERATED_LASTING_LOSS_S = 900.0
_MAX_LASTING_SAVINGS_S = 4 * 3600.0
"""The same at a moderate price, at which a peak may cost what the rest of the day has saved."""
_TOLERATED_LOSS_RATE = 0.02
"""Share of its rent that a running engine may spend on purchases beyond its sales."""
_RELEASE_BELOW = 0.75
"""Share of the rent to which the expected bills must fall before the engine may stop again."""
_SOLD_SHARE = 0.6
"""An overpaying provider sells only while its batch is at most this full."""
_ASK_INTERVAL_S = 10.0
_PRICE_DROP_S = 120.0
"""Earlier prices are forgotten once all asks have been below a third of them for this long."""


@jit
def _rent_s(node: Provider, terms: Terms, amount: float) -> float:
    """Convert credits to seconds of rent."""
    return amount / max(node.cost_per_s * payment.miss_price(terms), 1e-18)


@jit
def _work_s(node: Provider, terms: Terms, profile: EngineProfile, request: Request, cached: int, output: int) -> float:
    job = payment.job_of(terms, node, profile, request, float(cached))
    tokens = payment.Tokens(job.tokens.uncached, job.tokens.cached, float(output))
    return _rent_s(node, terms, payment.total_of(tokens, job.token_costs))


@jit
def _add_loss(node: Provider, loss_s: float) -> None:
    node.loss_s += loss_s
    node.lasting_loss_s += loss_s


@jit
def record_answer(node: Provider, terms: Terms, profile: EngineProfile, request: Request, output: int, bill_micro: int) -> None:
    """Count the answer to a local user; `bill_micro` is NONE if the own engine has made it."""
    if node.make_or_buy == OFF:
        return
    work_s = _work_s(node, terms, profile, request, request.shared_tokens, output)
    node.own_load += work_s / _LOAD_WINDOW_S
    if bill_micro != NONE:
        bill_s = _rent_s(node, terms, bill_micro / MICRO)
        node.recent_prices_s += bill_s
        node.recent_work_s += work_s
        _add_loss(node, bill_s * _MAX_LOAD / max(node.own_load, _MAX_LOAD))


@jit
def record_sale(node: Provider, terms: Terms, bill_micro: int) -> None:
    if node.make_or_buy != OFF:
        _add_loss(node, -_rent_s(node, terms, bill_micro / MICRO))


@jit
def needs_quotes(node: Provider, now: float) -> bool:
    """An overpaying provider gets few bills, so it follows the price by asking for quotes now and then."""
    return node.overpays == 1 and now >= node.asked_s + _ASK_INTERVAL_S


@jit
def record_quotes(node: Provider, terms: Terms, profile: EngineProfile, request: Request, now: float) -> None:
    """Count the ask of the peer that would have got a request."""
    elapsed_s = min(now - node.asked_s, 3.0 * _ASK_INTERVAL_S)
    node.asked_s = now
    best = NONE
    least = math.inf
    for slot in range(request.bidders):
        if 0.0 <= request.quote[slot] < least:
            best = slot
            least = request.quote[slot]
    if best == NONE:
        return
    cached = request.shared_tokens if request.bidder[best] == request.warm_host else 0
    work_s = _work_s(node, terms, profile, request, cached, request.forecast_tokens)
    ask_s = _rent_s(node, terms, request.ask[best])
    node.low_asks_s = node.low_asks_s + elapsed_s if 3.0 * ask_s < price(node) * work_s else 0.0
    if node.low_asks_s > _PRICE_DROP_S:
        node.recent_prices_s = node.recent_work_s = 0.0
    node.recent_prices_s += ask_s
    node.recent_work_s += work_s


@jit
def price(node: Provider) -> float:
    """What peers have recently charged, over the cost of the same work on the own engine."""
    return node.recent_prices_s / max(node.recent_work_s, 1e-9)


@jit
def expected_bills(node: Provider) -> float:
    """What peers would charge for the work that the own engine can do, over its rent. A lull releases no engine."""
    load = node.peak_own_load if node.must_make == 1 else node.own_load
    return price(node) * min(load, _MAX_LOAD)


@jit
def update(node: Provider, span_s: float) -> None:
    """Advance the averages, and write `overpays` and `must_make`."""
    node.own_load *= math.exp(-span_s / _LOAD_WINDOW_S)
    node.peak_own_load = max(node.own_load, node.peak_own_load * math.exp(-span_s / (_PEAK_STARTS * node.start_s + 1.0)))
    fade = math.exp(-span_s / (_PRICE_WINDOW_S + 2.0 * node.start_s))
    node.recent_prices_s *= fade
    node.recent_work_s *= fade

    tolerated_s = _TOLERATED_LOSS_S + 0.5 * node.start_s
    _add_loss(node, -span_s if node.power == RELEASED else -span_s * _TOLERATED_LOSS_RATE)
    node.loss_s = min(max(node.loss_s, -_MAX_SAVINGS_S), 2.0 * tolerated_s)
    node.lasting_loss_s = min(max(node.lasting_loss_s, -_MAX_LASTING_SAVINGS_S), 2.0 * _TOLERATED_LASTING_LOSS_S)

    paid = price(node)
    node.high_price_s = node.high_price_s + span_s if paid > _HIGH_PRICE else 0.0
    loses_money = node.lasting_loss_s > _TOLERATED_LASTING_LOSS_S or (paid > _HIGH_PRICE and node.loss_s > tolerated_s)
    is_flooded = node.high_price_s > _FLOODING_S and is_cautious(node) and node.delegated_in > 0
    if node.make_or_buy != ON or paid <= (_FAIR_PRICE if node.lasting_loss_s > 0.0 else 0.9 * _HIGH_PRICE):
        node.overpays = 0
    elif loses_money or is_flooded:
        node.overpays = 1
    node.must_make = int(node.overpays == 1 and expected_bills(node) > (_RELEASE_BELOW if node.must_make == 1 else 1.0))


@jit
def has_room_to_sell(node: Provider, engine: Engine, profile: EngineProfile, request: Request) -> bool:
    """At a lasting high price, a provider keeps room for local users. In a peak, the market needs that room."""
    if node.overpays == 0 or node.delegated_in == 0 or node.high_price_s <= _FLOODING_S:
        return True
    batch = payment.batch_of(profile, request, float(request.shared_tokens))
    return engine.running + engine.waiting + node.queued <= _SOLD_SHARE * batch
