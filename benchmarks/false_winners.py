"""Measures how often a 95% interval separates two equal policies: python -m benchmarks.false_winners."""

from collections.abc import Callable

import numpy as np

from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation import statistics
from wwwserve.agents.evaluation.report.summary import Comparison, describe_result
from wwwserve.agents.evaluation.statistics import Array, Estimate

Verdict = Callable[[Array, Array], bool]
SEEDS = (2, 3, 4, 8, 16, 32, 64)
TRIALS = 2000


def report_names_winner(x: Array, y: Array) -> bool:
    same = dict.fromkeys(("slo_attainment", "gpu_cost", "latency_s_mean"), np.ones(len(x)))
    metrics = {"x": same | {"welfare": x}, "y": same | {"welfare": y}}
    sentence = describe_result(Comparison(metrics, "x", "y", "the best baseline"))[0]
    return " beats " in sentence or " loses to " in sentence


def _excludes(truth: float, estimate: Estimate | None) -> bool:
    return estimate is not None and not estimate.low <= truth <= estimate.high


def _runs_by_episodes(x: Array, y: Array, runs: int) -> Array:
    """Return gains with a true mean of 0, in which training runs differ as much as episodes."""
    return x[:runs, None] - y


VERDICTS: dict[str, Verdict] = {
    "a run's report": report_names_winner,
    "interquartile mean": lambda x, y: _excludes(0.0, statistics.paired_difference(x, y)),
    "probability of improvement": lambda x, y: _excludes(0.5, statistics.probability_of_improvement(x, y)),
    "price of anarchy": lambda x, y: _excludes(1.0, statistics.ratio_of_means(x, y)),
    "score": lambda x, y: _excludes(0.0, statistics.on_scale(x, y, np.full(len(x), 1500.0))),
    "score of 2 training runs": lambda x, y: _excludes(0.0, statistics.on_scale(y + _runs_by_episodes(x, y, 2), y, y + 500.0)),
    "mean of 2 training runs": lambda x, y: _excludes(0.0, statistics.crossed(_runs_by_episodes(x, y, 2), statistics.mean)),
}


def false_winner_rate(verdict: Verdict, seeds: int, trials: int = TRIALS) -> float:
    """Both policies draw their welfare from the same normal distribution."""
    welfare = np.random.default_rng(0).normal(1000.0, 100.0, (trials, 2, seeds))
    return sum(verdict(x, y) for x, y in welfare) / trials


def main() -> None:
    rows = [[name, *(f"{false_winner_rate(verdict, seeds):.1%}" for seeds in SEEDS)] for name, verdict in VERDICTS.items()]
    print(markdown(["false winners by episodes", *map(str, SEEDS)], rows))


if __name__ == "__main__":
    main()
