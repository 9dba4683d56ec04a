"""A node serves its own users whatever happens to its network, and can leave it."""

import asyncio
import os
import signal
import socket
import time
from contextlib import closing
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.errors import SettingsError, UnreachableError, UserError
from live_bridge.http.client import HttpClient
from live_bridge.identity import Identity, load
from live_bridge.ledger.local import open_ledger
from live_bridge.ledger.transactions import Pay, TransactionSigner
from live_bridge.ledger.wallet import Wallet
from live_bridge.network import handshake, joining, retry
from live_bridge.network.invites import Token
from live_bridge.network.leave_command import leave
from live_bridge.network.leaving import has_left
from live_bridge.network.roster import Member, Roster
from live_bridge.node import factory
from live_bridge.node.control import command
from live_bridge.node.deployment.setup import node_settings
from live_bridge.observability.faults import NetworkProblems
from live_bridge.peers.client import AddressError
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.network.helpers import run_command
from tests.live_bridge.network.owners import ANN, BOB, CAS, owners
from tests.live_bridge.real_nodes import REQUEST

TOKEN = Token("a" * 40, "a" * 40, "b" * 32, "127.0.0.1:1").encode()


@pytest.fixture
def problems(monkeypatch):
    monkeypatch.setattr(retry, "FIRST_BACKOFF_S", 0)
    monkeypatch.setattr(joining, "MAX_BACKOFF_S", 0)
    monkeypatch.setattr(factory.json_logs, "configure", Mock())
    return NetworkProblems(Mock())


@pytest.mark.parametrize(
    ("kind", "has_met_peers", "is_retried"),
    [(UnreachableError, False, True), (UserError, False, False), (UserError, True, True), (SettingsError, True, False)],
)
async def test_only_mistakes_end_a_start(tmp_path, problems, kind, has_met_peers, is_retried):
    if has_met_peers:
        (tmp_path / "peers").touch()
    attempt = retry.Retrier(problems, tmp_path).run(AsyncMock(side_effect=[kind("first"), SettingsError("later"), "done"]))
    if is_retried:
        assert await attempt == "done"
        assert not problems.report()
    else:
        with pytest.raises(kind, match="first"):
            await attempt


@pytest.mark.parametrize("scheme", ["http", "postgresql"])
async def test_a_ledger_that_is_down_is_no_mistake(tmp_path, scheme):
    url = f"{scheme}://127.0.0.1:{reserve_ports(1)[0]}"
    settings = node_settings(None, {"ledger.url": url} if scheme == "http" else {"ledger.storage": "postgres", "ledger.dsn": url})
    async with HttpClient() as client:
        with pytest.raises(UnreachableError):
            await factory.ledger_of(settings, client, tmp_path, None, Mock())


async def test_an_invite_is_retried_with_the_same_key_until_it_is_refused(tmp_path, problems, monkeypatch):
    call = AsyncMock(
        side_effect=[
            TimeoutError(),
            ConnectionRefusedError(),
            AddressError("cannot be resolved"),
            handshake.RefusedError("the token has expired"),
        ]
    )
    monkeypatch.setattr(handshake, "call", call)
    settings = node_settings(None, {"data_dir": str(tmp_path), "join": [TOKEN]})
    pending = joining.PendingJoin(settings, await joining.try_enrol(settings), Mock())
    assert not await pending.complete(problems, is_member=False)
    assert "expired" in problems.text_of("invite")
    assert {attempt.args[0].id for attempt in call.call_args_list} == {load(tmp_path / "node.key").id}


async def test_a_refused_token_ends_only_the_first_start(tmp_path, monkeypatch):
    monkeypatch.setattr(handshake, "call", AsyncMock(side_effect=handshake.RefusedError("used")))
    settings = node_settings(None, {"data_dir": str(tmp_path), "join": [TOKEN]})
    with pytest.raises(UserError, match="run alone"):
        await joining.try_enrol(settings)
    load(tmp_path / "node.key")
    assert "used" in str(await joining.try_enrol(settings))


@pytest.mark.usefixtures("problems")
async def test_no_network_is_founded_on_other_terms_than_those_of_the_folders_ledger(tmp_path):
    alone = {"data_dir": str(tmp_path), "market": "open"}
    ledger = await open_ledger(node_settings(None, alone), time.time, Mock())
    ann, bob = Identity(bytes(32)), Identity(bytes(31) + b"1")
    for peer in ann, bob:
        await Wallet(ledger, peer, 900.0, Mock(), asyncio.ensure_future).open()
    assert (await ledger.submit(TransactionSigner(ann, ledger.domain).write(Pay(bob.id, 1)))).accepted
    await ledger.close()
    public = alone | {"members.address": "127.0.0.1:1"}
    with pytest.raises(SettingsError, match="was created with"):
        await joining.enrol(node_settings(None, public | {"market": "quotes"}))
    assert not [*tmp_path.glob("*.yaml")]
    await joining.enrol(node_settings(None, public))
    assert Roster.load(tmp_path).terms["payment"]


@pytest.mark.usefixtures("problems")
async def test_a_keeper_leaves_only_as_the_last_member(tmp_path):
    await joining.enrol(node_settings(None, {"data_dir": str(tmp_path), "market": "pool", "members.address": "127.0.0.1:1"}))
    roster = Roster.load(tmp_path)
    roster.amended(load(tmp_path / "node.key"), members=roster.members | {"b" * 40: Member(name="", address="")}).save(tmp_path)
    with pytest.raises(UserError, match="members successor"):
        await leave(tmp_path)
    assert not has_left(tmp_path)
    roster.save(tmp_path)
    await leave(tmp_path)
    assert has_left(tmp_path)


@pytest.mark.e2e
async def test_a_node_that_boots_before_the_founder_serves_reloads_and_joins_later(tmp_path):
    async with owners(tmp_path) as nodes:
        await nodes.start(BOB, market=nodes.market, join=[nodes.urls[ANN]])
        assert await nodes.problems(BOB) == {"join"}
        nodes.configure(BOB, market=nodes.market, join=[nodes.urls[ANN]], trade={"price": [{"prompt": 10, "output": 77.25}]})
        os.kill(nodes.cluster.pids()["bob"], signal.SIGHUP)

        async def has_reloaded():
            return (await nodes.get("/status", BOB))["last_reload"]

        async def posts_new_price():
            return "77.25" in str(await nodes.get("/v1/models", ANN))

        await nodes.until(has_reloaded)
        await nodes.start(ANN, market=nodes.market)
        await nodes.until(nodes.bob_buys)
        await nodes.until(posts_new_price)

        async def has_no_problem():
            return not await nodes.problems(BOB)

        await nodes.until(has_no_problem)


@pytest.mark.e2e
async def test_a_member_joins_late_leaves_and_returns_from_another_network_with_its_debt(tmp_path, capsys):
    async with owners(tmp_path) as nodes:
        leave_args = "members", "leave", "--data-dir", nodes.data_dirs[BOB]
        with closing(socket.create_server(("127.0.0.1", reserve_ports(1)[0]))) as taken:
            await nodes.start(ANN, market=nodes.market, members={"address": f"127.0.0.1:{taken.getsockname()[1]}"})
            assert await nodes.problems(ANN) == {"port"}
            await nodes.start(BOB, join=await nodes.invite(ANN))
            assert await nodes.problems(BOB) == {"join"}
        await nodes.until(nodes.bob_buys)
        debt = f"it owes ann ({load(nodes.data_dirs[ANN] / 'node.key').id[:8]}) 0.0009 credits"
        assert debt in await run_command(capsys, *leave_args)
        assert "bob" not in await command(nodes.data_dirs[ANN], "list")
        assert await nodes.problems(BOB) == {"left"}
        assert (await nodes.ask(BOB, **REQUEST))[0] == 404
        assert "0.000900" in await run_command(capsys, "statement", "--data-dir", nodes.data_dirs[BOB])

        await nodes.start(CAS, market=nodes.market, members={"address": f"127.0.0.1:{reserve_ports(1)[0]}"})
        await nodes.move_bob(CAS)
        await nodes.until(nodes.bob_buys)
        [archive] = nodes.data_dirs[BOB].glob("network-*")
        assert "0.000900" in await run_command(capsys, "statement", "--data-dir", archive)
        await nodes.tell(CAS, signal.SIGKILL)
        assert "0.0009 credits" in await run_command(capsys, *leave_args)

        await nodes.move_bob(ANN)
        assert not await nodes.problems(BOB)
        assert debt in await run_command(capsys, *leave_args)
