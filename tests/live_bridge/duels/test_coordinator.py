"""The origin's side of duels, with stand-ins for remote parts: whatever fails or hangs, nothing is left of a duel."""

import asyncio
import random
from collections import Counter
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import orjson
import pytest

from live_bridge.clock import Clock
from live_bridge.duels import coordinator
from live_bridge.duels.coordinator import DuelCoordinator, answer_text, delivery_of, question_text, text_of, vote_of
from live_bridge.execution.assignment import Peer
from live_bridge.execution.attempt import FAILED_BEFORE_OUTPUT, INTERRUPTED, SUCCESS
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import RequestInfo
from live_bridge.ledger.chain import refusal
from live_bridge.ledger.transactions import LedgerDomain, Side, Vote
from live_bridge.ledger.wallet import Escrow
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.status import History
from live_bridge.peers.client import PeerUnavailableError
from live_bridge.scheduler.events import (
    BalancesUpdated,
    OfferAnswered,
    PeersUpdated,
    RequestArrived,
    RequestFinished,
    SendOffer,
    Tick,
)
from live_bridge.scheduler.runner import SchedulerRunner
from tests.live_bridge.fake_peers import JUDGE, SIDES, cast
from tests.live_bridge.schedulers import ALWAYS, CREDIT, PATIENT, STAKE, TERMS, context, news, runner_of, scheduler

PEERS = ("ann", "ben", "cas", "dee", "eve")
BODY = b'{"prompt": "why?"}'
DUEL_TTL_S = 60.0
PATIENCE_TURNS = 50
"""Turns of the loop, not seconds, for which a user waits: as many on a busy machine as on a quiet one."""


class Time:
    """A clock that a test moves."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.clock = Clock(1.0, lambda: self.now_s)


class FakeWallet:
    """A ledger that keeps count of what is set aside."""

    domain = LedgerDomain("test", "test")

    def __init__(self, noise: random.Random) -> None:
        self.noise = noise
        self.open: set[str] = set()
        self.duels = 0

    async def hold(self, payee: str, amount_micro: int, purpose: str, request: str) -> Any:
        await asyncio.sleep(0)
        if self.noise.random() < 0.1:
            return refusal("", "me", "insufficient_credit")
        name = f"h{self.noise.random()}"
        self.open.add(name)
        return Escrow(name, payee, amount_micro, request, None, refusal("", "me", ""))  # type: ignore[arg-type]

    async def settle(self, held: Escrow, amount_micro: int, tokens: int, delivery: Any) -> Any:
        self.open.remove(held.hold_id)
        return refusal("", "me", "")._replace(accepted=True)

    def name_duel(self, request: str, a: Side, b: Side) -> str:
        return "ab" * 20

    async def duel(self, request: str, a: Side, b: Side, votes: list[Vote]) -> Any:
        await asyncio.sleep(0)
        self.duels += 1
        return refusal("", "me", "tie")._replace(accepted=True), {}


class FakeDelegationClient:
    """Peers that accept, answer, fail or hang, at random."""

    def __init__(self, noise: random.Random, wallet: FakeWallet, runner: SchedulerRunner) -> None:
        self.noise, self.wallet, self.runner = noise, wallet, runner
        self.version = 10
        self.delivered: dict[str, Any] = {}
        self.forgotten: list[str] = []

    async def offer(self, job_id: str, peer: str, price_micro: int) -> None:
        await asyncio.sleep(0)
        answer = self.noise.choice(["accepted", "accepted", "accepted", "declined", "timeout"])
        self.runner.dispatch(OfferAnswered(job_id, peer, answer))
        self.version += 1
        self.runner.dispatch(PeersUpdated([news(peer, self.version) for peer in PEERS]))
        self.runner.dispatch(BalancesUpdated([["me", CREDIT, STAKE, 0, 0]]))

    async def execute(self, job: InFlightRequest, sink: Any, peer: str) -> str:
        held = await self.wallet.hold(peer, 1, "work", job.id)
        outcome = INTERRUPTED
        try:
            outcome = await self._answered(job)
        finally:
            if isinstance(held, Escrow):
                await self.wallet.settle(held, 0, 0, None)
            if outcome == SUCCESS and job.keep is not None and isinstance(held, Escrow):
                self.delivered[job.id] = Side(held.payee, held.hold_id, "cd" * 32)
        return outcome

    async def _answered(self, job: InFlightRequest) -> str:
        chance = self.noise.random()
        if chance < 0.2:
            await asyncio.Event().wait()
        for _ in range(self.noise.randrange(4)):
            await asyncio.sleep(0)
        if chance < 0.4:
            return FAILED_BEFORE_OUTPUT
        if job.keep is not None:
            job.keep += b'{"choices": [{"text": "because"}]}'
        return SUCCESS

    def forget(self, job_id: str) -> None:
        self.forgotten.append(job_id)


class FakePeerClient:
    """Judges that vote without a signature, are silent, or hang."""

    def __init__(self, noise: random.Random) -> None:
        self.noise = noise
        self.asked: list[tuple[str, Any]] = []

    async def call(self, peer: str, path: str, message: Any, patience_s: float) -> tuple[int, object]:
        self.asked.append((path, message))
        chance = self.noise.random()
        if chance < 0.3:
            await asyncio.Event().wait()
        await asyncio.sleep(0)
        if chance < 0.6:
            raise PeerUnavailableError(f"peer {peer}: is silent")
        return 200, {"verdict": "A", "public": "00" * 32, "signature": "00" * 64}


class Scene:
    """A provider that duels all it delegates, and users that ask it."""

    def __init__(self, seed: int) -> None:
        self.noise = random.Random(seed)
        self.time = Time()
        terms = replace(TERMS, duel_rate=1.0, duel_timeout_s=DUEL_TTL_S)
        self.metrics = NodeMetrics()
        self.runner = runner_of(scheduler(peers=PEERS, policy=ALWAYS, terms=terms), self.time.clock, self.metrics)
        self.wallet = FakeWallet(self.noise)
        self.delegation_client = FakeDelegationClient(self.noise, self.wallet, self.runner)
        self.peers = FakePeerClient(self.noise)
        self.tasks: set[Any] = set()
        self.failures: list[BaseException] = []
        self.recent = History(self.time.clock.now)
        node = context(runner=self.runner, metrics=self.metrics, history=self.recent, spawn=self.spawn)
        self.duel_coordinator = DuelCoordinator(node, self.delegation_client, self.peers, self.wallet)
        self.runner.register(
            SendOffer, lambda offer: self.spawn(self.delegation_client.offer(offer.request, offer.peer, offer.price_micro))
        )

    def spawn(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self.tasks.add(task)
        task.add_done_callback(self._done)

    def _done(self, task: Any) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            self.failures.append(task.exception())

    async def request(self, job_id: str) -> None:
        """An own user's request, as the gateway sees it through; the user leaves when nothing comes."""
        runner = self.runner
        job = InFlightRequest(
            job_id,
            "/v1/completions",
            [],
            BODY,
            RequestInfo(10, 10, stream=False, model="", most=10, tier=PATIENT),
            runner.clock.now(),
        )
        job.sink = SimpleNamespace(for_duplicate=lambda _: None)
        runner.jobs[job_id] = job
        runner.dispatch(RequestArrived(job_id, PATIENT, 10, 10))
        answer = asyncio.ensure_future(self._answer_to(job))
        for _ in range(PATIENCE_TURNS):
            if answer.done():
                break
            await asyncio.sleep(0)
        answer.cancel()
        await asyncio.wait([answer])
        del runner.jobs[job_id]
        runner.dispatch(RequestFinished(job_id, not answer.cancelled() and answer.result() == SUCCESS, 0.0))

    async def _answer_to(self, job: InFlightRequest) -> str:
        assignment = await job.next_assignment()
        return await self.delegation_client.execute(job, None, assignment.id) if isinstance(assignment, Peer) else "success"

    async def duels(self, count: int, at_once: int = 50) -> None:
        for first in range(0, count, at_once):
            await asyncio.gather(*(self.request(f"me.1.{k}") for k in range(first, min(first + at_once, count))))
            self.time.now_s += 1.0
            self.runner.dispatch(Tick(1.0, {}))

    async def rest(self) -> None:
        """Let the time of all duels pass."""
        self.time.now_s += DUEL_TTL_S + 1.0
        self.runner.dispatch(Tick(1.0, {}))
        for _ in range(20):
            await asyncio.sleep(0)


def nothing_is_left(scene: Scene) -> None:
    assert scene.failures == []
    assert (scene.runner.scheduler.slots, scene.runner.scheduler.duels_open()) == ({}, 0)
    assert scene.runner.jobs == {}
    assert scene.duel_coordinator._duels == {}
    assert scene.delegation_client.delivered == {}
    assert scene.wallet.open == set()
    assert scene.tasks == set()


def many(count: int) -> Scene:
    async def run() -> Scene:
        scene = Scene(count)
        await scene.duels(count)
        shown = sum(flow["count"] for flow in scene.recent.flows() if flow["kind"] == "judge")
        assert 0 < shown <= sum(path == coordinator.JUDGE for path, _ in scene.peers.asked), "the last minute's, on the dashboard"
        await scene.rest()
        nothing_is_left(scene)
        return scene

    return asyncio.run(run())


@pytest.mark.promise("M12")
@pytest.mark.long
def test_nothing_is_left_of_a_thousand_duels_in_which_all_kinds_of_things_fail() -> None:
    scene = many(1000)
    results = Counter(path for path, _ in scene.peers.asked)
    assert results[coordinator.JUDGE] > 200
    counted = scene.metrics.render(levels()).decode()
    assert 'wwwserve_duels_total{result="cancelled"}' in counted


@pytest.mark.slow
@pytest.mark.promise("M12")
def test_nothing_is_left_of_ten_thousand_duels() -> None:
    many(10_000)


def levels() -> Any:
    from live_bridge.observability.metrics import GaugeValues

    return GaugeValues(0, 0, 0, 0, {})


def test_judges_read_the_question_and_both_answers_and_are_told_who_answered() -> None:
    scene = many(200)
    messages = [message for path, message in scene.peers.asked if path == coordinator.JUDGE]
    assert messages
    for message in messages:
        assert (message["question"], message["a"], message["b"]) == ("why?", "because", "because")
        assert len(set(message["executors"])) == 2 and set(message["executors"]) <= set(PEERS)
        assert not message["id"].endswith(":copy") and message["id"].startswith("me.1.")
        assert (message["prompt_tokens"], message["remaining_s"]) == (4, DUEL_TTL_S)


def test_a_signed_vote_is_read() -> None:
    for content in (cast(), cast("abstain"), cast() | {"signature": cast()["signature"].upper()}):
        read = vote_of(content, JUDGE.id, "test", "ab" * 20, SIDES)
        assert read == Vote(JUDGE.id, content["verdict"], content["public"], content["signature"].lower()), "in the ledger's form"


@pytest.mark.parametrize(
    "answer",
    [
        None,
        [],
        {},
        {"verdict": "A"},
        cast() | {"verdict": "B"},
        cast() | {"verdict": "absent"},
        cast() | {"verdict": 0},
        cast() | {"public": "zz" * 32},
        cast() | {"public": "00" * 31},
        cast() | {"signature": ""},
        cast() | {"signature": None},
        cast(duel="cd" * 20),
        cast(network="other"),
        cast(executors=("bb" * 20, "aa" * 20)),
    ],
)
def test_a_vote_that_its_judge_has_not_cast_in_this_duel_is_none(answer: Any) -> None:
    assert vote_of(answer, JUDGE.id, "test", "ab" * 20, SIDES) is None


def test_a_vote_that_another_has_cast_is_none() -> None:
    assert vote_of(cast(), "cc" * 20, "test", "ab" * 20, SIDES) is None


def test_a_judges_receipt_is_read_or_is_none() -> None:
    whole = {"public": "00" * 32, "tokens": 1, "digest": "11" * 32, "signature": "22" * 64}
    read = delivery_of({"delivery": whole})
    assert read is not None and (read.tokens, read.digest) == (1, "11" * 32)
    wrong = [{"delivery": content} for content in (None, {"public": ""}, whole | {"tokens": "1"}, whole | {"tokens": True})]
    for content in (None, {}, *wrong):
        assert delivery_of(content) is None


@pytest.mark.parametrize(
    ("body", "question"),
    [
        ({"prompt": "why?"}, "why?"),
        ({"prompt": [1, 2, 3]}, "1 2 3"),
        ({"messages": [{"role": "system", "content": "be short"}, {"role": "user", "content": "why?"}]}, "be short\nwhy?"),
        ({"messages": [{"content": [{"type": "text", "text": "what"}, {"type": "image_url", "image_url": {}}]}]}, "what "),
        ({"messages": ["odd", {"role": "user"}]}, ""),
        ({"messages": None, "prompt": None}, ""),
        ({}, ""),
    ],
)
def test_the_question_of_a_request_is_what_a_judge_can_read(body: dict[str, Any], question: str) -> None:
    assert question_text(orjson.dumps(body)) == question


@pytest.mark.parametrize(
    ("raw", "text"),
    [
        (b'{"choices": [{"text": "yes"}]}', "yes"),
        (b'{"choices": [{"message": {"content": "yes"}}]}', "yes"),
        (b'data: {"choices":[{"text":"y"}]}\n\ndata: {"choices":[{"text":"es"}]}\n\ndata: [DONE]\n\n', "yes"),
        (b': hello\n\ndata: {"choices":[{"delta":{"content":"yes"}}]}\r\n\r\ndata: [DONE]\r\n\r\n', "yes"),
        (b'data: {"choices":[{"delta":{"content":null}}]}\n\n', ""),
        (b'data: {"choices":[{"text":"cut', ""),
        (b'{"choices": []}', ""),
        (b'{"choices": ["odd"]}', ""),
        (b'{"choices": 5}', ""),
        (b'{"choices": {"0": {"text": "no"}}}', ""),
        (b'{"choices": [{"message": "odd"}]}', ""),
        (b'{"choices": [{"text": null, "message": {"content": "yes"}}]}', "yes"),
        (b'{"choices": [{"message": {"content": [{"type": "text", "text": "yes"}]}}]}', "yes"),
        (b"[]", ""),
        (b"", ""),
    ],
)
def test_the_text_of_an_answer_is_found_in_every_form(raw: bytes, text: str) -> None:
    assert answer_text(raw) == text


def test_text_of_anything_else_is_nothing() -> None:
    assert [text_of(odd) for odd in (None, 7, {"text": "x"}, True)] == [""] * 4
