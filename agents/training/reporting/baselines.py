"""Scores the baselines of a run in another process while it learns: gradient steps leave all cores but one idle."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any

from wwwserve.agents.evaluation.evaluate import evaluate_in
from wwwserve.agents.evaluation.report.behaviour import Behaviour, BehaviourRecorder
from wwwserve.agents.evaluation.results import Evaluation, merge
from wwwserve.agents.evaluation.scoring import Scores, Seat, score
from wwwserve.agents.jobs import in_idle_time
from wwwserve.agents.policies.policy import LoadedPolicy, load
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.reporting.advice import rival_with_best_limits
from wwwserve.limits import AS_TRAINED
from wwwserve.market.market_config import PAYMENT_RULES

VERDICT_FACTOR = 8
"""Episodes of a run's main results for each of `eval_seeds`."""
_SIDE_FACTOR = 2
"""Likewise, in a short run, and of the results without limits if the policy has learned under a node's."""
_MIN_STEPS = 1_000_000
"""A shorter run has learned before the other process has any result."""
Job = tuple[Any, ...]
"""A method of _Rules by name, and its arguments."""


class _Rules:
    """Plays what does not depend on the run's policy."""

    def __init__(self, run: RunSettings) -> None:
        self._run, self._seed = run, run.eval_first_seed
        self.served_episodes = (1 if run.env.recorded else _SIDE_FACTOR if run.is_short else VERDICT_FACTOR) * run.eval_seeds
        is_for_nodes = getattr(run.agents, "node_limits", "never") != "never"
        self.verdict_episodes = _SIDE_FACTOR * run.eval_seeds if is_for_nodes else self.served_episodes

    def play(self, job: Job) -> Any:
        return getattr(self, job[0])(*job[1:])

    def table(self, rule: str) -> Evaluation:
        return score(self._run, load(rule, seed=self._seed), self._run.eval_seeds, self._seed, record=True).evaluation

    def verdict(self, rule: str) -> Scores:
        return score(self._run, load(rule, seed=self._seed), self.verdict_episodes, self._seed)

    def served(self, seat: Seat) -> Scores:
        return score(self._run, seat, self.served_episodes, self._seed)

    def best_rival(self) -> tuple[Seat, Scores]:
        rival = rival_with_best_limits(self._run)
        return rival, self.served(rival)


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

    @property
    def chooses_limits(self) -> bool:
        """For the rival. Few episodes would choose by chance, recorded days are too slow, and drawn markets leave no choice."""
        return not (self._run.is_short or self._run.env.recorded or self._run.drawn_markets)

    def _jobs(self) -> Iterator[Job]:
        run, rival = self._run, self._run.game.rival
        yield from (("table", name) for name in self._policies)
        if self.has_verdict and run.trains_provider and run.market.payment and rival in self._policies:
            usual_peers = Seat(rival, AS_TRAINED, rival)
            yield from (("best_rival",), ("served", usual_peers)) if self.chooses_limits else ()
            yield "verdict", rival
        if self.has_verdict:
            yield "verdict", run.game.best_rule

    def start(self) -> None:
        self._background.enter_context(in_idle_time(self._rules.play, list(self._jobs()), self._early))

    def stop(self) -> None:
        self._background.close()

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

    def verdict(self, rule: str) -> Scores:
        """In the run's scenario as it is."""
        result: Scores = self._result("verdict", rule)
        return result

    def served(self, seat: Seat) -> Scores:
        result: Scores = self._result("served", seat)
        return result

    def best_rival(self) -> tuple[Seat, Scores]:
        """The rival, under the limits that are best for it."""
        result: tuple[Seat, Scores] = self._result("best_rival")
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
