"""Names and signatures of earlier releases, which still work and raise DeprecationWarning.

A module that had some calls `restore(__name__)` at its end. Those of a node are in live_bridge/former_names.py.
"""

import inspect
import netrc
import sys
import warnings
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import wraps
from pathlib import Path
from pkgutil import resolve_name
from typing import Any
from urllib.parse import urlsplit


def warn(what: str) -> None:
    warnings.warn(f"{what} is deprecated; see CHANGELOG.md", DeprecationWarning, stacklevel=3)


def _has_key(environment: Mapping[str, str]) -> bool:
    keys = [environment.get("WANDB_API_KEY"), environment.get("WANDB_IDENTITY_TOKEN_FILE")]
    host = urlsplit(environment.get("WANDB_BASE_URL") or "https://api.wandb.ai").netloc
    home = Path(environment.get("HOME") or Path.home())
    for file in [Path(environment["NETRC"])] if environment.get("NETRC") else [home / ".netrc", home / "_netrc"]:
        with suppress(OSError, netrc.NetrcParseError):
            keys += (netrc.netrc(file).authenticators(host) or ())[2:]
    return any(keys)


def _choose_mode(_new: object, wanted: str, environment: Mapping[str, str]) -> str:
    from wwwserve.conf import ConfigError

    if wanted == "auto":
        return "online" if _has_key(environment) else "offline"
    if wanted in {"offline", "disabled"} or _has_key(environment):
        return wanted
    raise ConfigError(f"conf/tracking/wandb.yaml: mode is {wanted}, and there is no API key; run `wandb login`")


def _compiled(function: Callable[..., Any]) -> Any:
    return resolve_name("wwwserve.market.jit:compiled")(function)


FORMER: dict[str, dict[str, Any]] = {
    "wwwserve.agents.evaluation.evaluate": {"WEALTH_SAMPLES": "wwwserve.agents.evaluation.episodes:WEALTH_SAMPLES"},
    "wwwserve.agents.jobs": {"ROOT": "wwwserve.agents.policies.registry:ROOT"},
    "wwwserve.agents.training.mappo": {name: f"wwwserve.agents.training.levels:{name}" for name in ("HEADS", "IMPOSSIBLE")},
    "wwwserve.agents.training.tracking_wandb": {"has_key": _has_key, "choose_mode": _choose_mode},
    "wwwserve.market.numba_pipeline": {"OPTIONS": "wwwserve.market.jit:OPTIONS", "compiled": _compiled},
}
"""By module and name: a removed value or method, or "module:name" where it is today. For a function that still exists: an adapter,
which takes that function and the former arguments."""


def restore(module_name: str, former: Mapping[str, Mapping[str, Any]] = FORMER) -> None:
    module, entries = sys.modules[module_name], {} if module_name == "__main__" else former[module_name]
    for path, value in entries.items():
        kind, _, name = path.rpartition(".")
        owner = getattr(module, kind) if kind else module
        if hasattr(owner, name):
            setattr(owner, name, _either_signature(path, getattr(owner, name), value))
        elif kind:
            setattr(owner, name, _removed_member(path, value))

    def removed(name: str) -> Any:
        if name not in entries:
            raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
        warn(f"{module_name}.{name}")
        return resolve_name(entries[name]) if isinstance(entries[name], str) else entries[name]

    vars(module)["__getattr__"] = removed


def _removed_member(path: str, member: Any) -> property:
    def get(self: object) -> Any:
        warn(path)
        return member.__get__(self)

    return property(get)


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
