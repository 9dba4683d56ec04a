"""Guards against assignments that an environment would ignore."""

import inspect
import warnings
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

Class = TypeVar("Class", bound=type)
SELECTION_ARGUMENTS = ("heads", "fixed_levels", "entries")
MARKET_ARGUMENTS = (
    *("scenario", "decision_interval_s", "actions", "mask", "invalid_action", "fixed_tables", "providers", "reward"),
    *("overrides", "front_door", *SELECTION_ARGUMENTS),
)
"""Arguments of `parallel_env` that no environment keeps as attributes."""


class _Fixed:
    """An attribute that only the constructor sets. A subclass may give it a meaning of its own, so it is not checked there."""

    def __init__(self, owner: type, name: str, way_out: str, *, is_stored: bool) -> None:
        self._owner, self._name, self._way_out, self._is_stored = owner, name, way_out, is_stored

    def __get__(self, instance: Any, owner: type | None = None) -> Any:
        if instance is None:
            return None
        try:
            return instance.__dict__[self._name]
        except KeyError:
            raise AttributeError(f"{type(instance).__name__!r} object has no attribute {self._name!r}") from None

    def __set__(self, instance: Any, value: Any) -> None:
        if type(instance) is self._owner:
            place = f"{self._owner.__name__}: {self._name}"
            if not self._is_stored:  # a program may keep a value of its own under this name
                warnings.warn(f"{place} is an argument, so assigning it has no effect; {self._way_out}", stacklevel=2)
            elif vars(instance).get(self._name, value) != value:
                raise AttributeError(f"{place} cannot be assigned, got {value!r}; {self._way_out}")
        vars(instance)[self._name] = value


def fixed(
    *attributes: str, arguments: Iterable[str] = (), way_out: str = "make a new environment with this setting"
) -> Callable[[Class], Class]:
    """Make a class refuse changes of `attributes`, and warn of assignments to `arguments`, which its constructor does not store."""

    def decorate(owner: Class) -> Class:
        for name in (*attributes, *arguments):
            setattr(owner, name, _Fixed(owner, name, way_out, is_stored=name in attributes))
        return owner

    return decorate


def callers(method: str) -> Iterator[Any]:
    """Yield the objects whose `method` is on the call stack, for libraries that give an environment no reference to its owner."""
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_name == method:
            yield frame.f_locals.get("self")
        frame = frame.f_back
