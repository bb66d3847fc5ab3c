"""Runs a handler for the fake clients: in the calling thread, so that it sees the test's database transaction."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import importlib
import inspect
import math
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from .._middleware import Middleware
from .._network._core import Message
from .._run import Run, Stopped, TimedOut, _on_loop
from .._task import Task
from .._workers._execute import Outcome, execute, execute_async
from .._workers._output import MESSAGE, cut
from ._recording import Recorder

T = TypeVar("T")


class Attempt(Recorder):
    """The sink of a running job. It tells the handler to stop at ``max_run``, in real time. ``now`` reads the job's time."""

    def __init__(self, job: Message, now: Callable[[], int]) -> None:
        super().__init__()
        self.max_run_ms = int(job.get("limits", {}).get("maxRunMs", 0))
        self._job, self._now = job, now
        self._deadline = time.monotonic() + (self.max_run_ms / 1000 or math.inf)
        self._halted = threading.Event()
        self._cancel_task: Callable[[], object] | None = None

    def halt(self, why: type[Stopped]) -> None:
        """Tell the handler to stop. The first reason counts."""
        if not self.stop:
            self.stop = why
            self._halted.set()
            if cancel := self._cancel_task:
                with contextlib.suppress(RuntimeError):  # the handler has just returned, and its loop is closed
                    cancel()

    def why(self, within: float) -> type[Stopped] | None:
        if self.max_run_ms:  # otherwise, a test has no reason to spend this time
            self._halted.wait(min(within, self._deadline - time.monotonic()))
        if time.monotonic() >= self._deadline:
            self.halt(TimedOut)
        return self.stop

    def write(self, data: bytes, wait: bool) -> None:
        self.why(0)
        super().write(data, wait)

    def progress(self, fraction: float, message: str) -> None:
        if not self.why(0):
            fraction = 0.0 if math.isnan(fraction) else min(max(float(fraction), 0.0), 1.0)
            self._job["progress"] = {"fraction": fraction, "message": cut(message.replace("\0", ""), MESSAGE), "atMs": self._now()}

    async def stoppable(self, awaitable: Awaitable[T]) -> T:
        """Await a handler, and cancel the current task when it should stop, as a worker does."""
        task, loop = asyncio.current_task(), asyncio.get_running_loop()
        assert task
        self._cancel_task = lambda: loop.call_soon_threadsafe(task.cancel)
        timer = self.max_run_ms and loop.call_later(self._deadline - time.monotonic(), self.halt, TimedOut)
        try:
            return await awaitable
        finally:
            self._cancel_task = None
            if timer:
                timer.cancel()


async def call_handler(
    task: Task[Any, Any], job: Mapping[str, Any], run: Run, sink: Attempt, middleware: Sequence[Middleware], *, on_loop: bool
) -> Outcome:
    """Run one attempt. Unless ``on_loop`` is true, this never suspends."""
    if on_loop and inspect.iscoroutinefunction(task.handler):
        try:
            return await asyncio.ensure_future(sink.stoppable(execute_async(task, job, run, middleware)))  # a task has its own context
        except asyncio.CancelledError:
            if not sink.stop:
                raise
            return b"", sink.stop()

    def wait_for(awaitable: Awaitable[Any]) -> Any:
        asgiref = _asgiref()
        return asgiref.async_to_sync(sink.stoppable)(awaitable) if asgiref else asyncio.run(sink.stoppable(awaitable))

    def attempt() -> Outcome:
        return contextvars.copy_context().run(execute, task, job, run, middleware, wait_for)

    if on_loop:
        asgiref = _asgiref()
        return await (asgiref.sync_to_async(attempt)() if asgiref else asyncio.to_thread(attempt))
    if not _on_loop():
        return attempt()
    # A handler may start an event loop, as it can in a worker, and this thread already has one.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(attempt).result()


def _asgiref() -> Any:
    """In a Django project, return the bridges that bring database queries back to the test's thread."""
    return importlib.import_module("asgiref.sync") if "django.db" in sys.modules else None
