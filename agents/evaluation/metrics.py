"""The protocol of all published results, and the metrics of an episode of one network.

Code, W&B, reports and docs use the names defined here. A missing value is `nan`, never 0.
"""

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Literal, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from wwwserve.market.deadlines import meets_token_objectives

if TYPE_CHECKING:
    from wwwserve.envs.scenario import Scenario

Array = NDArray[np.float64]
Direction = Literal["higher", "lower", "neither"]

# The evaluation protocol, which the command line cannot change. Horizon and arrivals are the scenario's own (conf/env); a request
# is judged where its deadline lies inside the horizon. There is no warm-up: runs of the paper begin with empty engines too, and
# live runs must.
PROTOCOL_VERSION = 3
"""Increment when results or the format of their files change."""
FIRST_SEED = 4_000_000
"""Seed of the episodes, which no training may use: network i of this seed plays the same episode for every policy."""
SEEDS = 200
"""Episodes of every policy."""
THRESHOLDS = (0.4, 1.8, 36)
"""SLO thresholds of curves as shares of the scenario's SLO: lowest, highest, how many; 100 s to 450 s by 10 s where it is 250 s."""
TRIM = 0.25
"""Share of the scores that the interquartile mean cuts off at each end."""
RESAMPLES = 2000
"""Of the stratified bootstrap."""
LEVEL = 0.95
"""Share of the resamples that an interval holds."""

UNFINISHED, FINISHED, FAILED = 0, 1, 2
"""`status` of a request."""

OUTCOME_FIELDS = ("origin", "arrival_s", "output_tokens", "latency_s", "ttft_s", "slo_s", "status", "delegated")
"""Fields of a row of outcomes that the metrics read; `latency_s` and `ttft_s` are inf where there is none."""
TIME_BINS = 40
"""Equal parts of an episode for figures over time."""


class Metric(NamedTuple):
    unit: str
    meaning: str
    direction: Direction  # which way is better


METRICS: dict[str, Metric] = {
    "slo_attainment": Metric("share", "requests due in the window that met all their objectives: latency, TTFT, TPOT", "higher"),
    "worst_provider_slo_attainment": Metric("share", "SLO attainment of the users of the worst-served provider", "higher"),
    "goodput_rps": Metric("requests/s", "rate of requests answered within the SLO", "higher"),
    "latency_s_mean": Metric("s", "arrival to last token; an unfinished request counts with its age", "lower"),
    "latency_s_p50": Metric("s", "median latency", "lower"),
    "latency_s_p95": Metric("s", "95th percentile of latency", "lower"),
    "latency_s_p99": Metric("s", "99th percentile of latency", "lower"),
    "ttft_s_mean": Metric("s", "arrival to first token; a request without one counts with its age", "lower"),
    "ttft_s_p99": Metric("s", "99th percentile of TTFT", "lower"),
    "tpot_s_mean": Metric("s/token", "time per output token after the first, over finished answers of 2 tokens or more", "lower"),
    "unfinished_share": Metric("share", "due requests without an answer at the end of the window", "lower"),
    "failed_share": Metric("share", "due requests that were dropped or lost", "lower"),
    "delegated_share": Metric("share", "due requests executed by another provider than their origin", "neither"),
    "offers_declined_share": Metric("share", "offers received that were declined", "neither"),
    "cache_hit_rate": Metric("share", "prompt tokens of conversations that were found in a prefix cache", "higher"),
    "gpu_cost": Metric(
        "share", "dollars spent on engines, over those of running all that are online; elastic markets only", "lower"
    ),
    "engine_starts": Metric("starts", "starts of engines after a release; elastic markets only", "lower"),
    "price": Metric("credits", "mean payment for a request that was sold and answered in time; open market only", "neither"),
    "worst_provider_reward": Metric(
        "reward", "lowest reward of a present provider, without the latency term; open market only", "higher"
    ),
    "best_provider_reward": Metric("reward", "highest reward of a provider, without the latency term; open market only", "higher"),
    "profit": Metric("reward", "credits earned by all providers, less their costs; pricing game only", "higher"),
    "consumer_surplus": Metric("credits", "value of the answers to paying users, less payments and the cost of waiting", "higher"),
    "demand_served": Metric("share", "due requests of paying users that were bought and met their objectives", "higher"),
    "total_surplus": Metric(
        "reward", "`unshaped_welfare` plus consumer surplus at the weight of a credit; pricing game only", "higher"
    ),
    "duels": Metric("duels", "duels that were settled with a winner", "neither"),
    "gini_reward": Metric(
        "0..1", "inequality of what owners have gained: Gini coefficient of their rewards; 0 = all equal", "neither"
    ),
    "gini_wealth": Metric("0..1", "Gini coefficient of credit and stake at the end, including what owners began with", "neither"),
    "welfare": Metric("reward", "sum of all providers' rewards over the episode, without the latency term", "higher"),
    "unshaped_welfare": Metric("reward", "welfare by the weights of `env.reward`, even if a reward function is set", "higher"),
    "price_of_anarchy": Metric(
        "ratio", "welfare of `hindsight`, or else `central`, over that of this market; none with paying users", "lower"
    ),
    "score": Metric(
        "ratio",
        "welfare from `tuned_autoscaler` (0) to `hindsight` (1), or else from `specialist` to `omniscient`; none with paying users",
        "higher",
    ),
    "requests": Metric("requests", "requests due in the window: the denominator of the shares", "neither"),
    "handed_over_share": Metric("share", "decisions that the default provider took; `env.limits.as_trained` only", "neither"),
    "overridden_share": Metric("share", "decisions of the policy that a mask or a limit changed; likewise", "neither"),
    "attainment": Metric("share", "requests in time, of all that were answered or missed within the episode", "higher"),
}
"""Metrics of an episode, in the order in which tables show them."""
RELATIVE = ("price_of_anarchy", "score")
"""Those that a policy has only beside others."""
BUYER_METRICS = ("profit", "consumer_surplus", "demand_served", "total_surplus")
AS_TRAINED_METRICS = ("handed_over_share", "overridden_share")

TRAINING_METRICS: dict[str, Metric] = {
    "agent_steps": Metric("steps", "decisions of all providers so far: the x axis of every training curve", "neither"),
    "agent_steps_per_s": Metric("steps/s", "decisions per second of wall time, learning included", "higher"),
    "reward_mean": Metric("reward", "mean reward of a provider's step; absent providers count", "higher"),
    "reward_attained": Metric("reward", "part of reward_mean for own requests attained", "higher"),
    "reward_missed": Metric("reward", "part of reward_mean for own requests missed (negative)", "higher"),
    "reward_wealth": Metric("reward", "part of reward_mean for the change of own wealth", "higher"),
    "reward_energy": Metric("reward", "part of reward_mean for tokens executed (negative)", "higher"),
    "reward_latency": Metric("reward", "part of reward_mean for the latency of own requests (negative)", "higher"),
    "reward_gpu": Metric("reward", "part of reward_mean for the cost of the own engine (negative); elastic markets only", "higher"),
    "reward_shaping": Metric("reward", "what `env.reward.function` or `drawn_markets` adds to these parts, if set", "higher"),
    "markup": Metric("ratio", "mean markup of the committed engines; open market only", "neither"),
    "mean_price": Metric("credits", "mean payment for a request in the running episodes; open market only", "neither"),
    "trade_share": Metric("share", "answers that were sold, to a peer or a paying user; open market only", "neither"),
    "wall_s": Metric("s", "wall time since training began", "lower"),
}
"""Metrics of a training run, beside those that the learner itself reports."""


def due(arrival_s: Array, slo_s: ArrayLike, horizon_s: float) -> NDArray[np.bool_]:
    """Say which requests have their deadline inside the window [0, horizon_s], so that their outcome is known.

    arrival_s  (requests,)
    slo_s      (requests,), or one threshold for all
    """
    return np.asarray(arrival_s + np.asarray(slo_s) <= horizon_s)


def measure(outcomes: np.ndarray, *, horizon_s: float) -> dict[str, float]:
    """Measure how one network served its users.

    outcomes   (requests,) structured, at least OUTCOME_FIELDS: every request of the network, whatever became of it
    horizon_s  end of the window; requests due later count nowhere, requests that failed count everywhere
    returns    every metric that requests alone give; tpot_s_mean is nan when no due request has finished
    errors     ValueError when no request is due in the window, or a row is not possible
    """
    _check(outcomes, horizon_s)
    inside = due(outcomes["arrival_s"], outcomes["slo_s"], horizon_s)
    if not inside.any():
        raise ValueError(_nothing_due(len(outcomes), horizon_s))
    rows = outcomes.compress(inside)
    answered = rows["status"] == FINISHED
    attained = met_objectives(rows)
    age = horizon_s - rows["arrival_s"]
    latency = np.where(answered, rows["latency_s"], age)
    ttft = np.where(np.isfinite(rows["ttft_s"]), rows["ttft_s"], age)
    origins = np.unique(rows["origin"])
    p50, p95, p99 = np.percentile(latency, (50, 95, 99))
    return {
        "slo_attainment": float(attained.mean()),
        "worst_provider_slo_attainment": min(float(attained[rows["origin"] == origin].mean()) for origin in origins),
        "goodput_rps": _goodput(attained, rows["slo_s"], horizon_s),
        "latency_s_mean": float(latency.mean()),
        "latency_s_p50": float(p50),
        "latency_s_p95": float(p95),
        "latency_s_p99": float(p99),
        "ttft_s_mean": float(ttft.mean()),
        "ttft_s_p99": float(np.percentile(ttft, 99)),
        "tpot_s_mean": _tpot(rows),
        "unfinished_share": float((rows["status"] == UNFINISHED).mean()),
        "failed_share": float((rows["status"] == FAILED).mean()),
        "delegated_share": float((rows["delegated"] != 0).mean()),
        "requests": float(len(rows)),
    }


def measure_market(
    *, wealth: ArrayLike, rewards: ArrayLike, counters: Mapping[str, ArrayLike], unshaped_rewards: ArrayLike | None = None
) -> dict[str, float]:
    """Measure the distribution of wealth, the rewards and the offers of one network's episode.

    wealth    (present providers,) credits at the end; the absent ones come last
    rewards   (providers,) sum over the episode; `unshaped_rewards` likewise, if a reward function has replaced them
    counters  offers_received, offers_declined, duels_won: each (providers,)
    returns   every metric of this kind; offers_declined_share is nan when nothing was offered
    errors    ValueError for a wealth that is not finite
    """
    received, queried = _total(counters["offers_received"]), _total(counters.get("queried_tokens", 0))
    return {
        "offers_declined_share": _total(counters["offers_declined"]) / received if received else math.nan,
        "cache_hit_rate": _total(counters["hit_tokens"]) / queried if queried else math.nan,
        "duels": _total(counters["duels_won"]),
        "gini_reward": gini(np.asarray(rewards)[: np.size(wealth)]),
        "gini_wealth": gini(wealth),
        "welfare": _total(rewards),
        "unshaped_welfare": _total(rewards if unshaped_rewards is None else unshaped_rewards),
    }


def measure_engines(engines: Mapping[str, ArrayLike]) -> dict[str, float]:
    """Measure what the engines of one network's episode cost: (providers,) each as in BatchedMarket.engines, or empty for nan."""
    always_on = _total(engines.get("always_on_dollars", 0))
    return {
        "gpu_cost": _total(engines["dollars"]) / always_on if always_on else math.nan,
        "engine_starts": _total(engines.get("starts", math.nan)),
    }


def measure_trade(trade: Mapping[str, ArrayLike], rewards: Array) -> dict[str, float]:
    """Measure the trade of one network's episode: (providers,) each as in BatchedMarket.trade, and the rewards of those present."""
    sales = _total(trade["sales"])
    return {
        "price": _total(trade["revenue"]) / sales if sales else math.nan,
        "worst_provider_reward": float(rewards.min()),
        "best_provider_reward": float(rewards.max()),
    }


def measure_buyers(outcomes: np.ndarray, scenario: "Scenario", *, profits: Array, welfare: float) -> dict[str, float]:
    """Measure who gains from the paying users of one network's episode; a user waits until its answer or its deadline."""
    if scenario.buyers is None:
        return {}
    rows = outcomes.compress(outcomes["buyer"] == 1)
    served, inside = met_objectives(rows), due(rows["arrival_s"], rows["slo_s"], scenario.horizon_s)
    waited_s = np.minimum(rows["latency_s"], rows["slo_s"])[(rows["seller"] >= 0) & (inside | served)]
    surplus = _total(rows["value"][served]) - _total(rows["price"]) - scenario.buyers.latency_cost * _total(waited_s)
    return {
        "profit": _total(profits),
        "consumer_surplus": surplus,
        "demand_served": float(served[inside].mean()) if inside.any() else math.nan,
        "total_surplus": welfare + scenario.reward.credit * surplus,
    }


def placed(outcomes: np.ndarray, horizon_s: float) -> np.ndarray:
    """Drop the requests of paying users who chose to leave, unless none would be due then.

    The others count at their seller, or as misses of their origin if they were turned away.
    """
    if "buyer" not in (outcomes.dtype.names or ()) or not outcomes["buyer"].any():
        return outcomes
    rows = outcomes.compress((outcomes["buyer"] == 0) | (outcomes["executor"] >= 0))
    rows["origin"] = np.where((rows["buyer"] == 1) & (rows["seller"] >= 0), rows["seller"], rows["origin"])
    longest_s = np.maximum(rows["slo_s"], np.minimum(THRESHOLDS[1] * rows["slo_s"], 0.9 * horizon_s))
    return rows if due(rows["arrival_s"], longest_s, horizon_s).any() else outcomes


def measure_providers(outcomes: np.ndarray, providers: int, *, horizon_s: float) -> dict[str, Array]:
    """Measure how the users of each provider were served, and how many answers it gave.

    outcomes  (requests,) of one network, with `executor` beside OUTCOME_FIELDS
    returns   (providers,) each: slo_attainment and latency_s_mean by origin, nan where none was due; executed by executor
    """
    inside = due(outcomes["arrival_s"], outcomes["slo_s"], horizon_s)
    rows = outcomes.compress(inside)
    answered = rows["status"] == FINISHED
    attained = met_objectives(rows)
    latency = np.where(answered, rows["latency_s"], horizon_s - rows["arrival_s"])
    count = np.bincount(rows["origin"], minlength=providers).astype(np.float64)
    known = np.where(count > 0, count, math.nan)
    executors = outcomes["executor"][(outcomes["status"] == FINISHED) | (outcomes["delegated"] != 0)]  # even if no user got it
    return {
        "slo_attainment": np.bincount(rows["origin"], attained, providers) / known,
        "latency_s_mean": np.bincount(rows["origin"], latency, providers) / known,
        "executed": np.bincount(executors, minlength=providers).astype(np.float64),
    }


def latency_over_time(outcomes: np.ndarray, horizon_s: float) -> Array:
    """Average the latency of the due requests that arrived in each of TIME_BINS equal parts of the episode; nan: none did."""
    rows = outcomes.compress(due(outcomes["arrival_s"], outcomes["slo_s"], horizon_s))
    latency = np.where(rows["status"] == FINISHED, rows["latency_s"], horizon_s - rows["arrival_s"])
    bins = np.minimum((rows["arrival_s"] / horizon_s * TIME_BINS).astype(np.int64), TIME_BINS - 1)
    count = np.bincount(bins, minlength=TIME_BINS).astype(np.float64)
    return np.asarray(np.bincount(bins, latency, TIME_BINS) / np.where(count > 0, count, math.nan))


def attainment_curve(outcomes: np.ndarray, thresholds: ArrayLike, horizon_s: float, *, relative: bool = False) -> Array:
    """Give the SLO attainment as a function of the SLO threshold; each threshold judges the requests due under it.

    thresholds  (thresholds,), seconds; with `relative`, multiples of each request's own SLO
    returns     (thresholds,) in [0, 1]
    errors      ValueError when no request is due under one of them
    """
    _check(outcomes, horizon_s)
    latency = np.where(_is_prompt(outcomes), outcomes["latency_s"], np.inf)
    arrival_s, slo_s = outcomes["arrival_s"].copy(), outcomes["slo_s"].copy()  # contiguous, which is faster
    curve = []
    for threshold in np.asarray(thresholds, np.float64):
        limit = threshold * slo_s if relative else threshold
        inside = due(arrival_s, limit, horizon_s)
        if not inside.any():
            raise ValueError(_nothing_due(len(outcomes), horizon_s, float(threshold) if not relative else None))
        curve.append(np.count_nonzero(inside & (latency <= limit)) / np.count_nonzero(inside))
    return np.array(curve)


def latencies(outcomes: np.ndarray, horizon_s: float) -> Array:
    """Give the latency of every request due in the window, inf where there is no answer: the data of a latency CDF."""
    _check(outcomes, horizon_s)
    rows = outcomes.compress(due(outcomes["arrival_s"], outcomes["slo_s"], horizon_s))
    return np.where(rows["status"] == FINISHED, rows["latency_s"], np.inf)


def gini(values: ArrayLike) -> float:
    """Give the Gini coefficient: half the mean difference of all pairs, over the mean of the absolute values.

    Without negative values, that is the usual one. It is 0 when all are equal, also at 0, and at most (n - 1) / n.

    values  (providers,)
    errors  ValueError for a value that is not finite
    """
    ordered = np.sort(np.asarray(values, np.float64))
    if not ordered.size or not np.isfinite(ordered).all():
        raise ValueError(f"gini: values must be finite, got {ordered[:5].tolist()}")
    total, count = float(np.abs(ordered).sum()), ordered.size
    if total == 0:
        return 0.0
    rank = np.arange(1, count + 1)
    return max(0.0, float(((2 * rank - count - 1) * ordered).sum() / (count * total)))


def _is_prompt(rows: np.ndarray) -> NDArray[np.bool_]:
    """Say which requests were answered within their TTFT and TPOT objectives, if they have any."""
    met: NDArray[np.bool_] = rows["status"] == FINISHED
    if "ttft_slo_s" in (rows.dtype.names or ()):
        met &= meets_token_objectives(
            *(rows[name] for name in ("ttft_s", "latency_s", "output_tokens", "ttft_slo_s", "tpot_slo_s"))
        )
    return met


def met_objectives(rows: np.ndarray) -> NDArray[np.bool_]:
    return np.asarray(_is_prompt(rows) & (rows["latency_s"] <= rows["slo_s"]))


def _total(values: ArrayLike) -> float:
    return float(np.asarray(values, np.float64).sum())


def _goodput(attained: NDArray[np.bool_], slo_s: Array, horizon_s: float) -> float:
    """Sum the attained rates: a request of SLO s is judged only if it arrives in the first horizon_s - s seconds."""
    window = horizon_s - slo_s[attained]
    return float((1.0 / window[window > 0]).sum())


def _tpot(rows: np.ndarray) -> float:
    is_long = (rows["status"] == FINISHED) & (rows["output_tokens"] >= 2)
    latency_s, ttft_s, tokens = (rows[name][is_long] for name in ("latency_s", "ttft_s", "output_tokens"))
    return float(((latency_s - ttft_s) / (tokens - 1)).mean()) if len(tokens) else math.nan


def _nothing_due(count: int, horizon_s: float, threshold_s: float | None = None) -> str:
    limit = "their SLO" if threshold_s is None else f"a threshold of {threshold_s:g} s"
    return f"outcomes: none of {count} requests is due within {horizon_s:g} s under {limit}; use a longer horizon or a shorter SLO"


def _check(outcomes: np.ndarray, horizon_s: float) -> None:
    """Refuse rows that no simulator or node can have produced."""
    missing = [name for name in OUTCOME_FIELDS if name not in (outcomes.dtype.names or ())]
    if missing:
        raise ValueError(f"outcomes: has no field {', '.join(missing)}; expected {', '.join(OUTCOME_FIELDS)}")
    if not (math.isfinite(horizon_s) and horizon_s > 0):
        raise ValueError(f"horizon_s must be a number of seconds > 0, got {horizon_s}")
    for name in ("arrival_s", "latency_s", "ttft_s", "slo_s"):
        column = outcomes[name]
        wrong = np.isnan(column) | (column < 0) | (np.isinf(column) if name in ("arrival_s", "slo_s") else False)
        if wrong.any():
            row = int(np.argmax(wrong))
            raise ValueError(f"outcomes: {name} must be >= 0 seconds, got {column[row]} in row {row}")
    answered = outcomes["status"] == FINISHED
    wrong = (answered & ~np.isfinite(outcomes["latency_s"])) | ~np.isin(outcomes["status"], (UNFINISHED, FINISHED, FAILED))
    if wrong.any():
        row = int(np.argmax(wrong))
        raise ValueError(
            f"outcomes: status {outcomes['status'][row]} does not go with latency {outcomes['latency_s'][row]} s in row {row}"
        )
