"""Each user, and each user of a peer, has its own part of an engine's prefix cache."""

import json
import signal

import pytest

from live_bridge.engine.adapters import ADAPTERS
from live_bridge.execution.conversations import Conversations
from live_bridge.execution.request import GENERATING, PATHS, READING
from tests.live_bridge.api.helpers import KEYS, keys_file
from tests.live_bridge.real_nodes import Engine, running_nodes, steady


async def salt_at(engine, nodes, key, at=0, **body):
    status, *_ = await nodes.ask(at, headers=[(b"x-api-key", key.encode())], **body)
    assert status == 200
    assert b"annabel" not in engine.asked[-1].body
    return json.loads(engine.asked[-1].body).get("cache_salt")


async def test_a_name_keeps_one_salt_on_every_route_and_no_client_can_choose_it(tmp_path):
    async with Engine() as engine, running_nodes(tmp_path, [engine], api={"keys_file": keys_file(tmp_path)}) as nodes:
        salt = await salt_at(engine, nodes, "first")
        assert {await salt_at(engine, nodes, "second", path=path) for path in (*PATHS, *GENERATING, *READING)} == {salt}
        assert await salt_at(engine, nodes, "first", path="/tokenize") is None
        copied = [await salt_at(engine, nodes, key, cache_salt=salt) for key in ("other", "first", "second")]
        assert copied[1] == copied[2]
        assert len({None, salt, *copied, await salt_at(engine, nodes, "other")}) == 5
        await nodes.tell(0, signal.SIGKILL)
        await nodes.revive(0)
        assert await salt_at(engine, nodes, "first") == salt


async def test_a_seller_separates_the_users_of_its_buyer_also_if_its_own_users_share(tmp_path):
    api = {"keys_file": keys_file(tmp_path)}
    settings = steady() | {"api": api, "last": {"api": api | {"share_prefix_cache": True}}}
    async with Engine(model="own") as own, Engine(model="m") as engine, running_nodes(tmp_path, [own, engine], **settings) as nodes:
        first, second, other = [await salt_at(engine, nodes, key, model="m") for key in KEYS]
        copied = await salt_at(engine, nodes, "other", model="m", cache_salt=first)
        assert first == second
        assert len({None, first, other, copied, await salt_at(own, nodes, "first", model="own")}) == 5
        assert await salt_at(engine, nodes, "first", 1, model="m") is None


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    ("kind", "added"),
    [("vllm", {"cache_salt": "s"}), ("sglang", {"cache_salt": "s"}), ("llamacpp", {"cache_prompt": False}), ("openai", {})],
)
def test_each_kind_of_engine_gets_the_field_that_it_knows(kind, added, encoding):
    request = {"prompt": "}", "cache_prompt": True}
    body = ADAPTERS[kind].with_private_cache(f"{json.dumps(request)}\n".encode(encoding), "s", lacks_salt=True)
    assert json.loads(body) == request | added


@pytest.mark.parametrize("field", ["messages", "prompt"])
def test_routing_links_only_the_turns_with_one_salt(field):
    def body(turns):
        messages = [{"role": role, "content": role * 200} for role in ("user", "assistant", "user")[:turns]]
        return json.dumps({field: messages if field == "messages" else "text " * 200 * turns}).encode()

    conversations = Conversations()
    first = conversations.turn_of(body(1), 100, "ann")
    assert conversations.turn_of(body(3), 300, "bob").shared_tokens == 0
    assert conversations.turn_of(body(3), 300, "ann").session == first.session
