"""What is measured is what is said: spreads, pairs, processes and their memory."""

import json
import os
import sys
import time
from pathlib import Path

import pytest

from benchmarks import measure
from benchmarks.measure import Spread, child, rate, ratios, spread


def test_a_spread_is_median_least_and_greatest() -> None:
    assert spread([3.0, 1.0, 2.0]) == Spread(2.0, 1.0, 3.0)
    assert spread([3, 1]).text(".1f") == "2.0 (1.0 .. 3.0)"


def test_ratios_are_taken_pair_by_pair() -> None:
    assert ratios([2.0, 9.0, 4.0], [1.0, 3.0, 4.0]) == Spread(2.0, 1.0, 3.0)


def test_a_rate_counts_the_work_of_the_whole_time() -> None:
    calls: list[None] = []
    found = rate(lambda: calls.append(None) or 2, 0.05)
    assert 0.0 < found.wall <= 2 * len(calls) / 0.05 and found.cpu > 0.0


@pytest.mark.linux
def test_cpu_time_is_that_of_the_process() -> None:
    done = child([sys.executable, "-c", "import time\nwhile time.process_time() < 0.1: pass\nprint('done')"])
    assert done.out == "done\n" and done.cpu_s > 0.07
    assert measure.cpu_s(os.getpid()) >= 0.9 * time.thread_time() and measure.cpu_s(0) == 0.0


def test_a_child_that_fails_ends_the_benchmark_with_its_last_words() -> None:
    with pytest.raises(SystemExit, match=r"ended with 3\n.*no such market"):
        child([sys.executable, "-c", "import sys; sys.stderr.write('no such market'); sys.exit(3)"])


@pytest.mark.linux
def test_what_a_process_holds_can_be_read() -> None:
    assert 1e6 < measure.resident_bytes("VmRSS") <= measure.resident_bytes("VmHWM", os.getpid())
    assert measure.resident_bytes("VmRSS", 2**22 + 1) == 0


def test_the_last_line_is_kept_where_it_is_asked_for(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    measure.show("title", ("case", "found"), [("a", "1")])
    measure.report("x", {"a": Spread(1.0, 0.5, 2.0)}, tmp_path / "x.json")
    last = capsys.readouterr().out.splitlines()[-1]
    assert json.loads(last)["a"] == [1.0, 0.5, 2.0]
    assert (tmp_path / "x.json").read_text() == last + "\n"
