"""Imports the operator's policy class, quote function and payment rule, and imports them again for a reload."""

import hashlib
import importlib
import site
import sys
import sysconfig
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import Any

from wwwserve.conf import ConfigError, import_named

_OWN_PACKAGES = {"wwwserve", "live_bridge"}
_named_packages: set[str] = set()
_preloaded: set[str] = set()
"""The modules that the process had before it imported any of the operator's."""


def import_user_code(key: str, name: str) -> Any:
    """Import package.module:name, also from the current folder. Any failure is a ConfigError about the setting `key`."""
    if "" not in sys.path:
        sys.path.append("")  # last, so that its files hide no installed module
    if not _preloaded:
        _preloaded.update(sys.modules)
    _named_packages.add(_package_of(name.partition(":")[0]))
    with as_config_error(key, name):
        return import_named(key, name)


@contextmanager
def as_config_error(key: str, name: str) -> Iterator[None]:
    try:
        yield
    except ConfigError:
        raise
    except (Exception, SystemExit) as error:
        raise ConfigError(f"{key}: {name} cannot be loaded: {type(error).__name__}: {error}; correct its code") from error


def read_sources() -> dict[Path, bytes]:
    """Return the source files of the operator's imported modules."""
    sources = {}
    for _, module in sorted(_user_modules().items()):
        path = Path(_file_of(module))
        with suppress(OSError):  # it has no file of its own
            sources[path] = path.read_bytes()
    return sources


def are_unchanged(sources: Mapping[Path, bytes]) -> bool:
    return sources.items() <= read_sources().items()


def code_sha256() -> str:
    return hashlib.sha256(b"".join(read_sources().values())).hexdigest()


@contextmanager
def fresh_imports() -> Iterator[None]:
    """Make imports read the operator's files again. After an error, the former modules return for the policy that stays."""
    former = _unload()
    try:
        yield
    except BaseException:
        _unload()
        sys.modules.update(former)
        raise


def _unload() -> dict[str, ModuleType]:
    modules = _user_modules()
    for name, module in modules.items():
        del sys.modules[name]
        if bytecode := getattr(module.__spec__, "cached", None):
            with suppress(OSError):
                Path(bytecode).unlink()  # Python misses an edit of the same size within the same second
    importlib.invalidate_caches()
    return modules


def _user_modules() -> dict[str, ModuleType]:
    """Return the modules of the named packages, and of those that are not installed. Compiled extensions load only once."""
    if not _preloaded:
        return {}
    libraries = sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()
    modules = {name: module for name, module in sys.modules.copy().items() if name not in _preloaded}
    files = {name: file for name, module in modules.items() if (file := _file_of(module))}
    local = {_package_of(name) for name, file in files.items() if not file.startswith(libraries)}
    compiled = {_package_of(name) for name, file in files.items() if not file.endswith(".py")}
    packages = (_named_packages | (local - compiled)) - _OWN_PACKAGES
    return {name: module for name, module in modules.items() if _package_of(name) in packages}


def _file_of(module: ModuleType) -> str:
    """Return an empty string for a built-in module, and for one of ours."""
    spec = getattr(module, "__spec__", None)
    return str(spec.origin) if spec and spec.has_location and _package_of(spec.name) not in _OWN_PACKAGES else ""


def _package_of(module: str) -> str:
    return module.partition(".")[0]
