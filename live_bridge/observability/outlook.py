"""What an outage of the ledger means for a node's trade, as /status, the metrics, the dashboard and `doctor` show it."""

import math
from dataclasses import asdict, dataclass
from typing import Any

from wwwserve.market.autoscaler.state import HOUR_S

_DAY_S = 24 * HOUR_S


@dataclass(frozen=True)
class TradeOutlook:
    """The defaults describe a node that needs an escrow for each trade."""

    uncleared_payable: float = 0.0  # credits
    uncleared_receivable: float = 0.0
    has_vouchers: bool = False  # the network uses them, and the node knows the balances
    buying_left_s: float = 0.0  # market s without the ledger until the first limit is reached; may be infinite
    selling_left_s: float = 0.0

    def report(self, *, is_away: bool, copy_age_s: float | None) -> dict[str, Any]:
        """Return `ledger` of GET /status."""
        summary = self._describe()
        if is_away and copy_age_s is not None:
            summary.append(f"its copy of the ledger is {_duration(copy_age_s)} old")
        figures = {key: None if value == math.inf else value for key, value in asdict(self).items()}
        return {"is_away": is_away, "copy_age_s": copy_age_s, **figures, "summary": summary}

    def _describe(self) -> list[str]:
        parts = []
        if self.has_vouchers or self.uncleared_payable or self.uncleared_receivable:
            parts.append(f"uncleared credits: this node owes {self.uncleared_payable:g}, and is owed {self.uncleared_receivable:g}")
        if not self.has_vouchers:
            return [*parts, "without the ledger, this node neither buys nor sells"]
        buying = _forecast(self.buying_left_s)
        if 0 < self.buying_left_s < math.inf:
            buying += " (an estimate that assumes sellers' default limit)"
        return [*parts, f"without the ledger, at the recent rate, buying {buying}, and selling {_forecast(self.selling_left_s)}"]


def _forecast(left_s: float) -> str:
    if left_s == math.inf:
        return "reaches no limit"
    return f"reaches a limit in about {_duration(left_s)}" if left_s else "is at a limit"


def _duration(seconds: float) -> str:
    for unit, unit_s in (("days", _DAY_S), ("h", HOUR_S), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{seconds / unit_s:,.0f} {unit}"
    return f"{seconds:.0f} s"
