"""Admission control does no harm on a whole node."""

import json
import sys

import pytest

from benchmarks.harm.play import play_on_fake_engine
from benchmarks.harm.report import harm
from benchmarks.harm.situations import NAMED, QUICK
from benchmarks.measure import child


@pytest.mark.e2e
def test_the_quick_situations_lose_neither_attainment_nor_throughput():
    output = child([sys.executable, "-m", "benchmarks.harm", "--quick"]).out
    pairs = json.loads(output.splitlines()[-1])["situations"]
    assert [name for name, pair in pairs.items() if harm(pair) <= 1.0 and pair["on"]["attainment"] > 0.9] == list(QUICK)


@pytest.mark.e2e
def test_admission_control_helps_in_an_overload_of_requests_with_several_choices():
    off, on = (play_on_fake_engine(NAMED["four choices, overload"], 200, admission=flag) for flag in (False, True))
    assert on.attainment > off.attainment + 0.3


@pytest.mark.parametrize(("off", "on", "throughput", "fails"), [(1, 0.97, 1, True), (1, 1, 0.94, True), (0.5, 0.49, 0.8, False)])
def test_lost_throughput_is_harm_only_below_capacity(off, on, throughput, fails):
    pair = {"off": {"attainment": off, "throughput": 1.0}, "on": {"attainment": on, "throughput": throughput}}
    assert (harm(pair) > 1.0) == fails
