"""Duels between real nodes before scripted engines: fair judges, stakes that move, and an end whatever fails or hangs."""

import asyncio
import json
import re
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from live_bridge.ledger.wallet import MICRO_S
from tests.live_bridge.real_nodes import (
    ALWAYS,
    JSON,
    NEVER,
    PATIENCE_S,
    Engine,
    RunningNodes,
    Script,
    calm,
    entries,
    hang_up,
    ids,
    owned,
    running_nodes,
    silent,
    stream,
)

SHOWN = re.compile(r"<<ANSWER ([AB]) (\w+)>>\n.*?quality (\d+).*?\n<<END ANSWER \1 \2>>", re.DOTALL)
ESCROW_TTL_S = 900.0


def is_judging(request: Any) -> bool:
    return b"You compare two answers" in request.body


def verdict(request: Any) -> str:
    """What a model that judges truthfully replies: the letter of the answer of higher quality."""
    qualities = {letter: int(quality) for letter, _, quality in SHOWN.findall(json.loads(request.body)["messages"][0]["content"])}
    return max(qualities, key=lambda letter: qualities[letter])


def honest(quality: int, *, answer: Script | None = None, judge: Script | None = None) -> Script:
    """An engine of some quality, which says the truth about others; `answer` and `judge` do as they like instead."""

    async def script(request: Any, response: Any) -> None:
        if is_judging(request):
            if judge is not None:
                await judge(request, response)
                return
            choice = {"index": 0, "message": {"role": "assistant", "content": verdict(request)}}
        elif answer is not None:
            await answer(request, response)
            return
        else:
            choice = {"index": 0, "text": f"an answer of quality {quality}"}
        body = {"choices": [choice], "usage": {"completion_tokens": 3}}
        response.send(200, JSON, json.dumps(body).encode())

    return script


async def nothing_is_left(nodes: RunningNodes) -> bool:
    """Whether no duel, no copy, no judge and no credit set aside is left anywhere."""
    states = [await nodes.get("/status", k) for k in range(len(nodes.urls))]
    escrow = [state["balances"]["escrow"] for state in states]
    return all(state["duels"] == 0 and state["totals"]["in_flight"] == 0 and state["works"] == 0 for state in states) and not any(
        escrow
    )


def market(tmp_path: Path, engines: list[Engine], last: dict[str, Any] | None = None, retries: int = 1, **terms: Any) -> Any:
    """Node 0 forwards everything, and every request is duelled; the others execute and judge."""
    policies = [ALWAYS, *[NEVER] * (len(engines) - 1)]
    terms = {"duel_rate": 1, "duel_timeout_s": 20.0, "suspect_rounds": 100, **terms}
    settings = {"ledger": {"escrow_ttl_s": ESCROW_TTL_S}, "peers": {"max_retries": retries}, "last": last or {}}
    return running_nodes(tmp_path, engines, policy=policies, **calm(**terms), **settings)


async def running(engines: list[Engine], count: int) -> None:
    """Wait until the engines run so many requests in all."""
    async with asyncio.timeout(PATIENCE_S):
        while sum(engine.running for engine in engines) != count:
            await asyncio.sleep(0.01)


@asynccontextmanager
async def honest_engines(count: int) -> AsyncIterator[list[Engine]]:
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(Engine(honest(k))) for k in range(count)]


@pytest.mark.promise("M11")
@pytest.mark.long
async def test_the_better_answer_wins_and_judges_are_neither_duellist_nor_origin(tmp_path: Path) -> None:
    requests = 16

    async with honest_engines(5) as engines, market(tmp_path, engines) as nodes:
        me, *others = await ids(nodes)
        before = await owned(nodes)
        for _ in range(requests):
            code, _, _ = await nodes.ask(0)
            assert code == 200

        async def settled() -> bool:
            return await nodes.metric('wwwserve_duels_total{result="settled"}') == requests and await nothing_is_left(nodes)

        await nodes.until(settled)
        found = [(entry, transaction) for entry, transaction in await entries(nodes) if transaction.get("kind") == "duel"]
        assert len(found) == requests and all(entry.accepted for entry, _ in found)
        won: Counter[str] = Counter()
        for entry, transaction in found:
            terms = transaction["terms"]
            duellists = [terms["executor_a"], terms["executor_b"]]
            judges = [vote["judge"] for vote in terms["judges"]]
            assert entry.account == me and not {me, *duellists} & set(judges) and len(set(judges)) == 2
            better = max(duellists, key=others.index)
            assert {vote["verdict"] for vote in terms["judges"]} == {"AB"[duellists.index(better)]}
            assert entry.reason == ("won_by_a" if better == duellists[0] else "won_by_b")
            won[better] += 1
        assert won[others[0]] == 0 and won[others[-1]] > 0
        await stakes_have_moved(nodes, before, others)

        async def all_know_their_results() -> bool:
            counters = [(await nodes.get("/status", k))["counters"] for k in range(1, 5)]
            wins, losses = ([one[key] for one in counters] for key in ("duels_won", "duels_lost"))
            return wins == [won[each] for each in others] and sum(losses) == requests

        await nodes.until(all_know_their_results)


async def stakes_have_moved(nodes: RunningNodes, before: dict[str, int], others: list[str]) -> None:
    """Beyond what it was paid, the best has won and the worst has lost; all that was there is there."""
    after = await owned(nodes)
    assert sum(after.values()) == sum(before.values())
    found = await entries(nodes)
    payee = {
        transaction["terms"]["hold_id"]: transaction["terms"]["payee"]
        for _, transaction in found
        if transaction.get("kind") == "hold"
    }
    paid: Counter[str] = Counter()
    for entry, transaction in found:
        if transaction.get("kind") == "settle" and entry.accepted:
            paid[payee[transaction["terms"]["hold_id"]]] += transaction["terms"]["amount_micro"]
    gained = {each: after[each] - before[each] - paid[each] for each in others}
    assert gained[others[-1]] > MICRO_S // 10
    assert gained[others[0]] < -MICRO_S // 10


@pytest.mark.parametrize(
    "how",
    [{"last": {"duels": {"judging_enabled": False}}}, pytest.param({"initial_credit": 3, "stake_rate": 0}, marks=pytest.mark.slow)],
    ids=["it does not judge", "its fee cannot be set aside"],
)
@pytest.mark.promise("M13")
@pytest.mark.long
async def test_a_judge_that_does_not_vote_loses_nothing_and_the_other_settles_the_duel(tmp_path: Path, how: dict[str, Any]) -> None:
    """Two are drawn for each duel; three credits pay two executors and one judge."""

    async with honest_engines(5) as engines, market(tmp_path, engines, **how) as nodes:
        for count in range(1, 20):
            before = await owned(nodes)
            assert (await nodes.ask(0, prompt=f"question {count}"))[0] == 200

            async def settled(count: int = count) -> bool:
                return await nodes.metric('wwwserve_duels_total{result="settled"}') == count and await nothing_is_left(nodes)

            await nodes.until(settled)
            entry, transaction = [
                (entry, transaction) for entry, transaction in await entries(nodes) if transaction.get("kind") == "duel"
            ][-1]
            terms = transaction["terms"]
            if len(terms["judges"]) == 1:
                break
        after = await owned(nodes)
        parties = {entry.account, terms["executor_a"], terms["executor_b"], terms["judges"][0]["judge"]}
        (silent,) = set(await ids(nodes)) - parties
        assert after[silent] == before[silent]


def by_turn(first: Script | None, second: Script | None) -> Script:
    """Answers of all engines together: what the first copy of a request meets, and what the second does; None = an answer.

    On a busy machine the second copy overtakes the user's own, though rarely.
    """
    seen: Counter[str] = Counter()

    async def script(request: Any, response: Any) -> None:
        asked = str(json.loads(request.body) | {"cache_salt": ""})  # each seller sets its own
        seen[asked] += 1
        chosen = {1: first, 2: second}.get(seen[asked])
        await (chosen or honest(1))(request, response)

    return script


@pytest.mark.parametrize(("fault", "result"), [(silent, "cancelled"), pytest.param(hang_up, "undecided", marks=pytest.mark.slow)])
@pytest.mark.promise("M12")
@pytest.mark.long
async def test_a_duel_ends_when_its_judges_hang_or_break(tmp_path: Path, fault: Script, result: str) -> None:
    async with honest_engines(5) as engines:
        for k, engine in enumerate(engines):
            engine.script = honest(k, judge=fault)
        async with market(tmp_path, engines, duel_timeout_s=4.0) as nodes:
            before = (await nodes.get("/status"))["balances"]
            for k in range(3):
                assert (await nodes.ask(0, prompt=f"question {k}"))[0] == 200
            await nodes.until(lambda: nothing_is_left(nodes))
            assert await nodes.metric(f'wwwserve_duels_total{{result="{result}"}}') == 3
            assert await nodes.metric('wwwserve_duels_total{result="settled"}') == 0
            after = (await nodes.get("/status"))["balances"]
            executions = 3 * 2
            votes = 3 * 2 if result == "undecided" else 0  # a judge whose model says nothing abstains, and is paid for that
            assert sum(before.values()) - sum(after.values()) == pytest.approx(executions + votes)


@pytest.mark.parametrize(
    "faults",
    [(silent, None), (None, silent), *(pytest.param(both, marks=pytest.mark.slow) for both in ((hang_up, None), (None, hang_up)))],
)
@pytest.mark.promise("M12")
@pytest.mark.long
async def test_a_user_gets_an_answer_and_the_duel_ends_when_an_executor_hangs_or_breaks(
    tmp_path: Path, faults: tuple[Script | None, Script | None]
) -> None:
    async with honest_engines(4) as engines:
        answers = by_turn(*faults)
        for k, engine in enumerate(engines):
            engine.script = honest(k, answer=answers)
        async with market(tmp_path, engines, duel_timeout_s=4.0) as nodes:
            answered = await asyncio.gather(*(nodes.ask(0, prompt=f"question {k}") for k in range(3)))
            assert [code for code, _, _ in answered] == [200] * 3
            await nodes.until(lambda: nothing_is_left(nodes))
            await running(engines, 0)
            if silent in faults:
                assert await nodes.metric('wwwserve_duels_total{result="cancelled"}') == 3
                balances = (await nodes.get("/status"))["balances"]
                assert sum(balances.values()) == pytest.approx(102.0 - 3.0), "only answers are paid for"


@pytest.mark.promise("M12")
@pytest.mark.long
async def test_a_duplicate_answers_the_user_when_the_first_executor_breaks_and_no_retry_is_left(tmp_path: Path) -> None:
    async def slow(request: Any, response: Any) -> None:
        await asyncio.sleep(0.3)
        await honest(1)(request, response)

    async with honest_engines(4) as engines:
        answers = by_turn(hang_up, slow)
        for k, engine in enumerate(engines):
            engine.script = honest(k, answer=answers)
        async with market(tmp_path, engines, retries=0) as nodes:
            assert (await nodes.ask(0))[0] == 200
            await nodes.until(lambda: nothing_is_left(nodes))
            assert await nodes.metric('wwwserve_requests_total{outcome="success"}') == 1
            assert await nodes.metric("wwwserve_unexpected_errors_total") == 0


@pytest.mark.promise("M12")
async def test_client_disconnect_frees_both_executors(tmp_path: Path) -> None:
    async with honest_engines(4) as engines:
        answers = by_turn(silent, stream(5, hold=asyncio.Event(), after=3))
        for k, engine in enumerate(engines):
            engine.script = honest(k, answer=answers)
        async with market(tmp_path, engines) as nodes:
            body = b'{"prompt": "hello", "max_tokens": 8, "stream": true}'
            with await nodes.client.request("POST", nodes.urls[0] + "/v1/completions", None, body):
                await running(engines, 2)
            await nodes.until(lambda: nothing_is_left(nodes))
            await running(engines, 0)
