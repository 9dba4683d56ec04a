"""Reads the events in the log of any release by the names of their fields. A line stores them by position."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from live_bridge.errors import UserError
from live_bridge.scheduler.events import EVENTS, MESSAGES, Event
from live_bridge.scheduler.requests import SchedulerConfig

FORMAT = 10
RULES_REVISION = 4
"""Raise it when the scheduler's state or its commands for the same events change. Only a log of this revision is replayed."""

Fields = Mapping[str, Sequence[str]]
"""The names of the positions in each kind of event, and in SchedulerConfig."""


class Line(NamedTuple):
    number: int
    time_s: float  # market seconds
    name: str
    values: dict[str, Any]  # of the event, by the names of its release
    commands: list[list[Any]] | None  # None = the scheduler has raised


def todays_fields() -> Fields:
    kinds = *EVENTS.values(), *MESSAGES.values(), SchedulerConfig
    return {kind.__name__: list(kind.__match_args__) for kind in kinds}


def fields_in(header: Any, source: str) -> Fields:
    """Raise UserError unless this is the header of an event log."""
    match header:
        case {"format": 9}:
            return {name: names.split() for name, names in _FORMAT_9.items()}
        case {"format": found, "fields": dict() as fields} if found == FORMAT:
            return fields
    found = header.get("format") if isinstance(header, dict) else None
    raise UserError(f"{source}: must be an event log of format 9 or {FORMAT}, got {found}; read it with the release that wrote it")


def by_name(names: Sequence[str], values: Sequence[Any]) -> dict[str, Any]:
    """Name the values of an event, or raise ValueError. The earlier releases of format 9 lack the last ones."""
    return dict(zip(names[: len(values)], values, strict=True))


def as_todays_event(name: str, values: Mapping[str, Any]) -> Event:
    """Drop the fields that are gone; new ones get their defaults. Raise KeyError or TypeError if that gives no event."""
    kind = MESSAGES.get(name) or EVENTS[name]
    return kind(**{key: value for key, value in values.items() if key in kind.__match_args__})


def read_lines(header: Any, lines: Iterator[Any], source: str) -> Iterator[Line]:
    """Read the lines that follow a header, or raise UserError."""
    fields = fields_in(header, source)
    for number, line in enumerate(lines, 2):
        try:
            time_s, (name, *values), commands = line
            yield Line(number, time_s, name, by_name(fields[name], values), commands)
        except (KeyError, TypeError, ValueError) as error:
            raise not_an_event(source, number, error) from None


def not_an_event(source: str, number: int, error: Exception) -> UserError:
    return UserError(f"{source}: line {number} is not an event ({error!r}); the log can be read only up to there")


_FORMAT_9 = {
    "AdmissionDue": "",
    "BalancesUpdated": "rows",
    "CacheMeasured": "engine hit_share",
    "DemandUnknown": "engines hold_s",
    "DuelFinished": "won",
    "EngineAdded": "engine profile shares_market",
    "EngineAvoided": "engine avoid_s",
    "EngineBusy": "request",
    "EngineConfigured": (
        "engine cost_per_s is_releasable start_s models idle_s gpu max_turn_s keeps_minimum lot market_cost_per_s is_replica"
    ),
    "EngineDown": "engine",
    "EngineFailed": "request avoid_s",
    "EngineLoad": "running waiting kv_usage engine",
    "EngineMeasured": "values engine has_changed",
    "EngineOverdue": "engine",
    "EnginePaused": "engine is_paused",
    "EngineProgress": "engine tokens last_read stream_tiers overtaken",
    "EngineQueueing": "engine waiting max_num_seqs",
    "EngineRefused": "request engines skips_queue",
    "EngineSize": "kv_blocks context_tokens engine",
    "EngineStarted": "engine",
    "EngineStarting": "engine",
    "EngineStopped": "engine",
    "EngineUp": "engine",
    "ExecutorFailed": "request refused is_outage",
    "FallbackActive": "",
    "GossipRound": "",
    "HandedOver": "engines",
    "LimitsConfigured": (
        "min_running min_attainment all_on_s max_starts_per_hour is_dry_run target_attainment floor_headroom is_provider "
        "protects_users admission reserve_target reserve_headroom own_tiers wakes_for_peers needs_evidence keeps_headroom "
        "ignores_outliers aligns_turns counts_request_age always_keeps_reserve make_or_buy starts_warm never_forwards "
        "as_trained formula_inside checks_prices"
    ),
    "MetricsStale": "engine",
    "OfferAnswered": "request peer answer",
    "OfferReceived": (
        "request origin tier prompt_tokens forecast_tokens remaining_s is_vote is_only_here details max_tokens has_deadline "
        "engines needs_price"
    ),
    "PaymentBlocked": "hold_s",
    "PaymentRuleLoaded": "function",
    "PeerEvicted": "peer",
    "PeerLeaving": "peer",
    "PeerQuoteKnown": "peer is_learned",
    "PeerUnresponsive": "peer",
    "PeersHeard": "ages",
    "PeersUpdated": "rows",
    "PolicyDecided": "accept forward commit others price",
    "PolicyLoaded": "policy reserve decision_interval_s starts_engines",
    "PolicyQueried": "loads observation_version",
    "PurchaseBlocked": "",
    "QuoteFunctionLoaded": "weights function ranks_own_engines",
    "QuoteRequested": (
        "request tier prompt_tokens forecast_tokens remaining_s details is_only_here has_deadline engines wants_congestion "
        "has_fixed_price"
    ),
    "QuotesReceived": "request costs asks congestion",
    "RequestArrived": (
        "request tier prompt_tokens forecast_tokens peers client is_patient session shared_tokens warm_host max_tokens "
        "asks_quotes engines is_stored names_model sequences samples is_counted priced_prompt has_limit is_too_long"
    ),
    "RequestFinished": (
        "request answered latency_s tokens is_missed billed_micro prompt_tokens arrives_again is_outage is_excused is_void "
        "done_tokens"
    ),
    "ReserveRestored": "engine history",
    "ReserveSized": "engine outputs",
    "Tick": "span_s generated",
    "VoteReceived": "duel judge verdict",
    "WorkReceived": "request names_model is_only_here sequences samples",
    "SchedulerConfig": "me terms profile slo_s key incarnation max_waiting ttft_s tpot_s",
}
"""The fields of releases up to 0.18.0, whose headers do not list them. This table never changes."""
