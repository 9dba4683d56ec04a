"""Lets libraries read the type hints of a user's function, if they name something that only the type checker imports.

Python evaluates hints when they are first read. cloudpickle and torch's exporter read them, and fail with a NameError.
"""

import inspect
import io
from annotationlib import Format, ForwardRef, get_annotations
from contextlib import suppress
from types import FunctionType
from typing import Any


def quote_hints(function: object) -> None:
    """Replace a function's hints by their text if they cannot be evaluated, as `from __future__ import annotations` would."""
    for one in {function, inspect.unwrap(function)} if isinstance(function, FunctionType) else ():
        try:
            get_annotations(one)
            for parameter in one.__type_params__:
                getattr(parameter, "__bound__", None)
        except Exception:  # noqa: BLE001 - a hint is any expression
            one.__annotations__ = get_annotations(one, format=Format.STRING)


def quote_hints_within(value: object) -> None:
    """Quote the hints of every function that cloudpickle would send with `value`."""
    import cloudpickle  # a node imports this module, and lacks that package

    class QuotingPickler(cloudpickle.Pickler):  # type: ignore[misc]  # cloudpickle ships no types
        def reducer_override(self, value: Any) -> Any:
            quote_hints(value)
            if isinstance(value, ForwardRef):  # the type of a dataclass's field, which would take its whole module along
                value.__globals__ = value.__cell__ = value.__stringifier_dict__ = None  # type: ignore[attr-defined]
            return super().reducer_override(value)

    with suppress(Exception):  # whoever pickles it reports what else is wrong
        QuotingPickler(io.BytesIO()).dump(value)
