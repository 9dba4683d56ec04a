"""An owner's limits on a policy. A scenario, a card and a node state them by the same keys; `resolve` decides what they mean."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Annotated, Any, Literal, NamedTuple

from wwwserve.conf.validation import require
from wwwserve.market.autoscaler.demand import FLOOR_HEADROOM, TARGET_ATTAINMENT
from wwwserve.market.autoscaler.reserve import HEADROOM
from wwwserve.market.autoscaler.reserve_state import OFF, ON, WATCHES, ProviderLimits
from wwwserve.market.market_config import Range, Seconds
from wwwserve.reserve_model import FALLBACK, FALLBACK_HEADROOM, FORMULA, LEARNED

_AS_ON_A_NODE = "advised"
"""How a scenario writes a node's `make_or_buy: null`, since its own null turns that limit off."""
DEFAULT_NODE: Mapping[str, Any] = {"reserve": LEARNED}
"""The limits of a node that runs the default provider."""
AS_TRAINED: Mapping[str, Any] = {"reserve": FALLBACK, "as_trained": True, "make_or_buy": False}
"""The limits under which the default training learns, and which its card usually advises."""
_Span = Annotated[float, Range(1e-3, 1e7, "s")]


class Role(Enum):
    """Whose settings are resolved. That decides what an unstated limit means."""

    SIMULATED = auto()  # a scenario's provider: it has only the limits that are stated
    PROVIDER = auto()  # a node that trades under a target: it has all by default
    ROUTER = auto()  # any other node: it keeps no reserve


class CardAdvice(NamedTuple):
    """What a card says about the limits of its policy; None = nothing."""

    reserve: str | None = None
    make_or_buy: bool | None = None  # while that policy decides
    was_trained_under_limits: bool = False  # so its game discounts prices, as a node does anyway

    @property
    def limits(self) -> dict[str, Any]:
        """Those of a node that follows it, by the keys of a scenario's `limits`."""
        limits = {"reserve": self.reserve or LEARNED, "as_trained": True, "make_or_buy": self.make_or_buy}
        return {key: value for key, value in limits.items() if value is not None}


NO_ADVICE = CardAdvice()


class ResolvedLimits(NamedTuple):
    own: ProviderLimits
    handed_over: ProviderLimits | None  # None = the policy is not served as trained


def resolve(stated: Mapping[str, Any], advice: CardAdvice, role: Role) -> ResolvedLimits:
    """Decide the limits of a policy, and those after a handover. Only a policy that is served as trained follows its card.

    stated   the fields of a scenario's `limits`, or of a node's `capacity`
    """
    if role is Role.SIMULATED:
        stated = as_on_a_node({**stated, "make_or_buy": stated["make_or_buy"] or False})
    elif stated["headroom"] and not stated["reserve"]:
        stated = {**stated, "reserve": FORMULA}
    as_trained, headroom, make_or_buy = stated["as_trained"], stated["headroom"], stated["make_or_buy"]
    advice = advice if as_trained else NO_ADVICE
    reserve = stated["reserve"] or advice.reserve or LEARNED
    if reserve == FALLBACK and not as_trained:  # the owner has chosen it for any policy
        headroom = headroom or FALLBACK_HEADROOM
    if make_or_buy is None and role is not Role.ROUTER:
        state = WATCHES if advice.make_or_buy is False else ON
    else:
        state = ON if make_or_buy else OFF
    target = 0.0 if role is Role.ROUTER else float(stated["target_attainment"] or 0.0)
    own = ProviderLimits(
        target=target,
        headroom=float(headroom or (FALLBACK_HEADROOM if reserve == FALLBACK else HEADROOM)),
        min_headroom=float(headroom or 0.0),
        uses_learned=int(reserve not in (FORMULA, FALLBACK)),
        discounts_prices=int(advice.was_trained_under_limits or not as_trained),
        checks_prices=int(bool(stated["check_prices"])),
        make_or_buy=state,
        covers_cost=int(target > 0.0 and not as_trained),
    )
    return ResolvedLimits(own, after_handover(own) if as_trained else None)


def after_handover(own: ProviderLimits) -> ProviderLimits:
    """The default provider plays as on any node. A thin reserve suits only the policy that was trained for it."""
    make_or_buy = OFF if own.make_or_buy == OFF else ON
    headroom, covers_cost = own.min_headroom or HEADROOM, int(own.target > 0.0)
    return replace(own, headroom=headroom, uses_learned=1, discounts_prices=1, make_or_buy=make_or_buy, covers_cost=covers_cost)


def as_on_a_node(limits: Mapping[str, Any]) -> dict[str, Any]:
    """Translate a scenario's `limits`, also stored ones, where a node writes the same as null."""
    nulls = ("headroom", HEADROOM), ("make_or_buy", _AS_ON_A_NODE)
    return {key: None if (key, value) in nulls else value for key, value in limits.items()}


@dataclass(frozen=True, kw_only=True)
class Safeguards:
    """The limits of every node, whether it trades or not."""

    min_attainment: Annotated[float, Range(0.0, 1.0, "share")] = 0.8  # of the last 50 requests, below which all engines start
    all_on_s: Seconds = 300.0  # time for which they then stay on
    max_starts_per_hour: Annotated[int, Range(1, 1_000_000, "count")] = 6  # after that many, an engine is not released again


@dataclass(frozen=True)
class FrontDoor(Safeguards):
    """All providers are the engines of one node, which places every request; the settings are a node's under `capacity`."""

    target_attainment: Annotated[float, Range(0.01, 1.0, "share")] | None = None  # null = 0.99, unless miss_worth_s is set
    miss_worth_s: _Span | None = None  # s of an average engine that a miss is worth, in place of a target and its floor
    floor_headroom: Annotated[float, Range(0.0, 100.0, "ratio")] = FLOOR_HEADROOM  # goodput that runs, over the recent peak load
    min_running: Annotated[int, Range(0, 1000, "engines")] = 1  # engines that are never released

    def __post_init__(self) -> None:
        rule = f"must be null where miss_worth_s is set, got {self.target_attainment}; remove one of the two"
        require(self.target_attainment is None or self.miss_worth_s is None, f"target_attainment {rule}")

    @property
    def target(self) -> float:
        """The target in force; 0 = none."""
        return 0.0 if self.miss_worth_s else self.target_attainment or TARGET_ATTAINMENT


@dataclass(frozen=True)
class OwnerLimits(Safeguards):
    """The limits of each provider's owner, as a node has them. Load balancers and central schedulers play without."""

    target_attainment: Annotated[float, Range(0.01, 1.0, "share")] | None = None  # null = none, and no safeguard or reserve
    headroom: Annotated[float, Range(0.1, 100.0, "ratio")] = HEADROOM  # goodput that the market keeps, over its forecast demand
    min_running: Annotated[int, Range(0, 1, "engines")] = 0
    learn_profile: bool = True  # providers learn their engine's true speed
    admission: bool | None = None  # admission control; null = under a target, if a workload has ttft_s or tpot_s
    reject_set_back: bool = False  # a request that can no longer be in time fails, instead of waiting for spare capacity
    reserve: str | None = "formula"  # of the market: formula, learned, fallback, a trained folder; null = as the card advises
    make_or_buy: bool | Literal["advised"] | None = None  # stop buying what costs less to make; null = off, or a node's default
    as_trained: bool = False  # limits only veto, and a policy hands over outside its training; without a target, as on a node
    check_prices: bool | None = None  # the target discounts only a fair price; null = off, or a node's default

    def on_node(self, stated: Mapping[str, Any]) -> OwnerLimits:
        """Return the limits of a node in this scenario whose owner has `stated` some."""
        return replace(self, **node_defaults({**vars(self), **stated}) | dict(stated))

    def resolved(self, advice: CardAdvice = NO_ADVICE) -> ResolvedLimits:
        return resolve(vars(self), advice, Role.SIMULATED)

    def __post_init__(self) -> None:
        if self.as_trained and self.target_attainment is None:
            has_reserve = self.reserve != FORMULA or self.headroom != HEADROOM
            for key, default in (node_defaults(vars(self)) | {"reserve": self.reserve if has_reserve else None}).items():
                object.__setattr__(self, key, default)
        if self.target_attainment is None and self.check_prices:  # false stays: it applies where these limits are served
            object.__setattr__(self, "check_prices", None)
        require(
            self.as_trained or self.reserve is not None, "reserve must be named without as_trained, got null; set it to formula"
        )
        for key, value in vars(self).items():
            has_effect = self.target_attainment or key in ("admission", "reject_set_back", "check_prices")
            rule = f"needs a target, got {value}; set target_attainment, for example to {TARGET_ATTAINMENT}"
            require(bool(has_effect) or value == getattr(OwnerLimits, key), f"{key} {rule}")
        may_admit = self.admission or (self.admission is None and self.target_attainment is not None)
        rule = "must be false without admission control, got true; set admission to true"
        require(may_admit or not self.reject_set_back, f"reject_set_back {rule}")

    @property
    def is_default(self) -> bool:
        return self == OwnerLimits()


def node_defaults(own: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of a node that a scenario's `limits` leave open. One with its own target keeps its reserve."""
    make_or_buy = _AS_ON_A_NODE if own.get("as_trained") else True
    limits = {"reserve": LEARNED, "make_or_buy": make_or_buy, "target_attainment": TARGET_ATTAINMENT}
    if own.get("target_attainment"):
        del limits["reserve"], limits["target_attainment"]
    if own.get("make_or_buy") is not None:
        del limits["make_or_buy"]
    if own.get("check_prices") is None:
        limits["check_prices"] = True
    return limits
