"""200 payments of 1 from a balance of 1, all at once: exactly one succeeds, on every engine, in 5 repetitions."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import orjson
import pytest

from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.client import PREFIX
from live_bridge.ledger.postgres import PostgresStore
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import Store
from live_bridge.ledger.transactions import Open, Pay, TransactionSigner, encode
from tests.live_bridge.serving import serving
from wwwserve.market.market_config import MICRO

from .helpers import DOMAIN, ledger_on, person
from .spender import PAYEE, POOR

pytestmark = pytest.mark.e2e

PAYERS, PAYMENTS, PROCESSES = 5, 200, 4
ROOT = Path(__file__).parents[3]


async def prepare(ledger) -> None:
    """Open accounts with 1 credit each."""
    people = [TransactionSigner(person(k), DOMAIN, 0) for k in (*range(PAYERS), PAYEE)]
    assert all(receipt.accepted for receipt in await ledger.submit_all([signer.write(Open()) for signer in people]))


async def prove(ledger) -> None:
    """Each payer has paid once, and nothing was made or lost."""
    accounts = await ledger.accounts()
    assert accounts[person(PAYEE).id].credit_micro == (1 + PAYERS) * MICRO
    assert all(accounts[person(k).id].credit_micro == 0 for k in range(PAYERS))
    assert (await audit_store(ledger.store)).minted_micro == (1 + PAYERS) * MICRO


@pytest.mark.promise("M2")
async def test_one_process_lets_one_of_two_hundred_payments_through(engine) -> None:
    async with ledger_on(await engine(), terms=POOR) as ledger:
        await prepare(ledger)
        for payer in range(PAYERS):
            signer = TransactionSigner(person(payer), DOMAIN, 0)
            transactions = [signer.write(Pay(person(PAYEE).id, MICRO)) for _ in range(PAYMENTS)]
            receipts = await asyncio.gather(*map(ledger.submit, transactions))
            assert sum(receipt.accepted for receipt in receipts) == 1
        await prove(ledger)


@pytest.mark.promise("M2")
async def test_the_api_lets_one_of_two_hundred_payments_through(tmp_path: Path) -> None:
    async with ledger_on(SqliteStore(tmp_path / "l.sqlite"), terms=POOR) as ledger:
        await prepare(ledger)
        async with serving(LedgerApi(ledger, [].append).handle) as (client, url):

            async def pay(transaction) -> bool:
                reply = await client.request("POST", f"{url}{PREFIX}transactions", [], encode(transaction))
                assert reply.status == 200
                return orjson.loads(await reply.body(10_000))["receipts"][0]["accepted"]

            for payer in range(PAYERS):
                signer = TransactionSigner(person(payer), DOMAIN, 0)
                transactions = [signer.write(Pay(person(PAYEE).id, MICRO)) for _ in range(PAYMENTS)]
                assert sum(await asyncio.gather(*map(pay, transactions))) == 1
        await prove(ledger)


def spend(where: str) -> None:
    """Have four processes pay from the same accounts at once."""
    words = [sys.executable, "-m", "tests.live_bridge.ledger.spender", where]
    how = {"cwd": ROOT, "text": True}
    each = PAYMENTS // PROCESSES
    with ExitStack() as stack:
        spenders = [
            stack.enter_context(
                subprocess.Popen([*words, str(k), str(PAYERS), str(each)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, **how)
            )
            for k in range(PROCESSES)
        ]
        for spender in spenders:
            assert spender.stdout.readline() == "ready\n"
        for spender in spenders:
            spender.stdin.write("go\n")
            spender.stdin.flush()
        accepted = [[int(line) for line in spender.communicate(timeout=60)[0].split()] for spender in spenders]
    assert [sum(payer) for payer in zip(*accepted, strict=True)] == [1] * PAYERS


@pytest.mark.promise("M2")
def test_four_processes_on_one_file_let_one_of_two_hundred_payments_through(tmp_path: Path) -> None:
    async def run(play) -> None:
        async with ledger_on(SqliteStore(tmp_path / "l.sqlite"), terms=POOR) as ledger:
            await play(ledger)

    asyncio.run(run(prepare))
    spend(str(tmp_path / "l.sqlite"))
    asyncio.run(run(prove))


@pytest.mark.promise("M2")
def test_four_processes_on_one_server_let_one_of_two_hundred_payments_through(postgres: str) -> None:
    async def run(play) -> None:
        store: Store = await PostgresStore.connect(postgres, "spenders")
        async with ledger_on(store, terms=POOR) as ledger:
            await play(ledger)

    asyncio.run(run(prepare))
    spend(f"{postgres}#spenders")
    asyncio.run(run(prove))


async def test_processes_that_found_a_ledger_at_once_found_one(tmp_path: Path, postgres: str) -> None:
    async def founded(store: Store) -> str:
        async with ledger_on(store) as ledger:
            return ledger.genesis.signature

    files = [SqliteStore(tmp_path / "l.sqlite") for _ in range(5)]
    assert len(set(await asyncio.gather(*map(founded, files)))) == 1
    servers = await asyncio.gather(*(PostgresStore.connect(postgres, "founders") for _ in range(5)))
    assert len(set(await asyncio.gather(*map(founded, servers)))) == 1


async def test_the_same_payment_sent_twice_at_once_is_made_once(engine) -> None:
    async with ledger_on(await engine()) as ledger:
        ann, bob = TransactionSigner(person(0), DOMAIN, 0), TransactionSigner(person(1), DOMAIN, 0)
        await ledger.submit_all([ann.write(Open()), bob.write(Open())])
        transaction = ann.write(Pay(bob.identity.id, MICRO))
        receipts = await asyncio.gather(*(ledger.submit(transaction) for _ in range(50)))
        assert len(set(receipts)) == 1 and receipts[0].accepted
        assert await ledger.submit_all([transaction] * 2) == [receipts[0]] * 2
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 101 * MICRO
