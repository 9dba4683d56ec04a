"""Settings that Hydra composes: conf/CONFIG.yaml, the files that GROUP=OPTION or GROUP=FILE.yaml choose, and KEY=VALUE."""

import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from copy import deepcopy
from pathlib import Path
from typing import Any, TypeVar

import hydra
import yaml
from hydra.core.config_store import ConfigStore
from hydra.core.global_hydra import GlobalHydra
from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import Quote, QuotedString
from hydra.core.utils import JobRuntime
from hydra.errors import HydraException, MissingConfigException
from hydra.version import VersionBase
from omegaconf import DictConfig, OmegaConf
from omegaconf.basecontainer import BaseContainer
from omegaconf.errors import OmegaConfBaseException

from wwwserve.conf import COMMAND_LINE, FOLDER, YAML, ConfigError, Layers, load, suggest, validate
from wwwserve.conf.command_line import changed_terms, overrides_for_terms
from wwwserve.conf.files import find_file, locate, parse_yaml, scenario_for
from wwwserve.conf.run_folder import new_folder
from wwwserve.conf.search_path import register_subfolders
from wwwserve.conf.stored_lengths import continued_run, continuing, restore_lengths
from wwwserve.conf.stored_run import StoredRun
from wwwserve.conf.unused import warn_of_unused
from wwwserve.conf.validation import NONE, warn_once
from wwwserve.games import OPEN, default_game

T = TypeVar("T")
_LOCK = threading.RLock()
"""Hydra keeps its state, and the caches of its parsers, once for all threads."""
register_subfolders()
OmegaConf.register_new_resolver("new_folder", lambda *words: str(new_folder(*words)), use_cache=True, replace=True)
OmegaConf.register_new_resolver("folder_name", lambda text: re.sub(r"[^\w.=-]+", "_", text.replace("++", ""))[:100], replace=True)
OmegaConf.register_new_resolver(  # ${elastic:A,B} is A in an elastic market, and B in others
    "elastic", lambda new, old, *, _root_: new if _is_elastic(_root_) else old, replace=True
)
OmegaConf.register_new_resolver(  # ${recorded:A,B} is A under recorded demand, and B otherwise
    "recorded", lambda days, other, *, _root_: days if OmegaConf.select(_root_, "env.recorded") else other, replace=True
)


def _is_elastic(values: DictConfig) -> bool:
    return OmegaConf.select(values, "market.elastic") in {1, "1"}


def _providers_trade(values: DictConfig) -> bool:
    """Whether one shared policy learns in `env` to trade with its peers at its own prices."""
    others = "env.buyers", "env.front_door", "drawn_markets", "agents.independent"
    return bool(OmegaConf.select(values, "market.payment")) and not any(OmegaConf.select(values, key) for key in others)


def _is_zero(values: DictConfig, key: str) -> bool:
    return OmegaConf.select(values, key) in (0, "0", "0.0", None, NONE)


def _select_by_goal(*values: Any, _root_: DictConfig) -> Any:
    """Resolve ${goal:{selfish:A, cooperative:B, legacy:C}}, or its short form ${goal:A,B,C}."""
    by_goal = values[0] if len(values) == 1 else dict(zip(("selfish", "cooperative", "legacy"), values, strict=False))
    if not _is_elastic(_root_):
        return by_goal["legacy"]
    return by_goal["selfish" if _is_zero(_root_, "agents.peer_weight") else "cooperative"]


def _learns_quote(values: DictConfig) -> bool:
    searches = OmegaConf.select(values, "agents.name") in {"ppo", "maskable_ppo", "exported"}
    return _is_elastic(values) and _providers_trade(values) and searches


def _trains_among_rivals(values: DictConfig) -> bool:
    """Whether selfish PPO learns from scratch to trade in one scenario of generated demand."""
    others = "env.recorded", "mixture", "finetune", "agents.warm_start"
    is_selfish = _is_zero(values, "agents.peer_weight") and _is_zero(values, "env.reward.team_share")
    is_ppo = OmegaConf.select(values, "agents.name") != "exported" and _learns_quote(values)
    return is_ppo and is_selfish and not any(OmegaConf.select(values, key) not in (None, NONE, [], "") for key in others)


def _select_node_limits(*, _root_: DictConfig) -> str:
    """Resolve ${node_limits:}. A scenario's own limits apply to all markets."""
    has_limits = OmegaConf.select(_root_, "env.limits.as_trained") or not _is_zero(_root_, "env.limits.target_attainment")
    return "half" if _trains_among_rivals(_root_) and not has_limits else "never"


def _select_heads(*, _root_: DictConfig) -> list[str] | None:
    """Resolve ${learned_heads:}. Cooperating sellers that set their prices form a cartel."""
    cooperates = _providers_trade(_root_) and not _is_zero(_root_, "agents.peer_weight")
    fixed = OmegaConf.select(_root_, "agents.fixed_levels") or ()
    if not cooperates or "price" in fixed:
        return None
    return [head for head in ("accept", "forward", "commit") if head not in fixed] or None


def derived_defaults(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return by key what the resolvers of _DERIVED give beside these settings: a value, or whether the default applies."""
    values = OmegaConf.create(dict(settings))
    heads = _select_heads(_root_=values)
    return {
        **dict.fromkeys(("agents.steps", "agents.ent_coef", "agents.league"), _trains_among_rivals(values)),
        "agents.node_limits": _select_node_limits(_root_=values) != "never",
        "quote_search.share": 1.0 if _learns_quote(values) else None,
        "agents.heads": tuple(heads) if heads else None,
    }


_DERIVED = {
    **dict.fromkeys(("agents.steps", "agents.ent_coef", "agents.league"), ("${among_rivals:", _trains_among_rivals)),
    "agents.node_limits": ("${node_limits:}", lambda values: values.agents.node_limits != "never"),
    "quote_search.share": ("${learns_quote:1,null}", lambda values: values.quote_search.share),
    "agents.heads": ("${learned_heads:}", lambda values: values.agents.heads),
}
"""By key, the text of a default that follows from other settings, and whether it applies."""


def derived_keys(values: DictConfig) -> list[str]:
    """Return the keys that nobody has set, and to which those resolvers give a value."""
    written = OmegaConf.to_container(values)
    assert isinstance(written, dict)
    keys = []
    for key, (text, applies) in _DERIVED.items():
        group, name = key.split(".")
        if isinstance(written.get(group), dict) and text in str(written[group].get(name)) and applies(values):
            keys.append(key)
    return keys


OmegaConf.register_new_resolver(
    "among_rivals", lambda yes, no, *, _root_: yes if _trains_among_rivals(_root_) else no, replace=True
)
OmegaConf.register_new_resolver("node_limits", _select_node_limits, replace=True)
OmegaConf.register_new_resolver("learned_heads", _select_heads, replace=True)
OmegaConf.register_new_resolver("learns_quote", lambda yes, no, *, _root_: yes if _learns_quote(_root_) else no, replace=True)
OmegaConf.register_new_resolver("goal", _select_by_goal, replace=True)


def configure(kind: type[T], overrides: Sequence[str] = (), config: str = "config") -> T:
    """Compose conf/CONFIG.yaml, the files of its groups and overrides, and check the result.

    kind       dataclass of conf/CONFIG.yaml, with a field for each group; its `complete_overrides`, if any, may add overrides
    overrides  GROUP=NAME for a file of conf/GROUP, GROUP=PATH.yaml for any other file, KEY=VALUE
    errors     ConfigError
    """
    complete = getattr(kind, "complete_overrides", list)
    with _LOCK:
        return configure_as_given(kind, complete(overrides), config)


def resolve_setting(key: str, overrides: Sequence[str], config: str) -> Any:
    """Return a top-level setting with its ${...} resolved, before any setting is checked.

    errors   ConfigError
    """
    composed = _compose_unchecked(overrides, config)
    try:
        value = composed.get(key)
        return OmegaConf.to_container(value, resolve=True) if OmegaConf.is_config(value) else value
    except OmegaConfBaseException as error:
        raise _unresolved(error, _layers(composed, composed.hydra, config)) from None


def configure_as_given(kind: type[T], overrides: Sequence[str], config: str = "config") -> T:
    """As `configure`, without `complete_overrides`."""
    composed = _compose_unchecked(overrides, config)
    values = OmegaConf.masked_copy(composed, [str(key) for key in composed if key != "hydra"])
    return checked(kind, values, composed.hydra, config)


def _compose_unchecked(overrides: Sequence[str], config: str) -> DictConfig:
    with _hydra(), own_files(overrides):
        try:
            return hydra.compose(config, [force(override) for override in overrides], return_hydra_config=True)
        except MissingConfigException as error:
            group, _, name = str(error.missing_cfg_file).rpartition("/")
            raise ConfigError(f"conf/{group}: has no {name}.yaml; {suggest(name, error.options or ())}") from None
        except yaml.YAMLError as error:  # in a file of conf/, which Hydra reads itself
            raise ConfigError(f"conf: is not YAML: {' '.join(str(error).split())}") from None
        except (HydraException, ValueError) as error:
            raise ConfigError(f"command line: {' '.join(str(error).split()).replace('++', '')}") from None


@contextmanager
def _hydra() -> Iterator[None]:
    """Let Hydra find conf/, and leave it as it was: the program around may be one of Hydra's, too."""
    with _LOCK:
        register_subfolders()  # a launcher resets the plugins of its workers
        version, around, job = VersionBase.instance(), GlobalHydra.instance(), JobRuntime()
        before = version.version_base, around.hydra, job.conf.name
        resolvers = BaseContainer._resolvers  # noqa: SLF001 - OmegaConf has no public way to read them
        own_resolvers = dict(resolvers)  # Hydra replaces a program's own ${now:}
        around.hydra = None
        try:
            hydra.initialize_config_dir(str(FOLDER), version_base="1.3")
            yield
        finally:
            version.version_base, around.hydra, job.conf.name = before
            resolvers.update(own_resolvers)


def checked(kind: type[T], values: DictConfig, hydra_config: Any, config: str = "config") -> T:
    """Check what Hydra has composed.

    hydra_config   Hydra's own part of it, which knows where the values come from
    errors         ConfigError
    """
    overrides = hydra_config.overrides.task
    try:
        resumed = continued_run() or _resumed_folder(values, hydra_config)
        if market := _market_overrides(kind, values, overrides, resumed):
            with nullcontext() if continued_run() else continuing(resumed):  # `overrides` lack the run's folder
                return configure(kind, [*as_overrides(market), *overrides], config)
        chosen = hydra_config.runtime.choices.get("env")
        if (meant := scenario_for(chosen, _is_elastic(values))) != chosen:
            others = [word for word in overrides if not word.startswith("env=")]
            settings = configure_as_given(kind, [f"env={meant}", f"env.name={chosen}", *others], config)
            warn_once(f"env={chosen}: using conf/env/{meant}.yaml, the default scenario where GPUs cost money")
            return settings
        plain = OmegaConf.to_container(values, resolve=True)
    except OmegaConfBaseException as error:
        raise _unresolved(error, _layers(values, hydra_config, config)) from None
    restore_lengths(plain, resumed, getattr(kind, "log_has_changed", lambda *_: False))
    restore_readers = getattr(kind, "restore_readers", None)
    if resumed and restore_readers:
        restore_readers(plain, resumed)
    settings = validate(kind, plain, _layers(values, hydra_config, config).locate)
    if hasattr(settings, "note_defaults"):
        settings.note_defaults(derived_keys(values))
    if hasattr(settings, "unused_settings"):
        warn_of_unused(values_of(overrides), settings.unused_settings())
    return settings


def _market_overrides(kind: type[Any], values: DictConfig, overrides: Sequence[str], resumed: Path | None) -> dict[str, Any]:
    """Select the terms that are given, else the stored ones, else those of a policy's card, else the default game's.

    returns   no overrides if `values` have these terms already
    """
    given = set(map(key_of, overrides))
    if "market" in given or "market" not in values:
        return {}
    if resumed and (stored := StoredRun(resumed).settings.get("market")):
        terms, source = stored, "the stored terms"
    elif hasattr(kind, "trained_terms") and (trained := kind.trained_terms(values)):
        terms, source = trained, "the terms of the policy's training"
    elif (game := default_game(has_front_door=OmegaConf.select(values, "env.front_door") is not None)) is not OPEN:
        terms, source = load("market", game.market)[0], f"the terms of a {game.title}"
    else:
        return {}
    return overrides_for_terms(terms, given, source) if changed_terms(values.market, terms, given) else {}


def as_overrides(settings: Mapping[str, Any]) -> list[str]:
    return [f"{key}={quoted(value)}" for key, value in settings.items()]


def _layers(values: DictConfig, hydra_config: Any, config: str) -> Layers:
    """Return the settings as they were written, with their sources."""
    layers = Layers(OmegaConf.to_container(values), f"conf/{config}.yaml")
    for group, choice in hydra_config.runtime.choices.items():
        if choice is not None:
            layers.note_option(group, str(choice))
    for override in map(str, OmegaConf.to_container(hydra_config.overrides.task) or ()):  # without resolving ${...}
        if override.startswith("++"):
            layers.note_source(override[2:].partition("=")[0], COMMAND_LINE)
    return layers


def _unresolved(error: OmegaConfBaseException, layers: Layers) -> ConfigError:
    text = layers.with_source(_explain_reference(error))
    is_in_file = error.full_key and not text.startswith(COMMAND_LINE)
    return ConfigError(text if is_in_file else f"{COMMAND_LINE}: {' '.join(str(error).split())}")


def _explain_reference(error: OmegaConfBaseException) -> str:
    key = re.sub(r"\[(\d+)\]", r".\1", str(error.full_key))
    return (
        f"{key} cannot be resolved: {str(error).splitlines()[0]}; write a plain value, or ${{KEY}} with the full key of a setting"
    )


def _resumed_folder(values: DictConfig, hydra_config: Any) -> Path | None:
    path = values.get("resume")
    if path == "auto":  # a job knows its folder; before that, only the command line does
        path = OmegaConf.select(hydra_config, "runtime.output_dir") or values_of(hydra_config.overrides.hydra).get("hydra.run.dir")
    if not isinstance(path, str):
        return None
    return Path(path).parent if Path(path).is_file() else Path(path)


@contextmanager
def own_files(overrides: Iterable[str]) -> Iterator[None]:
    """Let Hydra find each file outside conf/ that a GROUP=PATH.yaml names, under its path, until the block ends."""
    named = [(override.partition("=")[0], text_of(override)) for override in overrides]
    files = [(group, path) for group, path in named if path.lower().endswith(YAML) and (FOLDER / group).is_dir()]
    stored = ConfigStore.instance().repo
    groups = {group.partition("/")[0] for group, _ in files}
    before = {group: stored[group] for group in groups & stored.keys()}
    stored.update(deepcopy(before))
    try:
        for group, path in files:
            _store_file(group, path)
        yield
    finally:
        for group in groups:
            stored.pop(group, None)
        stored.update(before)


def _store_file(group: str, path: str) -> None:
    folder, _, name = f"{group}/{_unshadowed(group, path).lstrip('/')}".rpartition("/")
    try:
        ConfigStore.instance().store(name, load(group, path)[0], folder)
    except OmegaConfBaseException as error:
        raise ConfigError(locate(group, path, _explain_reference(error))) from None


def _unshadowed(group: str, option: str) -> str:
    """Spell the path of a user's file so that Hydra takes its stored values, and finds no file under it from conf/GROUP."""
    if not option.endswith(".yaml"):
        return option
    if find_file(group, option.removesuffix(".yaml")).is_file():
        option = str(Path(option).absolute())
    if Path(option).drive:  # a drive leads out of conf/GROUP; Windows ignores the case of the suffix, but Hydra does not
        return option.removesuffix(".yaml") + ".YAML"
    return option


def _with_own_files(override: str) -> str:
    """Let GROUP=FILE.yaml, or a sweep over files, select the user's files and no shipped ones."""
    if ".yaml" not in override:
        return override
    parsed = OverridesParser.create().parse_override(override)
    words = [f"{parsed.key_or_group}={one}" for one in parsed.sweep_string_iterator()] if parsed.is_choice_sweep() else [override]
    options = [text_of(word) for word in words]
    paths = [_unshadowed(key_of(override), option) for option in options]
    return override if paths == options else f"{parsed.get_key_element()}={','.join(map(quoted, paths))}"


def readable(override: str) -> str:
    """Quote what Hydra's grammar does not know, such as a path with an umlaut or in parentheses; it is read as YAML."""
    key, _, text = override.partition("=")
    try:
        OverridesParser.create().parse_override(override)
    except HydraException as error:
        try:
            return f"{key}={quoted(parse_yaml(text, f'{COMMAND_LINE}: {key}'))}"
        except yaml.YAMLError:
            raise error from None
    return override


def quoted(value: Any) -> str:
    """Write a value in Hydra's grammar."""
    if isinstance(value, Mapping):
        return f"{{{','.join(f'{key}:{quoted(part)}' for key, part in value.items())}}}"
    if isinstance(value, list):
        return f"[{','.join(map(quoted, value))}]"
    if isinstance(value, str):
        return QuotedString(value, Quote.single).with_quotes()
    return "null" if value is None else str(value).lower()


def key_of(override: str) -> str:
    return override.lstrip("+~").partition("=")[0]


def text_of(override: str) -> str:
    """Return the value of an override as it is meant, without Hydra's quotes."""
    return str(values_of([override])[key_of(override)])


def values_of(overrides: Sequence[str]) -> dict[str, Any]:
    """Parse the value of each override."""
    try:
        return {key_of(override): OverridesParser.create().parse_override(readable(override)).value() for override in overrides}
    except HydraException as error:
        raise ConfigError(f"command line: {' '.join(str(error).split())}") from None


def force(override: str) -> str:
    """Let an override add its key where no file has it: the dataclasses know what is a setting, and what has a default."""
    override = readable(override)
    key = override.lstrip("+").partition("=")[0]
    if override.startswith(("~", "hydra.")) or "/" in key or "@" in key:
        return override
    if (FOLDER / key).is_dir():
        return _with_own_files(override)
    return f"++{override.lstrip('+')}"


def options_of(overrides: Sequence[str]) -> dict[str, list[str]]:
    """List the overrides that each override of a multirun stands for, by its key.

    errors   ConfigError
    """
    try:
        with _hydra():
            parsed = OverridesParser.create(GlobalHydra.instance().config_loader()).parse_overrides([*map(readable, overrides)])
            return {
                one.key_or_group: [f"{one.get_key_element()}={value}" for value in one.sweep_string_iterator()]
                if one.is_sweep_override()
                else [word]
                for one, word in zip(parsed, overrides, strict=True)
            }
    except HydraException as error:
        raise ConfigError(f"command line: {' '.join(str(error).split()).replace('++', '')}") from None


def configure_each(kind: type[T], overrides: Sequence[str]) -> Iterator[T]:
    """Configure the first run of a multirun, then one with each other choice: all combinations would take long.

    errors   ConfigError
    """
    choices = list(options_of(overrides).values())
    first = [options[0] for options in choices]
    yield configure(kind, first)
    for i, options in enumerate(choices):
        for option in options[1:]:
            yield configure(kind, [*first[:i], option, *first[i + 1 :]])
