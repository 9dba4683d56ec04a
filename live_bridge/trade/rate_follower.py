"""Keeps a node at its network's rate of credits to money, and tells the owner of settings that imply another."""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from live_bridge.context import NodeContext
from live_bridge.engine.fleet import EngineManager
from live_bridge.identity import load
from live_bridge.ledger.local import Ledger
from live_bridge.ledger.own_ledger import KEY
from live_bridge.ledger.rate import FILE, OWN_FILE, SignedRate, own_rate, rate_conflicts, stored_rate
from live_bridge.node_plan import NodePlan

_LOG = logging.getLogger(__name__)
_TIMEOUT_S = 5.0
REFRESH_S = 10.0
"""Wall-clock seconds within which an amended rate reaches a node's asks."""


class RateFollower:
    def __init__(self, node: NodeContext, fleet: EngineManager) -> None:
        self._node = node
        self._fleet = fleet
        self._data_dir = Path(node.settings.data_dir)
        self._rate = self._saved = SignedRate.load(self._data_dir)
        self._is_verified = False  # until then, the stored rate may be that of another network
        self._conflicts: list[str] = []
        self.configure(node.settings)

    def configure(self, settings: NodePlan) -> None:
        """Until the network's rate is known, the owner's settings count."""
        self._settings = settings
        self._fleet.credits_per_unit = self._rate.credits_per_unit if self._rate else own_rate(settings, with_policy=False)
        conflicts = rate_conflicts(settings, self._rate.credits_per_unit) if self._rate and self._is_verified else []
        for text in conflicts:
            if text not in self._conflicts:
                self._warn(text)
        self._conflicts = conflicts
        self._node.status.problems.show("rate", "; ".join(conflicts), check="credit", is_warning=True)

    async def refresh(self, ledger: Ledger, *, is_reachable: bool = True) -> None:
        with suppress(OSError, ValueError):  # the last rate holds during an outage, which other parts report
            if not self._is_verified:
                self._verify_stored_rate(bytes.fromhex(ledger.genesis.public))
            if not is_reachable:
                return
            rate = await asyncio.wait_for(ledger.read_rate(), _TIMEOUT_S)
            if rate != self._rate:
                if self._rate and self._rate.credits_per_unit != rate.credits_per_unit:
                    change = f"from {self._rate.credits_per_unit:g} to {rate.credits_per_unit:g} credits per unit of currency"
                    self._warn(f"the network's rate has changed {change}")
                self._rate = rate
                self.configure(self._settings)
                self._fleet.describe()
            if rate != self._saved:
                rate.save(self._data_dir)
                self._saved = rate

    def _verify_stored_rate(self, public: bytes) -> None:
        """Stop using the rate of another ledger. If that is the folder's own, keep its rate for a return."""
        last = SignedRate.load(self._data_dir)
        key = self._data_dir / KEY
        if last and not last.is_signed_by(public) and key.exists() and last.is_signed_by(load(key).public):
            (self._data_dir / FILE).replace(self._data_dir / OWN_FILE)
        self._rate = stored_rate(self._data_dir, public)
        self._saved = last
        self._is_verified = True
        self.configure(self._settings)
        self._fleet.describe()

    def _warn(self, text: str) -> None:
        _LOG.warning("%s", text)
        self._node.history.event(text)
