"""One attempt of a job, the same in a worker's thread, in a handler process and in the fake clients."""

from __future__ import annotations

import asyncio
import builtins
import functools
import inspect
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from typing import Any

from ._abandoned import end_attempt
from ._core import logger
from ._failure import failure
from ._middleware import Middleware
from ._once import Warn
from ._run import Discard, GiveBack, RetryAfter, Run, Snooze, Stopped, current_run
from ._task import Task

Outcome = tuple[bytes, BaseException | None]

# These already say what becomes of the job.
_DECIDED = (Discard, GiveBack, RetryAfter, Snooze, Stopped, asyncio.CancelledError)
_GROUP: Any = getattr(builtins, "BaseExceptionGroup", ())  # since Python 3.11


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
    run._pid = os.getpid()
    token = current_run.set(run)
    try:
        if inspect.iscoroutinefunction(task.handler):
            result = wait_for(_attempt_async(task, message, run, middleware))
        else:
            result = _attempt(task, message, run, middleware, wait_for)
    except BaseException as error:
        end_attempt(run, error)
        return b"", _reported(task, error)
    else:
        end_attempt(run, None)
        return result, None
    finally:
        current_run.reset(token)


async def execute_async(task: Task[Any, Any], message: Mapping[str, Any], run: Run, middleware: Sequence[Middleware]) -> Outcome:
    """Like ``execute``, for an ``async def`` handler on the caller's event loop. Cancellation propagates."""
    run._retries, run._warn = functools.partial(_is_retried, task), task._once.warn
    run._pid = os.getpid()
    token = current_run.set(run)
    try:
        result = await _attempt_async(task, message, run, middleware)
    except (Exception, SystemExit, Stopped) as error:
        end_attempt(run, error)
        return b"", _reported(task, error)
    except asyncio.CancelledError as error:
        end_attempt(run, error)
        raise
    else:
        end_attempt(run, None)
        return result, None
    finally:
        current_run.reset(token)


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
            result = wait_for(result) if inspect.isawaitable(result) else result
        except BaseException:
            if work and work.calls:
                work.wait(run, raised=True)
            raise
        if work and work.calls:
            work.wait(run, raised=False)
        return _encoded(task, result)
    return b""  # middleware suppressed an exception


async def _attempt_async(task: Task[Any, Any], message: Mapping[str, Any], run: Run, middleware: Sequence[Middleware]) -> bytes:
    async with AsyncExitStack() as stack:
        for one in middleware:
            await stack.enter_async_context(one.around_async_handler(run))
        work = run._executor_work
        try:
            result = await _call(task, message, run)
        except (Exception, SystemExit, Stopped, asyncio.CancelledError):
            if work and work.calls:
                await work.wait_async(run, raised=True)
            raise
        if work and work.calls:
            await work.wait_async(run, raised=False)
        return _encoded(task, result)
    return b""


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
    if _is_retried(task, error):
        return failure(error)
    permanent = Discard(str(failure(error)))
    permanent.__cause__ = error
    return permanent


def _is_retried(task: Task[Any, Any], error: Any) -> bool:
    """Apply ``discard_on`` and ``retry_on``. An exception group is retried if any of its members would be."""
    if isinstance(error, _DECIDED):
        return True
    if isinstance(error, task.discard_on):
        return False
    if task.retry_on is not None and isinstance(error, task.retry_on):
        return True
    if isinstance(error, _GROUP):
        return any(_is_retried(task, member) for member in error.exceptions)
    return task.retry_on is None
