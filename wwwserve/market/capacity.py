"""How much of the market's demand an engine can serve in time, and what the engines of the peers add to that.

A load of 1 means the same for chats and for long answers: goodput counts prefill, and only batches that meet the objectives.
"""

from collections.abc import Sequence

from wwwserve.market.action import TIERS
from wwwserve.market.decoding import BLOCK_TOKENS, Engine
from wwwserve.market.engine_model import decode_s, prefill_s
from wwwserve.market.jit import hot, jit
from wwwserve.market.membership import ALIVE, Member, serves
from wwwserve.market.profile import EngineProfile
from wwwserve.market.provider import Provider, Shapes, up_to
from wwwserve.market.queues import Request

SHAPE_REQUESTS = 50
"""Requests in the moving averages of their sizes."""
BUDGET = 0.9
"""Share of its objective that a request may spend in the engine."""
TREND_S = 150.0
LOT_SPREAD = 0.2
"""Most by which a provider raises its published cost at random: above the noise in the estimates of equal providers."""


@jit
def budget_of(request: Request) -> float:
    """The time (s) that a request may spend in the engine."""
    budget_s = BUDGET * (request.deadline_s - request.arrival_s)
    if request.tpot_slo_s > 0.0:
        budget_s = min(budget_s, BUDGET * request.tpot_slo_s * request.forecast_tokens)
    return budget_s


@jit
def record_shape(node: Shapes, request: Request) -> None:
    """Record the size and objectives of an own request, or of one that is executed here."""
    tier = request.tier
    node.shape_count[tier] = min(node.shape_count[tier] + 1, SHAPE_REQUESTS)
    weight = 1.0 / node.shape_count[tier]
    node.shape_prompt[tier] += weight * (request.prompt_tokens - node.shape_prompt[tier])
    node.shape_shared[tier] += weight * (request.shared_tokens - node.shape_shared[tier])
    node.shape_output[tier] += weight * (request.forecast_tokens - node.shape_output[tier])
    node.shape_budget_s[tier] += weight * (budget_of(request) - node.shape_budget_s[tier])


@jit
def shorten_memory(shapes: Shapes) -> None:
    """Let the averages follow forecasts that are still changing."""
    for tier in range(TIERS):
        shapes.shape_count[tier] = min(shapes.shape_count[tier], SHAPE_REQUESTS // 10)


@jit
def largest_batch(profile: EngineProfile, prompt: float, own_prefill_s: float, output: float, budget_s: float) -> float:
    """The most such requests, at least one, that fit the KV cache together and end within `budget_s`."""
    each_s = own_prefill_s + output * (profile.token_s + profile.sequence_s + profile.kv_read_s * (prompt + 0.5 * output))
    in_time = (budget_s - output * max(profile.compute_fixed_s, profile.weight_read_s)) / each_s
    return max(min(in_time, profile.max_num_seqs, BLOCK_TOKENS * profile.kv_blocks / (prompt + output)), 1.0)


@jit
def goodput_tps(profile: EngineProfile, prompt: float, shared: float, output: float, budget_s: float) -> float:
    """Output tokens per s of the largest batch of such requests."""
    if profile.max_num_seqs == 0:
        return 0.0
    size = prompt + 0.5 * output
    own_prefill_s = prefill_s(profile, shared, max(prompt - shared, 1.0))
    batch = largest_batch(profile, prompt, own_prefill_s, output, budget_s)
    return float(batch * output / (batch * own_prefill_s + output * decode_s(profile, batch, batch * size)))


@jit
def has_users(node: Provider, tier: int) -> bool:
    """Whether the owner's users have ever used a tier: they may come back after any pause."""
    return node.tier_answers[tier] > 0 or node.tier_rate[tier] > 0.0


@jit
def would_violate_own_slo(
    node: Provider, engine: Engine, profile: EngineProfile, request: Request, outputs: Sequence[float], slo_s: Sequence[float]
) -> bool:
    """Whether one more of the peers' requests would make the batch too slow for local users.

    outputs   tokens of their answers by tier; 0 = the tier needs no protection
    """
    if node.delegated_in <= 0 or max(outputs) == 0.0:
        return False
    added = engine.waiting + node.queued - node.yielding + 1
    step_s: float = decode_s(profile, engine.running + added, engine.kv_tokens + added * request.prompt_tokens)
    step_s += (node.delegated_in + 1) * prefill_s(profile, 0.0, request.prompt_tokens) / max(request.forecast_tokens, 1)
    for tier in range(TIERS):
        if outputs[tier] * step_s > BUDGET * slo_s[tier]:
            return True
    return False


@jit
def estimate(node: Provider, profile: EngineProfile) -> None:
    """Estimate the goodput in each tier, and what a token of the market's mix costs here."""
    mixed = 0.0
    for tier in range(TIERS):
        node.goodput_tps[tier] = node.capacity_tps
        if node.shape_count[tier] > 0:
            cached = max(node.shape_shared[tier], node.hit_share * node.shape_prompt[tier])
            node.goodput_tps[tier] = goodput_tps(
                profile, node.shape_prompt[tier], cached, node.shape_output[tier], node.shape_budget_s[tier]
            )
        mixed += (node.market_demand[tier] + 1.0) * node.goodput_tps[tier]
    node.token_cost = node.cost_per_s * (up_to(node.market_demand, TIERS - 1) + TIERS) / max(mixed, 1e-9)


@jit
def publish(row: Member, node: Provider) -> None:
    """Write what peers need to know of an engine's capacity into its provider's row."""
    row.withdrawn, row.token_cost = node.withdrawn, node.token_cost * node.lot
    node.published_cost = row.token_cost
    row.rent = node.cost_per_s
    row.needed_tps = node.needed_tps
    row.miss_floor_tps = node.miss_floor_tps
    row.standing = node.standing
    row.markup = node.markup
    row.model = node.model
    row.named_model = node.named_model
    for tier in range(TIERS):
        row.goodput_tps[tier] = node.goodput_tps[tier]


@hot
def is_rival(node: Provider, row: Member) -> bool:
    return row.status == ALIVE and serves(row.model, node.model)


@hot
def goodput_of(node: Provider, row: Member, tier: int) -> float:
    """A peer that publishes none is scaled from this engine by the throughput of a full batch."""
    return row.goodput_tps[tier] or node.goodput_tps[tier] * row.capacity_tps / max(node.capacity_tps, 1.0)


@hot
def mixed_goodput(node: Provider, row: Member) -> float:
    """The goodput of a provider for the market's mix of tiers."""
    total = time_s = 0.0
    for tier in range(TIERS):
        total += node.market_demand[tier] + 1e-9
        time_s += (node.market_demand[tier] + 1e-9) / max(goodput_of(node, row, tier), 1e-9)
    return total / time_s


@jit
def survey(node: Provider, rows: Sequence[Member], first_row: int, providers: int, self_index: int, now: float) -> None:
    """Sum up the goodput of the peers."""
    mine = rows[first_row + self_index]
    node.peers_withdrawn = node.peers_cheaper = 0
    node.peers_usage = node.faster_tps = 0.0
    committed = 0.0
    for tier in range(TIERS):
        node.committed_tps[tier] = node.cheaper_tps[tier] = node.cheaper_committed_tps[tier] = 0.0
    for peer in range(providers):
        row = rows[first_row + peer]
        if peer == self_index or not is_rival(node, row):
            continue
        is_cheaper, is_committed = row.token_cost < mine.token_cost, 1 - row.withdrawn
        node.peers_withdrawn += row.withdrawn
        node.peers_cheaper += is_cheaper
        node.peers_usage += is_committed * row.capacity_tps * row.usage
        committed += is_committed * row.capacity_tps
        for tier in range(TIERS):
            goodput = goodput_of(node, row, tier)
            node.committed_tps[tier] += is_committed * goodput
            node.cheaper_tps[tier] += is_cheaper * goodput
            node.cheaper_committed_tps[tier] += is_cheaper * is_committed * goodput
            if tier == 0 and row.pace_s < mine.pace_s:
                node.faster_tps += is_committed * goodput
    node.peers_usage /= max(committed, 1.0)
    weight = min((now - node.trend_s) / min(TREND_S, max(now, 1.0)), 1.0)
    node.trend_s = now
    for tier in range(TIERS):
        node.slow_demand[tier] += weight * (node.market_demand[tier] - node.slow_demand[tier])


@jit
def load(demand_tps: Sequence[float], others_tps: Sequence[float], own_tps: Sequence[float], own_share: float) -> float:
    """The share of their time that other engines, and `own_share` of the own one, need for a demand; all are by tier."""
    total = 0.0
    for tier in range(TIERS):
        total += demand_tps[tier] / (others_tps[tier] + own_share * own_tps[tier] + 1e-3)
    return total
