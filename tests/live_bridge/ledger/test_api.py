"""The ledger over HTTP, with real sockets and processes: only what is signed is believed, and asking again is safe."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import orjson
import pytest

from live_bridge.cli import main as command
from live_bridge.http.client import HttpClient
from live_bridge.identity import Identity
from live_bridge.ledger.api import LedgerApi
from live_bridge.ledger.audit import AuditFailure, audit_url
from live_bridge.ledger.chain import NOWHERE, TransactionReceipt, is_signed, sign_receipt
from live_bridge.ledger.client import PREFIX, LedgerClient
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore, StoreError
from live_bridge.ledger.transactions import Open, Pay, Stake, Transaction, TransactionSigner, encode
from live_bridge.tools.cluster.local_cluster import reserve_ports
from tests.live_bridge.ledger.helpers import ask, ledger_at, reached
from tests.live_bridge.serving import serving
from wwwserve.market.market_config import MICRO

from .helpers import LEDGER, NETWORK, FakeWallClock, accepted, hold, ledger_on, opened, paid, person, refused, signers

ROOT = Path(__file__).parents[3]


@pytest.mark.long
async def test_a_remote_ledger_behaves_as_a_local_one(engine) -> None:
    async with ledger_on(await engine(), FakeWallClock()) as ledger, ledger_at(ledger) as (remote, client, url):
        ann, bob = await opened(remote, 2)
        (receipt, *_) = await accepted(remote, ann, hold(bob, "h", 5 * MICRO), paid(bob, "h", 4 * MICRO), Stake(MICRO))
        assert await refused(remote, ann, Pay(bob.identity.id, 1000 * MICRO)) == "insufficient_credit"
        assert await remote.accounts() == await ledger.accounts()
        assert remote.genesis == ledger.genesis
        assert is_signed(receipt, NETWORK, LEDGER.public) and remote.signed(receipt) is receipt
        assert (await audit_url(client, url)).minted_micro == 2 * 102 * MICRO


async def test_many_transactions_at_once_go_in_few_bodies() -> None:
    bodies = []
    async with ledger_on(MemoryStore()) as ledger:
        routes = LedgerApi(ledger, [].append)

        async def counted(request, response):
            bodies.append(request.method)
            await routes.handle(request, response)

        async with reached(counted) as (remote, *_):
            ann, bob = await opened(remote, 2)
            bodies.clear()
            receipts = await asyncio.gather(*(remote.submit(ann.write(Pay(bob.identity.id, 1))) for _ in range(300)))
            assert all(receipt.accepted for receipt in receipts) and len(bodies) <= 4
            assert len({receipt.transaction_id for receipt in receipts}) == 300


async def test_one_transaction_or_many_in_a_body_have_their_receipts_in_turn() -> None:
    counts: list[str] = []
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger, counts) as (_, client, url):
        ann, bob = signers(2)
        status, value = await ask(client, "POST", f"{url}{PREFIX}transactions", encode(ann.write(Open())))
        assert status == 200 and [receipt["accepted"] for receipt in value["receipts"]] == [True]
        transactions = [
            orjson.loads(encode(signer.write(terms))) for signer, terms in ((bob, Open()), (ann, Stake(1)), (bob, Stake(2)))
        ]
        transactions[1:1] = [{"kind": "mint"}, "transaction", None]
        status, value = await ask(client, "POST", f"{url}{PREFIX}transactions", orjson.dumps({"transactions": transactions}))
        receipts = [TransactionReceipt(**receipt) for receipt in value["receipts"]]
        assert status == 200
        assert [receipt.code for receipt in receipts] == ["", "malformed", "malformed", "malformed", "", ""]
        assert [receipt.account for receipt in receipts if receipt.accepted] == [bob.identity.id, ann.identity.id, bob.identity.id]
        assert all(is_signed(receipt, NETWORK, LEDGER.public) for receipt in receipts)
        assert counts == ["malformed"] * 3


@pytest.mark.promise("P22")
async def test_a_transaction_that_is_nested_a_thousand_times_stops_no_ledger() -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (remote, client, url):
        transaction = orjson.loads(encode(signers(1)[0].write(Open())))
        for field in ("kind", "public", "signature"):
            body = orjson.dumps(transaction | {field: "deep"}).replace(b'"deep"', b"[" * 1000 + b"]" * 1000)
            status, value = await ask(client, "POST", f"{url}{PREFIX}transactions", body)
            assert status == 200 and TransactionReceipt(**value["receipts"][0]).code == "malformed"
        await opened(remote, 1)


ASKED = [
    ("POST", "transactions", b"{", 400, "body: is not JSON"),
    ("POST", "transactions", b'{"transactions": []}', 400, "transactions: must be a list of 1 to 1000"),
    ("POST", "transactions", b'{"transactions": 5}', 400, "transactions: must be a list"),
    ("POST", "transactions", b'{"transactions": [' + b"1," * 1000 + b"1]}", 400, "transactions: must be a list"),
    ("POST", "transactions", b"[" * 2000, 400, "body: is not JSON"),
    ("GET", "transactions", b"", 405, "answers POST"),
    ("POST", "accounts", b"", 405, "answers GET"),
    ("GET", "secrets", b"", 404, "there is only accounts, entries, head, rate, transactions"),
    ("GET", "entries?from=x", b"", 400, "from: must be a whole number"),
    ("GET", "entries?from=-1", b"", 400, "from: must be a whole number"),
    ("GET", "entries?limit=1001", b"", 400, "limit: must be a whole number in [0, 1000], got '1001'"),
    ("GET", "entries?from=%C2%B2", b"", 400, "from: must be"),
]


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "text"), ASKED, ids=[f"{method}-{path}"[:30] for method, path, *_ in ASKED]
)
async def test_what_is_no_request_for_a_ledger_is_named(method: str, path: str, body: bytes, status: int, text: str) -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (_, client, url):
        found, value = await ask(client, method, f"{url}{PREFIX}{path}", body)
        assert found == status and text in value["error"]["message"] and value["error"]["type"] == "invalid_request_error"


async def test_the_journal_is_given_in_pages() -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (_, client, url):
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, ann, *(Pay(bob.identity.id, 1) for _ in range(20)))
        places = []
        for first in range(0, 25, 5):
            status, value = await ask(client, "GET", f"{url}{PREFIX}entries?from={first}&limit=5")
            assert status == 200
            places += [entry["place"] for entry in value["entries"]]
        assert places == list(range(23))
        _, value = await ask(client, "GET", f"{url}{PREFIX}head")
        assert value["head"]["place"] == 22


def lying(ledger, lie):
    """A handler that changes what the ledger says: `lie(path, value)` works on parsed JSON in place."""
    routes = LedgerApi(ledger, [].append)

    class Caught:
        def send(self, status, headers, body):
            self.value = orjson.loads(body)

    async def handle(request, response):
        caught = Caught()
        await routes.handle(request, caught)
        lie(request.path.removeprefix(PREFIX), caught.value)
        response.send(200, [(b"content-type", b"application/json")], orjson.dumps(caught.value))

    return handle


def by_another_ledger(receipts: list) -> None:
    receipt = TransactionReceipt(**receipts[0])._replace(accepted=True)
    receipts[0] = sign_receipt(Identity(b"X" * 32), NETWORK, receipt)._asdict()


LIES = {
    "accepted": lambda receipts: receipts[0].update(accepted=True),
    "another balance": lambda receipts: receipts[0].update(credit_micro=receipts[0]["credit_micro"] + 1),
    "no receipt": lambda receipts: receipts.clear(),
    "a further field": lambda receipts: receipts[0].update(more=1),
    "no balance": lambda receipts: receipts[0].update(credit_micro=None),
    "signed by another ledger": by_another_ledger,
}


@pytest.mark.parametrize("name", LIES)
@pytest.mark.long
async def test_a_receipt_that_the_ledger_has_not_signed_is_rejected(name: str) -> None:
    def lie(path, value) -> None:
        if path == "transactions":
            LIES[name](value["receipts"])

    async with ledger_on(MemoryStore()) as ledger, reached(lying(ledger, lie), 0.1) as (remote, *_):
        ann, bob = await opened(ledger, 2)
        with pytest.raises(StoreError, match="the result of the transaction is unknown"):
            await remote.submit(ann.write(Pay(bob.identity.id, 1000 * MICRO)))


async def test_a_receipt_of_another_transaction_is_rejected() -> None:
    kept: list = []

    def lie(path, value) -> None:
        if path == "transactions":
            kept.append(value["receipts"])
            value["receipts"] = kept[0]

    async with ledger_on(MemoryStore()) as ledger, reached(lying(ledger, lie), 0.1) as (remote, *_):
        ann, bob = await opened(ledger, 2)
        assert (await remote.submit(ann.write(Pay(bob.identity.id, 1)))).accepted
        with pytest.raises(StoreError, match="a receipt is for another transaction"):
            await remote.submit(ann.write(Pay(bob.identity.id, 1000 * MICRO)))


async def test_balances_that_the_ledger_has_not_signed_or_that_are_old_are_rejected() -> None:
    kept: list = []

    def richer(path, value) -> None:
        if path == "accounts" and kept == ["lie"]:
            value["accounts"][person(0).id] = [1000 * MICRO, 0, 0, 0]

    def older(path, value) -> None:
        if path == "accounts":
            kept.append(dict(value))
            if len(kept) == 3:
                value.update(kept[0])

    async with ledger_on(MemoryStore()) as ledger:
        ann, bob = await opened(ledger, 2)
        async with reached(lying(ledger, richer), 0.1) as (remote, *_):
            assert await remote.accounts() == await ledger.accounts()
            kept.append("lie")
            with pytest.raises(StoreError, match="accounts are not signed by the ledger"):
                await remote.accounts()
        kept.clear()
        liar = lying(ledger, older)

        async def without_cursors(request, response) -> None:  # a cursor would give the old answer away, too
            request.query = ""
            await liar(request, response)

        async with reached(without_cursors, 0.1) as (remote, *_):
            await remote.accounts()
            await accepted(ledger, ann, Pay(bob.identity.id, 1))
            await remote.accounts()
            with pytest.raises(StoreError, match="has shown entry 3 before"):
                await remote.accounts()


async def test_an_audit_by_url_finds_a_lie() -> None:
    def changed(path, value) -> None:
        if path == "entries":
            for entry in value["entries"]:
                if entry["place"] == 2:
                    entry["after"][0] += 1

    def shorter(path, value) -> None:
        if path == "entries":
            value["entries"] = [entry for entry in value["entries"] if entry["place"] < 2]

    async with ledger_on(MemoryStore()) as ledger:
        await opened(ledger, 3)
        for lie, height in ((changed, 2), (shorter, 2)):
            async with serving(lying(ledger, lie)) as (client, url):
                with pytest.raises(AuditFailure) as finding:
                    await audit_url(client, url)
                assert finding.value.place == height


async def test_a_malformed_transaction_is_never_sent() -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (remote, _, _):
        (ann,) = await opened(remote, 1)
        bad = Transaction("pay", ann.identity.public.hex(), 5, Pay("bob", 1), "0" * 128)
        receipt = await remote.submit(bad)
        assert (receipt.accepted, receipt.code, receipt.place) == (False, "malformed", NOWHERE)
        forged = Transaction("stake", ann.identity.public.hex(), 5, Stake(1), "0" * 128)
        assert (await remote.submit(forged)).code == "signature"


async def test_a_node_joins_only_the_ledger_of_its_network() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        async with serving(LedgerApi(ledger, [].append).handle) as (client, url):
            with pytest.raises(StoreError, match="is the ledger of network 'test', not of 'other'"):
                await LedgerClient.connect(client, url, network="other", patience_s=60.0)

        async def other(request, response):
            response.send(200, [], b'{"hello": 1}')

        async with serving(other) as (client, url):
            with pytest.raises(StoreError, match="no ledger answers there"):
                await LedgerClient.connect(client, url, network=NETWORK, patience_s=60.0)


async def test_an_engine_that_cannot_write_is_a_503_and_the_transaction_is_sent_again() -> None:
    async with ledger_on(MemoryStore()) as ledger, ledger_at(ledger) as (remote, client, url):
        ann, bob = await opened(remote, 2)
        write = ledger.store.write
        failures = [2]

        async def failing(transactions, now_us, apply):
            if failures[0] > 0:
                failures[0] -= 1
                raise StoreError("disk is full")
            return await write(transactions, now_us, apply)

        ledger.store.write = failing
        status, value = await ask(client, "POST", f"{url}{PREFIX}transactions", encode(ann.write(Stake(1))))
        assert status == 503 and "disk is full" in value["error"]["message"] and value["error"]["type"] == "server_error"
        assert (await remote.submit(ann.write(Pay(bob.identity.id, 1)))).accepted
        assert failures == [0]


async def test_a_ledger_that_answers_only_the_second_time_has_done_the_transaction_once(tmp_path: Path) -> None:
    """The answer is lost behind the commit: the node asks again and gets the first receipt."""
    async with ledger_on(SqliteStore(tmp_path / "l.sqlite")) as ledger:
        routes = LedgerApi(ledger, [].append)
        lost = [1]

        async def forgetful(request, response):
            if request.method == "POST" and lost[0] > 0:
                lost[0] -= 1
                await routes.handle(request, NullResponse())
                response.start(200, [])
                response.abort()
                return
            await routes.handle(request, response)

        async with reached(forgetful) as (remote, *_):
            ann, bob = await opened(ledger, 2)
            assert (await remote.submit(ann.write(Pay(bob.identity.id, MICRO)))).accepted
            assert lost == [0]
            assert (await remote.accounts())[bob.identity.id].credit_micro == 101 * MICRO


class NullResponse:
    """A response that nobody hears."""

    def send(self, status, headers, body) -> None:
        assert status == 200


def serve(data_dir: Path, port: int) -> subprocess.Popen:
    """Start `live_bridge ledger serve`, and wait until it says where."""
    words = [sys.executable, "-m", "live_bridge", "ledger", "serve", "--data-dir", str(data_dir), "--listen", f"0.0.0.0:{port}"]
    process = subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    assert "ledger" in process.stdout.readline()
    return process


@pytest.mark.long
def test_transactions_outlive_the_kill_of_their_ledger(tmp_path: Path, capsys) -> None:
    """A real process, killed while transactions come in and started again: each is done once, and has its receipt."""
    [port] = reserve_ports(1)

    async def run() -> int:
        loop = asyncio.get_running_loop()
        process = await loop.run_in_executor(None, serve, tmp_path, port)
        client = HttpClient()
        remote = await LedgerClient.connect(client, f"http://127.0.0.1:{port}", network="wwwserve", patience_s=30.0)
        ann, bob = (TransactionSigner(person(k), remote.genesis.domain) for k in range(2))
        await accepted(remote, ann, Open())
        await accepted(remote, bob, Open())
        done = 0

        async def pay() -> None:
            nonlocal done
            for _ in range(40):
                assert (await remote.submit(ann.write(Pay(bob.identity.id, 1)))).accepted
                done += 1

        paying = asyncio.gather(*(pay() for _ in range(5)))
        while done < 20:
            await asyncio.sleep(0)
        process.kill()
        process.communicate()
        process = await loop.run_in_executor(None, serve, tmp_path, port)
        await paying
        assert (await remote.accounts())[bob.identity.id].credit_micro == remote.genesis.initial_credit_micro + 200
        await audit_url(client, f"http://127.0.0.1:{port}")
        await remote.close()
        await client.close()
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=60)
        return process.returncode

    assert asyncio.run(run()) == 0
    assert command(["ledger", "audit", str(tmp_path / "ledger.sqlite")]) == 0
    assert "203 entries" in capsys.readouterr().out


@pytest.mark.long
def test_the_commands_reach_a_ledger_by_its_url(tmp_path: Path, capsys) -> None:
    [port] = reserve_ports(1)
    process = serve(tmp_path, port)
    try:
        assert command(["ledger", "audit", f"http://127.0.0.1:{port}"]) == 0
        assert "1 entries, 0 accounts, 0.000000 credits" in capsys.readouterr().out
        assert command(["ledger", "accounts", f"http://127.0.0.1:{port}/"]) == 0
        assert capsys.readouterr().out.split() == ["account", "credit", "stake", "unbonding", "escrow"]
        assert command(["ledger", "serve", "--data-dir", str(tmp_path / "b"), "--listen", f"127.0.0.1:{port}"]) == 2
        assert f"cannot use 127.0.0.1:{port}" in capsys.readouterr().err
        assert command(["ledger", "serve", "--data-dir", str(tmp_path), "--listen", "127.0.0.1:0", "--network", "other"]) == 2
        assert "network wwwserve (now other)" in capsys.readouterr().err
    finally:
        process.terminate()
        process.communicate(timeout=60)
    assert (tmp_path / "ledger.key").stat().st_mode & 0o777 == 0o600
