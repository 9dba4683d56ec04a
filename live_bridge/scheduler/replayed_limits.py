"""The limits of a default node of release 0.6.0, which its event logs need. Its target only watched while several peers traded."""

from collections.abc import Sequence
from dataclasses import replace

from live_bridge.scheduler.engines import OwnEngine
from live_bridge.scheduler.events import LimitsConfigured
from wwwserve.market.autoscaler.demand import MAX_CAUTION_TO_BUY, NO_DEMAND_TPS
from wwwserve.market.autoscaler.state import NO_LIMITS, FleetDemand, has_started


def limits_in_force(limits: LimitsConfigured, engines: Sequence[OwnEngine], demand: FleetDemand, now: float) -> LimitsConfigured:
    node = engines[0].node
    is_default = len(engines) == 1 and engines[0].world.terms[0].payment_rule and limits == replace(limits, **NO_LIMITS)
    is_busy = node.peers_alive + node.peers_withdrawn > 1 and sum(node.market_demand) > NO_DEMAND_TPS
    trusts_peers = demand.caution < MAX_CAUTION_TO_BUY and not has_started(node, count=2, now=now)
    return replace(limits, target_attainment=0.0) if is_default and is_busy and trusts_peers else limits
