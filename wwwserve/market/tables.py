"""Passes many tables to compiled rules as one pointer: `w.request[r].state` costs two loads.

A tuple of twenty arrays is some 150 machine words to every call that numba makes, and minutes of compiling. Here a world is
an array of base addresses. Plain rules get a plain object with lists; the source of a rule is the same.
"""

from typing import TYPE_CHECKING, Any

import numpy as np


class World:
    """Tables by name: arrays (compiled) or lists (plain), kept alive together.

    tables   name -> records (wwwserve.market.jit.allocate_records) or a one-dimensional array of int64 or float64, C-contiguous
    """

    def __init__(self, **tables: Any) -> None:
        self.__dict__.update(tables)
        self.names = tuple(tables)
        self.numba_type: Any = None  # the form of the tables, once a compiled rule has been given them
        if any(isinstance(table, np.ndarray) for table in tables.values()):
            for name, table in tables.items():
                assert isinstance(table, np.ndarray) and table.ndim == 1 and table.flags.c_contiguous, name
            self.addresses = np.array([table.ctypes.data for table in tables.values()], np.uint64)
            self.address = int(self.addresses.ctypes.data)

    def __reduce__(self) -> tuple[object, ...]:
        """Refuse copies and pickles: the copy would hold the addresses of the original's tables."""
        raise TypeError("World: cannot be copied; copy what owns it, which knows how to fill another")

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any: ...


def copy_record(target: Any, source: Any) -> None:
    """Copy all fields of a record into another of its kind; compiled, a block of memory."""
    for name in source.__slots__:
        value = getattr(source, name)
        setattr(target, name, value[:] if isinstance(value, list) else value)


def clear_fields(record: Any, fields: np.dtype) -> None:
    """Zero the fields of a record that a dtype names."""
    for name in fields.names or ():
        setattr(record, name, np.zeros((), fields[name]).tolist())


def call_function(function: Any, values: tuple[float, ...]) -> float:
    """Call a function that a record holds: a callable in plain rules; in compiled ones, the address of `double f(double *)`."""
    return float(function(values))
