"""What a node reports about its policy, beside one peer."""

import pytest

from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.policy_watch import PolicyWatch
from live_bridge.scheduler import events as on
from live_bridge.scheduler.policy_runner import ask, load_policy
from live_bridge.scheduler.view import SchedulerView
from tests.agents.stand_ins import policy_with_ranges
from tests.live_bridge.observability.helpers import samples
from tests.live_bridge.schedulers import ReserveNode


class WatchedNode(ReserveNode):
    def __init__(self, policy):
        super().__init__()
        self.policy = load_policy(policy, 5.0, 0)
        self.metrics = NodeMetrics()
        self.watch = PolicyWatch(self.metrics, lambda _: None)

    def tell(self, event):
        if not isinstance(event, on.PolicyDecided):
            super().tell(event)
            return
        decision = ask(self.policy.policy, *self.scheduler.seen)
        super().tell(on.PolicyDecided(*decision.action[:3], (), decision.action[3]))
        self.watch.record(self.policy, decision, SchedulerView(self.scheduler), self.now)

    def choices_in(self, seconds, **peer):
        before = self.watch.report()["policy_choices"]["power"]
        self.runs_after(seconds, **peer)
        after = self.watch.report()["policy_choices"]["power"]
        return {result: count - before[result] for result, count in after.items() if count > before[result]}


@pytest.mark.parametrize("policy", ["constant:4-2-0-2", "ppo_provider:4-2-0"])
def test_the_reserve_overrides_a_release_and_then_masks_it(policy):
    node = WatchedNode(policy)
    node.runs_after(300)
    assert node.choices_in(50) == {"followed": 10}
    assert node.choices_in(300, demand=900.0)["overridden"] == 1
    assert node.choices_in(50, demand=900.0) == {"masked": 10}
    assert samples(node.metrics)["wwwserve_policy_choices_total", ("choice", "power"), ("result", "overridden")] == 1


@pytest.mark.parametrize("policy", ["always_on", "ppo_provider:4-2-4"])
def test_a_mask_on_what_the_policy_does_not_want_is_not_counted(policy):
    assert WatchedNode(policy).choices_in(300, demand=900.0).keys() == {"followed"}


def test_outlying_inputs_are_logged_once_and_shown_until_the_policy_changes(tmp_path, caplog):
    node = WatchedNode(str(policy_with_ranges(tmp_path, {"start_time": [0.1, 0.2]})))
    node.runs_after(900)
    assert caplog.text.count("start_time 100 s") == samples(node.metrics)["wwwserve_policy_inputs_outside",] == 1
    assert node.watch.report()["policy_inputs"]["outside"] == ["start_time"]
    node.policy = load_policy("ppo_provider", 5.0, 0)
    node.runs_after(5)
    assert node.watch.report()["policy_inputs"] == {"outside": [], "warning": None}


@pytest.mark.parametrize(
    "listings", [[(2, 1), (2, 3)], [(2, 3)], [(1,), (1, 2)], [(0,), (0, 1)], [(2, 1), (2, 3), (2, 1), (1,), (1, 2, 3, 4)]], ids=str
)
def test_engines_stay_outside_in_whatever_order_they_are_replaced(tmp_path, listings):
    node = WatchedNode(str(policy_with_ranges(tmp_path, {"start_time": [0.1, 0.2]})))
    node.runs_after(900)
    count = 0
    for listed in (0, 1), *listings:
        count = max(count, max(listed) + 1)
        assert node.watch.engines_outside(node.policy, count, listed) == sorted(listed)
