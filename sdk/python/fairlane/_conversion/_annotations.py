"""Reads type annotations: aliases, generics and the fields of classes."""

from __future__ import annotations

import dataclasses
import types
import typing
from collections.abc import Mapping
from typing import Any, NamedTuple, TypeVar

from .._converters import by_identity
from ._hints import own_annotations, resolve

NoneType = type(None)
UNIONS = (typing.Union, types.UnionType)


class Form(NamedTuple):
    """An annotation without its wrappers. ``origin`` is ``list`` for ``list[int]``, and the class itself for a plain class."""

    annotation: Any
    origin: Any
    arguments: tuple[Any, ...]


@by_identity
def form(annotation: Any) -> Form:
    """Unwrap Annotated, NewType and type aliases. Whatever says nothing about a value has the origin Any."""
    origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if origin is typing.Annotated or _marker(annotation) in ("Final", "Required", "NotRequired", "ReadOnly"):
        return form(arguments[0] if arguments else Any)
    if hasattr(origin, "__supertype__"):
        return form(origin.__supertype__)
    if type(origin).__name__ == "TypeAliasType":
        return form(_substitute(origin.__value__, dict(zip(origin.__type_params__, arguments, strict=False))))
    if origin is object or isinstance(origin, TypeVar):
        return Form(Any, Any, ())
    return Form(annotation, NoneType if origin is None else origin, arguments)


def _marker(annotation: Any) -> str:
    """Name a special form, which can come from typing or from typing_extensions."""
    return getattr(typing.get_origin(annotation), "_name", "")


def admits(annotation: Any, cls: type) -> bool:
    """Report whether the annotation is ``cls``, a union with it, or says nothing."""
    _, origin, arguments = form(annotation)
    return origin is cls or origin is Any or origin in UNIONS and any(admits(one, cls) for one in arguments)


def has_choice(annotation: Any) -> bool:
    """Report whether the annotation contains a union of several types other than None."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    return origin in UNIONS and len(arguments) - (NoneType in arguments) > 1 or any(map(has_choice, arguments))


class Fields(NamedTuple):
    """The fields that the constructor of a dataclass, TypedDict or NamedTuple takes."""

    types: dict[str, Any]
    required: frozenset[str]


@by_identity
def fields(annotation: Any) -> Fields | None:
    """Return the fields of a class, with its type arguments filled in, or None if it is not a class with fields."""
    _, cls, arguments = form(annotation)
    if dataclasses.is_dataclass(cls):
        declared = [f for f in dataclasses.fields(cls) if f.init]
        names = [f.name for f in declared]
        required = [f.name for f in declared if f.default is dataclasses.MISSING and f.default_factory is dataclasses.MISSING]
    elif isinstance(cls, type) and hasattr(cls, "__required_keys__"):
        # With postponed annotations, __required_keys__ does not reflect NotRequired.
        marked, _ = resolve(cls)
        names = list(marked)
        required = [name for name in vars(cls)["__required_keys__"] if _marker(marked[name]) != "NotRequired"]
    elif isinstance(cls, type) and issubclass(cls, tuple) and hasattr(cls, "_fields"):
        names = list(typing.cast(Any, cls)._fields)
        required = [name for name in names if name not in typing.cast(Any, cls)._field_defaults]
    else:
        return None
    hints, _ = resolve(cls, names)
    own = own_annotations(typing.cast(type, cls))
    for base in vars(cls).get("__orig_bases__", ()):
        if inherited := fields(base):
            hints.update({name: kind for name, kind in inherited.types.items() if name not in own})
    bound = dict(zip(getattr(cls, "__parameters__", ()), arguments, strict=False))
    return Fields({name: _substitute(hints.get(name, Any), bound) for name in names}, frozenset(required))


def _substitute(annotation: Any, bound: Mapping[Any, Any]) -> Any:
    if isinstance(annotation, TypeVar):
        return bound.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ()) if bound and typing.get_origin(annotation) else ()
    return annotation[tuple(bound.get(one, one) for one in variables)] if variables else annotation
