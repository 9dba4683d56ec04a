"""The settings of scenario and market that take effect only together with others."""

from collections.abc import Iterator

from wwwserve.conf.unused import Unused
from wwwserve.envs.scenario import Group, Scenario
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.reserve import HEADROOM
from wwwserve.market.market_config import MarketConfig
from wwwserve.reserve_model import FORMULA

_DUELS = ("market.*judge*", "market.*slash_per_mille", "market.duel_timeout_s", "env.max_duels", "env.duel_slots")
_VOTES = ("env.*.coalition", "env.low_effort.quality")
_GPU_COSTS = ("env.reward.gpu_cost*", "env.*.cost_per_hour", "env.*.start_s", "env.*.releasable", "market.wait_for_start")
_LIST_PRICES = tuple(f"market.price_{name}" for name in (*TIER_NAMES, "per_ktoken"))
_MARKUPS = ("market.price_levels", "market.markup_s")
_TRADE = (
    *("market.payment", "market.*price*", "market.late_fee_per_mille", "market.escrow", "market.initial_credit"),
    *("market.*stake*", "market.collateral", "market.unbonding_period_s", "market.duel_rate", "market.wait_for_start"),
    *("market.*offer*", "market.quote_timeout_s", "env.reward.credit", "env.*.endowment.wealth", "market.markup_s"),
    "market.standby",
)


def unused_settings(env: Scenario, market: MarketConfig) -> Iterator[Unused]:
    yield from _of_market(market)
    if env.front_door:
        yield _TRADE, "behind a front door, whose engines do not trade; choose a scenario without env.front_door"
    if env.front_door and env.front_door.target:
        weights = tuple(f"env.reward.{name}" for name in ("slo_met", "gpu_cost", "token_cost", "latency"))
        yield weights, "on the reward under a front door's target, which counts engine minutes; set env.reward.slo_missed"
    if env.size_estimator:
        yield ("env.length_predictor", "env.length_forecast_sigma"), "while forecasts are a node's; set env.size_estimator=false"
    elif env.length_predictor is False or (env.length_predictor is None and market.elastic):
        yield ("env.length_forecast_sigma",), "while forecasts come from recent answers; set env.length_predictor=true"
    if all(len(group.workloads) == 1 for group in env.providers):
        yield ("env.mix_s",), "where each provider has one workload; add another to env.providers.N.workloads"
    for name in env.workloads.keys() - {name for group in env.providers for name in group.workloads}:
        yield (f"env.workloads.{name}",), f"while no provider has this workload; add {name} to env.providers.N.workloads"
    for name, kind in env.workloads.items():
        traces = [group.demand.trace for group in env.providers if name in group.workloads]
        if traces and all(traces) and not isinstance(kind.lengths, str):
            yield (f"env.workloads.{name}.lengths",), "on the requests of a trace, which have their own; set demand.trace=null"
    if env.limits.reserve != FORMULA and env.limits.headroom == HEADROOM:
        yield ("env.limits.headroom",), "on this reserve at its default; any other value is a lower bound"
    if env.reward.function:
        yield ("env.reward.credit", "env.reward.token_cost"), "on the rewards of env.reward.function; apply the weight there"
    for index, group in enumerate(env.providers):
        yield from _of_group(f"env.providers.{index}", group)


def _of_market(market: MarketConfig) -> Iterator[Unused]:
    if market.payment in {"asks", "cost_plus", "second_price"}:
        yield _LIST_PRICES, f"on payments under market.payment={market.payment}; use market.payment=flat or market=elastic"
    if market.payment in {"flat", "per_token", "cost_plus"}:
        yield _MARKUPS, f"on payments under market.payment={market.payment}; use market.payment=asks"
    if not market.payment:
        yield ("market.miss_price", "market.standby", *_MARKUPS), "with fixed prices; use market=open"
    if not market.duel_rate:
        yield _DUELS + _VOTES, "without duels; set market.duel_rate above 0"
    if not market.elastic:
        yield _GPU_COSTS, "where engines are free and always run; use market=open"
    if not market.quote_peers:
        yield ("market.quote_timeout_s", "env.*.understatement"), "without quotes; use market=quotes or market=open"


def _of_group(key: str, group: Group) -> Iterator[Unused]:
    if group.availability.mtbf_s is None:
        yield (f"{key}.availability.mttr_s",), f"without crashes; set {key}.availability.mtbf_s"
    if group.demand.trace:
        generated = tuple(f"{key}.demand.{name}" for name in ("schedule", "shift_s", "interarrival_cv", "burst"))
        yield generated, f"on the arrivals of a trace; remove it, or set {key}.demand.trace=null"
