"""Scores the baselines of a run in another process while it learns: gradient steps leave all cores but one idle."""

import logging
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from logging.handlers import BufferingHandler
from tempfile import TemporaryFile
from typing import IO, Any

import numpy as np

from wwwserve.agents.evaluation.episodes import run_seeds, welfare_by_episode
from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.report.behaviour import Behaviour, BehaviourRecorder
from wwwserve.agents.evaluation.results import Evaluation, merge
from wwwserve.agents.evaluation.served import Array, Deployment, ServedResult, play_served
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.reporting.advice import rival_with_best_limits
from wwwserve.market.market_config import PAYMENT_RULES
from wwwserve.reserve_model import FALLBACK

VERDICT_FACTOR = 8
"""Episodes of a run's main results for each of `eval_seeds`."""
_SIDE_FACTOR = 2
"""Likewise, of the results without limits, if the policy has learned under a node's."""
_MIN_STEPS = 1_000_000
"""A shorter run has learned before the other process has any result."""
Job = tuple[Any, ...]
"""A method of _Rules by name, and its arguments."""


class _Rules:
    """Plays what does not depend on the run's policy."""

    def __init__(self, run: RunSettings) -> None:
        self._run, self._seed = run, run.eval_first_seed
        self.served_episodes = VERDICT_FACTOR * run.eval_seeds
        is_for_nodes = getattr(run.agents, "node_limits", "never") != "never"
        self.verdict_episodes = _SIDE_FACTOR * run.eval_seeds if is_for_nodes else self.served_episodes

    def play(self, job: Job) -> Any:
        return getattr(self, job[0])(*job[1:])

    def table(self, rule: str) -> Evaluation:
        return run_seeds(self._run, load(rule, seed=self._seed), self._run.eval_seeds, self._seed)

    def welfare(self, rule: str) -> Array:
        return welfare_by_episode(self._run, load(rule, seed=self._seed), self._seed, self.verdict_episodes)

    def served(self, deployment: Deployment) -> ServedResult:
        return play_served(self._run, deployment, self.served_episodes, self._seed)

    def best_rival(self) -> ServedResult:
        return self.served(rival_with_best_limits(self._run))


class Baselines:
    """The results of a run's rules. What the other process has not finished when learning ends is played here."""

    def __init__(self, run: RunSettings, names: Sequence[str]) -> None:
        self._run, self._rules = run, _Rules(run)
        self._policies = {name: load(name, seed=run.eval_first_seed) for name in names}
        self._early: dict[Job, Any] = {}
        self._background = ExitStack()
        self.verdict_episodes, self.served_episodes = self._rules.verdict_episodes, self._rules.served_episodes

    @property
    def has_verdict(self) -> bool:
        """Recorded days are too slow for one, and a fleet is another game."""
        run = self._run
        return run.game.best_rule in self._policies.keys() - {run.title} and not (run.env.recorded or run.env.front_door)

    def _jobs(self) -> Iterator[Job]:
        run, rival = self._run, self._run.game.rival
        yield from (("table", name) for name in self._policies)
        if self.has_verdict and run.trains_provider and run.market.payment and rival in self._policies:
            usual_peers = Deployment(rival, rival, FALLBACK, as_trained=True, make_or_buy=False)
            yield from (("best_rival",), ("served", usual_peers), ("welfare", rival))
        if self.has_verdict:
            yield "welfare", run.game.best_rule

    def start(self) -> None:
        """Its failure is not reported: the same job then fails here."""
        with suppress(OSError, pickle.PicklingError), TemporaryFile() as jobs:
            pickle.dump((self._run, list(self._jobs())), jobs)
            jobs.seek(0)
            results = self._background.enter_context(TemporaryFile())  # noqa: SIM115 - `stop` closes it
            env = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, sys.path))}
            command = [sys.executable, "-P", "-m", __name__]
            process = subprocess.Popen(command, stdin=jobs, stdout=results, stderr=subprocess.DEVNULL, env=env)
            self._background.callback(self._collect, process, results)

    def stop(self) -> None:
        self._background.close()

    def _collect(self, process: "subprocess.Popen[bytes]", results: IO[bytes]) -> None:
        process.kill()
        process.wait()
        results.seek(0)
        with suppress(EOFError, pickle.UnpicklingError):
            while True:
                job, result = pickle.load(results)  # noqa: S301 - from our own child
                self._early[job] = result

    def evaluate(self, subject: LoadedPolicy) -> tuple[Evaluation, Behaviour]:
        """Evaluate the run's own policy beside the baselines."""
        self.stop()
        run = self._run
        early = {name: self._early.get(("table", name)) for name in self._policies if name != subject.name}
        recorder = BehaviourRecorder(subject)
        policies = [subject, *(self._policies[name] for name, result in early.items() if result is None)]
        own = evaluate_in(run, policies, run.eval_seeds, run.eval_first_seed, recorder.begin)
        played = merge([own, *(result for result in early.values() if result is not None)]).played
        return replace(own, played={name: played[name] for name in (subject.name, *early)}), recorder.behaviour

    def welfare(self, rule: str) -> Array:
        """On the episodes of the verdict."""
        return np.asarray(self._result("welfare", rule))

    def served(self, deployment: Deployment) -> ServedResult:
        result: ServedResult = self._result("served", deployment)
        return result

    def best_rival(self) -> ServedResult:
        """The rival, under the limits that are best for it."""
        result: ServedResult = self._result("best_rival")
        return result

    def _result(self, *job: object) -> Any:
        return self._early[job] if job in self._early else self._rules.play(job)


def _may_score_early(run: RunSettings) -> bool:
    """A time limit is for learning alone, and a user's function may depend on the state of this process."""
    env, agents = run.env, run.agents
    has_user_code = env.reward.function or (env.buyers and env.buyers.choice) or run.market.payment not in (None, *PAYMENT_RULES)
    return isinstance(agents, Learner) and agents.steps >= _MIN_STEPS and agents.time_limit_s is None and not has_user_code


@contextmanager
def evaluating_baselines(run: RunSettings, names: Sequence[str]) -> Iterator[Baselines]:
    baselines = Baselines(run, names)
    try:
        if names and _may_score_early(run):
            baselines.start()
        yield baselines
    finally:
        baselines.stop()


def _score_in_background() -> None:
    """Use only idle CPU time. A job that warns is left to the run, whose user sees that."""
    with suppress(AttributeError, OSError):  # only Linux has these
        cpus = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, [cpus[os.getpid() % len(cpus)]])  # otherwise the learner's threads crowd onto one CPU
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    parent, results, sys.stdout = os.getppid(), sys.stdout.buffer, sys.stderr
    run, jobs = pickle.load(sys.stdin.buffer)  # noqa: S301 - from our own parent
    warnings = BufferingHandler(sys.maxsize)
    logging.getLogger().addHandler(warnings)
    logging.captureWarnings(capture=True)
    for job in jobs:
        if os.getppid() != parent:
            return
        result = _Rules(run).play(job)
        if not warnings.buffer:
            pickle.dump((job, result), results)
            results.flush()
        warnings.flush()


if __name__ == "__main__":
    _score_in_background()
