"""Writes the tables and figures of the manual from benchmarks/results.

python -m benchmarks.results     write the pages' tables, and the pictures in docs/figures; `make results` is the same
"""

import argparse
import re
from collections.abc import Callable

from benchmarks import autoscaling, figures, routing
from benchmarks.elastic import report as elastic
from benchmarks.fleets import report as fleets
from benchmarks.live import tables
from benchmarks.measure import ROOT
from benchmarks.published import LEARNED, SETTINGS, Found, benchmark, kept, settings_of
from benchmarks.scale import report as scale
from wwwserve.agents.benchmark.reports import REPORTS
from wwwserve.agents.evaluation.statistics import cell

PAGES = (
    *(ROOT / "docs" / f"{page}.md" for page in ("results", "paper", "leaderboard", "trust", "quotes", "fleets")),
    ROOT / "README.md",
)
FIGURES = ROOT / "docs" / "figures"
KINDS = "table|groups|plays|scale|headline|gains|benchmark|routing|autoscaling|transfer|fixed|fleets|each_fleet|live_fleets"
MARK = re.compile(rf"<!-- (?P<kind>{KINDS})(?:: (?P<name>[\w/-]+))? -->\n.*?<!-- end -->", re.DOTALL)
METRICS = {
    "slo_attainment": ("SLO attainment", ".3f"),
    "worst_provider_slo_attainment": ("worst provider", ".2f"),
    "welfare": ("welfare", ".0f"),
    "latency_s_mean": ("mean latency, s", ".1f"),
    "latency_s_p50": ("median, s", ".1f"),
    "latency_s_p95": ("p95, s", ".1f"),
    "delegated_share": ("delegated share", ".2f"),
}
GROUP_METRICS = {
    "reward": ("reward", ".1f"),
    "earned": ("credits earned", ".1f"),
    "executed": ("answers to users", ".1f"),
    "slo_attainment": ("SLO attainment", ".3f"),
    "duel_win_rate": ("duel win rate", ".2f"),
}


def table(found: Found) -> str:
    """Write an experiment's table, a row an entrant from the worst to the best, beside what the paper reports."""
    reported = {name: values["latency_s_mean"] for name, values in found["reported"].items() if "latency_s_mean" in values}
    heads = [head for head, _ in METRICS.values()] + [f"welfare minus that of `{LEARNED}`"]
    heads += ["the paper's mean latency, s"] if reported else []
    lines = [f"| entrant | {' | '.join(heads)} |", "|---|" + "---:|" * len(heads)]
    for name, part in sorted(found["entrants"].items(), key=lambda item: item[1]["summary"]["slo_attainment"][0]):
        cells = [cell(part["summary"][metric], form) for metric, (_, form) in METRICS.items()]
        beside = part["difference"].get(LEARNED)
        cells.append(cell(beside["welfare"], "+.0f") if beside else "-")
        cells += [f"{reported[name]:.1f}" if name in reported else "-"] if reported else []
        lines.append(f"| `{name}` | {' | '.join(cells)} |")
    return "\n".join([*lines, "", _foot(found)])


def groups(found: Found) -> str:
    """Write a table of an experiment's groups of providers, under each entrant, beside what the paper reports."""
    reported_keys = sorted({key for values in found["reported"].values() for key in values})
    heads = [head for head, _ in GROUP_METRICS.values()] + [f"the paper: {key.replace('_', ' ')}" for key in reported_keys]
    lines = [f"| entrant | providers | {' | '.join(heads)} |", "|---|---|" + "---:|" * len(heads)]
    for name, part in found["entrants"].items():
        for label, summary in part["groups"].items():
            cells = [cell(summary[key], form) for key, (_, form) in GROUP_METRICS.items()]
            cells += [_number(found["reported"].get(label, {}).get(key)) for key in reported_keys]
            lines.append(f"| `{name}` | {label} | {' | '.join(cells)} |")
    return "\n".join([*lines, "", _foot(found)])


def gains() -> str:
    """Write what the market gains over providers that stay alone, beside the paper's claim."""

    def ratio(experiment: str, name: str, metric: str) -> float:
        entrants = kept(experiment)["entrants"]
        return float(entrants[name]["summary"][metric][0] / entrants["local_only"]["summary"][metric][0])

    saved = [100 * (1 - ratio(f"paper/{setting}", LEARNED, "latency_s_mean")) for setting in SETTINGS]
    attained = max(ratio(f"paper/{setting}", LEARNED, "slo_attainment") for setting in SETTINGS)
    return (
        "Against providers that stay alone, the paper reports up to 1.5x the SLO attainment and 27.6 % lower latency.\n"
        f"In its four settings, `{LEARNED}` reaches up to {attained:.2f}x "
        f"and {min(saved):.0f} to {max(saved):.0f} % lower mean latency."
    )


def _foot(found: Found) -> str:
    return f"{found['title']}; {found['seeds']} episodes. `{found['command']}`"


def _number(value: float | None) -> str:
    return "-" if value is None else f"{value:g}"


WRITERS: dict[str, Callable[[], str]] = {"headline": elastic.headline, "gains": gains}
TABLES: dict[str, Callable[[Found], str]] = {
    "table": table,
    "groups": groups,
    "plays": tables.plays,
    "scale": scale.table,
    "routing": routing.table,
    "autoscaling": autoscaling.table,
    "transfer": elastic.transfer,
    "fixed": elastic.fixed,
    "fleets": fleets.table,
    "each_fleet": fleets.fleet_table,
    "live_fleets": fleets.live_table,
}


def fill(page: str) -> str:
    """Fill the marked sections of a page: `<!-- table: SUITE/EXPERIMENT -->` ... `<!-- end -->`, and the like.

    errors   ValueError for a mark without results
    """

    def write(match: re.Match[str]) -> str:
        kind, name = match["kind"], match["name"]
        if (kind in WRITERS) != (name is None):
            raise ValueError(f"<!-- {kind} -->: {'takes no' if name else 'needs'} SUITE/EXPERIMENT")
        if kind == "benchmark":
            text = REPORTS[settings_of(name).benchmark.report].table(benchmark(name))
        else:
            text = TABLES[kind](kept(name)) if name else WRITERS[kind]()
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
