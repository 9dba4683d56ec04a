"""The records of recent requests, and their reports for GET /requests, the dashboard and spans. Words are made only on demand."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict
from itertools import chain, count, islice
from typing import Any

from live_bridge.execution.attempt import Executor
from live_bridge.execution.job import InFlightRequest
from live_bridge.execution.outcome import RequestOutcome
from live_bridge.execution.record import NO_QUOTE, Candidate, Decision, RequestRecord
from live_bridge.execution.request import MOST_TOKENS
from live_bridge.http.server import MAX_ID_BYTES
from live_bridge.http.types import Request, header_of
from live_bridge.observability.metrics import NodeMetrics
from live_bridge.observability.reasons import HANDED_OVER, NEEDS_PEER, QUOTE, QUOTES, REASONS, look_up
from live_bridge.scheduler.duels import DUPLICATE_SUFFIX
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.quote_function import Kind

MAX_RECORDS = 1000
"""Of requests that have ended."""
MAX_REPORTS = 20


class RequestLog:
    def __init__(self, runner: SchedulerRunner, metrics: NodeMetrics, name_of: Callable[[str], str]) -> None:
        self.engine_name: Callable[[int], str] = str
        self._runner = runner
        self._metrics = metrics
        self._name_of = name_of
        self._ended: deque[tuple[str, RequestRecord]] = deque(maxlen=MAX_RECORDS)  # with the name of each one's API key
        self._key_names: dict[str, str] = {}  # of the requests in flight, by id
        self._unscheduled = count(1)

    def begin(self, job: InFlightRequest, request: Request, model: str, key_name: str = "") -> None:
        facts = job.facts
        self._key_names[job.id] = key_name
        record = self._runner.recorder.open[job.id] = RequestRecord(
            job.id, _client_id(request), job.path, job.arrived_s, model, facts.tier, job.expected_prompt, facts.forecast
        )
        record.names_model = facts.model == model

    def close(self, outcome: RequestOutcome) -> RequestRecord:
        """Keep the record of a request that has ended, and return it."""
        job = outcome.job
        record = self._close_scheduled(job, outcome) if job and not outcome.unscheduled else self._unscheduled_record(outcome)
        self._ended.append((outcome.key, record))
        return record

    def _close_scheduled(self, job: InFlightRequest, outcome: RequestOutcome) -> RequestRecord:
        del self._key_names[job.id]
        record = self._runner.recorder.open.pop(job.id)
        record.update(job)
        record.outcome = outcome.result
        record.latency_s = outcome.latency_s
        record.is_slow = outcome.is_slow
        self._metrics.quote_used(record.choice.quote if record.choice and record.quote == NO_QUOTE else record.quote)
        return record

    def _unscheduled_record(self, outcome: RequestOutcome) -> RequestRecord:
        request, latency_s = outcome.request, outcome.latency_s
        arrived_s = self._runner.clock.now() - latency_s
        name = outcome.response.request_id or f"unscheduled.{next(self._unscheduled)}"
        record = RequestRecord(name, _client_id(request), request.path, arrived_s, outcome=outcome.result, latency_s=latency_s)
        record.add(Decision(arrived_s, outcome.unscheduled))
        if outcome.job:
            record.model = outcome.model
            record.names_model = outcome.job.facts.model == outcome.model
            record.tier = outcome.tier
            record.update(outcome.job)
        return record

    def latest(self, key_name: str | None = None) -> list[dict[str, Any]]:
        """Report the requests that have ended last, the newest first: those of one user, or of all."""
        records = (record for owner, record in reversed(self._ended) if key_name in (None, owner))
        return self._reports(records, key_name)

    def find(self, wanted: bytes, key_name: str | None = None) -> list[dict[str, Any]]:
        """As `latest`, for the requests with this id, also in flight. The node's own id precedes any client's copy of it."""
        name, client_id = wanted.decode(errors="replace").removesuffix(DUPLICATE_SUFFIX), wanted[:MAX_ID_BYTES]
        in_flight = ((self._key_names.get(record.id, ""), record) for record in reversed(self._runner.recorder.open.values()))
        records = (record for owner, record in chain(in_flight, reversed(self._ended)) if key_name in (None, owner))
        matches = [record for record in records if record.id == name or record.client_id == client_id]
        return self._reports(sorted(matches, key=lambda record: record.id != name), key_name)

    def _reports(self, records: Iterable[RequestRecord], key_name: str | None) -> list[dict[str, Any]]:
        reports = map(self.report, islice(records, MAX_REPORTS))
        return list(reports if key_name is None else map(_without_engines, reports))

    def report(self, record: RequestRecord) -> dict[str, Any]:
        if job := self._runner.jobs.get(record.id):
            record.update(job)
        last = record.last
        choice = record.choice if isinstance(record.executor, int) else None
        why = self._explain(last, record.own_latency_s)
        if choice:
            why["explanation"] += f" {REASONS[choice.reason].text}"
            if last.reason == "no_peer":
                why |= _verdict(choice.reason, choice.quote)
        if record.is_answered_by_duplicate:
            why["explanation"] += " Its duplicate in a duel answered first."
        if record.is_handed_over:
            why["explanation"] += f" {HANDED_OVER}"
        forecast_s = record.own_latency_s
        if isinstance(record.executor, str):
            forecast_s = last.peers.get(record.executor, Candidate()).forecast_latency_s
        slo_s = None if record.tier is None else self._runner.config.slo_s[record.tier]
        return {
            "id": record.id,
            "client_id": record.client_id.decode(errors="replace") or None,
            "path": record.path,
            "model": record.model or None,
            "names_model": record.names_model,
            "tier": None if record.tier is None else TIER_NAMES[record.tier],
            "arrived_s": record.arrived_s,
            "outcome": record.outcome,
            "slo_s": slo_s,
            "is_late": record.is_slow or bool(slo_s and (record.latency_s or 0.0) > slo_s),
            **self._place(record.executor),
            "forecast_prompt_tokens": record.forecast_prompt_tokens or None,
            "forecast_output_tokens": record.forecast_output_tokens or None,
            "forecast_latency_s": forecast_s,
            "prompt_tokens": _count(record.prompt_tokens),
            "output_tokens": _count(record.output_tokens),
            "latency_s": record.latency_s,
            **why,
            "engines": [{"engine": self.engine_name(index), "quote": bid} for index, bid in choice.bids.items()] if choice else [],
            "earlier": [self._explain(decision, None) for decision in record.decisions[:-1]],
            "failures": [one._asdict() | self._place(one.executor) for one in record.failures],
            "handed_over": record.is_handed_over,
        }

    def _place(self, executor: Executor | None) -> dict[str, str | None]:
        node = self._runner.me if isinstance(executor, int) else executor
        engine = self.engine_name(executor) if isinstance(executor, int) else None
        return {"executor": node, "executor_name": node and self._name_of(node), "engine": engine}

    def _explain(self, decision: Decision, own_latency_s: float | None) -> dict[str, Any]:
        sentences = [NEEDS_PEER.get(decision.needs_peer), look_up(decision.reason)[1].text]
        if lacking := ", ".join(self._name_of(peer) for peer, one in decision.peers.items() if one.lacks_learned_quote):
            if decision.quote == Kind.BY_TIER:
                sentences.append(f"The node did not know yet that the learned quote is missing at {lacking}.")
            else:
                sentences.append(f"The formula replaced the learned quote, which was missing at {lacking}.")
        candidates = dict(decision.peers)
        if decision.own_total is not None:
            own = Candidate(
                quote=decision.own_total - decision.own_weighted_price,
                price=0.0,
                total=decision.own_total,
                forecast_latency_s=own_latency_s,
                weighted_price=decision.own_weighted_price,
            )
            candidates = {self._runner.me: own} | candidates
        if loser := _lost_by_price(candidates):
            name = "this node" if loser == self._runner.me else self._name_of(loser)
            sentences.append(f"The price decided: without prices, {name} would have had the lowest total.")
        return {
            "decided_s": decision.at_s,
            **_verdict(decision.reason, decision.quote),
            "explanation": " ".join(filter(None, sentences)),
            "candidates": [self._candidate(node, one) for node, one in candidates.items()],
            "price_decided": loser is not None,
        }

    def _candidate(self, node: str, candidate: Candidate) -> dict[str, Any]:
        """Add the two terms with which `quote` and `weighted_price` sum to `total`."""
        congestion = candidate.congestion / self._runner.view.miss_price() if candidate.congestion else None
        penalty = None
        if candidate.total is not None and candidate.quote is not None:
            penalty = round(candidate.total - candidate.quote - (candidate.weighted_price or 0.0) - (congestion or 0.0), 9)
        terms = {"weighted_congestion": congestion, "penalty": penalty}
        return {"node": node, "name": self._name_of(node), **asdict(candidate), **terms}


def _without_engines(report: dict[str, Any]) -> dict[str, Any]:
    """An engine is named by its address, at which a user could bypass the node."""
    failures = [failure | {"engine": None} for failure in report["failures"]]
    return report | {"engine": None, "engines": [], "failures": failures}


def _lost_by_price(candidates: Mapping[str, Candidate]) -> str | None:
    """Return the candidate that would have had the lowest total if no price had counted, unless it has that anyway."""
    totals = {
        node: (one.total, one.total - (one.weighted_price or 0.0)) for node, one in candidates.items() if one.total is not None
    }
    if not totals:
        return None
    best = min(totals, key=lambda node: totals[node][1])
    return best if totals[best][1] < min(totals.values())[1] else None


def _verdict(reason: str, quote: str) -> dict[str, str | None]:
    key, (decided_by, _, limit) = look_up(reason)
    return {
        "reason": key,
        "decided_by": QUOTES[quote] if decided_by == QUOTE else decided_by,
        "limit": limit,
        "quote": None if quote == NO_QUOTE else str(quote),
    }


def _count(tokens: int) -> int | None:
    return tokens if 0 < tokens <= MOST_TOKENS else None  # a peer can claim any number


def _client_id(request: Request) -> bytes:
    return (header_of(request.headers, b"x-request-id") or b"")[:MAX_ID_BYTES]
