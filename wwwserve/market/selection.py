"""Stake-weighted sampling of executors and judges, without replacement, among peers believed alive."""

from collections.abc import Sequence

from wwwserve.market.jit import hot, jit
from wwwserve.market.ledger import Account
from wwwserve.market.membership import ANY_MODEL, Member, serves

NONE = -1
_BITS = 62
"""Peers whose exclusion is looked up in a bit set, which is faster than searching the list."""


@jit
def _is_excluded(peer, excluded, count):
    for k in range(count):
        if excluded[k] == peer:
            return True
    return False


@jit
def _weight(account: Account, row: Member, least: int, tier: int, model: int) -> int:
    """Stake by which a peer is drawn; 0 unless it is believed alive, hosts the work, and has enough at stake."""
    if row.status != 0 or (tier >= 0 and (row.hosts[tier] == 0 or not serves(row.model, model))):
        return 0
    return 0 if account.stake_micro < least else account.stake_micro


@jit
def _bit_set(peers: Sequence[int], count: int, first: int) -> int:
    bits = 0
    for k in range(count):
        if 0 <= peers[k] - first < _BITS:
            bits |= 1 << int(peers[k] - first)
    return bits


@jit
def _is_included(offset: int, first: int, bits: int, excluded: Sequence[int], count: int) -> int:
    """1 or 0, as a factor: no processor predicts a branch on it."""
    return 1 - (bits >> offset & 1) if offset < _BITS else 1 - int(_is_excluded(first + offset, excluded, count))


@hot
def sample_by_stake(
    accounts: Sequence[Account],
    rows: Sequence[Member],
    first: int,
    first_row: int,
    providers: int,
    excluded: Sequence[int],
    count: int,
    bond: int,
    tier: int,
    u: float,
    model: int = ANY_MODEL,
) -> int:
    """Draw one peer with chance proportional to its stake: its index in `accounts`, or NONE when no peer can be drawn.

    accounts          stakes of all providers, from index `first` on
    rows              the drawer's peer table, from index `first_row` on: only peers whose `status` is 0 (alive) are drawn
    excluded, count   the first `count` entries of `excluded` are peers that are left out (drawn before, itself)
    bond              least stake (micro-credits) of a peer that can be drawn
    tier              service tier of the work that the peer must host by its peer row; < 0: any peer, as for judges
    u                 uniform in (0, 1)
    model             that the work names
    source            drawing one after another with the drawn left out has the law of Efraimidis and Spirakis (IPL 2006)
    """
    least = max(bond, 1)
    bits = _bit_set(excluded, count, first)
    total = 0
    for offset in range(providers):
        weight = _weight(accounts[first + offset], rows[first_row + offset], least, tier, model)
        total += weight * _is_included(offset, first, bits, excluded, count)
    if total == 0:
        return NONE
    left = min(int(u * total), total - 1)
    for offset in range(providers):
        weight = _weight(accounts[first + offset], rows[first_row + offset], least, tier, model)
        left -= weight * _is_included(offset, first, bits, excluded, count)
        if left < 0:
            return first + offset
    return NONE


@jit
def stake_target(node, wealth, bond, collateral):
    """Micro-credits to stake: `collateral` for each place committed to others, limited by `wealth`, or the fixed target.

    bond   least stake with which a provider can be drawn
    """
    target = node.stake_target_micro
    if target < 0:
        target = min(int(node.commit * node.places * collateral), wealth)
    return max(target, bond) if target > 0 else 0
