"""Tables of the results of `python -m benchmarks.served`."""

import numpy as np

from benchmarks.baselines.report import FORMATS, format_means, lead
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.served import standard_error
from wwwserve.agents.evaluation.statistics import Array, cell
from wwwserve.agents.policies.registry import OPEN_POLICY
from wwwserve.games import OPEN

CONTROL = "constant"
AS_TRAINED, WAVES, SLOW, SEAT = "as trained", "waves", "slow", "seat"
TUNED_FOR_SEAT = f"{OPEN.rival}, tuned for the seat"
WITHOUT_LIMIT = ", no make-or-buy"
_HEADLINE = {
    "as trained": ("PPO with the formula", "none"),
    "fallback": ("PPO with the formula", "fallback"),
    "learned": ("PPO with the formula", "learned"),
    OPEN_POLICY: ("shipped provider", "learned"),
    CONTROL: ("constant that releases whenever it may", "learned"),
    "always_on": ("shared GPUs, always on", "none"),
    "local_only": ("no sharing", "none"),
}


def _episodes(results: Found, name: str, metric: str) -> Array:
    """Return (training runs, episodes)."""
    return np.array([played[name][metric] for played in (results["others"], *results["seeds"].values()) if name in played])


def default_table(results: Found) -> str:
    scores = {name: {key: _episodes(results, name, key) for key in FORMATS} for name in _HEADLINE}
    rows = [
        [*label, *format_means(scores[name]), "" if name == CONTROL else cell(lead(scores, name, CONTROL), "+,.0f")]
        for name, label in _HEADLINE.items()
    ]
    return markdown(["default scenario", "reserve", "attainment", "GPU cost", "welfare", "over the constant"], rows)


def providers_table(results: Found) -> str:
    markets = results["markets"]
    names = [name for name in next(iter(markets.values())) if name != CONTROL]
    gains = np.array([[played[name]["gain"] for name in names] for played in markets.values()])
    rows = [
        [market, *(f"{gain.mean():+.3f} ±{standard_error(gain):.3f}" for gain in row)]
        for market, row in zip(markets, gains, strict=True)
    ]
    rows.append(["mean", *(f"{gain:+.3f}" for gain in gains.mean(axis=(0, 2)))])
    return markdown(["gain", *(name.replace("seed_", "seed ") if "seed_" in name else f"`{name}`" for name in names)], rows)


def scores_of(results: Found, market: str, policy: str, limits: str) -> dict[str, Array]:
    """Return metrics as (training runs, episodes), from the results of `python -m benchmarks.served.as_trained`."""
    runs = [row["scores"] for row in results["rows"] if (row["market"], row["policy"], row["limits"]) == (market, policy, limits)]
    return {key: np.array([run[key] for run in runs]) for key in runs[0]}


def _best_rival(results: Found) -> dict[str, Array]:
    """The rival has the limits that a training run chooses for it."""
    return scores_of(results, WAVES, OPEN.rival, results["rival"])


def lead_over_rival(results: Found, policy: str, limits: str) -> str:
    scores = {"own": scores_of(results, WAVES, policy, limits), "rival": _best_rival(results)}
    return cell(lead(scores, "own", "rival"), "+z,.0f")


def owner_gain(results: Found, policy: str) -> str:
    sides = {"own": scores_of(results, SEAT, policy, AS_TRAINED), "rival": _best_rival(results)}
    return cell(lead({name: {"welfare": one["own_reward"]} for name, one in sides.items()}, "own", "rival"), "+z,.0f")


def owner_table(results: Found) -> str:
    rows = []
    for policy in dict.fromkeys(row["policy"] for row in results["rows"] if row["market"] == SEAT):
        name, comma, rest = policy.partition(",")
        rewards = scores_of(results, SEAT, policy, AS_TRAINED)["own_reward"].mean(axis=1)
        rows.append([f"`{name}`{comma}{rest}", " / ".join(f"{one:,.0f}" for one in rewards), owner_gain(results, policy)])
    rows.append([f"the rival, `{OPEN.rival}`", f"{_best_rival(results)['own_reward'].mean():,.0f}", ""])
    return markdown(["in one seat among rivals", "own reward, by training seed", "the owner's gain"], rows)


def as_trained_tables(results: Found) -> str:
    def rows_in(market: str) -> dict[tuple[str, str], dict[str, Array]]:
        keys = ((row["policy"], row["limits"]) for row in results["rows"] if row["market"] == market)
        return {key: scores_of(results, market, *key) for key in keys}

    def handed_over(scores: dict[str, Array]) -> str:
        return f"{scores['handed_over'].mean():.1%}"

    inside = [
        [f"`{policy}`", limits, *format_means(own), lead_over_rival(results, policy, limits), handed_over(own)]
        for (policy, limits), own in rows_in(WAVES).items()
    ]
    outside, gains = [], []
    for market in dict.fromkeys(row["market"] for row in results["rows"] if row["market"] not in {WAVES, SLOW, SEAT}):
        own, constant = rows_in(market).values()
        gains.append((own["welfare"] - constant["welfare"]) / constant["rent"])
        gain = f"{gains[-1].mean():+.3f} ±{standard_error(gains[-1].mean(axis=0)):.3f}"
        outside.append([market, f"{own['attainment'].mean():.2%}", format_means(own)[1], gain, handed_over(own)])
    outside.append(["mean", "", "", f"{np.mean(gains):+.3f}", ""])
    as_trained, fallback = (f"{own['attainment'].mean():.1%}" for own in rows_in(SLOW).values())
    slow = f"{as_trained} as trained, and {fallback} under `fallback`"
    by_seed = " / ".join(f"{one:,.0f}" for one in next(iter(rows_in(WAVES).values()))["welfare"].mean(axis=1))
    return "\n\n".join(
        [
            markdown(["in `waves`", "limits", "attainment", "GPU cost", "welfare", "lead over the rival", "handed over"], inside),
            f"The welfare of the first row by seed is {by_seed}. On engines that are 30% slower, it attains {slow}.",
            markdown(["on recorded demand", "attainment", "GPU cost", "gain over the constant", "handed over"], outside),
        ]
    )


def _advised(run: Found) -> Found:
    return next(dict(row) for row in run["served"] if all(row[key] == run["advice"][key] for key in ("policy", "reserve")))


def _quote_gain(run: Found) -> str:
    if "learned" not in run:
        return "keeps the formula"
    gains = np.subtract(run["learned"], run["formula"]) / abs(np.mean(run["formula"]))
    return f"{gains.mean():+.1%} ±{standard_error(gains):.1%}"


def finetune_table(results: Found) -> str:
    rows, gains = [], []
    for market, runs in results["markets"].items():
        run = runs["0"]
        row = _advised(run)
        gains.append(row["gain"])
        advice = "shipped" if row["policy"] == OPEN_POLICY else row["reserve"]
        cells = f"{row['gain']:+.3f} ±{row['gain_error']:.3f}", f"{row['attainment']:.1%}", f"{run['served'][0]['gain']:+.2f}"
        rows.append([market, advice, *cells, _quote_gain(run), str(run["cpu_s"])])
    rows.append(["mean", "", f"{np.mean(gains):+.3f}", "", "", "", ""])
    return markdown(["market", "advice", "its gain", "its attainment", "gain under fallback", "added by its quote", "CPU s"], rows)


def stress_table(results: Found) -> str:
    [cases] = [run["stress"] for runs in results["markets"].values() for run in runs.values() if "stress" in run]
    rows = [
        [name, *(f"{np.mean(one['attainment']):.1%}, {np.mean(one['gpu_cost']):.2f}" for one in played.values())]
        for name, played in cases.items()
    ]
    return markdown(["stress: attainment, GPU cost", *cases["none"]], rows)


TABLES = {"default": default_table, "providers": providers_table, "finetune": finetune_table}
