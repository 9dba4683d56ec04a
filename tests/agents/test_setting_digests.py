"""A new setting renames no stored work while it has its default, and tells runs apart once it is set."""

from dataclasses import asdict

import pytest

from wwwserve.agents.fingerprint import fingerprint
from wwwserve.agents.training.stored.run_state import auto_folder
from wwwserve.envs.scenario import OwnerLimits


@pytest.mark.parametrize(
    "given", [{}, {"as_trained": True}, {"target_attainment": 0.95}, {"target_attainment": 0.99, "as_trained": True}]
)
def test_a_run_keeps_the_folder_that_it_had_before_the_price_check(given):
    today = asdict(OwnerLimits(**given))
    former = {key: value for key, value in today.items() if key != "check_prices"}
    assert auto_folder({"env": {"limits": today}}) == auto_folder({"env": {"limits": former}})


@pytest.mark.parametrize("target", [0.95, 0.99])
@pytest.mark.parametrize("as_trained", [False, True])
def test_checking_prices_under_an_own_target_gives_another_fingerprint(target, as_trained):
    limits = (OwnerLimits(target, as_trained=as_trained, check_prices=check) for check in (None, True))
    assert len({fingerprint(one, sources=()) for one in limits}) == 2
