"""State of the simulated world, as arrays of records.

Every table is flat: provider p of network n stands at n * providers + p, its peer row about q at (n * providers + p) *
providers + q, request slot r of network n at n * requests + r. An index into `request` is always absolute.
"""

import mmap
from collections.abc import MutableSequence, Sequence
from typing import Annotated, Any, Protocol

import numpy as np

from wwwserve.envs.sim.constants import SEGMENTS
from wwwserve.market.action import TIERS
from wwwserve.market.answer_lengths import AnswerLengths
from wwwserve.market.autoscaler.cheapest_set import CANDIDATE
from wwwserve.market.autoscaler.reserve_state import ProviderLimits
from wwwserve.market.autoscaler.state import DEMAND, FleetDemand
from wwwserve.market.duel import DUEL
from wwwserve.market.engine_model import ENGINE
from wwwserve.market.jit import COMPILED, Int8, Int32, allocate_records, dtype_of
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.membership import MEMBER
from wwwserve.market.profile import PROFILE
from wwwserve.market.provider import PROVIDER
from wwwserve.market.queues import MESSAGE, Limits, Message, Network, Request
from wwwserve.market.quote_function import Offer
from wwwserve.market.quotes import QUOTER, REPUTATION, Tables
from wwwserve.market.tables import World

MARKET_DISPATCH, PAPER_CENTRAL, CENTRAL, OMNISCIENT, ROUND_ROBIN, LEAST_REQUESTS, POWER_OF_TWO, TIER_POOLS, CACHE_AWARE, STICKY = (
    range(10)
)
PACKING = 10
"""Dispatchers: the providers themselves, central schedulers (central.py), load balancers (balancers.py)."""


class SimConfig(Limits):
    networks: int
    requests: int  # request slots of a network
    sessions: int  # session slots of a network
    log: int  # outcome rows of a network; 0 = not recorded
    kinds: int  # of demand
    length_rows: int  # rows of each quantile table
    steps: int  # control steps of an episode
    ticks: int  # ticks of upkeep in a control step
    tick_s: float
    horizon_s: float
    arrivals_until_s: float
    length_forecast_sigma: float  # sigma of the length predictor's log error; < 0: the forecast is max_tokens
    engine_jitter: float  # engine coefficients vary by +- this share an episode
    length_predictor: int  # 0: forecasts come from recent answers
    length_classes: int  # rows of a provider in the table `answers`; 0 = forecasts are not a node's
    slo_met: float
    slo_missed: float
    credit: float
    token_cost: float
    team_share: float
    latency: float
    gpu_cost: float
    gpu_cost_spread: float
    wave_points: int  # of each curve in the table `wave`; 0 = no wave
    wave_curves: int
    wave_rows: int  # of each curve: one for all providers, or one for each
    wave_any_phase: int
    wave_level: Annotated[list[float], 2]  # this and the next two: low and high, as in scenario.Wave
    wave_depth: Annotated[list[float], 2]
    wave_period_s: Annotated[list[float], 2]
    min_providers: int  # fewest that take part in an episode
    mix_s: float  # time in which the mix of kinds moves from one draw to the next
    dispatch: int
    autoreset: int
    low_effort: int  # 1: providers can answer others' requests with little effort
    low_tokens: float  # share of an answer's tokens that it takes
    low_right: float  # share of such answers that are right
    low_quality: float  # by which a judge finds them worse
    trace_sessions: int  # highest number of a session in the traces
    pool_shares: Annotated[list[float], TIERS]  # of the engines, for the load balancer with one pool per tier
    front_door: int  # 1: a network is one node; the next seven are as in scenario.FrontDoor, or else in OwnerLimits
    target_attainment: float  # 0 = none
    miss_worth_s: float
    floor_headroom: float
    min_running: int
    min_attainment: float
    all_on_s: float
    max_starts_per_hour: int
    admission: int  # as in market/admission.py
    admission_with_objectives: int  # likewise, for a provider whose users have ttft_s or tpot_s
    learn_profile: int
    engine_slowdown: float  # this and the next as in the scenario
    engine_slowdown_spread: float
    max_in_flight: int  # 0 = no limit
    drawn_groups: int  # > 0: each episode draws one of the first rows of `spec`, as in scenario.Draw
    slack: Annotated[list[float], 2]
    buyer_share: float  # 0 = no paying users; this and the next three as in scenario.Buyers
    buyer_value: Annotated[list[float], 2]
    buyer_differentiation: float
    buyer_latency_cost: float


SIM_CONFIG = dtype_of(SimConfig)
PROVIDER_LIMITS = dtype_of(ProviderLimits)


class ProviderSpec:
    """The choices of a provider; one of each is drawn at the start of an episode."""

    profile_first: int
    profile_count: int
    region_first: int
    region_count: int
    class_first: int
    class_count: int
    segments: int
    until_s: Annotated[list[float], SEGMENTS]
    low: Annotated[list[float], SEGMENTS]
    high: Annotated[list[float], SEGMENTS]
    of_capacity: int  # index of the unit of rates in scenario.UNITS
    shift_s: float  # the schedule is rotated by a random time up to this
    gap_shape: float  # Gamma shape of gaps between arrivals; 1 = Poisson
    burst_factor: float  # rate while bursting over rate while calm; 1 = no bursts
    burst_s: float  # mean length of a burst
    calm_s: float  # mean time between bursts
    trace_first: int
    trace_count: int  # > 0: arrivals come from the trace
    join_s: float
    leave_s: float
    mtbf_s: float  # mean time online before a crash; NEVER = no churn
    mttr_s: float  # mean time offline
    credit_micro: int  # at the start
    stake_micro: int
    engine: float  # share of the profile's engine; 0 = none
    coalition: int  # 0 = none
    understatement: float
    cost_per_hour: float  # < 0: the profile's
    start_s: Annotated[list[float], 2]  # low and high; < 0: the profile's
    releasable: float
    group_count: int
    model_first: int
    model_count: int  # 0 = its model has no name
    named_model: int  # 0 = its own


PROVIDER_SPEC = dtype_of(ProviderSpec)


class Rent:
    cost_per_hour: float
    start_s: float


RENT = dtype_of(Rent)


class WorkloadRow:
    table: int
    slo_s: float
    max_tokens: int
    sends_max_tokens: int
    tier: int
    weight: float
    ttft_s: float  # 0 = no such objective
    tpot_s: float
    turns: float  # 0 = no sessions; this and the rest as in scenario.Sessions
    pause_s: float
    pause_sigma: float
    new_tokens: float
    new_tokens_sigma: float
    max_context: int


WORKLOAD_CLASS = dtype_of(WorkloadRow)


class Mix:
    key: int
    draw: int
    here: float
    there: float


MIX = dtype_of(Mix)
"""The two draws between which the weight of a kind of demand moves in a network: a cache, and no part of a saved state."""


class Quantile:
    p: float
    prompt_tokens: float
    output_tokens: float


QUANTILE = dtype_of(Quantile)


class TraceRow:
    arrival_s: float
    prompt_tokens: int
    output_tokens: int
    session: int  # 0 = none
    shared_tokens: int


TRACE = dtype_of(TraceRow)


class Session:
    host: Int32  # executor of its latest turn
    kind: Int32  # index into the kinds of demand
    prompt_tokens: Int32  # of its next turn
    shared_tokens: Int32


class Driver:
    arrival_next_s: float
    gossip_next_s: float
    churn_next_s: float
    unaccrued_s: float  # since it last updated its accounts of the standby charge
    kind: int  # index into the kinds of demand
    due_head: Annotated[list[int], TIERS]  # own unanswered requests with a future deadline, by tier, sorted by it
    due_tail: Annotated[list[int], TIERS]
    due_s: float  # no deadline is earlier
    attained: int  # since the last step
    missed: int
    careless: int  # 1: answers others' requests with little effort
    careless_answers: int  # requests that it has taken so
    tokens_mark: int
    balance_mark: int
    lost_head: int  # own requests whose executor crashed undetected, the oldest first
    segments: int
    bursting: int
    toggle_s: float
    trace_place: int
    until_s: Annotated[list[float], SEGMENTS + 1]
    rate: Annotated[list[float], SEGMENTS + 1]  # requests per s
    inbound: int  # requests that a central dispatcher has sent here and that are still under way
    pool: int  # tier that the load balancer with pools sends here
    dollars_per_s: float  # that the engine costs unless it is released
    dollars: float  # spent in this episode
    dollars_mark: float
    always_on_dollars: float  # that it would have spent without a release
    starts_mark: int
    recent_misses: int  # see autoscaler.state.Outcomes
    avoidable_misses: int  # since the last step
    sales: int  # requests that it was paid for in this episode
    revenue_micro: int  # for them
    earnings_micro: int  # all that it has received in this episode; see books.py
    spending_micro: int
    duel_mark: int  # its wealth before a duel is settled
    profit: float  # its rewards for credits, tokens and the GPU in this episode


PROVIDER_SIM = dtype_of(Driver)


class SimNetwork(Network):
    base_key: int
    present: int  # providers that take part in this episode
    episode: int
    step: int
    end_step: int
    logged: int
    arrived: int  # user requests
    answered: int
    failed: int
    turn: int  # of round robin
    sessions: int  # highest number of a session so far
    gpu_cost: float  # weight of a dollar in this episode
    wave_first: int  # of this episode's curve
    wave_level: float
    wave_depth: float
    wave_period_s: float
    wave_phase: float
    group: int  # drawn for this episode
    strictness: float  # the objectives are those of the workloads times 1 - this
    recent_misses: int  # see autoscaler.state.Outcomes


NETWORK_SIM = dtype_of(SimNetwork)


class SimRequest(Request):
    due_previous: Int32
    due_next: Int32
    log_row: Int32
    moved: Int32  # a front door or a paying user moves `origin` to the engine that holds it, by this much
    answered: Int8
    missed: Int8  # already counted as a miss
    buyer: Int8  # 1: of a paying user
    workload: Int32  # index into the kinds of demand
    bill_micro: int  # for an answer in time, under a payment rule
    standby_micro: int  # paid with it, and part of `held_micro`


REQUEST_SIM = dtype_of(SimRequest)


class Outcome:
    network: int
    origin: int
    executor: int  # the provider that was paid for it, or else answered it, or else held it last
    arrival_s: float
    prompt_tokens: int
    output_tokens: int
    forecast_tokens: int  # the providers' forecast of output_tokens
    latency_s: float
    ttft_s: float
    slo_s: float
    status: int  # 0 unfinished, 1 finished, 2 failed
    delegated: int  # 1: a peer answered, even if the origin had crashed by then
    tier: int
    ttft_slo_s: float  # 0 = no such objective
    tpot_slo_s: float
    session: int  # 0 = none
    shared_tokens: int  # of its prompt, with the session's turn before
    seller: int  # the peer that answered it, or the choice of a paying user; -1 = none
    price: float  # credits paid to the seller
    buyer: int  # 1: of a paying user, who has left if there is no executor, and was turned away if there is only no seller
    value: float  # credits that the seller's answer is worth to that user; without a seller, the most that any is worth
    max_tokens: int  # that its client states; 0 = none
    application: int  # its workload, counted from 1


REQUEST_LOG = dtype_of(Outcome)


class RewardTerms:
    """The weighted terms of a provider's last reward, before its team shares them."""

    attained: float
    missed: float
    wealth: float
    energy: float
    latency: float  # since v1
    gpu: float  # since v2


REWARD_TERMS = dtype_of(RewardTerms)


class Chooser:
    """Calls a user's choice function for the paying users of a network."""

    function: int  # as `call_function` takes it; 0 = the built-in choice
    failures: int  # calls that gave no finite utility
    failed_on: Annotated[list[float], len(Offer._fields)]


class StepTrade:
    """A provider's totals and markup at the end of the last step; unlike the driver's, they outlast an automatic reset."""

    sales: int
    revenue_micro: int
    markup: float


STEP_TRADE = dtype_of(StepTrade)


class SimTables(Tables, Protocol):
    """The tables of a simulated world that typed rules read."""

    setting: Sequence[SimConfig]
    net: Sequence[SimNetwork]
    driver: Sequence[Driver]
    event: Sequence[Message]
    request: Sequence[SimRequest]
    kind: Sequence[WorkloadRow]
    session: Sequence[Session]
    spec: Sequence[ProviderSpec]
    rent: Sequence[Rent]
    trace: Sequence[TraceRow]
    length: Sequence[Quantile]
    wave: Sequence[float]
    choice: Sequence[int]
    log: Sequence[Outcome]
    answers: Sequence[AnswerLengths]
    fleet: Sequence[FleetDemand]
    empty_fleet: Sequence[FleetDemand]
    reward_terms: Sequence[RewardTerms]
    step_trade: Sequence[StepTrade]
    chooser: Sequence[Chooser]
    limits: Sequence[ProviderLimits]  # for each provider of a network: its own, then those after a handover
    wake: MutableSequence[float]  # the time of each provider's next event
    earliest: MutableSequence[int]  # a tournament over `wake`; see wake.py
    latency: MutableSequence[float]
    latency_penalty: MutableSequence[float]
    dollars: MutableSequence[float]


STATE = {
    "net": NETWORK_SIM,
    "fleet": DEMAND,
    "node": PROVIDER,
    "driver": PROVIDER_SIM,
    "profile": PROFILE,
    "engine": ENGINE,
    "account": ACCOUNT,
    "row": MEMBER,
    "reputation": REPUTATION,
    "request": REQUEST_SIM,
    "event": MESSAGE,
    "duel": DUEL,
    "session": dtype_of(Session),
    "log": REQUEST_LOG,
    "answers": dtype_of(AnswerLengths),
}
"""Tables that change, by name; with `wake` they form a saved state. The module docstring defines the order of their rows."""


def column(count: int, compiled: bool = COMPILED) -> Any:
    """A column of floats, in the form that the rules read fastest."""
    return np.zeros(count) if compiled else [0.0] * count


def _sparse_records(dtype: np.dtype[Any], count: int) -> np.ndarray:
    """Make zeroed records that take memory only once they are written; NumPy would ask for huge pages."""
    size = count * dtype.itemsize
    if hasattr(mmap, "MAP_NORESERVE"):  # without it, Linux refuses a table that is larger than its memory
        return np.frombuffer(mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_NORESERVE), dtype)
    return np.frombuffer(mmap.mmap(-1, size, access=mmap.ACCESS_COPY), dtype)


def allocate(
    static: dict[str, Any],
    *,
    networks: int,
    providers: int,
    requests: int,
    events: int,
    duels: int,
    log: int,
    sessions: int = 1,
    compiled: bool = COMPILED,
    length_classes: int = 0,
) -> World:
    """Make an empty world around its static tables."""
    everyone = networks * providers
    sizes = {
        "net": networks,
        "fleet": networks,
        "node": everyone,
        "driver": everyone,
        "profile": everyone,
        "engine": everyone,
        "account": everyone,
        "row": everyone * providers,
        "reputation": everyone * providers,
        "request": networks * requests,
        "event": networks * events,
        "duel": networks * duels,
        "session": networks * sessions,
        "log": max(networks * log, 1),
        "answers": max(everyone * length_classes, 1),
    }
    sparse = ("request", "event", "session", "log") if compiled else ()
    tables = {
        name: _sparse_records(STATE[name], size) if name in sparse else allocate_records(STATE[name], size, compiled)
        for name, size in sizes.items()
    }
    tables["mix"] = allocate_records(MIX, networks * len(static["kind"]), compiled)
    tables["empty_fleet"] = allocate_records(DEMAND, 1, compiled)
    tables["reward_terms"] = allocate_records(REWARD_TERMS, everyone, compiled)
    tables["step_trade"] = allocate_records(STEP_TRADE, everyone, compiled)
    tables["chooser"] = allocate_records(dtype_of(Chooser), networks, compiled)
    tables["limits"] = allocate_records(PROVIDER_LIMITS, 2 * providers, compiled)
    tables["candidate"] = allocate_records(CANDIDATE, everyone, compiled)
    tables["quoter"] = allocate_records(QUOTER, everyone, compiled)
    tables |= {name: column(everyone, compiled) for name in ("wake", "latency", "latency_penalty", "dollars")}
    tables |= {name: np.zeros(everyone, np.int64) if compiled else [0] * everyone for name in ("stake_sums", "earliest")}
    return World(**static, **tables)
