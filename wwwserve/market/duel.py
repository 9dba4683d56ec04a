"""Duels: two executors answer the same request, judges vote, and the loser pays stake to the winner.

source   WWW.Serve, duel-and-judge (arXiv 2603.20661): majority wins, minority judges lose shares to the majority
differs  judges are never duellists; a tie moves nothing, as in the paper; a share of the stake is slashed, not all of it;
         a judge that does not vote loses nothing
"""

import math
from typing import Annotated

from wwwserve.market.jit import dtype_of, jit
from wwwserve.market.ledger import slash, take_stake

JUDGES = 3
NONE = -1
FOR_A = 0
FOR_B = 1
ABSTAIN = 2
PENDING = 3
MOST_ODDS = 700.0
"""Log-odds beyond this are certain; exp would overflow."""


class Duel:
    origin: int  # provider whose request it is; NONE = free slot
    open: int  # 1 until it is settled; the slot stays taken until duel_timeout_s is over
    request: int  # index of the duelled request; NONE after its slot is freed
    executor_a: int
    executor_b: int
    careless_a: int  # 1: answered with little effort
    careless_b: int
    answers: int  # answers in: judges are drawn at 2
    prompt_tokens: int  # of the judge's prompt: question and both answers
    judges: int  # drawn
    pending: int  # votes still out
    fee_micro: int  # escrowed for each judge
    opened_s: float
    generation: int  # incremented each time the slot is used, so that late messages are ignored
    judge: Annotated[list[int], JUDGES]
    vote: Annotated[list[int], JUDGES]


DUEL = dtype_of(Duel)


@jit
def sample_vote(quality_a, quality_b, scale, u):
    """One judge's vote: FOR_A with the logistic chance of the quality difference.

    scale   quality difference that moves the odds by a factor e
    u       uniform in (0, 1), the judge's own
    """
    gap = min(max((quality_a - quality_b) / scale, -MOST_ODDS), MOST_ODDS)
    return FOR_A if u < 1.0 / (1.0 + math.exp(-gap)) else FOR_B


@jit
def apply_collusion(honest, judge, a, b):
    """Replace a judge's vote by a vote for its coalition when exactly one duellist belongs to it.

    honest        the vote that the answers deserve
    judge, a, b   coalitions of the judge and of the duellists; 0 = none
    """
    if judge == 0 or (a == judge) == (b == judge):
        return honest
    return FOR_A if a == judge else FOR_B


@jit
def count_votes(duel):
    """Count the votes: FOR_A, FOR_B, or NONE on a tie."""
    for_a = 0
    for_b = 0
    for k in range(duel.judges):
        if duel.vote[k] == FOR_A:
            for_a += 1
        elif duel.vote[k] == FOR_B:
            for_b += 1
    if for_a == for_b:
        return NONE
    return FOR_A if for_a > for_b else FOR_B


@jit
def settle_duel(duel, accounts, slash_per_mille, bond, minority_slash_per_mille):
    """Move stakes by the votes: loser to winner, minority judges to the majority. A tie moves nothing.

    A judge that abstains or does not vote keeps its stake.

    accounts   records of ACCOUNT, executors and judges by their index; totals are kept
    bond       least micro-credits that a lost duel costs, limited by the loser's stake
    returns    FOR_A, FOR_B or NONE
    """
    result = count_votes(duel)
    if result == NONE:
        return result
    winner = duel.executor_a if result == FOR_A else duel.executor_b
    loser = duel.executor_b if result == FOR_A else duel.executor_a
    slash(accounts, loser, winner, slash_per_mille, bond)
    majority = 0
    pool = 0
    for k in range(duel.judges):
        if duel.vote[k] == result:
            majority += 1
        elif duel.vote[k] < ABSTAIN:
            account = accounts[duel.judge[k]]
            pool += take_stake(account, (account.stake_micro + account.unbonding_micro) * minority_slash_per_mille // 1000)
    for k in range(duel.judges):
        if duel.vote[k] == result:
            part = pool // majority
            pool -= part
            majority -= 1
            accounts[duel.judge[k]].credit_micro += part
    return result
