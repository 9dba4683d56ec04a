"""Brings the scheduler's state in a stored event log up to the present revision.

A log names classes by their bare name, and stores SchedulerConfig by position: a renamed class or a new field needs a step here.
"""

from copy import copy
from types import SimpleNamespace
from typing import Any

from live_bridge.scheduler.demand_refunds import DemandRefunds
from live_bridge.scheduler.state_machine import Scheduler
from live_bridge.scheduler.tables import SELF
from wwwserve.market.autoscaler.reserve_state import Bills
from wwwserve.market.jit import allocate_records, dtype_of
from wwwserve.market.quotes import QUOTER, REPUTATION
from wwwserve.market.tables import clear_fields


def _add_missing_fields(scheduler: Any) -> None:
    """Give the state of an earlier release the fields that it lacks, with the values of a new scheduler."""
    world = scheduler.world
    scheduler.config = type(scheduler.config)(*scheduler.config)
    new = type(scheduler)(scheduler.config)
    if not hasattr(world, "quoter"):
        vars(world).update(quoter=allocate_records(QUOTER, 1), reputation=allocate_records(REPUTATION, len(world.row)))
    if not hasattr(scheduler, "engines"):
        scheduler.providers = type(new.own_engines)(world, scheduler.engine)
        scheduler.engines, scheduler.guard = scheduler.providers.all, SimpleNamespace(limits=new.autoscaler.limits)
        scheduler.placement = type(new.placement)(scheduler.providers, new.autoscaler)
        scheduler.engines[0].answers, scheduler.engines[0].down_since_s = not scheduler.engine.is_down, scheduler._down_since_s
    pairs = [(scheduler, new), (scheduler.engine.profile, new.engine.profile), (scheduler.guard.limits, new.autoscaler.limits)]
    for table in ("setting", "terms", "net", "node", "profile", "engine", "row", "request", "quoter", "reputation"):
        pairs += [(record, getattr(new.world, table)[0]) for record in getattr(world, table)]
    pairs += [(engine.node, new.node) for engine in scheduler.engines]
    pairs += [(engine.row, new.engines[0].row) for engine in scheduler.engines]
    is_before_targets = not hasattr(scheduler.node, "down")
    for old, model in pairs:
        for name in getattr(model, "__slots__", None) or vars(model):
            if not hasattr(old, name):
                setattr(old, name, copy(getattr(model, name)))
    if is_before_targets:
        _move_into_records(scheduler)
    if not isinstance(scheduler.guard, type(new.autoscaler)):
        _replace_guard(scheduler, new.autoscaler)


def _replace_guard(scheduler: Any, autoscaler: Any) -> None:
    """Up to 0.5.0, a ReleaseGuard with ModelFleets stood in the place of the Autoscaler."""
    fleets = [SimpleNamespace(members=[one.index for one in old.engines], demand=old.record) for old in scheduler.guard.fleets]
    for fleet in fleets:
        fleet.demand.peers_share = 0.0
    for engine in scheduler.engines:
        engine.node.avoid_until_s = vars(engine).pop("avoid_until_s", 0.0)
        engine.node.published_cost = engine.row.token_cost
    vars(autoscaler).update(vars(scheduler.guard), fleets=fleets, able=scheduler.placement._able, _engines=scheduler.engines)
    scheduler.guard = scheduler.placement.guard = autoscaler
    autoscaler.regroup()


def _move_into_records(scheduler: Any) -> None:
    """Up to 0.4.0, the guard and the engines kept what the rules of the market now keep in each provider's record."""
    guard = scheduler.guard
    guard.fleets = []
    guard.recent_misses = sum(missed << age for age, missed in enumerate(reversed(vars(guard).pop("_missed", ()))))
    starts = vars(guard).pop("_starts", {})
    for engine in scheduler.engines:
        node, own = engine.node, vars(engine)
        node.down, node.keep_until_s, node.experience = (
            int(engine.load.is_down),
            own.pop("keep_until_s", 0.0),
            own.pop("experience", 0.0),
        )
        recent_s = [*starts.get(engine.index, ())][-len(node.started_s) :]
        node.starts, node.started_s[: len(recent_s)] = len(recent_s), recent_s


def _move_into_parts(scheduler: Any) -> None:
    """Up to 0.10.0, the scheduler held the state of all its parts. Earlier releases lack some of the attributes."""
    scheduler.autoscaler = scheduler.guard
    scheduler.own_engines = scheduler.providers
    _name_parts_in_placement(scheduler)
    slots = scheduler.slots
    scheduler.create_parts()
    scheduler.slots.update(slots)
    moves = {
        scheduler.requests: {"_ids": "ids", "_limits": "max_tokens", "_patient": "patient", "_renew_s": "renew_s"},
        scheduler.market_router: {"_shares": "shares", "_deferred_shares": "deferred_shares", "_answer_tokens": "answer_tokens"},
        scheduler.peer_router: {"_only_at": "candidates", "_quoted": "quoted", "_accepted_s": "accepted_s"},
        scheduler.hosting: {"_income": "income"},
        scheduler.duels: {"_duels": "ids"},
    }
    for part, names in moves.items():
        for old, new in names.items():
            if old in vars(scheduler):
                setattr(part, new, vars(scheduler).pop(old))


def _add_make_or_buy(scheduler: Scheduler) -> None:
    scheduler.autoscaler.limits.make_or_buy = False
    for engine in scheduler.engines:
        clear_fields(engine.node, dtype_of(Bills))


def _add_learned_quotes(scheduler: Scheduler) -> None:
    scheduler.world.quoter[SELF].is_learned = 0
    for request in scheduler.world.request:
        request.wants_formula = 0
    for reputation in scheduler.world.reputation:
        reputation.uses_formula = 0


def _name_parts_in_placement(scheduler: Scheduler) -> None:
    scheduler.placement.own_engines = scheduler.own_engines
    scheduler.placement.autoscaler = scheduler.autoscaler


def _add_measured_load(scheduler: Scheduler) -> None:
    scheduler.autoscaler.limits.starts_warm = False
    scheduler.requests.priced_prompts = {}
    scheduler.own_engines.uses_formula = False
    for engine in scheduler.engines:
        engine.queue_inside = 0
        engine.node.hit_share = 0.0
        engine.unknown_until_s = 0.0


def _add_never_forwards(scheduler: Scheduler) -> None:
    scheduler.autoscaler.limits.never_forwards = False
    for engine in scheduler.engines:
        engine.never_forwards = False


def _add_handover_and_refunds(scheduler: Scheduler) -> None:
    scheduler.requests.refunds = DemandRefunds()
    scheduler.requests.uncounted = {}
    scheduler.autoscaler.limits.as_trained = scheduler.autoscaler.limits.formula_inside = False
    for engine in scheduler.engines:
        engine.node.as_trained = engine.node.formula_inside = engine.node.handed_over = engine.node.is_outside = 0
        engine.has_standby_levels = engine.is_switched_by_standby = False


def _add_price_check(scheduler: Scheduler) -> None:
    scheduler.autoscaler.limits.checks_prices = False
    for engine in scheduler.engines:
        engine.node.checks_prices = 0
    for request in scheduler.world.request:
        request.undiscounted = [0.0] * len(request.ask)
        request.own_price = 0.0


MIGRATIONS = {
    1: _add_missing_fields,
    2: _move_into_parts,
    3: _add_make_or_buy,
    4: _add_learned_quotes,
    5: _name_parts_in_placement,
    6: _add_measured_load,
    7: _add_never_forwards,
    8: _add_handover_and_refunds,
    9: _add_price_check,
}
"""The step that leads to each state revision; a header without one has revision 0. Add a step when an attribute changes."""
STATE_REVISION = max(MIGRATIONS)
