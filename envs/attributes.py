"""Attributes of environments that only the constructor sets, or that are computed."""

import warnings
from collections.abc import Callable
from typing import Any, Generic, TypeVar

Class = TypeVar("Class", bound=type)
Value = TypeVar("Value")


class _Fixed:
    """A plain attribute, except that it reports a change."""

    def __init__(self, owner: type[Any], name: str, error: str | None) -> None:
        self._owner = owner
        self._name = name
        self._error = error

    def __get__(self, instance: Any, owner: type | None = None) -> Any:
        if instance is None:
            return None
        try:
            return instance.__dict__[self._name]
        except KeyError:
            return getattr(super(self._owner, instance), self._name)

    def __set__(self, instance: Any, value: Any) -> None:
        has_only_class_default = self._name not in vars(instance) and hasattr(super(self._owner, instance), self._name)
        is_checked = self._error or type(instance) is self._owner  # a subclass may give the attribute a meaning of its own
        if is_checked and not has_only_class_default and getattr(instance, self._name, value) != value:
            if self._error:
                raise AttributeError(self._error.format(name=self._name))
            warnings.warn(
                f"{self._name} is fixed when an environment is made, so assigning it may have no effect; "
                "make a new environment with this setting",
                stacklevel=2,
            )
        vars(instance)[self._name] = value

    def __delete__(self, instance: Any) -> None:
        if self._name not in vars(instance):
            raise AttributeError(self._name)
        del vars(instance)[self._name]


def fixed(*names: str, error: str | None = None) -> Callable[[Class], Class]:
    """Make a class warn when one of these attributes changes.

    error   refuse the change instead, with an AttributeError of this message, in which `{name}` is the attribute
    """

    def decorate(owner: Class) -> Class:
        for name in names:
            setattr(owner, name, _Fixed(owner, name, error))
        return owner

    return decorate


class Computed(Generic[Value]):
    """A property that an assignment replaces, so that a program may keep a value of its own under its name."""

    def __init__(self, compute: Callable[[Any], Value]) -> None:
        self._compute = compute

    def __get__(self, instance: Any, owner: type | None = None) -> Value:
        return self if instance is None else self._compute(instance)  # type: ignore[return-value]  # as a property does
