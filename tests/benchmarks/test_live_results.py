"""The published plays on real engines: whole, summed up as they were played, and as the manual describes them."""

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


def test_the_learned_policy_beats_the_papers_rules_and_no_other_beyond_chance() -> None:
    """As docs/results.md says."""
    gains = FOUND["summary"]["loads"]["all"]["slo_attainment"]["gain"]
    assert [name for name, (_, low, high) in gains.items() if low > 0.0 or high < 0.0] == ["paper"] and gains["paper"][1] > 0.0


def test_the_table_says_what_ran_where() -> None:
    text = tables.plays(FOUND)
    assert FOUND["host"] in text and f"`{FOUND['command']}`" in text
    assert all(re.search(rf"\| {load:g} x +\| +`{name}` \|", text) for load in LOADS for name in FOUND["summary"]["policies"])
