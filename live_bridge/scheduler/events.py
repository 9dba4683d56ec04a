"""Events that `Scheduler.handle` takes, and commands that it returns.

Both are plain values, written to the event log as [name, ...fields]. Ids of requests, peers and duels are strings; times are market
seconds; sizes are tokens; money is in micro-credits.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache
from operator import attrgetter
from typing import Any, Literal, NamedTuple

from wwwserve.market.payment import Job

Answer = Literal["accepted", "declined", "timeout", "busy", "refused"]
"""Busy: the peer takes such work as soon as it has a free place. Refused: to ask it again is of no use."""
Verdict = Literal["A", "B", "abstain", "absent"]
MESSAGES: dict[str, type[Message]] = {}
"""Subclasses of `Message` by name."""


@dataclass
class Message:
    """Base of one-way messages between providers: a command at the sender, and an event at the receiver.

    A subclass is a dataclass whose fields are the content: numbers, strings and lists. peers/messenger.py delivers it at most once,
    and refuses content that does not fit the annotations. A peer can lie, so give numbers a range: Annotated[int, Range(...)].
    """

    peer: str  # in a command the receiver; in an event the sender, as its signature proves

    def __init_subclass__(cls) -> None:
        MESSAGES[cls.__name__] = cls


@dataclass(slots=True)
class RequestArrived:
    """A client of this node sends a request."""

    request: str
    tier: int  # index of TIER_NAMES in market/action.py
    prompt_tokens: int
    forecast_tokens: int
    peers: list[str] = field(default_factory=list)  # that can execute it, if this node's engine cannot
    client: str = ""  # pseudonym of its API key; requests of different ones share their tier fairly
    is_patient: bool = False  # nobody has asked for a deadline: the target of its tier guides routing, and never ends it
    session: int = 0  # its conversation; 0 = none
    shared_tokens: int = 0  # of its prompt, which the turn before had too
    warm_host: str = ""  # the peer that executed that turn; empty = this node
    max_tokens: int = 0  # limit of its answer, which the price covers; 0 = the forecast
    asks_quotes: bool = False  # of `peers`, which are otherwise drawn by stake
    engines: Sequence[int] = ()  # of this node that can execute it, by index; none = all
    is_stored: bool = False  # its engine keeps the response, and would lose it in a release
    names_model: bool = False
    sequences: int = 1  # that the engine runs for it; its sizes are sums over them
    samples: int = 1  # sequences for each prompt
    is_counted: bool = False  # it arrives again, and has counted as demand before
    priced_prompt: int = 0  # the estimate from its bytes, which a fixed price covers; 0 = `prompt_tokens`
    has_limit: bool = True  # otherwise `max_tokens` only sets its price
    is_too_long: bool = False  # for the own engines, by its estimate: it counts as demand only once it has ended otherwise


class Details(NamedTuple):
    """What an origin tells a peer about a request beside its size, in a market with quotes; 0 = none."""

    age_s: float = 0.0
    ttft_slo_s: float = 0.0
    tpot_slo_s: float = 0.0
    session: int = 0
    shared_tokens: int = 0  # only for the host of the turn before


WANTS_LEARNED_QUOTE = "learned"
"""Follows the fields of Details in an event, unless the origin compares quotes by the formula."""


@dataclass(slots=True)
class QuoteRequested:
    """A peer asks what a request would cost here; the answer is `Quote`."""

    request: str
    tier: int
    prompt_tokens: int
    forecast_tokens: int
    remaining_s: float
    details: list[Any]  # the fields of Details
    is_only_here: bool = False  # as in OfferReceived
    has_deadline: bool = True
    engines: Sequence[int] = ()  # as in RequestArrived
    wants_congestion: bool = False  # the buyer checks prices, so the answer also has `Congestion`
    has_fixed_price: bool = False  # the owner's, which charges no congestion
    sequences: int = 1  # as in RequestArrived
    samples: int = 1


@dataclass(slots=True)
class QuotesReceived:
    """The peers of `AskQuotes` have answered, or their time is over."""

    request: str
    costs: list[float | None]  # in the order of the peers; None = no quote; CANNOT_QUOTE as in market/quotes.py
    asks: Sequence[float] = ()  # in the open market, their prices in credits, which `costs` leave out
    congestion: Sequence[float] = ()  # the part of each price that its seller states as such


@dataclass(slots=True)
class PeerQuoteKnown:
    """A peer's answer has shown whether it has a learned quote."""

    peer: str
    is_learned: bool


@dataclass(slots=True)
class PaymentRuleLoaded:
    function: str  # a user's, as user_quote.py names it


@dataclass(slots=True)
class PaymentBlocked:
    """The node cannot pay its peers, so it does not count on them for `hold_s` market seconds."""

    hold_s: float


@dataclass(slots=True)
class PurchaseBlocked:
    """A limit of the owner keeps a request at home, so the node cannot count on its peers."""


@dataclass(slots=True)
class PolicyLoaded:
    """A start or a reload has put a policy and a reserve in force. Each is given by the fields of its `Version`."""

    policy: dict[str, str | None]
    reserve: dict[str, str | None] | None
    decision_interval_s: float
    starts_engines: bool = False  # a new policy begins as after a restart


@dataclass(slots=True)
class QuoteFunctionLoaded:
    """A policy has brought its quote function."""

    weights: list[float]
    function: str  # a user's, as user_quote.py names it; empty = the built-in one
    ranks_own_engines: bool = True  # otherwise the formula does, since the weights were learned among peers


@dataclass(slots=True)
class OfferReceived:
    """A peer offers work or asks for a vote; the answer is `Accept` or `Decline`."""

    request: str
    origin: str
    tier: int
    prompt_tokens: int
    forecast_tokens: int
    remaining_s: float
    is_vote: bool
    is_only_here: bool = False  # this node can execute it, and the origin cannot
    details: list[Any] = field(default_factory=list)  # the fields of Details
    max_tokens: int = 0  # as in RequestArrived
    has_deadline: bool = True  # otherwise it is paid however late, and `remaining_s` only guides
    engines: Sequence[int] = ()  # as in RequestArrived
    needs_price: bool = False  # it brings no ask, so `Price` comes with `Accept`
    sequences: int = 1  # as in RequestArrived
    samples: int = 1


@dataclass(slots=True)
class WorkReceived:
    """The content of accepted work has arrived."""

    request: str
    names_model: bool = False
    is_only_here: bool = False  # as in OfferReceived
    sequences: int = 1  # as in RequestArrived
    samples: int = 1


@dataclass(slots=True)
class OfferAnswered:
    """A peer has answered an offer of this node; if it accepts, the price is in escrow."""

    request: str
    peer: str
    answer: Answer


@dataclass(slots=True)
class ExecutorFailed:
    """The engine or the peer failed before the first byte of an answer to a request of this node."""

    request: str
    refused: bool = False  # by a peer that had accepted it: nothing was executed
    is_outage: bool = False  # execution/health.py counts it, so it is no broken quote


@dataclass(slots=True)
class EngineRefused:
    """An engine has answered a request with an error, or is expected to. It moves to one of `engines`, which may have to start."""

    request: str
    engines: Sequence[int]
    skips_queue: bool  # one of them serves, and it has had its turn


@dataclass(slots=True)
class EngineAvoided:
    """An engine fails requests that others serve."""

    engine: int
    avoid_s: float  # for which it gets no request that another can execute


@dataclass(slots=True)
class EngineBusy:
    """An engine has refused a request because its own queue is full. The request waits in the node again."""

    request: str


@dataclass(slots=True)
class AdmissionDue:
    """The time of `AdmitLater` has come."""


@dataclass(slots=True)
class RequestFinished:
    """A request has ended, here or at a peer: answered, failed, cancelled or never started."""

    request: str
    answered: bool
    latency_s: float
    tokens: int = 0  # of the answer; 0 = unknown
    is_missed: bool = False  # it has failed, or missed an objective for its tokens
    billed_micro: int | None = None  # for delegated work; None = the market's fixed price
    prompt_tokens: int = 0  # as the engine has counted them; 0 = unknown
    arrives_again: bool = False  # so this is not its outcome
    is_outage: bool = False  # as in ExecutorFailed
    is_excused: bool = False  # it is at fault itself, or its client has left in time: it is neither attained nor missed
    is_void: bool = False  # it was refused without any work, so it is no demand
    done_tokens: int = -1  # of a stopped answer, of which no more is demand; -1 = its forecast stands (a null would slow the log)


@dataclass(slots=True)
class EngineLoad:
    """Fresh metrics of an engine. Engines are named by their index."""

    running: int
    waiting: int
    kv_usage: float
    engine: int = 0


@dataclass(slots=True)
class EngineQueueing:
    """The state of an engine's QueueWatch has changed."""

    engine: int
    waiting: int
    max_num_seqs: int  # to plan with


@dataclass(slots=True)
class DemandUnknown:
    """The lengths of the answers are in doubt, so these engines are not released for `hold_s`; none = all."""

    engines: Sequence[int]
    hold_s: float


@dataclass(slots=True)
class EngineProgress:
    """What the running requests of an engine show, under admission control."""

    engine: int
    tokens: float | None  # that an answer has gained since the last such event, on average; None = unknown
    last_read: str  # the latest request whose prompt no longer waits in the engine; empty = none
    stream_tiers: Sequence[int]  # those with a running stream
    overtaken: Sequence[str] = ()  # requests before `last_read` that still wait, under priority scheduling


@dataclass(slots=True)
class EngineSize:
    """The engine tells sizes that its profile has otherwise."""

    kv_blocks: int  # of 16 tokens
    context_tokens: int  # longest prompt with its answer
    engine: int = 0


@dataclass(slots=True)
class EngineMeasured:
    """What the node has observed of its engine replaces fields of the profile."""

    values: dict[str, float]
    engine: int = 0
    has_changed: bool = False  # the engine's speed, so that earlier answers no longer correct the profile


@dataclass(slots=True)
class CacheMeasured:
    """The share of recent prompts' tokens that an engine and its replicas had cached."""

    engine: int
    hit_share: float


@dataclass(slots=True)
class MetricsStale:
    """The engine's metrics are missing or too old."""

    engine: int = 0


@dataclass(slots=True)
class EngineDown:
    """The engine does not answer, or has failed to start."""

    engine: int = 0


@dataclass(slots=True)
class EngineUp:
    """The engine answers (again)."""

    engine: int = 0


@dataclass(slots=True)
class EngineAdded:
    """The node has a further engine. Its index is the next one, or that of an engine that was removed."""

    engine: int
    profile: dict[str, Any]  # the fields of EngineProfile
    shares_market: bool = False  # with the other engines, if requests have named their model


@dataclass(slots=True)
class EngineConfigured:
    engine: int
    cost_per_s: float  # in missed objectives; under a target, only the ratios between engines count
    is_releasable: bool
    start_s: float  # time that a start takes
    models: list[str]
    idle_s: float = 0.0  # after which it is released; 0 = never
    gpu: str = ""  # that it shares with other engines
    max_turn_s: float = 0.0  # for which it keeps that GPU while requests wait for another engine
    keeps_minimum: bool = True  # `min_running` applies to it
    lot: float = 0.0  # factor on the cost that a provider publishes; 0 = none
    market_cost_per_s: float = 0.0  # in missed objectives at the open market's `miss_price`
    is_replica: bool = False  # of a replica set


@dataclass(slots=True)
class EngineStarting:
    """The node starts an engine that it has found stopped, or restarts one."""

    engine: int


@dataclass(slots=True)
class EngineStopped:
    """The node has found an engine stopped, and leaves it so until a request needs it."""

    engine: int


@dataclass(slots=True)
class EngineOverdue:
    """A start takes longer than usual, or has failed and is tried again."""

    engine: int


@dataclass(slots=True)
class EngineStarted:
    """An engine that was starting or released answers."""

    engine: int


@dataclass(slots=True)
class EnginePaused:
    """The owner takes an engine out of service, or gives it back."""

    engine: int
    is_paused: bool


@dataclass(slots=True)
class LimitsConfigured:
    """The settings under `capacity`."""

    min_running: int
    min_attainment: float
    all_on_s: float
    max_starts_per_hour: int
    is_dry_run: bool
    target_attainment: float  # 0 = none
    floor_headroom: float
    is_provider: bool  # as in FleetState
    protects_users: bool  # it declines peers' work that would make its own users late
    admission: int  # as in market/admission.py
    own_tiers: Sequence[int]  # protected even before their first request
    never_forwards: bool  # the owner has fixed that level, which the reserve's mask may hide from decisions
    own: dict[str, Any]  # the fields of ProviderLimits; a provider with a target keeps the reserve, also if it never releases
    handed_over: dict[str, Any] | None  # likewise, while the default provider decides; None = it never does


@dataclass(slots=True)
class ReserveSized:
    """The outputs of the learned reserve; without any, the formula applies."""

    engine: int
    outputs: Sequence[float]


@dataclass(slots=True)
class ReserveRestored:
    """The history of the learned reserve from before a restart."""

    engine: int
    history: dict[str, Any]


@dataclass(slots=True)
class Tick:
    """Time has passed."""

    span_s: float
    generated: dict[str, int]  # tokens of streamed answers, by request; under admission control also 0 before the first


@dataclass(slots=True)
class PolicyQueried:
    """The policy receives the observation `seen`; its decision may follow."""

    loads: int  # number of policies loaded before this one
    observation_version: int = 2  # that the policy reads


@dataclass(slots=True)
class PolicyDecided:
    accept: int
    forward: int
    commit: int
    others: Sequence[Sequence[int]] = ()  # the levels of each engine after the first
    price: int | None = None  # None = the policy sets no prices

    @property
    def levels(self) -> list[int]:
        """The levels of the first engine."""
        return [self.accept, self.forward, self.commit, *([] if self.price is None else [self.price])]


@dataclass(slots=True)
class HandedOver:
    """From now on, the default provider decides for these engines, and the policy for all others."""

    engines: Sequence[int]


@dataclass(slots=True)
class FallbackActive:
    """The paper's rules take effect until a policy decides."""


@dataclass(slots=True)
class GossipRound:
    """A gossip round is due."""


@dataclass(slots=True)
class PeersUpdated:
    """Verified updates of peers: (id, version, age_s, membership.POSTED, then any CAPACITY, TRADE and RESERVE of tables.py)."""

    rows: list[list[Any]]


@dataclass(slots=True)
class PeersHeard:
    """Peers have published the same as before, which proves that they are alive. It is most of what an idle node hears."""

    ages: str  # a character for each index of the PeerTable: the age of its record (AGES in tables.py), or a space without news


@dataclass(slots=True)
class PeerUnresponsive:
    peer: str


@dataclass(slots=True)
class PeerLeaving:
    """A peer, or this node itself, announces that it leaves."""

    peer: str


@dataclass(slots=True)
class PeerEvicted:
    """A peer has been silent for long; without an account, its index becomes free."""

    peer: str


@dataclass(slots=True)
class ModelNamed:
    """Requests at a peer name this node's model. A node that gets none itself learns its market only in this way."""


@dataclass(slots=True)
class BalancesUpdated:
    """Accounts from the ledger: (id, credit, stake, unbonding, escrow)."""

    rows: list[list[str | int]]


@dataclass(slots=True)
class VoteReceived:
    """A judge has voted in a duel of this node, or failed to."""

    duel: str
    judge: str
    verdict: Verdict


@dataclass(slots=True)
class DuelFinished:
    """A duel about work of this node has ended."""

    won: bool


Event = (
    RequestArrived | OfferReceived | WorkReceived | OfferAnswered | ExecutorFailed | RequestFinished
    | EngineLoad | EngineSize | EngineMeasured | CacheMeasured | MetricsStale | EngineDown | EngineUp | Tick
    | EngineAdded | EngineConfigured | EngineStarting | EngineStarted | EnginePaused | LimitsConfigured
    | EngineStopped | EngineOverdue | PaymentRuleLoaded | PurchaseBlocked | EngineBusy | AdmissionDue | EngineProgress
    | PaymentBlocked | PeerQuoteKnown | EngineQueueing | DemandUnknown
    | PolicyQueried | PolicyDecided | FallbackActive | QuoteRequested | QuotesReceived | QuoteFunctionLoaded | PolicyLoaded
    | GossipRound | PeersUpdated | PeersHeard | PeerUnresponsive | PeerLeaving | PeerEvicted | ModelNamed
    | BalancesUpdated | VoteReceived | DuelFinished | ReserveSized | ReserveRestored | EngineRefused | EngineAvoided | Message
    | HandedOver
)  # fmt: skip


@dataclass(slots=True)
class RunLocally:
    """Run a request on the first engine."""

    request: str


@dataclass(slots=True)
class RunOnEngine:
    """Run a request on one of the others."""

    request: str
    engine: int


@dataclass(slots=True)
class AdmitLater:
    """Send `AdmissionDue` after this time."""

    delay_s: float


@dataclass(slots=True)
class StartEngine:
    engine: int


@dataclass(slots=True)
class ReleaseEngine:
    """Stop an engine once it has no request left, if its settings say how."""

    engine: int


@dataclass(slots=True)
class AllStarted:
    """Tell the operator why all engines are committed, whatever the policy says."""

    reason: str


@dataclass(slots=True)
class Fail:
    """Reject a client's request: no answer is possible."""

    request: str
    reason: str


@dataclass(slots=True)
class Reject:
    """Reject a client's request because of overload; the client may send it again after `retry_s`."""

    request: str
    reason: str
    retry_s: float


@dataclass(slots=True)
class AskQuotes:
    request: str
    peers: list[str]


@dataclass(slots=True)
class Quote:
    request: str
    cost: float | None  # None = this node would decline it


@dataclass(slots=True)
class Price:
    """What the policy asks for a peer's request in the open market."""

    request: str
    rates: list[float]  # the fields of payment.Rates
    cached_tokens: int
    job: Job = field(kw_only=True)  # its tokens, and what they cost this node; the log leaves out keyword-only fields


@dataclass(slots=True)
class Congestion:
    """The credits of a `Price` that charge for harm to running requests. `Quote` leaves them out."""

    request: str
    credits: float


@dataclass(slots=True)
class SendOffer:
    """Offer a request to a peer; if it accepts, hold the price in escrow."""

    request: str
    peer: str
    price_micro: int


@dataclass(slots=True)
class SendWork:
    """Send a request to the peer that has accepted it."""

    request: str
    peer: str


@dataclass(slots=True)
class Accept:
    request: str


@dataclass(slots=True)
class Decline:
    request: str


@dataclass(slots=True)
class AbandonPeer:
    request: str


@dataclass(slots=True)
class StartDuel:
    """Prepare the duplicate of a request for another peer."""

    request: str
    duplicate: str


@dataclass(slots=True)
class CancelDuplicate:
    """Drop a duplicate that no peer accepts."""

    duplicate: str


@dataclass(slots=True)
class RequestVote:
    """Hold a judge's fee in escrow and send it the question and both answers."""

    duel: str
    judge: str
    fee_micro: int


@dataclass(slots=True)
class SettleDuel:
    """Submit a duel to the ledger: both executors, and the judges with their votes."""

    duel: str
    executor_a: str
    executor_b: str
    votes: list[list[str]]


@dataclass(slots=True)
class CancelDuel:
    """Cancel a duel without a result and release what it needs."""

    duel: str


@dataclass(slots=True)
class MoveStake:
    """Stake credit (> 0), or start to release stake (< 0)."""

    amount_micro: int


@dataclass(slots=True)
class SendGossip:
    peer: str


@dataclass(slots=True)
class PeerLost:
    """A peer is considered dead."""

    peer: str


@dataclass(slots=True)
class Ignored:
    """An event did not fit the state and was ignored."""

    reason: str


Command = (
    RunLocally | Fail | Reject | SendOffer | AskQuotes | Quote | Price | Congestion | SendWork | Accept | Decline | AbandonPeer
    | StartDuel | CancelDuplicate | RequestVote | SettleDuel | CancelDuel
    | RunOnEngine | StartEngine | ReleaseEngine | AllStarted | AdmitLater
    | MoveStake | SendGossip | PeerLost | Ignored | Message
)  # fmt: skip

EVENTS: dict[str, type[Event]] = {kind.__name__: kind for kind in Event.__args__}
"""Event classes by name, for readers of an event log."""


def to_json(value: Event | Command) -> list[object]:
    """Return an event or a command as in the event log: its name, then its fields."""
    kind: type = type(value)
    return list(_fields_of(kind)(value))


@cache
def _fields_of(kind: Any) -> Callable[[Any], tuple[object, ...]]:
    return attrgetter("__class__.__name__", *kind.__match_args__) if kind.__match_args__ else lambda _: (kind.__name__,)
