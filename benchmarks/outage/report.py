"""Writes the tables of `benchmarks.outage`."""

from benchmarks.measure import ratios
from benchmarks.outage.availability import FAULTS, SLO_S
from benchmarks.outage.costs import RATE, ROUNDS
from benchmarks.outage.network import MARKETS
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown

BASELINE, CURRENT = "0.10.0", "this version"


def successes(counts: Found) -> str:
    return f"{counts['succeeded']} of {counts['sent']}"


def _caption(result: Found) -> str:
    return f"One run of each on {result['host']}, at a load average of {result['load'][2]:.0f}. `python -m benchmarks.outage`"


def cost_table(result: Found) -> str:
    runs = [result["costs"][version] for version in (BASELINE, CURRENT)]
    entries = [f"{run['entries'] / sum(period['bought'] for period in run['periods']):.4f}" for run in runs]
    rows = [
        ["round trips to the keeper before a first token", *(f"{run['round_trips']:z.1f}" for run in runs)],
        [f"ledger entries per purchase, at {RATE} a second for {result['load_s']:g} s", *entries],
    ]
    for kind, is_stream in ("whole answer", False), ("stream", True):
        old, new = ([one["cpu_s"] / one["bought"] for one in run["periods"] if one["stream"] == is_stream] for run in runs)
        rows.append([f"relative CPU time of all nodes per {kind}", "1", ratios(new, old).text(".2f")])
    sizes = " and ".join(f"{int(purchases):,}" for purchases in result["audit_mb"])
    for kind in "heap", "resident":
        peaks = [[audit[version][kind] for audit in result["audit_mb"].values()] for version in (BASELINE, CURRENT)]
        cells = [f"{short:.1f}, {long:.1f} ({long / short:.1f}x)" for short, long in peaks]
        rows.append([f"audit of {sizes} escrows: peak {kind} MB", *cells])
    table = markdown(["cost in the open market, with the keeper up", f"escrows of {BASELINE}", "vouchers"], rows)
    return f"{table}\n\nCPU time is the median and range of {ROUNDS} paired periods. {_caption(result)}"


def tables(result: Found) -> str:
    faults = [[case, *(successes(counts[fault]) for fault in FAULTS)] for case, counts in sorted(result["faults"].items())]
    changes = [[case, *(successes(result["changes"][market][case]) for market in MARKETS)] for case in result["changes"]["open"]]
    parts = [
        f"Requests that are complete within {SLO_S:g} s under the default policies, with outages of {result['outage_s']:g} s:",
        markdown(["market, buyer", *(f"keeper {fault}" for fault in FAULTS)], faults),
        markdown(["buyer and seller, with the keeper killed", *MARKETS], changes),
        _caption(result),
    ]
    return "\n\n".join(parts)
