"""Starts an episode: draws the providers' hardware, demand and availability, and resets all state."""

from wwwserve.envs.demand.wave import draw_wave
from wwwserve.envs.demand.workload import next_arrival_s, switch_burst
from wwwserve.envs.sim import estimator, fleets
from wwwserve.envs.sim.balancers import assign_pools
from wwwserve.envs.sim.constants import OF_CAPACITY, OF_GOODPUT
from wwwserve.envs.sim.front_door import open_front_door
from wwwserve.envs.sim.limits import set_limits
from wwwserve.envs.sim.membership import empty_engine, next_churn_s
from wwwserve.envs.sim.state import PROVIDER_SIM, ProviderSpec, Rent, SimTables
from wwwserve.envs.sim.wake import set_wake
from wwwserve.market import ledger, membership, power, protocol, provider
from wwwserve.market.action import TIERS, middle_price
from wwwserve.market.capacity import LOT_SPREAD
from wwwserve.market.engine_model import BLOCK_TOKENS
from wwwserve.market.jit import jit
from wwwserve.market.queues import BURST, EPISODE, FREE, GOSSIP, NEVER, NONE, RNG_STREAMS, SETUP, next_uniform
from wwwserve.market.quotes import REPUTATION
from wwwserve.market.rng import uniform
from wwwserve.market.tables import clear_fields, copy_record

_SLOWDOWN_DRAW = 16
"""In an episode's stream, after the draws of fleets.py."""
LINKED_SLOTS = 256
"""Request slots that are free from the start. Without duels, arrivals add the others, so that unused ones take no memory."""


@jit
def _pick(w, g, first, count):
    """Draw one of `count` choices."""
    return int(w.choice[first + min(int(next_uniform(w, g, SETUP) * count), count - 1)])


@jit
def _vary(w, g, share):
    return 1.0 + share * (2.0 * next_uniform(w, g, SETUP) - 1.0)


@jit
def _set_profile(w, g, spec):
    """Give provider g a profile drawn from its choices, its coefficients varied within the setting's error; returns its index."""
    chosen = _pick(w, g, spec.profile_first, spec.profile_count)
    if w.setting[0].drawn_groups > 0:
        chosen = fleets.profile_of(w, g)
    source = w.profiles[chosen]
    target = w.profile[g]
    error = w.setting[0].engine_jitter
    speed = _vary(w, g, error)
    copy_record(target, source)
    target.weight_read_s *= speed
    target.compute_fixed_s *= speed
    target.token_s = source.token_s * speed * _vary(w, g, error)
    target.sequence_s *= speed
    target.kv_read_s = source.kv_read_s * speed * _vary(w, g, error)
    target.prefill_fixed_s *= speed
    target.prefill_attention_s *= speed
    _cut(target, spec.engine)
    return chosen


@jit
def _set_rent(world: SimTables, index: int, spec: ProviderSpec, rent: Rent) -> None:
    """Draw what a provider's engine costs, how long it starts, and whether it can be released."""
    node, driver, setting = world.node[index], world.driver[index], world.setting[0]
    if world.terms[0].elastic == 0:
        return
    driver.dollars_per_s = (spec.engine * rent.cost_per_hour if spec.cost_per_hour < 0.0 else spec.cost_per_hour) / 3600.0
    node.cost_per_s = driver.dollars_per_s * world.net[node.network].gpu_cost / max(setting.slo_met + setting.slo_missed, 1e-9)
    drawn_s = spec.start_s[0] + (spec.start_s[1] - spec.start_s[0]) * next_uniform(world, index, SETUP)
    if setting.drawn_groups > 0 and drawn_s > 0.0:
        drawn_s = fleets.start_s_of(world, index)
    node.start_s = rent.start_s if drawn_s < 0.0 else drawn_s
    node.releasable = 1 if next_uniform(world, index, SETUP) < spec.releasable and spec.engine > 0.0 else 0
    node.lot = 1.0 + LOT_SPREAD * next_uniform(world, index, SETUP)


@jit
def _cut(target, share):
    """Reduce a provider's engine to a share, as one of several identities with the same engine.

    It has its share of blocks, requests and tokens of an iteration; what a token or request costs is divided by the share,
    since those of the others are computed beside it. A share of 0 is an engine on which nothing ever runs.
    """
    if share == 0.0:
        protocol.remove_engine(target)
    elif share < 1.0:
        target.token_s /= share
        target.sequence_s /= share
        target.kv_read_s /= share
        target.prefill_attention_s /= share
        target.kv_blocks = int(target.kv_blocks * share)
        target.max_num_seqs = int(target.max_num_seqs * share)
        target.max_num_batched_tokens = max(int(target.max_num_batched_tokens * share), target.max_num_seqs)


@jit
def _set_means(w, kind, node):
    """Write the mean prompt and answer of a kind of demand, by the trapezoids of its quantile table."""
    rows = w.setting[0].length_rows
    first = w.kind[kind].table * rows
    node.mean_prompt = 0.0
    node.mean_forecast = 0.0
    for k in range(first, first + rows - 1):
        here = w.length[k]
        there = w.length[k + 1]
        half = 0.5 * (there.p - here.p)
        node.mean_prompt += half * (here.prompt_tokens + there.prompt_tokens)
        node.mean_forecast += half * (here.output_tokens + there.output_tokens)
    node.mean_forecast = min(node.mean_forecast, float(w.kind[kind].max_tokens))


@jit
def _rotate(w, g, spec, driver, unit):
    """Write the schedule of provider g, begun at a random time of its own and wrapped round; rates are times `unit`."""
    count = spec.segments
    shift = spec.shift_s * next_uniform(w, g, SETUP)
    first = 0
    while first < count and spec.until_s[first] <= shift:
        first += 1
    driver.segments = 0
    passed = 0.0
    for step in range(count + 1 if shift > 0.0 else count):
        j = (first + step) % count
        start = spec.until_s[j - 1] if j > 0 else 0.0
        end = spec.until_s[j]
        if step == 0:
            start = shift
        elif step == count:
            end = shift
        if end > start:
            passed += end - start
            driver.until_s[driver.segments] = passed
            driver.rate[driver.segments] = unit * (spec.low[j] + (spec.high[j] - spec.low[j]) * next_uniform(w, g, SETUP))
            driver.segments += 1


@jit
def _set_demand(w, g, spec):
    """Draw this episode's demand of provider g: rates sized by its first kind of requests."""
    driver = w.driver[g]
    node = w.node[g]
    driver.kind = int(w.choice[spec.class_first])
    node.slo_s = NEVER
    for tier in range(TIERS):
        node.tier_slo_s[tier] = 0.0
    for k in range(spec.class_first, spec.class_first + spec.class_count):
        kind = w.kind[int(w.choice[k])]
        node.tier_slo_s[kind.tier] = kind.slo_s * (1.0 - w.net[node.network].strictness)
        node.slo_s = min(node.slo_s, node.tier_slo_s[kind.tier])
    _set_means(w, driver.kind, node)
    provider.estimate_capacity(node, w.profile[g])
    unit = node.capacity_tps / node.mean_forecast if spec.of_capacity == OF_CAPACITY else 1.0
    if spec.of_capacity == OF_GOODPUT:
        unit = fleets.goodput_rps(w.profile[g], node.mean_prompt, node.mean_forecast, w.kind[driver.kind].slo_s)
    _rotate(w, g, spec, driver, unit)
    # Both states begin with their share of time: `switch_burst` goes to the other one and draws how long it lasts.
    in_burst = next_uniform(w, g, BURST) < spec.burst_s / (spec.burst_s + spec.calm_s)
    driver.bursting = 0 if in_burst else 1
    driver.toggle_s = 0.0
    switch_burst(w, g, spec, driver)
    if w.setting[0].drawn_groups > 0 and fleets.is_calm(w.net[node.network]):
        driver.bursting, driver.toggle_s = 0, NEVER
    driver.trace_place = 0


@jit
def _open_provider(w: SimTables, n: int, g: int) -> None:
    """Reset provider g of network n: profile, demand, account, engine and availability."""
    terms = w.terms[0]
    node = w.node[g]
    driver = w.driver[g]
    clear_fields(driver, PROVIDER_SIM)
    node.network = n
    node.first = n * w.setting[0].providers
    node.first_stream = (g - node.first) * RNG_STREAMS
    spec = fleets.spec_of(w, g)
    for stream in range(RNG_STREAMS):
        node.draws[stream] = 0
    chosen = _set_profile(w, g, spec)
    provider.reset_provider(node, 1.0)
    node.markup = terms.level_markup[middle_price(terms.price_count)]
    _set_demand(w, g, spec)
    node.region = _pick(w, g, spec.region_first, spec.region_count)
    empty_engine(w, g, 0.0)
    w.engine[g].executed_tokens = w.engine[g].queried_tokens = w.engine[g].hit_tokens = 0
    ledger.open_account(w.account[g], spec.credit_micro, spec.stake_micro)
    protocol.apply_action(w, g, 0, 0, power.START * terms.elastic, 0.0)
    for tier in range(TIERS):
        driver.due_head[tier] = NONE
        driver.due_tail[tier] = NONE
    driver.due_s = NEVER
    w.quoter[g].understatement = spec.understatement
    driver.lost_head = NONE
    driver.balance_mark = ledger.total_balance(w.account[g])
    node.dispatch_next_s = 0.0
    node.review_next_s = terms.redispatch_interval_s * next_uniform(w, g, SETUP)
    node.online = 1 if spec.join_s <= 0.0 and g - node.first < w.net[n].present else 0
    _set_rent(w, g, spec, w.rent[chosen])
    set_limits(w, g, spec)
    spread = w.setting[0].engine_slowdown_spread ** (2.0 * uniform(w.net[n].key, EPISODE, _SLOWDOWN_DRAW) - 1.0)
    w.engine[g].slowdown = w.setting[0].engine_slowdown * spread - 1.0
    if spec.model_count > 0:
        node.model = _pick(w, g, spec.model_first, spec.model_count)
    node.named_model = spec.named_model or node.model


@jit
def _open_peer_table(w: SimTables, g: int) -> None:
    """Fill the membership table of provider g with the providers that are online at the start."""
    first = w.node[g].first
    for peer in range(first, first + w.setting[0].providers):
        row = w.row[protocol.peer_row(w, g, peer)]
        known = w.node[peer].online == 1 and w.node[g].online == 1
        clear_fields(row, membership.MEMBER)
        row.version = 1 if known else 0
        row.status = membership.ALIVE if known or g == peer else membership.DEAD
        for tier in range(TIERS):
            row.hosts[tier] = 1 if known else 0
        row.model = w.node[peer].model
        row.named_model = w.node[peer].named_model
        clear_fields(w.reputation[protocol.peer_row(w, g, peer)], REPUTATION)


@jit
def _open_slots(w, n):
    """Empty the request slots, messages and duels of network n."""
    setting = w.setting[0]
    net = w.net[n]
    first = n * setting.requests
    last = first
    for r in range(first, first + setting.requests):
        if r >= first + LINKED_SLOTS and w.request[r].prompt_tokens == 0 and w.terms[0].duel_rate == 0.0:
            break  # neither this slot nor a later one was ever used
        w.request[r].state = FREE
        w.request[r].next = r + 1
        w.request[r].duel = NONE
        last = r
    w.request[last].next = NONE
    net.free_head = first
    net.free = setting.requests
    net.events = 0
    net.order = 0
    for k in range(n * setting.duels, (n + 1) * setting.duels):
        w.duel[k].origin = NONE
        w.duel[k].open = 0
        w.duel[k].request = NONE
        w.duel[k].generation = 0
    net.duels = 0
    net.logged = 0
    net.arrived = 0
    net.answered = 0
    net.failed = 0
    net.turn = 0
    net.sessions = setting.trace_sessions
    for k in range(n * setting.sessions, (n + 1) * setting.sessions):
        w.session[k].host = NONE
    net.step = 0
    net.end_step = setting.steps


@jit
def reset_network(w: SimTables, n: int) -> None:
    """Start the next episode of network n with a new random key."""
    setting = w.setting[0]
    net = w.net[n]
    high = int(uniform(net.base_key, EPISODE, 2 * net.episode) * 2147483648.0)
    low = int(uniform(net.base_key, EPISODE, 2 * net.episode + 1) * 4294967296.0)
    net.key = (high << 32) | low | 1
    net.episode += 1
    _open_slots(w, n)
    estimator.reset(w, n)
    choices = setting.providers - setting.min_providers + 1
    net.present = setting.min_providers + min(int(uniform(net.key, EPISODE, 0) * choices), choices - 1)
    draw_wave(w, net)
    if setting.drawn_groups > 0:
        fleets.draw_fleet(w, net)
    net.gpu_cost = setting.gpu_cost * setting.gpu_cost_spread ** (2.0 * uniform(net.key, EPISODE, 6) - 1.0)
    first = n * setting.providers
    for g in range(first, first + setting.providers):
        _open_provider(w, n, g)
    assign_pools(w, first, net.present)
    net.max_prompt = 1 << 40
    for g in range(first, first + setting.providers):
        net.max_prompt = min(net.max_prompt, BLOCK_TOKENS * w.profile[g].kv_blocks)
        _open_peer_table(w, g)
    for g in range(first, first + setting.providers):
        driver = w.driver[g]
        online = w.node[g].online == 1
        driver.gossip_next_s = w.terms[0].gossip_s * next_uniform(w, g, GOSSIP) if online else NEVER
        driver.arrival_next_s = next_arrival_s(w, g, 0.0) if online else NEVER
        joins_s = fleets.spec_of(w, g).join_s if g - first < net.present else NEVER
        driver.churn_next_s = next_churn_s(w, g, 0.0) if online else joins_s
        set_wake(w, g)
        if w.terms[0].observation_version > 2:
            protocol.survey_capacity(w, g, 0.0)
    if setting.front_door == 1:
        open_front_door(w, n)
