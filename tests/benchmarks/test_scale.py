"""Markets and sweeps on hosts that are network namespaces."""

import json
import re
from pathlib import Path

import pytest

from benchmarks.measure import ROOT
from benchmarks.published import kept
from benchmarks.scale.hosts import missing
from tests.programs import run_module

needs_hosts = pytest.mark.skipif(bool(missing()), reason=missing())


def assert_survived(market: dict) -> None:
    assert market["audit"]["lost_micro"] == market["audit"]["unexpected_errors"] == 0
    assert market["busy"]["settlements"] > 0
    assert market["outage"]["answered"] == 1 and market["outage"]["settled_after"] > 0
    assert market["hosts"] == 1 or market["partition"]["answered"] > 0.95, "but for requests that were across the cut"


def test_the_published_markets_are_as_the_manual_says() -> None:
    small, middle, large = markets = kept("live/scale")["markets"]
    for market in markets:
        assert_survived(market)
    assert abs(middle["busy"]["attainment"] - middle["busy"]["simulated"]) <= 0.03
    assert all(large["idle"][cost] <= 1.5 * small["idle"][cost] for cost in ("cpu", "memory_bytes", "ledger_bytes", "log_bytes"))
    assert large["flood"]["members_s"] <= 60


@pytest.mark.slow
@needs_hosts
def test_a_market_on_three_hosts_survives_a_partition_and_the_death_of_its_ledger(tmp_path: Path) -> None:
    assert "SLO attainment" in run_module("benchmarks.scale", "--quick", f"--out={tmp_path}")
    [market] = json.loads((tmp_path / "scale.json").read_text())["markets"]
    assert_survived(market)
    assert market["partition"]["healed_s"] < 60 and (tmp_path / "scale.png").is_file()


@pytest.mark.slow
@needs_hosts
def test_a_wrong_clock_a_wrong_address_a_second_network_and_a_dead_host_are_named_within_a_minute() -> None:
    said = json.loads(run_module("tests.benchmarks.mistakes"))
    assert re.search(r"clock differs by \+36\d\d s from that of http://10.*synchronise both by NTP", said["clock"])
    assert "no peer reaches this node at http://127.0.0.1:8999; set `advertise`" in said["address"]
    assert "join: two networks are named scale" in said["networks"]
    assert "the connection ended before the answer was complete" in said["dead host"]


@pytest.mark.adapters
@needs_hosts
@pytest.mark.skipif(not (ROOT / ".venv-ray" / ".adapter").exists(), reason="there is no whole .venv-ray; make adapters")
def test_a_host_that_dies_costs_a_sweep_one_restart_and_changes_no_policy(tmp_path: Path) -> None:
    found = json.loads(run_module("benchmarks.scale.sweep", str(tmp_path / "sweep")))
    assert found == {"restarts": 1, "same_policy": ["0_seed=0", "1_seed=1", "2_seed=2"]}
