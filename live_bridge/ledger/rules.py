"""Applies verified transactions to a batch by the rules of market/ledger.py and market/duel.py. Uses no clock, file or key.

This module checks permissions; the rules move the money. A rejected transaction moves nothing and stays rejected,
except for vouchers and CREDIT_KINDS: a settlement that fails must not use up its reference.
"""

from collections.abc import Callable, Sequence
from typing import Any

import orjson

from live_bridge.encoding import shrink_to_fit
from live_bridge.identity import node_id
from live_bridge.ledger.chain import (
    MICROSECONDS,
    NOTHING,
    Balances,
    ChainEntry,
    Genesis,
    TransactionReceipt,
    hash_chained,
    receipt_of,
    refusal,
)
from live_bridge.ledger.store import EXPIRED, OPEN, SETTLED, Account, Batch, HoldRow, balances, record_of, row_of, row_of_voucher
from live_bridge.ledger.transactions import (
    CREDIT_KINDS,
    VERDICTS,
    Clear,
    Confirm,
    Deliver,
    Duel,
    Hold,
    Line,
    Open,
    Pay,
    Payout,
    Settle,
    Side,
    Stake,
    Unstake,
    VerifiedTransaction,
    Vote,
    duel_name,
)
from live_bridge.ledger.vouchers import CLEARED, FEE, NOTHING_TO_CLEAR, ClearingResult, Voucher
from wwwserve.market import duel as duels
from wwwserve.market import ledger as rules
from wwwserve.market.jit import record_class

REASONS = {
    "malformed": "the transaction is malformed",
    "signature": "the transaction is not signed by the owner of the account, for this network and ledger",
    "delivery_signature": "the delivery is not signed for this hold, these tokens and this digest",
    "deadline_signature": "the deadline is not signed for this hold",
    "vote_signature": "a vote is not signed by its judge for this duel",
    "no_account": "the signer has no account; open one first",
    "sequence_used": "the account has used this sequence number for another transaction",
    "to_itself": "payer and payee are the same account",
    "unknown_payee": "the payee has no account",
    "unknown_member": "the member has no account",
    "not_the_keeper": "only the ledger's key changes a line of credit, or records a payout",
    "insufficient_credit": "the account's free credit is less",
    "insufficient_stake": "the account's stake is less",
    "hold_exists": "this hold_id was used before",
    "no_such_hold": "there is no hold with this id",
    "not_the_origin": "the hold belongs to another account: only its payer can settle it",
    "hold_settled": "the hold was settled before",
    "hold_expired": "the hold has expired, and its credit was refunded",
    "above_held": "more than was held",
    "not_the_payee": "transaction, delivery or deadline is not signed by the hold's payee",
    "no_proof_of_delivery": "all that is held needs the payee's signature; a part without it needs tokens that were counted",
    "duel_executors": "the executors are one account, or the account itself",
    "duel_holds": "both executors need a hold of this account for work on one request, paid in full on proof, and in no duel yet",
    "duel_name": "duel_id does not name these executors, holds and answers",
    "duel_late": "the deadline for settling the duel has passed",
    "duel_judges": "judges must be distinct, neither origin nor executor, with accounts, and no more than the terms say",
    "voucher_signature": "the voucher is not signed by its payer, for this network and ledger",
    "not_a_party": "only a voucher's payer or payee submits it",
    "voucher_day": "the voucher's day must lie between the founding of the ledger and today",
    "no_vouchers": "this network does not use vouchers",
    "payer_removed": "the voucher's payer was removed; the keeper approves it with `live_bridge members remove ID`",
    NOTHING_TO_CLEAR: "the ledger has seen this total, and has paid it as far as the payer can",
    CLEARED: "(accepted) the numbers are the micro-credits that were paid now, and on the whole series of vouchers",
    "disputed": "(accepted) the payee claims more tokens than were counted and paid",
    "late": "(accepted) delivered after the payee's signed deadline: the credit was refunded, with a fee from the payee's stake",
    "won_by_a": "(accepted) stakes moved to executor A and the majority",
    "won_by_b": "(accepted) stakes moved to executor B and the majority",
    "tie": "(accepted) no majority: no stake moved",
}
"""Meaning of the reasons in receipts."""
_Contest = record_class(duels.DUEL)
_RESULTS = {duels.FOR_A: "won_by_a", duels.FOR_B: "won_by_b", duels.NONE: "tie"}
_ACCEPTED = frozenset({"", "disputed", "late", CLEARED, *_RESULTS.values()})


class LedgerRules:
    def __init__(self, genesis: Genesis) -> None:
        self.genesis = genesis
        self._apply: dict[type, Callable[[Batch, str, Any], str]] = {
            Open: self._open, Pay: self._pay, Hold: self._hold, Settle: self._settle,
            Deliver: self._deliver, Stake: self._stake, Unstake: self._unstake, Duel: self._duel,
            Line: self._line, Confirm: self._confirm, Payout: self._payout, Clear: self._clear,
        }  # fmt: skip

    def apply(self, batch: Batch, transactions: Sequence[VerifiedTransaction]) -> list[TransactionReceipt]:
        """Apply transactions in order, after refunding expired holds; return a receipt for each."""
        self.expire(batch)
        return [self._one(batch, checked) for checked in transactions]

    def expire(self, batch: Batch) -> None:
        """Refund expired holds, as entries of the ledger itself."""
        if not batch.due:
            return
        for key in sorted(batch.due):
            hold = batch.holds[key]
            rules.settle(batch.money, hold.origin, hold.payee, hold.held_micro, 0)
            _end(batch, hold._replace(state=EXPIRED, ended_us=batch.at_us))
            batch.touched_accounts.add(hold.origin)
        body = shrink_to_fit(orjson.dumps({"kind": "expire", "holds": sorted(batch.due)}))
        batch.due = []
        self._append(batch, ChainEntry(batch.place + 1, batch.at_us, "", batch.place + 1, b"", body, True, "", NOTHING, b""))

    def _one(self, batch: Batch, checked: VerifiedTransaction) -> TransactionReceipt:
        account, transaction = checked.account, checked.signed
        earlier = batch.used.get((account, transaction.sequence))
        if earlier is not None:
            if earlier.transaction_id == checked.transaction_id:
                return receipt_of(earlier)
            return refusal(checked.transaction_id.hex(), account, "sequence_used")
        if account not in batch.money and transaction.kind not in ("open", "line", "payout"):
            return refusal(checked.transaction_id.hex(), account, "no_account")
        if transaction.kind in CREDIT_KINDS and (reason := self._credit_refusal(batch, account, transaction.terms)):
            return refusal(checked.transaction_id.hex(), account, reason)
        if isinstance(transaction.terms, Clear) and (reason := self._clear_refusal(batch, account, transaction.terms.voucher)):
            return refusal(checked.transaction_id.hex(), account, reason)
        if account in batch.money:  # also for rejected transactions: balances must follow from the journal alone
            _mature(batch, account)
        reason = self._apply[type(transaction.terms)](batch, account, transaction.terms)
        after = NOTHING  # the ledger's key has no account
        if account in batch.money:
            batch.touched_accounts.add(account)
            after = balances(batch.money[account])
        head = batch.place + 1, batch.at_us, account, transaction.sequence, checked.transaction_id, checked.body
        entry = ChainEntry(*head, reason.partition(":")[0] in _ACCEPTED, reason, after, b"")
        return receipt_of(self._append(batch, entry))

    def _append(self, batch: Batch, unsealed: ChainEntry) -> ChainEntry:
        entry = hash_chained(batch.digest, unsealed)
        batch.place, batch.digest = entry.place, entry.digest
        batch.used[entry.account, entry.sequence] = entry
        batch.entries.append(entry)
        return entry

    def _open(self, batch: Batch, account: str, terms: Open) -> str:
        assert account not in batch.money, "an account has one opening transaction, so a second one is a replay"
        batch.money[account] = Account()
        rules.open_account(batch.money[account], self.genesis.initial_credit_micro, self.genesis.initial_stake_micro)
        return ""

    def _pay(self, batch: Batch, account: str, terms: Pay) -> str:
        reason = _payee(batch, account, terms.payee)
        if reason:
            return reason
        if not rules.pay(batch.money, account, terms.payee, terms.amount_micro):
            return "insufficient_credit"
        batch.touched_accounts.add(terms.payee)
        return ""

    def _credit_refusal(self, batch: Batch, account: str, terms: Any) -> str:
        """Check one of CREDIT_KINDS without changing the batch, since no entry would explain that change."""
        if isinstance(terms, Line | Payout) and account != self.genesis.domain.ledger:
            return "not_the_keeper"
        if isinstance(terms, Line):
            member, debited, amount_micro = terms.member, terms.member, -terms.change_micro
        else:
            member, amount_micro = terms.payer, terms.amount_micro
            debited = terms.payee if isinstance(terms, Payout) else account
            if debited == member:
                return "to_itself"
        if member not in batch.money or debited not in batch.money:
            return "unknown_member"
        return "insufficient_credit" if _matured(batch, debited).credit_micro < amount_micro else ""

    def _clear_refusal(self, batch: Batch, account: str, voucher: Voucher) -> str:
        """Likewise for a voucher, so that repeating one adds nothing to the journal."""
        series = voucher.series
        if account not in (series.payer, series.payee):
            return "not_a_party"
        if series.payer not in batch.money:
            return "unknown_member"
        if reason := _payee(batch, series.payer, series.payee):
            return reason
        if not self.genesis.day(0) <= voucher.day <= self.genesis.day(batch.at_us):
            return "voucher_day"
        row = batch.holds.get(series.row_id)
        if row and voucher.total_micro <= row.held_micro and not _payable_micro(batch, row):
            return ClearingResult(0, row.paid_micro).reason(NOTHING_TO_CLEAR)
        return ""

    def _clear(self, batch: Batch, account: str, terms: Clear) -> str:
        row = batch.holds.get(terms.voucher.series.row_id)
        if row is None or terms.voucher.total_micro > row.held_micro:
            row = row_of_voucher(terms.voucher, row.paid_micro if row else 0, batch.at_us)
        _mature(batch, row.origin)
        moved_micro = _payable_micro(batch, row)
        if row.purpose == FEE:
            rules.refund_late(batch.money, row.payee, row.origin, moved_micro, per_mille=1000, escrowed=0)  # all of it is the fee
        elif moved_micro:
            rules.pay(batch.money, row.origin, row.payee, moved_micro)
        _end(batch, row._replace(paid_micro=row.paid_micro + moved_micro))
        batch.touched_accounts |= {row.origin, row.payee}
        return ClearingResult(moved_micro, row.paid_micro + moved_micro).reason(CLEARED)

    def _line(self, batch: Batch, account: str, terms: Line) -> str:
        _mature(batch, terms.member)
        rules.change_line(batch.money[terms.member], terms.change_micro)
        batch.touched_accounts.add(terms.member)
        return ""

    def _confirm(self, batch: Batch, account: str, terms: Confirm) -> str:
        return self._pay(batch, account, Pay(terms.payer, terms.amount_micro))

    def _payout(self, batch: Batch, account: str, terms: Payout) -> str:
        _mature(batch, terms.payee)
        batch.touched_accounts.add(terms.payee)
        return self._pay(batch, terms.payee, Pay(terms.payer, terms.amount_micro))

    def _hold(self, batch: Batch, account: str, terms: Hold) -> str:
        if terms.hold_id in batch.holds:
            return "hold_exists"
        reason = _payee(batch, account, terms.payee)
        if reason:
            return reason
        if not rules.escrow(batch.money[account], terms.amount_micro):
            return "insufficient_credit"
        expires_us = batch.at_us + terms.ttl_us
        head = account, terms.hold_id, terms.payee, terms.amount_micro, expires_us, terms.purpose, terms.request
        _end(batch, HoldRow(*head, state=OPEN, paid_micro=0, tokens=0, digest="", delivered_us=0, ended_us=0, duelled=0))
        return ""

    def _settle(self, batch: Batch, account: str, terms: Settle) -> str:
        hold = batch.holds.get(terms.hold_id)
        reason = _unpayable(hold, account, terms)
        if reason or hold is None:
            return reason
        delivery, paid_micro, late = terms.delivery, terms.amount_micro, _is_late(hold, terms, batch.at_us)
        if late:
            _mature(batch, hold.payee)
            # without the payee's receipt the connection may have been cut: the payee loses the price, but no stake
            promised = delivery is not None and terms.deadline is not None and delivery.tokens <= terms.deadline.tokens
            per_mille = self.genesis.late_fee_per_mille if promised else 0
            rules.refund_late(batch.money, account, hold.payee, hold.held_micro, per_mille, 1)
            paid_micro = 0
        else:
            rules.settle(batch.money, account, hold.payee, hold.held_micro, paid_micro)
        digest = delivery.digest if delivery is not None and paid_micro > 0 else ""
        _end(batch, hold._replace(state=SETTLED, paid_micro=paid_micro, tokens=terms.tokens, digest=digest, ended_us=batch.at_us))
        batch.touched_accounts.add(hold.payee)
        if late:
            return "late"
        return "disputed" if delivery is not None and delivery.tokens > terms.tokens else ""

    def _deliver(self, batch: Batch, account: str, terms: Deliver) -> str:
        hold = batch.holds.get(terms.hold_id)
        if hold is None:
            return "no_such_hold"
        if account != hold.payee:
            return "not_the_payee"
        if hold.state == OPEN and hold.digest == "":  # the first one counts; after the end of the hold there is nothing to record
            _end(batch, hold._replace(digest=terms.digest, delivered_us=batch.at_us))
        return ""

    def _stake(self, batch: Batch, account: str, terms: Stake) -> str:
        return "" if rules.stake(batch.money[account], terms.amount_micro) else "insufficient_credit"

    def _unstake(self, batch: Batch, account: str, terms: Unstake) -> str:
        free_s = (batch.at_us + self.genesis.unbond_us) / MICROSECONDS
        return "" if rules.unstake(batch.money[account], terms.amount_micro, free_s) else "insufficient_stake"

    def _duel(self, batch: Batch, account: str, terms: Duel) -> str:
        reason = self._unfair(batch, account, terms)
        if reason:
            return reason
        names = [terms.executor_a, terms.executor_b, *(vote.judge for vote in terms.judges)]
        for name in names:
            _mature(batch, name)
        contest: Any = _Contest()
        contest.executor_a, contest.executor_b, contest.judges = 0, 1, len(terms.judges)
        for slot, vote in enumerate(terms.judges):
            contest.judge[slot], contest.vote[slot] = 2 + slot, VERDICTS[vote.verdict]
        genesis = self.genesis
        costs = genesis.slash_per_mille, genesis.min_stake_micro, genesis.minority_slash_per_mille
        result = duels.settle_duel(contest, [batch.money[name] for name in names], *costs)
        for hold_id in (terms.hold_a, terms.hold_b):
            _end(batch, batch.holds[hold_id]._replace(duelled=1))
        batch.touched_accounts |= set(names)
        return _RESULTS[result]

    def _unfair(self, batch: Batch, account: str, terms: Duel) -> str:
        """Return the reason why a duel is invalid, or None.

        Without two proven deliveries, and an id derived from everything that is judged, an origin could slash any provider.
        """
        a, b = batch.holds.get(terms.hold_a), batch.holds.get(terms.hold_b)
        if terms.executor_a == terms.executor_b or account in {terms.executor_a, terms.executor_b}:
            return "duel_executors"
        if a is None or b is None or not _proven(a, account, terms.executor_a) or not _proven(b, account, terms.executor_b):
            return "duel_holds"
        if a.request != b.request:
            return "duel_holds"
        sides = Side(a.payee, a.hold_id, a.digest), Side(b.payee, b.hold_id, b.digest)
        if terms.duel_id != duel_name(self.genesis.network, account, a.request, *sides):
            return "duel_name"
        if batch.at_us > max(a.ended_us, b.ended_us) + self.genesis.duel_ttl_us:
            return "duel_late"
        return "" if self._fit(batch, terms.judges, {account, a.payee, b.payee}) else "duel_judges"

    def _fit(self, batch: Batch, judges: tuple[Vote, ...], parties: set[str]) -> bool:
        names = {vote.judge for vote in judges}
        known = all(name in batch.money for name in names)
        return known and len(names) == len(judges) <= self.genesis.judges and not names & parties


def _mature(batch: Batch, account: str) -> None:
    rules.release_unbonded(batch.money[account], batch.at_us / MICROSECONDS)


def _matured(batch: Batch, account: str) -> Balances:
    """Return the balances after `_mature`, without changing the batch."""
    copy = record_of(row_of(account, batch.money[account]))
    rules.release_unbonded(copy, batch.at_us / MICROSECONDS)
    return balances(copy)


def _payable_micro(batch: Batch, vouchers: HoldRow) -> int:
    payer = _matured(batch, vouchers.origin)
    funds_micro = payer.stake_micro + payer.unbonding_micro if vouchers.purpose == FEE else payer.credit_micro
    return min(vouchers.held_micro - vouchers.paid_micro, funds_micro)


def _payee(batch: Batch, account: str, payee: str) -> str:
    if payee == account:
        return "to_itself"
    return "" if payee in batch.money else "unknown_payee"


def _unpayable(hold: HoldRow | None, account: str, terms: Settle) -> str:
    if hold is None:
        return "no_such_hold"
    if hold.origin != account:
        return "not_the_origin"
    if hold.state != OPEN:
        return "hold_settled" if hold.state == SETTLED else "hold_expired"
    if terms.amount_micro > hold.held_micro:
        return "above_held"
    if any(proof is not None and node_id(bytes.fromhex(proof.public)) != hold.payee for proof in (terms.delivery, terms.deadline)):
        return "not_the_payee"
    counted = terms.delivery is not None or terms.amount_micro < hold.held_micro
    if terms.amount_micro > 0 and not (counted and terms.tokens > 0):
        return "no_proof_of_delivery"
    return ""


def _is_late(hold: HoldRow, terms: Settle, now_us: int) -> bool:
    """Return whether an answer missed the deadline that its payee has signed, if that deadline covers its length.

    The time of delivery is when the payee submitted the digest of this answer, otherwise now.
    """
    if terms.deadline is None or terms.tokens > terms.deadline.tokens:
        return False
    handed_in = terms.delivery is not None and terms.delivery.digest == hold.digest
    return (hold.delivered_us if handed_in else now_us) > terms.deadline.until_us


def _proven(hold: HoldRow, origin: str, executor: str) -> bool:
    """Return whether `executor` has done paid, signed work for `origin` that was in no duel yet.

    A judge's vote is signed and paid, too, but is not work.
    """
    parties = hold.origin == origin and hold.payee == executor
    paid = hold.state == SETTLED and hold.digest != "" and hold.paid_micro == hold.held_micro
    return parties and paid and hold.purpose == "work" and hold.duelled == 0


def _end(batch: Batch, hold: HoldRow) -> None:
    batch.holds[hold.hold_id] = hold
    batch.touched_holds.add(hold.hold_id)
