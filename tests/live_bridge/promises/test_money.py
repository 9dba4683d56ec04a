"""M5, M6, M7 between nodes: nobody is paid for what was not asked for or not delivered, nobody works for what is not set aside."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

import pytest

from live_bridge.duels.coordinator import JUDGE
from live_bridge.peers.delegation_client import CANCEL, OFFER
from tests.live_bridge.fake_peers import Outsider
from tests.live_bridge.real_nodes import (
    PRICE,
    Engine,
    Script,
    at_rest,
    broken_off,
    hang_up,
    holds,
    ids,
    origin_and_executor,
    owned,
    running_nodes,
    status,
    steady,
    stream,
    whole,
)

DISPUTES = 'wwwserve_peer_messages_rejected_total{reason="token_dispute"}'


@pytest.mark.promise("M7")
@pytest.mark.long
async def test_work_without_its_payment_is_refused_and_reaches_no_engine(tmp_path: Path) -> None:
    async with Engine() as mine, Engine() as theirs, running_nodes(tmp_path, [mine, theirs], **steady()) as nodes:
        founder, executor = await ids(nodes)
        rich, poor = await Outsider.of(nodes, tmp_path / "rich"), await Outsider.of(nodes, tmp_path / "poor")
        await rich.open()
        before = await owned(nodes)
        good, short, elsewhere = await rich.hold(executor), await rich.hold(executor, PRICE - 1), await rich.hold(founder)
        brief, dear = await rich.hold(executor, ttl_us=50_000), await rich.hold(executor, PRICE + 1)
        forged = good | {"receipt": [*good["receipt"][:-1], "0" * 128]}
        refused: dict[str, tuple[int, bytes]] = {}
        for name, proof in {
            "none": {},
            "short": short,
            "elsewhere": elsewhere,
            "forged": forged,
            "brief": brief,
            "dear": dear,
        }.items():
            refused[name] = await rich.work(executor, await rich.offer(executor), proof)
        refused["another's"] = await poor.work(executor, await poor.offer(executor), good)
        assert {code for code, _ in refused.values()} == {402}, refused
        assert theirs.asked == []

        work_id = await rich.offer(executor)
        assert (await rich.work(executor, work_id, good))[0] == 200
        assert len(theirs.asked) == 1
        for again in (await rich.offer(executor), await rich.offer(executor, work_id)):
            assert (await rich.work(executor, again, good))[0] == 402  # it has paid once
        assert len(theirs.asked) == 1
        assert await owned(nodes) == before
        for one in (rich, poor):
            await one.leave()


@pytest.mark.promise("M13")
async def test_a_node_signs_for_work_under_a_hold_for_work_and_for_a_vote_under_one_for_a_vote(tmp_path: Path) -> None:
    """A vote that is paid as work could lose a duel as work."""
    async with Engine() as theirs, running_nodes(tmp_path, [theirs], **steady()) as nodes:
        [executor] = await ids(nodes)
        one = await Outsider.of(nodes, tmp_path / "one")
        await one.open()
        work, vote = await one.hold(executor), await one.hold(executor, purpose="judge")
        assert (await one.work(executor, await one.offer(executor), vote))[0] == 402
        question = {"duel": "d" * 40, "executors": ["a" * 40, "b" * 40], "question": "why?", "a": "so", "b": "thus"}
        offer = {
            "id": f"{one.identity.id[:12]}.2.1",
            "service_tier": "priority",
            "prompt_tokens": 10,
            "forecast_tokens": 8,
            "remaining_s": 100.0,
        }
        status, answer = await one.say(executor, JUDGE, question | offer | {"proof": work})
        assert (status, answer) == (402, {"error": "the hold is for work, not for judge"})
        assert theirs.asked == []
        await one.leave()


@pytest.mark.promise("M5")
async def test_work_and_answers_that_nobody_asked_for_pay_nothing(tmp_path: Path) -> None:
    async with Engine() as theirs, running_nodes(tmp_path, [theirs], **steady()) as nodes:
        [executor] = await ids(nodes)
        one, other = await Outsider.of(nodes, tmp_path / "one"), await Outsider.of(nodes, tmp_path / "other")
        await one.open()
        await other.open()
        before = await owned(nodes)
        proof = await one.hold(executor)
        assert (await one.work(executor, f"{one.identity.id[:12]}.1.99", proof))[0] == 409  # never offered
        work_id = await one.offer(executor)
        assert (await other.work(executor, work_id, await other.hold(executor)))[0] == 409  # not offered by it
        assert (await one.work(executor, work_id, proof))[0] == 200
        assert (await one.work(executor, work_id, proof))[0] == 409  # done
        assert len(theirs.asked) == 1
        receipt = {"id": work_id, "tokens": 1000, "hold": proof["transaction"]["terms"]["hold_id"]}
        assert (
            await other.say(executor, "/peer/v1/duel-result", {"transaction": proof["transaction"], "receipt": proof["receipt"]})
        )[0] == 400
        assert (await other.say(executor, "/peer/v1/execute", receipt))[0] == 400
        status_, _, _ = await nodes.ask(0, path="/peer/v1/answer", **receipt)
        assert status_ == 404  # there is no signer for answers: they come in reply to work, or not at all
        assert await owned(nodes) == before
        for outsider in (one, other):
            await outsider.leave()


@pytest.mark.promise("M7", "P17")
async def test_only_its_origin_withdraws_a_reservation(tmp_path: Path) -> None:
    async with Engine() as theirs, running_nodes(tmp_path, [theirs], **steady()) as nodes:
        [executor] = await ids(nodes)
        one, other = await Outsider.of(nodes, tmp_path / "one"), await Outsider.of(nodes, tmp_path / "other")
        await one.open()
        proof = await one.hold(executor)
        work_id = await one.offer(executor)
        for message in ({"id": work_id}, {"id": [work_id]}, {}, [work_id], None):
            assert await other.say(executor, CANCEL, message) == (200, {"withdrawn": False})
        assert await one.say(executor, CANCEL, {"id": work_id}) == (200, {"withdrawn": True})
        assert await one.say(executor, CANCEL, {"id": work_id}) == (200, {"withdrawn": False})
        assert (await one.work(executor, work_id, proof))[0] == 409
        work_id = await one.offer(executor)
        assert (await one.work(executor, work_id, proof))[0] == 200  # what was not spent pays for the next
        for outsider in (one, other):
            await outsider.leave()


class Outcome(NamedTuple):
    """What becomes of an answer, and what is paid for it."""

    engine: Script
    paid_micro: int
    tokens: int
    disputed: bool = False
    body: Mapping[str, Any] = MappingProxyType({"stream": True})


OF_A_MILLION = b'{"choices":[{"text":" a"}],"usage":{"completion_tokens":1000000}}'
OUTCOMES = {
    "whole": Outcome(stream(5), PRICE, 5),
    "whole, in one piece": Outcome(whole(5), PRICE, 5, body={}),
    "whole, of unknown length": Outcome(status(200, b'{"choices":[{"text":" a"}]}'), PRICE, 1, body={}),
    "an error": Outcome(status(500), 0, 0),
    "no answer": Outcome(hang_up, 0, 0),
    "a part": Outcome(broken_off(2), PRICE * 2 // 8, 2),
    "all tokens, but not the end": Outcome(broken_off(8), PRICE - 1, 8),
    "an engine that claims more": Outcome(status(200, OF_A_MILLION), PRICE, len(OF_A_MILLION), disputed=True, body={}),
    "a node that claims more": Outcome(stream(5), PRICE, 5, disputed=True, body={"stream": True, "cheat": "claims more"}),
    "a node that claims more for a part": Outcome(
        broken_off(3), PRICE * 3 // 8, 3, disputed=True, body={"stream": True, "cheat": "claims more"}
    ),
    "a node that signs nothing": Outcome(stream(5), PRICE * 5 // 8, 5, body={"stream": True, "cheat": "signs nothing"}),
    "a node that hangs up": Outcome(stream(5), PRICE * 5 // 8, 5, body={"stream": True, "cheat": "hangs up"}),
    "refused by the engine": Outcome(status(422), 0, 0),  # last: afterwards the origin avoids it
}
"""For 8 tokens asked."""


@pytest.mark.promise("M6")
@pytest.mark.long
async def test_an_executor_is_paid_for_what_it_has_delivered_whatever_it_claims(tmp_path: Path) -> None:
    disputes: dict[str, float] = {}
    async with origin_and_executor(
        tmp_path, program="tests.live_bridge.cheating_node", peers={"allowed_fields": ["cheat"]}, **steady()
    ) as (_, theirs, nodes):
        for count, (name, outcome) in enumerate(OUTCOMES.items(), 1):
            theirs.script = outcome.engine
            before = await nodes.metric(DISPUTES) if any(disputes.values()) else 0.0
            _, answer, _ = await nodes.ask(0, **outcome.body)
            if 0 < outcome.paid_micro < PRICE:
                assert f'"tokens_delivered":{outcome.tokens}'.encode() in answer
            await nodes.know_each_other()  # an executor that has failed is offered nothing until it is heard of again
            await nodes.until(lambda: at_rest(nodes))
            assert theirs.executions == count
            disputes[name] = (await nodes.metric(DISPUTES) if outcome.disputed else before) - before
    found = [(paid, tokens) for _, paid, tokens, _ in holds(tmp_path / "n0" / "data")]
    assert dict(zip(OUTCOMES, found, strict=True)) == {
        name: (outcome.paid_micro, outcome.tokens) for name, outcome in OUTCOMES.items()
    }
    assert disputes == {name: outcome.disputed for name, outcome in OUTCOMES.items()}


@pytest.mark.promise("M14")
@pytest.mark.long
async def test_a_late_answer_is_refunded_and_its_host_pays_a_fee(tmp_path: Path) -> None:
    terms = steady(late_fee_per_mille=500, stake_rate=0)
    async with origin_and_executor(tmp_path, slo_s={"flex": 2}, **terms) as (_, theirs, nodes):
        origin, host = await ids(nodes)
        before = await owned(nodes)

        async def moved() -> dict[str, int]:
            await nodes.until(lambda: at_rest(nodes))
            return {who: held - before[who] for who, held in (await owned(nodes)).items()}

        one = await Outsider.of(nodes, tmp_path / "one")
        over = {"id": one.new_id(), "service_tier": "flex", "prompt_tokens": 8, "forecast_tokens": 8, "remaining_s": 0.0}
        assert await one.say(host, OFFER, over) == (200, {"accept": False})
        await one.leave()
        assert (await nodes.ask(0, service_tier="priority"))[0] == 200
        assert await moved() == {origin: -PRICE, host: PRICE}
        released = asyncio.Event()
        theirs.script = stream(3, hold=released, after=1)
        asking = asyncio.create_task(nodes.ask(0, stream=True))
        await theirs.until(lambda: len(theirs.asked) == 2)  # its deadline is signed by now
        asyncio.get_running_loop().call_later(2.5, released.set)
        code, answer, _ = await asking
        assert code == 200 and answer.endswith(b"data: [DONE]\n\n"), "the user gets the answer all the same"
        assert await moved() == {origin: -PRICE // 2, host: PRICE // 2}
        assert len(theirs.asked) == 2


@pytest.mark.promise("M7")
@pytest.mark.long
async def test_an_origin_without_credit_serves_its_users_locally(tmp_path: Path) -> None:
    """It has credit for three: of ten at once three are delegated, seven run at home, and none is refused."""
    async with origin_and_executor(tmp_path, **steady(initial_credit=3, stake_rate=0)) as (mine, theirs, nodes):
        answers = await asyncio.gather(*(nodes.ask(0) for _ in range(10)))
        assert [code for code, _, _ in answers] == [200] * 10
        assert (len(mine.asked), len(theirs.asked)) == (7, 3)
        await nodes.until(lambda: at_rest(nodes))
        assert (await nodes.ask(0))[0] == 200
        assert (len(mine.asked), len(theirs.asked)) == (8, 3)
    assert [(paid, tokens) for _, paid, tokens, _ in holds(tmp_path / "n0" / "data")] == [(PRICE, 3)] * 3
