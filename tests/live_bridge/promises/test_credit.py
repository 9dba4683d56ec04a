"""A node says when its credit runs out, and can be sent more; a pool needs none; a node comes back from a backup."""

import asyncio
import shutil
import signal
from pathlib import Path

import pytest

from live_bridge.cli import main
from tests.live_bridge.real_nodes import ALWAYS, NEVER, Engine, running_nodes, steady


async def command(*words: object) -> int:
    return await asyncio.to_thread(main, [*map(str, words)])


@pytest.mark.promise("M15")
@pytest.mark.long
async def test_a_node_without_credit_says_so_until_it_is_paid(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async with (
        Engine() as theirs,
        Engine(model="other") as mine,
        running_nodes(tmp_path, [theirs, mine], **steady(initial_credit=11, stake_rate=0)) as nodes,
    ):

        async def has_credit() -> bool:
            return (await nodes.get("/status", 1))["credit_status"] == "ok"

        async def has_warned() -> bool:
            return "credit is low" in nodes.members[1].log.read_text()

        assert [(await nodes.ask(1, model="stub"))[0] for _ in range(10)] == [200] * 10
        await nodes.until(has_warned)
        assert (await nodes.ask(1, model="stub"))[0] == 200
        status, answer, _ = await nodes.ask(1, model="stub")
        account = (await nodes.get("/status", 1))["id"][:8]
        assert status == 402 and f"ledger pay {account}" in answer["error"]["message"]

        payer = "--data-dir", nodes.data_dirs[0], "--url", nodes.urls[1]
        orders = [(account, 1000), ("nobody's", 1), (account, "nan"), (account, 5)]
        assert [await command("ledger", "pay", *order, *payer) for order in orders] == [2, 2, 2, 0], capsys.readouterr()
        await nodes.until(has_credit)
        assert (await nodes.get("/status", 1))["balances"]["credit"] == 5
        assert (await nodes.ask(1, model="stub"))[0] == 200


@pytest.mark.promise("M15")
async def test_a_pool_shares_without_credit_and_without_its_first_node(tmp_path: Path) -> None:
    settings = steady(defaults=["pool"], initial_credit=0) | {"policy": [NEVER, ALWAYS, NEVER]}
    async with Engine() as mine, Engine() as theirs, running_nodes(tmp_path, [mine, mine, theirs], **settings) as nodes:
        await nodes.tell(0, signal.SIGKILL)
        assert [(await nodes.ask(1))[0] for _ in range(5)] == [200] * 5
        assert (len(mine.asked), len(theirs.asked)) == (0, 5)
        assert [await nodes.metric("wwwserve_unexpected_errors_total", at) for at in (1, 2)] == [0, 0]


@pytest.mark.long
async def test_a_request_that_cannot_be_paid_for_names_the_ledger(tmp_path: Path) -> None:
    async with (
        Engine() as mine,
        Engine(model="far") as far,
        running_nodes(tmp_path, [mine, mine, far], slo_s={"priority": 3}, **steady()) as nodes,
    ):

        async def is_refused_at_once() -> bool:  # one that arrives before the node has missed the ledger waits for its deadline
            status, answer, _ = await nodes.ask(1, model="far", service_tier="priority")
            assert status in {503, 504} and "the ledger does not answer" in answer["error"]["message"]
            return status == 503

        await nodes.tell(0, signal.SIGKILL)
        await nodes.until(is_refused_at_once)


@pytest.mark.long
async def test_a_node_that_is_restored_from_a_backup_gets_work_again(tmp_path: Path) -> None:
    settings = steady() | {"policy": [NEVER, ALWAYS]}
    async with Engine() as first, Engine() as second, running_nodes(tmp_path, [first, second], **settings) as nodes:
        assert await command("ledger", "backup", nodes.data_dirs[0], tmp_path / "copy") == 0
        incarnation = int((nodes.data_dirs[0] / "incarnation").read_text())
        await nodes.ask(1)
        await nodes.tell(0, signal.SIGKILL)
        await nodes.ask(1)  # by which its peer learns that it is gone
        shutil.rmtree(nodes.data_dirs[0])
        (tmp_path / "copy").rename(nodes.data_dirs[0])
        await asyncio.sleep(1.0)  # starts are numbered by the second
        await nodes.revive(0)
        assert int((nodes.data_dirs[0] / "incarnation").read_text()) > incarnation

        async def gets_work() -> bool:
            return (await nodes.ask(1))[0] == 200 and len(first.asked) > 1

        await nodes.until(gets_work)
