"""Conversations: turns whose prompts extend the turn before. Turns arrive on schedule, whenever the answers come."""

import math

from wwwserve.envs.sim.state import Session, SimTables
from wwwserve.market.jit import jit
from wwwserve.market.queues import LENGTH, NONE, Request, next_uniform, send

NEXT_TURN = -1
"""Kind of the message that wakes a session; it carries the session's number in place of a request."""


@jit
def session_of(world: SimTables, origin: int, number: int) -> Session:
    slots = world.setting[0].sessions
    return world.session[world.node[origin].network * slots + number % slots]


@jit
def lognormal(world: SimTables, origin: int, sigma: float) -> float:
    """Draw a factor whose median is 1."""
    radius = math.sqrt(-2.0 * math.log(next_uniform(world, origin, LENGTH)))
    return math.exp(sigma * (radius * math.cos(math.tau * next_uniform(world, origin, LENGTH))))


@jit
def plan_next_turn(world: SimTables, origin: int, request: Request, now: float) -> None:
    """Make a generated request a turn of its session, or the first of a new one, and schedule the turn after it."""
    network = world.net[world.node[origin].network]
    if request.session == 0:
        network.sessions += 1
        request.session = network.sessions
    session = session_of(world, origin, request.session)
    session.kind = world.driver[origin].kind
    kind = world.kind[session.kind]
    session.shared_tokens = request.prompt_tokens
    added = min(kind.new_tokens * lognormal(world, origin, kind.new_tokens_sigma), kind.max_context)
    session.prompt_tokens = request.prompt_tokens + 1 + int(added)
    due_s = now + kind.pause_s * lognormal(world, origin, kind.pause_sigma)
    goes_on = next_uniform(world, origin, LENGTH) * kind.turns > 1.0
    if goes_on and session.prompt_tokens + kind.max_tokens <= kind.max_context and due_s < world.setting[0].arrivals_until_s:
        send(world, world.node[origin].network, due_s, NEXT_TURN, request.session, origin)


@jit
def remember_host(world: SimTables, request: Request, host: int) -> None:
    """Note who executes a turn."""
    if request.session != 0:
        session_of(world, request.origin, request.session).host = host


@jit
def recall_host(world: SimTables, request: Request) -> None:
    """Tell a new request who executed the turn before it."""
    request.warm_host = session_of(world, request.origin, request.session).host if request.session != 0 else NONE
    remember_host(world, request, request.origin)
