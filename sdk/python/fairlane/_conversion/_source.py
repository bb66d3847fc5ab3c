"""Reads what only a module's source says: the imports under TYPE_CHECKING, and how a decorator calls a handler."""

from __future__ import annotations

import ast
import functools
import linecache
from collections.abc import Sequence
from types import FunctionType
from typing import Any

Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda


def nodes(filename: str, namespace: dict[str, Any]) -> Sequence[ast.If | Function] | None:
    """Return a file's functions and if statements, or None if it has no source. ``namespace`` is its module's globals."""
    text = "".join(linecache.getlines(filename, namespace))
    return _parse(text) if text else None


@functools.lru_cache(maxsize=8)
def _parse(text: str) -> Sequence[ast.If | Function] | None:
    try:
        return [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.If | Function)]
    except (SyntaxError, ValueError):  # the file has changed since it was imported
        return None


def definition(function: FunctionType) -> Function | None:
    """Return the definition of a function, if there is source and it has exactly one match."""
    code = function.__code__
    found = [
        node
        for node in nodes(code.co_filename, function.__globals__) or ()
        if not isinstance(node, ast.If)
        and getattr(node, "name", "<lambda>") == code.co_name
        and [*getattr(node, "decorator_list", ()), node][0].lineno == code.co_firstlineno
    ]
    return found[0] if len(found) == 1 else None
