"""Requests to peers go to plain addresses in allowed networks, looked up once, and to nothing that only this node can reach."""

import asyncio
import ipaddress
import random
import time
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from live_bridge.http.server import Response
from live_bridge.http.types import ConnectFailed, Headers, Request
from live_bridge.identity import Identity
from live_bridge.peers.client import (
    CONNECT_S,
    SPECIAL,
    Address,
    AddressError,
    AddressPolicy,
    PeerClient,
    PeerUnavailableError,
    parse,
    system_resolve,
)
from live_bridge.peers.signing import MessageSigner, ReplayBounds, ReplayCache, SignedRequest
from tests.live_bridge.serving import serving

PUBLIC = "93.184.215.14"


class Names:
    """A resolver whose answers are written down; the last one stays."""

    def __init__(self, **answers: Sequence[Sequence[str]]) -> None:
        self.answers = {name.replace("_", "."): list(turns) for name, turns in answers.items()}
        self.asked: list[str] = []

    async def __call__(self, host: str, port: int) -> Sequence[str]:
        self.asked.append(host)
        if host not in self.answers:  # an IP address stands for itself
            ipaddress.ip_address(host)
            return [host]
        turns = self.answers[host]
        return turns.pop(0) if len(turns) > 1 else turns[0]


def guard(allow: Sequence[str], names: Names | None = None) -> AddressPolicy:
    return AddressPolicy(allow, most=10, timeout_s=1.0, resolve=names or Names())


def pin(guarded: AddressPolicy, url: str) -> str:
    return asyncio.run(guarded.resolve(url)).ip


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("http://10.0.0.5:9000", Address("http", "10.0.0.5", 9000)),
        ("http://10.0.0.5:9000/", Address("http", "10.0.0.5", 9000)),
        ("https://node-1.example.org", Address("https", "node-1.example.org", 443)),
        ("http://node", Address("http", "node", 80)),
        ("http://[2606:4700::1]:9000", Address("http", "2606:4700::1", 9000)),
        ("http://[::ffff:10.0.0.5]:9000", Address("http", "::ffff:10.0.0.5", 9000)),
    ],
)
def test_a_plain_address_is_read(url: str, address: Address) -> None:
    assert parse(url)._replace(host="") == address._replace(host="")
    assert parse(url).host == address.host or ipaddress.ip_address(parse(url).host) == ipaddress.ip_address(address.host)
    assert parse(parse(url).url) == parse(url), "its one form means the same"


NO_ADDRESSES = """
http:// http:/// http://:9000 //10.0.0.5 10.0.0.5:9000 http:10.0.0.5 http:/10.0.0.5 HTTP://10.0.0.5
file:///etc/passwd ftp://10.0.0.5 gopher://10.0.0.5 unix:///run/docker.sock javascript:alert(1) ws://10.0.0.5
http://user@10.0.0.5 http://user:word@10.0.0.5 http://10.0.0.5@169.254.169.254 http://10.0.0.5:80@169.254.169.254/
http://10.0.0.5/latest/meta-data http://10.0.0.5?x=1 http://10.0.0.5#x http://10.0.0.5/.. http://10.0.0.5\\@x
http://10.0.0.5:0 http://10.0.0.5:65536 http://10.0.0.5:080 http://10.0.0.5:-1 http://10.0.0.5:9000:1 http://a:
http://2130706433 http://0x7f000001 http://0x7f.0.0.1 http://0177.0.0.1 http://127.1 http://127.0.0.01
http://127.0.0.0x1 http://0 http://0x http://1.2.3.4.5 http://256.0.0.1 http://example.1 http://10.0.0.5.
http://[::1 http://::1 http://[] http://[::1%25eth0] http://[fe80::1%eth0] http://[1.2.3.4]x http://[:::]
http://-a.org http://a-.org http://a..org http://.org http://a_b.org http://exämple.org http://\uff11\uff12\uff17.0.0.1
http://%31.org http://a.org:8\u0660
""".split()
SPACED = ["", "http://a b.org", "http://a\n.org", "http://a.org\r\nHost: x", "http://a.org\0", " http://a.org", "http://a.org "]
LONG = [f"http://{'a' * 64}.org", f"http://{'a.' * 120}org"]


@pytest.mark.parametrize("url", [*NO_ADDRESSES, *SPACED, *LONG])
@pytest.mark.promise("S4")
def test_what_is_not_a_plain_address_is_refused(url: str) -> None:
    with pytest.raises(AddressError, match="address"):
        parse(url)
    with pytest.raises(AddressError, match="address"):
        guard(["0.0.0.0/0", "::/0", "127.0.0.0/8"]).check(url)


@given(st.text(max_size=40) | st.from_regex(r"https?://[\[\]0-9a-fx.:@/-]{0,30}", fullmatch=True))
def test_no_text_is_misread(url: str) -> None:
    try:
        address = parse(url)
    except AddressError as error:
        assert "address" in str(error)
        return
    assert address.scheme in {"http", "https"} and 0 < address.port < 65536
    assert not set(address.host) & set("@/?#\\% []")
    if address.host.replace(".", "").isdecimal():
        assert str(ipaddress.IPv4Address(address.host)) == address.host


OUTSIDE = f"""
http://127.0.0.1:9000 http://127.8.8.8 http://0.0.0.0:9000 http://169.254.169.254 http://192.168.0.1 http://172.17.0.1
http://10.0.1.5 http://100.100.100.200 http://224.0.0.1 http://255.255.255.255 http://{PUBLIC} http://[::1]:9000
http://[::]:9000 http://[::ffff:127.0.0.1] http://[::ffff:7f00:1] http://[::ffff:169.254.169.254] http://[fe80::1]
http://[::127.0.0.1] http://[64:ff9b::127.0.0.1] http://[2002:7f00:1::] http://[fd00:ec2::254] http://[2606:4700::1]
""".split()


@pytest.mark.parametrize("url", OUTSIDE)
@pytest.mark.promise("S4")
def test_an_address_outside_the_allowed_networks_is_refused(url: str) -> None:
    names = Names()
    narrow = guard(["10.0.0.0/24"], names)
    with pytest.raises(AddressError, match=r"in no allowed network; add one to peers\.allowed_networks"):
        narrow.check(url)
    with pytest.raises(AddressError, match="in no allowed network"):
        pin(narrow, url)
    assert names.asked == [], "an IP address is refused without a look-up"
    assert pin(narrow, "http://10.0.0.5:9000") == "10.0.0.5"


SPECIAL_ONES = """
http://127.0.0.1 http://169.254.169.254 http://10.0.0.5 http://192.168.1.1 http://0.0.0.0 http://100.64.0.1
http://224.0.0.1 http://[::1] http://[::ffff:127.0.0.1] http://[::ffff:10.0.0.1] http://[fd00:ec2::254]
http://[fe80::1] http://[64:ff9b::a9fe:a9fe] http://[2002:a9fe:a9fe::1] http://[::7f00:1]
""".split()


@pytest.mark.parametrize("url", SPECIAL_ONES)
@pytest.mark.promise("S4")
def test_to_allow_the_whole_internet_allows_nothing_special(url: str) -> None:
    wide = guard(["0.0.0.0/0", "::/0", "128.0.0.0/1", "160.0.0.0/4", "169.0.0.0/8", "2000::/3"])
    with pytest.raises(AddressError, match="in no allowed network"):
        wide.check(url)
    assert pin(wide, f"http://{PUBLIC}") == PUBLIC
    assert pin(wide, "http://[2606:4700::1]") == "2606:4700::1"


def test_a_special_network_is_allowed_by_its_own_entry() -> None:
    local = guard(["127.0.0.0/8", "::1/128", "192.168.7.0/24"])
    assert [pin(local, f"http://{host}:9000") for host in ("127.0.0.1", "[::1]", "192.168.7.9")] == [
        "127.0.0.1",
        "::1",
        "192.168.7.9",
    ]
    assert pin(local, "http://[::ffff:127.0.0.1]:9000") == "127.0.0.1", "and connected to as what it is"
    for url in ("http://192.168.8.9", "http://[::2]", "http://[::ffff:192.168.8.9]"):
        with pytest.raises(AddressError):
            local.check(url)


@given(st.integers(0, 2**32 - 1), st.integers(0, 32), st.integers(0, 2**32 - 1))
def test_only_what_lies_in_an_entry_is_ever_allowed(start: int, length: int, ip: int) -> None:
    entry = ipaddress.ip_network((start >> (32 - length) << (32 - length), length))
    address = ipaddress.IPv4Address(ip)
    try:
        guard([str(entry)]).check(f"http://{address}")
    except AddressError:
        return
    assert address in entry
    assert all(entry.subnet_of(special) for special in SPECIAL if special.version == 4 and address in special)


def test_every_special_address_that_python_knows_is_on_the_list() -> None:
    for network in (*ipaddress._IPv4Constants._private_networks, *ipaddress._IPv6Constants._private_networks):
        if network != ipaddress.ip_network("::ffff:0:0/96"):  # seen as the IPv4 address that it holds
            assert any(network.version == special.version and network.subnet_of(special) for special in SPECIAL), network


def test_an_entry_that_is_no_network_is_named() -> None:
    for entry in ("10.0.0.5/24", "10.0.0", "local", "::1/129"):
        with pytest.raises(AddressError, match=r"peers\.allowed_networks: .* is not a network in CIDR form"):
            guard([entry])


@pytest.mark.promise("S4")
def test_a_name_that_stands_for_a_forbidden_address_is_refused() -> None:
    allowed = guard(
        ["10.0.0.0/24"], Names(evil_org=[["169.254.169.254"]], mapped_org=[["::ffff:127.0.0.1"]], scoped_org=[["fe80::1%eth0"]])
    )
    for name in ("evil.org", "mapped.org", "scoped.org"):
        allowed.check(f"http://{name}")
        with pytest.raises(AddressError, match="in no allowed network"):
            pin(allowed, f"http://{name}")


def test_one_forbidden_address_among_several_spoils_a_name() -> None:
    mixed = guard(["10.0.0.0/24"], Names(evil_org=[["10.0.0.5", "127.0.0.1"]], good_org=[["10.0.0.5", "10.0.0.6"]]))
    with pytest.raises(AddressError, match=r"127\.0\.0\.1 is in no allowed network"):
        pin(mixed, "http://evil.org")
    assert pin(mixed, "http://good.org") == "10.0.0.5"


@pytest.mark.promise("S4")
def test_a_name_is_looked_up_once_and_rebinding_it_changes_nothing() -> None:
    names = Names(evil_org=[["10.0.0.5"], ["169.254.169.254"]])
    allowed = guard(["10.0.0.0/24"], names)
    assert [pin(allowed, "http://evil.org:9000") for _ in range(100)] == ["10.0.0.5"] * 100
    assert names.asked == ["evil.org"]


def test_a_name_that_is_looked_up_anew_is_checked_anew() -> None:
    names = Names(evil_org=[["10.0.0.5"], ["10.0.0.6"], ["169.254.169.254"]])
    allowed = guard(["10.0.0.0/24"], names)
    found = [pin(allowed, "http://evil.org")]
    allowed.forget("http://evil.org")
    found.append(pin(allowed, "http://evil.org"))
    allowed.forget("http://evil.org")
    allowed.forget("http://never.seen.org")
    with pytest.raises(AddressError):
        pin(allowed, "http://evil.org")
    assert found == ["10.0.0.5", "10.0.0.6"]


def test_a_name_without_an_answer_is_an_error_with_its_name() -> None:
    async def nowhere(host: str, port: int) -> Sequence[str]:
        raise OSError(-2, "Name or service not known")

    async def never(host: str, port: int) -> Sequence[str]:
        await asyncio.Event().wait()
        return []

    for resolve, text in (
        (nowhere, "Name or service not known"),
        (never, "no answer in time"),
        (Names(a_org=[[]]), "has no IP address"),
    ):
        with pytest.raises(AddressError, match=text):
            pin(AddressPolicy(["10.0.0.0/24"], most=10, timeout_s=0.01, resolve=resolve), "http://a.org")


def test_pins_are_bounded() -> None:
    names = Names(**{f"n{k}": [["10.0.0.5"]] for k in range(30)})
    allowed = guard(["10.0.0.0/24"], names)
    for k in range(30):
        pin(allowed, f"http://n{k}")
    assert len(allowed._pins) == 10
    pin(allowed, "http://n29")
    assert len(names.asked) == 30


def test_the_systems_resolver_is_asked_by_default() -> None:
    assert asyncio.run(system_resolve("127.0.0.1", 80)) == ["127.0.0.1"]
    local = AddressPolicy(["127.0.0.0/8", "::1/128"], most=1, timeout_s=5.0)
    assert pin(local, "http://localhost:9000") in {"127.0.0.1", "::1"}
    with pytest.raises(AddressError, match="in no allowed network"):
        pin(AddressPolicy(["10.0.0.0/8"], most=1, timeout_s=5.0), "http://localhost:9000")


# over real sockets

NET, TTL_S = "test", 30.0
ALICE, BOB = Identity(bytes([1]) * 32), Identity(bytes([2]) * 32)
PATH = "/peer/v1/offers"


def signer_of(identity: Identity, counts: list[str]) -> MessageSigner:
    replays = ReplayCache(None, ReplayBounds(2 * TTL_S, 1000, 1000, 4096, 1 << 20), time.time())
    return MessageSigner(identity, NET, TTL_S, replays, counts.append)


def raw_request(headers: Headers, body: bytes) -> bytes:
    head = b"".join(name + b": " + value + b"\r\n" for name, value in headers)
    return (
        b"POST %s HTTP/1.1\r\nhost: bob\r\nconnection: close\r\n%bcontent-length: %d\r\n\r\n" % (PATH.encode(), head, len(body))
        + body
    )


async def exchange(url: str, raw: bytes) -> None:
    """Send bytes, and wait until the server closes."""
    reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rpartition(":")[2]))
    writer.write(raw)
    await reader.read()
    writer.close()
    await writer.wait_closed()


@pytest.mark.promise("M4")
async def test_no_changed_byte_of_a_signed_head_or_body_is_taken_on_the_wire() -> None:
    taken: list[SignedRequest] = []
    bob = signer_of(BOB, [])

    async def handle(request: Request, response: Response) -> None:
        opened = bob.verify_request(request, time.time())
        if isinstance(opened, SignedRequest):
            taken.append(opened)
        response.send(200, [], b"")

    async with serving(handle) as (_, url):
        sent, body = signer_of(ALICE, []).sign_request(BOB.id, PATH, b'{"offer":1}', time.time()), b'{"offer":1}'
        raw = raw_request(sent, body)
        signed = [raw.index(value) + k for _, value in sent for k in range(len(value))]
        signed += range(raw.index(PATH.encode()), raw.index(PATH.encode()) + len(PATH))
        signed += range(len(raw) - len(body), len(raw))
        chance = random.Random(2)
        for at in signed:
            flip = chance.randrange(1, 256)
            await exchange(url, raw[:at] + bytes([raw[at] ^ flip]) + raw[at + 1 :])
            assert not taken, f"byte {at} ^ {flip}"
        await exchange(url, raw)
        assert [message.body for message in taken] == [body]


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
@pytest.mark.promise("S4")
async def test_a_redirect_is_never_followed(status: int) -> None:
    asked: list[str] = []

    async def handle(request: Request, response: Response) -> None:
        asked.append(request.path)
        port = int(request.header(b"host").rpartition(b":")[2])
        response.send(status, [(b"location", b"http://127.0.0.1:%d/latest/meta-data" % port)], b"")

    async with serving(handle) as (client, url):
        for method in ("GET", "POST"):
            reply = await client.request(method, url + PATH)
            body = await reply.body(100)
            assert reply.status == status
            counts: list[str] = []
            sent = signer_of(ALICE, []).sign_request(BOB.id, PATH, b"", time.time())
            assert not signer_of(ALICE, counts).verify_response(sent, BOB.id, reply.status, reply.headers, body)
            assert counts == ["reply_unsigned"]
        assert asked == [PATH, PATH]


@pytest.mark.promise("S4")
async def test_a_pinned_name_is_connected_to_where_it_was_checked() -> None:
    """The name of the URL goes into Host alone; whatever it stands for by now, the checked address is used."""
    hosts: list[bytes | None] = []
    answers = [["127.0.0.1"], ["169.254.169.254"]]

    async def rebinding(host: str, port: int) -> Sequence[str]:
        return answers.pop(0)

    async def handle(request: Request, response: Response) -> None:
        hosts.append(request.header(b"host"))
        response.send(200, [], b"here")

    async with serving(handle) as (client, url):
        evil = url.replace("127.0.0.1", "evil.invalid")
        guard = AddressPolicy(["127.0.0.0/8"], most=10, timeout_s=1.0, resolve=rebinding)
        for _ in range(3):
            pinned = await guard.resolve(evil)
            reply = await client.request("GET", pinned.url + PATH, address=pinned.ip)
            assert await reply.body(10) == b"here"
        assert hosts == [evil.removeprefix("http://").encode()] * 3
        guard.forget(evil)
        with pytest.raises(AddressError, match=r"169\.254\.169\.254 is in no allowed network"):
            await guard.resolve(evil)


@pytest.mark.promise("P22")
async def test_an_answer_that_comes_byte_by_byte_is_not_waited_for() -> None:
    async def drip(request: Request, response: Response) -> None:
        response.start(200, [])
        while True:
            await response.write(b".")
            await asyncio.sleep(0.02)

    async with serving(drip) as (client, url):
        peer_client = PeerClient(signer_of(ALICE, []), AddressPolicy(["127.0.0.0/8"], 10, 1.0), client, lambda _: url)
        with pytest.raises(PeerUnavailableError, match=r"the answer is not complete after 0\.2 s"):
            await peer_client.call(BOB.id, PATH, {}, patience_s=0.2)


@pytest.mark.parametrize(("patience_s", "connect_timeout_s"), [(600.0, CONNECT_S), (0.25, 0.25)])
async def test_nobody_waits_long_for_a_connection_however_long_the_answer_may_take(
    patience_s: float, connect_timeout_s: float
) -> None:
    asked: list[dict[str, Any]] = []

    class Nobody:
        async def request(self, *_: Any, **how: Any) -> Any:
            asked.append(how)
            raise ConnectFailed("nobody is there")

    signer: Any = SimpleNamespace(sign_request=lambda *_: [])
    client: Any = Nobody()
    peer_client = PeerClient(signer, AddressPolicy(["127.0.0.0/8"], 10, 1.0), client, lambda _: "http://127.0.0.1:1")
    with pytest.raises(PeerUnavailableError, match="nobody is there"):
        await peer_client.stream(BOB.id, "/peer/v1/execute", b"", patience_s)
    assert (asked[0]["connect_timeout_s"], asked[0]["first_byte_timeout_s"]) == (connect_timeout_s, patience_s)
