"""Finds where a wrapper writes into the action that it is given, or into a copy of it, by reading its source.

No comparison shows a write into the array itself: a trainer stores that same array, and so holds what the market has received.
"""

import ast
import dis
import inspect
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from types import CodeType, FunctionType, MethodType
from typing import Any

_TAKE_ACTIONS = "step", "step_async", "action", "actions", "_inv_call", "_inv_apply_transform"
"""Methods of wrappers, and of TorchRL's transforms."""
_LIBRARIES = {"gymnasium", "pettingzoo", "stable_baselines3", "numpy", "torch", "tensordict", "torchrl", "ray", "wwwserve"}
_KEEP_ENTRIES = {"asarray", "asanyarray", "array", "atleast_1d", "atleast_2d", "as_tensor", "from_numpy", "enumerate", "int"}
_KEEP_ENTRIES |= {"copy", "deepcopy", "clone", "astype", "reshape", "ravel", "view", "squeeze", "get", "values", "items"}
"""Functions and methods whose result has the entries of what they are applied to."""
_WRITE_FIRST_ARGUMENT = {"put", "copyto", "putmask", "place", "put_along_axis"}
"""Functions of NumPy."""


def action_writes(layer: object) -> list[str]:
    """List the places, as `file:line`. The layer is not called."""
    functions = [vars(kind)[name] for kind in type(layer).__mro__ for name in _TAKE_ACTIONS if name in vars(kind)]
    callees = [MethodType(function, layer) for function in functions if isinstance(function, FunctionType)]
    if hasattr(type(layer), "action") or hasattr(type(layer), "actions"):
        callees.append(vars(layer).get("func"))  # type: ignore[arg-type]  # of Gymnasium's TransformAction
    return [place for callee in callees for place in _writes_in(callee, {0}, ())]


def _writes_in(callee: Any, arguments: set[int | str | None], callers: tuple[object, ...]) -> Iterator[str]:
    """`arguments` are the positions or keywords that hold the action."""
    if isinstance(callee, partial):
        arguments = {key + len(callee.args) if isinstance(key, int) else key for key in arguments}
        callee = callee.func
    if isinstance(inspect.getattr_static(type(callee), "__call__", None), FunctionType):
        callee = callee.__call__
    owner = [callee.__self__] if isinstance(callee, MethodType) else []
    function = callee.__func__ if owner else callee
    function = inspect.unwrap(function) if isinstance(function, FunctionType) else None
    if not isinstance(function, FunctionType) or function in callers:
        return
    package = function.__globals__.get("__name__", "").partition(".")[0]
    if package in _LIBRARIES or package in sys.stdlib_module_names:
        return
    code = function.__code__
    tree = _tree_of(code)
    if tree is None:
        if "out" in repr(code.co_consts).split("'") or any(one.opname == "STORE_SUBSCR" for one in dis.get_instructions(code)):
            yield f"{code.co_filename}:{code.co_firstlineno}, whose source cannot be read"
        return
    parameters = code.co_varnames[len(owner) : code.co_argcount + code.co_kwonlyargcount]
    names = {name for position, name in enumerate(parameters) if {position, name} & arguments}
    cells = (cell.cell_contents for cell in function.__closure__ or ())
    variables = function.__globals__ | dict(zip(code.co_freevars, cells, strict=True)) | dict(zip(code.co_varnames, owner))  # noqa: B905
    for node in sorted((node for node in ast.walk(tree) if hasattr(node, "lineno")), key=_position):
        names |= _new_names(node, names)
        if any(_is_action(target, names) for target in _written(node, names)):
            yield f"{code.co_filename}:{_position(node)[0]}"
        elif isinstance(node, ast.Call):
            passed = [*enumerate(node.args), *((keyword.arg, keyword.value) for keyword in node.keywords)]
            if holding := {key for key, value in passed if _is_action(value, names)}:
                yield from _writes_in(_value_of(node.func, variables), holding, (*callers, function))


def _position(node: Any) -> tuple[int, int]:
    return node.lineno, node.col_offset


def _tree_of(code: CodeType) -> ast.AST | None:
    with suppress(OSError, SyntaxError):
        for node in ast.walk(ast.parse("".join(inspect.findsource(code)[0]))):
            if isinstance(node, ast.FunctionDef | ast.Lambda) and getattr(node, "name", "<lambda>") == code.co_name:
                first = min(part.lineno for part in (node, *getattr(node, "decorator_list", ())))
                if first == code.co_firstlineno:
                    return node
    return None


def _new_names(node: ast.AST, names: set[str]) -> set[str]:
    """Return the variables to which a node assigns the action."""
    pairs: list[tuple[ast.expr, ast.expr | None]] = []
    match node:
        case ast.Assign():
            pairs = [(target, node.value) for target in node.targets]
        case ast.AnnAssign() | ast.NamedExpr():
            pairs = [(node.target, node.value)]
        case ast.For(target=ast.Tuple() as target, iter=ast.Call() as call) if _called(call) == "zip":
            pairs = list(zip(target.elts, call.args, strict=False))
        case ast.For():
            pairs = [(node.target, node.iter)]
    parts = (part for target, value in pairs if _is_action(value, names) for part in ast.walk(target))
    return {part.id for part in parts if isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store)}


def _called(call: ast.Call) -> str:
    return getattr(call.func, "attr", None) or getattr(call.func, "id", "")


def _is_action(node: ast.AST | None, names: set[str]) -> bool:
    """Whether an expression is the action, a part of it or a copy."""
    match node:
        case ast.Name():
            return node.id in names
        case ast.Subscript() | ast.Attribute(attr="T" | "flat"):
            return _is_action(node.value, names)
        case ast.IfExp():
            return _is_action(node.body, names) or _is_action(node.orelse, names)
        case ast.Call() if _called(node) in _KEEP_ENTRIES:
            arguments = [] if _called(node) == "get" else node.args
            return any(_is_action(part, names) for part in (getattr(node.func, "value", None), *arguments))
    return False


def _written(node: ast.AST, names: set[str]) -> list[ast.AST | None]:
    """List the expressions into which a node writes. A cast, as in `actions[agent] = int(action)`, changes no level."""
    match node:
        case ast.Assign() if not (isinstance(node.value, ast.Call) and _is_action(node.value, names)):
            parts = (part for target in node.targets for part in ast.walk(target))
            stores = (part for part in parts if isinstance(part, ast.Subscript) and isinstance(part.ctx, ast.Store))
            return [store.value for store in stores if not _names_other_key(store.slice)]
        case ast.AugAssign():
            return [node.target]
        case ast.keyword(arg="out"):
            return [node.value]
        case ast.Call(func=ast.Attribute(value=ast.Name(id="np" | "numpy"))) if _called(node) in _WRITE_FIRST_ARGUMENT:
            return [*node.args[:1]]
        case ast.Call(func=ast.Attribute() as method) if re.fullmatch("fill|put|[a-z].*_", method.attr):  # `clamp_` of torch
            return [method.value]
    return []


def _names_other_key(index: ast.expr) -> bool:
    """A TensorDict holds more than the action."""
    keys = [part.value for part in getattr(index, "elts", [index]) if isinstance(part, ast.Constant)]
    return any(isinstance(key, str) for key in keys) and "action" not in keys


def _value_of(node: ast.AST, variables: dict[str, Any]) -> Any:
    """Look up a name such as `self.shield.apply`; None if it is no variable's attribute."""
    if isinstance(node, ast.Attribute):
        owner = _value_of(node.value, variables)
        value = inspect.getattr_static(owner, node.attr, None)  # it runs no property
        return getattr(owner, node.attr) if isinstance(value, FunctionType | staticmethod | classmethod) else value
    return variables.get(node.id) if isinstance(node, ast.Name) else None
