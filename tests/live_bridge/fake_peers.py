"""Peers without a node: they have a key, perhaps an account, and send whatever messages a test wants."""

import time
from pathlib import Path
from typing import Any

import orjson

from live_bridge.http.types import Headers
from live_bridge.identity import Identity, load
from live_bridge.ledger.client import LedgerClient
from live_bridge.ledger.transactions import Hold, Open, Side, TransactionSigner, Vote, encode
from live_bridge.peers.client import AddressPolicy, PeerClient
from live_bridge.peers.delegation_client import EXECUTE, OFFER
from live_bridge.peers.signing import MessageSigner, ReplayBounds, ReplayCache
from tests.live_bridge.real_nodes import PATIENCE_S, RunningNodes

NETWORK = "wwwserve"
HOUR_US = 3_600_000_000
BODY = b'{"prompt":"hello","max_tokens":8}'
Proof = dict[str, Any]
PEER = Identity(b"p" * 32)
JUDGE = Identity(bytes(range(32)))
SIDES = Side("aa" * 20, "h1", "11" * 32), Side("bb" * 20, "h2", "22" * 32)


class Outsider:
    """One of them."""

    def __init__(self, nodes: RunningNodes, ledger: LedgerClient, data_dir: Path, names: dict[str, str]) -> None:
        """Take the node's URLs by id."""
        self.identity = load(data_dir / "outsider.key")
        replays = ReplayCache(data_dir / "messages", ReplayBounds(60.0, 1000, 1000, 4096, 1 << 20), time.time())
        signer = MessageSigner(self.identity, NETWORK, 30.0, replays, lambda _: None)
        self._peer_client = PeerClient(signer, AddressPolicy(["127.0.0.0/8"], 10, 1.0), nodes.client, names.get)
        self._signer = TransactionSigner(self.identity, ledger.genesis.domain)
        self._ledger = ledger
        self._works = 0

    @classmethod
    async def of(cls, nodes: RunningNodes, data_dir: Path) -> Outsider:
        """Come to a network, without an account."""
        data_dir.mkdir()
        names = {(await nodes.get("/status", at))["id"]: url for at, url in enumerate(nodes.urls)}
        ledger = await LedgerClient.connect(nodes.client, nodes.urls[0], network=NETWORK, patience_s=PATIENCE_S)
        return cls(nodes, ledger, data_dir, names)

    async def leave(self) -> None:
        """Send nothing more."""
        await self._ledger.close()

    async def open(self) -> None:
        """Open an account."""
        assert (await self._ledger.submit(self._signer.write(Open()))).accepted

    async def hold(self, payee: str, amount_micro: int = 1_000_000, ttl_us: int = HOUR_US, purpose: str = "work") -> Proof:
        """Set credit aside; what proves it."""
        self._works += 1
        transaction = self._signer.write(Hold(f"{self.identity.id[:12]}.h{self._works}", payee, amount_micro, ttl_us, purpose, "r"))
        receipt = await self._ledger.submit(transaction)
        assert receipt.accepted, receipt.reason
        return {"transaction": orjson.loads(encode(transaction)), "receipt": list(receipt)}

    def new_id(self) -> str:
        """An id for work of its own."""
        self._works += 1
        return f"{self.identity.id[:12]}.1.{self._works}"

    async def offer(self, to: str, work_id: str | None = None, **sizes: int) -> str:
        """Offer work that must be accepted; its id."""
        work_id = work_id or self.new_id()
        offer = {"id": work_id, "service_tier": "flex", "prompt_tokens": 8, "forecast_tokens": 8, "remaining_s": 100.0} | sizes
        assert await self.say(to, OFFER, offer) == (200, {"accept": True})
        return work_id

    async def work(self, to: str, work_id: str, proof: Proof, body: bytes = BODY) -> tuple[int, bytes]:
        """Send work; the status and bytes of the answer."""
        head = orjson.dumps({"id": work_id, "path": "/v1/completions", "headers": [], "proof": proof})
        with await self._peer_client.stream(to, EXECUTE, len(head).to_bytes(4, "big") + head + body, PATIENCE_S) as reply:
            return reply.status, await reply.body(1 << 20)

    async def say(self, to: str, path: str, message: object) -> tuple[int, object]:
        """Send any message."""
        return await self._peer_client.call(to, path, message, PATIENCE_S)


class RecordingWriter:
    """A user who keeps what comes."""

    def __init__(self) -> None:
        self.heads: list[tuple[int, Headers]] = []
        self.body = b""
        self.ends: list[Any] = []

    async def whole(self, status: int, headers: Headers, body: bytes) -> None:
        self.heads.append((status, headers))
        self.body += body

    async def head(self, status: int, headers: Headers) -> None:
        self.heads.append((status, headers))

    async def write(self, chunk: bytes) -> None:
        self.body += chunk

    async def end(self) -> None:
        self.ends.append("end")

    async def cut(self, code: str, tokens: int) -> None:
        self.ends.append((code, tokens))


def cast(
    verdict: str = "A", *, duel: str = "ab" * 20, network: str = "test", executors: tuple[str, str] | None = None
) -> dict[str, Any]:
    vote = Vote.cast(JUDGE, network, duel, *(executors or ("aa" * 20, "bb" * 20)), verdict)
    return {"verdict": vote.verdict, "public": vote.public, "signature": vote.signature}
