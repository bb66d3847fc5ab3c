"""How the error of a handler is reported to the cluster."""

from __future__ import annotations

import contextlib
import dis
import gc
import inspect
import io
import pickle
import sys
import traceback
from types import FrameType, TracebackType
from typing import Any

from ._errors import Suspended
from ._frames import is_internal
from ._groups import members
from ._run import Discard, GiveBack, RetryAfter, Snooze

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
_MAX_PICKLED = 1 << 20  # bytes of an exception that a handler process sends to the worker


class Failure(Exception):
    """What a handler raised, with its stack, in words."""


def failure(error: BaseException) -> BaseException:
    """Turn what a handler raised into what is reported."""
    if isinstance(error, (Discard, GiveBack, RetryAfter, Snooze, Suspended, Failure)):
        return error
    trace: TracebackType | None = error.__traceback__
    while trace and is_internal(trace.tb_frame):
        trace = trace.tb_next  # our own frames say nothing
    first = "".join(traceback.format_exception_only(type(error), error)).strip()
    stack = "".join(traceback.format_exception(type(error), error, trace))
    told = Failure(f"{first}\n\n{stack}")
    told.__cause__ = error
    return told


def free_locals(error: BaseException | None) -> None:
    """Drop the local variables that an exception and those linked to it keep alive. The tracebacks remain printable."""
    pending: list[object] = [error]
    seen: set[int] = set()
    while pending:
        one = pending.pop()
        if not isinstance(one, BaseException) or id(one) in seen:
            continue
        seen.add(id(one))
        pending += [one.__cause__, one.__context__, *one.args, *members(one)]
        for frame, _ in traceback.walk_tb(one.__traceback__):
            if not _may_resume(frame):
                with contextlib.suppress(RuntimeError):  # it is still executing
                    frame.clear()
                    frame.f_locals  # noqa: B018 - before Python 3.13, this refreshes the copy that an error tracker has read


def _may_resume(frame: FrameType) -> bool:
    """Report whether clearing the frame could close a live coroutine, such as a connection's reader that passed the exception on."""
    if sys.version_info >= (3, 13) or not frame.f_code.co_flags & _RESUMABLE:
        return False  # clear() refuses that by itself
    if sys.version_info >= (3, 11):
        return not gc.is_tracked(frame)  # until the coroutine has finished, it owns the frame's data
    code = frame.f_code.co_code[frame.f_lasti :]
    return code[0] == dis.opmap["YIELD_VALUE"] or code[2:3] == bytes([dis.opmap["YIELD_FROM"]])


def pack(error: BaseException | None) -> bytes:
    """Pickle an exception for another process, if possible."""
    with contextlib.suppress(Exception):
        if error is not None and len(data := pickle.dumps(error)) <= _MAX_PICKLED:
            return data
    return b""


class _WithoutImports(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> Any:
        if module not in sys.modules:
            raise ImportError(module)
        return super().find_class(module, name)


def unpack(data: bytes, stack: str, *, may_import: bool = True) -> BaseException | None:
    """Restore what ``pack`` made, if possible. A traceback cannot be pickled, so its text becomes the cause."""
    with contextlib.suppress(Exception):
        if isinstance(error := (pickle.Unpickler if may_import else _WithoutImports)(io.BytesIO(data)).load(), BaseException):
            error.__cause__ = Failure(stack)
            return error
    return None
