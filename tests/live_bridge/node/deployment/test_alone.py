"""Which nodes take peers, and what one that is served as trained says about having none."""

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
        ({"network": "mine"}, True),
        ({"peers.allowed_networks": ["10.0.0.0/8"]}, False),
        ({"advertise": "http://127.0.0.1:9000"}, False),
        ({"members.address": "127.0.0.1:9443"}, False),
    ],
    ids=str,
)
def test_only_a_lone_engine_is_told_that_it_hands_over_for_good(tmp_path, changes, is_warned):
    deployment = load_deployment(node_settings(None, SETTINGS | {"data_dir": str(tmp_path)} | changes), 0)
    assert any("for good" in warning for warning in deployment.warnings) == is_warned


@pytest.mark.parametrize(
    ("given", "without_keys", "with_keys"),
    [
        ({}, False, False),
        ({"policy": "ppo_node"}, False, False),
        ({"engine.release": "sleep", "capacity.miss_cost": 0.01}, False, False),
        ({"network": "mine", "listen": "10.0.0.1:9000"}, False, False),
        ({"market": "open"}, True, False),
        ({"market": "open", "listen": "0.0.0.0:9000"}, False, False),
        ({"advertise": "http://127.0.0.1:9000"}, True, True),
        ({"join": ["http://127.0.0.1:9001"]}, True, True),
        ({"ledger.url": "http://127.0.0.1:9001"}, True, True),
        ({"peers.allowed_networks": ["10.0.0.0/8"]}, True, True),
        ({"members.address": "127.0.0.1:9443"}, True, True),
    ],
    ids=str,
)
def test_a_node_takes_peers_only_if_its_owner_asks(tmp_path, given, without_keys, with_keys):
    for keys_file, takes_peers in (None, without_keys), ("keys", with_keys):
        settings = node_settings(None, given | {"data_dir": str(tmp_path), "api.keys_file": keys_file})
        assert settings.is_closed_to_peers != takes_peers


def test_a_folder_keeps_its_peers_but_its_stored_terms_ask_for_none(tmp_path):
    given = {"data_dir": str(tmp_path)}
    (tmp_path / "node.key").write_bytes(bytes(32))  # a folder of an early release, whose market counts as set
    assert node_settings(None, given).is_closed_to_peers
    (tmp_path / "peers").write_text("http://127.0.0.1:9001\n")
    assert not node_settings(None, given).is_closed_to_peers
