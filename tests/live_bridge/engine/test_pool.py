"""Several engines behind one node: a conversation stays where its prompt is cached, within bounds; a dead engine gets nothing."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.api.proxy import FAILED_BEFORE_OUTPUT, EngineClient
from live_bridge.api.request import InFlightRequest, RequestInfo
from live_bridge.clock import Clock
from live_bridge.config import load_profile
from live_bridge.engine import pool
from live_bridge.engine.conversations import BLOCK_BYTES
from live_bridge.engine.metrics import EngineLoad
from live_bridge.engine.monitor import EngineMonitor
from live_bridge.engine.pool import EnginePool, combined
from live_bridge.http.types import ConnectFailed
from live_bridge.scheduler import events as on
from tests.live_bridge.real_nodes import Engine, calm, running_nodes, status
from tests.live_bridge.schedulers import NEVER, PATIENT, scheduler
from wwwserve.market.engine_model import decode_s
from wwwserve.market.profile import to_record


def engines(count: int) -> list[Any]:
    load = EngineLoad(1, 2, 0.5, None, 9.0)
    return [SimpleNamespace(in_flight=0, requests=0, failing=False, alive=True, load=lambda: load) for _ in range(count)]


def turn(user: str, number: int) -> bytes:
    return "".join(f"{user} says {k} {'x' * BLOCK_BYTES}" for k in range(number)).encode()


def test_a_conversation_stays_with_its_engine_unless_that_is_busy() -> None:
    some = engines(3)
    made = EnginePool(some, 8)
    some[0].in_flight = some[1].in_flight = 1
    assert made.pick(turn("ann", 1)) is some[2]
    some[2].in_flight = 1
    assert made.pick(turn("ann", 2)) is some[2] and made.pick(turn("ann", 5)) is some[2]
    some[2].in_flight = 4
    moved = made.pick(turn("ann", 6))
    assert moved is not some[2]
    some[2].in_flight = 0
    assert made.pick(turn("ann", 7)) is moved, "it is known there now"


def test_an_engine_that_is_down_gets_nothing_and_counts_as_full() -> None:
    some = engines(2)
    made = EnginePool(some, 8)
    first = made.pick(turn("ann", 1))
    first.alive, first.load = False, lambda: None
    assert made.pick(turn("ann", 1)) is not first
    assert made.load() == EngineLoad(1 + 8, 2, 0.75, None, 9.0)


def test_the_other_engine_runs_many_requests_at_once_while_one_is_down() -> None:
    profile = load_profile("l4_qwen3_8b")
    some = engines(2)
    some[0].alive, some[0].load, some[1].load = False, lambda: None, lambda: EngineLoad(0, 0, 0.0, None, 9.0)
    load = EnginePool(some, profile.max_num_seqs).load()
    provider = scheduler(peers=(), profile=combined(profile, 2), policy=NEVER)
    assert load is not None
    provider.handle(on.EngineLoad(load.running, load.waiting, load.usage), 1.0)
    assert all(provider.handle(on.RequestArrived(f"r{k}", PATIENT, 100, 100), 1.0) for k in range(50))


def test_two_engines_run_twice_as_many_requests_at_once() -> None:
    profile = load_profile("h100_qwen3_0_6b")
    provider = scheduler(peers=(), profile=combined(profile, 2), policy=NEVER)
    assert all(provider.handle(on.RequestArrived(f"r{k}", PATIENT, 10, 10), 1.0) for k in range(2 * profile.max_num_seqs))


async def test_engines_that_refuse_requests_but_answer_their_monitors_keep_no_client_waiting() -> None:
    async def refuse(*_: object, **__: object) -> None:
        await asyncio.sleep(0)
        raise ConnectFailed("no place")

    state = {"in_flight": 0, "requests": 0, "failing": False, "alive": True, "shared_cache_tokens": 0}
    some = [Mock(**state, root="http://engine", executions={}) for _ in range(2)]
    job = InFlightRequest("1", "", [], b"{}", RequestInfo(1, 1, stream=False, model="", most=1, tier=0), 0.0)
    async with asyncio.timeout(60):
        client = EngineClient(cast(Any, SimpleNamespace(request=refuse)), EnginePool(some, 8), [], 1.0, 1.0, 1.0)
        assert await client.run(job, Mock(), Mock()) == FAILED_BEFORE_OUTPUT
    assert [engine.in_flight for engine in some] == [0, 0]


@pytest.mark.parametrize(("elsewhere", "tokens", "left"), [(True, 0, True), (False, 0, False), (True, 5, False)])
def test_requests_leave_a_silent_engine_if_others_can_do_them_and_it_sends_no_tokens(
    elsewhere: bool, tokens: int, left: bool
) -> None:
    monitor = EngineMonitor(Mock(), "http://engine", "vllm", Clock(1.0), 1.0, 5.0, [], Mock())
    info = RequestInfo(1, 1, stream=True, model="", most=1, tier=0)
    waiting, answered = (InFlightRequest(name, "", [], b"", info, 0.0, sink=Mock()) for name in "ab")
    answered.is_answered, answered.tokens = True, tokens
    monitor.executions = {waiting: Mock(), answered: Mock()}
    EnginePool([monitor], 8).rescue(elsewhere=elsewhere)
    assert [cast(Mock, execution).recall.called for execution in monitor.executions.values()] == [left, False]


async def test_an_error_ends_all_monitors_so_that_a_restart_doubles_none() -> None:
    some, ended = engines(2), asyncio.Event()

    async def watch() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    some[0].run, some[1].run = watch, AsyncMock(side_effect=RuntimeError)
    with pytest.raises(ExceptionGroup):
        await EnginePool(some, 8).run()
    assert ended.is_set()


def test_only_so_many_beginnings_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "MOST_PREFIXES", 10)
    made = EnginePool(engines(2), 8)
    for k in range(50):
        made.pick(turn(str(k), 3))
    assert len(made._known) == 10


def test_two_engines_are_one_that_does_twice_the_work_in_the_same_time() -> None:
    one = load_profile("l4_qwen3_8b")
    two = combined(one, 2)
    assert (two.kv_blocks, two.max_num_seqs) == (2 * one.kv_blocks, 2 * one.max_num_seqs)
    paces = [decode_s(to_record(profile)[0], batch, 500 * batch) for profile, batch in ((one, 20), (two, 40))]
    assert paces[0] == pytest.approx(paces[1])


async def test_an_engine_that_fails_each_request_gets_few(tmp_path: Path) -> None:
    settings = calm()
    async with Engine() as one, Engine(status(500)) as broken:
        settings["engine"]["replicas"] = [broken.url]
        async with running_nodes(tmp_path, [one], policy="local_only", **settings) as nodes:
            assert {(await nodes.ask(0, prompt=turn(str(k), k % 2).decode()))[0] for k in range(30)} == {200}, "retries suffice"
            assert len(broken.asked) == 1


async def test_a_node_uses_all_its_engines_and_goes_on_when_one_is_gone(tmp_path: Path) -> None:
    settings = calm()
    async with Engine() as one, Engine() as other:
        settings["engine"]["replicas"] = [other.url]
        async with running_nodes(tmp_path, [one], policy="local_only", **settings) as nodes:

            async def ask(user: str, number: int) -> int:
                return (await nodes.ask(0, prompt=turn(user, number).decode()))[0]

            for number in (1, 2, 3):
                assert [await ask(user, number) for user in ("ann", "ben")] == [200, 200]
            heard: Callable[[Engine], set[str]] = lambda engine: {json.loads(asked.body)["prompt"][:3] for asked in engine.asked}  # noqa: E731
            assert sorted([heard(one), heard(other)], key=str) == [{"ann"}, {"ben"}]
            one.end()
            assert [await ask(user, 4) for user in ("ann", "ben")] == [200, 200]
            assert heard(other) == {"ann", "ben"}
