"""A member's copy of the ledger. Each entry is verified as in an audit before it is stored, so the copy can replace the ledger."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from tempfile import mkdtemp

from live_bridge.ledger.audit import PAGE, AuditFailure, Auditor, Pages
from live_bridge.ledger.chain import ChainEntry, Genesis, TransactionReceipt, genesis_entry
from live_bridge.ledger.local import FILE, KEY
from live_bridge.ledger.rate import OWN_FILE
from live_bridge.ledger.rules import LedgerRules
from live_bridge.ledger.sqlite import SqliteStore, archive_of
from live_bridge.ledger.store import OPEN, Batch
from live_bridge.ledger.transactions import VerifiedTransaction


class DivergedError(Exception):
    """The copy holds entries that the ledger lacks."""


async def catch_up(store: SqliteStore, genesis: Genesis, pages: Pages) -> None:
    """Copy all new entries.

    errors   DivergedError, AuditFailure, and those of `pages`
    """
    while True:
        head = await store.head()
        page = await pages(head.place, PAGE)
        if not page or page[0].digest != head.digest:
            raise DivergedError(f"the keeper's ledger lacks entry {head.place} of this node's copy")
        if len(page) > 1:
            await _append(store, genesis, head, page[1:PAGE])
            await store.archive()
        if len(page) < PAGE:
            return


async def _append(store: SqliteStore, genesis: Genesis, head: ChainEntry, entries: list[ChainEntry]) -> None:
    """Replay entries in one database transaction, which is rolled back unless it reproduces all of them."""
    auditor, rules = Auditor(genesis_entry(genesis)), LedgerRules(genesis)
    signed = await asyncio.to_thread(lambda: [auditor.transactions(entry) if entry.account else () for entry in entries])

    def replay(batch: Batch, _: Sequence[VerifiedTransaction]) -> list[TransactionReceipt]:
        batch.at_us = head.at_us
        for index, (entry, transactions) in enumerate(zip(entries, signed, strict=True)):
            batch.at_us = max(batch.at_us, entry.at_us)
            batch.due = [key for key, hold in batch.holds.items() if hold.state == OPEN and hold.expires_us <= batch.at_us]
            rules.apply(batch, transactions)
            if batch.entries[index:] != [entry]:
                raise AuditFailure(entry.place, f"entry {entry.place}: does not follow from the rules and the entries before it")
        return []

    await store.write([one for transactions in signed for one in transactions], lambda: entries[-1].at_us, replay)


def set_aside(data_dir: Path) -> Path:
    """Move a closed ledger into a new folder, which is returned: it shows what was lost or rewritten."""
    folder = Path(mkdtemp(prefix="ledger-diverged-", dir=data_dir))
    # The database goes last: if this is interrupted, no new copy begins beside the archive of the old one.
    for path in [data_dir / KEY, data_dir / OWN_FILE, archive_of(data_dir / FILE), *data_dir.glob(f"{FILE}*")]:
        if path.exists():
            path.rename(folder / path.name)
    return folder
