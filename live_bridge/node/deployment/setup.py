"""Reads what a node's plan depends on: the settings, the data folder, the policy's card and the market's terms."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from live_bridge.config import StatedSettings, load_terms, read_settings
from live_bridge.data_folder import DataFolder
from live_bridge.node.deployment.market import choose_market
from live_bridge.node.deployment.user_code import import_user_code
from live_bridge.node_plan import NodePlan, plan_node
from wwwserve.agents.policies.registry import CLASS, sets_prices, split_quote
from wwwserve.agents.policies.serving_setup import MarketChoice, PolicyCard
from wwwserve.conf import ConfigError
from wwwserve.market.market_config import OPEN_VERSION


def node_settings(
    file: Path | None, overrides: Mapping[str, Any], of_network: MarketChoice | None = None, *, needs_secrets: bool = True
) -> NodePlan:
    """Return the plan for the defaults, `file` and `overrides` (full keys such as engine.url).

    errors   ConfigError that names the source of the invalid value
    """
    return read_plan(read_settings(file, overrides, needs_secrets=needs_secrets), of_network)


def read_plan(stated: StatedSettings, of_network: MarketChoice | None = None) -> NodePlan:
    """Read the files that `stated` names, and plan the node.

    of_network   the market of a network that the node joins by URL
    errors       ConfigError
    """
    folder = DataFolder.read(stated)
    card = replace(PolicyCard.read(stated.policy), price_check=_sets_prices) if stated.policy else None
    market = choose_market(stated, folder, card, of_network)
    plan = plan_node(stated, folder, card, market, load_terms(market.name))
    if plan.capacity.reserve:
        plan.capacity.load_reserve()  # refuse a wrong folder before an invite is spent
    return plan


def _sets_prices(policy: str) -> bool:
    name = split_quote(policy)[0]
    if CLASS.fullmatch(name):
        with suppress(ConfigError):  # loading the policy reports it, and other commands do not need the class
            return getattr(import_user_code("policy", name), "observation_version", None) == OPEN_VERSION
    return sets_prices(policy)
