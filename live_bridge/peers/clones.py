"""Detects two running nodes with the same key, as after a data folder was copied. The one that joins later stays out.

A run shows a random *claim*, which the earlier run signs. So no peer can make a node believe that it is a clone.
"""

import asyncio
import math
import secrets
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

from live_bridge.context import NodeContext
from live_bridge.encoding import canonical_bytes, parse_json_or_none
from live_bridge.errors import UserError
from live_bridge.http.client import HttpClient
from live_bridge.http.server import Response
from live_bridge.identity import Identity, verify
from live_bridge.observability.faults import RECENT_S, NetworkProblems
from live_bridge.peers.client import AddressPolicy, PeerClient
from live_bridge.peers.directory import DOMAIN, PeerRecord, read
from live_bridge.peers.gossip import GOSSIP, fetch_peer_info, load_known_peers
from live_bridge.peers.signing import CLAIM, SignedRequest

PATIENCE_S = 2.0
"""Wall-clock seconds after which an earlier run that does not answer counts as ended."""
_DOMAIN = "wwwserve/1/run"
_MAX_CONTACTS = 8


class CloneError(UserError):
    """Another node with this key is in the network. This one stays out until it restarts, so that the other can restart too."""

    def __init__(self) -> None:
        super().__init__(
            "another running node has the same key, as after copying a data_dir, so this node serves only its own users; "
            "to add this machine, join with an empty --data-dir; to replace the other node, stop it, and restart this one"
        )


class CloneGuard:
    def __init__(self, identity: Identity) -> None:
        self._identity = identity
        self._run = f"{time.time_ns():020}-{secrets.token_hex(8)}"
        self.claim = self._sign("claim")
        self.is_clone = False
        self._opposed: deque[str] = deque(maxlen=16)  # later runs
        self._opposed_s = -math.inf

    def _sign(self, *subject: str) -> str:
        return f"{self._run}.{self._identity.sign(_DOMAIN, canonical_bytes(self._run, *subject)).hex()}"

    def _signer(self, text: str, *subject: str) -> str:
        """Return the run that has signed `text`; empty if none has."""
        run, _, signature = text.partition(".")
        with suppress(ValueError):
            if verify(self._identity.public, _DOMAIN, canonical_bytes(run, *subject), bytes.fromhex(signature)):
                return run
        return ""

    def object_to(self, claim: str) -> str:
        """Return proof that this run still uses the key; empty if the claim is its own, or it has given way."""
        if self.is_clone or claim == self.claim:
            return ""
        run = self._signer(claim, "claim")
        if run > self._run:  # a peer can replay the claims of earlier runs
            self._opposed.append(run)
            self._opposed_s = time.monotonic()
        return self._sign("objection", claim)

    def receive_objection(self, objection: str) -> None:
        """Give way if it is authentic. If two runs object to each other, the earlier one stays."""
        run = self._signer(objection, "objection", self.claim)
        if run and run not in self._opposed:
            self.is_clone = True

    def check(self) -> None:
        if self.is_clone:
            raise CloneError

    def report(self, problems: NetworkProblems) -> None:
        """Warn for a while after this node has kept a clone out."""
        text = (
            "a copy of this node's data_dir has tried to join with the same key, and was kept out; "
            "give that machine an empty --data-dir; if it is not yours, node.key is stolen, and this node needs a new one"
        )
        problems.record("cloned", text if time.monotonic() < self._opposed_s + RECENT_S else "", is_warning=True)


def _own_record(gossip: bytes, me: Identity, network: str) -> PeerRecord | None:
    entries = parse_json_or_none(gossip)
    for entry in entries if isinstance(entries, list) else ():
        match entry:
            case [me.id, _, _, str(text), str(signature)]:
                with suppress(ValueError):
                    return (
                        read(text) if verify(me.public, DOMAIN, canonical_bytes(network, text), bytes.fromhex(signature)) else None
                    )
    return None


class UrlCloneCheck:
    """Exchanges claims in a network that is joined by URL. Members do so in network/mesh.py."""

    def __init__(self, node: NodeContext, client: HttpClient, address_policy: AddressPolicy) -> None:
        self._node = node
        self._client = client
        self._address_policy = address_policy
        self._guard = CloneGuard(node.identity)

    async def check(self) -> None:
        """Raise CloneError if another run answers at the address that peers know for this key."""
        settings = self._node.settings
        urls = [*dict.fromkeys([*settings.join_urls, *load_known_peers(Path(settings.data_dir))])]
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(self._ask, urls[:_MAX_CONTACTS])), PATIENCE_S)
        self._guard.check()

    def report(self) -> None:
        self._guard.report(self._node.status.problems)

    async def _ask(self, url: str) -> None:
        me = self._node.identity
        network = self._node.settings.network
        with suppress(UserError, OSError):  # joining reports these
            peer = (await fetch_peer_info(self._client, self._address_policy, url, network))["id"]
            if peer != me.id:
                record = _own_record(await self._call(peer, url, GOSSIP, b"[]"), me, network)
                if record is None:
                    return
                url = record.address
            objection = await self._call(me.id, url, CLAIM, self._guard.claim.encode())
            self._guard.receive_objection(objection.decode())

    async def _call(self, peer: str, url: str, path: str, body: bytes) -> bytes:
        client = PeerClient(self._node.signer, self._address_policy, self._client, lambda _: url)
        return (await client.call_raw(peer, path, body, PATIENCE_S, PATIENCE_S))[1]

    async def answer(self, message: SignedRequest, response: Response) -> None:
        node = self._node
        body = b""
        if message.sender == node.identity.id and not node.status.draining:
            body = self._guard.object_to(message.body.decode(errors="replace")).encode()
        response.send(200, node.signer.reply(message, 200, body), body)
