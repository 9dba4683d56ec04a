"""A new setting renames no stored work while it has its default, and tells runs apart once it is set."""

from dataclasses import asdict
from itertools import product

import pytest

from wwwserve.agents.fingerprint import fingerprint
from wwwserve.agents.training.stored.run_state import auto_folder
from wwwserve.limits import OwnerLimits


@pytest.mark.parametrize(
    "given", [{}, {"as_trained": True}, {"target_attainment": 0.95}, {"target_attainment": 0.99, "as_trained": True}]
)
def test_a_run_keeps_the_folder_that_it_had_before_the_price_check(given):
    today = asdict(OwnerLimits(**given))
    former = {key: value for key, value in today.items() if key != "check_prices"}
    assert auto_folder({"env": {"limits": today}}) == auto_folder({"env": {"limits": former}})


@pytest.mark.parametrize("target", [0.95, 0.99])
@pytest.mark.parametrize("given", [{}, {"as_trained": True}, {"as_trained": True, "make_or_buy": True}])
def test_checking_prices_under_an_own_target_gives_another_fingerprint(target, given):
    limits = (OwnerLimits(target, **given, check_prices=check) for check in (None, True))
    assert len({fingerprint(one, sources=()) for one in limits}) == 2


def test_cached_results_are_not_shared_by_limits_that_share_a_run_folder():
    choices = product((True, "advised"), (None, True))
    limits = [OwnerLimits(0.99, reserve=None, as_trained=True, make_or_buy=limit, check_prices=check) for limit, check in choices]
    assert len({fingerprint(one) for one in limits}) == 4
