"""The origin's side of delegated work: what a peer receives, how long it is waited for, what of its answer reaches a user."""

import asyncio
from collections.abc import Awaitable, Callable
from hashlib import sha256
from types import SimpleNamespace
from typing import Any, Self
from unittest.mock import Mock

import pytest

from live_bridge.execution.attempt import FAILED_BEFORE_OUTPUT, INTERRUPTED, SUCCESS
from live_bridge.execution.framing import DEADLINE, Decoder, Delivery, Encoder, ErrorFrame
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import ALL_USAGE, RequestInfo
from live_bridge.execution.writers import StreamWriter
from live_bridge.http.types import Headers
from live_bridge.ledger.chain import refusal
from live_bridge.ledger.transactions import LedgerDomain
from live_bridge.ledger.wallet import Escrow
from live_bridge.peers import delegation_client
from live_bridge.peers.client import PeerUnavailableError
from live_bridge.peers.delegation_client import CANCEL, OFFER, DelegationClient, PeerResponse
from live_bridge.peers.delegation_server import DelegationServer, FrameWriter, Offer
from live_bridge.scheduler.events import OfferAnswered
from tests.live_bridge.fake_peers import PEER, RecordingWriter
from tests.live_bridge.schedulers import ALWAYS, PATIENT, SLO_S, TERMS, context, memory_books, runner_of, scheduler

NASTY: Headers = [
    (b"set-cookie", b"session=stolen"),
    (b"x-served-by", b"somebody"),
    (b"x-expected-output-tokens", b"1"),
    (b"connection", b"close"),
    (b"transfer-encoding", b"chunked"),
    (b"content-length", b"7"),
    (b"location", b"http://evil.example"),
    (b"refresh", b"0; url=http://evil.example"),
    (b"strict-transport-security", b"max-age=1"),
    (b"access-control-allow-origin", b"*"),
    (b"clear-site-data", b'"*"'),
    (b"www-authenticate", b"Basic"),
    (b"content-encoding", b"gzip"),
    (b"x-request-id", b"r-1"),
    (b"content-type", b"text/html"),
    (b"retry-after", b"1"),
]


def a_job() -> InFlightRequest:
    return InFlightRequest("me.1.1", "/v1/completions", [], b"{}", RequestInfo(4, 8, stream=True, model="", most=8, tier=0), 0.0)


class Pieces:
    """A peer's reply."""

    status = 200

    def __init__(self, *pieces: bytes, until_us: int = 0) -> None:
        self._pieces = iter(pieces)
        self._until_us = until_us

    def header(self, name: bytes) -> bytes | None:
        return Encoder(PEER, "test", "h1").deadline(self._until_us, 1000) if name == DEADLINE else None

    def __aiter__(self) -> Pieces:
        return self

    async def __anext__(self) -> bytes:
        for piece in self._pieces:
            return piece
        raise StopAsyncIteration

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None: ...


@pytest.mark.parametrize("kind", [b"text/event-stream", b"application/json"])
@pytest.mark.promise("P14")
async def test_a_user_gets_no_header_of_a_peer_that_acts_on_the_client(kind: bytes) -> None:
    sink, encoder = RecordingWriter(), Encoder(PEER, "test", "h1")
    headers = [(b"content-type", kind), *NASTY]  # of two headers of a name, the first counts
    frames = encoder.head(200, headers) + encoder.data(b'data: {"a":1}\n\n') + encoder.end(1)
    response = PeerResponse(a_job(), sink, lambda: 1.0, Decoder("test", "h1", PEER.public, 1 << 20), 0)
    assert await response.run(Pieces(frames)) == SUCCESS  # type: ignore[arg-type]
    assert sink.heads == [(200, [(b"content-type", kind), (b"x-request-id", b"r-1"), (b"retry-after", b"1")])]


@pytest.mark.promise("P22")
async def test_an_answer_in_one_piece_is_kept_up_to_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delegation_client, "MOST_BODY", 10)
    for size, outcome in ((10, SUCCESS), (11, FAILED_BEFORE_OUTPUT)):
        encoder = Encoder(PEER, "test", "h1")
        frames = encoder.head(200, []) + encoder.data(bytes(size)) + encoder.end(1)
        response = PeerResponse(a_job(), RecordingWriter(), lambda: 1.0, Decoder("test", "h1", PEER.public, 1 << 20), 0)
        assert await response.run(Pieces(frames)) == outcome  # type: ignore[arg-type]


@pytest.mark.promise("P22")
@pytest.mark.parametrize(("size", "outcome"), [(92, SUCCESS), (93, FAILED_BEFORE_OUTPUT), (1000, FAILED_BEFORE_OUTPUT)])
async def test_a_streamed_event_is_refused_as_soon_as_it_exceeds_its_limit(monkeypatch, size: int, outcome: str) -> None:
    monkeypatch.setattr(delegation_client, "MAX_EVENT_BYTES", 100)
    encoder = Encoder(PEER, "test", "h1")
    frames = encoder.head(200, [(b"content-type", b"text/event-stream")])
    frames += encoder.data(b"data: %b\n\n" % (b"a" * size) * 3) + encoder.end(3)
    response = PeerResponse(a_job(), RecordingWriter(), lambda: 1.0, Decoder("test", "h1", PEER.public, 1 << 20), 0)
    assert await response.run(Pieces(*(frames[at : at + 7] for at in range(0, len(frames), 7)))) == outcome
    assert outcome == SUCCESS or response._bytes <= 107


class FakePeerClient:
    """Peers that accept whatever they are offered, and record all other messages."""

    def __init__(self) -> None:
        self.received: list[tuple[str, str, Any]] = []
        self.reply: Callable[[], Awaitable[Any]] | None = None

    async def call(self, peer: str, path: str, message: Any, patience_s: float) -> tuple[int, object]:
        self.received.append((peer, path, message))
        if path == CANCEL:
            raise PeerUnavailableError("peer: is silent")  # which is survived
        return 200, {"accept": True}

    async def stream(self, peer: str, path: str, body: bytes, *limits: Any) -> Any:
        assert self.reply is not None
        return await self.reply()


class Origin:
    """A delegation client whose surroundings are scripted."""

    def __init__(self, hold: Callable[[], Awaitable[Any]]) -> None:
        self.peer_client, self.events, self.job = FakePeerClient(), [], a_job()
        self.tasks: list[asyncio.Future[Any]] = []
        self.settled: list[tuple[int, int]] = []
        self.deadlines: list[int | None] = []
        terms = SimpleNamespace(quote_peers=0, offer_timeout_s=1.0, payment_rule=0, price_per_ktoken_micro=0)
        config = SimpleNamespace(slo_s=(10.0, 0.0, 300.0), terms=TERMS)
        clock = SimpleNamespace(now=lambda: 0.0, to_wall_seconds=lambda span_s: span_s, time_scale=1.0)
        jobs = {self.job.id: self.job}
        self.runner = Mock(config=config, terms=terms, clock=clock, jobs=jobs, dispatch=self.events.append)
        self.runner.view.balance.return_value = SimpleNamespace(free_micro=0, escrow_micro=0)

        async def held(*_: Any) -> Any:
            return await hold()

        async def settle(_payee: str, terms: Any) -> tuple[int, bool]:
            self.settled.append((terms.amount_micro, terms.tokens))
            self.deadlines.append(terms.deadline and terms.deadline.until_us)
            return terms.amount_micro, False

        wallet: Any = SimpleNamespace(hold=held, is_stalled=False, domain=LedgerDomain("test", "test"), new_hold_id=lambda: "h1")
        wallet.ledger = SimpleNamespace(now_us=lambda: round(clock.now() * 1e6))
        directory = SimpleNamespace(get=lambda _: PEER, models_of=lambda _: ())
        node = context(runner=self.runner, directory=directory, spawn=self._spawn)
        self.delegation_client = DelegationClient(node, self.peer_client, Mock(result=lambda: wallet), books=memory_books())
        self.delegation_client.buyer.settler = Mock(settle=settle)

    def _spawn(self, work: Awaitable[Any]) -> None:
        self.tasks.append(asyncio.ensure_future(work))

    async def offer(self) -> None:
        await self.delegation_client.offer(self.job.id, PEER.id, 1000)
        while self.tasks:
            await self.tasks.pop(0)

    @property
    def paths(self) -> list[str]:
        return [path for _, path, _ in self.peer_client.received]


async def granted() -> Any:
    return Escrow("h1", PEER.id, 1000, "me.1.1", SimpleNamespace(), SimpleNamespace(at_us=0))  # type: ignore[arg-type]


async def denied() -> Any:
    return refusal("", "me", "insufficient_credit")


@pytest.mark.promise("M7")
async def test_a_reservation_that_cannot_be_paid_is_withdrawn_and_counts_as_a_no() -> None:
    origin = Origin(denied)
    await origin.offer()
    assert origin.events == [OfferAnswered(origin.job.id, PEER.id, "declined")]
    assert origin.paths == [OFFER, CANCEL]
    assert origin.peer_client.received[1] == (PEER.id, CANCEL, {"id": origin.job.id})


@pytest.mark.parametrize("others", [{}, {"me.1.1": a_job()}], ids=["it has ended", "another has its id, as duplicates may"])
async def test_a_reservation_for_a_request_that_has_ended_is_withdrawn_and_its_price_comes_back(
    others: dict[str, InFlightRequest],
) -> None:
    origin = Origin(granted)

    async def slowly(*_: Any) -> Any:
        origin.runner.jobs = others
        return await granted()

    origin.delegation_client._wallet.result().hold = slowly
    await origin.offer()
    assert origin.events == [] and origin.paths == [OFFER, CANCEL]
    assert origin.settled == [(0, 0)]


@pytest.mark.promise("R2")
@pytest.mark.parametrize("is_sending", [False, True])
async def test_a_reservation_is_withdrawn_if_the_client_leaves_before_the_work_arrives(monkeypatch, is_sending: bool) -> None:
    origin = Origin(granted)
    await origin.offer()
    if is_sending:
        monkeypatch.setattr(delegation_client, "encode_work", lambda *_: b"")
        origin.peer_client.reply = Mock(side_effect=asyncio.CancelledError)
        with pytest.raises(asyncio.CancelledError):
            await origin.delegation_client.attempt(origin.job, RecordingWriter(), PEER.id)
    origin.delegation_client.forget(origin.job.id)
    await asyncio.gather(*origin.tasks)
    assert origin.paths == [OFFER, CANCEL]
    assert origin.settled == [(0, 0)]


async def test_a_reservation_that_is_paid_for_is_kept() -> None:
    origin = Origin(granted)
    await origin.offer()
    assert origin.events == [OfferAnswered(origin.job.id, PEER.id, "accepted")]
    assert origin.paths == [OFFER] and origin.settled == []


@pytest.mark.parametrize(("begun", "outcome"), [(False, FAILED_BEFORE_OUTPUT), (True, INTERRUPTED)])
async def test_what_is_called_back_ends_at_once_for_another_to_do_or_with_an_error(monkeypatch, begun: bool, outcome: str) -> None:
    origin, sink, reached = Origin(granted), RecordingWriter(), asyncio.Event()
    await origin.offer()
    encoder = Encoder(PEER, "test", "h1")

    class Hung(Pieces):
        async def __anext__(self) -> bytes:
            for piece in self._pieces:
                return piece
            reached.set()
            await asyncio.Event().wait()
            raise AssertionError

    async def reply() -> Any:
        head = encoder.head(200, [(b"content-type", b"text/event-stream")])
        return Hung(*([head, encoder.data(b"data: a\n\n")] if begun else []))

    origin.peer_client.reply = reply
    origin.delegation_client.abandon("another's")  # nothing of that name is delegated
    monkeypatch.setattr(delegation_client, "encode_work", lambda *_: b"")
    running = asyncio.create_task(origin.delegation_client.execute(origin.job, sink, PEER.id))
    async with asyncio.timeout(60):
        await reached.wait()
        origin.delegation_client.abandon(origin.job.id)
        assert await running == outcome
    assert sink.ends == ([("executor_gone", 1)] if begun else [])
    assert origin.job.failure
    while origin.tasks:
        await origin.tasks.pop(0)
    assert origin.settled == ([(125, 1)] if begun else [(0, 0)])
    origin.delegation_client.abandon(origin.job.id)  # it is over


@pytest.mark.parametrize(
    ("until_s", "now_s", "dueled", "outcome", "settled", "deadlines", "delivered"),
    [
        (20.0, 0.0, True, SUCCESS, (1000, 1), None, True),
        (20.0, 0.0, False, SUCCESS, (1000, 1), None, False),
        (20.001, 0.0, True, FAILED_BEFORE_OUTPUT, (0, 0), None, False),
        (20.0, 10.5, True, SUCCESS, (1000, 1), None, False),
        (20.0, 20.5, True, SUCCESS, (1000, 1), 20_000_000, False),
    ],
    ids=["as asked for", "in no duel: nothing is kept", "later than asked for", "late for its user: out of the duel", "missed"],
)
async def test_the_ledger_is_shown_a_signed_deadline_only_if_it_was_missed(
    monkeypatch,
    until_s: float,
    now_s: float,
    dueled: bool,
    outcome: str,
    settled: tuple[int, int],
    deadlines: int | None,
    delivered: bool,
) -> None:
    """For a request with 10 s left, whose content may be 10 s on its way."""
    origin = Origin(granted)
    origin.job.keep = bytearray() if dueled else None
    await origin.offer()
    encoder = Encoder(PEER, "test", "h1")

    async def reply() -> Any:
        origin.runner.clock.now = lambda: now_s
        frames = encoder.head(200, [(b"content-type", b"text/event-stream")]) + encoder.data(b"data: a\n\n") + encoder.end(1)
        return Pieces(frames, until_us=round(until_s * 1e6))

    origin.peer_client.reply = reply
    monkeypatch.setattr(delegation_client, "encode_work", lambda *_: b"")
    assert await origin.delegation_client.execute(origin.job, RecordingWriter(), PEER.id) == outcome
    while origin.tasks:
        await origin.tasks.pop(0)
    assert (origin.settled, origin.deadlines) == ([settled], [deadlines])
    assert (origin.job.id in origin.delegation_client.delivered) == delivered


class Reader:
    """A peer's connection that takes `pause_s` for each piece."""

    def __init__(self, clock: list[float], pause_s: float) -> None:
        self._clock, self._pause_s = clock, pause_s
        self.raw = b""

    async def write(self, data: bytes) -> bool:
        self._clock[0] += self._pause_s
        self.raw += data
        return self._pause_s > 0.01  # a write to a peer that reads on takes a moment, too

    def end(self) -> None: ...


async def test_a_peer_hears_that_a_silent_engine_is_at_work_and_its_user_gets_nothing_of_it() -> None:
    reader: Any = Reader([0.0], 0.0)
    sink = FrameWriter(reader, Encoder(PEER, "test", "h1"), a_job(), lambda: 0.0, 5.0, [].append)
    stream = StreamWriter(sink, a_job(), lambda: 0.0, 200, [], ALL_USAGE)
    await stream.write(b"data: a\n\n")
    decoder, before = Decoder("test", "h1", PEER.public, 1 << 20), len(reader.raw)
    await stream.write(b"")
    assert len(reader.raw) > before and decoder.feed(reader.raw)[1:] == [b"data: a\n\n"]


@pytest.mark.parametrize(
    ("engine_s", "reader_s", "signed"),
    [(1.0, 0.0, True), (6.0, 0.0, True), (5.0, 0.001, True), (1.0, 6.0, False)],
    ids=["in time", "late by its engine", "late by a moment", "late by its reader"],
)
@pytest.mark.promise("M14")
async def test_an_executor_signs_for_no_answer_that_only_its_reader_has_made_late(
    engine_s: float, reader_s: float, signed: bool
) -> None:
    clock, digests = [0.0], []
    reader: Any = Reader(clock, reader_s)
    sink = FrameWriter(reader, Encoder(PEER, "test", "h1"), a_job(), lambda: clock[0], 5.0, digests.append)
    await sink.head(200, [])
    clock[0] = engine_s
    await sink.write(b"data: a\n\n")
    await sink.end()
    last = Decoder("test", "h1", PEER.public, 1 << 20).feed(reader.raw)[-1]
    assert isinstance(last, Delivery if signed else ErrorFrame)
    assert digests == ([sha256(b"data: a\n\n").hexdigest()] if signed else [])


async def test_both_sides_allow_for_the_upload_of_a_large_body() -> None:
    node, job = context(runner=runner_of(scheduler(policy=ALWAYS))), a_job()
    server = DelegationServer(node, Mock(), Mock(), Mock(own={}), books=memory_books())
    client = DelegationClient(node, Mock(), Mock(), books=memory_books())
    job.body, job.is_patient = bytes(20_000_000), True
    assert server.reserve("ann", Offer("ann.1", PATIENT, 8, 8, 100.0, 8, len(job.body)), "work")
    assert server._sales._reserved["ann.1"][1].when() - asyncio.get_running_loop().time() == pytest.approx(30.0, abs=2.0)
    assert client._latest_us(job, Mock(receipt=Mock(at_us=0))) == (SLO_S[job.facts.tier] + 30.0) * 1e6
    server.forget("ann.1")
