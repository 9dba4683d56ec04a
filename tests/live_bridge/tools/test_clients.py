"""Clients tell a node only their limit, and still get answers of the simulated length."""

import math
from contextlib import asynccontextmanager
from pathlib import Path

import orjson
import pytest
import yaml

from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine.fake.requests import parse_completion_request
from live_bridge.engine.fake.server import FakeEngineServer
from live_bridge.execution.conversations import Conversations
from live_bridge.execution.fields import NO_LIMIT, restricted_fields
from live_bridge.execution.request import FORECAST_HEADER, parse_request
from live_bridge.node.deployment.setup import node_settings
from live_bridge.tools.cluster import cluster_config, real_engines
from live_bridge.tools.cluster.local_cluster import node
from live_bridge.tools.traffic.clients import CHAT, ChatSize, OrdinaryClients, length_fields
from live_bridge.tools.traffic.load_generator import LoadGenerator, Target, repeated
from live_bridge.tools.traffic.scenario import ClientSpec, RequestDetails, RequestSpec
from tests.live_bridge.episodes import episode
from tests.live_bridge.serving import serving
from tests.live_bridge.tools.helpers import config_of


def request(output=30, limit=0, prompt=50, application=1, **details):
    return RequestSpec(0.0, 0, prompt, output, 7, 60.0, 1, RequestDetails(**details), ClientSpec(application, limit))


@asynccontextmanager
async def engine(rename=(b"", b"")):
    fake, received = FakeEngineServer(load_profile("h100_qwen3_8b"), Clock(1000.0), "m"), []

    async def handle(request, response):
        request.body = request.body.replace(*rename)
        received.append(request)
        await fake.handle(request, response)

    async with serving(handle) as (client, url):
        yield client, url, received
    fake.engine.close()


async def send(demand, clients, *, stream=False):
    async with engine() as (client, url, received):
        results = await LoadGenerator([Target(url, "m")], client, Clock(), stream=stream, clients=clients).play(demand, math.inf)
    assert [(one.tokens, one.why) for one in results] == [(one.output_tokens, "") for one in demand]
    return received


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("limit", [0, 1500])
async def test_only_the_engine_learns_the_length_of_an_answer(limit, stream):
    demand = [request(output, limit, application=1 + output % 2) for output in (1, 30, 1499, 1500)]
    received = await send(demand, OrdinaryClients(), stream=stream)
    assert len({one.header(b"authorization") for one in received}) == 2
    for one in received:
        facts = parse_request(one, 1024, 1)
        assert not facts.states_length and facts.most == (limit or 1024)
        assert parse_completion_request(one.body, chat=one.path == CHAT).prompts == [50]


async def test_a_limit_is_cut_to_the_context():
    [sent] = await send([request(limit=10**9)], OrdinaryClients(context_tokens=200))
    assert orjson.loads(sent.body)["max_tokens"] == 150


@pytest.mark.parametrize(("application", "clients"), [(0, OrdinaryClients()), (1, None)])
async def test_earlier_files_and_calls_keep_exact_requests(application, clients):
    [sent] = await send([request(application=application)], clients)
    assert sent.header(FORECAST_HEADER) == b"7" and orjson.loads(sent.body)["max_tokens"] == 30


def test_a_chat_shares_its_earlier_turns():
    chats, conversations, turns = {}, Conversations(), []
    for prompt, shared in (1000, 0), (1500, 1000):
        messages = OrdinaryClients().messages_of(request(prompt=prompt, session=1, shared_tokens=shared), prompt, chats)
        body = orjson.dumps({"messages": messages})
        assert parse_completion_request(body, chat=True).prompts == [prompt]
        turns.append(conversations.turn_of(body, prompt))
    assert turns[0].session == turns[1].session and turns[1].shared_tokens == pytest.approx(1000, rel=0.02)


def test_repeated_demand_keeps_its_clients():
    assert next(repeated([request(limit=99)], 1.0)).client == ClientSpec(1, 99)


@pytest.mark.parametrize(
    ("rename", "reason"),
    [((b"", b""), ""), ((b"logit_bias", b"unknown"), "40 tokens instead of 20"), ((b"messages", b"unknown"), "answers 400")],
)
async def test_an_engine_is_asked_whether_it_can_serve_ordinary_clients(tmp_path, rename, reason):
    async with engine(rename) as (client, url, _):
        member = node("node-0", tmp_path, 1, {"engine": {"kind": "vllm", "url": url}}, {})._replace(url=url)
        clients, note = await real_engines.choose_clients(client, [member], episode({}, [request()]))
    if reason:
        assert clients is None and reason in note
    else:
        assert clients.chat_size == ChatSize() and clients.context_tokens and not note


def test_peers_take_the_requests_of_a_workload_without_a_limit(tmp_path):
    config = config_of([], "--nodes=2", "env.horizon_s=60", "env.workloads.batch.sends_max_tokens=false")
    played = config.simulate([])
    assert len({one.client for one in played.demand}) == 2 and played.has_unlimited_requests
    assert not played.without_clients().has_unlimited_requests
    member = cluster_config.write_node_configs(config, played, "paper", tmp_path)[0]
    allowed = node_settings(Path(member.words[-1]), {}).peers.allowed_fields
    assert restricted_fields(CHAT, orjson.dumps(length_fields(30, 0))) == {NO_LIMIT, *allowed}


@pytest.mark.parametrize(
    ("key", "value", "is_selected"),
    [("length_predictor", False, True), ("length_predictor", True, False), ("size_estimator", False, False)],
)
def test_simulated_providers_forecast_as_nodes_do_unless_the_user_chooses(tmp_path, key, value, is_selected):
    file = tmp_path / "own.yaml"
    file.write_text(yaml.safe_dump({"defaults": ["wwwserve"], key: value}))
    for arg in f"env.{key}={value}", f"--scenario={file}":
        assert ("env.size_estimator=true" in config_of([], arg).scenario) == is_selected


@pytest.mark.parametrize(
    ("in_file", "settings", "has_predictor"),
    [
        ({}, [], False),
        ({}, ["env.length_predictor=true"], True),
        ({}, ["env.length_forecast_sigma=0"], True),
        ({}, ["env.length_predictor=true", "env.size_estimator=true"], False),
        ({"length_predictor": True}, [], True),
        ({"length_forecast_sigma": 0.1}, [], True),
        ({"size_estimator": True}, ["env.length_predictor=true"], True),
    ],
)
async def test_nodes_get_the_forecasts_of_a_predictor_that_the_user_has_chosen(tmp_path, in_file, settings, has_predictor):
    file = tmp_path / "own.yaml"
    file.write_text(yaml.safe_dump({"defaults": ["tiny"]} | in_file))
    first = config_of([], f"--scenario={file}", "market=paper", *settings).simulate([]).demand[0]
    asked = request()._replace(client=first.client)
    [sent] = await send([asked], OrdinaryClients())
    assert sent.header(FORECAST_HEADER) == (b"7" if has_predictor else None) and sent.header(b"authorization")
