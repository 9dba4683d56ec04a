"""Requests go to those who serve their model; what there is, users read from GET /v1/models."""

import asyncio
from pathlib import Path

import openai
import pytest

from tests.live_bridge.api.helpers import MESSAGES, as_vllm, user_of
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, at_rest, ids, owned, running_nodes, status, steady


@pytest.mark.promise("R14")
@pytest.mark.long
async def test_a_request_goes_to_a_peer_that_serves_its_model_though_the_node_never_delegates(tmp_path: Path) -> None:
    async with (
        Engine(as_vllm, "small") as mine,
        Engine(as_vllm, "large") as theirs,
        running_nodes(tmp_path, [mine, theirs], policy="local_only", last={"policy": NEVER}, **steady()) as nodes,
        user_of(nodes.urls[0]) as user,
    ):
        assert (await user.chat.completions.create(model="large", messages=MESSAGES)).model == "large"
        assert (len(mine.asked), len(theirs.asked)) == (0, 1)
        assert (await user.chat.completions.create(model="small", messages=MESSAGES)).model == "small"
        assert (len(mine.asked), len(theirs.asked)) == (1, 1)


@pytest.mark.parametrize(("policy", "code"), [("constant:1-4-0", 200), ("local_only", 503)])
@pytest.mark.long
async def test_an_idle_peer_takes_work_for_its_model_whatever_tier_it_hosts(tmp_path: Path, policy: str, code: int) -> None:
    engines = Engine(model="small"), Engine(model="large")
    async with engines[0], engines[1], running_nodes(tmp_path, engines, policy=[NEVER, policy], **steady()) as nodes:
        answers = await asyncio.gather(*(nodes.ask(0, model="large") for _ in range(8)))
        assert {answer[0] for answer in answers} == {code}


async def test_a_request_stays_when_no_peer_serves_its_model_though_the_node_delegates_all_it_can(tmp_path: Path) -> None:
    engines = Engine(model="small"), Engine(model="large")
    async with engines[0], engines[1], running_nodes(tmp_path, engines, policy=[ALWAYS, NEVER], **steady()) as nodes:
        assert [(await nodes.ask(0, **named))[0] for named in ({"model": "small"}, {})] == [200, 200]
        assert [len(engine.asked) for engine in engines] == [1, 1]


@pytest.mark.promise("R14")
@pytest.mark.long
async def test_a_model_that_nobody_serves_is_a_404_that_names_those_there_are_and_costs_nothing(tmp_path: Path) -> None:
    async with (
        Engine(as_vllm, "small") as mine,
        Engine(as_vllm, "large") as theirs,
        running_nodes(tmp_path, [mine, theirs], policy=NEVER, **steady()) as nodes,
        user_of(nodes.urls[0]) as user,
    ):
        before = await owned(nodes)
        with pytest.raises(openai.NotFoundError) as missing:
            await user.chat.completions.create(model="huge", messages=MESSAGES)
        assert missing.value.code == "model_not_found"
        assert "'huge'; there are small, large" in missing.value.message
        assert mine.asked == theirs.asked == [] and await owned(nodes) == before
        assert await nodes.metric('wwwserve_http_errors_total{reason="model_not_found"}') == 1.0
        mine.model = "huge"  # as a LoRA adapter is loaded
        assert (await user.chat.completions.create(model="huge", messages=MESSAGES)).model == "huge"


@pytest.mark.long
async def test_models_are_listed_with_context_providers_and_price(tmp_path: Path) -> None:
    terms = steady(price_flex=2, price_per_ktoken=0.5)
    engines = Engine(model="small"), Engine(model="a/large"), Engine(model="a/large")
    async with (
        engines[0],
        engines[1],
        engines[2],
        running_nodes(tmp_path, engines, **terms) as nodes,
        user_of(nodes.urls[0]) as user,
    ):
        listed = [model.model_dump() async for model in user.models.list()]
        for model in listed:
            assert (await user.models.retrieve(model["id"])).model_dump().keys() == model.keys()
        with pytest.raises(openai.NotFoundError, match="no 'huge'; there are small, a/large"):
            await user.models.retrieve("huge")
    price = {"price_per_request": 2.0, "price_per_1k_tokens": 0.5}
    assert [model.items() >= price.items() and model["max_model_len"] == 4096 for model in listed] == [True, True]
    assert [(model["id"], model["providers"]) for model in listed] == [("small", 1), ("a/large", 2)]


@pytest.mark.promise("R14", "P15")
@pytest.mark.long
async def test_a_peer_that_announces_a_model_without_serving_it_is_paid_nothing_and_the_user_is_answered(tmp_path: Path) -> None:
    unknown = status(404, b'{"error":{"message":"The model `large` does not exist.","code":404}}')
    engines = Engine(model="small"), Engine(unknown, "large"), Engine(as_vllm, "large")
    async with (
        engines[0],
        engines[1],
        engines[2],
        running_nodes(tmp_path, engines, policy=NEVER, **steady()) as nodes,
        user_of(nodes.urls[0]) as user,
    ):
        _, liar, honest = await ids(nodes)
        before = await owned(nodes)
        while not engines[1].asked:  # peers are drawn by chance
            assert (await user.chat.completions.create(model="large", messages=MESSAGES)).model == "large"
        await nodes.until(lambda: at_rest(nodes))
        after = await owned(nodes)
        assert (after[liar], after[honest]) == (before[liar], before[honest] + 1_000_000 * len(engines[2].asked))
