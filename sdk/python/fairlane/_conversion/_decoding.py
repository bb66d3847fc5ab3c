"""JSON to the types of annotations. pydantic, if it is installed, reads the types that this module does not know."""

from __future__ import annotations

import base64
import contextlib
import json
import math
import re
import typing
import uuid
from collections import abc
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any

from .._converters import adapter, converter, is_model, load_model
from .._errors import InvalidArgument
from ._annotations import UNIONS, Fields, NoneType, fields, form
from ._encoding import encode, item_type
from ._native import is_scalar_type, native
from ._plain import are_plain

_EXPECTED: dict[type, str] = {
    bool: "true or false",
    str: "a string",
    list: "a list",
    dict: "an object",
    bytes: "base64",
    datetime: "a time with a UTC offset, such as 2027-01-31T09:00:00+01:00",
}
_TEXTS = (datetime, date, time, bytes, bytearray, uuid.UUID, Decimal)
_MANY = 4  # items, from which checking them together is faster than reading each
_LISTS = (list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable)
_OBJECTS = (dict, abc.Mapping, abc.MutableMapping)


def parse(text: str | bytes, where: str) -> Any:
    """Parse JSON. ``where`` names the value in errors."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InvalidArgument(f"{where} is not valid JSON: {error}") from None


class Reader:
    """Decodes one value, and records where its JSON and its annotation did not match exactly."""

    def __init__(self) -> None:
        self.ignored = 0  # keys that the annotation does not have, as a newer producer can send
        self.defaulted = 0  # fields that the JSON does not have
        self.ambiguous = False  # several members of a union matched
        # Without this, nested unions would take exponential time.
        self._unions: dict[tuple[int, int], tuple[Any, Reader] | str] = {}

    def read(self, value: Any, annotation: Any, where: str) -> Any:
        """Convert parsed JSON to the annotated type, or raise a ValueError."""
        kind, origin, arguments = form(annotation)
        if origin is Any or origin is type(value) and not arguments:
            return value
        if origin is NoneType:
            return None  # a handler that declares no result may have returned one
        if origin in UNIONS:
            return self._union(value, arguments, where)
        if origin is typing.Literal:
            return _choice(value, arguments, where)
        if isinstance(origin, type):
            return self._class(value, annotation, where)
        return _by_pydantic(value, kind, where)

    def _class(self, value: Any, annotation: Any, where: str) -> Any:
        kind, cls, arguments = form(annotation)
        if cls in (bool, int, float, str):
            return _scalar(value, cls, where)
        if registered := converter(cls):
            if issubclass(cls, (abc.Set, abc.Sequence)) and len(arguments) == 1:
                value = self._list(value, arguments[0], where)
            try:
                return registered.decode(value)
            except Exception as error:
                raise InvalidArgument(f"the converter for {cls.__name__} cannot read {where}: {error!r}") from error
        if cls in _LISTS:
            return self._list(value, arguments[0] if arguments else Any, where)
        if cls in _TEXTS:
            return _text(value, cls, where)
        if is_model(cls):
            model = load_model(cls, value)
            if isinstance(value, dict):
                given = model.model_fields_set if hasattr(model, "model_fields_set") else getattr(model, "__fields_set__", value)
                self.ignored += 0 if {"root", "__root__"} & set(given) else max(len(value) - len(given), 0)
                self.defaulted += len(set(getattr(model, "__dict__", ())) - set(given))
            return model
        if issubclass(cls, Enum):
            try:
                return cls(value)
            except ValueError:
                return _choice(value, tuple(cls), where)
        if declared := fields(kind):
            return self._fields(value, declared, cls, where)
        if is_scalar_type(cls):
            return _numpy(value, cls, where)
        if cls is tuple:
            return self._tuple(value, arguments, where)
        if issubclass(cls, abc.Mapping):
            keys, values = arguments if len(arguments) == 2 else (Any, Any)
            if cls in _OBJECTS and form(keys).origin in (str, Any, typing.Literal) or not adapter(annotation):
                return {key: self.read(one, values, f"{where}.{key}") for key, one in _scalar(value, dict, where).items()}
        elif issubclass(cls, abc.Sequence) and arguments and not adapter(annotation):
            return self._list(value, arguments[0], where)
        return _by_pydantic(value, annotation, where)

    def _list(self, value: Any, items: Any, where: str) -> list[Any]:
        if form(items).origin in (Any, item_type(_scalar(value, list, where))):
            return value
        if len(value) >= _MANY and are_plain(value, items):
            return value
        return [self.read(one, items, f"{where}[{i}]") for i, one in enumerate(value)]

    def _tuple(self, value: Any, kinds: tuple[Any, ...], where: str) -> tuple[Any, ...]:
        if kinds in ((), ((),)) or kinds[-1] is Ellipsis:
            return tuple(self._list(value, kinds[0] if len(kinds) == 2 else Any, where))
        if len(_scalar(value, list, where)) != len(kinds):
            raise _expected(where, f"a list of {len(kinds)}", value)
        return tuple(self.read(one, kind, f"{where}[{i}]") for i, (one, kind) in enumerate(zip(value, kinds, strict=True)))

    def _fields(self, value: Any, declared: Fields, cls: type, where: str) -> Any:
        if issubclass(cls, tuple) and not isinstance(value, dict):
            if len(_scalar(value, list, where)) > len(declared.types):
                raise _expected(where, f"a list of {len(declared.types)}", value)
            value = dict(zip(declared.types, value, strict=False))
        if not declared.required <= _scalar(value, dict, where).keys():
            missing = [name for name in declared.types if name in declared.required and name not in value]
            raise InvalidArgument(f"{where} is missing {', '.join(missing)}; it has {', '.join(value)[:200] or 'no fields'}")
        known = {name: self.read(value[name], kind, f"{where}.{name}") for name, kind in declared.types.items() if name in value}
        self.ignored += len(value) - len(known)
        self.defaulted += len(declared.types) - len(known)
        return cls(**known)

    def _union(self, value: Any, members: tuple[Any, ...], where: str) -> Any:
        """Choose the member that ignores the fewest keys, and then the one that needs the fewest defaults."""
        if value is None and any(form(member).origin is NoneType for member in members):
            return None
        key = id(value), id(members)
        if key not in self._unions or not isinstance(value, (list, dict)):
            self._unions[key] = self._best(value, members, where)
        best = self._unions[key]
        if isinstance(best, str):
            raise InvalidArgument(best)
        decoded, reader = best
        self.ignored += reader.ignored
        self.defaulted += reader.defaulted
        self.ambiguous |= reader.ambiguous
        return decoded

    def _best(self, value: Any, members: tuple[Any, ...], where: str) -> tuple[Any, Reader] | str:
        # An exact type goes first, except str: in UUID | str, a string that is a UUID is meant to be one.
        plain = (type(value), float) if type(value) is int else (type(value),)
        ordered = sorted(members, key=lambda kind: 0 if kind is type(value) and kind is not str else 2 if kind in plain else 1)
        matches: list[tuple[Any, Reader]] = []
        errors: list[str] = []
        for member in ordered:
            if form(member).origin is not NoneType:
                reader = Reader()
                reader._unions = self._unions
                try:
                    matches.append((reader.read(value, member, where), reader))
                except RecursionError:
                    raise
                except Exception as error:  # a constructor or a validator can raise anything
                    errors.append(getattr(error, "message", None) or str(error))
        if not matches:
            return errors[0]
        best = min(matches, key=lambda match: (match[1].ignored, match[1].defaulted))
        best[1].ambiguous |= len(matches) > 1
        return best


def _scalar(value: Any, cls: type, where: str) -> Any:
    if type(value) is cls:
        return value
    if cls is float and type(value) is int and abs(value) < 1e308:
        return float(value)
    if cls is int and type(value) is float and value.is_integer():
        return int(value)  # some languages write 3 as 3.0
    raise _expected(where, _EXPECTED.get(cls, "a number"), value)


def _numpy(value: Any, cls: Any, where: str) -> Any:
    """Read a scalar of numpy, whose constructors also truncate, wrap around and parse strings."""
    if isinstance(value, (int, float, str)):
        with contextlib.suppress(ArithmeticError, TypeError, ValueError):
            scalar = cls(value)
            if native(scalar) == value or type(value) is float and scalar.dtype.kind == "f" and math.isfinite(scalar):
                return scalar
    raise _expected(where, f"a value of the type {cls.__name__}", value)


def _choice(value: Any, choices: tuple[Any, ...], where: str) -> Any:
    for choice in choices:
        plain = encode(choice, where)
        if plain == value and isinstance(plain, bool) == isinstance(value, bool):
            return choice
    raise _expected(where, " or ".join(repr(getattr(choice, "value", choice)) for choice in choices), value)


def _text(value: Any, cls: Any, where: str) -> Any:
    _scalar(value, str, where)
    try:
        if cls is datetime:
            moment = datetime.fromisoformat(_old_iso(value))
            if moment.tzinfo is None:
                raise ValueError
            return moment
        if cls in (date, time):
            return cls.fromisoformat(value)
        return cls(base64.b64decode(value, validate=True) if cls in (bytes, bytearray) else value)
    except (ValueError, ArithmeticError):
        raise _expected(where, _EXPECTED.get(cls, f"a {cls.__name__}"), value) from None


def _old_iso(text: str) -> str:
    """Rewrite a time so that Python 3.10 can read it: no Z, and six digits for the fraction of a second."""
    match = re.fullmatch(r"(.{0,40}?)(?:\.(\d+))?([Zz]|[+-]\d\d:\d\d)?", text)
    if not match:
        return text
    fraction = f".{match[2][:6]:0<6}" if match[2] else ""
    return f"{match[1]}{fraction}{'+00:00' if match[3] in ('Z', 'z') else match[3] or ''}"


def _by_pydantic(value: Any, annotation: Any, where: str) -> Any:
    if pydantic := adapter(annotation):
        return pydantic.validate_json(json.dumps(value))
    name = annotation.__name__ if type(annotation) is type else repr(annotation)
    raise InvalidArgument(
        f"{where} has the type {name}, which cannot be read from JSON; use a dataclass or JSON types, or call "
        f"fairlane.register_converter({getattr(form(annotation).origin, '__name__', name)}, encode, decode)"
    )


def _expected(where: str, expected: str, value: Any) -> InvalidArgument:
    shown = "an object" if isinstance(value, dict) else f"a list of {len(value)}" if isinstance(value, list) else None
    shown = shown or json.dumps(value[:61] if isinstance(value, str) else value, ensure_ascii=False)
    return InvalidArgument(f"{where} is {shown if len(shown) <= 60 else shown[:60] + '...'}; expected {expected}")
