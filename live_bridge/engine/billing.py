"""The time for which a node's engines run, and what that costs."""

from dataclasses import dataclass

from wwwserve.market.autoscaler.state import HOUR_S


@dataclass
class Bill:
    """Totals of all engines, in the currency of `cost_per_hour`."""

    spent: float = 0.0
    always_on: float = 0.0
    running_s: float = 0.0


@dataclass
class Meter:
    """The market seconds of one engine."""

    bill: Bill
    counted_s: float
    listed_s: float = 0.0  # in the node
    running_s: float = 0.0  # and not stopped
    paid: float = 0.0  # in the currency of `cost_per_hour`; unlike the bill, it is the real cost in a dry run too
    unconfirmed_s: float = 0.0  # of starts that may not have reached the machine; see `confirm`

    def count(self, now: float, cost_per_hour: float, *, is_stopped: bool, is_released: bool, is_confirmed: bool = True) -> None:
        """`is_released` also holds where a dry run would have released the engine. A pause or a failure is no release."""
        span_s, self.counted_s = now - self.counted_s, now
        self.listed_s += span_s
        if is_confirmed or is_stopped:
            self.unconfirmed_s = 0.0
            self._add(span_s, cost_per_hour, is_stopped=is_stopped, is_released=is_released)
        else:
            self.unconfirmed_s += span_s

    def confirm(self, latest_s: float, cost_per_hour: float) -> None:
        """Count at most `latest_s` of the unconfirmed time, in which the machine has turned out to run."""
        self._add(min(self.unconfirmed_s, latest_s), cost_per_hour, is_stopped=False, is_released=False)
        self.unconfirmed_s = 0.0

    def _add(self, span_s: float, cost_per_hour: float, *, is_stopped: bool, is_released: bool) -> None:
        cost = span_s * cost_per_hour / HOUR_S
        if not is_stopped:
            self.paid += cost
        if is_released or not is_stopped:
            self.bill.always_on += cost
        if not (is_released or is_stopped):
            self.running_s += span_s
            self.bill.running_s += span_s
            self.bill.spent += cost
