"""Tells a client and the operator why a request has failed."""

from dataclasses import replace

from live_bridge.api.auth import retry_after
from live_bridge.context import NodeContext
from live_bridge.engine.api_check import key_fault
from live_bridge.engine.pool import EnginePool
from live_bridge.execution.assignment import EXPECTED_LATE, TOO_LATE, Failed, Rejected
from live_bridge.execution.attempt import NO_RETRY, REJECTED, UNAVAILABLE
from live_bridge.execution.fields import WEB_SEARCH
from live_bridge.execution.job import NO_CREDIT, OTHER_TERMS, RESTRICTED, TOO_LARGE, TOO_SLOW, InFlightRequest
from live_bridge.execution.request import BadRequestError, RequestInfo
from live_bridge.execution.retry import best_error, final_response
from live_bridge.execution.writers import ResponseWriter
from live_bridge.http.server import Response, error_body, send_error
from live_bridge.http.types import Headers
from live_bridge.ledger.wallet import LEDGER_AWAY
from live_bridge.peers.delegation_client import SELLER_FAULTS, DelegationClient
from live_bridge.peers.mismatches import TERMS
from live_bridge.peers.models import LISTED, ModelCatalog
from live_bridge.scheduler.routing import QUEUE_FULL
from live_bridge.trade.sale import MAX_OWED
from wwwserve.market import membership, payment
from wwwserve.market.action import TIER_NAMES

OVERLOADED = "overloaded"
"""The node rejected the request, which would have waited too long."""
AGAIN = "send the request again after the seconds in retry-after"
_NO_LEDGER = "peers cannot be paid while the ledger does not answer"
_ADVICE = {
    MAX_OWED: "a peer has reached its trade.max_owed, and sells again once it is paid: see `live_bridge ledger settle`",
    OTHER_TERMS: "a peer has another `market` than this node, or one of them has not restarted since an amendment",
    LEDGER_AWAY: (
        "a peer takes no voucher for the longest answer (see its trade.max_uncleared, or set or lower max_tokens), "
        "and the ledger confirms no escrow"
    ),
}


def refuse(job: InFlightRequest, response: Response, status: int, text: str, code: str, more: Headers | None = None) -> None:
    """Send an error; as an event, if comments have kept the stream alive."""
    if response.started:
        job.sink.fail(error_body(job.path, status, text, code))
    else:
        send_error(response, status, text, code, [*(more or ()), (b"x-request-id", job.id.encode())])


def _permanent_refusal(job: InFlightRequest) -> tuple[str, str]:
    """Return text and code for a request that all peers with its model refuse. Clients shorten a prompt on these words."""
    if RESTRICTED in job.replies.values():
        names = ", ".join(sorted(job.refused_fields)) or job.failure
        names += ' (for Codex, set web_search = "disabled")' if WEB_SEARCH in job.refused_fields else ""
        advice = "change the request, or ask their operators about peers.allowed_fields and peers.require_max_tokens"
        return f"{names}: not allowed by the peers that serve this model; {advice}", RESTRICTED
    size = f"about {job.facts.prompt} tokens in {len(job.body)} bytes"
    text = (
        f"prompt is too long: {size} exceed the maximum context length, or limits.max_body_mb, of the peers that serve this model"
    )
    return f"{text}; shorten it", "context_length_exceeded"


class ErrorResponses:
    def __init__(self, node: NodeContext, delegation_client: DelegationClient, models: ModelCatalog, engines: EnginePool) -> None:
        self._engines = engines
        self._runner = node.runner
        self._status = node.status
        self._directory = node.directory
        self._delegation_client = delegation_client
        self._models = models

    def cannot_buy(self, facts: RequestInfo) -> BadRequestError | None:
        """Return the error for a request that no peer will execute."""
        price = self._price(facts)
        if facts.needs_store:
            text = "previous_response_id, background: peers serve this model and store no response; send the whole conversation"
            return BadRequestError(400, text)
        if price and self._lacks_ledger():
            return BadRequestError(503, f"only peers serve this model, and {_NO_LEDGER}; {AGAIN}", "no_executor")
        if self._credit_soon_micro() < price:
            return BadRequestError(402, f"only peers serve this model, and {self._status.lack_of_credit()}", "no_credit")
        return None

    def _lacks_ledger(self) -> bool:
        is_away = self._status.is_ledger_away or self._status.faults.is_ledger_stalled
        cashier = self._delegation_client.buyer.cashier
        return is_away and not (cashier and cashier.is_enabled() and cashier.balances)

    def _credit_soon_micro(self) -> int:
        """Return the credit that is free, or about to be."""
        return self._runner.view.credit_after_purchases_micro() + self._runner.view.balance().unbonding_micro

    def _price(self, facts: RequestInfo) -> int:
        return payment.reserve_micro(self._runner.terms, facts.prompt, facts.most, facts.tier)

    def model_name(self, facts: RequestInfo) -> str:
        """Return the model under which a request is counted: never a name that only its client knows."""
        is_known = facts.model in self._models.own or self._models.is_of_peers(facts.model)
        return facts.model if is_known else next(iter(self._models.own), "unknown")

    def record_cause(self, facts: RequestInfo, cause: str) -> None:
        name = self.model_name(facts)
        self._status.faults.requests.record(name, f"the latest request for {name!r} failed: {cause}")

    def name_of(self, executor: str) -> str:
        record = self._directory.get(executor)
        return record.name if record else executor[:8] or "this node"

    def _seller_faults(self, job: InFlightRequest) -> str:
        """Name the sellers that are out of service, as the end of an error message."""
        alive = self._runner.view.peers_with_status(membership.ALIVE)
        text = ""
        for peer in job.only_at[:LISTED]:
            fault = SELLER_FAULTS.get(job.replies.get(peer, ""))
            if fault or peer not in alive:
                text += f"; {self.name_of(peer)} {fault or 'does not answer'}"
        return text

    def _engine_faults(self, job: InFlightRequest, assignment: Failed | Rejected) -> str:
        """Name what the operator must do for the own engines, as the end of an error message."""
        if job.only_at:
            return ""
        if self._runner.view.is_paused(job.engines):
            return "; the node's operator ends the pause with `live_bridge resume`"
        return "".join(f"; {fault}" for fault in self._engines.setup_faults(job.engines)) if isinstance(assignment, Failed) else ""

    def _other_terms(self, job: InFlightRequest) -> str:
        """Name the terms in which a seller of the request differs, as the end of an error message."""
        text = self._status.problems.text_of(TERMS) if job.only_at else ""
        return f"; {text}" if any(peer[:8] in text for peer in job.only_at) else ""

    async def send_best_error(self, job: InFlightRequest, sink: ResponseWriter) -> str:
        """End a request whose attempts have all failed; return the outcome."""
        search = self._delegation_client.refusals.search(job)
        error = best_error(job.attempts, search.avoided)
        job.executor = error.peer
        engine = f"the engine of {self.name_of(error.peer)}"
        if error.status == 401 and not error.peer:
            text = cause = f"{engine} {key_fault(self._engines.engine_at(error).headers)}"
        elif error.is_refusal or error.status == 401:
            text = cause = f"{engine} refuses it with status {error.status}, and no other takes it"
        else:
            text = f"no provider could answer{self._other_terms(job)}"
            fault = f"answers with status {error.status}" if error.status else "gives no answer"
            cause = f"{engine} {fault}; the log has the details{self._other_terms(job)}"
        if error.peer and error.status in UNAVAILABLE - {403, 429}:  # a seller's gateway; vLLM answers 403 on a disabled route
            error = replace(error, response=None)
        await sink.whole(*final_response(error, job.attempts, job.path, text))
        if error.status and error.is_about_request and search.seems_invalid:
            return REJECTED
        self.record_cause(job.facts, cause)
        return OVERLOADED if error.status == 429 else "failed"

    def send_no_executor(self, job: InFlightRequest, response: Response, assignment: Failed | Rejected) -> str:
        """Tell the client why nobody executes its request, and which setting says so; return the outcome."""
        config, tier = self._runner.config, job.facts.tier
        text = reason = assignment.reason
        refusals = {job.replies.get(peer) for peer in job.only_at}
        if refusals and refusals <= {RESTRICTED, TOO_LARGE}:
            refuse(job, response, 400, *_permanent_refusal(job))
            return REJECTED
        if isinstance(assignment, Failed) and (outcome := self._refuse_for_price(job, response, assignment)):
            return outcome
        if reason == TOO_LATE and not job.has_deadline:
            text = "no peer that serves this model has accepted work for as long as the objective of this tier"
        text += "".join(f"; {advice}" for refusal, advice in _ADVICE.items() if refusal in refusals)
        if refusals and refusals <= {RESTRICTED, TOO_LARGE, TOO_SLOW}:
            text = "the peers that serve this model would answer after the deadline, or after their own slo_s, even when idle"
            reason = TOO_LATE
        if reason == QUEUE_FULL:
            text += f" (limits.max_waiting is {config.max_waiting})"
        elif reason in (EXPECTED_LATE, TOO_LATE):
            text += f" (slo_s.{TIER_NAMES[tier]} is {config.slo_s[tier]:g})"
        if self._lacks_ledger():
            text += f"; {_NO_LEDGER}" if job.only_at else ""
        elif self.lacks_credit(job):
            text += f"; {self._status.lack_of_credit()}"
        text += self._seller_faults(job) + self._other_terms(job) + self._engine_faults(job, assignment)
        self.record_cause(job.facts, text)
        if isinstance(assignment, Rejected):
            retry_s = self._runner.clock.to_wall_seconds(assignment.retry_s)
            refuse(job, response, 429, f"{text}; {AGAIN}", OVERLOADED, retry_after(retry_s))
            return OVERLOADED
        if reason == TOO_LATE:  # an automatic retry by the client would add load to an overloaded node
            refuse(job, response, 504, text, "too_late", [NO_RETRY])
        elif refusals == {OTHER_TERMS}:
            refuse(job, response, 503, text, "no_executor", [NO_RETRY])
        else:
            refuse(job, response, 503, text, "no_executor", [(b"retry-after", b"1")])
        return "failed"

    def _refuse_for_price(self, job: InFlightRequest, response: Response, failed: Failed) -> str:
        """If a limit or lack of credit has forbidden an ask, tell the client and return the outcome."""
        best = self._delegation_client.best_rejected(job)
        if self._delegation_client.credit_to_wait_for(job, failed):
            cause = "running requests have held this node's credit until the deadline; with a lower max_tokens, each holds less"
        elif best is None or (best.rejection == NO_CREDIT and best.ask.max_micro <= self._credit_soon_micro()):
            return ""
        else:
            cause = self._delegation_client.buyer.explain(best.rejection, job.facts.model, best.ask)
        text = f"only peers serve this model, and {cause}"
        self.record_cause(job.facts, text)
        if best is None or self._delegation_client.is_held_back(job, failed):
            refuse(job, response, 429, f"{text}; {AGAIN}", "budget_in_escrow", retry_after(1.0))
            return OVERLOADED
        refuse(job, response, 402, text, best.rejection)
        return "failed"

    def lacks_credit(self, job: InFlightRequest) -> bool:
        view = self._runner.view
        return bool((view.peers_alive() or job.only_at) and view.balance().free_micro < self._price(job.facts))
