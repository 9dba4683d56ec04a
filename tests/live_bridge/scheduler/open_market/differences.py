"""The intended differences between a node and a simulated provider. Run this module to print the manual's table.

Each has a function that removes it from the comparison, by changing the simulator's plain Python rules or the node's settings.
"""

from collections.abc import Callable
from typing import NamedTuple

from live_bridge.scheduler import autoscaler
from live_bridge.scheduler.hosting import Hosting
from tests.live_bridge.scheduler.open_market import twin
from wwwserve.envs.sim import events, membership, step, transport
from wwwserve.envs.sim.front_door import fleet_of
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market import pacing, payment, power, protocol, quotes
from wwwserve.market.autoscaler import decide
from wwwserve.market.provider import RELEASED, SERVING, STARTING
from wwwserve.market.queues import GIVE_UP, QUEUED


def wrap(patch, module, name):
    """Replace a function by the decorated one, which gets the original as its first argument."""
    original = getattr(module, name)
    return lambda wrapper: patch.setattr(module, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))


def skip_warm_up(patch):
    patch.setattr(autoscaler.Autoscaler, "awaits_demand", False)
    patch.setattr(autoscaler, "FIRST_DEMAND_S", 0.0)


def survey_on_all_news(patch):
    def gossip_round(world, index, now):
        partner = protocol.begin_gossip(world, index, now)
        protocol.end_gossip(world, index, now)
        membership._exchange(world, index, partner, now)
        protocol.aggregate_peers(world, index, now)
        protocol.aggregate_peers(world, partner, now)
        world.driver[index].gossip_next_s = now + world.terms[0].gossip_s

    patch.setattr(events, "gossip_round", gossip_round)


def _admit(world, index, now):
    protocol.admit_to_engine(world, index, now)
    set_wake(world, index)


def move_upkeep_before_decision(patch):
    def run_ticks(world, network):
        for tick in range(world.setting[0].ticks):
            now = events.time_of(world, network) + tick + 1.0
            events.run_until(world, network, now)
            for index in events.providers_of(world, network):
                events.after_tick(world, index, now)
                stake_change = protocol.before_tick(world, index, now, 1.0)
                protocol.review_queue(world, index, now)
                _admit(world, index, now)
                with patch.context() as upkeep:
                    upkeep.setattr(protocol, "before_tick", lambda *_, change=stake_change: change)
                    events.before_tick(world, index, now)
        world.net[network].step += 1

    patch.setattr(step, "run_ticks", run_ticks)


def _date_starts_by_their_end(patch):
    """A node counts a start until it finds the engine ready, and the simulator until the time that it has drawn."""

    @wrap(patch, power, "update")
    def update(original, node, engine, now):
        was_starting = node.power == STARTING
        original(node, engine, now)
        if was_starting and node.power == SERVING:
            node.ready_s = now


def react_at_once(patch):
    def switch(world, index, now):
        node = world.node[index]
        if node.power == RELEASED and node.target:
            decide.keep_reserve(fleet_of(world, 0, [index]), index, now)
        power.update(node, world.engine[index], now)

    def start_if_queued(world, slot, now):
        request = world.request[slot]
        if request.state == QUEUED and not request.set_back and world.node[request.origin].power == RELEASED:
            switch(world, request.origin, now)

    _date_starts_by_their_end(patch)

    @wrap(patch, step, "apply_actions")
    def after_decision(original, world, network, actions):
        original(world, network, actions)
        for index in events.providers_of(world, network):
            switch(world, index, events.time_of(world, network))

    @wrap(patch, protocol, "receive_request")
    def after_arrival(original, world, index, slot, now):
        original(world, index, slot, now)
        if hasattr(world, "driver"):  # nodes call this rule too
            start_if_queued(world, slot, now)

    @wrap(patch, transport, "_deliver_to_origin")
    def after_message(original, world, kind, slot, peer, now):
        origin = original(world, kind, slot, peer, now)
        if kind == GIVE_UP and world.node[origin].queued:
            _admit(world, origin, now)
        elif kind in (protocol.QUOTES, protocol.DECLINED):
            start_if_queued(world, slot, now)
        return origin


def abort_starts_during_offers(patch):
    patch.setattr(autoscaler, "_awaits_quotes", lambda _engine: False)


def bind_rates_at_quote(patch):
    rates = {}

    @wrap(patch, quotes, "bid")
    def bid(original, world, host, request, now):
        cost, ask, congestion = original(world, host, request, now)
        if cost < quotes.NO_QUOTE:
            job = payment.job_of(world.terms[0], world.node[host], world.profile[host], request, 0.0)
            sale = world.terms[0], world.node[host], world.quoter[host], job
            rates[host, request.log_row] = payment.rates_of(*sale, max(ask, payment.price_of(*sale, 0.0, 0.0)), 0.0)
        return cost, ask, congestion

    patch.setattr(quotes, "rates_for", lambda _world, host, request, *_: rates[host, request.log_row])


def count_income_when_sent(patch):
    @wrap(patch, transport, "send")
    def send(original, world, network, time_s, kind, slot, peer):
        original(world, network, time_s, kind, slot, peer)
        if kind == protocol.RESULT and time_s <= world.request[slot].deadline_s:
            world.node[peer].income_micro += world.request[slot].bill_micro

    @wrap(patch, transport, "_pay")
    def pay(original, world, request, seller):
        original(world, request, seller)
        world.node[seller].income_micro -= request.bill_micro


def reject_nothing(patch):
    @wrap(patch, twin, "scheduler_config")
    def scheduler_config(original, *args, **kwargs):
        return original(*args, **kwargs)._replace(max_waiting=None)


def trust_the_estimate(patch):
    @wrap(patch, autoscaler.Autoscaler, "regroup")
    def regroup(original, self):
        original(self)
        for node in self.all.node:
            node.needs_evidence = 0


def pace_for_usual_answers(patch):
    patch.setattr(pacing, "_LONG_ANSWER", pacing.USUAL_ANSWER)


def count_the_whole_age(patch):
    @wrap(patch, Hosting, "consider")
    def consider(original, hosting, offer, now):
        late_s = max(-offer.remaining_s, 0.0)
        longer_s = [slo_s and slo_s + late_s for slo_s in hosting.config.slo_s]
        with patch.context() as overdue:
            overdue.setattr(hosting, "config", hosting.config._replace(slo_s=longer_s))
            return original(hosting, offer, now)


class Difference(NamedTuple):
    name: str
    simulator: str
    node: str
    remove: Callable | None = None  # None: it lies outside the scheduler, and the harness gives both sides the simulator's way


DIFFERENCES = (
    Difference(
        "warm-up",
        "follows the policy from the first step, and knows the mean size of requests",
        f"follows it after the market's first demand, and {autoscaler.FIRST_DEMAND_S:g} s later if it can release an engine",
        skip_warm_up,
    ),
    Difference("market view", "updates it once per gossip round", "also updates it whenever gossip arrives", survey_on_all_news),
    Difference(
        "tick order",
        "applies the reserve and moves stake right after a decision",
        "does so on its own timer, up to one tick later",
        move_upkeep_before_decision,
    ),
    Difference(
        "reaction time",
        "starts and releases engines only at ticks",
        "acts as soon as the policy decides, or a request queues or is given up",
        react_at_once,
    ),
    Difference(
        "aborted starts",
        "without a target, aborts a start while its waiting requests are offered again",
        "continues the start until a peer has taken them",
        abort_starts_during_offers,
    ),
    Difference(
        "rates",
        "derives them from the capped ask when the offer arrives",
        "signs them with the quote, uncapped, so that a false forecast cannot lower them",
        bind_rates_at_quote,
    ),
    Difference(
        "income", "counts it when the answer reaches the buyer", "counts it when it sends the answer", count_income_when_sent
    ),
    Difference(
        "rejections",
        "gives a request up at its deadline",
        "may ask idle peers, and rejects it once a miss is forecast or the queue is full; one without a deadline keeps waiting",
        reject_nothing,
    ),
    Difference(
        "admission evidence",
        "holds a request back if the engine model is full",
        "does so only if measurements confirm its estimate",
        trust_the_estimate,
    ),
    Difference(
        "pacing",
        f"protects answers of up to {pacing._LONG_ANSWER:g} times the forecast",
        f"up to {pacing.USUAL_ANSWER:g} times, since real lengths have a heavy tail",
        pace_for_usual_answers,
    ),
    Difference(
        "overdue offers",
        "knows the age of a peer's request",
        "counts at most the tier's objective as its age, since a peer can claim any",
        count_the_whole_age,
    ),
    Difference("engine state", "reads it exactly", "estimates it from metrics and streams, which arrive with a delay"),
    Difference("escrow", "covers the exact prompt", "adds a margin, since only the engine counts the prompt's tokens"),
    Difference("gossiped markup", "is exact", "is rounded to two decimals"),
)


def table():
    rows = [f"| {one.name} | {one.simulator} | {one.node} |" for one in DIFFERENCES]
    return "\n".join(["| difference | simulator | node |", "|---|---|---|", *rows])


if __name__ == "__main__":
    print(table())
