"""What numba has to know of worlds: a table is a bare pointer to its items, a world a pointer to the tables' addresses."""

import operator
from functools import cache
from typing import Any

import numpy as np
from llvmlite import ir
from numba import types
from numba.core import cgutils
from numba.core.typing.templates import AbstractTemplate, AttributeTemplate, infer_global, signature
from numba.extending import (
    NativeValue,
    infer_getattr,
    lower_builtin,
    lower_getattr_generic,
    models,
    register_model,
    type_callable,
    typeof_impl,
    unbox,
)
from numba.np.numpy_support import from_dtype

from wwwserve.market.tables import World, call_function, clear_fields, copy_record


class TableType(types.Type):
    """A bare pointer to items that lie one after another."""

    def __init__(self, item: types.Type) -> None:
        self.item = item
        super().__init__(f"Table[{item}]")

    @property
    def mangling_args(self) -> tuple[str, tuple[int]]:
        """Use a number in symbol names, as numba's records do: the full name has some kilobytes."""
        return "Table", (self._code,)


class WorldType(types.Type):
    """A pointer to the base addresses of tables."""

    def __init__(self, fields: tuple[tuple[str, np.dtype], ...]) -> None:
        self.fields = {name: TableType(from_dtype(dtype)) for name, dtype in fields}
        self.order = {name: index for index, (name, _) in enumerate(fields)}
        super().__init__(f"World[{', '.join(f'{name}: {table}' for name, table in self.fields.items())}]")

    @property
    def mangling_args(self) -> tuple[str, tuple[int]]:
        """See TableType."""
        return "World", (self._code,)


@register_model(TableType)
@register_model(WorldType)
class _PointerModel(models.PrimitiveModel):
    def __init__(self, manager: Any, kind: types.Type) -> None:
        super().__init__(manager, kind, ir.IntType(8).as_pointer())


_world_type = cache(WorldType)
"""All batches have the same type, which takes 20 ms to build."""


@typeof_impl.register(World)
def _typeof_world(value: World, _context: Any) -> WorldType:
    if value.numba_type is None:
        value.numba_type = _world_type(tuple((name, getattr(value, name).dtype) for name in value.names))
        vars(value)["_numba_type_"] = value.numba_type  # later calls find it without entering Python
    return value.numba_type


@unbox(WorldType)
def _unbox_world(_kind: WorldType, value: Any, c: Any) -> NativeValue:
    number = c.pyapi.object_getattr_string(value, "address")
    address = c.pyapi.long_as_ulonglong(number)
    c.pyapi.decref(number)
    failed = cgutils.is_not_null(c.builder, c.pyapi.err_occurred())
    return NativeValue(c.builder.inttoptr(address, ir.IntType(8).as_pointer()), is_error=failed)


@infer_getattr
class _WorldAttribute(AttributeTemplate):
    key = WorldType

    def generic_resolve(self, world: WorldType, name: str) -> types.Type | None:
        return world.fields.get(name)


@lower_getattr_generic(WorldType)
def _lower_table(_context: Any, builder: Any, kind: WorldType, value: Any, name: str) -> Any:
    pointers = builder.bitcast(value, ir.IntType(8).as_pointer().as_pointer())
    load = builder.load(builder.gep(pointers, [ir.Constant(ir.IntType(64), kind.order[name])]))
    load.set_metadata("invariant.load", builder.module.add_metadata([]))
    return load


@infer_global(operator.getitem)
class _TableGet(AbstractTemplate):
    def generic(self, args: Any, _kws: Any) -> Any:
        if isinstance(args[0], TableType) and isinstance(args[1], types.Integer):
            return signature(args[0].item, args[0], types.intp)
        return None


@infer_global(operator.setitem)
class _TableSet(AbstractTemplate):
    def generic(self, args: Any, _kws: Any) -> Any:
        if isinstance(args[0], TableType) and isinstance(args[1], types.Integer):
            return signature(types.none, args[0], types.intp, args[0].item)
        return None


def _item_pointer(context: Any, builder: Any, kind: TableType, table: Any, index: Any) -> Any:
    data = context.get_data_type(kind.item)
    size = kind.item.size if isinstance(kind.item, types.Record) else context.get_abi_sizeof(data)
    address = builder.gep(table, [builder.mul(index, ir.Constant(ir.IntType(64), size))])
    return builder.bitcast(address, data.as_pointer())


@lower_builtin(operator.getitem, TableType, types.Integer)
def _lower_get(context: Any, builder: Any, sig: Any, args: Any) -> Any:
    return context.unpack_value(builder, sig.return_type, _item_pointer(context, builder, sig.args[0], *args))


@lower_builtin(operator.setitem, TableType, types.Integer, types.Any)
def _lower_set(context: Any, builder: Any, sig: Any, args: Any) -> Any:
    context.pack_value(builder, sig.args[0].item, args[2], _item_pointer(context, builder, sig.args[0], *args[:2]))
    return context.get_dummy_value()


@infer_global(copy_record)
class _RecordCopy(AbstractTemplate):
    def generic(self, args: Any, _kws: Any) -> Any:
        return signature(types.none, *args) if args[0] == args[1] else None


@lower_builtin(copy_record, types.Record, types.Record)
def _lower_copy(context: Any, builder: Any, sig: Any, args: Any) -> Any:
    cgutils.raw_memcpy(builder, args[0], args[1], context.get_constant(types.intp, sig.args[0].size), 1)
    return context.get_dummy_value()


@type_callable(clear_fields)
def _type_clear(_context: Any) -> Any:
    return lambda _record, _fields: types.none


@lower_builtin(clear_fields, types.Record, types.DType)
def _lower_clear(context: Any, builder: Any, sig: Any, args: Any) -> Any:
    record, fields = sig.args
    for name in fields.dtype.fields:
        start = cgutils.get_record_member(builder, args[0], record.offset(name), ir.IntType(8))
        cgutils.memset(builder, start, context.get_constant(types.intp, record.dtype[name].itemsize), 0)
    return context.get_dummy_value()


@infer_global(call_function)
class _FunctionCall(AbstractTemplate):
    def generic(self, args: Any, _kws: Any) -> Any:
        return signature(types.float64, *args) if isinstance(args[1], types.NamedUniTuple) else None


@lower_builtin(call_function, types.Integer, types.NamedUniTuple)
def _lower_call(_context: Any, builder: Any, _sig: Any, args: Any) -> Any:
    doubles = ir.DoubleType().as_pointer()
    function = builder.inttoptr(args[0], ir.FunctionType(ir.DoubleType(), [doubles]).as_pointer())
    return builder.call(function, [builder.bitcast(cgutils.alloca_once_value(builder, args[1]), doubles)])
