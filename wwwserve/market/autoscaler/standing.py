"""A provider's place in the merit order: its engine stays on anyway, is in the cheapest set that covers the reserve, or is spare.

A running engine is compared with the others that run. A released one is compared with all, and starts once a clearly cheaper
set has included it for a while. That makes the engines which it replaces spare.
"""

import math
from collections.abc import Sequence

from wwwserve.market.autoscaler import cheapest_set, forecast, learned
from wwwserve.market.autoscaler.cheapest_set import EXCHANGE_SAVING, Candidate
from wwwserve.market.autoscaler.routing import sells
from wwwserve.market.capacity import is_rival, mixed_goodput
from wwwserve.market.jit import hot, jit
from wwwserve.market.membership import CHOSEN, SPARE, STAYS_ON, UNRANKED, Member
from wwwserve.market.provider import Provider

_CHOICE_S, _CHOICE_S_PER_ENGINE = 15.0, 0.1
"""Time between two choices of the cheapest set, unless the reserve falls short. Among many engines, one matters less."""
_INCUMBENT_SHARE = 0.97
"""Of its rent at which a chosen engine counts, so that noise in the estimates does not swap equal ones."""
_PEERS_SHARE = 0.75
"""Of the most that a peer needs, which a set of running engines covers. Smaller differences are noise."""
_EXCHANGE_HEADROOM = 1.15
"""Over the recent load, which an exchange leaves running however thin the reserve is."""
_WAIT_S = 300.0
"""Plus two cold starts: for this long a cheaper set has to be enough, or a spare engine to keep running, before others act."""
_FORGET_EXCHANGE_S = 6 * 3600.0
"""An exchange doubles the wait for the next one, for this long or until the demand ends."""
_STAY_S, _MAX_STAY_S = 1800.0, 8 * 3600.0
"""Time for which such a spare engine counts as staying on, while the reserve hides whether it would. It doubles until a release."""


@hot
def _wait_s(node: Provider) -> float:
    return _WAIT_S + 2.0 * node.start_s


@hot
def of_peer(node: Provider, row: Member) -> int:
    if row.standing == UNRANKED and row.withdrawn == 0 and node.unranked_spare_s > _WAIT_S:
        return STAYS_ON
    return row.standing


@jit
def watch_unranked(node: Provider, unranked_tps: float, span_s: float) -> None:
    """Peers without a standing do not say whether they stay on, so time how long they run although the others are enough."""
    is_spare = node.running_tps - node.starting_tps - unranked_tps >= node.needed_tps and not forecast.is_young(node)
    if unranked_tps > 0.0 and (is_spare or node.unranked_spare_s > _WAIT_S):
        node.unranked_spare_s += span_s
    else:
        node.unranked_spare_s = 0.0


@jit
def is_due(node: Provider, gap_tps: float, now: float) -> bool:
    is_new_gap = node.withdrawn == 1 and gap_tps > 0.0 and node.gap_s == 0.0
    is_stale = now >= node.chose_s + max(_CHOICE_S, _CHOICE_S_PER_ENGINE * node.market_engines)
    return is_new_gap or is_stale or node.chose_s < node.switched_s or node.market_engines != node.chose_among


@jit
def _compared_rent(node: Provider, row: Member, tps: float) -> float:
    """A peer of 0.18.0 publishes only the cost of a token. That also orders engines of equal rent."""
    rent = (row.rent or row.token_cost * tps) + 1e-6 * row.token_cost * node.own_tps + 1e-15
    if row.withdrawn == 1:
        return rent / (1.0 - EXCHANGE_SAVING)
    return rent * _INCUMBENT_SHARE if row.standing == CHOSEN and node.withdrawn == 0 else rent


@jit
def _covered_tps(node: Provider) -> float:
    """What the set has to cover. It heeds what peers need, since otherwise the engines that it replaces would not stop."""
    if node.withdrawn == 0:
        return max(node.needed_tps, _PEERS_SHARE * node.peers_needed_tps)
    load_tps = node.mean_load[1] * learned.engine_tps(node)
    needed_tps = max(node.needed_tps, node.peers_needed_tps, _EXCHANGE_HEADROOM * load_tps)
    return max(min(needed_tps, 0.999 * node.running_tps), node.required_tps)  # only a shortage adds capacity


@jit
def choose(node: Provider, rows: Sequence[Member], scratch: Sequence[Candidate], peers: range, own_row: int, now: float) -> None:
    """Write `is_chosen`."""
    needed_tps = max(_covered_tps(node), 1e-6)
    own = end = node.first
    for index in peers:
        row = rows[index]
        can_run = sells(node, row) if row.standing == UNRANKED else row.withdrawn == 0 or node.withdrawn == 1
        if index != own_row and not (can_run and is_rival(node, row)):
            continue
        tps = max(mixed_goodput(node, row), 1e-9)
        if index == own_row:
            own = end
        elif of_peer(node, row) == STAYS_ON:
            needed_tps -= tps * sells(node, row)
            continue
        scratch[end].rent = _compared_rent(node, row, tps)
        scratch[end].tps = tps
        end += 1
    cheapest_set.choose(scratch, node.first, end - node.first, needed_tps)
    node.is_chosen = scratch[own].is_chosen
    node.chose_s = now
    node.chose_among = node.market_engines


@jit
def lingers(node: Provider, now: float) -> bool:
    """Whether it stays on only because its policy has not released it. It may do so whenever the others are enough."""
    return now < node.lingers_until_s


@jit
def _watch_policy(node: Provider, span_s: float, now: float) -> None:
    was_away = node.down == 1 or span_s > 0.2 * _WAIT_S
    node.free_s = node.free_s + span_s if node.is_free == 1 and not was_away else 0.0
    if node.withdrawn == 1 or was_away:
        node.lingers_until_s = node.stay_s = 0.0
    elif node.free_s > _wait_s(node):
        if not lingers(node, now):
            node.stay_s = min(max(2.0 * node.stay_s, _STAY_S), _MAX_STAY_S)
        node.lingers_until_s = now + node.stay_s


@jit
def update(node: Provider, lacks_credit: bool, span_s: float, now: float) -> None:
    """Write `standing`."""
    node.exchanges = 0.0 if forecast.is_idle(node) else max(node.exchanges - span_s / _FORGET_EXCHANGE_S, 0.0)
    is_waiting = node.is_chosen == 1 and node.withdrawn == 1 and not forecast.is_idle(node)
    node.chosen_s = node.chosen_s + span_s if is_waiting else 0.0
    _watch_policy(node, span_s, now)
    if node.withdrawn == 0 and (node.is_kept == 1 or lacks_credit or lingers(node, now)):
        node.standing = STAYS_ON
    elif node.withdrawn == 0 and (node.market_engines == 1 or forecast.is_young(node)):
        node.standing = SPARE  # it has no ground yet to displace anybody
    else:
        node.standing = CHOSEN if node.is_chosen == 1 else SPARE


@jit
def exchange_in_s(node: Provider) -> float:
    """Time until a released engine that stays chosen starts."""
    return _wait_s(node) * math.pow(2.0, node.exchanges) - node.chosen_s
