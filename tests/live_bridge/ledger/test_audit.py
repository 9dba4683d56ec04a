"""An audit proves a ledger from its signed journal, and names the first entry that does not hold."""

import asyncio
import sqlite3
import tracemalloc
from functools import cache
from pathlib import Path

import orjson
import pytest

from live_bridge.cli import main as command
from live_bridge.ledger.audit import AuditFailure, Auditor, Totals, audit_store
from live_bridge.ledger.chain import Balances, ChainEntry, genesis_entry, hash_chained, make_genesis, read_genesis
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Clear, Pay, Stake, Unstake, encode
from tests.live_bridge.ledger.helpers import voucher
from wwwserve.market.market_config import MICRO

from .helpers import (
    DOMAIN,
    LEDGER,
    NETWORK,
    TERMS,
    FakeWallClock,
    accepted,
    delivered,
    delivered_twice,
    duel_of,
    hold,
    ledger_on,
    opened,
    paid,
    person,
    signers,
)

PAID = 6
"""Place of ann's payment in the journal that `lively` writes."""


async def lively(store) -> list[ChainEntry]:
    """Write a journal with something of everything."""
    wall = FakeWallClock()
    async with ledger_on(store, wall) as ledger:
        ann, bob, cat, dan, eve = await opened(ledger, 5)
        await accepted(ledger, ann, Pay(bob.identity.id, 3 * MICRO), hold(bob, "h1"), paid(bob, "h1"), hold(cat, "h2", ttl_s=60))
        wall.s += 61
        await accepted(ledger, bob, Stake(MICRO), Unstake(2 * MICRO))
        assert not (await ledger.submit(cat.write(Pay(ann.identity.id, 10**15)))).accepted
        await delivered_twice(ledger, ann, bob, cat)
        await accepted(ledger, ann, duel_of(ann, bob, cat, [(dan, "A"), (eve, "abstain")]), hold(dan, "open"))
        wall.s += 100
        await accepted(ledger, bob, Pay(ann.identity.id, 1))
        await accepted(ledger, cat, Unstake(1))
        await accepted(ledger, ann, hold(bob, "h3"))
        await accepted(ledger, bob, delivered("h3"))
        await accepted(ledger, ann, paid(bob, "h3", until_s=1))
        return await store.journal(0, 1000)


@pytest.mark.long
async def test_a_good_journal_is_proved_to_the_last_micro_credit(engine) -> None:
    journal = await lively(await engine())
    async with ledger_on(await engine(), FakeWallClock()) as ledger:
        verdict = await audit_store(ledger.store)
    assert verdict[1:] == (len(journal), 5, 5 * 102 * MICRO, 1, journal[-1].digest.hex())
    assert {orjson.loads(entry.body)["kind"] for entry in journal[1:]} >= {
        "open",
        "pay",
        "hold",
        "settle",
        "deliver",
        "stake",
        "unstake",
        "duel",
        "expire",
    }


@cache
def good_journal() -> tuple[ChainEntry, ...]:
    return tuple(asyncio.run(lively(MemoryStore())))


def journal_of() -> list[ChainEntry]:
    """A good journal, to be changed."""
    return list(good_journal())


def first_bad(journal: list[ChainEntry]) -> tuple[int | None, str]:
    """What an audit finds in a journal that was tampered with."""
    with pytest.raises(AuditFailure) as finding:
        auditor = Auditor(journal[0])
        for entry in journal[1:]:
            auditor.take(entry)
        auditor.verdict()
    return finding.value.place, str(finding.value)


def resealed(journal: list[ChainEntry], place: int, **changes) -> list[ChainEntry]:
    """Change an entry, and seal it and all behind it anew, as the ledger's operator can."""
    out = list(journal)
    out[place] = out[place]._replace(**changes)
    for at in range(place, len(out)):
        out[at] = hash_chained(out[at - 1].digest, out[at])
    return out


@pytest.mark.parametrize(
    "changes",
    [
        {"at_us": 10**9}, {"account": "0" * 40}, {"sequence": 99}, {"transaction_id": bytes(32)}, {"body": b"{}"},
        {"accepted": False}, {"reason": "tie"}, {"after": Balances(0, 0, 0, 0)}, {"digest": bytes(32)},
    ],
    ids=lambda changes: next(iter(changes)),
)  # fmt: skip
@pytest.mark.parametrize("place", [1, PAID, 9])
def test_any_field_of_any_entry_that_was_changed_is_found_there(changes: dict, place: int) -> None:
    journal = journal_of()
    journal[place] = journal[place]._replace(**changes)
    found_at, text = first_bad(journal)
    assert found_at == place
    assert text.startswith(f"entry {place}: its digest does not follow") and text.endswith("it was changed")


def test_an_operator_who_reseals_the_chain_still_cannot_change_what_came_of_a_transaction() -> None:
    journal = journal_of()
    richer = journal[PAID].after._replace(credit_micro=10**9)
    for changes, word in (
        ({"after": richer}, "after would be"),
        ({"accepted": False, "reason": "insufficient_credit"}, "accepted would be"),
    ):
        height, text = first_bad(resealed(journal, PAID, **changes))
        assert height == PAID and "does not follow from the rules" in text and word in text


def test_an_operator_cannot_write_a_transaction_for_another() -> None:
    journal = journal_of()
    thief = signers(2, DOMAIN)[1]
    forged = thief.write(Pay(thief.identity.id[::-1], MICRO))
    transaction = orjson.loads(encode(forged)) | {"public": person(0).public.hex()}
    height, text = first_bad(resealed(journal, PAID, body=orjson.dumps(transaction)))
    assert height == PAID and "its transaction is invalid" in text and "sign it again" in text


def test_an_operator_cannot_let_a_transaction_happen_twice_or_leave_one_out_or_swap_two() -> None:
    journal = journal_of()
    twice = [*journal[: PAID + 1], journal[PAID], *journal[PAID + 1 :]]
    renumbered = [entry._replace(place=at) for at, entry in enumerate(twice)]
    height, text = first_bad(resealed(renumbered, PAID + 1))
    assert height == PAID + 1 and "does not follow from the rules" in text
    height, text = first_bad([*journal[:PAID], *journal[PAID + 1 :]])
    assert height == PAID and f"entry {PAID}: is missing" in text
    left_out = [entry._replace(place=at) for at, entry in enumerate([*journal[: PAID + 1], *journal[PAID + 2 :]])]
    height, text = first_bad(resealed(left_out, PAID + 1))
    assert height == PAID + 1 and "no_such_hold" in text, "the settlement of a hold that was left out"


def test_time_cannot_run_back_and_a_hold_cannot_be_kept_beyond_its_time() -> None:
    journal = journal_of()
    height, text = first_bad(resealed(journal, len(journal) - 1, at_us=1))
    assert height == len(journal) - 1 and "time goes backwards" in text
    (expiry,) = [entry.place for entry in journal if entry.account == "" and entry.place > 0]
    kept = [entry._replace(place=at) for at, entry in enumerate([*journal[:expiry], *journal[expiry + 1 :]])]
    height, text = first_bad(resealed(kept, expiry))
    assert height == expiry and "a hold that was due is not given back" in text
    early = resealed(journal, expiry, at_us=journal[expiry - 1].at_us)
    assert first_bad(early)[0] == expiry


def test_a_genesis_is_the_ledgers_own() -> None:
    journal = journal_of()
    genesis = read_genesis(journal[0].body)
    richer = genesis._replace(initial_credit_micro=10**12)
    height, text = first_bad([genesis_entry(richer), *journal[1:]])
    assert height == 0 and "not signed by its ledger" in text
    height, text = first_bad([journal[0]._replace(body=b"[]"), *journal[1:]])
    assert height == 0 and "is not the genesis of a ledger" in text
    other = genesis_entry(make_genesis(LEDGER, NETWORK, TERMS, 5.0, 1.0))
    assert first_bad([other, *journal[1:]])[0] == 1
    assert first_bad([journal[0]._replace(at_us=5), *journal[1:]])[0] == 0


def written(path: Path) -> int:
    """Write a lively ledger file; returns the number of entries."""
    return len(asyncio.run(lively(SqliteStore(path))))


def tampered(path: Path, statement: str) -> None:
    """Change a ledger's file behind its back."""
    db = sqlite3.connect(path)
    with db:
        assert db.execute(statement).rowcount > 0
    db.close()


@pytest.mark.parametrize(
    ("statement", "text"),
    [
        ("UPDATE journal SET credit_micro = credit_micro + 1 WHERE place = 6", "entry 6: its digest does not follow"),
        (
            "UPDATE journal SET body = CAST(replace(body, '3000000', '3000001') AS BLOB) WHERE place = 6",
            "entry 6: its digest does not follow",
        ),
        ("DELETE FROM journal WHERE place = 8", "entry 8: is missing; the next one is 9"),
        ("DELETE FROM journal WHERE place > 9", "account "),
        ("DELETE FROM journal", "journal is empty"),
        ("UPDATE accounts SET credit_micro = credit_micro + 1", "account "),
        ("UPDATE accounts SET tranches = '[]' WHERE tranches <> '[]'", "account "),
        ("UPDATE holds SET payee = origin, origin = payee WHERE state = 0", "hold open"),
        ("UPDATE holds SET state = 0 WHERE hold_id = 'h1'", "hold h1"),
    ],
)
def test_a_file_that_was_tampered_with_is_found_out(tmp_path: Path, capsys, statement: str, text: str) -> None:
    path = tmp_path / "ledger.sqlite"
    written(path)
    tampered(path, statement)
    assert command(["ledger", "audit", str(path)]) in {1, 2}
    output = capsys.readouterr().err
    assert text in output and str(path) in output


def test_the_command_says_what_it_has_proved(tmp_path: Path, capsys) -> None:
    path = tmp_path / "ledger.sqlite"
    count = written(path)
    assert command(["ledger", "audit", str(path)]) == 0
    output = capsys.readouterr().out
    assert f"{count} entries, 5 accounts, 510.000000 credits minted and all there, 1 open holds" in output
    assert command(["ledger", "accounts", str(path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].split() == ["account", "credit", "stake", "unbonding", "escrow"]
    assert sum(float(word) for line in lines[1:] for word in line.split()[1:]) == pytest.approx(510.0)


@pytest.mark.long
def test_the_command_reads_a_server_too(postgres: str, capsys) -> None:
    from live_bridge.ledger.postgres import PostgresStore

    async def run() -> None:
        await lively(await PostgresStore.connect(postgres))

    asyncio.run(run())
    assert command(["ledger", "audit", postgres]) == 0
    assert "5 accounts, 510.000000 credits" in capsys.readouterr().out


@pytest.mark.parametrize(("where", "text"), [("nowhere.sqlite", "does not exist"), ("http://127.0.0.1:1", "127.0.0.1:1")])
def test_the_command_names_what_cannot_be_read(where: str, text: str, capsys) -> None:
    assert command(["ledger", "audit", where]) == 2
    assert text in capsys.readouterr().err
    assert command(["ledger", "accounts", where]) == 2
    assert text in capsys.readouterr().err


async def test_receipts_prove_that_a_journal_was_rewritten() -> None:
    """Who keeps a receipt can show that the ledger has told two stories: its digest seals all before it."""
    store = MemoryStore()
    async with ledger_on(store, FakeWallClock()) as ledger:
        ann, bob = await opened(ledger, 2)
        (receipt,) = await accepted(ledger, ann, Pay(bob.identity.id, 1))
        told = ledger.signed(receipt)
    other = MemoryStore()
    async with ledger_on(other, FakeWallClock()) as ledger:
        bob, ann = reversed(await opened(ledger, 2))
        await accepted(ledger, ann, Pay(bob.identity.id, 2))
        rewritten = await ledger.store.journal(told.place, 1)
    assert told.digest != rewritten[0].digest.hex()
    assert (await store.journal(told.place, 1))[0].digest.hex() == told.digest


@pytest.mark.long
@pytest.mark.parametrize("engine", ["sqlite", "postgres"], indirect=True)
async def test_an_audits_memory_does_not_grow_with_the_journal(engine, monkeypatch):
    monkeypatch.setattr("live_bridge.ledger.audit.PAGE", 120)
    peaks = []
    async with ledger_on(await engine(), FakeWallClock()) as ledger:
        ann, bob = await opened(ledger, 2)
        for numbers in (range(1, 41), range(41, 401)):
            trades = [(hold(bob, f"h{number}", 5), paid(bob, f"h{number}", 5), Clear(voucher(number))) for number in numbers]
            await accepted(ledger, ann, *(terms for trade in trades for terms in trade))
            samples = []
            for _ in range(3):  # the first fills caches, and tracemalloc also counts other threads
                totals = Totals()
                tracemalloc.start()
                try:
                    await audit_store(ledger.store, totals)
                    samples.append(tracemalloc.get_traced_memory()[1])
                finally:
                    tracemalloc.stop()
            peaks.append(min(samples))
    assert peaks[1] < 1.5 * peaks[0]
    assert (totals.counts["settle"], totals.micro["settle"]) == (800, 400 * 6), "clearings count as trades"
