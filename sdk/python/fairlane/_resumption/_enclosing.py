"""Finds the step whose function encloses the caller, also in the threads to which that function hands work."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import threading
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ._operation import Operation

_step: contextvars.ContextVar[Operation | None] = contextvars.ContextVar("fairlane step", default=None)


def enclosing_step(attempt: int) -> Operation | None:
    """Return the attempt's innermost running step. A shared thread or a fake cluster's child can have another attempt's context."""
    step = _step.get()
    if not step or step.attempt != attempt:
        return None
    return step if step.running else next(step.ancestors(), None)


@contextlib.contextmanager
def inside(step: Operation | None) -> Generator[None, None, None]:
    """Attribute the block's operations and output to a step."""
    _follow_threads()
    token = _step.set(step)
    try:
        yield
    finally:
        _step.reset(token)


class _InStep(functools.partial[Any]):
    """A partial, so that messages about executor work still name the function."""

    step: Operation

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        with inside(self.step):
            return super().__call__(*args, **kwargs)


@functools.cache
def _follow_threads() -> None:
    """Pass the step, and no other context variable, to new threads and executor calls. Calls outside steps are not affected."""
    original_start, original_submit = threading.Thread.start, ThreadPoolExecutor.submit

    @functools.wraps(original_start)
    def start(self: threading.Thread, *args: Any, **kwargs: Any) -> None:
        step, body = _step.get(), self.run

        def run() -> None:
            vars(self).pop("run", None)  # a reference cycle
            with inside(step):
                body()

        if step and step.running:
            vars(self)["run"] = run
        original_start(self, *args, **kwargs)

    @functools.wraps(original_submit)
    def submit(self: ThreadPoolExecutor, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        step = _step.get()
        if not step or type(self).__name__ == "InterpreterPoolExecutor":  # that one pickles its calls
            return original_submit(self, function, *args, **kwargs)
        call = _InStep(function)
        call.step = step
        with inside(None):  # a thread that the pool starts now also serves other callers
            return original_submit(self, call, *args, **kwargs)

    threading.Thread.start, ThreadPoolExecutor.submit = start, submit
