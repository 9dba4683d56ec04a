"""Looks into the ledger of a data folder before it opens, and makes way for another one while nobody else has an account."""

import logging
import os
import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from live_bridge.config import NodeSettings, load_terms
from live_bridge.errors import SettingsError
from live_bridge.identity import KEY_BYTES, Identity, load
from live_bridge.ledger.chain import ChainError, Genesis, make_genesis, read_genesis, same_ledger
from wwwserve.market.market_config import MarketConfig

FILE, KEY = "ledger.sqlite", "ledger.key"
"""Files in a node's data folder. The ledger's key differs from the node's."""
NEW_KEY = "ledger.key.new"
"""The key until the ledger has its first entry: a start that fails before that can be repeated."""
_LOG = logging.getLogger(__name__)


class _Summary(NamedTuple):
    genesis: Genesis
    accounts: set[str]  # at most two of them


def _summary(folder: Path) -> _Summary | None:
    """Return None without a readable file; opening the ledger reports why. A writer would merge the log of a killed node."""
    try:
        with closing(sqlite3.connect(f"{(folder / FILE).absolute().as_uri()}?mode=ro", uri=True)) as database:
            genesis = read_genesis(database.execute("SELECT body FROM journal WHERE place = 0").fetchone()[0])
            return _Summary(genesis, {account for (account,) in database.execute("SELECT account FROM accounts LIMIT 2")})
    except (sqlite3.Error, ChainError, TypeError):
        return None


def _fits(genesis: Genesis, terms: MarketConfig, network: str, time_scale: float) -> bool:
    wanted = make_genesis(Identity(bytes(KEY_BYTES)), network, terms, 0.0, time_scale)
    try:
        same_ledger(genesis, wanted._replace(public=genesis.public))
    except ChainError:
        return False
    return True


def fits_terms(folder: Path, terms: MarketConfig) -> bool:
    """Return False if the folder's ledger was created with other terms."""
    summary = _summary(folder)
    return summary is None or _fits(summary.genesis, terms, summary.genesis.network, summary.genesis.speed_micro / 1e6)


def has_other_accounts(settings: NodeSettings) -> bool:
    """Return whether anybody may owe or be owed credit in the folder's own ledger. One that cannot be read counts."""
    folder = Path(settings.data_dir)
    if not any(os.access(folder / name, os.F_OK) for name in (KEY, NEW_KEY)) or settings.ledger.storage == "memory":
        return False
    summary = _summary(folder) if settings.ledger.storage == "sqlite" else None
    if summary is None:
        return os.access(folder / KEY, os.F_OK)
    own = {load(folder / "node.key").id} if os.access(folder / "node.key", os.R_OK) else set()
    return bool(summary.accounts - own)


def make_way_for_settings(settings: NodeSettings) -> None:
    """Move an unshared ledger aside if the settings need another one.

    errors   SettingsError if another process has it open
    """
    from live_bridge.ledger.rate import SignedRate
    from live_bridge.network.replica import rename_ledger

    folder = Path(settings.data_dir)
    summary = _summary(folder) if settings.ledger.storage == "sqlite" else None
    if summary is None or not any((folder / name).exists() for name in (KEY, NEW_KEY)) or has_other_accounts(settings):
        return
    rate = SignedRate.load(folder) if settings.is_derived("ledger.credits_per_unit") else None
    has_rate = rate is None or rate.credits_per_unit == settings.ledger.credits_per_unit
    if has_rate and _fits(summary.genesis, load_terms(settings.market), settings.network, settings.time_scale):
        return
    _check_is_closed(folder / FILE)
    archive = Path(mkdtemp(prefix="ledger-unused-", dir=folder))
    if (folder / KEY).exists():
        (folder / KEY).rename(folder / NEW_KEY)  # so that a start after a crash in these lines goes on from here
    rename_ledger(folder / FILE, archive / FILE)
    (folder / NEW_KEY).rename(archive / KEY)
    _LOG.info("a new ledger begins with the new terms; the former one, which no peer has used, is in %s", archive)


def _check_is_closed(file: Path) -> None:
    """This also merges the log of a killed node into the file."""
    try:
        with closing(sqlite3.connect(file, timeout=1.0)) as database:
            database.execute("PRAGMA locking_mode = EXCLUSIVE")
            database.execute("BEGIN EXCLUSIVE")
    except sqlite3.Error as error:
        advice = "stop the node that runs in that folder, or use another data_dir"
        raise SettingsError(f"{file}: has other terms, and cannot make way for a new ledger: {error}; {advice}") from None
