"""Describes the classes in a value, so that it can be rebuilt from its JSON without an annotation.

A shape is None for JSON's own types, or one of these lists:

    ["class", NAME]                          read as if it were annotated with the class
    ["fields", NAME, {FIELD: SHAPE}]         a model or a dataclass that is built without validation
    ["list", SHAPES], also tuple and so on   the last shape applies to the remaining items
    ["dict", {KEY: SHAPE}, KEYS]             KEYS is an optional shape with the original keys
    ["pairs", SHAPE]                         a dict whose keys are not strings
    ["datetime"], also float and so on       a scalar that results cannot have
    ["own", JSON, SHAPE]                     a part that the value's JSON lacks
"""

from __future__ import annotations

import contextlib
import dataclasses
import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from .._converters import converter, is_model
from ._classes import Classes
from ._decoding import Reader
from ._encoding import encode
from ._equality import _model_class, difference
from ._object_dict import ObjectDict

Shape = list[Any] | None

_COLLECTIONS: dict[str, Any] = {cls.__name__: cls for cls in (list, tuple, set, frozenset, deque)}
_SCALARS: dict[str, tuple[type, Callable[[Any], Any], Callable[[Any], Any]]] = {
    "float": (float, str, float),
    "complex": (complex, str, complex),
    "datetime": (datetime, datetime.isoformat, datetime.fromisoformat),
    "timedelta": (timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds)),
    "path": (Path, str, Path),
}


def is_record(value: Any) -> bool:
    """Report whether a value is an object with named fields."""
    return not isinstance(value, type) and (is_model(value) or dataclasses.is_dataclass(value) or type(value) is SimpleNamespace)


def fields_of(record: Any) -> dict[str, Any]:
    """Return a record's fields, without those that a model excludes from its JSON."""
    if dataclasses.is_dataclass(record):
        return {one.name: getattr(record, one.name) for one in dataclasses.fields(record)}
    declared = getattr(type(record), "model_fields", None)
    own = {name: one for name, one in vars(record).items() if declared is None or name in declared and not declared[name].exclude}
    return {**own, **(getattr(record, "__pydantic_extra__", None) or {})}


def _is_json(value: Any) -> bool:
    return value is None or type(value) in (str, int, bool) or type(value) is float and math.isfinite(value)


def _collection(value: Any) -> str:
    return next((name for name, cls in _COLLECTIONS.items() if isinstance(value, cls)), "")


def alias_keys(cls: Any) -> dict[str, str]:
    """Return the JSON keys of a model's fields that have an alias."""
    return {name: one.serialization_alias for name, one in getattr(cls, "model_fields", {}).items() if one.serialization_alias}


def flatten(value: Any) -> Any:
    """Convert a value to JSON's types, including parts that only a shape can restore. Raises ValueError."""
    with contextlib.suppress(ValueError, TypeError):
        return encode(value, "value")
    if isinstance(value, Iterator):
        raise ValueError("an iterator cannot be saved")
    if is_record(value):
        return flatten(fields_of(value))
    if isinstance(value, Mapping):
        has_names = all(type(key) is str for key in value)
        return {key: flatten(one) for key, one in value.items()} if has_names else flatten(list(value.items()))
    if _collection(value):
        return [flatten(one) for one in value]
    for cls, write, _ in _SCALARS.values():
        if isinstance(value, cls):
            return write(value)
    return encode(value, "value", extended=True)


def describe(value: Any, plain: Any, classes: Classes) -> Shape:
    """Return the shape that rebuilds ``value`` from ``plain``, as far as that is possible."""
    with contextlib.suppress(LookupError, ValueError):
        return _describe(value, plain, classes)
    with contextlib.suppress(LookupError, ValueError):
        own = flatten(value)
        if is_record(value) and own == plain:
            own = flatten(fields_of(value))
        return ["own", own, _describe(value, own, classes)]
    return ["class", classes.name(type(value))]


def _describe(value: Any, plain: Any, classes: Classes) -> Shape:
    """Raise LookupError if ``plain`` does not have the structure of ``value``."""
    if isinstance(value, ObjectDict):
        return getattr(value, "_shape", None)
    if _is_json(value):
        if value != plain:
            raise LookupError
        return None
    cls = _model_class(value)
    if converter(cls) or cls is not dict and cls not in _COLLECTIONS.values():
        with contextlib.suppress(Exception):  # a validator can raise anything
            read = Reader().read(plain, cls, "value")
            if isinstance(read, cls) and not difference(value, read):
                return ["class", classes.name(cls)]
    if is_record(value) and isinstance(plain, dict):
        keys = {name: key for name, key in alias_keys(cls).items() if key in plain}
        shapes = {name: describe(one, plain[keys.get(name, name)], classes) for name, one in fields_of(value).items()}
        return ["fields", classes.name(cls), {name: shape for name, shape in shapes.items() if shape}]
    if isinstance(value, Mapping) and isinstance(plain, list):
        return ["pairs", _describe(list(value.items()), plain, classes)]
    if isinstance(value, Mapping) and isinstance(plain, dict) and len(value) == len(plain):
        shapes = {key: shape for key, (_, one) in zip(plain, value.items(), strict=True) if (shape := describe(one, plain[key], classes))}
        if list(value) != list(plain):
            names = flatten(list(value))
            return ["dict", shapes, ["own", names, describe(list(value), names, classes)]]
        return ["dict", shapes] if shapes else None
    if _collection(value) and isinstance(plain, list) and len(value) == len(plain):
        items = [describe(*pair, classes) for pair in zip(value, plain, strict=True)]
        while len(items) > 1 and items[-1] == items[-2]:
            items.pop()
        return [_collection(value), items] if any(items) or not isinstance(value, list) else None
    for name, (kind, write, _) in _SCALARS.items():
        if isinstance(value, kind) and write(value) == plain:
            return [name]
    if encode(value, "value", lenient=True) == plain:  # such as an array, which arrives as a list
        return None
    raise LookupError


def item_shape(shape: list[Any], index: int) -> Shape:
    """Return the shape of one item of a collection."""
    return shape[1][min(index, len(shape[1]) - 1)] if shape[0] in _COLLECTIONS and shape[1] else None


def rebuild(plain: Any, shape: Shape, classes: Classes) -> Any:
    """Restore a value. A part whose class is not loaded, or has changed, remains JSON whose keys are also attributes."""
    if not shape:
        return plain
    try:
        return _rebuild(plain, shape, classes)
    except Exception:
        return with_attributes(plain, shape)


def _rebuild(plain: Any, shape: list[Any], classes: Classes) -> Any:
    kind = shape[0]
    if kind == "own":
        return rebuild(shape[1], shape[2], classes)
    if kind == "pairs":
        return dict(rebuild(plain, shape[1], classes))
    if kind == "dict":
        keys = rebuild(None, shape[2], classes) if len(shape) > 2 else plain
        return dict(zip(keys, (rebuild(one, shape[1].get(key), classes) for key, one in plain.items()), strict=True))
    if kind in _COLLECTIONS:
        return _COLLECTIONS[kind](rebuild(one, item_shape(shape, index), classes) for index, one in enumerate(plain))
    if kind in _SCALARS:
        return _SCALARS[kind][2](plain)
    cls = classes.find(shape[1])
    if kind == "class":
        return Reader().read(plain, cls, "value") if cls else with_attributes(plain, shape)
    names = {key: name for name, key in alias_keys(cls).items()}
    fields: Any = {names.get(key, key): rebuild(one, shape[2].get(names.get(key, key)), classes) for key, one in plain.items()}
    return _construct(cls, fields) if cls else ObjectDict.of(plain, SimpleNamespace(**fields), shape)


def _construct(cls: Any, fields: dict[str, Any]) -> Any:
    if is_model(cls):
        model = (getattr(cls, "model_construct", None) or cls.construct)(**fields)
        vars(model).update({name: one for name, one in fields.items() if name in vars(model)})  # an override can convert them
        return model
    if not dataclasses.is_dataclass(cls):
        return SimpleNamespace(**fields)
    record = object.__new__(cls)  # pyright: ignore[reportArgumentType]
    for name, one in fields.items():
        object.__setattr__(record, name, one)
    return record


def with_attributes(plain: Any, shape: Shape = None) -> Any:
    """Let the keys of the objects in some JSON be read as attributes too."""
    if isinstance(plain, dict):
        return ObjectDict.of(plain, SimpleNamespace(**{key: with_attributes(one) for key, one in plain.items()}), shape)
    return [with_attributes(one) for one in plain] if isinstance(plain, list) else plain
