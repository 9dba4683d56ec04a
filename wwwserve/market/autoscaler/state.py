"""What the autoscaler knows: one owner's engines, their demand, and the owner's limits."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, NamedTuple, Protocol

from wwwserve.market.action import TIERS
from wwwserve.market.decoding import Engine
from wwwserve.market.jit import dtype_of, jit
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import RELEASED, REMEMBERED_STARTS, SERVING, Provider, Shapes
from wwwserve.market.queues import Request

HOUR_S = 3600.0
RECENT_MINUTES, MINUTES = 10, 30
"""Windows of the peaks."""
NO_LIMITS: dict[str, Any] = {"min_running": 0, "min_attainment": 0.0, "all_on_s": 0.0, "max_starts_per_hour": 1_000_000}
"""Those of a simulated provider."""


class Limits(Protocol):
    """A node's settings under `capacity`, or a scenario's under `front_door`."""

    min_running: int
    min_attainment: float
    all_on_s: float
    max_starts_per_hour: int
    target_attainment: float  # 0 = none: a miss has a fixed worth, and there is no floor
    floor_headroom: float


class Outcomes(Protocol):
    recent_misses: int  # a bit for each of the last JUDGED requests, the latest lowest


class FleetDemand(Shapes):
    age_s: float
    arrivals: Annotated[list[int], TIERS]  # since the last tick
    tier_rate: Annotated[list[float], TIERS]  # requests per s, averaged over SLOW_S
    hourly_rate: float  # requests per s, averaged over an hour
    idle_s: float  # since the last request
    ttft_s: float  # objective of the latest request that had one
    load: float  # averaged over FAST_S
    slow_load: float
    fill: float  # share of all engines' places or KV caches that requests need, averaged over FAST_S
    context: float  # prompt tokens of conversations that arrive in a minute, over all KV caches
    minute: int
    minute_loads: Annotated[list[float], MINUTES]  # the highest `load` of each minute, a ring
    minute_fills: Annotated[list[float], MINUTES]
    recent_peak: float  # of `load`, in RECENT_MINUTES
    long_peak: float  # in MINUTES
    fill_peak: float  # of `fill`, in RECENT_MINUTES
    request_s: float  # time of an average engine that a request takes at full goodput
    caution: float  # doublings of the worth of a miss
    miss_share: float  # averaged over the requests of about SLOW_S
    saving_s: float  # until when an engine was not serving
    excess_misses: float
    is_unreachable: int  # 1: attainment is below the target although all engines serve
    peers_share: float  # of the fleet's goodput that peers can replace


DEMAND = dtype_of(FleetDemand)


class FleetState(NamedTuple):
    """Some engines of one owner. An engine is named by its index in the first three tables."""

    node: Sequence[Provider]
    engine: Sequence[Engine]
    profile: Sequence[EngineProfile]
    request: Sequence[Request]
    members: Sequence[int]
    replicas: Sequence[Sequence[int]]  # the engines of each model
    able: Mapping[int, Sequence[int]] | None  # the engines that can execute a request, unless all can
    demand: FleetDemand
    limits: Limits
    is_provider: bool  # its policy weighs GPU time against a market's prices, so it may buy and sell capacity


@jit
def has_floor(fleet: FleetState) -> bool:
    """Whether the floor keeps a fleet's target. For a provider's only engine the reserve does, and for several engines both do."""
    return fleet.limits.target_attainment > 0.0 and not (len(fleet.members) == 1 and fleet.node[0].target > 0.0)


@jit
def able_for(able: Mapping[int, Sequence[int]] | None, request: int, members: Sequence[int]) -> Sequence[int]:
    if able is None:  # numba drops the other branch only if this is an argument
        return members
    return able.get(request, members)


@jit
def is_committed(node: Provider) -> bool:
    return node.withdrawn == 0 and node.down == 0 and node.overdue == 0


@jit
def is_serving(node: Provider) -> bool:
    return is_committed(node) and node.power == SERVING


@jit
def has_started(node: Provider, count: int, now: float) -> bool:
    """Whether an engine has started `count` times within the last hour."""
    return count <= min(node.starts, REMEMBERED_STARTS) and node.started_s[(node.starts - count) % REMEMBERED_STARTS] > now - HOUR_S


@jit
def token_price(node: Provider) -> float:
    """What ranks engines by the cost of their work."""
    return node.price / node.share if node.share > 0.0 else node.token_cost


@jit
def is_gpu_taken(fleet: FleetState, index: int) -> bool:
    gpu = fleet.node[index].gpu
    for other in fleet.members:
        if gpu > 0 and other != index and fleet.node[other].gpu == gpu and fleet.node[other].power != RELEASED:
            return True
    return False
