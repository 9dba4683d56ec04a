"""What selfish learners do under other duels and prices: runs `benchmark=trust` or `benchmark=prices`, and reports on it."""

import argparse
import sys
from collections.abc import Sequence
from functools import partial
from itertools import cycle
from typing import NamedTuple

import numpy as np
from matplotlib.figure import Figure
from matplotlib.ticker import MaxNLocator, PercentFormatter

from wwwserve.agents.benchmark import run, scores
from wwwserve.agents.benchmark.reports import COLOURS, PLAIN, RULE, Results, band, markdown
from wwwserve.agents.benchmark.scores import TaskResult
from wwwserve.agents.evaluation.plots import BLUE, GREEN, RED, draw_figure
from wwwserve.agents.evaluation.results import BEST_RULE
from wwwserve.agents.evaluation.statistics import Estimate, cell, on_scale
from wwwserve.conf.compose import configure


class Mechanism(NamedTuple):
    """What learners do under some terms of duels. Welfare and cost are shares of the honest rule's welfare in the first task."""

    effort: Estimate  # mean, least and most of the trainings
    welfare: Estimate | None
    cost: Estimate | None  # what the honest rule loses by these terms
    trade: float  # requests hosted for others, over those of the honest rule under the same terms


def mechanisms(results: Results) -> dict[str, Mechanism]:
    honest = next(iter(results.values())).column(RULE)[0]
    nothing, found = np.zeros_like(honest), {}
    for task, result in results.items():
        for name in result.learners[:1]:
            effort = result.effort(name)
            found[task] = Mechanism(
                Estimate(effort.mean(), effort.min(), effort.max()),
                on_scale(result.column(name), nothing, honest),
                on_scale(honest - result.column(RULE)[0], nothing, honest),
                result.column(name, "hosted").mean() / max(result.column(RULE, "hosted")[0], 1.0),
            )
    return found


def duels(results: Results) -> str:
    rows = [
        [results[task].task.question, cell(one.effort, ".2f"), f"{one.trade:.2f}", cell(one.welfare, ".2f"), cell(one.cost, ".3f")]
        for task, one in mechanisms(results).items()
    ]
    return markdown(["terms", "effort", "trade", "welfare", "cost"], rows)


def effort_over_duels(results: Results, figure: Figure) -> None:
    """Effort, welfare and cost over the share of duelled requests, a line for each bond; all begin at the first task."""
    found = mechanisms(results)
    terms = {task: results[task].task.simulation.market for task in found if results[task].task.train is None}
    grid = [task for task in terms if terms[task].duel_rate > 0 and terms[task].slash_per_mille == 0]
    titles = (
        "others' requests answered with full effort",
        "welfare (honest providers without duels: 100%)",
        "cost of duels to honest providers",
    )
    for axes, figure_of, title in zip(figure.subplots(1, 3), ("effort", "welfare", "cost"), titles, strict=True):
        for colour, bond in zip(cycle(COLOURS), sorted({terms[task].min_stake for task in grid})):
            line = [next(iter(found)), *(task for task in grid if terms[task].min_stake == bond)]
            points = [getattr(found[task], figure_of) for task in line]
            band(axes, [terms[task].duel_rate for task in line], points, color=colour, label=f"bond of {bond:g} prices")
        axes.set(title=title, xlabel="share of delegated requests that are duelled", ylim=(0, None))
        for axis in (axes.xaxis, axes.yaxis):
            axis.set_major_locator(MaxNLocator(6, steps=[1, 2, 5]))
            axis.set_major_formatter(PercentFormatter(1, decimals=0))
    figure.axes[0].legend(loc="lower right", frameon=False)


def prices(results: Results) -> str:
    """What the learners of each task reach, a row for each task."""
    rows = [
        [task, *(f"{result.column(name, key).mean():{form}}" for key, form in PLAIN.items()), _each_run(result, name)]
        for task, result in results.items()
        for name in result.learners
    ]
    return markdown(["training", "attainment", "GPU cost", "welfare", "welfare of each run"], rows)


def _each_run(result: TaskResult, name: str) -> str:
    return "; ".join(f"{welfare:,.0f}" for welfare in result.column(name).mean(axis=1))


def welfare_over_price(results: Results, figure: Figure) -> None:
    """The welfare of selfish learners over the price, beside that of a shared reward and of the best rule."""
    axes, selfish = figure.subplots(), []
    for result in (result for result in results.values() if result.learners):
        welfare = result.column(result.learners[0]).mean(axis=1)
        if any("team_share" in override for override in result.task.train or ()):
            axes.axhspan(welfare.min(), welfare.max(), color=BLUE, alpha=0.25, label="shared reward, range of runs")
        else:
            selfish.append((result.task.simulation.market.price_default, welfare.mean()))
            axes.scatter([selfish[-1][0]] * len(welfare), welfare, color=RED, s=14)
    if selfish:
        axes.plot(*zip(*sorted(selfish), strict=True), color=RED, label="selfish rewards, each run")
    axes.axhline(next(iter(results.values())).column(BEST_RULE).mean(), color=GREEN, linestyle="--", label=BEST_RULE)
    axes.set(xlabel="price of a request (credits)", ylabel="welfare")
    axes.legend(frameon=False, fontsize=9)


DUELS_SIZE = (12, 3.2)
STUDIES = {"trust": (duels, effort_over_duels, DUELS_SIZE), "prices": (prices, welfare_over_price, (6.5, 3.8))}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("python -m benchmarks.mechanisms", description=__doc__)
    parser.add_argument("study", choices=STUDIES)
    parser.add_argument("overrides", nargs="*", metavar="KEY=VALUE", help="as for wwwserve benchmark")
    args = parser.parse_args(arguments)
    overrides = [f"benchmark={args.study}", *args.overrides]
    if status := run.main(overrides):
        return status
    settings = configure(run.Settings, overrides, "benchmark")
    read = partial(scores.read, settings.folder, settings.chosen_tasks)
    results = read() or read(old=True)
    table, figure, size = STUDIES[args.study]
    print(f"\n{table(results)}")
    if any(result.learners for result in results.values()):
        print(f"\nwrote {draw_figure(settings.folder / 'study.png', partial(figure, results), size)}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
