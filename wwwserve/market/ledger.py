"""Accounts of credit and stake, in integers, so that totals are exact.

A rule moves micro-credits or refuses; it never creates or destroys them. A refused transfer changes nothing.
source   WWW.Serve, credit-based transactions (arXiv 2603.20661)
differs  money is escrowed before work starts, stake unbonds with a delay, and no balance can fall below zero
"""

from typing import Annotated

from wwwserve.market.jit import dtype_of, jit

TRANCHES = 8
"""Releases of stake that an account can have under way; a further one joins the last."""


class Account:
    credit_micro: int  # free
    stake_micro: int  # committed: draws work and can be slashed
    escrow_micro: int  # set aside for work under way
    unbonding_micro: int  # sum of the tranches
    tranches: int
    tranche_micro: Annotated[list[int], TRANCHES]  # stake on its way to credit: can be slashed, draws nothing
    tranche_s: Annotated[list[float], TRANCHES]  # when it is free, ascending


ACCOUNT = dtype_of(Account)


@jit
def total_balance(account):
    """Credit, stake, unbonding stake and escrow of an account (micro-credits)."""
    return account.credit_micro + account.stake_micro + account.unbonding_micro + account.escrow_micro


@jit
def open_account(account, credit, stake):
    """Empty an account, in place, and endow it with `credit` and `stake` (micro-credits, >= 0)."""
    assert credit >= 0 and stake >= 0
    account.credit_micro = credit
    account.stake_micro = stake
    account.escrow_micro = 0
    account.unbonding_micro = 0
    account.tranches = 0


def change_line(account: Account, change_micro: int) -> None:
    """Raise or lower a line of credit, which creates or removes as much free credit."""
    account.credit_micro += change_micro


@jit
def pay(accounts, payer, payee, amount):
    """Move credit from one account to another, or refuse.

    accounts      records with the fields of ACCOUNT, changed in place
    payer, payee  account index
    amount        micro-credits, >= 0
    returns       False, and nothing moved, when the payer's free credit is less than `amount`
    """
    assert amount >= 0
    if accounts[payer].credit_micro < amount:
        return False
    accounts[payer].credit_micro -= amount
    accounts[payee].credit_micro += amount
    return True


@jit
def escrow(account, amount):
    """Set `amount` (micro-credits, >= 0) aside for work that starts now; False when free credit is less."""
    assert amount >= 0
    if account.credit_micro < amount:
        return False
    account.credit_micro -= amount
    account.escrow_micro += amount
    return True


@jit
def settle(accounts, payer, payee, held, amount):
    """End an escrow: `amount` of the `held` micro-credits goes to the payee, the rest back to the payer.

    held     what `escrow` set aside for this work
    amount   0 <= amount <= held; 0 gives everything back
    """
    assert 0 <= amount <= held
    assert accounts[payer].escrow_micro >= held
    accounts[payer].escrow_micro -= held
    accounts[payer].credit_micro += held - amount
    accounts[payee].credit_micro += amount


@jit
def hold(account, amount, escrowed):
    """Escrow `amount` (micro-credits) if the terms require it; otherwise do nothing and return True."""
    return escrow(account, amount) if escrowed == 1 else True


@jit
def refund(accounts, payer, held, escrowed):
    """Return the escrow of work that was not done; do nothing in a market without escrow."""
    if escrowed == 1:
        settle(accounts, payer, payer, held, 0)


@jit
def capture(accounts, payer, payee, held, escrowed):
    """Pay `held` micro-credits for completed work; returns the payment: 0 when there is no escrow and the payer lacks credit.

    source   credit_ledger.py of the released code, whose transfers fail silently; only without escrow
    """
    if escrowed == 1:
        settle(accounts, payer, payee, held, held)
        return held
    return held if pay(accounts, payer, payee, held) else 0


@jit
def stake(account, amount):
    """Turn free credit into stake; False when free credit is less than `amount` (micro-credits, >= 0)."""
    assert amount >= 0
    if account.credit_micro < amount:
        return False
    account.credit_micro -= amount
    account.stake_micro += amount
    return True


@jit
def unstake(account, amount, free_s):
    """Begin to turn stake back into credit, free at `free_s` (s); False when the stake is less than `amount`."""
    assert amount >= 0
    if account.stake_micro < amount:
        return False
    if amount == 0:
        return True
    account.stake_micro -= amount
    account.unbonding_micro += amount
    tranche = account.tranches
    if tranche == TRANCHES:
        tranche -= 1
        account.tranche_micro[tranche] += amount
    else:
        account.tranche_micro[tranche] = amount
        account.tranches += 1
    account.tranche_s[tranche] = free_s
    return True


@jit
def release_unbonded(account, now):
    """Turn unbonding stake whose period ended by `now` (s) into free credit."""
    due = 0
    while due < account.tranches and account.tranche_s[due] <= now:
        account.unbonding_micro -= account.tranche_micro[due]
        account.credit_micro += account.tranche_micro[due]
        due += 1
    if due > 0:
        account.tranches -= due
        for tranche in range(account.tranches):
            account.tranche_micro[tranche] = account.tranche_micro[tranche + due]
            account.tranche_s[tranche] = account.tranche_s[tranche + due]


@jit
def stake_change(account, target, most):
    """Micro-credits to commit (> 0) or to release (< 0) so that stake moves towards `target`, by at most `most`."""
    gap = target - account.stake_micro
    return min(gap, most, account.credit_micro) if gap > 0 else -min(-gap, most)


@jit
def take_stake(account, amount):
    """Take up to `amount` (micro-credits) of stake, then of unbonding stake, for a slash; returns what was taken.

    The caller credits the same sum elsewhere at once: between the two the total is short of it.
    """
    assert amount >= 0
    taken = min(amount, account.stake_micro)
    account.stake_micro -= taken
    tranche = account.tranches - 1
    while taken < amount and tranche >= 0:
        part = min(amount - taken, account.tranche_micro[tranche])
        account.tranche_micro[tranche] -= part
        account.unbonding_micro -= part
        taken += part
        tranche -= 1
    return taken


@jit
def slash(accounts, loser, winner, per_mille, bond):
    """Move thousandths of the loser's stake (unbonding included) to the winner's credit; returns micro-credits moved.

    bond   least micro-credits to take, limited by the stake
    """
    bonded = accounts[loser].stake_micro + accounts[loser].unbonding_micro
    taken = take_stake(accounts[loser], max(bonded * per_mille // 1000, bond))
    accounts[winner].credit_micro += taken
    return taken


@jit
def refund_late(accounts, payer, payee, held, per_mille, escrowed):
    """End the escrow of an answer that came too late: the payer gets `held` back, and a fee from the payee's stake.

    per_mille   of `held` (micro-credits) that is the fee, as far as the stake goes
    returns     the fee
    """
    refund(accounts, payer, held, escrowed)
    fee = take_stake(accounts[payee], held * per_mille // 1000)
    accounts[payer].credit_micro += fee
    return fee
