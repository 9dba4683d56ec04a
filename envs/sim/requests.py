"""Outcomes of users' requests: answered, missed or failed. Each request is counted once and has one row in the log."""

from wwwserve.envs.demand.workload import forecaster
from wwwserve.envs.sim.estimator import classes_of
from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.market import answer_lengths
from wwwserve.market.action import TIERS
from wwwserve.market.deadlines import meets_token_objectives
from wwwserve.market.forecast import record_answer
from wwwserve.market.jit import jit
from wwwserve.market.market_config import MICRO
from wwwserve.market.queues import HONEST, NEVER, NONE, USER, free_request


@jit
def _add_due(w, g, r):
    """Put a new request among those of provider g that have a deadline ahead, by tier: it is the last of its tier."""
    driver = w.driver[g]
    request = w.request[r]
    previous = driver.due_tail[request.tier]
    request.due_previous = previous
    request.due_next = NONE
    if previous == NONE:
        driver.due_head[request.tier] = r
    else:
        w.request[previous].due_next = r
    driver.due_tail[request.tier] = r
    driver.due_s = min(driver.due_s, request.deadline_s)


@jit
def _drop_due(w, g, r):
    """Remove a request from those of provider g that have a deadline ahead."""
    driver = w.driver[g]
    request = w.request[r]
    if request.due_previous == NONE:
        driver.due_head[request.tier] = request.due_next
    else:
        w.request[request.due_previous].due_next = request.due_next
    if request.due_next == NONE:
        driver.due_tail[request.tier] = request.due_previous
    else:
        w.request[request.due_next].due_previous = request.due_previous


@jit
def open_request(w: SimTables, g: int, r: int, now: float) -> None:
    """Open an own request of provider g: set its deadline and add its row to the log."""
    net = w.net[w.node[g].network]
    request = w.request[r]
    slo_s = w.node[g].tier_slo_s[request.tier]
    request.arrival_s = now
    request.deadline_s = now + slo_s
    request.answered = 0
    request.missed = 0
    request.moved = 0
    request.log_row = NONE
    _add_due(w, g, r)
    net.arrived += 1
    log = w.setting[0].log
    if net.logged < log:
        request.log_row = w.node[g].network * log + net.logged
        net.logged += 1
        _write_row(w.log[request.log_row], w.node[g].network, g - w.node[g].first, request, slo_s)
        w.log[request.log_row].max_tokens = request.max_tokens if w.kind[request.workload].sends_max_tokens == 1 else 0
        w.log[request.log_row].application = 1 + request.workload


@jit
def _write_row(row, n, p, request, slo_s):
    row.network = n
    row.origin = p
    row.executor = p
    row.arrival_s = request.arrival_s
    row.prompt_tokens = request.prompt_tokens
    row.output_tokens = request.output_tokens
    row.forecast_tokens = request.forecast_tokens
    row.latency_s = float("inf")
    row.ttft_s = float("inf")
    row.slo_s = slo_s
    row.status = 0
    row.delegated = 0
    row.tier = request.tier
    row.ttft_slo_s = request.ttft_slo_s
    row.tpot_slo_s = request.tpot_slo_s
    row.session = request.session
    row.shared_tokens = request.shared_tokens
    row.seller = NONE
    row.buyer = request.buyer
    row.price = row.value = 0.0


@jit
def _mark_missed(w, g, request):
    """Count a request of provider g as missed, once. Providers are rewarded only for their own users."""
    if request.missed == 0 and request.buyer == 0:
        w.driver[g].missed += 1
        w.latency[g] += 1.0
    request.missed = 1


@jit
def record_sale(world: SimTables, request: SimRequest, seller: int, paid_micro: int) -> None:
    world.driver[seller].sales += 1
    world.driver[seller].revenue_micro += paid_micro
    if request.log_row != NONE:
        world.log[request.log_row].price = paid_micro / MICRO


@jit
def record_holder(world: SimTables, request: SimRequest, host: int) -> None:
    """Name the provider that now holds a user's request, which stays its executor if no answer comes."""
    if request.kind == USER and request.answered == 0 and request.log_row != NONE:
        world.log[request.log_row].executor = host - world.node[host].first


@jit
def record_seller(world: SimTables, request: SimRequest, seller: int) -> None:
    """Name the peer that has answered a user's request."""
    if request.log_row != NONE:
        row = world.log[request.log_row]
        row.seller = row.executor = seller - world.node[seller].first
        row.delegated = 1


@jit
def as_asked(request):
    """Undo what an executor has spared itself of a request, which goes to another."""
    request.output_tokens += request.spared_tokens
    request.forecast_tokens += request.spared_forecast
    request.spared_tokens = 0
    request.spared_forecast = 0
    request.careless = HONEST


@jit
def complete_request(w: SimTables, r: int, executor: int, answered_s: float, first_token_s: float, is_right: bool = True) -> None:
    """Record the answer to a user's request; further answers are ignored. A wrong one counts as a failure."""
    request = w.request[r]
    if request.answered == 1:
        return
    request.answered = 1
    g = request.origin - request.moved
    record_answer(forecaster(w, g), request.tier, request.output_tokens, request.max_tokens)
    if w.setting[0].length_classes > 0:
        answer_lengths.record_answer(classes_of(w, g, request), request.output_tokens, request.max_tokens)
    latency = answered_s - request.arrival_s
    if request.missed == 0:
        _drop_due(w, g, r)
    ttft_s = first_token_s - request.arrival_s
    is_prompt = meets_token_objectives(ttft_s, latency, request.output_tokens, request.ttft_slo_s, request.tpot_slo_s)
    if not (is_right and is_prompt and latency <= request.deadline_s - request.arrival_s):
        _mark_missed(w, g, request)
    elif request.buyer == 0:
        w.driver[g].attained += 1
        w.latency[g] += latency / (request.deadline_s - request.arrival_s)
    net = w.net[w.node[g].network]
    net.answered += 1 if is_right else 0
    net.failed += 0 if is_right else 1
    if request.log_row != NONE:
        row = w.log[request.log_row]
        row.executor = executor - w.node[g].first
        if is_right:
            row.latency_s = latency
            row.ttft_s = ttft_s
        row.status = 1 if is_right else 2
        row.delegated = 1 if executor != g and request.buyer == 0 else 0


@jit
def fail_request(w, r):
    """Record a user's request as failed, unless it was answered, and free its slot."""
    request = w.request[r]
    g = request.origin - request.moved
    net = w.net[w.node[g].network]
    if request.answered == 0:
        request.answered = 1
        if request.missed == 0:
            _drop_due(w, g, r)
        _mark_missed(w, g, request)
        net.failed += 1
        if request.log_row != NONE:
            w.log[request.log_row].status = 2
    free_request(w, w.node[g].network, r)


@jit
def expire_deadlines(w, g, now):
    """Count every own request of provider g whose deadline has passed as a miss."""
    driver = w.driver[g]
    if driver.due_s > now:
        return
    driver.due_s = NEVER
    for tier in range(TIERS):
        r = driver.due_head[tier]
        while r != NONE and w.request[r].deadline_s <= now:
            _drop_due(w, g, r)
            _mark_missed(w, g, w.request[r])
            r = driver.due_head[tier]
        if r != NONE:
            driver.due_s = min(driver.due_s, w.request[r].deadline_s)
