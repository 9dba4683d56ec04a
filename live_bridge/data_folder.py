"""What a node's data folder says about its network: terms, membership and peers."""

import json
import os
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, Self

from live_bridge.config import (
    DESCRIPTION_FILE,
    LEFT_FILE,
    MET_FILE,
    NETWORK_FILE,
    QUOTES_MARK,
    TERMS_FILE,
    TRAINED_TERMS_FILE,
    NodeSettings,
    StatedSettings,
    is_pool,
    load_terms,
)
from live_bridge.ledger.own_ledger import KEY, fits_terms, has_other_accounts, summary_of
from wwwserve.agents.policies.serving_setup import MarketChoice
from wwwserve.agents.policies.training_terms import read_terms, shipped_name
from wwwserve.conf import YAML, ConfigError, read_yaml
from wwwserve.errors import warn_once
from wwwserve.games import OPEN
from wwwserve.market.market_config import MarketConfig


@dataclass(frozen=True)
class DataFolder:
    """The defaults describe a new folder."""

    is_member: bool = False  # of an invite-only network, now or before it left
    agreed: dict[str, Any] = field(default_factory=dict)  # the settings that came with the invite
    is_in_network: bool = False  # others count on its terms
    has_had_peers: bool = False
    market: MarketChoice | None = None  # None also if the owner names one, which replaces a damaged file
    standby: int | None = None  # that term, as its network has it

    @classmethod
    def read(cls, stated: NodeSettings) -> Self:
        """Raise ConfigError for stored terms that are needed and cannot be read."""
        folder = Path(stated.data_dir)
        has_met, has_accounts = os.access(folder / MET_FILE, os.F_OK), has_other_accounts(stated)
        is_invited = is_member(stated)
        is_in_network = (
            not os.access(folder / LEFT_FILE, os.F_OK) if is_invited else bool(has_met or has_accounts or stated.ledger.url)
        )
        return cls(
            is_member=is_invited,
            agreed=agreed_settings(stated),
            is_in_network=is_in_network,
            has_had_peers=has_met or (has_accounts and summary_of(folder) is not None),  # an unreadable ledger shows none
            market=None if stated.market else _stored_market(stated),
            standby=_standby_of_network(folder) if is_in_network else None,
        )


def is_member(settings: NodeSettings) -> bool:
    return os.access(Path(settings.data_dir, NETWORK_FILE), os.F_OK)


def agreed_settings(settings: NodeSettings) -> dict[str, Any]:
    if not is_member(settings):
        return {}
    path = Path(settings.data_dir, NETWORK_FILE)
    try:
        agreed = read_yaml(path)
        return {key: agreed[key] for key in ("network", "time_scale")}
    except ConfigError, KeyError:
        warn_once(f"{path}: is damaged; `live_bridge serve` writes it again from the list of members")
        return {}


def with_agreed_settings(stated: StatedSettings, agreed: dict[str, Any]) -> StatedSettings:
    """Give a member the settings of its invite, except those that its owner has given."""
    try:
        return replace(stated, **{key: value for key, value in agreed.items() if key not in stated.given})
    except (ValueError, TypeError) as error:
        raise ConfigError(f"{Path(stated.data_dir, NETWORK_FILE)}: {error}") from None


def states_standby(market: str) -> bool:
    """Return whether a market is a file that sets this term itself. One that only extends a shipped market has not asked for it."""
    with suppress(ConfigError):  # loading the terms reports it
        return market.lower().endswith(YAML) and "standby" in read_yaml(Path(market))
    return False


def _standby_of_network(folder: Path) -> int | None:
    """Networks of release 0.18.0 or older lack the term, whatever their market's name."""
    for name in TERMS_FILE, TRAINED_TERMS_FILE:
        with suppress(ConfigError):
            terms = read_terms(str(folder / name))
            return terms.standby if terms.payment else None
    return None if last_settings(folder) is None else 0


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


def _market_in(file: Path, source: Literal["folder", "last run"]) -> MarketChoice:
    try:
        terms = read_terms(str(file))
    except ConfigError as error:
        raise ConfigError(f"{error}; restore that file from a backup, or set `market`") from None
    return MarketChoice(name_of_terms(terms) or str(file), source, terms.standby if states_standby(str(file)) else None)


def name_of_terms(terms: MarketConfig) -> str | None:
    """A market keeps its name without the standby charge."""
    return shipped_name(replace(terms, standby=1) if terms.payment else terms)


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
