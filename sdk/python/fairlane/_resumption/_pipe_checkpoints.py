"""Carries the calls of a handler process to its claim's checkpoints, which are in the worker."""

from __future__ import annotations

import functools
import itertools
import queue
from collections.abc import Callable, Sequence
from typing import Any

from .._errors import FairlaneError
from .._run import Stopped
from ._checkpoints import Checkpoints
from ._threads import in_thread

CLOSED = "the job's checkpoints cannot be used because the handler has returned"


class PipeCheckpoints:
    """Stands in for Checkpoints in the handler process. Calls can be concurrent."""

    def __init__(self, send: Callable[..., None]) -> None:
        self._send = send
        self._numbers = itertools.count()
        self._waiting: dict[int, queue.SimpleQueue[Any]] = {}

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return functools.partial(self._call, method)

    def in_memory(self) -> bool:
        """Return False, because every other call waits for the worker."""
        return False

    def note_step(self, *args: Any) -> None:
        """Tell the worker without waiting for it. The pipe keeps this ahead of the step's save."""
        self._send("step", *args)

    def _call(self, method: str, *args: Any) -> Any:
        number = next(self._numbers)
        response = self._waiting[number] = queue.SimpleQueue[Any]()
        try:
            self._send("checkpoints", number, method, args)
            value = response.get()
        finally:
            del self._waiting[number]
        if isinstance(value, BaseException):
            raise value
        return value

    def deliver(self, number: int, value: Any) -> None:
        """Complete a call with its return value or exception."""
        if response := self._waiting.get(number):
            response.put(value)

    def close(self) -> None:
        """Fail the calls that outlive the attempt."""
        for number in self._waiting.copy():
            self.deliver(number, RuntimeError(CLOSED))


def serve(checkpoints: Checkpoints, respond: Callable[[int, Any], None], number: int, method: str, args: Sequence[Any]) -> None:
    """Make a call in the worker. It gets a thread, because the slot's own must keep reading the pipe and enforcing ``stop_within``."""

    def call() -> None:
        try:
            respond(number, getattr(checkpoints, method)(*args))
        except (FairlaneError, Stopped) as error:
            respond(number, error)
        except Exception as error:  # it may not survive pickling
            respond(number, RuntimeError(f"the worker could not use the job's checkpoints: {error!r}"))

    in_thread(call)
