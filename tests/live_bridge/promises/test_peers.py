"""S8: a signed message is not a trusted one. Whatever a peer sends, users are served, and what is refused is counted."""

import asyncio
import base64
import json
import random
from pathlib import Path
from typing import Any

import pytest

from live_bridge.duels.coordinator import DUEL_RESULT, JUDGE
from live_bridge.peers.delegation_client import CANCEL, EXECUTE, OFFER
from live_bridge.peers.gossip import GOSSIP
from tests.live_bridge.fake_peers import BODY, Outsider
from tests.live_bridge.real_nodes import (
    ALWAYS,
    NEVER,
    PATIENCE_S,
    PRICE,
    Engine,
    RunningNodes,
    at_rest,
    holds,
    ids,
    origin_and_executor,
    running_nodes,
    steady,
    stream,
)
from wwwserve.market.action import TIER_NAMES

HUGE = 10_000_000


async def refusals(nodes: RunningNodes, reason: str) -> float:
    return await nodes.metric(f'wwwserve_peer_messages_rejected_total{{reason="{reason}"}}')


def image(size: int) -> dict[str, Any]:
    """A chat with a picture of so many bytes."""
    url = "data:image/png;base64," + base64.b64encode(bytes(size)).decode()
    parts = [{"type": "text", "text": "what is this?"}, {"type": "image_url", "image_url": {"url": url}}]
    return {"messages": [{"role": "user", "content": parts}]}


async def in_time(nodes: RunningNodes, **body: Any) -> int:
    """Ask as a user; the status."""
    async with asyncio.timeout(PATIENCE_S):
        return (await nodes.ask(0, **body))[0]


def judging(peer: Outsider, proof: object, **changes: Any) -> dict[str, Any]:
    """What a judge is asked."""
    texts = {"question": "why?", "a": "because", "b": "therefore"}
    sizes = {"service_tier": "priority", "prompt_tokens": 8, "forecast_tokens": 16, "remaining_s": 60.0}
    return {"id": peer.new_id(), "duel": "d", "executors": ["a", "b"], "proof": proof} | texts | sizes | changes


@pytest.mark.promise("S8")
async def test_a_vote_asked_twice_under_one_id_leaves_the_node_serving(tmp_path: Path) -> None:
    """The first claims ten million tokens and is paid for; the second comes while the first runs, and is not."""
    go = asyncio.Event()
    async with Engine(stream(hold=go)) as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        (node,), peer = await ids(nodes), await Outsider.of(nodes, tmp_path / "peer")
        await peer.open()
        message = judging(peer, await peer.hold(node, purpose="judge"), prompt_tokens=HUGE)
        first = asyncio.create_task(peer.say(node, JUDGE, message))
        await engine.until(lambda: len(engine.asked) == 1)
        engine.script = stream()
        assert await in_time(nodes) == 200
        assert (await peer.say(node, JUDGE, message | {"proof": {}}))[0] == 400
        assert await refusals(nodes, "known_id") == 1
        go.set()
        assert (await first)[0] == 200
        assert await in_time(nodes) == 200
        assert (await nodes.get("/status"))["works"] == 0
        await peer.leave()


@pytest.mark.promise("S8")
async def test_work_under_the_id_of_a_vote_that_was_not_paid_for_is_refused(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        (node,), peer = await ids(nodes), await Outsider.of(nodes, tmp_path / "peer")
        await peer.open()
        message = judging(peer, {})
        assert (await peer.say(node, JUDGE, message))[0] == 402
        assert (await peer.work(node, message["id"], await peer.hold(node)))[0] == 409
        assert await refusals(nodes, "unpaid") == await refusals(nodes, "not_accepted") == 1
        await peer.leave()


async def test_a_request_with_a_picture_keeps_nobody_waiting(tmp_path: Path) -> None:
    go = asyncio.Event()
    async with Engine(stream(hold=go)) as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        first = asyncio.create_task(nodes.ask(path="/v1/chat/completions", **image(300_000)))
        await engine.until(lambda: len(engine.asked) == 1)
        engine.script = stream()
        assert await in_time(nodes) == 200
        go.set()
        assert (await first)[0] == 200


LONG = json.dumps({"prompt": "x" * 100_000, "max_tokens": 8}).encode()
MISFITS = {
    "a longer prompt": ({}, LONG),
    "a shorter prompt": ({"prompt_tokens": 3_000}, BODY),
    "a longer answer": ({}, b'{"prompt":"hello","max_tokens":30000}'),
    "more answers": ({}, b'{"prompt":"hello","max_tokens":8,"n":100}'),
    "a forecast that hides the limit": ({"forecast_tokens": 1, "max_tokens": 29_999}, b'{"prompt":"hello","max_tokens":30000}'),
    "more prompts": ({}, b'{"prompt":["a","b","c","d"],"max_tokens":8}'),
    "another limit": ({}, b'{"prompt":"hello","max_completion_tokens":8,"max_tokens":30000}'),
}


@pytest.mark.promise("S8")
async def test_work_that_is_not_of_the_size_that_was_offered_reaches_no_engine(tmp_path: Path) -> None:
    async with Engine() as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        (node,), peer = await ids(nodes), await Outsider.of(nodes, tmp_path / "peer")
        await peer.open()
        found = {}
        for name, (sizes, body) in MISFITS.items():
            work_id = await peer.offer(node, **sizes)
            found[name] = (await peer.work(node, work_id, await peer.hold(node), body))[0]
        assert found == dict.fromkeys(MISFITS, 400)
        assert await refusals(nodes, "wrong_size") == len(MISFITS)
        assert engine.asked == [] and (await nodes.get("/status"))["works"] == 0

        too_large = {
            "id": peer.new_id(),
            "service_tier": "flex",
            "prompt_tokens": HUGE,
            "forecast_tokens": 8,
            "remaining_s": 1e8,
        }
        assert await peer.say(node, OFFER, too_large) == (200, {"accept": False, "refusal": "too_large"})
        assert await refusals(nodes, "too_large") == 1
        await peer.leave()


async def test_work_has_the_tier_that_was_offered_whatever_its_body_says(tmp_path: Path) -> None:
    """The user's node may not offer the tier that a user names."""
    async with (
        Engine() as engine,
        running_nodes(tmp_path, [engine], **steady() | {"engine": {"priority_scheduling": True}}) as nodes,
    ):
        (node,), peer = await ids(nodes), await Outsider.of(nodes, tmp_path / "peer")
        await peer.open()
        body = b'{"prompt":"hello","max_tokens":8,"service_tier":"priority","priority":9}'
        assert (await peer.work(node, await peer.offer(node), await peer.hold(node), body))[0] == 200
        assert json.loads(engine.asked[0].body)["priority"] == TIER_NAMES.index("flex")
        await peer.leave()


@pytest.mark.parametrize(("per_ktoken", "paid_micro"), [(0, PRICE), (1000, PRICE + (8 + 3) * PRICE)])
@pytest.mark.promise("S8")
@pytest.mark.long
async def test_a_user_may_expect_less_than_the_answer_may_have(tmp_path: Path, per_ktoken: int, paid_micro: int) -> None:
    """A peer does the work all the same; where tokens cost, it is paid for those of its answer."""
    terms = steady(price_per_ktoken=per_ktoken, initial_credit=10_000)
    async with origin_and_executor(tmp_path, **terms) as (mine, theirs, nodes):
        code, _, _ = await nodes.ask(headers=[(b"x-expected-output-tokens", b"3")], prompt="a", max_tokens=500)
        assert (code, len(mine.asked), len(theirs.asked)) == (200, 0, 1)
        await nodes.until(lambda: at_rest(nodes))
    assert [paid for _, paid, _, _ in holds(tmp_path / "n0" / "data")] == [paid_micro]


@pytest.mark.promise("S8")
async def test_a_body_that_fits_into_no_message_is_answered_locally_without_a_retry(tmp_path: Path) -> None:
    settings = steady() | {"policy": [ALWAYS, NEVER], "limits": {"max_body_mb": 1}}
    async with Engine() as mine, Engine() as theirs, running_nodes(tmp_path, [mine, theirs], **settings) as nodes:
        for size, executor in ((700_000, theirs), (786_000, mine)):
            before = len(executor.asked)
            assert (await nodes.ask(path="/v1/chat/completions", **image(size)))[0] == 200
            assert len(executor.asked) == before + 1
        assert (2**20 - len(mine.asked[0].body)) in range(1000)
        assert await nodes.metric('wwwserve_retries_total{after="peer"}') == 0


ODD = (None, True, -1, 0, 1.5, HUGE, 2**63, 1e308, "", "x" * 1000, "\0", [], [[]], {}, {"id": 1})


class Liar:
    """A peer that says what nobody should believe."""

    def __init__(self, peer: Outsider, node: str, proof: object, seed: int) -> None:
        self._peer, self._node, self._proof = peer, node, proof
        self._chance = random.Random(seed)
        self._ids = [peer.new_id() for _ in range(3)]

    def _letter(self) -> dict[str, Any]:
        """All that any message has, some of it odd."""
        chance = self._chance
        message = judging(self._peer, chance.choice([{}, self._proof]), id=chance.choice(self._ids))
        message |= {"max_tokens": 8, "body_bytes": 33, "transaction": {}, "receipt": [], "rows": []}
        for name in ("prompt_tokens", "forecast_tokens", "max_tokens"):
            message[name] = chance.choice([1, 8, 30_000, HUGE])
        for name in chance.sample(sorted(message), chance.choice([0, 0, 1, 2])):
            message[name] = chance.choice(ODD)
        return message

    async def lie(self, path: str) -> int:
        """Send one message; the status of the answer."""
        chance = self._chance
        if path != EXECUTE:
            return (await self._peer.say(self._node, path, self._letter()))[0]
        body = chance.choice([BODY, LONG, b"", b"{", b'{"max_tokens":%d}' % HUGE])
        return (await self._peer.work(self._node, chance.choice(self._ids), chance.choice([{}, self._proof]), body))[0]


@pytest.mark.promise("S8")
@pytest.mark.long
async def test_users_are_served_while_peers_send_whatever_they_like(tmp_path: Path) -> None:
    async with Engine(stream(20)) as engine, running_nodes(tmp_path, [engine], **steady()) as nodes:
        (node,) = await ids(nodes)
        peers = [await Outsider.of(nodes, tmp_path / f"peer{k}") for k in range(4)]
        await peers[0].open()
        known = (await nodes.get("/status"))["stakes"].keys() | {peers[0].identity.id}
        liars = [Liar(peer, node, await peers[0].hold(node), k) for k, peer in enumerate(peers)]
        codes: set[int] = set()

        async def lies(liar: Liar) -> None:
            for _ in range(20):
                for path in (OFFER, EXECUTE, CANCEL, JUDGE, DUEL_RESULT, GOSSIP):
                    codes.add(await liar.lie(path))

        lying = asyncio.gather(*(lies(liar) for liar in liars))
        served = 0
        while not lying.done():
            assert await in_time(nodes, stream=True) == 200
            served += 1
        await lying
        assert served > 10 and codes <= {200, 400, 402, 409, 503}, codes
        assert sum([await refusals(nodes, why) for why in ("malformed", "known_id", "unpaid", "not_accepted")]) > 100

        for liar, peer in zip(liars, peers, strict=True):
            for work_id in liar._ids:
                await peer.say(node, CANCEL, {"id": work_id})
            await peer.leave()
        state = await nodes.get("/status")
        assert state["works"] == state["totals"]["queued"] == 0
        assert state["stakes"].keys() <= known  # nobody gets a place in the market by sending messages
        assert await in_time(nodes) == 200
