"""Lets a stored run, sweep or search continue as it began, although defaults and readers have changed since."""

from collections.abc import Callable, Sequence
from typing import Any, Literal

from wwwserve.agents.training.config.derived_defaults import with_dropped_search, with_yielded_defaults
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored import former_defaults as former
from wwwserve.agents.training.stored import self_play
from wwwserve.agents.training.stored.inputs import Run, with_stored_lengths
from wwwserve.agents.training.stored.readings import with_former_readers
from wwwserve.agents.training.stored.resume import AUTO
from wwwserve.agents.training.stored.run_state import auto_folder
from wwwserve.conf.compose import key_of
from wwwserve.conf.stored_run import StoredRun

Occasion = Literal["python", "command", "start", "find_run", "join_sweep", "find_search", "check_search", "join_search"]
"""`train` or the command line resumes a run, and either then starts it. The others compare with stored work, or add a run to it."""
Condition = Callable[[RunConfig, StoredRun], object]


def _is_auto(run: RunConfig, _stored: StoredRun) -> bool:
    return run.resume == AUTO


def _began_before(release: str) -> Condition:
    """A run stores today's keys when it continues. After that, only the name of its folder shows that it is older."""
    return lambda _, stored: stored.predates(release) or stored.folder != auto_folder(stored.settings)


REPAIRS: list[tuple[set[Occasion], Condition | None, Callable[[Any, StoredRun, Sequence[str]], Any]]] = [
    # Any release may have read other lengths from the same log.
    ({"python", "find_run"}, _is_auto, lambda run, stored, _: with_stored_lengths(run, stored.folder)),
    ({"check_search"}, None, lambda run, trial, _: with_stored_lengths(run, trial.folder, trial.folder.parent)),
    # Up to 0.16.0, selfish PPO trained in self-play, and without a node's limits.
    ({"python", "command"}, lambda run, _: run.resume, self_play.as_begun),
    ({"find_run"}, None, self_play.as_stored),
    ({"join_sweep"}, None, self_play.as_sweep_began),
    # Up to 0.11.0, the open market had no quote search, and cooperating traders set prices.
    ({"python", "command"}, _is_auto, lambda run, stored, given: former.as_begun(run, stored.folder, [*map(key_of, given)])),
    ({"find_run"}, _began_before("0.12.0"), lambda run, stored, _: former.with_former_defaults(run, stored.folder)),
    ({"join_sweep"}, None, former.as_sweep_began),
    ({"find_search"}, None, former.with_defaults_of_release),
    ({"join_search"}, None, former.as_search_began),
    ({"find_search", "join_search"}, None, self_play.as_search_began),  # after the search has been configured again
    # In 0.12.0, derived defaults did not yield to `dataclasses.replace`.
    ({"python"}, lambda run, _: run.resume, lambda run, stored, _: with_yielded_defaults(run, stored.settings)),
    ({"find_run"}, _began_before("0.13.0"), lambda run, stored, _: with_yielded_defaults(run, stored.settings)),
    # In 0.13.0, even a quote search with its own settings yielded.
    (
        {"python", "find_run"},
        lambda run, stored: run.resume == AUTO and stored.unstamped_release == "0.13.0",
        lambda run, stored, _: with_dropped_search(run, stored.settings),
    ),
    # Up to 0.14.0, files of demand had other readers. A new run takes those of its sweep.
    (
        {"start"},
        lambda run, stored: run.resume or not stored.exists,
        lambda run, stored, _: with_former_readers(run, stored.folder),
    ),
]
"""In order: the occasions of a repair, a further condition, and the repair, which takes the arguments of `continued`."""


def continued(run: Run, stored: StoredRun, given: Sequence[str] = (), *, occasion: Occasion = "python") -> Run:
    """Return the settings with which `run` continues `stored`, which need not exist. `given` is the user's command line."""
    for occasions, condition, repair in REPAIRS:
        if occasion in occasions and (condition is None or condition(run, stored)):
            run = repair(run, stored, given)
    return run


def repaired_overrides(configured: RunConfig, run: RunConfig) -> list[str]:
    """Return what the command of `configured` needs to give the defaults with which it continues as `run`."""
    before, after = (self_play.self_play_overrides(one) + former.undoing_overrides(one) for one in (configured, run))
    return [line for line in before if line not in after]
