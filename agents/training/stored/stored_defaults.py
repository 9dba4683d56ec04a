"""A setting that the user has never set keeps the value in a stored run's config.yaml, whatever its default is today."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from wwwserve.agents.training.config.defaults import SHARE, changed_fields, is_among, setting
from wwwserve.agents.training.config.run_config import RunConfig
from wwwserve.agents.training.stored.inputs import with_stored_lengths
from wwwserve.agents.training.stored.resume import changed_settings
from wwwserve.atomic_io import write_results
from wwwserve.conf import ConfigError, flatten
from wwwserve.conf.compose import configure, given_keys, key_of, training_choices
from wwwserve.conf.stored_run import GIVEN_FILE, StoredRun

SELF_PLAY = {"agents.steps": 3_000_000, "agents.ent_coef": 0.003, "agents.league": None, "agents.node_limits": "never"}
_UNRECORDED: list[tuple[str | None, dict[str, Any]]] = [
    (None, {SHARE: 1.0}),
    (None, {"curve_seeds": 16}),
    ("agents.node_limits", SELF_PLAY),
    ("agents.activation", SELF_PLAY | {SHARE: 0.0}),
    ("agents.activation", {SHARE: 0.0, "agents.heads": None}),
    ("sweep_metric", {"market": "elastic"}),
    ("sweep_metric", {"market": "elastic", "agents.peer_weight": 0.6}),
    ("sweep_metric", {"market": "quotes"}),
    ("sweep_metric", {"market": "wwwserve"}),
]
"""Searches, benchmark entries and runs from Python up to 0.17.0 do not record what the user has set.

Each row has a key that they lack, and the defaults of that time. No later change of a default needs a row.
"""


def unrecorded_defaults(stored: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the former defaults that stored settings without a record of their given keys may have."""
    keys = dict(flatten(stored))
    return (values for lacked, values in _UNRECORDED if lacked not in keys)


def store_given_keys(run: RunConfig, folder: Path) -> None:
    if run.defaults:
        write_results(folder / GIVEN_FILE, {"choices": run.defaults.choices, "keys": sorted(run.defaults.given_keys(run))})
    else:
        write_results(folder / GIVEN_FILE, {"choices": {}, "keys": []})


def stored_defaults(run: RunConfig, folder: Path) -> dict[str, Any]:
    """Return the stored values that differ in `run`, although neither it nor the run in `folder` has set them."""
    stored, defaults = StoredRun(folder), run.defaults
    if not defaults or not stored.exists:
        return {}
    changed = changed_settings(folder, asdict(run), {"tracking"})
    given = defaults.given_keys(run)
    unset = {key: value for key, value in changed.items() if is_among(key, defaults.filled) or not is_among(key, given)}
    record = stored.given
    if not record and stored.overrides is not None and (hydra := stored.hydra_record("hydra")):
        choices = training_choices(hydra["hydra"]["runtime"]["choices"])
        record = {"choices": choices, "keys": given_keys(stored.overrides)}
    if not record:
        former = [item for values in unrecorded_defaults(stored.settings) for item in values.items()]
        return {key: value for key, value in unset.items() if (key, value) in former}
    if record["choices"] != defaults.choices:
        return {}
    own_keys = [key for key in record["keys"] if key not in record["choices"]]  # a user's file may leave a key to the table
    return {key: value for key, value in unset.items() if not is_among(key, own_keys if key in defaults.filled else record["keys"])}


def with_values[Run: RunConfig](run: Run, values: dict[str, Any]) -> Run:
    """Set plain values by dotted key. They do not count as given, and no other default follows them."""
    if not values or not run.defaults:
        return run
    defaults = replace(run.defaults, filled={}, given=frozenset(run.defaults.given_keys(run)))
    run = replace(run, defaults=None, **changed_fields(run, values))
    object.__setattr__(run, "defaults", replace(defaults, configured=dict(flatten(asdict(run)))))
    return run


def as_sweep_began[Run: RunConfig](run: Run, sweep: Path, overrides: Sequence[str]) -> tuple[Run, dict[str, Any]]:
    """Give a new run the lengths and defaults of the first like run in its sweep. Also returns those defaults."""
    for other in StoredRun.all_in(sweep):
        with suppress(ConfigError):  # a damaged run reports that itself
            if other.overrides is None or _choice_of_files(other.overrides) != _choice_of_files(overrides):
                continue
            values: dict[str, Any] = {}
            if stored_defaults(run, other.folder):  # they may differ only because a swept value selects other defaults
                first = configure(RunConfig, other.overrides)
                values = {
                    key: value
                    for key, value in stored_defaults(first, other.folder).items()
                    if key in stored_defaults(run, other.folder) and setting(first, key) == setting(run, key)
                }
            if _scenario_of(other.overrides) == _scenario_of(overrides):
                run = with_stored_lengths(run, other.folder)
            return with_values(run, values), values
    return run, {}


def _choice_of_files(overrides: Sequence[str]) -> set[str]:
    return {override for override in overrides if key_of(override) in {"env", "market", "agents", "preset"}}


def _scenario_of(overrides: Sequence[str]) -> set[str]:
    return {override.lstrip("+") for override in overrides if key_of(override).partition(".")[0] == "env"}
