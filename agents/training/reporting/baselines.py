"""Evaluates the baselines of a run while it learns: gradient steps leave all cores but one idle."""

from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from threading import Event

from wwwserve.agents.evaluation.episodes import run_seeds
from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.report.behaviour import Behaviour, BehaviourRecorder
from wwwserve.agents.evaluation.results import Evaluation, merge
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner

Evaluate = Callable[[LoadedPolicy], tuple[Evaluation, Behaviour]]


@contextmanager
def evaluating_baselines(run: RunConfig) -> Iterator[Evaluate]:
    """Yield the function that evaluates the run's own policy, and the baselines that have not begun by then."""
    stopped = Event()

    def check_stopped() -> None:
        if stopped.is_set():
            raise CancelledError

    def finish(subject: LoadedPolicy) -> tuple[Evaluation, Behaviour]:
        names = [name for name in baselines if name != subject.name]
        waiting = [name for name in names if name not in early or early[name].cancel()]
        recorder = BehaviourRecorder(subject)
        policies = [subject, *(baselines[name] for name in waiting)]
        own = evaluate_in(run, policies, run.eval_seeds, run.eval_first_seed, recorder.begin)
        played = merge([own, *(early[name].result() for name in names if name not in waiting)]).played
        return replace(own, played={name: played[name] for name in (subject.name, *names)}), recorder.behaviour

    baselines = {name: load(name, seed=run.eval_first_seed) for name in run.baselines}
    # a time limit is for learning alone, and a user's reward function may keep state
    may_overlap = isinstance(run.agents, Learner) and run.agents.time_limit_s is None and not run.env.reward.function
    pool = ThreadPoolExecutor(1)
    try:
        early = {
            name: pool.submit(run_seeds, run, policy, run.eval_seeds, run.eval_first_seed, check_stopped)
            for name, policy in baselines.items()
            if may_overlap
        }
        yield finish
    finally:
        stopped.set()
        pool.shutdown(cancel_futures=True)
