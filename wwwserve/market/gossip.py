"""What a provider publishes about itself, and what it believes about its peers."""

from collections.abc import Sequence

from wwwserve.market import capacity, engine_model, membership, payment, pricing, provider, selection
from wwwserve.market.autoscaler import merit_order, reserve
from wwwserve.market.jit import hot, jit
from wwwserve.market.queues import GOSSIP, MARKET, NONE, next_uniform
from wwwserve.market.quotes import Tables


@jit
def peer_row(w: Tables, g: int, peer: int) -> int:
    """Index of the membership row of provider g about a peer."""
    return g * w.setting[0].providers + peer - w.node[g].first


@jit
def write_heartbeat(w: Tables, g: int, now: float, step: int) -> None:
    """Write the row that provider g publishes about itself, and increase its version by `step`."""
    engine_model.advance(w.engine[g], w.profile[g], w.request, now)
    provider.fill_heartbeat(w.row[peer_row(w, g, g)], w.node[g], w.engine[g], w.profile[g], now, step)
    capacity.publish(w.row[peer_row(w, g, g)], w.node[g])


@jit
def begin_gossip(w: Tables, g: int, now: float) -> int:
    """Begin a gossip round of provider g: write its heartbeat and return a gossip partner, or NONE when there is no peer."""
    write_heartbeat(w, g, now, 1)
    first = w.node[g].first
    providers = w.setting[0].providers
    partner = membership.pick_gossip_peer(w.row, g * providers, providers, g - first, next_uniform(w, g, GOSSIP))
    return NONE if partner == NONE else first + partner


@jit
def end_gossip(w: Tables, g: int, now: float) -> None:
    """End a gossip round of provider g: detect failed peers, and aggregate the view of the market."""
    terms = w.terms[0]
    providers = w.setting[0].providers
    first_row = g * providers
    mine = g - w.node[g].first
    for peer in range(providers):
        if peer != mine:
            membership.detect_failure(w.row[first_row + peer], now, terms.suspect_s, terms.gone_s)
    provider.estimate_capacity(w.node[g], w.profile[g])
    aggregate_peers(w, g, now)


@jit
def aggregate_peers(w: Tables, g: int, now: float) -> None:
    """Sum up what provider g believes about the market."""
    first = w.node[g].first
    providers = w.setting[0].providers
    provider.aggregate_peers(w.node[g], w.row, g * providers, w.account, first, providers, g - first, now)
    if w.terms[0].observation_version > 2:
        survey_capacity(w, g, now)


@jit
def survey_capacity(world: Tables, index: int, now: float) -> None:
    """Estimate the goodput of a provider's engine, and sum up that of its peers."""
    node, providers = world.node[index], world.setting[0].providers
    capacity.estimate(node, world.profile[index])
    capacity.survey(node, world.row, index * providers, providers, index - node.first, now)
    terms = world.terms[0]
    if terms.payment_rule:
        markup_range = terms.level_markup[0], terms.level_markup[terms.price_count - 1]
        pricing.survey(node, world.row, index * providers, providers, index - node.first, markup_range)
    if node.target > 0.0:
        price_micro = payment.reserve_micro(world.terms[0], int(node.mean_prompt), int(node.mean_forecast), 1)
        credit_micro = world.account[index].credit_micro
        reserve.record_credit(node, credit_micro, terms)
        can_pay = credit_micro >= price_micro and not reserve.is_short_of_credit(node)
        peers = range(index * providers, (index + 1) * providers)
        own_row = peer_row(world, index, index)
        merit_order.survey(node, world.profile[index], world.row, world.candidate, peers, own_row, can_pay, now)


@jit
def is_lost(w: Tables, g: int, r: int) -> bool:
    """Whether provider g believes the executor of request r gone, or restarted since it took the work."""
    row = w.row[peer_row(w, g, w.request[r].executor)]
    return row.status == membership.DEAD or row.version // membership.INCARNATION > w.request[r].incarnation


@hot
def peers_of(world: Tables, index: int) -> range:
    """All providers of a provider's network."""
    first = world.node[index].first
    return range(first, first + world.setting[0].providers)


@hot
def begin_draws(world: Tables, index: int, excluded: Sequence[int], count: int, tier: int) -> None:
    """Prepare `draw_peer` for the peers that host a tier (< 0: for all), without the first `count` of `excluded`."""
    peers, model = peers_of(world, index), world.node[index].named_model
    first_row = index * world.setting[0].providers
    selection.sum_stakes(world.stake_sums, world.account, world.row, peers, first_row, world.terms[0].min_stake_micro, tier, model)
    for slot in range(count):
        selection.exclude(world.stake_sums, peers, excluded[slot])


@hot
def draw_peer(world: Tables, index: int) -> int:
    """Draw a peer by stake that has not been drawn since `begin_draws`, or NONE."""
    peers = peers_of(world, index)
    peer = selection.sample_by_stake(world.stake_sums, peers, next_uniform(world, index, MARKET))
    selection.exclude(world.stake_sums, peers, peer)
    return peer
