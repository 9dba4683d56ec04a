"""Host names: slow lookups, silent addresses, and servers that move."""

import asyncio
import socket
import threading
from functools import partial

import pytest
import uvloop

from live_bridge.http import client as http_client
from live_bridge.http.client import HttpClient
from live_bridge.http.connecting import AddressGuard, connect_first, resolve
from live_bridge.http.server import HttpServer
from live_bridge.http.types import ConnectFailed
from live_bridge.peers import client as peer_client
from live_bridge.peers.client import AddressError, AddressPolicy
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.http.raw_sockets import HOST, OK, answering, backend, fetch

SILENT = "127.0.0.2"
both_loops = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


class Zone(dict):
    """Maps a name to its addresses, or to an error number. Other names hang until the test ends."""

    def __init__(self):
        self.asked = []
        self.ended = threading.Event()

    def getaddrinfo(self, host, port, **_):
        self.asked.append(host)
        if host not in self:
            self.ended.wait()
        answer = self.get(host, socket.EAI_AGAIN)
        if isinstance(answer, int):
            raise socket.gaierror(answer, "no address")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, 0)) for ip in answer]


@pytest.fixture
def zone(monkeypatch):
    zone = Zone()
    monkeypatch.setattr(socket, "getaddrinfo", zone.getaddrinfo)
    yield zone
    zone.ended.set()


@both_loops
def test_hanging_lookups_take_one_thread_per_name_and_delay_no_other_name(zone, run):
    async def check():
        zone["up.test"] = [HOST]
        hanging = [asyncio.create_task(resolve(f"down{k % 40}.test")) for k in range(120)]
        await asyncio.sleep(0)
        assert await asyncio.wait_for(resolve("up.test"), 10) == [HOST]
        assert len(zone.asked) == len(set(zone.asked)) and not any(task.done() for task in hanging)

    run(check())


async def test_the_last_addresses_stand_while_the_name_server_fails_but_not_once_the_name_is_gone(zone):
    for answer, expected in ([HOST], [HOST]), ([SILENT], [SILENT]), (socket.EAI_AGAIN, [SILENT]):
        zone["a.test"] = answer
        assert await resolve("a.test", 10) == expected
    zone["a.test"] = socket.EAI_NONAME
    with pytest.raises(socket.gaierror):
        await resolve("a.test", 10)
    zone["a.test"] = [HOST]
    await resolve("a.test")
    zone.clear()
    assert await resolve("a.test", 0.01) == [HOST]


@both_loops
@pytest.mark.parametrize("is_peer", [False, True])
def test_a_silent_address_is_passed_over_and_then_tried_last(zone, run, is_peer):
    async def check():
        loop, tried = asyncio.get_running_loop(), []

        async def connect(real, factory, host, **options):
            tried.append(host)
            return await (loop.create_future() if host == SILENT else real(factory, host, **options))

        loop.create_connection = partial(connect, loop.create_connection)
        zone["two.test"] = [SILENT, HOST]
        async with backend(answering(OK.replace(b"OK", b"OK\r\nconnection: close"))) as (direct, _), HttpClient() as client:
            url, policy = direct.replace(HOST, "two.test"), AddressPolicy(["127.0.0.0/8"], 10, 10.0)
            pin = {"address": (await policy.resolve(url)).ip, "fallbacks": policy.fallbacks(url)} if is_peer else {}
            assert [await fetch(client, url, **pin) for _ in range(2)] == [(200, b"ok")] * 2
        assert tried[:3] == [SILENT, HOST, HOST]

    run(check())


@in_virtual_time
async def test_a_race_closes_its_losers_and_reports_the_first_error():
    closed, opened = [], asyncio.Event()

    async def connect(address):
        if address.startswith("refusing"):
            raise ConnectionRefusedError(address)
        if address == "second":
            opened.set()
        await opened.wait()
        return address

    _, winner = await connect_first(["refusing", "first", "second"], connect, closed.append)
    await asyncio.sleep(1)
    assert sorted([winner, *closed]) == ["first", "second"]
    with pytest.raises(ConnectionRefusedError, match="refusing 1"):
        await connect_first(["refusing 1", "refusing 2"], connect, closed.append)


async def test_an_old_connection_finishes_its_answer_and_gets_no_other_request(monkeypatch):
    monkeypatch.setattr(http_client, "MAX_AGE_S", -60.0)
    async with backend(answering(OK)) as (url, seen), HttpClient() as client:
        assert [await fetch(client, url, "POST") for _ in range(2)] == [(200, b"ok")] * 2
        assert len(seen) == 2


async def test_an_old_pin_follows_its_name_to_allowed_addresses_only(zone, monkeypatch):
    monkeypatch.setattr(peer_client, "MAX_AGE_S", 0.0)
    policy = AddressPolicy(["10.0.0.0/24"], 10, 10.0, lambda host, _: resolve(host, 10))
    for ip in "10.0.0.5", "10.0.0.6":
        zone["peer.test"] = [ip]
        assert (await policy.resolve("http://peer.test")).ip == ip
    zone["peer.test"] = ["10.0.0.6", "10.0.1.1"]
    with pytest.raises(AddressError, match="in no allowed network"):
        await policy.resolve("http://peer.test")


@both_loops
@pytest.mark.parametrize("address", [None, HOST], ids=["plain", "replica"])
@pytest.mark.parametrize("outage", [{"a.test": socket.EAI_AGAIN}, {}], ids=["failing", "hanging"])
def test_without_lookups_a_guard_keeps_a_running_server_and_avoids_its_freed_address(zone, run, address, outage):
    async def answer(request, response):
        response.send(200, [(b"connection", b"close")], b"")

    async def check():
        zone["a.test"] = [HOST]
        own, stranger = HttpServer(answer), HttpServer(answer)
        port = await own.listen(HOST, 0)
        async with HttpClient() as client:
            ask = partial(fetch, client, f"http://a.test:{port}/", address=address, guard=AddressGuard(lambda: False))
            await ask()
            zone.clear()
            zone.update(outage)
            assert (await ask())[0] == 200
            own.close()
            with pytest.raises(ConnectFailed):
                await ask()
            await stranger.listen(HOST, port)
            with pytest.raises(ConnectFailed, match="check DNS"):
                await ask()
            zone["a.test"] = [HOST]
            zone.ended.set()
            await resolve("a.test", 10)
            assert (await ask())[0] == 200
            stranger.close()

    run(check())


async def test_without_lookups_a_guard_avoids_an_address_that_it_has_never_reached(zone):
    guard = AddressGuard(lambda: False)
    zone["a.test"] = [HOST, SILENT]
    assert await guard.addresses("a.test", None, 10) == [HOST, SILENT]
    guard.note_connection(HOST)
    zone["a.test"] = socket.EAI_AGAIN
    guard.note_failure(TimeoutError())  # one lost packet
    assert await guard.addresses("a.test", None, 10) == [HOST]
