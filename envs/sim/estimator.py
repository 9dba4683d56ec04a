"""Gives simulated providers a node's forecasts of answer lengths (`env.size_estimator`). Each workload is an application."""

from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.market import answer_lengths, capacity, engine_model
from wwwserve.market.action import TIERS
from wwwserve.market.answer_lengths import PROMPT_CLASSES, SURVEY_S
from wwwserve.market.autoscaler import decide
from wwwserve.market.jit import jit
from wwwserve.market.queues import USER


@jit
def _first_row(world: SimTables, origin: int) -> int:
    """A provider has a row for each tier, and then for each workload one, followed by those of its prompt sizes."""
    setting = world.setting[0]
    return setting.length_classes * (world.node[origin].first if setting.front_door == 1 else origin)


@jit
def _rows_of(world: SimTables, network: int) -> range:
    count = world.setting[0].providers * world.setting[0].length_classes
    return range(network * count, (network + 1) * count)


@jit
def classes_of(world: SimTables, origin: int, request: SimRequest) -> answer_lengths.Classes:
    first = _first_row(world, origin)
    application = first + TIERS + request.workload * (1 + PROMPT_CLASSES)
    size = application + 1 + answer_lengths.prompt_class(request.prompt_tokens)
    return world.answers[first + request.tier], world.answers[application], world.answers[size]


@jit
def reset(world: SimTables, network: int) -> None:
    for row in _rows_of(world, network):
        lengths = world.answers[row]
        lengths.count = lengths.running = lengths.outgrowing = 0
        lengths.mean = lengths.ended_tokens = lengths.running_tokens = 0.0


@jit
def survey(world: SimTables, network: int, now: float) -> None:
    """After a tick, count the running answers if that is due. Under a node's limits, unknown demand holds the engines."""
    setting = world.setting[0]
    if setting.length_classes == 0 or now % SURVEY_S >= setting.tick_s:
        return
    for row in _rows_of(world, network):
        world.answers[row].running = 0
        world.answers[row].running_tokens = 0.0
    providers = range(network * setting.providers, network * setting.providers + world.net[network].present)
    for host in providers:
        _count_running(world, host, now)
    for row in _rows_of(world, network):
        answer_lengths.end_survey(world.answers[row])
    for index in providers:
        if (setting.front_door == 1 or world.node[index].target > 0.0) and _is_demand_unknown(world, index):
            decide.hold(world.node[index], now + SURVEY_S + setting.tick_s)
            capacity.shorten_memory(world.node[index])
            capacity.shorten_memory(world.fleet[network])


@jit
def _is_demand_unknown(world: SimTables, index: int) -> bool:
    """Whether a provider doubts its own forecasts, or a buyer whose work it runs has said so of theirs."""
    for tier in range(TIERS):
        if world.answers[_first_row(world, index) + tier].outgrowing > 0:
            return True
    engine = world.engine[index]
    for position in range(engine.running):
        request = world.request[engine.heap[position]]
        if world.answers[_first_row(world, request.origin) + request.tier].outgrowing > 0:
            return True
    return False


@jit
def _count_running(world: SimTables, host: int, now: float) -> None:
    engine = world.engine[host]
    engine_model.advance(engine, world.profile[host], world.request, now)
    for position in range(engine.running):
        request = world.request[engine.heap[position]]
        if request.kind == USER and request.forecast_tokens < request.max_tokens:
            tokens = max(engine.iteration - request.joined + request.generated, 0)
            answer_lengths.record_running(classes_of(world, request.origin - request.moved, request), float(tokens))
