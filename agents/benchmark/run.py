"""Trains every learner of a benchmark on every task from several seeds: `wwwserve benchmark --help`.

Each training and each policy leaves an entry, OUTPUT/BENCHMARK/TASK/NAME.json. A rerun makes only the entries that are missing,
and those of policy classes.
"""

import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import product
from pathlib import Path
from typing import Annotated, Any, Literal

from wwwserve.agents.benchmark import scores
from wwwserve.agents.benchmark.entries import (
    ALONE,
    PROVIDER_RULES,
    Refusals,
    Task,
    check_folder,
    enter_policy,
    enter_training,
    file_name,
    fingerprints,
    is_missing,
    is_stale,
    overrides_of_entries,
    population_facts,
    read_entry,
    settings_digest,
    training_inputs,
)
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.drift_check import warning_once
from wwwserve.agents.evaluation.results import BEST_RULE, SCALE
from wwwserve.agents.evaluation.suite import Entrant, file_digests, has_class, with_market
from wwwserve.agents.fingerprint import named_contents
from wwwserve.agents.jobs import Job, resumable, run_jobs
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.atomic_io import write_whole
from wwwserve.conf import ConfigError, suggest
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import configure
from wwwserve.errors import warn_once
from wwwserve.games import OPEN
from wwwserve.market.market_config import Range
from wwwserve.plotting import optional_figure

ABOUT = "Score learners and policies on tasks: 0 is the best hand-written rule, 1 the greedy scheduler `omniscient`."
EXAMPLES = {
    "--quick": "a quick smoke test",
    "benchmark=competing policies=[my_policy]": "score an export like the baselines of benchmarks/algorithms/README.md",
    "benchmark=open": "the leaderboard of market-v4, in plain units; resumes if interrupted",
    "benchmark=strangers policies=[runs/mine]": "what one provider earns with your policy among held-out populations",
    "benchmark=ceiling policies=[runs/mine]": "its welfare beside a search that knows the demand",
    "benchmark=elastic": "the leaderboard at fixed prices",
    "": "the same for markets whose GPUs are free, as scores",
    "learners=[] policies=[runs/mine,mine:Policy]": "score a trained policy and a class of your own",
    "tasks=[trust] learners=[ppo]": "a part",
    "benchmark=trust": "how strong duels must be to deter learned cheating",
}
QUICK = ("seeds=2", "steps=16_000", "episodes=4", "output=runs/benchmark-quick")


@dataclass(frozen=True)
class Benchmark:
    """One file of conf/benchmark."""

    name: str
    report: Literal["learners", "trust", "speed", "elastic", "prices", "populations", "rival"]  # which table and figure
    seeds: Annotated[int, Range(2, 1000, "trainings")]
    tasks: dict[str, Task]
    learners: dict[str, list[str]]  # name -> overrides of its trainings
    policies: list[str]  # that play every task beside the ends of the scale

    def __post_init__(self) -> None:
        for name, task in self.tasks.items():
            if self.report == "populations" and not task.others:
                raise ValueError(f"tasks.{name}.others must name a population for this report, got none; add others: undercutter")

    def references(self, task: Task) -> Sequence[str]:
        """The policies that the report compares all others with."""
        if self.report == "populations":
            return ALONE, *PROVIDER_RULES
        if self.report == "rival":
            return [OPEN.rival]
        return (task.population[:1] or [BEST_RULE]) if self.report in {"elastic", "prices"} else SCALE


@dataclass(frozen=True)
class Settings:
    """conf/benchmark.yaml."""

    benchmark: Benchmark
    tasks: list[str] | None
    learners: list[str] | None
    policies: list[str]
    seeds: Annotated[int, Range(1, 1000, "trainings")] | None
    steps: Annotated[int, Range(1, 10**12, "agent-steps")] | None
    episodes: Annotated[int, Range(2, 100_000, "episodes")] | None
    output: str
    workers: Annotated[int, Range(1, 1024, "processes")] | None

    def __post_init__(self) -> None:
        for key in ("tasks", "learners"):
            known = getattr(self.benchmark, key)
            for name in getattr(self, key) or ():
                if name not in known:
                    raise ValueError(f"{key} names {name}; {suggest(name, known)}")

    @property
    def folder(self) -> Path:
        return Path(self.output) / self.benchmark.name

    @cached_property
    def chosen_tasks(self) -> dict[str, Task]:
        """A benchmark that an earlier release has begun keeps its terms."""
        tasks = self.benchmark.tasks
        if any("standby" not in read_entry(path) for name in tasks for path in (self.folder / name).glob("*.json")):
            tasks = {name: task.without_standby() for name, task in tasks.items()}
        return {name: replace(tasks[name], episodes=self.episodes or tasks[name].episodes) for name in self.tasks or tasks}


@resumable
def main(arguments: Sequence[str]) -> int:
    line = parser("wwwserve benchmark", ABOUT, EXAMPLES, "benchmark")
    line.add_argument("--quick", action="store_true", help=f"the same as {' '.join(QUICK)}")
    given = line.parse_intermixed_args(arguments)
    settings = configure(Settings, [*(QUICK if given.quick else ()), *given.overrides], "benchmark")
    tasks = settings.chosen_tasks
    refusals = Refusals()
    for name, task in tasks.items():
        with refusals.collecting():
            check_folder(settings.folder / name, task, refusals)
    cores = available_cpus()
    workers = settings.workers or min(cores, 8)
    threads = max(1, cores // workers)
    trainings = list(training_jobs(settings, threads, refusals))
    policies = list(policy_jobs(settings, refusals))
    if policies:
        with warning_once(policies) as jobs:
            run_jobs("policies", jobs, workers)
        trainings = list(training_jobs(settings, threads))  # another run may have written entries meanwhile
    with warning_once(trainings) as jobs:
        run_jobs("trainings", jobs, workers)

    from wwwserve.agents.benchmark.reports import REPORTS, with_quote_note, with_stale_marks
    from wwwserve.agents.evaluation.plots import draw_figure

    report = REPORTS[settings.benchmark.report]
    results = scores.read(settings.folder, settings.chosen_tasks, settings.benchmark.policies)
    table = with_quote_note(report.table(results), (name for result in results.values() for name in result.with_learned_quote))
    stored = ((path, read_entry(path)) for name in results for path in sorted((settings.folder / name).glob("*.json")))
    table = with_stale_marks(table, {path: entry["name"] for path, entry in stored if is_stale(entry, path.parent)})
    write_whole(settings.folder / "table.md", f"{table}\n".encode())
    print(f"{table}\n\nwrote {settings.folder / 'table.md'}")
    if settings.benchmark.report == "populations" or any(result.learners for result in results.values()):
        draw = optional_figure("figure.png")(draw_figure)
        picture = draw(settings.folder / "figure.png", partial(report.figure, results), report.size)
        if picture:
            print(f"wrote {picture}")
    return 0


def policy_jobs(settings: Settings, refusals: Refusals | None = None) -> Iterator[Job]:
    """Check every policy, and plan its missing entries. The error at its end also names the earlier `refusals`."""
    from wwwserve.agents.policies.policy import load, with_distinct_names

    refusals = refusals or Refusals()
    of_classes: list[Path] = []
    for task_name, task in settings.chosen_tasks.items():
        simulation = task.simulation
        ends = settings.benchmark.references(task)
        population = population_facts(task)
        stored = [read_entry(path) for path in sorted((settings.folder / task_name).glob("*.json"))]
        planned: dict[Path, str] = {}
        constants = filter(None, [task.best_constant, task.common_constant])
        listed = {name: load(name) for name in (*ends, *settings.benchmark.policies, *constants)}
        loaded = listed | {name: load(name) for name in settings.policies}
        renamed = dict(zip(loaded, with_distinct_names(list(loaded.values())), strict=True))
        for name, policy in (renamed | {name: one for name, one in listed.items() if name == one.name}).items():
            if task.others and (policy.dispatch != "market" or policy.is_central):
                warn_once(f"policies: {name} controls the whole market, so it is left out of the tasks that score one provider")
                continue
            depends = [simulation.env.pool_shares] if name == "tier_pools" else file_digests(Entrant(name))
            made_by = settings_digest(simulation, task.episodes, depends)
            row = policy.name if name in listed else scores.full_name(policy.name, made_by, stored)
            path = settings.folder / task_name / f"{file_name(row)}.json"
            if planned.setdefault(path, name) != name:
                raise ConfigError(f"policies: {name} and {planned[path]} have the same name, {path.stem}; rename your folder")
            facts = {"name": row, "settings": made_by, **population}
            facts |= fingerprints(task, list(named_contents(name)), is_trained=False)
            if any(has_class(Entrant(one)) for one in (name, *task.population)):
                of_classes.append(path)
            with refusals.collecting():
                if path in of_classes or is_missing(path, facts, task, depends):
                    yield Job(f"{task_name}: {name}", path, partial(enter_policy, name, task, facts))
    refusals.raise_any()
    for path in of_classes:  # only now: a command that is refused deletes nothing
        path.unlink(missing_ok=True)


def training_jobs(settings: Settings, threads: int, refusals: Refusals | None = None) -> Iterator[Job]:
    """Check every training, and plan those with a missing entry; tasks that learn in one market share them."""
    collected = refusals or Refusals()
    benchmark, tasks = settings.benchmark, settings.chosen_tasks
    learners = benchmark.learners if settings.learners is None else settings.learners
    steps = [f"agents.steps={settings.steps}"] if settings.steps else []
    missing: dict[tuple[int, tuple[str, ...]], dict[Path, tuple[Task, Mapping[str, Any]]]] = defaultdict(dict)
    for (task_name, task), learner in product(tasks.items(), learners):
        overrides = tuple(with_market([*benchmark.learners[learner], *(task.set if task.train is None else task.train), *steps]))
        run = configure(RunConfig, overrides)
        if not isinstance(run.agents, Learner):
            raise ConfigError(f"benchmark.learners.{learner}: agents={run.agents.name} learns nothing; name it under policies")
        overrides = overrides_of_entries(
            run, overrides, task, (settings.folder / task_name).glob(f"{file_name(learner)}.seed_*.json")
        )
        run = configure(RunConfig, overrides)
        depends = training_inputs(run)
        made_by = settings_digest(task.simulation, task.episodes, depends)
        inputs = fingerprints(task, run, is_trained=True)
        for seed in range(settings.seeds or benchmark.seeds):
            path = settings.folder / task_name / f"{file_name(learner)}.seed_{seed}.json"
            facts = {"name": learner, "seed": seed, "settings": made_by, **population_facts(task), **inputs}
            with collected.collecting():
                if is_missing(path, facts, task, depends, run):
                    missing[seed, overrides][path] = task, facts
    if refusals is None:
        collected.raise_any()
    for (seed, overrides), entries in missing.items():
        path = next(iter(entries))
        work = partial(enter_training, [*overrides, f"seed={seed}"], entries, threads, benchmark.report in {"learners", "speed"})
        yield Job(f"{path.parent.name}: {path.stem}", path, work)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
