"""Cursors, and the conversion of values that they share with signals."""

from __future__ import annotations

from typing import Any

from .._conversion._values import Chosen, read_result, write_result
from .._errors import InvalidArgument, permanent
from ._checkpoints import CURSOR, check_name
from ._operation import Operation
from ._resume import Resume

_JSON_TYPES = (type(None), bool, int, float, str, list, dict)


def encode(what: str, name: str, value: Any, annotation: Any) -> Chosen:
    """Encode a value as a result is encoded."""
    try:
        return write_result(value, annotation)
    except ValueError as error:
        raise permanent(InvalidArgument(f"cannot encode the value of the {what} {name!r}: {getattr(error, 'message', error)}")) from None


def decode(what: str, name: str, data: bytes, annotation: Any) -> Any:
    """Decode a value as a result is decoded."""
    try:
        return read_result(data, annotation)
    except ValueError as error:
        problem = (
            f"the saved value of the {what} {name!r} does not have the expected type: {getattr(error, 'message', error)}. Correct the "
            "type or use another name and then retry the job, or retry it with fresh=True"
        )
        raise permanent(InvalidArgument(problem)) from None


def encode_cursor(name: str, value: Any) -> bytes:
    """Validate and encode the arguments of ``run.save``."""
    check_name("cursor", name)
    return encode("cursor", name, value, type(value)).encoded


def save(resume: Resume, name: str, data: bytes) -> None:
    """Store a cursor."""
    resume.check_complete()
    with resume.tracking(Operation()):
        resume.report_echoes()
        resume.checkpoints.save(CURSOR, name, data)


def load(resume: Resume, name: str, default: Any, annotation: Any) -> Any:
    """Read a cursor. Without an annotation, a default that JSON has no type for supplies it."""
    check_name("cursor", name)
    with resume.tracking(Operation()):
        resume.journal.load()
        data, order = resume.checkpoints.cursor(name)
    with resume.sequencer.lock:
        resume.sequencer.history.cursor = max(resume.sequencer.history.cursor, order)
    if data is None:
        return default
    if annotation is None:
        annotation = Any if type(default) in _JSON_TYPES else type(default)
    return decode("cursor", name, data, annotation)
