"""Which engines keep the reserve of a few lightly used providers."""

import numpy as np
import pytest

from tests.envs.friends import GUEST, HOST, Market, owner


@pytest.mark.parametrize(("rate", "hosts"), [(0.05, [1]), (1.0, [2])], ids=["light", "busy"])
def test_the_cheapest_set_that_is_enough_runs_from_the_start(tmp_path, rate, hosts):
    market = Market(tmp_path, owner("h100", 4.2, rate), owner("rtx4090", 1.1, rate), owner("a100", 3.9, rate))
    assert market.after(4) == market.after(60) == hosts and not market.node["starts"].any()


@pytest.mark.parametrize(("cost", "hosts"), [(0.8, [1]), (3.0, [0])], ids=["cheaper", "costlier"])
def test_an_engine_that_joins_takes_over_only_if_it_is_cheaper(tmp_path, cost, hosts):
    market = Market(tmp_path, owner("l40s", 1.5), owner("h100", cost, availability={"join_s": 900}))
    assert market.after(20) == hosts and not market.node["starts"].any() and market.always_served


@pytest.mark.parametrize(("factor", "hosts"), [(1.4, [0]), (3.0, [1])], ids=["marginal", "clear"])
def test_after_a_changed_cost_the_former_host_stops_only_once_a_clearly_cheaper_one_serves(tmp_path, factor, hosts):
    market = Market(tmp_path, owner("l40s", 1.0), owner("l40s", 1.3))
    assert market.after(10) == [0]
    market.node["cost_per_s"][0] *= factor
    assert market.after(6) == [0]
    assert market.after(5) == hosts and market.always_served and not market.outcomes[1]


def test_the_cheapest_of_the_others_follows_a_host_that_is_gone(tmp_path):
    market = Market(tmp_path, owner("h100", 4.2), owner("l40s", 1.0, availability={"leave_s": 600}), owner("l40s", 1.9))
    assert market.after(9) == [1]
    assert market.after(20) == [2]


def test_the_cheapest_engine_runs_again_after_a_night_without_demand(tmp_path):
    mornings = [[600, 0.2, 0.2], [3000, 0, 0], [86400, 0.2, 0.2]]
    market = Market(tmp_path, owner("h100", 4.2, schedule=mornings), owner("l40s", 1.0, rate=0))
    assert market.after(45) == []
    assert market.after(25) == [1]


@pytest.mark.parametrize(
    ("more", "policy", "minutes"),
    [({"releasable": 0}, GUEST, 3), ({}, "always_on", 3), ({}, HOST, 11)],
    ids=["cannot stop", "always on", "kept by its policy"],
)
def test_no_other_engine_runs_beside_one_that_stays_on(tmp_path, more, policy, minutes):
    market = Market(tmp_path, owner("l40s", 1.0), owner("l40s", 4.0, **more), policies={1: policy})
    assert market.after(minutes) == [1]
    market.after(700)
    assert market.node["starts"][0] <= (4 if policy == HOST else 0)


def test_providers_that_withdraw_at_the_same_time_do_not_both_stop(tmp_path):
    market = Market(tmp_path, owner("l40s", 1.0), owner("l40s", 1.0), episodes=16)
    market.after(1)
    market.node["withdrawn"] = 1
    market.node["switched_s"] = 60.0
    market.after(1)
    assert market.always_served and not market.node["starts"].any()


def test_owners_with_different_headrooms_do_not_keep_a_second_engine_on(tmp_path):
    market = Market(tmp_path, owner("rtx4090", 1.1), owner("h100", 4.2), settings={"env.limits.reserve": "formula"})
    market.node["headroom"][1] = 30.0
    assert market.after(5) == market.after(60) == [1] and not market.node["starts"].any()


def test_a_small_engine_carries_a_higher_load_where_requests_may_queue(tmp_path):
    owners = owner("rtx3090", 0.6, 0.04), owner("h100", 4.2, 0.05)
    patient = {"lengths": "reasoning", "slo_s": 400, "max_tokens": 4096, "service_tier": "default"}
    market = Market(tmp_path, *owners, workload=patient, settings={"env.size_estimator": True})
    assert np.mean([market.after(10) == [0] for _ in range(60)]) > 0.8 and not market.outcomes[1]


@pytest.mark.long
def test_a_set_that_has_proved_too_slow_is_not_tried_again_and_again(tmp_path):
    owners = (owner("l4", 0.68, rate) for rate in (0.3, 0.4, 0.15))
    market = Market(tmp_path, *owners, recorded="servegen_m_large")
    market.after(1440)
    assert market.node["starts"].mean() < 8 and market.outcomes[1] < 0.01 * market.outcomes.sum()
    assert market.batch.engines()["dollars"].sum() < 0.8 * market.batch.engines()["always_on_dollars"].sum()
