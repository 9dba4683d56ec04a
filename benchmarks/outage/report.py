"""Writes the tables of `benchmarks.outage`."""

from benchmarks.outage.availability import FAULTS, SLO_S
from benchmarks.outage.network import MARKETS
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown


def successes(counts: Found) -> str:
    return f"{counts['succeeded']} of {counts['sent']}"


def tables(result: Found) -> str:
    faults = [[case, *(successes(counts[fault]) for fault in FAULTS)] for case, counts in sorted(result["faults"].items())]
    changes = [[case, *(successes(result["changes"][market][case]) for market in MARKETS)] for case in result["changes"]["open"]]
    host = f"One run of each on {result['host']}, at a load average of {result['load'][2]:.0f}"
    parts = [
        f"Requests that are complete within {SLO_S:g} s under the default policies, with outages of {result['outage_s']:g} s:",
        markdown(["market, buyer", *(f"keeper {fault}" for fault in FAULTS)], faults),
        markdown(["buyer and seller, with the keeper killed", *MARKETS], changes),
        f"{host}. `python -m benchmarks.outage`",
    ]
    return "\n\n".join(parts)
