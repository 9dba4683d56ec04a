"""Terms: every number has a range, money becomes micro-credits, silence is judged by the size of the network."""

import math
from dataclasses import asdict, fields, replace
from typing import Annotated, Any, get_args, get_origin

import pytest

from tests.market import rows
from tests.market.rows import TERMS
from wwwserve.conf import ConfigError, validate
from wwwserve.market.market_config import MICRO, MarketConfig, Range, to_record
from wwwserve.market.market_config import TERMS as LAYOUT

NUMBERS = [field for field in fields(MarketConfig) if field.name not in ("payment", "price_levels")]
RANGES = {field.name: get_args(field.type) for field in NUMBERS}


def record(terms: MarketConfig, providers: int = 7) -> dict[str, Any]:
    """The record that rules take, as plain values."""
    return rows.read(to_record(terms, providers), LAYOUT)


def test_every_term_has_a_kind_and_a_range_with_a_unit() -> None:
    for field in NUMBERS:
        assert get_origin(field.type) is Annotated, field.name
        kind, limit = RANGES[field.name]
        assert kind in (int, float) and isinstance(limit, Range) and limit.low < limit.high and limit.unit


def test_a_term_takes_both_ends_of_its_range_and_nothing_beyond() -> None:
    for name, (kind, limit) in RANGES.items():
        for value in (limit.low, limit.high):
            is_open = (name, value) == ("observation_version", 5)
            needed = {"payment": "asks", "elastic": 1, "quote_peers": 4} if is_open else {"observation_version": 3}
            validate(MarketConfig, asdict(TERMS) | needed | {name: kind(value)}, "test")
        for value in (limit.low - 1, limit.high + 1, math.nan):
            with pytest.raises(ConfigError, match=name):
                validate(MarketConfig, asdict(TERMS) | {name: value}, "test")


def test_money_is_turned_into_whole_micro_credits() -> None:
    row = record(replace(TERMS, price_flex=0.1, judge_fee=0.0000005, initial_credit=1e9, stake_rate=1 / 3))
    assert row["price_flex_micro"] == MICRO // 10
    assert row["judge_fee_micro"] in (0, 1)
    assert row["initial_credit_micro"] == 10**15 and row["stake_rate_micro"] == 333_333
    assert row.pop("tier_price_micro") == [MICRO, MICRO, MICRO // 10]
    assert all(isinstance(row[name], int) for name in row if name.endswith("_micro"))


def test_terms_that_are_not_money_are_taken_as_they_are() -> None:
    row = record(TERMS)
    for name in RANGES:
        if f"{name}_micro" not in row:
            assert row[name] == getattr(TERMS, name), name


@pytest.mark.parametrize(("providers", "rounds"), [(1, 1.0), (3, 2.0), (7, 3.0), (1023, 10.0)])
def test_the_limits_of_silence_grow_with_the_logarithm_of_the_network(providers: int, rounds: float) -> None:
    row = record(replace(TERMS, gossip_s=3.0, suspect_rounds=2.0, gone_rounds=4.0), providers)
    assert row["suspect_s"] == pytest.approx(2.0 * 3.0 * rounds) and row["gone_s"] == pytest.approx(4.0 * 3.0 * rounds)
