"""Resolves annotations, also those with names that a module imports only under TYPE_CHECKING.

Such a name is imported when it is first needed, because a handler that is annotated with a class expects an instance of it.
"""

from __future__ import annotations

import ast
import functools
import importlib
import inspect
import sys
import typing
from collections.abc import Collection
from typing import Any

from ._source import nodes

if sys.version_info >= (3, 14):
    import annotationlib

    def own_annotations(owner: Any) -> dict[str, Any]:
        """Return the annotations of a function, or of a class without its bases. Undefined names are not an error."""
        return annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF)

else:
    own_annotations = inspect.get_annotations


def function_of(handler: Any) -> Any:
    """Return the function that has the code and annotations of a wrapper, partial, method or callable object."""
    handler = inspect.unwrap(handler)
    if isinstance(handler, functools.partial):
        return function_of(handler.func)
    if inspect.ismethod(handler):
        return function_of(handler.__func__)
    call = type(handler).__call__
    return function_of(call) if inspect.isfunction(call) and not isinstance(handler, type) else handler


def resolve(owner: Any, names: Collection[str] | None = None) -> tuple[dict[str, Any], bool]:
    """Return the annotations of a function or class, and whether all are known. Only those of ``names`` are needed.

    One that exists only for type checkers becomes Any. Raises NameError for a name that type checkers would not find at
    the top level either.
    """
    try:
        return typing.get_type_hints(owner, include_extras=True), True
    except NameError:
        pass
    hints: dict[str, Any] = {}
    for one in reversed(owner.__mro__) if isinstance(owner, type) else [inspect.unwrap(owner)]:
        for name, annotation in own_annotations(one).items():
            if names is None or name in names:
                hints[name] = _evaluate(annotation, one)
    return {name: Any if hint is _UNKNOWN else hint for name, hint in hints.items()}, all(hint is not _UNKNOWN for hint in hints.values())


_UNKNOWN = object()


def _evaluate(annotation: Any, owner: Any) -> Any:
    module = getattr(annotation, "__forward_module__", None) or owner.__module__  # a TypedDict has the fields of its bases
    namespace = getattr(owner, "__globals__", None) or getattr(sys.modules.get(module), "__dict__", {})
    found: dict[str, Any] = {name: value for name, value in vars(owner).items() if isinstance(value, type) and name not in namespace}
    found.update({one.__name__: one for one in getattr(owner, "__type_params__", ())})
    holder = type("Holder", (), {"__annotations__": {"it": annotation}})
    while True:
        try:
            return typing.get_type_hints(holder, namespace, found, include_extras=True)["it"]
        except NameError as error:
            name = error.name or ""
            value = _UNKNOWN if name in found else _for_type_checkers(name, namespace, error)
            if value is _UNKNOWN:
                return value
            found[name] = value
        except (AttributeError, TypeError):  # such as a class that is generic only in its stubs
            return _UNKNOWN


def _for_type_checkers(name: str, namespace: dict[str, Any], missing: NameError) -> Any:
    """Run the imports of a name that are under TYPE_CHECKING, without changing the module."""
    source = nodes(namespace.get("__file__") or "", namespace)
    if source is None:
        if "TYPE_CHECKING" not in namespace and "typing" not in namespace:
            raise missing
        package = importlib.import_module(__name__.rsplit(".", 2)[0])
        return {"fairlane": package, "Run": package.Run}.get(name, _UNKNOWN)
    blocks = [node for node in source if isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)]
    scope = {key: namespace.get(key) for key in ("__name__", "__package__", "__spec__")}
    declared = False
    for node in (node for block in blocks for node in ast.walk(block)):
        if not isinstance(node, (ast.Import, ast.ImportFrom)):
            assigned = isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store) and node.id == name
            declared |= assigned or isinstance(node, ast.ClassDef) and node.name == name
            continue
        origin = f"from {'.' * node.level}{node.module or ''} " if isinstance(node, ast.ImportFrom) else ""
        for alias in node.names:
            if (alias.asname or alias.name.partition(".")[0]) in (name, "*"):
                declared = True
                try:
                    exec(f"{origin}import {ast.unparse(alias)}", scope)
                except Exception:  # it has only stubs, is not installed here, or imports a module that is still being imported
                    continue
    if not declared:
        raise missing
    return scope.get(name, _UNKNOWN)
