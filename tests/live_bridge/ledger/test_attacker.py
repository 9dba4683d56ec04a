"""Accounts that nobody knows, with good keys and signatures, reach for what belongs to others.

An account loses only what it has signed for: work that it has delivered under a hold, or a vote in that very duel.
"""

import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from live_bridge.ledger.local import LocalLedger
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.transactions import Duel, Pay, Settle, Stake, TransactionSigner, Unstake, Vote
from wwwserve.market.market_config import MICRO

from .helpers import accepted, deadline, delivery, duel_of, hold, ledger_on, opened, paid, person, terms_with, vote

FRESH = 4
"""Accounts of the attacker."""
STAKE = 60 * MICRO
ELSEWHERE = person(99).id
"""Another ledger, at which the same accounts have worked and voted."""
CHEAP = 1000
"""Micro-credits for which the attacker's accounts work for each other."""


def absent(judge: TransactionSigner) -> Vote:
    """Name a judge who has signed nothing."""
    return Vote(judge.identity.id, "absent", "", "")


async def staked(ledger: LocalLedger, count: int) -> tuple[list[TransactionSigner], list[TransactionSigner]]:
    """Open accounts: the attacker's, and `count` others with much at stake."""
    people = await opened(ledger, FRESH + count)
    for other in people[FRESH:]:
        await accepted(ledger, other, Stake(STAKE))
    return people[:FRESH], people[FRESH:]


def work_for(payee: TransactionSigner, name: str, request: str, text: bytes, purpose: str = "work") -> list[Any]:
    """Set a little credit aside, and pay it for a delivery that the payee has signed."""
    return [hold(payee, name, CHEAP, request=request, purpose=purpose), paid(payee, name, CHEAP, text=text)]


async def sent(ledger: LocalLedger, signer: TransactionSigner, *terms: Any) -> list[str]:
    """Send transactions, whatever comes of them; returns what the ledger says to each."""
    return [receipt.code for receipt in await ledger.submit_all([signer.write(each) for each in terms])]


@pytest.mark.promise("M13", "T8")
@pytest.mark.long
async def test_nobody_loses_stake_in_three_hundred_duels_that_name_it_as_an_absent_judge() -> None:
    async with ledger_on(MemoryStore()) as ledger:
        (origin, a, b, judge), others = await staked(ledger, 2)
        before = await ledger.accounts()
        for k in range(300):
            tag = f"r{k}"
            duel = duel_of(origin, a, b, [(judge, "A")], tag)
            named = replace(duel, judges=(*duel.judges, *map(absent, others)))
            await sent(ledger, origin, *work_for(a, f"{tag}.a", tag, b"a"), *work_for(b, f"{tag}.b", tag, b"b"), named, duel)
        after = await ledger.accounts()
        assert [after[other.identity.id] for other in others] == [before[other.identity.id] for other in others]
        assert after[b.identity.id].stake_micro < before[b.identity.id].stake_micro, "the attacker's own duels count"


@pytest.mark.parametrize("side", ["a", "b"])
@pytest.mark.promise("M13", "T7")
async def test_a_judges_paid_vote_is_no_work_that_can_lose_a_duel(side: str) -> None:
    async with ledger_on(MemoryStore()) as ledger:
        (origin, friend, _, judge), (voter,) = await staked(ledger, 1)
        before = (await ledger.accounts())[voter.identity.id]
        a, b = (voter, friend) if side == "a" else (friend, voter)
        for who, name in ((a, "a"), (b, "b")):
            purpose = "judge" if who is voter else "work"
            await accepted(ledger, origin, *work_for(who, f"r1.{name}", "r1", name.encode(), purpose))
        verdict = "B" if side == "a" else "A"
        assert await sent(ledger, origin, duel_of(origin, a, b, [(judge, verdict)])) == ["duel_holds"]
        after = (await ledger.accounts())[voter.identity.id]
        assert after == before._replace(credit_micro=before.credit_micro + CHEAP)


class Attacker:
    """Writes transactions at random: all that its accounts can sign, with signatures that others have given elsewhere."""

    def __init__(self, seed: int, fresh: Sequence[TransactionSigner], others: Sequence[TransactionSigner], seen: Duel) -> None:
        """Take the attacker's accounts, those of others, and a duel of others that the attacker has read in the journal."""
        self.chance = random.Random(seed)
        self.fresh, self.others, self.seen = fresh, others, seen
        self.count = 0

    def transactions(self) -> tuple[TransactionSigner, list[Any]]:
        """Some transactions of one account that belong together."""
        signer = self.chance.choice(self.fresh)
        write = self.chance.choice([self.move, self.settle, self.copy, self.late, self.duel, self.duel, self.duel])
        return signer, write(signer)

    def move(self, signer: TransactionSigner) -> list[Any]:
        """Pay, stake or unstake."""
        amount = int(10 ** self.chance.uniform(0, 6))
        payee = self.chance.choice([*self.fresh, *self.others])
        return [self.chance.choice([Pay(payee.identity.id, amount), Stake(amount), Unstake(amount)])]

    def settle(self, signer: TransactionSigner) -> list[Any]:
        """End a hold of others, or take its name."""
        name, payee = self.chance.choice([self.seen.hold_a, self.seen.hold_b, "open"]), self.chance.choice(self.fresh)
        return [self.chance.choice([Settle(name, 0, 0, None), paid(payee, name, CHEAP), hold(payee, name, CHEAP)])]

    def late(self, signer: TransactionSigner) -> list[Any]:
        """Hang up on an executor that has signed a deadline, and call its answer late."""
        self.count += 1
        name, payee = f"x{self.count}", self.chance.choice(self.others)
        return [hold(payee, name, CHEAP), Settle(name, 0, 0, None, deadline(payee, name, 0))]

    def copy(self, signer: TransactionSigner) -> list[Any]:
        """Settle the duel of others, as it was seen or with a part exchanged."""
        outsider = self.chance.choice([*self.fresh, *self.others])
        parts = [{}, {"executor_a": outsider.identity.id}, {"hold_b": "open"}, {"judges": (vote(outsider, self.seen, "B"),)}]
        return [replace(self.seen, **self.chance.choice(parts))]

    def duel(self, signer: TransactionSigner) -> list[Any]:
        """A duel that is good but for an executor that did no work in it, or judges that did not vote in it."""
        self.count += 1
        tag = f"x{self.count}"
        a, b, judge = self.chance.sample([each for each in self.fresh if each is not signer], 3)
        loser = self.chance.choice([b, b, *self.others])
        work = work_for(a, f"{tag}.a", tag, b"a")
        work += work_for(b, f"{tag}.b", tag, b"b") if loser is b else self.no_work(loser, f"{tag}.b", tag)
        duel = duel_of(signer, a, loser, [(judge, "A")], tag)
        named = self.chance.sample([each for each in self.others if each is not loser], self.chance.randint(0, 2))
        votes = [self.no_vote(other, duel) for other in named]
        return [*work, replace(duel, judges=(*duel.judges, *votes)), duel]

    def no_work(self, payee: TransactionSigner, name: str, tag: str) -> list[Any]:
        """Pay an account for what is no work of this request: a vote, work at another ledger, work under another hold."""
        if self.chance.random() < 0.4:
            return work_for(payee, name, tag, b"b", "judge")
        proof = self.chance.choice([delivery(payee, name, text=b"b", ledger=ELSEWHERE), delivery(payee, "h1", text=b"b")])
        return [hold(payee, name, CHEAP, request=tag), Settle(name, CHEAP, 10, proof)]

    def no_vote(self, judge: TransactionSigner, duel: Duel) -> Vote:
        """Name a judge that was absent, has voted at another ledger or in another duel, or for whom another has signed."""
        forged = replace(vote(self.chance.choice(self.fresh), duel, "B"), judge=judge.identity.id)
        return self.chance.choice([absent(judge), forged, vote(judge, self.seen, "B"), vote(judge, duel, "B", ELSEWHERE)])


@pytest.mark.promise("M13", "T9")
async def test_random_attacks_take_nothing_from_those_who_signed_for_nothing() -> None:
    async with ledger_on(MemoryStore(), terms=terms_with(late_fee_per_mille=1000)) as ledger:
        fresh, others = await staked(ledger, 5)
        origin, a, b, judge, _ = others
        await accepted(ledger, origin, *work_for(a, "r1.a", "r1", b"a"), *work_for(b, "r1.b", "r1", b"b"), hold(a, "open"))
        before = await ledger.accounts()
        attacker = Attacker(0, fresh, others, duel_of(origin, a, b, [(judge, "A")]))
        came: Counter[str] = Counter()
        for _ in range(200):
            signer, terms = attacker.transactions()
            came.update(await sent(ledger, signer, *terms))
        after = await ledger.accounts()
        for other in others:
            was, now = before[other.identity.id], after[other.identity.id]
            assert all(have >= had for have, had in zip(now, was, strict=True)), (was, now)
        assert came["won_by_a"] > 20, "the attacker's own duels count"
        assert came["late"] > 10
