"""The observation of a policy: what a provider knows about itself and the market.

The vector's length does not depend on the number of providers. Every entry lies in [0, 1]. Quantities without an upper end are
squashed by x / (half + x) around a stated half-way point. Version 2 is OBSERVATION_TABLE; version 3 appends
CAPACITY_TABLE, to which version 4 appends FLEET_TABLE and version 5 PRICE_TABLE, so that older policies read the beginning.
CONTRIBUTING.md says how to add an entry.
"""

from collections import namedtuple
from collections.abc import MutableSequence
from typing import Any, NamedTuple

from wwwserve.market import pricing
from wwwserve.market.action import (
    ACCEPT,
    ACTION_NAMES,
    ALL_TIERS,
    COMMIT,
    FORWARD,
    LEVELS,
    MASK_SIZE,
    OPEN_ACTION_NAMES,
    TIER_NAMES,
    TIERS,
    mask_index,
    mask_width,
)
from wwwserve.market.autoscaler import demand as fleets
from wwwserve.market.autoscaler import state
from wwwserve.market.capacity import load
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s, kv_cache_usage
from wwwserve.market.jit import jit
from wwwserve.market.ledger import total_balance
from wwwserve.market.market_config import OPEN_VERSION
from wwwserve.market.power import RELEASE, START
from wwwserve.market.provider import (
    RELEASED,
    STARTING,
    Provider,
    local_completion_after,
    local_queue_delay,
    needed_pace_s,
    places_at_pace,
    up_to,
)


class Feature(NamedTuple):
    """One entry of the observation."""

    name: str
    meaning: str
    unit: str = "share"
    half: float | None = None  # the entry is x / (half + x); None = x as it is


def _of_tier(tier: str) -> tuple[Feature, ...]:
    return (
        Feature(f"hosts_{tier}", f"1 if the provider accepts peers' {tier} requests"),
        Feature(f"keeps_{tier}", f"0 if local {tier} requests are always offered to peers, otherwise 1"),
        Feature(f"running_{tier}", f"{tier} requests in the engine / the engine's places", "1", 0.3),
        Feature(f"queue_{tier}", f"{tier} requests in the provider's queue", "requests", 8),
        Feature(f"completion_{tier}", f"forecast latency of a typical {tier} request / its SLO", "1", 1),
        Feature(f"load_{tier}", f"local {tier} demand / the engine's capacity", "1", 0.3),
        Feature(f"mix_{tier}", f"share of the {tier} tier in market demand"),
        Feature(f"free_{tier}", f"free places that peers offer for {tier} requests / the engine's places", "1", 1),
        Feature(f"pace_{tier}", f"current iteration time / the longest that meets the {tier} SLO", "1", 1),
        Feature(f"room_{tier}", f"largest batch that meets the {tier} SLO / the engine's places", "1", 0.5),
    )


OBSERVATION_TABLE = (
    Feature("kv_usage", "share of the KV cache in use"),
    Feature("batch_fill", "requests being decoded / the engine's batch limit (max_num_seqs)"),
    Feature("queue", "requests waiting in the provider's queue or in the engine", "requests", 8),
    Feature("wait", "forecast queueing delay of a new priority request / local SLO", "1", 1),
    Feature("completion", "forecast latency of a typical local request if it had priority / local SLO", "1", 1),
    Feature("oldest", "age of the first request in the provider's queue / local SLO", "1", 1),
    Feature("work_ahead", "forecast time to finish all running and waiting requests / local SLO", "1", 1),
    Feature("kv_forecast", "share of the KV cache that running and waiting work is forecast to need", "1", 0.3),
    Feature("pace", "current duration of an iteration", "s", 0.02),
    Feature("prefill_rate", "prompt tokens that the engine reads per second", "tokens/s", 10_000),
    Feature("decode_step", "duration of a decode iteration with a single request", "s", 0.02),
    Feature("kv_capacity", "size of the KV cache", "tokens", 200_000),
    Feature("capacity", "output tokens per second with a full batch of typical local requests", "tokens/s", 1_000),
    Feature("load_fast", "local demand (30 s average) / the engine's capacity", "1", 1),
    Feature("load_slow", "local demand (300 s average) / the engine's capacity", "1", 1),
    Feature("prompt", "mean prompt length of local requests", "tokens", 1_000),
    Feature("output", "mean forecast answer length of local requests", "tokens", 1_000),
    Feature("slo", "strictest SLO of the provider's users", "s", 100),
    Feature("credit", "typical local requests that the free credit can pay for", "requests", 100),
    Feature("stake_share", "the provider's stake / mean stake of committed peers", "1", 1),
    Feature("stake_of_wealth", "share of the provider's wealth that is staked"),
    Feature("unbonding_of_wealth", "share of the provider's wealth that is unbonding stake"),
    Feature("duel_record", "smoothed share of duels won: (wins + 1) / (duels + 2)"),
    Feature("offer_success", "share of recently offered local requests that a peer accepted"),
    Feature("delegated_latency", "latency of recently delegated local requests / their SLO", "1", 1),
    Feature("income", "income per second (300 s average) / price of a typical local request", "1/s", 0.1),
    Feature("spend", "spending per second (300 s average) / price of a typical local request", "1/s", 0.1),
    Feature("delegated_out", "local requests that peers are serving", "requests", 8),
    Feature("delegated_in", "peers' requests that the provider is serving", "requests", 8),
    Feature("places_delegated_in", "share of the engine's places that peers' requests take"),
    Feature("peers_alive", "peers that are believed to be online and have not released their engine", "peers", 8),
    Feature("peers_wait_mean", "mean forecast queueing delay of peers, weighted by stake / local SLO", "1", 1),
    Feature("peers_wait_min", "shortest forecast queueing delay of a peer / local SLO", "1", 1),
    Feature("peers_wait_max", "longest forecast queueing delay of a peer / local SLO", "1", 1),
    Feature("peers_accept", "share of peers that accept at least one tier, weighted by stake"),
    Feature("market_load", "market demand / total capacity of the engine and committed peers", "1", 1),
    Feature("capacity_rank", "the engine's capacity / mean capacity of the engine and committed peers", "1", 1),
    Feature("faster", "share of peers whose hardware is faster"),
    Feature("urgent_place", "(1 + share of peers that are faster - share of the priority tier in market demand) / 2"),
    Feature("news_age", "mean age of the gossip about peers", "s", 10),
    Feature("commit_now", "current value of the commit head, as a share of the engine's places"),
    Feature("decision_gap", "time since the last decision", "s", 1),
    Feature("online", "1 when this provider is online"),
    *[entry for tier in TIER_NAMES for entry in _of_tier(tier)],
)
OBSERVATION_SIZE = len(OBSERVATION_TABLE)
OBSERVATION_NAMES = tuple(entry.name for entry in OBSERVATION_TABLE)
CAPACITY_TABLE = (
    Feature("committed", "1 unless the policy has released the engine"),
    Feature("powered", "1 while the engine costs money"),
    Feature("starting", "1 while the engine starts"),
    Feature("releasable", "1 when the engine can be released"),
    Feature("since_switch", "time since the policy released or started the engine", "s", 120),
    Feature("start_time", "time that the engine takes to start", "s", 60),
    Feature("start_over_slo", "time that the engine takes to start / local SLO", "1", 1),
    Feature("miss_worth", "running time of the engine that costs as much as one miss", "s", 10),
    Feature("request_cost", "GPU cost of a typical request at full goodput / penalty for one miss", "1", 0.15),
    Feature("cost_rank", "share of peers with a lower cost per token"),
    Feature("peers_withdrawn", "peers that have released their engine", "peers", 4),
    Feature("peers_usage", "share of the KV cache in use at committed peers"),
    Feature("load_alone", "market demand / the engine's goodput", "1", 4),
    Feature("load_with", "market demand / total goodput of the engine and committed peers", "1", 0.7),
    Feature("load_without", "market demand / goodput of committed peers", "1", 0.7),
    Feature("slow_load_without", "market demand (150 s average) / goodput of committed peers", "1", 0.7),
    Feature("load_cheaper", "market demand / goodput of cheaper peers, committed or not", "1", 0.7),
    Feature("slow_load_cheaper", "market demand (150 s average) / goodput of cheaper peers, committed or not", "1", 0.7),
    Feature("load_cheaper_committed", "market demand / goodput of cheaper committed peers", "1", 0.7),
    Feature("load_faster", "market demand in the priority tier / goodput of faster committed peers", "1", 0.7),
    Feature("trend", "current market demand / its 150 s average", "1", 1),
    Feature("shared_prompt", "share of prompt tokens that repeat an earlier turn of their conversation"),
)
FLEET_TABLE = (
    Feature("fleet_share", "this engine's share of the fleet's goodput"),
    Feature("fleet_ahead", "share of the fleet's goodput that ranks before this engine: running engines first, then by cost"),
    Feature("fleet_committed", "committed engines' share of the fleet's goodput"),
    Feature("fleet_starting", "starting engines' share of the fleet's goodput"),
    Feature("fleet_price", "this engine's price / mean price in the fleet", "1", 1),
    Feature("fleet_load", "demand (60 s average) / the fleet's goodput", "1", 0.3),
    Feature("fleet_slow_load", "demand (300 s average) / the fleet's goodput", "1", 0.3),
    Feature("fleet_recent_peak", "peak demand of the last 10 minutes / the fleet's goodput", "1", 0.3),
    Feature("fleet_long_peak", "peak demand of the last 30 minutes / the fleet's goodput", "1", 0.3),
    Feature("fleet_fill", "share of the fleet's places or KV caches that requests need (60 s average)", "1", 0.3),
    Feature("fleet_fill_peak", "peak share of the fleet's places or KV caches needed in the last 10 minutes", "1", 0.3),
    Feature("fleet_context", "prompt tokens that conversations repeat per minute / size of the fleet's KV caches", "1", 1),
    Feature("fleet_waiting", "waiting requests per committed engine", "requests", 2),
    Feature("fleet_request_cost", "running time that one request costs an average engine at full goodput", "s", 1),
    Feature("fleet_margin", "safety factor on the floor, which grows with the penalty for a miss", "1", 1),
    Feature("fleet_misses", "share of recent requests that missed their SLO", "1", 0.01),
    Feature("fleet_age", "time for which the demand has been measured", "s", 600),
    Feature("tightness", "decode time of a typical request on this engine when idle / its SLO", "1", 0.3),
    Feature("ttft_tightness", "uncached prefill time of a typical request / time allowed for its first token", "1", 0.1),
    Feature("started_lately", "1 when this engine has started twice within the last hour"),
)
PRICE_TABLE = (
    Feature("markup", "the provider's current markup", "1", 2),
    Feature("peers_markup", "mean markup of committed peers; 0 if there is none", "1", 2),
    Feature("cost_advantage", "mean cost per token of the provider and committed peers / the provider's cost per token", "1", 1),
    Feature("margin", "income (300 s average) / the engine's running cost", "1", 1),
    Feature("purchases", "spending (300 s average) / the engine's running cost", "1", 1),
    Feature("expected_margin", "income from the engine's share of market demand at peers' markup / its running cost", "1", 1),
    Feature("own_demand_value", "cost of delegating all local requests at peers' markup / the engine's running cost", "1", 1),
    Feature(
        "own_demand_risk",
        "penalty if all local requests missed their SLO / the engine's running cost; 0 with an attainment target",
        "1",
        10,
    ),
    Feature("own_demand_share", "share of local demand in market demand"),
    Feature(
        "sellers",
        "peers that accept a tier with local demand, for the tier with the fewest; reads 1 without local demand or with a target",
        "peers",
        2,
    ),
    Feature("runway", "running time of the engine that the free credit could pay for", "s", 600),
)
FLEET_VERSION = 4
FLEET_ROUTING = ALL_TIERS, 2
"""The levels of accept and forward under a target. They leave routing to the quotes: host all, slightly prefer the own engine."""
NAMES_BY_VERSION = {
    2: OBSERVATION_NAMES,
    3: OBSERVATION_NAMES + tuple(entry.name for entry in CAPACITY_TABLE),
    FLEET_VERSION: OBSERVATION_NAMES + tuple(entry.name for entry in (*CAPACITY_TABLE, *FLEET_TABLE)),
    OPEN_VERSION: OBSERVATION_NAMES + tuple(entry.name for entry in (*CAPACITY_TABLE, *PRICE_TABLE)),
}
SIZE_BY_VERSION = {version: len(names) for version, names in NAMES_BY_VERSION.items()}
_POSITIONS = {name: index for names in NAMES_BY_VERSION.values() for index, name in enumerate(names)}
AT: Any = namedtuple("At", _POSITIONS)(**_POSITIONS)  # noqa: PYI024 - its fields are those of the tables
"""Where each entry stands, by its name. The entries of FLEET_TABLE and of PRICE_TABLE share their positions."""
PRICE_AT: Any = namedtuple("PriceAt", [entry.name for entry in PRICE_TABLE])(  # noqa: PYI024 - likewise
    *range(SIZE_BY_VERSION[3], SIZE_BY_VERSION[OPEN_VERSION])
)
TIER_ENTRIES = len(_of_tier(""))


def action_names(observation_size: int) -> tuple[str, ...]:
    """The heads of the action that answers an observation."""
    return OPEN_ACTION_NAMES if observation_size == SIZE_BY_VERSION[OPEN_VERSION] else ACTION_NAMES


def mask_size(observation_size: int, price_count: int = LEVELS) -> int:
    """The entries of the mask that comes with an observation."""
    return mask_width(price_count) if observation_size == SIZE_BY_VERSION[OPEN_VERSION] else MASK_SIZE


@jit
def _squash(x, half):
    x = max(0.0, x)
    return x / (half + x)


@jit
def _write_load(out, node, engine, profile, oldest_s, slo_s):
    held = float(BLOCK_TOKENS * profile.kv_blocks)
    work = engine.remaining_tokens + engine.waiting_output
    to_hold = engine.kv_tokens + engine.remaining_tokens + engine.waiting_prompt + engine.waiting_output
    for tier in range(TIERS):
        work += node.tier_queued_output[tier]
    wait_s = local_queue_delay(node, engine, profile, 0)
    completion_s = local_completion_after(node, engine, profile, wait_s, node.mean_prompt, node.mean_forecast, 0)
    out[AT.kv_usage] = kv_cache_usage(engine, profile)
    out[AT.batch_fill] = engine.running / max(profile.max_num_seqs, 1)
    out[AT.queue] = _squash(float(engine.waiting + node.queued), 8.0)
    out[AT.wait] = _squash(wait_s, slo_s)
    out[AT.completion] = _squash(completion_s, slo_s)
    out[AT.oldest] = _squash(oldest_s, slo_s)
    out[AT.work_ahead] = _squash(work, slo_s * node.capacity_tps + 1.0)
    out[AT.kv_forecast] = _squash(to_hold / held, 0.3)
    out[AT.pace] = _squash(decode_s(profile, engine.running + 1.0, engine.kv_tokens + 1.0), 0.02)


@jit
def _write_demand(out, node, profile, slo_s):
    capacity = max(node.capacity_tps, 1.0)
    out[AT.prefill_rate] = 1.0 / (1.0 + 10_000.0 * profile.token_s)
    out[AT.decode_step] = _squash(decode_s(profile, 1.0, 1.0), 0.02)
    out[AT.kv_capacity] = _squash(float(BLOCK_TOKENS * profile.kv_blocks), 200_000.0)
    out[AT.capacity] = _squash(node.capacity_tps, 1_000.0)
    out[AT.load_fast] = _squash(node.rate_fast * node.mean_forecast, capacity)
    out[AT.load_slow] = _squash(node.rate_slow * node.mean_forecast, capacity)
    out[AT.prompt] = _squash(node.mean_prompt, 1_000.0)
    out[AT.output] = _squash(node.mean_forecast, 1_000.0)
    out[AT.slo] = _squash(slo_s, 100.0)


@jit
def _write_balance(out, node, account, price_micro):
    owned = max(total_balance(account), 1)
    unit = max(price_micro, 1) * 1.0
    out[AT.credit] = _squash(account.credit_micro, 100.0 * unit)
    out[AT.stake_share] = _squash(account.stake_micro, node.peers_stake_micro / max(node.peers_alive, 1) + 1.0)
    out[AT.stake_of_wealth] = account.stake_micro / owned
    out[AT.unbonding_of_wealth] = account.unbonding_micro / owned
    out[AT.duel_record] = (node.duels_won + 1.0) / (node.duels_won + node.duels_lost + 2.0)
    out[AT.offer_success] = node.offer_success
    out[AT.delegated_latency] = _squash(node.delegated_ratio, 1.0)
    out[AT.income] = _squash(node.income_rate, 0.1 * unit)
    out[AT.spend] = _squash(node.spend_rate, 0.1 * unit)
    out[AT.delegated_out] = _squash(float(node.delegated_out), 8.0)
    out[AT.delegated_in] = _squash(float(node.delegated_in), 8.0)
    out[AT.places_delegated_in] = min(node.delegated_in / node.places, 1.0)


@jit
def _write_market(out, node, slo_s, gap_s, demand):
    capacity = max(node.market_capacity, 1.0)
    out[AT.peers_alive] = _squash(float(node.peers_alive), 8.0)
    out[AT.peers_wait_mean] = _squash(node.peers_wait_mean_s, slo_s)
    out[AT.peers_wait_min] = _squash(node.peers_wait_min_s, slo_s)
    out[AT.peers_wait_max] = _squash(node.peers_wait_max_s, slo_s)
    out[AT.peers_accept] = node.peers_accept
    out[AT.market_load] = _squash(demand, capacity)
    out[AT.capacity_rank] = _squash(node.capacity_tps * (node.peers_alive + 1.0), capacity)
    out[AT.faster] = node.faster
    out[AT.urgent_place] = 0.5 + 0.5 * (node.faster - node.market_demand[0] / max(demand, 1.0))
    out[AT.news_age] = _squash(node.news_s, 10.0)
    out[AT.commit_now] = min(node.commit, 1.0)
    out[AT.decision_gap] = _squash(gap_s, 1.0)
    out[AT.online] = node.online


@jit
def _write_tier(out, node, engine, profile, tier, demand):
    """Write the entries of one service tier, which stand in one block for each."""
    k = tier * TIER_ENTRIES
    own = node.tier_rate[tier] * node.tier_output[tier]
    completion = 0.0
    pace = 0.0
    if node.tier_slo_s[tier] > 0.0:
        wait_s = local_queue_delay(node, engine, profile, tier)
        done_s = local_completion_after(node, engine, profile, wait_s, node.mean_prompt, node.tier_output[tier], tier)
        completion = _squash(done_s, node.tier_slo_s[tier])
        pace = _squash(decode_s(profile, engine.running + 1.0, engine.kv_tokens + 1.0), needed_pace_s(node, tier))
    out[AT.hosts_priority + k] = node.hosts[tier]
    out[AT.keeps_priority + k] = 1.0 if node.forward_above[tier] > 0.0 else 0.0
    out[AT.running_priority + k] = _squash(node.tier_running[tier] / node.places, 0.3)
    out[AT.queue_priority + k] = _squash(float(node.tier_queued[tier]), 8.0)
    out[AT.completion_priority + k] = completion
    out[AT.load_priority + k] = _squash(own / max(node.capacity_tps, 1.0), 0.3)
    out[AT.mix_priority + k] = node.market_demand[tier] / max(demand, 1.0)
    out[AT.free_priority + k] = _squash(node.free_places[tier], 1.0)
    out[AT.pace_priority + k] = pace
    out[AT.room_priority + k] = _squash(places_at_pace(node, profile, tier), 0.5)


@jit
def write_observation(out, node, engine, profile, account, price_micro, oldest_s, gap_s):
    """Write the observation of one provider, in place.

    out           (OBSERVATION_SIZE,) float32
    node, engine, profile, account   its own records
    price_micro   price of a typical own request
    oldest_s      age of the request at the head of its queue, 0 when there is none
    gap_s         time since its last decision
    """
    demand = up_to(node.market_demand, TIERS - 1)
    _write_load(out, node, engine, profile, oldest_s, node.slo_s)
    _write_demand(out, node, profile, node.slo_s)
    _write_balance(out, node, account, price_micro)
    _write_market(out, node, node.slo_s, gap_s, demand)
    for tier in range(TIERS):
        _write_tier(out, node, engine, profile, tier, demand)


@jit
def write_capacity(out: MutableSequence[float], node: Provider, now: float) -> None:
    """Write the entries of CAPACITY_TABLE."""
    demand, slow, own = node.market_demand, node.slow_demand, node.goodput_tps
    total = up_to(demand, TIERS - 1)
    out[AT.committed] = 1 - node.withdrawn
    out[AT.powered] = node.power != RELEASED
    out[AT.starting] = node.power == STARTING
    out[AT.releasable] = node.releasable
    out[AT.since_switch] = _squash(now - node.switched_s, 120.0)
    out[AT.start_time] = _squash(node.start_s, 60.0)
    out[AT.start_over_slo] = _squash(node.start_s, node.slo_s)
    out[AT.miss_worth] = 1.0 / (1.0 + 10.0 * node.cost_per_s)
    out[AT.request_cost] = _squash(node.token_cost * node.mean_forecast, 0.15)
    out[AT.cost_rank] = node.peers_cheaper / max(node.peers_alive + node.peers_withdrawn, 1)
    out[AT.peers_withdrawn] = _squash(float(node.peers_withdrawn), 4.0)
    out[AT.peers_usage] = min(node.peers_usage, 1.0)
    out[AT.load_alone] = _squash(load(demand, own, own, 0.0), 4.0)
    out[AT.load_with] = _squash(load(demand, node.committed_tps, own, 1.0), 0.7)
    out[AT.load_without] = _squash(load(demand, node.committed_tps, own, 0.0), 0.7)
    out[AT.slow_load_without] = _squash(load(slow, node.committed_tps, own, 0.0), 0.7)
    out[AT.load_cheaper] = _squash(load(demand, node.cheaper_tps, own, 0.0), 0.7)
    out[AT.slow_load_cheaper] = _squash(load(slow, node.cheaper_tps, own, 0.0), 0.7)
    out[AT.load_cheaper_committed] = _squash(load(demand, node.cheaper_committed_tps, own, 0.0), 0.7)
    out[AT.load_faster] = _squash(demand[0], 0.7 * node.faster_tps + 1.0)
    out[AT.trend] = _squash(total, up_to(slow, TIERS - 1) + 1.0)
    shared = prompt = 0.0
    for tier in range(TIERS):
        if node.shape_count[tier] > 0:
            shared += node.shape_shared[tier]
            prompt += node.shape_prompt[tier]
    out[AT.shared_prompt] = min(shared / (prompt + 1.0), 1.0)


@jit
def write_prices(out: MutableSequence[float], node: Provider, credit_micro: int, miss_price_micro: int) -> None:
    """Write the entries of PRICE_TABLE."""
    cost_micro_per_s = node.cost_per_s * miss_price_micro + 1e-3
    own_tps = own_load = 0.0
    for tier in range(TIERS):
        demand_tps = node.tier_rate[tier] * node.tier_output[tier]
        own_tps += demand_tps
        own_load += demand_tps / (node.goodput_tps[tier] + 1e-3)
    is_guarded = node.target > 0.0  # the limits guard the own users, so the policy need not
    value_at_full_load = node.peers_markup * node.cost_advantage
    out[PRICE_AT.markup] = _squash(node.markup, 2.0)
    out[PRICE_AT.peers_markup] = _squash(node.peers_markup, 2.0)
    out[PRICE_AT.cost_advantage] = _squash(node.cost_advantage, 1.0)
    out[PRICE_AT.margin] = _squash(node.income_rate, cost_micro_per_s)
    out[PRICE_AT.purchases] = _squash(node.spend_rate, cost_micro_per_s)
    out[PRICE_AT.expected_margin] = _squash(value_at_full_load * node.market_load, 1.0)
    out[PRICE_AT.own_demand_value] = _squash(value_at_full_load * own_load, 1.0)
    out[PRICE_AT.own_demand_risk] = 0.0 if is_guarded else _squash(node.rate_slow * miss_price_micro, 10.0 * cost_micro_per_s)
    out[PRICE_AT.own_demand_share] = min(own_tps / (up_to(node.market_demand, TIERS - 1) + 1.0), 1.0)
    out[PRICE_AT.sellers] = 1.0 if is_guarded else 1.0 - 2.0 / (2.0 + pricing.fewest_sellers(node))
    out[PRICE_AT.runway] = _squash(float(credit_micro), 600.0 * cost_micro_per_s)


@jit
def write_fleet(out: MutableSequence[float], fleet: state.FleetState, index: int, now: float) -> None:
    """Write the entries of FLEET_TABLE for one engine, after `demand.rank`."""
    node = fleet.node[index]
    demand = fleet.demand
    starting = waiting = committed = 0.0
    for other in fleet.members:
        starting += fleet.node[other].share if fleet.node[other].power == STARTING else 0.0
        waiting += fleet.node[other].queued + fleet.engine[other].waiting
        committed += state.is_committed(fleet.node[other])
    whole, first_token = fleets.tightness(demand, fleet.profile[index])
    out[AT.fleet_share] = node.share
    out[AT.fleet_ahead] = min(node.ahead, 1.0)
    out[AT.fleet_committed] = min(fleets.committed_share(fleet), 1.0)
    out[AT.fleet_starting] = min(starting, 1.0)
    out[AT.fleet_price] = _squash(node.price, 1.0)
    out[AT.fleet_load] = _squash(demand.load, 0.3)
    out[AT.fleet_slow_load] = _squash(demand.slow_load, 0.3)
    out[AT.fleet_recent_peak] = _squash(demand.recent_peak, 0.3)
    out[AT.fleet_long_peak] = _squash(demand.long_peak, 0.3)
    out[AT.fleet_fill] = _squash(demand.fill, 0.3)
    out[AT.fleet_fill_peak] = _squash(demand.fill_peak, 0.3)
    out[AT.fleet_context] = _squash(demand.context, 1.0)
    out[AT.fleet_waiting] = _squash(waiting / max(committed, 1.0), 2.0)
    out[AT.fleet_request_cost] = _squash(demand.request_s, 1.0)
    out[AT.fleet_margin] = _squash(fleets.margin(demand, fleet.limits), 1.0)
    out[AT.fleet_misses] = _squash(demand.miss_share, 0.01)
    out[AT.fleet_age] = _squash(min(demand.age_s, state.HOUR_S), 600.0)
    out[AT.tightness] = _squash(whole, 0.3)
    out[AT.ttft_tightness] = _squash(first_token, 0.1)
    out[AT.started_lately] = state.has_started(node, 2, now)


@jit
def write_fleet_mask(mask: MutableSequence[int], node: Provider, may_start: bool) -> None:
    """Narrow a mask for version 4, in which a policy decides only whether an engine runs."""
    if node.online == 0:
        return
    forward = FLEET_ROUTING[FORWARD] if mask[mask_index(FORWARD, FLEET_ROUTING[FORWARD])] == 1 else 0
    for level in range(LEVELS):
        mask[mask_index(ACCEPT, level)] = int(level == FLEET_ROUTING[ACCEPT])
        mask[mask_index(FORWARD, level)] = int(level == forward)
        if level != RELEASE:
            mask[mask_index(COMMIT, level)] = int(level == START and may_start)
