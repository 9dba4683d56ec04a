"""The engines that cover a goodput at the least rent: a knapsack problem, which branch and bound solves."""

import math
from collections.abc import Sequence

from wwwserve.market.jit import dtype_of, jit

EXCHANGE_SAVING = 0.15
"""Share of the rent that starting an engine in place of a running one must save."""
_STEPS = 600
"""Of the search, beyond two for each engine. That is exhaustive for eight engines; among more, it improves on the greedy set."""


class Candidate:
    """An engine that could be in the set. The caller writes the first two fields."""

    rent: float
    tps: float  # goodput, > 0
    is_chosen: int
    price: float  # rent over goodput
    by_price: int  # the candidate with this rank
    branch: int  # the rank that the search has taken at this depth


CANDIDATE = dtype_of(Candidate)


@jit
def _sort_by_price(table: Sequence[Candidate], first: int, count: int) -> None:
    """Shell's sort, since a rule allocates nothing."""
    for index in range(first, first + count):
        table[index].price = table[index].rent / table[index].tps
        table[index].by_price = index
    gap = count
    while gap > 1:
        gap = gap // 3 + 1 if gap > 2 else 1
        for rank in range(first + gap, first + count):
            moved, hole = table[rank].by_price, rank
            while hole - gap >= first and table[table[hole - gap].by_price].price > table[moved].price:
                table[hole].by_price = table[hole - gap].by_price
                hole -= gap
            table[hole].by_price = moved


@jit
def _mark(table: Sequence[Candidate], first: int, count: int, depth: int) -> None:
    for index in range(first, first + count):
        table[index].is_chosen = 0
    for level in range(first, first + depth):
        table[table[table[level].branch].by_price].is_chosen = 1


@jit
def choose(table: Sequence[Candidate], first: int, count: int, needed_tps: float) -> None:
    """Write `is_chosen` of `count` candidates from `first` on. All are chosen if they fall short together."""
    for index in range(first, first + count):
        table[index].is_chosen = int(needed_tps > 0.0)
    if needed_tps <= 0.0:
        return
    _sort_by_price(table, first, count)
    least = math.inf
    rent = tps = 0.0
    depth = 0
    rank = first
    for _ in range(2 * count + _STEPS):
        if rank < first + count and rent + (needed_tps - tps) * table[table[rank].by_price].price < least:
            engine = table[table[rank].by_price]
            table[first + depth].branch = rank
            if tps + engine.tps < needed_tps:
                rent += engine.rent
                tps += engine.tps
                depth += 1
            elif rent + engine.rent < least:
                least = rent + engine.rent
                _mark(table, first, count, depth + 1)
        elif depth > 0:
            depth -= 1
            rank = table[first + depth].branch
            rent -= table[table[rank].by_price].rent
            tps -= table[table[rank].by_price].tps
        else:
            return
        rank += 1
