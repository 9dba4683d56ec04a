"""Membership and gossip of one node: the rows that it sends and receives, joining, and accounts."""

import asyncio
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import orjson
import pytest

from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.identity import Identity
from live_bridge.ledger.chain import refusal
from live_bridge.ledger.store import StoreError
from live_bridge.peers.client import AddressPolicy
from live_bridge.peers.gossip import (
    INFO,
    MOST_MET,
    fetch_all_peer_info,
    fetch_peer_info,
    load_known_peers,
    record_receipt,
    shown,
)
from live_bridge.scheduler.events import EVENTS, BalancesUpdated
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.peers.members import NETWORK, FakeWallet, Member, rounds
from tests.live_bridge.real_nodes import JSON
from tests.live_bridge.schedulers import CREDIT, STAKE, UNLIMITED_PROVIDER, limits
from tests.live_bridge.serving import serving
from wwwserve.market import membership


def members(count: int) -> list[Member]:
    world: dict[str, Member] = {}
    return [Member(k + 1, world) for k in range(count)]


async def test_two_that_talk_know_each_other() -> None:
    a, b = members(2)
    assert await a.membership.exchange(b.id)
    assert a.alive() == [] and b.alive() == [a.id], "b had nothing to tell yet"
    await b.membership.exchange(a.id)
    assert a.alive() == [b.id]
    assert a.events() == [f"n2 ({b.id[:8]}) has joined"]


async def test_gossip_travels_through_others_to_all() -> None:
    all_of = members(8)
    for one in all_of[1:]:
        assert await one.membership.exchange(all_of[0].id)
    for _ in range(12):
        for one in all_of:
            await one.round()
    for one in all_of:
        assert sorted(one.alive()) == sorted(other.id for other in all_of if other is not one)
        row = one.directory.get(all_of[7].id)
        assert row is not None and (row.name, row.address) == ("n8", "http://127.0.0.1:9008")


async def test_a_peer_that_is_silent_is_suspected_and_then_gone_and_said_to_be() -> None:
    a, b = members(2)
    await b.membership.exchange(a.id)
    b.silent = True
    assert not await a.membership.exchange(b.id)
    assert a.runner.scheduler.peers.with_status(membership.SUSPECT) == [b.id]
    for _ in range(40):
        await a.round()
    assert a.alive() == []
    assert a.events()[-1] == f"n2 ({b.id[:8]}) does not answer"
    a.directory.forget(b.id)
    assert a.directory.name_of(b.id) == "n2"


async def test_a_peer_that_answers_again_is_alive_again() -> None:
    a, b = members(2)
    await b.membership.exchange(a.id)
    b.silent = True
    for _ in range(40):
        await a.round()
    b.silent = False
    b.now_s = a.now_s
    await b.round()
    await b.membership.exchange(a.id)
    assert a.alive() == [b.id]


async def network(count: int) -> list[Member]:
    random.seed(0)
    all_of = members(count)
    for one in all_of:
        one.runner.dispatch(BalancesUpdated([[other.id, CREDIT, STAKE, 0, 0] for other in all_of]))
    for one in all_of[1:]:
        await one.membership.exchange(all_of[0].id)
    await rounds(all_of, 10)
    return all_of


@pytest.mark.long
async def test_the_sides_of_a_long_partition_find_each_other_again() -> None:
    all_of = await network(6)
    all_of[4].side = all_of[5].side = 1
    await rounds(all_of, 60)
    assert [(len(one.alive()), len(one.directory)) for one in all_of] == [(3, 4)] * 4 + [(1, 2)] * 2
    all_of[4].side = all_of[5].side = 0
    await rounds(all_of, 5)
    assert [len(one.alive()) for one in all_of] == [5] * 6


@pytest.mark.long
async def test_a_record_is_kept_as_long_as_a_network_of_its_size_waits_for_news() -> None:
    first, *others, last = await network(16)
    first.directory.allow_silence(12.0)  # as for a node without peers
    last.silent = True
    await rounds([first, *others], 30)
    assert first.directory.get(last.id) is not None


@pytest.mark.long
async def test_a_heartbeat_without_new_content_is_one_character_of_the_event_log_and_replays() -> None:
    a, *_ = all_of = await network(8)
    begun = len(a.lines)
    await rounds(all_of, 40)
    heard = [event for _, event, _ in a.lines[begun:] if event != ["GossipRound"]]
    assert heard and all(name == "PeersHeard" and len(ages) <= 8 for name, ages in heard)
    assert len(a.alive()) == 7 and 0.0 < a.runner.scheduler.node.news_s < 5.0
    replayed = Scheduler(a.runner.scheduler.config)
    for now, (name, *fields), _ in orjson.loads(orjson.dumps(a.lines)):
        replayed.handle(EVENTS[name](*fields), now)
    assert (replayed.observe(a.now_s)[0] == a.runner.scheduler.observe(a.now_s)[0]).all()


@pytest.mark.long
async def test_a_node_that_no_peer_reaches_says_so_once() -> None:
    *others, hidden = all_of = await network(4)
    hidden.silent = True
    await rounds(all_of, 30)
    assert sum("no peer reaches this node at http://127.0.0.1:9004; set `advertise`" in text for text in hidden.events()) == 1
    assert not any("reaches" in text for one in others for text in one.events())
    assert any(hidden.id[:8] in one.problems.text_of("unreachable") for one in others)
    hidden.silent = False
    await rounds(all_of, 30)
    assert not any(one.problems.report() for one in all_of)


async def test_two_networks_of_one_name_stay_apart_and_both_say_so() -> None:
    a, b = await network(2)
    stranger = Member(9, a.world, ledger="cd")
    with pytest.raises(UserError, match="join: two networks are named test: http://a has the ledger abababab, this node cdcdcdcd"):
        await stranger.membership.join([{"id": a.id, "address": "http://a"}], 1.0)
    assert (a.alive(), stranger.alive()) == ([b.id], [])
    await a.round()
    assert a.events()[-1].startswith("two networks are named test")


async def test_a_leaving_peer_counts_as_dead_at_once_and_is_logged_once() -> None:
    a, b, c = members(3)
    for one in (b, c):
        await one.membership.exchange(a.id)
    await b.membership.exchange(a.id)
    await c.membership.exchange(a.id)
    a.now_s = 1.0
    await a.membership.announce_leave()
    a.let_be()
    for _ in range(3):
        b.now_s += 1.0
        await b.membership.exchange(c.id)
    for one in (b, c):
        assert a.id not in one.alive()
        assert one.events().count(f"n1 ({a.id[:8]}) is leaving") == 1
    row = b.directory.get(a.id)
    assert row is not None and (row.leaving, row.hosts) == (True, (0, 0, 0))


async def test_a_farewell_does_not_wait_for_one_peer_after_the_other() -> None:
    a, *others = members(6)
    for one in others:
        await one.membership.exchange(a.id)
    talking, most = 0, 0

    async def slow(peer: str) -> bool:
        nonlocal talking, most
        talking += 1
        most = max(most, talking)
        await asyncio.sleep(0.01)
        talking -= 1
        return False

    a.membership.exchange = slow  # type: ignore[method-assign]
    await a.membership.announce_leave()
    a.let_be()
    assert most == 5


@pytest.mark.parametrize(
    ("field", "value", "sent"),
    [
        ("wait_s", float("inf"), 1e9),
        ("wait_s", float("nan"), 1e9),
        ("wait_s", -1.0, 0.0),
        ("wait_s", 3.5, 3.5),
        ("usage", 1.7, 1.0),
        ("usage", float("nan"), 1.0),
        ("usage", 0.25, 0.25),
    ],
)
def test_a_row_is_sent_within_its_range_whatever_the_forecast_is(field: str, value: float, sent: float) -> None:
    [a] = members(1)
    setattr(a.runner.scheduler.world.row[0], field, value)
    a.membership._post()
    row = a.directory.get(a.id)
    assert row is not None and getattr(row, field) == sent


def test_names_that_are_too_long_to_be_told_are_cut_or_left_out() -> None:
    [a] = members(1)
    a.membership._name = "x" * 100
    names = ("m" * 500, *(f"org/model-{k}" + "y" * 150 for k in range(40)), "é" * 150)
    a.models = dict.fromkeys(names, 4096)
    a.membership._post()
    row = a.directory.get(a.id)
    assert row is not None and len(row.name) == 64
    assert 1 <= len(row.models) <= 32 and next(iter(row.models)).startswith("org/model-0")


def test_models_that_fit_are_all_told() -> None:
    assert shown({"a": 1, "b": 0}) == {"a": 1, "b": 0}
    assert len(shown({str(k): 0 for k in range(100)})) == 32
    assert shown({}) == {}


def test_the_names_that_apply_adapters_are_announced_before_their_bare_names() -> None:
    loras = [f"lora{k}" for k in range(30)]
    usable = [*(f"base:{lora}" for lora in loras), "alias"]
    assert list(shown(dict.fromkeys(["base", *loras, *usable], 0))) == ["base", *usable]


# -- accounts


def banked() -> tuple[Member, FakeWallet]:
    [a] = members(1)
    return a, a.wallet


async def test_only_balances_that_differ_from_what_is_believed_are_reported() -> None:
    a, wallet = banked()
    wallet.rows |= {"ben": (1, 2, 3, 4), "cas": (0, 0, 0, 0)}
    await a.membership.read_ledger()
    await a.membership.read_ledger()
    wallet.rows["ben"] = (1, 2, 3, 5)
    await a.membership.read_ledger()
    a.runner.dispatch(BalancesUpdated([["ben", 0, 0, 0, 0]]))  # a receipt, which is older than the next reading
    await a.membership.read_ledger()
    ann, ben = ["ann", CREDIT, STAKE, 0, 0], ["ben", 1, 2, 3, 5]
    assert [rows for _, (_, rows), _ in a.lines] == [[ann, ["ben", 1, 2, 3, 4]], [ben], [["ben", 0, 0, 0, 0]], [ben]]


async def test_an_unreachable_ledger_is_reported_once_and_so_is_its_return() -> None:
    a, wallet = banked()
    recorded = []
    for away in (False, True, True, True, False, False, True):
        wallet.is_away = away
        try:
            await a.membership.read_ledger()
            recorded.append(False)
        except StoreError:
            recorded.append(True)
    assert recorded == [False, True, False, False, False, False, True]
    assert a.events() == ["the ledger answers again"]


async def test_a_ledger_that_returns_rolled_back_is_reported_after_its_outage() -> None:
    a, wallet = banked()
    away, rolled_back = StoreError("no connection"), StoreError("restart this node")
    away.__cause__ = ConnectionError()
    wallet.ledger.accounts = AsyncMock(side_effect=[away, away, rolled_back, rolled_back])
    reported = await asyncio.gather(*(a.membership.read_ledger() for _ in range(4)), return_exceptions=True)
    assert reported == [away, None, rolled_back, None]


def test_a_receipt_tells_at_once_what_the_account_holds() -> None:
    [a] = members(1)
    receipt = refusal("", a.id, "")._replace(accepted=True, credit_micro=5, stake_micro=6, unbonding_micro=7, escrow_micro=8)
    record_receipt(a.node, "pay", receipt)
    record_receipt(a.node, "pay", receipt._replace(accepted=False, credit_micro=0))
    assert a.runner.scheduler.peers.balances(a.id) == (5, 6, 7, 8)


@pytest.mark.parametrize("away", [False, True])
async def test_stake_is_moved_by_one_transaction_at_a_time(away: bool) -> None:
    a, wallet = banked()
    for amount in (3, -2, 1):
        a.membership.move_stake(amount)
    [first] = [asyncio.ensure_future(work) for work in a.beside]
    await asyncio.sleep(0)
    wallet.is_away = away
    wallet.gate.set()
    await asyncio.gather(first, return_exceptions=True)
    a.beside.clear()
    a.membership.move_stake(-4)
    await asyncio.gather(*a.beside, return_exceptions=True)
    assert wallet.moved == [("stake", 3), ("unstake", 4)]


# -- from one run to the next


async def test_where_peers_are_is_written_down_and_read_in_the_next_run(tmp_path: Path) -> None:
    a, b, c = members(3)
    for one in (b, c):
        await one.membership.exchange(a.id)
    assert load_known_peers(tmp_path) == []
    a.membership.keep(tmp_path)
    assert load_known_peers(tmp_path) == ["http://127.0.0.1:9002", "http://127.0.0.1:9003"]
    (tmp_path / "peers").unlink()
    a.membership.keep(tmp_path)
    assert not (tmp_path / "peers").exists(), "nothing has changed since"


def test_a_node_that_has_lost_all_peers_keeps_what_it_knew(tmp_path: Path) -> None:
    (tmp_path / "peers").write_text("http://127.0.0.1:9002\n")
    members(1)[0].membership.keep(tmp_path)
    assert load_known_peers(tmp_path) == ["http://127.0.0.1:9002"]


async def test_an_unwritable_disk_is_reported_and_survived(tmp_path: Path) -> None:
    a, b = members(2)
    await b.membership.exchange(a.id)
    a.membership.keep(tmp_path / "nowhere")
    assert "cannot be written: No such file or directory" in a.events()[-1]


def test_what_is_no_list_of_peers_is_none(tmp_path: Path) -> None:
    (tmp_path / "peers").write_bytes(b"\xff\xfe")
    assert load_known_peers(tmp_path) == []
    (tmp_path / "peers").unlink()
    (tmp_path / "peers").mkdir()
    assert load_known_peers(tmp_path) == []
    (tmp_path / "peers").rmdir()
    (tmp_path / "peers").write_text("\n".join(f"http://127.0.0.1:{k}" for k in range(1000, 2000)))
    assert len(load_known_peers(tmp_path)) == MOST_MET


# -- greetings

IDENTITY = {
    "id": "ab" * 20,
    "public": "cd" * 32,
    "network": NETWORK,
    "address": "http://127.0.0.1:1",
    "ledger": "http://127.0.0.1:1",
}
GOOD = IDENTITY | {"settings": {}}


async def greeted(answer: bytes, act: Callable[[str, HttpClient, AddressPolicy], Any]) -> Any:
    """Serve one answer to every greeting."""

    async def handle(request: Any, response: Any) -> None:
        assert (request.method, request.path) == ("GET", INFO)
        response.send(200, JSON, answer)

    async with serving(handle) as (client, url):
        return await act(url, client, AddressPolicy(["127.0.0.0/8"], 10, 1.0))


async def test_a_node_says_who_it_is() -> None:
    found = await greeted(orjson.dumps(GOOD | {"more": 1}), lambda url, client, guard: fetch_peer_info(client, guard, url, NETWORK))
    assert found == GOOD


@pytest.mark.parametrize(
    "answer", [b"", b"<html>", b"[]", b"null", b'"x"', b"{}", *(orjson.dumps(GOOD | {key: 7}) for key in IDENTITY)]
)
async def test_what_answers_otherwise_is_no_node(answer: bytes) -> None:
    with pytest.raises(UserError, match="answers, but not as a node of this version"):
        await greeted(answer, lambda url, client, guard: fetch_peer_info(client, guard, url, NETWORK))


async def test_a_node_that_states_no_settings_is_too_old_to_join() -> None:
    with pytest.raises(UserError, match="runs release 0.10.0 or older"):
        await greeted(orjson.dumps(IDENTITY), lambda url, client, guard: fetch_peer_info(client, guard, url, NETWORK))


async def test_a_node_that_is_still_starting_is_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("live_bridge.peers.gossip.STARTING_POLL_S", 0.0)
    answers = [(200, GOOD), *[(503, {"error": {"code": "starting"}})] * 3]

    async def handle(request: Any, response: Any) -> None:
        status, body = answers.pop()
        response.send(status, JSON, orjson.dumps(body))

    async with serving(handle) as (client, url):
        args = client, AddressPolicy(["127.0.0.0/8"], 10, 1.0), [url], NETWORK
        with pytest.raises(UserError, match="is still starting"):
            await fetch_all_peer_info(*args)
        assert await fetch_all_peer_info(*args, patience_s=60.0) == ([GOOD], [])


async def test_a_node_of_another_network_is_named_with_the_way_out() -> None:
    with pytest.raises(UserError, match="is in network test, this node in paris; set network=test"):
        await greeted(orjson.dumps(GOOD), lambda url, client, guard: fetch_peer_info(client, guard, url, "paris"))


async def test_an_answer_without_an_end_is_not_read_to_it() -> None:
    with pytest.raises(UserError, match="join: "):
        await greeted(b'"' + b"x" * 70_000 + b'"', lambda url, client, guard: fetch_peer_info(client, guard, url, NETWORK))


async def test_an_unreachable_or_forbidden_node_is_named() -> None:
    reasons = {"http://127.0.0.1:1": "no connection", "http://10.0.0.1:1": "is in no allowed network", "nonsense": "must be"}
    async with HttpClient() as client:
        for url, reason in reasons.items():
            with pytest.raises(UserError, match=f"join: {url}: .*{reason}"):
                await fetch_peer_info(client, AddressPolicy(["127.0.0.0/8"], 10, 1.0), url, NETWORK)


async def test_peers_of_an_earlier_run_are_greeted_and_talked_to_and_the_lost_are_not_missed() -> None:
    async def act(url: str, client: HttpClient, guard: AddressPolicy) -> Member:
        a, b = members(2)
        b.membership.exchange = None  # type: ignore[assignment, method-assign]
        urls = ["http://127.0.0.1:1", "nonsense", url]
        await a.membership.reconnect(urls, client, guard)
        return a

    world_b = Identity(bytes([2]) * 32)
    a = await greeted(orjson.dumps(GOOD | {"id": world_b.id}), act)
    assert a.directory._introduced == {world_b.id: GOOD["address"]}
    assert a.asked == [world_b.id]


async def test_a_node_that_greets_itself_does_not_talk_to_itself() -> None:
    async def act(url: str, client: HttpClient, guard: AddressPolicy) -> Member:
        [a] = members(1)
        await a.membership.reconnect([url], client, guard)
        return a

    me = Identity(bytes([1]) * 32)
    a = await greeted(orjson.dumps(GOOD | {"id": me.id}), act)
    assert (a.directory._introduced, a.asked) == ({}, [])


@pytest.mark.parametrize(("is_dry_run", "published"), [(False, 1), (True, 0)])
async def test_peers_learn_of_a_providers_release_unless_it_is_a_dry_run(is_dry_run, published) -> None:
    provider, peer = members(2)
    provider.runner.dispatch(limits(UNLIMITED_PROVIDER, is_dry_run=is_dry_run))
    provider.runner.scheduler.node.withdrawn = 1
    await provider.round()
    await peer.round()
    await peer.membership.exchange(provider.id)
    scheduler = peer.runner.scheduler
    assert peer.alive() == [provider.id]
    assert scheduler.world.row[scheduler.peers.index[provider.id]].withdrawn == published
