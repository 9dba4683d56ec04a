"""The limit that holds an engine is named."""

import pytest

from live_bridge.scheduler import events as on
from tests.live_bridge.schedulers import ReserveNode, changed
from wwwserve.market.autoscaler import reasons


def why_running(node):
    return node.scheduler.autoscaler.why_running(node.scheduler.engines[0], node.now)


@pytest.fixture
def node():
    """Its engine runs, and no hold keeps it."""
    node = ReserveNode()
    node.tell(changed(node.scheduler.autoscaler.limits, all_on_s=300.0, min_attainment=0.99))
    assert node.runs_after(400, commit=4)
    return node


@pytest.mark.parametrize(
    ("event", "limit"),
    [
        (on.PurchaseBlocked(), "600 s: a limit under `trade`"),
        (on.EngineStarted(0), "60 s: the minimum run after a start"),
        (on.FallbackActive(), "300 s: the time for which engines stay on (capacity.all_on_s), because the policy has failed"),
        (on.HandedOver([0]), "60 s: the minimum run after a handover"),
    ],
)
def test_a_hold_on_a_running_engine_names_its_limit(node, event, limit):
    node.tell(event)
    assert limit in why_running(node)


def test_low_attainment_names_both_of_its_settings(node):
    node.scheduler.autoscaler.record_end(node.scheduler.engines, node.now, node.now, missed=True)
    assert "300 s" in why_running(node)
    assert why_running(node).endswith("(capacity.all_on_s), because attainment is below capacity.min_attainment")


def test_the_longest_hold_is_named(node):
    node.scheduler.autoscaler.propose(node.scheduler.engines[0], reasons.STORES_RESPONSES, node.now)
    node.tell(on.PurchaseBlocked())
    node.tell(on.DemandUnknown((), 30.0))
    assert why_running(node).endswith("3600 s: the hour after it has stored a response")


def test_a_hold_after_a_start_by_the_rules_names_the_starts_reason(node):
    assert not node.runs_after(600)
    assert node.runs_after(30, demand=2000.0)
    assert f"(reason: {reasons.TEXTS[reasons.RESERVE]})" in why_running(node)
