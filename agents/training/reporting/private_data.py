"""Keeps what a run has read from the user's counts, traces and request logs out of its uploads."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from wwwserve.conf import read_yaml
from wwwserve.envs.demand import recorded, traces

SHOWS_DEMAND = ("eval/demand", "eval/report", "eval/steps", "eval/requests")
"""The pictures and tables that show requests over time, or one by one."""


def has_own_demand(settings: Any) -> bool:
    """Whether plain settings name counts or a trace that are not shipped, or hold the lengths of a log."""
    if isinstance(settings, list | tuple):
        return any(map(has_own_demand, settings))
    if not isinstance(settings, Mapping):
        return False
    counts = settings.get("recorded") or {}
    names = [name for name in (counts.get("source"), settings.get("demand"), settings.get("trace")) if isinstance(name, str)]
    has_file = any(Path(name).is_file() or name not in (recorded.BUNDLED, *recorded.names(), *traces.names()) for name in names)
    return has_file or _is_of_log(settings) or any(map(has_own_demand, settings.values()))


def _is_of_log(lengths: Mapping[str, Any]) -> bool:
    return "prompt_quantiles" in (lengths.get("stored") or ())


def without_lengths(settings: Any) -> Any:
    """Copy plain settings, with the name of each request log in place of its quantiles."""
    if isinstance(settings, list | tuple):
        return [*map(without_lengths, settings)]
    if not isinstance(settings, Mapping):
        return settings
    return settings["stored"]["name"] if _is_of_log(settings) else {key: without_lengths(value) for key, value in settings.items()}


def public_card(card: Path, scratch: Path) -> Path:
    """Return a policy's card, or a copy in the folder `scratch` if it holds the lengths of a log."""
    values = read_yaml(card)
    public = without_lengths(values)
    if public == values:
        return card
    scratch.mkdir(parents=True, exist_ok=True)
    (scratch / card.name).write_text(yaml.safe_dump(public, sort_keys=False, allow_unicode=True), encoding="utf-8")
    return scratch / card.name
