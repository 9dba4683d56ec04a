"""Completes a node's settings with what its owner has left open, from the policy's card and the data folder."""

from collections.abc import Collection, Container, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from live_bridge.config import NodeSettings, given_keys, merged_settings, states_cost
from live_bridge.node.deployment.market import choose_market, has_had_peers
from live_bridge.node.deployment.user_code import import_user_code
from wwwserve.agents.policies.registry import CLASS, sets_prices, split_quote
from wwwserve.agents.policies.serving_setup import (
    AS_TRAINED,
    MISS_COST,
    MISS_WORTH,
    TARGET,
    Engines,
    MarketChoice,
    PolicyCard,
    Setup,
    node_setup,
)
from wwwserve.conf import ConfigError, flatten
from wwwserve.games import DISPATCH, ELASTIC, OPEN, QUOTES
from wwwserve.market.action import PRICE_LEVELS
from wwwserve.market.market_config import OPEN_VERSION, MarketConfig

ROUTER_POLICY = QUOTES.policy
"""The default of a node that neither competes nor can release an engine."""


def node_settings(
    file: Path | None, overrides: Mapping[str, Any], of_network: MarketChoice | None = None, *, needs_secrets: bool = True
) -> NodeSettings:
    """Merge the defaults, `file` and `overrides` (full keys such as engine.url), and complete the result.

    errors   ConfigError that names the source of the invalid value
    """
    return completed(merged_settings(file, overrides, needs_secrets=needs_secrets), given_keys(file, overrides), of_network)


def completed(settings: NodeSettings, chosen: Collection[str], of_network: MarketChoice | None = None) -> NodeSettings:
    """Fill in the market, the policy and what follows from them. `setup` of the result has what was added.

    chosen       the keys that the owner has set
    of_network   the market of a network that the node joins by URL
    errors       ConfigError
    """
    if settings.limits.reject_late is None and any(key in chosen for key in ("service_tier", f"slo_s.{settings.service_tier}")):
        waits = settings.limits.wait_for_start is not False
        settings = replace(settings, limits=replace(settings.limits, reject_late=True, wait_for_start=waits))
    card = replace(PolicyCard.read(settings.policy), price_check=_sets_prices) if settings.policy else None
    setup = _setup_of(settings, chosen, card, choose_market(settings, card, of_network))
    settings = _with_setup(settings, replace(setup, is_cost_stated=states_cost(chosen), has_had_peers=has_had_peers(settings)))
    if settings.capacity.reserve:
        settings.capacity.load_reserve()  # refuse a wrong folder before an engine starts, or a reload takes effect
    return replace(settings, policy=settings.policy or _default_policy(settings, setup.terms))


def _setup_of(settings: NodeSettings, chosen: Container[str], card: PolicyCard | None, market: MarketChoice) -> Setup:
    values = dict(flatten(asdict(settings)))
    given = {key: value for key, value in values.items() if key in chosen or key.partition(".")[0] in chosen}
    always = AS_TRAINED, MISS_COST, MISS_WORTH, TARGET, "limits.reject_late"  # also from edited defaults
    given |= {key: values[key] for key in always if values[key]}
    listed = [one.engine for one in settings.per_engine()]
    are_fake = all(engine.kind == "fake" and engine.release is None for engine in listed)
    return node_setup(
        card,
        given,
        market,
        trades=bool(card or market.is_set or settings.expects_peers),
        engines=Engines(len(listed), settings.may_release, are_fake),
    )


def _with_setup(settings: NodeSettings, setup: Setup) -> NodeSettings:
    changes: dict[str, Any] = {"market": setup.market.name, "setup": replace(setup, patient_tiers=_stricter_tiers(settings, setup))}
    sections: dict[str, dict[str, Any]] = {}
    for key, value in setup.settings.items():
        section, dot, name = key.partition(".")
        if dot:
            sections.setdefault(section, {})[name] = value
        else:
            changes[key] = value
    try:
        changes |= {name: replace(getattr(settings, name), **values) for name, values in sections.items()}
        return replace(settings, **changes)
    except ValueError as error:
        source = f"the card of {settings.policy} does not fit this node's settings"
        raise ConfigError(f"policy: {source}: {error}; set that key yourself") from None


def _stricter_tiers(settings: NodeSettings, setup: Setup) -> frozenset[str]:
    """Return the tiers for which the card adds an objective, or tightens one."""
    tiers = set()
    for key, seconds in setup.settings.items():
        kind, _, tier = key.partition(".")
        if kind in ("slo_s", "ttft_s", "tpot_s"):
            own_s = getattr(getattr(settings, kind), tier)
            if own_s is None or seconds < own_s:
                tiers.add(tier)
    return frozenset(tiers)


def _default_policy(settings: NodeSettings, terms: MarketConfig) -> str:
    """Return the policy of the first row that applies."""
    rows = (
        (terms.payment and settings.capacity.miss_cost and terms.markups != PRICE_LEVELS, ELASTIC.policy),  # it sets no prices
        (terms.payment and settings.capacity.miss_cost and settings.capacity.target, OPEN.policy),
        (terms.payment and settings.capacity.miss_cost, OPEN.policy_without_target),
        (settings.may_release, settings.capacity.default_policy),
        (not terms.quote_peers, DISPATCH.policy),
    )
    return next((policy for applies, policy in rows if applies), ROUTER_POLICY)


def advised_policy(settings: NodeSettings, terms: MarketConfig) -> str:
    """Return the policy that the node would run in its market if its owner had named none."""
    if settings.is_derived(MISS_COST):
        settings = replace(settings, capacity=replace(settings.capacity, miss_cost=None))
    source = settings.setup.market.source if settings.setup else "given"
    return _default_policy(_with_setup(settings, _setup_of(settings, (), None, MarketChoice(settings.market, source))), terms)


def _sets_prices(policy: str) -> bool:
    name = split_quote(policy)[0]
    if CLASS.fullmatch(name):
        with suppress(ConfigError):  # loading the policy reports it, and other commands do not need the class
            return getattr(import_user_code("policy", name), "observation_version", None) == OPEN_VERSION
    return sets_prices(policy)
