"""A client cannot tell whether its model runs on the node's engine or on a peer's."""

import asyncio
import json
import signal
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.execution.request import PATHS, ROUTES, BadRequestError, RequestInfo
from live_bridge.peers.models import ModelCatalog
from tests.live_bridge.observability.helpers import Scene
from tests.live_bridge.real_nodes import EVENTS, JSON, NEVER, Engine, running_nodes, status, steady, whole
from tests.live_bridge.schedulers import context, runner_of, scheduler


async def echo(request, response) -> None:
    answer = {"path": request.path, "body": request.body.decode(), "type": request.header(b"content-type").decode()}
    response.send(200, JSON, json.dumps(answer).encode())


@pytest.mark.promise("V2")
@pytest.mark.long
async def test_every_route_that_names_a_model_reaches_the_peer_that_serves_it(tmp_path: Path) -> None:
    async with (
        Engine() as home,
        Engine(echo, "far") as far,
        running_nodes(tmp_path, [home, far], policy=NEVER, **steady(defaults=["pool"])) as nodes,
    ):
        for path in ROUTES:
            there, here = [(await nodes.ask(at, path=path, model="far", store=False, of_next_year=1))[:2] for at in (1, 0)]
            assert here == there and here[1]["path"] == path
        kind = b"multipart/form-data; boundary=cut"
        form = b'--cut\r\nContent-Disposition: form-data; name="model"\r\n\r\nfar\r\n--cut--\r\n'
        with await nodes.client.request("POST", nodes.urls[0] + "/v1/audio/translations", [(b"content-type", kind)], form) as reply:
            assert (reply.status, far.asked[-1].body, far.asked[-1].header(b"content-type")) == (200, form, kind)
        assert not home.asked and len(ROUTES) > len(PATHS)


@pytest.mark.long
async def test_a_client_hears_at_once_whether_to_change_its_request_or_to_try_again(tmp_path: Path) -> None:
    async with (
        Engine() as home,
        Engine(model="far") as far,
        running_nodes(tmp_path, [home, far], policy=NEVER, **steady(defaults=["quotes"])) as nodes,
    ):
        long_answer = [(b"x-expected-output-tokens", b"4000")]
        assert (await nodes.ask(model="far", max_tokens=32_000))[0] == 200
        assert (await nodes.ask(model="far", max_tokens=4000, headers=long_answer, service_tier="priority"))[0] == 504
        assert (await nodes.ask(model="far", max_tokens=4000, headers=long_answer, prompt="a" * 400))[0] == 200, "no deadline"
        far.script = status(400)
        assert (await nodes.ask(model="far", prompt="word" * 5000))[:2] == (400, {"error": {"message": "as told"}})
        code, answer, _ = await nodes.ask(model="far", prompt="word" * 50_000)
        assert (code, answer["error"]["code"]) == (400, "context_length_exceeded")

        async def is_down() -> bool:
            return await nodes.metric("wwwserve_engine_up", 1) == 0

        far.end()
        await nodes.until(is_down)
        assert (await nodes.ask(model="far"))[0] == 503
        await nodes.tell(1, signal.SIGTERM)
        await nodes.tell(0, signal.SIGTERM)
        await nodes.revive(0)
        code, _, headers = await nodes.ask(model="far")
        assert code == 503 and b"retry-after" in dict(headers) and not home.asked


@pytest.mark.long
async def test_a_prompt_goes_to_the_context_that_holds_it_or_else_to_the_own_engine(tmp_path: Path) -> None:
    async with (
        Engine() as short,
        Engine(context_tokens=32_768) as long,
        running_nodes(tmp_path, [short, long], policy=NEVER, **steady()) as nodes,
    ):
        for more in ({}, {"prompt": "word" * 8000}, {"max_tokens": 8000}, {"max_tokens": 8000, "prompt_logprobs": 1}):
            assert (await nodes.ask(model="stub", **more))[0] == 200
        assert [[len(one.body) > 8000 or b"8000" in one.body for one in engine.asked] for engine in (short, long)] == [
            [False, True],
            [True, True],
        ]
        assert (await nodes.get("/status"))["kept"] == {"not_asked": 1, "restricted_field": 1}


@pytest.mark.long
async def test_comments_of_a_slow_engine_reach_the_client_through_one_node_or_two(tmp_path: Path) -> None:
    heard = asyncio.Event()

    async def pinging(request, response) -> None:
        response.start(200, EVENTS)
        while not heard.is_set():
            await response.write(b": ping\n\n")
            await asyncio.sleep(0.1)
        await response.write(b'data: {"choices":[{"text":"a","finish_reason":"stop"}]}\n\ndata: [DONE]\n\n')
        response.end()

    settings = steady() | {"api": {"max_silence_s": None}}
    async with Engine() as home, Engine(pinging, "far") as far, running_nodes(tmp_path, [home, far], **settings) as nodes:
        for url in nodes.urls:
            heard.clear()
            body = b'{"model":"far","prompt":"a","stream":true}'
            with await nodes.client.request("POST", url + "/v1/completions", JSON, body, first_byte_timeout_s=10.0) as reply:
                assert (await anext(reply)).startswith(b":")
                heard.set()
                assert (await reply.body(1 << 20)).endswith(b"[DONE]\n\n")


@pytest.mark.long
async def test_eight_conversations_of_coding_agents_are_shared_and_stay_where_they_are_cached(tmp_path: Path) -> None:
    hosts: list[list[int]] = [[] for _ in range(8)]

    def engine(host: int) -> Engine:
        async def script(request, response) -> None:
            hosts[int(request.body.partition(b"task-")[2][:1])].append(host)
            await asyncio.sleep(0.5)  # so that the conversations overlap
            await whole(60)(request, response)

        return Engine(script, context_tokens=131_072)

    async def converse(number: int) -> None:
        talk, rules = [{"role": "user", "content": f"task-{number}"}], "rule " * 16_000
        tools = [{"type": "namespace", "tools": [{"type": "function", "name": "f"}]}, {"type": "web_search"}]
        for _ in range(6):
            codex = {"path": "/v1/responses", "instructions": rules, "input": talk, "tools": tools, "client_metadata": {}}
            claude = {"path": "/v1/messages", "messages": talk, "system": rules, "max_tokens": 32_000}
            assert (await nodes.ask(model="stub", store=False, **(codex if number % 2 else claude)))[0] == 200
            talk += [{"role": "assistant", "content": "answer " * 50}, {"role": "user", "content": "result " * 200}]

    settings = steady(defaults=["quotes"])
    settings["engine"]["learn_profile"] = False  # sampled levels, and which node learns its speed first, would decide by chance
    async with (
        engine(0) as one,
        engine(1) as two,
        running_nodes(tmp_path, [one, two], policy="constant:4-2-4", profile="h100_qwen3_8b", **settings) as nodes,
    ):
        await asyncio.gather(*map(converse, range(8)))
    stays = [before == after for turns in hosts for before, after in pairwise(turns)]
    assert min(len(one.asked), len(two.asked)) >= 0.3 * 48 and sum(stays) >= 0.9 * len(stays), hosts


async def test_an_engine_that_takes_any_name_does_not_answer_for_an_absent_peer_within_a_day(tmp_path: Path, monkeypatch) -> None:
    node = context({"market": "quotes"}, runner=runner_of(scheduler()), directory=Mock(records=list), status=Scene().node_status)
    engines = Mock(listed=[Mock()], lists=lambda _: False, takes_other_names=True)
    catalog = ModelCatalog(node, Mock(models=AsyncMock(return_value={"small": {}}), engines=engines))
    catalog.note(["far"])
    facts = RequestInfo(1, 1, False, "far", 1, 0)
    with pytest.raises(BadRequestError) as refusal:
        await catalog.providers(facts)
    assert refusal.value.status == 503 and await catalog.providers(facts._replace(model="alias")) == []
    monkeypatch.setattr("live_bridge.peers.models._REMEMBERED_H", -1)
    catalog.save(tmp_path)
    assert await catalog.providers(facts) == []


@pytest.mark.parametrize(
    ("members", "alone_reason", "status", "words"),
    [
        ({"bob": []}, "", 503, "again later"),
        ({}, "", 404, "were removed"),
        ({"bob": ["new"]}, "", 404, "other models"),
        ({"bob": []}, "this node was removed", 404, "this node was removed"),
    ],
)
async def test_a_model_is_awaited_after_a_restart_only_if_a_seller_can_return(tmp_path, members, alone_reason, status, words):
    directory = Mock(records=list, admits=members.__contains__, models_of=members.get)
    node = context({"market": "quotes"}, runner=runner_of(scheduler()), directory=directory, status=Scene().node_status)
    node.status.alone_reason = alone_reason
    engines = Mock(listed=[Mock()], lists=lambda _: False, able=lambda _: (), takes_other_names=True)
    before, after = (ModelCatalog(node, Mock(models=AsyncMock(return_value={"small": {}}), engines=engines)) for _ in range(2))
    for peer in ("ann", "bob"):
        before.note(["far"], peer)
    before.save(tmp_path)
    after.load(tmp_path)
    with pytest.raises(BadRequestError, match=words) as refusal:
        await after.providers(RequestInfo(1, 1, False, "far", 1, 0))
    assert refusal.value.status == status
