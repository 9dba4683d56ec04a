"""Sends signed requests to peers, at allowed addresses only, and accepts only responses that the peer has signed.

A peer must not be able to make this node connect to hosts that only this node can reach. So an address has one canonical form and
lies in an allowed network, DNS names are pinned to checked addresses, and the HTTP client does not follow redirects.
"""

import asyncio
import ipaddress
import math
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from email.utils import parsedate_to_datetime
from typing import NamedTuple

import orjson

from live_bridge.encoding import parse_json_or_none
from live_bridge.http import connecting
from live_bridge.http.client import MAX_AGE_S, ClientResponse, HttpClient
from live_bridge.http.types import JSON, ConnectFailed, Headers, HttpError
from live_bridge.peers.signing import MessageSigner

ANSWER_BYTES = 8 << 20
CONNECT_S = 5.0
"""Wall-clock seconds to connect; independent of the response time, since the peer has answered an offer just before."""
MAX_FALLBACKS = 7
"""Further addresses of a peer's name that are tried; each may cost a socket."""
DATE_ERROR_S = 2.0
"""The header Date counts whole seconds, and is renewed by a timer."""

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Resolve = Callable[[str, int], Awaitable[Sequence[str]]]
"""(host, port) -> IP addresses as text; OSError if there are none."""

LONGEST = 200
PORTS = {"http": 80, "https": 443}
FORM = re.compile(r"(https?)://(\[[0-9a-f:.]+\]|[a-z0-9.-]+)(?::([1-9][0-9]{0,4}))?/?", re.ASCII)
LABEL = re.compile(r"(?!-)[a-z0-9-]{1,63}(?<!-)", re.ASCII)
NUMBER = re.compile(r"[0-9]+|0x[0-9a-f]*", re.ASCII)
SPECIAL: tuple[Network, ...] = tuple(
    ipaddress.ip_network(text)
    for text in (
        *("0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24"),
        *("192.0.2.0/24", "192.88.99.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24"),
        *("224.0.0.0/4", "240.0.0.0/4", "::/96", "64:ff9b::/96", "64:ff9b:1::/48", "100::/64", "2001::/23", "2001:db8::/32"),
        *("2002::/16", "3fff::/20", "fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8"),
    )
)
"""Special-purpose networks (IANA registries): allowed only by an entry within them, never by 0.0.0.0/0 or ::/0."""


class AddressError(ValueError):
    """An address that this node must not connect to; the text names it, the rule and the way out."""


class Address(NamedTuple):
    scheme: str
    host: str  # a host name, or an IP address without brackets
    port: int

    @property
    def url(self) -> str:
        """Return the canonical form."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.scheme}://{host}:{self.port}"


class ResolvedAddress(NamedTuple):
    """An address and the IP address that it is pinned to."""

    url: str
    ip: str


class _Pin(NamedTuple):
    address: ResolvedAddress
    fallbacks: tuple[str, ...]
    expires_s: float  # time of the event loop


def parse(url: str) -> Address:
    """Parse http://HOST:PORT or https://HOST:PORT; rejects user, path, query and unusual forms of numbers.

    errors   AddressError
    """
    match = FORM.fullmatch(url) if len(url) <= LONGEST else None
    if match is None:
        raise AddressError(f"address {url[:LONGEST]!r}: must be http://HOST:PORT or https://HOST:PORT in lower case")
    scheme, host, port = match[1], match[2], int(match[3] or PORTS[match[1]])
    if port > 65535:
        raise AddressError(f"address {url!r}: the port must be at most 65535")
    if host.startswith("[") or NUMBER.fullmatch(host.rpartition(".")[2]):
        host = str(_literal(host.strip("[]"), url))
    elif not all(LABEL.fullmatch(label) for label in host.split(".")):
        raise AddressError(f"address {url!r}: {host!r} is neither a host name nor an IP address")
    return Address(scheme, host, port)


def _literal(text: str, url: str) -> IpAddress:
    """Parse an IP address in its usual form; rejects 127.1, 0x7f000001, 0177.0.0.1 and 2130706433."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        raise AddressError(f"address {url!r}: {text!r} is not an IP address in its usual form") from None


def _plain(ip: IpAddress) -> IpAddress:
    """Return the IPv4 address in an IPv4-mapped IPv6 address."""
    return ip.ipv4_mapped or ip if isinstance(ip, ipaddress.IPv6Address) else ip


async def system_resolve(host: str, port: int) -> Sequence[str]:  # noqa: ARG001 - as Resolve
    return await connecting.resolve(host)


class AddressPolicy:
    """Decides which addresses this node connects to, and pins their IP addresses."""

    def __init__(self, allow: Sequence[str], most: int, timeout_s: float, resolve: Resolve = system_resolve) -> None:
        """Take the allowed networks.

        allow       CIDRs, as peers.allowed_networks in the settings
        most        maximum number of pinned names; the oldest is dropped first
        timeout_s   wall-clock seconds for one DNS lookup
        errors      AddressError that names an invalid entry
        """
        self._allow = [_network(entry) for entry in allow]
        self._most = most
        self._timeout_s = timeout_s
        self._resolve = resolve
        self._pins: dict[str, _Pin] = {}

    def check(self, url: str) -> Address:
        """Reject malformed addresses and forbidden IP addresses; only `resolve` looks names up.

        errors   AddressError
        """
        address = parse(url)
        if ":" in address.host or NUMBER.fullmatch(address.host.rpartition(".")[2]):
            self._admit(address.host, url)
        return address

    async def resolve(self, url: str) -> ResolvedAddress:
        """Resolve an address, and return the same IP address for MAX_AGE_S.

        A name is rejected if *any* of its addresses is forbidden.
        errors   AddressError
        """
        known = self._pins.get(url)
        if known is not None and (known.expires_s == math.inf or asyncio.get_running_loop().time() < known.expires_s):
            return known.address
        address = self.check(url)
        try:
            async with asyncio.timeout(self._timeout_s):
                answers = await self._resolve(address.host, address.port)
        except OSError as error:  # includes TimeoutError
            raise AddressError(f"address {url!r}: {address.host} cannot be resolved: {str(error) or 'no answer in time'}") from None
        if not answers:
            raise AddressError(f"address {url!r}: {address.host} has no IP address")
        first, *others = (str(self._admit(answer, url)) for answer in answers)
        pinned = ResolvedAddress(address.url, first)
        self.forget(url)
        while len(self._pins) >= self._most:
            del self._pins[next(iter(self._pins))]
        expires_s = math.inf if connecting.is_ip_address(address.host) else asyncio.get_running_loop().time() + MAX_AGE_S
        self._pins[url] = _Pin(pinned, tuple(others[:MAX_FALLBACKS]), expires_s)
        return pinned

    def fallbacks(self, url: str) -> tuple[str, ...]:
        """Return the other IP addresses that `resolve` has just checked."""
        return self._pins[url].fallbacks if url in self._pins else ()

    def forget(self, url: str) -> None:
        """Unpin `url`: the next `resolve` looks it up and checks it again."""
        self._pins.pop(url, None)

    def _admit(self, text: str, url: str) -> IpAddress:
        ip = _plain(_literal(text, url))
        special = max((network.prefixlen for network in SPECIAL if ip in network), default=0)
        if any(ip in entry and entry.prefixlen >= special for entry in self._allow):  # a longer prefix lies within the special one
            return ip
        raise AddressError(f"address {url!r}: {ip} is in no allowed network; add one to peers.allowed_networks if it is a peer's")


def _network(entry: str) -> Network:
    try:
        return ipaddress.ip_network(entry)
    except ValueError as error:
        raise AddressError(f"peers.allowed_networks: {entry!r} is not a network in CIDR form: {error}") from None


class PeerUnavailableError(OSError):
    """A peer did not answer, or its response is not authentic; the text names the peer and the reason."""


class _UnsignedError(PeerUnavailableError):
    """An answer without the peer's signature, such as the 404 for a route that it lacks."""

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.status = status


class ClockError(PeerUnavailableError):
    """A peer rejects messages, since its clock or its peers.signature_ttl_s differs too much from this node's."""


def clock_lead_s(reply: ClientResponse) -> float | None:
    """Return by how much this host's clock is ahead of the server's, to a second or two; None when the server does not say."""
    try:
        return time.time() - parsedate_to_datetime((reply.header(b"date") or b"").decode("latin-1")).timestamp()
    except ValueError, OverflowError:
        return None


class PeerClient:
    """Sends signed requests to peers."""

    def __init__(
        self, signer: MessageSigner, address_policy: AddressPolicy, client: HttpClient, address_of: Callable[[str], str | None]
    ) -> None:
        """Take the signer, the address policy and the address lookup.

        address_of   URL of a peer by its id
        """
        self._signer = signer
        self._address_policy = address_policy
        self._client = client
        self._address_of = address_of

    async def call(self, peer: str, path: str, message: object, patience_s: float) -> tuple[int, object]:
        """Send a signed message; return status and parsed JSON of the response.

        message      any value that JSON can represent
        patience_s   wall-clock seconds until the answer begins, and as many until it is complete
        errors       PeerUnavailableError
        """
        status, answer = await self.call_raw(peer, path, orjson.dumps(message), patience_s, complete_s=patience_s)
        try:
            return status, orjson.loads(answer)
        except orjson.JSONDecodeError:
            raise PeerUnavailableError(f"peer {peer[:8]}: {path}: the answer is not JSON") from None

    async def call_raw(self, peer: str, path: str, body: bytes, patience_s: float, complete_s: float) -> tuple[int, bytes]:
        """`call`, with bytes both ways, and `complete_s` from the beginning of the answer to its end."""
        sent, reply = await self._send(peer, path, body, patience_s)
        try:
            with reply:
                async with asyncio.timeout(complete_s):
                    answer = await reply.body(ANSWER_BYTES)
        except TimeoutError:
            raise PeerUnavailableError(f"peer {peer[:8]}: {path}: the answer is not complete after {complete_s:g} s") from None
        except HttpError as error:
            raise PeerUnavailableError(f"peer {peer[:8]}: {error}") from None
        if not self._signer.verify_response(sent, peer, reply.status, reply.headers, answer):
            lead_s, most_s = clock_lead_s(reply), self._signer.ttl_s
            if reply.status == 401 and lead_s is not None and abs(lead_s) > most_s - DATE_ERROR_S:
                address = self._address_of(peer) or peer
                other = f"member {peer[:8]}" if peer in address else address  # a member's address is only its id
                raise ClockError(
                    f"this host's clock differs by {lead_s:+.0f} s from that of {other}, and "
                    f"peers.signature_ttl_s allows {most_s:g} s; synchronise both by NTP"
                )
            self._check_signature_ttl(peer, answer)
            raise _UnsignedError(f"peer {peer[:8]}: {path}: the answer ({reply.status}) is not signed by it", reply.status)
        return reply.status, answer

    def _check_signature_ttl(self, peer: str, answer: bytes) -> None:
        """Raise ClockError if the peer says that this node's signatures last too long."""
        match parse_json_or_none(answer[:1024]):
            case {"error": {"code": "early", **details}}:
                ttl_s = details.get("signature_ttl_s")
                theirs = f"{ttl_s:g}" if isinstance(ttl_s, int | float) else "lower"
                raise ClockError(
                    f"peer {peer[:8]} rejects this node's messages: peers.signature_ttl_s is {self._signer.ttl_s:g} here "
                    f"and {theirs} there; set the same value on both"
                )

    async def stream(
        self,
        peer: str,
        path: str,
        body: bytes,
        patience_s: float,
        idle_timeout_s: float | None = None,
        is_at_work: Callable[[], bool] = lambda: False,
    ) -> ClientResponse:
        """Send a signed message and return a streamed response, which contains its own signatures; see HttpClient.request.

        errors   PeerUnavailableError
        """
        return (await self._send(peer, path, body, patience_s, idle_timeout_s, is_at_work))[1]

    async def _send(
        self,
        peer: str,
        path: str,
        body: bytes,
        patience_s: float,
        idle_timeout_s: float | None = None,
        is_at_work: Callable[[], bool] = lambda: False,
    ) -> tuple[Headers, ClientResponse]:
        """Sign and send a message; return its headers, by which a response is verified, and the response."""
        url = self._address_of(peer)
        if url is None:
            raise PeerUnavailableError(f"peer {peer[:8]}: has no known address")
        sent = self._signer.sign_request(peer, path, body, time.time())
        try:
            pinned = await self._address_policy.resolve(url)
            reply = await self._client.request(
                "POST",
                pinned.url + path,
                [*sent, *JSON],
                body,
                address=pinned.ip,
                fallbacks=self._address_policy.fallbacks(url),
                connect_timeout_s=min(patience_s, CONNECT_S),
                first_byte_timeout_s=patience_s,
                idle_timeout_s=idle_timeout_s,
                is_at_work=is_at_work,
            )
        except (AddressError, HttpError) as error:
            if isinstance(error, ConnectFailed):
                self._address_policy.forget(url)  # the name may resolve to another address by now, which is checked again
            raise PeerUnavailableError(f"peer {peer[:8]}: {error}") from error
        return sent, reply
