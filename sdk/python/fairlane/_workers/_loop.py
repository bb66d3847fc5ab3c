"""The event loop of ``async def`` handlers, which no handler may stop."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dis
import inspect
import os
import signal
import threading
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from .._network._core import logger
from .._run import current_run
from ._forks import exit_forked
from ._lifespan import Around, Lifespan

_Ended = tuple[Any, BaseException | None]


def drive(loop: asyncio.AbstractEventLoop, future: asyncio.Future[Any]) -> None:
    """Run a loop of ours until the future is done, even if a task raises SystemExit or calls ``loop.stop()``."""
    done: list[object] = []
    pid = os.getpid()

    def stop(_: object) -> None:
        done.append(future)
        loop.stop()

    future.add_done_callback(stop)
    while not done:
        try:
            loop.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:
            if os.getpid() != pid:
                exit_forked(error)
            # The task has stored the exception too, so whoever awaits it gets it.
            logger.warning("a task on the handlers' event loop raised %r; the loop keeps running", error)


def shared_loop() -> asyncio.AbstractEventLoop:
    """Create a loop that all jobs use. Handlers that were written to own their loop cannot shut it down."""

    async def skip(*_: object, **__: object) -> None:
        pass

    loop: Any = asyncio.new_event_loop()
    with contextlib.suppress(AttributeError):  # a loop that is written in C
        loop.close, loop.shutdown_asyncgens, loop.shutdown_default_executor = lambda: None, skip, skip
    return loop


def replace_closed_loop(default: asyncio.AbstractEventLoop | None) -> None:
    """Set the calling thread's event loop to ``default`` if an earlier job has closed or unset it."""
    # Most threads never have a loop, and the public function's exception for that would add 3% to the cost of a job.
    policy = getattr(asyncio.events, "_event_loop_policy", False)
    if not default and (policy is None or getattr(getattr(policy, "_local", None), "_loop", False) is None):
        return
    try:
        if not asyncio.get_event_loop().is_closed():
            return
    except RuntimeError:
        if not default:
            return
    asyncio.set_event_loop(default)


def start(loop: asyncio.AbstractEventLoop, awaitable: Awaitable[Any]) -> asyncio.Task[_Ended]:
    """Start a handler as a task that returns its exception. ``result_of`` reads the outcome."""

    async def caught() -> _Ended:
        pid = os.getpid()
        try:
            result = await awaitable
        except BaseException as error:
            if os.getpid() != pid:
                exit_forked(error)
            if _is_ctrl_c(error):
                raise
            return None, error
        if os.getpid() != pid:
            exit_forked(None)
        return result, None

    return _closing(loop.create_task(caught()), awaitable)


def result_of(task: asyncio.Task[_Ended]) -> Any:
    """Return or raise what the handler of a finished task did."""
    if task.cancelled():
        raise asyncio.CancelledError("the handler was cancelled")
    result, error = task.result()
    if error is not None:
        raise error
    return result


def _closing(task: asyncio.Task[Any], inner: object) -> asyncio.Task[Any]:
    """Avoid the warning about a coroutine that was never awaited, if its wrapper is cancelled before it starts."""
    if inspect.iscoroutine(inner):
        task.add_done_callback(lambda _: inner.close())
    return task


def _is_ctrl_c(error: BaseException) -> bool:
    """Tell Ctrl-C, which interrupts any code on the application's main thread, from ``raise KeyboardInterrupt``."""
    if not isinstance(error, KeyboardInterrupt) or threading.current_thread() is not threading.main_thread():
        return False
    trace = error.__traceback__
    while trace and trace.tb_next:
        trace = trace.tb_next
    raised = trace and trace.tb_frame.f_code.co_code[trace.tb_lasti] == dis.opmap["RAISE_VARARGS"]
    return not raised and signal.getsignal(signal.SIGINT) is signal.default_int_handler


async def _without_exit(coroutine: Awaitable[Any]) -> Any:
    try:
        return await coroutine
    except (SystemExit, KeyboardInterrupt) as error:
        if _is_ctrl_c(error):
            raise
        raise RuntimeError(f"a task that the handler started raised {error!r}") from error


class _TaskFactory:
    """Keeps the tasks that handlers start from stopping the application's loop, which we cannot restart."""

    def __init__(self, previous: Any) -> None:
        self.previous = previous

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Any:
        if current_run.get() is None or not inspect.iscoroutine(coroutine):
            return self._create(loop, coroutine, options)
        return _closing(self._create(loop, _without_exit(coroutine), options), coroutine)

    def _create(self, loop: asyncio.AbstractEventLoop, coroutine: Any, options: dict[str, Any]) -> Any:
        return self.previous(loop, coroutine, **options) if self.previous else asyncio.Task(coroutine, loop=loop, **options)


class HandlerLoop:
    """One event loop for all ``async def`` handlers of a worker: the application's, or else one in a thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop or shared_loop()
        self._around: Around | None = None
        self._thread: threading.Thread | None = None
        if loop:
            self._factory = _TaskFactory(loop.get_task_factory())
            loop.set_task_factory(self._factory)
        else:
            self._over = self._loop.create_future()
            self._thread = threading.Thread(target=drive, args=(self._loop, self._over), name="fairlane loop", daemon=True)
            self._thread.start()

    def enter(self, lifespan: Lifespan, failed: Callable[[BaseException], object]) -> contextvars.Context:
        """Enter the lifespan, as ``Around`` does."""
        around = Around(lifespan, failed)
        context = self._submit(around.enter()).result()
        self._around = around
        return context

    def _submit(self, coroutine: Coroutine[Any, Any, Any]) -> concurrent.futures.Future[Any]:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def run(self, awaitable: Awaitable[Any], started: Callable[[asyncio.Task[Any]], object]) -> Any:
        """Run a handler in a copy of the caller's context, and wait for it. ``started`` is called on the loop."""
        finished = threading.Lock()
        finished.acquire()
        tasks: list[asyncio.Task[_Ended]] = []

        def begin() -> None:
            tasks.append(start(self._loop, awaitable))
            tasks[0].add_done_callback(lambda _: finished.release())
            started(tasks[0])

        self._loop.call_soon_threadsafe(begin)
        finished.acquire()
        return result_of(tasks.pop())

    def close(self) -> None:
        """Exit the lifespan, and then end the loop if it is ours."""
        try:
            if self._around:
                self._submit(self._around.leave()).result(10)
        finally:
            if self._thread:
                self._loop.call_soon_threadsafe(self._over.set_result, None)
                self._thread.join(5)
                if not self._loop.is_running():
                    type(self._loop).close(self._loop)
            elif self._loop.get_task_factory() is self._factory:
                self._loop.set_task_factory(self._factory.previous)


def awaiting(task: asyncio.Task[Any]) -> traceback.StackSummary:
    """Return the stack of a suspended task, which is empty while the task runs. ``Task.get_stack`` has only the outermost frame."""
    frames = []
    coroutine: Any = task.get_coro()
    while (frame := getattr(coroutine, "cr_frame", None)) and not coroutine.cr_running:
        frames.append((frame, frame.f_lineno))
        coroutine = coroutine.cr_await
    return traceback.StackSummary.extract(frames)
