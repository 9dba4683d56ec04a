"""The study of standard algorithms: which jobs it repeats, what its tables say, and that each trainer runs."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.algorithms import __main__ as command
from benchmarks.algorithms import report
from benchmarks.algorithms.design import QUICK, TASKS, Budget
from benchmarks.algorithms.jobs import SEARCH, Job, all_jobs, read, store
from benchmarks.published import kept

SEARCHED, SEED_0 = Job("competing", "ippo", SEARCH), Job("competing", "ippo", "0")


def test_a_seed_waits_for_its_search_and_is_repeated_with_another_rate_or_budget() -> None:
    budget = Budget()
    assert SEED_0.inputs(budget, {}) is None
    results = {SEARCHED.name: {"inputs": SEARCHED.inputs(budget, {}), "rate": 0.002}}
    results[SEED_0.name] = {"inputs": SEED_0.inputs(budget, results)}
    assert SEED_0.is_done(replace(budget, seeds=5), results)
    assert not SEED_0.is_done(replace(budget, steps=5), results)
    results[SEARCHED.name]["rate"] = 0.0005
    assert not SEED_0.is_done(budget, results)


def test_every_algorithm_gets_a_seed_before_any_gets_another() -> None:
    seeds = [job.part for job in all_jobs(Budget()) if job.part.isdecimal()]
    assert seeds == sorted(seeds) and len(seeds) == 3 * sum(len(task.algorithms) for task in TASKS.values())


def test_the_command_continues_its_file_and_goes_on_after_a_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[Job] = []

    def run(job: Job, path: Path, folder: Path, *, quick: bool) -> bool:
        started.append(job)
        if job != SEARCHED:
            store(path, job, {"inputs": job.inputs(QUICK, read(path)), "rate": 0.002})
        return job != SEARCHED

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "run", run)
    monkeypatch.setattr(sys, "argv", ["algorithms", "--quick"])
    for _ in range(2):
        with pytest.raises(SystemExit, match="1"):
            command.main()
    assert started == [*(job for job in all_jobs(QUICK) if job != SEED_0), SEARCHED]


def test_a_table_lists_each_seed_and_keeps_an_algorithm_without_any() -> None:
    def scores(*welfare: float) -> dict[str, object]:
        return {"attainment": 0.5, "welfare": welfare, "cpu_s": 90, "inputs": {"rate": 0.002}}

    results = {
        "dispatch/rules": {"specialist": scores(100, 200), "random": scores(0, 100)},
        "dispatch/iql/0": scores(110, 210),
        "dispatch/iql/1": scores(130, 230),
    }
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in report.table("dispatch", results).splitlines()]
    assert rows[2] == ["BenchMARL's IQL", "accept, forward", "0.002", "1.5", "50.0%", "+20 ±0", "+10 / +30"]
    assert [row[-1] for row in rows[5:8]] == ["not run"] * 3


def test_the_published_results_are_of_todays_settings_and_have_every_algorithm() -> None:
    results, budget = kept("simulator/algorithms"), Budget()
    assert set(results) == {job.name for job in all_jobs(budget) if job.is_done(budget, results)}
    assert {job.name for job in all_jobs(replace(budget, seeds=1))} <= set(results)


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("competing/sb3_ppo", marks=pytest.mark.e2e),
        pytest.param("cooperating/ppo", marks=pytest.mark.slow),
        pytest.param("dispatch/iql", marks=pytest.mark.adapters),
        pytest.param("competing/rllib_ppo", marks=pytest.mark.adapters),
    ],
)
def test_a_trainer_learns_and_its_export_is_scored(name: str, tmp_path: Path) -> None:
    task, algorithm = name.split("/")
    if not command.PYTHONS.get(TASKS[task].algorithms[algorithm].trainer, Path(sys.executable)).exists():
        pytest.skip("make adapters")
    path, search, seed = tmp_path / "results.json", Job(task, algorithm, SEARCH), Job(task, algorithm, "0")
    store(path, search, {"inputs": search.inputs(QUICK, {}), "rate": 0.002})
    assert command.run(seed, path, tmp_path, quick=True), (tmp_path / seed.name / "log.txt").read_text("utf-8")
    result = read(path)[seed.name]
    assert result["steps"][-1] >= QUICK.steps and len(result["welfare"]) == QUICK.test_episodes
    assert ("owner_reward" in result) == TASKS[task].has_owner_gain
