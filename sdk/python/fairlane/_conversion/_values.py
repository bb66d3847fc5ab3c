"""Chooses how to send a value: each encoding is read back as the receiver would read it, and compared."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Generator, Iterable
from typing import Any, NamedTuple

from .._converters import adapter
from .._errors import InvalidArgument
from .._frames import is_internal
from ._annotations import NoneType, admits, form
from ._decoding import Reader, parse
from ._encoding import Plain, encode, to_text
from ._equality import difference
from ._plain import are_plain

_OWN_TYPE = "pass a value of the annotated type, or annotate it with its own type"
_UNION = "the members of its union look the same in JSON, so use separate fields, or give each class a Literal field"


class ValueChangedWarning(UserWarning):
    """A value arrives in another form, such as a datetime as its string, because its annotation does not describe it."""


def caller_level() -> int:
    """Return the stack level of the nearest caller outside this package, for a warning."""
    frame, level = sys._getframe(1), 1
    while frame.f_back and is_internal(frame):
        frame, level = frame.f_back, level + 1
    return level


class Chosen(NamedTuple):
    """An encoded value. ``change`` is empty if it arrives equal, and otherwise says how its form changes."""

    encoded: Any
    change: str = ""


# Ways to convert a value with an annotation to JSON's types. The first does not depend on pydantic being installed.
Style = Callable[[Any, Any, str], Plain]


def _by_annotation(value: Any, annotation: Any, where: str) -> Plain:
    return encode(adapter(annotation).dump_python(value, mode="json", round_trip=True, warnings=False), where)


STYLES: tuple[Style, ...] = (
    lambda value, _, where: encode(value, where),
    lambda value, _, where: encode(value, where, True),
    _by_annotation,
)


def choose(
    value: Any, candidates: Iterable[Callable[[], Any]], read: Callable[[Reader, Any], Any], where: str, *, lenient: bool = False
) -> Chosen:
    """Return the first candidate that ``read`` turns into an equal value, or else the first one if it changes only the form.

    Otherwise, raise InvalidArgument with the first candidate's problem. With ``lenient``, do so only if that candidate
    cannot be encoded at all.
    """
    fallback: Chosen | None = None
    problem = ""
    for candidate in candidates:
        try:
            encoded = candidate()
        except Exception as error:
            problem = problem or _describe(error, where)
            continue
        reader = Reader()
        try:
            found = difference(value, read(reader, encoded))
        except Exception as error:
            change, mild = _describe(error, where), False
        else:
            if not found:
                return Chosen(encoded)
            change = f"{where}{found.path} {found.text}; {_UNION if reader.ambiguous else _OWN_TYPE}"
            mild = found.mild and not reader.ambiguous and not reader.ignored
        if not problem and (mild or lenient):
            fallback = Chosen(encoded, change)
        problem = problem or change
    if fallback:
        return fallback
    raise InvalidArgument(problem)


def _describe(error: Exception, where: str) -> str:
    if isinstance(error, InvalidArgument):
        return error.message
    if isinstance(error, RecursionError):
        return f"{where} contains itself or is nested too deeply"
    return f"{where} cannot be sent as its annotated type: {type(error).__name__}: {error}"


def texts(value: Any, annotation: Any, where: str) -> Generator[Callable[[], str], None, None]:
    """Yield functions that write a value as JSON, one for each style."""
    for style in STYLES if form(annotation).origin is not Any else STYLES[:1]:
        yield lambda style=style: to_text(style(value, annotation, where), where)


def plain_text(value: Any, annotation: Any) -> str:
    """Return the JSON of a list or a dict that certainly arrives unchanged, and otherwise an empty string."""
    if type(value) in (list, dict) and are_plain([value], annotation):
        with contextlib.suppress(ValueError):  # choose explains it
            return to_text(value, "")
    return ""


def write_result(result: Any, annotation: Any) -> Chosen:
    """Encode a handler's result. The handler has done its work, so this raises only for a value that JSON cannot represent."""
    try:
        return _write_result(result, annotation)
    except InvalidArgument as error:
        if form(annotation).origin is NoneType:  # readers get None anyway
            return Chosen(b"null", f"the result is not stored, because {error.message}")
        with contextlib.suppress(Exception):
            return Chosen(to_text(encode(result, "result", lenient=True), "result").encode(), error.message)
        raise


def _write_result(result: Any, annotation: Any) -> Chosen:
    """Bytes are stored unchanged if they can be read back."""
    origin = form(annotation).origin
    binary = isinstance(result, (bytes, bytearray))
    if binary and (origin is bytes or origin is NoneType):
        return Chosen(bytes(result))
    if result is None or origin is NoneType or type(result) in (str, int, bool) and origin in (type(result), Any):
        return Chosen(to_text(encode(result, "result"), "result").encode())
    if plain := plain_text(result, annotation):
        return Chosen(plain.encode())
    if origin is Any and binary:
        raw = bytes(result)
        equal = read_result(raw, Any) == raw
        return Chosen(raw, "" if equal else "result is bytes, but would be read as JSON; annotate the result as bytes")
    candidates = [lambda text=text: text().encode() for text in texts(result, annotation, "result")]
    return choose(
        result,
        [lambda: bytes(result), *candidates] if binary else candidates,
        lambda reader, data: read_result(data, annotation, reader),
        "result",
        lenient=True,
    )


def read_result(data: bytes, annotation: Any, reader: Reader | None = None) -> Any:
    """Decode the result of a job."""
    if form(annotation).origin is bytes:
        return data
    if not data:
        return None
    try:
        return (reader or Reader()).read(parse(data, "result"), annotation, "result")
    except ValueError:
        if admits(annotation, bytes):
            return data
        raise
