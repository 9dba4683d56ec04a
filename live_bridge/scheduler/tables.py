"""What a live node enters into the tables of `market`, and the simulator knows: load of the engine, peers, order of the queue."""

import math
import operator
import string
from collections.abc import Container, Sequence
from itertools import pairwise, takewhile
from typing import Any

from wwwserve.market import linked_list, membership, prefix_cache
from wwwserve.market.action import TIERS
from wwwserve.market.autoscaler.cheapest_set import CANDIDATE
from wwwserve.market.engine_model import BLOCK_TOKENS, ENGINE, NEVER, blocks_for, decode_s, estimate_completion_s, reset_engine
from wwwserve.market.jit import allocate_records
from wwwserve.market.ledger import ACCOUNT
from wwwserve.market.market_config import MarketConfig, to_record
from wwwserve.market.membership import MEMBER
from wwwserve.market.queues import NONE, QUEUED, RETURNING, Request, count_queued, drop_queue, last_before, push_queue
from wwwserve.market.quotes import REPUTATION
from wwwserve.market.tables import World

SELF = 0
"""Index of the node itself among the providers that it knows."""
AGES, AGES_A_ROUND = string.digits + string.ascii_letters, 8
"""Characters for the age of a record in `PeersHeard`, in eighths of a gossip round."""
CAPACITY = ("withdrawn", "token_cost", "goodput_tps")
"""Fields that a provider of an elastic market publishes after membership.POSTED."""
NO_CAPACITY = (0, 0.0, (0.0,) * TIERS)
TRADE = ("markup", "model", "named_model")
"""Fields after those. A node numbers models only by whether its own engine serves them."""
RESERVE = ("rent", "standing", "needed_tps", "miss_floor_tps")
"""The last fields, which nodes of 0.18.0 lack."""
OWN_MODEL, OTHER_MODEL = 1, 2
_MAX_OVERRUN = 1.5
"""Multiple of its forecast up to which an answer that is not streamed is taken to grow. The profile may be too fast."""
_FIELDS = (*membership.POSTED, *CAPACITY, *TRADE, *RESERVE)
_DEFAULTS = (*NO_CAPACITY, 0.0, OWN_MODEL, OWN_MODEL, 0.0, membership.UNRANKED, 0.0, 0.0)
_POSTED = operator.attrgetter(*_FIELDS)


class EngineLoadEstimate:
    """Keeps the ENGINE record of the node up to date: its own requests, plus external load reported by the engine's metrics.

    Missing or late metrics never make an engine look idle: the node's own requests always count.
    """

    def __init__(self, world: World) -> None:
        """Take the tables of a provider without requests."""
        self._world = world
        self.profile = world.profile[0]
        self.is_down = False  # without it the KV cache counts as full, as for a provider without an engine
        self.record = allocate_records(ENGINE, 1)[0]
        reset_engine(self.record, NEVER)
        self.record.observed = 1
        world.engine.append(self.record)
        self.running: dict[int, None] = {}  # request slots, the oldest first
        self._peak = 0  # most own requests in flight since the last metrics
        self._external = 0  # sequences in the engine beyond one for each own request
        self._external_waiting = 0
        self._kv_usage = 0.0
        self._blocks_while_down = 0
        self._is_sum = True  # the record is the sum over own requests, with no external load and none waiting

    @property
    def kv_usage(self) -> float:
        """The used share of the KV cache, also while a paused engine drains and the record counts it as full."""
        blocks = self._blocks_while_down if self.is_down else self.record.blocks_used
        return min(float(blocks / self.profile.kv_blocks), 1.0)

    def list_running(self) -> None:
        """Name the requests in the engine where rules look for them; those that others sent there have no deadline here."""
        heap = self.record.heap
        heap[: self.record.running] = [NONE] * self.record.running
        heap[: len(self.running)] = self.running

    def cached_tokens(self, session: int, claimed: int) -> int:
        """Limit a peer's claim about a cached prompt to what this engine has kept of the session."""
        return min(claimed, BLOCK_TOKENS * prefix_cache.blocks_of(self.record, session))

    def started(self, r: int) -> None:
        """Add request r, which was sent to the engine; the record counts it already."""
        self.running[r] = None
        request = self._world.request[r]
        request.generated = 0
        if request.shared_tokens:
            prefix_cache.take(self.record, request.session)
        self._peak = max(self._peak, len(self.running))
        self._is_sum = self._is_sum and self.record.waiting == 0
        if request.extra_sequences:  # until the next metrics, which show how many of them still run
            self._external += min(request.extra_sequences, max(self.profile.max_num_seqs - self.record.running, 0))
            self.refresh()

    def ended(self, r: int) -> None:
        """Remove request r, which has left the engine."""
        del self.running[r]
        request = self._world.request[r]
        if request.session:
            prefix_cache.evict(self.record, self.record.blocks_used, self.profile.kv_blocks)
            prefix_cache.store(self.record, request.session, blocks_for(request.prompt_tokens + int(request.generated)))
        self._external = max(self._external - request.extra_sequences, self._external_waiting)
        if self._is_sum:
            self._subtract(r)
        else:
            self.refresh()

    def _subtract(self, r: int) -> None:
        """Take request r out of those that the record counts as running."""
        record, request = self.record, self._world.request[r]
        generated = int(request.generated)
        record.running -= 1
        record.kv_tokens -= request.prompt_tokens + generated
        record.blocks_used -= blocks_for(request.prompt_tokens + generated)
        record.remaining_tokens -= max(request.forecast_tokens - generated, 1)

    def read(self, running: int, waiting: int, kv_usage: float) -> None:
        """Apply metrics: requests running and waiting in the engine, and the used share of its KV cache; zeros for stale ones.

        An engine that runs more at once than its profile says can do so again.
        """
        self.profile.max_num_seqs = max(self.profile.max_num_seqs, running)
        self._external = max(running + waiting - self._peak, 0)
        self._external_waiting = min(waiting, self._external)
        self._kv_usage = kv_usage
        self._peak = len(self.running)
        self.refresh()

    def progress(self, span_s: float, generated: dict[int, int]) -> None:
        """Advance by `span_s` (market s): use counted tokens where they are known, else the profile's rate."""
        tokens = span_s / decode_s(self.profile, max(self.record.running, 1), self.record.kv_tokens)
        for r in self.running:
            request = self._world.request[r]
            longest = max(_MAX_OVERRUN * request.forecast_tokens - 1.0, 0.0)
            request.generated = generated.get(r, min(request.generated + tokens, longest))
        self.refresh()

    def unread(self, generated: dict[int, int]) -> list[Request]:
        """Return the streams without a token that were sent after the last one with a token: their prefills are still to come."""
        latest = takewhile(lambda r: not generated.get(r), reversed(self.running))
        return [self._world.request[r] for r in latest if r in generated]

    def refresh(self) -> None:
        """Recompute the record from all requests in flight."""
        record = self.record
        record.running = len(self.running)
        record.kv_tokens = record.blocks_used = record.remaining_tokens = 0
        record.waiting = record.waiting_prompt = record.waiting_output = 0
        for r in self.running:
            request = self._world.request[r]
            generated = int(request.generated)
            record.kv_tokens += request.prompt_tokens + generated
            record.blocks_used += blocks_for(request.prompt_tokens + generated)
            record.remaining_tokens += max(request.forecast_tokens - generated, 1)
        self._is_sum = not self._external and round(self._kv_usage * self.profile.kv_blocks) <= record.blocks_used
        if not self._is_sum:
            self._add_external()
        self._move_overflow()
        if self.is_down:
            self._is_sum = False
            self._blocks_while_down = record.blocks_used
            record.blocks_used = self.profile.kv_blocks

    def _add_external(self) -> None:
        """Add the further sequences of own requests, and external requests, which are estimated to be like the node's own."""
        record = self.record
        running = self._external - self._external_waiting
        requests = [self._world.request[r] for r in self.running]
        if extra := sum(request.extra_sequences for request in requests):
            own = min(extra, running)
            running -= own
            record.running += own
            record.kv_tokens += sum(request.extra_samples * request.prompt_tokens for request in requests) * own // extra
        known = max(record.running, 1)
        prompt = record.kv_tokens // known if record.running else 0
        due = record.remaining_tokens // known if record.running else 0
        record.running += running
        record.kv_tokens += running * prompt
        record.remaining_tokens += running * due
        record.waiting += self._external_waiting
        record.waiting_prompt += self._external_waiting * prompt
        record.waiting_output += self._external_waiting * due
        record.blocks_used = max(record.blocks_used, round(self._kv_usage * self.profile.kv_blocks))

    def _move_overflow(self) -> None:
        """Mark the newest requests as waiting when they exceed the engine's batch size or KV cache."""
        record, profile = self.record, self.profile
        for r in reversed(self.running):
            if record.running <= profile.max_num_seqs and record.blocks_used <= profile.kv_blocks:
                return
            self._is_sum = False
            self._subtract(r)
            request = self._world.request[r]
            record.waiting += 1
            record.waiting_prompt += request.prompt_tokens
            record.waiting_output += max(request.forecast_tokens - int(request.generated), 1)
        record.running = min(record.running, profile.max_num_seqs)
        record.blocks_used = min(record.blocks_used, profile.kv_blocks)

    def set_down(self, is_down: bool) -> None:
        self.is_down = is_down
        self.record.cache_entries = self.record.cache_blocks = 0  # it may have restarted
        self.refresh()


def _with_defaults(posted: Sequence[Any]) -> tuple[Any, ...]:
    return (*posted, *_DEFAULTS[len(posted) - len(membership.POSTED) :])


class PeerTable:
    """What the node knows of all providers, itself first: membership records and accounts by index.

    A peer keeps its index while the node runs.
    """

    def __init__(self, world: World, me: str, terms: MarketConfig) -> None:
        """Start without peers, in the tables of `world`, which grow with their number."""
        self._world = world
        self._terms = terms
        self.ids = [me]
        self.index = {me: SELF}
        self._free: list[int] = []

    def index_of(self, peer: str) -> int:
        """Return the index of `peer`; a new peer counts as dead until its first update."""
        known = self.index.get(peer)
        if known is not None:
            return known
        w = self._world
        if self._free:
            index = self._free.pop()
            self.ids[index] = peer
        else:
            index = len(self.ids)
            self.ids.append(peer)
            w.row.extend(allocate_records(MEMBER, 1))
            w.reputation.extend(allocate_records(REPUTATION, 1))
            w.account.extend(allocate_records(ACCOUNT, 1))
            w.stake_sums.append(0)
            w.candidate.extend(allocate_records(CANDIDATE, 1))
            w.row[index].status = membership.DEAD
            w.setting[0].providers = len(self.ids)
            w.terms[:] = to_record(self._terms, len(self.ids))
        self.index[peer] = index
        return index

    def is_member(self, peer: str) -> bool:
        """Return whether a peer has an account that is not empty."""
        return sum(self.balances(peer)) > 0

    def balances(self, peer: str) -> tuple[int, int, int, int]:
        """Return credit, stake, unbonding stake and escrow as last read from the ledger; zeros without an account."""
        index = self.index.get(peer)
        if index is None:
            return 0, 0, 0, 0
        account = self._world.account[index]
        return account.credit_micro, account.stake_micro, account.unbonding_micro, account.escrow_micro

    def update_balances(self, rows: Sequence[Sequence[Any]]) -> None:
        """Apply balances from the ledger: (id, credit, stake, unbonding, escrow)."""
        for owner, credit, staked, unbonding, escrow in rows:
            account = self._world.account[self.index_of(owner)]
            account.credit_micro, account.stake_micro = credit, staked
            account.unbonding_micro, account.escrow_micro = unbonding, escrow

    def merge(self, rows: Sequence[Sequence[Any]], now: float) -> None:
        """Merge peer updates: records as in `PeersUpdated`."""
        update = allocate_records(MEMBER, 1)[0]
        for peer, version, age_s, *posted in rows:
            index = self.index_of(peer)
            if index == SELF:
                continue
            update.version, update.heartbeat_s = version, now - age_s
            for name, value in zip(_FIELDS, _with_defaults(posted), strict=True):
                setattr(update, name, value)
            membership.merge(self._world.row[index], update, now)

    def split_news(self, rows: Sequence[list[Any]]) -> tuple[list[list[Any]], str]:
        """Split records as in `PeersUpdated` into those with new content, and the ages of the others as in `PeersHeard`."""
        changed, ages = [], [" "] * len(self.ids)
        for row in rows:
            peer, version, age_s, *posted = row
            index, age = self.index.get(peer, SELF), round(AGES_A_ROUND * age_s / self._terms.gossip_s)
            known = self._world.row[index]
            if index != SELF and version > known.version and age < len(AGES) and _with_defaults(posted) == _POSTED(known):
                ages[index] = AGES[age]
            else:
                changed.append(row)
        return changed, "".join(ages).rstrip()

    def refresh(self, ages: str, now: float) -> None:
        """Record heartbeats without new content: ages as in `PeersHeard`."""
        for row, age in zip(self._world.row, ages, strict=False):
            if age != " ":
                row.status, row.changed_s = membership.ALIVE, now
                row.heartbeat_s = now - AGES.index(age) * self._terms.gossip_s / AGES_A_ROUND

    def suspect(self, peer: str, now: float) -> None:
        """Record that `peer` did not answer."""
        if peer in self.index:
            membership.suspect(self._world.row[self.index[peer]], now)

    def leave(self, peer: str, now: float) -> None:
        """Record that `peer` has announced its leave; it is never suspected first."""
        if peer in self.index:
            row = self._world.row[self.index[peer]]
            row.status, row.changed_s = membership.DEAD, now

    def evict(self, peer: str) -> None:
        """Free the index of a dead peer without an account."""
        index = self.index.get(peer, SELF)
        if index == SELF or self._world.row[index].status != membership.DEAD or self.is_member(peer):
            return
        del self.index[peer]
        self.ids[index] = ""
        self._world.row[index] = allocate_records(MEMBER, 1)[0]
        self._world.row[index].status = membership.DEAD
        self._world.account[index] = allocate_records(ACCOUNT, 1)[0]
        self._world.reputation[index] = allocate_records(REPUTATION, 1)[0]
        self._free.append(index)

    def with_status(self, status: int) -> list[str]:
        """Return the ids of peers that are ALIVE, SUSPECT or DEAD (market/membership.py)."""
        rows = self._world.row
        return [peer for peer, index in self.index.items() if index != SELF and rows[index].status == status]


class FairQueue:
    """Start-time fair queueing (Goyal, Vin and Cheng, 1996) among the API keys that share a service tier. All times are in tokens.

    A request's tag is the virtual time at which its key has used what it got before. The lowest tag is served first.
    """

    highest = math.inf  # no tag is above it

    def __init__(self) -> None:
        self.tags: dict[int, float] = {}  # by request slot
        self._now = 0.0  # the highest tag that was served
        self._used: dict[str, float] = {}  # virtual time at which a key has used all that it has asked for
        self._expected: dict[int, tuple[str, float]] = {}  # key and expected tokens, by request slot
        self.open_requests: dict[str, int] = {}  # by key

    def key_and_tokens(self, r: int) -> tuple[str, float]:
        return self._expected[r]

    def open_requests_of(self, r: int) -> int:
        """Count the open requests of a request's key; 0 if it has no key."""
        return self.open_requests[self._expected[r][0]] if r in self.tags else 0

    def arrive(self, r: int, key: str, tokens: float) -> None:
        """Tag request `r` of a key, which is expected to use `tokens`."""
        self.tags[r] = max(self._now, self._used.get(key, 0.0))
        self.highest = max(self.highest, self.tags[r]) if len(self.tags) > 1 else self.tags[r]
        self._used[key] = self.tags[r] + tokens
        self.open_requests[key] = self.open_requests.get(key, 0) + 1
        self._expected[r] = key, tokens

    def start(self, r: int) -> None:
        """Record that a request is served: a key that has been idle gets no credit for that time."""
        if r in self.tags:
            self._now = max(self._now, self.tags[r])

    def end(self, r: int, tokens: int) -> None:
        """Charge the key for the tokens that a request has used."""
        if r in self.tags:
            del self.tags[r]
            self.open_requests[self._expected[r][0]] -= 1
            key, expected = self._expected.pop(r)
            self._used[key] += tokens - expected


def dequeue(w: Any, r: int) -> None:
    previous = linked_list.find_previous(w.request, w.node[SELF].queue_head, r)
    drop_queue(w, SELF, r, previous)


def order_deferred(w: World, shares: Sequence[FairQueue], deferred_shares: Sequence[FairQueue], now: float) -> None:
    """Sort each tier's deferred requests: those past their deadline, local users fairly by API key, then peers.

    They have fair queues of their own, since timely requests start out of order and move the virtual time far ahead.
    """
    node, request = w.node[SELF], w.request
    for tier, deferred in enumerate(deferred_shares):
        if not (node.needs_evidence and node.tier_set_back[tier]):
            continue
        previous = last_before(node, tier, 1)
        r = node.queue_head if previous == NONE else request[previous].next
        ranks = {}
        for _ in range(node.tier_set_back[tier]):
            if r not in deferred.tags and r in shares[tier].tags:
                deferred.arrive(r, *shares[tier].key_and_tokens(r))
            ranks[r] = request[r].deadline_s >= now, request[r].origin != SELF, deferred.tags.get(r, 0.0)
            r = request[r].next
        lane = sorted(ranks, key=ranks.__getitem__)
        node.set_back_tail[tier] = lane[-1]
        for before, after in pairwise([previous, *lane, r]):
            if before == NONE:
                node.queue_head = after
            else:
                request[before].next = after


def push_fairly(w: Any, r: int, tags: dict[int, float]) -> None:
    """Put a request into the queue before the first one of its tier that has a higher tag."""
    node, record = w.node[SELF], w.request[r]
    previous = last_before(node, record.tier, 0)
    following = node.queue_head if previous == NONE else w.request[previous].next
    last = last_before(node, record.tier, 1)
    while previous != last and tags.get(following, 0.0) <= tags[r]:
        previous, following = following, w.request[following].next
    if previous == last:
        push_queue(w, SELF, r)
        return
    node.queue_head = linked_list.insert(w.request, node.queue_head, previous, r)
    record.state = QUEUED
    count_queued(node, record, 1)


def drop_late(w: Any, answer_tokens: list[float], now: float, only: int, patient: Container[int] = ()) -> list[tuple[int, float]]:
    """Drop own requests that would miss their deadline, so that the engine works for those that can meet it.

    answer_tokens   mean length of answers by service tier: most clients state a limit that their answers never reach
    only            the only request to consider, or NONE for all
    patient         requests without a deadline
    returns         the requests, and by how much they would be late (s)
    """
    node, engine, dropped = w.node[SELF], w.engine[SELF], []
    mean = sum(map(operator.mul, node.tier_running, answer_tokens)) / max(sum(node.tier_running), 1)  # of those in the engine
    remaining, output = min(engine.remaining_tokens, engine.running * mean), min(engine.waiting_output, engine.waiting * mean)
    ahead, prompt = engine.waiting, engine.waiting_prompt
    previous, r = NONE, node.queue_head
    while r != NONE:
        record, late_s = w.request[r], 0.0
        if record.set_back:  # these wait until their deadline
            previous = node.set_back_tail[record.tier]
            r = w.request[previous].next
            continue
        following, size = record.next, (record.prompt_tokens, min(record.forecast_tokens, answer_tokens[record.tier]))
        has_awaited_start = w.terms[0].wait_for_start and record.arrival_s < node.ready_s
        if record.origin == SELF and only in {NONE, r} and r not in patient and not has_awaited_start:
            load = engine.running, engine.kv_tokens, remaining, ahead, prompt, output
            late_s = now + estimate_completion_s(w.profile[SELF], *load, *size) - record.deadline_s
        if late_s > 0.0:
            drop_queue(w, SELF, r, previous)
            record.state = RETURNING
            dropped.append((r, late_s))
        else:
            previous, ahead, prompt, output = r, ahead + 1, prompt + size[0], output + size[1]
        r = NONE if r == only else following
    return dropped
