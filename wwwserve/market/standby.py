"""The standby charge: owners whose engines are released share the rent of those that stay on, by their demand.

A *guest* has released its engine, and a *host* keeps the market's reserve. Each side keeps an account of the other from gossip.
What is due there is the least that the guest's next purchase from that host costs, so its bills count towards the charge.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler import cheapest_set, forecast
from wwwserve.market.autoscaler.cheapest_set import Candidate
from wwwserve.market.autoscaler.routing import sells
from wwwserve.market.capacity import is_rival, mixed_goodput
from wwwserve.market.jit import dtype_of, hot, jit
from wwwserve.market.market_config import Terms
from wwwserve.market.membership import ALIVE, ANY_MODEL, UNRANKED, Member
from wwwserve.market.payment import miss_price
from wwwserve.market.provider import Provider, up_to

MAX_MARKUP = 2.0
"""A host whose rent is covered needs no higher one."""
TOLERANCE = 1.05
"""Of its own figure, which a guest pays if the host asks for it. The excess counts against later charges."""
INTERVAL_S = 15.0
"""Between two updates of the accounts."""
_OWN_RENT_SHARE = 0.9
"""The most that a guest owes all hosts together, so that releasing its engine always saves it money."""
_USE_S = 600.0
"""Time constant of the average demand, which has to bridge the pauses between a light user's requests."""
_MAX_DUE_S = 3600.0
"""An account holds at most this time of the host's rent, either way."""


class Account:
    """A provider's record of one member, in credits. That of itself has its own use, and what it owes all hosts together."""

    use_tps: float  # average demand of the member's users
    payable: float  # to that member; negative if bills have exceeded the charge
    receivable: float  # from it, likewise


STANDBY_ACCOUNT = dtype_of(Account)


class Pool(NamedTuple):
    """The market of one model, as one provider sees it. Rents are in misses per s."""

    use_tps: float
    hosts_rent: float
    shared_rent: float  # the same, but at most that of the cheapest set


@hot
def applies(terms: Terms, node: Provider) -> bool:
    return terms.standby == 1 and terms.payment_rule > 0 and node.target > 0.0


@hot
def takes_part(node: Provider, row: Member) -> bool:
    """Whether a member serves the provider's model, and has a target. Bills of other sellers count towards nothing."""
    return is_rival(node, row) and row.standing != UNRANKED and row.rent > 0.0


@hot
def _is_host(node: Provider, row: Member) -> bool:
    return takes_part(node, row) and sells(node, row)


@jit
def cheapest_rent(node: Provider, rows: Sequence[Member], scratch: Sequence[Candidate], members: range) -> float:
    """The rent of the cheapest members that cover the reserve."""
    end = node.first
    for index in members:
        if takes_part(node, rows[index]):
            scratch[end].rent = rows[index].rent
            scratch[end].tps = max(mixed_goodput(node, rows[index]), 1e-9)
            end += 1
    cheapest_set.choose(scratch, node.first, end - node.first, max(node.needed_tps, node.peers_needed_tps, 1e-6))
    rent = 0.0
    for index in range(node.first, end):
        rent += scratch[index].rent * scratch[index].is_chosen
    return rent


@jit
def _survey(
    node: Provider, rows: Sequence[Member], accounts: Sequence[Account], scratch: Sequence[Candidate], members: range, span_s: float
) -> Pool:
    """Also advance each member's use."""
    weight = 1.0 - math.exp(-span_s / _USE_S)
    use_tps = hosts_rent = 0.0
    for index in members:
        row, account = rows[index], accounts[index]
        is_user = row.status == ALIVE and (node.model == ANY_MODEL or row.named_model == node.model)
        account.use_tps += weight * (is_user * up_to(row.demand_tps, TIERS - 1) - account.use_tps)
        use_tps += account.use_tps
        hosts_rent += row.rent * _is_host(node, row)
    is_needed = not forecast.is_idle(node) and hosts_rent > 0.0
    return Pool(use_tps, hosts_rent, min(hosts_rent, cheapest_rent(node, rows, scratch, members)) if is_needed else 0.0)


@hot
def _share_of_rents(node: Provider, pool: Pool, guest: Member, use_tps: float) -> float:
    """The share of each host's rent that a member owes."""
    if guest.withdrawn == 0 or not takes_part(node, guest) or pool.shared_rent == 0.0 or use_tps == 0.0:
        return 0.0
    return min(pool.shared_rent * use_tps / pool.use_tps, _OWN_RENT_SHARE * guest.rent) / pool.hosts_rent


@hot
def _accrued(due: float, guest: Member, rent: float, share: float, span_s: float) -> float:
    """`rent` is in credits per s. Purchases beside a running engine prepay nothing."""
    if guest.withdrawn == 0:
        return max(due, 0.0)
    if share * rent == 0.0:
        return due
    return min(max(due + share * rent * span_s, -_MAX_DUE_S * rent), max(due, _MAX_DUE_S * rent))


@jit
def accrue(
    node: Provider,
    terms: Terms,
    rows: Sequence[Member],
    accounts: Sequence[Account],
    scratch: Sequence[Candidate],
    members: range,
    own_row: int,
    span_s: float,
) -> None:
    """Add `span_s` to a provider's accounts, which are indexed like `rows`."""
    pool = _survey(node, rows, accounts, scratch, members, span_s)
    mine, total, price = rows[own_row], accounts[own_row], miss_price(terms)
    own_share = _share_of_rents(node, pool, mine, total.use_tps)
    own_rent = price * mine.rent * _is_host(node, mine)
    total.payable = _accrued(total.payable, mine, price * pool.hosts_rent, own_share, span_s)
    for index in members:
        row, account = rows[index], accounts[index]
        if index != own_row:
            account.payable = _accrued(account.payable, mine, price * row.rent * _is_host(node, row), own_share, span_s)
            share = _share_of_rents(node, pool, row, account.use_tps)
            account.receivable = _accrued(account.receivable, row, own_rent, share, span_s)


@hot
def agreed(claimed: float, payable: float, total_payable: float) -> float:
    """The least (credits) that a purchase costs, from the host's figure, and the guest's for that host and for all."""
    return max(min(claimed, TOLERANCE * min(payable, total_payable)), 0.0)
