"""One attempt of a job, the same in a worker's thread, in a handler process and in the fake clients."""

from __future__ import annotations

import asyncio
import builtins
import functools
import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from typing import Any

from .._abandoned import end_attempt
from .._errors import ChildFailed, FairlaneError, Suspended
from .._failure import failure
from .._groups import causes, is_permanent, leaves, members
from .._middleware import Middleware
from .._network._core import logger
from .._once import Warn
from .._run import Discard, Draining, GiveBack, RetryAfter, Run, Snooze, Stopped, current_run, decisive
from .._task import Task

Outcome = tuple[bytes, BaseException | None]

# These already say what becomes of the job.
_DECIDED = (Discard, GiveBack, RetryAfter, Snooze, Stopped, Suspended, asyncio.CancelledError)
_GROUP: Any = getattr(builtins, "BaseExceptionGroup", ())  # since Python 3.11
_RAISED: tuple[type[BaseException], ...] = (Exception, SystemExit, Stopped, Suspended, *([_GROUP] if _GROUP else []))


def execute(
    task: Task[Any, Any],
    message: Mapping[str, Any],
    run: Run,
    middleware: Sequence[Middleware],
    wait_for: Callable[[Awaitable[Any]], Any],
    warn: Warn | None = None,
) -> Outcome:
    """Run a handler and return its encoded result, or the error to report.

    ``wait_for`` runs an awaitable on an event loop. ``warn`` is the worker's; without one, each task warns once.
    """
    run._retries, run._warn = functools.partial(_is_retried, task), warn or task._once.warn
    run._pid, run._thread, run._middleware = os.getpid(), threading.get_ident(), middleware
    token = current_run.set(run)
    try:
        if inspect.iscoroutinefunction(task.handler):
            result = wait_for(_attempt_async(task, message, run, middleware))
        else:
            result = _attempt(task, message, run, middleware, wait_for)
    except BaseException as error:
        return _ended(task, run, b"", error)
    else:
        return _ended(task, run, result, None)
    finally:
        current_run.reset(token)


async def execute_async(task: Task[Any, Any], message: Mapping[str, Any], run: Run, middleware: Sequence[Middleware]) -> Outcome:
    """Like ``execute``, for an ``async def`` handler on the caller's event loop. Cancellation propagates."""
    run._retries, run._warn = functools.partial(_is_retried, task), task._once.warn
    run._pid, run._thread, run._middleware = os.getpid(), threading.get_ident(), middleware
    token = current_run.set(run)
    try:
        result = await _attempt_async(task, message, run, middleware)
    except _RAISED as error:
        return _ended(task, run, b"", error)
    except asyncio.CancelledError as error:
        end_attempt(run, error)
        raise
    else:
        return _ended(task, run, result, None)
    finally:
        current_run.reset(token)


def _ended(task: Task[Any, Any], run: Run, result: bytes, error: BaseException | None) -> Outcome:
    if resume := run._resume:
        resume.close()
        if resume.failure:  # also if middleware has replaced or suppressed it
            error = resume.overruling(run.job, error) or error
        elif resume.suspension:
            error = resume.suspension.error()
        elif resume.released and error is None:  # the result lacks a step
            error = Draining()
        try:
            resume.finish(error)
        except (FairlaneError, Stopped) as failed:
            error = failed if error is None else error
    if error is not None:
        run._sink.why(0)  # a failure after an outage stop counts as observing it
    end_attempt(run, error)
    return (result, None) if error is None else (b"", _reported(task, error))


def _conclude(run: Run, error: BaseException | None) -> None:
    """Raise what replaces the outcome of a handler that has used checkpoints, so that middleware sees it."""
    if run._resume and (instead := run._resume.overruling(run.job, error)):
        raise instead from None


def _attempt(
    task: Task[Any, Any], message: Mapping[str, Any], run: Run, middleware: Sequence[Middleware], wait_for: Callable[[Awaitable[Any]], Any]
) -> bytes:
    with ExitStack() as stack:
        for one in middleware:
            stack.enter_context(one.around_handler(run))
        # Inside the middleware, because executor work may still use what that closes, such as a database session.
        work = run._executor_work
        try:
            result = _call(task, message, run)
            result = wait_for(_with_steps(result, run)) if inspect.isawaitable(result) else result
        except BaseException as error:
            if run._resume:
                run._resume.wait(raised=True)
            if work and work.calls:
                work.wait(run, raised=True)
            _conclude(run, error)
            raise
        if work and work.calls:
            work.wait(run, raised=False)
        if run._resume:
            run._resume.wait(raised=False)
            _conclude(run, None)
        return _encoded(task, result)
    return b""  # middleware suppressed an exception


async def _attempt_async(task: Task[Any, Any], message: Mapping[str, Any], run: Run, middleware: Sequence[Middleware]) -> bytes:
    run._task = id(asyncio.current_task())
    async with AsyncExitStack() as stack:
        for one in middleware:
            await stack.enter_async_context(one.around_async_handler(run))
        work = run._executor_work
        try:
            result = await _call(task, message, run)
        except (*_RAISED, asyncio.CancelledError) as error:
            if run._resume:
                await run._resume.wait_async(raised=True)
            if work and work.calls:
                await work.wait_async(run, raised=True)
            _conclude(run, error)
            raise
        if work and work.calls:
            await work.wait_async(run, raised=False)
        if run._resume:
            await run._resume.wait_async(raised=False)
            _conclude(run, None)
        return _encoded(task, result)
    return b""


async def _with_steps(awaitable: Awaitable[Any], run: Run) -> Any:
    """Await what a ``def`` handler returned, and then its running steps, because a process's event loop stops afterwards."""
    run._task = id(asyncio.current_task())
    try:
        result = await awaitable
    except (*_RAISED, asyncio.CancelledError):
        if run._resume:
            await run._resume.wait_async(raised=True)
        raise
    if run._resume:
        await run._resume.wait_async(raised=False)
    return result


ATTEMPTS = (_attempt, _attempt_async)  # an exception that is raised below these becomes the outcome


def _call(task: Task[Any, Any], message: Mapping[str, Any], run: Run) -> Any:
    try:
        arguments = task.read_arguments(message)
    except ValueError as error:
        raise Discard(f"arguments of {task.kind}: {error}") from error  # another attempt would read the same
    if doubt := task._signature.doubt(arguments):
        run._warn(f"signature {task.kind}", f"{task.kind}: {doubt}")
    return task.invoke(arguments, run)


def _encoded(task: Task[Any, Any], result: Any) -> bytes:
    try:
        return task.write_result(result)
    except ValueError as error:
        raise Discard(f"result of {task.kind}: {error}") from error


def _reported(task: Task[Any, Any], error: BaseException) -> BaseException:
    if isinstance(error, (TypeError, Discard)) and (hint := task._signature.run_hint) and "Run" in str(error):
        logger.warning("%s: %s", task.kind, hint)
    error = decisive(error, functools.partial(_is_retried, task))
    reported = failure(error)
    if not _is_retried(task, error):
        reported = Discard(str(reported))
        reported.__cause__ = error
    if isinstance(reported, Discard):
        handled = error.__context__ if isinstance(error, Discard) and not error.__suppress_context__ else None
        if child := _failed_child(error) or _failed_child(handled):
            reported._child = child
    return reported


def _failed_child(error: BaseException | None) -> int:
    """Return the ID of the child that caused an exception, or 0."""
    for cause in causes(error):
        if isinstance(cause, ChildFailed):
            return cause.job
    return next(filter(None, map(_failed_child, members(error))), 0)


def _is_retried(task: Task[Any, Any], error: Any) -> bool:
    """Apply ``discard_on`` and ``retry_on``. An exception group is retried if any member would be, and none is permanent."""
    if isinstance(error, _DECIDED):
        return True
    if isinstance(error, task.discard_on) or is_permanent(error):
        return False
    if any(map(is_permanent, leaves(error))) or all(isinstance(one, task.discard_on) for one in leaves(error)):
        return False
    if task.retry_on is not None and isinstance(error, task.retry_on):
        return True
    if group := members(error):
        return any(_is_retried(task, member) for member in group)
    return task.retry_on is None
