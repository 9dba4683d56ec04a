"""The stages of a run, in order. `train_policy` is the default run."""

from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from wwwserve.agents.cpus import available_cpus
from wwwserve.agents.policies.policy import load, load_trained
from wwwserve.agents.policies.registry import policy_files, suffix_of
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Fixed, Learner, ReserveLearner
from wwwserve.agents.training.recipes import ExportedRecipe, PolicyRecipe, ReserveRecipe, ServedRecipe, recipe_of
from wwwserve.agents.training.reporting.assessment import assess, play_verdict
from wwwserve.agents.training.reporting.baselines import Baselines, evaluating_baselines
from wwwserve.agents.training.reporting.outputs import publish, report, report_scores, store
from wwwserve.agents.training.reporting.tracker import Tracker
from wwwserve.agents.training.result import Result
from wwwserve.agents.training.stored.command import AUTO
from wwwserve.agents.training.stored.run_state import WARM_START_COPY
from wwwserve.atomic_io import write_whole

if TYPE_CHECKING:
    from wwwserve.agents.training.algorithms.loop import Checkpoint, LoopOptions


@dataclass(frozen=True)
class Start:
    """One start of a run, which may continue an earlier one."""

    run: RunConfig
    folder: Path
    resumed: "Checkpoint | None"
    command: str | None

    @property
    def seed(self) -> int:
        """A resumed run gets the episodes of no other."""
        return 2**31 + (self.run.seed + self.resumed.steps) % 2**31 if self.resumed else self.run.seed

    @property
    def options(self) -> "LoopOptions":
        return {"folder": self.folder, "resumed": self.resumed, "saves_every_update": self.run.resume == AUTO}

    @property
    def steps_of_other_run(self) -> int | None:
        return self.resumed.steps if self.resumed and self.run.resume != AUTO else None

    def with_time_left[Settings: (Learner, ReserveLearner)](self, settings: Settings) -> Settings:
        """Under resume=auto, all starts of a run share one time limit."""
        if self.run.resume != AUTO or self.resumed is None or settings.time_limit_s is None:
            return settings
        left_s = settings.time_limit_s - self.resumed.wall_s
        return replace(settings, time_limit_s=left_s) if left_s > 0 else replace(settings, steps=self.resumed.steps)


def learn_export_evaluate(
    run: RunConfig, folder: Path, tracker: Tracker, resumed: "Checkpoint | None", command: str | None
) -> Result:
    start, recipe = Start(run, folder, resumed, command), recipe_of(run)
    if isinstance(recipe, PolicyRecipe):
        return train_policy(recipe, start, tracker)
    if isinstance(recipe, ExportedRecipe):
        return prepare_policy(recipe, start, tracker)
    if isinstance(recipe, ReserveRecipe):
        from wwwserve.agents.reserve.run import train_reserve  # loads torch

        return train_reserve(run, start.with_time_left(recipe.agents), tracker, command, start.seed, **start.options)
    return _evaluate_baseline(run, folder, tracker)


def train_policy(recipe: PolicyRecipe, start: Start, tracker: Tracker) -> Result:
    """Learn the levels and the quote, export, evaluate, and say how to serve the policy."""
    from wwwserve.agents.training.learning import export_policy, learn  # only a learner needs torch

    run, folder = start.run, start.folder
    _keep_warm_start(recipe.agents, folder)
    batch = recipe.batch(start.seed, available_cpus())
    settings = start.with_time_left(recipe.learner_settings(batch))

    with evaluating_baselines(run, run.baselines) as baselines:
        trained, quote = learn(recipe, settings, batch, tracker, seed=start.seed, **start.options)
        policy = export_policy(run, trained, quote, tracker, folder=folder, command=start.command)
        return _evaluate_policy(recipe, start, tracker, baselines, policy, trained.steps, trained.wall_s)


def prepare_policy(recipe: ExportedRecipe, start: Start, tracker: Tracker) -> Result:
    """Do `train_policy` for levels that another trainer has learned."""
    from wwwserve.agents.training.exported import prepare_export  # its checkpoints need torch

    policy, steps, wall_s = prepare_export(recipe, tracker, start.folder, start.resumed, start.command)
    with evaluating_baselines(start.run, start.run.baselines) as baselines:
        return _evaluate_policy(recipe, start, tracker, baselines, policy, steps, wall_s)


def _evaluate_policy(
    recipe: ServedRecipe,
    start: Start,
    tracker: Tracker,
    baselines: Baselines,
    policy: Path,
    steps: int,
    wall_s: float,
) -> Result:
    """Score an exported policy, complete its card, report, and say how to serve it."""
    run, folder = start.run, start.folder
    subject = load_trained(policy, sample_seed=run.eval_first_seed)  # as `wwwserve evaluate` draws
    evaluation, behaviour = baselines.evaluate(subject)
    result = Result(run.title, folder, policy, steps, wall_s, subject.name, evaluation, run.scored_metric)
    scores = report_scores(run, subject, result, tracker)
    try:
        assessment = recipe.assess(result, play_verdict(run, result, baselines), baselines, tracker)
        scores |= assessment.metrics
    finally:
        tracker.log(scores, steps)  # in one call: programs read the scores from the last row of metrics.csv
    store(assessment, folder)
    policy = publish(run, policy, result, assessment, tracker, start.steps_of_other_run)
    report(run, result, assessment, behaviour, tracker)
    print(assessment.commands(run, policy, folder))
    return replace(result, policy=policy)


def _evaluate_baseline(run: RunConfig, folder: Path, tracker: Tracker) -> Result:
    if isinstance(run.agents, Fixed):
        subject = replace(load(f"constant:{run.agents.accept}-{run.agents.forward}-{run.agents.commit}"), name="constant")
    else:
        subject = load(run.agents.name, seed=run.eval_first_seed)
    with evaluating_baselines(run, run.baselines) as baselines:
        evaluation, behaviour = baselines.evaluate(subject)
    result = Result(run.title, folder, None, 0, 0.0, subject.name, evaluation, run.scored_metric)
    tracker.log(report_scores(run, subject, result, tracker), result.agent_steps)
    assessment = assess(run, result)
    store(assessment, folder)
    report(run, result, assessment, behaviour, tracker)
    return result


def _keep_warm_start(settings: Learner, folder: Path) -> None:
    """Copy a policy that was given by its path: a resumed run still needs its quote function."""
    policy = settings.warm_start and settings.warm_start.removesuffix(suffix_of(settings.warm_start))
    for file in policy_files(Path(policy)) if policy else ():
        write_whole(folder / WARM_START_COPY / file.relative_to(str(policy)), file.read_bytes())
