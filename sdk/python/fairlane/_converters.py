"""Conversions for types that the SDK does not know: those that users register, and pydantic's."""

from __future__ import annotations

import functools
import importlib
import inspect
import json
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from ._conversion._native import native
from ._conversion._object_dict import ObjectDict
from ._errors import InvalidArgument

T = TypeVar("T")

_CACHED = 4096  # annotations


class Converter(NamedTuple):
    """The two functions that were registered for a class."""

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


_registered: dict[type, Converter] = {}


def register_converter(cls: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T]) -> None:
    """Send values of a class and its subclasses in a form that JSON has: ``register_converter(Path, str, Path)``.

    ``decode`` is called wherever an annotation names the class. Register converters in a module that producers and
    workers both import, such as the one that defines the tasks.
    """
    if not isinstance(cls, type) or cls in (object, type(None), bool, int, float, str, list, dict):
        raise InvalidArgument(f"cannot register a converter for {cls!r}; expected a class that JSON does not have, such as set or Path")
    if not callable(encode) or not callable(decode):
        raise InvalidArgument("a converter needs two functions, as in register_converter(Path, str, Path)")
    _registered[cls] = Converter(encode, decode)


def converter(cls: type) -> Converter | None:
    """Return the converter for a class or its nearest base class."""
    return next((_registered[base] for base in cls.__mro__ if base in _registered), None) if _registered else None


def by_identity(function: Callable[[Any], T]) -> Callable[[Any], T]:
    """Cache a function of an annotation. Equality will not do: some are unhashable, and the order in a union matters."""
    cache: dict[int, tuple[Any, T]] = {}

    @functools.wraps(function)
    def cached(annotation: Any) -> T:
        entry = cache.get(id(annotation))
        if entry is None:
            if len(cache) >= _CACHED:
                cache.clear()
            entry = cache[id(annotation)] = annotation, function(annotation)
        return entry[1]

    return cached


@by_identity
def adapter(annotation: Any) -> Any:
    """Return pydantic's TypeAdapter, or None if pydantic 2 is not installed or does not support the annotation."""
    try:
        return importlib.import_module("pydantic").TypeAdapter(annotation)
    except Exception:
        return None


def is_model(value: Any) -> bool:
    """Report whether a class or an instance is a model of pydantic 2 or 1."""
    return type(value) is not ObjectDict and (hasattr(value, "model_validate") or hasattr(value, "parse_obj"))


def dump_model(model: Any, *, by_name: bool) -> Any:
    """Serialize a model with its aliases, or else so that pydantic can read it back."""
    if not hasattr(model, "model_dump"):
        return json.loads(model.json(by_alias=not by_name))
    options = {"by_alias": False, "round_trip": True} if by_name else {"by_alias": True}
    if any(getattr(model, "__pydantic_generic_metadata__", {}).values()):
        options["warnings"] = False  # a library can leave the type argument out, as openai does for parsed completions
    try:
        return model.model_dump(mode="json", **options)
    except (TypeError, ValueError):
        if "fallback" not in inspect.signature(model.model_dump).parameters:  # since pydantic 2.11
            raise
    return model.model_dump(mode="json", fallback=_for_pydantic, **options)


def _for_pydantic(value: Any) -> Any:
    if (builtin := native(value)) is value:
        raise InvalidArgument(f"a model has a {type(value).__name__}, which JSON cannot represent; give its field a serializer")
    return builtin


def load_model(cls: Any, value: Any) -> Any:
    """Validate a model, from aliases or from field names."""
    if not hasattr(cls, "model_validate"):
        return cls.parse_obj(value)
    try:
        return cls.model_validate(value, **_by_name(cls))
    except ValueError:
        # Strict fields accept a time as a string, or a tuple as a list, only from JSON.
        if not hasattr(cls, "model_validate_json") or cls.model_config.get("table"):  # SQLModel does not validate a table from JSON
            raise
    return cls.model_validate_json(json.dumps(value), **_by_name(cls))


@by_identity
def _by_name(cls: Any) -> dict[str, bool]:
    return {"by_name": True} if "by_name" in inspect.signature(cls.model_validate).parameters else {}  # since pydantic 2.11
