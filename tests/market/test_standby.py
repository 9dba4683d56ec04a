"""What guests owe hosts, by one provider's view of the market."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.market.rows import one, table
from wwwserve import terms as named_terms
from wwwserve.market import standby
from wwwserve.market.autoscaler.cheapest_set import CANDIDATE
from wwwserve.market.jit import allocate_records
from wwwserve.market.market_config import to_record
from wwwserve.market.membership import CHOSEN, DEAD, MEMBER, SPARE, UNRANKED
from wwwserve.market.provider import PROVIDER

TERMS = to_record(replace(named_terms("open"), miss_price=1.0), 3)[0]


def host(rent, demand=1.0, tps=100.0, **more):
    return {"rent": rent, "demand_tps": [demand, 0, 0], "goodput_tps": [tps] * 3, "hosts": [1] * 3, "standing": CHOSEN} | more


def guest(rent, demand=1.0, **more):
    return host(rent, demand, **{"withdrawn": 1, "standing": SPARE} | more)


def accounts_of(me, members, seconds=1.0, needed_tps=50.0, accounts=None, **fields):
    fields = {"needed_tps": needed_tps, "market_demand": [1, 0, 0], "latest_tps": 1.0} | fields
    count = len(members)
    accounts = accounts or allocate_records(standby.STANDBY_ACCOUNT, count)
    rows, scratch = table(MEMBER, *members), allocate_records(CANDIDATE, count)
    standby.accrue(one(PROVIDER, **fields)[0], TERMS, rows, accounts, scratch, range(count), me, seconds)
    return accounts


@pytest.mark.parametrize(
    ("members", "needed_tps", "owed"),
    [
        ([guest(9, demand=1), host(6, demand=2)], 50, [2]),
        ([guest(9), host(6), host(3)], 150, [2, 1]),
        ([guest(1, demand=9, tps=1), host(6)], 50, [0.9]),
        ([guest(6), host(600)], 50, [3]),
        ([guest(9), host(6), host(6)], 50, [1, 1]),
        ([host(6), host(6)], 150, [0]),
        ([guest(9), host(6, standing=UNRANKED)], 50, [0]),
        ([guest(9), host(6, hosts=[0] * 3)], 50, [0]),
        ([guest(9), host(6), guest(9, demand=100, status=DEAD)], 50, [3, 0]),
    ],
    ids=[
        "by its share of the demand",
        "to each host",
        "less than its own rent",
        "an overpriced host earns what the cheapest would cost",
        "a needless host earns the others nothing extra",
        "not while its engine runs",
        "not to a host without a target",
        "not to one that sells nothing",
        "a member that is gone has no share",
    ],
)
def test_a_guest_owes_a_share_of_the_hosts_rent(members, needed_tps, owed):
    assert [account.payable for account in accounts_of(0, members, needed_tps=needed_tps)[1:]] == pytest.approx(owed)


def test_nothing_is_owed_for_another_model_or_an_idle_market():
    other_model = [guest(9, model=1, named_model=1), host(6, model=2, named_model=2)]
    assert accounts_of(0, other_model, model=1)[1].payable == 0
    assert accounts_of(0, [guest(9), host(6)], market_idle_s=600.0)[1].payable == 0
    assert accounts_of(0, [guest(9), host(6)], market_idle_s=540.0, latest_tps=0.0)[1].payable > 0, "a rare guest pays on"


def test_an_account_holds_an_hour_of_rent_and_bills_beside_a_running_engine_prepay_nothing():
    accounts = accounts_of(0, [guest(9), host(2)], seconds=86_400)
    assert accounts[1].payable == 7200
    accounts[1].payable = -100_000
    assert accounts_of(0, [guest(9), host(2)], accounts=accounts)[1].payable == -7200
    assert accounts_of(0, [host(9), host(2)], accounts=accounts)[1].payable == 0


amounts = st.floats(0.1, 100)


@settings(derandomize=True, max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.sampled_from([host, guest]), amounts, amounts), min_size=2, max_size=5), st.floats(1, 400))
def test_both_sides_agree_and_all_guests_pay_at_most_the_cheapest_set(owners, needed_tps):
    members = [kind(rent, demand) for kind, rent, demand in owners]
    views = [accounts_of(me, members, needed_tps=needed_tps) for me in range(len(members))]
    for me, view in enumerate(views):
        others = [index for index in range(len(members)) if index != me]
        assert [view[index].payable for index in others] == pytest.approx([views[index][me].receivable for index in others])
        assert view[me].payable == pytest.approx(sum(view[index].payable for index in others))
        assert standby.TOLERANCE * view[me].payable < members[me]["rent"]
    cheapest = sum(sorted(member["rent"] for member in members)[: int(-(-needed_tps // 100))])
    assert sum(view[me].payable for me, view in enumerate(views)) <= cheapest * (1 + 1e-9)


@pytest.mark.parametrize(
    ("claimed", "payable", "total", "least"), [(8, 10, 10, 8), (10.2, 10, 10, 10.2), (1e9, 10, 10, 10.5), (8, 10, -1, 0)]
)
def test_a_guest_pays_the_hosts_figure_up_to_its_own_with_a_tolerance(claimed, payable, total, least):
    assert standby.agreed(claimed, payable, total) == pytest.approx(least)
