"""A node without requests of its own learns from gossip that only the peers with its model are its market."""

import json

import pytest

from live_bridge.node.command_client import CommandClient
from tests.live_bridge.api.sites import TEXT, site, until
from tests.live_bridge.real_nodes import RunningNodes, market_file


@pytest.mark.parametrize(
    ("fields", "model", "is_named"),
    [({"model": "m"}, "m", True), ({"model": "m"}, "other", False), ({}, "m", False)],
    ids=["its model", "another model", "no name"],
)
async def test_an_idle_node_counts_only_its_model_once_a_peers_requests_name_it(tmp_path, fields, model, is_named):
    settings = {"market": str(market_file(tmp_path, defaults=["open"], gossip_s=0.15, suspect_rounds=100)), "policy": None}
    async with site(tmp_path / "busy", **settings) as busy:
        body = json.dumps({"prompt": "hi", "user": "ann"} | fields).encode()
        with await busy.client.request("POST", busy.url + TEXT, [(b"x-api-key", b"ample")], body) as reply:
            assert reply.status == 200
        await until(lambda: not busy.node.runner.jobs)
        async with site(tmp_path / "idle", model=model, join=[busy.url], **settings) as idle:
            async with CommandClient({busy.url: tmp_path / "busy", idle.url: tmp_path / "idle"}) as client:
                await RunningNodes([busy, idle], [], None, client).know_each_other()
            view = idle.node.runner.view
            version = busy.node.runner.view.gossip_row().version
            await until(lambda: view.gossip_row(1).version > version)
            assert view.is_provider() and view.is_model_named() == is_named
