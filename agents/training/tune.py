"""Searches a learner's settings with Optuna: `wwwserve tune env=paper-1 agents=ppo trials=20`.

A trial is one training, judged on validation seeds: those of the evaluation stay unseen. conf/tune.yaml holds the space. The same
command goes on with a search that was stopped, or joins one that runs.
"""

import json
import shlex
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress
from dataclasses import asdict, dataclass, fields, replace
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from omegaconf import OmegaConf

from wwwserve.agents.jobs import digest, resumable
from wwwserve.agents.training.config.defaults import Defaults
from wwwserve.agents.training.config.settings import Learner, ReserveLearner
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.agents.training.stored.inputs import Inputs, with_stored_lengths
from wwwserve.agents.training.stored.resume import changed_settings, resume_path, with_stored_settings
from wwwserve.agents.training.stored.run_state import locked, store_settings, write_variant
from wwwserve.agents.training.stored.stored_defaults import store_given_keys, stored_defaults, unrecorded_defaults, with_values
from wwwserve.conf import ConfigError, flatten
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import as_overrides, configure, key_of
from wwwserve.conf.stored_lengths import continuing
from wwwserve.conf.stored_run import StoredRun
from wwwserve.market.market_config import Range
from wwwserve.packages import install_command

if TYPE_CHECKING:
    from optuna import Study, Trial

ABOUT = "Search a learner's hyperparameters. Settings of wwwserve train apply to every trial."
EXAMPLES = {
    "env=paper-1 agents=ppo trials=20": "twenty trials; the best is printed as a command",
    "env=tiny agents.steps=20_000 'space={agents.gamma: {low: 0.9, high: 0.99}}'": "a custom search space",
}
STUDY_FILE = "study.db"
TICKS = 20
"""Parts of a trial after which it may be pruned."""
_WORKER_SEED_OFFSET = 1_000_003
"""Between the samplers of commands that share a search. It exceeds the largest number of trials."""


@dataclass(frozen=True)
class Span:
    """The search space of a setting: a range or a list of choices."""

    low: float = 0.0
    high: float = 0.0
    log: bool = False  # drawn evenly on a logarithmic scale
    choices: list[Any] | None = None

    def __post_init__(self) -> None:
        if not self.choices and not self.low < self.high:
            raise ValueError(f"low must be below high where there are no choices, got {self.low:g} and {self.high:g}")
        if self.log and self.low <= 0:
            raise ValueError(f"low must be above 0 on a logarithmic scale, got {self.low:g}")

    def draw(self, trial: "Trial", key: str) -> str:
        """Sample a value, formatted for the command line."""
        if self.choices:
            return str(trial.suggest_categorical(key, [json.dumps(choice) for choice in self.choices]))
        return f"{trial.suggest_float(key, self.low, self.high, log=self.log):.4g}"


@dataclass(frozen=True, kw_only=True)
class Search(RunConfig):
    """conf/tune.yaml, which adds these to conf/config.yaml."""

    trials: Annotated[int, Range(1, 100_000, "trials")]
    startup_trials: Annotated[int, Range(1, 100_000, "trials")]
    prune_from: Annotated[float, Range(0, 1, "share")]
    validation_seeds: Annotated[int, Range(2, 100_000, "seeds")]
    validation_first_seed: Annotated[int, Range(0, 2**31 - 1, "")]
    folder: str
    space: dict[str, Span]

    @staticmethod
    def complete_overrides(overrides: Sequence[str]) -> Sequence[str]:
        """Add nothing: each trial restores the settings of a resumed run itself."""
        return overrides

    def __post_init__(self, defaults: Defaults | None) -> None:  # type: ignore[override]
        super().__post_init__(defaults)
        if not isinstance(self.agents, Learner | ReserveLearner):
            raise ValueError(f"agents is {self.agents.name}, which has nothing to learn; choose a learner")  # noqa: TRY004
        if not self.space:
            raise ValueError("space must name at least one setting")


@resumable
def main(arguments: Sequence[str]) -> int:
    """Run the command line; returns the exit status."""
    overrides = parser("wwwserve tune", ABOUT, EXAMPLES, "tune").parse_args(arguments).overrides
    if any(override.startswith("space=") for override in overrides):
        overrides = ["~space", *overrides]  # replaces the space of the file, into which Hydra would merge it
    folder = resume_path(overrides)
    if folder and (folder / STUDY_FILE).exists():
        overrides = [override for override in overrides if key_of(override) != "resume"]
    else:
        folder = _earlier_search(overrides)
    with continuing(folder and _first_trial(folder), folder):
        if folder:
            overrides = _with_settings_of(folder, overrides)
        search = configure(Search, overrides, "tune")
        of_train = [override for override in overrides if not _is_of_search(override)]
        for end in (0, -1):
            ends = {key: json.dumps((span.choices or [span.low, span.high])[end]) for key, span in search.space.items()}
            configure(RunConfig, [*of_train, *(f"{key}={value}" for key, value in ends.items())])
    study = tune(search, of_train, folder)
    try:
        best = study.best_trial
    except ValueError:
        print("no trial finished; widen the space, or raise prune_from")
        return 1
    print(f"best: trial {best.number}, with a score of {best.value:,.3f} ({search.scored_metric}) on the validation seeds")
    print(shlex.join(["wwwserve", "train", *of_train, *best.user_attrs["drawn"]]))
    return 0


def _is_of_search(override: str) -> bool:
    own = {field.name for field in fields(Search)} - {field.name for field in fields(RunConfig)}
    return key_of(override).partition(".")[0] in own


def _first_trial(folder: Path) -> Path | None:
    return next((trial.folder for trial in StoredRun.all_in(folder, "trial_*")), None)


def _folder_of(search: Search, known: Mapping[str, Any] | None = None) -> Path:
    """Name the folder of a search by its settings: all, or those of a release that stored `known` for a trial."""
    settings = {key: value for key, value in asdict(search).items() if key != "trials"}
    if known:
        settings = _with_keys_of(known, settings) | {key: value for key, value in settings.items() if _is_of_search(key)}
    return Path(search.folder) / f"{search.title}.{digest(settings, ())}"


def _with_keys_of(known: Any, values: Any) -> Any:
    if isinstance(known, dict) and isinstance(values, dict):
        return {key: _with_keys_of(known[key], value) for key, value in values.items() if key in known}
    if isinstance(known, list) and isinstance(values, list | tuple) and len(known) == len(values):
        return list(map(_with_keys_of, known, values))
    return values


def _earlier_search(overrides: Sequence[str]) -> Path | None:
    """Find the search that this command began, even if that has other defaults, or has read its logs differently."""
    search = configure(Search, overrides, "tune")
    if _folder_of(search).exists():
        first = _first_trial(_folder_of(search))
        return first.parent if first and StoredRun(first).former_reader else None
    named = [key_of(override) for override in overrides if not _is_of_search(override)]
    others = sorted(study.parent for study in Path(search.folder).glob(f"{search.title}.*/{STUDY_FILE}"))
    read_otherwise = []
    for trial in filter(None, map(_first_trial, others)):
        stored = StoredRun(trial).settings
        if any(OmegaConf.select(OmegaConf.create(stored), key, default=...) is ... for key in named):
            continue
        _ = StoredRun(trial).stamps  # a damaged record is an error, and no reason to start again
        for begun in _with_defaults_of(trial, search, overrides):
            if _folder_of(begun, stored) == trial.parent:
                return trial.parent
            if _folder_of(with_stored_lengths(begun, trial, trial.parent), stored) == trial.parent:
                read_otherwise.append(trial.parent)
    if read_otherwise:
        return read_otherwise[0]
    if others:
        choices = "".join(f"\n  {shlex.quote(f'resume={other}')}" for other in others)
        print(f"starting a new search; to continue an earlier one with its own settings, add one of:{choices}", file=sys.stderr)
    return None


def _with_defaults_of(trial: Path, search: Search, overrides: Sequence[str]) -> Iterator[Search]:
    """Yield what this command may have meant when the search of a trial began."""
    if StoredRun(trial.parent).exists:
        with suppress(ConfigError, ValueError):  # its defaults may not suit this command
            yield with_values(search, stored_defaults(search, trial.parent))
        return
    yield search
    for defaults in unrecorded_defaults(StoredRun(trial).settings):
        unset = {key: value for key, value in defaults.items() if key not in map(key_of, overrides)}
        with suppress(ConfigError):
            yield configure(Search, [*as_overrides(unset), *overrides], "tune")


def _with_settings_of(folder: Path, overrides: Sequence[str]) -> list[str]:
    """Add the settings of a stored search, so that new trials are comparable with its own."""
    trial = _first_trial(folder)
    if trial is None:
        return list(overrides)
    search, stored = configure(Search, overrides, "tune"), StoredRun(trial).settings
    metric = stored.get("sweep_metric", "slo_attainment")  # that of a trial which stores none
    if search.sweep_metric not in {None, metric}:
        raise ConfigError(f"command line: sweep_metric cannot change in {folder}, got {search.sweep_metric}; start a new search")
    of_train = [override for override in overrides if not _is_of_search(override)]
    values = dict(flatten(stored))
    drawn = as_overrides({key: values[key] for key in search.space if key in values})  # they may have selected other defaults
    restored = with_stored_settings(RunConfig, trial, [*of_train, *drawn], skip=[*search.space, "eval_seeds", "eval_first_seed"])
    return [
        *([f"sweep_metric={metric}"] if metric else []),
        *(override for override in restored if override not in drawn),
        f"validation_seeds={stored['eval_seeds']}",
        f"validation_first_seed={stored['eval_first_seed']}",
        *filter(_is_of_search, overrides),
    ]


def _check_inputs(search: Search, folder: Path) -> None:
    """Record the files of a search, and refuse to continue it if one has changed."""
    way_out = "undo the change, or start a new search with another folder= and without resume="
    trial = _first_trial(folder)
    begun = with_stored_lengths(search, trial, folder) if trial else search
    for key in changed_settings(trial, asdict(begun), search.space) if trial else ():
        if key.endswith((".stored.prompt_quantiles", ".stored.output_quantiles")):
            setting = key.rpartition(".stored.")[0]
            raise ConfigError(f"resume: the log of {setting} has changed since {folder} was started; {way_out}")
    inputs = Inputs(search)
    inputs.refuse_changes(folder, way_out)
    inputs.write(folder, folder)
    if not trial:
        store_settings(folder, asdict(search), None)
        store_given_keys(search, folder)


def tune(search: Search, overrides: Sequence[str], folder: Path | None = None) -> "Study":
    """Run trials until the requested number has finished.

    overrides   of wwwserve train, for every trial
    folder      of the search to continue; None = that of these settings
    errors      ConfigError without Optuna
    """
    try:
        import optuna
    except ModuleNotFoundError:
        raise ConfigError(f"wwwserve tune: needs Optuna; {install_command('optuna')}") from None
    from wwwserve.agents.training.algorithms.loop import LearningError

    folder = folder or _folder_of(search)
    print(f"search: {folder}, with sweep_metric={search.scored_metric}")

    def run(trial: optuna.Trial) -> float:
        """Train with drawn settings; returns the score on the validation seeds."""
        drawn = [f"{key}={span.draw(trial, key)}" for key, span in search.space.items()]
        judged = [f"eval_first_seed={search.validation_first_seed}", f"eval_seeds={search.validation_seeds}"]
        with continuing(first_trial):
            run = configure(RunConfig, [*overrides, *drawn, *judged])
        trial.set_user_attr("drawn", drawn)
        run = replace(run, env=run.env.for_training())  # a search must not see the test days
        if isinstance(run.agents, ReserveLearner):
            run = replace(run, agents=replace(run.agents, eval_split="train"))
        trial_folder = folder / f"trial_{trial.number:03}"
        trial_folder.mkdir(exist_ok=True)
        write_variant(trial_folder, f"{trial_folder.name}_{study.study_name.rpartition('.')[2]}")  # with the digest of the search
        with (trial_folder / "output.txt").open("w", encoding="utf-8") as text, redirect_stdout(text):
            return train(run, trial_folder, _pruner(trial, run.agents.steps)).score  # type: ignore[union-attr]

    with _first_free_lock(_again_and_again(folder / ".locks" / "setup")):
        _check_inputs(search, folder)
        first_trial = _first_trial(folder)
        study = optuna.create_study(
            study_name=folder.resolve().name,
            storage=f"sqlite:///{folder / STUDY_FILE}",
            direction="maximize",
            load_if_exists=True,
            pruner=optuna.pruners.MedianPruner(n_warmup_steps=round(search.prune_from * TICKS)),
        )
    states = optuna.trial.TrialState.COMPLETE, optuna.trial.TrialState.PRUNED
    with _first_free_lock(folder / ".locks" / str(number) for number in count()) as worker:
        ended = len(study.get_trials(states=states))
        seed = (search.seed + ended + worker * _WORKER_SEED_OFFSET) % 2**32
        study.sampler = optuna.samplers.TPESampler(seed=seed, n_startup_trials=search.startup_trials, constant_liar=worker > 0)
        if ended < search.trials:
            enough = optuna.study.MaxTrialsCallback(search.trials, states)
            study.optimize(run, search.trials - ended, catch=LearningError, callbacks=[enough])
    return study


@contextmanager
def _first_free_lock(folders: Iterator[Path]) -> Iterator[int]:
    """Hold the first of these folders that no other process holds, and yield its index."""
    with ExitStack() as stack:
        for index, folder in enumerate(folders):
            try:
                stack.enter_context(locked(folder))
            except ConfigError:
                continue
            yield index
            return


def _again_and_again(folder: Path) -> Iterator[Path]:
    while True:
        yield folder
        time.sleep(0.1)


def _pruner(trial: "Trial", steps: int) -> Callable[[Mapping[str, float], int], None]:
    """Make what reports the mean reward after each part of a run, and ends a trial that is worse than half of those before."""
    from optuna import TrialPruned

    last = 0

    def watch(values: Mapping[str, float], step: int) -> None:
        nonlocal last
        tick = min(TICKS, TICKS * step // steps)
        if "train/reward_mean" in values and tick > last:
            last = tick
            trial.report(values["train/reward_mean"], tick)
            if tick < TICKS and trial.should_prune():
                raise TrialPruned

    return watch


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
