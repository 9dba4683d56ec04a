"""Counts what each provider has earned and spent. The difference is the change of its wealth."""

from wwwserve.envs.sim.state import SimTables
from wwwserve.market import ledger
from wwwserve.market.duel import Duel
from wwwserve.market.jit import jit


@jit
def book(world: SimTables, payer: int, payee: int, amount_micro: int) -> None:
    world.driver[payer].spending_micro += amount_micro
    world.driver[payee].earnings_micro += amount_micro


@jit
def _party(duel: Duel, index: int) -> int:
    """Return the judges in turn, and then the two executors."""
    if index < duel.judges:
        return duel.judge[index]
    return duel.executor_a if index == duel.judges else duel.executor_b


@jit
def before_duel(world: SimTables, duel: Duel) -> None:
    for index in range(duel.judges + 2):
        party = _party(duel, index)
        world.driver[party].duel_mark = ledger.total_balance(world.account[party])


@jit
def after_duel(world: SimTables, duel: Duel) -> None:
    """Book the stake that each party has won or lost since `before_duel`. An executor can also be a judge."""
    for index in range(duel.judges + 2):
        party = _party(duel, index)
        driver, balance = world.driver[party], ledger.total_balance(world.account[party])
        driver.earnings_micro += max(balance - driver.duel_mark, 0)
        driver.spending_micro += max(driver.duel_mark - balance, 0)
        driver.duel_mark = balance
