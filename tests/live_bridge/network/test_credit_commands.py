"""Settlement between node processes."""

import asyncio
import json
import re
import shutil
import signal

import pytest

from live_bridge.cli import main
from live_bridge.http.client import HttpClient
from live_bridge.node import control
from live_bridge.scheduler.events import EngineConfigured
from live_bridge.tools.cluster.local_cluster import node, reserve_ports
from tests.live_bridge.forked_nodes import ForkedCluster
from tests.live_bridge.ledger.conftest import postgres  # noqa: F401 - a fixture
from tests.live_bridge.network.owners import owners
from tests.live_bridge.real_nodes import NEVER, PATIENCE_S, REQUEST, Engine, RunningNodes, answers, market_file, settled, steady

KEEPER, ANN = range(2)


@pytest.mark.e2e
async def test_a_capped_seller_sells_again_after_a_settlement(tmp_path, postgres, capsys):  # noqa: F811
    async def run(at, *args, status=0):
        assert await asyncio.to_thread(main, [*args, "--data-dir", str(folders[at])]) == status, capsys.readouterr()
        return "".join(capsys.readouterr())

    async def buys():
        return (await nodes.ask(ANN, **REQUEST | {"max_tokens": 5}))[0] == 200

    async with (
        HttpClient() as client,
        ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster,
        Engine(model="own") as own,
        Engine(answers(), "m") as engine,
    ):
        ports, folders = reserve_ports(3), [tmp_path / name / "data" for name in ("keeper", "ann")]
        values = {
            "engine": {"url": engine.url},
            "policy": NEVER,
            "members": {"address": f"127.0.0.1:{ports[2]}"},
            "market": str(market_file(tmp_path, defaults=["open"], **steady()["terms"])),
            "ledger": {"storage": "postgres", "dsn": postgres},
            "trade": {"price": [{"prompt": 0, "output": 2000}], "max_owed": 0.005},
        }
        keeper = node("keeper", tmp_path / "keeper", ports[0], values)
        await cluster.start([keeper])
        invite = await control.command(folders[KEEPER], "invite", 600.0)
        ann = node("ann", tmp_path / "ann", ports[1], {"engine": {"url": own.url}, "policy": NEVER, "join": [invite]})
        await cluster.start([ann])
        nodes = RunningNodes([keeper, ann], folders, cluster, client)
        await nodes.until(buys)
        await settled(nodes)

        confirm = "ledger", "confirm", "ann", "0.01", "--reference", "May"
        status, answer, _ = await nodes.ask(ANN, **REQUEST)
        assert status == 503 and "trade.max_owed" in answer["error"]["message"]
        assert "only the keeper" in await run(ANN, "ledger", "line", "ann", "900", status=2)
        await nodes.tell(ANN, signal.SIGKILL)
        assert "to 900 credits" in await run(KEEPER, "ledger", "line", "ann", "900")
        assert "now owes 0\nnot included: any uncleared vouchers that only ann" in await run(KEEPER, *confirm)
        await nodes.tell(KEEPER, signal.SIGKILL)
        await nodes.revive(KEEPER)
        assert "already confirmed" in await run(KEEPER, *confirm)
        assert "has confirmed 0.01" in await run(KEEPER, "ledger", "confirm", "ann", "2", "--reference", "May", status=2)
        await nodes.revive(ANN)
        assert "nothing is due" in await run(ANN, "ledger", "settle")
        await nodes.until(buys)
        await settled(nodes)

        account = (await nodes.get("/status", ANN))["id"]
        await run(KEEPER, "members", "remove", "ann")
        await run(KEEPER, "ledger", "confirm", account, "0.01", "--reference", "write-off")
        assert await asyncio.to_thread(main, ["ledger", "audit", postgres]) == 0
        assert "settlements: 2, 0.020000 credits" in capsys.readouterr().out


@pytest.mark.e2e
async def test_members_share_one_rate_and_a_removed_creditor_is_paid(tmp_path, capsys):
    async def run(at, *args, status=0):
        assert await asyncio.to_thread(main, [*args, "--data-dir", str(folders[at])]) == status, capsys.readouterr()
        return "".join(capsys.readouterr())

    async def assert_due(row):
        for at in KEEPER, ANN:
            assert row in await run(at, "ledger", "settle", "--csv")

    async with HttpClient() as client, ForkedCluster(client, ready_s=PATIENCE_S, stop_s=10.0) as cluster, Engine() as engine:
        ports, folders = reserve_ports(3), [tmp_path / name / "data" for name in ("keeper", "ann")]
        values = {"engine": {"url": engine.url, "cost_per_hour": 3.6}, "policy": "ppo_provider_v2"}
        founding = {"members": {"address": f"127.0.0.1:{ports[2]}"}, "ledger": {"credits_per_unit": 100}}
        keeper = node("keeper", tmp_path / "keeper", ports[0], values | founding)
        await cluster.start([keeper])
        ann = node("ann", tmp_path / "ann", ports[1], values | {"join": [await control.command(folders[KEEPER], "invite", 600.0)]})
        await cluster.start([ann])
        nodes = RunningNodes([keeper, ann], folders, cluster, client)
        account = (await nodes.get("/status", ANN))["id"]
        await run(KEEPER, "ledger", "pay", account, "1000.2")
        await assert_due('"10.00"')
        assert "10.00 into 5.00" in await run(KEEPER, "members", "amend", "--rate=200", status=2)
        assert "only the keeper" in await run(ANN, "members", "amend", "--rate=200", "--force", status=2)
        await run(KEEPER, "members", "amend", "--rate=200", "--force")
        await assert_due('"5.00"')
        assert "at most the 1000.2" in await run(ANN, "ledger", "confirm", "keeper", "40000", "--reference=May", status=2)

        backup = tmp_path / "backup"
        assert await asyncio.to_thread(main, ["ledger", "backup", str(folders[ANN]), str(backup)]) == 0
        await nodes.tell(ANN, signal.SIGTERM)
        *_, line = (line for line in (folders[ANN] / "event_log.jsonl").read_text().splitlines() if '["EngineConfigured",' in line)
        engine_costs = EngineConfigured(*json.loads(line)[1][1:])
        assert engine_costs.market_cost_per_s == engine_costs.cost_per_s == pytest.approx(0.1), "0.2 credits, in misses of 2"
        shutil.rmtree(folders[ANN])
        backup.rename(folders[ANN])
        await nodes.revive(ANN)
        await assert_due('"5.00"')

        payout = "ledger", "confirm", "keeper", "1000", "--reference=May", f"--payee={account}"
        assert "must be a removed member" in await run(KEEPER, *payout, status=2)
        assert "still owed 1000.2" in await run(KEEPER, "members", "remove", "ann")
        assert "now owes 0.2" in await run(KEEPER, *payout)
        assert "already confirmed" in await run(KEEPER, *payout)
        assert "nothing is due" in await run(KEEPER, "ledger", "settle")


@pytest.mark.e2e
async def test_the_pool_agrees_with_the_statements_and_money_clears_a_debt(tmp_path, capsys):
    ann, bob = range(2)

    async def run(at, *args, status=0):
        assert await asyncio.to_thread(main, [*args, "--data-dir", str(nodes.data_dirs[at])]) == status, capsys.readouterr()
        return "".join(capsys.readouterr())

    async def pool(at):
        return {name: cells.split() for name, cells in re.findall(r"(?m)^  (\w+) \(\w+\)(.*)$", await run(at, "ledger", "settle"))}

    async def outlay(at):
        return float(re.search(r"total outlay +(\S+)", await run(at, "statement"))[1])

    async with owners(tmp_path) as nodes:
        rented = {"cost_per_hour": 360}
        founding = {"members": {"address": f"127.0.0.1:{reserve_ports(1)[0]}"}, "ledger": {"credits_per_unit": 0.0007}}
        await nodes.start(ann, market=nodes.market, engine=rented, **founding)
        await nodes.start(bob, join=await nodes.invite(ann), engine=rented)
        await nodes.until(nodes.bob_buys)  # for 0.0009 credits, which are 1.2857
        await settled(nodes)
        for _ in range(3):
            tokens = (await nodes.ask(ann, **REQUEST))[1]["usage"]["completion_tokens"]
        await nodes.tell(bob, signal.SIGTERM)
        assert (await pool(ann))["bob"] == ["unknown", "unknown", "unknown", "1.29", "unknown", "unknown"]
        await nodes.revive(bob)

        before = [await outlay(ann), await outlay(bob)]
        rows = await pool(bob)
        assert [rows["ann"][:2], rows["bob"][:2]] == [[str(3 * tokens), "75.0%"], [str(tokens), "25.0%"]]
        assert [rows["ann"][3], rows["bob"][3]] == ["-1.29", "1.29"]
        for at, name in enumerate(("ann", "bob")):
            assert before[at] <= float(rows[name][4]) <= await outlay(at), "the GPUs keep running"

        confirm = "ledger", "confirm", "bob", "--reference=May"
        assert "--money must be at most the 1.29" in await run(ann, *confirm, "--money=1.40", status=2)
        assert (await run(ann, *confirm, "--money=1.29")).endswith("now owes 0\n")
        assert "already confirmed" in await run(ann, *confirm, "--money=1.29")


@pytest.mark.e2e
async def test_lines_follow_the_founders_rent_and_a_leaver_keeps_its_name_its_use_and_its_payments(tmp_path, capsys):
    async def run(at, *args):
        capsys.readouterr()
        assert await asyncio.to_thread(main, [*args, "--data-dir", str(nodes.data_dirs[at])]) == 0, capsys.readouterr()
        return capsys.readouterr()

    async def settlement(at):
        return json.loads((await run(at, "ledger", "settle", "--json")).out)

    async def have_their_lines():
        return [member["line"] for member in (await settlement(keeper))["members"]] == [62 * 24 * 2 * 400] * 2

    keeper, bob, cas = range(3)
    async with owners(tmp_path) as nodes:
        trade = {"price": [{"prompt": 0, "output": 10**6}], "max_price": [{"prompt": 10**6, "output": 10**6}]}
        address = f"127.0.0.1:{reserve_ports(1)[0]}"
        await nodes.start(keeper, engine={"cost_per_hour": 2}, market=nodes.market, members={"address": address}, trade=trade)
        token, line = await run(keeper, "invite")
        assert "may owe up to 2976.00 " in line
        await nodes.start(bob, join=token.splitlines(), trade=trade)
        await nodes.until(nodes.bob_buys)
        await nodes.until(have_their_lines)

        await nodes.tell(bob, signal.SIGTERM)
        await nodes.revive(bob)
        statement = json.loads((await run(bob, "statement", "--json")).out)

        async def status_has_all_days():
            return ((await nodes.get("/status", bob))["statement"] or {}).get("spent") == statement["summary"]["spent"] > 0

        await nodes.until(status_has_all_days)
        await run(bob, "members", "leave")
        await nodes.start(cas, join=await nodes.invite(keeper))
        settlements = [await settlement(at) for at in (keeper, bob, cas)]
        [payment] = settlements[keeper]["due"]
        assert (payment["payer"]["name"], payment["payer"]["is_member"]) == ("bob", False)
        assert all(one["due"] == [payment] for one in settlements)
        bought = sum(row["output_tokens"] for row in statement["rows"])
        assert all(next(row for row in one["pool"] if row["name"] == "bob")["output_tokens"] == bought for one in settlements)
        await run(keeper, "ledger", "confirm", "bob", "--money", str(payment["currency"]), "--reference", "last")
        assert (await settlement(cas))["due"] == []
