"""Chooses a node's market, and keeps its terms in the data folder."""

import os
import shlex
from dataclasses import asdict
from pathlib import Path

import yaml

from live_bridge.config import (
    NETWORK_FILE,
    TERMS_FILE,
    TRAINED_TERMS_FILE,
    NodeSettings,
)
from live_bridge.data_folder import DataFolder, has_joined_by_url, last_settings, name_of_terms, states_standby
from live_bridge.ledger.own_ledger import summary_of
from live_bridge.node_plan import NodePlan
from live_bridge.private_files import write_private
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MarketChoice, PolicyCard
from wwwserve.agents.policies.training_terms import read_terms
from wwwserve.conf import ConfigError
from wwwserve.games import OPEN, game_of
from wwwserve.market.market_config import MarketConfig


def choose_market(
    settings: NodeSettings, folder: DataFolder, card: PolicyCard | None, of_network: MarketChoice | None = None
) -> MarketChoice:
    """Return the market that is given, else that of the network or the folder, else that of the card, else the open one.

    of_network   that of a network which the node joins by URL, if it has answered
    errors       ConfigError for a policy that cannot play the network's game
    """
    if settings.market:
        standby = of_network.standby if of_network else folder.standby
        return MarketChoice(settings.market, "given", None if states_standby(settings.market) else standby)
    stored = of_network or folder.market
    expects_peers = settings.names_peers or folder.is_member
    if stored is None:
        return _market_of_card(card, expects_peers=expects_peers)
    if stored.standby is None:
        stored = stored._replace(standby=folder.standby)
    conflict = _conflict(settings, card, read_terms(stored.name))
    if of_network or folder.is_in_network:
        if conflict:
            raise ConfigError(f"policy: {conflict}; {_ways_out(card, stored)}")
        return stored
    is_provisional = stored.source == "last run" and (expects_peers or (card and card.game))
    return _market_of_card(card, expects_peers=expects_peers) if conflict or is_provisional else stored


def _market_of_card(card: PolicyCard | None, *, expects_peers: bool) -> MarketChoice:
    """A fleet's policy plays in any market, so it does not choose that of a network."""
    if card and card.market and (card.game or not expects_peers):
        return MarketChoice(card.market, "card")
    return MarketChoice(OPEN.market, "default")


def _conflict(settings: NodeSettings, card: PolicyCard | None, terms: MarketConfig) -> str:
    """Say why a trained policy cannot play under these terms; empty if it can, or if its owner does not ask for that."""
    if not (card and card.game) or settings.capacity.as_trained is False or settings.capacity.miss_worth_s:
        return ""
    trained = card.game.terms
    if (bool(trained.payment), trained.elastic) == (bool(terms.payment), terms.elastic):
        return ""
    theirs = name_of_terms(terms) or game_of(asdict(terms)).market
    return (
        f"{card.name} was trained in market={card.game.market_name or game_of(card.game.market).market}, and cannot play "
        f"in market={theirs} of this node's network: its training had {card.game.market_difference(terms)}"
    )


def _ways_out(card: PolicyCard | None, stored: MarketChoice) -> str:
    move = "use a new data_dir outside that network"
    if stored.source == "invite" and card and card.market:
        move = f"have the keeper run `live_bridge members amend {shlex.quote(card.market)}`"
    return f"leave out the policy, {move}, or set {AS_TRAINED}=false to run it outside its game"


def check_nothing_is_owed(settings: NodeSettings) -> None:
    """Refuse a first join that would leave the debts in the folder's own ledger behind. Raises ConfigError."""
    folder = Path(settings.data_dir)
    if not settings.join or os.access(folder / NETWORK_FILE, os.F_OK) or has_joined_by_url(settings):
        return
    last_join = (last_settings(folder) or {}).get("join")
    summary = None if last_join else summary_of(folder)
    if summary and summary.has_debts:
        raise ConfigError(
            f"join: {folder} runs the ledger of another network, in which credit is owed; "
            f"use a new data_dir, or first pay what `live_bridge ledger settle` shows"
        )


def store_market(settings: NodePlan, terms: MarketConfig) -> None:
    """Write the terms of a running node into its folder. A member's come from its roster. Raises OSError."""
    if settings.is_invite_only:
        return
    folder = Path(settings.data_dir)
    name, other = (TERMS_FILE, TRAINED_TERMS_FILE) if settings.market_choice.is_set else (TRAINED_TERMS_FILE, TERMS_FILE)
    write_private(folder / name, yaml.safe_dump(asdict(terms), sort_keys=False))
    (folder / other).unlink(missing_ok=True)
