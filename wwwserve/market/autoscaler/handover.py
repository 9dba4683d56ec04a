"""What changes when a policy that is served as trained hands over to the market's default provider, or returns.

agents/policies/input_drift.py decides when. The default provider plays as on any node: under the learned reserve.
"""

from wwwserve.market.autoscaler import decide, learned
from wwwserve.market.jit import jit
from wwwserve.market.provider import Provider


@jit
def follow(node: Provider, is_outside: int, now: float) -> None:
    """Call this after a decision. The engine is held, since the reserve of whoever decides next has yet to be sized."""
    if node.handed_over == is_outside:
        return
    node.handed_over = is_outside
    node.sized_s = now - learned.INTERVAL_S
    if not learned.applies(node):
        node.is_learned = 0
    decide.hold(node, now + decide.KEEP_S)
