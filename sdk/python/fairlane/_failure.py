"""How the error of a handler is reported to the cluster."""

from __future__ import annotations

import os
import traceback
from types import TracebackType

from ._run import Discard, GiveBack, RetryAfter, Snooze

_HERE = os.path.dirname(__file__)


class Failure(Exception):
    """What a handler raised, with its stack, in words."""


def failure(error: BaseException) -> BaseException:
    """Turn what a handler raised into what is reported."""
    if isinstance(error, (Discard, GiveBack, RetryAfter, Snooze, Failure)):
        return error
    trace: TracebackType | None = error.__traceback__
    while trace and os.path.dirname(trace.tb_frame.f_code.co_filename) == _HERE:
        trace = trace.tb_next  # our own frames say nothing
    first = "".join(traceback.format_exception_only(type(error), error)).strip()
    stack = "".join(traceback.format_exception(type(error), error, trace))
    told = Failure(f"{first}\n\n{stack}")
    told.__cause__ = error
    return told
