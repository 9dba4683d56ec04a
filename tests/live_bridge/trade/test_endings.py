"""What the ledger records for each way in which a bought request ends."""

import random
from collections import Counter

import pytest

from live_bridge.execution.attempt import SUCCESS
from live_bridge.ledger.wallet import RENEWED
from tests.live_bridge.trade.traders import BUYER, SELLER, SETTLEMENTS, offer, restart_buyer, traders


async def settlements(pair):
    entries = [(terms, entry) for kind, terms, entry in await pair.entries() if kind == "settle"]
    return [(terms["amount_micro"], terms["tokens"], bool(terms.get("delivery")), entry.reason) for terms, entry in entries]


@pytest.mark.promise("M6")
@pytest.mark.parametrize("ending", SETTLEMENTS)
async def test_the_ledger_entries_of_each_ending(ending):
    async with traders() as pair:
        job = await offer(pair, ending)
        await pair.end(ending, await pair.send(job), pair.engine, 40, 5)
        await pair.finish(job)
        assert await settlements(pair) == SETTLEMENTS[ending]


@pytest.mark.parametrize(("is_answered", "amount_micro"), [(False, 0), (True, 12_000)])
async def test_the_ledger_entries_after_a_crash_of_the_buyer(is_answered, amount_micro):
    async with traders() as pair:
        job = await offer(pair, "complete")
        pair.is_buyer_dead = True
        if is_answered:
            await pair.end("complete", await pair.send(job), pair.engine, 40, 5)
        await restart_buyer(pair)
        assert await settlements(pair) == [(amount_micro, 1, False, "")]


async def test_an_escrow_that_arrives_after_its_request_has_ended_is_released():
    async with traders() as pair:
        hold = pair.wallets[0].hold

        async def hold_while_client_leaves(*args):
            pair.client.forget(*pair.node.runner.jobs)
            return await hold(*args)

        pair.wallets[0].hold = hold_while_client_leaves
        await pair.finish(await pair.offer("/v1/completions", {"prompt": "a"}))
        assert not pair.is_accepted and await settlements(pair) == [(0, 0, False, "")]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.long
async def test_random_endings_repeats_and_crashes_conserve_credit_and_both_sides_agree(seed):
    rng = random.Random(seed)
    async with traders({"trade.budget_per_day": 1000}) as pair:
        billed_micro = 0
        for _ in range(20):
            running = []
            for ending in rng.choices([*SETTLEMENTS, "never sent"], k=rng.randint(1, 3)):
                prompt = rng.randint(1, 300)
                job = await offer(pair, ending, prompt)
                running.append((job, ending, None if ending == "never sent" else await pair.send(job), pair.engine, prompt))
                if ending != "never sent" and rng.random() < 0.5:
                    assert [(await pair.deliver(*message)).status for message in pair.messages[-2:]] == [400, 409]
            for job, ending, execution, engine, prompt in rng.sample(running, len(running)):
                pair.is_buyer_dead |= rng.random() < 0.2  # its payments are lost from here on
                if execution:
                    await pair.end(ending, execution, engine, prompt, rng.randint(1, 100))
                for _ in range(rng.randint(1, 2)):
                    await pair.finish(job)
                    job.order.purchases[SELLER.id].settle(SUCCESS)
                    pair.server.forget(job.id)
                billed_micro += job.billed_micro
                assert round(pair.sellers_books.turnover.earned * 1e6) == billed_micro, ending
            if pair.is_buyer_dead:
                await restart_buyer(pair)
                await pair.client.buyer.recover_open_escrows()

        accounts, entries = await pair.ledger.accounts(), await pair.entries()
        assert sum(accounts[BUYER.id]) + sum(accounts[SELLER.id]) == 2 * pair.ledger.genesis.endowment_micro
        assert accounts[BUYER.id].escrow_micro == 0 and not pair.books.unsettled()
        settled = [(terms, entry.reason) for kind, terms, entry in entries if kind == "settle" and entry.accepted]
        assert set(Counter(terms["hold_id"].removesuffix(RENEWED) for terms, _ in settled).values()) == {1}
        assert sum(terms["amount_micro"] for terms, reason in settled if reason != "late") == billed_micro
        assert pair.books.spent_today_micro() == billed_micro > 0
