"""A new kind of message travels without code of its own, and a forgotten step fails with its name."""

import asyncio
import time
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Annotated
from unittest.mock import Mock

import orjson
import pytest

from live_bridge.api.router import Router
from live_bridge.clock import Clock
from live_bridge.http.types import Request
from live_bridge.identity import Identity
from live_bridge.peers.client import PeerUnavailableError
from live_bridge.peers.messenger import MAX_IN_FLIGHT, MESSAGE, Messenger
from live_bridge.peers.signing import MessageSigner, ReplayBounds, ReplayCache
from live_bridge.scheduler import events as on
from live_bridge.scheduler.runner import SchedulerRunner
from tests.live_bridge.schedulers import context, runner_of, scheduler
from wwwserve.market.market_config import Range
from wwwserve.market.queues import send


@pytest.fixture
def hint():
    @dataclass(slots=True)
    class Hint(on.Message):
        queued: Annotated[int, Range(0, 100, "requests")]

    yield Hint
    del on.MESSAGES["Hint"]


class Receiver:
    """A node, and the client through which `sender` reaches it."""

    def __init__(self, sender="ann"):
        self.sender, self.log = sender, []
        self.node = context(runner=runner_of(scheduler(), write=self.log.append))
        self.node.runner.scheduler.handle = lambda *_: []

    async def call(self, peer, path, message, patience_s):
        response = Mock()
        await Messenger(self.node, Mock()).receive(SimpleNamespace(sender=self.sender, body=orjson.dumps(message)), response)
        status, _, body = response.send.call_args.args
        return status, orjson.loads(body)


async def test_a_command_arrives_as_an_event_with_its_content_and_sender(hint):
    receiver, tasks = Receiver(), []
    sender = context(runner=runner_of(scheduler()), spawn=tasks.append)
    Messenger(sender, receiver)
    sender.runner.scheduler.handle = lambda *_: [hint("me", 7)]
    sender.runner.dispatch(on.GossipRound())
    await tasks.pop()
    assert [event for _, event, _ in receiver.log] == [["Hint", "ann", 7]]


async def test_a_message_that_comes_twice_is_one_event_and_gets_the_same_reply(hint):
    me, ann, now = Identity(b"m" * 32), Identity(b"a" * 32), time.time()
    replays = ReplayCache(None, ReplayBounds(60.0, 10, 10, 4096, 4096), now)
    node = context({"market": "quotes"}, signer=MessageSigner(me, "net", 30.0, replays, Mock()))
    part, response = Mock(), Mock()
    router = Router(node, part, part, part, part, None)
    router.add_peer_routes(part, part, part, Messenger(node, part))
    body = b'{"kind":"Hint","content":{"queued":7}}'
    headers = MessageSigner(ann, "net", 30.0, Mock(), Mock()).sign_request(me.id, MESSAGE, body, now)
    for _ in range(2):
        await router.handle(Request("POST", MESSAGE, "", headers, body), response)
    node.runner.dispatch.assert_called_once_with(hint(ann.id, 7))
    first, second = response.send.call_args_list
    assert first == second


async def test_content_cannot_name_another_sender(hint):
    receiver = Receiver()
    await receiver.call("me", "", {"kind": "Hint", "content": {"peer": "ben", "queued": 7}}, 1.0)
    assert [event for _, event, _ in receiver.log] == [["Hint", "ann", 7]]


@pytest.mark.parametrize(
    ("message", "error"),
    [
        ({"kind": "Rumour", "content": {}}, "knows no message 'Rumour'"),
        ({"kind": "PeerLeaving", "content": {}}, "knows no message 'PeerLeaving'"),
        ({"kind": "Hint", "content": {}}, "queued is missing"),
        ({"kind": "Hint", "content": {"queued": 101}}, "queued must be"),
        ({"kind": "Hint", "content": {"queued": "x" * 5000}}, "at most 4096 bytes"),
        ([], "a kind and content"),
    ],
)
async def test_an_unknown_or_invalid_message_is_refused_and_counted(hint, message, error):
    receiver = Receiver()
    status, answer = await receiver.call("me", "", message, 1.0)
    assert (status, receiver.log) == (400, []) and error in answer["error"]
    receiver.node.metrics.refused.assert_called_once()


async def test_the_sender_learns_why_its_message_is_refused(hint):
    with pytest.raises(PeerUnavailableError, match="refuses the message Hint.*no account"):
        await Messenger(context(), Receiver("stranger")).send(hint("me", 7))


async def test_a_silent_peer_costs_few_connections_and_one_report(hint):
    called, tasks = [], []

    async def call(peer, *_):
        called.append(peer)
        await asyncio.sleep(0)
        raise PeerUnavailableError("silent")

    sender = context(runner=runner_of(scheduler()), spawn=tasks.append)
    Messenger(sender, Mock(call=call))
    sender.runner.scheduler.handle = lambda *_: [*[hint("ann", 7)] * 100, hint("ben", 7)]
    for reports in (1, 0):
        sender.runner.dispatch(on.GossipRound())
        assert sum(map(bool, await asyncio.gather(*tasks, return_exceptions=True))) == reports
        tasks.clear()
    assert called == (["ann"] * MAX_IN_FLIGHT + ["ben"]) * 2


def test_an_event_without_a_case_raises(hint):
    with pytest.raises(NotImplementedError, match="no case for the event Hint"):
        scheduler().handle(hint("ann", 7), 0.0)


def test_a_message_of_the_market_without_a_command_raises():
    provider = scheduler()
    send(provider.world, 0, 0.0, 99, 0, 1)
    with pytest.raises(NotImplementedError, match="kind 99"):
        provider.handle(on.GossipRound(), 0.0)


def test_a_command_that_no_part_executes_fails_the_start():
    with pytest.raises(NotImplementedError, match="SendOffer"):
        SchedulerRunner(scheduler(), Clock(), Mock(), Mock(), Mock()).check_handlers()
