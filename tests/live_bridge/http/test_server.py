"""The HTTP server: framing, order, limits, slow and leaving clients, handlers that fail, and the end."""

import asyncio
import json
import logging
import re
import socket
import sys

import pytest

from benchmarks.measure import resident_bytes
from live_bridge.http.parser import Refusal, split_target
from live_bridge.http.server import HELD_BYTES, fixed_headers
from live_bridge.http.types import LIMITS
from live_bridge.node.deployment.setup import node_settings
from live_bridge.node.factory import limits_of
from tests.live_bridge.engine.virtual_clock import in_virtual_time
from tests.live_bridge.http.raw_sockets import CHUNKED, GET, HEAD, HOST, echo, front, post, settled, until
from tests.live_bridge.serving import serving

SHORT = LIMITS._replace(header_timeout_s=0.2, body_timeout_s=0.2, keepalive_timeout_s=0.4, min_body_bytes_s=1000)


async def forever(request, response):
    await asyncio.Event().wait()


async def forever_failing(request, response):
    raise RuntimeError


async def by_path(request, response):
    """Answer /STATUS whole, and /STATUS/stream in two pieces."""
    status, _, stream = request.path[1:].partition("/")
    if not stream:
        response.send(int(status), [], b"one two")
        return
    response.start(int(status), [])
    await response.write(b"one ")
    await response.write(b"two")
    response.end()


def test_limits_are_those_of_the_settings_file():
    assert limits_of(node_settings(None, {})) == LIMITS._replace(
        max_body_bytes=64 << 20, header_timeout_s=60, max_connections=32768
    )


# -- requests and answers


async def test_a_handler_sees_what_was_sent():
    async with front() as one:
        head = b"POST /v1/a%20b?q=1?2&x HTTP/1.1\r\nHost: me\r\nX-Two:  b \t\r\nx-one:\r\nX-TWO: c\r\nTransfer-Encoding: Chunked"
        wait = b"Expect: 100-continue"  # and does not wait: so it gets no 100 Continue
        body = b"2;x=y\r\nab\r\n1\r\nc\r\n0\r\nx-trailer: 1\r\n\r\n"
        assert (await one.ask(b"\r\n".join([head, wait, b"", body]))).body == b"abc"
        (request,) = one.asked
        assert (request.method, request.path, request.query) == ("POST", "/v1/a%20b", "q=1?2&x")
        assert request.headers == [
            (b"host", b"me"), (b"x-two", b"b"), (b"x-one", b""), (b"x-two", b"c"), (b"transfer-encoding", b"Chunked"),
            (b"expect", b"100-continue"),
        ]  # fmt: skip
        assert request.header(b"x-two") == b"b" and request.header(b"x-trailer") is None


@pytest.mark.parametrize(
    ("target", "parts"),
    [
        (b"http://a.b/c?d", ("/c", "d")),
        (b"HTTPS://a.b", ("/", "")),
        (b"http://a.b?x=/y", ("/", "x=/y")),
        (b"/http://a", ("/http://a", "")),
        (b"//a/../b", ("//a/../b", "")),
        *((target, None) for target in (b"*", b"ftp://a/", b"a", b"/a#b", b"http:/a")),
    ],
)
def test_a_target_is_a_path_or_refused(target, parts):
    if parts is None:
        with pytest.raises(Refusal):
            split_target(target, "GET")
    else:
        assert split_target(target, "GET") == parts


STREAM = b"4\r\none \r\n3\r\ntwo\r\n0\r\n\r\n"


@pytest.mark.parametrize(
    ("request_head", "framing", "body"),
    [
        (b"GET /200 HTTP/1.1\r\nhost: a", {"content-length": "7"}, b"one two"),
        (b"GET /200/stream HTTP/1.1\r\nhost: a", {"transfer-encoding": "chunked"}, STREAM),
        (b"HEAD /200 HTTP/1.1\r\nhost: a", {"content-length": "7"}, b""),
        (b"HEAD /200/stream HTTP/1.1\r\nhost: a", {}, b""),
        (b"GET /204 HTTP/1.1\r\nhost: a", {}, b""),
        (b"GET /304/stream HTTP/1.1\r\nhost: a", {}, b""),
        (b"GET /299 HTTP/1.1\r\nhost: a\r\nconnection: close", {"content-length": "7", "connection": "close"}, b"one two"),
        (b"GET /200 HTTP/1.0", {"content-length": "7", "connection": "close"}, b"one two"),
        (b"GET /200 HTTP/1.0\r\nconnection: keep-alive", {"content-length": "7", "connection": "keep-alive"}, b"one two"),
        (b"GET /200/stream HTTP/1.0\r\nconnection: keep-alive", {"connection": "close"}, b"one two"),
    ],
)
async def test_an_answer_ends_where_its_head_says_and_the_next_follows(request_head, framing, body):
    async with front(by_path) as one:
        wire = await one.wire()
        wire.say(request_head + b"\r\n\r\n")
        _, headers = await wire.head()
        assert headers.pop("date").endswith(" gmt") and headers == framing
        if headers.get("connection") != "close":
            wire.say(b"GET /201 HTTP/1.0\r\n\r\n")
            body += b"HTTP/1.1 201 Created\r\n"
        assert (await wire.ended()).startswith(body) and len(body) > 0


async def test_each_piece_of_a_stream_is_sent_at_once_and_alone():
    gate = asyncio.Event()

    async def stream(request, response):
        response.start(200, [])
        await response.write(b"data: 1\n\n")
        await gate.wait()
        await response.write(b"")
        await response.write(b"data: 2\n\n")
        response.end()

    async with front(stream) as one:
        wire = await one.wire()
        wire.say(GET)
        await wire.head()
        assert await wire.chunk() == b"data: 1\n\n"
        gate.set()
        assert [await wire.chunk(), await wire.chunk()] == [b"data: 2\n\n", b""]


async def test_a_handlers_headers_change_neither_the_framing_nor_begin_a_line():
    async def odd(request, response):
        lies = [(name, b"1") for name in (b"content-length", b"transfer-encoding", b"connection", b"date")]
        response.send(299, [*lies, (b"x", request.body)], b"abc")

    async with front(odd) as one:
        answer = await one.ask(post(b"fine"))
        assert answer.headers.pop("date") != "1" and answer == (299, {"x": "fine", "content-length": "3"}, b"abc", True)
        for evil in (b"a\r\nset-cookie: b", b"a\nb", b"a\rb", b"a\0b"):
            answer = await one.ask(post(evil))
            assert answer.status == 500 and "set-cookie" not in answer.headers


# -- order


async def test_pipelined_requests_are_answered_in_order_one_at_a_time():
    running = []

    async def uneven(request, response):
        running.append(request)
        for _ in range(len(one.asked) * 7 % 5):
            await asyncio.sleep(0)
        response.send(200, [], request.body if running == [request] else b"-1")
        running.remove(request)

    async with front(uneven) as one:
        wire = await one.wire()
        wire.say(b"".join(post(b"%d" % index) for index in range(1000)))
        assert [int((await wire.answer()).body) for _ in range(1000)] == list(range(1000))


async def test_refusals_and_100_continue_wait_for_the_answers_before_them():
    gate = asyncio.Event()

    async def gated(request, response):
        await gate.wait()
        response.send(200, [], request.body)

    async with front(gated) as one:
        wire = await one.wire()
        wire.say(GET, HEAD + b"content-length: 3\r\nexpect: 100-Continue\r\n\r\n")
        await until(lambda: len(one.asked) == 1)
        gate.set()
        assert [(await wire.answer()).status for _ in range(2)] == [200, 100]
        gate.clear()
        wire.say(b"abc", b"BAD / HTTP/1.1\r\n\r\n", GET)
        await until(lambda: len(one.asked) == 2)
        gate.set()
        assert (await wire.answer()).body == b"abc"
        assert (await wire.answer()).status == 400
        assert await wire.ended() == b"" and len(one.asked) == 2, "nothing behind a refusal is read"


async def test_what_is_pipelined_behind_a_long_answer_stays_with_the_client():
    async with front(forever) as one:
        wire = await one.wire()
        wire.say(GET)
        await until(lambda: len(one.asked) == 1)
        wire.say(b"x" * 50 * 2**20)
        left = await settled(wire.writer.transport.get_write_buffer_size)
        assert left > 30 * 2**20, f"the server took {50 * 2**20 - left} bytes, it may hold about {HELD_BYTES}"


async def test_a_client_that_asks_and_never_reads_is_not_worked_for():
    async with front(lambda request, response: big(response)) as one:
        wire = await one.wire()
        wire.stop_reading()
        wire.say(GET * 200)
        await until(lambda: len(one.asked) > 0)
        assert await settled(lambda: len(one.asked)) < 20, "answers wait in the kernel and in one buffer, not in 200"
        wire.read_on()
        assert [len((await wire.answer()).body) for _ in range(200)] == [2**20] * 200


async def big(response):
    response.send(200, [], b"x" * 2**20)


@pytest.mark.parametrize("size", [1, 7, 10_000])
@pytest.mark.parametrize(
    ("framing", "body"),
    [(b"", b""), (b"content-length: 3\r\n", b"abc"), (b"transfer-encoding: chunked\r\n", b"1\r\na\r\n2\r\nbc\r\n0\r\n\r\n")],
)
async def test_a_request_that_offers_another_protocol_is_answered_by_this_one(framing, body, size):
    """As each POST of Java's HttpClient."""
    async with front() as one:
        wire = await one.wire()
        head = HEAD + b"connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: AAEA\r\n" + framing + b"\r\n"
        sent = (head + body) * 2 + GET
        for start in range(0, len(sent), size):
            wire.say(sent[start : start + size])
        content = b"abc" if body else b""
        assert [(await wire.answer()).body for _ in range(3)] == [content, content, b""]
        assert [request.body for request in one.asked] == [content, content, b""]


@pytest.mark.parametrize("sent", [post(b"x"), HEAD + b"content-length: 99999999\r\n\r\n", HEAD + b"expect: coffee\r\n\r\n"])
@pytest.mark.parametrize("answer", [echo, forever_failing])
async def test_every_response_has_the_clients_own_id_for_its_request(sent, answer):
    async with front(answer) as one:
        line, rest = sent.split(b"\r\n", 1)
        for name in (b"mine", b"caf\xe9"):
            found = await one.ask(line + b"\r\nX-Request-Id: " + name + b"\r\n" + rest)
            assert found.headers["x-request-id"] == name.decode("latin-1")
        answer = await one.ask(sent)
        assert ("x-request-id" in answer.headers) == (answer.status >= 400)  # an error gets an id from the server


ORIGIN = "https://chat.example.org"


@pytest.mark.parametrize(("allowed", "may_read"), [([], False), ([ORIGIN], True), (["*"], True), (["https://example.org"], False)])
async def test_scripts_of_a_website_may_read_responses_where_the_settings_say_so(allowed, may_read):
    asked = {b"origin": ORIGIN.encode(), b"access-control-request-method": b"POST", b"access-control-request-headers": b"x-a, b"}
    granted = fixed_headers(list(asked.items()), frozenset(origin.encode() for origin in allowed))
    assert dict(granted).get(b"access-control-allow-origin") == (ORIGIN.encode() if may_read else None)
    assert dict(granted).get(b"access-control-allow-headers") == (b"x-a, b" if may_read else None)
    assert ((b"vary", b"origin") in granted) == bool(allowed)


# -- refusals

BAD = {
    "both lengths": (HEAD + b"content-length: 3\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", 400),
    "both lengths, the other way": (HEAD + b"transfer-encoding: chunked\r\ncontent-length: 3\r\n\r\n0\r\n\r\n", 400),
    "two lengths": (HEAD + b"content-length: 3\r\ncontent-length: 4\r\n\r\nabcd", 400),
    "one length twice": (HEAD + b"content-length: 3\r\ncontent-length: 3\r\n\r\nabc", 400),
    "a list of lengths": (HEAD + b"content-length: 3, 3\r\n\r\nabc", 400),
    "a signed length": (HEAD + b"content-length: +3\r\n\r\nabc", 400),
    "a negative length": (HEAD + b"content-length: -1\r\n\r\n", 400),
    "an empty length": (HEAD + b"content-length:\r\n\r\n", 400),
    "a hexadecimal length": (HEAD + b"content-length: 0x3\r\n\r\nabc", 400),
    "a length beyond 64 bits": (HEAD + b"content-length: 99999999999999999999\r\n\r\n", 400),
    "chunked twice": (HEAD + b"transfer-encoding: chunked, chunked\r\n\r\n0\r\n\r\n", 400),
    "chunked in two lines": (HEAD + b"transfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", 400),
    "chunked, then nothing": (HEAD + b"transfer-encoding: chunked\r\ntransfer-encoding: identity\r\n\r\n0\r\n\r\n", 400),
    "another coding": (HEAD + b"transfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 400),
    "no coding": (HEAD + b"transfer-encoding: identity\r\n\r\nabc", 400),
    "a coding in disguise": (HEAD + b"transfer-encoding: xchunked\r\n\r\n0\r\n\r\n", 400),
    "a coding behind a tab": (HEAD + b"transfer-encoding:\x0bchunked\r\n\r\n0\r\n\r\n", 400),
    "chunks in HTTP/1.0": (b"POST / HTTP/1.0\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", 400),
    "a chunk size in disguise": (CHUNKED + b"0x1\r\na\r\n0\r\n\r\n", 400),
    "a chunk size behind a space": (CHUNKED + b" 1\r\na\r\n0\r\n\r\n", 400),
    "a chunk size beyond 64 bits": (CHUNKED + b"fffffffffffffffff\r\n", 400),
    "a chunk longer than it says": (CHUNKED + b"1\r\nab\r\n0\r\n\r\n", 400),
    "chunks with bare line feeds": (CHUNKED + b"1\na\n0\n\n", 400),
    "a head with bare line feeds": (b"GET / HTTP/1.1\nhost: a\n\n", 400),
    "a name behind a space": (b"GET / HTTP/1.1\r\n host: a\r\n\r\n", 400),
    "a space before the colon": (HEAD + b"content-length : 3\r\n\r\nabc", 400),
    "a folded header": (HEAD + b"x: a\r\n b\r\n\r\n", 400),
    "NUL in a value": (HEAD + b"x: a\0b\r\n\r\n", 400),
    "NUL in a name": (HEAD + b"x\0: a\r\n\r\n", 400),
    "NUL in the target": (b"GET /\0 HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "a carriage return in a value": (HEAD + b"x: a\rb\r\n\r\n", 400),
    "a control character in a value": (HEAD + b"x: a\x01b\r\n\r\n", 400),
    "a byte beyond ASCII in the target": (b"GET /\xff HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "a byte beyond ASCII in a name": (HEAD + b"\xff: a\r\n\r\n", 400),
    "no name": (HEAD + b": a\r\n\r\n", 400),
    "no host": (b"GET / HTTP/1.1\r\n\r\n", 400),
    "two hosts": (b"GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n", 400),
    "a fragment": (b"GET /#a HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "a target that is no path": (b"GET a HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "a method that there is not": (b"FETCH / HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "a method in lower case": (b"get / HTTP/1.1\r\nhost: a\r\n\r\n", 400),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400),
    "the preface of HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    "HTTP/1.2": (b"GET / HTTP/1.2\r\nhost: a\r\n\r\n", 400),
    "HTTP/2.0": (b"GET / HTTP/2.0\r\nhost: a\r\n\r\n", 505),
    "HTTP/0.9": (b"GET /\r\n\r\n", 505),
    "a proxy's task": (b"CONNECT a:1 HTTP/1.1\r\nhost: a\r\n\r\n", 501),
    "another expectation": (HEAD + b"expect: coffee\r\n\r\n", 417),
    "a body beyond the limit": (HEAD + b"content-length: 8388609\r\n\r\n", 413),
    "chunks beyond the limit": (CHUNKED + b"100000\r\n%b\r\n" % bytes(2**20) * 9, 413),
    "a header beyond the limit": (HEAD + b"x: " + b"y" * 40_000 + b"\r\n\r\n", 431),
    "headers beyond the limit": (HEAD + b"x: y\r\n" * 8000 + b"\r\n", 431),
    "a target beyond the limit": (b"GET /" + b"y" * 40_000 + b" HTTP/1.1\r\nhost: a\r\n\r\n", 431),
    "a head without end": (HEAD + b"x: " + b"y" * 100_000, 431),
    "a target without end": (b"GET /" + b"y" * 100_000, 431),
    "empty lines without end": (b"\r\n" * 50_000, 431),
    "trailers beyond the limit": (CHUNKED + b"0\r\n" + b"x: y\r\n" * 8000 + b"\r\n", 431),
    "a trailer without end": (CHUNKED + b"0\r\nx: " + b"y" * 100_000, 400),
    "an endless word about a chunk": (CHUNKED + b"1;" + b"y" * 100_000, 400),
}


@pytest.mark.parametrize("case", BAD)
@pytest.mark.promise("S2")
async def test_what_is_not_plain_http_is_refused_at_once(case, caplog):
    sent, status = BAD[case]
    async with front() as one:
        wire = await one.wire()
        wire.say(sent)
        assert await until(lambda: bool(one.counts)) < 0.05
        answer = await wire.answer()
        assert answer.status == status and answer.headers["connection"] == "close"
        error = json.loads(answer.body)["error"]
        assert error["type"] in {"invalid_request_error", "server_error"} and error["message"] and [error["code"]] == one.counts
        wire.say(GET)
        assert await wire.ended() == b"" and one.asked == [], "nothing is answered behind a refusal"
    assert not caplog.records


@pytest.mark.promise("S2")
async def test_a_body_that_is_too_long_is_refused_before_it_is_sent():
    async with front() as one:
        answer = await one.ask(HEAD + b"content-length: 99999999\r\nexpect: 100-continue\r\n\r\n")
        assert answer.status == 413 and one.asked == []


async def test_tiny_chunks_and_pipelined_requests_are_held_as_bytes_not_as_objects():
    async with front(forever) as one:
        before = sys.getallocatedblocks()
        wire = await one.wire()
        wire.say(CHUNKED, b"2\r\nxy\r\n" * 500_000)
        (connection,) = one.server._connections
        await until(lambda: connection._parser.body_bytes == 1_000_000)
        assert sys.getallocatedblocks() - before < 50_000
        for _ in range(10):
            (await one.wire()).say(GET * 8000)
        await until(lambda: len(one.asked) == 10)
        assert sys.getallocatedblocks() - before < 150_000


async def test_a_client_that_still_sends_can_read_why_it_is_refused():
    """Closing at once would make the kernel answer its bytes with a reset, which takes the refusal from it."""
    async with front() as one:
        for _ in range(20):
            wire = await one.wire()
            wire.say(HEAD + b"content-length: 50000000\r\n\r\n", b"x" * 3_000_000)
            await wire.writer.drain()
            assert (await wire.answer()).status == 413
            wire.say(b"x" * 1_000_000)


async def test_one_client_too_many_is_told_so():
    async with front(limits=LIMITS._replace(max_connections=2)) as one:
        assert [(await one.ask(GET)).status for _ in range(3)] == [200, 200, 503]
        assert await one.wires[2].ended() == b""
        one.wires[0].leave()
        await until(lambda: one.server.connections == 1)
        assert (await one.ask(GET)).status == 200 and one.counts == ["connections_full"]


# -- slow clients


@pytest.mark.parametrize(
    ("sent", "codes"),
    [
        (b"GET / HT", ["slow_header"]),
        (b"\r\n", ["slow_header"]),
        (HEAD + b"content-length: 9\r\n\r\n", ["slow_body"]),
        (HEAD + b"content-length: 9\r\n\r\nabc", ["slow_body"]),
        (CHUNKED + b"1\r\n", ["slow_body"]),
        (GET + b"GET / HT", []),
    ],
)
@in_virtual_time
@pytest.mark.promise("S2")
async def test_a_client_that_stops_in_the_middle_is_cut_off(sent, codes):
    async with front(limits=SHORT) as one:
        answer = await one.ask(sent)
        assert answer.status == (408 if codes else 200) and all(code.encode() in answer.body for code in codes)
        assert await one.wires[0].ended() == b"" and one.counts == codes


@pytest.mark.parametrize("start", [b"GET /", HEAD + b"content-length: 9999\r\n\r\n"])
@in_virtual_time
@pytest.mark.promise("S2")
async def test_dripping_does_not_move_the_deadline(start):
    async with front(limits=SHORT) as one:
        wire = await one.wire()
        wire.say(start)
        answering, drops = asyncio.create_task(wire.answer()), 0
        while not answering.done():
            wire.say(b"x")
            drops += 1
            await asyncio.sleep(0.02)
        assert drops < 50 and answering.result().status == 408


@in_virtual_time
async def test_a_body_that_comes_slowly_but_surely_and_a_slow_handler_are_waited_for():
    async def slow(request, response):
        await asyncio.sleep(0.5)
        response.send(200, [], request.body)

    async with front(slow, SHORT) as one:
        wire = await one.wire()
        wire.say(HEAD + b"content-length: 4000\r\n\r\n")
        for _ in range(8):
            wire.say(b"x" * 500)
            await asyncio.sleep(0.1)  # 5 kB/s, where 1 is asked for; 0.8 s, where a window has 0.2
        assert len((await wire.answer()).body) == 4000


@in_virtual_time
async def test_a_silent_client_is_closed_without_a_response():
    async with front(limits=SHORT) as one:
        fresh, kept = await one.wire(), await one.wire()
        kept.say(GET)
        await kept.answer()
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        assert await fresh.ended() == b"" and 0.15 < loop.time() - start_s < 0.35, "as long as a head"
        assert await kept.ended() == b"" and loop.time() - start_s > 0.35, "as long as keepalive_timeout_s"
        assert one.counts == []


async def test_without_a_time_for_idle_connections_each_response_announces_the_close():
    async with front(echo, LIMITS._replace(keepalive_timeout_s=0)) as one:
        wire = await one.wire()
        wire.say(GET)
        assert b"connection: close\r\n" in await wire.ended()


async def test_a_writer_waits_for_a_slow_reader_but_not_for_one_that_has_stopped():
    written = []

    async def flood(request, response):
        response.start(200, [])
        for _ in range(300):
            await response.write(b"x" * 100_000)
            written.append(100_000)
        response.end()

    async with front(flood) as one:
        wire = await one.wire()
        wire.stop_reading()
        wire.say(GET)
        await until(lambda: len(written) > 0)
        assert sum(await settled(written.copy)) < 15_000_000, "kernel buffers hold a few MB, we hold 64 kB"
        wire.read_on()
        assert len((await wire.answer()).body) == 30_000_000
    async with front(flood, SHORT) as one:
        wire = await one.wire()
        wire.stop_reading()
        wire.say(GET)
        await until(lambda: one.counts == ["slow_reader", "client_left"] and one.server.connections == 0)


@in_virtual_time
async def test_senders_of_halves_take_nothing_from_the_others():
    """100 partial heads and 100 partial bodies: all are cut off in time, and complete requests are answered meanwhile."""
    async with front(limits=LIMITS._replace(header_timeout_s=1.0, body_timeout_s=1.0)) as one:
        for index in range(200):
            (await one.wire()).say(b"GET / HTTP/1.1\r\nx-" if index % 2 else HEAD + b"content-length: 99\r\n\r\nabc")
        halves, good = one.wires[:], await one.wire()
        good.say(GET)
        assert (await good.answer()).status == 200 and one.counts == []
        assert [(await wire.answer()).status for wire in halves] == [408] * 200
        assert one.counts.count("slow_header") == one.counts.count("slow_body") == 100


@pytest.mark.linux
async def test_five_hundred_idle_connections_hold_at_most_20_mb():
    async with front() as one:
        await one.ask(GET)
        before = resident_bytes("VmRSS")
        sockets = [socket.create_connection((HOST, one.port)) for _ in range(500)]
        for each in sockets:
            each.sendall(GET)
        await until(lambda: len(one.asked) == 501)
        assert resident_bytes("VmRSS") - before <= 20e6
        for each in sockets:
            each.close()


# -- clients that leave


@pytest.mark.parametrize("how", ["reset", "close", "half"])
@pytest.mark.parametrize("stream", [False, True])
async def test_a_handler_is_cancelled_when_its_client_leaves(how, stream):
    cancelled = []

    async def wait(request, response):
        if stream:
            response.start(200, [])
            await response.write(b"x")
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.append(response.ended)
            response.end() if stream else response.send(200, [], b"to nobody")
            raise

    async with front(wait) as one:
        wire = await one.wire()
        wire.say(GET * 3)
        await until(lambda: len(one.asked) == 1)
        {"reset": wire.leave, "close": wire.writer.close, "half": wire.writer.write_eof}[how]()
        assert await until(lambda: cancelled == [True]) < 0.1
        await until(lambda: one.server.connections == 0)
        assert one.counts == ["client_left"] and len(one.asked) == 1, "what was pipelined behind it is not begun"


async def test_work_behind_the_answer_is_not_cancelled():
    gate, done = asyncio.Event(), []

    async def settle(request, response):
        response.send(200, [], b"")
        await gate.wait()
        done.append(request.path)

    async with front(settle) as one:
        wire = await one.wire()
        for _ in range(2):
            wire.say(GET)
            await wire.answer()
        wire.leave()
        await until(lambda: one.server.connections == 0)
        gate.set()
        await until(lambda: done == ["/", "/"])
        assert one.counts == []


@pytest.mark.promise("R2")
async def test_a_thousand_clients_that_leave_leave_nothing_behind():
    running = 0

    async def count(request, response):
        nonlocal running
        running += 1
        try:
            if running % 2:
                response.start(200, [])
                await response.write(b"x" * 1000)
            await asyncio.Event().wait()
        finally:
            running -= 1

    async with front(count) as one:
        tasks = len(asyncio.all_tasks())
        for _ in range(10):
            wires = [await one.wire() for _ in range(100)]
            for wire in wires:
                wire.say(GET)
            await until(lambda: running == 100)
            for wire in wires:
                wire.leave()
            await until(lambda: running == one.server.connections == 0)
        assert one.counts == ["client_left"] * 1000 and len(asyncio.all_tasks()) == tasks


async def test_an_answer_goes_out_to_a_client_that_has_ended_its_half_behind_it():
    async with front(lambda request, response: big(response)) as one:
        wire = await one.wire()
        wire.say(GET * 5)
        await until(lambda: len(one.asked) > 0)
        wire.writer.write_eof()
        assert len((await wire.answer()).body) == 2**20


# -- handlers that fail


async def test_a_handler_that_fails_is_a_500_that_tells_nothing(caplog):
    async def fail(request, response):
        if request.body:
            raise KeyError("a prompt that nobody may read")

    async with front(fail) as one:
        wire = await one.wire()
        for body in (b"raise", b"", b"raise"):
            wire.say(post(body))
            answer = await wire.answer()
            assert answer.status == 500 and json.loads(answer.body)["error"]["code"] == "handler_failed"
            assert b"prompt" not in answer.body and b"Traceback" not in answer.body
        assert one.counts == ["handler_failed"] * 3
    assert "KeyError at" in caplog.text and "test_server.py" in caplog.text and "prompt" not in caplog.text
    assert {record.levelno for record in caplog.records} == {logging.ERROR}


@pytest.mark.parametrize("how", ["raises", "stops", "aborts"])
async def test_a_stream_that_is_broken_off_does_not_look_whole(how):
    async def half(request, response):
        response.start(200, [])
        await response.write(b"half")
        if how == "raises":
            raise OSError("gone")
        if how == "aborts":
            response.abort()

    async with front(half) as one:
        assert not (await one.ask(GET)).whole
        await until(lambda: one.server.connections == 0)
        assert one.counts == ([] if how == "aborts" else ["handler_failed"])


async def test_an_answer_is_begun_once():
    async def twice(request, response):
        for early in (response.end, lambda: response.write(b"x").send(None)):
            with pytest.raises(RuntimeError, match="not been started"):
                early()
        response.send(200, [], b"once")
        for late in (lambda: response.send(200, [], b"twice"), lambda: response.start(200, [])):
            with pytest.raises(RuntimeError, match="started already"):
                late()

    async with front(twice) as one:
        assert (await one.ask(GET)).body == b"once" and one.counts == []


# -- the end


@pytest.mark.long
async def test_a_drain_ends_what_is_under_way_and_takes_nothing_new():
    gate = asyncio.Event()

    async def gated(request, response):
        response.start(200, [])
        await response.write(b"half ")
        await gate.wait()
        await response.write(b"whole")
        response.end()

    async with front(gated) as one:
        working, idle, late = [await one.wire() for _ in range(3)]
        working.say(GET)
        await until(lambda: len(one.asked) == 1)
        draining = asyncio.create_task(one.server.drain(5.0))
        await asyncio.sleep(0)
        with pytest.raises(ConnectionRefusedError):
            await one.wire()
        late.say(GET)
        await until(lambda: len(one.asked) == 2)
        gate.set()
        answers = [await working.answer(), await late.answer()]
        assert [answer.body for answer in answers] == [b"half whole"] * 2
        assert answers[1].headers["connection"] == "close", "asked in the drain"
        assert await idle.ended() == await working.ended() == b""
        await draining
        assert one.server.connections == 0 and one.counts == []


async def test_a_drain_that_takes_too_long_cuts_the_rest():
    async with front(forever) as one:
        wire = await one.wire()
        wire.say(GET)
        await until(lambda: len(one.asked) == 1)
        await one.server.drain(0.05)
        assert await wire.ended() == b"" and one.counts == ["drain_cut", "cut"]


@pytest.mark.promise("S2")
async def test_bodies_beyond_the_memory_of_all_requests_are_refused_before_they_are_sent():
    async def hold(request, response):
        await asyncio.Event().wait()

    async with front(hold, LIMITS._replace(max_queue_bytes=100_000)) as one:
        whole, half, refused, small = wires = [await one.wire() for _ in range(4)]
        whole.say(post(b"x" * 40_000))
        half.say(post(b"x" * 50_000)[:-1])
        await until(lambda: one.server.body_bytes == 89_999)
        refused.say(post(b"x" * 20_000)[:-20_000])
        answer = await refused.answer()
        assert answer.status == 429 and b"limits.max_queue_mb" in answer.body
        small.say(post(b"x" * 15_000))
        await until(lambda: len(one.asked) == 2)
        for wire in wires:
            wire.leave()
        await until(lambda: one.server.body_bytes == 0)


@pytest.mark.linux
async def test_a_connection_ends_when_its_client_acknowledges_nothing():
    async with front(None) as one:
        await one.wire()
        await until(lambda: one.server.connections == 1)
        [connection] = one.server._connections
        assert connection.transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) > 0


@pytest.mark.parametrize("size", [1, 7, 100])
async def test_comments_are_dropped_wherever_a_stream_is_split(size):
    stream = b': keep-alive\n\nevent: a\n: note\ndata: {"a":1}\n\n: cost-credits 1\n\ndata: [DONE]\n\n'

    async def answer(request, response):
        response.drops_comments = True
        response.start(200, [(b"content-type", b"text/event-stream")])
        for start in range(0, len(stream), size):
            response.write_now(stream[start : start + size])
        response.end()

    async with serving(answer) as (client, url):
        with await client.request("GET", url) as reply:
            assert re.fullmatch(rb'\n+event: a\ndata: {"a":1}\n\n+data: \[DONE]\n\n', await reply.body(1000))
