"""Moves a ledger in which nobody has traded out of the way of other terms."""

import logging
import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

from live_bridge.config import load_terms
from live_bridge.errors import SettingsError
from live_bridge.ledger.own_ledger import FILE, KEY, NEW_KEY, fits, fits_terms, has_other_accounts, summary_of
from live_bridge.ledger.rate import SignedRate
from live_bridge.ledger.sqlite import rename_ledger
from live_bridge.node_plan import NodePlan

_LOG = logging.getLogger(__name__)


def make_way_for_settings(settings: NodePlan) -> None:
    """Move a ledger aside if the settings need another one, and nobody has traded.

    Once peers have accounts, only other terms in the setting `market` do that.

    errors   SettingsError if another process has it open
    """
    folder = Path(settings.data_dir)
    summary = summary_of(folder) if settings.ledger.storage == "sqlite" else None
    if summary is None or not any((folder / name).exists() for name in (KEY, NEW_KEY)):
        return
    if has_other_accounts(settings) and (summary.has_debts or summary.has_trades or not _asks_for_other_terms(settings)):
        return
    rate = SignedRate.load(folder) if "ledger.credits_per_unit" in settings.derived else None
    has_rate = rate is None or rate.credits_per_unit == settings.ledger.credits_per_unit
    if has_rate and fits(summary.genesis, load_terms(settings.market), settings.network, settings.time_scale):
        return
    _check_is_closed(folder / FILE)
    archive = Path(mkdtemp(prefix="ledger-unused-", dir=folder))
    if (folder / KEY).exists():
        (folder / KEY).rename(folder / NEW_KEY)  # so that a start after a crash in these lines goes on from here
    rename_ledger(folder / FILE, archive / FILE)
    (folder / NEW_KEY).rename(archive / KEY)
    _LOG.info("a new ledger begins with the new terms; the former one, in which nobody has traded, is in %s", archive)


def _asks_for_other_terms(settings: NodePlan) -> bool:
    is_given = settings.market_choice.source == "given"
    return is_given and not fits_terms(Path(settings.data_dir), load_terms(settings.market))


def _check_is_closed(file: Path) -> None:
    """This also merges the log of a killed node into the file."""
    try:
        with closing(sqlite3.connect(file, timeout=1.0)) as database:
            database.execute("PRAGMA locking_mode = EXCLUSIVE")
            database.execute("BEGIN EXCLUSIVE")
    except sqlite3.Error as error:
        advice = "stop the node that runs in that folder, or use another data_dir"
        raise SettingsError(f"{file}: has other terms, and cannot make way for a new ledger: {error}; {advice}") from None
