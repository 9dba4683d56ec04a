"""Stake-weighted sampling of executors and judges, without replacement, among peers believed alive.

One pass over the peers writes the running sums of their stakes, and each draw searches those. Drawing one after another with
the drawn left out has the law of Efraimidis and Spirakis (IPL 2006).
"""

from collections.abc import MutableSequence, Sequence

from wwwserve.market.jit import hot, jit
from wwwserve.market.ledger import Account
from wwwserve.market.membership import ANY_MODEL, Member, serves

NONE = -1


@jit
def _weight(account: Account, row: Member, least: int, tier: int, model: int) -> int:
    """Stake by which a peer is drawn; 0 unless it is believed alive, hosts the work, and has enough at stake."""
    if row.status != 0 or (tier >= 0 and (row.hosts[tier] == 0 or not serves(row.model, model))):
        return 0
    return 0 if account.stake_micro < least else account.stake_micro


@hot
def sum_stakes(
    sums: MutableSequence[int],
    accounts: Sequence[Account],
    rows: Sequence[Member],
    peers: range,
    first_row: int,
    bond: int,
    tier: int,
    model: int = ANY_MODEL,
) -> None:
    """Write the running sums of the stakes of the peers that can be drawn.

    peers       their indices in `sums` and `accounts`
    first_row   of the drawer's peer table in `rows`
    bond        least stake (micro-credits) of a peer that can be drawn
    tier        service tier of the work that the peer must host by its row; < 0: any peer, as for judges
    model       that the work names
    """
    least = max(bond, 1)
    total = 0
    for peer in peers:
        total += _weight(accounts[peer], rows[first_row + peer - peers.start], least, tier, model)
        sums[peer] = total


@hot
def exclude(sums: MutableSequence[int], peers: range, peer: int) -> None:
    """Leave a peer out of the following draws. It may be NONE, or left out already."""
    if peers.start <= peer < peers.stop:
        weight = sums[peer] - (sums[peer - 1] if peer > peers.start else 0)
        for later in range(peer, peers.stop):
            sums[later] -= weight


@hot
def sample_by_stake(sums: Sequence[int], peers: range, u: float) -> int:
    """Draw a peer with a chance proportional to its stake, or NONE when none is left; `u` is uniform in (0, 1)."""
    total = sums[peers.stop - 1]
    if total == 0:
        return NONE
    drawn = min(int(u * total), total - 1)
    low, span = peers.start, peers.stop - peers.start
    while span > 1:
        half = span >> 1
        low += half * (sums[low + half - 1] <= drawn)  # a product, since no processor predicts this branch
        span -= half
    return low


@jit
def stake_target(node, wealth, bond, collateral):
    """Micro-credits to stake: `collateral` for each place committed to others, limited by `wealth`, or the fixed target.

    bond   least stake with which a provider can be drawn
    """
    target = node.stake_target_micro
    if target < 0:
        target = min(int(node.commit * node.places * collateral), wealth)
    return max(target, bond) if target > 0 else 0
