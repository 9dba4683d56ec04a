"""Durable settlements: `python -m benchmarks.settlements [--quick] [--folder PATH] [--json PATH]`.

A settlement is a hold and its settlement: two signed transactions and a signed proof of delivery, all three verified, each
confirmed after a commit that was synced to the disk. Side by side: the ledger, which commits in groups; the same with one
database transaction for each; and the parts of the work alone, since the signatures are most of it.
"""

import asyncio
import hashlib
import itertools
import os
import secrets
import tempfile
import time
import timeit
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from pathlib import Path
from typing import NamedTuple

from benchmarks.measure import Rate, command_line, rate, report, show, spread
from live_bridge.config import load_terms
from live_bridge.execution.framing import Delivery
from live_bridge.identity import Identity
from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore, Store
from live_bridge.ledger.transactions import Hold, LedgerDomain, Open, Settle, Transaction, TransactionSigner, check

NETWORK = "benchmark"
NODES = 8
ASKING = 512
"""Settlements under way at once."""
TARGET = 5000
AMOUNT_MICRO, TTL_US, TOKENS = 1000, 900_000_000, 10
LEDGER = Identity(b"L" * 32)
PEOPLE = [Identity(bytes([number]) * 32) for number in range(1, NODES + 1)]


class Pair(NamedTuple):
    """The two transactions of a settlement."""

    hold: Transaction
    settle: Transaction


def pairs(count: int) -> list[Pair]:
    """Write and sign the transactions of `count` settlements between NODES accounts."""
    domain = LedgerDomain(NETWORK, LEDGER.id)
    signers = [TransactionSigner(identity, domain) for identity in PEOPLE]
    digest = hashlib.sha256(b"an answer").digest()
    out = []
    for k in range(count):
        signer, payee, name = signers[k % NODES], PEOPLE[(k + 1) % NODES], secrets.token_hex(16)
        proof = Delivery.sign(payee, LEDGER.id, name, TOKENS, digest)
        hold = signer.write(Hold(name, payee.id, AMOUNT_MICRO, TTL_US, "work", name))
        out.append(Pair(hold, signer.write(Settle(name, AMOUNT_MICRO, TOKENS, proof))))
    return out


async def confirmed(submit: Callable[[Transaction], Awaitable[bool]], waiting: Sequence[Pair], asking: int) -> Rate:
    """Settle all, `asking` at once; returns settlements per second."""
    queue = iter(waiting)

    async def ask() -> None:
        for pair in queue:
            if not (await submit(pair.hold) and await submit(pair.settle)):
                raise SystemExit("settlements: the ledger has refused a transaction of the benchmark")

    start_s, start_cpu_s = time.perf_counter(), time.process_time()
    await asyncio.gather(*(ask() for _ in range(asking)))
    return Rate(len(waiting) / (time.perf_counter() - start_s), len(waiting) / (time.process_time() - start_cpu_s))


def settled(store: Store, waiting: Sequence[Pair], asking: int) -> Rate:
    """Settle through a ledger of this process."""

    async def run() -> Rate:
        ledger = await LocalLedger.start(
            store, LEDGER, NETWORK, load_terms("paper"), time_scale=1.0, unix_s=time.time, count=print, tick_s=inf
        )  # fmt: skip
        await ledger.submit_all([TransactionSigner(identity, ledger.domain).write(Open()) for identity in PEOPLE])

        async def submit(transaction: Transaction) -> bool:
            return (await ledger.submit(transaction)).accepted

        try:
            return await confirmed(submit, waiting, asking)
        finally:
            await ledger.close()

    return asyncio.run(run())


def verified(waiting: Sequence[Pair]) -> Rate:
    """Verify the three signatures of each settlement, on one processor, and do nothing else."""
    domain = LedgerDomain(NETWORK, LEDGER.id)

    def verify() -> int:
        for transaction in itertools.chain.from_iterable(waiting):
            check(transaction, domain)
        return len(waiting)

    return rate(verify, 0.0)


def sync_s(folder: Path) -> float:
    """Time one write and sync of 4 KiB on this disk (s, median)."""
    handle = os.open(folder / "sync", os.O_WRONLY | os.O_CREAT, 0o600)

    def write() -> None:
        os.pwrite(handle, bytes(4096), 0)
        getattr(os, "fdatasync", os.fsync)(handle)  # macOS lacks the former

    taken = spread(timeit.repeat(write, number=1, repeat=100)).median
    os.close(handle)
    return taken


def measure(folder: Path, count: int, repeats: int) -> dict[str, list[Rate]]:
    """Measure all in turn, so that noise affects all alike; the first round warms up."""
    fresh = itertools.count()

    def file() -> SqliteStore:
        return SqliteStore(folder / f"{next(fresh)}.sqlite")

    few = count // 10
    runs: dict[str, Callable[[], Rate]] = {
        "grouped": lambda: settled(file(), pairs(count), ASKING),
        "one by one": lambda: settled(file(), pairs(few), 1),
        "in memory": lambda: settled(MemoryStore(), pairs(count), ASKING),
        "signatures alone": lambda: verified(pairs(few)),
    }
    rounds = [{name: run() for name, run in runs.items()} for _ in range(1 + repeats)][1:]
    return {name: [one[name] for one in rounds] for name in runs}


def main() -> None:
    parser = command_line("settlements", __doc__, "few and small repeats")
    parser.add_argument("--folder", type=Path, help="on the disk to measure; default: the system's folder for temporary files")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.folder) as name:
        folder = Path(name)
        found = measure(folder, 2000 if args.quick else 10_000, 2 if args.quick else 5)
        disk_s = sync_s(folder)
    walls = {name: spread([one.wall for one in rates]) for name, rates in found.items()}
    processors = {name: spread([1e6 / one.cpu for one in rates]) for name, rates in found.items()}
    rows = [[name, walls[name].text(), processors[name].text(".0f")] for name in found]
    show(f"settlements (a sync of this disk takes {1e6 * disk_s:.0f} us)", ["", "a second", "us of CPU each"], rows)
    figures = {name.replace(" ", "_"): walls[name]._asdict() for name in found}
    cpu = {name.replace(" ", "_"): processors[name].median for name in found}
    ratio = walls["grouped"].median / walls["one by one"].median
    more = {"cpu_us": cpu, "sync_us": 1e6 * disk_s, "target_s": TARGET, "grouped_over_one_by_one": ratio}
    report("settlements", {"settlements_s": figures, **more}, args.json)


if __name__ == "__main__":
    main()
