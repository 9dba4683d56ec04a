"""Compares trainings from several seeds each: `python -m benchmarks.compare_training NAME [KEY=VALUE ...]`.

conf/learning/NAME.yaml names the variants. Results from the same settings and code are cached.
"""

import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import numpy as np

from benchmarks.measure import report, show, spread
from wwwserve.agents.evaluation import episodes, statistics, suite
from wwwserve.agents.evaluation.metrics import PROTOCOL_VERSION
from wwwserve.agents.evaluation.results import rounded
from wwwserve.agents.evaluation.statistics import cell
from wwwserve.agents.fingerprint import TRAINING_SOURCES, fingerprint
from wwwserve.agents.jobs import Job, resumable, run_jobs
from wwwserve.agents.policies.registry import CARD_FILE
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.conf import ConfigError, read_yaml, suggest
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import configure
from wwwserve.market.market_config import Range

ABOUT = "Train variants from several seeds each, evaluate them by the protocol, and show their figures with intervals."
EXAMPLES = {
    "social": "what a provider is rewarded for, from itself to all",
    "learners only=[ppo,mappo]": "two of the learners at equal agent-steps",
    "social steps=60_000 episodes=4 folder=/tmp/quick": "a quick look",
}
METRICS = {
    "slo_attainment": ".3f",
    "worst_provider_slo_attainment": ".3f",
    "latency_s_mean": ".1f",
    "welfare": ".0f",
    "gini_wealth": ".3f",
}


@dataclass(frozen=True)
class Study:
    """One file of conf/learning."""

    title: str
    variants: dict[str, list[str]]  # variant -> overrides of its training
    evaluate: list[str]  # overrides of the market in which all are judged
    train: list[str] = field(default_factory=list)  # overrides of every training


@dataclass(frozen=True)
class Settings:
    """conf/learning.yaml."""

    learning: Study
    only: list[str]
    seeds: list[int]
    steps: Annotated[int, Range(1, 10**12, "agent-steps")]
    episodes: Annotated[int, Range(2, 100_000, "episodes")]
    folder: str

    def __post_init__(self) -> None:
        if len(set(self.seeds)) < max(2, len(self.seeds)):
            raise ValueError(f"seeds must be at least 2 different ones, got {self.seeds}")
        for name in self.only:
            if name not in self.learning.variants:
                raise ValueError(f"only names {name}; {suggest(name, self.learning.variants)}")


@resumable
def main(arguments: Sequence[str]) -> int:
    """Run the command line; returns the exit status."""
    given = parser("python -m benchmarks.compare_training", ABOUT, EXAMPLES, "learning").parse_args(arguments)
    name, *overrides = given.overrides or ["social"]
    settings = configure(Settings, [f"learning={name}", *overrides], "learning")
    found = compare(settings)
    title = f"{settings.learning.title}: {len(settings.seeds)} trainings of each, {settings.episodes} episodes"
    rows = [[variant, *(cell(one["summary"][key], form) for key, form in METRICS.items())] for variant, one in found.items()]
    show(title, ["variant", *METRICS], rows)
    figures = {**asdict(settings), "protocol": PROTOCOL_VERSION, "figures": found}
    report(f"learning/{name}", figures, Path(settings.folder) / f"{name}.json")
    return 0


def compare(settings: Settings) -> dict[str, Any]:
    """Run all trainings and evaluations without cached results; returns the metrics of each variant.

    errors   ConfigError, before anything is trained
    """
    study, variants = settings.learning, settings.only or list(settings.learning.variants)
    configure(episodes.Settings, suite.with_market(study.evaluate), "evaluate")
    trainings = {(variant, seed): _training(settings, variant, seed) for seed in settings.seeds for variant in variants}
    run_jobs("trainings", trainings.values(), workers=1)  # one at a time, so that each is as fast as alone
    entrants = {job.path.name: suite.Entrant(str(job.path)) for job in trainings.values()}
    experiment = suite.Experiment(study.title, study.evaluate, settings.episodes, entrants=entrants)
    plays = suite.plan("learning", "play", experiment, Path(settings.folder) / "played")
    run_jobs("episodes", plays.values())
    first, found = None, {}
    for variant in variants:
        jobs = [trainings[variant, seed] for seed in settings.seeds]
        played = [suite.read_cell(plays[name].path).played[name].metrics for name in (job.path.name for job in jobs)]
        scores = {metric: np.array([one[metric] for one in played]) for metric in METRICS}  # (trainings, episodes)
        first = first or scores
        found[variant] = {
            "summary": {metric: rounded(statistics.crossed(scores[metric])) for metric in METRICS},
            "difference": {metric: rounded(statistics.crossed_difference(scores[metric], first[metric])) for metric in METRICS},
            "learning_s": spread([read_yaml(job.path / CARD_FILE)["training"]["wall_s"] for job in jobs]),
        }
    return found


def _training(settings: Settings, variant: str, seed: int) -> Job:
    """Check the settings of one training, and return its job."""
    overrides = suite.with_market([*settings.learning.train, *settings.learning.variants[variant]])
    overrides += [f"agents.steps={settings.steps}", f"seed={seed}"]
    try:
        run = configure(RunConfig, overrides)
    except ConfigError as error:
        raise ConfigError(f"variant {variant}: {error}") from None
    path = Path(settings.folder).resolve() / f"{variant}.seed_{seed}.{fingerprint(run, sources=TRAINING_SOURCES)}"
    return Job(f"{variant} from seed {seed}", path, partial(_train, overrides))


def _train(overrides: Sequence[str], path: Path) -> None:
    """Train, and leave the policy at `path`, the rest of the run beside it."""
    output = [f"output={path.parent}", f"name={path.name}", "tracking=none", "eval_seeds=2"]
    train(configure(RunConfig, [*overrides, *output]), path.with_name(f"{path.name}.run"))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
