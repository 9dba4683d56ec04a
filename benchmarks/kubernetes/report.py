"""The table and the figure of the wave on Kubernetes."""

import numpy as np
from matplotlib.figure import Figure

from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, INK, ORANGE, RED

SIZE = (9.0, 4.4)
ARMS = {"policy": "the default policy", "all": "all three replicas"}


def _mean_and_range(values: list[float], form: str) -> str:
    return f"{np.mean(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def table(results: Found) -> str:
    rows = []
    for arm, label in ARMS.items():
        measured = results["measured"][arm]
        cells = [label]
        for key, form in (("attainment", ".3f"), ("pod_minutes", ".1f")):
            cells += [f"{measured[key]:{form}}", _mean_and_range(results["simulated"][arm][key], form)]
        rows.append([*cells, f"{measured['latency_s_p95']:.1f}"])
    heads = ["", "attainment", "simulated", "pod-minutes", "simulated", "p95 latency, s"]
    failed = sum(len(run["failures"]) for run in results["measured"].values())
    return (
        f"{markdown(heads, rows)}\n\nOne wave of {sum(results['arrivals']):,} requests on fake engines, of which {failed} failed, "
        f"beside the mean and range of {len(results['simulated']['policy']['attainment'])} simulated waves "
        f"(`{results['command']}`). A pod counts from its creation until it is gone. "
        "The first pod ends late, because [the floor](../../docs/capacity.md#the-floor) remembers a peak for 10 minutes."
    )


def draw(results: Found, figure: Figure) -> None:
    demand, replicas = figure.subplots(2, 1, sharex=True)
    horizon_s, bin_s = results["horizon_s"], results["bin_s"]
    rates = np.array(results["arrivals"]) / bin_s
    demand.stairs(rates, np.arange(len(rates) + 1) * bin_s / 60.0, color=INK, baseline=None)
    demand.set(ylabel="requests/s", ylim=(0, None))
    measured = results["measured"]["policy"]
    if missed_s := measured["missed_s"]:
        demand.plot(np.array(missed_s) / 60.0, np.full(len(missed_s), 0.15), "|", color=RED, label="missed under the policy")
        demand.legend(loc="upper center", frameon=False, fontsize=9)

    simulated = np.array(results["simulated"]["policy"]["pods"])
    edges = np.linspace(0.0, horizon_s / 60.0, simulated.shape[1] + 1)
    label = f"simulated, range of {len(simulated)} waves"
    replicas.stairs(simulated.max(axis=0), edges, baseline=simulated.min(axis=0), fill=True, color=ORANGE, alpha=0.2, label=label)
    replicas.stairs(
        simulated[0], edges, baseline=None, color=ORANGE, linestyle="--", linewidth=1.4, label="simulated, same requests"
    )
    times_s = np.arange(horizon_s)
    pods = sum((pod["created_s"] <= times_s) & (times_s < pod.get("gone_s", np.inf)) for pod in measured["pods"])
    replicas.plot(times_s / 60.0, pods, color=BLUE, linewidth=2.0, drawstyle="steps-post", label="on Kubernetes")
    replicas.set(ylabel="pods under the policy", ylim=(0, np.max(pods) + 0.3), yticks=range(np.max(pods) + 1))
    replicas.set(xlabel="minute", xlim=(0, horizon_s / 60.0), xticks=range(0, int(horizon_s / 60.0) + 1, 2))
    replicas.legend(loc="lower left", frameon=False, fontsize=9, reverse=True)
