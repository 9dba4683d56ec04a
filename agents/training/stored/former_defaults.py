"""Lets a run, sweep or search of 0.11.0 or earlier continue as it began, although the defaults of the open market have changed."""

import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from omegaconf import OmegaConf

from wwwserve.agents.training.config.derived_defaults import FORMER_VALUES, SHARE, SHORT_SEARCH, defaults_in, has_own_search
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.agents.training.stored.inputs import Run, with_stored_lengths
from wwwserve.agents.training.stored.resume import stored_command
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import configure, derived_keys, key_of
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.validation import warn_once

FORMER_DEFAULTS = ("quote_search.share=0", "agents.heads=null")
_EARLY_DEFAULTS = {
    "0.2.0": ["market=wwwserve"],
    "0.3.0": ["market=quotes"],
    "0.4.0": ["market=elastic", "agents.peer_weight=0.6"],
    "0.5.0": ["market=elastic"],
}


def former_overrides(stored: Mapping[str, Any]) -> list[str]:
    """Return those of FORMER_DEFAULTS that a run's stored settings have."""
    if not stored["market"].get("payment") or "networks" not in stored["agents"]:
        return []
    applies = not (stored.get("quote_search") or {}).get("share"), not stored["agents"].get("heads")
    return [override for override, is_stored in zip(FORMER_DEFAULTS, applies, strict=True) if is_stored]


def with_former_defaults(run: Run, folder: Path, given: Collection[str] = ()) -> Run:
    """Undo these defaults if the run in `folder` began without them. The keys that the user has `given` stay."""
    stored = StoredRun(folder).settings
    if stored.get("agents", {}).get("name") != run.agents.name:
        return run
    former = {key_of(override) for override in former_overrides(stored)} - set(given)
    if run.quote_search and run.quote_search.share in (1, SHORT_SEARCH) and "quote_search.share" in former:
        run = replace(run, quote_search=replace(run.quote_search, share=0.0))
    if isinstance(run.agents, Learner) and run.agents.peer_weight and run.agents.heads and "agents.heads" in former:
        run = run if "price" in run.agents.heads else replace(run, agents=replace(run.agents, heads=None))
    return run


def as_begun(run: Run, folder: Path, given: Collection[str] = ()) -> Run:
    """As `with_former_defaults`, with a warning."""
    former = with_former_defaults(run, folder, given)
    if former != run:
        warn_once(f"resume: the run in {folder} continues with its own defaults; for today's, start it in another hydra.run.dir")
    return former


def as_sweep_began(run: Run, new: StoredRun, given: Sequence[str]) -> Run:
    """Give a new run the defaults of those in its sweep, and the lengths that they have read from the same logs."""
    others = [other.folder for other in StoredRun.all_in(new.folder.parent)]
    with suppress(ConfigError):  # a damaged run reports that itself
        if undoing_overrides(run) and began_with_former_defaults(others):
            way_out = "for today's defaults, set another hydra.sweep.dir"
            warn_once(f"{new.folder.parent}: new runs get {' '.join(undoing_overrides(run))}, as this sweep began; {way_out}")
            run = without_new_defaults(run)
        for other in others:
            if _scenario_of(shlex.split(stored_command(other))) == _scenario_of(given):
                return with_stored_lengths(run, other)
    return run


def _scenario_of(overrides: Sequence[str]) -> set[str]:
    return {override.lstrip("+") for override in overrides if key_of(override).partition(".")[0] == "env"}


def as_search_began(run: Run, trial: StoredRun, _given: Sequence[str]) -> Run:
    """A drawn value can turn on a default that the first trial went without."""
    return without_new_defaults(run) if began_with_former_defaults([trial.folder]) else run


def with_defaults_of_release(search: Run, trial: StoredRun, given: Sequence[str]) -> Run:
    """Configure a search again, with the defaults of the release that stored this trial."""
    if trial.early_release:
        defaults = _EARLY_DEFAULTS[trial.early_release]
    else:
        defaults = former_overrides(trial.settings) if trial.predates("0.12.0") else []
    defaults = [override for override in defaults if key_of(override) not in map(key_of, given)]
    return configure(type(search), [*defaults, *given], "tune") if defaults else search


def _undone_keys(run: RunConfig) -> list[str]:
    """Whoever sets a setting of the quote search asks for one."""
    return [key for key in defaults_in(run) if key in FORMER_VALUES and (key != SHARE or not has_own_search(run))]


def undoing_overrides(run: RunConfig) -> list[str]:
    """Return those of FORMER_DEFAULTS that would change a default of this run."""
    return [override for override in FORMER_DEFAULTS if key_of(override) in _undone_keys(run)]


def without_new_defaults(run: Run) -> Run:
    for key in _undone_keys(run):
        group, name = key.split(".")
        run = replace(run, **{group: replace(getattr(run, group), **{name: FORMER_VALUES[key]})})
    return run


def began_with_former_defaults(folders: Iterable[Path]) -> bool:
    """Whether one of these runs is of an earlier release, or has gone without a default that its command gives today."""
    for run in map(StoredRun, folders):
        stored = run.settings
        if "networks" not in stored.get("agents", {}) or stored["agents"]["name"] == "ppo_reserve":
            continue
        if run.predates("0.12.0"):
            return True
        derived = derived_keys(OmegaConf.create(written)) if (written := run.hydra_record("config")) else []
        if any(key_of(override) in derived for override in former_overrides(stored)):
            return True
    return False
