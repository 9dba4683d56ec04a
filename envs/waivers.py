"""Settings such as `truncate`, which waive a check of the demand. A stored scenario that predates the checks gets those it needs.

All functions take the plain settings of a run, with `env` and `market`. Waivers are values by dotted key.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from wwwserve.conf import ConfigError, validate, with_value
from wwwserve.envs.config_files import Simulation


def _possible(env: Mapping[str, Any]) -> Iterator[tuple[str, Any, tuple[str, ...]]]:
    """Yield each key, the value that plays as 0.17.0 did, and the settings that an error names if this key waives it."""
    yield "env.max_idle_s", env.get("horizon_s"), ("max_idle_s",)
    yield "env.recorded.values", "counts", ("recorded.values",)
    workloads, groups = env.get("workloads"), env.get("providers")  # they are unchecked
    for name in workloads if isinstance(workloads, Mapping) else ():
        yield f"env.workloads.{name}.truncate", True, (f"workloads.{name}.truncate",)
    for index in range(len(groups) if isinstance(groups, list | tuple) else 0):
        trace = f"providers.{index}.demand.trace"
        yield f"env.{trace}_format.exact_times", True, (trace, "exact_times")
        yield f"env.{trace}_format.time_unit", "s", (trace, "time_unit")


def refusal(settings: Mapping[str, Any]) -> str:
    """Return the error of the scenario; empty if it can be played."""
    try:
        validate(Simulation, {group: settings.get(group) for group in ("env", "market")}, "settings")
    except ConfigError as error:
        return str(error)
    return ""


def stated_waivers(settings: Mapping[str, Any]) -> dict[str, Any]:
    values = {key: _setting(settings, key) for key, _, _ in _possible(settings.get("env") or {})}
    return {key: value for key, value in values.items() if value}


def missing_waivers(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return those without which a scenario that 0.17.0 or an earlier release has stored is refused."""
    env = stored.get("env") or {}
    return {} if "max_idle_s" in env else needed_waivers(stored, {key: value for key, value, _ in _possible(env)})


def needed_waivers(settings: Mapping[str, Any], offered: Mapping[str, Any]) -> dict[str, Any]:
    """Choose the offered waivers that the errors of a scenario ask for. Returns none unless they let it play."""
    needed: dict[str, Any] = {}
    while error := refusal(with_waivers(settings, needed)):
        named = (key for key, _, names in _possible(settings.get("env") or {}) if all(name in error for name in names))
        key = next(named, None)
        if key is None or key not in offered or key in needed or _setting(settings, key):
            return {}
        needed[key] = offered[key]
    return needed


def with_waivers(settings: Mapping[str, Any], waivers: Mapping[str, Any]) -> dict[str, Any]:
    waived = dict(settings)
    for key, value in waivers.items():
        waived = with_value(waived, key, value)
    return waived


def _setting(values: Any, key: str) -> Any:
    for name in key.split("."):
        if isinstance(values, list | tuple):
            values = {str(index): entry for index, entry in enumerate(values)}
        values = values.get(name) if isinstance(values, Mapping) else None
    return values
