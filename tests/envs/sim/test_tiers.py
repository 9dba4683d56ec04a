"""Markets with service tiers, played out: who hosts what, which work comes first, what a late answer costs, what is given up."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from tests.envs.small_market import ALWAYS, GIVE, PROFILES, STAY, TAKE, TINY, all_is_over, everything, market, play, who
from tests.market.rows import TERMS
from wwwserve.envs.batch import BatchedMarket
from wwwserve.envs.scenario import Group, Scenario
from wwwserve.market.action import TIER_NAMES

PRIORITY, FLEX = TIER_NAMES.index("priority"), TIER_NAMES.index("flex")
URGENT = replace(TINY.workloads["reasoning"], service_tier="priority", max_tokens=512)
KINDS = {"urgent": URGENT, "patient": replace(URGENT, service_tier="flex", slo_s=40.0)}
HOSTS_PRIORITY, HOSTS_FLEX = (PRIORITY + 1, 1, ALWAYS), (FLEX + 1, 1, ALWAYS)


def both_tiers(*groups: Group, **changes: Any) -> Scenario:
    """A market whose users ask for urgent and for patient work."""
    return market(*(replace(group, workloads=list(KINDS)) for group in groups), workloads=KINDS, **changes)


def test_providers_that_host_one_tier_each_exchange_the_other() -> None:
    scenario = both_tiers(who(0.5, count=2))
    rows = play(scenario, HOSTS_PRIORITY, HOSTS_FLEX, check=everything, duel_rate=0.0).outcomes()
    host = np.where(rows["tier"] == PRIORITY, 0, 1)
    assert {PRIORITY, FLEX} == set(rows["tier"].tolist()) and (rows["executor"] == host).mean() > 0.95


def test_no_peer_runs_work_of_a_tier_that_it_does_not_host() -> None:
    rows = play(both_tiers(who(2.0), who(count=2)), GIVE, HOSTS_PRIORITY, HOSTS_FLEX, duel_rate=0.0).outcomes()
    away = rows[rows["delegated"] == 1]
    assert set(zip(away["tier"].tolist(), away["executor"].tolist(), strict=True)) == {(PRIORITY, 1), (FLEX, 2)}


def test_a_busy_provider_serves_urgent_work_first() -> None:
    rows = play(both_tiers(who(6.0)), STAY, check=everything).outcomes()
    urgent, patient = (rows["ttft_s"][(rows["status"] == 1) & (rows["tier"] == tier)] for tier in (PRIORITY, FLEX))
    assert len(urgent) > 50 and urgent.max() < 2.0 < np.median(patient)


@pytest.mark.parametrize("fee", [0, 500])
def test_a_late_answer_is_refunded_and_costs_its_host_a_fee(fee: int) -> None:
    batch = play(
        market(who(4.0), who(), length_forecast_sigma=2.0),
        GIVE,
        TAKE,
        duel_rate=0.0,
        initial_credit=1000.0,
        collateral=20.0,
        late_fee_per_mille=fee,
    )
    all_is_over(batch)
    rows = batch.outcomes()
    away = rows[rows["delegated"] == 1]
    late = int((away["latency_s"] > away["slo_s"]).sum())
    earned = len(away) - late - late * fee / 1000
    assert late > 5 and batch.accounts()["wealth"][0].tolist() == [1002.0 - earned, 1002.0 + earned]


def test_own_work_that_still_waits_at_its_deadline_is_given_up_where_the_terms_say_so() -> None:
    patient, strict = (play(market(who(6.0), max_requests=1024), STAY, check=everything, give_up=switch) for switch in (0, 1))
    assert patient.totals()["failed"][0] == 0 < strict.totals()["failed"][0]
    soon, late = (batch.outcomes()["ttft_s"][batch.outcomes()["status"] == 1].max() for batch in (strict, patient))
    assert soon < 15.0 < late, "10 s, and the time of one request in front of the engine"
    all_is_over(strict)


def test_others_work_is_not_given_up() -> None:
    batch = play(market(who(5.0), who()), GIVE, TAKE, duel_rate=0.0, initial_credit=1000.0, give_up=1)
    rows = batch.outcomes()
    late = rows[(rows["delegated"] == 1) & (rows["latency_s"] > rows["slo_s"])]
    assert len(late) > 0 and (late["status"] == 1).all()


def test_an_episode_has_any_number_of_providers_from_the_fewest_to_all() -> None:
    scenario = market(who(1.0, count=5), min_providers=2, horizon_s=60.0)
    batch = BatchedMarket(scenario, TERMS, PROFILES, networks=60, seed=1, record=True)
    online = batch.save()["node"]["online"].reshape(60, 5)
    assert set(online.sum(axis=1).tolist()) == {2, 3, 4, 5}
    for _ in range(30):
        batch.step(np.zeros((60, 5, 3), np.int64))
    assert (batch.save()["node"]["online"].reshape(60, 5) == online).all()
    rows = batch.outcomes()
    assert online[rows["network"], rows["origin"]].all()
