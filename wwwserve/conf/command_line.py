"""Command lines of programs, and settings that are composed without Hydra, which a node's installation has not."""

import argparse
import sys
import textwrap
from collections.abc import Callable, Container, Mapping, Sequence
from pathlib import Path
from typing import Any

from wwwserve.conf import FOLDER, Layers, load, names, parse_value, read_yaml
from wwwserve.conf.unused import warn_of_unused
from wwwserve.errors import warn_once
from wwwserve.games import game_of

FIRST = {
    "env": ("wwwserve", "waves", "fleets"),
    "market": ("open", "quotes"),
    "agents": ("ppo", "maskable_ppo", "ppo_fleet", "recurrent_ppo", "mappo"),
    "tracking": ("wandb",),
    "benchmark": ("open", "elastic"),
}
"""The options that --help lists first in their group. The others follow in alphabetical order."""
LEGACY = {group: " ".join(path.stem for path in (FOLDER / group).glob("*/[!_]*.yaml")) for group in ("env", "market")}
"""The options in subfolders, which docs/scenarios.md and docs/market.md describe. --help lists only their names, at its end."""


def read_settings[T](kind: type[T], overrides: Sequence[str], config: str, defaults: Mapping[str, Any] | None = None) -> T:
    """Compose conf/CONFIG.yaml, the files of its groups and overrides, and check the result. Files may not refer to settings.

    kind       dataclass of conf/CONFIG.yaml, with a field for each group
    overrides  GROUP=NAME for a file of conf/GROUP, GROUP=PATH.yaml for any other file, KEY=VALUE
    defaults   by group or key, values that replace those of the files, and yield to `overrides`
    errors     ConfigError
    """
    given = dict(override.partition("=")[::2] for override in overrides)
    values = read_yaml(FOLDER / f"{config}.yaml")
    groups = _groups(values.pop("defaults"))
    layers = Layers(values, f"conf/{config}.yaml")
    defaults = groups | dict(defaults or {})
    files = {group: given.pop(group, defaults[group]) for group in groups}
    for group, name in files.items():
        layers.add_group(group, name)
    parsed = {key: parse_value(key, text) for key, text in given.items()}
    for key, value in ({key: value for key, value in defaults.items() if key not in groups} | parsed).items():
        layers.override(key, value, merges=True)
    settings = layers.check(kind)
    if hasattr(settings, "unused_settings"):
        warn_of_unused(files | parsed, settings.unused_settings())
    return settings


def overrides_for_terms(terms: Mapping[str, Any], given: Container[str], source: str) -> dict[str, Any]:
    """Announce and return the settings that select these terms: their game's market, and those that differ and are not `given`."""
    market = game_of(terms).market
    overrides = {"market": market} | changed_terms(load("market", market)[0], terms, given)
    words = [f"{key}={'null' if value is None else value}" for key, value in overrides.items()]
    warn_once(f"market: using {' '.join(words)}, {source}")
    return overrides


def changed_terms(base: Mapping[Any, Any], terms: Mapping[str, Any], given: Container[str]) -> dict[str, Any]:
    plain = {key: list(value) if isinstance(value, tuple) else value for key, value in terms.items() if key in base}
    return {f"market.{key}": value for key, value in plain.items() if value != base[key] and f"market.{key}" not in given}


def _groups(defaults: list[Any]) -> dict[str, str]:
    """Return the default choice of each group in a `defaults` list."""
    return {group: name for entry in defaults if isinstance(entry, dict) for group, name in entry.items() if name}


class _Parser(argparse.ArgumentParser):
    """Also takes settings as --KEY=VALUE, which sweep agents write."""

    describe: Callable[[], str]  # the end of --help, which reads the files of conf/

    def format_help(self) -> str:
        self.epilog = self.describe()
        return super().format_help()

    def parse_args(self, args: Any = None, namespace: Any = None) -> Any:
        return super().parse_args(self._without_hyphens(args), namespace)

    def parse_intermixed_args(self, args: Any = None, namespace: Any = None) -> Any:
        return super().parse_intermixed_args(self._without_hyphens(args), namespace)

    def _without_hyphens(self, args: Sequence[str] | None) -> list[str]:
        def is_setting(arg: str) -> bool:
            key, equals, _ = arg.partition("=")
            return bool(equals) and not any(option.startswith(key) for option in self._option_string_actions)

        return [arg.removeprefix("--") if is_setting(arg) else arg for arg in (sys.argv[1:] if args is None else args)]


def parser(command: str, about: str, examples: Mapping[str, str], config: str = "config") -> argparse.ArgumentParser:
    """Make the parser of a program: its --help shows examples, the groups with their files, and conf/CONFIG.yaml itself."""
    made = _Parser(prog=command, description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.describe = lambda: _epilog(command, examples, config)
    made.add_argument("overrides", nargs="*", metavar="GROUP=OPTION | GROUP=FILE.yaml | KEY=VALUE")
    return made


def _epilog(command: str, examples: Mapping[str, str], config: str) -> str:
    width = max(map(len, examples)) + 2
    lines = ["examples:", *(f"  {command} {example:{width}} {what}" for example, what in examples.items())]
    groups = [group for group in _groups(read_yaml(FOLDER / f"{config}.yaml")["defaults"]) if (FOLDER / group).is_dir()]
    for group in groups:
        lines += ["", f"{group}=...", *_current_options(group)]
    lines += ["", f"conf/{config}.yaml:", (FOLDER / f"{config}.yaml").read_text(encoding="utf-8")]
    legacy = [_wrapped(f"{group}:", legacy_names(group)) for group in groups if group in LEGACY]
    if legacy:
        lines += ["options for training mixtures and published experiments (docs/scenarios.md, docs/market.md):", *legacy]
    return "\n".join(lines)


def legacy_names(group: str) -> list[str]:
    return sorted(LEGACY.get(group, "").split())


def _current_options(group: str) -> list[str]:
    """Describe each current option of a group in a line. Baselines share one entry, after the learners."""
    first = FIRST.get(group, ())
    others = sorted(set(names(group)) - {*first, *legacy_names(group)})
    baselines = [name for name in others if group == "agents" and not _is_learner(name)]
    described = [name for name in (*first, *others) if name not in baselines]
    lines = [f"  {name:<20} {_first_comment(FOLDER / group / f'{name}.yaml')}" for name in described]
    if baselines:
        lines.append(_wrapped("baselines, which are evaluated without training (docs/policies.md):", baselines))
    return lines


def _is_learner(name: str) -> bool:
    """Whether a file of conf/agents sets a number of training steps, or extends another file, as only learners do."""
    return not {"steps", "defaults"}.isdisjoint(read_yaml(FOLDER / "agents" / f"{name}.yaml"))


def _wrapped(title: str, options: Sequence[str]) -> str:
    text = f"{title} {', '.join(options)}"
    return textwrap.fill(text, width=120, initial_indent="  ", subsequent_indent="    ", break_on_hyphens=False)


def _first_comment(path: Path) -> str:
    with path.open(encoding="utf-8") as text:
        return text.readline().lstrip("# ").strip()
