"""A node's plan follows from plain values."""

from dataclasses import replace

import pytest

from live_bridge.config import load_terms, read_settings
from live_bridge.data_folder import DataFolder
from live_bridge.node_plan import DEFAULT_POLICIES, Goal, Role, plan_node, reloaded_plan
from wwwserve.agents.policies.serving_setup import MarketChoice, PolicyCard
from wwwserve.conf import ConfigError

STOPS, TRADES = {"engine.release": "sleep"}, {"advertise": "http://127.0.0.1:9000"}
NEW = DataFolder()


def planned(given, folder=NEW, card=None):
    market = MarketChoice(given.get("market", "open"), "given" if "market" in given else "default")
    return plan_node(read_settings(None, given), folder, card, market, load_terms(market.name))


@pytest.mark.parametrize(
    ("given", "role", "goal"),
    [
        (TRADES, Role.PROVIDER, Goal.TARGET),
        ({"capacity.miss_cost": 0.01}, Role.PROVIDER, Goal.COST),
        (STOPS | {"market": "elastic", "capacity.miss_cost": 0.01}, Role.PROVIDER, Goal.CAPACITY),
        (STOPS, Role.FLEET, Goal.TARGET),
        (STOPS | TRADES | {"capacity.miss_worth_s": 5}, Role.FLEET, Goal.COST),
        ({}, Role.ROUTER, Goal.QUOTES),
        ({"market": "wwwserve"}, Role.ROUTER, Goal.DISPATCH),
    ],
    ids=str,
)
def test_role_and_goal_select_the_default_policy(given, role, goal):
    plan = planned(given)
    assert (plan.role, plan.policy) == (role, DEFAULT_POLICIES[role, goal])


def test_a_named_rule_changes_the_role_but_not_the_default_policy():
    plan = planned(TRADES | {"policy": "paper"}, card=PolicyCard("paper"))
    assert (plan.role, plan.policy, plan.default_policy) == (Role.ROUTER, "paper", planned(TRADES).policy)


def test_a_member_takes_the_settings_of_its_invite_unless_its_owner_has_set_them():
    folder = DataFolder(is_member=True, agreed={"network": "lab"})
    plan = planned({}, folder)
    assert (plan.role, plan.network, plan.is_invite_only, plan.is_closed_to_peers) == (Role.PROVIDER, "lab", True, False)
    assert planned({"network": "mine"}, folder).network == "mine"
    assert replace(plan, tick_s=1.0).is_invite_only


def test_a_member_needs_keys_beyond_loopback_at_a_start_and_after_a_reload():
    folder, remote = DataFolder(is_member=True), {"listen": "0.0.0.0:9000"}
    with pytest.raises(ConfigError, match="listen must be a loopback address"):
        planned(remote, folder)
    with pytest.raises(ConfigError, match="restart the node to apply listen"):
        reloaded_plan(planned(remote | {"api.keys_file": "keys"}, folder), planned({}, folder))
