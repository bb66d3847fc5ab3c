"""Decides which parameter of a handler receives the Run.

Release fc34218 passed it to every second parameter, and 246fb86 only to one that asks for it. Where neither an annotation
nor the name ``run`` decides, the handler's code and the parameter's name tell which of the two a program was written for.
"""

from __future__ import annotations

import contextlib
import dis
import functools
import inspect
import re
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from inspect import Parameter
from types import CodeType
from typing import Any, NamedTuple

from .._run import Run
from ._annotations import UNIONS, NoneType, form
from ._hints import function_of
from ._parameters import Supplied, parameters_of

POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD, Parameter.VAR_POSITIONAL)

_ALL_ATTRIBUTES = {"job", *(name for name in dir(Run) if not name.startswith("_"))}
# Using only these asks for the Run under any name. The list must not grow with Run: in a released program, model.save() and
# config.devices do not ask for it.
_RUN_ATTRIBUTES = {
    *("affinity", "attempt", "check", "cost", "drain", "fence", "fire_time", "id", "job", "labels", "last_attempt", "limited_by"),
    *("memory", "needs", "origin", "prerequisites", "progress", "queue", "results", "set_cost", "set_output_interval", "stopped"),
    *("user", "will_retry", "write"),
}
_RUN_NAME = re.compile(r"_+|_*((\w+_)?ctx|(job_|task_|fairlane_|fl_)?run|(job|task|run)_context)_*|_+context")
_DOUBTFUL_NAME = re.compile(r"_*(context|job|task|attempt|handle|r|c)_*")
# The instructions that follow a variable in x["key"], for y in x, y in x, f(**x) and x or {}.
_AS_CONTAINER = re.compile(
    r"LOAD_CONST BINARY_|GET_ITER|CONTAINS_OP|DICT_|(JUMP_IF_TRUE_OR_POP|COPY (TO_BOOL )?\w+_TRUE (NOT_TAKEN )?POP_TOP) BUILD_(MAP|LIST)"
)
_REMEDY = "Annotate it as {0}: Run if it is meant for the Run, and otherwise with the type of its argument"
_NO_VALUE = "{0} receives the Run, because the job has no value for it. " + _REMEDY
_KEEPS_DEFAULT = "{0} keeps its default and does not receive the Run. " + _REMEDY


class Receiver(NamedTuple):
    """The parameter that receives the Run. ``name`` is empty if there is none."""

    name: str = ""
    unless_passed: bool = False  # it is also an argument, and receives the Run only from a job that has no value for it
    guessed: bool = False  # nothing but its position suggests that it wants the Run
    doubt: str = ""  # a warning for a job that passes only the first argument


def is_async(handler: Any) -> bool:
    """Report whether a handler is an ``async def`` function, or a method, partial or callable object with one."""
    if isinstance(handler, functools.partial):
        return is_async(handler.func)
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(type(handler).__call__)


def receiver(parameters: Sequence[Parameter], hints: Mapping[str, Any], handler: Callable[..., Any] | None) -> Receiver:
    """Choose among a handler's parameters. ``hints`` has their annotations."""
    for one in parameters:
        if one.kind is not Parameter.VAR_KEYWORD and any(map(_is_run, _members(hints.get(one.name)))):
            return Receiver(one.name)
    places = [one for one in parameters if one.kind in POSITIONAL]
    if len(places) < 2 or isinstance(places[1], Supplied):
        return Receiver()
    second = places[1]
    members = _members(hints.get(second.name, Any))
    if members and all(map(_is_own_protocol, members)):
        return Receiver(second.name)
    if members != [Any]:
        return Receiver()
    if second.name == "run":
        return Receiver(second.name)
    if len(places) > 2:
        return Receiver()
    return _infer(second, handler) if second.name in hints or second.default is not second.empty else _bare(second, handler)


def _bare(parameter: Parameter, handler: Callable[..., Any] | None) -> Receiver:
    """Judge a last parameter without an annotation or a default: ``def f(args, ctx)`` and ``def add(x, y)`` look the same."""
    name = parameter.name
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return Receiver(name)
    attributes = uses(handler, name) - {"", "="}
    certain = _RUN_NAME.fullmatch(name) or attributes and attributes <= _RUN_ATTRIBUTES or _decorates_run_handler(handler)
    return Receiver(name, unless_passed=True, doubt="" if certain else _NO_VALUE.format(name))


def _infer(parameter: Parameter, handler: Callable[..., Any] | None) -> Receiver:
    """Judge a last parameter such as ``ctx=None``, ``limit=None`` or ``value: Any``."""
    name, default = parameter.name, parameter.default
    used = uses(handler, name)
    attributes = used - {"", "="}
    if attributes - _ALL_ATTRIBUTES or type(default) in (bool, int, float, str, bytes, list, tuple, dict):
        return Receiver()
    named = _RUN_NAME.fullmatch(name)
    unset = default is None or default is parameter.empty
    if attributes - _RUN_ATTRIBUTES and not (named and unset or isinstance(default, Run)):
        doubtful = named or _DOUBTFUL_NAME.fullmatch(name) or attributes & _RUN_ATTRIBUTES
        return Receiver(doubt=_KEEPS_DEFAULT.format(name) if doubtful else "")
    # In out=sys.stdout or out = out or sys.stdout, write is not the Run's.
    used_as_run = attributes and "=" not in used and unset
    certain = used_as_run or isinstance(default, Run) or "" in used and _decorates_run_handler(handler)
    if parameter.kind is Parameter.VAR_POSITIONAL:
        return Receiver(name if certain else "")
    if certain or named and (default is parameter.empty or not used):
        return Receiver(name, unless_passed=True)
    if named or default is parameter.empty:
        return Receiver(name, True, not named, _NO_VALUE.format(name))
    return Receiver(doubt=_KEEPS_DEFAULT.format(name) if _DOUBTFUL_NAME.fullmatch(name) else "")


def uses(handler: Callable[..., Any] | None, name: str) -> set[str]:
    """List the attributes that a handler reads from a variable. "[]" is use as a container, "=" an assignment, and "" any other use."""
    code = getattr(function_of(handler), "__code__", None)
    return set(_uses(code, name)) if code else {""}


def _uses(code: CodeType, name: str) -> Iterator[str]:
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    for at, step in enumerate(steps):
        # Since Python 3.13, one instruction can combine two, as STORE_FAST_LOAD_FAST does.
        verbs = re.findall(r"(LOAD|STORE)_(?:FAST|DEREF)", step.opname)
        variables = step.argval if len(verbs) > 1 else [step.argval]
        for place, (verb, variable) in enumerate(zip(verbs, variables, strict=False), 1):
            if variable == name:
                yield "=" if verb == "STORE" else _use(steps[at + 1 : at + 7]) if place == len(verbs) else ""
    for inner in code.co_consts:
        if isinstance(inner, CodeType) and name in inner.co_freevars:
            yield from _uses(inner, name)


def _use(following: Sequence[dis.Instruction]) -> str:
    if following[0].opname in ("LOAD_ATTR", "LOAD_METHOD") and not following[0].argval.startswith("_"):
        return following[0].argval
    return "[]" if _AS_CONTAINER.match(" ".join(step.opname for step in following)) else ""


def _decorates_run_handler(handler: Callable[..., Any] | None, depth: int = 8) -> bool:
    """Report whether a wrapper holds a function whose second parameter is for the Run."""
    for cell in getattr(function_of(handler), "__closure__", None) or ():
        with contextlib.suppress(ValueError, IndexError):  # the cell is empty, or the function has no second parameter
            if inspect.isfunction(inner := cell.cell_contents) or inspect.ismethod(inner):
                second = parameters_of(inner)[1]
                if _RUN_NAME.fullmatch(second.name) or re.search(r"\bRun\b", str(second.annotation)):
                    return True
                used = uses(inner, second.name) - {""}
                if used <= _RUN_ATTRIBUTES and (used or depth and _decorates_run_handler(inner, depth - 1)):
                    return True
    return False


def _members(annotation: Any) -> list[Any]:
    """List the classes that an annotation allows, except None."""
    _, origin, arguments = form(annotation)
    if origin in UNIONS:
        return [member for one in arguments for member in _members(one)]
    return [] if origin is NoneType else [origin]


def _is_run(cls: Any) -> bool:
    return isinstance(cls, type) and issubclass(cls, Run)


def _is_own_protocol(cls: Any) -> bool:
    """Report whether a class is one of the application's own protocols, which a handler can use for its Run."""
    own = getattr(cls, "__module__", "") not in (typing.__name__, "typing_extensions", "collections.abc")
    return own and bool(getattr(cls, "_is_protocol", False))
