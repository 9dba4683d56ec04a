"""Decides once what a node is: its role, terms, policy and limits. Nothing here reads a file."""

from dataclasses import dataclass, field, replace
from enum import StrEnum, auto
from typing import Any

from live_bridge.config import AT_ONCE, NodeSettings, StatedSettings
from live_bridge.data_folder import DataFolder, with_agreed_settings
from wwwserve.agents.policies.registry import default_provider
from wwwserve.agents.policies.serving_setup import (
    AS_TRAINED,
    MISS_COST,
    MISS_WORTH,
    TARGET,
    Engines,
    MarketChoice,
    PolicyCard,
    node_setup,
    runs_as_provider,
)
from wwwserve.conf import ConfigError, flatten
from wwwserve.games import DISPATCH, ELASTIC, FLEET, OPEN, QUOTES
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.market_config import MarketConfig

_LOOPBACK_NETWORKS = ["127.0.0.0/8", "::1/128"]


class Role(StrEnum):
    PROVIDER = auto()  # competes in a market
    FLEET = auto()  # scales one operator's engines
    ROUTER = auto()  # leaves its engines as they are


class Goal(StrEnum):
    TARGET = auto()  # the least cost that keeps `capacity.target_attainment`
    COST = auto()  # the least cost, where `capacity.miss_cost` or `miss_worth_s` prices a miss
    CAPACITY = auto()  # of a provider whose market has no price levels for a policy to set
    QUOTES = auto()  # the best quote
    DISPATCH = auto()  # a good executor in a market without quotes


DEFAULT_POLICIES = {
    (Role.PROVIDER, Goal.TARGET): OPEN.policy,
    (Role.PROVIDER, Goal.COST): OPEN.policy_without_target,
    (Role.PROVIDER, Goal.CAPACITY): ELASTIC.policy,
    (Role.FLEET, Goal.TARGET): FLEET.policy,
    (Role.FLEET, Goal.COST): FLEET.policy_without_target,
    (Role.ROUTER, Goal.QUOTES): QUOTES.policy,
    (Role.ROUTER, Goal.DISPATCH): DISPATCH.policy,
}


@dataclass(frozen=True, kw_only=True)
class NodePlan(NodeSettings):
    """The settings that a node runs with, none of them open, and the decisions that were made with them."""

    market: str
    policy: str
    role: Role
    terms: MarketConfig  # as this node's network has them
    is_invite_only: bool
    default_policy: str = field(compare=False)  # what it would run if its owner had named none
    market_choice: MarketChoice = field(compare=False)
    trades: bool = field(compare=False)  # False = its policy plays without payments
    has_had_peers: bool = field(compare=False)
    patient_tiers: frozenset[str] = field(compare=False)  # whose objectives come from the card: they guide, and are no deadlines
    given: frozenset[str] = field(compare=False)  # the keys that the owner has set
    derived: frozenset[str] = field(compare=False)  # those that come from the policy or the market

    def __post_init__(self) -> None:
        super().__post_init__()
        self.check_reach(is_invite_only=self.is_invite_only)

    @property
    def is_closed_to_peers(self) -> bool:
        """Whether the node serves clients only: its owner has not asked for peers, or names no address for them.

        Peers need no API key, so a node with keys takes neither a market nor its former peers for that request.
        """
        if self.advertise or self.join or self.is_invite_only:
            return False
        if self.listens_everywhere:
            return True
        if self.ledger.url or self.peers.allowed_networks != _LOOPBACK_NETWORKS:
            return False
        return self.api.keys_file is not None or not (self.market_choice.source == "given" or self.has_had_peers)

    @property
    def expects_peers(self) -> bool:
        return self.names_peers or self.is_invite_only

    @property
    def reserve_target(self) -> float:
        """The target of the market's reserve; 0 unless the node is a provider that trades."""
        return self.capacity.target if self.role is Role.PROVIDER and self.policy != "local_only" else 0.0

    @property
    def is_cost_stated(self) -> bool:
        """Whether the owner has stated a cost, which is then in the owner's currency."""
        return any(key.endswith(".cost_per_hour") for key in self.given)


def plan_node(
    stated: StatedSettings, folder: DataFolder, card: PolicyCard | None, market: MarketChoice, terms: MarketConfig
) -> NodePlan:
    """Decide all that the owner has left open.

    card     of the policy that the owner has named
    terms    of `market`
    errors   ConfigError
    """
    stated = _with_deadlines(_as_member(stated, folder) if folder.is_member else stated)
    terms = market.applied_to(terms)
    is_in_market = market.is_set or stated.names_peers or folder.is_member
    trades = is_in_market or card is not None
    setup = node_setup(card, _given_values(stated), market, terms=terms, trades=trades, engines=_engines(stated))
    settings = _with_values(stated, setup.settings)
    goal = {MISS_COST: stated.capacity.miss_cost, MISS_WORTH: settings.capacity.miss_worth_s}
    role_without_card = _role(settings, is_provider=runs_as_provider(None, terms, goal, trades=is_in_market))
    default_policy = DEFAULT_POLICIES[_row(role_without_card, settings, terms)]
    if default_policy == OPEN.policy:
        default_policy = default_provider(terms)
    return NodePlan(
        **replace(settings, market=market.name, policy=stated.policy or default_policy).sections(),
        role=_role(settings, is_provider=setup.is_provider),
        terms=terms,
        is_invite_only=folder.is_member or stated.asks_for_invites,
        default_policy=default_policy,
        market_choice=market,
        trades=trades,
        has_had_peers=folder.has_had_peers,
        patient_tiers=_stricter_tiers(stated, setup.settings),
        given=stated.given,
        derived=frozenset(setup.settings),
    )


def _as_member(stated: StatedSettings, folder: DataFolder) -> StatedSettings:
    try:
        stated.check_reach(is_invite_only=True)
    except ValueError as error:
        raise ConfigError(f"{stated.data_dir}: {error}") from None
    return with_agreed_settings(stated, folder.agreed)


def _with_deadlines(stated: StatedSettings) -> StatedSettings:
    """An objective that the owner has set for the node's own tier is a deadline."""
    if stated.limits.reject_late is not None or stated.given.isdisjoint({"service_tier", f"slo_s.{stated.service_tier}"}):
        return stated
    return replace(
        stated, limits=replace(stated.limits, reject_late=True, wait_for_start=stated.limits.wait_for_start is not False)
    )


def _given_values(stated: StatedSettings) -> dict[str, Any]:
    values = dict(flatten(stated.as_dict()))
    given = {key: value for key, value in values.items() if key in stated.given or key.partition(".")[0] in stated.given}
    always = AS_TRAINED, MISS_COST, MISS_WORTH, TARGET, "limits.reject_late"  # also from edited defaults
    return given | {key: values[key] for key in always if values[key]}


def _engines(stated: StatedSettings) -> Engines:
    listed = [one.engine for one in stated.per_engine()]
    return Engines(len(listed), stated.may_release, all(engine.kind == "fake" and engine.release is None for engine in listed))


def _with_values(stated: StatedSettings, values: dict[str, Any]) -> NodeSettings:
    changes: dict[str, Any] = {}
    sections: dict[str, dict[str, Any]] = {}
    for key, value in values.items():
        section, dot, name = key.partition(".")
        if dot:
            sections.setdefault(section, {})[name] = value
        else:
            changes[key] = value
    try:
        changes |= {name: replace(getattr(stated, name), **inner) for name, inner in sections.items()}
        return NodeSettings(**stated.sections() | changes)
    except ValueError as error:
        source = f"the card of {stated.policy} does not fit this node's settings"
        raise ConfigError(f"policy: {source}: {error}; set that key yourself") from None


def _stricter_tiers(stated: StatedSettings, values: dict[str, Any]) -> frozenset[str]:
    """Return the tiers for which the card adds an objective, or tightens one."""
    tiers = set()
    for key, seconds in values.items():
        kind, _, tier = key.partition(".")
        if kind in ("slo_s", "ttft_s", "tpot_s"):
            own_s = getattr(getattr(stated, kind), tier)
            if own_s is None or seconds < own_s:
                tiers.add(tier)
    return frozenset(tiers)


def _role(settings: NodeSettings, *, is_provider: bool) -> Role:
    if is_provider:
        return Role.PROVIDER
    return Role.FLEET if settings.may_release else Role.ROUTER


def _row(role: Role, settings: NodeSettings, terms: MarketConfig) -> tuple[Role, Goal]:
    """Return the key in DEFAULT_POLICIES. A provider that can neither set a price nor release an engine only routes."""
    goal = Goal.TARGET if settings.capacity.target else Goal.COST
    if role is Role.FLEET or (role is Role.PROVIDER and terms.payment and terms.markups == PRICE_LEVELS):
        return role, goal
    if role is Role.PROVIDER and (terms.payment or settings.may_release):
        return role, Goal.CAPACITY
    return Role.ROUTER, Goal.QUOTES if terms.quote_peers else Goal.DISPATCH


def reloaded_plan(now: NodePlan, fresh: NodePlan) -> NodePlan:
    """Return `fresh` with the running values of the sections that need a restart.

    errors   ConfigError if the others are valid only with such a change
    """
    at_once = {"capacity", "trade", *(key.partition(".")[0] for key in AT_ONCE)}
    kept = {name: value for name, value in now.sections().items() if name not in at_once}
    try:
        return replace(fresh, **kept, is_invite_only=now.is_invite_only)
    except ValueError as error:
        raise ConfigError(f"{error}; restart the node to apply {needs_restart(now, fresh)}") from None


def needs_restart(now: NodeSettings, fresh: NodeSettings) -> str:
    """Return the names of changed settings that need a restart."""
    old, new = (dict(flatten(settings.as_dict())) for settings in (now, fresh))
    changed = (key for key, value in new.items() if value != old[key])
    return ", ".join(key for key in changed if key not in AT_ONCE and not key.startswith(("capacity.", "trade.")))
