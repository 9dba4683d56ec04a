"""Request slots, queues, random streams and the message heap that the handlers of `wwwserve.market.protocol` use.

A world `w` holds tables of records. Providers, requests, duels and peer rows are named by their absolute index in their table;
`w.node[g].first` is the first provider of the network that provider g belongs to.
"""

from typing import Annotated, Any

from wwwserve.market import linked_list
from wwwserve.market.action import TIERS
from wwwserve.market.decoding import EngineRequest
from wwwserve.market.jit import Int8, Int32, dtype_of, hot, jit
from wwwserve.market.market_config import MAX_QUOTES
from wwwserve.market.rng import uniform

NONE = -1
NEVER = float("inf")
EXCLUDED = 12
"""Most providers that are excluded from the next draw: peers that got an offer, and the origin."""

RNG_STREAMS = 8
GAP, LENGTH, BURST, MARKET, GOSSIP, CHURN, SETUP, EPISODE = range(RNG_STREAMS)
"""Random streams of each provider, one for each purpose, so that demand does not depend on decisions."""

FREE, QUEUED, OFFERED, RESERVED, REMOTE, RUNNING, RETURNING, LOST = range(8)
"""State of a request: slot unused; in a provider's queue; on offer; accepted here, content to come; at its executor; in an engine;
answer, or word that there is none, under way; executor crashed."""
USER, DUPLICATE, JUDGE = range(3)
"""Kind of a request: a user's, the second copy of a duelled one, a judge's."""
HONEST, CARELESS, WRONG = range(3)
"""How a request is answered: with full effort, with little and yet right, with little and wrong."""
SPARE = 1
"""Request slots that are reserved for users' requests."""

OFFER, DECLINED, ACCEPTED, OFFER_TIMEOUT, RESULT, DISPATCH, DUEL_TIMEOUT, START, GIVE_UP = range(9)
"""Kinds of messages. To a peer: a request on offer; work that needs no offer. To the origin: a refusal, an acceptance, silence for
offer_timeout_s, an answer or a vote. To oneself: a duel's time is over; an observed engine is to run a request; an own request is
given up."""
ASK_QUOTES, QUOTES = 9, 10
"""To the bidders of a request: what would it cost? To its origin: all have answered, or quote_timeout_s is over."""
WAKE = 11
"""To oneself: an observed engine can take the next request after the seconds in the content."""


class Limits:
    providers: int  # of a network
    events: int  # message slots of a network
    duels: int  # duel slots of a network
    regions: int


LIMITS = dtype_of(Limits)


class Network:
    key: int  # of all random numbers
    free_head: int  # unused request slots
    free: int
    events: int  # messages under way
    order: int  # messages sent so far
    duels: int
    max_prompt: int  # KV tokens of the smallest engine: every request fits in it, so that any provider can execute it


NETWORK = dtype_of(Network)


class Request(EngineRequest):
    arrival_s: float
    deadline_s: float
    offered_s: float  # when it was offered for the last time
    held_micro: int  # in escrow for it, or promised where there is no escrow
    origin: Int32
    executor: Int32
    incarnation: Int32  # of the executor when it took the work
    duel: Int32
    generation: Int32  # of the duel
    state: Int8
    kind: Int8
    tier: Int8  # service tier, 0 = the most urgent
    slot: Int8  # of the judge
    waited: Int8  # has stood in its origin's queue before
    placed: Int8  # 1: the provider decided to run it locally
    asked: Int8  # peers asked in this offer
    careless: Int8  # HONEST, or how the executor answers with little effort, in simulations that allow it
    spared_tokens: Int32  # of the answer, by that
    spared_forecast: Int32
    excluded_count: Int8
    excluded: Annotated[list[Int32], EXCLUDED]  # peers that are not asked (again)
    ttft_slo_s: float  # objective for the time to its first token; 0 = none
    tpot_slo_s: float  # and for the mean time per further token
    warm_host: Int32  # executor of its session's turn before, if it has shared_tokens
    bidders: Int32  # peers asked for a quote; 0 = offers go to drawn peers
    bidder: Annotated[list[Int32], MAX_QUOTES]
    bidder_offers: Annotated[list[Int32], MAX_QUOTES]  # that each had got from the origin when it was asked
    quote: Annotated[list[float], MAX_QUOTES]
    own_cost: float  # of keeping the request: only cheaper peers get an offer
    quoted: float  # by the peer that got the last offer, without its ask
    ask: Annotated[list[float], MAX_QUOTES]  # credits, for the forecast tokens; a part of each quote in the open market
    undiscounted: Annotated[list[float], MAX_QUOTES]  # the part of each ask that counts in full: congestion and overcharge
    own_price: float  # what the origin's own ask adds to `own_cost`
    agreed: float  # ask of the peer that got the last offer
    surplus: float  # credits by which that peer is cheaper than the next best choice
    max_tokens: Int32  # of its answer
    wants_formula: Int8  # 1: its origin or a bidder has no learned quote
    # only under admission control
    set_back: Int8  # 1: it can no longer be in time
    start_by_s: float  # when it is set back; after that, when it stops yielding
    stall_s: float  # time of its prefill
    work_s: float  # and of all its work
    key_requests: Int32  # open requests of its API key when it arrived; 0 = it has none
    admitted_s: float
    first_batch: Int32  # requests in the engine then; 0 = not recorded
    first_kv_tokens: Int32
    prefilled: float  # `Provider.prefilled` then
    unread_tokens: Int32  # its part of `Provider.unread_tokens`
    decoding_s: float  # measured since its prefill
    decoded: float  # tokens of one sequence in that time
    # only on a node; its other sizes are sums over all sequences
    extra_sequences: Int32  # beyond the first, from `n` and from a batch of prompts
    extra_samples: Int32  # `n` - 1: further sequences that read each prompt


REQUEST_STATE = dtype_of(Request)


class Message:
    time_s: float
    order: Int32
    kind: Int32
    request: Int32
    peer: Int32
    content: float


MESSAGE = dtype_of(Message)


@jit
def next_uniform(w, g, stream):
    """The next random number of provider g in one of its streams: a uniform in (0, 1)."""
    node = w.node[g]
    draw = node.draws[stream]
    node.draws[stream] = draw + 1
    return uniform(w.net[node.network].key, node.first_stream + stream, draw)


@jit
def delay_s(w, g, peer):
    """One-way network delay (s) from provider g to a peer; none is added where the network is real (no regions)."""
    regions = w.setting[0].regions
    return w.delay[w.node[g].region * regions + w.node[peer].region] if regions > 0 else 0.0


@jit
def alloc_request(w: Any, n: int, keep: int) -> int:
    """Take a request slot of network n, or NONE when no more than `keep` are free."""
    net = w.net[n]
    r = NONE
    if net.free > keep:
        r = net.free_head
        net.free_head = linked_list.remove(w.request, r, NONE, r)
        net.free -= 1
        w.request[r].duel = NONE
        w.request[r].held_micro = 0
        w.request[r].tier = 0
        w.request[r].waited = w.request[r].set_back = w.request[r].first_batch = w.request[r].key_requests = 0
        w.request[r].stall_s = 0.0
        w.request[r].bidders = w.request[r].wants_formula = 0
        w.request[r].extra_sequences = w.request[r].extra_samples = 0
        w.request[r].session = w.request[r].shared_tokens = 0
        w.request[r].ttft_slo_s = w.request[r].tpot_slo_s = 0.0
        w.request[r].careless = HONEST
        w.request[r].spared_tokens = 0
        w.request[r].spared_forecast = 0
        w.request[r].offered_s = -NEVER
    return r


@jit
def free_request(w, n, r):
    """Free a request slot, and unlink it from its duel."""
    net = w.net[n]
    k = w.request[r].duel
    if k != NONE and w.duel[k].request == r and w.duel[k].generation == w.request[r].generation:
        w.duel[k].request = NONE
    w.request[r].state = FREE
    net.free_head = linked_list.insert(w.request, net.free_head, NONE, r)
    net.free += 1


@jit
def _earlier(a, b):
    return a.time_s < b.time_s or (a.time_s == b.time_s and a.order < b.order)


@jit
def _write(target, time_s, order, kind, request, peer, content):
    target.time_s = time_s
    target.order = order
    target.kind = kind
    target.request = request
    target.peer = peer
    target.content = content


@jit
def _copy(target, source):
    _write(target, source.time_s, source.order, source.kind, source.request, source.peer, source.content)


@jit
def send(w, n, time_s, kind, request, peer, content=0.0):
    """Schedule a message of network n for `time_s`. Messages with equal times keep the order of sending.

    content   a number that the message carries beside its request, such as a price
    """
    net = w.net[n]
    slots = w.setting[0].events
    assert net.events < slots
    base = n * slots
    position = net.events
    net.events += 1
    order = net.order
    net.order += 1
    while position > 0:
        parent = (position - 1) >> 1
        if w.event[base + parent].time_s <= time_s:
            break
        _copy(w.event[base + position], w.event[base + parent])
        position = parent
    _write(w.event[base + position], time_s, order, kind, request, peer, content)


@hot
def pop_message(w, n):
    """Remove and return the earliest message of network n."""
    net = w.net[n]
    base = n * w.setting[0].events
    net.events -= 1
    last = w.event[base + net.events]
    position = 0
    while True:
        child = 2 * position + 1
        if child >= net.events:
            break
        if child + 1 < net.events and _earlier(w.event[base + child + 1], w.event[base + child]):
            child += 1
        if not _earlier(w.event[base + child], last):
            break
        _copy(w.event[base + position], w.event[base + child])
        position = child
    if position < net.events:
        _copy(w.event[base + position], last)


@jit
def count_queued(node: Any, request: Request, sign: int) -> None:
    """Add a request to the forecast tokens that wait at a provider (1), or subtract it (-1)."""
    node.queued += sign
    if request.set_back == 1:
        node.yielding += sign
        node.tier_set_back[request.tier] += sign
        return
    node.tier_queued[request.tier] += sign
    node.tier_queued_prompt[request.tier] += sign * request.prompt_tokens
    node.tier_queued_output[request.tier] += sign * request.forecast_tokens
    node.tier_queued_stall_s[request.tier] += sign * request.stall_s


@jit
def last_before(node: Any, tier: int, set_back: int) -> int:
    """The request in front of a lane of the queue, or NONE. Each tier has a lane, followed by one for those set back (1)."""
    previous = NONE
    for earlier in range(tier + set_back):
        if node.queue_tail[earlier] != NONE:
            previous = node.queue_tail[earlier]
        if earlier < tier and node.tier_set_back[earlier] > 0:
            previous = node.set_back_tail[earlier]
    return previous


@jit
def _insert(w: Any, g: int, r: int, previous: int) -> None:
    node = w.node[g]
    node.queue_head = linked_list.insert(w.request, node.queue_head, previous, r)
    w.request[r].state = QUEUED
    w.request[r].waited = 1
    count_queued(node, w.request[r], 1)


@jit
def push_queue(w: Any, g: int, r: int) -> None:
    """Put a request into the queue of provider g, behind all of its lane."""
    node, tier = w.node[g], w.request[r].tier
    if w.request[r].set_back == 1:
        _insert(w, g, r, last_before(node, tier + 1, 0))
        node.set_back_tail[tier] = r
    else:
        _insert(w, g, r, last_before(node, tier, 1))
        node.queue_tail[tier] = r


@jit
def push_front(w: Any, g: int, r: int) -> None:
    """Put a request that has waited before back into the queue of provider g, before all of its lane."""
    node, request = w.node[g], w.request[r]
    is_empty = node.tier_set_back[request.tier] == 0 if request.set_back == 1 else node.queue_tail[request.tier] == NONE
    if is_empty:
        push_queue(w, g, r)
    else:
        _insert(w, g, r, last_before(node, request.tier, request.set_back))


@jit
def drop_queue(w: Any, g: int, r: int, previous: int) -> None:
    """Take request r out of the queue of provider g; `previous` stands before it, NONE when r is the head."""
    node = w.node[g]
    request = w.request[r]
    node.queue_head = linked_list.remove(w.request, node.queue_head, previous, r)
    if node.queue_tail[request.tier] == r:
        same_tier = previous != NONE and w.request[previous].tier == request.tier
        node.queue_tail[request.tier] = previous if same_tier else NONE
    elif request.set_back == 1 and node.set_back_tail[request.tier] == r:
        node.set_back_tail[request.tier] = previous
    count_queued(node, request, -1)


@jit
def empty_queue(node: Any) -> None:
    node.queue_head = NONE
    node.queued = node.yielding = 0
    for tier in range(TIERS):
        node.queue_tail[tier] = NONE
        node.tier_queued[tier] = node.tier_set_back[tier] = 0
        node.tier_queued_prompt[tier] = 0
        node.tier_queued_output[tier] = 0
        node.tier_queued_stall_s[tier] = 0.0
