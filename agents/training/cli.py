"""The command line of `wwwserve train`: Hydra, sweeps and resuming. Slow imports follow after the settings are checked."""

import argparse
import gc
import os
import re
import shlex
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import asdict, replace
from itertools import chain
from pathlib import Path
from unittest.mock import patch

import hydra
import yaml
from hydra.core.config_store import ConfigStore
from hydra.core.hydra_config import HydraConfig
from hydra.errors import CompactHydraException
from hydra.types import RunMode
from omegaconf import DictConfig, OmegaConf

from wwwserve.agents.jobs import silent_resource_trackers, stopping_with_launcher
from wwwserve.agents.signals import exit_status
from wwwserve.agents.training.config.run_config import RunConfig, check_fits
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.agents.training.run import finished_score, train_in
from wwwserve.agents.training.stored.changes import NOT_LEARNED_FROM, changed_settings
from wwwserve.agents.training.stored.command import (
    AUTO,
    GROUPS,
    auto_folder,
    command_records,
    extended,
    given_text,
    is_same_command,
    like_runs,
    resume_path,
    settings_in,
    stored_overrides,
    values_in,
)
from wwwserve.agents.training.stored.former_settings import plain
from wwwserve.agents.training.stored.relative_paths import repeated_overrides
from wwwserve.agents.training.stored.resume import Continued, command_of, earlier_folder
from wwwserve.agents.training.stored.run_state import CHECKPOINT_FILE, locked
from wwwserve.atomic_io import DiskFullError, naming_full_disk, write_whole
from wwwserve.conf import FOLDER, ConfigError, read_yaml
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import (
    as_overrides,
    as_written,
    checked,
    configure,
    configure_each,
    force,
    keeping_resolvers,
    key_of,
    offering,
    options_of,
    own_files,
    quoted,
    search_path_in,
    text_of,
)
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.stored_run import StoredRun

ERROR_FILE = "error.txt"
"""Says why a run of a sweep has failed, until it succeeds."""
_STORED = "_stored"
"""The config that Hydra gets in place of conf/config.yaml if stored work continues."""
_HYDRA = {
    "output_subdir": None,
    "job": {"chdir": False},
    "run": {"dir": "${wwwserve.new_folder:runs/${env.name}/${agents.name},_s${seed}}"},
    "sweep": {
        "dir": "${wwwserve.new_folder:runs/sweeps}",
        "subdir": "${hydra.job.num}_${wwwserve.folder_name:${hydra.job.override_dirname}}",
    },
}
"""Its section `hydra`, as in that file."""
STOPPED = 130
"""Exit code of a run that was stopped from the keyboard."""
ABOUT = "Train, evaluate and export a policy for providers in an open market of LLM services."
EXAMPLES = {
    "": "train competing providers, and compare them with the baselines",
    "agents.peer_weight=0.6": "train providers that cooperate",
    "env=trace-azure agents=maskable_ppo": "another scenario, another learner",
    "agents=hpa tracking=none": "evaluate a baseline, without training",
    "agents=exported agents.policy=my_policy": "prepare the export of another trainer for a node",
    "market.duel_rate=0.2 agents.steps=2_000_000": "other values; --cfg job prints them all",
    "-m seed=0,1,2 hydra/launcher=joblib": "several runs in parallel; sequential without joblib",
    "resume=auto": "start a run; the same line continues it after a preemption",
    "resume=runs/wwwserve/ppo/2026-01-31_12-00-00_s0": "resume from a run's checkpoint",
}
# For the folders in conf/config.yaml. A launcher's workers import this module, and need them too.
OmegaConf.register_new_resolver("wwwserve.new_folder", lambda *words: str(new_folder(*words)), use_cache=True, replace=True)
OmegaConf.register_new_resolver(
    "wwwserve.folder_name", lambda text: re.sub(r"[^\w.=-]+", "_", text.replace("++", ""))[:100], replace=True
)


@contextmanager
def _few_full_collections() -> Iterator[None]:
    """Each walks through the million objects of torch and numba: seconds in all, while they load."""
    thresholds = gc.get_threshold()
    gc.set_threshold(*thresholds[:2], 1000)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


@_few_full_collections()
def main(arguments: Sequence[str] | None = None, command: str = "wwwserve train") -> None:
    """Run the command line; a wrong setting is refused before anything heavy is loaded, with exit code 2."""
    line = parser(command, ABOUT, EXAMPLES)
    line.add_argument("-m", "--multirun", action="store_true", help="a run for each combination of KEY=VALUE,VALUE,...")
    line.add_argument("--cfg", choices=["job"], help="print every value, and run nothing")
    given = line.parse_intermixed_args(arguments)
    key = "hydra.sweep.dir" if given.multirun else "hydra.run.dir"
    try:
        overrides = _with_folder(_without_repeats(given.overrides) if given.multirun else given.overrides, key)
        folder = Path(text) if (text := given_text(key, overrides)) else None
        if given.multirun:
            runs = list(configure_each(RunConfig, overrides, lambda choice: _start_in_sweep(choice, folder)))
        else:
            runs = [configure(RunConfig, overrides)]
        for run in () if given.cfg else runs:
            check_fits(run)
            recipe_of(run).check_folder(folder)  # before Hydra makes it
    except ConfigError as error:
        line.exit(2, f"{error}\n")
    if given.cfg:
        print(yaml.safe_dump(asdict(runs[0]), sort_keys=False), end="")
    elif given.multirun:
        _launch_sweep(overrides, next((run for run in runs if not run.defaults), None))
    elif defaults := runs[0].defaults:  # Hydra names the folder before the job fills in the defaults
        _launch([*overrides, *as_overrides({key: value for key, value in defaults.filled.items() if f"${{{key}}}" in str(folder)})])
    else:
        _launch(overrides, runs[0])


def _without_repeats(overrides: Sequence[str]) -> list[str]:
    """List each value of a sweep once, and the files that a glob stands for."""
    options = options_of(overrides)
    lines = []
    for override in overrides:
        words = options[key_of(override)]
        once = {text_of(word): word.partition("=")[2] for word in words}
        is_kept = words == [override] or (len(once) == len(words) and key_of(override) not in GROUPS)
        lines.append(override if is_kept else f"{override.partition('=')[0]}={','.join(once.values())}")
    return lines


def _with_folder(overrides: list[str], key: str) -> list[str]:
    """Give a command line with resume=auto the same folder each time, and refuse a `resume` that names nothing."""
    is_sweep = key == "hydra.sweep.dir"
    for override in options_of(overrides).get("resume", ()) if is_sweep else overrides:
        if (path := resume_path([override])) and not path.exists():
            raise ConfigError(f"command line: resume must be a checkpoint or a run's folder, and {path} does not exist")
    if given_text("resume", overrides) != AUTO:
        return overrides
    if not given_text(key, overrides):
        overrides = [*overrides, f"{key}={quoted(auto_folder(overrides, is_sweep=is_sweep).as_posix())}"]
    runs = StoredRun.all_in(Path(str(given_text(key, overrides)))) if is_sweep else []
    return repeated_overrides(overrides, runs[0]) if runs else overrides


def _launch_sweep(overrides: list[str], stored: RunConfig | None) -> None:
    """Do several runs, in a folder that is known here, each named by what differs between them. Then report all of them."""
    from wwwserve.agents.evaluation.sweep import report_sweep

    same = [key for key, values in options_of(overrides).items() if len(values) == 1]
    folder = Path(given_text("hydra.sweep.dir", overrides) or new_folder("runs/sweeps")).absolute()
    exclude = f"hydra.job.config.override_dirname.exclude_keys=[{','.join(same)}]"
    earlier = _failures(folder)
    try:
        _launch([exclude, f"hydra.sweep.dir={quoted(folder.as_posix())}", *overrides], stored, is_sweep=True)
    finally:
        report_sweep(folder)
        for file, _ in sorted(_failures(folder) - earlier):
            print(f"failed: {file.parent.name}: {file.read_text('utf-8').splitlines()[0]}; see {file}", file=sys.stderr)


def _failures(sweep: Path) -> set[tuple[Path, int]]:
    return {(file, file.stat().st_mtime_ns) for file in sweep.glob(f"*/{ERROR_FILE}")}


def _launch(overrides: list[str], stored: RunConfig | None = None, *, is_sweep: bool = False) -> None:
    """Let Hydra name the folders and start the jobs. For stored work, it gets the `stored` settings in place of conf/."""
    direct = settings_in(overrides) if stored and not is_sweep else search_path_in(overrides)  # jobs do not get these from Hydra
    overrides = [override for override in overrides if not stored or override not in direct]
    choices = list(chain(*options_of(overrides).values())) if is_sweep else overrides
    argv = [sys.argv[0], *["--multirun"] * is_sweep, *map(force, overrides)]  # launchers and sweepers have no other public entry

    is_stored = stored is not None

    def task(config: DictConfig) -> float:
        return _stored_job(direct) if is_stored else job(config, direct)

    # Python 3.14 rejects a help text of Hydra 1.3 that is not a string. Hydra's help is never shown here.
    with (
        patch.object(argparse.ArgumentParser, "_check_help"),
        patch.object(sys, "argv", argv),
        keeping_resolvers(),
        silent_resource_trackers(),
        _in_place_of_conf(stored, choices) if stored else own_files(choices),
    ):
        hydra.main(None if stored else str(FOLDER), _STORED if stored else "config", version_base="1.3")(task)()


def _in_place_of_conf(run: RunConfig, choices: Sequence[str]) -> AbstractContextManager[None]:
    """Give Hydra a run's settings, to which the name of a folder may refer. Each option of a group holds only its name."""
    options = [(key_of(choice), text_of(choice)) for choice in choices if key_of(choice) in GROUPS]
    groups = [{group: None} for group in dict(options)]
    logging = [{f"override hydra/{name}_logging": "none"} for name in ("job", "hydra")]
    ConfigStore.instance().store(_STORED, {"defaults": ["_self_", *groups, *logging], **plain(run), "hydra": _HYDRA})
    launcher = FOLDER / "hydra" / "launcher" / f"{given_text('hydra/launcher', choices)}.yaml"
    if launcher.exists():
        ConfigStore.instance().store(launcher.stem, read_yaml(launcher), "hydra/launcher")
    return offering(options, lambda _, option: {"name": Path(option).stem})


def _stored_job(direct: Sequence[str]) -> float:
    """Hide the options of `_in_place_of_conf`, which a new run of a sweep would take for the files that it names."""
    options = ConfigStore.instance().repo
    with patch.dict(options, {group: files for group, files in options.items() if group not in GROUPS}, clear=True):
        return job(None, direct)


def _start_in_sweep(overrides: Sequence[str], sweep: Path | None, folder: Path | None = None) -> RunConfig | None:
    """Return the settings of a run that a sweep has stored, or that joins stored ones. None if it is to be composed."""
    if sweep is None or resume_path(overrides):
        return None
    folder = folder or next((run.folder for run in StoredRun.all_in(sweep) if is_same_command(run, overrides)), None)
    if folder and StoredRun(folder).exists:
        return Continued(RunConfig, folder).by_command(overrides) if given_text("resume", overrides) == AUTO else None
    first = next(like_runs(sweep, overrides), None)
    return Continued(RunConfig, first.folder).beside(overrides, stored_overrides(first)) if first else None


def _folder_in_sweep(overrides: Sequence[str], assigned: Path) -> Path:
    """Return the folder in which a run was started. Hydra assigns folders by position, which changes with the swept values."""
    runs = StoredRun(assigned), *StoredRun.all_in(assigned.parent)
    earlier = next((run.folder for run in runs if is_same_command(run, overrides)), None)
    if earlier is None and not StoredRun(assigned).exists:
        earlier = _run_with_same_settings(overrides, assigned.parent)
    if earlier and earlier != assigned:
        with suppress(OSError):  # a launcher may keep its logs there
            assigned.rmdir()
    return earlier or assigned


def _run_with_same_settings(overrides: Sequence[str], sweep: Path) -> Path | None:
    """Find a run that differs only in how long it learns, or that has had the default of a key that is now swept."""
    fixed = HydraConfig.get().job.config.override_dirname.exclude_keys
    swept = {key: value for key, value in values_in(overrides).items() if key not in fixed}
    for run in StoredRun.all_in(sweep):
        stored = {key: value for key, value in values_in(run.overrides or ()).items() if key in swept}
        if run.overrides is not None and stored.items() <= swept.items():
            with suppress(ConfigError):
                settings = asdict(Continued(RunConfig, run.folder).by_command(overrides))
                if not changed_settings(run.folder, settings, NOT_LEARNED_FROM if stored == swept else ("output",)):
                    return run.folder
    return None


@stopping_with_launcher()
def job(config: DictConfig | None, direct: Sequence[str] = ()) -> float:
    """Do one run under Hydra; returns its score. A multirun continues after a failed run.

    config    what Hydra has composed of conf/; None if the command continues stored work
    direct    overrides beside those that Hydra hands to the job
    """
    from wwwserve.agents.training.algorithms.loop import CheckpointError, LearningError

    folder = Path(HydraConfig.get().runtime.output_dir)
    launch_folder = Path(HydraConfig.get().runtime.cwd)
    if launch_folder.is_dir() and not HydraConfig.get().job.chdir:
        os.chdir(launch_folder)  # Ray's workers start elsewhere, and settings may hold relative paths
    overrides = [*map(force, direct), *as_written(HydraConfig.get().overrides.task)]
    is_auto = given_text("resume", overrides) == AUTO
    try:
        if _is_sweep() and is_auto:
            folder = _folder_in_sweep(overrides, folder)
        with _recording_failure(folder):
            return _run_in(folder, overrides, config)
    except (ConfigError, CheckpointError, LearningError) as error:
        raise CompactHydraException(str(error)) from None
    except DiskFullError as error:
        raise CompactHydraException(f"{error}{_way_on(folder, is_auto=is_auto)}") from None
    except KeyboardInterrupt as stop:
        sys.stderr.write(f"stopped{_way_on(folder, is_auto=is_auto)}\n")
        sys.exit(exit_status(stop))


def _is_sweep() -> bool:
    return HydraConfig.get().mode == RunMode.MULTIRUN


@contextmanager
def _recording_failure(folder: Path) -> Iterator[None]:
    """Hydra reports only the first failure of a sweep."""
    try:
        yield
    except Exception as error:
        if _is_sweep():
            reason = " ".join("".join(traceback.format_exception_only(error)).split())
            print(f"{folder}: has failed: {reason}", file=sys.stderr)
            with suppress(OSError):  # the disk may be full
                write_whole(folder / ERROR_FILE, f"{reason}\n\n{traceback.format_exc()}".encode(errors="replace"))
        raise
    (folder / ERROR_FILE).unlink(missing_ok=True)


def _run_in(folder: Path, overrides: list[str], config: DictConfig | None) -> float:
    located = [*overrides, f"hydra.run.dir={quoted(folder.as_posix())}"]
    run = (_start_in_sweep(overrides, folder.parent, folder) if _is_sweep() else None) or RunConfig.from_stored(located)
    run = run or (configure(RunConfig, overrides) if config is None else checked(RunConfig, config, HydraConfig.get()))
    run = _with_own_output(run, folder)
    check_fits(run)
    recipe_of(run).check_folder(folder)
    earlier = earlier_folder(run.resume, folder)
    if resume_path(overrides):
        overrides = extended(StoredRun(earlier), overrides)
    with naming_full_disk(folder), locked(folder):
        score = finished_score(run, folder)
        if score is not None:
            print(f"resume=auto: the run in {folder} has finished; nothing is left to do")
            return score
        records = _hydra_files(config) | command_records(overrides, earlier if run.resume else None)
        return train_in(run, folder, None, command_of(overrides), records, _variant(run)).score


def _way_on(folder: Path, *, is_auto: bool) -> str:
    if is_auto:
        return "; run the same command again to continue"
    return f"; resume with: wwwserve train {shlex.quote(f'resume={folder}')}" if (folder / CHECKPOINT_FILE).exists() else ""


def _variant(run: RunConfig) -> str | None:
    """Return the overrides that differ between the runs of a sweep, except those that the run's name shows."""
    config = HydraConfig.get()
    if not _is_sweep():
        return None
    skipped = {"seed", "name", *config.job.config.override_dirname.exclude_keys}
    in_title = () if run.name else (f"env={run.env.name}", f"env.name={run.env.name}", f"agents={run.agents.name}")
    swept = [override.lstrip("+") for override in config.overrides.task if key_of(override) not in skipped]
    return ",".join(override for override in swept if override not in in_title) or None


def _with_own_output(run: RunConfig, folder: Path) -> RunConfig:
    """Give a run of a sweep a folder inside `output`, unless its name or its `output` tells it from the others."""
    config = HydraConfig.get()
    if not run.output or not _is_sweep():
        return run
    stored = StoredRun(folder).settings.get("output") if run.resume == AUTO else None
    if stored and Path(run.output) in (Path(stored), Path(stored).parent):
        return replace(run, output=stored)
    fixed = config.job.config.override_dirname.exclude_keys
    is_seed_swept = "seed" not in fixed and "seed" in map(key_of, config.overrides.task)
    words = [f"seed={run.seed}"] * is_seed_swept + [word for word in (_variant(run) or "").split(",") if word]
    name = re.sub(r"[^\w.-]+", "_", " ".join(word for word in words if key_of(word) != "output"))
    output = Path(run.output, name if len(name) <= 100 else f"{config.job.num}_{name[:100]}")
    return replace(run, output=str(output))


def _hydra_files(config: DictConfig | None) -> dict[str, str]:
    """Return Hydra's record of a job that it has composed. Hydra itself would write it before the run can be refused."""
    parts = {} if config is None else {"config": config, "hydra": HydraConfig.instance().cfg}
    return {f".hydra/{name}.yaml": OmegaConf.to_yaml(part) for name, part in parts.items()}


if __name__ == "__main__":
    from wwwserve.agents.training import cli  # what lives in __main__ reaches the processes of a parallel multirun as a broken copy

    cli.main()
