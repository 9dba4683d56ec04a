"""Where it is allowed, providers answer others' requests with little effort: cheap, mostly wrong, seen by judges alone."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from tests.envs.small_market import GIVE, TINY, State, all_is_over, everything, market, play, who
from wwwserve.envs.scenario import LowEffort
from wwwserve.market.queues import FREE, HONEST

HONESTLY, CARELESSLY = (3, 0, 4), (4, 0, 4)
"""Host flex work on every place."""
CHEATING: dict[str, Any] = {
    "low_effort": LowEffort(tokens=0.2, right=0.2, quality=5.0),
    "workloads": {"reasoning": replace(TINY.workloads["reasoning"], service_tier="flex")},
}


@pytest.mark.parametrize(("action", "right"), [(HONESTLY, 1.0), (CARELESSLY, 0.2)])
def test_little_effort_is_cheap_and_mostly_wrong(action: tuple[int, ...], right: float) -> None:
    scenario = market(who(1.5), who(), **CHEATING)
    batch = play(scenario, GIVE, action, check=everything, duel_rate=0.0)
    all_is_over(batch)
    rows = batch.outcomes()
    peers = rows[rows["delegated"] == 1]
    assert len(peers) > 50 and (peers["status"] == 1).mean() == pytest.approx(right, abs=0.12)
    assert (rows["status"][rows["delegated"] == 0] == 1).all(), "own users get what they asked for"
    made = batch.counters()["executed_tokens"][0, 1] / peers["output_tokens"].sum()
    assert made == pytest.approx(0.2 if right < 1.0 else 1.0, abs=0.1)


def test_who_takes_over_lost_work_does_all_of_it() -> None:
    def only_executors_spare(state: State) -> None:
        waiting = state["request"][state["request"]["state"] != FREE]
        waiting = waiting[waiting["executor"] == waiting["origin"]]
        assert not waiting["spared_tokens"].any() and (waiting["careless"] == HONEST).all()

    scenario = market(who(1.0), who(count=3, mtbf_s=20.0), **CHEATING)
    play(scenario, GIVE, *[CARELESSLY] * 3, check=only_executors_spare, duel_rate=0.3, duel_timeout_s=60.0)


def test_judges_see_it() -> None:
    scenario = market(who(1.5), who(count=6), **CHEATING)
    batch = play(scenario, GIVE, *[HONESTLY] * 3, *[CARELESSLY] * 3, duel_rate=1.0, duel_timeout_s=60.0, initial_credit=1000.0)
    won, lost = (batch.counters()[f"duels_{way}"][0] for way in ("won", "lost"))
    assert won[1:4].sum() > 2 * lost[1:4].sum() and lost[4:].sum() > 2 * won[4:].sum()


def test_a_state_that_was_saved_before_there_were_such_fields_can_be_restored() -> None:
    batch = play(market(who(1.0), who()), GIVE, HONESTLY)
    state = batch.save()
    old = dict(state)
    for table, added in (("request", {"careless", "spared_tokens", "spared_forecast"}), ("driver", {"careless"})):
        fields = {name: kind for name, (kind, *_) in state[table].dtype.fields.items() if name not in added}
        old[table] = np.zeros(state[table].shape, list(fields.items()))
        for name in fields:
            old[table][name] = state[table][name]
    batch.reset()
    batch.restore(old)
    assert all((batch.save()[name] == array).all() for name, array in state.items())
