"""The terms of a market: prices, rates, limits and times, with units and ranges. conf/market/ holds the values."""

import math
from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from typing import Annotated, Any, Literal, NamedTuple, get_args

from wwwserve.market.action import MARKUP_S, MAX_PRICE_LEVELS, PRICE_LEVELS, TIER_NAMES, TIERS, middle_price
from wwwserve.market.jit import allocate_records, record_dtype

MAX_QUOTES = 6
MICRO = 1_000_000
"""Micro-credits in a credit: money is int64, so that totals are kept exactly."""
_Scheduler = Literal["paper_central", "central", "omniscient"]
_Balancer = Literal["round_robin", "least_requests", "power_of_two", "tier_pools", "cache_aware", "sticky", "packing"]
Dispatch = Literal["market", _Scheduler, _Balancer, "front_door"]
"""Who places requests: the providers themselves, a central scheduler, a load balancer, or the node whose engines they are."""
DISPATCHES: tuple[Dispatch, ...] = get_args(Dispatch)
PAYMENT_RULES = ("flat", "per_token", "cost_plus", "second_price", "asks")
"""The functions of payment.py that `payment` can name."""
OPEN_VERSION = 5
"""The observation version of the open market, whose actions have a fourth head."""


class Range(NamedTuple):
    """The values that a setting may take, both ends included, and its unit."""

    low: float
    high: float
    unit: str

    def __get_pydantic_core_schema__(self, kind: Any, build: Callable[[Any], dict[str, Any]]) -> dict[str, Any]:
        """Let pydantic check the range of a setting."""
        return {**build(kind), "ge": self.low, "le": self.high}


Share = Annotated[float, Range(0.0, 1.0, "share")]
Seconds = Annotated[float, Range(0.0, 1e9, "s")]
Positive = Annotated[float, Range(1e-6, 1e9, "s")]
Credits = Annotated[float, Range(0.0, 1e9, "credits")]
PerMille = Annotated[int, Range(0, 1000, "thousandths")]
Switch = Annotated[int, Range(0, 1, "1 = yes")]


def check_price_levels(key: str, levels: object) -> None:
    """Raise ValueError unless these can be the markups of a price head."""
    if not (
        isinstance(levels, list | tuple)
        and 2 <= len(levels) <= MAX_PRICE_LEVELS
        and all(isinstance(level, int | float) and 0.001 <= level <= 1000.0 for level in levels)
        and list(levels) == sorted(set(levels))
    ):
        raise ValueError(f"{key} must be 2 to {MAX_PRICE_LEVELS} rising markups in [0.001, 1000], such as [1,1.5,2], got {levels}")


@dataclass(frozen=True)
class MarketConfig:
    """The terms that all providers of a network share."""

    initial_credit: Credits  # free credit of a provider that joins
    initial_stake: Credits  # stake of a provider that joins
    price_priority: Credits  # fixed part of the price of delegated work, by service tier
    price_default: Credits
    price_flex: Credits
    price_per_ktoken: Credits  # part per 1,000 forecast tokens (prompt and answer)
    judge_fee: Credits  # paid to a judge for a vote
    max_offers: Annotated[int, Range(1, 6, "peers")]  # peers drawn for an offer, asked in turn
    offer_timeout_s: Positive  # an offer without an answer counts as declined
    redispatch_interval_s: Positive  # waiting work is looked at again after this time
    gossip_s: Positive  # time between two gossip rounds of a provider
    suspect_rounds: Annotated[float, Range(0.5, 100.0, "rounds x log2(providers)")]  # silence that makes a peer suspect
    gone_rounds: Annotated[float, Range(0.5, 100.0, "rounds x log2(providers)")]  # suspicion that makes it gone
    duel_rate: Share  # share of delegated requests that are duelled
    duel_timeout_s: Positive  # a duel is settled with the votes in hand after this time
    judges: Annotated[int, Range(1, 3, "judges")]  # judges drawn for a duel
    judge_tokens: Annotated[int, Range(1, 100_000, "tokens")]  # answer length of a judge
    judge_temperature: Annotated[float, Range(1e-6, 1e6, "quality")]  # quality difference that moves a vote's odds by e
    slash_per_mille: PerMille  # of the loser's stake, to the winner
    min_stake: Credits  # least stake of a provider that can be drawn, and least cost of a lost duel; 0 = no minimum
    minority_slash_per_mille: PerMille  # of a minority judge's stake, to the majority
    unbonding_period_s: Seconds  # released stake is free after this time; until then it draws nothing and can be slashed
    collateral: Credits  # staked for each place that a provider commits to others' work
    stake_rate: Credits  # credits per second that a provider may commit or release
    max_engine_queue: Annotated[int, Range(1, 1024, "requests")]  # requests waiting inside an engine before a provider holds back
    paper_usage_target: Share  # paper rules: run at home below this KV use
    paper_offload: Share  # paper rules: probability to offer when above it
    paper_accept: Share  # paper rules: probability to accept when below it
    paper_queue: Share  # paper rules: probability to queue at home when not offered
    central_usage_target: Share  # the paper's centralised scheduler: stay at home below this KV use
    dispatch_interval_s: Seconds  # a provider decides about one own request in this time; 0 = at once
    late_fee_per_mille: PerMille  # thousandths of the price that a host pays its origin for a late answer
    give_up: Switch  # own requests that are still queued at their deadline are dropped
    escrow: Switch  # 1: the price is escrowed on acceptance; 0: it is paid with the answer if the payer has the credit
    duellists_judge: Switch  # executors of a duel may judge it
    min_judges: Annotated[int, Range(1, 3, "judges")]  # a duel with fewer judges has no verdict
    most_losses: Annotated[float, Range(0.0, 1000.0, "deadlines")] = 0.0  # work is declined that would cost more here; 0 = no limit
    engine_model: Annotated[int, Range(1, 2, "version")] = 1  # 2 applies the corrections of the serving profiles
    quote_peers: Annotated[int, Range(0, MAX_QUOTES, "peers")] = 0  # peers asked for a quote at once; 0 = offers without quotes
    quote_timeout_s: Positive = 0.25  # a quote that takes longer is ignored
    latency_cost: Annotated[float, Range(0.0, 1000.0, "deadlines")] = 0.0  # of a latency as long as the request's objective
    elastic: Switch = 0  # engines cost money, commit level 0 releases them, and forecasts know only recent answers
    observation_version: Annotated[int, Range(2, 5, "version")] = 2  # 3 adds engine state, cost and goodput, and 5 prices
    payment: str | None = None  # payment rule of the open market, by name or as package.module:function; null = fixed prices
    miss_price: Credits = 2.0  # what a miss costs a buyer, and the cap on asks under a payment rule
    wait_for_start: Switch = 0  # a request that has waited for its engine's start is answered late instead of dropped
    price_levels: list[float] | None = None  # rising markups of the price head; null = PRICE_LEVELS
    markup_s: Seconds = MARKUP_S  # time constant with which a markup follows its level; 0 = at once
    standby: Switch = 0  # under a target, owners of released engines share the hosts' rent, and a policy's markup ends at 2

    @property
    def markups(self) -> tuple[float, ...]:
        """The markup of each level of price."""
        return tuple(self.price_levels or PRICE_LEVELS)

    @property
    def fixed_markup(self) -> float:
        """The markup at the start, and of a policy without a price head."""
        return self.markups[middle_price(len(self.markups))]

    def __post_init__(self) -> None:
        if self.price_levels is not None:
            check_price_levels("price_levels", self.price_levels)
        if self.elastic and self.observation_version < 3:
            raise ValueError("observation_version must be 3 where elastic = 1, got 2; policies of version 2 play in it unchanged")
        if self.payment is not None:
            self._check_payment(self.payment)
        elif self.observation_version > 3:
            raise ValueError(
                f"observation_version must be 2 or 3 where payment is null, got {self.observation_version}; "
                "for fixed prices, use market=elastic or market.payment=flat"
            )

    def _check_payment(self, payment: str) -> None:
        if payment not in PAYMENT_RULES and ":" not in payment:
            raise ValueError(f"payment must be one of {', '.join(PAYMENT_RULES)}, or package.module:function, got {payment!r}")
        for key, rule, holds in (
            ("observation_version", str(OPEN_VERSION), self.observation_version == OPEN_VERSION),
            ("elastic", "1", self.elastic == 1),
            ("quote_peers", "> 0", self.quote_peers > 0),
            ("miss_price", ">= 0.001", self.miss_price >= 0.001),
        ):
            if not holds:
                way_out = "keep the value of market=open, or use market=elastic without a payment rule"
                raise ValueError(f"{key} must be {rule} where payment = {payment}, got {getattr(self, key)}; {way_out}")

    def without_payment(self) -> "MarketConfig":
        """The terms among one owner's engines, which set no prices."""
        return replace(self, payment=None, observation_version=3, wait_for_start=0, standby=0) if self.payment else self


_MONEY = {field.name for field in fields(MarketConfig) if field.type == Credits}
_NOT_NUMBERS = ("payment", "price_levels")
_PRICES = [f"price_{tier}" for tier in TIER_NAMES]
assert _MONEY.issuperset(_PRICES), f"market/market_config.py: each service tier needs its price in MarketConfig: {_PRICES}"


def _field_kinds() -> dict[str, type]:
    kinds: dict[str, type] = {}
    for field in fields(MarketConfig):
        if field.name in _MONEY:
            kinds[f"{field.name}_micro"] = int
        elif field.name not in _NOT_NUMBERS:
            kinds[field.name] = get_args(field.type)[0]
    return kinds


class Terms(MarketConfig):
    """The type of a TERMS record in the annotations of rules, where money is in micro-credits."""

    initial_credit_micro: int
    min_stake_micro: int
    collateral_micro: int
    stake_rate_micro: int
    miss_price_micro: int
    judge_fee_micro: int
    suspect_s: float
    gone_s: float
    price_per_ktoken_micro: int
    tier_price_micro: list[int]
    payment_rule: int  # 0 = none, then those of PAYMENT_RULES, then a user's function
    price_count: int
    level_markup: list[float]  # the first `price_count` are used


TERMS = record_dtype(
    **_field_kinds(),
    tier_price_micro=(int, TIERS),
    suspect_s=float,
    gone_s=float,
    payment_rule=int,
    price_count=int,
    level_markup=(float, MAX_PRICE_LEVELS),
)


def to_record(terms: MarketConfig, providers: int) -> Any:
    """Turn terms into the record that rules take (one row): money in micro-credits, silence limits in seconds.

    source   limits of silence grow with log2 of the population, as in SWIM (Das, Gupta and Motivala, DSN 2002)
    """
    table = allocate_records(TERMS, 1)
    record = table[0]
    values: dict[str, Any] = {}
    for field in fields(terms):
        value = getattr(terms, field.name)
        if field.name in _MONEY:
            values[f"{field.name}_micro"] = round(value * MICRO)
        elif field.name not in _NOT_NUMBERS:
            values[field.name] = value
    values["payment_rule"] = (None, *PAYMENT_RULES, terms.payment).index(terms.payment)
    values["tier_price_micro"] = [values[f"{name}_micro"] for name in _PRICES]
    values["price_count"] = len(terms.markups)
    values["level_markup"] = [*terms.markups, *[0.0] * (MAX_PRICE_LEVELS - len(terms.markups))]
    spread_s = terms.gossip_s * math.log2(providers + 1)
    values["suspect_s"] = terms.suspect_rounds * spread_s
    values["gone_s"] = terms.gone_rounds * spread_s
    for name, value in values.items():
        put(record, name, value)
    return table


def put(record: Any, name: str, value: Any) -> None:
    """Set one field of a record from outside the rules, whichever way they run."""
    if hasattr(record, "dtype"):
        record[name] = value
    else:
        setattr(record, name, value)
