"""Raises OUTPUT_DROPPED for a reader of a stream that would otherwise take incomplete output for the whole."""

from __future__ import annotations

from typing import Any

from ._errors import FairlaneError
from ._messages import Chunk

# The functions of the dataclasses module read the last of these before they copy every field.
_SHOW_AWARENESS = ("skipped", "offset", "__dataclass_fields__")


class Gaps:
    """Watches what the reader of one stream does with its chunks."""

    def __init__(self, job: int, allowed: bool) -> None:
        self.known = allowed  # the reader handles gaps
        self._job = job
        self._attempt = 0
        self._current: Chunk | None = None  # until the reader asks for the next one
        self._used: Chunk | None = None  # the current chunk, if it follows a gap and its data was read

    def watch(self, chunk: Chunk) -> Chunk:
        """Return the chunk that the reader gets."""
        self._current, self._attempt = chunk, chunk.attempt
        return chunk if self.known else _Watched(chunk, self)

    def advance(self) -> None:
        """Record that the reader asks for the next chunk."""
        self._current = None
        if self._used and not self.known:
            raise self._error(self._used)

    def use(self, chunk: Chunk) -> None:
        """Record that the reader uses the data of a chunk."""
        if self.known or not chunk.skipped or chunk.attempt < self._attempt:
            return
        if chunk is not self._current:
            raise self._error(chunk)
        self._used = chunk  # it may still read skipped

    def _error(self, chunk: Chunk) -> FairlaneError:
        return FairlaneError(
            "OUTPUT_DROPPED",
            f"the cluster dropped {chunk.skipped} bytes of job {self._job}'s output before offset {chunk.offset}, because it keeps only "
            "the last max_output_bytes of each job. Raise that limit for future jobs with fairlane cluster settings set "
            "max_output_bytes=8MiB, or accept gaps by checking chunk.skipped or with stream(allow_gaps=True)",
            metadata={"job": str(self._job), "offset": str(chunk.offset), "skipped": str(chunk.skipped)},
        )


class _Watched(Chunk):
    """A chunk that reports access to its fields. It prints, compares and is copied as a plain Chunk."""

    __slots__ = ("_gaps", "_plain")
    __dataclass_fields__ = Chunk.__dataclass_fields__  # orjson does not look in base classes
    _gaps: Gaps
    _plain: Chunk

    def __init__(self, plain: Chunk, gaps: Gaps) -> None:
        vars(self).update(vars(plain))
        object.__setattr__(self, "_plain", plain)
        object.__setattr__(self, "_gaps", gaps)

    def __getattribute__(self, name: str) -> Any:
        if name == "data":
            self._gaps.use(self._plain)
        elif name in _SHOW_AWARENESS:
            self._gaps.known = True
        return Chunk if name == "__class__" else object.__getattribute__(self, name)

    def __reduce_ex__(self, protocol: object) -> Any:
        return Chunk, tuple(vars(self).values())

    def __repr__(self) -> str:
        return repr(self._plain)

    def __eq__(self, other: object) -> bool:
        return self._plain == (other._plain if isinstance(other, _Watched) else other)

    def __hash__(self) -> int:
        return hash(self._plain)
