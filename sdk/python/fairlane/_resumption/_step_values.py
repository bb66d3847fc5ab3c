"""Converts the value of a step to and from its checkpoint.

The checkpoint is the value's JSON. If the annotation does not restore the value, its shape follows. That is compressed and written
in JSON's four whitespace characters, so that earlier releases and all other readers still see nothing but the value.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import zlib
from collections import abc
from collections.abc import Callable, Sequence
from typing import Any

from .._conversion._annotations import NoneType, form
from .._conversion._classes import Classes
from .._conversion._encoding import to_text
from .._conversion._equality import _model_class, difference
from .._conversion._hints import function_of, resolve
from .._conversion._object_dict import ObjectDict
from .._conversion._payloads import MAX_CHECKPOINT
from .._conversion._shapes import Shape, alias_keys, describe, fields_of, flatten, is_record, item_shape, rebuild, with_attributes
from .._conversion._values import Chosen, read_result
from .._errors import InvalidArgument
from ._cursors import encode

_MARK = b"\n\t\r \r\t\n"  # compact JSON has no line break
_DIGITS = [bytes(digits) for digits in itertools.product(b" \t\n\r", repeat=4)]
_BYTES = {digits: byte for byte, digits in enumerate(_DIGITS)}
_MAX_SHAPE = 64 << 20  # bytes after decompression


def return_type(function: Callable[..., Any], args: Sequence[Any]) -> Any:
    """Return the annotation of the value that a step's function returns or, if that is an awaitable, resolves to."""
    if function is asyncio.to_thread and args:
        function = args[0]
    function = function_of(function)
    if isinstance(function, type):
        return function
    try:
        annotation = resolve(function, ["return"])[0].get("return", Any)
    except Exception:  # a local class, an annotation that is not a type, or a callable that is not written in Python
        return Any
    _, origin, arguments = form(annotation)
    if origin in (abc.Awaitable, abc.Coroutine, asyncio.Future, asyncio.Task):
        return arguments[-1] if arguments else Any
    return annotation


def dump(name: str, value: Any, annotation: Any, classes: Classes) -> Chosen:
    """Encode a step's value. Raises InvalidArgument if it has no form in JSON."""
    if form(annotation).origin is NoneType:
        with contextlib.suppress(InvalidArgument):
            return dump(name, value, Any, classes)
        return encode("step", name, value, annotation)
    try:
        data, change = encode("step", name, value, annotation)
    except InvalidArgument:
        with contextlib.suppress(Exception):
            plain = flatten(value)
            return Chosen(to_text(plain, "value").encode() + _trailer(describe(value, plain, classes), exact=True))
        raise
    with contextlib.suppress(Exception):  # the JSON is still worth saving
        if isinstance(value, (bytes, bytearray)):
            return Chosen(data, change if load(data, annotation, classes) != value else "")
        if change or _has_objects(value):
            shape = describe(value, json.loads(data), classes)
            shaped = data + _trailer(shape, exact=False)
            loaded = load(shaped, annotation, classes)
            helps = _has_objects(loaded) or not _reads_as(data, annotation, loaded)
            if helps and not len(data) <= MAX_CHECKPOINT < len(shaped):
                return Chosen(shaped, change if difference(value, loaded) else "")
    return Chosen(data, change)


def _reads_as(data: bytes, annotation: Any, value: Any) -> bool:
    with contextlib.suppress(Exception):
        return not difference(value, read_result(data, annotation))
    return False


def _has_objects(value: Any) -> bool:
    """Report whether a value contains an ObjectDict, which equals its JSON but needs a shape to keep its attributes."""
    if type(value) in (str, int, float):
        return False
    parts = fields_of(value) if is_record(value) else value
    items = parts.values() if isinstance(parts, dict) else parts if isinstance(parts, (list, tuple)) else ()
    return isinstance(value, ObjectDict) or any(map(_has_objects, items))


def _trailer(shape: Shape, *, exact: bool) -> bytes:
    """``exact`` means that the JSON is meaningless without the shape."""
    return _MARK + b"".join(_DIGITS[byte] for byte in zlib.compress(to_text([int(exact), shape], "value").encode()))


def _split(data: bytes) -> tuple[bytes, list[Any] | None]:
    text, _, digits = data.partition(_MARK)
    if digits:
        with contextlib.suppress(KeyError, ValueError, zlib.error):  # the value is bytes that contain the mark
            packed = bytes(_BYTES[digits[at : at + 4]] for at in range(0, len(digits), 4))
            return text, json.loads(zlib.decompressobj().decompress(packed, _MAX_SHAPE))
    return data, None


def load(data: bytes, annotation: Any, classes: Classes) -> Any:
    """Decode a step's value: as its annotation says if that fits, and otherwise as it was saved."""
    text, trailer = _split(data)
    exact, shape = trailer or (False, None)
    if not exact:
        with contextlib.suppress(Exception):  # a constructor or a validator can raise anything
            read = read_result(text, Any if form(annotation).origin is NoneType else annotation)
            return _complete(read, json.loads(text), shape, classes) if trailer else read
    plain = read_result(text, Any)
    return rebuild(plain, shape, classes) if trailer else with_attributes(plain)


def _complete(read: Any, plain: Any, shape: Shape, classes: Classes) -> Any:
    """Add what the annotation has lost. What it has left as JSON remains usable as JSON."""
    kind = shape[0] if shape else "dict"
    if shape and kind == "own":
        return _complete(read, shape[1], shape[2], classes)
    if type(read) in (list, tuple) and isinstance(plain, list) and len(read) == len(plain):
        return type(read)(_complete(one, plain[at], shape and item_shape(shape, at), classes) for at, one in enumerate(read))
    if type(read) is dict and kind == "dict" and isinstance(plain, dict) and read.keys() <= plain.keys():
        return {key: _complete(read.get(key, one), one, shape and shape[1].get(key), classes) for key, one in plain.items()}
    if not shape or kind not in ("class", "fields"):
        return read
    original = rebuild(plain, shape, classes)
    if type(read) is dict:
        return ObjectDict.of(read, original, shape)
    if not is_record(read) or not is_record(original):
        return read
    if _model_class(read) is not _model_class(original) or kind == "class":
        return original
    for name, one in fields_of(read).items():
        if name in shape[2] and isinstance(plain, dict):
            saved = plain.get(alias_keys(type(read)).get(name), plain.get(name))
            object.__setattr__(read, name, _complete(one, saved, shape[2][name], classes))
    return read
