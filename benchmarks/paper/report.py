"""Tables that compare our results with the paper's."""

import numpy as np

from benchmarks.paper.latencies import FITTED
from benchmarks.published import LEARNED, PAPER_RANGE_S, SETTINGS, TUNED, Found, kept
from benchmarks.tuned_paper import CANDIDATES
from wwwserve import terms
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import cell

_SCHEDULERS = {"local_only": "single", "paper": "WWW.Serve", "paper_central": "centralised"}


def relative_error(result: Found) -> float:
    return float(result["latency_s"][0] / result["reported_s"] - 1)


def latencies(results: Found) -> str:
    rows = []
    for setting, policies in results["settings"].items():
        for policy, scheduler in _SCHEDULERS.items():
            result = policies[policy]
            error = "fitted" if (setting, policy) == FITTED else f"{relative_error(result):+.1%}"
            figures = f"{result['reported_s']:.1f}", cell(result["latency_s"], ".1f"), error, f"{result['timed_out']:.1%}"
            rows.append([f"{setting}, {scheduler} (`{policy}`)", *figures])
    table = markdown(["mean latency, s", "the paper", "here", "error", "dropped"], rows)
    fit = "The fitted median is {output_median:,} tokens, with a 95th percentile of {output_p95:,} before truncation."
    return f"{table}\n\n{fit.format(**results['fit'])}"


def tuned_settings(results: Found) -> str:
    markets = {"published": {key: getattr(terms("paper"), key) for key in CANDIDATES}} | results["settings"]
    rows = [[name, *(f"{settings[key]:g}" for key in CANDIDATES)] for name, settings in markets.items()]
    return markdown(["scenario", *(f"`{key}`" for key in CANDIDATES)], rows)


def gains() -> str:
    """Write the lowest and highest attainment relative to single nodes, over the deadlines that the paper sweeps."""

    def span(experiment: Found, name: str) -> str:
        deadlines_s = np.array(experiment["thresholds"]["values"])
        is_swept = (deadlines_s >= PAPER_RANGE_S[0]) & (deadlines_s <= PAPER_RANGE_S[1])
        attained, alone = (np.array(experiment["entrants"][one]["curve"])[is_swept, 0] for one in (name, "local_only"))
        ratios = attained / alone
        return f"{ratios.min():.2f} to {ratios.max():.2f}x"

    experiments = [kept(f"paper/{setting}") for setting in SETTINGS]
    rows = [[f"`{name}`", *(span(one, name) for one in experiments)] for name in ("paper", TUNED, "paper_central", LEARNED)]
    return markdown(["attainment over `local_only`", *SETTINGS], rows)
