"""The command line of `wwwserve train`: Hydra, sweeps and resuming. Slow imports follow after the settings are checked."""

import argparse
import gc
import os
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from itertools import chain, product
from pathlib import Path
from typing import Any
from unittest.mock import patch

import hydra
import yaml
from hydra.core.hydra_config import HydraConfig
from hydra.errors import CompactHydraException
from hydra.types import RunMode
from omegaconf import DictConfig, OmegaConf

from wwwserve.agents.jobs import silent_resource_trackers, stopping_with_launcher
from wwwserve.agents.signals import exit_status
from wwwserve.agents.training.config.run_config import RunConfig, check_fits
from wwwserve.agents.training.recipes import recipe_of
from wwwserve.agents.training.run import finished_score, train_in
from wwwserve.agents.training.stored.relative_paths import repeated_overrides
from wwwserve.agents.training.stored.resume import (
    AUTO,
    command_of,
    find_by_command,
    find_in_sweep,
    resume_path,
    run_folder_of,
    with_stored_settings,
)
from wwwserve.agents.training.stored.run_state import CHECKPOINT_FILE, auto_folder, locked
from wwwserve.agents.training.stored.stored_defaults import as_sweep_began, stored_defaults, with_values
from wwwserve.atomic_io import DiskFullError, naming_full_disk
from wwwserve.conf import FOLDER, ConfigError
from wwwserve.conf.command_line import parser
from wwwserve.conf.compose import (
    as_overrides,
    checked,
    configure,
    configure_each,
    force,
    keeping_resolvers,
    key_of,
    options_of,
    own_files,
    quoted,
    text_of,
)
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.stored_lengths import continuing
from wwwserve.conf.stored_run import StoredRun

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
    try:
        overrides = _with_auto_folder(resumed(given.overrides), is_sweep=given.multirun)
        runs = _configure_sweep(overrides) if given.multirun else [configure(RunConfig, overrides)]
        key = "hydra.sweep.dir" if given.multirun else "hydra.run.dir"
        folder = next((Path(text_of(override)) for override in reversed(overrides) if key_of(override) == key), None)
        for run in () if given.cfg else runs:
            check_fits(run)
            recipe_of(run).check_folder(folder)  # before Hydra makes it
    except ConfigError as error:
        line.exit(2, f"{error}\n")
    if given.cfg:
        print(yaml.safe_dump(asdict(runs[0]), sort_keys=False), end="")
        return
    if not given.multirun and runs[0].defaults:  # Hydra names the folder before the job fills in the defaults
        overrides += as_overrides({key: value for key, value in runs[0].defaults.filled.items() if f"${{{key}}}" in str(folder)})
    sweep = _sweep(overrides) if given.multirun else []
    choices = chain(*options_of(overrides).values()) if given.multirun else overrides
    argv = [sys.argv[0], *sweep, *map(force, overrides)]  # Hydra's launchers and sweepers have no other public entry
    try:
        # Python 3.14 rejects a help text of Hydra 1.3 that is not a string. Hydra's help is never shown here.
        with (
            patch.object(argparse.ArgumentParser, "_check_help"),
            patch.object(sys, "argv", argv),
            keeping_resolvers(),
            silent_resource_trackers(),
            own_files(choices),
        ):
            hydra.main(version_base="1.3", config_path=str(FOLDER), config_name="config")(job)()
    finally:
        if sweep:
            from wwwserve.agents.evaluation.sweep import report_sweep

            report_sweep(Path(text_of(sweep[-1])))


def _with_auto_folder(overrides: list[str], *, is_sweep: bool) -> list[str]:
    """Give a command line with resume=auto the same folder each time."""
    by_key = {key_of(override): override for override in overrides}
    if "resume" not in by_key or text_of(by_key["resume"]) != AUTO:
        return overrides
    key = "hydra.sweep.dir" if is_sweep else "hydra.run.dir"
    if key in by_key:
        folder = Path(text_of(by_key[key]))
    else:
        settings = {name: override for name, override in by_key.items() if not name.startswith("hydra")}
        folder = auto_folder(settings)
        if is_sweep and not folder.exists():  # a stored sweep may have its swept values in the digest
            folder = _auto_sweep_folder(settings)
        overrides = [*overrides, f"{key}={folder.as_posix()}"]
    if is_sweep and (runs := StoredRun.all_in(folder)):
        return repeated_overrides(overrides, runs[0])
    if not is_sweep and StoredRun(folder).exists:
        if StoredRun(folder).is_from_elsewhere:
            return _with_stored_run(folder, overrides)
        try:
            configure(RunConfig, overrides)
        except ConfigError:  # a file that the first start read may be gone; any other error is raised again
            return _with_stored_run(folder, overrides)
    return overrides


def _configure_sweep(overrides: Sequence[str]) -> list[RunConfig]:
    """Check the settings of a sweep. If it continues, its logs need not be readable any more."""
    try:
        return list(configure_each(RunConfig, overrides))
    except ConfigError:
        by_key = {key_of(override): override for override in overrides}
        if "resume" in by_key and text_of(by_key["resume"]) == AUTO:
            for run in StoredRun.all_in(Path(text_of(by_key["hydra.sweep.dir"])))[:1]:
                with continuing(run.folder):
                    return list(configure_each(RunConfig, overrides))
        raise


def _auto_sweep_folder(settings: dict[str, str]) -> Path:
    """Name a sweep without its lists of values. It continues an earlier sweep in which such a list had a single value."""
    swept = {key: [None, *values] for key, values in options_of([*settings.values()]).items() if len(values) > 1}
    folders = [auto_folder(settings | dict(zip(swept, values, strict=True))) for values in product(*swept.values())]
    return next((folder for folder in folders if (folder / "multirun.yaml").exists()), folders[0])


def _sweep(overrides: Sequence[str]) -> list[str]:
    """Tell Hydra to do several runs, in a folder that is known here, each named by what differs between them."""
    options = options_of(overrides)
    same = [key for key, values in options.items() if len(values) == 1]
    folder = text_of(options["hydra.sweep.dir"][0]) if "hydra.sweep.dir" in options else new_folder("runs/sweeps")
    exclude = f"hydra.job.config.override_dirname.exclude_keys=[{','.join(same)}]"
    return ["--multirun", exclude, f"hydra.sweep.dir={quoted(Path(folder).absolute().as_posix())}"]


def resumed(overrides: Sequence[str]) -> list[str]:
    """Prepend the settings of the run that `resume=PATH` names; `overrides` take precedence.

    errors   ConfigError when PATH does not exist, or its scenario's file is unknown
    """
    path = resume_path(overrides)
    if path is None:
        return list(overrides)
    if not path.exists():
        raise ConfigError(f"command line: resume must be a checkpoint or a run's folder, and {path} does not exist")
    return _with_stored_run(run_folder_of(path), overrides)


def _with_stored_run(folder: Path, overrides: Sequence[str]) -> list[str]:
    """The run may also name Python modules in its working folder."""
    if StoredRun(folder).is_from_elsewhere:
        sys.path.append(str(StoredRun(folder).working_folders[0]))
    return with_stored_settings(RunConfig, folder, overrides)


@stopping_with_launcher()
def job(config: DictConfig) -> float:
    """Do one run under Hydra; returns its score. A multirun continues after a failed run."""
    from wwwserve.agents.training.algorithms.loop import CheckpointError, LearningError

    folder = Path(HydraConfig.get().runtime.output_dir)
    launch_folder = Path(HydraConfig.get().runtime.cwd)
    if launch_folder.is_dir() and not HydraConfig.get().job.chdir:
        os.chdir(launch_folder)  # Ray's workers start elsewhere, and settings may hold relative paths
    given = HydraConfig.get().overrides.task
    try:
        continues_sweep = config.get("resume") == AUTO and HydraConfig.get().mode == RunMode.MULTIRUN
        has_moved = continues_sweep and not StoredRun(folder).exists
        with continuing(find_by_command(folder.parent, given) if has_moved else None):
            run = checked(RunConfig, config, HydraConfig.get())
        check_fits(run)
        if continues_sweep:
            folder = _folder_in_sweep(run, folder)
        defaults: dict[str, Any] = {}
        if HydraConfig.get().mode == RunMode.MULTIRUN and run.resume in {None, AUTO} and not StoredRun(folder).exists:
            run, defaults = as_sweep_began(run, folder.parent, given)
            folder = _folder_in_sweep(run, folder) if continues_sweep else folder
        if run.resume == AUTO and (stored := stored_defaults(run, folder)):
            run, defaults = with_values(run, stored), defaults | stored
        if defaults:
            print(f"keeping the defaults with which this work began: {' '.join(as_overrides(defaults))}", file=sys.stderr)
        recipe_of(run).check_folder(folder)
        with naming_full_disk(folder), locked(folder):
            score = finished_score(run, folder)
            if score is not None:
                print(f"resume=auto: the run in {folder} has finished; nothing is left to do")
                return score
            command = command_of([*given, *as_overrides(defaults)])
            return train_in(_with_own_output(run), folder, None, command, _hydra_files(config), _variant(run)).score
    except (ConfigError, CheckpointError, LearningError) as error:
        raise CompactHydraException(str(error)) from None
    except DiskFullError as error:
        raise CompactHydraException(f"{error}{_way_on(config, folder)}") from None
    except KeyboardInterrupt as stop:
        sys.stderr.write(f"stopped{_way_on(config, folder)}\n")
        sys.exit(exit_status(stop))


def _way_on(config: DictConfig, folder: Path) -> str:
    if config.resume == AUTO:
        return "; run the same command again to continue"
    return f"; resume with: wwwserve train {shlex.quote(f'resume={folder}')}" if (folder / CHECKPOINT_FILE).exists() else ""


def _variant(run: RunConfig) -> str | None:
    """Return the overrides that differ between the runs of a sweep, except those that the run's name shows."""
    config = HydraConfig.get()
    if config.mode != RunMode.MULTIRUN:
        return None
    skipped = {"seed", "name", *config.job.config.override_dirname.exclude_keys}
    in_title = () if run.name else (f"env={run.env.name}", f"env.name={run.env.name}", f"agents={run.agents.name}")
    swept = [override.lstrip("+") for override in config.overrides.task if key_of(override) not in skipped]
    return ",".join(override for override in swept if override not in in_title) or None


def _with_own_output(run: RunConfig) -> RunConfig:
    """Give a run of a sweep a folder inside `output`, unless its name or its `output` tells it from the others."""
    config = HydraConfig.get()
    if not run.output or config.mode != RunMode.MULTIRUN:
        return run
    fixed = config.job.config.override_dirname.exclude_keys
    is_seed_swept = "seed" not in fixed and "seed" in map(key_of, config.overrides.task)
    words = [f"seed={run.seed}"] * is_seed_swept + [word for word in (_variant(run) or "").split(",") if word]
    name = re.sub(r"[^\w.-]+", "_", " ".join(word for word in words if key_of(word) != "output"))
    return replace(run, output=str(Path(run.output, name if len(name) <= 100 else f"{config.job.num}_{name[:100]}")))


def _folder_in_sweep(run: RunConfig, assigned: Path) -> Path:
    """Return the folder in which a run was started. Hydra assigns folders by position, which changes with the swept values."""
    if StoredRun(assigned).exists:
        return assigned
    config = HydraConfig.get()
    fixed = config.job.config.override_dirname.exclude_keys
    earlier = find_in_sweep(assigned.parent, asdict(run), config.overrides.task, fixed)
    if earlier:
        with suppress(OSError):  # a launcher may keep its logs there
            assigned.rmdir()
    return earlier or assigned


def _hydra_files(config: DictConfig) -> dict[str, str]:
    """Return Hydra's record of a job. Hydra itself would overwrite that of an earlier run before this one can be refused."""
    parts = {"config": config, "hydra": HydraConfig.instance().cfg, "overrides": HydraConfig.get().overrides.task}
    return {f".hydra/{name}.yaml": OmegaConf.to_yaml(part) for name, part in parts.items()}


if __name__ == "__main__":
    from wwwserve.agents.training import cli  # what lives in __main__ reaches the processes of a parallel multirun as a broken copy

    cli.main()
