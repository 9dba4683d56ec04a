"""Evaluates the baselines of a run while it learns: gradient steps leave all cores but one idle."""

from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from threading import Event
from typing import Any, TypeVar

import numpy as np

from wwwserve.agents.cpus import move_thread_to_background
from wwwserve.agents.evaluation.episodes import play_lineup, run_seeds
from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.report.behaviour import Behaviour, BehaviourRecorder
from wwwserve.agents.evaluation.results import Evaluation, merge
from wwwserve.agents.evaluation.served import Array, Deployment, OnStep, ServedResult, play_served
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.reporting.advice import rival_with_best_limits
from wwwserve.reserve_model import FALLBACK

T = TypeVar("T")
VERDICT_FACTOR = 8
"""Episodes of the verdict for each of `eval_seeds`."""


class Baselines:
    """The results of a run's rules. One that is needed before its turn in the background is played at once."""

    def __init__(self, run: RunConfig) -> None:
        self._run = run
        self._policies = {name: load(name, seed=run.eval_first_seed) for name in run.baselines}
        self._early: dict[object, Future[Any]] = {}
        self._stopped = Event()
        self._pool = ThreadPoolExecutor(1, initializer=move_thread_to_background)
        self.verdict_episodes = VERDICT_FACTOR * run.eval_seeds

    def start(self) -> None:
        run, rival = self._run, self._run.game.rival
        for name, policy in self._policies.items():
            self._early[name] = self._pool.submit(run_seeds, run, policy, run.eval_seeds, run.eval_first_seed, self._check_stopped)
        if not self.has_verdict:
            return
        jobs: list[tuple[Any, ...]] = [(self._welfare, run.game.best_rule)]
        if run.trains_provider and run.market.payment and rival in self._policies:
            usual_peers = Deployment(rival, rival, FALLBACK, as_trained=True, make_or_buy=False)
            jobs += [(self._best_rival,), (self._served, usual_peers), (self._welfare, rival)]
        for function, *args in jobs:
            self._early[function, *args] = self._pool.submit(function, *args, on_step=self._check_stopped)

    def stop(self) -> None:
        self._stopped.set()
        self._pool.shutdown(cancel_futures=True)

    def _check_stopped(self) -> None:
        if self._stopped.is_set():
            raise CancelledError

    def evaluate(self, subject: LoadedPolicy) -> tuple[Evaluation, Behaviour]:
        """Evaluate the run's own policy, and the baselines that have not begun by then."""
        run, early = self._run, self._early
        names = [name for name in self._policies if name != subject.name]
        waiting = [name for name in names if name not in early or early[name].cancel()]
        recorder = BehaviourRecorder(subject)
        policies = [subject, *(self._policies[name] for name in waiting)]
        own = evaluate_in(run, policies, run.eval_seeds, run.eval_first_seed, recorder.begin)
        played = merge([own, *(early[name].result() for name in names if name not in waiting)]).played
        return replace(own, played={name: played[name] for name in (subject.name, *names)}), recorder.behaviour

    @property
    def has_verdict(self) -> bool:
        """Recorded days are too slow for one, and a fleet is another game."""
        run = self._run
        return run.game.best_rule in self._policies.keys() - {run.title} and not (run.env.recorded or run.env.front_door)

    def welfare(self, rule: str) -> Array:
        """This and the next two are on the episodes of the verdict."""
        return self._result(self._welfare, rule)

    def served(self, deployment: Deployment) -> ServedResult:
        return self._result(self._served, deployment)

    def best_rival(self) -> ServedResult:
        """The rival, under the limits that are best for it."""
        return self._result(self._best_rival)

    def _result(self, function: Callable[..., T], *args: object) -> T:
        early: Future[T] | None = self._early.get((function, *args))
        return function(*args) if early is None or early.cancel() else early.result()

    def _welfare(self, rule: str, on_step: OnStep = None) -> Array:
        seed = self._run.eval_first_seed
        played = play_lineup(self._run, load(rule, seed=seed), {}, seed, self.verdict_episodes, on_install=lambda *_: on_step)
        return np.asarray(played.rewards.sum(axis=1))

    def _served(self, deployment: Deployment, on_step: OnStep = None) -> ServedResult:
        return play_served(self._run, deployment, self.verdict_episodes, self._run.eval_first_seed, on_step=on_step)

    def _best_rival(self, on_step: OnStep = None) -> ServedResult:
        return self._served(rival_with_best_limits(self._run, on_step), on_step)


@contextmanager
def evaluating_baselines(run: RunConfig) -> Iterator[Baselines]:
    baselines = Baselines(run)
    try:
        # a time limit is for learning alone, and a user's reward function may keep state
        if isinstance(run.agents, Learner) and run.agents.time_limit_s is None and not run.env.reward.function:
            baselines.start()
        yield baselines
    finally:
        baselines.stop()
