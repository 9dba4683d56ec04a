"""Stake-weighted sampling of executors and judges, without replacement, among peers believed alive."""

from wwwserve.market.jit import jit

NONE = -1


@jit
def _is_excluded(peer, excluded, count):
    for k in range(count):
        if excluded[k] == peer:
            return True
    return False


@jit
def _weight(account, row, peer, excluded, count, least, tier):
    """Stake by which a peer is drawn; 0 unless it is believed alive, hosts the tier, has enough at stake, and is not excluded."""
    if row.status != 0 or (tier >= 0 and row.hosts[tier] == 0):
        return 0
    stake = account.stake_micro
    return 0 if stake < least or _is_excluded(peer, excluded, count) else stake


@jit
def sample_by_stake(accounts, rows, first, first_row, providers, excluded, count, bond, tier, u):
    """Draw one peer with chance proportional to its stake: its index in `accounts`, or NONE when no peer can be drawn.

    accounts          stakes of all providers, from index `first` on
    rows              the drawer's peer table, from index `first_row` on: only peers whose `status` is 0 (alive) are drawn
    excluded, count   the first `count` entries of `excluded` are peers that are left out (drawn before, itself)
    bond              least stake (micro-credits) of a peer that can be drawn
    tier              service tier of the work that the peer must host by its peer row; < 0: any peer, as for judges
    u                 uniform in (0, 1)
    source            drawing one after another with the drawn left out has the law of Efraimidis and Spirakis (IPL 2006)
    """
    least = max(bond, 1)
    total = 0
    for peer in range(first, first + providers):
        total += _weight(accounts[peer], rows[first_row + peer - first], peer, excluded, count, least, tier)
    if total == 0:
        return NONE
    mark = u * total
    passed = 0
    last = NONE
    for peer in range(first, first + providers):
        weight = _weight(accounts[peer], rows[first_row + peer - first], peer, excluded, count, least, tier)
        passed += weight
        if weight > 0:
            last = peer
            if mark < passed:
                return peer
    return last


@jit
def stake_target(node, wealth, bond, collateral):
    """Micro-credits to stake: `collateral` for each place committed to others, limited by `wealth`, or the fixed target.

    bond   least stake with which a provider can be drawn
    """
    target = node.stake_target_micro
    if target < 0:
        target = min(int(node.commit * node.places * collateral), wealth)
    return max(target, bond) if target > 0 else 0
