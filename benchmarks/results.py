"""Writes the tables and figures of the manual and the studies' pages from benchmarks/results.

python -m benchmarks.results     write the pages' tables, and the pictures in docs/figures; `make results` is the same
"""

import argparse
import re
from collections.abc import Callable, Collection

from benchmarks import clients, figures, pooling, routing, sizes, summaries
from benchmarks.algorithms import report as algorithms
from benchmarks.baselines import report as baselines
from benchmarks.collusion import report as collusion
from benchmarks.elastic import report as elastic
from benchmarks.fleets import report as fleets
from benchmarks.games import report as games
from benchmarks.harm import report as harm
from benchmarks.kubernetes import replicas
from benchmarks.kubernetes import report as kubernetes
from benchmarks.live import report as live
from benchmarks.markets import report as markets
from benchmarks.measure import ROOT
from benchmarks.outage import report as outage
from benchmarks.owners import report as owners
from benchmarks.paper import report as paper
from benchmarks.published import LEARNED, SETTINGS, TUNED, Found, benchmark, commits_of, kept, settings_of
from benchmarks.quote import nodes as quote_nodes
from benchmarks.quote import report as quote
from benchmarks.reserve import report as reserve
from benchmarks.scale import report as scale
from benchmarks.served import default_report
from benchmarks.served import report as served
from wwwserve.agents.benchmark.reports import REPORTS, markdown, with_quote_note
from wwwserve.agents.evaluation.statistics import cell
from wwwserve.agents.policies.registry import has_quote_weights

PAGES = ROOT / "README.md", ROOT / "docs" / "results.md", *sorted(ROOT.glob("benchmarks/*/README.md"))
FIGURES = ROOT / "docs" / "figures"
ENTRANTS = ("local_only", "paper", TUNED, "paper_central", "least_requests", "specialist", LEARNED)
"""The rows of `scheduling`. The files in benchmarks/results have all entrants and metrics."""
MISBEHAVIOUR = (
    (
        "two delegate all their work and execute none",
        ("free-riders", "ppo_wwwserve", "free riders"),
        "the same two, acting honestly",
        ("free-riders", "nobody rides", "free riders"),
    ),
    (
        "two quote a tenth of their cost (`market=quotes`)",
        ("underquoting", "ppo_general", "the two"),
        "the same two, acting honestly",
        ("underquoting", "all honest", "the two"),
    ),
    (
        "two use a model a tenth of the size, despite a bond of 25 credits",
        ("low-quality", "with a bond", "low quality"),
        "the other six",
        ("low-quality", "with a bond", "honest"),
    ),
    (
        "three answer badly, and vote for each other",
        ("colluding-judges", "ppo_wwwserve", "ring"),
        "the same three, voting honestly",
        ("colluding-judges", "no ring", "ring"),
    ),
    (
        "one uses ten identities, which vote for each other",
        ("sybils", "ppo_wwwserve", "one identity", 10),
        "the same provider with one identity",
        ("one-piece", "ppo_wwwserve", "the provider"),
    ),
)
"""Rows of `misbehaviour`. Each description is followed by a task of the benchmark `extended`, its entrant and its group."""


def scheduling() -> str:
    """Write attainment and mean latency in the paper's settings."""

    def scores(experiment: Found, name: str) -> str:
        summary = experiment["entrants"][name]["summary"]
        return f"{summary['slo_attainment'][0]:.3f}, {summary['latency_s_mean'][0]:.0f}"

    def margin(metric: str) -> float:
        estimates = (one["entrants"][name]["summary"][metric] for one in experiments for name in ENTRANTS)
        return float(max(max(point - low, high - point) for point, low, high in estimates))

    experiments = [kept(f"paper/{setting}") for setting in SETTINGS]
    table = markdown(["policy", *SETTINGS], [[f"`{name}`", *(scores(one, name) for one in experiments)] for name in ENTRANTS])
    return (
        f"{table}\n\nSLO attainment and mean latency in s. "
        f"All intervals are within {margin('slo_attainment'):.3f} and {margin('latency_s_mean'):.1f} s."
    )


def misbehaviour() -> str:
    """Write what a provider earns by each kind of fixed misbehaviour, beside what honest providers earn."""

    def reward(experiment: str, entrant: str, group: str, identities: int = 1) -> str:
        estimate = kept(f"extended/{experiment}")["entrants"][entrant]["groups"][group]["reward"]
        return cell([identities * value for value in estimate], ".0f")

    lines = ["| misbehaviour | reward | compared with | reward |", "|---|---:|---|---:|"]
    for what, cheating, baseline, honest in MISBEHAVIOUR:
        lines.append(f"| {what} | {reward(*cheating)} | {baseline} | {reward(*honest)} |")
    return "\n".join(lines)


def live_fleets() -> str:
    """Write the largest differences between a node and the simulator."""
    runs = [run for name in ("fleets-live", "fleets-live-slow") for run in kept(f"simulator/{name}")["fleets"].values()]
    attainment, cost = (
        max(abs(run["node"][key] - run["simulator"][key]) for run in runs) for key in ("slo_attainment", "gpu_cost")
    )
    return (
        f"In {len(runs)} fleets of fake engines, one episode each, a node is within "
        f"{100 * attainment:.1f} points of the simulator's "
        f"attainment, and {cost:.2f} of its GPU cost (`python -m benchmarks.fleets.live [SCENARIO ...] --time-scale 12`)."
    )


def excerpt(text: str, rows: str, without: Collection[str]) -> str:
    """Shorten the table in a text to the rows that match a pattern, without the named columns."""
    lines = [line for line in text.splitlines() if line.startswith("|")]
    heads, _, *body = ([part.strip() for part in line.split("|")[1:-1]] for line in lines)
    columns = [index for index, head in enumerate(heads) if head not in without]
    shown = [[row[index] for index in columns] for row in body if re.search(rows, " ".join(row))]
    return text.replace("\n".join(lines), markdown([heads[index] for index in columns], shown))


def with_learned_quote(text: str, benchmark_name: str | None) -> list[str]:
    """Find such policies in a table, by the entries of its benchmark or else by their cards."""
    names = [name for line in text.splitlines() if line.startswith("|") for name in re.findall(r"`([^`]+)`", line)]
    if benchmark_name is None:
        return list(filter(has_quote_weights, names))
    return [name for result in benchmark(benchmark_name).values() for name in result.with_learned_quote if name in names]


WRITERS: dict[str, Callable[[], str]] = {
    "open_market": baselines.leaderboard_table,
    "verdict": served.verdict,
    "gains": paper.gains,
    "live_fleets": live_fleets,
    "scheduling": scheduling,
    "misbehaviour": misbehaviour,
    "model_weights": summaries.model_weights,
    "limits": summaries.limits,
}
TABLES: dict[str, Callable[[Found], str]] = {
    **algorithms.TABLES,
    **quote.TABLES,
    "quote_nodes": quote_nodes.table,
    "as_trained": served.as_trained_tables,
    "owner_gain": served.owner_table,
    "pooling": pooling.table,
    "scale": scale.table,
    "routing": routing.table,
    "kubernetes": kubernetes.table,
    "replicas": replicas.table,
    "paper_latencies": paper.latencies,
    "paper_settings": paper.tuned_settings,
    "searches": baselines.searches_table,
    "harm": harm.summary,
    "deviation": elastic.deviation,
    "markets": markets.table,
    "collusion": collusion.table,
    "q_learners": collusion.learners_table,
    "scarcity": collusion.scarcity_table,
    "reserve": reserve.table,
    "default_saving": reserve.default_saving,
    "reserve_savings": reserve.savings,
    "reserve_stress": reserve.stress_table,
    "reserve_ablation": reserve.ablation_summary,
    "clients": clients.table,
    "streams": clients.streams_table,
    "sizes": sizes.table,
    "reserve_live": reserve.live_table,
    "outage": outage.tables,
    "purchase": outage.cost_table,
    "soak": summaries.soak,
    "forecast": summaries.forecast,
    "plan_latency": summaries.plan_latency,
    "plan_quantised": summaries.plan_quantised,
    "plan_safety": summaries.plan_safety,
    "plan_scale": summaries.plan_scale,
    "prefix_cache": summaries.prefix_cache,
    "simulator": summaries.simulator,
    "gateway": summaries.gateway,
    "nat": summaries.nat,
    "whole_episode": summaries.whole_episode,
    "dispatch": games.dispatch_table,
    "dispatch_live": games.live_table,
    "heads": games.heads_tables,
    "served": served.served_table,
    "leaving": served.leaving_table,
    **served.MARKUP_TABLES,
    **default_report.TABLES,
    "finetune": served.finetune_table,
    "fallback_stress": served.stress_table,
    "owners": owners.days_table,
    "make_or_buy": owners.make_or_buy_table,
    "week": owners.week_table,
    "check": live.check_tables,
    "sizing": live.sizing_table,
    "first_report": live.first_report_text,
    "fleets": fleets.table,
    "each_fleet": fleets.fleet_table,
}
_FLEET_DETAILS = ("points lost, mean", "the rule's at this attainment", "starts per engine and hour, most")
EXCERPTS: dict[str, tuple[str, Collection[str]]] = {
    "quote_gains: simulator/quote": ("", ("welfare",)),
    "benchmark: elastic": ("`ppo(_long|_cooperative)?`", ("attainment", "GPU cost", "runs above it")),
    "benchmark: ceiling": ("hindsight|ppo|pricing", ("attainment", "GPU cost", "runs above it")),
    "markets: simulator/markets": ("^(?!`ppo_selfish)", ()),
    "reserve_stress: simulator/reserve": ("", ("within 1, 2 points", "starts per engine")),
    "fleets: simulator/fleets": ("tuned|ppo_fleet_v2|target_rule(:1.25)?`|clairvoyant|fixed_fleet", _FLEET_DETAILS),
    "fleets: simulator/fleets-drawn": ("ppo_fleet_v2|target_rule`", _FLEET_DETAILS),
    "each_fleet: simulator/fleets-recorded": ("", ("`ppo_fleet`",)),
    "benchmark: strangers": ("", ("`ppo_provider:x-x-4`", "`ppo_provider_v2`")),
    "benchmark: strangers-served": ("", ("alone",)),  # under a target, it trades
    "q_learners: simulator/collusion": ("^(?!.*GPU)", ()),
    "collusion: simulator/collusion": ("learners", ()),
    "routing: live/routing-vllm": ("", ("SLO attainment", "mean TTFT, s")),
    "scale: live/scale": ("busy node: (%|memory|event)|attainment|simulator|lost", ()),
}
"""By mark: the rows of a benchmark's table that the manual shows, and the columns that it omits."""
KINDS = "|".join(["benchmark", *WRITERS, *TABLES])
MARK = re.compile(rf"<!-- (?P<kind>{KINDS})(?:: (?P<name>[\w/-]+))? -->\n.*?<!-- end -->", re.DOTALL)


def fill(page: str) -> str:
    """Fill the marked sections of a page: `<!-- scale: live/scale -->` ... `<!-- end -->`, and the like.

    errors   ValueError for a mark without results
    """

    def write(match: re.Match[str]) -> str:
        kind, name = match["kind"], match["name"]
        if (kind in WRITERS) != (name is None):
            raise ValueError(f"<!-- {kind} -->: {'takes no' if name else 'needs'} FOLDER/RESULT")
        if kind == "benchmark":
            text = REPORTS[settings_of(name).benchmark.report].table(benchmark(name))
        else:
            text = TABLES[kind](kept(name)) if name else WRITERS[kind]()
        if selection := EXCERPTS.get(f"{kind}: {name}"):
            text = excerpt(text, *selection)
        if kind not in {
            *quote.TABLES,
            "quote_nodes",
            "verdict",
            "served",
            "as_trained",
            "owner_gain",
            "leaving",
        }:  # these compare quotes, and name each
            text = with_quote_note(text, with_learned_quote(text, {"benchmark": name, "open_market": "open"}.get(kind)))
        if name and kind != "check":  # which names its release, too
            text = f"{text.rstrip()}\n\nMeasured at {', '.join(f'`{commit[:8]}`' for commit in commits_of(name))}."
        mark = match[0].partition("\n")[0]
        return f"{mark}\n{text}\n\n<!-- end -->"

    return MARK.sub(write, page)


def main() -> None:
    """Write pages and pictures."""
    argparse.ArgumentParser("python -m benchmarks.results", description=(__doc__ or "").partition("\n")[0]).parse_args()
    for page in PAGES:
        page.write_text(fill(page.read_text(encoding="utf-8")), encoding="utf-8")
        print(f"wrote {page.relative_to(ROOT)}")
    for path in figures.draw_all(FIGURES):
        print(f"wrote {path.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
