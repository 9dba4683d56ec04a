"""Chooses a node's market, and keeps its terms in the data folder."""

import json
import os
import shlex
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Literal

import yaml

from live_bridge.config import (
    DESCRIPTION_FILE,
    LEFT_FILE,
    MET_FILE,
    NETWORK_FILE,
    QUOTES_MARK,
    TERMS_FILE,
    TRAINED_TERMS_FILE,
    NodeSettings,
    is_pool,
    load_terms,
)
from live_bridge.ledger.own_ledger import KEY, fits_terms, has_other_accounts, summary_of
from live_bridge.private_files import write_private
from wwwserve.agents.policies.serving_setup import AS_TRAINED, MarketChoice, PolicyCard
from wwwserve.agents.policies.training_terms import read_terms, shipped_name
from wwwserve.conf import YAML, ConfigError, read_yaml
from wwwserve.games import OPEN, game_of
from wwwserve.market.market_config import MarketConfig


def choose_market(settings: NodeSettings, card: PolicyCard | None, of_network: MarketChoice | None = None) -> MarketChoice:
    """Return the market that is given, else that of the network or the folder, else that of the card, else the open one.

    of_network   that of a network which the node joins by URL, if it has answered
    errors       ConfigError for a policy that cannot play the network's game
    """
    if settings.market:
        standby = of_network.standby if of_network else _standby_of_network(settings)
        return MarketChoice(settings.market, "given", None if states_standby(settings.market) else standby)
    stored = of_network or _stored_market(settings)
    if stored is None:
        return _market_of_card(settings, card)
    if stored.standby is None:
        stored = stored._replace(standby=_standby_of_network(settings))
    conflict = _conflict(settings, card, read_terms(stored.name))
    if of_network or is_in_network(settings):
        if conflict:
            raise ConfigError(f"policy: {conflict}; {_ways_out(card, stored)}")
        return stored
    is_provisional = stored.source == "last run" and (settings.expects_peers or (card and card.game))
    return _market_of_card(settings, card) if conflict or is_provisional else stored


def states_standby(market: str) -> bool:
    """Return whether a market is a file that sets this term itself. One that only extends a shipped market has not asked for it."""
    with suppress(ConfigError):  # loading the terms reports it
        return market.lower().endswith(YAML) and "standby" in read_yaml(Path(market))
    return False


def _standby_of_network(settings: NodeSettings) -> int | None:
    """Return the term as the folder's network has it. Those of release 0.18.0 or older lack it, whatever their market's name."""
    folder = Path(settings.data_dir)
    if not is_in_network(settings):
        return None
    for name in TERMS_FILE, TRAINED_TERMS_FILE:
        with suppress(ConfigError):
            terms = read_terms(str(folder / name))
            return terms.standby if terms.payment else None
    return None if last_settings(folder) is None else 0


def _market_of_card(settings: NodeSettings, card: PolicyCard | None) -> MarketChoice:
    """A fleet's policy plays in any market, so it does not choose that of a network."""
    if card and card.market and (card.game or not settings.expects_peers):
        return MarketChoice(card.market, "card")
    return MarketChoice(OPEN.market, "default")


def _conflict(settings: NodeSettings, card: PolicyCard | None, terms: MarketConfig) -> str:
    """Say why a trained policy cannot play under these terms; empty if it can, or if its owner does not ask for that."""
    if not (card and card.game) or settings.capacity.as_trained is False or settings.capacity.miss_worth_s:
        return ""
    trained = card.game.terms
    if (bool(trained.payment), trained.elastic) == (bool(terms.payment), terms.elastic):
        return ""
    theirs = _shipped_name(terms) or game_of(asdict(terms)).market
    return (
        f"{card.name} was trained in market={card.game.market_name or game_of(card.game.market).market}, and cannot play "
        f"in market={theirs} of this node's network: its training had {card.game.market_difference(terms)}"
    )


def _ways_out(card: PolicyCard | None, stored: MarketChoice) -> str:
    move = "use a new data_dir outside that network"
    if stored.source == "invite" and card and card.market:
        move = f"have the keeper run `live_bridge members amend {shlex.quote(card.market)}`"
    return f"leave out the policy, {move}, or set {AS_TRAINED}=false to run it outside its game"


def is_in_network(settings: NodeSettings) -> bool:
    """Whether others count on the terms of this folder."""
    folder = Path(settings.data_dir)
    if os.access(folder / NETWORK_FILE, os.F_OK):
        return not os.access(folder / LEFT_FILE, os.F_OK)
    return bool(os.access(folder / MET_FILE, os.F_OK) or settings.ledger.url) or has_other_accounts(settings)


def has_had_peers(settings: NodeSettings) -> bool:
    """Whether the folder shows a peer. A ledger that cannot be read shows none."""
    folder = Path(settings.data_dir)
    return os.access(folder / MET_FILE, os.F_OK) or (summary_of(folder) is not None and has_other_accounts(settings))


def _stored_market(settings: NodeSettings) -> MarketChoice | None:
    folder = Path(settings.data_dir)
    if os.access(folder / NETWORK_FILE, os.F_OK):
        return MarketChoice(str(folder / TERMS_FILE), "invite")
    if os.access(folder / TERMS_FILE, os.F_OK):
        stored = _market_in(folder / TERMS_FILE, "folder")
    elif os.access(folder / TRAINED_TERMS_FILE, os.F_OK):
        stored = _market_in(folder / TRAINED_TERMS_FILE, "last run")
    else:
        former = _market_before_terms_file(settings)
        return MarketChoice(former, "folder") if former else None
    if settings.join or settings.ledger.url or not has_other_accounts(settings):
        return stored
    return stored._replace(name=_market_of_own_ledger(folder, stored.name))


def _market_of_own_ledger(folder: Path, last: str, default: str = "quotes") -> str:
    """Return the `last` market, unless it was that of another network, and a shipped one fits the folder's ledger instead."""
    terms = read_terms(last)
    if is_pool(terms) or fits_terms(folder, terms):
        return last
    return next((name for name in (default, OPEN.market, "elastic", "wwwserve") if fits_terms(folder, load_terms(name))), last)


def has_joined_by_url(settings: NodeSettings) -> bool:
    """Whether the node has met peers in the network that `join` names."""
    folder = Path(settings.data_dir)
    try:
        peers = (folder / MET_FILE).read_text(encoding="ascii").split()
    except OSError, ValueError:
        return False
    return not {*peers, *(last_settings(folder) or {}).get("join", ())}.isdisjoint(settings.join_urls)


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


def _market_in(file: Path, source: Literal["folder", "last run"]) -> MarketChoice:
    try:
        terms = read_terms(str(file))
    except ConfigError as error:
        raise ConfigError(f"{error}; restore that file from a backup, or set `market`") from None
    return MarketChoice(_shipped_name(terms) or str(file), source, terms.standby if states_standby(str(file)) else None)


def _shipped_name(terms: MarketConfig) -> str | None:
    """A market keeps its name without the standby charge."""
    return shipped_name(replace(terms, standby=1) if terms.payment else terms)


def store_market(settings: NodeSettings, terms: MarketConfig) -> None:
    """Write the terms of a running node into its folder. A member's come from its roster. Raises OSError."""
    if settings.is_invite_only or settings.setup is None:
        return
    folder = Path(settings.data_dir)
    name, other = (TERMS_FILE, TRAINED_TERMS_FILE) if settings.setup.market.is_set else (TRAINED_TERMS_FILE, TERMS_FILE)
    write_private(folder / name, yaml.safe_dump(asdict(terms), sort_keys=False))
    (folder / other).unlink(missing_ok=True)


def last_settings(folder: Path) -> dict[str, Any] | None:
    """Return the settings of the last run that differ from the defaults, by section; None if they cannot be read."""
    try:
        return {**json.loads((folder / DESCRIPTION_FILE).read_bytes())["settings"]}
    except OSError, ValueError, LookupError, TypeError:
        return None


def _market_before_terms_file(settings: NodeSettings) -> str | None:
    """Migrate a folder of release 0.17.0 or older: find its market, whose terms the next start stores."""
    folder = Path(settings.data_dir)
    is_before_quotes = os.access(folder / "node.key", os.F_OK) and not os.access(folder / QUOTES_MARK, os.F_OK)
    default = "wwwserve" if is_before_quotes else "quotes"
    has_ledger, is_guest = os.access(folder / KEY, os.F_OK), bool(settings.join or settings.ledger.url)
    last = last_settings(folder)
    if last is None and not has_ledger:
        return default if is_before_quotes else None
    market: str = default if last is None else last.get("market", "quotes")
    try:
        read_terms(market)
    except ConfigError as error:
        if is_guest or fits_terms(folder, load_terms(default)):
            return default
        text = f"market: {folder} last ran with market={market}, which cannot be read ({error}); restore it, or set `market`"
        raise ConfigError(text) from None
    return market if is_guest and last is not None else _market_of_own_ledger(folder, market, default)
