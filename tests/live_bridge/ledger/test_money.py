"""The money rules are the market's: the book moves nothing by itself, and what it does is what market/ does."""

import ast
import asyncio
import inspect
import itertools
import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import live_bridge.ledger
from live_bridge.ledger.audit import audit_store
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import Account, MemoryStore, record_of, row_of
from live_bridge.ledger.transactions import Open, Pay, Stake, TransactionSigner, Unstake
from wwwserve.market import duel as duels
from wwwserve.market import ledger as market_ledger
from wwwserve.market.jit import record_class
from wwwserve.market.market_config import MICRO

from .helpers import (
    TERMS,
    FakeWallClock,
    accepted,
    delivered_twice,
    duel_of,
    hold,
    ledger_on,
    opened,
    paid,
    person,
    terms_with,
    wealth,
)

MONEY = {"credit_micro", "stake_micro", "unbonding_micro", "escrow_micro", "tranche_micro", "tranche_s", "tranches"}


@pytest.mark.promise("M1")
def test_no_file_of_the_ledger_changes_a_balance_but_by_a_rule() -> None:
    """Only `record_of` sets the fields of an account, when it reads what an engine has kept."""
    folder = Path(inspect.getfile(live_bridge.ledger)).parent
    changed = []
    for path in sorted(folder.glob("*.py")):
        for function in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if not isinstance(function, ast.FunctionDef):
                continue
            for node in ast.walk(function):
                targets = node.targets if isinstance(node, ast.Assign) else [node.target] if isinstance(node, ast.AugAssign) else []
                for target in targets:
                    for part in ast.walk(target):
                        if isinstance(part, ast.Attribute) and part.attr in MONEY:
                            changed.append(f"{path.name}:{function.name}")
    assert set(changed) == {"store.py:record_of"}


account_rows = st.tuples(
    st.integers(0, 10**12),
    st.integers(0, 10**12),
    st.integers(0, 10**12),
    st.lists(st.tuples(st.integers(1, 10**9), st.floats(0.0, 1e9)), max_size=market_ledger.TRANCHES),
)


@given(account_rows)
def test_an_account_is_read_as_it_was_written(values) -> None:
    credit, stake, held, tranches = values
    record = Account()
    record.credit_micro, record.stake_micro, record.escrow_micro = credit, stake, held
    for amount, free_s in sorted(tranches, key=lambda tranche: tranche[1]):
        record.tranche_micro[record.tranches], record.tranche_s[record.tranches] = amount, free_s
        record.tranches += 1
        record.unbonding_micro += amount
    again = record_of(row_of("x", record))
    assert row_of("x", again) == row_of("x", record)
    for now_s in (0.0, 1e8, 2e9):
        market_ledger.release_unbonded(record, now_s)
        market_ledger.release_unbonded(again, now_s)
        assert row_of("x", again) == row_of("x", record)


@given(
    stakes=st.lists(st.integers(0, 50 * MICRO), min_size=6, max_size=6),
    leaving=st.lists(st.integers(0, 100), min_size=6, max_size=6),
    verdicts=st.lists(st.sampled_from(["A", "B", "abstain"]), min_size=1, max_size=3),
    bond=st.integers(0, 60),
)
@pytest.mark.long
def test_a_duel_of_the_ledger_is_a_duel_of_the_market(stakes, leaving, verdicts, bond) -> None:
    """The same stakes and votes through wwwserve.market.duel on records of its own."""

    async def run() -> None:
        async with ledger_on(MemoryStore(), wall=FakeWallClock(), terms=terms_with(min_stake=bond)) as ledger:
            people = await opened(ledger, 6)
            origin, a, b, *judges = people
            for signer, stake, percent in zip(people, stakes, leaving, strict=True):
                if stake:
                    await accepted(ledger, signer, Stake(stake))
                if (2 * MICRO + stake) * percent // 100:
                    await accepted(ledger, signer, Unstake((2 * MICRO + stake) * percent // 100))
            await delivered_twice(ledger, origin, a, b)
            names = [signer.identity.id for signer in (a, b, *judges[: len(verdicts)])]
            rows = {row.account: row for row in (await ledger.store.state()).rows}
            records = [record_of(rows[name]) for name in names]
            contest = record_class(duels.DUEL)()
            contest.executor_b, contest.judges = 1, len(verdicts)
            for slot, verdict in enumerate(verdicts):
                contest.judge[slot] = 2 + slot
                contest.vote[slot] = {"A": duels.FOR_A, "B": duels.FOR_B, "abstain": duels.ABSTAIN}[verdict]
            result = duels.settle_duel(contest, records, TERMS.slash_per_mille, bond * MICRO, TERMS.minority_slash_per_mille)
            votes = list(zip(judges, verdicts, strict=False))
            (receipt,) = await accepted(ledger, origin, duel_of(origin, a, b, votes))
            assert receipt.reason == {duels.FOR_A: "won_by_a", duels.FOR_B: "won_by_b", duels.NONE: "tie"}[result]
            after = {row.account: row for row in (await ledger.store.state()).rows}
            assert [after[name] for name in names] == [row_of(name, record) for name, record in zip(names, records, strict=True)]

    asyncio.run(run())


@pytest.mark.long
async def test_many_duels_leave_no_open_hold_and_lose_no_credit() -> None:
    """What is set aside for duels, and for judges who never come, is back when its time is over."""
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall=wall) as ledger:
        people = await opened(ledger, 6)
        chance = random.Random(7)
        for k in range(60):
            origin, a, b, *judges = chance.sample(people, 6)
            tag = f"t{k}"
            names = [f"{tag}.{slot}" for slot in range(3)]
            fees = [hold(judge, name, 1000, 60, tag, "judge") for judge, name in zip(judges, names, strict=True)]
            await accepted(ledger, origin, *fees)
            if chance.random() < 0.3:  # an executor hangs: its hold runs out, and there is no duel
                await accepted(ledger, origin, hold(a, f"{tag}.a", 1000, 60, tag))
            else:
                for who, side in ((a, "a"), (b, "b")):
                    work = paid(who, f"{tag}.{side}", 1000, text=side.encode())
                    await accepted(ledger, origin, hold(who, f"{tag}.{side}", 1000, 60, tag), work)
                came = list(zip(judges, names, strict=True))[: chance.randint(1, 3)]
                votes = [(judge, chance.choice(["A", "B", "abstain"])) for judge, _ in came]
                await accepted(ledger, origin, duel_of(origin, a, b, votes, tag))
                for judge, name in came:
                    await accepted(ledger, origin, paid(judge, name, 1000))
            wall.s += chance.uniform(0.0, 5.0)
        wall.s += 60
        accounts = await ledger.accounts()
        assert sum(account.escrow_micro for account in accounts.values()) == 0
        assert await wealth(ledger) == 6 * 102 * MICRO
        assert (await audit_store(ledger.store)).open_holds == 0


async def test_the_order_of_transactions_is_the_order_of_their_effects() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        ann, bob, cat = await opened(ledger, 3)
        chain = [
            ann.write(Pay(bob.identity.id, 100 * MICRO)),
            bob.write(Pay(cat.identity.id, 200 * MICRO)),
            cat.write(Pay(ann.identity.id, 300 * MICRO)),
            ann.write(Pay(bob.identity.id, 300 * MICRO)),
        ]
        receipts = await ledger.submit_all(chain)
        assert [receipt.accepted for receipt in receipts] == [True] * 4
        assert [receipt.place for receipt in receipts] == [4, 5, 6, 7]
        assert (await ledger.accounts())[bob.identity.id].credit_micro == 300 * MICRO


@pytest.mark.parametrize("batches", [1, 7, 513])
async def test_groups_of_any_size_are_written_whole(tmp_path: Path, batches: int) -> None:
    """Statements take 64, 8 or 1 rows: no length may lose one."""
    async with (
        ledger_on(SqliteStore(tmp_path / "l.sqlite"), FakeWallClock()) as ledger,
        ledger_on(MemoryStore(), FakeWallClock()) as other,
    ):
        people = [TransactionSigner(person(k), ledger.domain, 0) for k in range(batches)]
        transactions = [signer.write(Open()) for signer in people]
        transactions += [a.write(hold(b, f"h{k}")) for k, (a, b) in enumerate(itertools.pairwise(people))]
        assert await ledger.submit_all(transactions) == await other.submit_all(transactions)
        assert await ledger.store.state() == await other.store.state()
        assert (await ledger.store.head()).place == len(transactions)
