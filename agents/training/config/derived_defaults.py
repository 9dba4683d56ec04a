"""Some defaults follow from other settings, and yield if a program replaces those.

A search whose other settings the user has changed stays on.
`dataclasses.replace` passes on nothing but values, so a default is told from an equal, explicit value by its identity.
"""

import pickle
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, TypeVar

from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.conf import FOLDER, read_yaml
from wwwserve.conf.compose import derived_defaults

Run = TypeVar("Run", bound=RunSettings)
SHARE = "quote_search.share"
FORMER_VALUES = {SHARE: 0.0, "agents.heads": None}
"""Up to 0.11.0, in the open market."""
SELF_PLAY = {"agents.steps": 3_000_000, "agents.ent_coef": 0.003, "agents.league": None, "agents.node_limits": "never"}
"""Up to 0.16.0, where selfish PPO now trains among rivals."""
SHORT_SEARCH = 0.275
"""The share beside the default steps of that training, which gives the search as many steps as in self-play."""
_MARKED: dict[tuple[type, object], object] = {}


def _marked(value: Any) -> Any:
    """Return the one object that stands for this value as a default. Python shares no number or name that has been unpickled."""
    return _MARKED.setdefault((type(value), value), pickle.loads(pickle.dumps(value)))  # noqa: S301


def _get(run: RunSettings, key: str) -> Any:
    group, name = key.split(".")
    return getattr(getattr(run, group), name, None)


def _set(run: RunSettings, key: str, value: object) -> None:
    group, name = key.split(".")
    settings = replace(getattr(run, group), **{name: value})
    if key in FORMER_VALUES and not value and _get(run, key):
        object.__setattr__(settings, "_yielded", 1.0 if key == SHARE else _get(run, key))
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
    """Return the keys that nobody has set, and whose default differs from SELF_PLAY or FORMER_VALUES."""
    return [key for key in SELF_PLAY | FORMER_VALUES if _is_default(_get(run, key))]


def _is_default(value: object) -> bool:
    return bool(value) and any(value is marked for marked in _MARKED.values())


def _derived(run: RunSettings) -> dict[str, Any]:
    env = run.env
    agents = {name: getattr(run.agents, name, None) for name in ("name", "independent", "warm_start")}
    agents["fixed_levels"] = list(getattr(run.agents, "fixed_levels", None) or ())
    settings = {
        "env": {
            **{name: bool(getattr(env, name)) or None for name in ("buyers", "front_door", "recorded")},
            "reward": {"team_share": float(env.reward.team_share)},
            "limits": {"target_attainment": float(env.limits.target_attainment or 0.0)},
        },
        "market": {"elastic": int(run.market.elastic), "payment": bool(run.market.payment)},
        "agents": agents | {"peer_weight": float(getattr(run.agents, "peer_weight", 0.0))},
        **{name: bool(getattr(run, name)) or None for name in ("drawn_markets", "finetune", "mixture")},
    }
    return derived_defaults(settings)


def derive(run: RunSettings, keys: Iterable[str]) -> None:
    """Give these keys of a run under construction the defaults that suit its other settings. The steps precede the share."""
    for key in keys:
        value = _derived(run)[key]
        if key in SELF_PLAY:
            _set(run, key, _marked(_get(run, key)) if value else SELF_PLAY[key])
            continue
        if key == SHARE and value and _is_default(_get(run, "agents.steps")):
            value = SHORT_SEARCH
        if key == SHARE and not value and not run.is_independent and has_own_search(run):  # independent learners cannot search
            value = 1.0
        _set(run, key, _marked(value) if value else FORMER_VALUES[key])
