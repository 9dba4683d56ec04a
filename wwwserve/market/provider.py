"""Decision rules of one provider about requests and offers, and the statistics that it keeps of its own work.

The simulator and live nodes call the same rules. Time and random numbers are arguments; the caller executes the decisions.
"""

import math
from collections.abc import Sequence
from typing import Annotated

from wwwserve.market.action import FIXED_PRICE, PARTICIPATION_FIELDS, PRICE_LEVELS, TIERS, Participation
from wwwserve.market.autoscaler.reserve_state import Reserve
from wwwserve.market.decoding import Engine
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s, estimate_completion_after_s, estimate_queue_delay_s, kv_cache_usage
from wwwserve.market.jit import dtype_of, hot, jit
from wwwserve.market.ledger import Account
from wwwserve.market.membership import ANY_MODEL, Member, serves
from wwwserve.market.profile import EngineProfile
from wwwserve.market.queues import RNG_STREAMS
from wwwserve.market.tables import clear_fields

LOCAL = 0
"""Execute the request locally."""
OFFER = 1
"""Offer the request to the market."""
HOLD = 2
"""Keep the request in the queue without a decision, and reconsider it later."""

SERVING, DRAINING, RELEASED, STARTING = range(4)
"""States of an engine; power.py moves it between them."""

MIN_REMAINING_S = 1.0
"""Lower bound of a request's remaining SLO time, so that late requests are still compared by ratio."""
FAST_S = 30.0
SLOW_S = 300.0
EMA_WEIGHT = 0.1
"""Weight of the newest event in exponential moving averages over events."""
REFERENCE_BATCH = 30.0, 60_000.0
"""Requests, and KV tokens that they hold, by which the paces of two engines are compared."""
INITIAL_OUTPUT_TOKENS = 1000.0
"""Assumed tokens of an answer before the first request of its tier."""
REMEMBERED_STARTS = 64
"""More than fit in an hour, since an engine is kept for a minute after each."""


class Shapes:
    """Moving averages of the requests of each tier."""

    shape_count: Annotated[list[int], TIERS]  # requests in the means below
    shape_prompt: Annotated[list[float], TIERS]  # tokens
    shape_shared: Annotated[list[float], TIERS]  # tokens of the prompt that a turn before had
    shape_output: Annotated[list[float], TIERS]  # tokens, forecast
    shape_budget_s: Annotated[list[float], TIERS]


class InFleet:
    """The part of a provider's record that the autoscaler keeps."""

    down: int  # 1: the engine does not answer, or its owner has paused it
    reason: int  # for `withdrawn`, from autoscaler/reasons.py
    lacks_sellers: int  # 1: at the latest observation, no peer would have served its users
    published_cost: float  # of a token
    keep_until_s: float  # it is not released before
    experience: float  # recent answers
    price: float  # of its time, over the mean of the fleet
    share: float  # of the fleet's goodput
    ahead: float  # share of the engines before it in the merit order
    started_s: Annotated[list[float], REMEMBERED_STARTS]  # a ring, indexed by `starts`
    # only of real engines
    overdue: int  # 1: its start takes longer than usual
    paused: int
    unverified: int  # 1: it does not answer, or has not listed its models
    on_demand: int  # 1: it follows requests and not the policy
    skips_minimum: int  # 1: `min_running` does not apply to it
    gpu: int  # that it shares with other engines; 0 = none
    avoid_until_s: float  # it has failed a request


class Capacity(Shapes):
    """The part of a provider's record that power.py and capacity.py keep; all zero for an engine that always runs."""

    power: int  # SERVING, DRAINING, RELEASED or STARTING
    releasable: int  # 1: commit level 0 releases the engine
    withdrawn: int  # 1: it is not wanted; see autoscaler/decide.py
    switched_s: float  # when `withdrawn` changed
    start_s: float  # time that a start takes
    ready_s: float  # when the latest start ends
    starts: int
    cost_per_s: float  # of the engine, in misses
    token_cost: float  # of an output token of the market's mix at full goodput, likewise
    lot: float  # factor just above 1 on the published cost, so that equal providers have an order
    goodput_tps: Annotated[list[float], TIERS]  # output tokens per s within the objectives, if it served only this tier
    committed_tps: Annotated[list[float], TIERS]  # goodput of the peers that are not withdrawn
    cheaper_tps: Annotated[list[float], TIERS]  # of those whose tokens cost less
    cheaper_committed_tps: Annotated[list[float], TIERS]  # of those that are both
    faster_tps: float  # of committed peers with faster hardware, in the most urgent tier
    peers_withdrawn: int
    peers_cheaper: int
    peers_usage: float  # KV usage of committed peers, weighted by capacity
    slow_demand: Annotated[list[float], TIERS]  # market_demand, averaged over time
    trend_s: float  # when that was updated


class Trade:
    """The part of a provider's record that says what it sells, and that pricing.py keeps."""

    model: int  # that its engine serves; only hosts and users of this model count as its market
    named_model: int  # that its users' requests name
    markup: float
    peers_markup: float  # mean of the committed peers; 0 = there is none
    cost_advantage: float  # mean cost of a token here and at committed peers, over the own
    market_load: float  # demand over the goodput of this engine and committed peers
    sellers: Annotated[list[int], TIERS]  # peers that host each tier


class Admission:
    """The part of a provider's record that admission.py and pacing.py keep; all zero without admission control."""

    admission: int  # OFF, WAIT or REJECT
    yielding: int  # requests among `queued` that are set back; `tier_queued` and its tokens leave them out
    tier_set_back: Annotated[list[int], TIERS]
    set_back_tail: Annotated[list[int], TIERS]  # the last of them, where there is one
    set_backs: int  # requests set back so far
    timely_starts: int  # since one of those last started
    reviewed_s: float
    tier_tpot_s: Annotated[list[float], TIERS]  # objective of its own users; 0 = none
    tier_speed: Annotated[list[float], TIERS]  # tokens per s at which their long answers end within `slo_s`
    tier_queued_stall_s: Annotated[list[float], TIERS]
    backlog_s: float  # of prefills, at `paced_s`
    paced_s: float
    prefill_share: float  # of the engine's time that the pace leaves for prefills
    prefilled: float  # all prefills so far, in the time of a prompt token
    estimated_prompt: float  # mean tokens of recent prompts; 0 = the estimates are exact
    counted_prompt: float  # the same, as a real engine has counted them
    hit_share: float  # of prompts' tokens that a real engine has cached, shared system prompts included
    pace_error: float  # logarithm of measured time over the profile's
    paced_answers: int  # in that average
    busy_at: int  # a real engine has refused to hold this many requests; 0 = it has not
    # see saturation.py
    needs_evidence: int  # 1: its engine's record is an estimate; 0 in the simulator
    ignores_outliers: int  # 1: rare long answers do not set the pace; 0 in the simulator
    unread_tokens: int  # of prompts that wait for their prefill in the engine
    read_tokens: float  # of recent prefills; fades
    lag_s: float  # by which the streams are behind their objectives
    is_at_risk: int  # 1: answers are about to miss their objectives
    sampled_s: float
    set_back_s: float  # when a request was last set back
    timely_start_s: float  # when a request that was not set back last started


class Provider(Participation, Capacity, InFleet, Trade, Admission, Reserve):
    network: int  # to which it belongs
    first: int  # index of that network's first provider
    region: int
    first_stream: int  # of its random numbers, in the streams of the network
    draws: Annotated[list[int], RNG_STREAMS]  # random numbers drawn so far, by stream
    paper_rules: int  # 1: follows the paper's rules and ignores actions
    decision_s: float  # when the last decision was taken
    engine_next_s: float  # when the engine finishes something, or begins an iteration that prefills
    dispatch_next_s: float  # time of the next decision about an own request, when dispatch_interval_s > 0
    review_next_s: float  # time of the next review of waiting requests
    online: int
    slo_s: float  # s, strictest objective of its own users
    tier_slo_s: Annotated[list[float], TIERS]  # s, objective of each service tier; 0 where its users have none
    places: float  # requests like its own that run side by side in a full batch
    queue_head: int  # own queue in front of the engine: urgent tiers first, first come first served within one
    queue_tail: Annotated[list[int], TIERS]  # last waiting request of each tier, -1 where there is none
    queued: int  # requests in it
    tier_queued: Annotated[list[int], TIERS]
    tier_queued_prompt: Annotated[list[int], TIERS]  # tokens
    tier_queued_output: Annotated[list[int], TIERS]  # tokens, forecast
    tier_running: Annotated[list[int], TIERS]  # requests handed to the engine and not finished
    arrivals: int  # own requests since the last tick
    tier_arrivals: Annotated[list[int], TIERS]
    tier_rate: Annotated[list[float], TIERS]  # own requests per s, averaged over FAST_S
    tier_output: Annotated[list[float], TIERS]  # tokens, mean forecast answer of own requests, averaged over events
    rate_fast: float  # own requests per s, averaged over FAST_S
    rate_slow: float  # over SLOW_S
    mean_prompt: float  # tokens, of own requests
    mean_forecast: float
    offer_success: float  # share of own offers that found an executor, averaged over events
    delegated_ratio: float  # latency of own delegated work over its SLO, averaged over events
    income_rate: float  # micro-credits per s earned, averaged over SLOW_S
    spend_rate: float
    income_micro: int  # earned since the last tick
    spend_micro: int
    delegated_out: int  # own requests at peers
    delegated_in: int  # delegated requests here
    capacity_tps: float  # output tokens per s at a full batch of requests like its own
    news_s: float  # mean age of the rows about peers, s
    peers_alive: int  # and not withdrawn
    peers_stake_micro: int
    peers_wait_mean_s: float  # weighted by stake
    peers_wait_min_s: float
    peers_wait_max_s: float
    peers_accept: float  # share of stake that takes work of any tier
    market_demand: Annotated[list[float], TIERS]  # tokens per s that all users ask for, by tier
    market_capacity: float  # tokens per s of all full batches
    free_places: Annotated[list[float], TIERS]  # that peers have committed to a tier, over own places
    faster: float  # share of peers whose hardware is faster
    offers_made: int
    offers_accepted: int  # own offers that found an executor
    offers_received: int
    offers_declined: int  # received and declined here
    duels_won: int
    duels_lost: int
    surveyed_s: float  # when quotes.py computed the sums below
    surveyed_step_s: float  # time per token then
    misses_per_stall: float  # expected among the running requests, per s that the engine pauses
    misses_per_slowdown: float  # likewise, per s that each token takes longer
    tier_answers: Annotated[list[int], TIERS]  # answers in the mean below
    tier_answer_tokens: Annotated[list[float], TIERS]  # mean length of recent answers to own requests


PROVIDER = dtype_of(Provider)
_IDENTITY = "network", "first", "region", "first_stream", "draws", "paper_rules"
_TIMERS = "decision_s", "engine_next_s", "dispatch_next_s", "review_next_s"
_CLEARED = PROVIDER[[name for name in PROVIDER.names or () if name not in (*_IDENTITY, *_TIMERS, *PARTICIPATION_FIELDS)]]


@jit
def reset_provider(node: Provider, slo_s: float) -> None:
    """Reset a provider in place, except for its identity, timers and levels; its own users expect answers within `slo_s`."""
    clear_fields(node, _CLEARED)
    node.online = 1
    node.slo_s = slo_s
    node.queue_head = -1
    for tier in range(TIERS):
        node.queue_tail[tier] = -1
        node.tier_slo_s[tier] = slo_s
        node.tier_output[tier] = INITIAL_OUTPUT_TOKENS
    node.markup = PRICE_LEVELS[FIXED_PRICE]
    node.cost_advantage = 1.0
    node.places = 1.0
    node.faster = 0.5
    node.offer_success = 0.5
    node.delegated_ratio = 0.5


@jit
def next_dispatch_time(turn_s, now, dispatch_interval_s, most_s):
    """Time of the decision after the one taken now, or -1 when the provider may not decide yet.

    turn_s       when the next decision may be taken (s)
    dispatch_interval_s   time that a decision takes (s), > 0
    most_s       idle time (s) for which missed decisions may be made up, >= 0, for callers that check rarely
    """
    return -1.0 if turn_s > now else max(turn_s, now - most_s) + dispatch_interval_s


@jit
def price(terms, prompt, output, tier):
    """Price (micro-credits) of delegated work of a service tier with `prompt` tokens and a forecast of `output` tokens."""
    return terms.tier_price_micro[tier] + terms.price_per_ktoken_micro * (prompt + output) // 1000


@jit
def up_to(counts, tier):
    """Sum values by tier over a tier and all more urgent ones."""
    total = counts[0]
    for more in range(1, tier + 1):
        total += counts[more]
    return total


@jit
def local_completion(node, engine, profile, prompt, output, tier):
    """Forecast (s) from now to the last token of a local request, behind all requests that are served before its tier."""
    return local_completion_after(node, engine, profile, local_queue_delay(node, engine, profile, tier), prompt, output, tier)


@jit
def local_completion_after(node, engine, profile, wait_s, prompt, output, tier):
    """`local_completion` for a known result of `local_queue_delay` (s)."""
    return estimate_completion_after_s(
        profile,
        wait_s,
        engine.running,
        engine.kv_tokens,
        engine.waiting + up_to(node.tier_queued, tier),
        engine.waiting_prompt + up_to(node.tier_queued_prompt, tier),
        engine.waiting_output + up_to(node.tier_queued_output, tier),
        prompt,
        output,
    )


@jit
def forecast_alone(profile, prompt, output):
    """Forecast (s) from now to the last token of a request on an empty engine."""
    return estimate_completion_after_s(profile, 0.0, 0, 0, 0, 0, 0, prompt, output)


@hot
def local_queue_delay(node: Provider, engine: Engine, profile: EngineProfile, tier: int) -> float:
    """Forecast (s) how long a local request of a tier would wait for its first prefill."""
    ahead = engine.waiting
    prompt = engine.waiting_prompt
    output = engine.waiting_output
    for urgent in range(tier + 1):
        ahead += node.tier_queued[urgent]
        prompt += node.tier_queued_prompt[urgent]
        output += node.tier_queued_output[urgent]
    return float(estimate_queue_delay_s(profile, engine.running, engine.kv_tokens, engine.remaining_tokens, ahead, prompt, output))


@jit
def place_refused(node, u):
    """Decide about an own request that no peer accepted: LOCAL or HOLD. u: uniform in (0, 1)."""
    return LOCAL if u < node.p_queue else HOLD


@jit
def choose_route(node, kv_use, forecast_s, remaining_s, tier, may_offer, u_offload, u_queue):
    """Decide about an own request, new or waiting: LOCAL, OFFER or HOLD.

    kv_use         share of KV blocks in use here
    forecast_s     to its last token, were it placed here
    remaining_s    to its deadline
    may_offer      whether credit and terms allow an offer
    u_*            uniforms in (0, 1)
    """
    fits = forecast_s <= node.forward_above[tier] * max(remaining_s, MIN_REMAINING_S)
    if fits and kv_use < node.usage_target:
        return LOCAL
    if may_offer and u_offload < node.p_offload:
        return OFFER
    return place_refused(node, u_queue)


@jit
def has_place(node, engine, share):
    """Whether one more request fits into this share of the engine's places."""
    return engine.running + engine.waiting + node.queued + 1 <= share * node.places + 0.5


@jit
def should_accept(node, engine, kv_use, alone_s, remaining_s, tier, u_accept):
    """Whether to accept a peer's offer by the participation rules.

    alone_s   forecast (s) to its last token on an empty engine: a request that would be late even then is declined
    """
    if (
        node.online == 0
        or node.power != SERVING
        or node.hosts[tier] == 0
        or node.queued > node.accept_queue
        or kv_use >= node.accept_usage
    ):
        return False
    return has_place(node, engine, node.commit) and alone_s <= remaining_s and u_accept < node.p_accept


@jit
def can_admit(node: Provider, engine: Engine, profile: EngineProfile, backlog: int, placed: int) -> bool:
    """Whether the head of the queue may enter the engine: there is an engine, and the request would start almost at once.

    placed   whether the provider decided to run it locally; undecided requests start only below the usage target
    """
    return (
        engine.waiting < backlog
        and profile.max_num_seqs > 0
        and (node.busy_at == 0 or up_to(node.tier_running, TIERS - 1) + 1 < node.busy_at)
        and (node.power == SERVING or node.power == DRAINING)
        and (placed == 1 or kv_cache_usage(engine, profile) < node.usage_target)
    )


@jit
def record_arrival(node, prompt, output, tier):
    """Record an own request of `prompt` tokens and a forecast of `output` tokens."""
    node.arrivals += 1
    node.tier_arrivals[tier] += 1
    node.tier_output[tier] += EMA_WEIGHT * (output - node.tier_output[tier])
    if node.mean_forecast == 0.0:
        node.mean_prompt = float(prompt)
        node.mean_forecast = float(output)
    node.mean_prompt += EMA_WEIGHT * (prompt - node.mean_prompt)
    node.mean_forecast += EMA_WEIGHT * (output - node.mean_forecast)


@jit
def record_offer(node, accepted):
    """Record whether a peer accepted an offered request (1) or not (0)."""
    node.offers_made += 1
    node.offers_accepted += accepted
    node.offer_success += EMA_WEIGHT * (accepted - node.offer_success)


@jit
def record_delegated(node, latency_s, slo_s):
    """Record the latency (s) of a delegated request with the objective `slo_s`."""
    node.delegated_ratio += EMA_WEIGHT * (latency_s / slo_s - node.delegated_ratio)


@jit
def tick(node, span_s):
    """Advance the averages over time by `span_s`."""
    fast = min(span_s / FAST_S, 1.0)
    slow = min(span_s / SLOW_S, 1.0)
    per_s = 1.0 / span_s
    node.rate_fast += fast * (node.arrivals * per_s - node.rate_fast)
    node.rate_slow += slow * (node.arrivals * per_s - node.rate_slow)
    node.income_rate += slow * (node.income_micro * per_s - node.income_rate)
    node.spend_rate += slow * (node.spend_micro * per_s - node.spend_rate)
    for tier in range(TIERS):
        node.tier_rate[tier] += fast * (node.tier_arrivals[tier] * per_s - node.tier_rate[tier])
        node.tier_arrivals[tier] = 0
    node.arrivals = 0
    node.income_micro = 0
    node.spend_micro = 0


@jit
def fill_heartbeat(row: Member, node: Provider, engine: Engine, profile: EngineProfile, now: float, step: int) -> None:
    """Write the row that a provider publishes about itself, and increase its version by `step`."""
    row.version += step
    row.status = 0
    row.changed_s = now
    row.heartbeat_s = now
    row.wait_s = local_queue_delay(node, engine, profile, 0)
    if node.target > 0.0 and node.power == STARTING:  # peers count a start by its end, and none that is overdue
        left_s = node.started_s[(node.starts - 1) % REMEMBERED_STARTS] + node.start_s - now
        row.wait_s = max(left_s, 1.0) if left_s > -0.25 * node.start_s else 0.0
    row.usage = kv_cache_usage(engine, profile)
    row.free_places = max(min(node.commit, 1.0) * node.places - node.delegated_in, 0.0)
    row.capacity_tps = node.capacity_tps
    row.pace_s = decode_s(profile, *REFERENCE_BATCH)
    for tier in range(TIERS):
        row.hosts[tier] = node.hosts[tier] if node.power == SERVING else 0
        row.demand_tps[tier] = node.tier_rate[tier] * node.tier_output[tier]
    row.duels_won = node.duels_won
    row.duels_lost = node.duels_lost


@jit
def estimate_capacity(node, profile):
    """Estimate how many requests like the provider's own fit in a full batch, and its output tokens per s."""
    size = node.mean_prompt + node.mean_forecast
    if size == 0.0:  # a live node before its first request
        size = 2.0 * INITIAL_OUTPUT_TOKENS
    held = float(BLOCK_TOKENS * profile.kv_blocks)
    places = max(min(float(profile.max_num_seqs), held / size), 1.0)
    node.places = places
    node.capacity_tps = places / decode_s(profile, places, min(places * (size - 0.5 * node.mean_forecast), held))


@jit
def needed_pace_s(node, tier):
    """Longest duration of an iteration (s) at which typical work of a tier is in time, with a tenth of its time for the rest."""
    return 0.9 * node.tier_slo_s[tier] / max(node.tier_output[tier], 1.0)


@jit
def places_at_pace(node, profile, tier):
    """How many requests run side by side here at the pace that a tier needs, over places; 0 where its users have no objective."""
    output = max(node.tier_output[tier], 1.0)
    pace_s = needed_pace_s(node, tier)
    if pace_s <= profile.weight_read_s:
        return 0.0
    size = node.mean_prompt + 0.5 * output
    return (pace_s - profile.compute_fixed_s) / (profile.token_s + profile.sequence_s + profile.kv_read_s * size) / node.places


@jit
def aggregate_peers(
    node: Provider,
    rows: Sequence[Member],
    first_row: int,
    accounts: Sequence[Account],
    first_account: int,
    providers: int,
    self_index: int,
    now: float,
) -> None:
    """Aggregate the rows about peers: waits and acceptance, weighted by stake; demand and capacity; age of the rows."""
    alive = 0
    stakes = 0
    weight = 0.0
    waits = 0.0
    accepts = 0.0
    ages = 0.0
    least = math.inf
    most = 0.0
    faster = 0
    mine = rows[first_row + self_index]
    node.market_capacity = node.capacity_tps
    for tier in range(TIERS):
        node.market_demand[tier] = mine.demand_tps[tier] if serves(node.model, node.named_model) else 0.0
        node.free_places[tier] = 0.0
    for peer in range(providers):
        row = rows[first_row + peer]
        if peer == self_index or row.status != 0:
            continue
        if node.model == ANY_MODEL or row.named_model == node.model:
            for tier in range(TIERS):
                node.market_demand[tier] += row.demand_tps[tier]
        if row.withdrawn == 1 or not serves(row.model, node.model):
            continue
        alive += 1
        stake = accounts[first_account + peer].stake_micro
        stakes += stake
        share = float(max(stake, 1))
        weight += share
        waits += share * row.wait_s
        accepts += share if up_to(row.hosts, TIERS - 1) > 0 else 0.0
        for tier in range(TIERS):
            node.free_places[tier] += row.hosts[tier] * row.free_places
        node.market_capacity += row.capacity_tps
        faster += 1 if row.pace_s < mine.pace_s else 0
        ages += now - row.heartbeat_s
        least = min(least, row.wait_s)
        most = max(most, row.wait_s)
    for tier in range(TIERS):
        node.free_places[tier] /= node.places
    node.peers_alive = alive
    node.peers_stake_micro = stakes
    node.peers_wait_mean_s = waits / weight if alive > 0 else 0.0
    node.peers_wait_min_s = least if alive > 0 else 0.0
    node.peers_wait_max_s = most
    node.peers_accept = accepts / weight if alive > 0 else 0.0
    node.news_s = ages / alive if alive > 0 else 0.0
    node.faster = faster / max(alive, 1)
