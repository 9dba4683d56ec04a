"""An archive file is the only copy of its transactions: no order of two stores loses them, and damage is reported."""

import asyncio
import gzip
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from live_bridge.cli import main as command
from live_bridge.ledger import sqlite
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.audit import AuditFailure, audit_store, audit_url
from live_bridge.ledger.own_ledger import FILE
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Pay
from tests.live_bridge.serving import serving

from .helpers import accepted, ledger_on, opened

FIRST = "ledger-archive/000000000001.jsonl.gz"
DAMAGES = {
    "blank lines": lambda lines: [b"\n"] * len(lines),
    "cut short": lambda lines: lines[:-1],
    "swapped": lambda lines: lines[::-1],
}


@pytest.fixture(autouse=True)
def small_archives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite, "PER_ARCHIVE", 4)
    monkeypatch.setattr(sqlite, "LATEST", 2)


async def fill(ledger) -> list:
    """Write enough entries for one archive file, and return the journal."""
    ann, bob = await opened(ledger, 2)
    await accepted(ledger, ann, *[Pay(bob.identity.id, 1)] * 6)
    return await ledger.store.journal(0, 100)


def damage(path: Path, change: Callable[[list[bytes]], list[bytes]]) -> None:
    lines = gzip.decompress(path.read_bytes()).splitlines(keepends=True)
    path.write_bytes(gzip.compress(b"".join(change(lines))))


def stripped(path: Path) -> int:
    with closing(sqlite3.connect(path)) as db:
        return db.execute("SELECT count(*) FROM journal WHERE body = x''").fetchone()[0]


@pytest.mark.parametrize("moment", ["before it reads the transactions", "before it writes the file"])
async def test_a_store_that_is_overtaken_keeps_the_archive_file_of_the_other(tmp_path: Path, monkeypatch, moment: str) -> None:
    slow, fast = SqliteStore(tmp_path / FILE), SqliteStore(tmp_path / FILE)
    compress, finished = gzip.compress, []

    def overtake() -> None:
        slow._view.set_trace_callback(None)
        monkeypatch.setattr(gzip, "compress", compress)
        asyncio.run(fast.archive())
        finished.append((stripped(tmp_path / FILE), (tmp_path / FIRST).stat().st_ino))

    async with ledger_on(slow) as ledger:
        journal = await fill(ledger)
        if moment == "before it reads the transactions":
            slow._view.set_trace_callback(lambda statement: "FROM journal WHERE" in statement and overtake())
        else:
            monkeypatch.setattr(gzip, "compress", lambda *args, **keywords: overtake() or compress(*args, **keywords))
        await slow.archive()
        assert gzip.decompress((tmp_path / FIRST).read_bytes()).splitlines() == [entry.body for entry in journal[1:5]]
        assert finished == [(4, (tmp_path / FIRST).stat().st_ino)], "the finished file was replaced"
        assert list((tmp_path / FIRST).parent.iterdir()) == [tmp_path / FIRST]
        assert await slow.journal(0, 100) == journal
    await fast.close()


@pytest.mark.long
async def test_two_stores_that_archive_during_payments_keep_the_whole_journal(engine) -> None:
    async with ledger_on(await engine()) as ledger, ledger_on(await engine()) as other:
        ann, bob = await opened(ledger, 2)
        for _ in range(10):
            payments = accepted(ledger, ann, Pay(bob.identity.id, 1)), accepted(other, bob, Pay(ann.identity.id, 1))
            await asyncio.gather(*payments, ledger.store.archive(), other.store.archive(), audit_store(other.store))
        assert (await audit_store(ledger.store)).entries == 23


async def test_transactions_stay_in_the_database_while_their_file_differs(tmp_path: Path, caplog) -> None:
    (tmp_path / FIRST).parent.mkdir()
    (tmp_path / FIRST).write_bytes(foreign := gzip.compress(b"{}\n" * 4))
    failures = []
    async with ledger_on(SqliteStore(tmp_path / FILE), counts=failures, tick_s=0.001) as ledger:
        journal = await fill(ledger)
        while len(failures) < 3:
            await asyncio.sleep(0.001)
        with pytest.raises(StoreError, match="does not match entry 1 .* move the file away"):
            await ledger.store.archive()
        assert caplog.text.count(FIRST) == 1
        assert ((tmp_path / FIRST).read_bytes(), stripped(tmp_path / FILE)) == (foreign, 0)
        (tmp_path / FIRST).unlink()
        await ledger.store.archive()
        assert (await ledger.store.journal(0, 100), stripped(tmp_path / FILE)) == (journal, 4)


@pytest.mark.parametrize("kind", DAMAGES)
async def test_an_audit_names_a_damaged_archive_file(tmp_path: Path, capsys, kind: str) -> None:
    async with ledger_on(SqliteStore(tmp_path / FILE)) as ledger:
        await fill(ledger)
        await ledger.store.archive()
        good = (tmp_path / FIRST).read_bytes()
        damage(tmp_path / FIRST, DAMAGES[kind])
        assert await asyncio.to_thread(command, ["ledger", "audit", str(tmp_path / FILE)]) == 1
        assert f"{FIRST}: does not match entry {4 if kind == 'cut short' else 1} " in capsys.readouterr().err
        async with serving(LedgerApi(ledger, [].append).handle) as (client, url):
            with pytest.raises(AuditFailure, match=FIRST):
                await audit_url(client, url)
            (tmp_path / FIRST).write_bytes(good)
            assert (await audit_url(client, url)).entries == 9


@pytest.mark.parametrize("name", ["node.key", FIRST])
async def test_a_backup_replaces_no_other_file(tmp_path: Path, capsys, name: str) -> None:
    node, copy = tmp_path / "node", tmp_path / "copy"
    async with ledger_on(SqliteStore(node / FILE)) as ledger:
        await fill(ledger)
        await ledger.store.archive()
    for key in ("ledger.key", "node.key"):
        (node / key).write_text(key)
    (copy / name).parent.mkdir(parents=True)
    (copy / name).write_text("the only copy")
    assert await asyncio.to_thread(command, ["ledger", "backup", str(node), str(copy)]) == 2
    assert f"{copy / name}: already exists" in capsys.readouterr().err
    assert [path.read_text() for path in copy.rglob("*") if path.is_file()] == ["the only copy"]
    (copy / name).write_bytes((node / name).read_bytes())  # as an interrupted backup leaves it
    assert await asyncio.to_thread(command, ["ledger", "backup", str(node), str(copy)]) == 0
