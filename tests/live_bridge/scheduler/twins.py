"""Gives the schedulers' harness the state and the requests of a simulated market, so that both can be compared exactly."""

import copy

from benchmarks.virtual_schedulers.network import Network
from live_bridge.tools.traffic.scenario import RequestSpec
from wwwserve.market.queues import delay_s


def network_like(batch):
    world, providers = batch.world, range(batch.providers)
    delays = [[delay_s(world, one, other) for other in providers] for one in providers]
    return Network(batch.terms, copy.deepcopy(world.account), delays, is_exact=True)


def inherit_engine(world, simulated, index):
    world.profile[0] = copy.copy(simulated.profile[index])
    world.engine[0] = copy.deepcopy(simulated.engine[index])


def inherit(scheduler, simulated, index, fields):
    """Copy a provider's engine, its view of its peers, and some fields of its record."""
    inherit_engine(scheduler.world, simulated, index)
    size = len(simulated.node)
    for peer in range(size):
        place = scheduler.peers.index_of(str(peer))
        scheduler.world.row[place] = copy.deepcopy(simulated.row[index * size + peer])
    for name in fields:
        setattr(scheduler.node, name, copy.copy(getattr(simulated.node[index], name)))


def logged_requests(batch, first=0):
    for row in batch.world.log[first : batch.world.net[0].logged]:
        yield RequestSpec(row.arrival_s, row.origin, row.prompt_tokens, row.output_tokens, row.forecast_tokens, row.slo_s, row.tier)
