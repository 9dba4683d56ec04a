import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.cli import main
from live_bridge.config import load_terms
from live_bridge.identity import Identity
from live_bridge.ledger.audit import AuditFailure
from live_bridge.ledger.chain import NOTHING, genesis_entry, hash_chained, make_genesis
from live_bridge.ledger.copies import SECOND_FILE, copy_path, sync_file
from live_bridge.ledger.own_ledger import FILE, KEY
from live_bridge.ledger.rules import LedgerRules
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Hold, Open, Pay, TransactionSigner, check
from live_bridge.network.replica import DivergedError, Replica, catch_up
from tests.live_bridge.ledger.helpers import FakeWallClock, ledger_on, opened

ANN, BOB, EVE = (Identity(bytes([k]) * 32) for k in range(3))


@pytest.mark.parametrize("page", [2, 3, 500])
async def test_a_copy_equals_the_ledger_and_takes_no_forged_or_shortened_journal(tmp_path: Path, monkeypatch, page: int) -> None:
    monkeypatch.setattr("live_bridge.network.replica.PAGE", page)
    genesis = make_genesis(EVE, "n", load_terms("paper"), 0.0, 1.0)
    ledger, copy = MemoryStore(), SqliteStore(tmp_path / "copy")
    for store in (ledger, copy):
        await store.create(genesis_entry(genesis))
    ann, bob = (TransactionSigner(one, genesis.domain) for one in (ANN, BOB))
    orders = [bob.write(Open()), *map(ann.write, [Open(), Hold("expires", BOB.id, 5, 2, "work", "r"), *[Pay(BOB.id, 1)] * 3])]
    for at_us, order in enumerate(orders):
        ledger.write_now([check(order, genesis.domain)], at_us, LedgerRules(genesis).apply)
    first, second = await ledger.journal(0, 2)
    with pytest.raises(AuditFailure):
        await catch_up(copy, genesis, AsyncMock(return_value=[first, hash_chained(first.digest, second._replace(after=NOTHING))]))
    assert await copy.head() == first
    await catch_up(copy, genesis, ledger.journal)
    assert await copy.state() == await ledger.state()
    with pytest.raises(DivergedError):
        await catch_up(copy, genesis, AsyncMock(return_value=[]))
    await copy.close()


@asynccontextmanager
async def copied(folder, accounts=2):
    """Yield a ledger, its updated copy, and the mock that serves the pages."""
    async with ledger_on(MemoryStore(), FakeWallClock()) as ledger:
        await opened(ledger, accounts)
        pages = AsyncMock(side_effect=ledger.store.journal)
        copy = Replica(folder, ledger.genesis, pages, Mock())
        try:
            await copy.update(await ledger.store.head())
            assert await copy.store.state() == await ledger.store.state()
            yield ledger, copy, pages
        finally:
            await copy.close()


async def test_an_unchanged_head_renews_the_age_without_a_fetch(tmp_path):
    async with copied(tmp_path) as (ledger, copy, pages):
        await copy.close()
        sync_file(tmp_path / FILE).write_text("1234")
        await copy.open()
        assert copy.synced_s == 1234
        await copy.update(await ledger.store.head())
        assert pages.await_count == 1
        assert int(sync_file(tmp_path / FILE).read_text()) == int(copy.synced_s) > 1234


async def test_damaged_and_diverged_copies_are_kept_and_replaced(tmp_path):
    (tmp_path / FILE).write_text("no database" * 100)
    for count, accounts in enumerate((3, 2), start=1):
        async with copied(tmp_path, accounts):
            assert len([*tmp_path.glob(f"ledger-diverged-*/{FILE}")]) == count


async def test_a_folder_keeps_its_earlier_ledger_until_it_is_the_successor(tmp_path):
    async with ledger_on(SqliteStore(tmp_path / FILE), identity=EVE):
        (tmp_path / KEY).write_text(EVE.seed.hex())
    earlier = {name: (tmp_path / name).read_bytes() for name in (KEY, FILE)}
    async with copied(tmp_path) as (ledger, copy, pages):
        assert await asyncio.to_thread(main, ["ledger", "backup", str(tmp_path), str(tmp_path / "backup")]) == 0
        assert all((tmp_path / "backup" / name).exists() for name in (KEY, FILE, SECOND_FILE))
        await copy.replace_own_ledger()
        await copy.update(await ledger.store.head())
        assert pages.await_count == 1
        assert copy_path(tmp_path, ledger.genesis) == tmp_path / FILE
    [aside] = tmp_path.glob("ledger-diverged-*")
    assert {name: (aside / name).read_bytes() for name in earlier} == earlier


@pytest.mark.parametrize("kept_bytes", [0, 4096, 8192])
@pytest.mark.parametrize("is_running", [False, True])
async def test_a_successor_replaces_a_damaged_copy_and_gives_up_the_key_meanwhile(tmp_path, monkeypatch, kept_bytes, is_running):
    monkeypatch.setattr("live_bridge.network.replica._CHECK_S", 0)
    monkeypatch.setattr("live_bridge.network.replica._CHECK_SHARE", 1e9)
    async with copied(tmp_path) as (ledger, copy, _):
        (tmp_path / KEY).write_text(ledger.identity.seed.hex())
        await copy.close()
        if is_running:
            await copy.open()
        path = tmp_path / FILE
        path.write_bytes(path.read_bytes()[:kept_bytes].ljust(kept_bytes and path.stat().st_size, b"\0"))
        await copy.update(await ledger.store.head())
        assert await copy.store.state() == await ledger.store.state()
        assert not await copy.is_damaged()
        assert [key.parent.name.startswith("ledger-diverged-") for key in tmp_path.rglob(KEY)] == [True]
