"""Completes the settings that a former release has stored, so that they can be continued and compared with today's."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import MISSING, asdict, fields, is_dataclass
from typing import Any, Literal, get_args, get_origin, get_type_hints

from wwwserve.agents.training.config.defaults import SHARE, can_halve
from wwwserve.agents.training.config.run_settings import RunSettings
from wwwserve.conf import flatten

BEFORE: dict[str, dict[str, Any]] = {
    "agents": {"copies": 1, "whiten": False, "heads": None, "league": None, "node_limits": "never"},
    "market": {
        "most_losses": 0,
        "engine_model": 1,
        "quote_peers": 0,
        "latency_cost": 0,
        "elastic": 0,
        "observation_version": 2,
        "standby": 0,
    },
}
"""Settings that a former release lacked, and the values that do what it did. For any other, that is its dataclass's default."""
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
"""Searches and runs from Python up to 0.17.0 do not record what the user has set, so only these defaults can find their folder.

Each row has a key that they lack, and the defaults of that time. No later change of a default needs a row.
"""


def unrecorded_defaults(stored: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the former defaults that stored settings without a record of their given keys may have."""
    keys = dict(flatten(stored))
    return (values for lacked, values in _UNRECORDED if lacked not in keys)


def completed(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Copy plain settings, and fill in those that their release lacked.

    stored   a run's settings, or any with some of its groups, such as `env` and `market`; other keys are kept as they are
    """
    values: dict[str, Any] = plain(stored)
    for key, kind in get_type_hints(RunSettings).items():
        if key in values:
            values[key] = _filled(kind, values[key], BEFORE.get(key, {}))
    if {"agents", "eval_first_seed"} <= values.keys():
        values = _filled(RunSettings, values, {})
    agents = values.get("agents") or {}
    if agents.get("node_limits") == "half" and not can_halve(agents.get("networks", 0), agents.get("copies")):
        agents["node_limits"] = "never"  # as 0.17.0 has trained it
    return values


def plain(settings: Any) -> Any:
    """Copy settings as config.yaml holds them: mappings for dataclasses, lists for tuples."""
    return json.loads(json.dumps(settings, default=_plain_value))


def _plain_value(value: Any) -> Any:
    if is_dataclass(value) and not isinstance(value, type):
        return asdict(value)
    return dict(value) if isinstance(value, Mapping) else str(value)


def _filled(kind: Any, values: Any, before: Mapping[str, Any]) -> Any:
    if isinstance(values, list):
        return [_filled(kind, value, {}) for value in values]
    if not isinstance(values, dict):
        return values
    if get_origin(kind) is dict:
        return {key: _filled(get_args(kind)[1], value, {}) for key, value in values.items()}
    record = next((one for one in _records(kind) if _has_name(one, values.get("name"))), None)
    if record is None:
        return values
    hints = get_type_hints(record)
    filled = dict(values)
    for field in fields(record):
        if field.name in values:
            filled[field.name] = _filled(hints[field.name], values[field.name], {})
        elif field.name in before:
            filled[field.name] = before[field.name]
        elif field.default is not MISSING:
            filled[field.name] = plain(field.default)
        elif field.default_factory is not MISSING:
            filled[field.name] = plain(field.default_factory())
    return filled


def _records(kind: Any) -> Iterator[Any]:
    if is_dataclass(kind):
        yield kind
    for part in get_args(kind):
        yield from _records(part)


def _has_name(record: Any, name: object) -> bool:
    """The `name` of a learner or tracker says which dataclass it is."""
    hint = get_type_hints(record).get("name")
    return get_origin(hint) is not Literal or name in get_args(hint)
