"""Keeps programs running that were written for earlier releases. The node's part is in live_bridge/former_names.py.

Modules: `envs`, `agents`, `conf`, `market` and `train` are the former names of what is `wwwserve` now, and both names give the same
module. A module of the user's own or of another package wins: only when nobody else has one is ours given (`setup.py` installs the
finder that asks), or when the folder itself was imported, with a checkout as the working directory.

Members: those in `FORMER` still work and raise DeprecationWarning. `FINDER` applies that table to each module that it names, once
that has been loaded, so no module of today knows of it. `import *` gives them too, without a warning.
No released tuple may grow again.
"""

import dis
import inspect
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import wraps
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder, SourceLoader
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, spec_from_loader
from pkgutil import resolve_name
from types import CodeType, FrameType, ModuleType
from typing import Any, TypeVar, cast

T = TypeVar("T")
TOP = {"agents": "wwwserve.agents", "conf": "wwwserve.conf", "market": "wwwserve.market", "train": "wwwserve.agents.training.run"}
FOLDERS = {
    "evaluation": ("evaluate", "metrics", "plots", "record_episode", "statistics", "suite"),
    "policies": ("export", "list_policies", "policy", "rules"),
    "training": ("league", "mappo", "ppo", "settings", "tracking", "tracking_wandb", "tune"),
}
"""Modules that stood in agents/ itself."""
MOVED = {f"agents.{name}": f"wwwserve.agents.{folder}.{name}" for folder, names in FOLDERS.items() for name in names} | {
    "agents.eval_results": "wwwserve.agents.evaluation.results",
    "agents.policy_registry": "wwwserve.agents.policies.registry",
    "agents.training_loop": "wwwserve.agents.training.loop",
}
ENV_FOLDERS = {
    "sim": (
        *("balancers", "buyers", "central", "fleets", "front_door", "limits", "membership", "requests"),
        *("reserve", "reset", "reward", "state", "step", "tables", "transport"),
    ),
    "demand": (
        *("count_bins", "count_layout", "count_plot", "count_table", "curves", "lengths", "load_generators", "recorded"),
        *("sessions", "trace_dates", "trace_json", "trace_sessions", "traces", "wave", "workload"),
    ),
    "render": ("snapshot",),
}
"""Modules that stood in envs/wwwserve itself up to 0.9.0."""
MOVED |= {f"wwwserve.envs.{name}": f"wwwserve.envs.{folder}.{name}" for folder, names in ENV_FOLDERS.items() for name in names}
MOVED["wwwserve.envs.render_image"] = "wwwserve.envs.render.image"
TRAINING_FOLDERS = {
    "algorithms": ("advantages", "imitation", "independent", "league", "learners", "loop", "mappo", "ppo", "quote_search"),
    "config": ("derived_defaults", "run_config", "run_settings", "settings"),
    "markets": ("batches", "drawn_markets", "provider_env", "provider_teacher", "shaped_reward"),
    "nn": ("fleet_view", "levels", "tanh", "view", "whitening"),
    "reporting": ("advice", "baselines", "commands", "curve", "outputs", "tracker", "tracking", "tracking_wandb"),
    "stored": ("former_defaults", "inputs", "readings", "resume", "run_state"),
}
"""Modules that stood in agents/training itself up to 0.13.0."""
_TRAINING = "wwwserve.agents.training"
MOVED |= {f"{_TRAINING}.{name}": f"{_TRAINING}.{folder}.{name}" for folder, names in TRAINING_FOLDERS.items() for name in names}


def new_name(name: str) -> str:
    """Translate the former name of a module; `envs` held the package `envs.wwwserve`, and nothing else."""
    top, _, rest = name.partition(".")
    if top == "envs":
        name = f"wwwserve.envs{rest.removeprefix('wwwserve')}"
    elif top in TOP:
        name = MOVED.get(name) or ".".join(filter(None, (TOP[top], rest)))
    return MOVED.get(name, name)


def moved_in(package: str, name: str) -> ModuleType:
    """Let `from package import name` find a module that stands in another folder today."""
    if f"{package}.{name}" not in MOVED:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    return import_module(new_name(f"{package}.{name}"))


def moved(name: str) -> ModuleType:
    return moved_in("agents", name)


def moved_in_envs(name: str) -> ModuleType:
    return moved_in("wwwserve.envs", name)


class _Restoring:
    """Stands in for a module's own loader until the module is run, and then restores its former names."""

    def __init__(self, loader: Loader) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        restore(module.__name__)


class FormerNames(MetaPathFinder, Loader):
    """Gives today's modules for their former names, and has `FORMER` applied to those that it names."""

    def __init__(self) -> None:
        self.imported: set[str] = set()

    def install(self) -> None:
        if self not in sys.meta_path:
            sys.meta_path.insert(0, self)

    def find_last(self, fullname: str) -> ModuleSpec | None:
        """Give what nobody else has, also beside a folder of the user's own that is no package, such as conf/ with YAML files."""
        owner = sys.modules.get(fullname.partition(".")[0])
        return self.spec(fullname) if getattr(owner, "__file__", None) is None else None

    def find_spec(self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Leave alone what is not ours."""
        if fullname in FORMER:
            later = sys.meta_path[sys.meta_path.index(self) + 1 :]
            spec = next(filter(None, (finder.find_spec(fullname, path, target) for finder in later)), None)
            if spec is not None and spec.loader is not None:
                spec.loader = cast(Loader, _Restoring(spec.loader))
            return spec
        top, _, rest = fullname.partition(".")
        is_former = fullname in MOVED if top in {"wwwserve", "live_bridge"} else rest and top in self.imported
        return self.spec(fullname) if is_former else None

    def spec(self, name: str) -> ModuleSpec | None:
        """Describe a module by its former name."""
        found = find_spec(new_name(name))
        return found and spec_from_loader(name, self, origin=found.origin, is_package=name == "envs")

    def exec_module(self, module: ModuleType) -> None:
        """Put today's module in place of an empty one."""
        self.replace(module.__name__)

    def replace(self, name: str) -> None:
        """Let a former name mean today's module, and the names inside it those of today."""
        if "." not in name:
            self.imported.add(name)
        if name != "envs":
            sys.modules[name] = import_module(new_name(name))
        if name == "agents":
            sys.modules[name].__dict__["__getattr__"] = moved

    def get_code(self, fullname: str) -> CodeType | None:
        """Return what `python -m` runs."""
        found = find_spec(new_name(fullname))
        return cast(SourceLoader, found.loader).get_code(found.name) if found and found.loader else None


FINDER = FormerNames()


def warn(what: str) -> None:
    warnings.warn(f"{what} is deprecated; see CHANGELOG.md", DeprecationWarning, stacklevel=3)


def former_arguments(**names: str) -> Callable[[Callable[..., T]], Callable[..., T]]:
    """Let a function also take keyword arguments by their former names: former="current"."""

    def decorate(function: Callable[..., T]) -> Callable[..., T]:
        @wraps(function)
        def call(*args: Any, **keywords: Any) -> T:
            for name in keywords.keys() & names.keys():
                warn(f"the argument {name} of {function.__qualname__}, now {names[name]},")
            return function(*args, **{names.get(name, name): value for name, value in keywords.items()})

        return call

    return decorate


def grown_from(length: int) -> Callable[[T], T]:
    """Let a NamedTuple that was first released with `length` fields unpack into that many names or more.

    Releases differ in the number of names, so `__iter__` reads it from the caller's instruction. That cannot tell who iterates:
    in `a, b, c, d = map(list, tuples)`, each list is cut to four fields, too. Hence a warning that Python shows by default.
    Do not use this for further tuples or fields: put new fields into a dataclass.
    """

    def iterate(self: tuple[Any, ...]) -> Iterator[Any]:
        caller = sys._getframe().f_back  # noqa: SLF001
        if caller is not None:
            operation, names = caller.f_code.co_code[caller.f_lasti : caller.f_lasti + 2]
            if operation == dis.opmap["UNPACK_SEQUENCE"] and length <= names < len(self):
                text = f"unpacking {type(self).__name__} into {names} names drops its later fields; read fields by name"
                warnings.warn(text, FutureWarning, stacklevel=2)
                return iter(self[:names])
        return tuple.__iter__(self)

    def replace(self: Any, /, **changes: Any) -> Any:
        """Bypass `iterate`, which would slow down every request."""
        values = [*tuple.__iter__(self)]
        for name, value in changes.items():
            if name not in self._fields:
                raise ValueError(f"Got unexpected field names: {sorted(changes.keys() - self._fields)!r}")
            values[self._fields.index(name)] = value
        return tuple.__new__(type(self), values)

    def decorate(kind: Any) -> Any:
        kind.__iter__ = iterate
        kind._replace = replace
        return kind

    return decorate


def _choose_mode(_new: object, wanted: str, environment: Mapping[str, str]) -> str:
    from wwwserve.conf import ConfigError
    from wwwserve.wandb_mode import has_wandb_key

    if wanted == "auto":
        return "online" if has_wandb_key(environment) else "offline"
    if wanted in {"offline", "disabled"} or has_wandb_key(environment):
        return wanted
    raise ConfigError(f"conf/tracking/wandb.yaml: mode is {wanted}, and there is no API key; run `wandb login`")


def _compiled(function: Callable[..., Any]) -> Any:
    return resolve_name("wwwserve.market.jit:compiled")(function)


def _toggle_burst(w: Any, g: int, place: Any = None, driver: Any = None, *, spec: Any = None) -> None:
    """Release 0.1.0 called the third argument `place`, and 0.2.0 `spec`."""
    resolve_name("wwwserve.envs.demand.workload:switch_burst")(w, g, spec if place is None else place, driver)


def _resolve_setup(command: str, cards: Any, given: Any, stored: Any = None, *, scenario: Any = None, **of_node: Any) -> Any:
    today = import_module("wwwserve.agents.policies.serving_setup")
    if command == "compare":
        return today.local_market_setup(cards, given, scenario or {})
    return today.node_setup(cards[0] if cards else None, given, stored, is_public=command == "serve --public", **of_node)


FORMER: dict[str, dict[str, Any]] = {
    "wwwserve.agents.benchmark.entries": {"with_stored_lengths": "wwwserve.agents.benchmark.entries:continued_task"},
    "wwwserve.agents.evaluation.evaluate": {"WEALTH_SAMPLES": "wwwserve.agents.evaluation.episodes:WEALTH_SAMPLES"},
    "wwwserve.agents.evaluation.results": {"table": "wwwserve.agents.evaluation.results:ResultsTable"},
    "wwwserve.agents.jobs": {"ROOT": "wwwserve.agents.policies.registry:ROOT"},
    "wwwserve.agents.policies.export": {
        "CHECKED_ROWS": 10_000,
        "put_start": "wwwserve.agents.training.algorithms.warm_start:put_start",
        **{name: f"wwwserve.agents.policies.actors:{name}" for name in ("Actor", "ActorPolicy", "SB3Policy", "actor_of")},
        **{name: f"wwwserve.agents.policies.export_check:{name}" for name in ("LOG_PROB_TOLERANCE", "TOLERANCE", "gap")},
    },
    "wwwserve.agents.policies.mixtures": {"QuoteWarning": "types:SimpleNamespace"},  # in pickles of loaded policies
    "wwwserve.agents.policies.serving_setup": {"resolve_setup": _resolve_setup},
    "wwwserve.agents.training.algorithms.league": {"Market": "wwwserve.envs.mixture:TrainingBatch"},
    "wwwserve.agents.training.algorithms.mappo": {
        name: f"wwwserve.agents.training.nn.levels:{name}" for name in ("HEADS", "IMPOSSIBLE")
    },
    "wwwserve.agents.training.run": {
        "BEFORE": "wwwserve.agents.training.stored.resume:BEFORE",
        "CURVE_BASELINES": "wwwserve.agents.training.learning:CURVE_BASELINES",
        "learn_export_evaluate": "wwwserve.agents.training.stages:learn_export_evaluate",
        "learner_of": "wwwserve.agents.training.algorithms.learners:learner_of",
        "ELASTIC_BASELINES": "wwwserve.agents.training.config.run_config:ELASTIC_BASELINES",
        **{name: f"wwwserve.agents.training.cli:{name}" for name in ("ABOUT", "EXAMPLES", "STOPPED", "job", "resumed")},
    },
    "wwwserve.agents.training.reporting.tracking_wandb": {
        "has_key": "wwwserve.wandb_mode:has_wandb_key",
        "choose_mode": _choose_mode,
    },
    "wwwserve.envs.demand.workload": {"toggle_burst": _toggle_burst},
    "wwwserve.envs.render.snapshot": {"Snapshot": 14},
    "wwwserve.former_names": {
        "BEFORE": "wwwserve.agents.training.stored.resume:BEFORE",
        "has_wandb_key": "wwwserve.wandb_mode:has_wandb_key",
        "upgrade_state": "wwwserve.envs.batch:upgrade_state",
        "without_unused": "wwwserve.agents.fingerprint:without_unused",
    },
    "wwwserve.market.numba_pipeline": {"OPTIONS": "wwwserve.market.jit:OPTIONS", "compiled": _compiled},
    "wwwserve.market.tables": {name: f"wwwserve.market.numba_types:{name}" for name in ("TableType", "WorldType")},
}
"""By module and name: a removed value or method, or "module:name" where it is today. For a name that still exists: the first
released length of a tuple, the renamed arguments of a function, or an adapter that takes the function and its former arguments."""


def restore(module_name: str, former: Mapping[str, Mapping[str, Any]] = FORMER) -> None:
    module, entries = sys.modules[module_name], {} if module_name == "__main__" else former[module_name]
    for path, value in entries.items():
        kind, _, name = path.rpartition(".")
        owner = getattr(module, kind) if kind else module
        if hasattr(owner, name) if kind else name in vars(module):
            setattr(owner, name, _as_released(path, getattr(owner, name), value))
        elif kind:
            setattr(owner, name, _removed_member(path, value))
    members = [name for name in entries if "." not in name]
    if "__all__" in vars(module):
        vars(module)["__all__"] = list(dict.fromkeys([*module.__all__, *(name for name in members if name not in vars(module))]))

    def removed(name: str) -> Any:
        if name == "__all__":  # without it, `import *` reads only the module's dictionary
            former_members = [member for member in members if member not in vars(module) and _is_installed(entries[member])]
            return [member for member in (*vars(module), *former_members) if not member.startswith("_")]
        if name not in entries:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        if not _is_star_import(sys._getframe(1)):  # noqa: SLF001 - its program may use none of these names
            warn(f"{module_name}.{name}")
        return _resolve(entries[name])

    vars(module)["__getattr__"] = removed


def _resolve(entry: Any) -> Any:
    return resolve_name(entry) if isinstance(entry, str) and ":" in entry else entry


def _is_installed(entry: Any) -> bool:
    """Return False if a member has moved to a module that needs a missing package, such as numba on a node."""
    try:
        _resolve(entry)
    except ModuleNotFoundError:
        return False
    return True


def _is_star_import(caller: FrameType) -> bool:
    return dis.opname[caller.f_code.co_code[caller.f_lasti]] in {"IMPORT_STAR", "CALL_INTRINSIC_1"}  # the second since Python 3.12


def _as_released(path: str, today: Any, entry: Any) -> Any:
    if isinstance(entry, int):
        return grown_from(entry)(today)
    return former_arguments(**entry)(today) if isinstance(entry, dict) else _either_signature(path, today, entry)


def _removed_member(path: str, member: Any) -> property:
    def get(self: object) -> Any:
        warn(path)
        return member.__get__(self)

    return property(get, getattr(member, "fset", None))


def _either_signature(path: str, new: Callable[..., Any], adapter: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(new)
    def call(*args: Any, **keywords: Any) -> Any:
        if _takes(new, args, keywords) or not _takes(adapter, (new, *args), keywords):
            return new(*args, **keywords)
        warn(f"this signature of {path}")
        return adapter(new, *args, **keywords)

    return call


def _takes(function: Callable[..., Any], args: tuple[Any, ...], keywords: dict[str, Any]) -> bool:
    try:
        inspect.signature(function).bind(*args, **keywords)
    except TypeError:
        return False
    return True


restore(__name__)  # no finder was there to load this module
