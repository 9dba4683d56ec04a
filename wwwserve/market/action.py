"""The action of an agent, and the participation rules that it sets for its provider until the next decision.

    accept    the service tier that the provider hosts for others: none, priority, default, flex, all
    forward   the provider offers own work to others when its forecast completion here exceeds this share of its remaining time
    commit    the provider accepts others' work while the engine, own work included, is less full than this share
    price     in the open market only: the markup towards which the provider's own moves

A provider that hosts a single tier has specialised: it offers its own work of the other tiers, unless forward is "never".
"""

from typing import Annotated

import numpy as np

from wwwserve.market.jit import fields_of, jit, record_dtype

TIER_NAMES = ("priority", "default", "flex")
"""Service tiers of requests, the most urgent first."""
TIERS = len(TIER_NAMES)
ACTION_VERSION = 2
ACTION_NAMES = ("accept", "forward", "commit")
NO_LIMIT = 1e9
ACCEPT_LEVELS = ("none", *TIER_NAMES, "all")
"""Values of the accept level: which tiers of others' work a provider accepts."""
ALL_TIERS = len(ACCEPT_LEVELS) - 1
FORWARD_LEVELS = (NO_LIMIT, 1.0, 0.7, 0.4, 0.0)
"""Offer own work whose forecast completion here exceeds this share of its remaining time (NO_LIMIT = never, 0 = always)."""
COMMIT_LEVELS = (0.1, 0.2, 0.4, 0.7, 1.0)
"""Take others' work while fewer than this share of the engine's places are taken."""
LEVELS = len(ACCEPT_LEVELS)
assert len(FORWARD_LEVELS) == len(COMMIT_LEVELS) == LEVELS, (
    f"market/action.py: {TIERS} service tiers make {LEVELS} levels of accept; give FORWARD_LEVELS and COMMIT_LEVELS as many"
)
ACTION_NVEC = (LEVELS, LEVELS, LEVELS)
MASK_SIZE = sum(ACTION_NVEC)
NOOP = (0, 0, 0)
"""Host nothing, never forward: the only action of a provider that is offline."""
PRICE_LEVELS = (0.6, 1.1, 2.0, 3.6, 6.5)
"""Markups on the cost of a request at full goodput, unless a market sets its own."""
MAX_PRICE_LEVELS = 64
MARKUP_S = 70.0
"""Default time constant with which the markup follows the level of price: a quarter of the way in 20 s."""
FIXED_PRICE = 2
"""The level of price at the start, of an offline provider, and of a policy with three heads: the middle one."""
OPEN_ACTION_NAMES = (*ACTION_NAMES, "price")
OPEN_MASK_SIZE = MASK_SIZE + LEVELS


def head_sizes(width: int) -> tuple[int, ...]:
    """The number of levels of each head in a mask or logits of this width."""
    return (*ACTION_NVEC, width - MASK_SIZE) if width > MASK_SIZE else ACTION_NVEC


def by_head(rows: np.ndarray) -> np.ndarray:
    """Split masks or logits, (..., width), into (..., heads, most levels); shorter heads are padded with zeros."""
    sizes = head_sizes(rows.shape[-1])
    shape = (*rows.shape[:-1], len(sizes), max(sizes))
    if sizes[-1] == LEVELS:
        return rows.reshape(shape)
    heads = np.zeros(shape, rows.dtype)
    for head, size in enumerate(sizes):
        heads[..., head, :size] = rows[..., head * LEVELS : head * LEVELS + size]
    return heads


@jit
def middle_price(count: int) -> int:
    """FIXED_PRICE in a market with `count` levels of price."""
    return count // 2


class Participation:
    hosts: Annotated[list[int], TIERS]  # 1: takes others' work of this tier
    forward_above: Annotated[list[float], TIERS]  # offer own work when forecast completion > this x remaining time, by tier
    commit: float  # share of places up to which others' work is taken
    stake_target_micro: int  # < 0: collateral for the places committed
    usage_target: float  # offer when KV use >= this
    accept_usage: float  # accept only when KV use < this
    accept_queue: int  # accept only when own queue is no longer than this
    p_offload: float  # chance to offer when the rules above say so
    p_accept: float  # chance to accept when the rules above say so
    p_queue: float  # probability to run a request locally that was not offered; otherwise it is held and reconsidered


PARTICIPATION_FIELDS = fields_of(Participation)
PARTICIPATION = record_dtype(**PARTICIPATION_FIELDS)
_ANY_QUEUE = 1 << 40


@jit
def apply_levels(posted, accept, forward, commit):
    """Write the participation rules that three action levels stand for, in place.

    posted                    a record with the fields of PARTICIPATION
    accept, forward, commit   levels in [0, 5)
    """
    specialises = 0 < accept < ALL_TIERS and forward > 0
    for tier in range(TIERS):
        hosted = accept in (ALL_TIERS, tier + 1)
        posted.hosts[tier] = 1 if hosted else 0
        posted.forward_above[tier] = 0.0 if specialises and not hosted else FORWARD_LEVELS[forward]
    posted.commit = COMMIT_LEVELS[commit]
    posted.stake_target_micro = -1
    posted.usage_target = NO_LIMIT
    posted.accept_usage = NO_LIMIT
    posted.accept_queue = _ANY_QUEUE
    posted.p_offload = 1.0
    posted.p_accept = 1.0
    posted.p_queue = 1.0


@jit
def apply_paper_rules(posted, terms, usage, engine_waiting, queued):
    """Write WWW.Serve's published rules, in place: thresholds, frequencies and automatic stake.

    usage            share of KV blocks in use
    engine_waiting   requests waiting inside the engine
    queued           requests in the provider's own queue
    source           www_serve/core_node.py and credit_ledger.py of the released code: stake is 4/3/2/1 credits at <= 25/50/75/100 %
                     of the target use, 0 above it or with a waiting engine, less 2 with an own queue, never below 0
    """
    score = 0
    target = terms.paper_usage_target
    if engine_waiting == 0 and usage <= target:
        score = 4
        if usage > 0.25 * target:
            score -= 1
        if usage > 0.50 * target:
            score -= 1
        if usage > 0.75 * target:
            score -= 1
    if queued > 0:
        score = max(score - 2, 0)
    for tier in range(TIERS):
        posted.hosts[tier] = 1
        posted.forward_above[tier] = NO_LIMIT
    posted.commit = NO_LIMIT
    posted.stake_target_micro = score * 1_000_000
    posted.usage_target = target
    posted.accept_usage = target
    posted.accept_queue = 0
    posted.p_offload = terms.paper_offload
    posted.p_accept = terms.paper_accept
    posted.p_queue = terms.paper_queue


@jit
def write_mask(mask, offset, online, credit_micro, price_micro):
    """Write the 15 entries of an action mask at `offset`: 1 = possible.

    An offline provider may only idle; one without credit for a request cannot forward.
    """
    for k in range(MASK_SIZE):
        mask[offset + k] = online
    mask[offset] = 1
    mask[offset + LEVELS] = 1
    mask[offset + 2 * LEVELS] = 1
    if credit_micro < price_micro:
        for k in range(LEVELS + 1, 2 * LEVELS):
            mask[offset + k] = 0
