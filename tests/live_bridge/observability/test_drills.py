"""Wherever a fault affects users, `doctor` names it and a shipped alert fires; see drills.py."""

import sys
from pathlib import Path

import pytest

from tests.live_bridge.drills import DRILLS, PROMTOOL, REQUESTS, Result, run_drill

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not PROMTOOL or sys.platform != "linux", reason="needs Linux, make prometheus")]


async def test_a_healthy_network_raises_nothing(tmp_path: Path) -> None:
    assert await run_drill(DRILLS["none"], tmp_path) == Result({"200": REQUESTS}, missed=0, alerts=set(), diagnoses=[])


@pytest.mark.parametrize("fault", [name for name in DRILLS if name != "none"])
async def test_a_fault_is_counted_alerted_and_diagnosed(tmp_path: Path, fault: str) -> None:
    drill = DRILLS[fault]
    result = await run_drill(drill, tmp_path)
    assert result.missed == REQUESTS - result.answers["200"]
    if drill.stops_trade:
        assert {drill.alert, "RequestsFail at buyer", "TargetMissed at buyer"} <= result.alerts
    else:
        assert result.answers == {"200": REQUESTS}
        assert drill.alert in result.alerts
        assert ("LedgerUnavailable at buyer" in result.alerts) == ("keeper" in fault)
    assert len(result.diagnoses) == len(drill.diagnoses)
