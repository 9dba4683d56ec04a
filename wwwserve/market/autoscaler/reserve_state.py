"""The part of a provider's record that the market's reserve keeps. It matters only under a target."""

from dataclasses import dataclass
from typing import Annotated

from wwwserve.market.action import TIERS

LOAD_WINDOWS_S = 60.0, 240.0, 900.0, 3600.0
OUTCOME_WINDOWS_S = 120.0, 900.0, 7200.0
PEAK_WINDOWS_S = 1800.0, 14400.0
"""Time constants of the history."""
OUTPUT_NAMES = "load", "formula", "hysteresis"
"""What the learned reserve scales."""
SLOW_ENGINE_HOLD, FORCED_ROUTING, MISS_FEEDBACK, DISTRUST, DEFERRED_PATIENCE = 2, 4, 8, 16, 32
"""Mechanisms, as bits of `Reserve.disabled`."""
OFF, ON, WATCHES = range(3)
"""States of the make-or-buy limit. The last only keeps its books, so that it applies in full once it is turned on."""


@dataclass
class ProviderLimits:
    """The limits in force on a provider's policy. `resolve` in wwwserve/limits.py makes them from an owner's settings."""

    target: float  # for attainment; 0 = none, and no reserve
    headroom: float  # of the formula
    min_headroom: float  # the formula with this headroom is a lower bound of the learned reserve; 0 = none
    uses_learned: int  # 1: the learned reserve applies once it has a history
    discounts_prices: int  # 1: the target shifts routing away from misses; 0: prices count in full, and limits only veto
    checks_prices: int  # 1: only the fair part of an ask is discounted
    make_or_buy: int  # OFF, ON or WATCHES
    covers_cost: int  # 1: no ask is below the provider's own cost


class History:
    """What the learned reserve remembers. Loads are in average engines, so that they stay valid when a peer joins or leaves."""

    history_s: float  # time that it covers
    unrecorded_s: float  # since its latest entry
    mean_load: Annotated[list[float], len(LOAD_WINDOWS_S)]
    peak_load: Annotated[list[float], len(PEAK_WINDOWS_S)]
    load_spread: float  # mean distance of the shortest average from that of 15 minutes
    peak_rise: float  # of the average of 4 minutes over that of 15
    mean_usage: float  # KV caches in use in the market
    mean_wait_s: float  # at peers that sell
    recent_ended: Annotated[list[float], len(OUTCOME_WINDOWS_S)]  # local users' requests
    recent_missed: Annotated[list[float], len(OUTCOME_WINDOWS_S)]
    missed_utilization: float  # sum of the market's utilization at each miss of the longest window
    scale: Annotated[list[float], len(OUTPUT_NAMES)]  # logarithms of the factors in force


class Bills:
    """What the make-or-buy limit remembers, in the units of make_or_buy.py."""

    own_load: float  # share of the engine that the requests of local users would take
    peak_own_load: float
    recent_prices_s: float  # fading sum of bills and asks
    recent_work_s: float  # and of the work for which they were made
    loss_s: float  # purchases that the engine could have made, minus sales and saved rent
    lasting_loss_s: float  # the same, with a longer memory of savings
    high_price_s: float  # time for which the price has been high
    low_asks_s: float  # time for which all asks have been far below it
    asked_s: float  # when quotes last came in
    overpays: int  # 1: it buys only what its engine would serve late
    must_make: int  # 1: its engine has to run


class Standing:
    """What standing.py remembers."""

    standing: int  # as in membership.py
    is_kept: int  # 1: its owner's settings or limits keep the engine on, whatever peers do
    is_chosen: int  # 1: the cheapest set includes the engine
    chose_s: float  # when that set was chosen
    chose_among: int  # `market_engines` then
    chosen_s: float  # for which it has included the released engine
    exchanges: float  # recent starts in place of other engines
    is_free: int  # 1: the engine runs, and no limit keeps its policy from releasing it
    free_s: float
    lingers_until_s: float
    stay_s: float  # for which it last counted as staying on
    unranked_spare_s: float  # for which unranked peers have run although the others were enough


class MissFloor:
    """What reserve.py remembers of sets of engines that have proved too slow."""

    miss_floor_tps: float  # goodput that has to run, since local users missed the target with less; 0 = none
    floor_over_load: float  # the most that it is of the market's load
    floor_until_s: float
    excess_misses: float  # beyond the aim; negative after fewer
    judged_misses: float  # of these, those that the floor already reflects
    least_serving_tps: float  # recent minimum of the engines that serve
    least_serving_s: float  # when that was last seen


class Reserve(ProviderLimits, History, Bills, Standing, MissFloor):
    in_reserve: int  # 1: it may neither release its engine nor stop selling
    must_host: Annotated[list[int], TIERS]  # 1: while it is in the reserve
    must_start: int
    needs_notice: int  # 1: the peers that it counts on might count on it
    trusted_pace_s: float  # duration of a reference step at the start, or when its engine last proved slower
    slow_until_s: float  # until when its caution stays at the maximum after that
    caution: float  # doublings of the reserve, after misses of its own users
    credit_shortage: float  # share that is spent of the credit which it keeps for peaks
    reserve_s: float  # time of the latest survey
    market_age_s: float  # for which the market has had demand; 0 = it is idle
    market_idle_s: float  # since the demand last showed a request
    latest_tps: float  # demand of all
    fast_tps: float  # and two averages of it
    slow_tps: float
    peak_needed_tps: float  # recent peak of the reserve
    gap_s: float  # for which the engines that serve or start have fallen short of it
    market_engines: int  # of this model, the own one included
    total_tps: float  # their goodput
    own_tps: float
    largest_tps: float
    running_tps: float  # of those that sell or start
    starting_tps: float  # of peers
    load_tps: float  # goodput that the present demand takes
    growth: float  # of that load within a cold start, as a share of it
    required_tps: float  # the reserve
    needed_tps: float  # that must remain after a release
    peers_needed_tps: float  # the most that a peer publishes
    peers_floor_tps: float  # likewise, of `miss_floor_tps`
    is_learned: int  # 1: `scale` sizes the reserve; 0: the formula does
    sized_s: float  # when the learned reserve was last queried
    handed_over: int  # 1: the default provider decides in place of its policy
    is_outside: int  # 1: a simulated provider hands over after its next decision
    disabled: int  # mechanisms that an ablation turns off (benchmarks.reserve)
