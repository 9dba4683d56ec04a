"""Settings that Hydra composes: conf/CONFIG.yaml, the files that GROUP=OPTION or GROUP=FILE.yaml choose, and KEY=VALUE."""

import re
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from copy import deepcopy
from pathlib import Path
from typing import Any, NamedTuple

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

from wwwserve.conf import COMMAND_LINE, FOLDER, YAML, ConfigError, Layers, flatten, load, suggest, validate
from wwwserve.conf.command_line import changed_terms, overrides_for_terms
from wwwserve.conf.files import find_file, locate, own_values, parse_yaml, read_yaml, scenario_for
from wwwserve.conf.search_path import register_subfolders
from wwwserve.conf.stored_lengths import restore_lengths
from wwwserve.conf.unused import warn_of_unused
from wwwserve.errors import warn_once
from wwwserve.games import OPEN, default_game

_LOCK = threading.RLock()
"""Hydra keeps its state, and the caches of its parsers, once for all threads."""
register_subfolders()
_TRAINING_GROUPS = "env", "market", "agents", "preset"


def configure[T](kind: type[T], overrides: Sequence[str] = (), config: str = "config") -> T:
    """Compose conf/CONFIG.yaml, the files of its groups and overrides, and check the result.

    kind       dataclass of conf/CONFIG.yaml, with a field for each group; its `from_stored`, if any, may answer instead
    overrides  GROUP=NAME for a file of conf/GROUP, GROUP=PATH.yaml for any other file, KEY=VALUE
    errors     ConfigError
    """
    with _LOCK:
        stored: T | None = kind.from_stored(overrides) if hasattr(kind, "from_stored") else None  # type: ignore[attr-defined]
        return stored or configure_anew(kind, overrides, config)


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


def configure_anew[T](kind: type[T], overrides: Sequence[str], config: str = "config") -> T:
    """As `configure`, whatever is stored."""
    return checked(kind, *_values_and_hydra(overrides, config), config)


def composed_values(kind: type[Any], overrides: Sequence[str], config: str = "config") -> dict[str, Any]:
    """Return the plain settings that `configure_anew` would check.

    errors   ConfigError
    """
    return dict(_resolved(kind, *_values_and_hydra(overrides, config), config).values)


def _values_and_hydra(overrides: Sequence[str], config: str) -> tuple[DictConfig, Any]:
    composed = _compose_unchecked(overrides, config)
    return OmegaConf.masked_copy(composed, [str(key) for key in composed if key != "hydra"]), composed.hydra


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
        around.hydra = None
        try:
            with keeping_resolvers():
                hydra.initialize_config_dir(str(FOLDER), version_base="1.3")
                yield
        finally:
            version.version_base, around.hydra, job.conf.name = before


@contextmanager
def keeping_resolvers() -> Iterator[None]:
    """Restore a program's own resolvers at the end. Hydra replaces some, such as ${now:}."""
    resolvers = BaseContainer._resolvers  # noqa: SLF001 - OmegaConf has no public way to read them
    own = dict(resolvers)
    try:
        yield
    finally:
        resolvers.update(own)


def checked[T](kind: type[T], values: DictConfig, hydra_config: Any, config: str = "config") -> T:
    """Check what Hydra has composed.

    hydra_config   Hydra's own part of it, which knows where the values come from
    errors         ConfigError
    """
    plain, layers, filled = _resolved(kind, deepcopy(values), hydra_config, config)
    restore_lengths(plain)
    settings = validate(kind, plain, layers.locate)
    if filled and hasattr(settings, "note_defaults"):
        settings.note_defaults(*filled)
    if hasattr(settings, "unused_settings"):
        warn_of_unused(values_of(as_written(hydra_config.overrides.task)), settings.unused_settings())
    if hasattr(settings, "note_given"):
        settings.note_given(training_choices(hydra_config.runtime.choices), given_keys(hydra_config.overrides.task))
    return settings


def training_choices(choices: Mapping[str, str | None]) -> dict[str, str]:
    """Keep those of Hydra's choices on which a training depends. A user's file is known by its name, wherever it lies."""
    return {group: Path(name).name for group in _TRAINING_GROUPS if (name := choices.get(group))}


def given_keys(overrides: Sequence[str]) -> set[str]:
    """Return the keys that overrides set. A user's file stands for its whole group, and a user's preset for its keys."""
    keys: set[str] = set()
    for key, value in values_of(as_written(overrides)).items():
        is_own_file = str(value).lower().endswith(YAML)
        if key == "preset" and is_own_file and Path(value).is_file():
            keys.update(name for name, _ in flatten(own_values(key, Path(value))))
        elif key not in _TRAINING_GROUPS or is_own_file:
            keys.add(key)
    return keys


def as_written(overrides: Sequence[str]) -> list[str]:
    """Hydra's list of overrides would resolve their ${...}."""
    return list(map(str, OmegaConf.to_container(overrides) or ())) if OmegaConf.is_config(overrides) else list(overrides)


class _Resolved(NamedTuple):
    values: Any
    layers: Layers
    filled: Any  # what the `fill_defaults` of their dataclass has returned


def _resolved(kind: type[Any], values: DictConfig, hydra_config: Any, config: str) -> _Resolved:
    overrides = [*search_path_in(as_written(hydra_config.overrides.hydra)), *as_written(hydra_config.overrides.task)]
    try:
        if market := _market_overrides(kind, values, overrides):
            return _resolved(kind, *_values_and_hydra([*as_overrides(market), *overrides], config), config)
        chosen = hydra_config.runtime.choices.get("env")
        if (meant := scenario_for(chosen, OmegaConf.select(values, "market.elastic") in {1, "1"})) != chosen:
            others = [word for word in overrides if not word.startswith("env=")]
            warn_once(f"env={chosen}: using conf/env/{meant}.yaml, the default scenario where GPUs cost money")
            return _resolved(kind, *_values_and_hydra([f"env={meant}", f"env.name={chosen}", *others], config), config)
        fill_defaults = getattr(kind, "fill_defaults", None)
        filled = fill_defaults(values) if fill_defaults else None
        return _Resolved(OmegaConf.to_container(values, resolve=True), _layers(values, hydra_config, config), filled)
    except OmegaConfBaseException as error:
        raise _unresolved(error, _layers(values, hydra_config, config)) from None


def _market_overrides(kind: type[Any], values: DictConfig, overrides: Sequence[str]) -> dict[str, Any]:
    """Select the terms that are given, else those of a policy's card, else the default game's.

    returns   no overrides if `values` have these terms already
    """
    given = set(map(key_of, overrides))
    if "market" in given or "market" not in values:
        return {}
    if hasattr(kind, "trained_terms") and (trained := kind.trained_terms(values)):
        terms, source = trained, "the terms of the policy's training"
    elif (game := default_game(has_front_door=OmegaConf.select(values, "env.front_door") is not None)) is not OPEN:
        terms, source = load("market", game.market)[0], f"the terms of a {game.title}"
    else:
        return {}
    return overrides_for_terms(terms, given, source) if changed_terms(values.market, terms, given) else {}


def search_path_in(overrides: Sequence[str]) -> list[str]:
    """Keep the only override of Hydra's own on which settings depend."""
    return [override for override in overrides if key_of(override) == "hydra.searchpath"]


def as_overrides(settings: Mapping[str, Any]) -> list[str]:
    return [f"{key}={quoted(value)}" for key, value in settings.items()]


def _layers(values: DictConfig, hydra_config: Any, config: str) -> Layers:
    """Return the settings as they were written, with their sources."""
    layers = Layers(OmegaConf.to_container(values), f"conf/{config}.yaml")
    for group, choice in hydra_config.runtime.choices.items():
        if choice is not None:
            layers.note_option(group, str(choice))
    for override in as_written(hydra_config.overrides.task):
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


def own_files(overrides: Iterable[str]) -> AbstractContextManager[None]:
    """Let Hydra find each file outside conf/ that a GROUP=PATH.yaml names, under its path, until the block ends."""
    named = [(override.partition("=")[0], text_of(override)) for override in overrides]
    files = [(group, path) for group, path in named if path.lower().endswith(YAML) and (FOLDER / group).is_dir()]
    return offering(files, _values_of_file)


def _values_of_file(group: str, path: str) -> dict[str, Any]:
    if group != "preset":
        return load(group, path)[0]
    parents = read_yaml(Path(path)).get("defaults", [])  # such as `override /env: waves`, which only Hydra can follow
    return {"defaults": [one for one in parents if not str(one).lower().endswith(YAML)], **own_values(group, Path(path))}


@contextmanager
def offering(files: Sequence[tuple[str, str]], values_in: Callable[[str, str], Mapping[str, Any]]) -> Iterator[None]:
    """Let Hydra find these options of groups in memory, until the block ends."""
    stored = ConfigStore.instance().repo
    groups = {group.partition("/")[0] for group, _ in files}
    before = {group: stored[group] for group in groups & stored.keys()}
    stored.update(deepcopy(before))
    try:
        for group, path in files:
            _store_file(group, path, values_in(group, path))
        yield
    finally:
        for group in groups:
            stored.pop(group, None)
        stored.update(before)


def _store_file(group: str, path: str, values: Mapping[str, Any]) -> None:
    folder, _, name = f"{group}/{_unshadowed(group, path).lstrip('/')}".rpartition("/")
    try:
        ConfigStore.instance().store(name, values, folder, package="_global_" if group == "preset" else None)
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


def configure_each[T](
    kind: type[T], overrides: Sequence[str], stored: Callable[[list[str]], T | None] = lambda _: None
) -> Iterator[T]:
    """Configure the first run of a multirun, then one with each other choice: all combinations would take long.

    stored   returns the settings of a run that needs no composing
    errors   ConfigError
    """
    choices = list(options_of(overrides).values())
    first = [options[0] for options in choices]
    others = ([*first[:i], option, *first[i + 1 :]] for i, options in enumerate(choices) for option in options[1:])
    for run in first, *others:
        yield stored(run) or configure(kind, run)
