"""Keeps the simulated providers' accounts of the standby charge (market/standby.py)."""

from wwwserve.envs.sim import books
from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.market import ledger, standby
from wwwserve.market.gossip import peer_row
from wwwserve.market.jit import jit
from wwwserve.market.market_config import MICRO
from wwwserve.market.queues import USER

_INTERVAL_S_PER_PROVIDER = 0.25
"""Among many providers, one changes less."""


@jit
def accrue(world: SimTables, index: int) -> None:
    """Count one round of gossip."""
    node, driver, terms, providers = world.node[index], world.driver[index], world.terms[0], world.setting[0].providers
    if not standby.applies(terms, node):
        return
    driver.unaccrued_s += terms.gossip_s
    if driver.unaccrued_s >= max(standby.INTERVAL_S, _INTERVAL_S_PER_PROVIDER * providers):
        members, own_row = range(index * providers, (index + 1) * providers), peer_row(world, index, index)
        standby.accrue(node, terms, world.row, world.reputation, world.candidate, members, own_row, driver.unaccrued_s)
        driver.unaccrued_s = 0.0


@jit
def charge_micro(world: SimTables, host: int, request: SimRequest, spare_micro: int) -> int:
    """Book a purchase whose bill is known, and return what is added to that; the buyer's credit allows `spare_micro`."""
    guest = request.origin
    if not standby.applies(world.terms[0], world.node[guest]) or request.kind != USER or spare_micro < 0:
        return 0
    if not standby.takes_part(world.node[guest], world.row[peer_row(world, guest, host)]):
        return 0
    at_host = world.reputation[peer_row(world, host, guest)]
    at_guest, total = world.reputation[peer_row(world, guest, host)], world.reputation[peer_row(world, guest, guest)]
    least_micro = int(MICRO * standby.agreed(at_host.receivable, at_guest.payable, total.payable))
    added_micro = min(max(least_micro - request.bill_micro, 0), spare_micro)
    paid = (request.bill_micro + added_micro) / MICRO
    at_host.receivable -= paid
    at_guest.payable -= paid
    total.payable -= paid
    return added_micro


@jit
def settle(world: SimTables, request: SimRequest, host: int, is_in_time: bool) -> None:
    """Take the charge out of the escrow. It is no part of the price, which late fees, limits and policies go by."""
    request.held_micro -= request.standby_micro
    if is_in_time:
        paid = ledger.capture(world.account, request.origin, host, request.standby_micro, world.terms[0].escrow)
        books.book(world, request.origin, host, paid)
    else:
        ledger.refund(world.account, request.origin, request.standby_micro, world.terms[0].escrow)
    request.standby_micro = 0
