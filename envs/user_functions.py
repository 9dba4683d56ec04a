"""Compiles a user's function with the functions that it calls, and again when a variable that they read has changed."""

import hashlib
import math
import re
import sys
from collections.abc import Hashable
from pathlib import Path
from types import CellType, CodeType, FunctionType, ModuleType
from typing import Any

import numpy as np

from wwwserve.market.quote_function import QuoteError, UserFunction, place_of

_callbacks: dict[Hashable, Any] = {}
"""Never emptied: environments hold only the addresses."""
_KNOWN_TO_NUMBA = {"numba", "numpy", "scipy", *sys.stdlib_module_names}
"""Packages whose functions numba replaces with its own, or refuses."""


def compiled_address(function: UserFunction, argument: type) -> int:
    """Return the address of a C callback that has the present values of the function's variables.

    errors   QuoteError
    """
    key = function, argument, _snapshot(function, [])  # numba turns variables into constants
    if key not in _callbacks:
        _callbacks[key] = _compile(function, argument)
    return int(_callbacks[key].address)


def _compile(function: UserFunction, argument: Any) -> Any:
    """Make the C callback for `call_function`; it returns NaN where the function raises."""
    import numba
    from numba.np.unsafe.ndarray import to_fixed_tuple

    inner, count = _compilable(function, [], {}), len(argument._fields)

    def callback(values: Any) -> float:
        try:
            return float(inner(argument(*to_fixed_tuple(numba.carray(values, count), count))))  # type: ignore[call-arg]
        except Exception:  # noqa: BLE001 - an exception cannot leave a C callback
            return math.nan

    try:
        inner.get_call_template((numba.typeof(argument(*[0.0] * count)),), {})  # compiles it, with its defaults
        return numba.cfunc("float64(CPointer(float64))")(callback)
    except Exception as error:  # noqa: BLE001 - for syntax that it does not know, numba raises errors of many kinds
        text = re.sub(r"\x1b\[\d+m|Failed in nopython.*\n", "", str(error)).strip() or type(error).__name__
        lines = re.findall(rf'File ".*{re.escape(Path(function.__code__.co_filename).name)}", line (\d+)', text)
        way_out = f"take one {argument.__name__}, and use only its fields, numbers and `math`"
        raise QuoteError(
            f"{place_of(function, argument, *lines[:1])} cannot be compiled: {text.splitlines()[0]}; {way_out}"
        ) from None


def _names_in(code: CodeType) -> list[str]:
    """List the global variables and attributes that a function and its inner functions name."""
    return [*code.co_names, *(name for inner in code.co_consts if isinstance(inner, CodeType) for name in _names_in(inner))]


def _is_users(value: object) -> bool:
    if isinstance(value, FunctionType):
        return value.__globals__.get("__name__", "").partition(".")[0] not in _KNOWN_TO_NUMBA - {"__main__"}
    return isinstance(value, ModuleType) and value.__name__.partition(".")[0] not in _KNOWN_TO_NUMBA


def _snapshot(value: Any, names: list[str], parents: tuple[object, ...] = ()) -> Hashable:
    """`names` are those that the reader of `value` uses."""
    if any(value is parent for parent in parents):
        return repr(value)
    if isinstance(value, FunctionType) and (_is_users(value) or not parents):
        names = _names_in(value.__code__)
        cells = tuple(cell.cell_contents for cell in value.__closure__ or ())
        variables = tuple(map(value.__globals__.get, names)), cells, value.__defaults__
        return value.__code__, _snapshot(variables, names, (*parents, value))
    if isinstance(value, ModuleType):
        return tuple(_snapshot(vars(value).get(name), names, (*parents, value)) for name in names)
    if isinstance(value, tuple):
        return tuple(_snapshot(part, names, parents) for part in value)
    if isinstance(value, np.ndarray | np.generic):
        return value.dtype, value.shape, hashlib.sha256(value.tobytes()).digest()
    return repr(value)


def _compilable(value: Any, names: list[str], copies: dict[Hashable, Any]) -> Any:
    """Copy a user's function, and those that it calls, without annotations: numba evaluates them, and needs none.

    names    that the reader of `value` uses; of a user's module, only these are copied
    copies   those that are made already
    """
    import numba
    from numba.core.typing.templates import builtin_registry

    if copies and not _is_users(value):
        return value
    if copies and any(value is overloaded and not value.__annotate__ for overloaded, _ in builtin_registry.globals):
        return value
    key = (value, *names) if isinstance(value, ModuleType) else value
    if key in copies:
        return copies[key]
    if isinstance(value, ModuleType):
        module = copies[key] = ModuleType(value.__name__)
        vars(module).update({name: _compilable(getattr(value, name), names, copies) for name in names if hasattr(value, name)})
        return module
    names = _names_in(value.__code__)
    variables = dict(value.__globals__)
    cells = tuple(CellType() for _ in value.__closure__ or ())
    function = FunctionType(value.__code__, variables, value.__name__, value.__defaults__, cells, value.__kwdefaults__)
    copies[key] = numba.njit(function)
    variables.update({name: _compilable(variables[name], names, copies) for name in names if name in variables})
    for cell, original in zip(cells, value.__closure__ or (), strict=True):
        cell.cell_contents = _compilable(original.cell_contents, names, copies)
    return copies[key]
