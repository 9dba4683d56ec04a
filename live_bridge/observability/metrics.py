"""Prometheus metrics of a node: names, labels and help texts. They never contain a prompt or a key, only names of keys.

Durations are market seconds, which equal real seconds unless the node's time_scale is not 1.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping
from itertools import accumulate, product
from types import MappingProxyType
from typing import Any, NamedTuple

from prometheus_client import CollectorRegistry, Gauge, GCCollector, PlatformCollector, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from live_bridge.execution.record import NO_QUOTE, OF_PEERS
from live_bridge.observability.forecasts import ANSWER, PROMPT, SPEED
from live_bridge.observability.outlook import TradeOutlook
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.quote_function import Kind

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"
MICRO = 1e-6
LATENCY_BUCKETS = (0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0, 40.0, 80.0, 160.0, 320.0, 640.0)
TTFT_BUCKETS = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 100.0, 300.0)

OUTCOMES = ("success", "rejected", "overloaded", "failed", "interrupted", "cancelled")
ABANDONED = frozenset({"rejected", "cancelled"})
"""Outcomes caused by the client: before the deadline, they count neither as attained nor as missed."""
MOST_MODELS = 200
"""Models of peers that are counted by name; they can announce any number."""
_MAX_NAME = 256
KEY_RESULTS = ("attained", "missed", "abandoned", "rejected")
CONTROLLERS = ("policy", "paper")
CHOICES = ("power", "routing")
CHOICE_RESULTS = ("followed", "masked", "overridden")
FAILURES = ("not_finite", "wrong_shape", "masked_action", "timeout", "error")
ANSWERS = ("accepted", "declined", "timeout")
IGNORED = ("answer_without_offer", "work_without_offer", "failure_without_work", "end_without_work", "vote_without_duel")
KEPT = {
    "stored_response": "stored response",
    "no_peer": "no peer",
    "no_credit": "no credit",
    "cheaper_here": "cheaper here",
    "over_budget": "over the budget",
    "above_max_price": "above the maximum price",
    "above_miss_price": "above the default limit on prices",
    "max_owed": "peers await a settlement",
    "other_terms": "peers have other terms",
    "restricted_field": "restricted field",
    "too_large": "too large for peers",
    "declined": "declined",
    "no_engine": "no peer has the model",
    "not_asked": "no need to ask",
}
"""Why a request runs on the own engine, and the dashboard's words for it. Of several reasons the first counts."""
VERSION_LABELS = ("name", "checksum", "run", "wandb")
PEERS = ("alive", "suspect", "gone")
FAULTS = ("ledger", "disk", "clock", "credit", "peers")
ENGINE_STATES = ("serving", "draining", "stopping", "released", "starting", "paused", "down")
_OF_ENGINES = (
    (GaugeMetricFamily, "requests_running", "running", "Requests that an engine runs."),
    (GaugeMetricFamily, "requests_waiting", "waiting", "Requests that wait in or for an engine."),
    (CounterMetricFamily, "requests_set_back", "set_back", "Requests that admission control has set back."),
    (GaugeMetricFamily, "set_back_waiting", "set_back_waiting", "Those of them that still wait for spare capacity."),
    (GaugeMetricFamily, "kv_cache_usage_ratio", "kv_usage", "Used share of an engine's KV cache."),
    (CounterMetricFamily, "requests", "requests", "Requests that were sent to an engine."),
    (
        CounterMetricFamily,
        "running_seconds",
        "running_s",
        "Time for which an engine was not released, or would not have been in a dry run.",
    ),
    (CounterMetricFamily, "starts", "starts", "Starts of an engine by the node, also failed and aborted ones."),
    (CounterMetricFamily, "failures", "failures", "Failed starts and stops, and crashes of an engine that the node restarts."),
)
_OF_REPLICA_SETS = (
    ("wanted_replicas", "wanted", "Replicas that the node wants; absent without scale_command, and in a dry run."),
    ("running_replicas", "running", "Replicas that the name lists, and that answer."),
    ("max_replicas", "max_replicas", "The setting max_replicas; absent without it."),
    ("fault", "has_error", "1 while `replica_sets` in /status has an error, such as a pending replica or failing lookups."),
)
_OF_CAPACITY = {
    "demand": "Capacity that the current demand takes, in average engines of the market or the fleet.",
    "required": "Capacity that the market's reserve or the fleet's floor requires, in average engines.",
    "running": "Capacity that serves or starts, in average engines.",
}
_OF_FORECASTS = {
    PROMPT: ("model", "Mean tokens of recent prompts, by source: forecast or measured."),
    ANSWER: ("model", "Mean tokens of recent answers, likewise."),
    SPEED: ("engine", "Time of recent requests in an engine per token of their answers, likewise."),
}


class Usage(NamedTuple):
    """What a request has used, and on whose account."""

    key: str  # name of the API key; empty without keys
    model: str
    prompt_tokens: int
    completion_tokens: int
    is_delegated: bool
    is_served: bool = True  # in whole or in part; otherwise it has no tokens


class GaugeValues(NamedTuple):
    """Values that are read from the node at each scrape."""

    in_flight: int  # own clients' requests in flight
    queued: int  # requests in the node's own queue
    credit_micro: int
    stake_micro: int
    peers: Mapping[str, int]  # status -> number of peers
    fleet: Mapping[str, Any] = MappingProxyType({})  # as EngineManager.report returns it


class _Counter(Collector):
    """Counts by label values. A node counts on one thread, and the library's locks would be a tenth of a request's cost."""

    def __init__(self, name: str, meaning: str, labels: Mapping[str, Iterable[str]]) -> None:
        self._name, self._meaning, self._labels = name, meaning, tuple(labels)
        self.counts = defaultdict(int, dict.fromkeys(product(*labels.values()), 0))

    def collect(self) -> list[CounterMetricFamily]:
        family = CounterMetricFamily(self._name, self._meaning, labels=self._labels)
        for values, count in self.counts.items():
            family.add_metric(values, count)
        return [family]


class _Histogram(Collector):
    """A histogram without locks, likewise."""

    def __init__(
        self, name: str, meaning: str, buckets: tuple[float, ...], registry: CollectorRegistry, **labels: Iterable[str]
    ) -> None:
        self._name, self._meaning, self._bounds = name, meaning, buckets
        self._labels = tuple(labels)
        self._counts = {values: [0] * (len(buckets) + 1) for values in product(*labels.values())}
        self._sums = dict.fromkeys(self._counts, 0.0)
        registry.register(self)

    def observe(self, value: float, *labels: str) -> None:
        self._counts[labels][bisect_left(self._bounds, value)] += 1
        self._sums[labels] += value

    def collect(self) -> list[HistogramMetricFamily]:
        family = HistogramMetricFamily(self._name, self._meaning, labels=self._labels)
        for values, counts in self._counts.items():
            buckets = zip([*map(str, self._bounds), "+Inf"], accumulate(counts), strict=True)
            family.add_metric(values, list(buckets), self._sums[values])
        return [family]


class _Engines(Collector):
    """The metrics of each engine, from the latest report."""

    def __init__(self) -> None:
        self.report: Mapping[str, Any] = {}

    def collect(self) -> list[Metric]:
        engines, cost = self.report.get("engines", ()), self.report.get("cost", {})
        states = GaugeMetricFamily("wwwserve_engine_state", "1 for the state that an engine is in.", labels=("engine", "state"))
        models = GaugeMetricFamily("wwwserve_engine_model_info", "Always 1: a model of an engine.", labels=("engine", "model"))
        for engine in engines:
            for state in ENGINE_STATES:
                states.add_metric((engine["name"], state), state == engine["state"])
            for model in engine["models"][:MOST_MODELS]:
                models.add_metric((engine["name"], model), 1)
        families: list[Metric] = [states, models]
        for kind, name, key, meaning in _OF_ENGINES:
            family = kind(f"wwwserve_engine_{name}", meaning, labels=("engine",))
            for engine in engines:
                family.add_metric((engine["name"],), engine.get(key, 0))
            families.append(family)
        for key, meaning in _OF_CAPACITY.items():
            family = GaugeMetricFamily(f"wwwserve_capacity_{key}_engines", meaning, labels=("scope", "models"))
            for row in self.report.get("capacity", ()):
                family.add_metric((row["scope"], ",".join(row["models"])), row[key])
            families.append(family)
        spent = CounterMetricFamily("wwwserve_engine_cost", "Cost of all engines by cost_per_hour.", cost.get("spent", 0.0))
        always_on = CounterMetricFamily("wwwserve_engine_always_on_cost", "The same without releases.", cost.get("always_on", 0.0))
        return [*families, spent, always_on, *self._replica_sets(), *self._forecasts()]

    def _replica_sets(self) -> list[Metric]:
        rows = [row | {"has_error": bool(row["error"])} for row in self.report.get("replica_sets", ())]
        families: list[Metric] = []
        for name, key, meaning in _OF_REPLICA_SETS:
            family = GaugeMetricFamily(f"wwwserve_replica_set_{name}", meaning, labels=("replica_set",))
            for row in rows:
                if row[key] is not None:
                    family.add_metric((row["name"],), row[key])
            families.append(family)
        return families

    def _forecasts(self) -> list[Metric]:
        means = {
            quantity: GaugeMetricFamily(f"wwwserve_forecast_{quantity}", meaning, labels=(label, "source"))
            for quantity, (label, meaning) in _OF_FORECASTS.items()
        }
        wrong = GaugeMetricFamily(
            "wwwserve_forecast_wrong",
            "1 while a forecast for a model or engine has a lasting error.",
            labels=("quantity", "subject"),
        )
        for row in self.report.get("forecasts", ()):
            wrong.add_metric((row["quantity"], row["subject"]), bool(row["warning"]))
            for source in ("forecast", "measured"):
                means[row["quantity"]].add_metric((row["subject"], source), row[source])
        return [*means.values(), wrong]


class NodeMetrics:
    """All metrics of one node, in a separate registry."""

    def __init__(self) -> None:
        self.target_attainment = 0.0  # by the settings, also where no autoscaler enforces it
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        PlatformCollector(registry=self.registry)
        GCCollector(registry=self.registry)
        self._declare_requests()
        self._declare_market()
        self._declare_guards()
        self._declare_levels()

    def _counter(self, name: str, meaning: str, labels: Mapping[str, Iterable[str]]) -> dict[tuple[str, ...], int]:
        """Create a counter that starts at 0 for all known label values; return its counts."""
        counter = _Counter(name, meaning, labels)
        self.registry.register(counter)
        return counter.counts

    def _declare_requests(self) -> None:
        self._requests = self._counter("wwwserve_requests", "Local clients' requests by outcome.", {"outcome": OUTCOMES})
        self._slo = self._counter(
            "wwwserve_slo_requests",
            "Local clients' requests by whether they met the latency target; failures count as missed.",
            {"tier": TIER_NAMES, "result": ("attained", "missed")},
        )
        self._models: set[str] = set()  # of peers
        self._key_requests = self._counter(
            "wwwserve_key_requests",
            "Local clients' requests by name of the API key, model, result and provider. Abandoned: closed by the client; "
            "rejected: invalid, or over the key's limit; missed: late or failed.",
            {"key": (), "model": (), "result": KEY_RESULTS, "provider": ("self", "peer")},
        )
        self._key_tokens = self._counter(
            "wwwserve_key_tokens",
            "Tokens of the requests that were served, as engines count them, or else estimated.",
            {"key": (), "model": (), "type": ("prompt", "completion")},
        )
        self._latency = _Histogram(
            "wwwserve_e2e_request_latency_seconds",
            "Time from arrival to the last token of complete answers.",
            buckets=LATENCY_BUCKETS,
            registry=self.registry,
        )
        self._ttft = _Histogram(
            "wwwserve_time_to_first_token_seconds",
            "Time from arrival to the first byte of the answer. Only in a stream is that the first token.",
            buckets=TTFT_BUCKETS,
            registry=self.registry,
            stream=("true", "false"),
        )
        self._retries = self._counter(
            "wwwserve_retries", "Retries after an execution that failed before its first byte.", {"after": ("local", "peer")}
        )
        self._engine_faults = self._counter(
            "wwwserve_engine_faults",
            "Errors of an engine on requests that a retry has served; status 0 means no answer.",
            {"engine": (), "status": ()},
        )

    def _declare_market(self) -> None:
        self._offers = self._counter(
            "wwwserve_offers", "Offers of work by direction and answer.", {"direction": ("sent", "received"), "result": ANSWERS}
        )
        self._kept = self._counter(
            "wwwserve_requests_kept", "Local clients' requests that no peer got, by reason.", {"reason": KEPT}
        )
        self._by_quote = self._counter(
            "wwwserve_requests_by_quote",
            "Local clients' scheduled requests by the kind of quote that compared their peers, or else their engines.",
            {"quote": (*map(str, Kind), OF_PEERS, NO_QUOTE)},
        )
        self._quotes = self._counter(
            "wwwserve_quotes",
            "Answers of peers that were asked for a quote; late and invalid ones are ignored.",
            {"result": ("quoted", "declined", "late", "invalid", "unsupported")},
        )
        self._decisions = self._counter("wwwserve_policy_decisions", "Decisions by source.", {"controller": CONTROLLERS})
        self._duels = self._counter(
            "wwwserve_duels", "Duels of this node's requests by result.", {"result": ("settled", "undecided", "cancelled")}
        )
        self._transactions = self._counter(
            "wwwserve_ledger_transactions",
            "Transactions sent to the ledger by kind and result.",
            {
                "kind": ("open", "pay", "hold", "settle", "deliver", "stake", "unstake", "duel", "clear"),
                "result": ("accepted", "rejected", "unanswered"),
            },
        )

    def _declare_guards(self) -> None:
        self._policy_failures = self._counter(
            "wwwserve_policy_failures",
            "Failed decisions of the policy, replaced by the paper's rules. Alert on any increase.",
            {"reason": FAILURES},
        )
        self._choices = self._counter(
            "wwwserve_policy_choices",
            "The policy's choices for each engine, by whether a limit masked or overrode them.",
            {"choice": CHOICES, "result": CHOICE_RESULTS},
        )
        self._bugs = self._counter(
            "wwwserve_unexpected_errors",
            "Unexpected errors in background tasks; the log has their tracebacks. Alert on any increase.",
            {},
        )
        self._ignored = self._counter(
            "wwwserve_ignored_events",
            "Ignored events that did not fit the state, such as an answer to an unknown offer.",
            {"reason": IGNORED},
        )
        self._reloads = self._counter(
            "wwwserve_config_reloads",
            "Reloads of policy and settings on SIGHUP; after a rejected one the old ones stay in force.",
            {"result": ("success", "rejected")},
        )
        self._refused = self._counter("wwwserve_peer_messages_rejected", "Rejected messages and records of peers.", {"reason": ()})
        self._http_errors = self._counter(
            "wwwserve_http_errors", "Requests and connections that the HTTP server rejected or closed.", {"reason": ()}
        )
        self._readings = self._counter("wwwserve_engine_scrapes", "Scrapes of the engine's metrics by result.", {"result": ()})

    def _declare_levels(self) -> None:
        def gauge(name: str, meaning: str, labels: Iterable[str] = ()) -> Gauge:
            return Gauge(name, meaning, labels, registry=self.registry)

        self._in_flight = gauge("wwwserve_requests_in_flight", "Local clients' requests in flight.")
        self._queue = gauge("wwwserve_requests_waiting", "Requests that wait in the node for the engine or for a peer.")
        self._credit = gauge("wwwserve_credit_balance", "Free credit, as if all vouchers were cleared.")
        self._stake = gauge("wwwserve_staked_credits", "Staked credit, as if all vouchers were cleared.")
        self._line = gauge("wwwserve_credit_line", "The node's line of credit.")
        self._owed = gauge("wwwserve_credit_owed", "Credits that the node is owed; negative if it owes.")
        self._days_left = gauge("wwwserve_credit_days_left", "Days until credit runs out; +Inf if the node earns what it spends.")
        self._days_left.set(float("inf"))
        self._target = gauge("wwwserve_slo_target_ratio", "The node's target for SLO attainment; 0 without one.")
        self._outside = gauge("wwwserve_policy_inputs_outside", "Inputs of the policy that stay far outside those of its training.")
        self._handed_over = gauge(
            "wwwserve_policy_handed_over_engines",
            "Engines that a policy served as trained has handed over to the default provider.",
        )
        self._up = gauge(
            "wwwserve_engine_up", "1 while any engine answers, or would start for a request; wwwserve_engine_state tells of each."
        )
        self._age = gauge(
            "wwwserve_engine_metrics_age_seconds",
            "Age of the engine's latest metrics; +Inf before the first. Stale metrics are ignored.",
        )
        peers = gauge("wwwserve_peers", "Peers by status.", ("status",))
        self._peers = {status: peers.labels(status) for status in PEERS}
        faults = gauge("wwwserve_fault", "1 while a fault stops or limits trade.", ("cause",))
        self._faults = {cause: faults.labels(cause) for cause in FAULTS}
        self._node = gauge("wwwserve_node_info", "Always 1; the labels identify the node.", ("id", "name", "policy", "version"))
        self._versions = gauge(
            "wwwserve_policy_info",
            "Always 1; the labels identify the policy and the trained reserve that the node runs.",
            ("kind", *VERSION_LABELS),
        )
        self._age.set(float("inf"))
        self._engines = _Engines()
        self.registry.register(self._engines)
        self._uncleared = gauge(
            "wwwserve_uncleared_credits",
            "Vouchers that the ledger has not paid yet: owed by the node (payable), and to it (receivable).",
            ("direction",),
        )
        self._trade_left = gauge(
            "wwwserve_trade_left_seconds",
            "Estimated time until trade without the ledger reaches a limit; 0 if it needs escrows, +Inf if it reaches none.",
            ("side",),
        )
        self._copy_age = gauge(
            "wwwserve_ledger_copy_age_seconds", "Wall-clock age of the node's copy of the ledger; +Inf without a copy."
        )
        self.outlook(TradeOutlook(buying_left_s=float("inf"), selling_left_s=float("inf")), None)

    def identify(self, node_id: str, name: str, policy: str, version: str) -> None:
        """Export the node's identity; called again when the policy changes."""
        self._node.clear()
        self._node.labels(node_id, name, policy, version).set(1.0)

    def deployed(self, **versions: Mapping[str, str | None] | None) -> None:
        """Export what the node runs, by kind: policy or reserve."""
        self._versions.clear()
        for kind, version in versions.items():
            if version:
                self._versions.labels(kind, *(version.get(label) or "" for label in VERSION_LABELS)).set(1.0)

    def request(
        self,
        outcome: str,
        latency_s: float,
        ttft_s: float | None,
        slo_s: float,
        tier: str,
        usage: Usage | None = None,
        *,
        stream: bool = True,
        is_own_fault: bool = False,
    ) -> str:
        """Count a finished request of an own client; return its result, one of KEY_RESULTS.

        outcome     one of OUTCOMES
        latency_s   arrival to end
        ttft_s      arrival to the first byte; None without one
        slo_s       the latency target
        tier        service tier, one of TIER_NAMES
        usage       None = of no account

        A request's own fault is no miss, however late it shows.
        """
        self._requests[(outcome,)] += 1
        if outcome == "success":
            self._latency.observe(latency_s)
        if ttft_s is not None:
            self._ttft.observe(ttft_s, "true" if stream else "false")
        late = latency_s > slo_s
        result = "rejected" if is_own_fault or outcome == "rejected" else "abandoned"
        if not is_own_fault and (late or outcome not in ABANDONED):
            result = "missed" if late or outcome != "success" else "attained"
            self._slo[tier, result] += 1
        if usage is not None:
            self.key_request(usage, result)
        return result

    def key_request(self, usage: Usage, result: str) -> None:
        self._key_requests[usage.key, usage.model, result, "peer" if usage.is_delegated else "self"] += 1
        self._key_tokens[usage.key, usage.model, "prompt"] += usage.prompt_tokens
        self._key_tokens[usage.key, usage.model, "completion"] += usage.completion_tokens

    def bounded_name(self, model: str) -> str:
        """Return the name under which metrics and usage count a model that no own engine lists."""
        if len(self._models) < MOST_MODELS and len(model) <= _MAX_NAME and model.isprintable():
            self._models.add(model)
        return model if model in self._models else "other"

    def request_without_objective(self, outcome: str) -> None:
        """Count a finished request for which no model runs."""
        self._requests[(outcome,)] += 1

    def retry(self, after: str) -> None:
        """Count a retry; `after` is where the first execution failed, local or peer."""
        self._retries[(after,)] += 1

    def engine_fault(self, engine: str, status: int) -> None:
        self._engine_faults[engine, str(status)] += 1

    def kept(self, reason: str) -> None:
        self._kept[(reason,)] += 1

    def quote_used(self, quote: str) -> None:
        self._by_quote[(quote,)] += 1

    def requests_by_quote(self) -> dict[str, int]:
        return {quote: count for (quote,), count in self._by_quote.items()}

    def quote(self, result: str) -> None:
        self._quotes[(result,)] += 1

    def offer(self, direction: str, result: str) -> None:
        """Count an offer: direction sent or received, result one of ANSWERS."""
        self._offers[direction, result] += 1

    def decision(self, controller: str, failure: str | None) -> None:
        """Count a decision by `controller` (policy or paper); `failure` is why the policy made none, if it should have."""
        self._decisions[(controller,)] += 1
        if failure is not None:
            self._policy_failures[(failure,)] += 1

    def choice(self, choice: str, result: str) -> None:
        self._choices[choice, result] += 1

    def inputs_outside(self, count: int) -> None:
        self._outside.set(count)

    def handed_over(self, engines: int) -> None:
        self._handed_over.set(engines)

    def bug(self) -> None:
        self._bugs[()] += 1

    def reload(self, result: str) -> None:
        """Count a reload of policy and settings: success, rejected."""
        self._reloads[(result,)] += 1

    def duel(self, result: str) -> None:
        """Count a duel of this node: settled, undecided or cancelled."""
        self._duels[(result,)] += 1

    def transaction(self, kind: str, result: str) -> None:
        """Count a transaction: accepted, rejected or unanswered."""
        self._transactions[kind, result] += 1

    def ignored(self, reason: str) -> None:
        """Count an event that did not fit the state."""
        self._ignored[(reason,)] += 1

    def refused(self, reason: str) -> None:
        """Count a rejected message or record of a peer."""
        self._refused[(reason,)] += 1

    def http_error(self, reason: str) -> None:
        """Count a request or connection that the HTTP server rejected or closed."""
        self._http_errors[(reason,)] += 1

    def reading(self, result: str) -> None:
        self._readings[(result,)] += 1

    def engine(self, alive: bool, age_s: float) -> None:
        """Set whether the engine answers, and the age of its latest metrics (infinite before the first)."""
        self._up.set(float(alive))
        self._age.set(age_s)

    def credit_line(self, line: float, owed: float, days_left: float) -> None:
        self._line.set(line)
        self._owed.set(owed)
        self._days_left.set(days_left)

    def outlook(self, outlook: TradeOutlook, copy_age_s: float | None) -> None:
        self._uncleared.labels("payable").set(outlook.uncleared_payable)
        self._uncleared.labels("receivable").set(outlook.uncleared_receivable)
        self._trade_left.labels("buying").set(outlook.buying_left_s)
        self._trade_left.labels("selling").set(outlook.selling_left_s)
        self._copy_age.set(float("inf") if copy_age_s is None else copy_age_s)

    def faults(self, present: Container[str]) -> None:
        for cause, gauge in self._faults.items():
            gauge.set(cause in present)

    def render(self, levels: GaugeValues) -> bytes:
        """Return all metrics in Prometheus' text format."""
        self._engines.report = levels.fleet
        self._target.set((levels.fleet.get("target") or {}).get("attainment", self.target_attainment))
        self._in_flight.set(levels.in_flight)
        self._queue.set(levels.queued)
        self._credit.set(levels.credit_micro * MICRO)
        self._stake.set(levels.stake_micro * MICRO)
        for status, gauge in self._peers.items():
            gauge.set(levels.peers.get(status, 0))
        return generate_latest(self.registry)
