"""Lets a run, sweep or search of 0.16.0 or earlier continue in self-play, although selfish PPO now trains among rivals."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace

from omegaconf import OmegaConf

from wwwserve.agents.training.config.derived_defaults import SELF_PLAY, SHARE, SHORT_SEARCH, defaults_in
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.inputs import Run
from wwwserve.agents.training.stored.resume import AUTO
from wwwserve.conf import ConfigError
from wwwserve.conf.compose import derived_keys, key_of
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.validation import warn_once

SELF_PLAY_OVERRIDES = tuple(f"{key}={'null' if value is None else value}" for key, value in SELF_PLAY.items())


def self_play_overrides(run: RunConfig) -> list[str]:
    """Return the overrides that undo the defaults of a training among rivals, as far as this run has them."""
    return [override for override in SELF_PLAY_OVERRIDES if key_of(override) in defaults_in(run)]


def _undone(run: Run, keys: Iterable[str]) -> Run:
    values = {key.removeprefix("agents."): SELF_PLAY[key] for key in keys if key in SELF_PLAY and key in defaults_in(run)}
    return replace(run, agents=replace(run.agents, **values)) if values else run  # type: ignore[arg-type]


def _former_keys(stored: StoredRun) -> list[str]:
    """Return the keys for which a run has the former default. It stores today's keys once it has continued."""
    agents = stored.settings.get("agents", {})
    if "networks" not in agents:
        return []
    return [key for key, value in SELF_PLAY.items() if "node_limits" not in agents or agents[key.removeprefix("agents.")] == value]


def as_stored(run: Run, stored: StoredRun, _given: Sequence[str] = ()) -> Run:
    """Undo the defaults that the stored run went without. Its search keeps its share if the steps change.

    Under resume=auto, a command that drops a setting of the user's own means another run.
    """
    if run.resume != AUTO or stored.began_before_rivals or _began_in_self_play(stored):
        run = _undone(run, _former_keys(stored))
    share = (stored.settings.get("quote_search") or {}).get("share")
    has_other_steps = stored.settings.get("agents", {}).get("steps") != getattr(run.agents, "steps", None)
    follows_steps = has_other_steps and SHARE in defaults_in(run)
    if run.quote_search and follows_steps and {share, run.quote_search.share} == {SHORT_SEARCH, 1.0}:
        run = replace(run, quote_search=replace(run.quote_search, share=share))
    return run


def as_begun(run: Run, stored: StoredRun, _given: Sequence[str] = ()) -> Run:
    """As `as_stored`, with a warning."""
    begun = as_stored(run, stored)
    if self_play_overrides(begun) != self_play_overrides(run):
        way_out = "for today's, start it in another hydra.run.dir"
        warn_once(f"resume: the run in {stored.folder} continues with its own defaults; {way_out}")
    return begun


def as_search_began(run: Run, trial: StoredRun, _given: Sequence[str] = ()) -> Run:
    return _undone(run, SELF_PLAY) if _began_in_self_play(trial) else run


def as_sweep_began(run: Run, new: StoredRun, _given: Sequence[str] = ()) -> Run:
    with suppress(ConfigError):  # a damaged run reports that itself
        if self_play_overrides(run) and any(map(_began_in_self_play, StoredRun.all_in(new.folder.parent))):
            way_out = "for today's defaults, set another hydra.sweep.dir"
            warn_once(f"{new.folder.parent}: new runs get {' '.join(self_play_overrides(run))}, as this sweep began; {way_out}")
            return _undone(run, SELF_PLAY)
    return run


def _began_in_self_play(stored: StoredRun) -> bool:
    """Whether a run is of an earlier release, or has gone without a default that its command gives today."""
    agents = stored.settings.get("agents", {})
    if "reward_scale" not in agents:
        return stored.began_before_rivals
    if "node_limits" not in agents:
        return True
    written = stored.hydra_record("config")
    return bool(written) and not set(_former_keys(stored)).isdisjoint(derived_keys(OmegaConf.create(written)))
