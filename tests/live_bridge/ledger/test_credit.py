"""Lines of credit and settlements, on every store."""

import asyncio
import shutil

import pytest

from live_bridge.ledger import credit, sqlite
from live_bridge.ledger.audit import AuditFailure, Totals, audit_store
from live_bridge.ledger.chain import genesis_entry
from live_bridge.ledger.credit import CreditLines, settlements_of
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Confirm, Line, Pay, TransactionSigner, Unstake
from live_bridge.network.replica import catch_up
from tests.live_bridge.ledger.helpers import DOMAIN, LEDGER, FakeWallClock, accepted, hold, ledger_on, opened, paid, person, refused

ANN, BOB, CAS, NOBODY = (person(number).id for number in range(4))


@pytest.mark.promise("T10")
async def test_only_the_keeper_changes_a_line_and_the_debt_stays(engine, monkeypatch):
    monkeypatch.setattr(credit, "_PAGE", 1)
    async with ledger_on(await engine()) as ledger:
        (ann, _), keeper = await opened(ledger, 2), TransactionSigner(LEDGER, DOMAIN, 0)
        initial, lines = ledger.genesis.initial_credit_micro, CreditLines(ledger.genesis)
        await accepted(ledger, ann, Pay(BOB, 70))
        assert await refused(ledger, ann, Line(ANN, 5)) == "not_the_keeper"
        assert await refused(ledger, keeper, Line(NOBODY, 5)) == "unknown_member"
        assert await refused(ledger, keeper, Line(ANN, 69 - initial)) == "insufficient_credit"
        for change, line in ((70 - initial, 70), (30, 100)):
            transaction = keeper.write(Line(ANN, change))
            assert await ledger.submit(transaction) == await ledger.submit(transaction)
            await lines.read(ledger.store.signed_by)
            assert (lines.line_micro(ANN), (await ledger.accounts())[ANN].credit_micro) == (line, line - 70)
        assert (await audit_store(ledger.store)).minted_micro == 2 * ledger.genesis.endowment_micro - initial + 100


async def test_the_audit_finds_a_negative_line():
    async with ledger_on(MemoryStore()) as ledger:
        await accepted(ledger, (await opened(ledger, 2))[0], Pay(BOB, 70))
        await accepted(ledger, TransactionSigner(LEDGER, DOMAIN), Line(BOB, -ledger.genesis.initial_credit_micro - 70))
        with pytest.raises(AuditFailure, match="below zero"):
            await audit_store(ledger.store)


@pytest.mark.promise("T11")
@pytest.mark.long
async def test_a_reference_counts_once_per_payer_in_all_processes(engine):
    async with ledger_on(await engine()) as ledger, ledger_on(await engine()) as other:
        ann, bob, _ = await opened(ledger, 3)
        await accepted(ledger, ann, hold(bob, "h", 70), paid(bob, "h", 70))
        for terms, reason in {
            Confirm(ANN, 10**15, "May"): "insufficient_credit",
            Confirm(BOB, 1, "May"): "to_itself",
            Confirm(NOBODY, 1, "May"): "unknown_member",
            Confirm(ANN, -1, "May"): "malformed",
            Confirm(ANN, 1, "\x1b[2J"): "malformed",
        }.items():
            assert await refused(ledger, bob, terms) == reason
        terms = Confirm(ANN, 70, "May")
        first, second = await asyncio.gather(
            *(accepted(one, TransactionSigner(bob.identity, DOMAIN), terms) for one in (ledger, other))
        )
        assert first == second and sum((await ledger.accounts())[ANN]) == ledger.genesis.endowment_micro
        assert await refused(ledger, bob, Confirm(ANN, 71, "MAY")) == "sequence_used"
        assert (await ledger.submit(bob._signed(terms, 99))).code == "malformed"
        await accepted(ledger, bob, Confirm(CAS, 5, "May"))
        assert {one async for _, one in settlements_of(BOB, ledger.store.signed_by)} == {terms, Confirm(CAS, 5, "May")}
        totals = Totals()
        await audit_store(ledger.store, totals)
        assert totals.micro == {"settle": 70, "confirm": 75}


async def test_a_refused_settlement_leaves_no_trace_in_its_batch():
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall) as ledger:
        ann, bob = await opened(ledger, 2)
        await accepted(ledger, bob, Unstake(5))
        wall.s += 86_400
        await ledger.submit_all([bob.write(Confirm(ANN, 10**15, "May")), ann.write(Pay(BOB, 1))])
        await audit_store(ledger.store)


async def test_a_successors_copy_has_lines_and_references_even_without_its_archive(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite, "PER_ARCHIVE", 4)
    monkeypatch.setattr(sqlite, "LATEST", 0)
    copy, terms = sqlite.SqliteStore(tmp_path / "ledger.sqlite"), Confirm(ANN, 70, "May")
    async with ledger_on(MemoryStore()) as ledger:
        _, bob = await opened(ledger, 2)
        await accepted(ledger, TransactionSigner(LEDGER, DOMAIN), Line(ANN, 30))
        receipt, _ = await accepted(ledger, bob, terms, Pay(ANN, 1))
        await copy.create(genesis_entry(ledger.genesis))
        await catch_up(copy, ledger.genesis, ledger.store.journal)
    async with ledger_on(copy) as successor:
        await audit_store(copy)
        shutil.rmtree(tmp_path / "ledger-archive")
        lines = CreditLines(successor.genesis)
        await lines.read(copy.signed_by)
        assert lines.line_micro(ANN) == lines.line_micro(BOB) + 30
        assert await accepted(successor, bob, terms) == [receipt]
