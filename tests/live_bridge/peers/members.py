"""Members that gossip in memory."""

import asyncio
from types import SimpleNamespace
from typing import Any

from live_bridge.clock import Clock
from live_bridge.identity import Identity
from live_bridge.ledger.chain import make_genesis
from live_bridge.ledger.store import StoreError
from live_bridge.observability.faults import Faults, NetworkProblems
from live_bridge.observability.status import History
from live_bridge.peers.client import PeerUnavailableError
from live_bridge.peers.directory import Bounds, PeerDirectory
from live_bridge.peers.gossip import GOSSIP, Membership
from live_bridge.scheduler.state_machine import Scheduler
from tests.live_bridge.schedulers import CREDIT, STAKE, config, context, runner_of
from wwwserve.market import membership
from wwwserve.market.rng import derive_key

NETWORK = "test"


class Member:
    """One node's membership, whose messages are handed over in memory; `silent` ones are not answered."""

    network = NETWORK

    def __init__(self, number: int, world: dict[str, Member], ledger: str = "ab", settings=None, **changes) -> None:
        self.identity = Identity(bytes([number]) * 32)
        self.now_s = 0.0
        self.lines: list[Any] = []
        self.runner = runner_of(
            Scheduler(config(me=self.identity.id, key=derive_key(number, 0), **changes)),
            Clock(1.0, lambda: self.now_s),
            write=self.lines.append,
        )
        bounds = Bounds(100, 60.0, 0.0)
        self.directory = PeerDirectory(self.identity.id, NETWORK, bounds, lambda _: None, lambda _: True, lambda _: None)
        self.recent = History(lambda: self.now_s)
        self.beside: list[Any] = []
        self.world = world
        self.asked: list[str] = []
        self.silent, self.side = False, 0
        self.wallet, self.models = FakeWallet(), {}
        self.wallet.domain = SimpleNamespace(ledger=ledger * 20)
        self.wallet.genesis = make_genesis(self.identity, NETWORK, self.runner.scheduler.config.terms, 0.0, 1.0)
        self.problems = NetworkProblems(self.recent.event)
        self.node = context(
            settings,
            status=SimpleNamespace(faults=Faults(), problems=self.problems),
            name=f"n{number}",
            identity=self.identity,
            signer=self,
            runner=self.runner,
            directory=self.directory,
            history=self.recent,
            spawn=self.beside.append,
        )
        models = SimpleNamespace(note=lambda *_: None, contexts=lambda: self.models)
        self.membership = Membership(self.node, self, self.wallet, models, f"http://127.0.0.1:{9000 + number}")
        world[self.identity.id] = self

    @property
    def id(self) -> str:
        return self.identity.id

    def alive(self) -> list[str]:
        """The peers that this node believes alive."""
        return self.runner.scheduler.peers.with_status(membership.ALIVE)

    async def call_raw(self, peer: str, path: str, body: bytes, patience_s: float, complete_s: float) -> tuple[int, bytes]:
        """Deliver the message at once."""
        self.asked.append(peer)
        await asyncio.sleep(0)
        other = self.world.get(peer)
        if other is None or other.silent or other.side != self.side:
            raise PeerUnavailableError(f"peer {peer[:8]}: is silent")
        assert path == GOSSIP and patience_s >= 0.25
        return 200, await other.answer(body, self.id)

    async def answer(self, body: bytes, sender: str) -> bytes:
        recorded: list[bytes] = []
        response = SimpleNamespace(send=lambda status, headers, raw: recorded.append(raw))
        await self.membership.receive(SimpleNamespace(body=body, sender=sender), response)  # type: ignore[arg-type]
        [raw] = recorded
        return raw

    def reply(self, message: Any, status: int, body: bytes) -> list[Any]:
        """As a signer."""
        return []

    def events(self) -> list[str]:
        from tests.live_bridge.observability.helpers import Scene

        totals = Scene().node_status.totals()
        return [event["text"] for event in self.recent.snapshot({}, [], totals)["events"]]  # type: ignore[typeddict-item]

    def let_be(self) -> None:
        """Let nothing come of what was begun beside."""
        for work in self.beside:
            work.close()

    async def round(self) -> None:
        """A gossip round, and what it leads to."""
        self.now_s += 1.0
        await self.membership.round()
        work, self.beside[:] = list(self.beside), []
        await asyncio.gather(*work)


async def rounds(all_of: list[Member], count: int) -> None:
    for _ in range(count):
        for one in all_of:
            await one.round()


class FakeWallet:
    """A wallet whose ledger can be away."""

    def __init__(self) -> None:
        self.is_away = False
        self.rows = {"ann": (CREDIT, STAKE, 0, 0)}
        self.moved: list[tuple[str, int]] = []
        self.gate = asyncio.Event()
        self.ledger = self

    async def accounts(self) -> Any:
        if self.is_away:
            raise StoreError("the ledger is away")
        return self.rows

    async def stake(self, amount: int) -> Any:
        return await self._move("stake", amount)

    async def unstake(self, amount: int) -> Any:
        return await self._move("unstake", amount)

    async def _move(self, kind: str, amount: int) -> Any:
        self.moved.append((kind, amount))
        await self.gate.wait()
        if self.is_away:
            raise StoreError("the ledger is away")
