"""Lists every key of a scenario, from the fields and comments of its dataclasses, and from conf/env/_base.yaml."""

import ast
import inspect
import json
import re
from collections.abc import Iterator
from dataclasses import MISSING, Field, fields, is_dataclass
from types import NoneType
from typing import Annotated, Any, Literal, get_args, get_origin

from live_bridge.tools.generate_docs import table
from wwwserve import conf
from wwwserve.conf.files import read_yaml
from wwwserve.envs.demand.traces import TraceFormat
from wwwserve.envs.scenario import Scenario
from wwwserve.market.market_config import Range

BASE = conf.FOLDER / "env" / "_base.yaml"
PLAIN_TYPES = {str: "text", bool: "true or false", int: "integer", float: "number"}


def comments(kind: type) -> dict[str, str]:
    """Return the comment beside each field that has one."""
    source = "".join(inspect.getsource(base) for base in reversed(kind.__mro__[:-1]))
    lines = source.splitlines()
    by_name = {}
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.AnnAssign):
            comment = re.search(r"  # (?!type:)(.*)", "\n".join(lines[node.lineno - 1 : node.end_lineno]))
            if comment:
                by_name[ast.unparse(node.target)] = comment[1]
    return by_name


def allowed_values(hint: Any) -> str:
    origin, args = get_origin(hint), get_args(hint)
    if is_dataclass(hint):
        return "mapping"
    if origin is Annotated:
        limits = args[1]
        return f"{limits.low:,.10g} to {limits.high:,.10g}" if isinstance(limits, Range) else allowed_values(args[0])
    if origin is Literal:
        return ", ".join(f"`{value}`" for value in args)
    if args[-1:] == (Ellipsis,):
        return f"list of {allowed_values(args[0])}"
    parts = [allowed_values(arg) for arg in args if arg is not NoneType]
    if origin is tuple:
        return f"pair, each {parts[0]}" if parts == [parts[0]] * 2 else f"({'; '.join(parts)})"
    if origin is list:
        return f"list of {parts[0]}"
    if origin is dict:
        return f"mapping of {parts[1]}"
    return " or ".join(parts) or PLAIN_TYPES[hint]


def default_of(field: Field[Any], base: dict[str, Any]) -> str:
    value = base.get(field.name, field.default if field.default_factory is MISSING else field.default_factory())
    if value is MISSING:
        return "required"
    return f"`{value:g}`" if isinstance(value, float) else f"`{json.dumps(value)}`"


def nested_class(hint: Any, key: str) -> tuple[type, str] | None:
    """Return the dataclass inside a type, and the key of one such section."""
    if isinstance(hint, type) and is_dataclass(hint):
        return hint, key
    suffixes: dict[Any, str] = {list: ".N", dict: ".NAME"}
    candidates = (nested_class(arg, key + suffixes.get(get_origin(hint), "")) for arg in get_args(hint))
    return next(filter(None, candidates), None)


def sections(kind: type, key: str, base: dict[str, Any]) -> Iterator[str]:
    """Yield the section of a dataclass, and then those of the classes in its fields."""
    heading = f"## `{key}`\n\n{inspect.getdoc(kind)}\n\n" if key else "## Top level\n\n"
    if kind is TraceFormat:
        yield f"{heading}See [Request traces](formats.md#times-and-columns).\n\n"
        return
    base_comments = re.findall(r"^ *(\w+):.*?# (.*)", BASE.read_text("utf-8"), re.MULTILINE)
    meanings = {name: comment for name, comment in base_comments if name in base} | comments(kind)
    rows = []
    children: list[str] = []
    for field in fields(kind):
        nested = nested_class(field.type, f"{key}.{field.name}".lstrip("."))
        if nested:
            children += sections(*nested, base.get(field.name) or {})
        if not nested or field.name == "lengths":
            rows.append((f"`{field.name}`", default_of(field, base), allowed_values(field.type), meanings.get(field.name, "")))
    yield heading + table(("key", "default", "values", "meaning"), rows) + "\n"
    yield from children


def scenario_tables() -> str:
    return "".join(sections(Scenario, "", read_yaml(BASE)))
