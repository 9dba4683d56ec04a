"""The action of an agent, and the participation rules that it sets for its provider until the next decision.

An action has one level for each head of `HEAD_TABLE`. Masks and logits have one entry for each level, and only this module knows
where: use `mask_index`, `level_count` and `split_heads`.

A provider that hosts a single tier has specialised: it offers its own work of the other tiers, unless forward is "never".
"""

from collections.abc import MutableSequence, Sequence
from typing import Annotated, NamedTuple

import numpy as np

from wwwserve.market.jit import fields_of, hot, jit, record_dtype

TIER_NAMES = ("priority", "default", "flex")
"""Service tiers of requests, the most urgent first."""
TIERS = len(TIER_NAMES)
ACTION_VERSION = 2
NO_LIMIT = 1e9
ACCEPT_LEVELS = ("none", *TIER_NAMES, "all")
"""Values of the accept level: which tiers of others' work a provider accepts."""
ALL_TIERS = len(ACCEPT_LEVELS) - 1
FORWARD_LEVELS = (NO_LIMIT, 1.0, 0.7, 0.4, 0.0)
"""Offer own work whose forecast completion here exceeds this share of its remaining time (NO_LIMIT = never, 0 = always)."""
COMMIT_LEVELS = (0.1, 0.2, 0.4, 0.7, 1.0)
"""Shares of the engine's places."""
LEVELS = len(ACCEPT_LEVELS)
assert len(FORWARD_LEVELS) == len(COMMIT_LEVELS) == LEVELS, (
    f"market/action.py: {TIERS} service tiers make {LEVELS} levels of accept; give FORWARD_LEVELS and COMMIT_LEVELS as many"
)
NOOP = (0, 0, 0)
"""Host nothing, never forward: the only action of a provider that is offline."""
PRICE_LEVELS = (0.6, 1.1, 2.0, 3.6, 6.5)
"""Markups on the cost of a request at full goodput, unless a market sets its own."""
MAX_PRICE_LEVELS = 64
MARKUP_S = 70.0
"""Default time constant with which the markup follows the level of price: a quarter of the way in 20 s."""
FIXED_PRICE = 2
"""The level of price at the start, of an offline provider, and of a policy with three heads: the middle one."""


class Head(NamedTuple):
    name: str
    labels: tuple[str, ...]  # one for each level
    with_quotes: str  # its meaning in a market with quotes
    without_quotes: str | None  # None: such a market lacks the head


HEAD_TABLE = (
    Head(
        "accept",
        ACCEPT_LEVELS,
        with_quotes="quote for peers' requests of this tier",
        without_quotes="accept peers' requests of this tier",
    ),
    Head(
        "forward",
        ("never", *(f"{share:g}" for share in FORWARD_LEVELS[1:-1]), "always"),
        with_quotes="how readily own requests are delegated to the peer that quotes lowest",
        without_quotes="offer a request to peers if it needs more than this share of its time left",
    ),
    Head(
        "commit",
        tuple(f"{share:.0%}" for share in COMMIT_LEVELS),
        with_quotes="quote while the waiting queue is at most this share of the places",
        without_quotes="accept a request if it fits, with all running and waiting ones, into this share of the places",
    ),
    Head(
        "price",
        tuple(f"{markup:g}" for markup in PRICE_LEVELS),
        with_quotes="markup on the cost of a request",
        without_quotes=None,
    ),
)
"""Price comes last: only the open market has it, and sets its number of levels. Every other head has LEVELS levels."""
ACCEPT, FORWARD, COMMIT, PRICE = range(len(HEAD_TABLE))
OPEN_ACTION_NAMES = tuple(head.name for head in HEAD_TABLE)
ACTION_NAMES = OPEN_ACTION_NAMES[:PRICE]
"""The heads that every market has."""
ACTION_NVEC = tuple(len(head.labels) for head in HEAD_TABLE[:PRICE])
MASK_SIZE = sum(ACTION_NVEC)


@hot
def mask_index(head: int, level: int) -> int:
    """The position of a level in a mask or in logits."""
    return head * LEVELS + level


def mask_indices(actions: np.ndarray) -> np.ndarray:
    """The `mask_index` of every level in actions of shape (..., heads)."""
    indices: np.ndarray = LEVELS * np.arange(actions.shape[-1]) + actions
    return indices


@hot
def level_count(head: int, width: int) -> int:
    """The number of levels that a head has in a mask or logits of this width; 0 for price where there is none."""
    return width - MASK_SIZE if head == PRICE else LEVELS


def mask_width(price_count: int) -> int:
    return MASK_SIZE + price_count


@hot
def has_price_head(actions: np.ndarray) -> bool:
    """Whether actions of shape (rows, heads) set a price."""
    heads: int = actions.shape[1]
    return heads > PRICE


def without_price_head(masks: np.ndarray) -> np.ndarray:
    return masks[:, :MASK_SIZE]


def with_price_head(masks: np.ndarray, price_count: int) -> np.ndarray:
    """Extend masks by levels of price, all of them allowed."""
    return np.pad(masks, ((0, 0), (0, price_count)), constant_values=1)


def head_sizes(width: int) -> tuple[int, ...]:
    """The number of levels of each head in a mask or logits of this width."""
    return (*ACTION_NVEC, width - MASK_SIZE) if width > MASK_SIZE else ACTION_NVEC


def split_heads(rows: np.ndarray, sizes: Sequence[int]) -> list[np.ndarray]:
    """Split masks or logits, (..., sum of sizes), into a view for each head."""
    return [rows[..., head * LEVELS : head * LEVELS + size] for head, size in enumerate(sizes)]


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
    commit: float  # share of places that limits others' work: see HEAD_TABLE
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
def write_mask(mask: MutableSequence[int], offset: int, online: int, credit_micro: int, price_micro: int) -> None:
    """Write the MASK_SIZE entries of an action mask at `offset`: 1 = possible.

    An offline provider may only idle; one without credit for a request cannot forward.
    """
    for k in range(MASK_SIZE):
        mask[offset + k] = online
    mask[offset + ACCEPT * LEVELS] = 1
    mask[offset + FORWARD * LEVELS] = 1
    mask[offset + COMMIT * LEVELS] = 1
    if credit_micro < price_micro:
        for level in range(1, LEVELS):
            mask[offset + FORWARD * LEVELS + level] = 0


@jit
def replace_masked(masks: np.ndarray, actions: np.ndarray, replaced: np.ndarray) -> None:
    """Replace masked levels by the lowest allowed one, in place, and write for each row whether it has changed."""
    for row in range(actions.shape[0]):
        replaced[row] = False
        for head in range(actions.shape[1]):
            count = level_count(head, masks.shape[1])
            level = actions[row, head]
            if 0 <= level < count and masks[row, head * LEVELS + level] == 0:
                level = 0
                while level < count and masks[row, head * LEVELS + level] == 0:
                    level += 1
                actions[row, head] = level
                replaced[row] = True


@jit
def first_illegal_action(masks: np.ndarray, actions: np.ndarray) -> int:
    """Index of the first row whose action is out of range or masked, -1 when there is none."""
    for row in range(actions.shape[0]):
        for head in range(actions.shape[1]):
            level = actions[row, head]
            if not 0 <= level < level_count(head, masks.shape[1]) or masks[row, head * LEVELS + level] == 0:
                return row
    return -1
