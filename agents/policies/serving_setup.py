"""Resolves how a policy is served: its role, decision interval, objectives, reserve and limits."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self

from wwwserve.agents.policies.registry import CARD_FILE, NODE_POLICIES, advice_of, folder_of, read_card, sets_prices
from wwwserve.agents.policies.training_terms import DEFAULT_RATE, Training, config_in, read_terms, trained_terms, training_in
from wwwserve.conf import ConfigError
from wwwserve.games import OPEN
from wwwserve.limits import as_on_a_node, node_defaults
from wwwserve.market.action import TIER_NAMES
from wwwserve.market.autoscaler.demand import FLOOR_HEADROOM, TARGET_ATTAINMENT
from wwwserve.market.autoscaler.state import NO_LIMITS
from wwwserve.market.market_config import MarketConfig
from wwwserve.market.observation import FLEET_VERSION
from wwwserve.reserve_model import FORMULA, LEARNED

AS_TRAINED = "capacity.as_trained"
MISS_COST, MISS_WORTH, TARGET = "capacity.miss_cost", "capacity.miss_worth_s", "capacity.target_attainment"
ELASTIC_INTERVAL_S = 20.0
"""The decision interval of a node that can release an engine."""
NODE_WORD = "node."
"""Prefix of a local market's settings for nodes; all others are for the scenario."""
OF_LIMITS = {
    **{key: f"capacity.{key}" for key in ("target_attainment", "headroom", "reserve", "make_or_buy", "as_trained", *NO_LIMITS)},
    "check_prices": "capacity.check_prices",
    "learn_profile": "engine.learn_profile",
    "admission": "limits.admission",
    "reject_set_back": "limits.reject_set_back",
}
"""The keys of a scenario's `limits`, and the same settings of a node."""


_REASONS = {
    "given": "as set",
    "invite": "the terms of the network",
    "network": "the terms of the network",
    "folder": "the terms of the data folder",
    "last run": "the terms of the data folder",
    "card": "the terms of the policy's training",
    "default": "the default",
}


class MarketChoice(NamedTuple):
    name: str  # in conf/market, or a file
    source: Literal["given", "invite", "network", "folder", "last run", "card", "default"]
    standby: int | None = None  # the network's or the folder's value of that term, which overrides the market's

    def applied_to(self, terms: MarketConfig) -> MarketConfig:
        return replace(terms, standby=self.standby) if terms.payment and self.standby is not None else terms

    @property
    def is_set(self) -> bool:
        """Whether the owner has chosen these terms, now or earlier. Others give way to those of a card."""
        return self.source in ("given", "invite", "folder")

    @property
    def reason(self) -> str:
        return _REASONS[self.source]


@dataclass(frozen=True)
class PolicyCard:
    """What is known of a policy without loading it. A rule has only a name."""

    name: str
    training: Training | None = None  # as a provider
    fleet_training: Training | None = None  # as one operator's fleet
    price_check: Callable[[str], bool] | None = None  # whether the policy of a name sets prices; None = it does not
    reserve: str | None = None  # the advised one
    bare_export: Training | None = None  # only the terms of a card that has no scenario
    is_default_provider: bool = False

    @classmethod
    def read(cls, policy: str) -> Self:
        """Raise PolicyError for a damaged card."""
        folder = folder_of(policy)
        card = read_card(folder) if folder else {}
        training = training_in(card)
        fleet = None if training else config_in(card)
        is_bare = card and not (training or fleet) and card["observation"]["version"] != FLEET_VERSION
        bare = Training({}, asdict(trained_terms(card)), is_selfish=True) if is_bare else None
        return cls(policy, training, fleet, sets_prices, advice_of(card).reserve, bare, folder in map(folder_of, NODE_POLICIES))

    @property
    def game(self) -> Training | None:
        """The training whose terms the policy needs. A fleet's policy plays under any."""
        return self.training or self.bare_export

    @property
    def sets_prices(self) -> bool:
        """Ask only where it matters: the check may import the operator's code, warn, or raise PolicyError for an unknown name."""
        return self.price_check is not None and self.price_check(self.name)

    @property
    def market(self) -> str | None:
        """The terms of its training, as `read_terms` takes them."""
        training = self.game or self.fleet_training
        if training is None:
            return None
        return training.market_name or str((folder_of(self.name) or Path()).absolute() / CARD_FILE)

    @property
    def is_served_as_trained(self) -> bool:
        """The default of `capacity.as_trained`. The default provider is made for a node's limits, and others hand over to it."""
        return bool(self.training or self.fleet_training) and not self.is_default_provider


@dataclass(frozen=True)
class Engines:
    """What the setup needs to know of a node's engines."""

    count: int = 1
    may_release: bool = False
    are_fake: bool = False  # and none has a setting for its release


@dataclass(frozen=True)
class Setup:
    market: MarketChoice
    terms: MarketConfig
    settings: dict[str, Any] = field(default_factory=dict)  # to add, by full key: a node's, or a scenario's for a local market
    training: Training | None = None  # whose market and scenario the command follows
    adviser: PolicyCard | None = None  # whose advised reserve all policies of a local market get
    is_provider: bool = False  # of a node


def node_setup(
    card: PolicyCard | None,
    given: Mapping[str, Any],
    market: MarketChoice,
    *,
    terms: MarketConfig | None = None,
    trades: bool = True,
    engines: Engines = Engines(),
) -> Setup:
    """Return the settings that a node's owner has left open.

    card     of the policy that the owner has named
    given    the owner's settings by full key, which always win
    terms    of `market`; None = read them
    trades   False = the node is on its own, so it is no provider unless its owner sets the cost of a miss
    errors   ConfigError
    """
    settings: dict[str, Any] = {}
    if given.get(AS_TRAINED) is None:
        settings[AS_TRAINED] = card is not None and card.is_served_as_trained
        given = {**given, **settings}
    followed = (card.training or card.fleet_training) if card and given[AS_TRAINED] else None
    terms = market.applied_to(followed.terms if followed and market.source == "card" else terms or read_terms(market.name))
    is_provider = runs_as_provider(card, terms, given, trades=trades)
    if is_provider:
        settings |= _provider_goal(card, terms, given, engines)
    if "decision_interval_s" not in given and (engines.may_release or is_provider):
        settings["decision_interval_s"] = ELASTIC_INTERVAL_S
    if card and followed:
        trained = _trained_settings(card, followed, terms, given, engines, is_provider=is_provider)
        settings |= {key: value for key, value in trained.items() if not _is_given(key, given)}
    return Setup(market, terms, settings, followed, is_provider=is_provider)


def default_miss_cost(terms: MarketConfig, credits_per_unit: float = DEFAULT_RATE) -> float:
    """Return what the market's `miss_price` is worth in the currency of `cost_per_hour`."""
    return max(terms.miss_price, 1e-9) / credits_per_unit


def _is_given(key: str, given: Mapping[str, Any]) -> bool:
    """A null asks for the default of a goal or a reserve, and turns any other setting off."""
    if key in (MISS_COST, MISS_WORTH, TARGET, "capacity.reserve"):
        return given.get(key) is not None
    return key in given or key.partition(".")[0] in given


def runs_as_provider(card: PolicyCard | None, terms: MarketConfig, given: Mapping[str, Any], *, trades: bool) -> bool:
    """Decide whether a node competes for its owner. An owner who states what a miss is worth has decided it."""
    if given.get(MISS_COST) or given.get(MISS_WORTH):
        return bool(given.get(MISS_COST))
    if not (trades and terms.elastic):
        return False
    return bool(_training_as_provider(card, given) or (terms.payment and (card is None or card.sets_prices)))


def _training_as_provider(card: PolicyCard | None, given: Mapping[str, Any]) -> Training | None:
    training = card.training if card else None
    return training if training and training.is_elastic and (training.is_selfish or given.get(AS_TRAINED)) else None


def _provider_goal(card: PolicyCard | None, terms: MarketConfig, given: Mapping[str, Any], engines: Engines) -> dict[str, Any]:
    """Give a provider the cost of a miss that its policy was trained with, and a target.

    Its only engine may be released, unless the operator has named a target. Without any target, it has no other limits either.
    """
    settings: dict[str, Any] = {}
    if not given.get(MISS_COST):
        training = _training_as_provider(card, given)
        settings[MISS_COST] = training.weights.miss_cost if training else default_miss_cost(terms)
    if given.get(TARGET):
        return settings
    if settings or given.get(AS_TRAINED):
        settings[TARGET] = TARGET_ATTAINMENT
    if engines.count == 1:
        lifted = {"min_running": 0} if TARGET in settings else NO_LIMITS
        settings |= {f"capacity.{key}": value for key, value in lifted.items() if f"capacity.{key}" not in given}
    return settings


def _trained_settings(
    card: PolicyCard, training: Training, terms: MarketConfig, given: Mapping[str, Any], engines: Engines, *, is_provider: bool
) -> dict[str, Any]:
    """Return the settings of a node that a card states, except those by which it would reject a request."""
    settings = {} if given.get("limits.reject_late") else _objectives(training.env, given)
    if interval_s := training.env.get("decision_interval_s"):
        settings["decision_interval_s"] = interval_s
    if training.is_elastic and engines.are_fake:
        settings["engine.release"] = "sleep"
    if card.fleet_training:
        return settings | _fleet_limits(training.env.get("front_door") or {}, given)
    limits = training.env.get("limits") or {}
    if limits.get("admission") is not None:
        settings["limits.admission"] = limits["admission"]
    if is_provider and training.is_elastic and terms.elastic and not given.get(MISS_WORTH):
        settings |= _provider_limits(limits, card.reserve, given, engines)
        rate = default_miss_cost(terms, 1.0) / training.weights.miss_cost
        if terms.payment and not given.get(MISS_COST) and not math.isclose(rate, DEFAULT_RATE):
            settings["ledger.credits_per_unit"] = rate
    return settings


def _objectives(env: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the strictest objectives of each trained tier. Other tiers stay as they are, and so do all if episodes draw them."""
    workloads = env.get("workloads") or {}
    names = [name for group in env.get("providers") or () for name in group.get("workloads", ())]
    used = [workloads[name] for name in names if workloads.get(name, {}).get("service_tier") in TIER_NAMES]
    settings: dict[str, Any] = {}
    if env.get("draw"):
        return settings
    for workload in used:
        tier = workload["service_tier"]
        deadline_s = given.get(f"slo_s.{tier}", math.inf)
        if deadline_s is None:  # the operator does not offer this tier
            continue
        settings["service_tier"] = max(tier, settings.get("service_tier", tier), key=TIER_NAMES.index)  # the least urgent
        for kind in ("slo_s", "ttft_s", "tpot_s"):
            if seconds := workload.get(kind):
                key = f"{kind}.{tier}"
                settings[key] = min(seconds, deadline_s, settings.get(key, math.inf))
    return settings


def _provider_limits(limits: Mapping[str, Any], advised: str | None, given: Mapping[str, Any], engines: Engines) -> dict[str, Any]:
    """An operator's `headroom` keeps the formula, and an operator's target keeps an engine running, as without a card."""
    own = as_on_a_node(limits) if limits.get("target_attainment") else {}
    if own:
        own["reserve"] = own.get("reserve", FORMULA)  # the only one before the setting existed
    if advised:
        own["reserve"] = advised
    dropped = {"as_trained", "admission", "reject_set_back"}
    if given.get("capacity.headroom"):
        dropped.add("reserve")
    if given.get(TARGET) or engines.count > 1:
        dropped.add("min_running")
    return {OF_LIMITS[key]: value for key, value in own.items() if key in OF_LIMITS.keys() - dropped and value is not None}


def _fleet_limits(door: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    settings = {f"capacity.{key}": door[key] for key in NO_LIMITS if key in door}
    if not any(map(given.get, (MISS_COST, MISS_WORTH, TARGET))):
        settings |= {f"capacity.{key}": door[key] for key in ("miss_worth_s", "target_attainment") if door.get(key)}
    has_target = not any(map((settings | dict(given)).get, (MISS_COST, MISS_WORTH)))
    if has_target and door.get("floor_headroom", FLOOR_HEADROOM) != FLOOR_HEADROOM:
        settings["capacity.headroom"] = max(door["floor_headroom"], 0.1)  # the least that a node takes
    return settings


def local_market_setup(cards: Sequence[PolicyCard], given: Mapping[str, Any], scenario: Mapping[bool, Mapping[str, Any]]) -> Setup:
    """Return the market of `compare`, `up` or `check`, and the settings that the user has left open.

    cards      of the named policies; the first with a training sets the scenario
    given      the user's settings by full key, which always win
    scenario   by whether its market is elastic; empty = that of the card
    errors     ConfigError
    """
    trained = [card for card in cards if card.training]
    training = trained[0].training if trained else None
    market = (
        MarketChoice(given["market"], "given") if "market" in given else _market_of_cards([card for card in cards if card.game])
    )
    terms = read_terms(market.name)
    is_elastic = bool(given.get("market.elastic", terms.elastic))
    env = scenario.get(is_elastic, training.env if training else {})
    own = env.get("limits") or {}
    is_usual = any(card.is_served_as_trained for card in trained) and not _removals_of_target(given, as_trained=True)
    as_trained = bool(given.get("env.limits.as_trained", own.get("as_trained") or is_usual))
    if not is_elastic or env.get("front_door") or not (as_trained or terms.payment or (training and training.is_selfish)):
        return Setup(market, terms, {}, training)
    sets_reserve = bool(scenario) and own.get("reserve") not in (FORMULA, None)
    is_reserve_set = any(place + key in given for place in ("env.limits.", "node.capacity.") for key in ("reserve", "headroom"))
    advisers = (card for card in cards if card.reserve and card.is_served_as_trained)  # the default provider needs no advice
    adviser = None if sets_reserve or is_reserve_set else next(advisers, None)
    limits = _limits_of_nodes(own, given, adviser.reserve if adviser else None, as_trained=as_trained)
    if as_trained and sets_reserve and "node.capacity.reserve" not in given:
        limits["reserve"] = own["reserve"]
    settings = {f"env.limits.{key}": value for key, value in limits.items() if f"env.limits.{key}" not in given}
    if as_trained:
        settings["env.limits.as_trained"] = True
    return Setup(market, terms, settings, training, adviser if limits else None)


def _market_of_cards(trained: Sequence[PolicyCard]) -> MarketChoice:
    if not trained:
        return MarketChoice(OPEN.market, "default")
    first, *others = trained
    assert first.game is not None
    assert first.market is not None
    for card in others:
        if card.game and (difference := card.game.market_difference(first.game.terms)):
            raise ConfigError(
                f"command line: {first.name} was trained in market={first.market}, and {card.name} in market={card.market}, "
                f"with {difference}; choose the terms for both with market=NAME"
            )
    return MarketChoice(first.market, "card")


def _removals_of_target(given: Mapping[str, Any], *, as_trained: bool) -> list[str]:
    """Return the given keys that leave providers without a target."""
    goals = () if NODE_WORD + TARGET in given else (MISS_WORTH,) if as_trained else (MISS_WORTH, MISS_COST)
    keys = [NODE_WORD + key for key in goals if NODE_WORD + key in given]
    return keys + [key for key in ("env.limits", "env.limits.target_attainment") if key in given and given[key] is None]


def _limits_of_nodes(own: Mapping[str, Any], given: Mapping[str, Any], advised: str | None, *, as_trained: bool) -> dict[str, Any]:
    """Return the limits that make simulated providers play like the nodes, by default like those of `serve`."""
    limits = {key: given[NODE_WORD + setting] for key, setting in OF_LIMITS.items() if NODE_WORD + setting in given}
    has_target = "target_attainment" in limits
    without_target = _removals_of_target(given, as_trained=as_trained)
    if without_target and as_trained:
        raise ConfigError(f"command line: {without_target[0]} removes the target, which as_trained needs; leave out one of them")
    if without_target:
        return {}
    if advised:
        limits["reserve"] = advised
    has_headroom = "headroom" in limits or "env.limits.headroom" in given  # of the formula
    for key, value in node_defaults({**own, "as_trained": as_trained}).items():
        if not (key == "reserve" and has_headroom):
            limits.setdefault(key, value)
    if has_target:
        limits.setdefault("min_running", 1)
    if own.get("reserve", FORMULA) is None:  # all policies get the same one
        limits.setdefault("reserve", FORMULA if has_headroom else LEARNED)
    return limits
