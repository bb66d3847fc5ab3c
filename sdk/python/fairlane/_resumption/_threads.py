"""Threads for the blocking calls of async handlers and handler processes.

An executor's futures, and starting its threads for each attempt, would cost more than the requests themselves.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import queue
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from .._network._http import clock

T = TypeVar("T")

IDLE = 0.5  # seconds after which an unused thread exits
MAX_AGE = 2.0  # seconds for which a thread is reused; a store or middleware can leave a broken database connection in it
MAX_THREADS = 16  # concurrent calls of one async handler

_idle: dict[queue.SimpleQueue[Callable[[], None]], bool] = {}  # the inboxes of unused threads; removing one reserves its thread
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)


def in_thread(function: Callable[[], None]) -> None:
    """Start a function in an unused thread, or in a new one."""
    try:
        inbox, _ = _idle.popitem()
    except KeyError:
        inbox = queue.SimpleQueue()
        thread = threading.Thread(target=_serve, args=(inbox,), name="fairlane checkpoints", daemon=True)
        contextvars.Context().run(thread.start)  # it outlives the caller's attempt
    inbox.put(function)


def _serve(inbox: queue.SimpleQueue[Callable[[], None]]) -> None:
    retire = clock() + MAX_AGE
    while True:
        try:
            function = inbox.get(timeout=IDLE)
        except queue.Empty:
            if _idle.pop(inbox, False):
                return
            continue
        function()
        del function
        if clock() >= retire:
            return
        _idle[inbox] = True


class ThreadCall(Generic[T]):
    """A blocking call in a copy of its creator's context. Any number of tasks on the creator's loop can await it."""

    def __init__(self, function: Callable[..., T], *args: Any) -> None:
        self.context = contextvars.copy_context()
        self._function, self._args = function, args
        self._loop = asyncio.get_running_loop()
        self._done = asyncio.Event()
        self._value: Any = None
        self._error: BaseException | None = None

    def run(self) -> None:
        """Make the call."""
        try:
            self._value = self.context.run(self._function, *self._args)
        except BaseException as error:
            self._error = error

    def announce(self) -> None:
        """Wake the tasks that await the call."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._done.set)

    async def result(self) -> T:
        """Return the value, or raise the error in the first caller. A cancellation takes effect only when the call has ended."""
        cancelled: tuple[Any, ...] | None = None  # anyio recognizes its own cancellations by their arguments
        while not self._done.is_set():
            try:
                await self._done.wait()
            except asyncio.CancelledError as error:
                cancelled = error.args
        try:
            if cancelled is not None:
                raise asyncio.CancelledError(*cancelled)
            if self._error is not None:
                raise self._error
            return self._value
        finally:
            self._error = None  # its traceback refers to this object


class Threads:
    """Starts one attempt's calls in order, at most MAX_THREADS at a time. Thread-safe."""

    def __init__(self) -> None:
        self.running = 0
        self._queued: deque[ThreadCall[Any]] = deque()
        self._lock = threading.Lock()

    def start(self, call: ThreadCall[Any]) -> None:
        """Start or queue a call."""
        with self._lock:
            if self.running >= MAX_THREADS:
                self._queued.append(call)
                return
            try:
                in_thread(lambda: self._run(call))
                self.running += 1
            except RuntimeError as error:  # the process cannot start another thread
                call._error = error
                call.announce()

    def _run(self, call: ThreadCall[Any] | None) -> None:
        while call:
            call.run()
            with self._lock:
                ended, call = call, self._queued.popleft() if self._queued else None
                self.running -= call is None
            ended.announce()
