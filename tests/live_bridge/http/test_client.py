"""The HTTP client: the pool, answers as they arrive, broken and late ones, and leaving."""

import asyncio
import contextlib
import random
import socket
import ssl
import subprocess

import pytest

from live_bridge.http.client import AHEAD_BYTES, ClientConnection, HttpClient
from live_bridge.http.types import ConnectFailed, ConnectionBroken, TimedOut, TooLarge, parse_url
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.http.raw_sockets import HOST, OK, answering, backend, chunked, fetch, front, request_head, settled, until

STREAM = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"


# -- requests


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("http://a", ("http", "a", 80, "http://a:80", b"host: a\r\n", b"/")),
        ("https://A.b?c#d", ("https", "a.b", 443, "https://a.b:443", b"host: A.b\r\n", b"/?c")),
        ("http://[::1]:81/x?", ("http", "::1", 81, "http://::1:81", b"host: [::1]:81\r\n", b"/x")),
        *((url, None) for url in ("", "a", "ftp://a/", "http://", "http:///a", "http://me@a/", "http://a/ b")),
        *((url, None) for url in ("http://a/\r\nx:y", "http://ä/", "http://a:99999/")),
    ],
)
def test_a_url_is_taken_apart_or_refused(url, parts):
    if parts is None:
        with pytest.raises(ValueError):
            parse_url(url)
    else:
        assert parse_url(url) == parts


async def test_a_request_is_sent_as_asked_but_for_the_framing():
    heads = []

    async def talk(wire):
        while True:
            heads.append(await request_head(wire))
            wire.say(OK)

    async with backend(talk) as (url, _), HttpClient() as client:
        port = url.rstrip("/").rpartition(":")[2].encode()
        lies = [(b"content-length", b"9"), (b"transfer-encoding", b"chunked"), (b"connection", b"close")]
        await fetch(client, url + "a%20b?c=d?e", "POST", headers=[*lies, (b"x-b", b"2"), (b"x-a", b"1")], body=b"abc")
        await fetch(client, url, headers=[(b"host", b"other")])
        await fetch(client, url.replace(HOST, "localhost"), "POST", address=HOST)
        with pytest.raises(ValueError, match="line break"):
            await client.request("GET", url, [(b"x", b"a\r\ny: b")])
    assert heads == [
        b"POST /a%20b?c=d?e HTTP/1.1\r\nhost: 127.0.0.1:" + port + b"\r\nx-b: 2\r\nx-a: 1\r\ncontent-length: 3\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: other\r\n\r\n",
        b"POST / HTTP/1.1\r\nhost: localhost:" + port + b"\r\ncontent-length: 0\r\n\r\n",
    ]


async def test_a_body_of_any_length_travels_whole():
    async with front() as one, HttpClient() as client:
        for size in (0, 1, 16384, 16385, 8 * 2**20):
            body = random.Random(size).randbytes(size)
            assert await fetch(client, one.url, "POST", body=body) == (200, body)
        assert one.server.connections == 1


async def test_a_request_is_sent_behind_all_that_was_to_happen_soon(monkeypatch):
    """An event log that is written by call_soon holds the command before an engine hears of it."""
    order, send = [], ClientConnection._write
    monkeypatch.setattr(ClientConnection, "_write", lambda *words: (order.append("sent"), send(*words)))
    async with backend(answering(OK)) as (url, _), HttpClient() as client:
        await fetch(client, url)
        asyncio.get_running_loop().call_soon(order.append, "logged")
        await fetch(client, url)
    assert order == ["sent", "logged", "sent"]


# -- answers


@pytest.mark.parametrize(
    ("sent", "status", "body"),
    [
        (OK, 200, b"ok"),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nlink: a\r\n\r\n" + OK, 200, b"ok"),
        (b"HTTP/1.1 204 No Content\r\ncontent-length: 5\r\n\r\n", 204, b""),
        (b"HTTP/1.1 304 Not Modified\r\ncontent-length: 5\r\n\r\n", 304, b""),
        (STREAM + chunked(b"a", b"b" * 5000), 200, b"a" + b"b" * 5000),
        (STREAM + b"1;x=y\r\na\r\n0\r\ntrailer: 1\r\n\r\n", 200, b"a"),
        (b"HTTP/1.1 302 Found\r\nlocation: http://a/\r\ncontent-length: 0\r\n\r\n", 302, b""),
        (b"HTTP/1.1 599 Odd\r\ncontent-length: 0\r\n\r\n", 599, b""),
    ],
)
async def test_an_answer_is_read_to_its_end_and_the_connection_kept(sent, status, body):
    async with backend(answering(sent)) as (url, seen), HttpClient() as client:
        assert [await fetch(client, url) for _ in range(3)] == [(status, body)] * 3
        assert len(seen) == 1


@pytest.mark.parametrize(
    "sent",
    [
        b"HTTP/1.1 200 OK\r\n\r\nok",
        b"HTTP/1.0 200 OK\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nok",
        b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok",
        b"HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nok",
        OK + b"more",
        OK + b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nev",
    ],
)
async def test_a_connection_that_ends_or_says_more_than_was_asked_is_not_used_again(sent):
    async with backend(answering(sent, end=b"length" not in sent)) as (url, seen), HttpClient() as client:
        for turn in range(3):
            assert await fetch(client, url) == (200, b"ok") and len(seen) == turn + 1


async def test_an_answer_to_head_has_no_body():
    async with front() as one, HttpClient() as client:
        for _ in range(2):
            assert await fetch(client, one.url, "HEAD") == (200, b"")


async def test_pieces_are_given_as_they_arrive():
    gate = asyncio.Semaphore(0)

    async def talk(wire):
        await request_head(wire)
        wire.say(STREAM)
        for _ in range(3):
            await gate.acquire()
            wire.say(b"2\r\nab\r\n3\r\ncde\r\n")
        wire.say(b"0\r\n\r\n")
        await wire.ended()

    async with backend(talk) as (url, _), HttpClient() as client:
        reply = await client.request("GET", url)
        for _ in range(3):
            gate.release()
            assert await anext(reply) == b"abcde", "what came in one read comes as one piece"
        for _ in range(2):
            with pytest.raises(StopAsyncIteration):
                await anext(reply)


async def test_a_slow_consumer_stops_the_sender():
    size = 100_000_000
    sent = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % size + bytes(size)
    async with backend(answering(sent)) as (url, seen), HttpClient() as client:
        reply = await client.request("GET", url)
        assert await settled(seen[0].writer.transport.get_write_buffer_size) > 0.85 * size, "we read little ahead"
        pieces = [len(piece) async for piece in reply]
        assert sum(pieces) == size and min(pieces) > 0 and max(pieces) < 2_000_000


async def test_a_body_beyond_the_callers_limit_is_not_read():
    async with backend(answering(OK)) as (url, _), HttpClient() as client:
        assert await (await client.request("GET", url)).body(2) == b"ok"
        with pytest.raises(TooLarge, match=f"{url}: the answer is longer than 1 bytes"):
            await (await client.request("GET", url)).body(1)


# -- the pool


async def test_connections_are_kept_apart_by_host_and_address():
    async with backend(answering(OK)) as (url, seen), HttpClient() as client:
        for where, address in ((url, None), (url, HOST), (url.replace(HOST, "localhost"), HOST)):
            for _ in range(2):
                await fetch(client, where, address=address)
        assert len(seen) == 3


@in_virtual_time
async def test_a_pool_is_bounded_and_its_connections_grow_old(monkeypatch):
    monkeypatch.setattr("live_bridge.http.client.KEPT", 2)
    monkeypatch.setattr("live_bridge.http.client.KEPT_S", 1.0)
    async with front() as one, HttpClient() as client:
        for reply in await asyncio.gather(*(client.request("GET", one.url) for _ in range(5))):
            await reply.body(9)
        await until(lambda: one.server.connections == 2)
        assert await until(lambda: one.server.connections == 0) > 0.9


@pytest.mark.parametrize("unasked", [b"", OK])
async def test_an_idle_connection_that_ends_or_speaks_is_not_used(unasked):
    async with backend(answering(OK)) as (url, seen), HttpClient() as client:
        await fetch(client, url, "POST")
        seen[0].say(unasked) if unasked else seen[0].writer.close()
        await until(lambda: not client._lines)
        assert await fetch(client, url, "POST") == (200, b"ok") and len(seen) == 2


@pytest.mark.parametrize("method", ["GET", "HEAD", "POST", "PUT", "DELETE"])
async def test_only_a_harmless_request_is_asked_again(method):
    """The server closes as the second request arrives: a caller of POST is told, since the work may have been done."""
    asked = []

    async def once(wire):
        while True:
            asked.append(await request_head(wire))
            if len(asked) == 2:
                return
            wire.say(OK if method != "HEAD" or len(asked) == 1 else OK[:-2])

    async with backend(once) as (url, _), HttpClient() as client:
        await fetch(client, url, "GET" if method == "HEAD" else method)
        if method in {"GET", "HEAD"}:
            assert (await client.request(method, url)).status == 200 and len(asked) == 3
        else:
            with pytest.raises(ConnectionBroken):
                await client.request(method, url)
            assert len(asked) == 2


# -- broken and late


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"SSH-2.0-OpenSSH_9.2\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\ntransfer-encoding: chunked\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\ncontent-length: 3\r\n\r\n",
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nx: a\0b\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nx: a\nb: c\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"x: y\r\n" * 20_000 + b"\r\n",
        b"HTTP/1.1 200 OK\r\nx: " + b"y" * 200_000,
        b"HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n",
        b"HTTP/1.1 101 Switching\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\n",
        b"HTTP/1.1 99 Low\r\n\r\n",
        b"HTTP/2 200\r\n\r\n",
    ],
)
async def test_what_is_no_answer_is_broken(sent):
    endless = len(sent) > 200_000
    async with backend(answering(sent, end=not endless)) as (url, seen), HttpClient() as client:
        with pytest.raises(ConnectionBroken, match=url):
            await client.request("GET", url)
        assert len(seen) == 1, "a fresh connection that breaks is not tried again"


@pytest.mark.parametrize(
    ("then", "reason"),
    [
        (None, "the connection ended"),
        (b"zz\r\n", "not HTTP"),
        (b"1;" + b"x" * 100_000, "without a piece"),
        (b"0\r\nx: " + b"x" * 100_000, "without a piece"),
    ],
)
async def test_an_answer_that_breaks_gives_what_came_and_then_says_so(then, reason):
    gate = asyncio.Event()

    async def talk(wire):
        await request_head(wire)
        wire.say(STREAM + b"2\r\nab\r\n")
        await gate.wait()
        if then is not None:
            wire.say(then)
            await wire.ended()

    async with backend(talk) as (url, _), HttpClient() as client:
        reply = await client.request("POST", url)
        assert await anext(reply) == b"ab"
        gate.set()
        for _ in range(2):
            with pytest.raises(ConnectionBroken, match=reason):
                await anext(reply)


async def test_a_refused_connection_names_the_url():
    async with backend(answering(OK)) as (url, _), HttpClient() as client:
        pass
    async with HttpClient() as client:
        for nowhere in (url, "http://does-not-exist.invalid/", "http://a..b/"):
            with pytest.raises(ConnectFailed, match=f"{nowhere}: no connection"):
                await client.request("GET", nowhere, connect_timeout_s=3.0)
    with pytest.raises(ConnectFailed, match="closed"):
        await client.request("GET", url)


async def test_a_host_that_does_not_answer_is_given_up():
    with contextlib.ExitStack() as stack:
        full, *holders = [stack.enter_context(socket.socket()) for _ in range(3)]
        full.bind((HOST, 0))
        full.listen(0)  # a queue of one, which is taken: further handshakes hang
        for holder in holders:
            holder.setblocking(False)
            holder.connect_ex(full.getsockname())
        async with HttpClient() as client:
            with pytest.raises(ConnectFailed, match=r"no connection within 0\.1 s"):
                await client.request("GET", f"http://{HOST}:{full.getsockname()[1]}/", connect_timeout_s=0.1)


@in_virtual_time
async def test_an_answer_has_to_begin_in_time_and_may_then_take_longer():
    left = []

    async def talk(wire):
        await request_head(wire)
        wire.say(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\no")
        await asyncio.sleep(0.3)
        wire.say(b"k")
        await request_head(wire)
        wire.say(b"HTTP/1.1 200 OK\r\n")
        left.append(await wire.ended())

    async with backend(talk) as (url, _), HttpClient() as client:
        assert await fetch(client, url, first_byte_timeout_s=0.1, idle_timeout_s=5.0) == (200, b"ok")
        start_s = asyncio.get_running_loop().time()
        with pytest.raises(TimedOut, match=f"{url}: "):
            await client.request("POST", url, first_byte_timeout_s=0.2)
        assert 0.15 < asyncio.get_running_loop().time() - start_s < 0.5
        await until(lambda: left == [b""])


@in_virtual_time
@pytest.mark.promise("R13")
async def test_a_silent_server_is_waited_for_while_it_is_at_work():
    at_work = iter([True, True, False])
    async with backend(answering(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nab")) as (url, _), HttpClient() as client:
        reply = await client.request("GET", url, idle_timeout_s=0.1, is_at_work=lambda: next(at_work))
        assert [await anext(reply) for _ in range(3)] == [b"ab", b"", b""]
        with pytest.raises(TimedOut, match="stalled"):
            await anext(reply)


@in_virtual_time
@pytest.mark.promise("R13")
async def test_an_answer_that_stalls_is_given_up_but_a_slow_reader_is_no_stall():
    size = 64 * AHEAD_BYTES
    sent = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % (size + 1) + bytes(size)
    async with backend(answering(sent)) as (url, seen), HttpClient() as client:
        reply = await client.request("GET", url, idle_timeout_s=0.2)
        read = len(await anext(reply))
        await asyncio.sleep(0.6)
        while read < size:
            read += len(await anext(reply))
        with pytest.raises(TimedOut, match="stalled"):
            await anext(reply)
        await until(seen[0].writer.is_closing)


# -- leaving


@pytest.mark.parametrize("how", ["cancel", "close", "with", "close the client"])
async def test_a_server_sees_at_once_that_we_leave(how):
    asked, left = asyncio.Event(), []

    async def talk(wire):
        await request_head(wire)
        asked.set()
        wire.say(b"" if how == "cancel" else STREAM + b"1\r\na\r\n")
        left.append(await wire.ended())

    async with backend(talk) as (url, _), HttpClient() as client:
        asking = asyncio.create_task(client.request("POST", url))
        await asked.wait()
        if how == "cancel":
            asking.cancel()
        else:
            reply = await asking
            if how == "with":
                with reply:
                    assert await anext(reply) == b"a"
            elif how == "close":
                reply.close()
                reply.close()
            else:
                await client.close()
            with pytest.raises(ConnectionBroken):
                await reply.body(9)
        assert await until(lambda: left == [b""]) < 0.1


@pytest.mark.long
async def test_a_caller_that_leaves_as_the_head_comes_leaves_no_connection():
    async def speak(request, response):
        response.start(200, [])
        await response.write(b"x")
        await asyncio.Event().wait()

    async with front(speak) as one, HttpClient() as client:
        for turns in range(60):  # cancelled before, while and after the head comes
            asking = asyncio.create_task(client.request("GET", one.url, connect_timeout_s=2.0))
            for _ in range(turns // 2):
                await asyncio.sleep(0)
            asking.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                (await asking).close()
        await until(lambda: one.server.connections == 0 and not client._lines)


async def test_a_server_that_answers_before_it_has_read_all_is_heard_and_left():
    async def talk(wire):
        await wire.reader.readuntil(b"\r\n\r\n")
        wire.say(OK.replace(b"200", b"413"))
        await asyncio.Event().wait()

    async with backend(talk) as (url, seen), HttpClient() as client:
        for turn in range(2):
            assert await fetch(client, url, "POST", body=b"x" * 50_000_000) == (413, b"ok") and len(seen) == turn + 1


async def test_tls_is_checked_against_the_name_in_the_url(tmp_path):
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=localhost -addext".split()
    words += ["subjectAltName=DNS:localhost", "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(words, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    trust = ssl.create_default_context(cafile=certificate)
    async with front() as one, HttpClient(trust) as client, HttpClient() as other:
        port = await one.server.listen(HOST, 0, tls)
        for size in (3, 1_000_000):
            url, body = f"https://localhost:{port}/", b"x" * size
            assert await fetch(client, url, "POST", body=body, address=HOST) == (200, body)
        for who, where in ((client, f"https://other.name:{port}/"), (other, url)):
            with pytest.raises(ConnectFailed, match="no connection"):
                await who.request("GET", where, address=HOST)


def test_plain_asyncio_will_do():
    async def scenario():
        async with front() as one, HttpClient() as client:
            assert await fetch(client, one.url, "POST", body=b"x" * 100_000) == (200, b"x" * 100_000)
            assert (await one.ask(b"BAD\r\n\r\n")).status == 400
            await one.server.drain(0.1)

    asyncio.run(scenario())


# -- both sides


def stream_of(seed):
    """A stream of SSE as engines and their proxies may write it: split anywhere, line ends of all kinds, comments, tools."""
    chance = random.Random(seed)
    lines = [
        'data: {"choices":[{"delta":{"content":"żółć 🦀 漢字"}}]}\n\n'.encode(),
        b'data: {"choices":[{"delta":{"tool_calls":[{"index":0,"function":{"arguments":"{\\"a\\": 1}"}}]}}]}\r\n\r\n',
        b": a comment, to keep the line open\n\n",
        b"event: message\ndata: \x00\xff\xfe\r\rid: 1\n\n",
        b"data: [DONE]\n\n",
        b"\r\n0\r\n\r\n",
    ]
    size = chance.choice([1, 2, 7, 100, 65536])
    text = b"".join(chance.choices(lines, k=chance.randrange(1, 6 if size < 7 else 40)))
    if size == 65536 and seed % 3 == 0:
        text += b"data: " + chance.randbytes(2 * size) + b"\n\n"
    return [text[index : index + size] for index in range(0, len(text), size)]


async def test_streams_arrive_byte_for_byte_through_a_proxy():
    async def speak(request, response):
        response.start(200, [])
        for index, piece in enumerate(stream_of(int(request.body))):
            await response.write(piece)
            if index % 5 == 0:
                await asyncio.sleep(0)
        response.end()

    async def forward(request, response):
        reply = await client.request("POST", behind.url, body=request.body)
        response.start(reply.status, [])
        async for piece in reply:
            await response.write(piece)
        response.end()

    async with front(speak) as behind, front(forward) as before, HttpClient() as client:
        for start in range(0, 100, 50):
            seeds = range(start, start + 50)
            found = await asyncio.gather(*(fetch(client, before.url, "POST", body=b"%d" % seed) for seed in seeds))
            assert found == [(200, b"".join(stream_of(seed))) for seed in seeds]
        assert before.counts == behind.counts == []


async def test_a_new_connection_waits_for_a_caller_that_gets_its_turn_late(monkeypatch):
    connect = HttpClient._connect

    async def late(*arguments):
        connection = await connect(*arguments)
        await asyncio.sleep(0.2)
        return connection

    async def answer(request, response):
        response.send(200, [], b"ok")

    monkeypatch.setattr("live_bridge.http.client.UNUSED_S", 0.01)
    monkeypatch.setattr(HttpClient, "_connect", late)
    async with front(answer) as one, HttpClient() as client:
        assert await fetch(client, f"http://{HOST}:{one.port}", connect_timeout_s=60.0, first_byte_timeout_s=60.0) == (200, b"ok")
