"""Purchases by voucher between a buyer and a seller in one process, honest or not."""

from dataclasses import asdict, replace
from unittest.mock import AsyncMock, Mock

import pytest

from live_bridge.ledger.transactions import Clear, TransactionError
from live_bridge.ledger.vouchers import PresentedVoucher
from live_bridge.ledger.wallet import LEDGER_AWAY
from live_bridge.network.approvals import VoucherApprovals
from live_bridge.peers.vouchers import VoucherExchange
from live_bridge.trade.debts import read_debts
from live_bridge.trade.statement import LAST_DAY, Journal, Statement
from live_bridge.trade.tabs import Allowance
from tests.live_bridge.ledger.helpers import CAS, DAY, accepted, opened, voucher
from tests.live_bridge.schedulers import memory_books
from tests.live_bridge.trade.traders import BILL, BUYER, MAXIMUM, SELLER, SETTLEMENTS, buy, offer, traders


async def escrows(pair):
    return sum(kind == "hold" for kind, *_ in await pair.entries())


async def statement_of(pair, owner, books, until=LAST_DAY):
    statement = Statement(owner.id, pair.ledger.genesis, books, until=until)
    await statement.read(pair.ledger.store.journal, await pair.ledger.view(), has_vouchers=True)
    return statement


@pytest.mark.promise("M6", "M14")
@pytest.mark.parametrize("ending", SETTLEMENTS)
async def test_a_voucher_pays_what_an_escrow_pays_without_asking_the_ledger(ending):
    async with traders() as by_escrow, traders(has_vouchers=True) as pair:
        await buy(by_escrow, ending)
        await buy(pair, ending)
        assert (await pair.ledger.store.head()).place == 2
        expected = await by_escrow.ledger.accounts()
        assert pair.cashiers[BUYER].own_balances() == expected[BUYER.id]
        await pair.clear()
        assert await pair.ledger.accounts() == expected
        assert pair.books.spent_today_micro() == by_escrow.books.spent_today_micro()
        assert pair.cashiers[SELLER].tabs.running_micro.total() == 0


@pytest.mark.promise("M7", "M16")
@pytest.mark.parametrize(("limit", "held"), [(0, 3), (2.5 * MAXIMUM / 1e6, 1), (None, 0)])
async def test_running_work_beyond_the_limit_needs_an_escrow(limit, held):
    async with traders(None, {"trade.max_uncleared": limit}, has_vouchers=True) as pair:
        for _ in range(3):
            await offer(pair, "complete")
        assert await escrows(pair) == held


@pytest.mark.promise("M16")
async def test_a_buyer_that_never_signs_soon_needs_escrows():
    async with traders(None, {"trade.max_uncleared": 0.3}, has_vouchers=True) as pair:
        pair.cashiers[BUYER].on_debt = Mock()
        for _ in range(5):
            await buy(pair)
        assert await escrows(pair) == 2
        [note] = (await statement_of(pair, SELLER, pair.sellers_books)).notes()
        assert "unsigned" in note and "0.036000" in note


@pytest.mark.promise("M7")
async def test_work_on_a_tab_that_the_seller_has_not_offered_is_refused():
    async with traders(None, {"trade.max_uncleared": 0}, has_vouchers=True) as pair:
        pair.server._sales.payment_terms = lambda *_: {"tab": {"day": DAY}}
        job = await offer(pair, "complete")
        await (await pair.send(job))
        assert pair.engine is None and "402" in job.failure


@pytest.mark.parametrize("side", ["books", "sellers_books"])
async def test_a_node_that_cannot_store_vouchers_uses_escrows(side):
    async with traders(has_vouchers=True) as pair:
        getattr(pair, side)._db.execute("PRAGMA query_only = ON")
        await buy(pair)
        assert await escrows(pair) == 1 and pair.cashiers[SELLER].tabs.running_micro.total() == 0


async def test_running_purchases_count_against_the_budget():
    async with traders({"trade.budget_per_day": 1.5 * MAXIMUM / 1e6}, has_vouchers=True) as pair:
        await offer(pair, "complete")
        job = await pair.offer("/v1/completions", {"prompt": [1] * 40, "max_tokens": 100})
        assert job.replies == {SELLER.id: "over_budget"}


@pytest.mark.parametrize(("limit", "fits"), [(None, True), (10, False)])
async def test_while_the_ledger_is_away_a_request_without_max_tokens_needs_a_tab_for_a_whole_context(limit, fits):
    async with traders(None, {"trade.max_uncleared": limit}, has_vouchers=True) as pair:
        pair.node.status.is_ledger_away = True
        for _ in range(4):
            job = await pair.offer("/v1/chat/completions", {"messages": [{"role": "user", "content": "Hello"}]})
            assert pair.is_accepted if fits else job.replies == {SELLER.id: LEDGER_AWAY}
        assert await escrows(pair) == 0


@pytest.mark.parametrize(("has_vouchers", "fee_micro"), [(True, 200_000), (False, 0)])
async def test_a_late_fee_does_not_grow_with_the_context(has_vouchers, fee_micro):
    async with traders(has_vouchers=has_vouchers) as pair:
        await pair.wallets[1].stake(20_000_000)
        before = await pair.balance(SELLER)
        job = await pair.offer("/v1/completions", {"prompt": [1] * 40}, has_deadline=True)
        await pair.end("late", await pair.send(job), pair.engine, 40, 5)
        await pair.finish(job)
        await pair.clear()
        assert before - await pair.balance(SELLER) == fee_micro
        assert pair.books.turnover.late_fees == -pair.sellers_books.turnover.late_fees == fee_micro / 1e6
        assert pair.books.spent_today_micro() == 0


async def test_a_buyer_without_its_books_adopts_its_debt_before_it_adds_to_it():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        pair.books.close()
        pair.books = memory_books(unix_s=pair.wall)
        pair.start_buyer()
        await pair.clearings[BUYER].read_accounts()
        await buy(pair)
        await pair.clear()
        assert pair.books.spent_today_micro() == 2 * BILL == pair.ledger.genesis.endowment_micro - await pair.balance(BUYER)


@pytest.mark.promise("M13")
async def test_neither_seller_nor_keeper_can_raise_a_debt():
    async with traders(has_vouchers=True) as pair:
        forged, cashier = replace(voucher(5), total_micro=10**9), pair.cashiers[BUYER]
        for wrong in forged, voucher(5, payee=CAS), voucher(5, day="1970-01-11"):
            assert cashier.open_tab(SELLER.id, {"day": DAY, "voucher": asdict(wrong)}) is None
        assert cashier.open_tab(SELLER.id, {"day": "1970-01-01"}) is None
        pair.clearings[BUYER].merge([PresentedVoucher(forged, 0)], "")
        assert not cashier.tabs.uncleared


async def test_a_seller_refuses_a_backdated_voucher_and_that_of_another():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        pair.wall.s += 40 * 86_400
        for wrong in voucher(BILL + 1), voucher(5, day="1970-01-20"), voucher(5, payer=CAS, day=pair.cashiers[SELLER].day()):
            with pytest.raises(TransactionError, match="must be"):
                pair.cashiers[SELLER].receive(BUYER.id, asdict(wrong))
        assert [tab.total_micro for tab in pair.cashiers[SELLER].tabs.all.values()] == [BILL]


async def test_a_late_clearing_counts_for_its_day_and_is_due_again_if_the_ledger_loses_it():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        before = await statement_of(pair, SELLER, pair.sellers_books, DAY)
        pair.wall.s += 40 * 86_400
        await pair.clear()
        after = await statement_of(pair, SELLER, pair.sellers_books, DAY)
        assert before.sums == after.sums and after.sums[DAY, "m", BUYER.id]["earned"] == BILL
        assert "uncleared" in before.notes()[0] and after.notes() == []
        assert not pair.cashiers[SELLER].tabs.uncleared
        pair.clearings[SELLER].merge([], "")
        assert [tab.uncleared_micro for tab in pair.cashiers[SELLER].tabs.uncleared.values()] == [BILL]


@pytest.mark.promise("M16")
async def test_an_invented_debt_binds_others_no_more_than_the_line():
    async with traders(has_vouchers=True) as pair:
        ledger, invented = pair.ledger, voucher(10**14)
        pair.cashiers[SELLER].receive(BUYER.id, asdict(invented))
        assert sum(pair.cashiers[SELLER].own_balances()) == ledger.genesis.endowment_micro
        await accepted(ledger, (await opened(ledger, 3))[1], Clear(invented))
        journal = Journal(ledger.genesis, await ledger.view(), ledger.store.journal, ledger.store.signed_by)
        positions, _ = await read_debts(journal, DAY, LAST_DAY)
        line = ledger.genesis.initial_credit_micro
        assert [(positions[one.id].traded, positions[one.id].owed) for one in (BUYER, SELLER, CAS)] == [
            (-line, -line),
            (line, line),
            (0, 0),
        ]


def test_the_keeper_approves_only_those_vouchers_of_a_removed_member_that_it_has_seen():
    approvals = VoucherApprovals(Mock(roster=Mock(members=[SELLER.id])))
    assert approvals.refusal(SELLER.id, voucher(5)) == "payer_removed"
    assert approvals.approve(BUYER.id) == 0
    assert [*approvals.show(BUYER.id).values()] == [5]
    approvals.refusal(SELLER.id, voucher(500))
    assert approvals.approve(BUYER.id) == 1
    assert [approvals.refusal(SELLER.id, voucher(total)) for total in (5, 500)] == ["", "payer_removed"]


async def test_claims_of_all_days_count_only_as_far_as_their_payer_has_funds():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        pair.wall.s += 86_400
        await buy(pair)
        cashier = pair.cashiers[SELLER]
        cashier.balances[BUYER.id] = cashier.balances[BUYER.id]._replace(credit_micro=5)
        assert sum(cashier.own_balances()) == pair.ledger.genesis.endowment_micro + 5


async def test_credit_that_vouchers_owe_is_not_staked():
    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        credit_micro = pair.ledger.genesis.initial_credit_micro
        assert pair.cashiers[BUYER].allowed_stake_change(credit_micro) == credit_micro - BILL


async def test_a_clearing_between_two_readings_does_not_return_spent_credit():
    async def clear_and_read(account, since):
        await pair.clearings[SELLER].clear_all()
        return await pair.ledger.store.vouchers(account, since)

    async with traders(has_vouchers=True) as pair:
        await buy(pair)
        clearing = pair.clearings[BUYER]
        clearing._ledger.vouchers = clear_and_read
        clearing.start_over()
        await clearing.read_accounts()
        assert sum(clearing.cashier.own_balances()) == pair.ledger.genesis.endowment_micro - BILL


async def test_requests_to_clear_tiny_vouchers_add_few_entries_to_the_journal():
    async with traders(has_vouchers=True) as pair:
        exchange = VoucherExchange(Mock(), Mock(), Mock(), pair.clearings[SELLER])
        before = (await pair.ledger.store.head()).place
        for total_micro in range(1, 20):
            pair.cashiers[SELLER].receive(BUYER.id, asdict(voucher(total_micro)))
            await exchange.clear(Mock(sender=BUYER.id, body=b"{}"), Mock())
        assert (await pair.ledger.store.head()).place - before == Allowance.burst
        await exchange.clear(Mock(sender=CAS.id, body=b"{}"), Mock())
        assert not pair.cashiers[SELLER].tabs.uncleared


async def test_polled_reports_add_few_entries_and_name_the_rest_but_a_backup_includes_it():
    async with traders(has_vouchers=True) as pair:
        exchange = VoucherExchange(Mock(identity=SELLER), Mock(), Mock(), pair.clearings[SELLER])
        before = (await pair.ledger.store.head()).place
        for total_micro in range(1, 20):
            pair.cashiers[SELLER].receive(BUYER.id, asdict(voucher(total_micro)))
            lacks = await exchange.update_ledger([SELLER.id], is_forced=False)
        await exchange.clear(Mock(sender=CAS.id, body=b'{"is_poll": true}'), Mock())
        assert (await pair.ledger.store.head()).place - before == 3
        assert lacks == ({(BUYER.id, SELLER.id): 19 - 3}, set())
        assert await exchange.update_ledger([SELLER.id], is_forced=True) == ({}, set())


@pytest.mark.parametrize(
    "answer", [[], {}, *({"uncleared": [one]} for one in (1, asdict(voucher(5)), asdict(voucher(5)) | {"payee": CAS.id}))]
)
async def test_a_report_names_a_member_that_neither_shows_valid_vouchers_of_its_own_nor_clears(answer):
    async with traders(has_vouchers=True) as pair:
        peers = Mock(call=AsyncMock(side_effect=[(200, answer), (503, {})]))
        exchange = VoucherExchange(Mock(), peers, Mock(), pair.clearings[SELLER])
        assert await exchange.update_ledger([CAS.id], is_forced=False) == ({}, {CAS.id})
