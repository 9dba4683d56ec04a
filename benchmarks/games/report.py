"""Tables of the results of `python -m benchmarks.games`. Intervals resample both training seeds and episodes."""

import numpy as np

from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.statistics import Array, cell, crossed, estimate, mean
from wwwserve.market.action import HEAD_TABLE

FORMATS = {"slo_attainment": ".1%", "latency_s_mean": ".0f", "delegated_share": ".0%", "welfare": ",.0f"}


def _interval(differences: Array) -> str:
    """Write the mean of (training seeds, episodes)."""
    return cell(crossed(differences, mean) if len(differences) > 1 else estimate(differences[0], mean), "+,.0f")


def dispatch_table(results: Found) -> str:
    baselines = results["dispatch"]["baselines"]
    trained = {key: np.array([run[key] for run in results["dispatch"]["trained"].values()]) for key in FORMATS}
    labels = {
        "trained": "**PPO from random weights**",
        "tuned_specialist": "`specialist`, retuned",
        "constant": f"best constant, `{baselines['constant']['policy']}`",
        "tuned_paper": "the paper's rules, tuned",
        "paper": "the paper's rules, as published",
    }
    rows = []
    for name, scores in sorted({"trained": trained, **baselines}.items(), key=lambda item: -np.mean(item[1]["welfare"])):
        means = [format(np.mean(scores[key]), form) for key, form in FORMATS.items()]
        lead = "" if name == "trained" else _interval(trained["welfare"] - scores["welfare"])
        rows.append([labels.get(name, f"`{name}`"), *means, lead])
    table = markdown(["policy", "attainment", "latency, s", "delegated", "welfare", "PPO's lead"], rows)
    by_seed = " / ".join(f"{welfare:,.0f}" for welfare in trained["welfare"].mean(axis=1))
    settings = " ".join(f"market.{key}={value:g}" for key, value in baselines["tuned_paper"]["settings"].items())
    return f"{table}\n\nPPO's welfare by training seed is {by_seed}. The tuned settings are\n`{settings}`."


def _scope_table(results: Found, scope: str, measure: str) -> str:
    rows = []
    for game, scopes in results["heads"].items():
        held = scopes[scope]
        learned = np.array(held["none"])
        rows.append([f"**{game}**, as trained", "", f"{learned.mean():,.0f}", "", ""])
        for head in HEAD_TABLE:
            if head.name in held:
                level = held[head.name]["level"]
                scores = np.array(held[head.name]["scores"])
                change = scores - learned
                by_seed = " / ".join(f"{value:+,.0f}" for value in change.mean(axis=1))
                rows.append([head.name, f"{level} ({head.labels[level]})", f"{scores.mean():,.0f}", _interval(change), by_seed])
    return markdown([f"head held by {scope}", "best level", measure, "change", "by training seed"], rows)


def heads_tables(results: Found) -> str:
    return f"{_scope_table(results, 'all', 'welfare')}\n\n{_scope_table(results, 'deviators', 'own reward')}"


def live_table(results: Found) -> str:
    rows = []
    for run in results["live"].values():
        lines = {line["metric"]: line for line in run["lines"]}
        pairs = [f"{lines[key]['simulated']:{form}}, {lines[key]['live']:{form}}" for key, form in FORMATS.items() if key in lines]
        beyond = [f"`{key}` ({line['verdict']})" for key, line in lines.items() if line["verdict"] in {"noise", "missed"}]
        rows.append([f"{run['time_scale']}x real time", f"{run['requests']:,}", *pairs, ", ".join(beyond) or "none"])
    return markdown(["simulated, live", "requests", "attainment", "latency, s", "delegated", "bounds exceeded"], rows)


TABLES = {"dispatch": dispatch_table, "heads": heads_tables, "live": live_table}
