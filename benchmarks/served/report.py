"""Tables of the results of `python -m benchmarks.served` and its other studies."""

import numpy as np

from benchmarks.baselines.report import format_means, lead
from benchmarks.published import Found, kept
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import Array, cell, margin_of_error, mean_over_runs, standard_error
from wwwserve.agents.policies.registry import NODE_POLICIES, OPEN_POLICY
from wwwserve.games import OPEN
from wwwserve.reserve_model import LEARNED

CONTROL, TRAINED, FORMULA = "constant", "python train.py", "+formula"
WITHOUT_LIMITS = "pricing_autoscaler", "hpa", "always_on", "paper", "local_only"
AS_TRAINED, WAVES, SLOW, SEAT = "as trained", "waves", "slow", "seat"
RIVALS = "rivals"


def scores_of(results: Found, market: str, policy: str, limits: str) -> dict[str, Array]:
    """Return metrics as (training runs, episodes), from the results of `python -m benchmarks.served.as_trained`."""
    runs = [row["scores"] for row in results["rows"] if (row["market"], row["policy"], row["limits"]) == (market, policy, limits)]
    return {key: np.array([run[key] for run in runs]) for key in runs[0]}


def _difference(values: Array, reference: Array) -> str:
    return cell(lead({"own": {"welfare": values}, "other": {"welfare": reference}}, "own", "other"), "+z,.0f")


def _rows_in(results: Found, market: str) -> dict[tuple[str, str], dict[str, Array]]:
    keys = ((row["policy"], row["limits"]) for row in results["rows"] if row["market"] == market)
    return {key: scores_of(results, market, *key) for key in keys}


def lead_over_rival(results: Found, policy: str, limits: str) -> str:
    """The rival has the limits that a training run chooses for it."""
    own, rival = (scores_of(results, WAVES, *key)["welfare"] for key in ((policy, limits), (OPEN.rival, results["rival"])))
    return _difference(own, rival)


def owner_gain(results: Found, policy: str, limits: str) -> str:
    scores = scores_of(results, SEAT, policy, limits)
    return _difference(scores["own_reward"], scores["reference"])


def owner_table(results: Found) -> str:
    rows = []
    for (policy, limits), scores in _rows_in(results, SEAT).items():
        rewards = (" / ".join(f"{one:,.0f}" for one in scores[key].mean(axis=1)) for key in ("own_reward", "reference"))
        rows.append([f"`{policy}`", limits, *rewards, owner_gain(results, policy, limits)])
    return markdown(["in one seat among rivals", "limits of all", "own reward, by seed", "the rival's", "the owner's gain"], rows)


def served_table(results: Found) -> str:
    """Write the leaderboard's first table: each policy under the limits with which a node serves it."""
    in_seat = _rows_in(results, SEAT)
    labels = {
        (TRAINED, AS_TRAINED): "`make train`",
        (TRAINED + FORMULA, AS_TRAINED): "the same, without its learned quote",
        (OPEN.rival, results["rival"]): "the rival",
        (CONTROL, LEARNED): "the constant",
        ("random", LEARNED): "`random`",
        **{(name, "none"): f"`{name}`" for name in WITHOUT_LIMITS},
    }
    rows = []
    for (policy, limits), label in labels.items():
        means = format_means(scores_of(results, WAVES, policy, limits))
        lead_in_welfare = "" if policy == OPEN.rival else lead_over_rival(results, policy, limits)
        gain = owner_gain(results, policy, limits) if (policy, limits) in in_seat else ""
        rows.append([label, "its best" if policy == OPEN.rival else limits, *means, lead_in_welfare, gain])
    return markdown(
        ["policy", "limits", "attainment", "GPU cost", "welfare", "lead over the rival under its best limits", "owner's gain"], rows
    )


def gain_by_leaving(results: Found, market: str, search: str) -> str:
    """Take the results of `python -m benchmarks.served.seat`."""
    row = results["markets"][market]
    return _difference(np.array([row[search]["own_reward"]]), np.array([row["reference"]]))


def best_response_gains(results: Found, policy: str) -> tuple[Array, Array]:
    """Return what the best response gains, and what staying earns, as (training runs, episodes)."""
    rows = [row for market, row in results["markets"].items() if market.partition(" seed=")[0] == policy]
    staying = np.array([row["reference"] for row in rows])
    return np.array([row[row["best"]]["own_reward"] for row in rows]) - staying, staying


def leaving_table(results: Found) -> str:
    """The response that validation has chosen is bold."""
    rows, sentences = [], []
    for market, row in sorted(results["markets"].items(), reverse=True, key=lambda item: item[0].partition(" seed=")[0]):
        gains = {search: gain_by_leaving(results, market, search) for search in ("constant", "rule", "ppo", "continued")}
        gains["constant"] += f" `{row['constant']['chosen'].removeprefix('constant:')}`"
        policy, _, seed = market.replace(TRAINED, "make train").partition(" seed=")
        label = "the rival" if market == RIVALS else f"`{policy}`" + (seed and f", seed {seed}")
        cells = (f"**{gain}**" if search == row["best"] else gain for search, gain in gains.items())
        rows.append([label, f"{np.mean(row['reference']):,.0f}", *cells])
    for policy, label in (TRAINED, "make train"), (OPEN_POLICY, OPEN_POLICY):
        pooled, staying = best_response_gains(results, policy)
        if len(pooled) < 2:
            continue
        gain, percent = cell(mean_over_runs(pooled), "+z,.0f"), cell(mean_over_runs(100.0 * pooled / staying.mean()), "+z.1f")
        sentences.append(f"Over the seeds of `{label}`, the best response gains {gain}, or in percent {percent}.")
    searches = "best constant", "the rival, tuned for the seat", "PPO from scratch", "PPO from their policy"
    return "\n".join([markdown(["all others", "staying earns", *searches], rows), "", *sentences]).rstrip()


def _percent_over(values: Array, reference: Array) -> str:
    scale = 100.0 / reference.mean()
    point, low, high = lead({"own": {"welfare": scale * values}, "other": {"welfare": scale * reference}}, "own", "other")
    return f"{point:+z.1f}% [{low:+z.1f}, {high:+z.1f}]"


def verdict() -> str:
    """Write the README's table: what plays in the owner's seat, and what plays in all seats."""
    results, leaving = kept("simulator/as-trained"), kept("simulator/leaving")["markets"][RIVALS]
    rival, seat = scores_of(results, WAVES, OPEN.rival, results["rival"]), scores_of(results, SEAT, TRAINED, AS_TRAINED)
    trained, always_on = scores_of(results, WAVES, TRAINED, AS_TRAINED), scores_of(results, WAVES, "always_on", "none")

    def in_all_seats(scores: dict[str, Array]) -> list[str]:
        return ["" if scores is rival else _percent_over(scores["welfare"], rival["welfare"]), *format_means(scores)[:2]]

    def in_one_seat(search: str) -> list[str]:
        return [_percent_over(np.array([leaving[search]["own_reward"]]), np.array([leaving["reference"]])), "", "", ""]

    rows = [
        ["**PPO**, three seeds", _percent_over(seat["own_reward"], seat["reference"]), *in_all_seats(trained)],
        ["the hand-written rule", "", *in_all_seats(rival)],
        ["that rule, tuned for one owner", *in_one_seat("rule")],
        ["the best fixed action", *in_one_seat("constant")],
        ["all GPUs always on", "", *in_all_seats(always_on)],
    ]
    return markdown(["policy", "one owner switches: its reward", "all switch: their total reward", "attainment", "GPU cost"], rows)


def with_margin(values: Array, form: str) -> str:
    return f"{values.mean():+z{form}} ±{margin_of_error(values):{form}}"


def markups_table(results: Found) -> str:
    """This and the next two take the results of `python -m benchmarks.served.markups`."""
    live = {key: np.array([row[key] for row in results["schedulers"]]) for key in results["schedulers"][0]}
    rows = []
    for markup in list(results["waves"]["checked"])[1:]:
        gains, points = ["", ""], ["", ""]
        for column, played in enumerate(results["waves"].values()):
            if own := played.get(markup):
                usual = played["reference"]
                gains[column] = with_margin(np.subtract(own["own_reward"], usual["own_reward"]) / np.mean(own["own_rent"]), ".2f")
                points[column] = with_margin(100.0 * np.subtract(own["attainment"], usual["attainment"]), ".2f")
        on_schedulers = with_margin((live[markup] - live["reference"]) / live["rent"].mean(), ".2f") if markup in live else ""
        rows.append([markup, gains[0], on_schedulers, gains[1], *points])
    heads = ["fixed markup", "gain", "gain on schedulers", "gain, unchecked", "attainment, points", "attainment, unchecked"]
    return markdown(heads, rows)


def price_check_table(results: Found) -> str:
    rows = []
    for group, markets in results["markets"].items():
        welfare, points = [], {}
        for name, played in markets.items():
            own, former = played["checked"], played["former"]
            welfare.append((sum(own["welfare"]) - sum(former["welfare"])) / sum(own["rent"]))
            points[name] = 100.0 * (np.mean(own["attainment"]) - np.mean(former["attainment"]))
        worst = min(points, key=points.__getitem__)
        rows.append([group, with_margin(np.array(welfare), ".3f"), f"{points[worst]:+z.2f}", worst])
    return markdown(["markets", "welfare, over the rent", "points in the worst market", "which is"], rows)


def protection_table(results: Found) -> str:
    (first, reference), *others = results["expensive"].items()
    rows = [[name, with_margin(np.subtract(rewards, reference), ".2f")] for name, rewards in others]
    return markdown(["an owner's protection", f"gain over {first}"], rows)


def as_trained_tables(results: Found) -> str:
    def handed_over(scores: dict[str, Array]) -> str:
        return f"{scores['handed_over'].mean():.1%}"

    in_waves = _rows_in(results, WAVES)
    by_quote = _difference(*(in_waves[policy, AS_TRAINED]["welfare"] for policy in (TRAINED, TRAINED + FORMULA)))
    outside, gains = [], []
    for market in dict.fromkeys(row["market"] for row in results["rows"] if row["market"] not in {WAVES, SLOW, SEAT}):
        own, constant = _rows_in(results, market).values()
        gains.append((own["welfare"] - constant["welfare"]) / constant["rent"])
        gain = f"{gains[-1].mean():+.3f} ±{standard_error(gains[-1].mean(axis=0)):.3f}"
        outside.append([market, f"{own['attainment'].mean():.2%}", format_means(own)[1], gain, handed_over(own)])
    outside.append(["mean", "", "", f"{np.mean(gains):+.3f}", ""])
    as_trained, fallback = (f"{own['attainment'].mean():.1%}" for own in _rows_in(results, SLOW).values())
    slow = f"{as_trained} as trained, and {fallback} under `fallback`"
    by_seed = " / ".join(f"{one:,.0f}" for one in in_waves[TRAINED, AS_TRAINED]["welfare"].mean(axis=1))
    return "\n\n".join(
        [
            f"In `waves`, the welfare of `make train` by seed is {by_seed}, of which {by_quote} is due to its learned quote.",
            f"On engines that are 30% slower, it attains {slow}.",
            markdown(["seed 0 on recorded demand", "attainment", "GPU cost", "gain over the constant", "handed over"], outside),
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
        advice = "shipped" if row["policy"] in NODE_POLICIES else row["reserve"]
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


MARKUP_TABLES = {"markups": markups_table, "price_check": price_check_table, "protection": protection_table}
