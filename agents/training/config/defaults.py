"""The defaults that depend on the kind of training: the `by_kind` tables of conf/, and the rules for heads and the quote search.

`configure` and `dataclasses.replace` both take them from `default_values`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from functools import partial, reduce
from typing import Any, get_type_hints

from omegaconf import DictConfig, OmegaConf, open_dict

from wwwserve.conf import flatten, validate, with_value
from wwwserve.conf.validation import NONE, concerns

Lookup = Callable[[str], Any]
"""Returns a setting by its dotted key, or None if there is no such setting."""
Table = dict[str, dict[str, Any]]
"""By kind of training, the defaults by dotted key."""

SHARE = "quote_search.share"
MAX_SEARCH_STEPS = 6_050_000
"""Agent-steps of the default quote search after a training among rivals, at most."""
_TABLE = "by_kind"
_HEADS, _NODE_LIMITS = "agents.heads", "agents.node_limits"
_NULL_IS_A_VALUE = _HEADS, "agents.league"
"""These keys ask for their default with `auto`."""


@dataclass(frozen=True)
class Defaults:
    """Which settings of a run are defaults. `dataclasses.replace` passes it on."""

    table: Table
    filled: dict[str, Any]  # the keys that follow the kind of training, with their present values
    learner: type  # whose table this is
    choices: dict[str, str]  # the file of each group
    given: frozenset[str]  # keys that the user has set, each with the keys below it
    configured: dict[str, Any]  # all settings when `given` was noted

    def given_keys(self, run: Any) -> set[str]:
        """Add the keys that a program has replaced since."""
        now = dict(flatten(asdict(run)))
        replaced = {key for key in now.keys() | self.configured.keys() if now.get(key) != self.configured.get(key)}
        return {*self.given, *(key for key in replaced if not is_among(key, self.filled))}


def is_among(key: str, keys: Iterable[str]) -> bool:
    """Whether `keys` has this key, a part of it, or what it is part of."""
    return any(concerns(key, other) for other in keys)


def _is_on(value: Any) -> bool:
    """The value may be unchecked."""
    return value not in (None, NONE, 0, "", "0", "0.0", "false", [], ())


def _providers_trade(get: Lookup) -> bool:
    """Whether one shared policy learns in `env` to trade with its peers at its own prices."""
    others = "env.buyers", "env.front_door", "drawn_markets", "agents.independent"
    return _is_on(get("market.payment")) and not any(_is_on(get(key)) for key in others)


def kind_of_training(get: Lookup) -> str:
    if not _is_on(get("market.elastic")):
        return "inelastic"
    if _is_on(get("agents.peer_weight")):
        return "cooperative"
    others = "env.reward.team_share", "env.recorded", "mixture", "finetune", "agents.warm_start"
    is_ppo = get("agents.name") in ("ppo", "maskable_ppo")
    return "among_rivals" if is_ppo and _providers_trade(get) and not any(_is_on(get(key)) for key in others) else "selfish"


def _learned_heads(get: Lookup) -> list[str] | None:
    """Cooperating sellers that set their prices form a cartel."""
    fixed = get("agents.fixed_levels")
    fixed = fixed if isinstance(fixed, Mapping) else {}
    if not _providers_trade(get) or not _is_on(get("agents.peer_weight")) or "price" in fixed:
        return None
    return [head for head in ("accept", "forward", "commit") if head not in fixed] or None


def _search_share(get: Lookup, kind: str, steps: Any) -> float:
    if kind == "inelastic":
        return 0.0 if _is_on(get("agents.independent")) else 0.5
    if kind == "among_rivals":
        with suppress(TypeError, ValueError, ZeroDivisionError):  # the check of agents.steps reports it
            return min(1.0, MAX_SEARCH_STEPS / abs(float(steps)))
    return float(_providers_trade(get) and get("agents.name") in ("ppo", "maskable_ppo", "exported"))


def can_halve(networks: int, copies: int | None) -> bool:
    """Whether `node_limits=half` can split the networks. Copies stay together."""
    return networks % (2 * (copies or 1)) == 0


def default_values(table: Table, keys: Collection[str], get: Lookup) -> dict[str, Any]:
    """Return the defaults of these keys beside the other settings."""
    kind = kind_of_training(get)
    row = table.get(kind, {}) | table.get("recorded" if _is_on(get("env.recorded")) else "generated", {})
    if _is_on(get("env.limits.as_trained")) or _is_on(get("env.limits.target_attainment")):
        row[_NODE_LIMITS] = "never"  # a scenario's own limits apply to all markets
    networks, steps = (row[key] if key in keys and key in row else get(key) for key in ("agents.networks", "agents.steps"))
    with suppress(TypeError, ValueError, OverflowError):  # the checks of these two report it
        if row.get(_NODE_LIMITS) == "half" and not can_halve(int(networks), int(get("agents.copies") or 1)):
            row[_NODE_LIMITS] = "never"
    with suppress(KeyError, TypeError, ValueError, OverflowError):  # the check of eval_seeds reports it
        if "eval_seeds" not in keys:
            row["curve_seeds"] = min(row["curve_seeds"], max(int(get("eval_seeds")), 1))
    row[_HEADS] = _learned_heads(get)
    row[SHARE] = _search_share(get, kind, steps)
    return {key: row[key] for key in keys if key in row}


def _keys_of(table: Table) -> set[str]:
    return {SHARE, _HEADS, *(key for row in table.values() for key in row)}


def _asks_for_default(key: str, value: Any) -> bool:
    return value in (("auto",) if key in _NULL_IS_A_VALUE else (None, NONE))


def fill(values: DictConfig) -> tuple[list[str], Table]:
    """Move the tables out of unchecked settings, and fill the keys that ask for a default. Returns those keys and the table."""
    table: Table = {}
    for prefix, section in ("", values), ("agents.", values.get("agents")):
        if isinstance(section, DictConfig) and _TABLE in section:
            with open_dict(section):
                rows = OmegaConf.to_container(OmegaConf.masked_copy(section, _TABLE))
                del section[_TABLE]
            assert isinstance(rows, dict)
            for kind, row in validate(Table, rows[_TABLE], f"{prefix}{_TABLE}").items():
                table[kind] = table.get(kind, {}) | {prefix + name: value for name, value in row.items()}
    written = dict(flatten(OmegaConf.to_container(values)))  # type: ignore[arg-type]
    keys = [key for key in _keys_of(table) if key in written and _asks_for_default(key, written[key])]
    for key, value in default_values(table, keys, partial(OmegaConf.select, values)).items():
        OmegaConf.update(values, key, value, merge=False)
    return keys, table


def setting(run: Any, key: str, missing: Any = None) -> Any:
    return reduce(lambda section, name: getattr(section, name, missing), key.split("."), run)


def refill(run: Any, defaults: Defaults | None) -> None:
    """Give a run under construction the defaults of its kind, where its values are still the former defaults, or null."""
    table = defaults.table if defaults else {}
    filled = defaults.filled if defaults else {}
    keys = [key for key in _keys_of(table) if _asks_for_default(key, setting(run, key, ...))]
    keys += [key for key, value in filled.items() if setting(run, key, ...) == value]
    if defaults and type(run.agents) is not defaults.learner:
        keys = [key for key in keys if not key.startswith("agents.")]
    for name, value in changed_fields(run, default_values(table, keys, partial(setting, run))).items():
        object.__setattr__(run, name, value)
    object.__setattr__(run, "defaults", defaults and replace(defaults, filled={key: setting(run, key) for key in keys}))


def changed_fields(section: Any, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Turn plain values by dotted key into the arguments of `dataclasses.replace`."""
    changed = {}
    for field in fields(section):
        name, value = field.name, getattr(section, field.name)
        inner = {key.partition(".")[2]: part for key, part in changes.items() if key.startswith(f"{name}.")}
        if inner and is_dataclass(value) and not isinstance(value, type):
            changed[name] = replace(value, **changed_fields(value, inner))
        elif inner or changes.get(name, value) != value:
            plain = changes[name] if name in changes else asdict(section)[name]
            for key, part in inner.items():
                plain = with_value(plain, key, part)
            changed[name] = validate(get_type_hints(type(section), include_extras=True)[name], plain, name)
    return changed
