"""Scenarios: the settings of conf/env files, with units, ranges and defaults."""

import math
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import TYPE_CHECKING, Annotated, Any, Literal

import numpy as np

from wwwserve.conf import FOLDER, read_yaml, suggest
from wwwserve.conf.validation import MAPPING, TEXT, TEXT_OR_MAPPING, require
from wwwserve.envs.demand import lengths, traces
from wwwserve.envs.demand.recorded import RecordedDemand, factors
from wwwserve.envs.sim.constants import SEGMENTS, UNITS
from wwwserve.errors import warn_once
from wwwserve.hardware.roofline import advice_for_unknown
from wwwserve.limits import FrontDoor, OwnerLimits
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.engine_model import BLOCK_TOKENS, decode_s, estimate_completion_after_s
from wwwserve.market.market_config import Credits, MarketConfig, Range
from wwwserve.market.profile import EngineProfile, HourlyCost, StartTime

Time = Annotated[float, Range(0.0, 1e7, "s")]
Span = Annotated[float, Range(1e-3, 1e7, "s")]
Share = Annotated[float, Range(0.0, 1.0, "share")]
Weight = Annotated[float, Range(0.0, 1e6, "reward")]
Rate = Annotated[float, Range(0.0, 1000.0, "rate")]
Count = Annotated[int, Range(1, 100_000, "count")]
_Slots = Annotated[int, Range(4, 100_000_000, "requests")]
LEAST_BLOCKS = 8
"""Least KV blocks of an engine (market/profile.py)."""
TOLERATED_CUT = 0.05
"""Share of a user's prompt or output tokens that may be truncated without `truncate`."""
_MAX_DRAIN_S = 450.0
_MAX_DRAIN_SHARE = 0.375
"""An episode may outlast its arrivals by as much as the paper's do, 450 of 1,200 s, or as its deadlines need."""
_MIN_TRACE_ROWS = 100
"""Fewer requests are a probe, which need not fill an episode."""
IS_EVALUATING = ContextVar("IS_EVALUATING", default=False)
"""True while `evaluate` calls a user's function for a batch, which then plays the test days."""
_Lengths = Annotated[Annotated[str, TEXT] | Annotated[lengths.Lengths, MAPPING], TEXT_OR_MAPPING]
RewardFunction = Callable[[dict[str, np.ndarray]], Any]
"""Maps the parts of rewards by name, each (networks, providers), to rewards of that shape."""
if TYPE_CHECKING:  # a program may give the function itself, and a file only its name
    _Function = str | RewardFunction
    _ChoiceFunction = str | Callable[[Any], float]
else:
    _Function = _ChoiceFunction = str


@dataclass(frozen=True)
class Reward:
    """Weights of the parts of a provider's reward."""

    slo_met: Weight  # reward for an own request in time
    slo_missed: Weight  # penalty for an own request that misses
    credit: Weight  # reward per credit gained
    token_cost: Weight  # penalty per token executed
    team_share: Share  # weight of the providers' mean reward; 0 = selfish, 1 = one team
    function: _Function | None = None  # package.module:name, or a callable; replaces the weights, but not team_share
    latency: Weight | None = None  # penalty for a latency as long as the objective; null = latency_cost x the cost of a miss
    gpu_cost: Weight = 400.0  # penalty per dollar spent on the own engine
    gpu_cost_spread: Annotated[float, Range(1.0, 100.0, "ratio")] = 1.0  # each episode draws that weight up to this factor off


@dataclass(frozen=True)
class Sessions:
    """Conversations: each arrival starts one, and each further turn extends the prompt before it."""

    turns: Annotated[float, Range(1.0, 10_000.0, "turns")]  # mean number of turns, geometrically distributed
    pause_s: Span  # median time from one turn's arrival to the next
    pause_sigma: Annotated[float, Range(0.0, 3.0, "sigma")]  # standard deviation of its logarithm
    new_tokens: Count  # median growth of the prompt per turn, the last answer included
    new_tokens_sigma: Annotated[float, Range(0.0, 3.0, "sigma")]  # standard deviation of its logarithm
    max_context: Annotated[int, Range(2, 100_000_000, "tokens")]  # a session ends before its prompt and max_tokens exceed this


@dataclass(frozen=True)
class WorkloadClass:
    """A class of requests: their lengths and their service-level objective."""

    lengths: _Lengths  # agent, chat, code, conversation, reasoning or summary; the path of a request log; or four numbers
    slo_s: Span  # objective for the time to the last token
    max_tokens: Count  # longest answer
    service_tier: Literal[TIER_NAMES]  # type: ignore[valid-type]  # urgent work is served before patient work
    ttft_s: Span | None = None  # objective for the time to the first token
    tpot_s: Span | None = None  # objective for the mean time per further token
    sessions: Sessions | None = None
    weight: Annotated[float, Range(0.0, 1000.0, "ratio")] = 1.0  # in the mix of workloads; 0: its tier exists without demand
    sends_max_tokens: bool = True  # false: its clients state no limit, like OpenAI's SDK by default; the answers stay the same
    truncate: bool = False  # let max_tokens and the KV cache cut more than 5 % of the tokens of a trace, or of your own lengths

    def __post_init__(self) -> None:
        object.__setattr__(self, "_given", self.lengths)
        object.__setattr__(self, "lengths", lengths.resolve(self.lengths))

    @property
    def given_log(self) -> object:
        """The setting `lengths` as it named a log, in plain values; None if no log was read for this object."""
        given = vars(self).get("_given")
        if isinstance(self.lengths, str) or not self.lengths.stored:
            return None
        return vars(given) if isinstance(given, lengths.Lengths) else given


@dataclass(frozen=True)
class Burst:
    """A two-state modulated Poisson process."""

    factor: Annotated[float, Range(1.0, 1000.0, "ratio")]  # rate in a burst over rate in calm
    burst_s: Span  # mean length of a burst
    calm_s: Span  # mean time between bursts


@dataclass(frozen=True)
class Demand:
    """Arrival process of a provider's requests."""

    unit: Literal[UNITS]  # type: ignore[valid-type]  # of rates; capacity is a full batch, goodput also counts prefill and slo_s
    schedule: list[tuple[Time, Rate, Rate]] = field(default_factory=list)  # until s, lowest and highest rate; one is drawn between
    shift_s: Time = 0.0  # each provider begins the schedule at a random time up to this
    interarrival_cv: Annotated[float, Range(0.05, 20.0, "ratio")] = 1.0  # coefficient of variation of gaps; 1 = Poisson
    burst: Burst | None = None
    trace: str | None = None  # file of arrival_s, prompt_tokens, output_tokens (docs/formats.md); instead of schedule and lengths
    sessions: bool = False  # read conversations from the trace
    trace_format: traces.TraceFormat | None = None  # its columns, time unit and hash block size; null = inferred
    model: str | None = None  # model that the requests name; null = their provider's own, or any if it has no name

    def __post_init__(self) -> None:
        if self.trace is not None:
            return
        require(self.trace_format is None, "trace_format needs a trace, got none; set trace, or remove trace_format")
        require(not self.sessions, "sessions needs a trace, got none; generated conversations are set in workloads.NAME.sessions")
        times = [until for until, _, _ in self.schedule]
        require(0 < len(times) <= SEGMENTS, f"schedule must have 1 to {SEGMENTS} pieces where there is no trace, got {len(times)}")
        require(times == sorted(set(times)), f"schedule must increase in time, got {times}")
        require(self.shift_s <= times[-1], f"shift_s must be <= {times[-1]:g}, the end of the schedule, got {self.shift_s:g}")
        for until, low, high in self.schedule:
            require(low <= high, f"schedule must have low <= high, got {low:g} > {high:g} until {until:g}")


@dataclass(frozen=True)
class Wave:
    """A factor on the generated demand of all providers; each episode draws one value from each range."""

    level: tuple[Rate, Rate]  # mean factor
    depth: tuple[Share, Share]  # swing around the mean, as a share of it
    period_s: tuple[Span, Span]  # length of one wave
    curves: list[list[Rate]] | None = (
        None  # rates at equal intervals of a period, one drawn per episode; null = a sine of any phase
    )

    def __post_init__(self) -> None:
        for key in ("level", "depth", "period_s"):
            low, high = getattr(self, key)
            require(low <= high, f"{key} must have low <= high, got {low:g} > {high:g}")
        lengths = {len(curve) for curve in self.curves or [[1.0]]}
        is_usable = len(lengths) == 1 and all(map(any, self.curves or ()))
        require(is_usable, f"curves must be equally long and each have a rate above 0, got lengths {sorted(lengths)}")

    @property
    def shapes(self) -> np.ndarray:
        """(curves, points) factors whose mean is 1."""
        rates = np.array(self.curves, float) if self.curves else 1.0 + np.sin(np.arange(64)[None] * np.pi / 32)
        return np.asarray(rates / rates.mean(axis=1, keepdims=True))

    @property
    def peak(self) -> float:
        """The highest factor that any episode can have."""
        return float(self.level[1] * (1.0 + self.depth[1] * (self.shapes.max() - 1.0)))


@dataclass(frozen=True)
class Availability:
    """When a provider is online."""

    join_s: Time = 0.0  # time at which it joins
    leave_s: Time | None = None  # time at which it leaves; null = never
    mtbf_s: Span | None = None  # mean time until a crash
    mttr_s: Span = 120.0  # mean time until it restarts

    def __post_init__(self) -> None:
        late = self.leave_s is None or self.leave_s > self.join_s
        require(late, f"leave_s must be > join_s = {self.join_s:g}, got {self.leave_s}")


@dataclass(frozen=True)
class Endowment:
    """Initial wealth, share of an engine, and coalition of a provider."""

    wealth: Annotated[float, Range(0.0, 1e6, "ratio")] = 1.0  # factor on the initial credit and stake of the terms
    engine: Share = 1.0  # share of the profile's engine that the provider has; 0: no engine
    coalition: str | None = None  # judges vote for members of their coalition
    understatement: Share = 0.0  # share of its cost that it hides in its quotes

    def __post_init__(self) -> None:
        require(self.coalition != "", "coalition must be a name, or null for none, got ''")


@dataclass(frozen=True)
class Group:
    """Similar providers; each draws a profile, a region and its demand at the start of each episode."""

    count: Annotated[int, Range(1, 4096, "providers")]  # number of providers
    profiles: list[str]  # names in conf/serving, files by `live_bridge calibrate`, or GPU:MODEL (docs/market.md)
    regions: list[str]  # names in delay_s
    workloads: list[str]  # names in workloads; the first one defines capacity
    demand: Demand
    availability: Availability = Availability()
    endowment: Endowment = Endowment()
    cost_per_hour: HourlyCost | None = None  # cost of a running engine; null = that of the profile
    start_s: tuple[StartTime, StartTime] | None = None  # each provider draws its start time between these; null = the profile's
    releasable: Share = 1.0  # probability that a provider's engine can be released
    models: list[str] | None = None  # names, of which each provider draws the one that it serves; null = no name

    def __post_init__(self) -> None:
        for key in ("profiles", "regions", "workloads"):
            require(bool(getattr(self, key)), f"{key} must name at least one")
        require(not self.start_s or self.start_s[0] <= self.start_s[1], f"start_s must have low <= high, got {self.start_s}")
        stated = self.endowment.engine > 0.0 or self.demand.unit == "requests_per_s" or self.demand.trace is not None
        require(stated, f"demand.unit must be requests_per_s where endowment.engine = 0, got {self.demand.unit}")


@dataclass(frozen=True)
class LowEffort:
    """What providers can do to others' requests without being seen: `accept` then says how they answer, too."""

    tokens: Share  # length of such an answer, as a share of an honest one
    right: Share  # share of such answers that are right; a wrong one counts as missed
    quality: Annotated[float, Range(0.0, 1000.0, "quality")]  # log-odds by which a judge finds them worse


@dataclass(frozen=True)
class Buyers:
    """Paying users without a GPU. Each buys from the provider that offers the highest expected surplus, or leaves."""

    value: tuple[Credits, Credits]  # of an answer in time; each request draws it between these
    share: Annotated[float, Range(0.001, 1.0, "share")] = 1.0  # of all requests; the others come from the providers' own users
    differentiation: Credits = 0.0  # scale of a user's random taste for each provider and for leaving; 0 = perfect substitutes
    latency_cost: Annotated[float, Range(0.0, 1e6, "credits/s")] = 0.0  # of waiting for the whole answer
    choice: _ChoiceFunction | None = (
        None  # package.module:name, or a function: the utility of an Offer; null = its expected surplus
    )

    def __post_init__(self) -> None:
        low, high = self.value
        require(low <= high, f"value must have low <= high, got {low:g} > {high:g}")


@dataclass(frozen=True)
class Draw:
    """Each episode draws one fleet: one group of `providers`, up to `count` engines of one or two of its profiles, one start time.

    Half of the episodes have no bursts. The wave's curve is drawn from curves.py, and its `level` is the peak.
    """

    slack: tuple[Span, Span] = (1.0, 1.0)  # each episode draws a factor on all objectives between these


class _FromSlots(int):
    """A table size that was filled in from its slots, and follows them through `dataclasses.replace`."""

    def __deepcopy__(self, _memo: object) -> int:
        return int(self)  # so that `asdict` gives plain values


@dataclass(frozen=True)
class Scenario:
    """One conf/env file."""

    name: str  # names the folders of runs
    horizon_s: Span  # length of an episode
    arrivals_until_s: Span  # no request arrives after this
    decision_interval_s: Span  # time between two decisions
    min_providers: Annotated[int, Range(1, 4096, "providers")] | None  # fewest in an episode, drawn anew each time; null = all
    mix_s: Span  # time in which the mix of workloads moves to the next random mix
    tick_s: Span  # interval of periodic work: stake, deadlines, queue reviews, the paper's rules
    max_requests: _Slots | None  # requests that a network can hold; null = request_slots
    max_duels: Count | None  # duels a network can have within duel_timeout_s; null = duel_slots
    length_forecast_sigma: Annotated[float, Range(0.0, 3.0, "sigma")] | None  # of the length predictor; null: forecast = max_tokens
    engine_jitter: Share  # engine coefficients vary by +- this an episode
    reward: Reward
    delay_s: dict[str, dict[str, Annotated[float, Range(0.0, 60.0, "s")]]]  # one way, between regions
    workloads: dict[str, WorkloadClass]
    providers: list[Group]
    low_effort: LowEffort | None = None
    request_slots: _Slots | None = None  # least size of a table that is sized by the demand, unless max_requests differs
    duel_slots: Count | None = None  # least size of the table of duels, unless max_duels differs
    pool_shares: dict[Literal[TIER_NAMES], Share] | None = None  # type: ignore[valid-type]  # engines by tier in `tier_pools`
    wave: Wave | None = None
    length_predictor: bool | None = None  # forecasts are true lengths with an error, which no node has; null = unless elastic
    superseded_by: str | None = None  # the scenario that an elastic market plays in its place by default; null = no warning
    front_door: FrontDoor | None = None
    draw: Draw | None = None
    limits: OwnerLimits = field(default_factory=OwnerLimits)
    engine_slowdown: Annotated[float, Range(0.1, 10.0, "ratio")] = 1.0  # true time of an iteration, over what providers believe
    engine_slowdown_spread: Annotated[float, Range(1.0, 10.0, "ratio")] = 1.0  # each episode draws it up to this factor off
    max_in_flight: Count | None = None  # a load balancer rejects requests beyond this many per engine
    buyers: Buyers | None = None  # paying users, who choose a provider by its price or leave
    recorded: RecordedDemand | None = None
    size_estimator: bool | None = None  # forecast lengths as a node does, by application; null = only where nodes are predicted
    max_idle_s: Time | None = None  # for which an episode may outlast its arrivals; null = about what its deadlines need

    def with_node_forecasts(self) -> "Scenario":
        """Select a node's forecasts, unless the scenario asks for others."""
        return replace(self, size_estimator=True) if self.size_estimator is None and not self.length_predictor else self

    @property
    def steps(self) -> int:
        """Decisions of an episode."""
        return round(self.horizon_s / self.decision_interval_s)

    @property
    def population(self) -> int:
        """Providers of a network."""
        counts = [group.count for group in self.providers]
        return max(counts) if self.draw else sum(counts)

    @property
    def has_sessions(self) -> bool:
        """Whether any requests come in conversations."""
        return any(kind.sessions for kind in self.workloads.values()) or any(group.demand.sessions for group in self.providers)

    @property
    def profile_names(self) -> set[str]:
        """Serving profiles that its providers may have."""
        return {name for group in self.providers for name in group.profiles}

    @property
    def model_names(self) -> list[str]:
        """The named models that its providers may serve."""
        return sorted({name for group in self.providers for name in group.models or ()})

    def for_policy(self, name: str) -> "Scenario":
        """A target would make `local_only` trade, so it plays without, as on a node."""
        limits = self.limits
        if name != "local_only" or not limits.target_attainment:
            return self
        has_objectives = any(kind.ttft_s or kind.tpot_s for kind in self.workloads.values())
        admission = has_objectives if limits.admission is None else limits.admission
        return replace(self, limits=OwnerLimits(admission=admission, reject_set_back=limits.reject_set_back))

    def for_training(self) -> "Scenario":
        """Recorded demand comes from the training days, also in an evaluation, unless a split is named."""
        return self._with_default_split("train")

    def for_evaluation(self) -> "Scenario":
        """Recorded demand comes from the test days, unless a split is named."""
        return self._with_default_split("test")

    def _with_default_split(self, split: Literal["train", "test"]) -> "Scenario":
        if self.recorded is None or self.recorded.split:
            return self
        return replace(self, recorded=replace(self.recorded, split=split))

    def schedule_of(self, group: Group) -> list[tuple[float, float, float]]:
        """Under recorded demand, a schedule is cut or its last piece extended, so that it ends with the arrivals."""
        schedule = group.demand.schedule
        if self.recorded is None:
            return schedule
        kept = [piece for piece in schedule[:-1] if piece[0] < self.arrivals_until_s]
        return [*kept, (max(self.arrivals_until_s, group.demand.shift_s), *schedule[len(kept)][1:])]

    def each_group(self) -> "list[Scenario]":
        """Split a scenario that draws its fleets into the largest fleet of each group, at the peak of its wave."""
        wave = self.wave and replace(self.wave, depth=(0.0, 0.0))
        common = partial(replace, self, draw=None, wave=wave, min_providers=None, pool_shares=None)
        return [
            common(providers=[group], workloads={name: self.workloads[name] for name in group.workloads})
            for group in self.providers
        ]

    def __post_init__(self) -> None:
        for key, slots in (("max_requests", "request_slots"), ("max_duels", "duel_slots")):
            size, least = getattr(self, key), getattr(self, slots)
            require(bool(size or least), f"{key} must be a number where {slots} is null, got null")
            if least and (size in (None, least) or isinstance(size, _FromSlots)):
                object.__setattr__(self, key, _FromSlots(least))
        horizon_s, decision_interval_s, tick_s = self.horizon_s, self.decision_interval_s, self.tick_s
        require(
            _divides(tick_s, decision_interval_s) and _divides(decision_interval_s, horizon_s),
            f"decision_interval_s must be a multiple of tick_s = {tick_s:g} that divides horizon_s = {horizon_s:g}, "
            f"got {decision_interval_s:g}",
        )
        require(bool(self.providers), "providers must name at least one group of providers")
        if self.draw:
            is_generated = not any(group.demand.trace for group in self.providers) and not (self.wave and self.wave.curves)
            require(is_generated, "draw must be null where a demand has a trace or the wave has curves; remove one of the two")
        has_other_course = self.wave or self.draw or any(group.demand.trace for group in self.providers)
        rule = "must be null where wave, draw or a demand's trace is set; set one of the two to null"
        require(not (self.recorded and has_other_course), f"recorded {rule}")
        require(not (self.front_door and self.low_effort), "front_door must be null where low_effort is set; remove one of the two")
        require(
            not (self.front_door and self.model_names), "front_door must be null where providers have models; remove one of the two"
        )
        allows_buyers = not (self.front_door or self.low_effort or any(group.demand.model for group in self.providers))
        rule = "must be null where front_door, low_effort or a demand's model is set; remove one of the two"
        require(allows_buyers or not self.buyers, f"buyers {rule}")
        target = self.limits.target_attainment
        rule = f"must be null behind a front door, got {target}; set front_door.target_attainment instead"
        require(not (self.front_door and target), f"limits.target_attainment {rule}")
        shares = self.pool_shares
        require(shares is None or abs(sum(shares.values()) - 1.0) < 1e-6, f"pool_shares must add up to 1, got {shares}")
        fewest = self.min_providers or 1
        require(fewest <= self.population, f"min_providers must be <= {self.population}, the number of providers, got {fewest}")
        for origin, delays in self.delay_s.items():
            wrong = ", ".join(sorted(set(delays) ^ set(self.delay_s)))
            require(not wrong, f"delay_s.{origin} must give the delay to each region of delay_s, and to no other; see {wrong}")
        for i, group in enumerate(self.providers):
            for key, known in (("regions", self.delay_s), ("workloads", self.workloads)):
                _check_names(f"providers.{i}.{key}", getattr(group, key), known)
            model = group.demand.model
            rule = f"must be in the `models` of a group, {self.model_names}, got {model!r}; add it to those of its hosts"
            require(model is None or model in self.model_names, f"providers.{i}.demand.model {rule}")
            spans = {(kind.service_tier, kind.slo_s) for kind in (self.workloads[name] for name in group.workloads)}
            tiers = {tier for tier, _ in spans}
            require(len(tiers) == len(spans), f"providers.{i}.workloads must have one slo_s in a service tier, got {sorted(spans)}")


def _divides(part: float, whole: float) -> bool:
    return 0 < part <= whole and abs(round(whole / part) * part - whole) < 1e-6


def _check_names(key: str, chosen: list[str], known: Mapping[str, object]) -> None:
    for name in chosen:
        if name not in known:
            advise = advice_for_unknown if key.endswith(".profiles") else suggest
            raise ValueError(f"{key} names {name}, which does not exist; {advise(name, known)}")


def _check_feasible(key: str, kind: WorkloadClass, step_s: float, max_context: int) -> None:
    for name, value in (("ttft_s", kind.ttft_s), ("tpot_s", kind.tpot_s)):
        rule = f"must be >= {step_s:.3g}, one iteration of the fastest engine, got {value}; raise it, or choose faster profiles"
        require(value is None or value >= step_s, f"{key}.{name} {rule}")
    if kind.sessions:
        got = kind.sessions.max_context
        rule = f"must exceed max_tokens = {kind.max_tokens} and fit the smallest KV cache, {max_context} tokens, got {got}"
        require(kind.max_tokens < got <= max_context, f"{key}.sessions.max_context {rule}; change it or the profiles")


def warn_if_superseded(scenario: Scenario, terms: MarketConfig) -> None:
    """Warn if an elastic market plays the default scenario of the older markets, which has the same name as its own."""
    if terms.elastic and (successor := scenario.superseded_by):
        warn_once(
            f"env={scenario.name}: this is conf/env/wwwserve.yaml or extends it, while the default of an elastic market is "
            f'conf/env/{successor}.yaml; use `defaults: [{successor}]` or scenario("{successor}"), or set superseded_by to null'
        )


def _check_cut(key: str, kind: WorkloadClass, name: str, limit: int, lost: float, remedy: str) -> None:
    rule = f"must keep {1.0 - TOLERATED_CUT:.0%} of the {name} tokens, got {1.0 - lost:.0%}, since {name}s are truncated to {limit}"
    require(kind.truncate or not kind.weight or lost <= TOLERATED_CUT, f"{key} {rule}; {remedy}, or set {key}.truncate=true")


def _limits(key: str, kind: WorkloadClass, max_context: int, longest_output: float) -> dict[str, tuple[int, str]]:
    """Return the lengths to which `draw_request` truncates prompts and answers, each with the way to raise it."""
    longest = max(min(kind.max_tokens, max_context // 2), 1)
    more_cache = "choose profiles with more KV cache"
    return {
        "prompt": (max_context - longest, f"{more_cache}, or lower {key}.max_tokens" if longest > longest_output else more_cache),
        "output": (longest, f"raise {key}.max_tokens" if longest == kind.max_tokens else more_cache),
    }


def _check_trace_lengths(key: str, kind: WorkloadClass, rows: np.ndarray, max_context: int) -> np.ndarray:
    """Refuse limits that cut much of a trace. Returns the median prompt and output tokens that are played."""
    medians = []
    for (name, (limit, remedy)), tokens in zip(_limits(key, kind, max_context, rows[:, 2].max()).items(), rows.T[1:3], strict=True):
        played = np.minimum(tokens, limit)
        _check_cut(key, kind, name, limit, 1.0 - played.sum() / tokens.sum(), f"{remedy} (the trace has up to {tokens.max():.0f})")
        medians.append(np.median(played))
    return np.array(medians)


@cache
def _paper_workload() -> WorkloadClass:
    """The only shipped workload with four numbers for its lengths. The paper truncates its answers, too."""
    return WorkloadClass(**read_yaml(FOLDER / "env" / "paper" / "_paper.yaml")["workloads"]["reasoning"])


def _check_own_lengths(key: str, kind: WorkloadClass, max_context: int) -> None:
    """Describe a user's own lengths, and refuse limits that cut much of their tokens."""
    if isinstance(kind.lengths, str) or kind.lengths == _paper_workload().lengths:
        return
    warn_once(f"env.{key}.lengths: {lengths.describe(kind.lengths)}")
    shares, *columns = lengths.load(kind.lengths).T
    limits = _limits(key, kind, max_context, columns[1].max())
    if kind.sessions:
        warn_once(f"env.{key}.lengths: gives the first prompt of each session; later turns are longer")
        limits["prompt"] = kind.sessions.max_context - kind.max_tokens, f"raise {key}.sessions.max_context"
    for (name, (limit, remedy)), tokens in zip(limits.items(), columns, strict=True):
        lost = 1.0 - np.trapezoid(np.minimum(tokens, limit), shares) / np.trapezoid(tokens, shares)
        _check_cut(key, kind, name, limit, float(lost), remedy)


def _warn_of_objectives(key: str, kind: WorkloadClass, prompt: float, output: float, engines: list[EngineProfile]) -> None:
    """Warn of an objective that a request of these median lengths misses even on the fastest engine."""
    for name, objective_s, tokens in (("ttft_s", kind.ttft_s, 1.0), ("slo_s", kind.slo_s, min(output, kind.max_tokens))):
        least_s = min(estimate_completion_after_s(engine, 0.0, 0, 0, 0, 0, 0, prompt, tokens) for engine in engines)
        if objective_s is not None and objective_s < least_s:
            warn_once(
                f"env.{key}.{name} is {objective_s:g}, but an uncached request of median length needs {least_s:.3g} s on the "
                "fastest engine when idle; raise it, or choose faster profiles"
            )


def _check_times(scenario: Scenario) -> None:
    """Refuse an episode, arrivals and schedules that do not end together."""
    horizon_s, until_s = scenario.horizon_s, scenario.arrivals_until_s
    schedules = {
        f"providers.{index}.demand.schedule": group
        for index, group in enumerate(scenario.providers)
        if not (scenario.recorded or group.demand.trace)
    }
    way_out = f"set it to {horizon_s:g}" + (f", and end {', '.join(schedules)} there" if schedules else "")
    require(until_s <= horizon_s, f"arrivals_until_s must be <= horizon_s = {horizon_s:g}, got {until_s:g}; {way_out}")
    drain_s = max([min(_MAX_DRAIN_SHARE * horizon_s, _MAX_DRAIN_S), *(1.5 * kind.slo_s for kind in scenario.workloads.values())])
    idle_s = drain_s if scenario.max_idle_s is None else scenario.max_idle_s
    rule = f"must be within {idle_s:g} s of horizon_s = {horizon_s:g}, got {until_s:g}, after which no request arrives"
    if_meant = f"If the market is meant to idle, set max_idle_s to {horizon_s - until_s:g}"
    require(horizon_s - until_s <= idle_s, f"arrivals_until_s {rule}; {way_out}. {if_meant}")
    for key, group in schedules.items():
        last_s, low, high = group.demand.schedule[-1]
        require(last_s <= horizon_s, f"{key} must end within horizon_s = {horizon_s:g}, got {last_s:g}; shorten it")
        lasts = high == 0.0 or last_s >= min(until_s, group.availability.leave_s or until_s)
        advice = f"append [{until_s:g}, {low:g}, {high:g}] to keep the demand, or [{until_s:g}, 0, 0] to end it"
        rule = f"must last until arrivals_until_s = {until_s:g}, got {last_s:g}"
        if_meant = f"If the market is meant to idle, set max_idle_s to {horizon_s - last_s:g}"
        require(lasts or horizon_s - last_s <= (scenario.max_idle_s or 0.0), f"{key} {rule}; {advice}. {if_meant}")


def _check_recorded(scenario: Scenario) -> None:
    recorded = scenario.for_evaluation().recorded  # some recordings have no training day
    if recorded is None:
        return
    try:
        factors(recorded, scenario.population, scenario.arrivals_until_s)
    except ValueError as error:
        raise ValueError(f"recorded cannot be used: {error}") from None


def _played_trace(scenario: Scenario, index: int, max_context: int) -> tuple[np.ndarray, float]:
    """Return the rows that a group plays, and the time until which its demand lasts."""
    group, until_s = scenario.providers[index], scenario.arrivals_until_s
    demand = group.demand
    assert demand.trace is not None
    fewest = scenario.min_providers or scenario.population
    rule = f"must be null where a demand has a trace, got {fewest}: the requests of absent providers would be lost; set it to null"
    require(fewest == scenario.population, f"min_providers {rule}")
    try:
        dealt = traces.played_rows(
            demand.trace, group.count, until_s, max_context if demand.sessions else None, demand.trace_format
        )
    except ValueError as error:
        raise ValueError(f"providers.{index}.demand.trace cannot be used: {error}") from None
    rows = np.concatenate(dealt)
    last_s = traces.last_arrival_s(demand.trace, group.count, until_s, demand.sessions, demand.trace_format)
    mean_gap_s = last_s / max(len(rows), 1)
    ends_early = len(rows) >= _MIN_TRACE_ROWS and last_s > 0.0 and until_s - last_s > max(0.1 * until_s, 10.0 * mean_gap_s)
    return rows, last_s if ends_early else until_s


def _check_trace_end(scenario: Scenario, last_s: float) -> None:
    """Refuse traces that all end well before the arrivals should."""
    until_s, idle_s = scenario.arrivals_until_s, math.ceil(scenario.horizon_s - last_s)
    rule = f"must last until arrivals_until_s = {until_s:g}, got its last request at {last_s:g} s"
    advice = f"shorten the episode, or check trace_format.time_unit. If the market is meant to idle, set max_idle_s to {idle_s}"
    require(last_s == until_s or idle_s <= (scenario.max_idle_s or 0.0), f"providers.0.demand.trace {rule}; {advice}")


def check(scenario: Scenario, profiles: Mapping[str, EngineProfile]) -> None:
    """Check a scenario against its horizon and against the profiles and traces that it names.

    errors   ValueError that begins with the key
    """
    _check_times(scenario)
    for i, group in enumerate(scenario.providers):
        _check_names(f"providers.{i}.profiles", group.profiles, profiles)
    if scenario.draw:
        for one in scenario.each_group():
            check(one, profiles)
        return
    engines = [profiles[name] for name in scenario.profile_names]
    max_context = BLOCK_TOKENS * min(engine.kv_blocks for engine in engines)
    for name, kind in scenario.workloads.items():
        _check_feasible(f"workloads.{name}", kind, min(decode_s(engine, 1, 1) for engine in engines), max_context)
    _check_recorded(scenario)
    played = {i: _played_trace(scenario, i, max_context) for i, group in enumerate(scenario.providers) if group.demand.trace}
    if len(played) == len(scenario.providers):
        _check_trace_end(scenario, max(last_s for _, last_s in played.values()))
    for i, group in enumerate(scenario.providers):
        for name in group.workloads:
            key, kind = f"workloads.{name}", scenario.workloads[name]
            if i in played and len(rows := played[i][0]):
                prompt, output = _check_trace_lengths(key, kind, rows, max_context)
            else:
                _check_own_lengths(key, kind, max_context)
                shares, *quantiles = lengths.load(kind.lengths).T
                prompt, output = (np.interp(0.5, shares, tokens) for tokens in quantiles)
            _warn_of_objectives(key, kind, prompt, output, engines)
        owned = [profiles[name] for name in group.profiles]
        least = max(max(LEAST_BLOCKS / profile.kv_blocks, 1.0 / profile.max_num_seqs) for profile in owned)
        share = group.endowment.engine
        rule = f"must leave each profile a request and {LEAST_BLOCKS} KV blocks, so be >= {least:.3g}, or be 0, got {share:g}"
        require(share == 0.0 or share >= least, f"providers.{i}.endowment.engine {rule}")
