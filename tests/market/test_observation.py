"""An agent's sight: every entry written once, within its range in any state, and nothing in it that a node cannot know."""

import ast
import math
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.market.rows import PROFILE_VALUES, one, put_all
from wwwserve.market import action, engine_model, observation, provider
from wwwserve.market.engine_model import ENGINE, PROFILE, REQUEST
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.observation import OBSERVATION_NAMES, OBSERVATION_SIZE, OBSERVATION_TABLE
from wwwserve.market.provider import PROVIDER

ROOM = Path(observation.__file__).parent
COUNTS = st.one_of(st.integers(0, 9), st.integers(0, 10**12))
SECONDS = st.one_of(st.just(0.0), st.floats(0, 1e3), st.floats(0, 1e12))
SHARES = st.floats(0, 1)


def look(node: Any, engine: Any, profile: Any, account: Any, price: int = 10**6, oldest_s: float = 0.0, gap_s: float = 1.0) -> Any:
    """Write an observation over an array of NaN between two guards."""
    out = np.full(OBSERVATION_SIZE + 1, np.nan, np.float32)
    observation.write_observation(out[:-1], node, engine, profile, account, price, oldest_s, gap_s)
    assert math.isnan(out[-1])
    return dict(zip(OBSERVATION_NAMES, out[:-1].tolist(), strict=True))


def new() -> tuple[Any, Any, Any, Any]:
    """The records of a provider that has seen nothing yet."""
    node, engine = one(PROVIDER), one(ENGINE)
    provider.reset_provider(node[0], 250.0)
    action.apply_levels(node[0], 0, 0, 0)
    engine_model.reset_engine(engine[0], 0.0)
    return node[0], engine[0], one(PROFILE, **PROFILE_VALUES)[0], one(ACCOUNT, credit_micro=10**8)[0]


def check_range(seen: dict[str, float]) -> None:
    """Every entry lies in [0, 1]."""
    assert {name: value for name, value in seen.items() if not 0.0 <= value <= 1.0} == {}


@st.composite
def extreme_states(draw: st.DrawFn) -> tuple[tuple[Any, Any, Any, Any], dict[str, Any]]:
    """Records filled with any numbers that their fields may hold, and the arguments beside them."""
    node, engine, profile, account = new()
    counts = "queued delegated_out delegated_in peers_alive peers_stake_micro duels_won duels_lost arrivals".split()
    by_tier = {"tier_queued": COUNTS, "tier_queued_prompt": COUNTS, "tier_queued_output": COUNTS, "tier_running": COUNTS}
    by_tier |= dict.fromkeys(("tier_rate", "tier_output", "tier_slo_s", "market_demand", "free_places"), SECONDS)
    spans = "rate_fast rate_slow mean_prompt mean_forecast delegated_ratio income_rate spend_rate capacity_tps news_s".split()
    spans += ["peers_wait_mean_s", "peers_wait_min_s", "peers_wait_max_s", "market_capacity"]
    levels = draw(st.tuples(*[st.integers(0, action.LEVELS - 1)] * 3))
    action.apply_levels(node, *levels)
    put_all(node, **{name: draw(COUNTS) for name in counts}, **{name: draw(SECONDS) for name in spans})
    put_all(node, slo_s=draw(st.floats(1e-3, 1e7)), online=draw(st.integers(0, 1)))
    put_all(node, **{name: draw(st.tuples(*[values] * action.TIERS)) for name, values in by_tier.items()})
    put_all(node, offer_success=draw(SHARES), peers_accept=draw(SHARES), faster=draw(SHARES), places=draw(st.floats(1, 1e4)))
    slots = draw(st.integers(1, engine_model.MAX_BATCH))
    blocks = draw(st.integers(8, 10_000_000))
    put_all(
        profile,
        max_num_seqs=slots,
        kv_blocks=blocks,
        **{name: draw(st.floats(0, 10)) for name in ("weight_read_s", "compute_fixed_s", "sequence_s", "kv_read_s")},
    )
    put_all(profile, token_s=draw(st.floats(1e-9, 1)))
    put_all(engine, running=draw(st.integers(0, slots)), blocks_used=draw(st.integers(0, blocks)))
    put_all(engine, kv_tokens=draw(st.integers(0, 16 * blocks)), remaining_tokens=draw(st.integers(-(10**6), 10**9)))
    put_all(engine, **{name: draw(st.integers(0, 10**9)) for name in ("waiting", "waiting_prompt", "waiting_output")})
    money = ("credit_micro", "stake_micro", "unbonding_micro", "escrow_micro")
    put_all(account, **{name: draw(st.integers(0, 10**15)) for name in money})
    beside = {"price": draw(COUNTS), "oldest_s": draw(SECONDS), "gap_s": draw(SECONDS)}
    return (node, engine, profile, account), beside


@given(extreme_states())
def test_every_entry_is_finite_and_in_its_range_in_any_state(state: tuple[tuple[Any, Any, Any, Any], dict[str, Any]]) -> None:
    records, beside = state
    check_range(look(*records, **beside))


def test_a_new_provider_sees_an_empty_world() -> None:
    seen = look(*new())
    check_range(seen)
    zero = "kv_usage batch_fill queue wait oldest work_ahead load_fast load_slow income spend delegated_out delegated_in".split()
    zero += ["peers_alive", "news_age", "market_load", *(f"{name}_flex" for name in ("running", "queue", "load", "mix", "free"))]
    assert [seen[name] for name in zero] == [0.0] * len(zero)
    assert seen["online"] == 1.0 and seen["duel_record"] == seen["offer_success"] == 0.5


def test_a_provider_that_owns_nothing_sees_no_shares() -> None:
    node, engine, profile, account = new()
    put_all(account, credit_micro=0)
    seen = look(node, engine, profile, account)
    assert seen["stake_of_wealth"] == seen["unbonding_of_wealth"] == seen["credit"] == 0.0


@pytest.mark.parametrize(
    ("name", "record", "field", "half"),
    [
        ("queue", 0, "queued", 8),
        ("slo", 0, "slo_s", 100.0),
        ("output", 0, "mean_forecast", 1000.0),
        ("peers_alive", 0, "peers_alive", 8),
        ("news_age", 0, "news_s", 10.0),
        ("delegated_in", 0, "delegated_in", 8),
        ("market_load", 0, "market_demand", [400.0, 500.0, 100.0]),
        ("delegated_latency", 0, "delegated_ratio", 1.0),
        ("peers_wait_max", 0, "peers_wait_max_s", 250.0),
        ("credit", 3, "credit_micro", 10**8),
    ],
)
def test_the_stated_half_way_point_reads_one_half(name: str, record: int, field: str, half: Any) -> None:
    records = new()
    put_all(records[0], market_capacity=1000.0)
    put_all(records[record], **{field: half})
    assert look(*records)[name] == pytest.approx(0.5)


@pytest.mark.parametrize("tier", range(action.TIERS))
def test_each_tier_has_entries_of_its_own(tier: int) -> None:
    def of_tier(value: Any, others: Any) -> list[Any]:
        return [value if other == tier else others for other in range(action.TIERS)]

    node, engine, profile, account = new()
    action.apply_levels(node, tier + 1, 1, 2)
    put_all(node, places=10.0, capacity_tps=1000.0, tier_running=of_tier(3, 0), tier_queued=of_tier(8, 0))
    put_all(node, tier_rate=of_tier(3.0, 0.0), tier_output=of_tier(100.0, 900.0), tier_slo_s=of_tier(100.0, 0.0))
    put_all(node, market_demand=of_tier(30.0, 5.0), free_places=of_tier(1.0, 0.0))
    seen = look(node, engine, profile, account)
    expected = {"hosts": 1.0, "keeps": 1.0, "running": 0.5, "queue": 0.5, "load": 0.5, "mix": 0.75, "free": 0.5}
    for other, name in enumerate(action.TIER_NAMES):
        found = {entry: seen[f"{entry}_{name}"] for entry in expected}
        assert found == pytest.approx(expected if other == tier else dict.fromkeys(expected, 0.0) | {"mix": 0.125})
        assert (seen[f"completion_{name}"] > 0.0) == (seen[f"room_{name}"] > 0.0) == (other == tier)


@pytest.mark.parametrize("level", range(action.LEVELS))
def test_the_committed_share_in_force_is_seen(level: int) -> None:
    node, engine, profile, account = new()
    action.apply_levels(node, 0, 0, level)
    assert look(node, engine, profile, account)["commit_now"] == pytest.approx(action.COMMIT_LEVELS[level])


def test_the_papers_rules_show_every_place_as_committed() -> None:
    node, engine, profile, account = new()
    put_all(node, commit=action.NO_LIMIT)
    assert look(node, engine, profile, account)["commit_now"] == 1.0


def test_writing_an_observation_changes_no_other_record() -> None:
    first, again = (look(*new()) for _ in range(2))
    records = new()
    assert look(*records) == look(*records) == first == again


def test_true_answer_lengths_cannot_be_seen() -> None:
    views = []
    for truth in (20, 4000):
        node, _, profile, account = new()
        engine, requests = one(ENGINE), one(REQUEST, prompt_tokens=100, output_tokens=truth, forecast_tokens=500)
        engine_model.reset_engine(engine[0], 0.0)
        engine_model.enqueue(engine[0], requests, 0, 0.0)
        engine_model.advance(engine[0], profile, requests, 0.2)
        put_all(node, mean_prompt=100.0, mean_forecast=500.0, capacity_tps=900.0)
        views.append(look(node, engine[0], profile, account))
    assert views[0] == views[1] and views[0]["work_ahead"] > 0.0


def test_no_rule_of_decision_or_sight_names_the_true_length() -> None:
    for name in ("observation", "provider", "action", "membership", "selection"):
        tree = ast.parse((ROOM / f"{name}.py").read_text(encoding="utf-8"))
        read = {node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)}
        assert "output_tokens" not in read, name


def test_no_entry_is_written_twice() -> None:
    tree = ast.parse((ROOM / "observation.py").read_text(encoding="utf-8"))
    targets = [node.targets[0] for node in ast.walk(tree) if isinstance(node, ast.Assign)]
    written = [ast.unparse(target.slice) for target in targets if isinstance(target, ast.Subscript)]
    assert len(set(written)) == len(written) > action.TIERS


def test_the_table_is_complete() -> None:
    assert len(set(OBSERVATION_NAMES)) == OBSERVATION_SIZE
    for entry in OBSERVATION_TABLE:
        assert entry.name.isidentifier() and entry.meaning and entry.unit and (entry.half is None or entry.half > 0.0)
