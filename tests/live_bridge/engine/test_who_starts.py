"""Who may start an engine, who pays for that, and which engine gets which name: with real nodes."""

import asyncio
import json

import pytest

from live_bridge.peers.abandoned_starts import MAX_ABANDONED_STARTS
from tests.live_bridge.engine.helpers import RELEASES, node_with, reach, switched
from tests.live_bridge.real_nodes import NEVER, Engine, calm, running_nodes


def gated(entry, engine, gate):
    """Let a start wait for a file."""
    return entry | {
        "start_command": ["sh", "-c", 'until [ -e "$0" ]; do sleep 0.05; done; touch "$1"', str(gate), str(engine.flag)]
    }


async def test_a_node_without_keys_serves_no_foreign_web_page(tmp_path):
    cases = [
        ("https://foreign.example", "cross-site", 403),
        ("null", "cross-site", 403),
        ("http://rebound.example:9000", "same-origin", 403),
        ("https://behind-the-proxy.example", "same-origin", 200),
        ("https://listed.example", "cross-site", 200),
        ("app://desktop", "cross-site", 200),
    ]
    async with Engine() as engine, running_nodes(tmp_path, [engine], api={"cors_origins": ["https://listed.example"]}) as nodes:
        for origin, site, status in cases:
            headers = [(b"origin", origin.encode()), (b"sec-fetch-site", site.encode())]
            assert (await nodes.ask(headers=headers))[0] == status, origin
        assert len(engine.asked) == 3


@pytest.mark.long
async def test_an_objective_does_not_end_a_request_that_waits_for_a_start_unless_it_names_its_tier(tmp_path):
    async with switched(tmp_path, "gpu") as (engine, entry):
        settings = {"engine": {"kind": "vllm"}, "engines": [gated(entry, engine, tmp_path / "gate")], "policy": RELEASES}
        settings |= {"capacity": {"min_running": 0, "all_on_s": 0}, "slo_s": {"priority": 0.2, "flex": 0.2}}
        async with running_nodes(tmp_path, [engine], {"give_up": 1}, last=settings) as nodes:
            await reach(nodes, gpu="released")
            patient = asyncio.create_task(nodes.ask())
            await reach(nodes, gpu="starting")
            assert (await nodes.ask(service_tier="flex"))[0] in (429, 504)
            (tmp_path / "gate").touch()
            assert (await patient)[0] == 200


@pytest.mark.long
async def test_a_peer_that_hangs_up_during_a_start_pays_and_soon_cannot_start_engines(tmp_path):
    async with Engine(model="other") as mine, switched(tmp_path, "gpu") as (engine, entry):
        seller = {"engine": {"kind": "vllm"}, "engines": [gated(entry, engine, tmp_path / "gate") | {"release_after_idle_s": 0.2}]}
        async with running_nodes(tmp_path, [mine, engine], calm()["terms"], policy=NEVER, last=seller) as nodes:

            async def wealth():
                return sum((await nodes.get("/status", 1))["balances"].values())

            async def until_state(state):
                async def is_reached():
                    return (await nodes.get("/status", 1))["engines"][0]["state"] == state

                await nodes.until(is_reached)

            for _ in range(MAX_ABANDONED_STARTS):
                await until_state("released")
                (tmp_path / "gate").unlink(missing_ok=True)
                before, user = await wealth(), asyncio.create_task(nodes.ask(model="stub"))
                await until_state("starting")
                user.cancel()

                async def is_paid(before=before):
                    return await wealth() > before + 1e-6

                await nodes.until(is_paid)
                (tmp_path / "gate").touch()
            await until_state("released")
            status, answer, _ = await nodes.ask(model="stub")
            assert status == 503 and "given up during its latest starts" in answer["error"]["message"] and not engine.asked


@pytest.mark.long
async def test_a_peers_web_search_is_judged_by_the_engine_that_would_get_it(tmp_path):
    async with Engine(model="other") as mine, Engine() as vllm, Engine(model="finder") as finder:
        seller = {"engine": {"kind": "vllm"}, "engines": [{"url": vllm.url}, {"url": finder.url, "kind": "openai"}]}
        async with running_nodes(tmp_path, [mine, vllm], calm()["terms"], policy=NEVER, last=seller) as nodes:
            search = {"path": "/v1/responses", "store": False, "tools": [{"type": "web_search"}]}
            assert (await nodes.ask(model="stub", **search))[0] == 200
            status, error, _ = await nodes.ask(model="finder", **search)
            assert (status, finder.asked) == (400, []) and 'web_search = "disabled"' in error["error"]["message"]


async def test_an_alias_is_listed_and_rewritten_and_an_unlisted_name_reaches_no_engine(tmp_path):
    async with Engine(model="coder.gguf") as coder, Engine(model="poet:latest") as poet:
        entries = [{"url": coder.url, "kind": "openai", "aliases": ["coder"]}, {"url": poet.url, "kind": "openai"}]
        async with node_with(tmp_path, entries) as nodes:
            assert [model["id"] for model in (await nodes.get("/v1/models"))["data"]] == ["coder.gguf", "coder", "poet:latest"]
            assert [(await nodes.ask(model=name))[0] for name in ("coder", "poet", "painter")] == [200, 200, 404]
            assert (await nodes.ask(model="painter", path="/tokenize"))[0] == 404
            names = [[json.loads(request.body)["model"] for request in engine.asked] for engine in (coder, poet)]
            assert names == [["coder.gguf"], ["poet:latest"]]
