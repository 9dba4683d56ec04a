"""The learned reserve on a node, beside one peer."""

import json
from types import SimpleNamespace

import numpy as np
import pytest

from live_bridge.engine.reserve import HISTORY_FILE, LearnedReserve
from live_bridge.node.deployment.setup import node_settings
from live_bridge.observability.capacity import capacity_report
from live_bridge.observability.metrics import GaugeValues, NodeMetrics
from live_bridge.scheduler import events as on
from tests.live_bridge.engine.machines import Machine, virtual_node
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.schedulers import STAKE, ReserveNode, changed
from wwwserve.conf import ConfigError
from wwwserve.limits import OwnerLimits
from wwwserve.market.market_config import MICRO
from wwwserve.reserve_model import ReserveModel, linear_rule


class LearnedNode(ReserveNode):
    """Its reserve is five times the load, so it runs where the formula would release."""

    def __init__(self, folder, bias=8.0):
        super().__init__()
        self.log = []
        runner = SimpleNamespace(dispatch=self.tell, clock=SimpleNamespace(now=lambda: self.now, time_scale=1.0))
        self.engines = {"a": self.scheduler.engines[0]}
        self.reserve = LearnedReserve(runner, folder, lambda text, _: self.log.append(text))
        self.reserve.model = ReserveModel(linear_rule({"load": {"bias": bias}}))
        self.reserve.restore(self.engines)

    def tell(self, event):
        name, *fields = json.loads(json.dumps(on.to_json(event), allow_nan=False))  # as in a replay
        super().tell(on.EVENTS[name](*fields))
        if isinstance(event, on.Tick):
            self.reserve.tick(self.engines)


def test_the_formula_applies_until_there_is_history_which_survives_a_restart(tmp_path):
    node = LearnedNode(tmp_path)
    assert not node.runs_after(600, demand=400.0)
    assert "using the formula" in node.log[-1]
    assert node.runs_after(300, demand=400.0)
    assert node.log[1:] == ["reserve: using the learned reserve"]

    restarted = LearnedNode(tmp_path)
    assert restarted.runs_after(200, demand=400.0)
    restarted.reserve.model = None  # as after a reload with capacity.reserve=formula
    restarted.tell(changed(restarted.scheduler.autoscaler.limits, uses_learned=0))
    assert not restarted.runs_after(400, demand=400.0)


@pytest.mark.parametrize(
    ("old", "new"),
    [('"saved_s":', '"saved_s":0,"x":'), ("}}}", ""), ('"mean_load":[', '"mean_load":[-')],
    ids=["stale", "cut", "negative"],
)
@pytest.mark.long
def test_an_unusable_history_starts_again(tmp_path, old, new):
    LearnedNode(tmp_path).runs_after(900, demand=400.0)
    file = tmp_path / HISTORY_FILE
    file.write_text(file.read_text().replace(old, new))
    node = LearnedNode(tmp_path)
    assert not node.runs_after(300, demand=400.0)
    assert "needs a history" in node.log[-1]


def test_an_invalid_output_is_logged_once_and_the_formula_applies(tmp_path):
    node = LearnedNode(tmp_path, bias=np.nan)
    assert not node.runs_after(900, demand=400.0)
    assert sum("not finite" in line for line in node.log) == 1


def test_metrics_show_demand_and_required_and_running_capacity(tmp_path):
    node = LearnedNode(tmp_path)
    node.runs_after(1200, demand=400.0)
    [row] = capacity_report(node.scheduler.engines, node.scheduler.autoscaler.fleets, None)
    assert (row["rule"], row["running"], row["total"]) == ("learned", 2.0, 2)
    assert row["required"] == pytest.approx(5.0 * row["demand"], rel=0.05)
    page = NodeMetrics().render(GaugeValues(0, 0, 0, 0, {}, {"capacity": [row]})).decode()
    assert f'wwwserve_capacity_required_engines{{models="m",scope="market"}} {row["required"]}' in page


@pytest.mark.parametrize(
    ("capacity", "is_learned"),
    [({}, True), ({"reserve": "formula"}, False), ({"headroom": 1.1}, False), ({"headroom": 1.1, "reserve": "learned"}, True)],
)
def test_the_default_is_learned_unless_the_owner_has_set_headroom(capacity, is_learned):
    settings = node_settings(None, {"market": "open"} | {f"capacity.{key}": value for key, value in capacity.items()})
    assert (settings.capacity.load_reserve() is not None) == is_learned


@in_virtual_time
async def test_the_fallback_has_the_simulators_headroom_and_its_own_name(tmp_path):
    limits = {"target_attainment": 0.99, "reserve": "fallback"}
    async with virtual_node(tmp_path, Machine("a"), miss_cost=0.01, **limits) as node:
        [engine] = node.runner.scheduler.engines
        assert (engine.node.headroom, engine.reserve_rule) == (OwnerLimits(**limits).resolved().own.headroom, "fallback")
        assert not any("headroom" in event for event in node.events)


def test_a_misspelt_reserve_is_refused_with_the_settings():
    with pytest.raises(ConfigError, match=r"capacity\.reserve: must be formula, learned, fallback, or a folder .* got learnt"):
        node_settings(None, {"market": "open", "capacity.reserve": "learnt"})


def test_a_switch_is_attributed_to_the_reserve_in_force(tmp_path):
    node = LearnedNode(tmp_path)
    node.runs_after(600, demand=400.0)
    assert (node.engines["a"].decider(), node.reserve.applied_s) == ("policy, allowed by the formula", 0.0)
    node.runs_after(300, demand=400.0)
    assert node.engines["a"].decider() == "learned reserve" and 150 < node.reserve.applied_s < 300


@pytest.mark.long
def test_an_engine_starts_when_credit_is_short_and_says_so(tmp_path):
    node = LearnedNode(tmp_path, bias=0.0)

    def runs_with(credit):
        node.tell(on.BalancesUpdated([["me", credit * MICRO, STAKE, 0, 0]]))
        node.scheduler.node.rate_fast = 1.0  # it has users
        return node.runs_after(120)

    node.tell(on.BalancesUpdated([["me", 50_000 * MICRO, STAKE, 0, 0]]))
    assert not node.runs_after(1800)
    assert not runs_with(credit=7000) and runs_with(credit=5000)  # 12 hours of its engine cost 8,640
    assert runs_with(credit=7000) and runs_with(credit=7000)
    assert node.scheduler.autoscaler.why_running(node.engines["a"], node.now) == "its credit is short"
    assert not runs_with(credit=9000)
