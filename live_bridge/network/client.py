"""HTTP over links: the clients for peers and for the ledger work as in any network, with a member's id as the host."""

import asyncio
import socket
from typing import Any

from live_bridge.http.client import ClientConnection, ClientResponse, HttpClient, Route
from live_bridge.http.connecting import AddressGuard
from live_bridge.http.types import ConnectFailed, ParsedUrl, parse_url
from live_bridge.network.link import HTTP, Stream
from live_bridge.network.mesh import Mesh
from live_bridge.peers.client import AddressPolicy, ResolvedAddress
from live_bridge.peers.delegation_client import EXECUTE, OFFER

KEEPER = "https://keeper"
"""Whoever keeps the network at the time of a request."""


def url_of(member: str) -> str:
    return f"https://{member}.member"


class MemberAddresses(AddressPolicy):
    def __init__(self) -> None:
        super().__init__((), 0, 0.0)

    async def resolve(self, url: str) -> ResolvedAddress:
        return ResolvedAddress(url, parse_url(url).host.removesuffix(".member"))


class MemberClient(HttpClient):
    def __init__(self, mesh: Mesh) -> None:
        super().__init__()
        self._mesh = mesh
        self.has_left = False

    async def request(self, *args: Any, address: str | None = None, **kwargs: Any) -> ClientResponse:
        """Send a request to the member whose id is `address`; None = the keeper."""
        return await super().request(*args, address=address or self._mesh.roster.keeper, **kwargs)

    def keep(self, line: ClientConnection) -> None:
        if isinstance(line.transport, Stream) and line.transport.is_retired():
            line.transport.close()
        else:
            super().keep(line)

    async def _connect(
        self, parsed: ParsedUrl, route: Route, url: str, connect_timeout_s: float, guard: AddressGuard | None
    ) -> ClientConnection:
        mesh, member, connection = self._mesh, str(route[1]), ClientConnection(self, route, connect_timeout_s)
        if self.has_left:
            raise ConnectFailed("this node has left its network")
        try:
            if member == mesh.me:  # the keeper is a client of its own ledger, so that the ledger can move while nodes run
                ours, theirs = socket.socketpair()
                await connection.loop.create_connection(lambda: mesh.serve_http(member), sock=theirs)
                await connection.loop.create_connection(lambda: connection, sock=ours)
            else:
                reach = mesh.reach_for_work if url.endswith((OFFER, EXECUTE)) else mesh.reach  # running answers need gossip
                async with asyncio.timeout(connect_timeout_s):
                    (await reach(member)).open(HTTP, connection)
        except OSError as error:
            raise ConnectFailed(f"{mesh.roster.label(member)}: no link: {str(error) or 'no answer in time'}") from None
        return connection
