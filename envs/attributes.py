"""Attributes of environments that only the constructor sets, or that are computed."""

from collections.abc import Callable
from typing import Any


class _Fixed:
    """Refuses a second, different value. Without `__get__`, Python reads the value from the instance."""

    def __init__(self, name: str, error: str) -> None:
        self._name = name
        self._error = error

    def __set__(self, instance: Any, value: Any) -> None:
        if vars(instance).setdefault(self._name, value) != value:
            raise AttributeError(self._error)


def fixed[Class: type](*names: str, way_out: str = "make a new environment with this setting") -> Callable[[Class], Class]:
    """Make a class raise AttributeError when one of these attributes changes."""

    def decorate(owner: Class) -> Class:
        for name in names:
            setattr(owner, name, _Fixed(name, f"{owner.__name__}: {name} cannot be changed; {way_out}"))
        return owner

    return decorate


class Computed[Value]:
    """A property that an assignment replaces, so that a program may keep a value of its own under its name."""

    def __init__(self, compute: Callable[[Any], Value]) -> None:
        self._compute = compute

    def __get__(self, instance: Any, owner: type | None = None) -> Value:
        return self if instance is None else self._compute(instance)  # type: ignore[return-value]  # as a property does
