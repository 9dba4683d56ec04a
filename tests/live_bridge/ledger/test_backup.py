"""A ledger that is copied while it is in use, loses its files, or moves old transactions into its archive."""

import asyncio
import random
import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest

from live_bridge.cli import main as command
from live_bridge.ledger import sqlite
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.local import LocalLedger, open_ledger
from live_bridge.ledger.own_ledger import FILE, KEY
from live_bridge.ledger.sqlite import SqliteStore, backup
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Pay, TransactionSigner
from live_bridge.node.deployment.setup import node_settings

from .helpers import accepted, hold, ledger_on, opened, paid


async def ledger_in(data_dir: Path, **settings: object) -> LocalLedger:
    """Open the ledger of a node."""
    overrides = {"data_dir": str(data_dir), **{key.replace("__", "."): value for key, value in settings.items()}}
    return await open_ledger(node_settings(None, overrides), time.time, [].append)


async def test_a_copy_under_load_has_all_that_was_confirmed_before(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    ledger = await ledger_in(tmp_path / "node")
    ann, bob = await opened(ledger, 2)
    confirmed, over = 0, asyncio.Event()

    async def pay(signer: TransactionSigner, whom: TransactionSigner) -> None:
        nonlocal confirmed
        while not over.is_set():
            await accepted(ledger, signer, Pay(whom.identity.id, 1))
            confirmed += 1

    load = [asyncio.create_task(pay(ann, bob)), asyncio.create_task(pay(bob, ann))]
    while confirmed < 50:
        await asyncio.sleep(0)
    before = confirmed
    words = ["ledger", "backup", str(tmp_path / "node"), str(tmp_path / "copy")]
    assert await asyncio.to_thread(command, words) == 0
    over.set()
    await asyncio.gather(*load)
    await ledger.close()
    assert await asyncio.to_thread(command, words) == 2, "a backup is never overwritten"
    assert "already exists" in capsys.readouterr().err
    copy = await ledger_in(tmp_path / "copy")
    assert copy.identity.id == ledger.identity.id
    assert (await audit_store(copy.store)).entries >= 3 + before
    await accepted(copy, ann, Pay(bob.identity.id, 1))
    await copy.close()


@pytest.mark.parametrize("checkpointed", [False, True])
async def test_a_plain_copy_of_a_file_in_use_is_no_ledger(tmp_path: Path, capsys, *, checkpointed: bool) -> None:
    """It is empty or lacks the latest payments; its owner learns that, and can still use what it has."""
    ledger = await ledger_in(tmp_path / "node")
    ann, bob = await opened(ledger, 2)
    if checkpointed:
        with closing(sqlite3.connect(tmp_path / "node" / FILE)) as file:
            file.execute("PRAGMA wal_checkpoint(PASSIVE)")
        await accepted(ledger, ann, Pay(bob.identity.id, 1))
    copy = tmp_path / "copy"
    copy.mkdir()
    for name in (KEY, FILE):
        shutil.copy2(tmp_path / "node" / name, copy)
    for _ in range(2):
        with pytest.raises(StoreError, match="ledger backup"):
            await ledger_in(copy)
    await ledger.close()
    if checkpointed:
        assert await asyncio.to_thread(command, ["ledger", "backup", str(copy / FILE), str(tmp_path / "rest")]) == 0
        rest = await ledger_in(tmp_path / "rest")
        assert (await rest.store.head()).place == 2
        await rest.close()


async def test_a_folder_that_had_a_ledger_gets_no_other(tmp_path: Path) -> None:
    await (await ledger_in(tmp_path)).close()
    (tmp_path / FILE).rename(tmp_path / "elsewhere")
    with pytest.raises(StoreError, match="has no entries"):
        await ledger_in(tmp_path)
    (tmp_path / "elsewhere").replace(tmp_path / FILE)
    (tmp_path / KEY).rename(tmp_path / "key")
    with pytest.raises(StoreError, match="is missing, but its ledger.sqlite is there"):
        await ledger_in(tmp_path)
    (tmp_path / "key").rename(tmp_path / KEY)
    await (await ledger_in(tmp_path)).close()


async def test_a_first_start_that_failed_can_be_repeated(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"ledger\.dsn"):
        await ledger_in(tmp_path, ledger__storage="postgres")
    for _ in range(2):
        await (await ledger_in(tmp_path, ledger__storage="memory")).close()
    for _ in range(2):
        await (await ledger_in(tmp_path)).close()


async def test_a_ledger_whose_process_was_killed_opens_where_it_was(tmp_path: Path) -> None:
    """The mark of a file in use stays, and so does its write-ahead log; an auditor may have merged that before the next start."""
    ledger = await ledger_in(tmp_path / "node")
    await opened(ledger, 2)
    shutil.copytree(tmp_path / "node", tmp_path / "killed")
    await ledger.close()
    killed = await ledger_in(tmp_path / "killed")
    assert (await killed.store.head()).place == 2
    await killed.close()


@pytest.mark.long
async def test_old_transactions_move_to_an_archive_that_audits_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sqlite, "PER_ARCHIVE", 20)
    monkeypatch.setattr(sqlite, "LATEST", 30)
    store, other = SqliteStore(tmp_path / FILE), SqliteStore(tmp_path / FILE)
    async with ledger_on(store) as ledger:
        ann, bob = await opened(ledger, 2)
        first = ann.write(Pay(bob.identity.id, 1))
        receipt = await ledger.submit(first)
        for k in range(50):
            await accepted(ledger, ann, hold(bob, f"h{k}"), paid(bob, f"h{k}"))
        before = await store.journal(0, 1000)
        for _ in range(10):
            await asyncio.gather(store.archive(), other.archive())  # two processes may share the file
        assert [path.name for path in sorted((tmp_path / "ledger-archive").iterdir())] == [
            f"{first:012}.jsonl.gz" for first in (1, 21, 41)
        ]
        with closing(sqlite3.connect(tmp_path / FILE)) as file:
            assert file.execute("SELECT count(*) FROM journal WHERE body = x''").fetchone()[0] == 60
        assert await store.journal(0, 1000) == before == await other.journal(0, 1000)
        places = random.Random(1).sample(range(len(before)), 40)
        assert [(await store.journal(height, 1))[0] for height in places] == [before[height] for height in places]
        await audit_store(store)
        assert await ledger.submit(first) == receipt, "an archived transaction still has its receipt, and no second effect"
        assert (await ledger.submit(ann.write(paid(bob, "h1")))).reason == "hold_settled"
    await other.close()
    assert await asyncio.to_thread(command, ["ledger", "backup", str(tmp_path), str(tmp_path / "copy")]) == 0
    assert await asyncio.to_thread(command, ["ledger", "audit", str(tmp_path / "copy" / FILE)]) == 0
    (tmp_path / "ledger-archive" / "000000000021.jsonl.gz").unlink()
    capsys.readouterr()
    assert await asyncio.to_thread(command, ["ledger", "audit", str(tmp_path / FILE)]) == 2
    assert "000000000021.jsonl.gz: cannot be read: " in capsys.readouterr().err


async def test_sqlite_before_3_37_has_tables_without_types(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite, "STRICT", False)
    async with ledger_on(SqliteStore(tmp_path / FILE)) as ledger:
        await opened(ledger, 2)
        await audit_store(ledger.store)
    with closing(sqlite3.connect(tmp_path / FILE)) as file:
        assert not file.execute("SELECT name FROM sqlite_master WHERE sql LIKE '%STRICT%'").fetchall()


@pytest.mark.long
async def test_an_archive_makes_room_in_the_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite, "LATEST", 100)

    def pages_in_use() -> int:
        with closing(sqlite3.connect(tmp_path / FILE)) as file:
            return file.execute("PRAGMA page_count").fetchone()[0] - file.execute("PRAGMA freelist_count").fetchone()[0]

    async with ledger_on(SqliteStore(tmp_path / FILE)) as ledger:
        ann, bob = await opened(ledger, 2)
        for k in range(4):
            terms = [each for n in range(300) for each in (hold(bob, f"h{k}.{n}", 10), paid(bob, f"h{k}.{n}", 10))]
            assert all(receipt.accepted for receipt in await ledger.submit_all([ann.write(each) for each in terms]))
        before = pages_in_use()
        await ledger.store.archive()
        assert pages_in_use() < 0.6 * before


async def test_only_its_owner_can_read_a_ledger_of_any_release_or_its_backup(tmp_path):
    settings = node_settings(None, {"data_dir": str(tmp_path)})
    await (await open_ledger(settings, time.time, print)).close()
    assert (tmp_path / FILE).stat().st_mode & 0o077 == 0
    (tmp_path / FILE).chmod(0o644)
    ledger = await open_ledger(settings, time.time, print)
    backup(tmp_path / FILE, tmp_path / "copy.sqlite")
    assert {path.stat().st_mode & 0o077 for path in tmp_path.glob("*.sqlite*")} == {0}
    await ledger.close()
