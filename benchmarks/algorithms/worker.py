"""Does one job of `python -m benchmarks.algorithms`, in the environment of its trainer. Only exports are scored."""

import sys
import time
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np

import wwwserve
from benchmarks.algorithms.design import QUICK, SEARCH_SEED, TASKS, TEST_SEED, VALIDATION_SEED, Budget, Task, Training
from benchmarks.algorithms.jobs import REFERENCES, RULES, SEARCH, Job, read, store
from wwwserve.agents.evaluation import scoring
from wwwserve.agents.exploit.search import best_constant
from wwwserve.agents.git_info import source
from wwwserve.agents.training.stored.run_state import locked
from wwwserve.envs.env import parallel_env


def simulation_of(task: Task) -> wwwserve.Simulation:
    made = parallel_env(**wwwserve.MARKETS[task.version]).batch
    return wwwserve.Simulation(env=made.scenario, market=made.terms)


def validate(task: Task, name: str, episodes: int) -> list[float]:
    """Return the welfare by episode."""
    played = scoring.score(simulation_of(task), wwwserve.load(name, seed=VALIDATION_SEED), range(episodes), VALIDATION_SEED)
    return list(played.rewards.sum(axis=1).round(1).tolist())


def score(task: Task, name: str, episodes: int) -> dict[str, Any]:
    """Play the test episodes. `owner_reward` is that of the first provider, while the others play the task's rule."""
    simulation = simulation_of(task)
    played = scoring.score(simulation, wwwserve.load(name, seed=TEST_SEED), range(episodes), TEST_SEED)
    attainment = float(played.attainment.mean())
    scores = {"attainment": round(attainment, 4), "welfare": played.rewards.sum(axis=1).round(1).tolist()}
    if task.has_owner_gain:
        seats = {0: wwwserve.load(name, seed=TEST_SEED)}
        alone = scoring.score(simulation, wwwserve.load(task.rule), range(episodes), TEST_SEED, own=seats)
        scores["owner_reward"] = alone.rewards[:, 0].round(1).tolist()
    return scores


def references(task: Task, budget: Budget) -> dict[str, Any]:
    """Score the full training, and the constants that are best for the market and for one owner on validation episodes."""
    simulation = simulation_of(task)

    def reward(name: str, episodes: int, draw: int, *, is_owner: bool) -> float:
        others, seats = (task.rule, {0: wwwserve.load(name)}) if is_owner else (name, {})
        rewards = scoring.score(simulation, wwwserve.load(others), episodes, VALIDATION_SEED + draw, own=seats).rewards
        return float(rewards[:, 0].sum() if is_owner else rewards.sum())

    goals = {"the market": False, "the owner": True}
    names = {
        goal: best_constant(partial(reward, is_owner=is_owner), 1e-4 if budget == QUICK else 1.0)
        for goal, is_owner in goals.items()
    }
    return {
        "constants": {goal: {"name": name, **score(task, name, budget.test_episodes)} for goal, name in names.items()},
        "full_training": [score(task, name, budget.test_episodes) for name in task.full_training],
    }


def train(training: Training, folder: Path, shares: tuple[float, ...], episodes: int) -> dict[str, Any]:
    """Export to `folder` and validate after each share of the steps. `cpu_s` leaves that time out, and the imports."""
    trainer = import_module(f"benchmarks.algorithms.trainers.{training.algorithm.trainer}")
    due, curve = [share * training.steps for share in shares], {}
    began_s = time.process_time()

    def on_update(steps: int, model: Any) -> None:
        nonlocal began_s, due
        if due and steps >= due[0]:
            paused_s = time.process_time()
            due = [point for point in due if point > steps]
            exported = wwwserve.export(model, folder, check_environment=False)  # the trainers scale only rewards
            curve[steps] = round(float(np.mean(validate(training.task, str(exported), episodes))), 1)
            print(f"{steps} agent-steps, {paused_s - began_s:.0f} CPU s: welfare {curve[steps]}", flush=True)
            began_s += time.process_time() - paused_s

    trainer.train(training, on_update)
    assert not due, "a trainer reports its last update"
    return {"cpu_s": round(time.process_time() - began_s, 1), "steps": list(curve), "validation": list(curve.values())}


def measure(job: Job, budget: Budget, inputs: dict[str, Any], folder: Path) -> dict[str, Any]:
    task = TASKS[job.task]
    if job.algorithm == RULES:
        return {
            name: {"validation": validate(task, name, budget.search_episodes), **score(task, name, budget.test_episodes)}
            for name in (task.rule, "random")
        }
    if job.algorithm == REFERENCES:
        return references(task, budget)
    algorithm, policy = task.algorithms[job.algorithm], folder.resolve() / "policy"
    if job.part == SEARCH:
        trainings = [Training(task, algorithm, rate, budget.search_steps, SEARCH_SEED) for rate in algorithm.searched_rates]
        trials = [{"rate": one.rate, **train(one, policy, (1.0,), budget.search_episodes)} for one in trainings]
        return {"rate": max(trials, key=lambda trial: trial["validation"][-1])["rate"], "trials": trials}
    training = Training(task, algorithm, inputs["rate"], budget.steps, int(job.part))
    return train(training, policy, budget.curve_shares, budget.curve_episodes) | score(task, str(policy), budget.test_episodes)


def main(name: str, path: str, folder: str, quick: str = "") -> None:
    job, budget = Job(*name.split("/")), QUICK if quick else Budget()
    with locked(Path(folder, name)):
        inputs, commit = job.inputs(budget, read(Path(path))), source()._asdict()
        assert inputs, "the search comes first"
        store(Path(path), job, {"inputs": inputs, **commit, **measure(job, budget, inputs, Path(folder, name))})


if __name__ == "__main__":
    main(*sys.argv[1:])
