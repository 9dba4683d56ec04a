"""Trains every learner of a benchmark on every task from several seeds: `wwwserve benchmark --help`.

Each training and each policy leaves an entry, OUTPUT/BENCHMARK/TASK/NAME.json. A rerun makes only the entries that are missing,
and those of policy classes. Old entries, which lack their settings, have a table of their own.
"""

import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from itertools import chain, product
from pathlib import Path
from typing import Annotated, Any, Literal

from wwwserve.agents.benchmark import scores
from wwwserve.agents.benchmark.entries import ALONE, PROVIDER_RULES, enter_policy, enter_training, load_entrant, load_population
from wwwserve.agents.benchmark.stored import (
    Entry,
    Refusals,
    check_entry,
    check_folder,
    file_name,
    former_defaults,
    former_terms,
    game_facts,
    is_stale,
    origin_of,
    path_of,
    policy_facts,
    read_entries,
    training_facts,
)
from wwwserve.agents.benchmark.task import Entrant, Task, with_market
from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.evaluation.drift_check import warning_once
from wwwserve.agents.evaluation.episodes import check_size
from wwwserve.agents.evaluation.results import BEST_RULE, SCALE
from wwwserve.agents.evaluation.scoring import lineup_of
from wwwserve.agents.evaluation.trained_game import describe_limits
from wwwserve.agents.jobs import Job, resumable, run_jobs
from wwwserve.agents.policies.registry import user_code_of
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.atomic_io import write_whole
from wwwserve.conf import ConfigError, suggest
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import as_overrides, configure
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
    "benchmark=trust": "selfish learners under duels of growing strength",
    "benchmark=paper tasks=[setting-2]": "an experiment of the paper, with latencies; also extended and learning",
}
QUICK = ("seeds=2", "steps=16_000", "episodes=4", "output=runs/benchmark-quick")
OLD_ENTRIES = (
    "Old entries: they come from 0.18.0 or earlier, and do not say under which settings they were played. "
    "They are compared only with each other, and are never extended. To score them again, set output=FOLDER."
)


@dataclass(frozen=True)
class Benchmark:
    """One file of conf/benchmark."""

    name: str
    report: Literal["learners", "speed", "elastic", "populations", "rival", "metrics"]  # which table and figure
    tasks: dict[str, Task]
    learners: dict[str, list[str]] = field(default_factory=dict)  # name -> overrides of its trainings
    seeds: Annotated[int, Range(2, 1000, "trainings")] = 5
    policies: list[str] = field(default_factory=list)  # that play every task beside the report's references

    def __post_init__(self) -> None:
        for name, task in self.tasks.items():
            if self.report == "populations" and not task.others:
                raise ValueError(f"tasks.{name}.others must name a population for this report, got none; add others: undercutter")
            for key in ("entrants", "groups", "reported"):
                if self.report != "metrics" and getattr(task, key):
                    raise ValueError(f"tasks.{name}.{key} needs the report metrics, got {self.report}; change that, or remove it")

    def references(self, task: Task) -> Sequence[str]:
        """The policies that the report compares all others with."""
        if self.report == "metrics":
            return []
        if self.report == "populations":
            return ALONE, *PROVIDER_RULES
        if self.report == "rival":
            return [OPEN.rival]
        return (task.population[:1] or [BEST_RULE]) if self.report == "elastic" else SCALE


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
        """A benchmark that an earlier release has begun keeps the game of its entries."""
        tasks = self.benchmark.tasks
        stored = {name: list(read_entries(self.folder / name).values()) for name in tasks}
        chosen = {}
        for name in self.tasks or tasks:
            task = tasks[name].with_defaults(former_terms(tasks[name], stored[name] or chain(*stored.values())))
            groups = (task.groups or {}) if self.benchmark.report == "metrics" else None
            chosen[name] = replace(task, episodes=self.episodes or task.episodes, groups=groups)
        return chosen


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
    policies = list(policy_jobs(settings, refusals, beside_trainings=bool(trainings)))
    if policies:
        with warning_once(policies) as jobs:
            run_jobs("policies", jobs, workers)
        trainings = list(training_jobs(settings, threads))  # another run may have written entries meanwhile
    with warning_once(trainings) as jobs:
        run_jobs("trainings", jobs, workers)
    write_report(settings)
    return 0


def write_report(settings: Settings) -> None:
    """Print and write the table, below it that of the old entries, and the figure."""
    from wwwserve.agents.benchmark.reports import REPORTS, mean_welfare, with_quote_note, with_stale_marks
    from wwwserve.agents.evaluation.plots import draw_figure

    benchmark, folder = settings.benchmark, settings.folder
    report, tables, drawn = REPORTS[benchmark.report], [], []
    for old in (False, True):
        results = scores.read(folder, settings.chosen_tasks, benchmark.policies, old=old)
        if not results:
            continue
        whole = {name: result for name, result in results.items() if not old or _is_whole(benchmark, result)}
        rest = {name: result for name, result in results.items() if name not in whole}
        table = "\n\n".join(write(part) for write, part in ((report.table, whole), (mean_welfare, rest)) if part)
        table = with_quote_note(table, (name for result in results.values() for name in result.with_learned_quote))
        stored = {path: entry for name in results for path, entry in read_entries(folder / name, old=old).items()}
        table = with_stale_marks(table, {path: entry["name"] for path, entry in stored.items() if is_stale(entry, path.parent)})
        tables.append(f"{OLD_ENTRIES}\n\n{table}" if old else f"{table}\n\n{_limits_note(results)}")
        if whole and (benchmark.report == "populations" or any(result.learners for result in whole.values())):
            drawn.append(whole)
    text = "\n\n".join(tables)
    write_whole(folder / "table.md", f"{text}\n".encode())
    print(f"{text}\n\nwrote {folder / 'table.md'}")
    if drawn and report.figure:
        draw = optional_figure("figure.png")(draw_figure)
        picture = draw(folder / "figure.png", partial(report.figure, drawn[0]), report.size)
        if picture:
            print(f"wrote {picture}")


def _limits_note(results: Mapping[str, scores.TaskResult]) -> str:
    tasks = defaultdict(list)
    for name, result in results.items():
        tasks[describe_limits(result.task.simulation.env.limits)].append(name)
    return "\n".join(f"Played {limits}: {', '.join(names)}." for limits, names in tasks.items())


def _is_whole(benchmark: Benchmark, old: scores.TaskResult) -> bool:
    """Whether the report can compare the old entries of a task. Their command may have been stopped."""
    has_references = benchmark.report != "metrics" and set(benchmark.references(old.task)) <= old.entries.keys()
    return has_references and all(len(run["welfare"]) == old.task.episodes for runs in old.entries.values() for run in runs)


def _old_entries(folder: Path, task: Task) -> list[Entry]:
    """Return those that may stand for what a command asks."""
    entries = read_entries(folder, old=True).values() if task.groups is None else ()
    return [entry for entry in entries if len(entry["welfare"]) == task.episodes]


def _rows(settings: Settings, task_name: str) -> Iterator[tuple[str, Entry]]:
    """Check the policies and entrants of a task, and yield each with the facts of its entry."""
    from wwwserve.agents.policies.policy import load, with_distinct_names

    task = settings.chosen_tasks[task_name]
    if task.groups is not None:
        _check_groups(task)
    if task.others:
        lineup_of(load_population(task.population), {0: load(ALONE)}, task.simulation.env.population)
    game, stored = game_facts(task), read_entries(settings.folder / task_name).values()
    constants = filter(None, [task.best_constant, task.common_constant])
    names = *settings.benchmark.references(task), *settings.benchmark.policies, *task.own_policies, *constants
    listed = {name: load(name) for name in names}
    loaded = listed | {name: load(name) for name in settings.policies}
    renamed = dict(zip(loaded, with_distinct_names(list(loaded.values())), strict=True))
    for name, policy in (renamed | {name: one for name, one in listed.items() if name == one.name}).items():
        if task.others and (policy.dispatch != "market" or policy.is_central):
            warn_once(f"policies: {name} controls the whole market, so it is left out of the tasks that score one provider")
        elif name not in task.entrants:
            facts = {"name": policy.name, **policy_facts(task, name), **game}
            yield name, facts if name in listed else facts | {"name": scores.full_name(facts, stored)}
    for name, entrant in task.entrants.items():
        own = task.of_entrant(name)
        try:
            load_entrant(entrant, own.simulation.env.population)
            _check_groups(own)
        except ValueError as error:
            raise ConfigError(f"tasks.{task_name}.entrants.{name}: {error}") from None
        yield name, {"name": name, **policy_facts(own, name), **game_facts(own)}


def _check_groups(task: Task) -> None:
    providers = task.simulation.env.population
    check_size(task.simulation, "episodes", task.episodes, 1)
    for label, members in (task.groups or {}).items():
        if not members or not set(members) <= set(range(providers)):
            raise ConfigError(f"groups.{label} must list providers from 0 to {providers - 1}, got {members}; correct the list")


def _has_class(task: Task, name: str) -> bool:
    """A class can load weights from anywhere, so its entries are never reused."""
    entrant = task.entrants.get(name, Entrant(name))
    return any(user_code_of(one) for one in (entrant.policy, *entrant.overrides, *task.population))


def _has_old_entry(folder: Path, task: Task, name: str, row: str) -> bool:
    weights = origin_of(name, folder).get("policy_digest")
    entries = [entry for entry in _old_entries(folder, task) if f"/{entry['name']}".endswith(f"/{row}") and "seed" not in entry]
    return not _has_class(task, name) and any(entry.get("policy_digest", weights) == weights for entry in entries)


def policy_jobs(settings: Settings, refusals: Refusals | None = None, *, beside_trainings: bool = False) -> Iterator[Job]:
    """Check every policy, and plan its missing entries. The error at its end also names the earlier `refusals`.

    Old entries suffice only while nothing new is to be compared with them, as it is `beside_trainings`.
    """
    refusals, folder, tasks = refusals or Refusals(), settings.folder, settings.chosen_tasks
    rows = [(task, name, facts) for task in tasks for name, facts in _rows(settings, task)]
    stored = {task: read_entries(folder / task) for task in tasks}
    has_new = beside_trainings or any(stored.values())
    if not has_new and all(_has_old_entry(folder / task, tasks[task], name, facts["name"]) for task, name, facts in rows):
        rows = []
    planned: dict[tuple[str, str], str] = {}
    of_classes: list[Path] = []
    for task_name, name, facts in rows:
        task, stem = tasks[task_name], file_name(facts["name"])
        if planned.setdefault((task_name, stem), name) != name:
            raise ConfigError(f"policies: {name} and {planned[task_name, stem]} have the same name, {stem}; rename one")
        path = path_of(folder / task_name, facts, stored[task_name])
        with refusals.collecting():
            if _has_class(task, name):
                of_classes.append(path)
            else:
                check_entry(path, facts)
            if path in of_classes or not path.exists():
                yield Job(f"{task_name}: {name}", path, partial(enter_policy, name, task.of_entrant(name), facts))
    refusals.raise_any()
    for path in of_classes:  # only now: a command that is refused deletes nothing
        path.unlink(missing_ok=True)


def training_jobs(settings: Settings, threads: int, refusals: Refusals | None = None) -> Iterator[Job]:
    """Check every training, and plan those with a missing entry; tasks that learn in one market share them."""
    collected = refusals or Refusals()
    benchmark, tasks = settings.benchmark, settings.chosen_tasks
    learners = benchmark.learners if settings.learners is None else settings.learners
    steps = [f"agents.steps={settings.steps}"] if settings.steps else []
    seeds = range(settings.seeds or benchmark.seeds)
    missing: dict[tuple[int, tuple[str, ...]], dict[Path, tuple[Task, Mapping[str, Any]]]] = defaultdict(dict)
    for (task_name, task), learner in product(tasks.items(), learners):
        overrides = tuple(with_market([*benchmark.learners[learner], *(task.set if task.train is None else task.train), *steps]))
        run = configure(RunConfig, overrides)
        if not isinstance(run.agents, Learner):
            raise ConfigError(f"benchmark.learners.{learner}: agents={run.agents.name} learns nothing; name it under policies")
        folder = settings.folder / task_name
        stored = read_entries(folder)
        runs = {path: entry for path, entry in stored.items() if entry["name"] == learner and "training" in entry}
        old = [entry for entry in _old_entries(folder, task) if entry["name"] == learner]
        if not runs and set(seeds) <= {one.get("seed") for one in old if set(steps) <= set(one.get("command", "").split())}:
            continue
        defaults = sorted(run.defaults.filled) if run.defaults else []
        if former := former_defaults(run, runs.values()):
            overrides = (*as_overrides(former), *overrides)
            run = configure(RunConfig, overrides)
        described = {"name": learner, "defaults": defaults, **training_facts(run), **game_facts(task)}
        for path in runs:  # also of seeds beyond those that are asked for
            with collected.collecting():
                check_entry(path, described)
        for seed in seeds:
            facts = {"name": learner, "seed": seed} | described
            path = path_of(folder, facts, stored)
            if not path.exists():
                missing[seed, overrides][path] = task, facts
    if refusals is None:
        collected.raise_any()
    for (seed, overrides), entries in missing.items():
        path = next(iter(entries))
        work = partial(enter_training, [*overrides, f"seed={seed}"], entries, threads, benchmark.report in {"learners", "speed"})
        yield Job(f"{path.parent.name}: {path.stem}", path, work)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
