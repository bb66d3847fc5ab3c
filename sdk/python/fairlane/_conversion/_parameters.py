"""The parameters that a handler takes from its caller.

``inspect.signature`` reports those of the innermost function, including any that a decorator supplies, such as a database
session. A wrapper's own parameters and its call of the function tell which those are.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import sys
from collections.abc import Callable, Iterator, Sequence
from inspect import Parameter
from types import FunctionType, MethodType
from typing import Any, NamedTuple

from ._source import definition

if sys.version_info >= (3, 14):
    import annotationlib

    _LAZY: dict[str, Any] = {"annotation_format": annotationlib.Format.FORWARDREF}
else:
    _LAZY: dict[str, Any] = {}

_PLACES = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
# These pass on every argument after the function. Another one, such as retry(function, attempts, *args), may keep some.
_FORWARDERS = ("partial", "run_in_executor", "submit", "to_thread")


class ByKeyword(Parameter):
    """A parameter that a producer can bind by position, but that the worker must pass by keyword."""


class Supplied(ByKeyword):
    """A parameter that a decorator passes by keyword. It is optional, and its position does not make it the Run's."""


def parameters_of(handler: Callable[..., Any]) -> list[Parameter]:
    """List a handler's parameters without evaluating their annotations. A job cannot replace what a partial has bound."""
    if inspect.ismethod(handler):
        return _declared(MethodType(_with_parameters(parameters_of(handler.__func__)), object()))
    if isinstance(handler, functools.partial):
        left = _declared(functools.partial(_with_parameters(parameters_of(handler.func)), *handler.args, **handler.keywords))
        return [one for one in left if one.name not in handler.keywords or hasattr(handler, "__wrapped__")]
    if getattr(handler, "__signature__", None) or isinstance(handler, type):
        return _declared(handler)
    call = type(handler).__call__
    if inner := getattr(handler, "__wrapped__", None):
        wrapper = call if isinstance(call, FunctionType) else handler
        return _unsupplied(parameters_of(inner), wrapper, handler) if type(wrapper) is FunctionType else parameters_of(inner)
    return parameters_of(MethodType(call, handler)) if isinstance(call, FunctionType) else _declared(handler)


def _declared(function: Callable[..., Any]) -> list[Parameter]:
    return list(inspect.signature(function, follow_wrapped=False, **_LAZY).parameters.values())


def _with_parameters(parameters: Sequence[Parameter]) -> Any:
    def function() -> None: ...

    vars(function)["__signature__"] = inspect.Signature(parameters, __validate_parameters__=False)
    return function


class _Call(NamedTuple):
    """How a wrapper calls the function. An argument is the name of the wrapper's parameter that is passed, or else empty."""

    leading: Sequence[str] = ()  # before *args, or all positional arguments
    trailing: int = 0  # how many follow *args
    keywords: Sequence[str] = ()  # the names that the wrapper adds
    renamed: Sequence[tuple[str, str]] = ()  # the wrapper's parameters that it passes by keyword, each with that keyword


def _unsupplied(parameters: list[Parameter], wrapper: FunctionType, handler: Any) -> list[Parameter]:
    """Remove what one wrapper supplies. ``handler`` is the wrapper, or the object of which it is ``__call__``."""
    own = _declared(wrapper if wrapper is handler else MethodType(wrapper, handler))
    named = [one.name for one in own if one.kind in _PLACES]
    places = [one for one in parameters if one.kind in _PLACES]
    call = _patches(wrapper) or _read_call(wrapper, handler, own)
    if any(one.kind is Parameter.VAR_POSITIONAL for one in own):
        if call is None:
            return parameters
        added = [one.name for one, argument in zip(places, call.leading, strict=False) if argument not in named]
        added = added if len(added) == len(call.leading) - len(named) else []
        # What follows *args lands before the options of def f(url, connection, retries=3).
        open_places = [one.name for one in places if one.name not in call.keywords and type(one.default) not in (bool, int, float, str)]
        last = open_places[-call.trailing :] if call.trailing else []
        return _with_keywords([one for one in parameters if one.name not in added], call.keywords, last)
    adds_run = call is not None and "run" in named and all(one.name != "run" for one in parameters)
    return _as_declared(parameters, own, call) if len(named) < len(places) or adds_run else parameters


def _with_keywords(
    parameters: list[Parameter], keywords: Sequence[str], last: Sequence[str] = (), by_keyword: bool = False
) -> list[Parameter]:
    """Make the supplied ``keywords`` optional, and remove ``last``. No later parameter can be passed by position."""
    kept: list[Parameter] = []
    for one in parameters:
        if one.name in last:
            by_keyword = True
        elif one.name in keywords and one.kind in (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY):
            by_keyword, required = True, one.default is one.empty
            in_place = not required and any(earlier.kind in _PLACES for earlier in kept)  # so that with_args can still pass it there
            kind = one.kind if in_place else Parameter.KEYWORD_ONLY
            kept.append(Supplied(one.name, kind, default=None if required else one.default, annotation=one.annotation))
        elif by_keyword and one.kind is Parameter.POSITIONAL_OR_KEYWORD:
            kept.append(ByKeyword(one.name, one.kind, default=one.default, annotation=one.annotation))
        else:
            kept.append(one)
    return sorted(kept, key=lambda one: one.kind)


def _as_declared(parameters: list[Parameter], own: list[Parameter], call: _Call | None) -> list[Parameter]:
    """Return the parameters of a wrapper without ``*args``, under the names and with the annotations of those that they become."""
    inner = {one.name: one for one in parameters}
    places = [one for one in parameters if one.kind in _PLACES]
    passed = dict(zip(call.leading if call else (), places, strict=False))
    passed.update({name: inner[keyword] for name, keyword in (call.renamed if call else ()) if keyword in inner})
    kept = [one for one in own if one.kind is Parameter.KEYWORD_ONLY]
    named = [one for one in own if one.kind in _PLACES]
    in_order = sum(one.default is one.empty for one in places) <= len(named) < len(places)  # it only leaves out optional ones
    for at, one in enumerate(named):
        target = passed.get(one.name) or inner.get(one.name) or (places[at] if in_order else one)
        kept.append(Parameter(target.name, one.kind, default=one.default, annotation=target.annotation))
    if own and own[-1].kind is Parameter.VAR_KEYWORD:
        taken = {one.name for one in [*kept, *places[: len(call.leading) if call else 0]]}
        rest = [one for one in parameters if one.name not in taken and one.kind is not Parameter.VAR_POSITIONAL]
        kept += _with_keywords(rest, call.keywords if call else (), by_keyword=True)
    return sorted(kept, key=lambda one: one.kind)


def _patches(wrapper: FunctionType) -> _Call | None:
    """Describe the wrapper of ``mock.patch``, whose arguments depend on the patches."""
    if wrapper.__globals__.get("__name__") not in ("unittest.mock", "mock.mock") or wrapper.__code__.co_name != "patched":
        return None
    patches = [one for patch in vars(wrapper)["patchings"] for one in (patch, *patch.additional_patchers)]
    names = [one.attribute_name for one in patches if one.new is wrapper.__globals__["DEFAULT"]]
    return _Call((), names.count(None), [name for name in names if name])


def _read_call(wrapper: FunctionType, handler: Any, own: list[Parameter]) -> _Call | None:
    """Read the wrapper's source. Returns None if there is none, or if it builds the positional arguments in another way."""
    tree = definition(wrapper)
    if tree is None:
        return None
    body = list(ast.walk(tree))
    values = _constants(wrapper, handler)
    args, kwargs = (next((one.name for one in own if one.kind is kind), "") for kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD))
    shapes: set[tuple[tuple[str, ...], int]] = set()
    keywords: list[str] = []
    renamed: list[tuple[str, str]] = []
    names = {one.name for one in own} - {args, kwargs}
    for node in body:
        if isinstance(node, ast.Name) and node.id == args and isinstance(node.ctx, ast.Store):
            return None
        if not isinstance(node, ast.Call):
            continue
        # The function is called directly, or as in asyncio.to_thread(function, session, *args).
        at = next((i for i, one in enumerate([node.func, *node.args]) if values.get(ast.unparse(one)) is handler.__wrapped__), None)
        if at is None or at and ast.unparse(node.func).rpartition(".")[2] not in _FORWARDERS:
            continue
        texts = [ast.unparse(one) for one in node.args[at:]]
        stars = [i for i, text in enumerate(texts) if text.startswith("*")]
        if [texts[i] for i in stars] != ([f"*{args}"] if args else []):
            return None
        split = stars[0] if stars else len(texts)
        shapes.add((tuple(text if text in names else "" for text in texts[:split]), len(texts[split + 1 :])))
        for key, value in _keywords(node.keywords, values):
            if isinstance(value, ast.Name) and value.id in names:
                renamed.append((value.id, key))
            elif not (args and _mentions(value, names)):
                keywords.append(key)
    if len(shapes) != 1:
        return None
    if any(isinstance(node, ast.Call) and ast.unparse(node) == f"len({args})" for node in body):
        return _Call(*shapes.pop())  # it lets callers pass those by position
    return _Call(*shapes.pop(), [*keywords, *_stored(body, kwargs, values)], renamed)


def _constants(wrapper: FunctionType, handler: Any) -> dict[str, Any]:
    """Return what a wrapper's source can refer to, by its text: the variables of the decorator, and the attributes of ``self``."""
    code, values = wrapper.__code__, {}
    for name, cell in zip(code.co_freevars, wrapper.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # the cell is empty
            values[name] = cell.cell_contents
    if wrapper is not handler and code.co_argcount:
        values.update({f"{code.co_varnames[0]}.{name}": value for name, value in getattr(handler, "__dict__", {}).items()})
    return values


def _key(node: ast.expr, values: dict[str, Any]) -> str:
    key = node.value if isinstance(node, ast.Constant) else values.get(ast.unparse(node))
    return key if type(key) is str else ""


def _keywords(keywords: Sequence[ast.keyword], values: dict[str, Any]) -> Iterator[tuple[str, ast.expr]]:
    for one in keywords:
        yield from [(one.arg, one.value)] if one.arg else _items(one.value, values)


def _items(node: ast.expr, values: dict[str, Any]) -> Iterator[tuple[str, ast.expr]]:
    """List the keys of a dict with their expressions."""
    if isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            yield from [(_key(key, values), value)] if key else _items(value, values)
    elif type(known := values.get(ast.unparse(node))) is dict:
        yield from ((key, node) for key in known)


def _stored(body: list[ast.AST], kwargs: str, values: dict[str, Any]) -> list[str]:
    """List the keys that a wrapper adds to its ``**kwargs``. One whose value comes from there is an argument that it converts."""
    items: list[tuple[str, ast.expr]] = []
    derived = {kwargs}
    for node in body:
        if isinstance(node, (ast.Assign, ast.NamedExpr)):
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                if isinstance(target, ast.Subscript) and ast.unparse(target.value) == kwargs:
                    items.append((_key(target.slice, values), node.value))
                elif isinstance(target, ast.Name) and _mentions(node.value, derived):
                    derived.add(target.id)
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == f"{kwargs}.setdefault" and len(node.args) == 2:
            items.append((_key(node.args[0], values), node.args[1]))
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == f"{kwargs}.update":
            items += [*_keywords(node.keywords, values), *(item for one in node.args for item in _items(one, values))]
    return [key for key, value in items if not _mentions(value, derived)]


def _mentions(expression: ast.expr, names: set[str]) -> bool:
    return any(isinstance(node, ast.Name) and node.id in names for node in ast.walk(expression))
