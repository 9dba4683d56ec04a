"""Looks into the ledger of a data folder before it opens."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from live_bridge.config import NodeSettings
from live_bridge.identity import KEY_BYTES, Identity, load
from live_bridge.ledger.chain import ChainError, Genesis, make_genesis, read_genesis, same_ledger
from wwwserve.market.market_config import MarketConfig

FILE, KEY = "ledger.sqlite", "ledger.key"
"""Files in a node's data folder. The ledger's key differs from the node's."""
NEW_KEY = "ledger.key.new"
"""The key until the ledger has its first entry: a start that fails before that can be repeated."""
_DEBTS = "SELECT 1 FROM accounts WHERE credit_micro + stake_micro + unbonding_micro + escrow_micro != ? LIMIT 1"


class Summary(NamedTuple):
    genesis: Genesis
    accounts: set[str]  # at most two of them
    has_debts: bool  # an account has more or less than it began with
    has_trades: bool


def summary_of(folder: Path) -> Summary | None:
    """Return None without a readable file; opening the ledger reports why. A writer would merge the log of a killed node."""
    try:
        with closing(sqlite3.connect(f"{(folder / FILE).absolute().as_uri()}?mode=ro", uri=True)) as database:
            genesis = read_genesis(database.execute("SELECT body FROM journal WHERE place = 0").fetchone()[0])
            accounts = {account for (account,) in database.execute("SELECT account FROM accounts LIMIT 2")}
            debts = database.execute(_DEBTS, [genesis.initial_credit_micro + genesis.initial_stake_micro]).fetchone()
            trades = database.execute("SELECT 1 FROM holds LIMIT 1").fetchone()
            return Summary(genesis, accounts, debts is not None, trades is not None)
    except sqlite3.Error, ChainError, TypeError:
        return None


def fits(genesis: Genesis, terms: MarketConfig, network: str, time_scale: float) -> bool:
    wanted = make_genesis(Identity(bytes(KEY_BYTES)), network, terms, 0.0, time_scale)
    try:
        same_ledger(genesis, wanted._replace(public=genesis.public))
    except ChainError:
        return False
    return True


def fits_terms(folder: Path, terms: MarketConfig) -> bool:
    """Return False if the folder's ledger was created with other terms."""
    summary = summary_of(folder)
    return summary is None or fits(summary.genesis, terms, summary.genesis.network, summary.genesis.speed_micro / 1e6)


def has_other_accounts(settings: NodeSettings) -> bool:
    """Return whether a peer has an account in the folder's own ledger. One that cannot be read counts."""
    folder = Path(settings.data_dir)
    if not any(os.access(folder / name, os.F_OK) for name in (KEY, NEW_KEY)) or settings.ledger.storage == "memory":
        return False
    summary = summary_of(folder) if settings.ledger.storage == "sqlite" else None
    if summary is None:
        return os.access(folder / KEY, os.F_OK)
    own = {load(folder / "node.key").id} if os.access(folder / "node.key", os.R_OK) else set()
    return bool(summary.accounts - own)
