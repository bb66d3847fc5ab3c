"""The work that an attempt submits to executors, which continues when the task that awaits it is cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import math
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, cast

from .._network._http import clock
from .._run import Draining, Run, current_run
from . import _waiters

if TYPE_CHECKING:
    from ._lease import ClaimedRun

POLL = 0.02  # seconds
RELEASE = 1.0  # seconds of stop_within that a shutdown needs to release the job


class ExecutorWork:
    """The unfinished executor calls of one attempt. Safe for threads."""

    overdue = False  # the attempt's process is about to be replaced, so waiting is pointless
    only_background = False  # the stopped handler has returned and was waiting for none of the calls, so the attempt is not hung

    def __init__(self, stop_within: float, *, killable: bool) -> None:
        self._stop_within = stop_within
        self._killable = killable  # the worker replaces the process after stop_within, which ends all calls
        self.calls: dict[Future[Any], object] = {}  # with their functions
        self._abandoned: set[Future[Any]] = set()  # cancelled after they had started
        self._awaited: set[Future[Any]] = set()  # by the handler

    def add(self, future: Future[Any], function: object) -> None:
        """Track a call until it has finished."""

        def cancel() -> bool:
            self._abandoned.add(future)
            return type(future).cancel(future)

        def waited() -> None:
            if _current() is self and future in self.calls:
                self._awaited.add(future)

        def forget(_: object) -> None:
            _waiters.unwatch(future)
            vars(future).pop("cancel", None)  # a reference cycle would keep the result
            self.calls.pop(future, None)
            self._abandoned.discard(future)
            self._awaited.discard(future)

        self.calls[future] = function
        future.cancel = cancel
        if not self._killable:
            _waiters.watch(future, waited)
        future.add_done_callback(forget)

    def note_awaited(self, handler: asyncio.Task[Any]) -> None:
        """Record the calls that an ``async def`` handler awaits. Call this on its loop, before cancelling it."""
        self._awaited.update(one for one in self.calls.copy() if _waiters.is_awaited(one, handler))

    def running(self, *, only_abandoned: bool = False) -> list[str]:
        """Name the functions that have not returned."""
        calls = self.calls.copy().items()
        return sorted({_name(function) for one, function in calls if _runs(one) and (one in self._abandoned or not only_abandoned)})

    def wait(self, run: Run, *, raised: bool) -> None:
        """Wait for the calls that must not outlive the handler."""
        for _ in self._pauses(run, raised):
            time.sleep(POLL)

    async def wait_async(self, run: Run, *, raised: bool) -> None:
        """Like ``wait``. A cancellation does not end it."""
        for _ in self._pauses(run, raised):
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(POLL)

    def _pauses(self, run: Run, raised: bool) -> Iterator[None]:
        # Not the calls that come later: a library's background task that this job happened to start would never stop making them.
        calls, end = list(self.calls.copy()), clock() + self._stop_within
        while not self.overdue and (calls := list(filter(_runs, calls))):
            if is_stopped(run, raised):
                if clock() >= self._leave_at(run, calls):
                    run._warn(
                        f"background {run.job.kind}",
                        f"job {run.id} {run.job.kind} was stopped, but executor work that its handler was not waiting for continues "
                        f"outside its slot: {', '.join(self.running())}. End it in the handler or, if all jobs share it, start it in "
                        "the lifespan",
                    )
                    return
            elif not raised or clock() >= end:
                if raised:
                    kind, names = run.job.kind, ", ".join(self.running())
                    run._warn(f"executor {kind}", f"job {run.id} {kind} raised an exception, but its executor work continues: {names}")
                return
            yield

    def _leave_at(self, run: Run, calls: list[Future[Any]]) -> float:
        """Return when a stopped attempt ends although these calls are still running."""
        self.only_background = not self._killable and not any(one in self._awaited or one in self._abandoned for one in calls)
        if not self.only_background:
            return math.inf
        claim = cast("ClaimedRun", run)._claim
        return claim.told + self._stop_within - (RELEASE if claim.why is Draining else 0)


def _runs(future: Future[Any]) -> bool:
    return not type(future).done(future)  # future.done() would count as the handler's polling


def is_stopped(run: Run, raised: bool) -> bool:
    """Report whether a handler's attempt was cut short. During a shutdown, one that returns has succeeded."""
    why = run._sink.why(0) if raised else run._sink.peek()
    return why is not None and (raised or why is not Draining)


def track_executors() -> None:
    """Attribute the calls of this process's executors to the attempts that submit them. Other calls are not affected."""
    _track_submit(ThreadPoolExecutor)
    _track_submit(ProcessPoolExecutor)
    if "anyio" in sys.modules:
        _track_anyio()


def _current() -> ExecutorWork | None:
    run = current_run.get()
    return run._executor_work if run else None


@functools.cache
def _track_submit(executor: Any) -> None:
    # asyncio.to_thread, run_in_executor and sync_to_async all end here, on any event loop.
    original = executor.submit

    @functools.wraps(original)
    def submit(self: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        future = original(self, function, *args, **kwargs)
        if work := _current():
            work.add(future, function)
        return future

    executor.submit = submit


@functools.cache
def _track_anyio() -> None:
    # It has threads of its own, which FastAPI's run_in_threadpool uses.
    to_thread: Any = __import__("anyio.to_thread").to_thread
    original = to_thread.run_sync

    @functools.wraps(original)
    async def run_sync(func: Callable[..., Any], *args: Any, **options: Any) -> Any:
        if not (work := _current()):
            return await original(func, *args, **options)
        future: Future[None] = Future()

        def call() -> Any:
            if not future.set_running_or_notify_cancel():
                return None
            try:
                return func(*args)
            finally:
                future.set_result(None)

        work.add(future, func)
        try:
            return await original(call, **options)
        finally:
            future.cancel()

    to_thread.run_sync = run_sync


def _name(function: Any) -> str:
    while isinstance(function, functools.partial):
        in_context = isinstance(getattr(function.func, "__self__", None), contextvars.Context)  # as to_thread wraps it
        function = function.args[0] if in_context and function.args else function.func
    return f"{getattr(function, '__qualname__', type(function).__qualname__)}()"
