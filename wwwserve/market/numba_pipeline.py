"""Numba compiler pipelines: one for entry points, which Python calls, and one for callees, which other rules call.

numba compiles every function for itself, together with all that it calls: in a deep tree of calls, the leaves are optimised and
assembled once a layer. Here a callee is only translated to LLVM IR; the entry point links all callees and is optimised and
assembled once. That takes a third of the time, and lets LLVM move a rule that has one caller into it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from functools import cache
from types import CodeType
from typing import Any

import numba
from llvmlite.binding import Linkage, create_new_module_pass_manager
from numba.core.codegen import JITCodeLibrary
from numba.core.compiler import CompilerBase, DefaultPassBuilder
from numba.core.compiler_machinery import register_pass
from numba.core.registry import cpu_target
from numba.core.typed_passes import NativeLowering, NopythonRewrites
from numba.core.types.functions import BaseFunction
from numba.core.untyped_passes import InlineClosureLikes


class _Library(JITCodeLibrary):
    """Code with the list of all callees that it needs, direct and indirect."""

    def add_linking_library(self, library: Any) -> None:
        super().add_linking_library(library)
        if isinstance(library, _Callee):
            self._linking_libraries.extend(library._linking_libraries)


class _Callee(_Library):
    """Code of a rule that other rules call: translated to LLVM IR, but not linked, optimised or assembled."""

    def _optimize_functions(self, module: Any) -> None:
        """Only shrink the code for linking: numba's full passes would run again for the entry point."""
        module.data_layout = self._codegen._data_layout
        passes = create_new_module_pass_manager()
        passes.add_sroa_pass()
        passes.add_simplify_cfg_pass()
        passes.run(module, self._codegen._pass_builder())

    def finalize(self) -> None:
        self._raise_if_finalized()
        self._linking_libraries = list(dict.fromkeys(self._linking_libraries))
        self._finalized = True


class _EntryPoint(_Library):
    """Code of a rule that Python calls, linked with all its callees."""

    def _optimize_final_module(self) -> None:
        for function in self._final_module.functions:
            if not function.is_declaration and function.linkage == Linkage.linkonce_odr:
                function.linkage = Linkage.internal  # internal linkage lets LLVM inline functions with a single caller
        # counts here are small, so that a loop over providers is no faster in vectors, only longer; neighbouring sums are
        passes, builder = self._codegen._module_pass_manager(loop_vectorize=False, slp_vectorize=True)
        passes.run(self._final_module, builder)


class _Lowering(NativeLowering):
    kind: type[_Library]

    def run_pass(self, state: Any) -> bool:
        state.library = self.kind(state.targetctx.codegen(), state.func_id.func_qualname)
        state.library.enable_object_caching()
        return bool(super().run_pass(state))


@register_pass(mutates_CFG=True, analysis_only=False)
class _WholeLowering(_Lowering):
    _name = "rule_whole_lowering"  # type: ignore[assignment]  # numba says None where every pass has a name
    kind = _EntryPoint


@register_pass(mutates_CFG=True, analysis_only=False)
class _PartLowering(_Lowering):
    _name = "rule_part_lowering"  # type: ignore[assignment]  # likewise
    kind = _Callee

    def run_pass(self, state: Any) -> bool:
        state.flags = state.flags.copy()
        state.flags.no_compile = True
        super().run_pass(state)
        # a placeholder for the Python-callable function that numba expects; callers find the callee's code by it
        lowered = state["cr"]._replace(cfunc=object())
        state.targetctx.insert_user_function(lowered.cfunc, lowered.fndesc, [state.library])
        state["cr"] = lowered
        return True


@contextmanager
def _memoized_typing() -> Iterator[None]:
    """For each operator, numba searches all its templates again, and formats the records' types for errors that it discards.

    The caller holds the compiler's lock, so no other compilation sees these replacements.
    """
    resolve, describe = BaseFunction.get_call_type, numba.types.Record.__repr__
    resolve_once = cache(lambda function, context, args: resolve(function, context, args, {}))

    def get_call_type(function: Any, context: Any, args: Any, kws: Any) -> Any:
        return resolve(function, context, args, kws) if kws else resolve_once(function, context, tuple(args))

    BaseFunction.get_call_type = get_call_type  # type: ignore[assignment]
    numba.types.Record.__repr__ = cache(describe)  # type: ignore[method-assign]
    try:
        yield
    finally:
        BaseFunction.get_call_type, numba.types.Record.__repr__ = resolve, describe  # type: ignore[method-assign]


def _pipeline(lowering: type[_Lowering]) -> type[CompilerBase]:
    managers: dict[bool, Any] = {}  # building one takes as long as some passes

    class Pipeline(CompilerBase):
        def compile_extra(self, func: Any) -> Any:
            with _memoized_typing() if lowering is _WholeLowering else nullcontext():
                return super().compile_extra(func)

        def define_pipelines(self) -> list[Any]:
            has_closures = any(isinstance(constant, CodeType) for constant in self.state.func_id.code.co_consts)
            if has_closures not in managers:
                skipped = [NopythonRewrites] if has_closures else [NopythonRewrites, InlineClosureLikes]  # no rule fuses arrays
                manager = managers[has_closures] = DefaultPassBuilder.define_nopython_pipeline(self.state)
                kept = [(kind, text) for kind, text in manager.passes if kind not in skipped]
                manager.passes = [(lowering if kind is NativeLowering else kind, text) for kind, text in kept]
                manager.finalize()
            return [managers[has_closures]]

    return Pipeline


_WHOLE, _PART = _pipeline(_WholeLowering), _pipeline(_PartLowering)


_parts: dict[Callable[..., Any], Any] = {}


def entry_point(rule: Callable[..., Any], callees: list[Callable[..., Any]], options: dict[str, Any]) -> Any:
    """Compile a rule for calls from Python, cached on disk."""
    for other in callees[len(_parts) :]:
        _parts[other] = part = _part(other, options)
        cpu_target.typing_context.insert_global(other, numba.typeof(part))
    return numba.njit(cache=True, pipeline_class=_WHOLE, **options)(rule)


def _part(rule: Callable[..., Any], options: dict[str, Any]) -> Any:
    """Make what numba finds where a compiled rule names another."""
    options = options | {"forceinline": hasattr(rule, "is_hot")}
    part = numba.njit(no_cpython_wrapper=True, no_cfunc_wrapper=True, pipeline_class=_PART, **options)(rule)
    part.add_overload = lambda found: part.overloads.__setitem__(tuple(found.signature.args), found)
    part.get_call_template = _promote_ints(part.get_call_template)
    return part


def _promote_ints(get_call_template: Any) -> Any:
    """Let calls between rules pass plain 64-bit numbers: one compiled form serves literals, short integers and long ones."""

    def widened(args: Any, kws: Any) -> Any:
        return get_call_template(tuple(map(_wide, args)), {name: _wide(kind) for name, kind in kws.items()})

    return widened


def _wide(kind: Any) -> Any:
    kind = numba.types.unliteral(kind)
    return numba.types.int64 if isinstance(kind, numba.types.Integer) and kind.signed else kind
