"""Reports a comparison of `live_bridge compare`: tables and notes for the terminal, a plot, a run in Weights & Biases.

matplotlib and wandb are imported only where they are used: they take seconds.
"""

import importlib.util
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray
from rich.markup import escape
from rich.table import Table

from live_bridge.tools.cluster.cluster_config import ClusterConfig
from live_bridge.tools.compare import behaviour
from live_bridge.tools.compare.metric_diff import (
    BOUNDS,
    CACHE,
    EASY,
    ELASTIC_BOUNDS,
    HARD,
    PRICE,
    Comparison,
    MetricDiff,
    numbers,
    rewards,
)
from live_bridge.tools.traffic.load_generator import RequestResult, TimerLag
from live_bridge.tools.traffic.scenario import FINISHED, Episode, RunResult
from wwwserve.agents.evaluation.metrics import METRICS
from wwwserve.conf import ConfigError
from wwwserve.plotting import optional_figure

if TYPE_CHECKING:
    from matplotlib.axes import Axes

    from wwwserve.wandb_mode import RunEnvironment

VERDICT_COLOURS = {"within": "green", "noise": "yellow", "missed": "bold red", "shown": "dim"}
SAID = {"within": "within", "noise": "noise?", "missed": "MISSED", "shown": "-"}
REASONS_MOST, REASON_LONG = 3, 160
UNITS = {name: metric.unit for name, metric in METRICS.items()} | {"makespan_s": "s", "money": "credits", "duels": "duels"}
INK, PALE = "#333333", "#dddddd"
NAMED = {"local_only": "#777777", "paper": "#0072B2"}
OTHERS = ("#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9")
"""Colour-blind safe colours of Okabe and Ito, the same as in evaluation reports."""
EDGE = 3.0
"""Limit of the axis in units of the bound; larger differences are drawn at the edge."""
POINTS = 200
Plays = Mapping[str, Sequence[RunResult]]
"""Policy -> its live runs."""
PROJECT = "wwwserve"
_ENVIRONMENTS: dict[str, "RunEnvironment"] = {}
"""Of the open W&B runs, by id."""


def headline(episode: Episode, stage: ClusterConfig) -> str:
    """Return a description of the episode."""
    users = f"{len(episode.demand)} requests to {len(episode.places)} providers in {episode.arrivals_until_s:g} s"
    pace = f"{stage.time_scale:g}x real time" if stage.time_scale != 1.0 else "in real time"
    kind = "paced vLLM" if stage.engine == "paced" else stage.engine
    return f"{episode.scenario}, seed {episode.seed}: {users}, watched for {episode.horizon_s:g} s; {kind} engines, {pace}"


def comparison(found: Comparison) -> Table:
    """Return the table of one policy, live and simulated."""
    plays = f"{found.replays} replays, {found.repetitions} live"
    table = Table(title=f"{found.policy}: load {found.load:.2f} at the busiest engine ({plays})", title_justify="left")
    table.add_column("metric")
    for name in ("simulated", "live", "difference", "noise", "bound"):
        table.add_column(name, justify="right")
    table.add_column("")
    for line in found.lines:
        limit = "-" if line.bound is None else f"{100 * line.bound:.1f} %"
        cells = (_value(line.simulated), _value(line.live), f"{100 * line.difference:+.1f} %", f"± {100 * line.noise:.1f} %", limit)
        name = f"{line.metric} ({UNITS[line.metric]})" if UNITS.get(line.metric, "share") != "share" else line.metric
        table.add_row(
            name, *(_money(line) if line.metric == "money" else cells), f"[{VERDICT_COLOURS[line.verdict]}]{SAID[line.verdict]}[/]"
        )
    return table


def observed_entries(flagged: Sequence[behaviour.EntryDifference]) -> Table:
    header, *rows = behaviour.table(flagged)
    table = Table(*header)
    for row in rows:
        table.add_row(*row)
    return table


def providers(episode: Episode, live: Plays) -> Table:
    """Return the table of each provider's GPU cost and reward under each policy."""
    table = Table(title="providers: simulated / live", title_justify="left", caption="reward: without the latency term")
    for name in ("policy", "node", "engine"):
        table.add_column(name)
    for name in ("GPU cost ($)", "starts", "reward"):
        table.add_column(name, justify="right")
    for policy, results in live.items():
        simulated, found = (_by_provider(runs, episode) for runs in (episode.played[policy], results))
        for i, spec in enumerate(episode.places):
            cells = [f"{a:{form}} / {b:{form}}" for a, b, form in zip(simulated[i], found[i], (".2f", ".1f", ".0f"), strict=True)]
            table.add_row("" if i else escape(policy), f"node-{i}", escape(Path(spec.profile_name).stem), *cells)
        table.add_section()
    return table


def _by_provider(runs: Sequence[RunResult], episode: Episode) -> NDArray[np.float64]:
    """Return the means of dollars, starts and reward: (providers, 3)."""
    values = [(run.costs.dollars, run.costs.starts, rewards(run, episode)) for run in runs if run.costs]
    means: NDArray[np.float64] = np.mean(np.array(values), axis=0).T
    return means


def ranking(episode: Episode, live: Plays) -> Table:
    """Return the table of all policies in an elastic market, the highest live welfare first."""
    formats = {"slo_attainment": ".1%", "gpu_cost": ".2f", "welfare": ",.0f"}
    means = {policy: [_means(runs, episode) for runs in (episode.played[policy], results)] for policy, results in live.items()}
    simulated_order, order = (sorted(means, key=lambda policy: -means[policy][world]["welfare"]) for world in (0, 1))
    caption = "the policies rank as in the simulator" if order == simulated_order else "the simulator ranks them differently"
    table = Table(title="policies: simulated / live", title_justify="left", caption=caption if len(order) > 1 else None)
    table.add_column("policy")
    for name in ("attainment", "GPU cost (of always on)", "welfare"):
        table.add_column(name, justify="right")
    for policy in order:
        table.add_row(
            escape(policy), *(" / ".join(f"{one[name]:{form}}" for one in means[policy]) for name, form in formats.items())
        )
    return table


def _means(runs: Sequence[RunResult], episode: Episode) -> dict[str, float]:
    measured = [numbers(run, episode) for run in runs]
    return {name: float(np.mean([one[name] for one in measured])) for name in measured[0]}


def _money(line: MetricDiff) -> tuple[str, ...]:
    return (_value(line.simulated), _value(line.live), f"{line.difference:+.6g}", "none", "0")


def _value(value: float | None) -> str:
    return "" if value is None else f"{value:.3f}" if abs(value) < 10 else f"{value:.1f}"


def remarks(found: Sequence[Comparison], lateness: Mapping[str, Sequence[TimerLag]], late_ms: float) -> Iterator[str]:
    """Return the notes below the tables."""
    yield "difference: live minus simulated, relative to the simulated value; for shares, in points. noise: two standard deviations"
    yield "of the difference between repeated simulations, which a live run can show by chance."
    for one in found:
        blind = ", ".join(name for name in one.blind if name not in one.missed)
        if blind:
            yield f"[yellow]{one.policy}: noise exceeds the bound for {blind}; use more --repetitions[/]"
        if one.load > HARD:
            yield f"{one.policy}: above load {HARD:g} times are shown and not judged; a smaller --load judges them"
        late = max(mark.p99_ms for mark in lateness[one.policy])
        if late > late_ms:
            rest = "too busy to measure; use a smaller --time-scale or an idle host"
            yield f"[bold red]{one.policy}: this host was late by {late:.0f} ms (p99): {rest}[/]"
    missed = [f"{one.policy}: {', '.join(one.missed)}" for one in found if one.missed]
    yield f"[bold red]MISSED by {'; '.join(missed)}[/]" if missed else "[green]every bound is kept[/]"


def failures(policy: str, outcomes: Sequence[RequestResult]) -> Iterator[str]:
    """Return the reasons of failed requests, the most common first."""
    reasons = Counter(one.why[:REASON_LONG] for one in outcomes if one.why)
    for why, count in reasons.most_common(REASONS_MOST):
        yield f"{policy}: {count} of {len(outcomes)} requests failed: {why}"
    rest = sum(reasons.values()) - sum(count for _, count in reasons.most_common(REASONS_MOST))
    if rest:
        yield f"{policy}: {rest} more failed for other reasons"


def relieved(policy: str, actions: NDArray[np.int64] | None, ruled: int) -> Iterator[str]:
    """Return a note on decisions that the paper's rules made instead of a policy."""
    if actions is not None and ruled:
        total = int(actions[0].sum()) + ruled
        yield f"[yellow]{policy}: rules made {ruled} of {total} decisions in its place: it was too slow, or failed[/]"


def bounds_text() -> str:
    """Return the table of bounds as plain text, for --help and the docs."""
    lines = [f"  {'metric':<16} {f'load <= {EASY:g}':>12} {f'<= {HARD:g}':>8} {'above':>8}   why"]
    for bound in (*BOUNDS, *ELASTIC_BOUNDS, PRICE, CACHE):
        cells = bound.limits("pt")
        lines.append(f"  {bound.metric:<16} {cells[0]:>12} {cells[1]:>8} {cells[2]:>8}   {bound.reason}")
    return "\n".join(lines)


@optional_figure("compare.png")
def draw(episode: Episode, live: Plays, found: Sequence[Comparison], path: Path) -> None:
    """Write the plot as a PNG file.

    live     policy -> its live runs
    found    one comparison per policy
    """
    from matplotlib.figure import Figure

    lines = max(len(_judged(comparison)) for comparison in found)
    figure = Figure(figsize=(16, max(5.0, 1.6 + 0.34 * lines)), dpi=120, layout="constrained")
    left, middle, right = figure.subplots(1, 3, width_ratios=(1.15, 0.95, 1.2))
    colours = _colours([comparison.policy for comparison in found])
    _latency(left, episode, live, colours)
    _wealth(middle, episode, live, colours)
    _differences(right, found, colours)
    for axes in (left, middle, right):
        axes.spines[["top", "right"]].set_visible(False)
        axes.grid(visible=True, color=PALE, linewidth=0.6)
        axes.set_axisbelow(True)
        axes.title.set_color(INK)
        axes.tick_params(colors=INK, labelsize=9)
    title = f"{episode.scenario}, seed {episode.seed}: {len(episode.demand)} requests in the simulator and on real nodes"
    figure.suptitle(title, fontsize=13, color=INK)
    figure.savefig(path, format="png", metadata={"Software": None})


def _colours(policies: Sequence[str]) -> dict[str, str]:
    others = [name for name in policies if name not in NAMED]
    return {name: NAMED.get(name) or OTHERS[others.index(name) % len(OTHERS)] for name in policies}


def _latency(axes: "Axes", episode: Episode, live: Plays, colours: Mapping[str, str]) -> None:
    """Plot the share of requests answered within a time: a band for the simulator's replays, a line for each live run."""
    from matplotlib.lines import Line2D

    grid = np.linspace(0.0, _longest(episode, live), POINTS)
    for policy, results in live.items():
        replays = np.array([_answered(result.rows, grid) for result in episode.played[policy]])
        low, high = np.percentile(replays, (2.5, 97.5), axis=0)
        axes.fill_between(grid, low, high, color=colours[policy], alpha=0.22, linewidth=0)
        axes.plot(grid, replays.mean(axis=0), color=colours[policy], linewidth=1.0)
        for result in results:
            axes.plot(grid, _answered(result.rows, grid), color=colours[policy], linewidth=2.0, linestyle=(0, (2, 1)))
    slos = {slo_s for spec in episode.places for slo_s in spec.slo_s if slo_s}
    if len(slos) == 1 and min(slos) < grid[-1]:
        axes.axvline(min(slos), color=INK, linewidth=0.8, linestyle=":")
        axes.annotate("SLO", (min(slos), 0.3), (3, 0), "data", textcoords="offset points", color=INK, fontsize=9)
    axes.set_title("Latency")
    axes.set_xlabel("arrival to last token (s)")
    axes.set_ylabel("share of requests answered")
    axes.set_xlim(0, grid[-1])
    axes.set_ylim(0, 1.02)
    worlds = [
        Line2D([], [], color=INK, linewidth=1.0, label="simulated, with 95 % of replays"),
        Line2D([], [], color=INK, linewidth=2.0, linestyle=(0, (2, 1)), label="live"),
    ]
    policies = [Line2D([], [], color=colours[policy], linewidth=5.0, label=policy) for policy in live]
    axes.legend(handles=[*policies, *worlds], loc="lower right", frameon=False, fontsize=9)


def _answered(rows: np.ndarray, grid: NDArray[np.float64]) -> NDArray[np.float64]:
    latency = np.sort(rows["latency_s"][rows["status"] == FINISHED])
    share: NDArray[np.float64] = np.searchsorted(latency, grid, side="right") / max(len(rows), 1)
    return share


def _longest(episode: Episode, live: Plays) -> float:
    """Return the 99.5th percentile of all latencies, so that outliers do not compress the axis."""
    plays = [result.rows for policy in live for result in (*episode.played[policy], *live[policy])]
    known = np.concatenate([rows["latency_s"][rows["status"] == FINISHED] for rows in plays])
    return float(np.percentile(known, 99.5)) if len(known) else episode.horizon_s


def _wealth(axes: "Axes", episode: Episode, live: Plays, colours: Mapping[str, str]) -> None:
    """Plot the final balance of each provider: a bar for the range of replays, a diamond for each live run."""
    width = 0.8 / len(live)
    for k, (policy, results) in enumerate(live.items()):
        at = np.arange(len(episode.places)) - 0.4 + (k + 0.5) * width
        replays = np.array([result.wealth for result in episode.played[policy]])
        low, high = np.percentile(replays, (2.5, 97.5), axis=0)
        middle = replays.mean(axis=0)
        axes.bar(at, high - low, 0.7 * width, low, color=colours[policy], alpha=0.3, linewidth=0)
        axes.hlines(middle, at - 0.35 * width, at + 0.35 * width, color=colours[policy], linewidth=1.4)
        for result in results:
            axes.plot(at, result.wealth, "D", color=colours[policy], markersize=6.5, markeredgecolor="white", markeredgewidth=1.0)
    axes.set_title("Credit and stake at the end")
    axes.set_xlabel("provider")
    axes.set_ylabel("credits (bar: 95 % of replays; diamond: live)")
    axes.set_xticks(range(len(episode.places)))


def _judged(comparison: Comparison) -> list[MetricDiff]:
    """Return the differences that have a bound."""
    return [line for line in comparison.lines if line.bound is not None and line.bound > 0.0]


def _differences(axes: "Axes", found: Sequence[Comparison], colours: Mapping[str, str]) -> None:
    """Plot every difference in units of its bound, with the noise as a whisker; the grey field marks the allowed range."""
    names = list(dict.fromkeys(line.metric for comparison in found for line in _judged(comparison)))
    axes.axvspan(-1.0, 1.0, color="#009E73", alpha=0.08, linewidth=0)
    axes.axvline(0.0, color=INK, linewidth=0.8)
    for k, comparison in enumerate(found):
        shift = 0.6 * ((k + 0.5) / len(found) - 0.5)
        for line in _judged(comparison):
            assert line.bound is not None
            at, noise = names.index(line.metric) + shift, line.noise / line.bound
            position = float(np.clip(line.difference / line.bound, -EDGE, EDGE))
            style: dict[str, Any] = {"color": colours[comparison.policy]}
            low, high = np.clip([position - noise, position + noise], -EDGE, EDGE)
            axes.hlines(at, low, high, linewidth=1.4, alpha=0.6, **style)
            missed = line.verdict == "missed"
            axes.plot(position, at, "X" if missed else "o", markersize=11 if missed else 6.5, markeredgecolor="white", **style)
    axes.set_title("Live less simulated, in bounds")
    axes.set_xlabel("difference / bound (whisker: noise; cross: missed)")
    axes.set_xlim(-EDGE - 0.1, EDGE + 0.1)
    axes.set_yticks(range(len(names)), names)
    axes.set_ylim(len(names) - 0.5, -0.5)


def optional_upload[**P](upload: Callable[P, str]) -> Callable[P, str]:
    """Return a failure of W&B as the line to print, so that it does not change a command's exit status."""

    @wraps(upload)
    def guarded(*args: P.args, **kwargs: P.kwargs) -> str:
        try:
            return upload(*args, **kwargs)
        except ConfigError:
            raise
        except Exception as error:  # noqa: BLE001 - the results are already on disk
            return f"W&B: cannot log this report ({type(error).__name__}: {error})"

    return guarded


@optional_upload
def log_to_wandb(content: Mapping[str, Any], folder: Path) -> str:
    """Log one report as a new run; return its location.

    content   content of compare.json
    folder    contains compare.png, and receives wandb's files
    errors    ConfigError when wandb is not installed
    """
    check_wandb()
    import wandb

    config = {key: content[key] for key in ("scenario", "seed", "stage", "host", "source", "horizon_s", "requests")}
    run = start_wandb("compare", content["scenario"], config, folder)
    columns = ["policy", "load", *next(iter(content["policies"].values()))["lines"][0]]
    table = [[name, found["load"], *line.values()] for name, found in content["policies"].items() for line in found["lines"]]
    picture = folder / "compare.png"
    images = {"comparison_picture": wandb.Image(str(picture))} if picture.is_file() else {}
    run.log({"comparison": wandb.Table(columns=columns, data=table), **images})
    for name, found in content["policies"].items():
        run.summary.update({f"{name}/{line['metric']}_difference": line["difference"] for line in found["lines"]})
    if content.get("behaviour") and (folder / "behaviour.png").is_file():
        run.log({"behaviour": wandb.Image(str(folder / "behaviour.png"))})
    run.summary["verdict"] = content["verdict"]
    return finish_wandb(run, int(content["verdict"] == "missed"))


def check_wandb() -> None:
    if importlib.util.find_spec("wandb") is None:
        raise ConfigError("command line: --wandb needs the package wandb; pip install wandb")


def start_wandb(job: str, subject: str, config: dict[str, Any], folder: Path, group: str | None = None) -> Any:
    """Start a run: online with an API key that the server accepts, else offline."""
    from wwwserve.wandb_mode import RunEnvironment, resolved, start_run

    settings = {"silent": True, "console": "off", "x_disable_meta": True}  # the metadata hold the command line
    name = f"{job}_{subject}"
    environment = RunEnvironment(folder)
    try:
        project = resolved().project or PROJECT
        run = start_run("auto", settings, project=project, group=group, job_type=job, name=name, config=config, dir=str(folder))
    except BaseException:
        environment.restore()
        raise
    _ENVIRONMENTS[run.id] = environment
    return run


def finish_wandb(run: Any, exit_code: int) -> str:
    """Finish a run; return its location, or how to upload it."""
    from wwwserve.wandb_mode import finish_run, sync_hint

    text = "W&B: disabled"
    if not run.disabled:
        text = sync_hint(run) if run.offline else f"W&B: {run.url}"
    environment = _ENVIRONMENTS.pop(run.id, None)
    try:
        finish_run(run, exit_code)
    finally:
        if environment:
            environment.restore()
    return text
