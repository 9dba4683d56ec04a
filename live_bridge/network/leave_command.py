"""`live_bridge members leave`: ends the membership of a running or stopped node, and says what is still owed."""

import shlex
import sys
from collections import Counter
from contextlib import AsyncExitStack, closing
from pathlib import Path

from live_bridge.config import NETWORK_FILE
from live_bridge.errors import UserError
from live_bridge.identity import load
from live_bridge.ledger.chain import Genesis, read_genesis
from live_bridge.ledger.copies import copy_path, describe_age
from live_bridge.ledger.credit import format_credits
from live_bridge.ledger.rate import stored_rate
from live_bridge.ledger.sqlite import SqliteStore
from live_bridge.ledger.store import StoreError
from live_bridge.ledger.vouchers import PresentedVoucher
from live_bridge.network.leaving import has_left, journal_id, mark_as_left, removal_advice
from live_bridge.network.roster import Roster
from live_bridge.node import control
from live_bridge.tables import printable
from live_bridge.trade.books import Books
from live_bridge.trade.debts import Payment, format_money, plan_payments, read_debts
from live_bridge.trade.settlement import former_accounts, partners_of
from live_bridge.trade.statement import LAST_DAY, Journal, read_store


async def leave(data_dir: Path) -> None:
    if not all((data_dir / name).exists() for name in (NETWORK_FILE, "node.key")):
        raise UserError(
            f"data_dir: {data_dir}: holds no member of an invite-only network; name its folder by --data-dir. Any other node "
            "runs alone if you restart it without --join and ledger.url, and in a pool with another --network"
        )
    roster = Roster.load(data_dir)
    me = load(data_dir / "node.key").id
    try:
        outcome = await control.command(data_dir, "leave")
    except UserError as error:
        if str(error) != control.no_node(data_dir, is_invite_only=True):
            raise
        outcome = ""
    if not has_left(data_dir):
        mark_as_left(data_dir, roster, me)
    lines = [f"this node has left the network {roster.network}; {outcome or removal_advice(roster, me)}"]
    lines += await _describe_debts(data_dir, roster, me) if roster.genesis else ["work in a pool is free, so nothing is owed"]
    lines.append("from now on the node serves its own users alone; to join a network, restart it with --join and a new token")
    sys.stdout.write("\n".join(lines) + "\n")


async def _own_payments(data_dir: Path, store: SqliteStore, genesis: Genesis, me: str) -> list[Payment] | None:
    """Return those that `ledger settle` lists; None if the copy lacks the account."""
    pages, view = await read_store(store)
    journal = Journal(genesis, view, pages, store.signed_by)
    owed = {account: position.owed for account, position in (await read_debts(journal, "", LAST_DAY))[0].items()}
    partners = await partners_of(data_dir, journal, await former_accounts(data_dir, journal), owed)
    return [one for one in plan_payments(owed, partners) if me in (one.payer, one.payee)] if me in owed else None


async def _paid_after_copy_micro(store: SqliteStore, books: Books, genesis: Genesis, me: str) -> int:
    """Sum the escrows that the keeper has settled since the copy's last entry."""
    paid_micro = 0
    for is_verified in (False, True):
        for hold_id, sequence in books.settlement_sequences(journal_id(genesis), is_verified=is_verified).items():
            if any(entry.sequence == sequence for entry in await store.signed_by(me, sequence, 1)):
                break
            terms = books.settlement(hold_id)
            if terms and not terms.deadline:  # a late answer is refunded
                paid_micro += terms.amount_micro
    return paid_micro


def _uncleared(books: Books, genesis: Genesis, me: str, presented: list[PresentedVoucher] | None) -> Counter[tuple[str, str]]:
    """Return micro-credits by payer and payee. `presented` is None without a copy of the ledger."""
    tabs = books.tabs(genesis.domain.ledger)
    totals = Counter({tab.series: tab.total_micro for tab in tabs})
    paid = {tab.series: tab.paid_micro for tab in tabs}
    if presented is not None:
        totals |= Counter({one.voucher.series: one.voucher.total_micro for one in presented})
        paid = {one.voucher.series: one.paid_micro for one in presented}
    uncleared: Counter[tuple[str, str]] = Counter()
    for series, total_micro in totals.items():
        uncleared[series.payer, series.payee] += total_micro - paid.get(series, 0)
    for escrow in books.unsettled():
        uncleared[me, escrow.payee] += escrow.owed_micro
    for payee, terms in books.pending_settlements(journal_id(genesis), limit=-1):
        uncleared[me, payee] += 0 if terms.deadline else terms.amount_micro
    return +uncleared


async def _describe_debts(data_dir: Path, roster: Roster, me: str) -> list[str]:
    genesis = read_genesis(roster.genesis.encode())
    rate = stored_rate(data_dir, bytes.fromhex(genesis.public))
    path = copy_path(data_dir, genesis)

    def describe(payer: str, payee: str, micro: int) -> str:
        who = f"it owes {roster.label(payee) or 'its sellers'}" if payer == me else f"{roster.label(payer)} owes it"
        money = f" ({format_money(micro, rate.credits_per_unit)} in currency)" if rate else ""
        return f"{printable(who)} {format_credits(micro)} credits{money}"

    async with AsyncExitStack() as stack:
        books = stack.enter_context(closing(Books(data_dir)))
        try:
            store = SqliteStore(path, make=False)
            stack.push_async_callback(store.close)
            payments = await _own_payments(data_dir, store, genesis, me)
            uncleared = _uncleared(books, genesis, me, await store.vouchers(me, ""))
            uncleared[me, ""] = await _paid_after_copy_micro(store, books, genesis, me)
            notes = [describe_age(path, genesis, await store.head())]
            notes.append(f"its books stay; `live_bridge statement --data-dir {shlex.quote(str(data_dir))}` reads them")
        except (StoreError, UserError) as error:
            payments = None
            uncleared = _uncleared(books, genesis, me, None)
            notes = [f"it has no usable copy of the ledger: {error}"]
    debts = [describe(one.payer, one.payee, one.amount_micro) for one in payments or ()]
    if payments is None:
        debts.append("its balance is unknown here, so ask the keeper's owner for the output of `live_bridge ledger settle`")
    debts += [
        f"not in its copy of the ledger: {describe(*parties, micro)}" for parties, micro in sorted(uncleared.items()) if micro
    ]
    return (debts or ["it owes nothing, and is owed nothing"]) + notes
