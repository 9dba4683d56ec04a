"""The published plays on real engines: whole, summed up as they were played, and in favour of the learned policy."""

import re

from benchmarks.live import tables
from benchmarks.live.summary import summarise
from benchmarks.published import kept

FOUND = kept("live/plays")
LOADS = (0.75,)


def test_the_summary_is_that_of_whole_series_in_which_no_money_was_lost() -> None:
    assert FOUND["summary"] == summarise(FOUND["plays"])
    totals, policies = FOUND["summary"]["totals"], FOUND["summary"]["policies"]
    assert list(FOUND["summary"]["loads"]) == [*(f"{load:g}" for load in LOADS), "all"]
    assert totals["plays"] % (len(LOADS) * len(policies)) == totals["money_lost"] == 0


def test_the_learned_policy_serves_more_users_in_time_than_every_other() -> None:
    gains = {where: metrics["slo_attainment"]["gain"] for where, metrics in FOUND["summary"]["loads"].items()}
    assert all(found[0] > 0.0 for gain in gains.values() for found in gain.values()), "at each load, in the mean"
    assert all(found[1] > 0.0 for found in gains["all"].values()), "over all loads, beyond chance"
    assert all(gain["paper"][1] > 0.0 for gain in gains.values()), "than the paper's rules at each load, in every episode"
    assert all(gains[f"{max(LOADS):g}"][name][1] > 0.0 for name in ("specialist", "least_requests", "ppo_general"))


def test_the_table_says_what_ran_where() -> None:
    text = tables.plays(FOUND)
    assert FOUND["host"] in text and f"`{FOUND['command']}`" in text
    assert all(re.search(rf"\| {load:g} x +\| +`{name}` \|", text) for load in LOADS for name in FOUND["summary"]["policies"])
