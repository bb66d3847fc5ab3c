"""Django's TaskError, from an exception in a worker or from the text that the cluster stores."""

from __future__ import annotations

import builtins
import re
import sys
from traceback import format_exception, format_exception_only
from typing import Any

from django.tasks.base import TaskError

from .._errors import JobFailed
from .._messages import JobInfo
from .._run import Discard, RetryAfter

STATE_ERRORS = {"cancelled": "fairlane.JobCancelled", "timed_out": "fairlane.JobTimedOut"}

_CLASS = re.compile(r"([\w.<>]+)(?::|$)", re.MULTILINE)
_SYNTAX_ERROR = re.compile(r'File ".*\n(?: .*\n)*')  # its location precedes its class


class Error(TaskError):
    """A TaskError that finds nested classes, such as ``Book.DoesNotExist``, and imports nothing: a job can influence the path."""

    __slots__ = ()

    @property
    def exception_class(self) -> type[BaseException]:
        return _loaded(self.exception_class_path) or JobFailed


def raised(error: BaseException, path: str | None = None) -> Error:
    """Describe an exception that ends a job."""
    path = path or f"{type(error).__module__}.{type(error).__qualname__}"
    return Error(exception_class_path=path, traceback="".join(format_exception(error)))


def add_traceback(error: BaseException) -> None:
    """Have the class and the traceback stored also for the exceptions of which a worker otherwise reports only ``why``."""
    if isinstance(error, (Discard, RetryAfter)):
        error.why = f"{''.join(format_exception_only(error)).strip()}\n\n{''.join(format_exception(error))}"


def stored(job: JobInfo) -> Error:
    """Describe a job's latest error."""
    path = STATE_ERRORS.get(job.state) or exception_path(job.error) or "fairlane.JobFailed"
    return Error(exception_class_path=path, traceback=job.error or f"the job's state is {job.state}")


def exception_path(text: str) -> str | None:
    """Return the exception class that an error starts with, or None for plain text, such as that of a timeout or a crash."""
    location = _SYNTAX_ERROR.match(text)
    match = _CLASS.match(text, location.end() if location else 0)
    if not match:
        return None
    name = match[1].removeprefix("__mp_main__.")
    # A traceback omits these two modules.
    paths = [f"builtins.{name}"] if hasattr(builtins, name) else [name, f"__main__.{name}"] if "." in name else [f"__main__.{name}"]
    return next(filter(_loaded, paths), paths[0] if "Traceback (most recent call last):" in text else None)


def _loaded(path: str) -> type[BaseException] | None:
    parts = path.split(".")
    for split in range(len(parts) - 1, 0, -1):
        value: Any = sys.modules.get(".".join(parts[:split]))
        for name in parts[split:]:
            value = getattr(value, "__dict__", {}).get(name)  # a module's __getattr__ could import
        if isinstance(value, type) and issubclass(value, BaseException):
            return value
    return None
