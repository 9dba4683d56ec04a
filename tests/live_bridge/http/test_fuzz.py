"""Fuzzing: what a strict parser of our own would not read alike is refused; nothing hidden in a body becomes a request."""

import asyncio
import random
import re
from typing import NamedTuple

import h11
import pytest

from live_bridge.http.client import ClientConnection, ClientResponse, HttpClient
from live_bridge.http.parser import SLICE_BYTES, Refusal, RequestParser
from live_bridge.http.types import FRAMING, LIMITS, HttpError
from tests.live_bridge.http.raw_sockets import CHUNKED, HEAD, chunked, front, post, until

HIDDEN = b"GET /hidden HTTP/1.1\r\nhost: a\r\n\r\n"
"""What a smuggler wants to be taken for a request."""


class Seen(NamedTuple):
    method: str
    path: str
    query: str
    headers: list[tuple[bytes, bytes]]
    body: bytes


def read(pieces, limits=LIMITS):
    """Read with ours: requests, and the status of the refusal, 0 for none."""
    found = []
    incoming = RequestParser(limits, lambda request, keep, old: found.append(request))
    status = 0
    try:
        for piece in pieces:
            for index in range(0, len(piece), SLICE_BYTES):
                incoming.feed(piece[index : index + SLICE_BYTES])
    except Refusal as refusal:
        status = refusal.status
    return [Seen(one.method, one.path, one.query, one.headers, one.body) for one in found], status


FIELD = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+:[\x20-\x7e\x80-\xff\t\x0c]*\r\n"
REQUEST = re.compile(rb"[\r\n]*([A-Z-]+) +([\x21-\x7e]+) +HTTP/1\.[01]\r\n((?:" + FIELD + rb")*)\r\n")
CHUNK = re.compile(rb"([0-9A-Fa-f]{1,16})(?:;[\x20-\x7e\x80-\xff\t]*)?\r\n")
TRAILERS = re.compile(rb"(?:" + FIELD + rb")*\r\n")


def strictly(text):
    """Read by the letter of RFC 9112, with nothing of ours: the requests up to the first foul or unfinished one."""
    found, index = [], 0
    while head := REQUEST.match(text, index):
        lines = [line.split(b":", 1) for line in head[3].split(b"\r\n")[:-1]]
        headers = [(name.lower(), value.strip(b" \t")) for name, value in lines]
        index, body = head.end(), b""
        match [pair for pair in headers if pair[0] in {b"content-length", b"transfer-encoding"}]:
            case []:
                pass
            case [(b"content-length", size)] if re.fullmatch(rb"[0-9]{1,18}", size) and index + int(size) <= len(text):
                body = text[index : index + int(size)]
                index += int(size)
            case [(b"transfer-encoding", coding)] if coding.lower() == b"chunked":
                while (chunk := CHUNK.match(text, index)) and (size := int(chunk[1], 16)):
                    index = chunk.end() + size + 2
                    if text[index - 2 : index] != b"\r\n":
                        return found
                    body += text[chunk.end() : index - 2]
                end = chunk and TRAILERS.match(text, chunk.end())
                if not end:
                    return found
                index = end.end()
            case _:
                return found
        path, _, query = head[2].decode().partition("?")
        found.append(Seen(head[1].decode(), path, query, headers, body))
    return found


def by_h11(text):
    """Read with h11, which refuses less."""
    connection, found = h11.Connection(h11.SERVER), []
    connection.receive_data(text)
    try:
        while True:
            event = connection.next_event()
            if isinstance(event, h11.Request):
                path, _, query = event.target.decode().partition("?")
                head, body = (event.method.decode(), path, query, [(name, value) for name, value in event.headers]), b""
            elif isinstance(event, h11.Data):
                body += event.data
            elif isinstance(event, h11.EndOfMessage):
                found.append(Seen(*head, body))
                if connection.their_state is h11.MUST_CLOSE:
                    return found
                connection.send(h11.Response(status_code=204, headers=[]))
                connection.send(h11.EndOfMessage())
                connection.start_next_cycle()
            else:
                return found
    except h11.ProtocolError:
        return found


def alike(found):
    """Write alike what readers may write otherwise: the transfer coding, and a wish for another protocol, which ours drops."""
    coding = b"transfer-encoding"
    return [
        one._replace(
            headers=[(name, value.lower() if name == coding else value) for name, value in one.headers if name != b"upgrade"]
        )
        for one in found
    ]


def cut(chance, text):
    """Cut anywhere."""
    places = sorted(chance.choices(range(len(text) + 1), k=chance.choice([0, 1, 2, 5, 30])))
    return [text[start:end] for start, end in zip([0, *places], [*places, len(text)], strict=True) if start < end]


def some_fields(chance):
    """Headers by the rules."""
    names = ["x-" + "".join(chance.choices("aB0!#$%&'*+.^_|~-", k=chance.randrange(1, 6))) for _ in range(chance.randrange(4))]
    return [(name.encode(), "".join(chance.choices('aZ09 ,;:="()\t\\/{}é', k=chance.randrange(12))).encode()) for name in names]


def written(chance, first, fields, body):
    """A message as it travels, its body by length or in chunks; and its headers as they are meant."""
    pieces = [body[index : index + 40] for index in range(0, len(body), 40)]
    how = chance.choice([(b"Content-Length", b"%d" % len(body)), (b"transfer-encoding", b"Chunked")])
    fields = [*fields, how]
    text = first + b"".join(b"%b:%b%b\r\n" % (name, chance.choice([b"", b" ", b"\t "]), value) for name, value in fields)
    headers = [(name.lower(), value.strip(b" \t")) for name, value in fields]
    return text + b"\r\n" + (body if how[1].isdigit() else chunked(*pieces)), headers


def some_requests(chance, most=4):
    """Requests by the rules, with hidden ones in their bodies; and how they are meant."""
    text, meant = b"", []
    for _ in range(chance.randrange(1, most + 1)):
        method = chance.choice(["GET", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"])
        path = "/" + "".join(chance.choices("/ab.%=&~:@[|", k=chance.randrange(9)))
        query = chance.choice(["", "a=b?c", "?/%"])
        body = b"".join(chance.choices([HIDDEN, b"\r\n", b"0\r\n\r\n", b"{}", chance.randbytes(20)], k=chance.randrange(4)))
        first = f"{method} {path}{'?' if query else ''}{query} HTTP/1.1\r\n".encode()
        wish = chance.choice([[], [], [(b"Connection", b"Upgrade, HTTP2-Settings"), (b"Upgrade", b"h2c")]])
        one, headers = written(chance, first, [(b"Host", b"a"), *some_fields(chance), *wish], body)
        text += one
        meant.append(Seen(method, path, query, headers, body))
    return text, meant


TRICKS = [
    b"Content-Length: %d\r\nContent-Length: %d\r\n",
    b"Content-Length: %d\r\nTransfer-Encoding: chunked\r\n",
    b"Transfer-Encoding: chunked\r\nContent-Length: %d\r\n",
    b"Content-Length: %d\r\nTransfer-Encoding: xchunked\r\n",
    b"Transfer-Encoding: xchunked\r\n",
    b"Transfer-Encoding: chunked\r\nTransfer-Encoding: x\r\n",
    b"Transfer-Encoding: chunked, identity\r\n",
    b"Transfer-Encoding: identity, chunked\r\n",
    b"Transfer-Encoding:\x0bchunked\r\n",
    b"Transfer-Encoding: \x00chunked\r\n",
    b"Transfer-Encoding: chunked\x00\r\n",
    b'Transfer-Encoding: "chunked"\r\n',
    b"Transfer-Encoding : chunked\r\nContent-Length: %d\r\n",
    b" Transfer-Encoding: chunked\r\nContent-Length: %d\r\n",
    b"X: y\r\n Transfer-Encoding: chunked\r\nContent-Length: %d\r\n",
    b"X: y\nTransfer-Encoding: chunked\r\nContent-Length: %d\r\n",
    b"X: y\rTransfer-Encoding: chunked\r\nContent-Length: %d\r\n",
    b"Transfer\xc4\xb0-Encoding: chunked\r\nContent-Length: 0%d\r\nContent-Length : 1\r\n",
    b"Content-Length: %d, %d\r\n",
    b"Content-Length: +%d\r\n",
    b"Content-Length: 0x%x\r\n",
    b"Content-Length: %d \r\nContent-Length:\r\n",
    b"Content-Length: 1_%d\r\n",
    b"Content-Length: 1844674407370955161%d\r\n",
    b"Content_Length: %d\r\nTransfer-Encoding: gzip\r\n",
]


def some_trick(chance):
    """A request whose end can be told in two ways: with one of them, a hidden request follows it."""
    before = chance.choice([b"0\r\n\r\n", b"", b"1\r\nx\r\n0\r\n\r\n"])
    trick = chance.choice(TRICKS)
    sizes = chance.choices([len(before), len(before + HIDDEN), 0], k=trick.count(b"%"))
    return HEAD + trick % tuple(sizes) + b"\r\n" + before + HIDDEN


def spoilt(chance, text):
    """Change, lose or add some bytes."""
    odd = [b"\r\n", b"\n", b"\r", b" ", b"\0", b"0\r\n\r\n", b"chunked", HIDDEN, b"Content-Length: 3\r\n", b""]
    odd += [bytes([byte]) for byte in b"\t:,;0129afAF/xX\x0b\x7f\xff-"]
    for _ in range(chance.choice([1, 1, 2, 5, 20])):
        index = chance.randrange(len(text) + 1)
        more = chance.choice([*odd, text[chance.randrange(len(text) + 1) :][: chance.randrange(40)]])
        text = text[:index] + more + text[index + chance.choice([0, 1, 1, 3]) :]
    return text


def check_plain(seed):
    """Requests by the rules are read as they are meant."""
    chance = random.Random(seed)
    text, meant = some_requests(chance)
    found, status = read(cut(chance, text))
    assert alike(found) == alike(strictly(text)) == alike(by_h11(text)) == alike(meant) and not status


def check_trick(seed):
    """A trick is refused, and nothing behind it is read."""
    chance = random.Random(seed)
    text, meant = some_requests(chance)
    found, status = read(cut(chance, text + some_trick(chance) + some_requests(chance)[0]))
    assert alike(found) == alike(meant) and status in {400, 413, 431}


def check_foul(seed):
    """Of spoilt requests, ours reads none that the strict parser does not read alike, wherever they are cut."""
    chance = random.Random(seed)
    text = spoilt(chance, some_requests(chance)[0])
    (found, status), (uncut, refused) = read(cut(chance, text)), read([text])
    assert found == uncut and alike(found) == alike(strictly(text))[: len(found)]
    theirs = by_h11(text)
    assert alike(found)[: len(theirs)] == alike(theirs)[: len(found)]
    assert status or not refused


CHECKS = [check_plain, check_trick, check_foul]


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.promise("S2")
@pytest.mark.long
def test_mutated_requests_hide_nothing(check):
    for seed in range(300):
        check(seed)


@pytest.mark.slow
@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.promise("S2")
def test_a_hundred_thousand_requests_hide_nothing(check):
    for seed in range(100_000, 200_000):
        check(seed)


def test_the_strict_parser_finds_what_is_hidden_from_the_lenient():
    """The check can fail: one who takes the length where both are given would see the hidden request."""
    text = HEAD + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n" + HIDDEN
    assert strictly(text) == []
    assert [seen.path for seen in strictly(text.replace(b"Transfer-Encoding: chunked\r\n", b""))] == ["/", "/hidden"]


@pytest.mark.parametrize(
    ("request_of", "most", "status"),
    [
        (lambda word: HEAD + b"x: " + word + b"\r\n\r\n", 2000, 431),
        (lambda word: b"GET /" + word + b" HTTP/1.1\r\nhost: a\r\n\r\n", 2000, 431),
        (post, 5000, 413),
        (lambda word: CHUNKED + chunked(word), 5000, 413),
    ],
)
def test_limits_hold_wherever_a_request_is_cut(request_of, most, status):
    for seed in range(50):
        chance = random.Random(seed)
        pieces = cut(chance, request_of(b"y" * chance.choice([100, most - 100])))
        assert len(read(pieces, LIMITS._replace(max_header_bytes=2000, max_body_bytes=5000))[0]) == 1
        pieces = cut(chance, request_of(b"y" * chance.choice([most + 1, 20_000])))
        assert read(pieces, LIMITS._replace(max_header_bytes=2000, max_body_bytes=5000)) == ([], status)


# -- over sockets


async def exchange(one, pieces):
    wire = await one.wire()
    for piece in pieces:
        wire.say(piece)
        await asyncio.sleep(0)
    found = await wire.ended()
    wire.leave()
    return found


async def volley(one, seeds):
    """Send requests of all kinds, one connection for each seed; those by the rules are all answered."""
    for seed in seeds:
        chance = random.Random(seed)
        text, meant = some_requests(chance)
        if seed % 3:
            text = text + some_trick(chance) if seed % 3 == 1 else spoilt(chance, text).replace(b"/hidden", b"/viewed")
        pieces = list(cut(chance, text + b"GET /last HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"))
        found = await exchange(one, pieces) or await exchange(one, pieces)  # after a stall, the server closes an unused connection
        assert found.startswith(b"HTTP/1.1 ") and b"Traceback" not in found
        assert seed % 3 or found.count(b"HTTP/1.1 200 OK") == len(meant) + 1


async def shoot(seeds, caplog):
    tracebacks = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: tracebacks.append(context))

    async def echo(request, response):
        assert request.path != "/hidden"
        response.start(200, [])
        await response.write(request.body)
        response.end()

    impatient = LIMITS._replace(
        header_timeout_s=0.3, body_timeout_s=0.3, keepalive_timeout_s=0.5
    )  # half a request may never be completed
    for limits, some in ((LIMITS, [seed for seed in seeds if seed % 3 == 0]), (impatient, [seed for seed in seeds if seed % 3])):
        async with front(echo, limits) as one:
            await asyncio.gather(*(volley(one, some[start::20]) for start in range(20)))
            await until(lambda one=one: one.server.connections == 0)
            assert "handler_failed" not in one.counts
    assert tracebacks == [] and not caplog.records


async def test_volleys_over_sockets_leave_no_traceback(caplog):
    await shoot([*range(200), 24236], caplog)  # the last one goes on sending behind a request that ends its connection


@pytest.mark.slow
@pytest.mark.promise("S2")
def test_a_hundred_thousand_requests_over_sockets_leave_no_traceback(caplog):
    asyncio.run(shoot(range(10_000, 60_000), caplog))


# -- answers


class NullTransport:
    """A transport that goes nowhere."""

    closed = False

    def abort(self):
        self.closed = True

    def is_closing(self):
        return self.closed

    def get_write_buffer_size(self):
        return 0

    def pause_reading(self): ...


async def hear(pieces):
    """Read an answer with our client; its error, where it is broken."""
    line, transport = ClientConnection(HttpClient(), ("http://a:80", None)), NullTransport()
    line.connection_made(transport)
    line._reply = reply = ClientResponse(line, "POST", "http://a/")
    for piece in pieces:
        if not transport.closed:
            line.data_received(piece)
    line.eof_received()
    line.connection_lost(None)
    try:
        body = await reply.body(10**6)
        return reply.status, [pair for pair in reply.headers if pair[0] not in FRAMING], body
    except HttpError as error:
        return str(error)


def answer_by_h11(text):
    """Read an answer with h11; None where it is broken."""
    connection, head, body = h11.Connection(h11.CLIENT), None, b""
    connection.send(h11.Request(method="POST", target="/", headers=[("host", "a")]))
    connection.send(h11.EndOfMessage())
    connection.receive_data(text)
    connection.receive_data(b"")
    try:
        while not isinstance(event := connection.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                head = event.status_code, [pair for pair in event.headers if pair[0] not in FRAMING]
            elif isinstance(event, h11.Data):
                body += event.data
    except h11.ProtocolError:
        return None
    return *head, body


async def test_mutated_answers_are_read_as_written_or_broken():
    for seed in range(300):
        chance = random.Random(seed)
        status, body = chance.choice([200, 201, 302, 404, 599]), chance.randbytes(chance.randrange(100))
        text, headers = written(chance, b"HTTP/1.1 %d x\r\n" % status, some_fields(chance), body)
        assert await hear(cut(chance, text)) == answer_by_h11(text) == (status, headers[:-1], body), seed
        assert isinstance(await hear(cut(chance, text[: chance.randrange(len(text))])), str), "one cut short is not whole"
        text = spoilt(chance, text)
        found = await hear(cut(chance, text))
        assert isinstance(found, str) or found == await hear([text]), seed
        assert isinstance(found, str) or answer_by_h11(text) in (None, found), seed
