"""One provider's reactions: where its own work goes, whose work it takes, what it remembers, what it tells others."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.market.rows import PROFILE_VALUES, TERMS, one, put_all, read, table
from wwwserve.market import action, engine_model, membership, provider
from wwwserve.market.action import ALL_TIERS, COMMIT_LEVELS, FORWARD_LEVELS, LEVELS, TIERS
from wwwserve.market.engine_model import ENGINE, PROFILE, REQUEST
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.market_config import to_record
from wwwserve.market.membership import MEMBER
from wwwserve.market.provider import HOLD, LOCAL, OFFER, PROVIDER

PLENTY_S = 100.0
JUST_ABOVE = 1.0 + 1e-9
PRIORITY, DEFAULT, FLEX = range(TIERS)


def node_of(accept: int = 0, forward: int = 0, commit: int = LEVELS - 1, **fields: Any) -> Any:
    """A provider online with an SLO of 100 s and 20 places, an action by levels, and further fields."""
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    action.apply_levels(node[0], accept, forward, commit)
    return put_all(node[0], **{"places": 20.0} | fields)


def paper_node(**fields: Any) -> Any:
    """A provider that follows the paper's rules: target use 0.7, offload 0.8, accept 0.8, queue 0.2."""
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    action.apply_paper_rules(node[0], to_record(TERMS, 4)[0], 0.0, 0, 0)
    return put_all(node[0], **fields)


def arrival(
    node: Any,
    forecast: float,
    *,
    remaining: float = PLENTY_S,
    tier: int = DEFAULT,
    use: float = 0.0,
    pay: bool = True,
    u: float = 0.5,
) -> int:
    """Decide about own work with one uniform for both draws."""
    return int(provider.choose_route(node, use, forecast, remaining, tier, pay, u, u))


def takes(
    node: Any,
    *,
    alone: float = 1.0,
    remaining: float = PLENTY_S,
    tier: int = DEFAULT,
    use: float = 0.0,
    running: int = 0,
    u: float = 0.5,
) -> bool:
    """Decide about a peer's offer, with so many requests in the engine."""
    engine = one(ENGINE, running=running)[0]
    return bool(provider.should_accept(node, engine, use, alone, remaining, tier, u))


def engine_with(tokens: int = 0) -> tuple[Any, Any]:
    """An engine that decodes one request of `tokens` prompt tokens, or an empty one, with its profile."""
    engine, profile, requests = one(ENGINE), one(PROFILE, **PROFILE_VALUES), one(REQUEST, prompt_tokens=tokens, output_tokens=9)
    engine_model.reset_engine(engine[0], 0.0)
    if tokens > 0:
        engine_model.enqueue(engine[0], requests, 0, 0.0)
        engine_model.advance(engine[0], profile[0], requests, 1e-6)
    return engine[0], profile[0]


@pytest.mark.parametrize("level", range(1, LEVELS - 1))
def test_own_work_is_offered_when_its_forecast_exceeds_the_ceiling(level: int) -> None:
    node = node_of(forward=level)
    ceiling = FORWARD_LEVELS[level] * PLENTY_S
    assert arrival(node, ceiling) == LOCAL
    assert arrival(node, ceiling * JUST_ABOVE) == OFFER


def test_own_work_is_never_offered_at_the_first_level_and_always_at_the_last() -> None:
    assert arrival(node_of(forward=0), 1e8) == LOCAL
    assert arrival(node_of(forward=LEVELS - 1), 1e-6) == OFFER


def test_own_work_is_offered_by_the_share_that_its_tier_has() -> None:
    node = node_of(accept=FLEX + 1, forward=1)
    assert [arrival(node, 0.5 * PLENTY_S, tier=tier) for tier in range(TIERS)] == [OFFER, OFFER, LOCAL]


@pytest.mark.parametrize("accept", range(LEVELS))
def test_a_peers_work_is_taken_when_its_tier_is_hosted(accept: int) -> None:
    expected = [accept in (tier + 1, ALL_TIERS) for tier in range(TIERS)]
    assert [takes(node_of(accept), tier=tier) for tier in range(TIERS)] == expected


@pytest.mark.parametrize("commit", range(LEVELS))
def test_a_peers_work_is_taken_while_less_than_the_committed_share_of_places_is_taken(commit: int) -> None:
    committed = int(20 * COMMIT_LEVELS[commit])
    node = node_of(ALL_TIERS, commit=commit)
    assert takes(node, running=committed - 1) and not takes(node, running=committed)


def test_work_that_waits_takes_places_too() -> None:
    node = node_of(ALL_TIERS, queued=10)
    waiting = one(ENGINE, running=5, waiting=4)[0]
    assert provider.should_accept(node, waiting, 0.0, 1.0, PLENTY_S, DEFAULT, 0.5)
    put_all(waiting, waiting=5)
    assert not provider.should_accept(node, waiting, 0.0, 1.0, PLENTY_S, DEFAULT, 0.5)


def test_work_that_would_be_late_on_an_empty_engine_is_declined() -> None:
    assert takes(node_of(ALL_TIERS), alone=PLENTY_S)
    assert not takes(node_of(ALL_TIERS), alone=PLENTY_S * JUST_ABOVE)
    assert not takes(paper_node(), alone=PLENTY_S * JUST_ABOVE)


def test_the_forecast_on_an_empty_engine_is_that_of_an_idle_provider() -> None:
    engine, profile = engine_with()
    assert provider.forecast_alone(profile, 50, 70) == provider.local_completion(node_of(), engine, profile, 50, 70, FLEX)


def test_who_is_offline_takes_nothing() -> None:
    assert not takes(node_of(ALL_TIERS, online=0))


def test_late_own_work_is_placed_by_ratio_still() -> None:
    for remaining in (provider.MIN_REMAINING_S, 0.0, -50.0):
        assert arrival(node_of(forward=2), 0.7 * provider.MIN_REMAINING_S, remaining=remaining) == LOCAL
        assert arrival(node_of(forward=2), 0.71 * provider.MIN_REMAINING_S, remaining=remaining) == OFFER


def test_work_that_cannot_be_paid_for_stays_at_home() -> None:
    assert arrival(node_of(forward=LEVELS - 1), 99.0, pay=False) == LOCAL


def test_the_papers_rules_run_at_home_below_the_target_use() -> None:
    assert arrival(paper_node(), 1e8, use=0.699, u=0.01) == LOCAL
    assert arrival(paper_node(), 0.1, use=0.7, u=0.01) == OFFER


@pytest.mark.parametrize(("u", "decision"), [(0.79, OFFER), (0.81, HOLD)])
def test_the_papers_rules_offer_by_chance_and_hold_what_is_not_offered(u: float, decision: int) -> None:
    assert arrival(paper_node(), 1.0, use=0.9, u=u) == decision


@pytest.mark.parametrize(("u", "decision"), [(0.19, LOCAL), (0.21, HOLD)])
def test_the_papers_rules_queue_refused_work_by_chance(u: float, decision: int) -> None:
    assert provider.place_refused(paper_node(), u) == decision
    assert arrival(paper_node(), 1.0, use=0.9, pay=False, u=u) == decision


@pytest.mark.parametrize(
    ("use", "queued", "u", "taken"), [(0.69, 0, 0.79, True), (0.7, 0, 0.79, False), (0.1, 1, 0.79, False), (0.1, 0, 0.81, False)]
)
def test_the_papers_rules_accept_when_idle_without_a_queue_by_chance(use: float, queued: int, u: float, taken: bool) -> None:
    assert takes(paper_node(queued=queued), use=use, u=u) == taken


@given(st.integers(0, 4), st.integers(0, 4), st.floats(0, 1e6), st.floats(-1e3, 1e6), st.floats(0, 1), st.booleans())
def test_a_decision_is_one_of_three_and_never_an_offer_without_credit(
    accept: int, forward: int, forecast: float, remaining: float, use: float, pay: bool
) -> None:
    decision = arrival(node_of(accept, forward), forecast, remaining=remaining, use=use, pay=pay)
    assert decision in (LOCAL, OFFER, HOLD) and (pay or decision != OFFER)


@given(st.integers(0, 3), st.floats(0, 1e4), st.floats(0, 1e4), st.integers(0, 30))
def test_a_higher_level_commits_and_forwards_no_less(level: int, forecast: float, remaining: float, running: int) -> None:
    low, high = (node_of(ALL_TIERS, one_level, one_level) for one_level in (level, level + 1))
    taken = [takes(node, running=running) for node in (low, high)]
    offered = [arrival(node, forecast, remaining=remaining) == OFFER for node in (low, high)]
    assert taken[0] <= taken[1] and offered[0] <= offered[1]


def test_an_engine_gets_work_only_up_to_its_backlog() -> None:
    engine, profile = engine_with()
    node = node_of()
    for waiting, backlog, start in ((0, 1, True), (1, 1, False), (1, 2, True)):
        put_all(engine, waiting=waiting)
        assert provider.can_admit(node, engine, profile, backlog, 1) == start


def test_work_that_is_held_starts_only_below_the_target_use() -> None:
    engine, profile = engine_with()
    for used, start in ((699, True), (700, False)):
        put_all(engine, blocks_used=used)
        assert provider.can_admit(paper_node(), engine, profile, 1, 0) == start
        assert provider.can_admit(paper_node(), engine, profile, 1, 1)


@pytest.mark.parametrize(("per_ktoken", "micro"), [(0.0, 2_000_000), (1.0, 2_300_000), (0.001, 2_000_300)])
def test_a_price_has_a_fixed_part_and_one_by_forecast_tokens(per_ktoken: float, micro: int) -> None:
    terms = to_record(replace(TERMS, price_default=2.0, price_per_ktoken=per_ktoken), 4)[0]
    assert provider.price(terms, 100, 200, DEFAULT) == micro


def test_each_tier_has_its_price() -> None:
    terms = to_record(replace(TERMS, price_priority=3.0, price_default=2.0, price_flex=1.0), 4)[0]
    assert [provider.price(terms, 1, 1, tier) for tier in range(TIERS)] == [3_000_000, 2_000_000, 1_000_000]


def queue_of(tier: int) -> dict[str, list[int]]:
    """Nine requests of a tier that wait in a provider's own queue."""
    counts = {"tier_queued": 9, "tier_queued_prompt": 900, "tier_queued_output": 9_000}
    return {name: [count if other == tier else 0 for other in range(TIERS)] for name, count in counts.items()}


def test_a_forecast_here_counts_the_own_queue_and_that_of_the_engine() -> None:
    engine, profile = engine_with(200)
    alone = provider.local_completion(node_of(), engine, profile, 50, 50, DEFAULT)
    behind = provider.local_completion(node_of(**queue_of(DEFAULT)), engine, profile, 50, 50, DEFAULT)
    put_all(engine, waiting=9, waiting_prompt=900, waiting_output=9_000)
    assert behind > alone
    assert provider.local_completion(node_of(), engine, profile, 50, 50, DEFAULT) == behind
    wait_s = provider.local_queue_delay(node_of(), engine, profile, DEFAULT)
    assert provider.local_completion_after(node_of(), engine, profile, wait_s, 50, 50, DEFAULT) == behind


@pytest.mark.parametrize("queued", range(TIERS))
def test_work_of_a_less_urgent_tier_is_not_in_the_way(queued: int) -> None:
    engine, profile = engine_with(200)
    for tier in range(TIERS):
        idle, busy = (provider.local_queue_delay(node, engine, profile, tier) for node in (node_of(), node_of(**queue_of(queued))))
        assert (busy > idle) == (queued <= tier)


def test_an_empty_provider_has_no_wait() -> None:
    engine, profile = engine_with()
    assert provider.local_queue_delay(node_of(), engine, profile, FLEX) == 0.0


def test_the_first_request_sets_the_means_and_later_ones_move_them() -> None:
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    provider.record_arrival(node[0], 100, 1000, PRIORITY)
    assert (read(node, PROVIDER)["mean_prompt"], read(node, PROVIDER)["mean_forecast"]) == (100.0, 1000.0)
    provider.record_arrival(node[0], 200, 0, FLEX)
    assert (read(node, PROVIDER)["mean_prompt"], read(node, PROVIDER)["mean_forecast"]) == (110.0, 900.0)
    assert (read(node, PROVIDER)["arrivals"], read(node, PROVIDER)["tier_arrivals"]) == (2, [1, 0, 1])


def test_the_length_of_answers_is_remembered_by_tier() -> None:
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    for _ in range(200):
        provider.record_arrival(node[0], 100, 50, PRIORITY)
        provider.record_arrival(node[0], 100, 5000, FLEX)
    assert read(node, PROVIDER)["tier_output"] == pytest.approx([50.0, provider.INITIAL_OUTPUT_TOKENS, 5000.0])


def test_offers_are_counted_and_their_success_remembered() -> None:
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    for accepted in (1, 0, 1, 1):
        provider.record_offer(node[0], accepted)
    row = read(node, PROVIDER)
    assert (row["offers_made"], row["offers_accepted"]) == (4, 3) and 0.5 < row["offer_success"] < 1.0


def test_latency_of_delegated_work_is_remembered_as_a_share_of_the_objective() -> None:
    node = one(PROVIDER)
    provider.reset_provider(node[0], PLENTY_S)
    for _ in range(200):
        provider.record_delegated(node[0], 45.0, 30.0)
    assert read(node, PROVIDER)["delegated_ratio"] == pytest.approx(1.5)


def test_averages_over_time_reach_the_rate_whatever_the_step() -> None:
    for span in (0.5, 1.0, 10.0):
        node = one(PROVIDER)
        provider.reset_provider(node[0], PLENTY_S)
        for _ in range(int(3000 / span)):
            put_all(node[0], arrivals=int(2 * span), income_micro=int(4 * span), spend_micro=int(6 * span))
            put_all(node[0], tier_arrivals=[0, 0, int(2 * span)])
            provider.tick(node[0], span)
        row = read(node, PROVIDER)
        assert [row[name] for name in ("rate_fast", "rate_slow", "income_rate", "spend_rate")] == pytest.approx(
            [2, 2, 4, 6], rel=1e-3
        )
        assert row["tier_rate"] == pytest.approx([0, 0, 2], rel=1e-3)
        assert row["arrivals"] == row["income_micro"] == row["spend_micro"] == 0 and row["tier_arrivals"] == [0, 0, 0]


def posted(node: Any, engine: Any, profile: Any) -> dict[str, Any]:
    """What a provider posts at 7 s, two versions on from the fifth."""
    row = one(MEMBER, version=5, status=membership.SUSPECT)
    provider.fill_heartbeat(row[0], node, engine, profile, 7.0, 2)
    return read(row, MEMBER)


def test_a_post_says_what_is_so_here_and_is_newer() -> None:
    engine, profile = engine_with(320)
    row = posted(node_of(duels_won=3, duels_lost=4, capacity_tps=900.0), engine, profile)
    assert (row["version"], row["status"], row["heartbeat_s"], row["changed_s"]) == (7, membership.ALIVE, 7.0, 7.0)
    assert (row["duels_won"], row["duels_lost"], row["capacity_tps"]) == (3, 4, 900.0)
    assert row["usage"] == engine_model.kv_cache_usage(engine, profile) > 0.0
    assert row["pace_s"] == engine_model.decode_s(profile, *provider.REFERENCE_BATCH)


def test_a_post_says_which_tiers_are_hosted_and_what_own_users_ask_of_each() -> None:
    row = posted(node_of(PRIORITY + 1, tier_rate=[2.0, 0.0, 0.5], tier_output=[100.0, 900.0, 1000.0]), *engine_with())
    assert row["hosts"] == [1, 0, 0] and row["demand_tps"] == [200.0, 0.0, 500.0]


@pytest.mark.parametrize(("commit", "delegated_in", "free"), [(0, 0, 2), (4, 0, 20), (4, 5, 15), (1, 4, 0), (1, 9, 0)])
def test_a_post_says_how_many_committed_places_are_free(commit: int, delegated_in: int, free: int) -> None:
    assert posted(node_of(ALL_TIERS, commit=commit, delegated_in=delegated_in), *engine_with())["free_places"] == free


def test_the_papers_rules_commit_every_place() -> None:
    assert posted(paper_node(places=20.0, delegated_in=5), *engine_with())["free_places"] == 15.0


def sized(**means: float) -> dict[str, Any]:
    """A provider that has worked out its places and its capacity from given means."""
    node = one(PROVIDER)
    put_all(node[0], **means)
    provider.estimate_capacity(node[0], one(PROFILE, **PROFILE_VALUES)[0])
    return read(node, PROVIDER)


def test_places_are_the_requests_that_fit_by_number_and_by_tokens() -> None:
    assert sized(mean_prompt=10.0, mean_forecast=20.0)["places"] == 64
    assert sized(mean_prompt=1_000.0, mean_forecast=3_000.0)["places"] == 16_000 / 4_000
    assert sized(mean_prompt=1e9, mean_forecast=1e9)["places"] == 1


def test_capacity_is_a_full_batch_over_the_time_of_its_step() -> None:
    assert sized(mean_prompt=10.0, mean_forecast=20.0)["capacity_tps"] == pytest.approx(64 / (0.02 + 2e-7 * 64 * 20.0))
    large = sized(mean_prompt=1_000.0, mean_forecast=3_000.0)
    assert large["capacity_tps"] == pytest.approx(4 / (0.02 + 2e-7 * 4 * 2_500.0))


def test_as_many_places_have_the_pace_of_a_tier_as_decode_an_answer_within_nine_tenths_of_its_objective() -> None:
    profile = one(PROFILE, **PROFILE_VALUES)[0]
    node = node_of(tier_slo_s=[10.0, 0.0, 100.0], tier_output=[200.0, 200.0, 200.0], mean_prompt=100.0)
    room = provider.places_at_pace(node, profile, PRIORITY) * 20.0
    answer_s = 200.0 * engine_model.decode_s(profile, room, room * 200.0)
    assert answer_s == pytest.approx(0.9 * 10.0)
    assert provider.places_at_pace(node, profile, DEFAULT) == 0.0, "nobody asks for it"
    assert provider.places_at_pace(node, profile, FLEX) * 20.0 > room
    put_all(node, tier_slo_s=[4.0, 0.0, 0.0])
    assert provider.places_at_pace(node, profile, PRIORITY) == 0.0, "one request alone is too slow"


def survey(rows: list[dict[str, Any]], stakes: list[int], **fields: Any) -> dict[str, Any]:
    """What provider 0 sums up at 10 s."""
    node = one(PROVIDER, **{"places": 1.0} | fields)
    accounts = table(ACCOUNT, *({"stake_micro": s} for s in stakes))
    provider.aggregate_peers(node[0], table(MEMBER, *rows), 0, accounts, 0, len(rows), 0, 10.0)
    return read(node, PROVIDER)


def test_a_survey_weighs_peers_by_stake() -> None:
    me = {"wait_s": 99.0, "hosts": [1, 1, 1]}
    peers = [{"wait_s": 2.0, "hosts": [0, 0, 1], "heartbeat_s": 8.0}, {"wait_s": 6.0, "heartbeat_s": 4.0}]
    seen = survey([me, *peers], [50, 30, 10])
    assert (seen["peers_alive"], seen["peers_stake_micro"]) == (2, 40)
    assert (seen["peers_wait_mean_s"], seen["peers_wait_min_s"], seen["peers_wait_max_s"]) == (3.0, 2.0, 6.0)
    assert (seen["peers_accept"], seen["news_s"]) == (0.75, 4.0)


def test_a_survey_adds_up_demand_and_capacity_of_all_and_the_free_places_of_hosts() -> None:
    me = {"demand_tps": [1.0, 2.0, 3.0], "hosts": [1, 1, 1], "free_places": 99.0, "pace_s": 0.02}
    host = {"demand_tps": [10.0, 0.0, 0.0], "hosts": [1, 0, 1], "free_places": 8.0, "capacity_tps": 50.0, "pace_s": 0.01}
    other = {"demand_tps": [0.0, 0.0, 30.0], "free_places": 8.0, "capacity_tps": 70.0, "pace_s": 0.03}
    seen = survey([me, host, other], [1, 1, 1], places=4.0, capacity_tps=900.0)
    assert seen["market_demand"] == [11.0, 2.0, 33.0] and seen["market_capacity"] == 1020.0
    assert seen["free_places"] == [2.0, 0.0, 2.0], "over own places"
    assert seen["faster"] == 0.5


def test_a_survey_leaves_out_oneself_the_suspect_and_the_gone() -> None:
    said = {"wait_s": 5.0, "hosts": [1, 1, 1], "free_places": 5.0, "demand_tps": [5.0] * 3, "capacity_tps": 5.0, "pace_s": -1.0}
    seen = survey([{"wait_s": 99.0}, said | {"status": membership.SUSPECT}, said | {"status": membership.DEAD}], [1, 1, 1])
    names = ["peers_alive", "peers_stake_micro", "peers_wait_mean_s", "peers_wait_min_s", "peers_wait_max_s", "peers_accept"]
    assert [seen[name] for name in [*names, "news_s", "market_capacity", "faster"]] == [0] * 9
    assert seen["market_demand"] == seen["free_places"] == [0, 0, 0]


def test_peers_without_stake_are_still_seen() -> None:
    seen = survey([{}, {"wait_s": 4.0, "hosts": [0, 1, 0]}], [0, 0])
    assert (seen["peers_alive"], seen["peers_wait_mean_s"], seen["peers_accept"]) == (1, 4.0, 1.0)


def test_a_new_provider_remembers_nothing() -> None:
    node = one(PROVIDER, **dict.fromkeys(PROVIDER.names or (), 1))
    provider.reset_provider(node[0], 30.0)
    row = read(node, PROVIDER)
    start = {"slo_s": 30.0, "online": 1, "queue_head": -1, "queue_tail": [-1] * 3, "offer_success": 0.5, "delegated_ratio": 0.5}
    start |= {"tier_slo_s": [30.0] * 3, "tier_output": [provider.INITIAL_OUTPUT_TOKENS] * 3, "places": 1.0, "faster": 0.5}
    start |= {"markup": 2.0, "cost_advantage": 1.0}
    assert {name: row[name] for name in start} == start
    kept = "network first region first_stream draws paper_rules decision_s engine_next_s dispatch_next_s review_next_s".split()
    assert all(np.all(row[name]) for name in (*kept, *action.PARTICIPATION_FIELDS))
    kept += [*start, *action.PARTICIPATION_FIELDS]
    forgotten = [name for name, value in row.items() if np.any(value) and name not in kept]
    assert not forgotten, "market/provider.py:reset_provider must reset them, or one episode leaks into the next"
