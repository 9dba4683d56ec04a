"""Node processes that pay by voucher while the keeper freezes or removes one of them."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import replace

import pytest

from live_bridge.http.client import HttpClient
from live_bridge.identity import load
from live_bridge.ledger.chain import read_genesis
from live_bridge.network.roster import Roster
from live_bridge.node.control import command
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from live_bridge.trade.books import Books
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.network.helpers import run_command
from tests.live_bridge.real_nodes import NEVER, PATIENCE_S, REQUEST, Engine, RunningNodes, answers, market_file, steady

pytestmark = pytest.mark.e2e
KEEPER, SELLER, BUYER = range(3)
PRICE_MICRO = 900


class Members(RunningNodes):
    @property
    def genesis(self):
        return read_genesis(Roster.load(self.data_dirs[SELLER]).genesis.encode())

    def identity(self, at):
        return load(self.data_dirs[at] / "node.key")

    async def buys(self):
        return (await self.ask(BUYER, **REQUEST))[0] == 200

    async def is_paid(self, micro=PRICE_MICRO):
        accounts = (await self.get("/ledger/v1/accounts", KEEPER))["accounts"]
        return sum(accounts[self.identity(SELLER).id]) == self.genesis.endowment_micro + micro


@asynccontextmanager
async def network(folder):
    """Three members with addresses."""
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(HttpClient())
        cluster = await stack.enter_async_context(ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0))
        terms = market_file(folder, defaults=["open"], **steady()["terms"])
        members, folders = [], []
        for at, name in enumerate(("keeper", "seller", "buyer")):
            engine = await stack.enter_async_context(Engine(answers(), "m" if at == SELLER else name))
            port, public = reserve_ports(2)
            values = {
                "engine": {"url": engine.url, "metrics_max_age_s": 30},
                "policy": NEVER,
                "members": {"address": f"127.0.0.1:{public}"},
                "trade": {"price": [{"prompt": 10, "output": 100}], "max_owed": 50},
            }
            values |= {"join": [await command(folders[KEEPER], "invite", 600.0)]} if at else {"market": str(terms)}
            members.append(node(name, folder / name, port, values))
            folders.append(folder / name / "data")
            await cluster.start(members[-1:])
        nodes = Members(members, folders, cluster, client)
        await nodes.know_each_other()
        yield nodes
    assert not any("Traceback" in member.log.read_text() for member in members)


async def test_members_restart_and_trade_while_the_keeper_is_frozen(tmp_path, capsys):
    async with network(tmp_path) as nodes:
        await command(nodes.data_dirs[KEEPER], "line", "buyer", 777_000_000)
        await asyncio.gather(*(nodes.tell(at, signal.SIGTERM) for at in (SELLER, BUYER)))
        keeper = nodes.cluster.pids()["keeper"]
        os.kill(keeper, signal.SIGSTOP)
        try:
            await nodes.cluster.start(nodes.members[SELLER:])
            await nodes.until(nodes.buys)
            folder = nodes.data_dirs[BUYER]
            for is_running in (True, False):
                for args, expected in (
                    (("statement", "--data-dir"), "0.000900"),
                    (("ledger", "settle", "--data-dir"), "777.000000"),
                    (("ledger", "audit"), "3 accounts"),
                ):
                    output = await run_command(capsys, *args, folder)
                    assert expected in output and " s old" in output
                if is_running:
                    assert await nodes.metric("wwwserve_credit_line", BUYER) == 777
                    await nodes.tell(BUYER, signal.SIGKILL)
        finally:
            os.kill(keeper, signal.SIGCONT)
        await nodes.until(nodes.is_paid)


async def test_reports_and_backups_include_the_last_purchase_or_say_what_they_lack(tmp_path, capsys):
    async def earned_micro(where):
        output = await run_command(capsys, "ledger", "accounts", where)
        [row] = [line.split()[1:] for line in output.splitlines() if line.startswith(nodes.identity(SELLER).id)]
        return round(1e6 * sum(map(float, row))) - nodes.genesis.endowment_micro

    async with network(tmp_path) as nodes:
        backups = {tmp_path / f"backup-{at}": nodes.data_dirs[at] for at in (KEEPER, SELLER)}
        for count, where in enumerate([nodes.urls[KEEPER], nodes.data_dirs[BUYER], *backups], 1):
            await nodes.until(nodes.buys)
            if where in backups:
                assert "not included" not in await run_command(capsys, "ledger", "backup", backups[where], where)
            assert await earned_micro(where) == count * PRICE_MICRO

        await nodes.tell(BUYER, signal.SIGKILL)
        for args in ("accounts", nodes.urls[SELLER]), ("audit", nodes.urls[KEEPER]), ("backup", nodes.data_dirs[KEEPER], tmp_path):
            assert "vouchers that only buyer" in await run_command(capsys, "ledger", *args)
        assert "not included" in await run_command(capsys, "ledger", "accounts", nodes.data_dirs[BUYER])


async def test_removal_collects_vouchers_and_later_ones_need_approval(tmp_path, capsys):
    async def signed_tabs():
        with closing(Books(nodes.data_dirs[SELLER])) as books:
            return [tab for tab in books.tabs(domain.ledger) if tab.voucher]

    async with network(tmp_path) as nodes:
        domain = nodes.genesis.domain
        remove = "members", "remove", nodes.identity(BUYER).id, "--data-dir", nodes.data_dirs[KEEPER]
        await nodes.until(nodes.buys)
        await nodes.until(signed_tabs)
        assert "still owes 0.0009 " in await run_command(capsys, *remove)

        await nodes.tell(SELLER, signal.SIGTERM)
        [tab] = await signed_tabs()
        tab.voucher = replace(tab.voucher, total_micro=5000).signed_by(nodes.identity(BUYER), domain)
        with closing(Books(nodes.data_dirs[SELLER])) as books:
            assert books.save_tab(domain.ledger, tab)
        await nodes.revive(SELLER)
        assert "a total of 0.005 credits to seller" in await run_command(capsys, *remove)
        assert await nodes.is_paid()
        assert "approved: 1, waiting: 0" in await run_command(capsys, *remove, "--force")
        assert await nodes.is_paid(5000)
