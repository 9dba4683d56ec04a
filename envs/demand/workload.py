"""Workload generation: arrival times, prompt lengths and answer lengths of users' requests."""

from wwwserve.envs.demand.sessions import lognormal, plan_next_turn, session_of
from wwwserve.envs.demand.wave import STEP_S, wave_factor
from wwwserve.envs.sim.estimator import classes_of
from wwwserve.envs.sim.fleets import spec_of
from wwwserve.envs.sim.state import SimRequest, SimTables
from wwwserve.market import answer_lengths
from wwwserve.market.forecast import forecast_output
from wwwserve.market.jit import hot, jit
from wwwserve.market.provider import Provider
from wwwserve.market.queues import BURST, GAP, LENGTH, NEVER, RNG_STREAMS, next_uniform
from wwwserve.market.rng import exponential, gamma, uniform


@jit
def _gap(w, g, shape):
    """The next gap between arrivals in units of its mean: exponential, or Gamma with a given shape."""
    if shape == 1.0:
        return exponential(next_uniform(w, g, GAP))
    node = w.node[g]
    value, draw = gamma(w.net[node.network].key, node.first_stream + GAP, node.draws[GAP], shape)
    node.draws[GAP] = draw
    return value


@jit
def switch_burst(w, g, spec, driver):
    """Begin or end a burst and draw how long the new state lasts."""
    driver.bursting = 1 - driver.bursting
    mean = spec.burst_s if driver.bursting == 1 else spec.calm_s
    driver.toggle_s += mean * exponential(next_uniform(w, g, BURST))


@jit
def _burst_weight(spec, bursting):
    """Rate multiplier of a two-state modulated process whose mean is 1."""
    mean = (spec.burst_factor * spec.burst_s + spec.calm_s) / (spec.burst_s + spec.calm_s)
    return (spec.burst_factor if bursting == 1 else 1.0) / mean


@jit
def next_arrival_s(w, g, now):
    """Arrival time of the next own request of provider g after `now` (s), or NEVER.

    method   a gap of unit mean is used up at the current rate: piecewise constant, times the burst state and the wave
    """
    setting = w.setting[0]
    spec = spec_of(w, g)
    driver = w.driver[g]
    if spec.trace_count > 0:
        return _next_of_trace(w, spec, driver, now, setting.arrivals_until_s)
    if spec.burst_factor != 1.0:
        while driver.toggle_s <= now:  # apply the burst switches that occurred while the provider was offline
            switch_burst(w, g, spec, driver)
    left = _gap(w, g, spec.gap_shape)
    t = now
    k = 0
    while k < driver.segments and driver.until_s[k] <= t:
        k += 1
    while k < driver.segments and t < setting.arrivals_until_s:
        rate = driver.rate[k]
        end = driver.until_s[k]
        if spec.burst_factor != 1.0:
            rate *= _burst_weight(spec, driver.bursting)
            end = min(end, driver.toggle_s)
        if setting.wave_points > 0:
            rate *= wave_factor(w, w.net[w.node[g].network], t, g - w.node[g].first)
            end = min(end, STEP_S * (int(t / STEP_S) + 1))
        if rate * (end - t) >= left:
            t += left / rate
            return t if t < setting.arrivals_until_s else NEVER
        left -= rate * (end - t)
        t = end
        if spec.burst_factor != 1.0 and end == driver.toggle_s:
            switch_burst(w, g, spec, driver)
        if end == driver.until_s[k]:
            k += 1
    return NEVER


@jit
def _next_of_trace(w, spec, driver, now, until_s):
    """The next row of a trace; rows from times when the provider was offline are skipped."""
    while driver.trace_place < spec.trace_count and w.trace[spec.trace_first + driver.trace_place].arrival_s < now:
        driver.trace_place += 1
    if driver.trace_place >= spec.trace_count:
        return NEVER
    time_s = w.trace[spec.trace_first + driver.trace_place].arrival_s
    return time_s if time_s < until_s else NEVER


@jit
def _quantile_row(w, table, u):
    """Row of a quantile table at or below u, and how far u lies towards the next one, in [0, 1]."""
    rows = w.setting[0].length_rows
    first = table * rows
    low = 0
    span = rows - 1
    while span > 1:
        half = span >> 1
        low += half * (w.length[first + low + half].p <= u)  # a product, since no processor predicts this branch
        span -= half
    left = w.length[first + low].p
    return first + low, (u - left) / (w.length[first + low + 1].p - left)


@hot
def _kind_weight(w, g, kind, now):
    """Weight of a kind of demand in the mix of a network: it moves from one draw to the next, for all providers alike."""
    setting = w.setting[0]
    n = w.node[g].network
    key = w.net[n].key
    draw = int(now / setting.mix_s)
    mix = w.mix[kind + n * setting.kinds]
    if mix.key != key or mix.draw != draw:
        stream = RNG_STREAMS * setting.providers + kind
        mix.key = key
        mix.draw = draw
        mix.here = exponential(uniform(key, stream, draw))
        mix.there = exponential(uniform(key, stream, draw + 1))
    return w.kind[kind].weight * (mix.here + (now / setting.mix_s - draw) * (mix.there - mix.here))


@jit
def _draw_kind(w, g, spec, now):
    """Draw the kind of a request by the mix of the moment."""
    total = 0.0
    for k in range(spec.class_first, spec.class_first + spec.class_count):
        total += _kind_weight(w, g, int(w.choice[k]), now)
    left = total * next_uniform(w, g, LENGTH)
    for k in range(spec.class_first, spec.class_first + spec.class_count):
        left -= _kind_weight(w, g, int(w.choice[k]), now)
        if left <= 0.0:
            return int(w.choice[k])
    return int(w.choice[spec.class_first])


@jit
def forecaster(world: SimTables, origin: int) -> Provider:
    """The provider that keeps the lengths of an origin's answers: a node has one record for all its engines."""
    return world.node[world.node[origin].first if world.setting[0].front_door == 1 else origin]


@jit
def draw_request(w: SimTables, g: int, request: SimRequest, now: float) -> None:
    """Write service tier, prompt, answer and forecast tokens of the next request of provider g, in place.

    A request that has a session is its next turn. An answer is cut at the class's max_tokens and where prompt and answer would not
    fit in any engine of the network.
    """
    setting = w.setting[0]
    driver = w.driver[g]
    spec = spec_of(w, g)
    if request.session != 0:
        driver.kind = session_of(w, g, request.session).kind
    elif spec.class_count > 1:
        driver.kind = _draw_kind(w, g, spec, now)
    kind = w.kind[driver.kind]
    slack = 1.0 - w.net[w.node[g].network].strictness
    request.tier, request.ttft_slo_s, request.tpot_slo_s = kind.tier, slack * kind.ttft_s, slack * kind.tpot_s
    longest_prompt = w.net[w.node[g].network].max_prompt
    if spec.trace_count > 0:
        recorded = w.trace[spec.trace_first + driver.trace_place]
        driver.trace_place += 1
        prompt = recorded.prompt_tokens
        output = recorded.output_tokens
        request.session, request.shared_tokens = recorded.session, recorded.shared_tokens
    else:
        row, part = _quantile_row(w, kind.table, next_uniform(w, g, LENGTH))
        a = w.length[row].prompt_tokens
        prompt = int(a + part * (w.length[row + 1].prompt_tokens - a))
        row, part = _quantile_row(w, kind.table, next_uniform(w, g, LENGTH))
        b = w.length[row].output_tokens
        output = int(b + part * (w.length[row + 1].output_tokens - b))
        if request.session != 0:
            session = session_of(w, g, request.session)
            prompt, request.shared_tokens = session.prompt_tokens, session.shared_tokens
        elif kind.turns > 0.0:
            prompt = min(prompt, kind.max_context - kind.max_tokens)
    longest = max(min(kind.max_tokens, longest_prompt // 2), 1)
    request.prompt_tokens = min(max(prompt, 1), max(longest_prompt - longest, 1))
    request.output_tokens = min(max(output, 1), longest)
    request.forecast_tokens = request.max_tokens = longest
    request.workload = driver.kind
    if kind.sends_max_tokens == 0:  # only the context limits it
        request.max_tokens = max(longest_prompt - request.prompt_tokens, longest)
    if setting.length_classes > 0:
        request.forecast_tokens = answer_lengths.expect(classes_of(w, g, request), request.max_tokens)
    elif setting.length_predictor == 0:
        request.forecast_tokens = forecast_output(forecaster(w, g), kind.tier, request.max_tokens)
    elif setting.length_forecast_sigma >= 0.0:
        forecast = int(request.output_tokens * lognormal(w, g, setting.length_forecast_sigma))
        request.forecast_tokens = min(max(forecast, 1), request.max_tokens)
    if kind.turns > 0.0 and spec.trace_count == 0:
        plan_next_turn(w, g, request, now)
