"""Who pays for the engine that stays on, in the simulator."""

import numpy as np
import pytest

from tests.envs.friends import Market, owner

RATES = [0.02, 0.06, 0.12]


def outlays(folder, **settings):
    """Return what each owner pays in the second to fourth hour, as a share of one GPU's rent."""
    market = Market(folder, *(owner("l40s", 1.5, rate) for rate in RATES), settings=settings)
    assert len(market.after(60)) == 1
    before = market.batch.engines()["dollars"][0] - market.income
    market.after(180)
    return (market.batch.engines()["dollars"][0] - market.income - before) / (3 * 1.5)


def test_owners_share_the_rent_of_one_engine_by_their_use(tmp_path):
    assert outlays(tmp_path) == pytest.approx(np.divide(RATES, sum(RATES)), abs=0.04)


def test_without_the_term_the_host_pays_nearly_all(tmp_path):
    assert outlays(tmp_path, **{"market.standby": 0}).max() > 0.85


def test_the_charge_counts_in_earnings_and_spending_but_not_in_revenue(tmp_path):
    market = Market(tmp_path, *(owner("l40s", 1.5, rate) for rate in RATES))
    market.after(60)
    books = market.batch.books()
    assert (books["earnings"] - books["spending"])[0] == pytest.approx(400 * market.income, abs=1e-6)
    assert books["earnings"].sum() > 2 * market.batch.trade()["revenue"].sum()


def test_the_charge_changes_no_dispatch(tmp_path):
    owners = [owner("l40s", 1.5, 1.5), owner("l40s", 1.2, 0.3), owner("a100", 2.7, 2.0)]
    markets = [Market(tmp_path, *owners, settings={"market.standby": term, "env.limits.make_or_buy": True}) for term in (0, 1)]
    assert markets[0].after(30) == markets[1].after(30)
    assert (markets[0].node["offers_accepted"] == markets[1].node["offers_accepted"]).all()
    assert markets[0].income != pytest.approx(markets[1].income) and markets[1].income.sum() == pytest.approx(0, abs=1e-6)


@pytest.mark.parametrize(
    ("settings", "markup"),
    [({}, 2), ({"market.standby": 0}, 6.5), ({"env.limits.target_attainment": None, "env.limits.reserve": "formula"}, 6.5)],
    ids=["default", "without the term", "without a target"],
)
def test_a_markup_ends_at_2(tmp_path, settings, markup):
    market = Market(tmp_path, owner("l40s", 1.0), owner("l40s", 1.5), policies={0: "constant:4-1-4-4"}, settings=settings)
    market.after(15)
    assert market.node["markup"][0] == pytest.approx(markup, rel=0.01)
