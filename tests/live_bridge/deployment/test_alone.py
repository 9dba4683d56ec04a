"""What a node that is served as trained says about having no peers."""

import pytest

from live_bridge.node.deployment.loading import load_deployment
from live_bridge.node.deployment.setup import node_settings

SETTINGS = {"policy": "ppo_router", "capacity.as_trained": True, "engine.kind": "fake"}


@pytest.mark.parametrize(
    ("changes", "is_warned"),
    [
        ({}, True),
        ({"listen": "0.0.0.0:9000", "network": "mine"}, True),
        ({"capacity.as_trained": False}, False),
        ({"policy": "ppo_provider_v4"}, False),  # its training had providers with nearly all of the demand
        ({"engines": [{"kind": "fake"}] * 2}, False),
        ({"join": ["http://127.0.0.1:9001"]}, False),
        ({"network": "mine"}, False),
        ({"advertise": "http://127.0.0.1:9000"}, False),
        ({"members.address": "127.0.0.1:9443"}, False),
    ],
    ids=str,
)
def test_only_a_lone_engine_is_told_that_it_hands_over_for_good(tmp_path, changes, is_warned):
    deployment = load_deployment(node_settings(None, SETTINGS | {"data_dir": str(tmp_path)} | changes), 0)
    assert any("for good" in warning for warning in deployment.warnings) == is_warned
