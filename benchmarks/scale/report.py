"""The table and the figure of `benchmarks.scale`."""

import math
from collections.abc import Mapping
from typing import Any

from matplotlib.figure import Figure

from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, RED

Found = Mapping[str, Any]
SIZE = (12, 3.4)
COSTS = {
    "cpu": ("% of a core", 100.0),
    "memory_bytes": ("memory, MB", 1e-6),
    "connections": ("connections", 1.0),
    "peer_bytes": ("from peers, kB/s", 1e-3),
    "ledger_bytes": ("from the ledger, kB/s", 1e-3),
    "log_bytes": ("event log, MB a day", 86_400e-6),
}
"""Of a node: label, and the factor for its unit."""
ROWS = (
    ("busy: settlements a second", "busy", "{settlements:.1f}"),
    ("busy: ledger and PostgreSQL, of a core", "busy", "{ledger_cpu:.0%}"),
    ("**SLO attainment** (requests)", "busy", "{attainment:.3f} ({requests:,})"),
    ("in the simulator (range of its replays)", "busy", "{simulated:.3f} ({simulated_least:.3f} to {simulated_most:.3f})"),
    ("half of the nodes start at once: all know all after", "flood", "{members_s:.0f} s"),
    ("a join is known everywhere after", "churn", "{join_s:.0f} s"),
    ("a crash", "churn", "{crash_s:.0f} s"),
    ("a partition", "partition", "{known_s:.0f} s"),
    ("its end", "partition", "{healed_s:.0f} s"),
    ("partition: requests answered, and in time", "partition", "{answered:.2%}, {in_time:.2%}"),
    ("ledger's host off: requests answered, and in time", "outage", "{answered:.2%}, {in_time:.2%}"),
    ("micro-credits lost (entries audited)", "audit", "{lost_micro} ({entries:,})"),
)
"""Label, experiment, and the form of its figures."""


def table(found: Found) -> str:
    markets = found["markets"]
    rows = [["hosts", *(str(market["hosts"]) for market in markets)]]
    rows += [
        [f"{state} node: {label}", *(_number(factor * market[state][name]) for market in markets)]
        for state in ("idle", "busy")
        for name, (label, factor) in COSTS.items()
    ]
    rows += [[label, *(form.format(**market[name]) if name in market else "-" for market in markets)] for label, name, form in ROWS]
    text = markdown(["nodes", *(str(market["nodes"]) for market in markets)], rows)
    return f"{text}\n\n{found['host']}; one run of each, at time scale {found['time_scale']:g}. `{found['command']}`"


def _number(value: float) -> str:
    return f"{value:,.{0 if value >= 10 else 1 if value >= 1 else 2}f}"


def draw(figure: Figure, found: Found) -> None:
    """Idle costs, the time that news takes, and SLO attainment, over the number of nodes."""
    markets = found["markets"]
    nodes = [market["nodes"] for market in markets]

    def series(experiment: str, name: str) -> list[float]:
        return [market.get(experiment, {}).get(name, math.nan) for market in markets]

    costs, news, attainment = figure.subplots(1, 3)
    names = {"peer_bytes": "bytes from peers", "cpu": "processor", "log_bytes": "event log"}
    names |= {"ledger_bytes": "bytes from the ledger", "memory_bytes": "memory"}
    for (name, label), color in zip(names.items(), (RED, BLUE, GREEN, ORANGE, INK), strict=True):
        costs.plot(nodes, [value / markets[0]["idle"][name] for value in series("idle", name)], "o-", color=color, label=label)
    costs.set(ylabel=f"cost of an idle node, over that at {nodes[0]}", ylim=(0, None))
    events = {"crash": ("churn", "crash_s"), "partition": ("partition", "known_s")}
    events |= {"its end": ("partition", "healed_s"), "join": ("churn", "join_s")}
    for (label, key), color in zip(events.items(), (RED, ORANGE, GREEN, BLUE), strict=True):
        news.plot(nodes, series(*key), "o-", color=color, label=label)
    news.set(ylabel="known everywhere after, s", ylim=(0, None))
    replays = series("busy", "simulated_least"), series("busy", "simulated_most")
    attainment.vlines(nodes, *replays, color=BLUE, alpha=0.3, linewidth=12, label="simulator, range of replays")
    attainment.plot(nodes, series("busy", "attainment"), "o", color=RED, label="nodes")
    attainment.set(ylabel="SLO attainment", ylim=(attainment.get_ylim()[0] - 0.05, 1.005))
    for axes in figure.axes:
        axes.set_xscale("log", base=2)
        axes.set_xticks(nodes, [str(number) for number in nodes])
        axes.set_xlabel("nodes")
        axes.legend(frameon=False, fontsize=8, loc="lower left" if axes is attainment else "upper left")
