"""Tables and figures of the results of `python -m benchmarks.algorithms`."""

from collections.abc import Iterator
from functools import partial

import numpy as np
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, StrMethodFormatter

from benchmarks.algorithms.design import ALL_HEADS, TASKS
from benchmarks.algorithms.jobs import REFERENCES, RULES, Job
from benchmarks.published import Found
from wwwserve.agents.benchmark.reports import markdown
from wwwserve.agents.evaluation.plots import BLUE, GREEN, INK, ORANGE, PURPLE, RED, SKY
from wwwserve.agents.evaluation.statistics import Array, margin_of_error

SIZE = (8.0, 3.6)
COLOURS = {"ppo": RED, "ippo": BLUE, "mappo": GREEN, "iql": PURPLE, "vdn": PURPLE, "qmix": SKY, "sb3_ppo": ORANGE, "rllib_ppo": SKY}


def runs_of(results: Found, task: str, algorithm: str) -> list[Found]:
    """Return the finished seeds."""
    jobs = (Job(*name.split("/")) for name in results)
    return [results[job.name] for job in jobs if (job.task, job.algorithm) == (task, algorithm) and job.part.isdecimal()]


def _rules(results: Found, task: str) -> Found:
    return dict(results[Job(task, RULES).name])


def _leads(results: Found, task: str, runs: list[Found], key: str) -> Array:
    """Over the task's rule, (seeds, episodes)."""
    return np.asarray(np.subtract([run[key] for run in runs], _rules(results, task)[TASKS[task].rule][key]))


def table(task: str, results: Found) -> str:
    """Intervals are over the episodes, since so few seeds say more when they are listed."""
    design, rules = TASKS[task], _rules(results, task)
    keys = {"lead": "welfare"} | ({"owner's gain": "owner_reward"} if design.has_owner_gain else {})

    def scores(runs: list[Found]) -> Iterator[str]:
        yield f"{np.mean([run['attainment'] for run in runs]):.1%}"
        for key in keys.values():
            leads = _leads(results, task, runs, key).mean(axis=0)
            yield f"{leads.mean():+,.0f} ±{margin_of_error(leads):.0f}" if leads.any() else "0"

    rows = []
    for name, algorithm in design.algorithms.items():
        heads = "all" if algorithm.heads == ALL_HEADS else ", ".join(algorithm.heads)
        runs = runs_of(results, task, name)
        if not runs:
            rows.append((-np.inf, [algorithm.title, heads, "", "", "", *("" for _ in keys), "not run"]))
            continue
        leads = _leads(results, task, runs, "welfare").mean(axis=1)
        training = f"{runs[0]['inputs']['rate']:g}", f"{np.mean([run['cpu_s'] for run in runs]) / 60:.1f}"
        rows.append(
            (leads.mean(), [algorithm.title, heads, *training, *scores(runs), " / ".join(f"{lead:+,.0f}" for lead in leads)])
        )
    others = {f"`{name}`": [rules[name]] for name in (design.rule, "random")}
    if references := results.get(Job(task, REFERENCES).name):
        others["`make train`, all its steps"] = references["full_training"]
        for goal, run in references["constants"].items():
            others[f"`{run['name']}`, best for {goal}"] = [run]
    for title, runs in others.items():
        leads = _leads(results, task, runs, "welfare").mean(axis=1)
        by_seed = " / ".join(f"{lead:+,.0f}" for lead in leads) if len(runs) > 1 else ""
        rows.append((leads.mean(), [title, "", "", "", *scores(runs), by_seed]))
    columns = ["algorithm", "heads", "rate", "CPU min", "attainment", *keys, "lead by seed"]
    text = markdown(columns, [row for _, row in sorted(rows, key=lambda row: -row[0])])
    rule = rules[design.rule]
    owner = f", and the owner earns {np.mean(rule['owner_reward']):,.0f} with it" if design.has_owner_gain else ""
    return f"{text}\n\nThe welfare of `{design.rule}` is {np.mean(rule['welfare']):,.0f}{owner}."


def draw(task: str, results: Found, figure: Figure) -> None:
    """Lines are means of the seeds, and bands their range."""
    axes, design, rules = figure.subplots(), TASKS[task], _rules(results, task)
    episodes = rules["inputs"]["curve_episodes"]
    rule, random = (np.mean(rules[name]["validation"][:episodes]) for name in (design.rule, "random"))
    for name, algorithm in design.algorithms.items():
        if runs := runs_of(results, task, name):
            steps, leads = runs[0]["steps"], np.array([run["validation"] for run in runs]) - rule
            axes.plot(steps, leads.mean(axis=0), color=COLOURS[name], marker="o", markersize=3, label=algorithm.title.strip("`"))
            axes.fill_between(steps, leads.min(axis=0), leads.max(axis=0), color=COLOURS[name], alpha=0.15, linewidth=0)
    axes.axhline(0, color=INK, linewidth=1, linestyle="--", label=design.rule)
    axes.axhline(random - rule, color=INK, linewidth=1, linestyle=":", label="random")
    axes.set(xlabel="agent-steps", ylabel="lead on validation episodes", xlim=(0, None))
    axes.xaxis.set_major_formatter(EngFormatter(sep=""))
    axes.yaxis.set_major_formatter(StrMethodFormatter("{x:,.0f}"))
    axes.legend(loc="center left", bbox_to_anchor=(1, 0.5), frameon=False)


TABLES = {f"algorithms_{task}": partial(table, task) for task in TASKS}
