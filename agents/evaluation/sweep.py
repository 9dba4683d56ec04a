"""Compares the variants of a sweep over their training seeds."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from rich.table import Table
from rich.text import Text

from wwwserve.agents.evaluation import marl_eval
from wwwserve.agents.evaluation.results import Array, quote_note, show
from wwwserve.agents.evaluation.statistics import cell, difference_over_runs, mean_over_runs
from wwwserve.agents.evaluation.trained_game import describe_stored_limits
from wwwserve.agents.evaluation.variants import finished_runs, variants_of
from wwwserve.agents.policies.registry import has_quote_weights
from wwwserve.atomic_io import write_results

_WEIGHTS = ("slo_met", "slo_missed", "credit", "token_cost", "gpu_cost", "gpu_cost_spread")
"""Of `env.reward`: those that define the plain welfare."""
_MEANS = {
    "attainment": ("attainment", ".1%"),
    "slo_attainment": ("SLO attainment", ".1%"),  # in place of the first, which runs up to 0.17.0 lack
    "gpu_cost": ("GPU cost", ".0%"),
    "latency_s_mean": ("latency (s)", ".1f"),
}
"""Heading and format of the metrics that stand beside the welfare, where all runs have them."""


@dataclass(frozen=True)
class _Run:
    """A finished run, as its evaluation.json has it."""

    folder: Path
    stored: Mapping[str, Any]

    @property
    def subject(self) -> str:
        return str(next(iter(self.stored["policies"])))

    @property
    def own(self) -> Mapping[str, Any]:
        own: Mapping[str, Any] = self.stored["policies"][self.subject]
        return own

    @property
    def metrics(self) -> dict[str, Any]:
        """By episode. Its welfare is the plain one, since the runs may have different reward functions."""
        metrics = dict(self.own["per_seed"])
        return metrics | {"welfare": metrics.get("unshaped_welfare", metrics["welfare"])}

    @property
    def served(self) -> dict[str, Any]:
        """By episode, served as trained; empty for a run that has not met a rival in that way."""
        return dict(self.stored.get("rival", {}).get("per_seed", {}))

    @property
    def limits(self) -> Mapping[str, Any]:
        """Those of its scenario."""
        return self.stored["config"]["env"].get("limits") or {}

    @property
    def reward(self) -> tuple[object, ...]:
        """What its welfare measures. A fleet has a reward of its own."""
        env = self.stored["config"]["env"]
        return *map(env["reward"].get, _WEIGHTS), bool(env.get("front_door")) or self.own["dispatch"] == "front_door"

    @property
    def has_learned_quote(self) -> bool:
        return bool(
            self.own["learned_quote"] if "learned_quote" in self.own else has_quote_weights(str(self.folder / self.subject))
        )


Variants = Mapping[str, Sequence[_Run]]


def report_sweep(folder: Path) -> None:
    """Print a row for each variant among the finished runs, and write their marl_eval.json."""
    variants = read_variants(folder)
    if not variants:
        return
    is_served, metrics = _compared(variants)
    tasks: dict[str, dict[str, list[marl_eval.Training]]] = {}
    curves: dict[str, dict[str, list[marl_eval.Curve]]] = {}
    for label, runs in variants.items():
        words = [word for word in label.split() if not word.startswith("env=")]  # the scenario is the task
        algorithm = " ".join(words) or runs[0].stored["config"]["agents"]["name"]
        task = partial(marl_eval.task_name, runs[0].stored["scenario"], runs[0].limits)
        for run in runs:
            training = marl_eval.Training(run.own["agent_steps"] or 0, metrics[run.folder])
            tasks.setdefault(task(is_served=is_served), {}).setdefault(algorithm, []).append(training)
            curves.setdefault(task(), {}).setdefault(algorithm, []).append(marl_eval.learning_curve(run.folder))
    write_results(folder / marl_eval.FILE, marl_eval.marl_eval(tasks, curves))
    counts = {len(runs) for runs in variants.values()}
    print(f"wrote {folder / marl_eval.FILE}" + (f", with the first {min(counts)} runs of each variant" if len(counts) > 1 else ""))
    show(sweep_table(variants))


def read_variants(folder: Path) -> Variants:
    runs = [_Run(*run) for run in finished_runs(folder).items()]
    variants = variants_of([run.stored["config"] for run in runs])
    return {label or runs[indices[0]].subject: [runs[index] for index in indices] for label, indices in variants.items()}


def _have_met_different_rivals(runs: Sequence[_Run]) -> bool:
    """Runs up to 0.18.0, which have not named their limits, were served under other rules and beside a weaker rival."""
    return len({"played_under" in run.stored["rival"] for run in runs if run.served}) > 1


def _compared(variants: Variants) -> tuple[bool, dict[Path, dict[str, Any]]]:
    """Return whether all runs were served as trained beside one rival, and their metrics in that way or else in their scenario."""
    everyone = [run for runs in variants.values() for run in runs]
    is_served = all(run.served for run in everyone) and not _have_met_different_rivals(everyone)
    metrics = {run.folder: run.served if is_served else run.metrics for run in everyone}
    episodes = min(len(one["welfare"]) for one in metrics.values())
    return is_served, {folder: {name: values[:episodes] for name, values in one.items()} for folder, one in metrics.items()}


def _limits_note(variants: Variants, *, is_served: bool) -> str:
    """Name the limits of all runs. Each card has its own advice, so those of one variant may differ."""
    runs_by_limits: dict[str, list[str]] = {}
    for run in (run for runs in variants.values() for run in runs):
        served = run.stored.get("rival", {}).get("played_under", "under the limits of its card")  # 0.18.0 has not named them
        runs_by_limits.setdefault(served if is_served else describe_stored_limits(run.limits), []).append(run.folder.name)
    if len(runs_by_limits) == 1:
        return f"Each run has played {next(iter(runs_by_limits))}."
    return " ".join(f"Played {limits}: {', '.join(runs)}." for limits, runs in runs_by_limits.items())


def sweep_table(variants: Variants) -> Table:
    """The condition is that with which each run has ended, if all have the same."""
    is_served, metrics = _compared(variants)
    episodes = min(len(one["welfare"]) for one in metrics.values())
    means = [name for name in _MEANS if all(None not in one.get(name, [None]) for one in metrics.values())]
    means = [name for name in means if name != "slo_attainment" or "attainment" not in means][:2]

    def values(runs: Sequence[_Run], metric: str) -> Array:
        return np.array([metrics[run.folder][metric] for run in runs])

    condition = "served as trained" if is_served else "under the scenario's limits"
    table = Table(title=f"Means of {episodes} evaluation episodes, {condition}")
    table.add_column("variant", overflow="fold")
    headings = "runs", *(_MEANS[name][0] for name in means), "welfare", "minus the first", "welfare by run"
    for heading in *headings, *(["owner's gain"] if is_served else []):
        table.add_column(heading, justify="right")
    first, *_ = variants.values()
    for label, runs in variants.items():
        welfare = values(runs, "welfare")
        difference = cell(difference_over_runs(welfare, values(first, "welfare")), "+z,.0f")
        cells = (
            *(label, str(len(runs)), *(format(values(runs, name).mean(), _MEANS[name][1]) for name in means)),
            cell(mean_over_runs(welfare), "z,.0f"),
            "" if runs is first else difference if runs[0].reward == first[0].reward else "not comparable",
            " / ".join(f"{mean:z,.0f}" for mean in welfare.mean(axis=1)),
            *([cell(mean_over_runs(values(runs, "owner_gain")), "+z,.0f")] if is_served else []),
        )
        table.add_row(*map(Text, cells))
    table.caption = Text(" ".join(filter(None, [_limits_note(variants, is_served=is_served), *_notes(variants)])))
    return table


def _notes(variants: Variants) -> list[str]:
    everyone = [run for runs in variants.values() for run in runs]
    notes = ["Brackets are 95% intervals, and differences are paired by episode."]
    if all(len(runs) > 1 for runs in variants.values()):
        notes.append("They include the spread between trainings.")
    elif any(run.own["agent_steps"] for run in everyone):
        notes.append("With one run, they leave out the spread between trainings: add seed=0,1,2.")
    if any(run.stored["config"]["env"]["reward"].get("function") for run in everyone):
        notes.append("Welfare is the plain one, without the reward function.")
    if _have_met_different_rivals(everyone):
        notes.append("Runs up to 0.18.0 have met another rival than the later ones, so the owner's gain is left out.")
    if len({run.reward for run in everyone}) > 1:
        notes.append("The variants have different rewards, so their welfare is not comparable.")
    return [*notes, quote_note(label for label, runs in variants.items() if any(run.has_learned_quote for run in runs))]
