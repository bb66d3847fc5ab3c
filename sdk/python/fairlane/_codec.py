"""Arguments and results as a program's own codec writes them, in the form that the Go SDK has too."""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from ._errors import FairlaneError

# Begins what a codec made. A byte that says whether the data are JSON follows: j or b.
MARK = b"\0flc"


class Codec(Protocol):
    """Transforms arguments and results before they are sent to the cluster, and back: ``Client(codec=...)``.

    With a codec that encrypts, someone with access to the cluster's data cannot read them. Producers and workers must
    use the same codec, in any language. It does not cover the kind, queue, user, labels, errors, output or progress.
    Data that was stored without a codec is returned unchanged. Both methods must be thread-safe.
    """

    def encode(self, data: bytes, /) -> bytes:
        """Encode data deterministically: the cluster compares the bytes to detect duplicate jobs and unchanged schedules."""
        ...

    def decode(self, data: bytes, /) -> bytes:
        """Reverse ``encode``. An exception fails the attempt, so that a worker with the right key can retry the job."""
        ...


def _call(method: Callable[[bytes], bytes], data: bytes, what: str) -> bytes:
    try:
        return bytes(method(data))
    except Exception as error:
        raise FairlaneError("CODEC", f"{what}: codec: {error or type(error).__name__}") from error


def encode_job(codec: Codec | None, job: dict[str, Any]) -> dict[str, Any]:
    """Change the arguments of a job that is about to be sent."""
    if not codec:
        return job
    kind, data = (b"j", job["json"].encode()) if "json" in job else (b"b", base64.b64decode(job.get("data", "")))
    if not data:
        return job
    coded = MARK + kind + _call(codec.encode, data, "args")
    return {**{name: value for name, value in job.items() if name != "json"}, "data": base64.b64encode(coded).decode("ascii")}


def decode_job(codec: Codec | None, job: Mapping[str, Any]) -> dict[str, Any]:
    """Read the arguments of a job."""
    data = base64.b64decode(job.get("data", "")) if codec else b""
    if not codec or not data.startswith(MARK) or len(data) <= len(MARK):
        return dict(job)
    plain = _call(codec.decode, data[len(MARK) + 1 :], "args")
    rest = {name: value for name, value in job.items() if name != "data"}
    if data[len(MARK) :].startswith(b"j"):
        return {**rest, "json": plain.decode()}
    return {**rest, "data": base64.b64encode(plain).decode("ascii")}


def encode_result(codec: Codec | None, result: bytes, what: str = "result") -> bytes:
    """Change the result of a handler."""
    return MARK + b"b" + _call(codec.encode, result, what) if codec and result else result


def decode_result(codec: Codec | None, result: bytes, what: str = "result") -> bytes:
    """Read the result of a job."""
    if not codec or not result.startswith(MARK) or len(result) <= len(MARK):
        return result
    return _call(codec.decode, result[len(MARK) + 1 :], what)
