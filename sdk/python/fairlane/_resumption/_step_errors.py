"""Converts the exception of a step to JSON and back, without pickle, imports or its class's ``__init__``."""

from __future__ import annotations

import contextlib
import json
import sys
import types
from typing import Any

from .._conversion._classes import STAND_IN, Classes, class_name, loaded_classes
from .._conversion._shapes import describe, flatten, rebuild
from .._groups import members
from ._responses import Headers, dump_response, load_response, public_headers

MAX_ERROR = 16 << 10  # bytes
DELIVERED = "_fairlane_steps"  # an exception's attribute with the attempt and the numbers under which steps have saved it
_MAX_NAMESAKES = 256  # local classes of one name that a replayed error matches
# The characters of one field and the depth of linked exceptions, which shrink until the error fits.
_LIMITS = ((MAX_ERROR, 4), (7000, 3), (3000, 3), (1000, 2), (200, 1), (50, 0))
_VALIDATION_ERROR = "pydantic_core._pydantic_core:ValidationError"


def dump(error: BaseException, classes: Classes) -> bytes:
    """Encode an exception in at most MAX_ERROR bytes."""
    for limit, depth in _LIMITS:
        with contextlib.suppress(Exception):
            data = json.dumps(_dump(error, limit, depth, classes), separators=(",", ":")).encode()
            if len(data) <= MAX_ERROR:
                return data
    return json.dumps({"classes": _class_names(error), "message": _text(error)[:500]}).encode()


def _class_names(error: BaseException) -> list[str]:
    return list(dict.fromkeys(class_name(cls) for cls in type(error).__mro__ if issubclass(cls, Exception) and cls is not Exception))


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return ""


def _dump(error: Any, limit: int, depth: int, classes: Classes) -> dict[str, Any]:
    saved: dict[str, Any] = {"classes": _class_names(error), "message": _text(error)[:limit]}
    saved["fields"] = {name: _dump_field(name, one, limit, depth, classes) for name, one in _fields(error).items()}
    if group := members(error):
        kept = group if depth else {type(one): one for one in group}.values()  # the same except* clauses still match
        saved["group"] = [error.message[:limit], [_dump(one, limit, depth, classes) for one in kept]]
    else:
        saved["args"] = [_dump_field("", one, limit, depth, classes) for one in error.args]
    if depth and isinstance(error.__cause__, Exception):
        saved["cause"] = _dump(error.__cause__, limit, depth - 1, classes)
    if _VALIDATION_ERROR in saved["classes"]:
        lines = json.loads(error.json(include_url=False))[: limit // 10]
        saved["validation"] = [error.title, [one if len(str(one["input"])) <= limit else {**one, "input": "..."} for one in lines]]
    return saved


def _fields(error: BaseException) -> dict[str, Any]:
    """Return the attributes, including slots and those of built-in classes, such as errno."""
    slots = {name for cls in type(error).__mro__ for name, one in vars(cls).items() if isinstance(one, types.MemberDescriptorType)}
    slots -= {"message", "exceptions"} if members(error) else {"obj"} if isinstance(error, AttributeError) else set[str]()
    fields = {name: getattr(error, name, None) for name in sorted(slots) if not name.startswith("__")}
    if isinstance(error, OSError):  # it prints a filename that was set to None
        fields = {name: one for name, one in fields.items() if one is not None}
    return {**fields, **{name: one for name, one in vars(error).items() if name != DELIVERED}}


def _dump_field(name: str, value: Any, limit: int, depth: int, classes: Classes) -> Any:
    """Return a scalar, or an object whose one key says what it holds. Whatever cannot be saved becomes None."""
    if value is None or type(value) in (str, int, bool):
        return value[:limit] if isinstance(value, str) else value
    with contextlib.suppress(Exception):
        if isinstance(value, Exception):
            return {"error": _dump(value, limit, depth - 1, classes)} if depth else None
        if hasattr(value, "headers"):  # a response, a request or a client
            return {"response": dump_response(value, limit)}
        if name.strip("_") in ("request", "request_headers"):
            return None
        if name.endswith(("headers", "hdrs")):
            return {"headers": public_headers(value)}
        plain = flatten(value)
        if len(json.dumps(plain)) <= limit:
            return {"value": [plain, describe(value, plain, classes)]}
    return None


def _load_field(saved: Any, classes: Classes) -> Any:
    match saved:
        case {"error": error}:
            return load(error, classes)
        case {"response": response}:
            return load_response(*response)
        case {"headers": headers}:
            return Headers(headers)
        case {"value": [plain, shape]}:
            return rebuild(plain, shape, classes)
        case _:
            return saved


def load(saved: dict[str, Any], classes: Classes) -> Exception:
    """Restore an exception. If its class is not loaded or cannot be instantiated, it gets a stand-in with the same bases."""
    with contextlib.suppress(Exception):
        if "validation" in saved:
            return _validation_error(*saved["validation"])
    names, text = saved.get("classes") or ["builtins:Exception"], saved.get("message", "")
    found = [loaded_classes(name, Exception)[-_MAX_NAMESAKES:] for name in names]
    exact = None
    with contextlib.suppress(Exception):
        (cls,) = found[0]
        exact = _instance(cls, saved, classes)
        if _text(exact) == text:
            return exact
    module, _, qualified = names[0].partition(":")
    namespace = {"__module__": module, "__qualname__": qualified, "__str__": lambda _: text, STAND_IN: True}
    for start in range(len(found) + 1):
        with contextlib.suppress(Exception):
            bases = dict.fromkeys([*(cls for namesakes in found[start:] for cls in namesakes), Exception])
            return _instance(type(qualified.rpartition(".")[2], tuple(bases), namespace), saved, classes)
        if exact is not None:  # its class allows no subclass, and matters more than its text
            return exact
    return Exception(text)


def _instance(cls: Any, saved: dict[str, Any], classes: Classes) -> Exception:
    base = cls
    if "group" in saved:
        base = next(one for one in cls.__mro__ if one.__name__ == "BaseExceptionGroup")
        args = saved["group"][0], [load(one, classes) for one in saved["group"][1]]
        error = base.__new__(cls, *args)
    else:
        while not isinstance(vars(base).get("__new__"), types.BuiltinFunctionType):
            base = base.__base__
        args = tuple(_load_field(one, classes) for one in saved.get("args", [saved.get("message", "")]))
        error = base.__new__(cls)
    fields = {"args": args, **{name: _load_field(one, classes) for name, one in saved.get("fields", {}).items()}}
    if "cause" in saved:
        fields["__cause__"] = load(saved["cause"], classes)
    for name, value in fields.items():
        with contextlib.suppress(AttributeError, TypeError):  # it is read-only
            BaseException.__setattr__(error, name, value)
    return error


def _validation_error(title: str, lines: list[dict[str, Any]]) -> Exception:
    """Restore pydantic's ValidationError, whose state is not in attributes."""
    core = sys.modules["pydantic_core"]
    for line in lines:
        line["loc"] = tuple(line["loc"])
        try:
            is_standard = core.ValidationError.from_exception_data(title, [line]).errors()[0]["msg"] == line["msg"]
        except (KeyError, TypeError):
            is_standard = False
        if not is_standard:
            line["type"] = core.PydanticCustomError(line["type"], line["msg"], line.get("ctx"))
    return core.ValidationError.from_exception_data(title, lines)
