"""Lets a run, sweep or search of 0.11.0 or earlier continue as it began, although the defaults of the open market have changed."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from omegaconf import OmegaConf

from wwwserve.agents.training.config.derived_defaults import FORMER_VALUES, SHARE, defaults_in, has_own_search
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.config.settings import Learner
from wwwserve.conf.compose import derived_keys, key_of
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.validation import warn_once

Run = TypeVar("Run", bound=RunConfig)
FORMER_DEFAULTS = ("quote_search.share=0", "agents.heads=null")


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
    if run.quote_search and run.quote_search.share == 1 and "quote_search.share" in former:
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


def _undone_keys(run: RunConfig) -> list[str]:
    """Whoever sets a setting of the quote search asks for one."""
    return [key for key in defaults_in(run) if key != SHARE or not has_own_search(run)]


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
