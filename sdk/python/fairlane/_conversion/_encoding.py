"""Values to JSON. No type information is sent: a time is ISO 8601 with its offset, and bytes are base64."""

from __future__ import annotations

import base64
import dataclasses
import json
import math
import uuid
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any

from .._converters import adapter, converter, dump_model, is_model
from .._errors import InvalidArgument
from ._native import native
from ._object_dict import ObjectDict

Plain = bool | int | float | str | list[Any] | dict[str, Any] | None

_MASK = "**********"  # what pydantic writes instead of a secret
_to_text = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def to_text(plain: Plain, where: str) -> str:
    """Write compact JSON. ``where`` names the value in errors."""
    try:
        text = _to_text(plain)
        text.encode()
    except UnicodeEncodeError:
        raise InvalidArgument(f"{where} contains a string with an unpaired surrogate; send binary data as bytes") from None
    return text


def encode(value: Any, where: str, extended: bool = False, lenient: bool = False) -> Plain:
    """Convert a value to JSON's types.

    ``extended`` leaves unknown types to pydantic, and writes models by field name. Only a reader with a matching
    annotation can undo that. ``lenient`` accepts the asterisks that a model writes for a secret, and numbers as keys.
    """
    cls = type(value)
    if value is None or cls is str or cls is int or cls is bool:
        return value
    if registered := converter(cls):
        plain = encode(registered.encode(value), where, extended, lenient)
        return _in_order(plain) if isinstance(value, AbstractSet) else plain
    if isinstance(value, Enum):
        return encode(value.value, where, extended, lenient)
    if isinstance(value, str):
        return value
    if isinstance(value, int):
        return int(value)
    if isinstance(value, float):
        if not math.isfinite(value):
            raise InvalidArgument(f"{where} is {value}, which JSON cannot represent; send None or a string")
        return float(value)
    if cls is not dict and cls is not list and cls is not ObjectDict:
        return _encode_object(value, where, extended, lenient)
    return _encode_container(value, where, extended, lenient)


def _encode_object(value: Any, where: str, extended: bool, lenient: bool) -> Plain:
    if isinstance(value, datetime) and value.tzinfo is None:
        raise InvalidArgument(f"{where} is a naive datetime, which is ambiguous; add a time zone, as in datetime.now(timezone.utc)")
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, (uuid.UUID, Decimal)):
        return str(value)
    if isinstance(value, (bytes, bytearray, memoryview)):
        return base64.b64encode(value).decode("ascii")
    if hasattr(value, "model_dump") or is_model(value):
        plain = dump_model(value, by_name=extended)
        if not lenient and _MASK in str(plain):
            _refuse_secrets(value, where)
        return encode(_with_sets_in_order(value, plain), where)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {f.name: encode(getattr(value, f.name), f"{where}.{f.name}", extended, lenient) for f in dataclasses.fields(value)}
    if isinstance(value, (Mapping, Sequence)):
        return _encode_container(value, where, extended, lenient)
    if (builtin := native(value)) is not value:
        return encode(builtin, where, extended, lenient)
    _refuse_secrets(value, where)
    cls = type(value)
    if extended and (pydantic := adapter(cls)):
        if isinstance(value, AbstractSet):
            return _in_order([encode(one, f"{where}[]", extended, lenient) for one in value])
        return encode(pydantic.dump_python(value, mode="json"), where)
    raise InvalidArgument(
        f"{where} is a {cls.__name__}, which JSON cannot represent; use a dataclass, dict, list, str, number, datetime or bytes, "
        f"or annotate it and call fairlane.register_converter({cls.__name__}, encode, decode)"
    )


def _encode_container(value: Any, where: str, extended: bool, lenient: bool) -> Plain:
    if type(value) is list and (only := item_type(value)) and (only is not float or all(map(math.isfinite, value))):
        return value
    if type(value) is not dict and not isinstance(value, Mapping):
        return [encode(one, f"{where}[{i}]", extended, lenient) for i, one in enumerate(value)]
    out = {}
    for key, one in value.items():
        if not isinstance(key, str) or isinstance(key, Enum):
            key = native(key)
            if extended and (pydantic := adapter(dict)):
                (key,) = pydantic.dump_python({key: None}, mode="json")
            elif lenient and type(key) in (int, float, bool) and _to_text(key) not in value:
                key = _to_text(key)
            else:
                raise InvalidArgument(f"{where} has the key {key!r}; JSON keys must be strings")
        out[key] = encode(one, f"{where}.{key}", extended, lenient)
    return out


def item_type(items: list[Any]) -> type | None:
    """Return the type of a list's items if it is one of JSON's scalars. Such a list, like an embedding, needs no work per item."""
    types = set(map(type, items))
    return types.pop() if len(types) == 1 and types <= {str, int, float, bool} else None


def _in_order(plain: Plain) -> Plain:
    """Sort a set's items. Their order differs between processes, and the cluster compares bytes to detect duplicates."""
    return sorted(plain, key=_to_text) if isinstance(plain, list) else plain


def _with_sets_in_order(value: Any, plain: Any) -> Any:
    """Sort the sets in what pydantic wrote for ``value``, wherever the two have the same shape."""
    if isinstance(value, AbstractSet):
        return _in_order(plain)
    if isinstance(plain, list) and isinstance(value, Sequence) and len(plain) == len(value):
        return [_with_sets_in_order(*pair) for pair in zip(value, plain, strict=True)]
    if isinstance(plain, dict):
        fields = value if isinstance(value, Mapping) else getattr(value, "__dict__", {})
        declared = getattr(type(value), "model_fields", {})
        aliases = {field.serialization_alias: name for name, field in declared.items()}
        return {key: _with_sets_in_order(fields.get(aliases.get(key, key)), one) for key, one in plain.items()}
    return plain


def _refuse_secrets(value: Any, where: str) -> None:
    if hasattr(value, "get_secret_value"):
        raise InvalidArgument(
            f"{where} is a {type(value).__name__}, which would arrive as asterisks. Jobs are stored unencrypted, so let the handler "
            "look the secret up, or send get_secret_value() from a client with a codec that encrypts"
        )
    if isinstance(value, (list, tuple, AbstractSet)):
        for i, one in enumerate(value):
            _refuse_secrets(one, f"{where}[{i}]")
    elif isinstance(value, Mapping) or is_model(value) or dataclasses.is_dataclass(value):
        for name, one in (value if isinstance(value, Mapping) else getattr(value, "__dict__", {})).items():
            _refuse_secrets(one, f"{where}.{name}")
