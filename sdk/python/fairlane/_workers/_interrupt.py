"""Raises an exception in a handler that is blocked in its process's main thread, so that it can clean up before it is killed."""

from __future__ import annotations

import contextlib
import os
import signal
import traceback
from collections.abc import Callable, Collection
from types import CodeType, FrameType

# Applications rarely use this signal, and it is ignored by default. Windows does not have it.
_SIGNAL: int | None = getattr(signal, "SIGURG", None)
CLEANUP = 3.0 if _SIGNAL else 0.0  # seconds from the interruption until the process is killed


def send(pid: int) -> None:
    """Make a handler process check for a pending interruption. Repeat it, because the handler may not be interruptible yet."""
    if _SIGNAL:
        with contextlib.suppress(OSError):
            os.kill(pid, _SIGNAL)


class Interrupter:
    """Raises ``pending`` once, when the main thread is ``inside`` one of these functions and ``outside`` of all those."""

    def __init__(self, inside: Collection[Callable[..., object]], outside: Collection[Callable[..., object]]) -> None:
        self.pending: type[BaseException] | None = None
        self._inside: set[CodeType] = {one.__code__ for one in inside}
        self._outside: set[CodeType] = {one.__code__ for one in outside}
        if _SIGNAL:
            signal.signal(_SIGNAL, self._signalled)

    def _signalled(self, number: int, frame: FrameType | None) -> None:
        if (error := self.pending) and frame:
            stack = {one.f_code for one, _ in traceback.walk_stack(frame)}
            if stack & self._inside and not stack & self._outside:
                self.pending = None
                raise error
