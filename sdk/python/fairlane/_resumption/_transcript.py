"""Shows a step's output once, even if the handler rewrites it. See "Output" in docs/replay-protocol.md."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable

from ._checkpoints import STEP, Record
from ._operation import Operation

MAX_PREAMBLE = 256 << 10  # bytes that are kept of what the handler writes before its first step
MAX_UNMATCHED = 1 << 20  # bytes of the steps' output that later writes are compared with
MAX_OUTPUT = 16 << 20  # bytes that are recorded for one step


class Transcript:
    """Thread-safe. The methods return the bytes to append to the job's output."""

    def __init__(self, preamble: bytes) -> None:
        self.echoed: list[str] = []  # the steps that have yet to be reported
        self._lock = threading.RLock()
        self._preamble = bytearray(preamble)
        self._stepped = False
        self._ran = False  # a function, after which no write is held
        self._unmatched: deque[tuple[str, bytes]] = deque()  # names and output
        self._unmatched_bytes = 0
        self._matching = bytearray()  # consecutive writes
        self._whitespace = b""  # the end of the latest match, if the handler has not rewritten it yet

    def write(self, data: bytes, step: Operation | None) -> bytes:
        """Take a write of the handler."""
        with self._lock:
            if step:
                _record(data, (step, *step.ancestors()))
            elif not self._stepped:
                self._preamble += data[: MAX_PREAMBLE - len(self._preamble)]
            elif data:
                shown = self._compare(data)
                return data if self._ran else shown
            return data

    def _compare(self, data: bytes) -> bytes:
        data, self._whitespace = data.removeprefix(self._whitespace), b""
        if not self._unmatched or not data:
            return data
        self._matching += data
        written, partial = bytes(self._matching), False
        for steps, take in ((self._unmatched, self._unmatched.popleft), ([self._unmatched[-1]], self._unmatched.pop)):
            count, text = _covering(steps, written)
            if text.rstrip() == written.rstrip():
                for _ in range(count):
                    name, output = take()
                    self._unmatched_bytes -= len(output)
                    if self._ran:
                        self.echoed.append(name)
                self._matching, self._whitespace = bytearray(), text[len(written) :]
                return b"" if text.startswith(written) else written[len(text if written.startswith(text) else text.rstrip()) :]
            partial |= text.startswith(written)
        if partial:
            return b""
        self._matching = bytearray()
        earlier = written[: -len(data)]
        return earlier + self._compare(data) if earlier else data

    def release(self, *, step: bool = False, function: bool = False) -> bytes:
        """End the current comparison. The arguments say whether a step is being called, or its function."""
        with self._lock:
            held = b"" if self._ran else bytes(self._matching)
            self._matching, self._whitespace = bytearray(), b""
            self._stepped |= step
            self._ran |= function
            return held

    def replay(self, record: Record, output: bytes, enclosing: Iterable[Operation] = ()) -> bytes:
        """Take the saved output of a step or an error."""
        with self._lock:
            if record.shown or not output:
                return b""
            record.shown = True
            _record(output, enclosing)
            return self.release() + (b"" if self._is_in_preamble(record, output) else output)

    def saved(self, record: Record, output: bytes) -> None:
        """Take the output of a step that has just run."""
        with self._lock:
            if output and record.order and self._is_in_preamble(record, output):
                self.echoed.append(record.name)

    def _is_in_preamble(self, record: Record, output: bytes) -> bool:
        """Search for a step's output. If it is not there, later writes are compared with it."""
        if record.type != STEP:
            return False
        found = self._preamble.find(output)
        if found >= 0:
            del self._preamble[: found + len(output)]
        elif not record.parent and not record.echoed:
            self._unmatched.append((record.name, output))
            self._unmatched_bytes += len(output)
            while self._unmatched_bytes > MAX_UNMATCHED:
                self._unmatched_bytes -= len(self._unmatched.popleft()[1])
        return found >= 0 and not record.echoed

    def take_echoed(self) -> list[str]:
        """Return the steps whose output the handler always writes again, each only once."""
        with self._lock:
            names, self.echoed = self.echoed, []
            return names


def _record(data: bytes, steps: Iterable[Operation]) -> None:
    for step in steps:
        if len(step.output) <= MAX_OUTPUT:
            step.output += data


def _covering(steps: Iterable[tuple[str, bytes]], written: bytes) -> tuple[int, bytes]:
    """Join the output of as many steps as ``written`` could spell out, and return their number too."""
    parts: list[bytes] = []
    size, needed = 0, len(written.rstrip())
    for _, output in steps:
        parts.append(output)
        if size + len(output) >= needed or not written.startswith(output, size):
            break
        size += len(output)
    return len(parts), b"".join(parts)
