"""The words for why a request went where it did."""

from typing import NamedTuple

from live_bridge.execution.assignment import EXPECTED_LATE, TOO_LATE
from live_bridge.execution.record import OF_PEERS
from live_bridge.scheduler.routing import QUEUE_FULL
from live_bridge.scheduler.state_machine import SET_BACK
from wwwserve.market.quote_function import Kind

QUOTE, LEVELS, PAPER, LIMIT, RULE = "quote", "forward level", "paper's rules", "limit", "fixed rule"
QUOTES: dict[str, str] = {
    Kind.FORMULA: "formula",
    Kind.SHARED: "learned quote",
    Kind.BY_TIER: "learned quote",
    Kind.USER: "own quote function",
    OF_PEERS: "peers' quotes",
}
"""What stands for QUOTE."""


class Reason(NamedTuple):
    decided_by: str | None
    text: str
    limit: str | None = None


REASONS = {
    "undecided": Reason(None, "Peers were asked, and none has taken it so far."),
    # kept without asking
    "no_peer": Reason(RULE, "No peer was alive."),
    "no_seller": Reason(RULE, "No peer was left that has stake, and accepts this tier and model."),
    "no_need_to_ask": Reason(RULE, "No peer was asked: here it was safely in time, and about as fast as on an idle engine."),
    "pinned": Reason(RULE, "It had to stay: an own engine stores its response, or its route goes to no peer."),
    "leaving": Reason(RULE, "The node was leaving its network."),
    "held": Reason(RULE, "It waited in the own queue for the node's next turn to dispatch."),
    "unscheduled": Reason(RULE, "This route goes straight to an own engine."),
    "never_forwards": Reason(LEVELS, "The forward level in force was never."),
    "below_threshold": Reason(LEVELS, "Its forecast here was within the forward level's share of the deadline."),
    "paper_keeps": Reason(PAPER, "The paper's rules kept it, by the KV cache's usage and by chance."),
    # kept after asking
    "cheaper_here": Reason(QUOTE, "No peer had a lower total than this node."),
    "no_quote": Reason(RULE, "No peer gave a usable quote."),
    "offers_failed": Reason(RULE, "No offer to a peer led to a purchase, so it stayed."),
    "make_or_buy": Reason(
        LIMIT, "Buying has cost more than making, so the node bought only to avoid misses.", "capacity.make_or_buy"
    ),
    "no_credit": Reason(LIMIT, "The node had too little credit to pay a peer.", "credit"),
    "over_budget": Reason(LIMIT, "A peer's price did not fit into the budget.", "trade.budget_per_day"),
    "above_max_price": Reason(LIMIT, "A peer asked more than the maximum price.", "trade.max_price"),
    "above_miss_price": Reason(LIMIT, "A peer asked more than the default limit on prices.", "trade.max_price"),
    # forwarded
    "lowest_quote": Reason(QUOTE, "It went to the peer with the lowest total."),
    "next_quote": Reason(QUOTE, "An earlier offer failed, so it went to the peer with the next lowest total."),
    "above_threshold": Reason(LEVELS, "The levels in force forward this tier at such a forecast, so a peer was drawn by stake."),
    "paper_forwards": Reason(PAPER, "The paper's rules offered it to a peer drawn by stake."),
    "drawn": Reason(RULE, "It went to the first able peer that accepted, without a quote."),
    # among own engines
    "lowest_engine": Reason(QUOTE, "Its engine had the lowest quote of the own ones."),
    "only_engine": Reason(RULE, "No other own engine could execute it."),
    "readiest_engine": Reason(RULE, "The other own engines were not serving, or had just failed."),
    "cheapest_engine": Reason(RULE, "No own engine was running, and this one costs least per token."),
    "free_engine": Reason(RULE, "Its engine had room first, and took it from the queue of another."),
    "failover": Reason(RULE, "It left an engine that had failed it, or a similar request."),
    # not executed
    "queue_full": Reason(LIMIT, "Too many requests were waiting.", "limits.max_waiting"),
    "expected_late": Reason(LIMIT, "It was forecast to miss its deadline.", "slo_s"),
    "too_late": Reason(LIMIT, "Its deadline passed while it was waiting.", "slo_s"),
    "set_back": Reason(LIMIT, "It could no longer meet its objectives.", "limits.reject_set_back"),
    "key_tokens": Reason(LIMIT, "Its API key had too few tokens left.", "tokens-per-minute"),
    "insufficient_quota": Reason(LIMIT, "Its API key had used up its budget.", "daily-tokens or monthly-tokens"),
}
NEEDS_PEER = {
    "model_of_peers": "Only peers serve its model.",
    "too_long_here": "It seemed too long for the own engine's context.",
    "not_serving": "No own engine was serving.",
    "late_here": "It risked its deadline here, so idle peers were asked.",
    "failed_here": "An own engine had failed it.",
}
HANDED_OVER = "The default provider had set the levels, since the policy's inputs were far outside its training."
_KEYS = {"": "undecided", QUEUE_FULL: "queue_full", EXPECTED_LATE: "expected_late", TOO_LATE: "too_late", SET_BACK: "set_back"}


def look_up(reason: str) -> tuple[str, Reason]:
    """Take a key of REASONS, or the text of a rejection."""
    key = _KEYS.get(reason, reason)
    return (key, REASONS[key]) if key in REASONS else ("not_executed", Reason(RULE, f"It got no executor: {reason}."))
