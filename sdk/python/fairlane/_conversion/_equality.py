"""Compares a value with what its reader would get. Messages name places and types, but never the data."""

from __future__ import annotations

import contextlib
import dataclasses
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, time
from decimal import Decimal
from enum import Enum
from typing import Any, NamedTuple

from .._converters import adapter, converter, is_model
from ._annotations import has_choice
from ._encoding import encode, item_type
from ._native import native
from ._object_dict import ObjectDict


class Difference(NamedTuple):
    """Where a value changes. ``mild`` means that only its form does, as from a UUID to its string, or that a field is private."""

    path: str
    text: str
    mild: bool = False


def difference(sent: Any, got: Any) -> Difference | None:
    """Return the first difference that is not mild, or else the first mild one."""
    cls = type(sent)
    if sent is got or cls is type(got) and cls in (str, int, float) and sent == got:
        return None
    if cls is list and type(got) is list and (only := item_type(sent)) and only is item_type(got) and sent == got:
        return None
    if type(got) is ObjectDict and not isinstance(sent, dict):
        return difference(sent, got._object)
    if cls is ObjectDict and type(got) is type(getattr(sent, "_object", sent)) is not ObjectDict and encode(got, "") == sent:
        return None
    if converter(cls):
        return None if converter(type(got)) is converter(cls) and _equal(sent, got) else _changed(sent, got)
    if is_model(sent) and _model_class(sent) is _model_class(got):
        return _models(sent, got)
    if dataclasses.is_dataclass(sent) and cls is type(got):
        compared = [f for f in dataclasses.fields(sent) if f.compare]
        return _first((f".{f.name}", getattr(sent, f.name), getattr(got, f.name, None), None if f.init else True) for f in compared)
    if isinstance(sent, Mapping) and isinstance(got, Mapping) and not dataclasses.is_dataclass(sent):
        if missing := [key for key in sent if key not in got]:
            if len(sent) == len(got) and all(str(key) in got for key in sent):  # in a pydantic model
                inner = difference({str(key): one for key, one in sent.items()}, got)
                return inner or Difference("", "would arrive with strings as its keys", True)
            return Difference("", f"would lose its key {missing[0]!r}")
        return _first((f".{key}", one, got[key], None) for key, one in sent.items())
    if isinstance(sent, (list, tuple, deque)) and isinstance(got, (list, tuple, deque)) and len(sent) == len(got):
        inner = _first((f"[{i}]", *pair, None) for i, pair in enumerate(zip(sent, got, strict=True)))
        if isinstance(sent, type(got)) and (type(got) is cls or not hasattr(sent, "_fields")) or inner and not inner.mild:
            return inner
        return _changed(sent, got)._replace(mild=not (hasattr(sent, "_fields") and hasattr(got, "_fields")))
    if (builtin := native(sent)) is not sent:
        is_array = isinstance(builtin, list)  # which loses its dtype
        return difference(builtin, native(got)) or (_changed(sent, got)._replace(mild=True) if is_array and cls is not type(got) else None)
    return None if _equal(sent, native(got)) else _changed(sent, got)


def _first(parts: Iterable[tuple[str, Any, Any, bool | None]]) -> Difference | None:
    """Compare parts: a name, the two values, and whether a difference is mild, if that is already known."""
    mild = None
    for name, sent, got, is_mild in parts:
        if found := difference(sent, got):
            found = Difference(name + found.path, found.text, found.mild if is_mild is None else is_mild)
            if not found.mild:
                return found
            mild = mild or found
    return mild


def _model_class(model: Any) -> Any:
    return getattr(model, "__pydantic_generic_metadata__", {}).get("origin") or type(model)


def _models(sent: Any, got: Any) -> Difference | None:
    declared = getattr(type(sent), "model_fields", None)
    parts: list[tuple[str, Any, Any, bool | None]] = []
    for name, value in getattr(sent, "__dict__", {}).items():
        field = declared.get(name) if declared else None
        if field or declared is None:  # otherwise it is a cached property
            mild = None if not field else True if field.exclude else False if has_choice(field.annotation) else None
            parts.append((f".{name}", value, getattr(got, name, None), mild))
    for attribute, mild in (("__pydantic_extra__", None), ("__pydantic_private__", True)):
        parts.append(("", getattr(sent, attribute, None) or {}, getattr(got, attribute, None) or {}, mild))
    return _first(parts)


def _equal(sent: Any, got: Any) -> bool:
    if isinstance(sent, bool) != isinstance(got, bool) or isinstance(got, (Enum, Decimal)) and type(got) is not type(sent):
        return False
    if isinstance(sent, (date, time)):  # == is always false between time zones in an hour that repeats
        return isinstance(got, (date, time)) and sent.isoformat() == got.isoformat()
    if isinstance(sent, Decimal):
        return isinstance(got, Decimal) and (sent.is_nan() and got.is_nan() or sent == got)
    if type(sent).__eq__ is not object.__eq__:
        equal = sent == got
        if isinstance(equal, bool):
            return equal
    # The class has no equality, or compares item by item, as arrays do.
    return type(sent) is type(got) and encode(sent, "", True) == encode(got, "", True)


def _changed(sent: Any, got: Any) -> Difference:
    before, after = type(sent).__name__, type(got).__name__
    if before == after:
        return Difference("", f"would arrive as a different {after}")
    text = f"is {_a(before)}, but would arrive as {_a(after)}"
    plain = type(sent) in (str, int, float, list) or isinstance(sent, Mapping)
    if plain and got is not None and not isinstance(got, (bytes, bytearray, bool, int, float)):
        return Difference("", text, True)  # the annotation asks for this conversion
    if isinstance(sent, Sequence) and not isinstance(sent, (str, bytes)) and isinstance(got, (list, tuple)):
        return Difference("", text, len(sent) == len(got))
    if type(sent) in (dict, list) and isinstance(got, bytes):
        return Difference("", text, True)  # the annotation asks for the JSON text
    if got is None:
        return Difference("", text, type(sent) in (str, dict, list, tuple) and not sent)
    return Difference("", text, not converter(type(sent)) and _keeps_data(sent, got))


def _keeps_data(sent: Any, got: Any) -> bool:
    with contextlib.suppress(ValueError):
        if _is_record(sent) and _is_record(got):  # a producer can have its own class, or a subclass without further fields
            return _contains(encode(got, ""), encode(sent, ""))
        if encode(sent, "") == got:
            return True
    with contextlib.suppress(Exception):  # a model writes the values in an untyped field in its own way, such as a time with Z
        plain = adapter(Any).dump_python(sent, mode="json")
        return sorted(plain, key=repr) == sorted(got, key=repr) if isinstance(sent, AbstractSet) else plain == got
    return False


def _is_record(value: Any) -> bool:
    return hasattr(value, "model_dump") or is_model(value) or dataclasses.is_dataclass(value)


def _contains(whole: Any, part: Any) -> bool:
    """Report whether two JSON values are equal, except for further keys in the first."""
    if isinstance(whole, dict) and isinstance(part, dict):
        return all(key in whole and _contains(whole[key], one) for key, one in part.items())
    if isinstance(whole, list) and isinstance(part, list):
        return len(whole) == len(part) and all(map(_contains, whole, part))
    return whole == part


def _a(name: str) -> str:
    return {"NoneType": "None", "bytes": "bytes"}.get(name) or f"{'an' if name[0] in 'aeioAEIO' else 'a'} {name}"
