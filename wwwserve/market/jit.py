"""Rules run in two forms: as the plain Python that they are, in nodes and tests, and compiled by numba, in the simulator.

`@jit` marks a rule and leaves it as it is; `compiled(rule)` is the same rule with all that it calls, compiled.
State is records with named fields: a list of small objects for plain rules, a structured array for compiled ones, so that
`provider.credit_micro += 1` is one line of source for both. A rule gets its storage as arguments; it allocates no arrays.
"""

import functools
import os
from collections.abc import Callable
from typing import Annotated, Any, TypeVar, get_args, get_origin, get_type_hints

import numpy as np

from wwwserve import rule_cache

MODES = ("compiled", "python")
MODE = os.environ.get("RULES")
if MODE not in (None, *MODES):
    raise ValueError(f"environment variable RULES: must be one of {', '.join(MODES)}, got {MODE!r}; unset it for compiled rules")
COMPILED = MODE != "python"
"""Whether a market is simulated by compiled rules where its maker does not say; RULES=python makes it plain, for debuggers."""

INT32 = np.int32
INT8 = np.int8
Int32 = Annotated[int, INT32]
Int8 = Annotated[int, INT8]
CACHE_LINE_BYTES = 64
"""Bytes of a cache line: tables begin on one."""
F = TypeVar("F", bound=Callable[..., Any])


RULES: list[Callable[..., Any]] = []
"""All rules that have been imported."""
_callable: list[Callable[..., Any]] = []
PIPELINE = (0, 62), (0, 68)
"""Versions of numba whose compiler `numba_pipeline` was tried with."""
OPTIONS: dict[str, Any] = {
    "error_model": "numpy",
    "nogil": True,
    "_nrt": False,  # a rule makes no arrays, and counting references to those it is given cost a fifth of the time
}


def jit(function: F) -> F:
    """Mark a rule, which `compiled` compiles with those that call it."""
    RULES.append(function)
    return function


def hot(function: F) -> F:
    """Mark a rule that LLVM inlines everywhere, because profiles show that calling it costs much of its time."""
    vars(function)["is_hot"] = True
    return jit(function)


def inlined(function: F) -> F:
    """Mark a rule that numba copies into its callers: a compiled call cannot return a tuple that holds records."""
    vars(function).update(py_func=function, targetoptions={"inline": "always"})
    return jit(function)


@functools.cache
def compiled(rule: F) -> F:
    """Compile a rule for calls from Python; the disk cache is keyed by the text of every file it can call."""
    import numba  # here, since nodes run plain rules, and settings are checked without numba

    import wwwserve.market.numba_types  # noqa: F401 - numba has to know worlds

    with numba.core.compiler_lock.global_compiler_lock:  # threads may make their first batches at once
        numba.config.CACHE_DIR = str(rule_cache.folder_of(rule))
        if PIPELINE[0] <= numba.version_info.short <= PIPELINE[1]:
            from wwwserve.market.numba_pipeline import entry_point

            return rule_cache.attach(entry_point(rule, RULES, OPTIONS), rule)
        # what numba offers everybody: the same results, after five times as long
        _callable.extend(numba.extending.register_jitable(**OPTIONS)(other) for other in RULES[len(_callable) :])
        return rule_cache.attach(numba.njit(cache=True, **OPTIONS)(rule), rule)


@functools.cache
def record_class(dtype: np.dtype) -> type:
    """Make the plain Python class for one record of `dtype`, with all fields zero."""
    fields = dtype.fields or {}
    zero: dict[str, Any] = {}
    for name, (kind, *_) in fields.items():
        zero[name] = kind.base.type(0).item() if not kind.shape else [kind.base.type(0).item()] * kind.shape[0]

    def __init__(self: Any) -> None:  # noqa: N807 - it becomes the method of that name
        for name, value in zero.items():
            setattr(self, name, list(value) if isinstance(value, list) else value)

    return type("Record", (), {"__slots__": tuple(fields), "__init__": __init__})


def allocate_records(dtype: np.dtype, count: int, compiled: bool = False) -> Any:
    """Make `count` zeroed records of `dtype`, indexed from 0, for plain rules or compiled ones."""
    if not compiled:
        kind = record_class(dtype)
        return [kind() for _ in range(count)]
    raw = np.zeros(count * dtype.itemsize + CACHE_LINE_BYTES, np.uint8)
    start = -raw.ctypes.data % CACHE_LINE_BYTES
    return raw[start : start + count * dtype.itemsize].view(dtype)


def to_array(table: Any, dtype: np.dtype) -> np.ndarray:
    """Copy records of either form into a structured array of shape (count,).

    errors   TypeError when a plain record holds a float in an integer field: compiled rules would have cut it off
    """
    if isinstance(table, np.ndarray):
        # byte by byte: copy() would leave what lies between the fields to chance, and equal states would differ
        return np.frombuffer(bytearray(table.tobytes()), table.dtype)
    out = np.zeros(len(table), dtype)
    for name, (kind, *_) in (dtype.fields or {}).items():
        column = [getattr(record, name) for record in table]
        if kind.base.kind == "i":
            flat = column if not kind.shape else [v for values in column for v in values]
            if not all(isinstance(v, (int, np.integer)) for v in flat):
                raise TypeError(f"{name}: an integer field holds a fraction")
        out[name] = column
    return out


def copy_into(table: Any, values: np.ndarray) -> None:
    """Overwrite records in place with `values`, a structured array of the same length (the reverse of `to_array`).

    errors   ValueError when the lengths differ: one row would otherwise be copied to all records
    """
    if len(table) != len(values):
        raise ValueError(f"copy_into: {len(table)} records cannot take {len(values)} rows")
    if isinstance(table, np.ndarray):
        table[:] = values
        return
    for record, row in zip(table, values, strict=True):
        for name in values.dtype.names or ():
            setattr(record, name, row[name].tolist())


def record_dtype(**fields: Any) -> np.dtype:
    """Describe a record: `record_dtype(credit_micro=int, mean_s=float, heap=(int, 8))`; int is 64 bit, float is double.

    `INT32` stands for a 32-bit integer: for counts and indices in tables that have to stay small;
    `INT8` for an 8-bit one: a flag, a kind, a count below 128.
    """
    kinds = {int: np.int64, float: np.float64, INT32: np.int32, INT8: np.int8}
    return np.dtype(
        [(name, kinds[kind[0]], (kind[1],)) if isinstance(kind, tuple) else (name, kinds[kind]) for name, kind in fields.items()],
        align=True,
    )


def fields_of(record: type) -> dict[str, Any]:
    """Read the annotations of a record's class, those of its bases first, as the arguments of `record_dtype`."""

    def kind(hint: Any) -> Any:
        if get_origin(hint) is not Annotated:
            return hint
        base, detail = get_args(hint)
        return (kind(get_args(base)[0]), detail) if get_origin(base) is list else detail

    return {name: kind(hint) for name, hint in get_type_hints(record, include_extras=True).items()}


def dtype_of(record: type) -> np.dtype:
    """Lay out a record that a class declares; the class is its type in the annotations of rules.

    A field is `int`, `float`, `Int32`, `Int8`, or an array of these: `Annotated[list[float], 8]`.
    """
    return record_dtype(**fields_of(record))
