"""The defaults of `quote_search.share` and `agents.heads` follow from other settings, and yield if a program replaces those.

A search whose other settings the user has changed stays on.
`dataclasses.replace` passes on nothing but values, so a default is told from an equal, explicit value by its identity.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cache
from typing import Any, TypeVar

from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.conf import FOLDER, read_yaml
from wwwserve.conf.compose import derived_defaults

Run = TypeVar("Run", bound=RunSettings)
SHARE = "quote_search.share"
FORMER_VALUES = {SHARE: 0.0, "agents.heads": None}
"""Up to 0.11.0, in the open market."""


@cache
def _marked(value: float | tuple[str, ...]) -> float | tuple[str, ...]:
    """Return the one object that stands for this value as a default."""
    return (*value,) if isinstance(value, tuple) else value + 0.0


def _get(run: RunSettings, key: str) -> Any:
    group, name = key.split(".")
    return getattr(getattr(run, group), name, None)


def _set(run: RunSettings, key: str, value: object) -> None:
    group, name = key.split(".")
    settings = replace(getattr(run, group), **{name: value})
    if value != _get(run, key):
        object.__setattr__(settings, "_yielded", _get(run, key))
    object.__setattr__(run, group, settings)


def has_own_search(run: RunSettings) -> bool:
    """Whether a setting of the quote search, other than its share, differs from conf/config.yaml."""
    defaults = read_yaml(FOLDER / "config.yaml")["quote_search"]
    return any(_get(run, f"quote_search.{name}") not in (value, None) for name, value in defaults.items() if name != "share")


def with_dropped_search(run: Run, stored: Mapping[str, Any]) -> Run:
    """Turn off a search that only its own settings keep on, if a stored run has none. In 0.13.0, such a search yielded."""
    is_kept = SHARE in defaults_in(run) and not _derived(run)[SHARE]
    if run.quote_search and is_kept and (stored.get("quote_search") or {}).get("share") == 0:
        return replace(run, quote_search=replace(run.quote_search, share=0.0))
    return run


def with_yielded_defaults(run: Run, stored: Mapping[str, Any]) -> Run:
    """Restore the defaults that have yielded, if a stored run has them. In 0.12.0, they did not yield."""
    for key in FORMER_VALUES:
        group, name = key.split(".")
        value = (stored.get(group) or {}).get(name)
        value = tuple(value) if isinstance(value, list) else value
        if value and value == getattr(getattr(run, group), "_yielded", None):
            run = replace(run, **{group: replace(getattr(run, group), **{name: value})})
    return run


def defaults_in(run: RunSettings) -> list[str]:
    """Return the keys that nobody has set, and whose default differs from FORMER_VALUES."""
    values = {key: _get(run, key) for key in FORMER_VALUES}
    return [key for key, value in values.items() if value and isinstance(value, float | tuple) and value is _marked(value)]


def _derived(run: RunSettings) -> dict[str, Any]:
    agents = {name: getattr(run.agents, name, None) for name in ("name", "independent")}
    agents["fixed_levels"] = list(getattr(run.agents, "fixed_levels", None) or ())
    settings = {
        "env": {"buyers": bool(run.env.buyers), "front_door": bool(run.env.front_door)},
        "market": {"elastic": int(run.market.elastic), "payment": bool(run.market.payment)},
        "agents": agents | {"peer_weight": float(getattr(run.agents, "peer_weight", 0.0))},
        "drawn_markets": bool(run.drawn_markets),
    }
    return derived_defaults(settings)


def derive(run: RunSettings, keys: Iterable[str]) -> None:
    """Give these keys of a run under construction the defaults that suit its other settings."""
    for key in keys:
        value = _derived(run)[key]
        if key == SHARE and not value and not run.is_independent and has_own_search(run):  # independent learners cannot search
            value = _get(run, key)
        _set(run, key, _marked(value) if value else FORMER_VALUES[key])
