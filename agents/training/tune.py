"""Searches a learner's settings with Optuna: `wwwserve tune env=paper-1 agents=ppo trials=20`.

A trial is one training, judged on validation seeds: those of the evaluation stay unseen. conf/tune.yaml holds the space. The same
command goes on with a search that was stopped, or joins one that runs.
"""

import json
import re
import shlex
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress
from dataclasses import asdict, dataclass, fields, replace
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Self

from wwwserve.agents.jobs import digest, resumable
from wwwserve.agents.policies.registry import RETRAINED
from wwwserve.agents.training.config.defaults import Defaults
from wwwserve.agents.training.config.settings import Learner, ReserveLearner
from wwwserve.agents.training.run import RunConfig, train
from wwwserve.agents.training.stored.changes import changed_settings, value_at
from wwwserve.agents.training.stored.command import (
    GROUPS,
    choices_in,
    command_records,
    extended,
    is_same_command,
    resume_path,
    values_in,
)
from wwwserve.agents.training.stored.former_settings import plain, unrecorded_defaults
from wwwserve.agents.training.stored.from_python import given_record
from wwwserve.agents.training.stored.inputs import Inputs, former_policies, with_stored_lengths
from wwwserve.agents.training.stored.resume import Continued, is_gone, run_folder_of
from wwwserve.agents.training.stored.run_state import locked, store_settings, write_variant
from wwwserve.atomic_io import write_whole
from wwwserve.conf import FOLDER, ConfigError, Layers, names, read_yaml
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import as_overrides, configure, given_keys, key_of
from wwwserve.conf.stored_run import StoredRun
from wwwserve.games import game_of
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
SEARCHES = "runs/tune"
"""The default of `folder`."""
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

    @classmethod
    def from_stored(cls, _overrides: Sequence[str]) -> Self | None:
        """Continue no run: each trial restores the settings of a resumed one itself."""
        return None

    def __post_init__(self, defaults: Defaults | None) -> None:  # type: ignore[override]
        super().__post_init__(defaults)
        if not isinstance(self.agents, Learner | ReserveLearner):
            raise ValueError(f"agents is {self.agents.name}, which has nothing to learn; choose a learner")  # noqa: TRY004
        if not self.space:
            raise ValueError("space must name at least one setting")


_SEARCH_KEYS = {field.name for field in fields(Search)} - {field.name for field in fields(RunConfig)}


@resumable
def main(arguments: Sequence[str]) -> int:
    """Run the command line; returns the exit status."""
    overrides = parser("wwwserve tune", ABOUT, EXAMPLES, "tune").parse_args(arguments).overrides
    of_train = [override for override in overrides if not _is_of_search(override)]
    folder = resume_path(overrides)
    if folder and ((folder / STUDY_FILE).exists() or "space" in StoredRun(folder).settings):
        overrides, of_train = ([line for line in lines if key_of(line) != "resume"] for lines in (overrides, of_train))
    else:
        folder = _search_with_command(overrides)
    if folder is None:
        search = _composed(overrides)
        folder = _search_with_settings(search, overrides)
    if folder:
        overrides = extended(StoredRun(folder), overrides)
        search = _continued(folder, of_train, overrides) if _first_trial(folder) else _composed(overrides)
        of_train = [override for override in overrides if not _is_of_search(override)]
    for end in (0, -1):
        ends = [f"{key}={json.dumps((span.choices or [span.low, span.high])[end])}" for key, span in search.space.items()]
        _trial_settings(search, folder, of_train, ends)
    folder = folder or _folder_of(search)
    with _first_free_lock(_again_and_again(folder / ".locks" / "setup")):
        _store(search, folder, overrides)
    with _naming_study(folder):
        study = tune(search, of_train, folder)
    try:
        best = study.best_trial
    except ValueError:
        print("no trial finished; widen the space, or raise prune_from")
        return 1
    print(f"best: trial {best.number}, with a score of {best.value:,.3f} ({search.scored_metric}) on the validation seeds")
    command = _reproducing(folder / f"trial_{best.number:03}", [*of_train, *best.user_attrs["drawn"]])
    print(shlex.join(["wwwserve", "train", *command]))
    return 0


@contextmanager
def _naming_study(folder: Path) -> Iterator[None]:
    """Turn SQLite's errors, such as a full disk, into the OSError after which the same command continues."""
    try:
        yield
    except Exception as error:
        cause: BaseException | None = error
        while cause and not isinstance(cause, sqlite3.OperationalError):
            cause = cause.__cause__ or cause.__context__
        if cause is None:
            raise
        raise OSError(f"{folder / STUDY_FILE}: cannot be written ({cause}); check the room on its disk") from None


def _composed(overrides: Sequence[str]) -> Search:
    has_space = any(override.startswith("space=") for override in overrides)  # Hydra would merge it into that of the file
    path = resume_path(overrides)
    terms = StoredRun(run_folder_of(path)).settings.get("market") if path and "market" not in choices_in(overrides) else None
    game = [f"market={game_of(terms).market}"] if terms else []  # that of the run which the trials continue
    return configure(Search, [*["~space"] * has_space, *game, *overrides], "tune")


def _reproducing(trial: Path, command: list[str]) -> list[str]:
    """Add the settings of a stored trial that its command no longer gives, so that a new run has them."""
    stored = StoredRun(trial).settings
    gone = {group for group, option in choices_in(command).items() if is_gone(group, option, command)}
    command = [_naming_former_policies(line, trial) for line in command if key_of(line) not in gone]
    if stored and (gone or StoredRun(trial.parent).overrides is None):  # up to 0.18.0, a search stores no command
        files = {group: stored[group]["name"] for group in ("env", "agents")} | {"market": game_of(stored["market"]).market}
        if "env" not in choices_in(command) and files["env"] not in names("env"):
            files["env"] = str(StoredRun(trial).config_file)
            command = ["env.recorded.split=null", *command] if stored["env"].get("recorded") else command  # trials see no test day
        command = [*(f"{group}={name}" for group, name in files.items() if group not in choices_in(command)), *command]
    skip = "eval_seeds", "eval_first_seed", "curve_seeds", "tracking", "env.recorded.split", "agents.eval_split"
    for _ in range(2):  # a restored setting can select other defaults
        with suppress(ConfigError):
            changed = changed_settings(trial, asdict(configure(RunConfig, command)), (*skip, *values_in(command).keys() - GROUPS))
            command = [*command, *as_overrides(changed)]
    return command


def _naming_former_policies(override: str, trial: Path) -> str:
    if not former_policies(values_in([override]), StoredRun(trial)):
        return override
    return re.sub(r"[\w./-]+", lambda word: RETRAINED.get(word[0], word[0]), override)


def _is_of_search(override: str) -> bool:
    return key_of(override).partition(".")[0] in _SEARCH_KEYS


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


def _searches(overrides: Sequence[str], title: str = "*") -> list[Path]:
    parent = Path(str(values_in(overrides).get("folder", SEARCHES)))
    return sorted(study.parent for study in parent.glob(f"{title}.*/{STUDY_FILE}"))


def _search_with_command(overrides: Sequence[str]) -> Path | None:
    """Find the search that this command began, unless a file of the user has changed its settings since."""
    of_train = [override for override in overrides if not _is_of_search(override)]
    for folder in _searches(overrides):
        stored, trial = StoredRun(folder), _first_trial(folder)
        if trial and (is_same_command(stored, of_train) or _had_given(stored, of_train)):
            with suppress(ConfigError):  # a changed log begins another search
                settings = plain(_continued(folder, of_train, overrides))
                skip = *settings["space"], *_SEARCH_KEYS
                if _is_same_search(stored, settings, overrides) and not changed_settings(trial, settings, skip):
                    return folder
    return None


def _is_same_search(stored: StoredRun, settings: Mapping[str, Any], overrides: Sequence[str]) -> bool:
    """Compare what a stored command leaves out: the search's own settings, and the run that its trials continue."""
    keys = _SEARCH_KEYS - {"trials"}
    before, now = ({key.partition(".")[0] for key in given} for given in (stored.given.get("keys", ()), values_in(overrides)))
    return before & keys <= now and all(stored.settings[key] == settings[key] for key in (*keys, "resume"))


def _had_given(search: StoredRun, command: Sequence[str]) -> bool:
    """0.18.0 has stored only the keys of a command, and its files."""
    if search.overrides is not None or not search.given:
        return False
    chosen = {group: Path(str(name)).name for group, name in choices_in(command).items() if group != "tracking"}
    if "preset" not in chosen:
        chosen = {"env": "wwwserve", "market": "open", "agents": "ppo"} | chosen
    has_keys = {key for key in search.given["keys"] if not _is_of_search(key)} == given_keys(command)
    choices = search.given["choices"]
    return has_keys and chosen.items() <= choices.items() and ("preset" in chosen) == ("preset" in choices)


def _search_with_settings(search: Search, overrides: Sequence[str]) -> Path | None:
    """Find a search that has these settings under another command, or that has stored no command."""
    if _folder_of(search).exists():
        return _folder_of(search)
    named = [key for key in values_in(overrides) if not _is_of_search(key)]
    others = _searches(overrides, search.title)
    for trial in filter(None, map(_first_trial, others)):
        stored = StoredRun(trial).settings
        if any(value_at(stored, key, ...) is ... for key in named if key != "preset"):
            continue
        _ = StoredRun(trial).stamps  # a damaged record is an error, and no reason to start again
        for begun in _with_defaults_of(trial, search, overrides):
            if trial.parent in (_folder_of(one, stored) for one in (begun, with_stored_lengths(begun, trial, trial.parent))):
                return trial.parent
    if others:
        choices = "".join(f"\n  {shlex.quote(f'resume={other}')}" for other in others)
        print(f"starting a new search; to continue an earlier one with its own settings, add one of:{choices}", file=sys.stderr)
    return None


def _with_defaults_of(trial: Path, search: Search, overrides: Sequence[str]) -> Iterator[Search]:
    """Yield what this command may have meant when the search of a trial began."""
    yield search
    for defaults in () if StoredRun(trial.parent).exists else unrecorded_defaults(StoredRun(trial).settings):
        unset = {key: value for key, value in defaults.items() if key not in map(key_of, overrides)}
        with suppress(ConfigError):
            yield _composed([*as_overrides(unset), *overrides])


def _continued(folder: Path, of_train: Sequence[str], overrides: Sequence[str]) -> Search:
    """Return the settings of a stored search, so that new trials are comparable with its own."""
    trial = _first_trial(folder)
    assert trial
    stored = StoredRun(trial).settings
    metric = stored.get("sweep_metric", "slo_attainment")  # that of a trial which stores none
    if (asked := values_in(of_train).get("sweep_metric")) not in {None, metric}:
        raise ConfigError(f"command line: sweep_metric cannot change in {folder}, got {asked}; start a new search")
    run = Continued(RunConfig, trial, folder).by_path(of_train)
    own = StoredRun(folder).settings or read_yaml(FOLDER / "tune.yaml")  # up to 0.17.0, only the trials are stored
    own |= {"validation_seeds": stored["eval_seeds"], "validation_first_seed": stored["eval_first_seed"]}
    layers = Layers(plain(run) | {key: own[key] for key in _SEARCH_KEYS} | {"sweep_metric": metric}, str(folder))
    for key, value in values_in(list(filter(_is_of_search, overrides))).items():
        layers.override(key, value)
    return layers.check(Search)


def _trial_settings(search: Search, folder: Path | None, overrides: Sequence[str], drawn: Sequence[str]) -> RunConfig:
    """A trial has the settings of the first one, and its own drawn values."""
    judged = [f"eval_first_seed={search.validation_first_seed}", f"eval_seeds={search.validation_seeds}"]
    trial = folder and _first_trial(folder)
    if not trial or resume_path(overrides):
        return configure(RunConfig, [*overrides, *drawn, *judged])
    stored = StoredRun(trial).settings
    first = as_overrides({key: value for key in search.space if (value := value_at(stored, key, ...)) is not ...})
    metric = as_overrides({"sweep_metric": search.sweep_metric} if search.sweep_metric else {})
    return Continued(RunConfig, trial, folder).beside(
        [*overrides, *drawn, *judged, *metric], [*overrides, *first, *judged, *metric]
    )


def _store(search: Search, folder: Path, command: Sequence[str]) -> None:
    """Record the command and files of a new search, and refuse to continue one whose files have changed."""
    way_out = "undo the change, or start a new search with another folder= and without resume="
    trial = _first_trial(folder)
    for key in changed_settings(trial, asdict(search), search.space) if trial else ():
        if key.endswith((".stored.prompt_quantiles", ".stored.output_quantiles")):
            setting = key.rpartition(".stored.")[0]
            raise ConfigError(f"resume: the log of {setting} has changed since {folder} was started; {way_out}")
    inputs = Inputs(search)
    inputs.refuse_changes(folder, way_out)
    inputs.write(folder, folder)
    if not trial:
        store_settings(folder, asdict(search), None)
        of_train = [line for line in command if not _is_of_search(line)]
        for name, text in (given_record(search) | command_records(of_train, None)).items():
            write_whole(folder / name, text.encode())


def tune(search: Search, overrides: Sequence[str], folder: Path) -> "Study":
    """Run trials until the requested number has finished.

    overrides   of wwwserve train, for every trial
    folder      of the search
    errors      ConfigError without Optuna
    """
    try:
        import optuna
    except ModuleNotFoundError:
        raise ConfigError(f"wwwserve tune: needs Optuna; {install_command('optuna')}") from None
    from wwwserve.agents.training.algorithms.loop import LearningError

    print(f"search: {folder}, with sweep_metric={search.scored_metric}")

    def run(trial: optuna.Trial) -> float:
        """Train with drawn settings; returns the score on the validation seeds."""
        drawn = [f"{key}={span.draw(trial, key)}" for key, span in search.space.items()]
        run = _trial_settings(search, folder, overrides, drawn)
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
