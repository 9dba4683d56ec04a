"""Tells the scheduler while a buyer cannot pay, so that it runs its own engines."""

import time

from live_bridge.scheduler.events import PaymentBlocked
from live_bridge.scheduler.runner import SchedulerRunner
from wwwserve.market.autoscaler.decide import WITHOUT_PEERS_S

CHECK_S = 0.5
"""Wall-clock seconds between two checks. A request has as long to find another seller."""
_HOLD_S = 10.0
"""Wall-clock seconds for which a check keeps the engines on during an outage."""


class PaymentMonitor:
    """Follows the purchases of requests that an own engine could serve."""

    def __init__(self, runner: SchedulerRunner) -> None:
        self._runner = runner
        self._unpaid: dict[str, tuple[float, bool]] = {}  # by request: its first failure, and whether credit was short
        self._needs_ledger = False  # no seller has taken a voucher for a request of this outage

    def record_success(self, request: str) -> None:
        self._unpaid.pop(request, None)
        self._needs_ledger = False

    def record_failure(self, request: str, *, lacks_credit: bool) -> None:
        self._unpaid.setdefault(request, (time.monotonic(), lacks_credit))

    def check(self, *, is_ledger_away: bool, has_vouchers: bool) -> None:
        before_s = time.monotonic() - CHECK_S
        failed = {request: lacks_credit for request, (at_s, lacks_credit) in self._unpaid.items() if at_s <= before_s}
        for request in failed:
            del self._unpaid[request]
        self._needs_ledger = is_ledger_away and (self._needs_ledger or bool(failed) or not has_vouchers)
        if not self._runner.view.is_provider():
            return
        if any(failed.values()):
            self._runner.dispatch(PaymentBlocked(WITHOUT_PEERS_S))
        elif self._needs_ledger:
            self._runner.dispatch(PaymentBlocked(_HOLD_S * self._runner.clock.time_scale))
