"""What happens to a ledger by itself and from outside: time, locks, lost connections, other processes, settings."""

import asyncio
import fcntl
import sqlite3
import time
from math import inf
from pathlib import Path

import pytest

from live_bridge.identity import Identity
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.chain import ChainError, from_json, genesis_entry, is_signed, read_genesis, sign_receipt, to_json
from live_bridge.ledger.local import LocalLedger, open_store, start_ledger
from live_bridge.ledger.own_ledger import FILE
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore, StoreError
from live_bridge.ledger.transactions import Pay, Settle, TransactionSigner
from live_bridge.node.deployment.setup import node_settings
from wwwserve.market.market_config import MICRO

from .helpers import DOMAIN, LEDGER, NETWORK, TERMS, FakeWallClock, accepted, hold, ledger_on, opened, paid, person


async def until(asked, wanted) -> None:
    """Wait until a question has the answer."""
    async with asyncio.timeout(60):
        while await asked() != wanted:
            await asyncio.sleep(0.01)


async def test_holds_come_back_without_anybody_asking(engine) -> None:
    """The journal itself is watched: to look at accounts would do it too."""
    async with ledger_on(await engine(), tick_s=0.02) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h", ttl_s=0.1))

        async def last() -> str:
            return (await ledger.store.head()).account

        await until(last, "")
        assert (await audit_store(ledger.store)).open_holds == 0


async def test_a_tick_that_fails_is_counted_and_the_next_one_comes() -> None:
    counts: list[str] = []
    async with ledger_on(MemoryStore(), counts=counts, tick_s=0.01) as ledger:
        write = ledger.store.write

        async def failing(transactions, now_us, apply):
            raise StoreError("away")

        ledger.store.write = failing

        async def often() -> bool:
            return len(counts) >= 3

        await until(often, True)
        ledger.store.write = write
        assert set(counts) == {"tick_failed"}
        await opened(ledger, 1)


async def test_a_file_that_another_holds_is_waited_for(tmp_path: Path) -> None:
    async with ledger_on(SqliteStore(tmp_path / "l.sqlite")) as ledger:
        ann, bob = await opened(ledger, 2)
        other = sqlite3.connect(tmp_path / "l.sqlite", isolation_level=None)
        other.execute("BEGIN IMMEDIATE")
        paying = asyncio.create_task(ledger.submit(ann.write(Pay(bob.identity.id, 1))))
        done, _ = await asyncio.wait([paying], timeout=0.2)
        assert not done
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 100 * MICRO, "readers do not wait"
        other.execute("ROLLBACK")
        assert (await paying).accepted
        other.close()


async def test_processes_take_turns_in_writing(tmp_path: Path) -> None:
    async with ledger_on(SqliteStore(tmp_path / "l.sqlite")) as ledger:
        ann, bob = await opened(ledger, 2)
        with (tmp_path / "l.sqlite-turn").open("r+") as turn:
            fcntl.flock(turn, fcntl.LOCK_EX)
            paying = asyncio.create_task(ledger.submit(ann.write(Pay(bob.identity.id, 1))))
            done, _ = await asyncio.wait([paying], timeout=0.2)
            assert not done
        assert (await paying).accepted


async def test_two_ledgers_on_one_file_see_each_others_transactions(tmp_path: Path) -> None:
    wall = FakeWallClock()
    path = tmp_path / "l.sqlite"
    async with ledger_on(SqliteStore(path), wall) as one, ledger_on(SqliteStore(path), wall) as two:
        ann, bob = await opened(one, 2)
        await accepted(two, ann, hold(bob, "h", ttl_s=60), hold(bob, "late", ttl_s=60))
        await accepted(one, ann, paid(bob, "h"))
        assert (await two.submit(ann.write(paid(bob, "h")))).reason == "hold_settled"
        transaction = ann.write(Pay(bob.identity.id, 1))
        assert await one.submit(transaction) == await two.submit(transaction)
        wall.s += 60
        await two.tick()
        assert (await one.submit(ann.write(paid(bob, "late")))).reason == "hold_expired"
        assert await one.accounts() == await two.accounts()
        await audit_store(one.store)


@pytest.mark.long
async def test_many_writers_on_one_store_keep_one_chain(tmp_path: Path, postgres: str) -> None:
    """Holds, settlements and expiries by four ledgers at once."""
    from live_bridge.ledger.postgres import PostgresStore

    async def work(ledger: LocalLedger, number: int) -> None:
        ann, bob = (TransactionSigner(person(k), ledger.domain, 1000 * number) for k in range(2))
        for k in range(25):
            name = f"{number}.{k}"
            await accepted(ledger, ann, hold(bob, name, 1000, ttl_s=60))
            if k % 3:
                await accepted(ledger, ann, paid(bob, name, 700))
            elif k % 2:
                await accepted(ledger, ann, Settle(name, 0, 0, None))

    async def run(stores) -> None:
        ledgers = [
            await LocalLedger.start(store, LEDGER, NETWORK, TERMS, time_scale=1.0, unix_s=time.time, count=print, tick_s=inf)
            for store in stores
        ]
        await opened(ledgers[0], 2)
        await asyncio.gather(*(work(ledger, number) for number, ledger in enumerate(ledgers)))
        verdict = await audit_store(ledgers[0].store)
        assert verdict.minted_micro == 2 * 102 * MICRO and verdict.open_holds == 4 * 5
        for ledger in ledgers:
            await ledger.close()

    await run([SqliteStore(tmp_path / "l.sqlite") for _ in range(4)])
    await run([await PostgresStore.connect(postgres, "writers") for _ in range(4)])


async def test_a_server_that_drops_its_connections_is_asked_again(postgres: str) -> None:
    """Every connection of the ledger is ended by the server's operator, between transactions and under them."""
    import psycopg

    from live_bridge.ledger.postgres import PostgresStore

    operator = await psycopg.AsyncConnection.connect(postgres, autocommit=True)
    async with ledger_on(await PostgresStore.connect(postgres, "dropped")) as ledger:
        ann, bob = await opened(ledger, 2)
        sent = []
        for _ in range(10):
            await operator.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()")
            transaction = ann.write(Pay(bob.identity.id, 1))
            sent.append(transaction)
            async with asyncio.timeout(60):
                while True:
                    try:
                        assert (await ledger.submit(transaction)).accepted
                        break
                    except StoreError as error:
                        assert "send it again" in str(error)
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 100 * MICRO + len(sent)
        await audit_store(ledger.store)
    await operator.close()


async def test_a_full_disk_refuses_and_forgets_nothing(tmp_path: Path) -> None:
    """SQLite is given a limit of pages: what it cannot write it has not done, and what it has confirmed stays."""
    store = SqliteStore(tmp_path / "l.sqlite")
    async with ledger_on(store) as ledger:
        ann, bob = await opened(ledger, 2)
        pages = store._db.execute("PRAGMA page_count").fetchone()[0]
        store._db.execute(f"PRAGMA max_page_count = {pages + 2}")
        done, failed = 0, None
        for _ in range(200):
            transaction = ann.write(Pay(bob.identity.id, 1))
            try:
                await ledger.submit(transaction)
                done += 1
            except StoreError as error:
                failed = transaction
                assert "full" in str(error)
                break
        assert failed is not None
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 100 * MICRO + done
        store._db.execute("PRAGMA max_page_count = 1000000")
        assert (await ledger.submit(failed)).accepted
        assert (await audit_store(store)).minted_micro == 2 * 102 * MICRO


async def test_no_byte_of_a_receipt_can_be_changed() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        (receipt,) = await accepted(ledger, ann, hold(bob, "h"))
        signed = ledger.signed(receipt)
        assert is_signed(signed, NETWORK, LEDGER.public)
        assert ledger.signed(receipt) == signed, "the same receipt always has the same signature"
        changed = [signed._replace(**{name: value + 1}) for name, value in signed._asdict().items() if type(value) is int]
        changed += [signed._replace(**{name: f"{value}0"}) for name, value in signed._asdict().items() if isinstance(value, str)]
        changed += [signed._replace(accepted=False), signed._replace(signature=""), signed._replace(signature="zz")]
        changed += [signed._replace(place=None), signed._replace(credit_micro=1.0), signed._replace(signature=None)]
        for other in changed:
            assert not is_signed(other, NETWORK, LEDGER.public), other
        for height in range(0, 128, 3):
            flipped = signed.signature[:height] + ("0" if signed.signature[height] != "0" else "1") + signed.signature[height + 1 :]
            assert not is_signed(signed._replace(signature=flipped), NETWORK, LEDGER.public)
        assert not is_signed(signed, "other", LEDGER.public)
        assert not is_signed(signed, NETWORK, ann.identity.public)
        assert not is_signed(sign_receipt(ann.identity, NETWORK, receipt), NETWORK, LEDGER.public)


async def test_an_entry_comes_back_from_the_wire_as_it_was() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, hold(bob, "h"))
        for entry in await ledger.store.journal(0, 10):
            assert from_json(to_json(entry)) == entry
            for key in to_json(entry):
                broken = to_json(entry) | {key: None}
                if key in {"body", "transaction_id", "digest", "after"}:
                    with pytest.raises(ChainError, match="cannot be read"):
                        from_json(broken)
                else:
                    assert from_json(broken) != entry


async def test_a_genesis_says_all_that_balances_depend_on() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        genesis = ledger.genesis
        assert read_genesis(genesis_entry(genesis).body) == genesis
        assert genesis.domain == DOMAIN and genesis.endowment_micro == 102 * MICRO
        assert (genesis.unbond_us, genesis.duel_ttl_us, genesis.judges) == (60_000_000, 600_000_000, 3)
        assert genesis.at_us(0.0) == 0, "time does not begin before the founding"


def settings_of(data_dir: Path, **overrides):
    """Settings of a node that founds a network in `data_dir`."""
    return node_settings(None, {"data_dir": str(data_dir), **{key.replace("__", "."): value for key, value in overrides.items()}})


async def test_settings_say_which_engine(tmp_path: Path, postgres: str) -> None:
    import psycopg

    operator = await psycopg.AsyncConnection.connect(postgres, autocommit=True)
    await operator.execute("CREATE DATABASE market")
    await operator.close()
    dsn = postgres.replace("@/postgres", "@/market")
    kinds = {}
    for engine in ("memory", "sqlite", "postgres"):
        overrides = settings_of(tmp_path / engine, ledger__storage=engine, ledger__dsn=dsn if engine == "postgres" else None)
        ledger = await start_ledger(overrides, Identity(b"S" * 32), time.time, [].append)
        kinds[engine] = type(ledger.store).__name__
        await opened(ledger, 1)
        await ledger.close()
    assert kinds == {"memory": "MemoryStore", "sqlite": "SqliteStore", "postgres": "PostgresStore"}
    assert (tmp_path / "sqlite" / FILE).is_file()
    with pytest.raises(StoreError, match="ledger.dsn: must be a PostgreSQL address"):
        await open_store("postgres", tmp_path, None)


async def test_a_user_of_a_database_needs_no_right_to_create_schemas(postgres: str) -> None:
    import psycopg

    from live_bridge.ledger.postgres import PostgresStore

    operator = await psycopg.AsyncConnection.connect(postgres, autocommit=True)
    await operator.execute(
        "CREATE ROLE guest LOGIN; CREATE SCHEMA theirs; CREATE SCHEMA ours; GRANT USAGE ON SCHEMA ours, theirs TO guest"
    )
    dsn = postgres.replace("postgres@", "guest@")
    with pytest.raises(StoreError, match="permission denied for schema ours; GRANT CREATE"):
        await PostgresStore.connect(dsn, "ours")
    await operator.execute("GRANT CREATE ON SCHEMA ours TO guest")
    await (await PostgresStore.connect(postgres, "theirs")).close()  # whoever has the rights makes the tables
    await operator.execute("GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA theirs TO guest")
    for schema in ("ours", "theirs"):
        for _ in range(2):
            async with ledger_on(await PostgresStore.connect(dsn, schema)) as ledger:
                await ledger.tick()
        async with ledger_on(await PostgresStore.connect(dsn, schema)) as ledger:
            await opened(ledger, 2)
            await audit_store(ledger.store)
    await operator.close()


async def test_a_market_that_runs_fast_has_a_ledger_that_runs_fast(tmp_path: Path) -> None:
    wall = FakeWallClock()
    overrides = settings_of(tmp_path, time_scale=20, engine__kind="fake")
    ledger = await start_ledger(overrides, Identity(b"S" * 32), wall, [].append)
    wall.s += 3
    assert ledger.now_us() == 60_000_000
    await ledger.close()
    wall.s += 2  # time goes on while nobody serves the ledger
    ledger = await start_ledger(overrides, Identity(b"S" * 32), wall, [].append)
    assert ledger.now_us() == 100_000_000
    await opened(ledger, 1)
    await ledger.close()
