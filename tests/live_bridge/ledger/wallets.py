"""A wallet at a ledger that can fail."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

from live_bridge.ledger.chain import TransactionReceipt
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.store import MemoryStore, StoreError
from live_bridge.ledger.transactions import Side, Transaction, TransactionSigner, Vote
from live_bridge.ledger.wallet import Escrow, Wallet
from tests.live_bridge.ledger.helpers import LEDGER, TERMS, delivery, ledger_on, person
from wwwserve.market.market_config import MICRO

ME, ANN, BEN, CAS = (person(k) for k in range(4))
TTL_S = 900.0


class UnreliableLedger:
    """A ledger behind a line that a test can cut: transactions wait, get lost on their way, or are done and not answered."""

    def __init__(self, ledger: LocalLedger) -> None:
        self.near = ledger
        self.genesis = ledger.genesis
        self.sent: list[Transaction] = []
        self.whole = asyncio.Event()
        self.whole.set()
        self.lost: list[str] = []
        """What becomes of the next transactions: `before` they are done, or `after`."""

    async def submit(self, transaction: Transaction) -> TransactionReceipt:
        self.sent.append(transaction)
        await self.whole.wait()
        outcome = self.lost.pop(0) if self.lost else ""
        if outcome == "before":
            raise StoreError("lost on its way")
        receipt = await self.near.submit(transaction)
        if outcome == "after":
            raise StoreError("the answer was lost")
        return receipt

    async def accounts(self) -> Any:
        return await self.near.accounts()

    def signed(self, receipt: TransactionReceipt) -> TransactionReceipt:
        return self.near.signed(receipt)


class Scene:
    """A wallet with an account, at a ledger of three others."""

    def __init__(self, far: UnreliableLedger) -> None:
        self.far = far
        self.told: list[tuple[str, TransactionReceipt | None]] = []
        self.beside: set[Any] = set()
        self.wallet = Wallet(far, ME, TTL_S, lambda kind, receipt: self.told.append((kind, receipt)), self.spawn)  # type: ignore[arg-type]

    def spawn(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self.beside.add(task)
        task.add_done_callback(self.beside.discard)

    async def rest(self) -> None:
        async with asyncio.timeout(60):
            while self.beside:
                await asyncio.wait(set(self.beside))

    async def mine(self) -> Any:
        return (await self.far.accounts())[ME.id]

    async def held(self, payee: Any = ANN, amount: int = MICRO, request: str = "r1") -> Escrow:
        held = await self.wallet.hold(payee.id, amount, "work", request)
        assert isinstance(held, Escrow), held
        return held

    async def paid(self, payee: Any, request: str = "r1") -> Side:
        """A delivered and settled piece of work."""
        held = await self.held(payee, request=request)
        word = delivery(TransactionSigner(payee, self.far.genesis.domain, 0), held.hold_id)
        assert (await self.wallet.settle(held, held.amount_micro, 10, word)).accepted
        return Side(payee.id, held.hold_id, word.digest)


@asynccontextmanager
async def scene() -> AsyncIterator[Scene]:
    async with ledger_on(MemoryStore(), terms=TERMS) as ledger:
        made = Scene(UnreliableLedger(ledger))
        assert (await made.wallet.open()).accepted
        for other in (ANN, BEN, CAS):
            await Wallet(ledger, other, TTL_S, lambda *_: None, made.spawn).open()
        yield made
        await made.rest()


def play(act: Callable[[Scene], Coroutine[Any, Any, None]]) -> None:
    """Run what a test of another file does with a wallet."""

    async def run() -> None:
        async with scene() as made:
            await act(made)

    asyncio.run(run())


async def fought(made: Scene, request: str = "r1", verdict: str = "A") -> tuple[dict[str, object], str]:
    """A duel that Ann has won against Ben: its proof and its name."""
    sides = await made.paid(ANN, request), await made.paid(BEN, request)
    name = made.wallet.name_duel(request, *sides)
    _, proof = await made.wallet.duel(request, *sides, [Vote.cast(CAS, LEDGER.id, name, ANN.id, BEN.id, verdict)])
    return proof, name
