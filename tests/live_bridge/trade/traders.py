"""A buyer and a seller in one process, with a real ledger. Queues replace their sockets, and a test plays the seller's engine."""

import asyncio
import csv
import itertools
import json
from contextlib import asynccontextmanager
from dataclasses import asdict
from types import SimpleNamespace
from unittest.mock import Mock

from live_bridge.cli import main
from live_bridge.config import load_terms
from live_bridge.engine.answers import read_answer
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ALL_USAGE, parse_request
from live_bridge.execution.writers import EVENTS
from live_bridge.http.types import JSON, HttpError, Request, header_of
from live_bridge.ledger.store import MemoryStore
from live_bridge.ledger.wallet import Wallet
from live_bridge.peers.delegation_client import OFFER, DelegationClient
from live_bridge.peers.delegation_server import DelegationServer
from live_bridge.trade import statement
from live_bridge.trade.cashier import Cashier
from live_bridge.trade.clearing import Clearing
from live_bridge.trade.standby import StandbyAccounts
from tests.live_bridge.fake_peers import RecordingWriter
from tests.live_bridge.ledger.helpers import FakeWallClock, ledger_on, person
from tests.live_bridge.schedulers import ALWAYS, PATIENT, context, engine_client_with, memory_books, runner_of, scheduler

OPEN = load_terms("open")
BUYER, SELLER = person(0), person(1)
PROMPT_MICRO, OUTPUT_MICRO, CONTEXT = 200, 800, 32_768
SETTLEMENTS = {  # of 40 prompt and 5 output tokens: micro-credits, tokens, whether it has a receipt, and the ledger's reason
    "complete": [(12_000, 5, True, "")],
    "late": [(12_000, 5, True, "late")],
    "escrow expired": [(12_000, 5, True, "hold_expired"), (12_000, 5, False, "")],
    "rejected": [(0, 0, False, "")],
    "engine error": [(0, 0, False, "")],
    "hang-up before a whole answer": [(4_000, 1, False, "")],
    "stream": [(12_000, 5, True, "")],
    "hang-up at the end": [(12_000, 5, False, "")],
    "hang-up in mid-stream": [(12_000, 5, False, "")],
    "failure in mid-stream": [(12_000, 5, False, "")],
    "hang-up before the first token": [(0, 0, False, "")],
}
STREAMED = [*SETTLEMENTS][6:]
BILL, MAXIMUM = 12_000, 88_000
"""Micro-credits of a complete answer, and of its ask."""


class Pipe:
    """Both ends of an HTTP response."""

    def __init__(self):
        self.started, self._chunks = asyncio.Event(), asyncio.Queue()
        self.handler = None  # cancelled when the reader hangs up

    def start(self, status, headers):
        self.status, self.headers = status, headers
        self.started.set()

    def send(self, status, headers, body):
        self.start(status, headers)
        self.put(body, None)

    def put(self, *chunks):
        """Queue bytes, an error to raise, or None for the end."""
        for chunk in chunks:
            self._chunks.put_nowait(chunk)

    async def write(self, chunk):
        self.put(chunk)

    def end(self):
        self.put(None)

    def header(self, name):
        return header_of(self.headers, name)

    async def body(self, _limit=0):
        return b"".join([chunk async for chunk in self])

    def __aiter__(self):
        return self

    async def __anext__(self):
        chunk = await self._chunks.get()
        if not isinstance(chunk, bytes):
            raise chunk or StopAsyncIteration
        return chunk

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.handler.cancel()


def event(content):
    return b"data: %b\n\n" % json.dumps(content, ensure_ascii=False).encode()


async def quiet():
    """Let the queues drain."""
    for _ in range(20):
        await asyncio.sleep(0)


class Traders:
    def __init__(self, ledger, wall, buyer_settings, seller_settings, has_vouchers):
        self._has_vouchers = has_vouchers
        self.cashiers, self.clearings = {}, {}  # by identity
        self.ledger, self.wall, self._buyer_settings = ledger, wall, buyer_settings
        self.books, self.sellers_books = memory_books(unix_s=wall), memory_books(unix_s=wall)
        self.wallets = [Wallet(ledger, owner, 900.0, lambda *_: None, self.spawn) for owner in (BUYER, SELLER)]
        self.tasks, self.messages, self._numbers = [], [], itertools.count()
        self.is_buyer_dead = False
        self.engine = self.engine_request = None  # the latest response of the seller's engine, and its request
        began_s = wall.s
        self._clock = SimpleNamespace(now=lambda: wall.s - began_s, to_wall_seconds=float, time_scale=1.0)
        settings = {"trade.price": [{"prompt": PROMPT_MICRO, "output": OUTPUT_MICRO}]} | seller_settings
        node = self._node(SELLER, settings, directory=Mock(get=lambda _: None, models_of=lambda _: {}), spawn=self.spawn)
        models = Mock(own={"m": {}}, context=lambda _: CONTEXT)
        engine_client = engine_client_with(self._run_engine)
        self.receivable = 0.0
        cashier = self._cashier(node, self.sellers_books, self.wallets[1], BUYER)
        self.sellers_standby = StandbyAccounts(node.runner, self.sellers_books, {}.get)
        self.server = DelegationServer(
            node, engine_client, self.wallets[1], models, self.sellers_books, lambda: self.receivable, cashier, self.sellers_standby
        )
        self.start_buyer()

    def _node(self, identity, settings, **parts):
        runner = runner_of(scheduler(terms=OPEN, policy=ALWAYS, peers=[BUYER.id]), self._clock)
        return context({"market": "open"} | settings, runner=runner, identity=identity, **parts)

    def _cashier(self, node, books, wallet, partner):
        if not self._has_vouchers:
            return None
        me = node.identity
        node.status.is_ledger_away = node.status.faults.is_ledger_stalled = False
        cashier = self.cashiers[me] = Cashier(node, books, self.ledger, lambda: True)
        cashier.on_debt = lambda tab: self.cashiers[partner].receive(me.id, asdict(cashier.tabs.signed(tab)))
        self.clearings[me] = Clearing(
            me.id,
            cashier,
            wallet,
            Mock(accounts=self.ledger.accounts, vouchers=self.ledger.store.vouchers, genesis=self.ledger.genesis),
        )
        return cashier

    async def clear(self):
        for clearing in self.clearings.values():
            assert await clearing.clear_all()
            await clearing.read_accounts()

    def start_buyer(self):
        def spawn(work):
            return work.close() if self.is_buyer_dead else self.spawn(work)

        record = SimpleNamespace(public=SELLER.public, models={"m": CONTEXT})
        directory = SimpleNamespace(get=lambda _: record, models_of=lambda _: record.models, standby_of={}.get)
        self.node = self._node(BUYER, self._buyer_settings, directory=directory, spawn=spawn)
        self.node.runner.dispatch = Mock()
        self.node.runner.scheduler.world.account[0].credit_micro = self.ledger.genesis.initial_credit_micro
        self.client = DelegationClient(self.node, self, Mock(result=lambda: self.wallets[0]), books=self.books)
        self.client.buyer.cashier = self._cashier(self.node, self.books, self.wallets[0], SELLER)
        self.is_buyer_dead = False

    def spawn(self, work):
        self.tasks.append(asyncio.ensure_future(work))

    async def _run_engine(self, job, sink, now):
        self.engine_request = json.loads(job.body)
        reply = self.engine = Pipe()
        await reply.started.wait()
        await read_answer(reply, job, sink, now, ALL_USAGE, None)

    async def deliver(self, handler, body):
        response = Pipe()
        response.handler = asyncio.create_task(handler(SimpleNamespace(sender=BUYER.id, body=body), response))
        await asyncio.wait_for(response.started.wait(), 10)
        return response

    async def call(self, peer, path, message, patience_s):
        self.messages.append((self.server.offer if path == OFFER else self.server.withdraw, json.dumps(message).encode()))
        response = await self.deliver(*self.messages[-1])
        return response.status, json.loads(await response.body())

    async def stream(self, peer, path, body, *timeouts):
        self.messages.append((self.server.work, body))
        return await self.deliver(*self.messages[-1])

    async def offer(self, path, body, *, has_deadline=False):
        """Return a request that only the seller can serve; `job.replies` says why it is not accepted."""
        request = Request("POST", path, "", [], json.dumps({"model": "m"} | body).encode())
        facts = parse_request(request, 1024, PATIENT, lambda _, most: min(most, 100))
        job = InFlightRequest.of(f"{BUYER.id[:12]}.{next(self._numbers)}", request, facts, self._clock.now())
        job.only_at, job.is_patient = [SELLER.id], not has_deadline
        self.node.runner.jobs[job.id] = job
        await self.client.offer(job.id, SELLER.id, 0)
        self.is_accepted = self.node.runner.dispatch.call_args.args[0].answer == "accepted"
        return job

    async def send(self, job):
        """Send accepted work; return the task that forwards its answer."""
        self.sink, self.engine = RecordingWriter(), None
        execution = asyncio.create_task(self.client.execute(job, self.sink, SELLER.id))
        await quiet()
        return execution

    async def finish(self, job):
        """Await the payments."""
        self.client.forget(job.id)
        await quiet()
        while self.tasks:
            await self.tasks.pop()

    async def buy(self, path, body, answer):
        """Buy an answer, which is JSON or a list of events; return the micro-credits paid, or None if the seller declines."""
        before, self.engine = await self.balance(BUYER), None
        job = await self.offer(path, body)
        if self.is_accepted:
            execution = await self.send(job)
            if self.engine and isinstance(answer, list):
                self.engine.start(200, EVENTS)
                self.engine.put(*answer, None)
            elif self.engine:
                self.engine.send(200, JSON, json.dumps(answer, ensure_ascii=False).encode())
            await execution
        await self.finish(job)
        return before - await self.balance(BUYER) if self.engine else None

    async def balance(self, owner):
        return sum((await self.ledger.accounts())[owner.id])

    async def entries(self):
        """Return the buyer's transactions since it opened its account: kind, terms and the ledger's entry."""
        entries = [entry for entry in await self.ledger.store.journal(1, 10**6) if entry.account == BUYER.id][1:]
        return [(body["kind"], body["terms"], entry) for entry in entries for body in [json.loads(entry.body)]]

    async def end(self, ending, execution, engine, prompt, tokens):
        """Let an execution end in one of the ways of docs/networks.md."""
        usage = {"prompt_tokens": prompt, "completion_tokens": tokens}
        words = [event({"choices": [{"text": " abc", "finish_reason": None}]})] * tokens
        last = event({"choices": [{"text": "", "finish_reason": "stop"}]}) + event({"choices": [], "usage": usage})
        self.wall.s += {"late": 600, "escrow expired": 1000}.get(ending, 0)
        if ending in ("complete", "late", "escrow expired"):
            engine.send(200, JSON, json.dumps({"choices": [{"text": " abc" * tokens}], "usage": usage}).encode())
        elif ending in ("rejected", "engine error"):
            engine.send(400 if ending == "rejected" else 500, JSON, b"{}")
        elif ending not in ("hang-up before a whole answer", "hang-up before the first token"):
            engine.start(200, EVENTS)
            rest = {"stream": [last, None], "hang-up at the end": [last], "failure in mid-stream": [HttpError("broken")]}
            engine.put(*words, *rest.get(ending, []))
        if ending.startswith("hang-up"):
            await quiet()
            execution.cancel()
        await asyncio.wait([execution])
        assert execution.cancelled() or execution.result()


@asynccontextmanager
async def traders(buyer_settings=None, seller_settings=None, *, has_vouchers=False):
    wall = FakeWallClock()
    async with ledger_on(MemoryStore(), wall, OPEN) as ledger:
        pair = Traders(ledger, wall, buyer_settings or {}, seller_settings or {}, has_vouchers)
        for wallet in pair.wallets:
            await wallet.open()
        await pair.clear()
        yield pair
        pair.client.tokenizers.close()
        pair.books.close()
        pair.sellers_books.close()


async def offer(pair, ending, prompt=40):
    body = {"prompt": [1] * prompt, "max_tokens": 100, "stream": ending in STREAMED}
    job = await pair.offer("/v1/completions", body, has_deadline=ending == "late")
    assert pair.is_accepted, job.replies
    return job


async def restart_buyer(pair):
    pair.start_buyer()
    await pair.client.buyer.recover_open_escrows()


async def buy(pair, ending="complete"):
    job = await offer(pair, ending)
    await pair.end(ending, await pair.send(job), pair.engine, 40, 5)
    await pair.finish(job)


async def statement_of(data_dir, capsys, *options):
    assert await asyncio.to_thread(main, ["statement", "--csv", "--data-dir", str(data_dir), *options]) == 0
    return list(csv.DictReader(capsys.readouterr().out.splitlines()))


async def rows_of(pair, owner, *period):
    """Return the rows by day, and the number of entries that were read for them."""
    entries = []

    async def pages(first, count):
        page = await pair.ledger.store.journal(first, count)
        entries.extend(page)
        return page

    sums = statement.Statement(owner.id, pair.ledger.genesis, pair.books if owner is BUYER else pair.sellers_books, *period)
    await sums.read(pages, await pair.ledger.view())
    return [dict(zip(("day", *statement.COUNTS, *statement.MONEY), row, strict=True)) for row in sums.rows(["day"])], len(entries)
