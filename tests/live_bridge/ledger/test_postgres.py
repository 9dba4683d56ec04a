"""The PostgreSQL store's URLs, failover and poolers, against real servers."""

import asyncio
import subprocess
import sys
import traceback
import uuid
from contextlib import suppress

import psycopg
import pytest

from live_bridge.cli import main
from live_bridge.ledger import postgres as store_module
from live_bridge.ledger import postgres_pool
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.postgres import PostgresStore
from live_bridge.ledger.postgres_pool import parse_url
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.transactions import Pay
from wwwserve.market.market_config import MICRO

from .helpers import accepted, hold, ledger_on, opened
from .servers import pgbouncer, postgres_server, relay_to, url_of

COMMIT_SENT = b"Q\0\0\0\x0bCOMMIT"
COMMIT_CONFIRMED = b"C\0\0\0\x0bCOMMIT"


@pytest.fixture
def server(postgres):
    return postgres.partition("host=")[2]


@pytest.fixture
def schema():
    return f"s{uuid.uuid4().hex}"


@pytest.fixture
def short_timeouts(monkeypatch):
    monkeypatch.setattr(postgres_pool, "SILENCE_S", 2.0)
    monkeypatch.setattr(postgres_pool, "GRACE_S", 0.5)
    monkeypatch.setattr(store_module, "LOCK_ATTEMPT_S", 0.1)


def tcp_url(*relays):
    return f"postgres://postgres@{','.join(relay.address for relay in relays)}/postgres"


async def sql(server, query):
    async with await psycopg.AsyncConnection.connect(url_of(server), autocommit=True) as db:
        cursor = await db.execute(query)
        return (await cursor.fetchone())[0] if cursor.description else None


async def until(condition):
    async with asyncio.timeout(30):
        while True:
            with suppress(StoreError, psycopg.errors.UndefinedTable):
                if await condition():
                    return
            await asyncio.sleep(0.02)


def test_a_node_does_not_import_the_driver():
    code = "import sys, live_bridge.node, live_bridge.ledger.cli; sys.exit('psycopg' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


async def test_libpq_options_reach_the_server(server):
    options = "connect_timeout=30&keepalives_idle=7&target_session_attrs=primary&options=-c%20work_mem%3D7MB"
    store = await PostgresStore.connect(f"{url_of(server)}&{options}", make=False)
    async with store._transaction() as db:
        assert await db.fetchrow("SHOW work_mem") == ("7MB",)
    await store.close()


async def test_the_hosts_of_a_service_file_fail_over_and_override_the_environment(server, schema, tmp_path, monkeypatch):
    async with relay_to(server) as first, relay_to(server) as second:
        first.silent.set()
        ports = ",".join(relay.address.partition(":")[2] for relay in (first, second))
        (tmp_path / "services").write_text(f"[ledger]\nhost=127.0.0.1,127.0.0.1\nport={ports}\nuser=postgres\n")
        monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
        monkeypatch.setenv("PGHOST", str(tmp_path))
        monkeypatch.setattr(postgres_pool, "GRACE_S", 0.01)
        await (await PostgresStore.connect("postgresql://?service=ledger", schema)).close()


@pytest.mark.parametrize(
    "option",
    [
        *("connect_timeout=soon", "conect_timeout=5", "keepalives", "service=none", "sslmode=on", "work_mem=7MB"),
        *("target_session_attrs=standby", "load_balance_hosts=yes"),
    ],
)
async def test_an_unusable_option_is_named_without_the_password(server, option):
    async with relay_to(server) as relay:
        with pytest.raises(StoreError, match=f"^ledger.dsn.*{option.partition('=')[0]}") as error:
            await PostgresStore.connect(f"postgresql://postgres:s3cr3t@{relay.address}/postgres?{option}")
    assert "s3cr3t" not in str(error.value)


@pytest.mark.parametrize(
    "rest",
    [
        *("me:s3cr3t/x@a/db", "me:x@s3cr3t@a/db", "me:x@s3cr3t/x@a", "me:s3cr3t", "me:s3cr3t%zz@a", "me:s3cr3t%ff@a"),
        *(
            "me:s3cr3t@[::1",
            "a?password=x&s3cr3t",
            "a?password=x&s3cr3t=y",
        ),
    ],
)
def test_a_badly_encoded_password_is_not_quoted(rest):
    with pytest.raises(ValueError, match="write @ as %40") as error:
        parse_url(f"postgresql://{rest}")
    assert "s3cr3t" not in "".join(traceback.format_exception(error.value))


@pytest.mark.parametrize(
    ("rest", "cause"),
    [
        ("a/first?dbname=second", "one dbname before"),
        ("a/db?host=b", "one host before"),
        ("a:1,b/db?port=2", "one port before"),
        ("?host=a:1,b:2", "host=A,B&port=1,2"),
    ],
)
def test_a_url_that_libpq_reads_differently_from_the_last_release_is_refused(rest, cause):
    with pytest.raises(ValueError, match=cause):
        parse_url(f"postgresql://{rest}")


def test_the_options_of_a_stored_url_keep_their_values():
    options = parse_url("postgresql://a?dbname=my+db&user=me@b%2Bc&options=-c work_mem=7MB")
    assert options == {"host": "a", "dbname": "my db", "user": "me@b+c", "options": "-c work_mem=7MB"}


@pytest.mark.parametrize("variable", ["PGHOSTADDR", "PGSERVICE"])
def test_a_variable_that_the_last_release_ignored_does_not_redirect_the_url(variable, monkeypatch):
    monkeypatch.setenv(variable, "other")
    with pytest.raises(ValueError, match=variable):
        parse_url("postgresql://a/db")


def test_empty_parts_of_a_url_do_not_hide_the_defaults():
    assert parse_url("postgresql://a,b?dbname=") == {"host": "a,b"}


async def test_an_absent_server_is_distinguished_from_a_wrong_url(postgres, tmp_path):
    for url, is_temporary in [
        (url_of(tmp_path), True),
        (f"{postgres}&typo=1", False),
        (postgres.replace("//postgres", "//nobody"), False),
    ]:
        with pytest.raises(StoreError) as error:
            await PostgresStore.connect(url)
        assert isinstance(error.value.__cause__, OSError) == is_temporary


async def test_commands_do_not_print_the_password(server, schema, tmp_path, capsys):
    await sql(server, f"CREATE DATABASE {schema}")
    url = f"postgres://postgres@/{schema}?host={tmp_path},{server}&password=x,s3cr3t&connect_timeout=30"
    async with ledger_on(await PostgresStore.connect(url)):
        for args in (["audit", url], ["accounts", url]):
            assert await asyncio.to_thread(main, ["ledger", *args]) == 0
        for args in (["backup", url, str(tmp_path)], ["audit", "dbname=a password=s3cr3t"], ["accounts", f"x{url}"]):
            assert await asyncio.to_thread(main, ["ledger", *args]) != 0
    assert "s3cr3t" not in "".join(capsys.readouterr())


@pytest.mark.long
@pytest.mark.parametrize(
    "silent_at", [b"BEGIN", b"FROM holds", COMMIT_SENT, COMMIT_CONFIRMED], ids=["idle", "read", "commit", "reply"]
)
async def test_a_payment_interrupted_by_silence_is_applied_once(server, schema, short_timeouts, silent_at):
    async with ledger_on(await PostgresStore.connect(url_of(server), schema)) as ledger:
        ann, bob = await opened(ledger, 2)
    async with (
        relay_to(server) as first,
        relay_to(server) as second,
        ledger_on(await PostgresStore.connect(tcp_url(first, second), schema)) as ledger,
    ):
        payment = ann.write(Pay(bob.identity.id, 1))
        first.silent_at = silent_at
        with pytest.raises(StoreError, match="timed out.*send it again"):
            await ledger.submit(payment)
        await until(lambda: ledger.submit(payment))
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 100 * MICRO + 1
        assert (await audit_store(ledger.store)).entries == 4


async def test_start_shutdown_and_cancellation_do_not_wait_for_silent_hosts(server, schema, monkeypatch):
    monkeypatch.setattr(postgres_pool, "SILENCE_S", 600.0)
    monkeypatch.setattr(postgres_pool, "GRACE_S", 0.01)
    async with asyncio.timeout(30), relay_to(server) as first, relay_to(server) as second:
        first.silent.set()
        async with ledger_on(await PostgresStore.connect(tcp_url(first, second), schema)) as ledger:
            second.silent_at = COMMIT_SENT
            tick = asyncio.create_task(ledger.tick())
            await second.silent.wait()
        tick.cancel()
        with pytest.raises(asyncio.CancelledError):
            await tick


@pytest.mark.long
async def test_waiting_for_the_lock_is_not_mistaken_for_silence(postgres, schema, short_timeouts):
    async with ledger_on(await PostgresStore.connect(postgres, schema)) as ledger:
        async with ledger.store._transaction(lock=store_module._LOCK):
            tick = asyncio.create_task(ledger.tick())
            await asyncio.wait([tick], timeout=postgres_pool.SILENCE_S + 0.3)
            assert not tick.done()
        await tick


@pytest.mark.long
async def test_the_ledger_follows_a_promotion_and_never_returns_to_the_old_primary(server, schema, short_timeouts, caplog):
    with postgres_server(standby_of=server) as standby:
        with pytest.raises(StoreError, match="is a read-only standby"):
            await PostgresStore.connect(url_of(standby), schema)
        await (await PostgresStore.connect(url_of(standby), schema, make=False)).close()
        async with (
            relay_to(standby) as new,
            relay_to(server) as old,
            ledger_on(await PostgresStore.connect(tcp_url(new, old), schema)) as ledger,
        ):
            ann, bob = await opened(ledger, 2)
            await until(lambda: sql(standby, f"SELECT count(*) = 3 FROM {schema}.journal"))
            new.silent.set()
            await sql(standby, "SELECT pg_promote()")
            await accepted(ledger, ann, Pay(bob.identity.id, 1))
            new.silent.clear()

            async def reports_the_loss():
                await ledger.tick()
                return "has lost the confirmed entries 3 to 3" in caplog.text

            await until(reports_the_loss)
            async with ledger_on(await PostgresStore.connect(tcp_url(old, new), schema)) as restarted:
                assert (await restarted.store.head()).place == 2

            new.server = server

            async def refuses_the_old_primary():
                await sql(standby, "SELECT count(pg_terminate_backend(pid, 9000)) FROM pg_stat_activity WHERE state = 'idle'")
                try:
                    await ledger.tick()
                except StoreError as error:
                    return "is a former primary" in str(error)

            await until(refuses_the_old_primary)


@pytest.mark.parametrize(
    "settings", ["", "pool_mode=transaction\ndefault_pool_size=2\nserver_round_robin=1"], ids=["session", "transaction"]
)
@pytest.mark.long
async def test_two_ledgers_share_a_pgbouncer_and_leave_no_session_state(server, schema, settings):
    async def trade(url, schema):
        async with ledger_on(await PostgresStore.connect(url, schema)) as ledger:
            ann, bob = await opened(ledger, 2)
            await accepted(ledger, ann, hold(bob, "h1"))
            assert (await audit_store(ledger.store)).open_holds == 1

    with pgbouncer(server, settings) as pooler:
        await asyncio.gather(trade(url_of(pooler), schema), trade(url_of(pooler), f"{schema}_2"))
        assert await sql(pooler, "SELECT count(*) FROM pg_prepared_statements") == 0
        assert schema not in await sql(pooler, "SHOW search_path")


@pytest.mark.parametrize(
    ("option", "advice"), [("", "pool_mode"), ("&options=-cwork_mem%3D7MB", "options.*ignore_startup_parameters")]
)
async def test_a_refusal_by_pgbouncer_names_its_setting(server, option, advice):
    with pgbouncer(server, "pool_mode=statement") as pooler, pytest.raises(StoreError, match=advice):
        await PostgresStore.connect(url_of(pooler) + option)
