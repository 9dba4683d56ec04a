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

    def count(self, now: float, cost_per_hour: float, *, is_stopped: bool, is_released: bool) -> None:
        """`is_released` also holds where a dry run would have released the engine. A pause or a failure is no release."""
        span_s, self.counted_s = now - self.counted_s, now
        cost = span_s * cost_per_hour / HOUR_S
        self.listed_s += span_s
        if not is_stopped:
            self.paid += cost
        if is_released or not is_stopped:
            self.bill.always_on += cost
        if not (is_released or is_stopped):
            self.running_s += span_s
            self.bill.running_s += span_s
            self.bill.spent += cost
