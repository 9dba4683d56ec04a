"""The origin's side of duels: a duplicate is executed, judges compare both answers, and their signed votes go to the ledger."""

import asyncio
import logging
from typing import Any, NamedTuple

from live_bridge.context import NodeContext
from live_bridge.encoding import parse_json_or_none
from live_bridge.execution.assignment import Peer
from live_bridge.execution.attempt import SUCCESS
from live_bridge.execution.framing import Delivery
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.request import read_object
from live_bridge.execution.writers import ResponseWriter
from live_bridge.ledger.transactions import VERDICTS, Side, Vote
from live_bridge.ledger.wallet import Escrow, Wallet, escrow_proof
from live_bridge.peers.client import PeerClient, PeerUnavailableError
from live_bridge.peers.delegation_client import DelegationClient
from live_bridge.scheduler.duels import DUPLICATE_SUFFIX
from live_bridge.scheduler.events import CancelDuel, RequestFinished, RequestVote, SettleDuel, StartDuel, Verdict, VoteReceived
from live_bridge.trade.buyer import Buyer
from wwwserve.market.action import TIER_NAMES

LOG = logging.getLogger(__name__)
JUDGE = "/peer/v1/judge"
DUEL_RESULT = "/peer/v1/duel-result"
SHOWN: dict[str, Verdict] = {"A": "A", "B": "B", "abstain": "abstain", "absent": "absent"}
PATIENCE_S = 120.0
"""Wall-clock timeout for a judge; the duel's timeout is in market seconds and usually ends it sooner."""
TELLING_S = 10.0


class DuelRun(NamedTuple):
    """A request and its duplicate in a duel."""

    first: InFlightRequest
    copy: InFlightRequest
    votes: dict[str, Vote]
    tasks: list[asyncio.Task[Any]]  # tasks of the duplicate and the judges; cancelled when the duel ends


class DuelCoordinator:
    def __init__(
        self,
        node: NodeContext,
        delegation_client: DelegationClient,
        peer_client: PeerClient,
        wallet: Wallet,
        buyer: Buyer | None = None,
    ) -> None:
        """With a `buyer`, the fees of judges count against its budget."""
        self._buyer = buyer
        self._runner = node.runner
        self._metrics = node.metrics
        self._history = node.history
        self._spawn = node.spawn
        self._delegation_client = delegation_client
        self._peer_client = peer_client
        self._wallet = wallet
        self._duels: dict[str, DuelRun] = {}
        node.runner.register(StartDuel, lambda start: self.start(start.request, start.duplicate))
        node.runner.register(RequestVote, lambda vote: self.request_vote(vote.duel, vote.judge, vote.fee_micro))
        node.runner.register(SettleDuel, lambda end: node.spawn(self.settle(end.duel, end.executor_a, end.executor_b, end.votes)))
        node.runner.register(CancelDuel, lambda cancel: self.cancel(cancel.duel))

    def start(self, job_id: str, copy_id: str) -> None:
        """Start a duel: a second provider gets the same request."""
        runner = self._runner
        first = runner.jobs[job_id]
        copy = InFlightRequest(copy_id, first.path, first.headers, first.body, first.facts, first.arrived_s)
        copy.is_patient = first.is_patient
        copy.salt = first.salt
        copy.expected_prompt = first.expected_prompt
        first.keep, copy.keep = bytearray(), bytearray()
        runner.jobs[copy_id] = copy
        case = self._duels[job_id] = DuelRun._make((first, copy, {}, []))
        run = first.duplicate = asyncio.create_task(self._run(copy, first.sink.for_duplicate(copy)))
        run.add_done_callback(lambda ended: self._ended(copy, ended))
        self._start_task(case, run)

    def _start_task(self, case: DuelRun, part: asyncio.Task[Any]) -> None:
        """Start a background task of a duel."""
        case.tasks.append(part)
        self._spawn(part)

    async def _run(self, copy: InFlightRequest, sink: ResponseWriter) -> str:
        """Execute a duplicate; return its outcome."""
        assignment = await copy.next_assignment()
        if not isinstance(assignment, Peer):
            return "failed"
        return await self._delegation_client.execute(copy, sink, assignment.id)

    def _ended(self, copy: InFlightRequest, run: asyncio.Task[str]) -> None:
        """Handle the end of a duplicate, which may have been cancelled before it started."""
        runner = self._runner
        done = not run.cancelled() and run.exception() is None and run.result() == SUCCESS
        runner.jobs.pop(copy.id, None)
        self._delegation_client.forget(copy.id)
        runner.dispatch(RequestFinished(copy.id, done, runner.clock.now() - copy.arrived_s))

    def request_vote(self, duel: str, judge: str, fee_micro: int) -> None:
        """Request a judge's vote in the background."""
        case = self._duels.get(duel)
        if case is not None:
            self._start_task(case, asyncio.create_task(self._ask(case, duel, judge, fee_micro)))

    async def _ask(self, case: DuelRun, duel: str, judge: str, fee_micro: int) -> None:
        """Request one vote and pay for it; None when the judge does not vote or the duel ends first."""
        sides = self._sides(duel)
        verdict: Verdict = "absent"
        held = await (self._buyer or self._wallet).hold(judge, fee_micro, "judge", duel) if sides is not None else None
        if sides is not None and isinstance(held, Escrow):
            vote, delivery = None, None
            self._history.flow(self._runner.me, judge, "judge")
            try:
                vote, delivery = await self._vote(case, sides, held)
            finally:
                self._spawn(self._pay(held, delivery))
            if vote is not None:
                case.votes[judge] = vote
                verdict = SHOWN[vote.verdict]
        self._runner.dispatch(VoteReceived(duel, judge, verdict))

    async def _pay(self, held: Escrow, delivery: Delivery | None) -> None:
        """Pay a judge for its signed vote; refund the rest."""
        if self._buyer:
            await self._buyer.pay(held, held.amount_micro if delivery else 0, 1 if delivery else 0, delivery)
            return
        receipt = await self._wallet.settle(held, held.amount_micro, 1, delivery) if delivery else None
        if receipt is None or not receipt.accepted:
            await self._wallet.settle(held, 0, 0, None)

    def _sides(self, duel: str) -> tuple[Side, Side] | None:
        """Return the paid and signed answers of both executors."""
        a, b = self._delegation_client.delivered.get(duel), self._delegation_client.delivered.get(f"{duel}{DUPLICATE_SUFFIX}")
        return None if a is None or b is None else (a, b)

    async def _vote(self, case: DuelRun, sides: tuple[Side, Side], held: Escrow) -> tuple[Vote | None, Delivery | None]:
        """Send the question and both answers to a judge; return its vote and its signed receipt."""
        name = self._wallet.name_duel(held.request, *sides)
        texts = [
            question_text(case.first.body),
            answer_text(bytes(case.first.keep or b"")),
            answer_text(bytes(case.copy.keep or b"")),
        ]
        message = {
            "service_tier": TIER_NAMES[0],  # a vote is short, and the duel waits for it
            "id": f"{held.request}.{held.payee[:8]}",
            "duel": name,
            "executors": [side.executor for side in sides],
            "question": texts[0],
            "a": texts[1],
            "b": texts[2],
            "prompt_tokens": max(sum(len(text) for text in texts) // 4, 1),
            "forecast_tokens": self._runner.terms.judge_tokens,
            "remaining_s": self._runner.terms.duel_timeout_s,
            "proof": escrow_proof(held),
        }
        try:
            status, content = await self._peer_client.call(held.payee, JUDGE, message, PATIENCE_S)
        except PeerUnavailableError as error:
            LOG.info("a judge has not voted", extra={"duel": name, "judge": held.payee, "reason": str(error)})
            return None, None
        if status != 200:
            LOG.info("a judge has not voted", extra={"duel": name, "judge": held.payee, "status": status, "reason": content})
            return None, None
        return vote_of(content, held.payee, self._wallet.domain.ledger, name, sides), delivery_of(content)

    async def settle(self, duel: str, a: str, b: str, votes: list[list[str]]) -> None:
        """Settle the duel at the ledger, and send the result to both executors."""
        case, sides = self._duels.get(duel), self._sides(duel)
        if case is None or sides is None:
            self.cancel(duel)
            return
        self._release(duel)
        cast = [case.votes[judge] for judge, verdict in votes if verdict != "absent"]
        receipt, proof = await self._wallet.duel(duel, *sides, cast)
        winner = {"won_by_a": a, "won_by_b": b}.get(receipt.code)
        self._metrics.duel("settled" if winner else ("undecided" if receipt.accepted else "cancelled"))
        self._history.duel(a, b, winner, [(judge, SHOWN[verdict]) for judge, verdict in votes])
        for executor in (a, b) if winner else ():
            self._spawn(self._send_result(executor, proof))

    async def _send_result(self, executor: str, proof: dict[str, object]) -> None:
        """Send an executor the proof of how its duel ended."""
        try:
            await self._peer_client.call(executor, DUEL_RESULT, proof, TELLING_S)
        except PeerUnavailableError:
            return

    def cancel(self, duel: str) -> None:
        """Cancel a duel without a result."""
        self._metrics.duel("cancelled")
        self._release(duel)

    def _release(self, duel: str) -> None:
        """Release everything that belongs to a finished duel."""
        case = self._duels.pop(duel, None)
        if case is not None:
            case.first.keep = case.copy.keep = None
            for task in case.tasks:
                if task is not case.first.duplicate or case.first.answerer != case.copy.id:  # otherwise the client is reading it
                    task.cancel()
            if case.first.answerer == case.copy.id:
                self._delegation_client.abandon(duel)
        for job_id in (duel, f"{duel}{DUPLICATE_SUFFIX}"):
            self._delegation_client.delivered.pop(job_id, None)


def vote_of(answer: object, judge: str, ledger: str, duel: str, sides: tuple[Side, Side]) -> Vote | None:
    """Parse a judge's vote; None when its signature is invalid, since such a vote would invalidate the whole duel."""
    match answer:
        case {"verdict": str(verdict), "public": str(public), "signature": str(signature)} if verdict in VERDICTS:
            try:
                vote = Vote(judge, verdict, bytes.fromhex(public).hex(), bytes.fromhex(signature).hex())
            except ValueError:
                return None
            return vote if vote.is_cast(ledger, duel, *(side.executor for side in sides)) else None
    return None


def delivery_of(answer: object) -> Delivery | None:
    """Parse a judge's receipt for its vote, as the ledger will verify it."""
    match answer:
        case {"delivery": {"public": str(public), "tokens": int(tokens), "digest": str(digest), "signature": str(signature)}}:
            return None if isinstance(tokens, bool) else Delivery(public, tokens, digest, signature)
    return None


def question_text(body: bytes) -> str:
    """Return the question of a request: its prompt, or the messages of its chat."""
    content = read_object(body)
    messages = content.get("messages", content.get("input"))
    if isinstance(messages, list):
        return "\n".join(text_of(message.get("content")) for message in messages if isinstance(message, dict))
    return text_of(messages or content.get("prompt"))


def answer_text(raw: bytes) -> str:
    """Return the text of an answer, complete or streamed."""
    if raw.startswith(b"data:") or b"\ndata:" in raw:
        events = [line[5:].strip() for line in raw.split(b"\n") if line.startswith(b"data:")]
        return "".join(_choice_text(event) for event in events if event != b"[DONE]")
    return _choice_text(raw)


def _choice_text(raw: bytes) -> str:
    """Return the text of the first choice; empty for an answer in another format, which the judge then sees as empty."""
    match parse_json_or_none(raw):
        case {"choices": [{"text": str(text)}, *_]}:
            return text
        case {"choices": [{"message": {"content": content}}, *_]} | {"choices": [{"delta": {"content": content}}, *_]}:
            return text_of(content)
        case {"type": "response.output_text.delta", "delta": str(text)}:
            return text
        case {"type": "content_block_delta", "delta": {"text": content}} | {"type": "message", "content": content}:
            return text_of(content)
        case {"output": [*items]}:
            messages = [item for item in items if isinstance(item, dict) and item.get("type") == "message"]
            return "".join(text_of(message.get("content")) for message in messages)
    return ""


def text_of(content: object) -> str:
    """Return the text of a message's content: a string, or its text parts; token ids are written as numbers."""
    if isinstance(content, str):
        return content
    if isinstance(content, list):
        return " ".join(str(part.get("text", "")) if isinstance(part, dict) else str(part) for part in content)
    return ""
