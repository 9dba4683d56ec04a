"""Decides which vouchers the keeper's ledger accepts. A removed member can still sign any sum for any day."""

from collections import defaultdict

from live_bridge.ledger.vouchers import Series, Voucher
from live_bridge.network.mesh import Mesh

_MAX_WAITING = 100
"""Vouchers of one payee."""


class VoucherApprovals:
    def __init__(self, mesh: Mesh) -> None:
        self._mesh = mesh
        self._waiting: defaultdict[str, dict[Series, int]] = defaultdict(dict)  # totals by payee
        self._shown: dict[Series, int] = {}
        self._approved: dict[Series, int] = {}

    def refusal(self, submitter: str, voucher: Voucher) -> str:
        """Return a key of ledger/rules.py:REASONS; empty if the voucher may be cleared."""
        roster, series = self._mesh.roster, voucher.series
        if not roster.vouchers:
            return "no_vouchers"
        if series.payer in roster.members or voucher.total_micro <= self._approved.get(series, 0):
            return ""
        waiting = self._waiting[submitter]
        if submitter == series.payee and (series in waiting or len(waiting) < _MAX_WAITING):
            waiting[series] = max(voucher.total_micro, waiting.get(series, 0))
        return "payer_removed"

    def show(self, payer: str) -> dict[Series, int]:
        """Return the totals of a removed member that wait for approval."""
        self._shown = {one: total for waiting in self._waiting.values() for one, total in waiting.items() if one.payer == payer}
        return self._shown

    def approve(self, payer: str) -> int:
        """Approve what was last shown, and nothing that has arrived since; return the number of vouchers."""
        approved = {series: total for series, total in self._shown.items() if series.payer == payer}
        self._approved |= approved
        for series in approved:
            self._waiting[series.payee].pop(series, None)
        return len(approved)
