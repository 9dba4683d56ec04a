"""Compiles a user's function again when a variable that it reads has changed, since numba turns variables into constants."""

import hashlib
from collections.abc import Hashable
from types import CodeType, ModuleType
from typing import Any

import numpy as np

from wwwserve.market.quote_function import UserFunction, compile_function

_callbacks: dict[Hashable, Any] = {}
"""Never emptied: environments hold only the addresses."""


def compiled_address(function: UserFunction, argument: type) -> int:
    """Return the address of a C callback that has the present values of the function's variables.

    errors   QuoteError
    """
    names = _names_in(function.__code__)
    variables = (
        *(function.__globals__.get(name) for name in names),
        *(cell.cell_contents for cell in function.__closure__ or ()),
        function.__defaults__,
    )
    key = function, function.__code__, argument, _snapshot(variables, names)
    if key not in _callbacks:
        _callbacks[key] = compile_function.__wrapped__(function, argument)
    return int(_callbacks[key].address)


def _names_in(code: CodeType) -> list[str]:
    """List the global variables and attributes that a function and its inner functions name."""
    return [*code.co_names, *(name for inner in code.co_consts if isinstance(inner, CodeType) for name in _names_in(inner))]


def _snapshot(value: object, names: list[str], parents: tuple[ModuleType, ...] = ()) -> Hashable:
    if isinstance(value, ModuleType) and value not in parents:
        return tuple(_snapshot(vars(value).get(name), names, (*parents, value)) for name in names)
    if isinstance(value, tuple):
        return tuple(_snapshot(part, names, parents) for part in value)
    if isinstance(value, np.ndarray | np.generic):
        return value.dtype, value.shape, hashlib.sha256(value.tobytes()).digest()
    return repr(value)
