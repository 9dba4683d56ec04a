"""Keeps a node at its network's rate of credits to money, and tells the owner of settings that imply another."""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from live_bridge.config import NodeSettings
from live_bridge.context import NodeContext
from live_bridge.engine.fleet import EngineManager
from live_bridge.ledger.local import Ledger
from live_bridge.ledger.rate import SignedRate, own_rate, rate_conflicts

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
        self._conflicts: list[str] = []
        self.configure(node.settings)

    def configure(self, settings: NodeSettings) -> None:
        """A keeper of 0.8.0 or older states no rate, so until its upgrade the owner's settings count."""
        self._settings = settings
        self._fleet.credits_per_unit = self._rate.credits_per_unit if self._rate else own_rate(settings, with_policy=False)
        conflicts = rate_conflicts(settings, self._rate.credits_per_unit) if self._rate else []
        for text in conflicts:
            if text not in self._conflicts:
                self._warn(text)
        self._conflicts = conflicts

    async def refresh(self, ledger: Ledger) -> None:
        with suppress(OSError, ValueError):  # the last rate holds during an outage, which other parts report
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

    def _warn(self, text: str) -> None:
        _LOG.warning("%s", text)
        self._node.history.event(text)
